//! The partitions that this broker follows, by leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use highwater_coordination::cluster_image::PartitionImage;
use highwater_coordination::moment::Moment;
use highwater_protocol::ids::{LeaderEpoch, NodeId};
use highwater_storage::Durability;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::dirty_keys::DirtyKeys;
use crate::key::Key;
use crate::mutant::{Mutant, mutate};
use crate::partition::Partition;

/// How long a result of [`Following::is_all_synced`] is reused.
const ALL_SYNCED_MS: u64 = 1000;

/// The partitions that this broker follows. Written when metadata changes, read by the fetchers.
#[derive(Debug, Default)]
pub struct Following {
    inner: Mutex<Inner>,
    new_leader: Notify,
    /// The last result of [`Self::is_all_synced`], with its time.
    all_synced: Mutex<Option<(Moment, bool)>>,
}

#[derive(Debug, Default)]
struct Inner {
    sources: BTreeMap<NodeId, Arc<Source>>,
    leaders: BTreeMap<Key, NodeId>,
}

/// A broker that leads partitions which this broker follows.
#[derive(Debug)]
pub struct Source {
    leader: NodeId,
    partitions: Mutex<BTreeMap<Key, Followed>>,
    changed: Notify,
    changes: AtomicUsize,
    /// Number of changes of standing among the followed partitions.
    joins: AtomicUsize,
    /// Followed partitions whose durable end has moved.
    reports: Arc<DirtyKeys>,
    /// Followed partitions with a report that the leader has not accepted, or that can wait for the next fetch.
    unreported: Arc<DirtyKeys>,
}

/// Version of the set of partitions that are followed at a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revision {
    changes: usize,
    joins: usize,
}

/// A followed partition.
#[derive(Debug, Clone)]
pub struct Followed {
    /// The local replica.
    pub partition: Arc<Partition>,
    /// The leader epoch in which this replica began to follow.
    epoch: LeaderEpoch,
    /// The standing of this replica, according to the metadata.
    pub standing: Standing,
}

/// The standing of a follower, which decides the limits of its fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// In the ISR. It is never throttled, because acknowledgements wait for it.
    InSync,
    /// Not in the ISR according to the metadata, but at the leader's high watermark. It is never throttled either: the leader
    /// waits for it from the moment at which it proposes it for the ISR.
    CaughtUp,
    /// Its backlog shrinks at `replication.catchup.rate`.
    Behind,
    /// Behind, and added by a move: also held to the throttles of moves.
    Added,
}

impl Standing {
    /// The standing of a node according to the metadata, which does not know who has caught up.
    pub fn of(partition: &PartitionImage, isr_min: u16, node: NodeId) -> Self {
        // A leftover throttle must not keep a partition unwritable.
        let is_needed = mutate!(
            partition.isr.len() < usize::from(isr_min),
            NeededReplicaThrottled => false
        );
        // A replica counts as being added until the whole move is done.
        let is_added = partition.adding.contains(&node) && !is_needed;
        mutate!(InSyncReplicaThrottled => if is_added {
            return Self::Added;
        });
        match (partition.isr.contains(&node), is_added) {
            (true, _) => Self::InSync,
            (false, true) => Self::Added,
            (false, false) => Self::Behind,
        }
    }
}

impl Following {
    /// Follows a partition at this leader only.
    pub fn follow(&self, leader: NodeId, partition: Arc<Partition>, standing: Standing) {
        let key = partition.key();
        let mut inner = self.inner.lock();
        let before = inner.leaders.insert(key, leader);
        if let Some(other) = before.filter(|before| *before != leader)
            && let Some(other) = inner.sources.get(&other)
        {
            other.remove(key);
        }
        let mut is_new = false;
        let source = inner.sources.entry(leader).or_insert_with(|| {
            is_new = true;
            Arc::new(Source::new(leader))
        });
        let source = Arc::clone(source);
        drop(inner);
        partition.report_to(Arc::clone(&source.reports), Arc::clone(&source.unreported));
        let epoch = partition.leader_epoch();
        source.put(
            key,
            Followed {
                partition,
                epoch,
                standing,
            },
        );
        if is_new {
            self.new_leader.notify_one();
        }
    }

