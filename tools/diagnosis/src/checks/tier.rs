//! Tiered storage.

use std::collections::BTreeMap;

use highwater_client::{DescribeTierResponse, NodeId, PartitionName, TierProblem, TierReplica};

use crate::check::{Check, Evaluator, Seen, Severity, WARNING, alert, despite};
use crate::finding::Subject;
use crate::snapshot::tiers::{is_owned_elsewhere, older_metadata};
use crate::snapshot::{ClusterSnapshot, Part};
use crate::text::{argument, bytes, count, short_duration};

/// Uploads that are this late are a finding.
const OVERDUE_SECONDS: f64 = 600.0;

const TIER: Check = Check {
    command: Some("highwater tier status"),
    see: Some("operating/TIERED-STORAGE.md#failures"),
    ..WARNING
};

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "tier-store-failing",
        title: "A broker cannot use the store",
        meaning: "Tiered topics are not uploaded or evicted, so the disk fills, and records that are only in the store cannot be read.",
        remedy: "Bring the store back, or correct `tier.store`, `tier.endpoint` and the credentials. All brokers need the same store, so a directory must be shared. Uploads then continue by themselves. If the store was emptied for good, run `highwater tier recover --take-back`, and then `highwater tier repair TOPIC` for each tiered topic.",
        alert: alert(
            "highwater_tier_store_failing == 1 or highwater_tier_problems{problem=\"store\"} > 0 or highwater_tier_problems{problem=\"unverified\"} > 0",
            5,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| of_brokers(snapshot, failing)),
        ..TIER
    },
    Check {
        code: "tier-owned-elsewhere",
        title: "Another cluster owns the store",
        meaning: "This cluster no longer uploads, evicts or deletes anything there, and the owner may delete records that it needs.",
        remedy: "If the owner has lost its data directories and this cluster replaces it, run `highwater tier recover`. If two clusters were given the same store, set another `tier.store` here and restart the brokers. If a recovery has taken the store by mistake, or a copy of the data directories uses it, stop that cluster, and run `highwater tier recover --take-back` here.",
        see: Some("operating/TIERED-STORAGE.md#recovery"),
        alert: alert("highwater_tier_owned_elsewhere == 1", 1),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            of_brokers(snapshot, |_, node, broker| {
                let store = broker
                    .store
                    .as_ref()
                    .filter(|_| is_owned_elsewhere(broker))?;
                Some(Seen::broker(
                    node,
                    &format!("has found another owner in {store}"),
                ))
            })
        }),
        ..TIER
    },
    Check {
        code: "tier-recovering",
        title: "A recovery from the store is not complete",
        meaning: "Its topics refuse producers and consumers, and the cluster writes no catalog.",
        remedy: "Unless it is still running, continue it with `highwater tier recover`, with the same `--topic` if it had one. To give it up, run `highwater topic delete TOPIC` for each locked topic, which keeps its objects for another cluster. If it was the recovery of a whole cluster, also set another `tier.store` here.",
        see: Some("operating/TIERED-STORAGE.md#recovery"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            despite(of_brokers(snapshot, recovering)?, snapshot.loads_gap())
        }),
        ..TIER
    },
    Check {
        code: "tier-metadata-older",
        title: "The store knows changes that the cluster lacks",
        meaning: "A data directory was restored, or the quorum was recovered. The store keeps the topics, partitions and settings that the metadata lacks, and a shorter retention is not applied.",
        remedy: "Run the command that the finding names for each difference, such as `highwater tier recover --topic TOPIC`. The finding ends with the next catalog.",
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            of_brokers(snapshot, |_, node, broker| {
                let differences = older_metadata(broker)?;
                Some(Seen::broker(node, &format!("reports that {differences}")))
            })
        }),
        ..TIER
    },
    Check {
        code: "tier-conflict",
        title: "The store contradicts the local logs",
        meaning: "The store is newer than the metadata, as after the restore of a data directory. Uploads and retention wait for your decision, and nothing is deleted.",
        remedy: "To keep the stored records and discard the local ones, run `highwater tier repair TOPIC --use-store`. To keep only the local ones, run `highwater tier drop TOPIC`. Either side may have the last copy of some records: first save the stored ones with `highwater tier recover --topic TOPIC --as NEW`, or the local ones with a backup.",
        alert: alert("highwater_tier_problems{problem=\"conflict\"} > 0", 1),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            of_leaders(snapshot, TierProblem::Conflict)
        }),
        ..TIER
    },
    Check {
        code: "tier-damaged",
        title: "Objects in the store are missing or damaged",
        meaning: "Readers wait at their records, unless the leader still has them.",
        remedy: "Put the objects back, or run `highwater tier repair TOPIC`, which uploads what the leader still has. `highwater tier repair TOPIC --give-up` lets readers skip the rest. Make sure that no lifecycle rule of the bucket deletes objects.",
        see: Some("operating/TIERED-STORAGE.md#check-and-repair"),
        alert: alert("highwater_tier_problems{problem=\"damaged\"} > 0", 1),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            of_leaders(snapshot, TierProblem::Damaged)
        }),
        ..TIER
    },
    Check {
        code: "tier-behind",
        title: "Uploads are behind",
        meaning: "Records should have been in the store 10 minutes ago. They cannot be evicted, and would be lost with the cluster.",
        remedy: "If an open transaction holds them back, end it with `highwater txn abort ID`; `highwater txn hanging` finds those without an id. Otherwise cure the other findings about the store, or raise `tier.upload.rate` if you have set it. Without that limit, the store, the network or the disk is too slow.",
        alert: alert("highwater_tier_upload_overdue_seconds > 600", 5),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            despite(of_brokers(snapshot, behind)?, snapshot.loads_gap())
        }),
        ..TIER
    },
    Check {
        code: "tier-gap",
        severity: Severity::Note,
        title: "The store lacks some offsets",
        meaning: "Their records were given up, or deleted before their upload. Readers skip them.",
        remedy: "The finding ends when retention passes the gap, or with `highwater topic trim TOPIC -p N --before OFFSET`, which also deletes all earlier records.",
        see: Some("operating/TIERED-STORAGE.md#check-and-repair"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| of_leaders(snapshot, TierProblem::Gap)),
        ..TIER
    },
];

