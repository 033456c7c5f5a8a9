//! Consumer groups, transactions and their coordinators.

use std::time::Duration;

use highwater_client::{GroupPosition, Offset};

use crate::check::{CRITICAL, Check, Evaluator, NOTE, Seen, WARNING, alert, despite, grown};
use crate::finding::Subject;
use crate::snapshot::{ClusterSnapshot, Group, Part};
use crate::text::{argument, count, listed, short_duration};

/// A group that has not committed for this long while records wait is stuck, or without members abandoned. An open
/// transaction of this age is stuck, too.
const STUCK: Duration = Duration::from_secs(5 * 60);

/// A group whose next record is older than this is behind.
const BEHIND: Duration = Duration::from_secs(15 * 60);

/// Longer than the default of `transaction.max.timeout`, after which a coordinator aborts a transaction.
const HANGING: Duration = Duration::from_secs(20 * 60);

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "coordinator-unavailable",
        title: "A coordinator is unavailable",
        meaning: "A coordinator cannot read its log, so its groups or transactional ids cannot work.",
        remedy: "The broker's log has the reason (`a coordinator is unavailable`). Start the newer build, or let another replica lead the partition that it names: `highwater partition elect TOPIC/N --to NODE`.",
        see: Some("operating/TOPICS.md#consumer-groups"),
        alert: alert("highwater_coordinators{state=\"unavailable\"} > 0", 1),
        evaluator: Evaluator::Broker(|reading| {
            let number = reading.present("coordinators{state=\"unavailable\"}")?;
            let number = count(number, "unavailable coordinator");
            Some(format!("has {number}"))
        }),
        ..CRITICAL
    },
    Check {
        code: "coordinator-loading",
        title: "A coordinator is reading its log",
        meaning: "Its groups or transactional producers wait until it has finished.",
        remedy: "A large `__offsets` or `__transactions` takes long. If this lasts for minutes, the broker's log says whether the disk is at fault.",
        see: Some("operating/TOPICS.md#consumer-groups"),
        alert: alert("highwater_coordinators{state=\"loading\"} > 0", 5),
        evaluator: Evaluator::Passing(|reading| {
            let number = reading.present("coordinators{state=\"loading\"}")?;
            let number = count(number, "coordinator");
            Some(format!("is loading {number}"))
        }),
        ..WARNING
    },
    Check {
        code: "group-abandoned",
        title: "A group has lost its consumers",
        meaning: "A group has no members and has not committed for 5 minutes while records wait. New records in partitions of its topics that have no committed offset count, too.",
        remedy: "Start the consumer again. If the group is no longer used, delete it with `highwater group delete NAME`. If it reads only some partitions on purpose, exclude it from the alert.",
        command: Some("highwater group list --state empty"),
        see: Some("operating/TOPICS.md#consumer-groups"),
        // Not by the age of the next record, which a short retention keeps low.
        alert: alert(
            "max by (job, group, topic) (highwater_group_lag_records > 0 and on (job, instance, group) highwater_group_idle_seconds > 300)",
            5,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            groups(snapshot, |group| abandoned(snapshot, group))
        }),
        ..WARNING
    },
    Check {
        code: "group-stuck",
        title: "A group is stuck",
        meaning: "A group is in use, but has not moved in a partition for 5 minutes while records wait.",
        remedy: "Look at the member that owns the partition: it hangs, fails on one record, or does not commit. An open transaction also holds back readers of committed records. If consumers that assign partitions themselves have given up the topic, use `highwater group forget NAME --topic TOPIC`.",
        command: Some("highwater group list"),
        see: Some("operating/TOPICS.md#consumer-groups"),
        // The age of the next record grows as fast as time passes, so it is still the same record. The wait must have been
        // too long while the group was in use: the alert outlasts the last member, but a pause does not raise it.
        alert: alert(
            "max by (job, group, topic) (highwater_group_lag_seconds > 300 and delta(highwater_group_lag_seconds[5m]) > 280 unless highwater_group_lag_seconds - on (job, instance, group) group_left () highwater_group_idle_seconds <= 300) unless on (job, group, topic) highwater_group_topic_left",
            2,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            groups(snapshot, |group| stuck(snapshot, group))
        }),
        ..WARNING
    },
    Check {
        code: "group-behind",
        title: "A group is far behind",
        meaning: "The next record of a group that is in use is older than 15 minutes.",
        remedy: "Unless the group is catching up, add members, up to one for each partition, or make them faster.",
        command: Some("highwater group list"),
        see: Some("operating/TOPICS.md#consumer-groups"),
        alert: alert(
            "max by (job, group, topic) (highwater_group_lag_seconds > 900 unless highwater_group_lag_seconds - on (job, instance, group) group_left () highwater_group_idle_seconds <= 900) unless on (job, group, topic) highwater_group_topic_left",
            15,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            groups(snapshot, |group| {
                let lag = group.lag()?;
                let is_behind = lag.time > BEHIND && !is_idle(snapshot, group);
                let (records, time) = (count(lag.records, "record"), short_duration(lag.time));
                let predicate = format!("is {records} and {time} behind{}", uncommitted(group));
                (is_behind && stuck(snapshot, group).is_none()).then(|| seen(group, &predicate))
            })
        }),
        ..NOTE
    },
    Check {
        code: "group-overtaken",
        title: "Records were deleted before a group read them",
        meaning: "Retention or a trim has moved the start of a partition past the group's committed offset.",
        remedy: "Raise `retention.ms` or `retention.bytes` if the group needs every record. The finding ends when the group commits again or is reset. Delete the group if it is no longer used.",
        command: Some("highwater group list"),
        see: Some("operating/TOPICS.md#consumer-groups"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            groups(snapshot, |group| {
                let missed = group.positions.iter().flatten().filter_map(|position| {
                    let (start, committed) = (position.start?, position.committed?);
                    (committed < start)
                        .then(|| (&position.partition, start.records_since(committed)))
                });
                let (partitions, records): (Vec<_>, Vec<u64>) = missed.unzip();
                let records = count(records.into_iter().reduce(u64::saturating_add)?, "record");
                let partitions = listed(partitions.iter());
                let predicate = format!("has missed up to {records} of {partitions}");
                Some(seen(group, &predicate))
            })
        }),
        ..NOTE
    },
    Check {
        code: "group-left-topic",
        title: "A group has left a topic",
        meaning: "A group has offsets in a topic that none of its members reads. Its lag there grows, but it does not count as stuck or behind.",
        remedy: "If the group should read the topic, start a consumer for it. Otherwise delete the offsets with `highwater group forget NAME --topic TOPIC`; the members can keep running.",
        command: Some("highwater group list"),
        see: Some("operating/TOPICS.md#consumer-groups"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            groups(snapshot, |group| {
                let left = Some(&group.left_topics).filter(|left| !left.is_empty())?;
                let topics = listed(left.iter());
                let predicate = format!("has offsets in {topics}, which none of its members reads");
                Some(seen(group, &predicate))
            })
        }),
        ..NOTE
    },
    Check {
        code: "members-expiring",
        title: "Members of groups keep timing out",
        meaning: "Members are removed because they are silent, and each removal stops a part of their group.",
        remedy: "Look at the logs of the members: they are killed, block their runtime, or lose the network.",
        command: Some("highwater group list"),
        see: Some("operating/TOPICS.md#consumer-groups"),
        alert: alert(
            "increase(highwater_group_rebalances_total{reason=\"session_expired\"}[10m]) >= 5",
            10,
        ),
        evaluator: Evaluator::Recent(|reading| {
            let selector = "group_rebalances{reason=\"session_expired\"}";
            grown(reading, selector, 5, ("has seen", "expired session"))
        }),
        ..WARNING
    },
    Check {
        code: "transaction-stuck",
        title: "A transaction has been open for long",
        meaning: "A transaction has been open for more than 5 minutes. Readers of committed records get nothing new from its partitions.",
        remedy: "Look at its producer. `highwater txn abort ID` ends the transaction before its timeout does.",
        command: Some("highwater txn list --older 5m"),
        see: Some("guides/TRANSACTIONS.md#costs-and-limits"),
        alert: alert("highwater_transaction_oldest_seconds > 300", 1),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let all = snapshot.transactions.as_ref()?;
            let seen = Seen::fold(all.open.iter().filter_map(|one| {
                let id = &one.transactional_id;
                let age = snapshot.age(*all.coordinators.get(id)?, one.begun?);
                let time = short_duration(age);
                let evidence = format!("The transaction of {id} has been open for {time}.");
                let seen = Seen::new(Subject::Transaction(id.clone()), evidence);
                let command = format!("highwater txn describe {}", argument(id));
                (age > STUCK).then(|| seen.since(Some(age)).command(command))
            }));
            despite(seen.or_else(|| unlisted_transactions(snapshot)), all.gap())
        }),
        ..WARNING
    },
    Check {
        code: "transaction-hanging",
        title: "A transaction does not end",
        meaning: "A partition has had an open transaction for more than 20 minutes, so probably no coordinator knows it. Readers of committed records wait, and compaction stops there.",
        remedy: "List the transactions that no coordinator knows, and end each with `highwater txn abort --partition TOPIC/N --producer ID`.",
        command: Some("highwater txn hanging"),
        see: Some("guides/TRANSACTIONS.md#costs-and-limits"),
        alert: alert(
            "max by (job, topic, partition) (highwater_partition_oldest_transaction_seconds) > 1200",
            1,
        ),
        evaluator: Evaluator::Broker(|reading| {
            let seconds = reading.gauge("partition_oldest_transaction_seconds")?;
            let age = Duration::try_from_secs_f64(seconds).ok()?;
            let time = short_duration(age);
            (age > HANGING)
                .then(|| format!("has a partition with a transaction that began {time} ago"))
        }),
        ..WARNING
    },
];

