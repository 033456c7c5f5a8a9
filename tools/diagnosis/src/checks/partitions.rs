//! Leaders and replicas of partitions, and their placement.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::{NodeId, PartitionDescription, PartitionName};
use highwater_protocol::internal_topics::is_internal;

use crate::check::{CRITICAL, Check, Evaluator, NOTE, Seen, WARNING, alert, despite, grown};
use crate::condition::Condition;
use crate::finding::Subject;
use crate::reading::Reading;
use crate::report::State;
use crate::skew::{LEADERS_APART_MIN, TopicSkew};
use crate::snapshot::{ClusterSnapshot, Part};
use crate::text::{count, short_duration};

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "partition-offline",
        title: "Partitions have no leader",
        meaning: "These partitions can be neither read nor written.",
        remedy: "Bring back a broker that was in sync. An unclean election is the last resort, because it can lose records.",
        command: Some("highwater partition list --only offline"),
        see: Some("operating/REPAIRS.md#the-last-resort-unclean-election"),
        alert: alert("max by (job) (highwater_partitions_leaderless) > 0", 1),
        evaluator: Evaluator::ClusterSnapshot(offline),
        ..CRITICAL
    },
    Check {
        code: "partition-waiting",
        title: "Partitions wait for a broker",
        meaning: "All replicas that were in sync have failed, and only some are back. One disk may have lost records, so the partitions get a leader when two logs agree, or when the wait is over.",
        remedy: "Start the broker. To end the wait without it, use `highwater partition elect --unclean --offline --accept-data-loss`, which loses the records that only the missing brokers have.",
        command: Some("highwater partition list --only offline"),
        see: Some("operating/FAILURES.md#waits-after-an-outage"),
        alert: alert("highwater_partitions_waiting > 0", 1),
        evaluator: Evaluator::ClusterSnapshot(awaited_brokers),
        ..CRITICAL
    },
    Check {
        code: "below-min-isr",
        title: "Partitions have too few replicas in sync",
        meaning: "Fewer replicas are in sync than `min.insync.replicas`, so no record is committed, and producers get `NotEnoughReplicas`.",
        remedy: "Bring back the brokers whose replicas are not in sync.",
        command: Some("highwater partition list --only at-min-isr"),
        alert: alert("highwater_partitions_below_min_isr > 0", 1),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let object = "fewer replicas in sync than min.insync.replicas";
            let seen = partitions(snapshot, object, |topic, partition| {
                snapshot.condition(topic, partition) == Condition::BelowMinIsr
            })?;
            despite(seen, snapshot.isr_mins_gap.clone())
        }),
        ..CRITICAL
    },
    Check {
        code: "under-replicated",
        effect: State::Degraded,
        title: "Replicas are missing or out of sync",
        meaning: "These partitions work, but survive fewer failures than they should.",
        remedy: "Bring back the missing broker. If it is running, its replicas are catching up as fast as the disks and the network allow, and gain at most `replication.catchup.rate` on their leaders if you have set it. A link or a disk that fails, or has just recovered, keeps them out too; `highwater doctor` names it. If the broker was removed, add another one, or lower the number with `highwater topic set-replicas TOPIC --to N`.",
        command: Some("highwater partition list --only under-replicated"),
        see: Some("operating/FAILURES.md#what-repairs-itself"),
        alert: alert("highwater_partitions_under_replicated > 0", 10),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let mut all = snapshot.topics.iter().flatten().flat_map(|t| &t.partitions);
            let lacks = |p: &PartitionDescription| {
                p.replicas_before_move() < p.replication_factor.map_or(0, usize::from)
            };
            let object = if all.any(lacks) {
                "a replica missing or out of sync"
            } else {
                "a replica out of sync"
            };
            partitions(snapshot, object, |topic, partition| {
                let condition = snapshot.condition(topic, partition);
                matches!(condition, Condition::AtMinIsr | Condition::UnderReplicated)
            })
        }),
        ..WARNING
    },
    Check {
        code: "isr-unstable",
        title: "Replicas keep falling out of sync",
        meaning: "Followers leave the ISR again and again.",
        remedy: "Look for a broker that restarts or misses heartbeats, for a slow disk or network, or for a `replica.lag.time.max` below the longest pause.",
        command: Some("highwater node list"),
        alert: alert("increase(highwater_isr_shrinks_total[5m]) > 0", 30),
        evaluator: Evaluator::Recent(|reading| {
            // A rolling restart removes each follower once.
            let least = 10 + 3 * u64::from(reading.load.replicas);
            grown(reading, "isr_shrinks", least, ("has seen", "ISR shrink"))
        }),
        ..WARNING
    },
    Check {
        code: "unclean-election",
        title: "There was an unclean election",
        meaning: "An operator has elected a leader that was not in sync, so committed records may be lost.",
        remedy: "Tell the owners of the topic's consumers. The broker's log names the partitions.",
        see: Some("operating/REPAIRS.md#the-last-resort-unclean-election"),
        alert: alert("increase(highwater_unclean_elections_total[10m]) > 0", 0),
        evaluator: Evaluator::Recent(|r| {
            grown(r, "unclean_elections", 1, ("has seen", "unclean election"))
        }),
        ..WARNING
    },
    Check {
        code: "uncompared-election",
        title: "Leaders were elected after a wait had run out",
        meaning: "The other eligible replicas stayed away, so nothing has confirmed the logs of these leaders. Committed records are lost only if such a leader's disk is wrong.",
        remedy: "If the leader's disk was damaged or restored, copy the data directories of the missing brokers before you start them. The controller's log names the partitions.",
        see: Some("operating/FAILURES.md#waits-after-an-outage"),
        alert: alert("increase(highwater_uncompared_elections_total[10m]) > 0", 0),
        evaluator: Evaluator::Recent(|reading| {
            grown(
                reading,
                "uncompared_elections",
                1,
                ("has elected", "such leader"),
            )
        }),
        ..WARNING
    },
    Check {
        code: "single-replica",
        title: "Topics have only one replica",
        meaning: "The cluster has several brokers, but these topics are unavailable while one of them restarts, and lost with its disk.",
        remedy: "Add replicas with `highwater topic set-replicas TOPIC --to N`, and check `default.replication.factor`.",
        command: Some("highwater partition list"),
        see: Some("operating/OPERATIONS.md#what-survives-what"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let has_others = snapshot.brokers()?.len() > 1;
            // The controller adds replicas to internal topics by itself.
            let topics = snapshot.topics.as_ref()?.iter().filter(|topic| {
                let is_single = topic.partitions.iter().any(|p| p.replicas.len() == 1);
                has_others && is_single && !is_internal(&topic.name)
            });
            let topics = topics.map(|topic| Subject::Topic(topic.name.clone()));
            Ok(Seen::have(topics.collect(), "topic", "only one replica"))
        }),
        ..WARNING
    },
    Check {
        code: "uneven-replicas",
        title: "Partitions of a topic have different numbers of replicas",
        meaning: "Moves have changed only some partitions. Healing keeps the number of each, but new partitions get the lowest.",
        remedy: "Give all the same number with `highwater topic set-replicas TOPIC --to N`.",
        command: Some("highwater partition list"),
        see: Some("operating/CHANGING.md#changing-the-replication-factor"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let topics = snapshot.topics.as_ref()?.iter().filter(|topic| {
                let factor = usize::from(topic.replication_factor());
                let has_more = topic.partitions.iter().any(|p| p.replicas.len() > factor);
                let is_moving = topic.partitions.iter().any(PartitionDescription::is_moving);
                has_more && !is_moving && !is_internal(&topic.name)
            });
            let topics = topics.map(|topic| Subject::Topic(topic.name.clone()));
            let object = "uneven numbers of replicas";
            Ok(Seen::have(topics.collect(), "topic", object))
        }),
        ..NOTE
    },
    Check {
        code: "single-rack",
        title: "Partitions are in only one rack",
        meaning: "The cluster has several racks, but all replicas of these partitions fail with one of them.",
        remedy: "Move a replica to a broker in another rack with `highwater partition move TOPIC/N=NODE,NODE`.",
        command: Some("highwater node list"),
        see: Some("operating/OPERATIONS.md#what-survives-what"),
        evaluator: Evaluator::ClusterSnapshot(single_rack),
        ..WARNING
    },
    Check {
        code: "rack-missing",
        title: "Some brokers have no rack",
        meaning: "Other brokers have a rack, so the placement of replicas cannot know which brokers fail together.",
        remedy: "Set `rack` on these brokers, and restart them one at a time.",
        command: Some("highwater node list"),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            let brokers = snapshot.brokers()?;
            let some_have = brokers.iter().any(|broker| broker.rack.is_some());
            let without = brokers.iter().filter(|b| some_have && b.rack.is_none());
            let without = without.map(|broker| Subject::Broker(broker.node_id));
            Ok(Seen::have(without.collect(), "broker", "no rack"))
        }),
        ..WARNING
    },
    Check {
        code: "leader-skew",
        title: "Leaders are unevenly spread",
        meaning: "One broker leads more than twice as many partitions as another, and at least 10 more. Doctor also compares the leaders within each topic, where a difference of over two thirds of its partitions is enough.",
        remedy: "After a restart this passes within `leader.balance.interval`. Otherwise elect the preferred leaders, and if that does not help, use `highwater balance run`.",
        command: Some("highwater partition elect"),
        alert: alert(
            "max by (job) (highwater_partitions_led) > 2 * min by (job) (highwater_partitions_led) and max by (job) (highwater_partitions_led) - min by (job) (highwater_partitions_led) >= 10",
            60,
        ),
        evaluator: Evaluator::ClusterSnapshot(leader_skew),
        ..NOTE
    },
];

