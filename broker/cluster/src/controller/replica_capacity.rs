//! Whether brokers have capacity for more replicas, so that what does not fit is refused when it is asked for.
//!
//! Each broker reports among its [settings](crate::metadata::broker_settings) how many replicas fit into its memory. So the number also
//! counts while the broker is away, and a new controller knows it. A broker that has reported none counts as large enough.
//!
//! Internal topics are never refused: they are small, and no group or transaction works without them.

use std::collections::BTreeMap;

use highwater_protocol::ids::NodeId;
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::limits::REPLICAS_PER_BROKER_MAX;

use super::ControllerError;
use crate::metadata::image::{ClusterImage, PartitionImage};

/// The replicas that one decision gives to each broker.
#[derive(Debug, Default)]
pub(super) struct Arrivals(BTreeMap<NodeId, usize>);

/// Whether a broker's memory holds one more replica.
pub(crate) fn has_capacity(image: &ClusterImage, node: NodeId) -> bool {
    check_memory(image, node, 1).is_ok()
}

/// Whether a broker can take over one more replica from a broker that is lost or drained. The cluster has that replica already, so
/// it may exceed the budget, as long as the broker would create its log.
pub(crate) fn can_take_over(image: &ClusterImage, node: NodeId) -> bool {
    let logs_max = image.broker_settings().logs_max(node);
    logs_max.is_none_or(|logs_max| (image.held_by(node).replicas as usize) < logs_max)
}

fn check_memory(image: &ClusterImage, node_id: NodeId, new: usize) -> Result<(), ControllerError> {
    let replicas = image.held_by(node_id).replicas as usize + new;
    match image.broker_settings().replicas_max(node_id) {
        Some(replicas_max) if replicas > replicas_max => Err(ControllerError::BrokerLacksMemory {
            node_id,
            replicas,
            replicas_max,
        }),
        Some(_) | None => Ok(()),
    }
}

/// Checks that no broker would hold too many replicas if a topic got those in `placed`.
pub(super) fn check_capacity(
    image: &ClusterImage,
    topic: &str,
    placed: &[Vec<NodeId>],
) -> Result<(), ControllerError> {
    if is_internal(topic) {
        return Ok(());
    }
    let arrivals = Arrivals::of(placed).0;
    for (node, new) in &arrivals {
        let replicas = image.held_by(*node).replicas as usize + new;
        // Advice to add memory would be wrong beyond this limit.
        if replicas > REPLICAS_PER_BROKER_MAX as usize {
            let node_id = *node;
            return Err(ControllerError::BrokerFull { node_id, replicas });
        }
    }
    let mut arrivals = arrivals.into_iter();
    arrivals.try_for_each(|(node, new)| check_memory(image, node, new))
}

/// The brokers whose memory does not hold their replicas in `placed`.
pub(super) fn short_of_memory(image: &ClusterImage, placed: &[Vec<NodeId>]) -> Vec<NodeId> {
    let arrivals = Arrivals::of(placed).0.into_iter();
    let short = arrivals.filter(|(node, new)| check_memory(image, *node, *new).is_err());
    short.map(|(node, _)| node).collect()
}

impl Arrivals {
    fn of(placed: &[Vec<NodeId>]) -> Self {
        let mut arrivals = Self::default();
        for node in placed.iter().flatten() {
            *arrivals.0.entry(*node).or_default() += 1;
        }
        arrivals
    }

    /// Checks that the replicas that a move adds fit beside those of the moves that were counted.
    pub(super) fn check_move(
        &self,
        image: &ClusterImage,
        topic: &str,
        now: &PartitionImage,
        target: &[NodeId],
    ) -> Result<(), ControllerError> {
        if is_internal(topic) {
            return Ok(());
        }
        for node in target.iter().filter(|node| !now.replicas.contains(node)) {
            let earlier = self.0.get(node).copied().unwrap_or_default();
            check_memory(image, *node, earlier + 1)?;
        }
        Ok(())
    }