fn of_brokers(
    snapshot: &ClusterSnapshot,
    evaluator: fn(&ClusterSnapshot, NodeId, &DescribeTierResponse) -> Option<Seen>,
) -> Part<Option<Seen>> {
    let tiers = snapshot.tiers.as_ref()?;
    let brokers = tiers.brokers.iter();
    let cases = brokers.filter_map(|(node, broker)| evaluator(snapshot, *node, broker));
    despite(Seen::fold(cases), tiers.gap())
}

fn of_leaders(snapshot: &ClusterSnapshot, problem: TierProblem) -> Part<Option<Seen>> {
    let (tiers, topics) = (snapshot.tiers.as_ref()?, snapshot.topics.as_ref()?);
    let names: BTreeMap<_, _> = topics.iter().map(|one| (one.topic_id, &one.name)).collect();
    let all = tiers.brokers.iter().flat_map(|(_, one)| &one.replicas);
    let affected = all.filter(|one| one.is_leader && one.problem == problem);
    let cases = affected.filter_map(|one| {
        let name = PartitionName::new(names.get(&one.topic_id)?.as_str(), one.partition);
        let command = format!("highwater tier check {}", argument(&name.topic));
        let evidence = format!("{name}: {}.", message(one));
        Some(Seen::new(Subject::Partition(name), evidence).command(command))
    });
    despite(Seen::fold(cases), tiers.gap())
}

fn message(replica: &TierReplica) -> &str {
    replica.message.as_deref().unwrap_or_default()
}

fn failing(
    snapshot: &ClusterSnapshot,
    node: NodeId,
    broker: &DescribeTierResponse,
) -> Option<Seen> {
    if is_owned_elsewhere(broker) {
        return None;
    }
    let fails =
        |one: &&TierReplica| matches!(one.problem, TierProblem::Store | TierProblem::Unverified);
    let of_replica = broker.replicas.iter().find(fails).map(message);
    let of_store = broker
        .store_problem
        .as_deref()
        .filter(|_| older_metadata(broker).is_none());
    let why = of_store.or(of_replica)?;
    let text = format!(
        "cannot use the store: {why}{}",
        remaining_space(snapshot, node)
    );
    Some(Seen::broker(node, &text))
}

fn recovering(snapshot: &ClusterSnapshot, node: NodeId, _: &DescribeTierResponse) -> Option<Seen> {
    let reading = snapshot.loads.get(&node)?.as_ref().ok()?;
    let topics = count(reading.present("tier_recovering_topics")?, "locked topic");
    Some(Seen::broker(node, &format!("reports {topics}")))
}

fn behind(snapshot: &ClusterSnapshot, node: NodeId, broker: &DescribeTierResponse) -> Option<Seen> {
    let reading = snapshot.loads.get(&node)?.as_ref().ok()?;
    if reading.gauge("tier_upload_overdue_seconds")? <= OVERDUE_SECONDS {
        return None;
    }
    let mut led = broker
        .replicas
        .iter()
        .filter(|one| one.is_leader && !one.is_paused);
    let oldest = led.clone().filter_map(|one| one.pending_since).min();
    let pending = bytes(reading.present("tier_pending_bytes").unwrap_or(0));
    let mut seen = Seen::broker(
        node,
        &format!("has {pending} to upload{}", remaining_space(snapshot, node)),
    );
    if let Some(held) = led.find(|one| one.problem == TierProblem::OpenTransaction)
        && let Some(topic) = snapshot
            .topics
            .iter()
            .flatten()
            .find(|one| one.topic_id == held.topic_id)
    {
        seen.evidence += &format!(" In {}/{}, {}.", topic.name, held.partition, message(held));
        if let Some(open) = snapshot
            .transactions
            .iter()
            .flat_map(|all| &all.open)
            .next()
        {
            let id = &open.transactional_id;
            seen.evidence += &format!(" The oldest open transaction is {id}.");
            seen = seen.command(format!("highwater txn describe {}", argument(id)));
        }
    }
    Some(seen.since(oldest.map(|oldest| snapshot.age(node, oldest))))
}

/// A further sentence, without its end, about how long the broker can do without eviction.
fn remaining_space(snapshot: &ClusterSnapshot, node: NodeId) -> String {
    let Some(Ok(reading)) = snapshot.loads.get(&node) else {
        return String::new();
    };
    let free = bytes(reading.load.current.disk_free_bytes);
    match reading.disk_full_in().map(short_duration) {
        Some(time) => format!(". Its disk has {free} free, which at this rate lasts for {time}"),
        None => format!(". Its disk has {free} free"),
    }
}