/// A leader that waits for a resource has no log yet, and no election gives it one.
fn offline(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let is_offline = |topic: &str, partition: &PartitionDescription| {
        // A broker without a controller knows no leaders, and no election would help.
        snapshot.condition(topic, partition) == Condition::Offline && !partition.is_leader_unknown()
    };
    let Some(mut seen) = partitions(snapshot, "no leader", is_offline)? else {
        return Ok(None);
    };
    let short: BTreeSet<NodeId> = snapshot
        .readings()
        .filter(|(_, reading)| reading.present("replicas_waiting").is_some())
        .map(|(node, _)| node)
        .collect();
    let mut leaders = BTreeSet::new();
    for topic in snapshot.topics.iter().flatten() {
        let all = topic.partitions.iter();
        let affected = all.filter(|partition| is_offline(&topic.name, partition));
        leaders.extend(affected.map(|partition| partition.leader));
    }
    let waiting = leaders.iter().flatten();
    let waiting: Vec<&NodeId> = waiting.filter(|node| short.contains(*node)).collect();
    for node in &waiting {
        seen.evidence += &format!(
            " New replicas on broker {node} wait for inodes, memory, disk space or file descriptors."
        );
    }
    if waiting.len() == leaders.len() {
        seen.remedy = Some(
            "Give the broker what it lacks, or delete topics. Its log says what new replicas wait for.",
        );
    }
    Ok(Some(seen))
}