    /// Stops following a partition.
    pub fn unfollow(&self, key: Key) {
        let mut inner = self.inner.lock();
        if let Some(leader) = inner.leaders.remove(&key)
            && let Some(source) = inner.sources.get(&leader)
        {
            source.remove(key);
        }
    }

    /// All leaders, including those whose partitions are not followed any more.
    pub fn sources(&self) -> Vec<Arc<Source>> {
        self.inner.lock().sources.values().map(Arc::clone).collect()
    }

    /// Whether all followed partitions were `synced` within the last second. Only then may a fetcher wait for the disk.
    pub fn is_all_synced(&self, now: Moment) -> bool {
        let mut known = self.all_synced.lock();
        known.take_if(|(at, _)| now.millis_since(*at) >= ALL_SYNCED_MS);
        let (_, is_all_synced) = known.get_or_insert_with(|| {
            let mut followed = self
                .sources()
                .into_iter()
                .flat_map(|source| source.partitions());
            (
                now,
                followed
                    .all(|(_, one)| one.partition.log().options().durability == Durability::Synced),
            )
        });
        *is_all_synced
    }

    /// Waits for a new leader.
    ///
    /// Cancel safety: a leader that was added meanwhile is not missed.
    pub async fn new_leader(&self) {
        self.new_leader.notified().await;
    }
}

impl Source {
    fn new(leader: NodeId) -> Self {
        Self {
            leader,
            partitions: Mutex::new(BTreeMap::new()),
            changed: Notify::new(),
            changes: AtomicUsize::new(0),
            joins: AtomicUsize::new(0),
            reports: Arc::new(DirtyKeys::default()),
            unreported: Arc::default(),
        }
    }

    /// The broker that leads.
    pub fn leader(&self) -> NodeId {
        self.leader
    }

    /// Followed partitions whose durable end has moved: the leader must get a report.
    pub fn reports(&self) -> &DirtyKeys {
        &self.reports
    }

    /// Followed partitions with a report that the leader has not accepted: the next fetch must include them.
    pub(crate) fn unreported(&self) -> &DirtyKeys {
        &self.unreported
    }

    /// All partitions that are followed at this leader, sorted.
    pub fn partitions(&self) -> Vec<(Key, Followed)> {
        let partitions = self.partitions.lock();
        partitions
            .iter()
            .map(|(key, followed)| (*key, followed.clone()))
            .collect()
    }

    /// The number of partitions that are followed at this leader.
    pub fn partition_count(&self) -> usize {
        self.partitions.lock().len()
    }

    /// The partition, if it is followed at this leader.
    pub fn partition(&self, key: Key) -> Option<Arc<Partition>> {
        let partitions = self.partitions.lock();
        partitions
            .get(&key)
            .map(|followed| Arc::clone(&followed.partition))
    }

    /// Number of changes of the set of followed partitions.
    pub fn changes(&self) -> usize {
        self.changes.load(Ordering::Acquire)
    }

    /// Version of the set of followed partitions, including their standing.
    pub fn revision(&self) -> Revision {
        Revision {
            changes: self.changes(),
            joins: self.joins.load(Ordering::Acquire),
        }
    }

    /// Waits until the number of changes differs from `seen`.
    ///
    /// Cancel safety: a change is not missed.
    pub async fn changed(&self, seen: usize) {
        while self.changes() == seen {
            self.changed.notified().await;
        }
    }

    /// Wakes the fetcher if the request for this partition has changed: the leader may take long to answer
    /// the pending one.
    fn put(&self, key: Key, followed: Followed) {
        let (ptr, epoch) = (Arc::as_ptr(&followed.partition), followed.epoch);
        let standing = followed.standing;
        let before = self.partitions.lock().insert(key, followed);
        if before
            .as_ref()
            .is_some_and(|before| before.standing != standing)
        {
            self.joins.fetch_add(1, Ordering::AcqRel);
        }
        let is_same = before
            .is_some_and(|before| Arc::as_ptr(&before.partition) == ptr && before.epoch == epoch);
        if !is_same {
            self.note_change();
        }
    }

    fn remove(&self, key: Key) {
        if self.partitions.lock().remove(&key).is_some() {
            self.note_change();
        }
    }

    fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
        self.changed.notify_one();
    }
}
