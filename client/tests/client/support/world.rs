//! The shared state of the fake brokers of one cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use highwater_client::{ClusterId, ErrorCode, PartitionId, TopicId};
use highwater_coordinator::groups::Groups;
use highwater_coordinator::transactions::Transactions;
use highwater_protocol::messages::CoordinatorKind;
use highwater_protocol::metadata_record::MetadataRecord;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::groups::GroupScript;
use super::log::Topics;
use super::server::Script;
use super::shard::{Shard, topic_created};
use super::transactions::OFFSETS;

/// A batch from a lost connection that is appended later.
pub(super) struct Late {
    /// The produce call before which it is appended.
    pub(super) due: usize,
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionId,
    pub(super) records: Bytes,
}

pub(super) struct World {
    pub(super) cluster: Mutex<ClusterId>,
    pub(super) topics: Mutex<Topics>,
    pub(super) script: Mutex<Option<Script>>,
    pub(super) calls: AtomicUsize,
    pub(super) appended: Notify,
    /// The addresses of the running brokers.
    pub(super) live: Mutex<BTreeMap<u32, SocketAddr>>,
    pub(super) next_producer: AtomicU64,
    pub(super) refuse_ids: Mutex<Vec<ErrorCode>>,
    pub(super) refuse_changes: Mutex<Vec<ErrorCode>>,
    pub(super) beyond_end: Mutex<Option<ErrorCode>>,
    pub(super) late: Mutex<Vec<Late>>,
    /// The addresses of all brokers, also of stopped ones.
    pub(super) addresses: Mutex<BTreeMap<u32, SocketAddr>>,
    /// All groups and transactional ids have the same coordinator.
    pub(super) coordinator: AtomicU32,
    pub(super) shard: Mutex<Shard<Groups>>,
    pub(super) transactions: Mutex<Shard<Transactions>>,
    pub(super) group_script: Mutex<Option<GroupScript>>,
    pub(super) group_calls: AtomicUsize,
    started: Instant,
    /// Time that has passed only for coordinators.
    pub(super) skipped_ms: AtomicU64,
}

impl Default for World {
    fn default() -> Self {
        let mut transactions = Shard::default();
        transactions.change(&topic_created(OFFSETS.0, CoordinatorKind::Group.topic(), 1));
        Self {
            cluster: Mutex::new(ClusterId::random()),
            topics: Mutex::default(),
            script: Mutex::default(),
            calls: AtomicUsize::new(0),
            appended: Notify::new(),
            live: Mutex::default(),
            next_producer: AtomicU64::new(1000),
            refuse_ids: Mutex::default(),
            refuse_changes: Mutex::default(),
            beyond_end: Mutex::default(),
            late: Mutex::default(),
            addresses: Mutex::default(),
            coordinator: AtomicU32::new(1),
            shard: Mutex::default(),
            transactions: Mutex::new(transactions),
            group_script: Mutex::default(),
            group_calls: AtomicUsize::new(0),
            started: Instant::now(),
            skipped_ms: AtomicU64::new(0),
        }
    }
}

impl World {
    /// Deletes a topic, and tells the coordinator. Returns whether the topic was there.
    pub(super) fn delete_topic(&self, name: &str) -> bool {
        let deleted = self.topics.lock().remove(name);
        if let Some(topic) = &deleted {
            let change = MetadataRecord::TopicDeleted { id: topic.id };
            self.tell_coordinators(&change);
        }
        deleted.is_some()
    }

    pub(super) fn tell_coordinators(&self, change: &MetadataRecord) {
        self.shard.lock().change(change);
        self.transactions.lock().change(change);
    }

    /// The clock of the coordinators.
    pub(super) fn now_ms(&self) -> u64 {
        let skipped_ms = self.skipped_ms.load(Ordering::SeqCst);
        1000 + skipped_ms + u64::try_from(self.started.elapsed().as_millis()).unwrap()
    }

    /// Appends all batches that are due, in the order in which they were sent.
    pub(super) fn append_late(&self, number: usize) {
        let is_due = |late: &mut Late| late.due <= number;
        let due: Vec<Late> = self.late.lock().extract_if(.., is_due).collect();
        let mut topics = self.topics.lock();
        for late in due {
            if let Some(topic) = topics.values_mut().find(|topic| topic.id == late.topic_id) {
                let partition = &mut topic.partitions[late.partition.get() as usize];
                // The connection is closed, so the result does not matter.
                let _ = partition.append(&late.records);
            }
        }
    }
}
