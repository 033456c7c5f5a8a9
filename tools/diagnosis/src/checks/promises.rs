//! Settings that weaken what the cluster promises, or that no record can meet.

use crate::check::{Check, Evaluator, NOTE, Seen, WARNING, alert};
use crate::finding::Subject;
use crate::fixes::REPLICAS;
use crate::snapshot::safety::Safety;
use crate::snapshot::{ClusterSnapshot, Part};

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "weak-topic",
        title: "Topics do not survive every fault of one broker",
        meaning: "The cluster has three brokers or more, but these topics have two replicas, or a `min.insync.replicas` of 1. While a broker is away, they refuse writes, or may acknowledge records that only one disk has.",
        remedy: "Give them three replicas with `highwater topic set-replicas TOPIC --to 3`, and a `min.insync.replicas` of 2. Check that setting and `default.replication.factor` on the brokers, too.",
        see: Some("operating/OPERATIONS.md#what-survives-what"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| topics(snapshot, weakness)),
        ..WARNING
    },
    Check {
        code: "promise-waived",
        title: "Topics have settings that give up a promise",
        meaning: "With `durability = replicated`, a power failure can lose acknowledged records. A topic whose `min.insync.replicas` is its number of replicas refuses writes while one of them is away.",
        remedy: "Unless that is intended, set `durability = synced`, and a `min.insync.replicas` below the number of replicas.",
        see: Some("operating/OPERATIONS.md#what-survives-what"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| topics(snapshot, waiver)),
        ..NOTE
    },
    Check {
        code: "subject-missing",
        title: "Topics demand a schema, and have none",
        meaning: "These topics take only records with a version of their subject, and it has none. It was deleted or never registered, or the topic was restored under another name.",
        remedy: "Register the schema with `highwater schema add SUBJECT FILE`. If the topic needs none, remove `key.schema.validation` or `value.schema.validation` with `highwater topic config TOPIC unset SETTING`.",
        see: Some("guides/SCHEMA-VALIDATION.md#what-passes"),
        evaluator: Evaluator::ClusterSnapshot(missing_subjects),
        ..WARNING
    },
    Check {
        code: "settings-differ",
        title: "Brokers differ in a setting that should be equal",
        meaning: "Brokers have different values of a setting that decides what is kept, promised or accepted. Where it could remove data or weaken an acknowledgement, all use the safest value or that of the majority.",
        remedy: "Compare the values, correct the broker that has the wrong one, and restart it. If you are changing the setting, finish the rolling restart. The values of a broker that is away count until it is removed, and the logs of the others name them.",
        see: Some("operating/SETTINGS.md"),
        command: Some("highwater cluster settings --check"),
        alert: alert("highwater_setting_differs == 1", 30),
        evaluator: Evaluator::Broker(|reading| {
            let settings = reading.flagged("setting_differs").join(", ");
            (!settings.is_empty()).then(|| format!("differs from another broker in {settings}"))
        }),
        ..WARNING
    },
];

fn missing_subjects(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let unmet = snapshot.unmet_demands.as_ref()?;
    snapshot.topics.as_ref()?;
    Ok(Seen::fold(unmet.iter().map(|one| {
        Seen::new(Subject::Topic(one.topic.clone()), format!("Topic {one}."))
    })))
}

/// A topic with one replica has a finding of its own.
fn weakness(replicas: u16, safety: Safety) -> Option<&'static str> {
    match (replicas, safety.isr_min) {
        (2, _) => Some("has only two replicas"),
        (3.., Some(1)) => Some("has a min.insync.replicas of 1"),
        _ => None,
    }
}

fn waiver(replicas: u16, safety: Safety) -> Option<&'static str> {
    if safety.is_unsynced {
        return Some("has the durability replicated");
    }
    safety
        .needs_all(replicas)
        .then_some("needs all of its replicas in sync")
}

/// The promises need three brokers, so no setting of a topic cures a smaller cluster.
fn topics(
    snapshot: &ClusterSnapshot,
    evaluator: fn(u16, Safety) -> Option<&'static str>,
) -> Part<Option<Seen>> {
    let (safety, topics) = (snapshot.safety.as_ref()?, snapshot.topics.as_ref()?);
    if snapshot.brokers()?.iter().filter(|b| !b.draining).count() < REPLICAS {
        return Ok(None);
    }
    Ok(Seen::fold(topics.iter().filter_map(|topic| {
        let name = &topic.name;
        let predicate = evaluator(topic.replication_factor(), *safety.get(name)?)?;
        Some(Seen::new(
            Subject::Topic(name.clone()),
            format!("Topic {name} {predicate}."),
        ))
    })))
}
