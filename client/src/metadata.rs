//! The client's metadata cache: topic ids, partitions and leaders.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{
    MetadataRequest, MetadataResponse, PartitionMetadata, TopicMetadata,
};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use crate::error::RequestError;

/// A topic according to the last metadata.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: TopicName,
    pub(crate) id: TopicId,
    /// Indexed by partition number.
    pub(crate) partitions: Vec<Leader>,
    /// Increases with every response, so that a waiting task can see whether another one has
    /// already refreshed the metadata.
    pub(crate) generation: u64,
    pub(crate) known_since: Instant,
}

/// The leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) node: Option<NodeId>,
    pub(crate) epoch: LeaderEpoch,
}

impl Topic {
    pub(crate) fn leader(&self, partition: PartitionId) -> Option<Leader> {
        self.partitions.get(partition.get() as usize).copied()
    }

    pub(crate) fn partition_count(&self) -> u32 {
        // A broker never has more than PARTITIONS_PER_TOPIC_MAX, which fits.
        u32::try_from(self.partitions.len()).unwrap_or(u32::MAX)
    }
}

/// The reason why a topic is not in the metadata.
#[derive(Debug, Clone)]
pub(crate) enum LookupError {
    Unknown,
    Request(RequestError),
}

impl From<RequestError> for LookupError {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

/// The metadata cache.
#[derive(Debug, Default)]
pub(crate) struct Metadata {
    topics: RwLock<HashMap<TopicName, Arc<Topic>>>,
    generation: AtomicU64,
    /// For each broker, when this client last noticed that another broker became leader of one of its partitions.
    succeeded: Mutex<HashMap<NodeId, Instant>>,
    /// Locked during a request, so that all callers wait for the same response.
    pub(crate) asking: tokio::sync::Mutex<()>,
}

impl Metadata {
    pub(crate) fn topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.topics.read().get(name).cloned()
    }

    /// Increases with every response that is stored.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Whether any response was stored, and with it the addresses of the brokers.
    pub(crate) fn has_response(&self) -> bool {
        self.generation() > 0
    }

    pub(crate) fn request(name: &str) -> MetadataRequest {
        let topics = Some(vec![name.to_owned()]);
        MetadataRequest { topics }
    }

    /// Stores a response.
    pub(crate) fn apply(&self, response: &MetadataResponse) {
        let mut topics = self.topics.write();
        let generation = self.generation.load(Ordering::Relaxed) + 1;
        for topic in &response.topics {
            let Ok(name) = TopicName::new(&topic.name) else {
                continue;
            };
            let (ErrorCode::None, Some(id)) = (topic.error, topic.topic_id) else {
                topics.remove(&name);
                continue;
            };
            let known = topics.get(&name).filter(|known| known.id == id);
            let partitions = leaders(topic, known.map(AsRef::as_ref));
            if let Some(known) = known {
                self.note_successions(&known.partitions, &partitions);
            }
            let topic = Topic {
                name: name.clone(),
                id,
                partitions,
                generation,
                known_since: Instant::now(),
            };
            topics.insert(name, Arc::new(topic));
        }
        self.generation.store(generation, Ordering::Release);
    }

    fn note_successions(&self, before: &[Leader], after: &[Leader]) {
        for (before, after) in before.iter().zip(after) {
            if let Some(node) = before.node
                && after.node != before.node
            {
                self.succeeded.lock().insert(node, Instant::now());
            }
        }
    }

    /// Whether a broker has lost the leadership of a partition since this time.
    pub(crate) fn was_succeeded(&self, node: NodeId, since: Instant) -> bool {
        let succeeded = self.succeeded.lock();
        succeeded.get(&node).is_some_and(|when| *when >= since)
    }

    /// The names of topics, as far as they are known.
    pub(crate) fn names(&self, ids: &BTreeSet<TopicId>) -> Vec<(TopicId, TopicName)> {
        if ids.is_empty() {
            return Vec::new();
        }
        let topics = self.topics.read();
        let named = topics.values().filter(|topic| ids.contains(&topic.id));
        named.map(|topic| (topic.id, topic.name.clone())).collect()
    }

    /// The topics with partitions that a broker leads.
    pub(crate) fn led_by(&self, node: NodeId) -> Vec<String> {
        let topics = self.topics.read();
        let led = topics.values().filter(|topic| {
            let mut partitions = topic.partitions.iter();
            partitions.any(|leader| leader.node == Some(node))
        });
        led.map(|topic| topic.name.to_string()).collect()
    }
}

/// The leaders in a response, except where a newer leader is already known. A broker may lag behind
/// the others, and an older leader would be useless. A broker that does not know the leader changes nothing.
fn leaders(topic: &TopicMetadata, known: Option<&Topic>) -> Vec<Leader> {
    let newest = |p: &PartitionMetadata| {
        let told = Leader {
            node: p.leader,
            epoch: p.leader_epoch,
        };
        let known = known.and_then(|known| known.leader(p.partition));
        let newer = known.filter(|known| known.epoch > told.epoch || p.is_leader_unknown());
        newer.unwrap_or(told)
    };
    // A topic never loses partitions, so a response without some is from before they were added.
    let added = known.and_then(|known| known.partitions.get(topic.partitions.len()..));
    let told = topic.partitions.iter().map(newest);
    told.chain(added.unwrap_or_default().iter().copied())
        .collect()
}
