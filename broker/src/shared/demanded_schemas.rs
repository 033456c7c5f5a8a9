//! What a leader knows about the schemas that its topics demand. `service/produce/validation` fills and uses it.
//!
//! Nothing expires: only a response of the registry replaces or evicts an entry. So what is known outlasts any outage.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::thread::available_parallelism;

use highwater_protocol::ids::{TopicId, TopicName};
use highwater_protocol::limits::DECOMPRESSED_BYTES_MAX_DEFAULT;
use highwater_schemas::Schema;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use uuid::Uuid;

use crate::resources::memory::{Memory, RECORD_THREADS_MAX};

/// So many parsed schemas are kept whatever their size: those of a key and of a value must fit together.
const PARSED_KEPT: usize = 2;
/// The least memory that a parsed schema counts for.
const PARSED_BYTES_MIN: usize = 16 << 10;
/// Number of calls that a broker has under way at the registry.
const CALLS_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct DemandedSchemas {
    topics: RwLock<HashMap<TopicId, Arc<DemandingTopic>>>,
    pub(crate) parsed: Mutex<ParsedSchemas>,
    /// Permits to call the registry.
    pub(crate) calls: Semaphore,
    /// Permits to decompress or validate records on a thread that may block.
    pub(crate) threads: Arc<Semaphore>,
    /// The memory that each of these threads has for validating a record.
    pub(crate) validation_bytes: usize,
}

/// A topic that demands its schema.
#[derive(Debug)]
pub(crate) struct DemandingTopic {
    pub(crate) name: TopicName,
    pub(crate) knowledge: watch::Sender<Knowledge>,
    /// Held while one of its schemas is fetched and parsed.
    pub(crate) loading: Arc<tokio::sync::Mutex<()>>,
}

/// The last response of the registry about a topic, and the state of the next look-up.
#[derive(Debug, Clone, Default)]
pub(crate) struct Knowledge {
    pub(crate) subjects: Arc<Subjects>,
    /// `subjects` reflects every change that was acknowledged before this time.
    pub(crate) as_of: Option<Instant>,
    /// Set while a look-up is under way.
    pub(crate) looking_since: Option<Instant>,
    /// Whether the last look-up has failed.
    pub(crate) has_failed: bool,
}

/// The two subjects of a topic. The default is right for a registry that was never used.
#[derive(Debug, Default)]
pub(crate) struct Subjects {
    /// The registry's revision before they were read.
    pub(crate) revision: String,
    pub(crate) key: Versions,
    pub(crate) value: Versions,
}

/// The versions of a subject that are not deleted.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    pub(crate) ids: BTreeSet<u32>,
    pub(crate) ids_by_guid: BTreeMap<Uuid, u32>,
}

/// Schemas by id. An id never means another schema, so no entry gets outdated.
#[derive(Debug)]
pub(crate) struct ParsedSchemas {
    bytes_max: usize,
    by_id: HashMap<u32, Parsed>,
}

#[derive(Debug)]
struct Parsed {
    schema: Arc<Schema>,
    bytes: usize,
    used: Instant,
}

impl DemandedSchemas {
    pub(crate) fn new(memory: &Memory) -> Self {
        let cores = available_parallelism().map_or(1, usize::from);
        let by_memory = (memory.record_bytes / DECOMPRESSED_BYTES_MAX_DEFAULT).max(1);
        let threads = (cores / 2).clamp(2, RECORD_THREADS_MAX).min(by_memory);
        Self {
            topics: RwLock::default(),
            parsed: Mutex::new(ParsedSchemas {
                bytes_max: memory.parsed_schema_bytes,
                by_id: HashMap::new(),
            }),
            calls: Semaphore::new(CALLS_MAX),
            threads: Arc::new(Semaphore::new(threads)),
            validation_bytes: memory.record_bytes / threads,
        }
    }

    /// The entry of a topic. Before the table grows, it drops the topics that do not exist any more.
    pub(crate) fn topic(
        &self,
        id: TopicId,
        name: &TopicName,
        exists: impl Fn(TopicId) -> bool,
    ) -> Arc<DemandingTopic> {
        if let Some(topic) = self.topics.read().get(&id) {
            return Arc::clone(topic);
        }
        let mut topics = self.topics.write();
        if topics.len() == topics.capacity() {
            topics.retain(|id, _| exists(*id));
        }
        let topic = topics.entry(id).or_insert_with(|| {
            Arc::new(DemandingTopic {
                name: name.clone(),
                knowledge: watch::Sender::new(Knowledge::default()),
                loading: Arc::default(),
            })
        });
        Arc::clone(topic)
    }
}

impl DemandingTopic {
    pub(crate) fn known(&self) -> Knowledge {
        self.knowledge.borrow().clone()
    }
}

impl ParsedSchemas {
    pub(crate) fn get(&mut self, id: u32) -> Option<Arc<Schema>> {
        let parsed = self.by_id.get_mut(&id)?;
        parsed.used = Instant::now();
        Some(Arc::clone(&parsed.schema))
    }

    /// Frees capacity by evicting the schemas that were not used for the longest time.
    pub(crate) fn insert(&mut self, id: u32, schema: Schema) {
        let parsed = Parsed {
            bytes: schema.memory().max(PARSED_BYTES_MIN),
            schema: Arc::new(schema),
            used: Instant::now(),
        };
        self.by_id.insert(id, parsed);
        let mut bytes: usize = self.by_id.values().map(|parsed| parsed.bytes).sum();
        while bytes > self.bytes_max && self.by_id.len() > PARSED_KEPT {
            let oldest = self.by_id.iter().min_by_key(|(_, parsed)| parsed.used);
            let Some((&id, parsed)) = oldest else { break };
            bytes -= parsed.bytes;
            self.by_id.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_config::BrokerConfig;

    use super::*;

    #[test]
    fn all_threads_together_validate_within_the_budget_of_records() {
        for mib in [128u64, 256, 1024, 2048, 65_536] {
            let memory = Memory::of(mib << 20, &BrokerConfig::default());
            let demanded = DemandedSchemas::new(&memory);
            let together = demanded.threads.available_permits() * demanded.validation_bytes;
            assert!(together <= memory.record_bytes, "{mib}");
            assert!(demanded.validation_bytes >= 15 << 20, "{mib}");
        }
    }
}