fn partitions(
    snapshot: &ClusterSnapshot,
    object: &str,
    is_affected: impl Fn(&str, &PartitionDescription) -> bool,
) -> Part<Option<Seen>> {
    let mut affected = Vec::new();
    for topic in snapshot.topics.as_ref()? {
        let all = topic.partitions.iter();
        let partitions = all.filter(|p| is_affected(&topic.name, p));
        affected.extend(partitions.map(|p| PartitionName::new(&topic.name, p.partition)));
    }
    // Users know their own topics, so these come first.
    affected.sort_by_key(|name| is_internal(&name.topic));
    let affected = affected.into_iter().map(Subject::Partition);
    let seen = Seen::have(affected.collect(), "partition", object);
    despite(
        seen,
        snapshot.controller_gap().or_else(|| snapshot.leaders_gap()),
    )
}

/// Only the controller knows for which brokers partitions wait.
fn awaited_brokers(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let brokers = snapshot.brokers()?;
    snapshot.require_loads()?;
    let case = |node: NodeId, reading: &Reading| {
        let label = format!("{{awaited=\"{node}\"}}");
        let partitions = reading.present(&format!("partitions_waiting{label}"))?;
        let left = reading.gauge(&format!("partitions_waiting_left_seconds{label}"));
        let until = match left.and_then(|seconds| Duration::try_from_secs_f64(seconds.ceil()).ok())
        {
            Some(left) => format!("for another {}", short_duration(left)),
            None => "without a limit, because `heal.after` is `never`".to_owned(),
        };
        let partitions = count(partitions, "partition");
        Some(Seen::broker(
            node,
            &format!("is awaited by {partitions} {until}"),
        ))
    };
    let cases = brokers.iter().filter_map(|broker| {
        let mut readings = snapshot.readings();
        readings.find_map(|(_, reading)| case(broker.node_id, reading))
    });
    despite(Seen::fold(cases), snapshot.controller_gap())
}

