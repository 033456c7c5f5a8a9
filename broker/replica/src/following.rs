//! The partitions that this broker follows, by leader.
//!
//! A replica that is not in sync belongs to the fetcher that catches up. It moves to the other one when it has reached the high
//! watermark of a response, and back if it falls behind before it has joined the ISR. Nothing in the fetcher of in-sync replicas is
//! throttled, because acknowledgements may wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use highwater_cluster::metadata::image::PartitionImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{LeaderEpoch, NodeId};
use highwater_storage::Durability;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::dirty_keys::DirtyKeys;
use crate::key::Key;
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
    /// By [`FetcherKind`].
    fetcher_kinds: [Changes; 2],
    /// The partitions that have entered or left [`FetcherKind::InSync`], or have another leader epoch there.
    amendments: DirtyKeys,
    /// Followed partitions whose durable end has moved.
    reports: Arc<DirtyKeys>,
    /// Followed partitions with a report that the leader has not accepted, or that can wait for the next fetch.
    unreported: Arc<DirtyKeys>,
}

/// A follower fetches from each leader twice, each time with a task and a connection of its own. So a backlog is never in the same
/// response as a record that an acknowledgement waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FetcherKind {
    /// The replicas that are in sync, or have caught up.
    InSync,
    /// All others.
    CatchUp,
}

impl FetcherKind {
    /// Both kinds of fetcher.
    pub const ALL: [Self; 2] = [Self::InSync, Self::CatchUp];
}

/// Counts the changes of the set of partitions of one kind of fetcher.
#[derive(Debug, Default)]
struct Changes {
    count: AtomicUsize,
    changed: Notify,
}

/// A followed partition.
#[derive(Debug, Clone)]
pub struct Followed {
    /// The local replica.
    pub partition: Arc<Partition>,
    /// The leader epoch in which this replica began to follow.
    epoch: LeaderEpoch,
    /// The standing of this replica, according to the metadata.
    standing: Standing,
    /// The replica is not in sync, and reached the high watermark of its last response.
    is_caught_up: bool,
}

impl Followed {
    /// The standing of this replica.
    pub const fn standing(&self) -> Standing {
        if self.is_caught_up {
            Standing::CaughtUp
        } else {
            self.standing
        }
    }

    /// The kind of fetcher that fetches it.
    pub const fn fetcher_kind(&self) -> FetcherKind {
        match self.standing() {
            Standing::InSync | Standing::CaughtUp => FetcherKind::InSync,
            Standing::Behind | Standing::Added => FetcherKind::CatchUp,
        }
    }
}

/// The standing of a follower, which decides the limits of its fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// In the ISR. It is never throttled, because acknowledgements wait for it.
    InSync,
    /// Not in the ISR according to the metadata, but at the leader's high watermark. It is never throttled either: the leader
    /// waits for it from the moment at which it proposes it for the ISR.
    CaughtUp,
    /// Its backlog shrinks as fast as the disks allow, and at most at `replication.catchup.rate`.
    Behind,
    /// Behind, and added by a move: also held to the throttles of moves.
    Added,
}

