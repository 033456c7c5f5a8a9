//! The progress of moves, from the sizes and rates that the leaders and the new replicas report.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{
    DescribeLoadRequest, LoadDetail, MoveProgress, PlannedMove, ReplicaLoad, TierPointer, TopicLoad,
};

use super::Controller;

/// Time limit for a broker's response. Without it, only the progress of its moves is missing.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The topics of each broker that has responded.
type Reports = BTreeMap<NodeId, Vec<TopicLoad>>;

/// Sets the progress of moves that are under way.
pub(super) async fn measure_moves(controller: &Controller, moves: &mut [PlannedMove]) {
    let image = controller.image();
    let partition = |moving: &PlannedMove| image.topic(&moving.topic)?.partition(moving.partition);
    let leader = |moving: &PlannedMove| partition(moving)?.leader;
    let mut requested = BTreeMap::<NodeId, BTreeSet<String>>::new();
    for moving in &*moves {
        for node in added(moving).chain(leader(moving)) {
            if image.broker(node).is_some_and(|broker| !broker.fenced) {
                requested
                    .entry(node)
                    .or_default()
                    .insert(moving.topic.clone());
            }
        }
    }
    let reports = requested.into_iter().map(|(node, topics)| async move {
        let topics = replicas_of(controller, node, topics.into_iter().collect()).await;
        Some((node, topics?))
    });
    let reports: Reports = join_all(reports).await.into_iter().flatten().collect();
    for moving in moves {
        let tier = partition(moving).and_then(|partition| partition.tier.as_deref());
        let tier = tier.filter(|tier| tier.has_records());
        moving.progress =
            leader(moving).and_then(|leader| progress(moving, leader, tier, &reports));
    }
}

async fn replicas_of(
    controller: &Controller,
    node: NodeId,
    topics: Vec<String>,
) -> Option<Vec<TopicLoad>> {
    let detail = LoadDetail::Replicas;
    if node == controller.me {
        return Some(controller.load.topics(detail, Some(&topics)));
    }
    let request = DescribeLoadRequest {
        history_steps: 0,
        recent_minutes: 1,
        metrics: false,
        detail,
        topics: Some(topics),
    };
    let response = controller.peers.call(node, &request, TIMEOUT).await;
    Some(response.ok()?.topics)
}

fn added(moving: &PlannedMove) -> impl Iterator<Item = NodeId> {
    let to = moving.to.iter().copied();
    to.filter(|node| !moving.from.contains(node))
}

fn replica<'a>(topics: &'a [TopicLoad], moving: &PlannedMove) -> Option<&'a ReplicaLoad> {
    let topic = topics.iter().find(|topic| topic.name == moving.topic)?;
    let mut replicas = topic.replicas.iter();
    replicas.find(|replica| replica.partition == moving.partition)
}

/// The bytes that a new replica copies in all if it begins at the end of the store. The records that it lacks count with the
/// average size of the stored ones.
fn tail_bytes(source: &ReplicaLoad, copy: Option<&ReplicaLoad>, tier: &TierPointer) -> u64 {
    let begun = copy.filter(|copy| copy.size_bytes > 0);
    let (end, copied) = begun.map_or((tier.end, 0), |copy| (copy.log_end, copy.size_bytes));
    let record_bytes = tier.bytes.div_ceil(tier.end.records_since(tier.start));
    let missing = source
        .log_end
        .records_since(end)
        .saturating_mul(record_bytes);
    copied.saturating_add(missing.min(source.size_bytes))
}