/// The lists lack the transactional ids that the user may not describe, but the coordinators' metrics cover all of them.
fn unlisted_transactions(snapshot: &ClusterSnapshot) -> Option<Seen> {
    Seen::fold(snapshot.readings().filter_map(|(node, reading)| {
        let seconds = reading.gauge("transaction_oldest_seconds")?;
        let age = Duration::try_from_secs_f64(seconds).ok()?;
        let time = short_duration(age);
        let predicate = format!(
            "coordinates a transaction that has been open for {time}; naming it needs Describe on its transactional id"
        );
        (age > STUCK).then(|| Seen::broker(node, &predicate).since(Some(age)))
    }))
}

fn groups(
    snapshot: &ClusterSnapshot,
    evaluator: impl Fn(&Group) -> Option<Seen>,
) -> Part<Option<Seen>> {
    let all = snapshot.groups.as_ref()?;
    let seen = all
        .groups
        .iter()
        .filter_map(|group| evaluator(&group.as_expected()));
    despite(Seen::fold(seen), all.gap())
}

/// `predicate` is the rest of a sentence that begins with the group.
fn seen(group: &Group, predicate: &str) -> Seen {
    let name = &group.name;
    let command = format!("highwater group describe {}", argument(name));
    let evidence = format!("Group {name} {predicate}.");
    Seen::new(Subject::Group(name.clone()), evidence).command(command)
}

