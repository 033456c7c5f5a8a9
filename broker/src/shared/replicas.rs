//! The replicas on this broker, their disk and their tier, and the sessions of those who fetch from them.
//!
//! A request finds a partition only through [`Replicas::leader`] or [`Replicas::fetches`], which check its role and epoch.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicName};
use highwater_replica::agreed_settings::{Agreed, AgreedSettings};
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::{ConsumerNeeds, FetchSessions, Fetches};
use highwater_replica::key::Key;
use highwater_replica::leaders::Leaders;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::Partitions;
use highwater_replica::topic_settings::TopicSettings;
use highwater_storage::Engine;

use super::consumer_sessions::ConsumerSessions;
use super::tier::Tier;
use crate::cluster::metadata::Metadata;
use crate::resources::disk_slices::DiskSlices;
use crate::resources::disk_space::{DiskSpace, Writers};

/// See the module.
#[derive(Debug)]
pub(crate) struct Replicas {
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) settings: Arc<AgreedSettings>,
    pub(crate) tier: Tier,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) disk_slices: DiskSlices,
    /// Fetch sessions of the followers.
    pub(crate) fetch_sessions: FetchSessions,
    /// Fetch sessions of consumers, in both protocols.
    pub(crate) consumer_sessions: ConsumerSessions,
    pub(crate) node_id: NodeId,
    pub(crate) metadata: Arc<Metadata>,
    /// `network.frame.bytes.max`
    pub(crate) frame_bytes_max: u32,
    /// `replica.lag.time.max`
    pub(crate) lag_time_max: Duration,
}

/// A replica and its size.
#[derive(Debug)]
pub(crate) struct ReplicaSize {
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionId,
    pub(crate) bytes: u64,
}

impl Replicas {
    /// The settings in force. Those that brokers agree on must be read here, and not in `config`.
    pub(crate) fn agreed(&self) -> Arc<Agreed> {
        self.settings.at(&self.metadata.image())
    }

    /// The defaults of topics in force.
    pub(crate) fn topic_settings(&self) -> Arc<TopicSettings> {
        self.settings.topics_at(&self.metadata.image())
    }

    /// Whether free disk space is below `storage.min.free.bytes`.
    pub(crate) fn is_disk_low(&self) -> bool {
        self.disk.writers() < Writers::All
    }

    /// A partition that this broker leads, or the reason why it cannot be served.
    pub(crate) fn leader(
        &self,
        key: Key,
        epoch: Option<LeaderEpoch>,
    ) -> Result<Arc<Partition>, ApiError> {
        self.leaders().find(key, epoch)
    }

    pub(crate) fn leaders(&self) -> Leaders<'_> {
        Leaders {
            node: self.node_id,
            partitions: &self.partitions,
            image: self.metadata.published(),
        }
    }

    /// What answers the fetches of consumers and followers.
    pub(crate) fn fetches(&self) -> Fetches<'_> {
        Fetches {
            leaders: self.leaders(),
            sessions: &self.fetch_sessions,
            bytes_max: self.frame_bytes_max,
            lag_time_max: self.lag_time_max,
            needs: ConsumerNeeds::default(),
            tier: Some(&self.tier),
            reader: 0,
            may_block: true,
        }
    }

    /// The replicas on this broker with their sizes, by topic and partition.
    pub(crate) fn replica_sizes(&self) -> Vec<ReplicaSize> {
        let partitions = self.partitions.online();
        let sizes = partitions.iter().map(|partition| ReplicaSize {
            topic: partition.topic().clone(),
            partition: partition.partition(),
            bytes: partition.log().size_bytes(),
        });
        let mut sizes: Vec<_> = sizes.collect();
        sizes.sort_unstable_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        sizes
    }
}