fn progress(
    moving: &PlannedMove,
    leader: NodeId,
    tier: Option<&TierPointer>,
    reports: &Reports,
) -> Option<MoveProgress> {
    let source = replica(reports.get(&leader)?, moving)?;
    let mut progress = MoveProgress {
        done_bytes: 0,
        total_bytes: 0,
        bytes_per_second: 0,
        left_ms: Some(0),
    };
    for node in added(moving) {
        // A broker that has not created the replica yet has copied nothing.
        let copy = replica(reports.get(&node)?, moving);
        let rate = copy.map_or(0, |copy| copy.written_bytes_per_second);
        let total = tier.map_or(source.size_bytes, |tier| tail_bytes(source, copy, tier));
        let done = match copy {
            // Retention and compaction leave replicas with different sizes.
            Some(copy) if copy.log_end >= source.log_end => total,
            Some(copy) => copy.size_bytes.min(total),
            None => 0,
        };
        let gain = rate.saturating_sub(source.written_bytes_per_second);
        let left_ms = match total - done {
            0 => Some(0),
            missing => missing.saturating_mul(1000).checked_div(gain),
        };
        progress.done_bytes = progress.done_bytes.saturating_add(done);
        progress.total_bytes = progress.total_bytes.saturating_add(total);
        progress.bytes_per_second = progress.bytes_per_second.saturating_add(rate);
        progress.left_ms = progress.left_ms.zip(left_ms).map(|(a, b)| a.max(b));
    }
    Some(progress)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{Offset, PartitionId};
    use highwater_protocol::messages::MoveReason;

    use super::*;

    /// A report with one replica, whose records have 10 bytes.
    fn report(node: u32, size_bytes: u64, rate: u64) -> (NodeId, Vec<TopicLoad>) {
        let replica = ReplicaLoad {
            partition: PartitionId::ZERO,
            is_leader: node == 1,
            log_start: Offset::ZERO,
            high_watermark: Offset::ZERO,
            log_end: Offset::new(size_bytes / 10),
            size_bytes,
            written_bytes_per_second: rate,
            produced_records_per_second: 0,
            followers: Vec::new(),
        };
        let topic = TopicLoad {
            name: "orders".to_owned(),
            size_bytes,
            leaders: 0,
            led_bytes: 0,
            led_records: 0,
            produced_bytes_per_second: 0,
            produced_records_per_second: 0,
            produced_batches_per_second: 0,
            replicas: vec![replica],
        };
        (NodeId::new(node), vec![topic])
    }

    #[test]
    fn bytes_to_copy_for_a_new_replica_exclude_data_in_tiered_storage() {
        let replica = |bytes| report(1, bytes, 0).1.remove(0).replicas.remove(0);
        let tier = TierPointer {
            end: Offset::new(90),
            bytes: 900,
            ..TierPointer::default()
        };
        let mut halfway = replica(950);
        halfway.size_bytes = 50;
        for copy in [None, Some(replica(0)), Some(halfway)] {
            assert_eq!(tail_bytes(&replica(1000), copy.as_ref(), &tier), 100);
        }
    }

    #[test]
    fn the_remaining_time_of_a_reassignment_is_estimated_from_the_slowest_new_replica() {
        let moving = PlannedMove {
            topic: "orders".to_owned(),
            partition: PartitionId::ZERO,
            from: [1, 2].map(NodeId::new).into(),
            to: [2, 3, 4].map(NodeId::new).into(),
            reason: MoveReason::Operator,
            progress: None,
        };
        let with = |fourth: Option<(NodeId, Vec<TopicLoad>)>| {
            let reports = [report(1, 1000, 50), report(3, 800, 150)];
            let reports = reports.into_iter().chain(fourth).collect();
            let progress = progress(&moving, NodeId::new(1), None, &reports)?;
            assert_eq!(progress.total_bytes, 2000);
            Some((progress.done_bytes, progress.left_ms))
        };
        assert_eq!(with(Some(report(4, 1010, 0))), Some((1800, Some(2000))));
        assert_eq!(with(Some(report(4, 400, 150))), Some((1200, Some(6000))));
        // It copies no faster than producers write.
        assert_eq!(with(Some(report(4, 400, 50))), Some((1200, None)));
        assert_eq!(with(Some((NodeId::new(4), Vec::new()))), Some((800, None)));
        assert_eq!(with(None), None);
    }
}