    /// Counts a move that was accepted.
    pub(super) fn count_move(&mut self, now: &PartitionImage, target: &[NodeId]) {
        for node in target.iter().filter(|node| !now.replicas.contains(node)) {
            *self.0.entry(*node).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::messages::ConfigEntry;

    use super::*;
    use crate::controller::broker_settings::store_report;
    use crate::controller::test_cluster::{TestCluster, node, plain_topic, wanted};
    use crate::controller::{add_partitions, create_topic, move_replicas};
    use crate::metadata::broker_settings::{LOGS_MAX, REPLICAS_MAX};

    fn report(cluster: &mut TestCluster, id: u32, replicas_max: &str) {
        let (key, value) = (REPLICAS_MAX.to_owned(), replicas_max.to_owned());
        let entries = [ConfigEntry { key, value }];
        let decision = store_report(&cluster.image, node(id), cluster.epoch(id), &entries);
        cluster.apply(decision);
    }

    fn create(cluster: &mut TestCluster, id: u8, partitions: u32) {
        let name = format!("topic{id}");
        let decision = create_topic(&cluster.image, &plain_topic(id, &name, partitions, 1));
        cluster.apply(decision);
    }

    #[test]
    fn partitions_beyond_the_memory_are_refused_and_leave_capacity_for_later_ones() {
        let mut cluster = TestCluster::of(1);
        report(&mut cluster, 1, "10");
        let refused = create_topic(&cluster.image, &plain_topic(1, "large", 11, 1));
        let message = refused.unwrap_err().to_string();
        let expected = "broker 1 would hold 11 replicas, but its memory holds only 10";
        assert!(message.starts_with(expected), "{message}");
        create(&mut cluster, 2, 9);
        assert!(add_partitions(&cluster.image, "topic2", 10, &[]).is_ok());
        assert!(add_partitions(&cluster.image, "topic2", 11, &[]).is_err());
        assert!(has_capacity(&cluster.image, node(1)));
        create(&mut cluster, 3, 1);
        assert!(!has_capacity(&cluster.image, node(1)));
        let one = [vec![node(1)]];
        assert!(check_capacity(&cluster.image, "orders", &one).is_err());
        assert_eq!(check_capacity(&cluster.image, "__offsets", &one), Ok(()));
    }

    #[test]
    fn a_broker_beyond_its_budget_takes_over_replicas_up_to_its_limit_of_logs() {
        let mut cluster = TestCluster::of(1);
        create(&mut cluster, 1, 5);
        for (logs_max, expected) in [("6", true), ("5", false)] {
            let entries = [(LOGS_MAX, logs_max), (REPLICAS_MAX, "2")].map(|(key, value)| {
                let (key, value) = (key.to_owned(), value.to_owned());
                ConfigEntry { key, value }
            });
            let decision = store_report(&cluster.image, node(1), cluster.epoch(1), &entries);
            cluster.apply(decision);
            assert!(!has_capacity(&cluster.image, node(1)));
            assert_eq!(can_take_over(&cluster.image, node(1)), expected);
        }
    }

    #[test]
    fn a_small_broker_does_not_stop_topics_for_which_the_others_have_capacity() {
        let mut cluster = TestCluster::of(3);
        report(&mut cluster, 3, "2");
        create(&mut cluster, 1, 30);
        assert_eq!(cluster.image.held_by(node(3)).replicas, 0);
        let everywhere = plain_topic(2, "everywhere", 3, 3);
        assert!(create_topic(&cluster.image, &everywhere).is_err());
    }

    #[test]
    fn the_moves_of_one_request_count_together() {
        let cluster = TestCluster::of(2).with_topic("a", &[1], 1);
        let mut cluster = cluster.with_topic("b", &[1], 1);
        report(&mut cluster, 2, "1");
        let moves = ["a", "b"].map(|topic| wanted(topic, 0, Some(&[2])));
        let results = move_replicas(&cluster.image, &moves, None).reply;
        let codes: Vec<_> = results.iter().map(|result| result.error).collect();
        assert_eq!(codes, [ErrorCode::None, ErrorCode::InvalidPartitions]);
    }

    #[test]
    fn a_broker_that_has_reported_no_number_counts_as_large_enough() {
        let mut cluster = TestCluster::of(2);
        report(&mut cluster, 2, "many");
        create(&mut cluster, 1, 100);
        assert_eq!(cluster.image.held_by(node(2)).replicas, 50);
    }
}
