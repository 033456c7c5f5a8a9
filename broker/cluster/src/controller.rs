//! The controller: commands in, records for the metadata log and a reply out.
//!
//! A decision changes nothing by itself. Its records are first made durable, and then applied to the image, all or
//! none, by the same [`ClusterImage::apply`] that replays them at the next start. Commands are decided one at a time,
//! each on an image with the effects of all earlier ones.
//!
//! - [`topics`] creating, deleting, enlarging topics, and their settings
//! - [`internal_topics`] the topics of coordinators, which grow and shrink with the cluster
//! - [`nodes`] membership in the cluster: its creation, joining, draining, removing
//! - [`brokers`] the lifecycle of a broker: registration, heartbeats, fencing, shutdown
//! - [`replace_directory`] another data directory under a node's id
//! - [`acls`] adding and removing rules of who may do what
//! - [`quotas`] setting quotas, and evaluating the storage of topics
//! - [`metadata_version`] newer formats for the cluster
//! - [`identities`] users and tokens
//! - [`isr`] proposals of leaders
//! - [`election`] elections on request
//! - [`lost_logs`] tiered partitions of which only the store has records
//! - [`moves`] moves of replicas
//! - [`throttles`] setting and removing throttles of moves
//! - [`tier`] pointers to the records in the store
//! - [`replication_factor`] the number of replicas of a topic
//! - [`producer_ids`] blocks of producer ids
//! - [`protection`] topics and records that must not be deleted
//! - [`quorum_recovery`] the metadata of a new quorum when the old one is lost permanently

use highwater_protocol::ids::{BrokerEpoch, NodeId, PartitionId, TopicId};
use highwater_protocol::metadata_record::MetadataRecord;

use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::placement::reassignment::partitions_of;

pub mod acls;
pub mod active;
pub mod broker_registry;
pub mod broker_settings;
pub mod brokers;
pub mod catch_up;
pub mod election;
mod error;
pub mod identities;
pub mod internal_topics;
pub mod isr;
mod listeners;
pub mod lost_logs;
pub mod metadata_version;
pub mod moves;
pub mod nodes;
pub mod producer_ids;
pub mod protection;
pub mod quorum_members;
pub mod quorum_recovery;
pub mod quotas;
mod replacement;
pub(crate) mod replica_capacity;
pub mod replication_factor;
pub mod safe_mode;
pub mod throttles;
pub mod tier;
pub mod tier_recovery;
pub mod topics;

pub use brokers::{
    HeartbeatOutcome, Registered, fence_broker, fence_brokers, heartbeat, proves_end_of_last_life,
    register_broker, shut_down_broker, take_offline, unfence_broker,
};
pub use election::{
    Elect, LongestLog, choose_winners, elect_leaders, elect_nodes, replicas_to_ask,
};
pub use error::ControllerError;
pub use internal_topics::{CreateInternalTopic, create_internal_topic, resize_internal_topics};
pub use isr::alter_partition;
pub(crate) use listeners::check_modes;
pub use listeners::open_members;
pub use metadata_version::raise_metadata_version;
pub use moves::{cancel_move, move_replicas, set_replicas};
pub use nodes::{
    check_no_voter, create_cluster, drain_node, join_cluster, newcomers, remove_newcomer,
    remove_node, replicas_on,
};
pub use producer_ids::allocate_producer_ids;
pub use quorum_recovery::{NumbersSkipped, recovered_image};
pub use replacement::replace_directory;
pub(crate) use replication_factor::follow_moves_of;
pub use replication_factor::{
    FactorSet, follow_moves, grow_topics, let_grow, set_replication_factor,
};
pub use topics::{
    CreateTopic, DurabilityChange, add_partitions, alter_topic_config, create_topic, delete_topic,
    settle_topics,
};

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision<R> {
    /// Records to make durable as one unit and then apply in this order. If there are none, nothing changes
    /// and the reply is valid at once.
    pub records: Vec<MetadataRecord>,
    /// The reply for the caller once the records are applied.
    pub reply: R,
}

impl<R> Decision<R> {
    pub(crate) const fn new(records: Vec<MetadataRecord>, reply: R) -> Self {
        Self { records, reply }
    }

    /// A decision that changes nothing.
    #[must_use]
    pub fn nothing(reply: R) -> Self {
        Self::new(Vec::new(), reply)
    }

    /// A decision with a single record.
    pub(crate) fn one(record: MetadataRecord, reply: R) -> Self {
        let records = vec![record];
        Self { records, reply }
    }

    /// The same decision with another reply.
    #[must_use]
    pub fn map<S>(self, reply: impl FnOnce(R) -> S) -> Decision<S> {
        Decision {
            records: self.records,
            reply: reply(self.reply),
        }
    }
}

/// The records for all partitions that `change` changes.
fn changes_of(
    image: &ClusterImage,
    mut change: impl FnMut(&TopicImage, PartitionId, &PartitionImage) -> Option<PartitionImage>,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (topic, index, partition) in partitions_of(image) {
        if let Some(after) = change(topic, index, partition) {
            records.push(after.record(topic.id, index));
        }
    }
    records
}

fn topic<'a>(image: &'a ClusterImage, name: &str) -> Result<&'a TopicImage, ControllerError> {
    image
        .topic(name)
        .map(AsRef::as_ref)
        .ok_or_else(|| ControllerError::UnknownTopic {
            name: name.to_owned(),
        })
}

fn topic_by_id(image: &ClusterImage, id: TopicId) -> Result<&TopicImage, ControllerError> {
    image
        .topic_by_id(id)
        .map(AsRef::as_ref)
        .ok_or(ControllerError::UnknownTopicId { id })
}

fn partition_of(
    topic: &TopicImage,
    partition: PartitionId,
) -> Result<&PartitionImage, ControllerError> {
    topic
        .partition(partition)
        .ok_or_else(|| ControllerError::UnknownPartition {
            name: topic.name.clone(),
            partition,
        })
}

/// The broker, if `epoch` is its current registration.
pub(crate) fn registered_broker(
    image: &ClusterImage,
    node_id: NodeId,
    epoch: BrokerEpoch,
) -> Result<&BrokerImage, ControllerError> {
    let broker = image
        .broker(node_id)
        .ok_or(ControllerError::UnknownNode { node_id })?;
    if broker.epoch() == Some(epoch) {
        Ok(broker)
    } else {
        Err(ControllerError::StaleBrokerEpoch {
            node_id,
            given: epoch,
            current: broker.epoch(),
        })
    }
}

#[cfg(test)]
mod history_tests;
#[cfg(test)]
pub(crate) mod test_cluster;