fn single_rack(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let brokers = snapshot.brokers()?.into_iter();
    let racks = brokers.filter_map(|broker| Some((broker.node_id, broker.rack.as_deref()?)));
    let racks: BTreeMap<NodeId, &str> = racks.collect();
    let has_several = racks.values().collect::<BTreeSet<_>>().len() > 1;
    partitions(snapshot, "all replicas in one rack", |_, partition| {
        let [first, others @ ..] = &partition.replicas[..] else {
            return false;
        };
        let is_with_first = |node| racks.get(node).is_some_and(|r| racks.get(first) == Some(r));
        has_several && !others.is_empty() && others.iter().all(is_with_first)
    })
}

fn leader_skew(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let brokers = snapshot.brokers()?.into_iter();
    let serving = brokers.filter(|b| !b.fenced && !b.draining && !b.shutting_down);
    let leaders: Vec<_> = serving.map(|b| (b.leaders as usize, b.node_id)).collect();
    let extremes = leaders.iter().max().zip(leaders.iter().min());
    let Some((&(most, busiest), &(least, idlest))) = extremes else {
        return Ok(None);
    };
    // The leaderships of a broker that is down fall unevenly to the others, and no election gives them back.
    let serves = |node: NodeId| leaders.iter().any(|(_, id)| *id == node);
    let topics = snapshot.topics.iter().flatten();
    let can_elect = topics.flat_map(|topic| &topic.partitions).any(|partition| {
        let preferred = partition.replicas.first().copied();
        preferred != partition.leader && preferred.is_some_and(serves)
    });
    if !can_elect && snapshot.brokers()?.iter().any(|broker| broker.fenced) {
        return Ok(None);
    }
    if most > 2 * least && most - least >= LEADERS_APART_MIN {
        let most = count(most as u64, "partition");
        let predicate = format!("leads {most}, and broker {idlest} leads {least}");
        return Ok(Some(Seen::broker(busiest, &predicate)));
    }
    let skews = TopicSkew::all(snapshot, |partition| partition.leader);
    Ok(Seen::fold(skews.into_iter().map(|skew| {
        let (topic, (busy, most), (idle, least)) = (skew.topic, skew.busy, skew.idle);
        let evidence = format!(
            "Broker {busy} leads {most} partitions of {topic}, and broker {idle} leads {least}."
        );
        Seen::new(Subject::Topic(topic), evidence)
    })))
}
