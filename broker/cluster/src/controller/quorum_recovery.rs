//! The metadata with which a node starts a new quorum after the old one was lost permanently.
//!
//! The node may have missed the last elections, registrations and allocations of producer ids.
//! Therefore:
//!
//! - No replica counts as complete, and no partition has a leader: an operator elects the longest log.
//! - Leader epochs, partition epochs and producer ids continue far above every number that was used, so that
//!   none is used twice. So do broker epochs, because they are positions in the new metadata log.
//! - How far above depends on the random part of the generation. Two recoveries that were made independently
//!   then use different numbers, too: followers could not tell logs apart that two leaders wrote in one epoch.
//! - All brokers are fenced until they register.

use highwater_protocol::ids::{LeaderEpoch, ProducerId, QuorumGeneration};
use highwater_protocol::metadata_record::MetadataRecord;

use crate::metadata::image::{ApplyError, ClusterImage};

/// More leader epochs than any partition can have had that this node missed.
pub const EPOCHS_SKIPPED: u32 = 1 << 20;

/// More producer ids, or entries of the metadata log, than there can have been without this node's knowledge.
pub(super) const IDS_SKIPPED: u64 = 1 << 40;

/// Distance between the last numbers that are known of the lost quorum and the first ones of its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NumbersSkipped {
    /// Leader epochs and partition epochs. A batch has 31 bits for the leader epoch: enough for a thousand
    /// recoveries.
    pub epochs: u32,
    /// Producer ids, and positions in the metadata log. They have 63 bits: enough for two thousand recoveries.
    pub ids: u64,
}

impl NumbersSkipped {
    /// The distance for the quorum of this generation.
    #[must_use]
    pub const fn of(generation: QuorumGeneration) -> Self {
        let random = generation.random();
        Self {
            epochs: EPOCHS_SKIPPED + (random >> 12),
            ids: IDS_SKIPPED + ((random as u64) << 20),
        }
    }
}

/// The metadata with which the quorum of this generation starts, made from the last state that this node knows.
///
/// # Errors
/// [`ApplyError`] when the image contradicts itself, which no image does.
pub fn recovered_image(
    lost: &ClusterImage,
    generation: QuorumGeneration,
) -> Result<ClusterImage, ApplyError> {
    let skipped = NumbersSkipped::of(generation);
    let mut image = ClusterImage::default();
    for record in lost.snapshot() {
        image.apply(&with_new_numbers(record, skipped))?;
    }
    Ok(image)
}

fn with_new_numbers(record: MetadataRecord, skipped: NumbersSkipped) -> MetadataRecord {
    match record {
        MetadataRecord::PartitionChanged {
            topic_id,
            partition,
            partition_epoch,
            leader: _,
            leader_epoch,
            recovering: _,
            replicas,
            isr: _,
            elr: _,
            last_known_elr: _,
            adding,
            removing,
        } => MetadataRecord::PartitionChanged {
            topic_id,
            partition,
            partition_epoch: partition_epoch.saturating_add(skipped.epochs),
            leader: None,
            leader_epoch: LeaderEpoch::new(leader_epoch.get().saturating_add(skipped.epochs)),
            recovering: false,
            isr: Vec::new(),
            elr: Vec::new(),
            // Any replica may have the newest records, so none may be rebuilt before one of them leads.
            last_known_elr: replicas.clone(),
            replicas,
            adding,
            removing,
        },
        MetadataRecord::BrokerChanged {
            node_id,
            broker_epoch,
            draining,
            last_active,
            ..
        } => MetadataRecord::BrokerChanged {
            node_id,
            broker_epoch,
            fenced: true,
            shutting_down: false,
            draining,
            last_active,
        },
        MetadataRecord::ProducerIdsAllocated { next } => MetadataRecord::ProducerIdsAllocated {
            next: ProducerId::new(next.get().saturating_add(skipped.ids)),
        },
        // They have 31 bits, like epochs.
        MetadataRecord::SchemaIdsAllocated { next } => MetadataRecord::SchemaIdsAllocated {
            next: next.saturating_add(skipped.epochs),
        },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::BrokerEpoch;
    use highwater_protocol::messages::SessionEnd;

    use super::*;
    use crate::controller::test_cluster::{TestCluster, node};
    use crate::replication::partition_change::check_image;

    #[test]
    fn recovery_clears_leaders_isr_and_elr_and_advances_epochs_and_ids() {
        let mut cluster = TestCluster::of(3);
        cluster.topic("many", &[1, 2, 3], 2);
        cluster.topic("single", &[1], 1);
        cluster.fence(3);
        let before = cluster.image.clone();
        cluster.image = recovered_image(&before, QuorumGeneration::ZERO.next(7)).unwrap();
        check_image(&cluster.image).unwrap();
        for topic in ["many", "single"] {
            let old = &before.topic(topic).unwrap().partitions[0];
            let now = cluster.partition(topic);
            assert_eq!((now.leader, &now.isr, &now.elr), (None, &vec![], &vec![]));
            assert_eq!(now.replicas, old.replicas);
            assert!(now.leader_epoch.get() >= old.leader_epoch.get() + EPOCHS_SKIPPED);
            assert!(now.partition_epoch >= old.partition_epoch + EPOCHS_SKIPPED);
        }
        assert!(cluster.image.brokers().all(|(_, broker)| broker.fenced));
        assert!(
            cluster.image.producer_id_next().get() >= before.producer_id_next().get() + IDS_SKIPPED
        );

        assert!(cluster.image.schema_id_next() > 1 << 20);

        // Even a clean shutdown of this node proves nothing about the logs of the others.
        let request = cluster.register_request(1, SessionEnd::Clean, &[]);
        let epoch = BrokerEpoch::new(1 << 40);
        cluster.apply(cluster.registration(&request, epoch));
        cluster.unfence(1);
        assert_eq!(cluster.partition("many").leader, None);
        assert_eq!(cluster.partition("single").leader, Some(node(1)));
        cluster.elect_unclean("many", 1);
        let elected = cluster.partition("many");
        assert_eq!(elected.leader, Some(node(1)));
        assert!(elected.recovering);
    }

    /// A follower tells the logs of two leaders apart only by their epochs.
    #[test]
    fn two_quorum_recoveries_from_the_same_metadata_choose_different_leader_epochs_and_producer_ids()
     {
        let cluster = TestCluster::of(1).with_topic("t", &[1], 1);
        let recovered = |random| {
            let generation = QuorumGeneration::ZERO.next(random);
            let image = recovered_image(&cluster.image, generation).unwrap();
            let epoch = image.topic("t").unwrap().partitions[0].leader_epoch;
            (epoch.get(), image.producer_id_next().get())
        };
        let (one, other) = (recovered(0x1234_5678), recovered(0x8765_4321));
        assert!(one.0.abs_diff(other.0) > 1000, "{one:?} {other:?}");
        assert!(one.1.abs_diff(other.1) > 1 << 30, "{one:?} {other:?}");
        // The largest distance leaves enough numbers for a thousand recoveries.
        let farthest = NumbersSkipped::of(QuorumGeneration::ZERO.next(u32::MAX));
        assert!(farthest.epochs <= (i32::MAX as u32) / 1000);
        assert!(farthest.ids <= (i64::MAX as u64) / 1000);
    }
}