/// The time since the last commit of a group without members, if that is long ago. Consumers that assign partitions
/// themselves commit without being members.
fn idle_for(snapshot: &ClusterSnapshot, group: &Group) -> Option<Duration> {
    let last_commit = group.lag()?.last_commit.filter(|_| group.members == 0)?;
    Some(snapshot.age(group.coordinator, last_commit)).filter(|time| *time > STUCK)
}

fn is_idle(snapshot: &ClusterSnapshot, group: &Group) -> bool {
    idle_for(snapshot, group).is_some()
}

/// The end of a sentence about a lag, if a part of it is in partitions that the group may not be meant to read.
fn uncommitted(group: &Group) -> String {
    let positions = group.positions.iter().flatten();
    let positions = positions.filter(|one| one.committed.is_none() && one.lag() > Some(0));
    let lags = positions.clone().filter_map(GroupPosition::lag);
    let Some(records) = lags.reduce(u64::saturating_add) else {
        return String::new();
    };
    let partitions: Vec<_> = positions.map(|one| &one.partition).collect();
    let (records, partitions) = (count(records, "record"), listed(partitions.iter()));
    format!(", including {records} in {partitions}, where it has no committed offset")
}

/// A record must have waited for long, too, unless retention deletes the records before they get old.
fn abandoned(snapshot: &ClusterSnapshot, group: &Group) -> Option<Seen> {
    let (idle, lag) = (idle_for(snapshot, group)?, group.lag()?);
    let mut positions = group.positions.iter().flatten();
    let is_overtaken = |one: &GroupPosition| match one.committed {
        Some(_) => one.start > one.committed,
        // All records that are left came after the last commit, so the deleted ones may have, too.
        None => one.start > Some(Offset::ZERO) && one.start == one.origin(),
    };
    let is_losing = positions.any(|one| is_overtaken(one) && one.lag() > Some(0));
    let predicate = format!(
        "has no members, has not committed for {}, and is {} behind{}",
        short_duration(idle),
        count(lag.records, "record"),
        uncommitted(group),
    );
    (lag.time > STUCK || is_losing).then(|| seen(group, &predicate).since(Some(idle)))
}

/// Both the record and the commit must be old: a group that replays old records commits, and a group on a quiet topic has
/// had no reason to.
fn stuck(snapshot: &ClusterSnapshot, group: &Group) -> Option<Seen> {
    let standstill = |position: &GroupPosition| {
        // Members share all partitions, while a group without members may read only some.
        let in_topic = position.counted_since.filter(|_| group.members > 0);
        let since_commit = snapshot.age(group.coordinator, position.committed_at.or(in_topic)?);
        Some(since_commit.min(position.waiting?)).filter(|time| *time > STUCK)
    };
    let positions = group.positions.iter().flatten();
    let standing = positions.filter_map(|one| Some((one, standstill(one)?)));
    let (stuck, times): (Vec<_>, Vec<_>) = standing.unzip();
    let since = times
        .into_iter()
        .max()
        .filter(|_| !is_idle(snapshot, group))?;
    let lags = stuck.iter().filter_map(|p| p.lag());
    let records = lags.fold(0, u64::saturating_add);
    let predicate = format!(
        "has not moved in {} for {}, and is {} behind there",
        listed(stuck.iter().map(|position| &position.partition)),
        short_duration(since),
        count(records, "record"),
    );
    Some(seen(group, &predicate).since(Some(since)))
}