impl Standing {
    /// The standing of a node according to the metadata, which does not know who has caught up.
    pub fn of(partition: &PartitionImage, isr_min: u16, node: NodeId) -> Self {
        // A leftover throttle must not keep a partition unwritable.
        let is_needed = partition.isr.len() < usize::from(isr_min);
        // A replica counts as being added until the whole move is done.
        let is_added = partition.adding.contains(&node) && !is_needed;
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
                is_caught_up: false,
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
            fetcher_kinds: Default::default(),
            amendments: DirtyKeys::default(),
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

    /// The partitions of one kind of fetcher, sorted.
    pub fn partitions_in(&self, fetcher_kind: FetcherKind) -> Vec<(Key, Followed)> {
        let partitions = self.partitions.lock();
        let in_fetcher = partitions
            .iter()
            .filter(|(_, one)| one.fetcher_kind() == fetcher_kind);
        in_fetcher.map(|(key, one)| (*key, one.clone())).collect()
    }

    /// Those of these partitions that belong to one kind of fetcher, sorted.
    pub(crate) fn partitions_among(
        &self,
        fetcher_kind: FetcherKind,
        keys: &BTreeSet<Key>,
    ) -> Vec<(Key, Followed)> {
        let partitions = self.partitions.lock();
        let found = keys.iter().filter_map(|key| partitions.get_key_value(key));
        let in_fetcher = found.filter(|(_, one)| one.fetcher_kind() == fetcher_kind);
        in_fetcher.map(|(key, one)| (*key, one.clone())).collect()
    }

    /// Whether a partition is followed here, and is not in the ISR.
    pub(crate) fn is_out_of_sync(&self, key: Key) -> bool {
        let partitions = self.partitions.lock();
        let followed = partitions.get(&key);
        followed.is_some_and(|one| one.standing != Standing::InSync)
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

    /// Number of changes of the set of partitions of one kind of fetcher.
    pub fn changes(&self, fetcher_kind: FetcherKind) -> usize {
        self.fetcher_kinds[fetcher_kind as usize]
            .count
            .load(Ordering::Acquire)
    }

    /// Takes the partitions that have entered or left [`FetcherKind::InSync`], or have another leader epoch there.
    pub(crate) fn take_amendments(&self) -> BTreeSet<Key> {
        self.amendments.take()
    }

    /// Waits until the number of changes for one kind of fetcher differs from `seen`.
    ///
    /// Cancel safety: a change is not missed.
    pub async fn changed(&self, fetcher_kind: FetcherKind, seen: usize) {
        while self.changes(fetcher_kind) == seen {
            self.fetcher_kinds[fetcher_kind as usize]
                .changed
                .notified()
                .await;
        }
    }

    /// Notes whether a replica that is not in sync has reached the high watermark of a response to this kind of fetcher. If that
    /// moves it to the other kind, only that one is woken: the caller is about to plan its next request. The writes of a
    /// replica that is still behind give way to commits, unless it `is_urgent`.
    pub(crate) fn on_progress(
        &self,
        key: Key,
        fetcher_kind: FetcherKind,
        is_caught_up: bool,
        is_urgent: bool,
    ) {
        let mut partitions = self.partitions.lock();
        let is_here = |one: &&mut Followed| {
            one.fetcher_kind() == fetcher_kind && one.standing != Standing::InSync
        };
        if let Some(followed) = partitions.get_mut(&key).filter(is_here) {
            followed.is_caught_up = is_caught_up;
            if followed.fetcher_kind() != fetcher_kind {
                self.enter_fetcher(key, followed);
            } else if fetcher_kind == FetcherKind::CatchUp {
                followed.partition.set_catching_up(!is_urgent);
            }
        }
    }

    /// Wakes the fetcher if the request for this partition has changed: the leader may take long to answer
    /// the pending one.
    fn put(&self, key: Key, mut followed: Followed) {
        let mut partitions = self.partitions.lock();
        let before = partitions.remove(&key);
        let same = before.as_ref().filter(|before| {
            Arc::ptr_eq(&before.partition, &followed.partition) && before.epoch == followed.epoch
        });
        followed.is_caught_up =
            followed.standing != Standing::InSync && same.is_some_and(|same| same.is_caught_up);
        if same.is_none_or(|same| same.fetcher_kind() != followed.fetcher_kind()) {
            if let Some(before) = before
                .as_ref()
                .filter(|one| one.fetcher_kind() != followed.fetcher_kind())
            {
                self.note_change(key, before.fetcher_kind());
            }
            self.enter_fetcher(key, &followed);
        }
        partitions.insert(key, followed);
    }

    fn remove(&self, key: Key) {
        if let Some(before) = self.partitions.lock().remove(&key) {
            before.partition.set_catching_up(false);
            self.note_change(key, before.fetcher_kind());
        }
    }

    /// The caller holds `partitions`.
    fn enter_fetcher(&self, key: Key, followed: &Followed) {
        let fetcher_kind = followed.fetcher_kind();
        followed
            .partition
            .set_catching_up(fetcher_kind == FetcherKind::CatchUp);
        self.note_change(key, fetcher_kind);
    }

    fn note_change(&self, key: Key, fetcher_kind: FetcherKind) {
        if fetcher_kind == FetcherKind::InSync {
            self.amendments.mark(key);
        }
        // The count comes last: a fetcher that has seen it is not woken for this change again.
        let changes = &self.fetcher_kinds[fetcher_kind as usize];
        changes.count.fetch_add(1, Ordering::AcqRel);
        changes.changed.notify_one();
    }
}
