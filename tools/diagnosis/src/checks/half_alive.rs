//! Brokers that run, but whose links or disks do not work.

use std::cmp::Reverse;

use highwater_client::NodeId;
use highwater_protocol::messages::PartCondition;

use crate::check::{Check, Evaluator, NOTE, Seen, WARNING, alert, despite};
use crate::finding::Subject;
use crate::report::State;
use crate::snapshot::{ClusterSnapshot, Faults, Part};
use crate::text::listed;

const SEE: Option<&str> = Some("operating/FAILURES.md#a-link-or-a-disk-fails");

// A part that fails again and again is held in between. The rules look back for a minute, so that this does not reset them.
pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "link-down",
        effect: State::Degraded,
        title: "A link between brokers is down or slow",
        meaning: "The calls of a broker to another one that runs get no answer, or take far longer than other calls. The cluster avoids the link, so replicas may be out of sync, and a broker may be fenced.",
        remedy: "Repair the network between these brokers: look for a firewall rule, a stale DNS record, lost packets, or a link that loses only large packets. If all these links have one broker in common, look at its processor and its disk, too. Do not remove a broker: the cluster is whole again by itself when the link works.",
        see: SEE,
        alert: alert(
            "max by (job, from, to) (max_over_time(highwater_link_condition[1m])) >= 2",
            2,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| evaluate(snapshot, links)),
        ..WARNING
    },
    Check {
        code: "disk-down",
        effect: State::Degraded,
        title: "A disk hangs or is slow",
        meaning: "The disk of a broker does not complete a sync, or takes far longer than those of the others. It also completes little work, unlike a disk that is merely busy (`disk-at-limit`). Other replicas take over its partitions. Writes to partitions without such a replica may wait.",
        remedy: "Check the disk, its connection, and the other programs that use it; the kernel's log may name the cause. The broker is used again by itself when the disk works.",
        command: Some("highwater node list"),
        see: SEE,
        alert: alert(
            "max by (job, broker) (max_over_time(highwater_disk_condition[1m])) >= 2",
            2,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| evaluate(snapshot, disks)),
        ..WARNING
    },
    Check {
        code: "just-recovered",
        title: "A link or a disk works again",
        meaning: "It was down or slow, and is avoided for a moment, so that leaders do not move back and forth.",
        remedy: "Wait. With default settings it is trusted again after 5 seconds, or after up to 40 if it has failed repeatedly.",
        see: SEE,
        evaluator: Evaluator::ClusterSnapshot(|snapshot| evaluate(snapshot, held)),
        ..NOTE
    },
];

fn evaluate(snapshot: &ClusterSnapshot, cases: fn(&Faults) -> Vec<Seen>) -> Part<Option<Seen>> {
    let seen = Seen::fold(cases(&snapshot.faults()));
    if seen.is_none() {
        snapshot.require_loads()?;
    }
    despite(seen, snapshot.loads_gap())
}

/// The brokers to which the calls of `from` are in this condition; `None` if there are none.
fn called(faults: &Faults, from: NodeId, wanted: PartCondition) -> Option<String> {
    let links = faults.links_of(from);
    let links = links.filter(|(caller, _, condition)| *caller == from && *condition == wanted);
    let ends: Vec<_> = links.map(|(_, to, _)| Subject::Broker(to)).collect();
    (!ends.is_empty()).then(|| listed(ends.iter()))
}

/// The brokers that have reported a link as faulty. One with many faulty links is the likely cause, and comes first.
fn callers(faults: &Faults) -> Vec<NodeId> {
    let mut callers: Vec<NodeId> = faults.links.keys().map(|(from, _)| *from).collect();
    callers.dedup();
    callers.sort_by_key(|node| Reverse(faults.links_of(*node).count()));
    callers
}

fn links(faults: &Faults) -> Vec<Seen> {
    let cases = callers(faults).into_iter().filter_map(|from| {
        let down = called(faults, from, PartCondition::Down);
        let down = down.map(|ends| format!("gets no answer to its calls to {ends}"));
        let slow = called(faults, from, PartCondition::Slow);
        let slow = slow.map(|ends| format!("has a slow link to {ends}"));
        let both: Vec<String> = down.into_iter().chain(slow).collect();
        (!both.is_empty()).then(|| Seen::broker(from, &both.join(", and ")))
    });
    cases.collect()
}

fn disks(faults: &Faults) -> Vec<Seen> {
    let cases = faults.disks.iter().filter_map(|(node, condition)| {
        let predicate = match condition {
            PartCondition::Down => "has a disk that does not complete a sync",
            PartCondition::Slow => "has a disk that is far slower than those of the others",
            PartCondition::Sound | PartCondition::Held => return None,
        };
        let seen = Seen::broker(*node, predicate);
        Some(seen.command(format!("highwater node describe {node}")))
    });
    cases.collect()
}

fn held(faults: &Faults) -> Vec<Seen> {
    let mut nodes = callers(faults);
    nodes.extend(faults.disks.keys());
    nodes.sort_unstable();
    nodes.dedup();
    let cases = nodes.into_iter().filter_map(|node| {
        let disk = (faults.disk(node) == PartCondition::Held).then(|| "a disk".to_owned());
        let link = called(faults, node, PartCondition::Held);
        let parts = disk
            .into_iter()
            .chain(link.map(|ends| format!("a link to {ends}")));
        let again = |part: String| format!("{part} that works again and is avoided for a moment");
        let parts: Vec<String> = parts.map(again).collect();
        (!parts.is_empty()).then(|| Seen::broker(node, &format!("has {}", parts.join(", and "))))
    });
    cases.collect()
}
