//! Whether a broker has caught up, so that another one may stop.
//!
//! A disruption budget of Kubernetes counts ready pods. A broker that serves clients may still lack its replicas or its vote,
//! and must not count until it has them.

use std::collections::BTreeSet;

use highwater_protocol::ids::NodeId;
use thiserror::Error;

use crate::controller::quorum_members::voters_of;
use crate::metadata::image::{ClusterImage, PartitionImage};
use crate::placement::drain::is_drained;

/// Why a broker has not caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Behind {
    /// This many partitions lack its replica.
    #[error("partitions that lack its replica: {0}")]
    Replicas(usize),
    /// It has the address of an absent node, as a pod has after the loss of its volume. No other pod stands for that node.
    #[error("it has the address of node {0}, which is absent and still has replicas or a vote")]
    Predecessor(NodeId),
    /// The quorum has too few voters, and it is none of them.
    #[error("the metadata quorum needs it as a voter")]
    Vote,
}

/// Checks that the cluster lacks nothing that `node` has to provide. The absence of another broker does not count: a budget
/// sees that by itself.
///
/// # Errors
/// [`Behind`]
pub fn check_caught_up(
    image: &ClusterImage,
    node: NodeId,
    voters: &BTreeSet<NodeId>,
    voters_wanted: usize,
) -> Result<(), Behind> {
    let partitions = image.all_partitions();
    let mut lacking = partitions.filter(|one| lacks(one, node)).count();
    for topic in image.topics() {
        // Healing has yet to replace the replica of a removed node, and may choose this one.
        let vacant = topic.partitions.iter().filter(|one| {
            one.replicas.len() < usize::from(topic.replicas) && !one.replicas.contains(&node)
        });
        lacking += vacant.count();
    }
    if lacking > 0 {
        return Err(Behind::Replicas(lacking));
    }
    let address = |node| {
        let listener = image.broker(node)?.for_clients();
        Some((&listener.host, listener.port))
    };
    for (other, broker) in image.brokers() {
        if other != node
            && !broker.is_active()
            && address(other) == address(node)
            && (voters.contains(&other) || image.all_partitions().any(|one| lacks(one, other)))
        {
            return Err(Behind::Predecessor(other));
        }
    }
    let members = voters.iter().filter(|one| !image.was_removed(**one));
    let nodes = image.brokers().filter(|(one, _)| !is_drained(image, *one));
    if !voters.contains(&node) && members.count() < voters_of(nodes.count(), voters_wanted) {
        return Err(Behind::Vote);
    }
    Ok(())
}

/// A partition does not depend on a replica that is being moved while enough others are in sync.
fn lacks(partition: &PartitionImage, node: NodeId) -> bool {
    let is_moved = || partition.adding.contains(&node) || partition.removing.contains(&node);
    partition.replicas.contains(&node)
        && !partition.isr.contains(&node)
        && !(is_moved() && partition.isr.len() >= partition.target().len())
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::PartitionId;

    use super::*;
    use crate::controller::test_cluster::{TestCluster, node, nodes, registered};

    fn check(image: &ClusterImage, id: u32, voters: &[u32]) -> Result<(), Behind> {
        check_caught_up(image, node(id), &nodes(voters).into_iter().collect(), 3)
    }

    #[test]
    fn a_broker_does_not_count_as_caught_up_while_one_of_its_replicas_is_out_of_sync() {
        let mut cluster = TestCluster::of(3).with_topic("t", &[1, 2, 3], 2);
        assert_eq!(check(&cluster.image, 3, &[1, 2, 3]), Ok(()));
        cluster.fence(3);
        cluster.unfence(3);
        let found = [1, 2, 3].map(|id| check(&cluster.image, id, &[1, 2, 3]));
        assert_eq!(found, [Ok(()), Ok(()), Err(Behind::Replicas(1))]);
    }

    #[test]
    fn broker_readiness_ignores_a_replica_being_added_if_enough_other_replicas_are_in_sync() {
        let moving = |isr| PartitionImage {
            replicas: nodes(&[1, 2, 3]),
            isr,
            adding: nodes(&[3]),
            removing: nodes(&[2]),
            ..PartitionImage::default()
        };
        assert!(!lacks(&moving(nodes(&[1, 2])), node(3)));
        assert!(lacks(&moving(nodes(&[1])), node(3)));
    }

    #[test]
    fn a_broker_does_not_count_as_caught_up_while_a_partition_lacks_a_replica_that_it_could_host() {
        let mut cluster = TestCluster::of(3);
        let id = cluster.topic("t", &[1, 2], 1);
        assert_eq!(check(&cluster.image, 3, &[1, 2, 3]), Ok(()));
        let mut partition = cluster.partition("t").clone();
        (partition.replicas, partition.isr) = (nodes(&[1]), nodes(&[1]));
        partition.partition_epoch += 1;
        let shrunk = partition.record(id, PartitionId::ZERO);
        cluster.image.apply(&shrunk).unwrap();
        let found = [1, 3].map(|id| check(&cluster.image, id, &[1, 2, 3]));
        assert_eq!(found, [Ok(()), Err(Behind::Replicas(1))]);
    }

    #[test]
    fn a_non_voting_broker_counts_as_caught_up_only_if_the_quorum_has_enough_voters() {
        let image = TestCluster::of(4).image;
        assert_eq!(check(&image, 1, &[1]), Ok(()));
        assert_eq!(check(&image, 4, &[1]), Err(Behind::Vote));
        assert_eq!(check(&image, 4, &[1, 2, 3]), Ok(()));
        let mut shrinking = TestCluster::of(3);
        shrinking.drain(3, true);
        assert_eq!(check(&shrinking.image, 2, &[1]), Ok(()));
    }

    #[test]
    fn a_replacement_broker_is_not_caught_up_until_the_old_broker_has_no_replicas_or_voter_role() {
        for has_replica in [false, true] {
            let mut cluster =
                TestCluster::of(3).with_topic("t", &[1, if has_replica { 3 } else { 2 }], 1);
            cluster.fence(3);
            cluster.image.apply(&registered(4, 100, "host3")).unwrap();
            let behind = Err(Behind::Predecessor(node(3)));
            assert_eq!(check(&cluster.image, 4, &[1, 2, 3]), behind);
            let after_the_vote = if has_replica { behind } else { Ok(()) };
            assert_eq!(check(&cluster.image, 4, &[1, 2, 4]), after_the_vote);
            assert_eq!(check(&cluster.image, 1, &[1, 2, 3]), Ok(()));
        }
    }
}
