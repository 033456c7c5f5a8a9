//! Fetch sessions (KIP-227): a follower sends only the partitions that changed since its last fetch, and gets
//! only partitions with something new.
//!
//! Without a session, a follower of thousands of partitions would list all of them several times a second,
//! idle or not, and get a response for each. The leader remembers the requested partitions, tracks which of
//! them advanced, and reads only those. A partition that the follower omits is unchanged. From time to time
//! the leader examines all partitions: the fetch proves that the follower is alive, and high watermarks have
//! moved. Such a *round* is skipped while nothing has changed on the broker (`partition/rest.rs`).
//!
//! Each fetch counts as a fetch of every partition of the session. So a follower that keeps fetching stays in sync, and a silent
//! one does not. A follower has one session. A request that is out of order is refused, because a lost response may have had news.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use highwater_cluster::metadata::locality::Locality;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, NodeId};
use highwater_protocol::messages::{
    FetchPartition, FetchPartitionResult, FetchReplica, FetchRequest, FetchSession, FetchTopic,
    FetchTopicResult, PartitionsOfTopic,
};
use parking_lot::Mutex;

use super::look::{Ends, ends_if_idle};
use super::{Fetch, Fetches, Found, Outlook};
use crate::api_error::ApiError;
use crate::dirty_keys::DirtyKeys;
use crate::key::Key;
use crate::mutant::{Mutant, mutate};
use crate::partition::{Partition, Skipped};
use crate::progress::Watch;

/// All partitions of a session are examined at least this often, and several times within the time in which a
/// follower must fetch to stay in sync.
const LOOK_AT_ALL_MS: u64 = 1000;
/// The same while nothing has happened since the last time: then only the proof of life is needed.
const LOOK_AT_ALL_IDLE_MS: u64 = 5000;
const LOOKS_PER_LAG_TIME: u64 = 4;

/// Most partitions per session: more than a follower requests.
const PARTITIONS_MAX: usize = 100_000;

/// The session of each follower.
#[derive(Debug, Default)]
pub struct FetchSessions {
    of: Mutex<BTreeMap<NodeId, Slot>>,
}

#[derive(Debug)]
struct Slot {
    id: u64,
    /// The session that this one has replaced.
    before: Option<u64>,
    /// `None` while a fetch of the session is in progress.
    session: Option<Box<Session>>,
}

/// The leader's side of a fetch session.
#[derive(Debug)]
pub(super) struct Session {
    follower: NodeId,
    broker_epoch: BrokerEpoch,
    id: u64,
    round: u32,
    entries: BTreeMap<Key, Entry>,
    /// Partitions whose logs grew or whose roles changed since the last fetch.
    marks: Arc<DirtyKeys>,
    /// Partitions of which this broker had no replica yet, so that nothing marks them.
    unwatched: BTreeSet<Key>,
    /// Partitions that did not fit into the last response.
    left_out: Vec<Key>,
    looked_at_all: Moment,
    /// No request has named a partition and no response has had news since then.
    is_idle: bool,
    /// The broker's count of changes at that time.
    changes: Option<u64>,
    /// Exists while rounds are skipped. All partitions of the session know it.
    skipped: Option<Arc<Skipped>>,
    examined: Examined,
}

#[derive(Debug)]
struct Entry {
    requested: FetchPartition,
    /// What the follower was last sent besides records.
    sent: Option<Ends>,
    /// `None`: this broker had no replica of the partition when it was requested.
    watch: Option<Watch>,
    /// Weak, so that the session of a follower that is gone keeps no deleted log open.
    partition: Weak<Partition>,
}

impl Entry {
    /// Records the follower's progress. Returns whether the follower is known to have everything.
    fn is_up_to_date(&self, request: &FetchRequest, now: Moment) -> bool {
        let partition = self.partition.upgrade();
        let ends = partition.and_then(|found| ends_if_idle(&found, request, &self.requested, now));
        ends.is_some() && ends == self.sent
    }
}

fn ends(result: &FetchPartitionResult) -> Ends {
    (result.high_watermark, result.log_start, result.settled_end)
}

/// The partitions that are examined for one request, in the order in which they are served.
#[derive(Debug, Default)]
struct Examined {
    order: Vec<Key>,
    known: BTreeSet<Key>,
}

impl FetchSessions {
    /// Takes the session that this request begins or continues, until [`Self::keep`].
    pub(super) fn take(
        &self,
        replica: &FetchReplica,
        requested: &FetchSession,
        now: Moment,
    ) -> Result<Box<Session>, ApiError> {
        let found = match requested.round {
            0 => self.begin(replica, requested.id, now),
            _ => self.resume(replica, requested),
        };
        let message = "this is not the next fetch of the follower's session; it begins another";
        found.ok_or_else(|| ApiError::new(ErrorCode::PreconditionFailed, message))
    }

    /// Begins a session, and replaces any other of the follower. A session begins once: the response to a copy of its first
    /// request could have news that the follower never gets. The first request of an earlier session may arrive in between.
    fn begin(&self, replica: &FetchReplica, id: u64, now: Moment) -> Option<Box<Session>> {
        let mut of = self.of.lock();
        let before = of.get(&replica.node_id);
        if before.is_some_and(|slot| slot.id == id || slot.before == Some(id)) {
            return None;
        }
        let slot = Slot {
            id,
            before: before.map(|slot| slot.id),
            session: None,
        };
        of.insert(replica.node_id, slot);
        Some(Box::new(Session {
            follower: replica.node_id,
            broker_epoch: replica.broker_epoch,
            id,
            round: 0,
            entries: BTreeMap::new(),
            marks: Arc::default(),
            unwatched: BTreeSet::new(),
            left_out: Vec::new(),
            looked_at_all: now,
            is_idle: false,
            changes: None,
            skipped: None,
            examined: Examined::default(),
        }))
    }

    /// Takes the session that this request continues, if it is the next request of that session.
    fn resume(&self, replica: &FetchReplica, requested: &FetchSession) -> Option<Box<Session>> {
        let mut of = self.of.lock();
        let slot = of.get_mut(&replica.node_id)?;
        let is_next = slot.session.as_ref().is_some_and(|session| {
            session.id == requested.id
                && session.round.checked_add(1) == Some(requested.round)
                && session.broker_epoch == replica.broker_epoch
        });
        let mut session = slot.session.take_if(|_| is_next)?;
        session.round = requested.round;
        Some(session)
    }

    /// Stores the session for the next request, unless the follower has begun another meanwhile.
    pub(super) fn keep(&self, session: Box<Session>) {
        let mut of = self.of.lock();
        if let Some(slot) = of.get_mut(&session.follower)
            && slot.id == session.id
        {
            slot.session = Some(session);
        }
    }
}

impl Fetches<'_> {
    /// The work of a request, if it continues a follower's large session.
    #[doc(hidden)]
    pub fn outlook(&self, request: &FetchRequest, now: Moment) -> Option<Outlook> {
        let replica = request.replica.as_ref()?;
        if replica.session.as_ref()?.round == 0 {
            return None;
        }
        let of = self.sessions.of.lock();
        let session = of.get(&replica.node_id)?.session.as_ref()?;
        Outlook::of(session.entries.len(), &session.marks, || {
            let is_idle = session.is_idle && request.topics.is_empty();
            if session.is_round_due(self, is_idle, now) {
                session.entries.len()
            } else {
                session.left_out.len()
            }
        })
    }
}

impl Session {
    /// Removes partitions, so that the follower's fetches no longer count for them.
    pub(super) fn forget(&mut self, forgotten: &[PartitionsOfTopic]) {
        for topic in forgotten {
            for number in &topic.partitions {
                let key = (topic.topic_id, *number);
                self.entries.remove(&key);
                self.unwatched.remove(&key);
                // The partition may know `skipped`, which the next round must therefore drop.
                self.is_idle = false;
            }
        }
    }

    /// Answers the next fetch of the session.
    pub(super) fn begin(
        mut self: Box<Self>,
        fetches: &Fetches<'_>,
        mut request: FetchRequest,
        now: Moment,
    ) -> Result<Fetch, ApiError> {
        let requested = self.take_over(fetches, std::mem::take(&mut request.topics));
        if self.entries.len() > PARTITIONS_MAX {
            let message = "no follower has that many partitions";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        self.is_idle &= requested.is_empty();
        self.examined = Examined::default();
        self.examined.add(std::mem::take(&mut self.left_out));
        self.examined.add(requested.iter().copied());
        self.take_marks(fetches);
        let looks_at_all = self.is_round_due(fetches, self.is_idle, now);
        if looks_at_all {
            self.look_at_all(fetches, &request, now);
        }
        // Progress is only recorded for partitions that the request has, and for all when all are examined: an
        // omitted partition is unchanged.
        let found = self.look(fetches, &request, |key| {
            (looks_at_all || requested.contains(key)).then_some(now)
        });
        let mut fetch = Fetch {
            request,
            locality: Locality::Unknown,
            session: None,
            found,
        };
        if !fetch.is_enough() {
            self.narrow(&fetch.found, requested);
        }
        fetch.session = Some(self);
        Ok(fetch)
    }

    fn is_round_due(&self, fetches: &Fetches<'_>, is_idle: bool, now: Moment) -> bool {
        let longest = if is_idle {
            LOOK_AT_ALL_IDLE_MS
        } else {
            LOOK_AT_ALL_MS
        };
        let every = u64::try_from(fetches.lag_time_max.as_millis())
            .map_or(longest, |lag| (lag / LOOKS_PER_LAG_TIME).min(longest));
        now.millis_since(self.looked_at_all) >= every
    }

    /// Records the follower's progress in all partitions, and finds those with news.
    fn look_at_all(&mut self, fetches: &Fetches<'_>, request: &FetchRequest, now: Moment) {
        let is_quiet = fetches.leaders.partitions.is_unchanged(&mut self.changes) && self.is_idle;
        (self.looked_at_all, self.is_idle) = (now, true);
        self.skipped.take_if(|_| !is_quiet);
        if let Some(skipped) = &self.skipped {
            skipped.set(now);
            return;
        }
        let entries = self.entries.iter();
        let outdated = entries.filter(|(_, entry)| !entry.is_up_to_date(request, now));
        let outdated: Vec<Key> = outdated.map(|(key, _)| *key).collect();
        // Only after a quiet interval, so that a busy broker does not visit each partition twice.
        if is_quiet && outdated.is_empty() {
            let skipped = Arc::<Skipped>::default();
            let entries = self.entries.values();
            for partition in entries.filter_map(|entry| entry.partition.upgrade()) {
                partition.count_skipped_rounds(self.follower, &skipped);
            }
            self.skipped = Some(skipped);
        }
        self.examined.add(outdated);
    }

    /// Examines the partitions again that may be in the response, and those that have progressed since.
    pub(super) fn look_again(&mut self, fetches: &Fetches<'_>, request: &FetchRequest) -> Found {
        // Take the marks before reading: later progress marks the partition again.
        self.take_marks(fetches);
        self.look(fetches, request, |_| None)
    }

    pub(super) fn marks(&self) -> &Arc<DirtyKeys> {
        &self.marks
    }

    pub(super) fn partition_count(&self) -> usize {
        self.entries.len()
    }

    fn take_marks(&mut self, fetches: &Fetches<'_>) {
        // A replica may appear just after the request for it, and then get records.
        self.unwatched.retain(|key| {
            let partition = fetches.leaders.partitions.online_one(*key);
            let (Some(partition), Some(entry)) = (partition, self.entries.get_mut(key)) else {
                return true;
            };
            entry.watch = Some(partition.mark_log_end(&self.marks));
            entry.partition = Arc::downgrade(&partition);
            self.marks.mark(*key);
            false
        });
        let marks = self.marks.take();
        mutate!(self.examined.add(marks), GrowthNotFetched => ());
    }

    /// Adds the requested partitions to the session, and returns them.
    fn take_over(&mut self, fetches: &Fetches<'_>, topics: Vec<FetchTopic>) -> BTreeSet<Key> {
        let mut requested = BTreeSet::new();
        for topic in topics {
            for wanted in topic.partitions {
                let key = (topic.topic_id, wanted.partition);
                requested.insert(key);
                match self.entries.get_mut(&key) {
                    Some(entry) if entry.watch.is_some() => entry.requested = wanted,
                    _ => {
                        let partition = fetches.leaders.partitions.online_one(key);
                        let watch = partition
                            .as_ref()
                            .map(|found| found.mark_log_end(&self.marks));
                        if watch.is_some() {
                            self.unwatched.remove(&key);
                        } else {
                            self.unwatched.insert(key);
                        }
                        let entry = Entry {
                            requested: wanted,
                            sent: None,
                            watch,
                            partition: partition.as_ref().map(Arc::downgrade).unwrap_or_default(),
                        };
                        self.entries.insert(key, entry);
                    }
                }
            }
        }
        requested
    }

    /// Reads the examined partitions. `seen` returns the time of the follower's progress, `None` where the
    /// request says nothing about it.
    fn look(
        &self,
        fetches: &Fetches<'_>,
        request: &FetchRequest,
        seen: impl Fn(&Key) -> Option<Moment>,
    ) -> Found {
        let mut found = Found::default();
        let topics = self.examined.order.chunk_by(|one, next| one.0 == next.0);
        for keys in topics {
            let requested = keys.iter().filter_map(|key| {
                let entry = self.entries.get(key)?;
                Some((&entry.requested, seen(key)))
            });
            found.read_topic(fetches, request, &Locality::Unknown, keys[0].0, requested);
        }
        found
    }

    /// Whether the result has anything that the follower has not been sent yet.
    fn is_news(&self, key: &Key, result: &FetchPartitionResult) -> bool {
        let known = self.entries.get(key).and_then(|entry| entry.sent);
        result.error != ErrorCode::None
            || result.diverging.is_some()
            || !result.records.is_empty()
            || known != Some(ends(result))
    }

    /// While the request waits, only partitions that may be in the response are examined again: those with
    /// something new, and the `requested` ones, whose progress may commit records.
    fn narrow(&mut self, found: &Found, requested: BTreeSet<Key>) {
        let mut kept = requested;
        for topic in &found.topics {
            let keyed = topic.partitions.iter().map(|result| {
                let key = (topic.topic_id, result.partition);
                (key, result)
            });
            let news = keyed.filter(|(key, result)| self.is_news(key, result));
            kept.extend(news.map(|(key, _)| key));
        }
        kept.extend(found.cold_keys());
        self.examined.order.retain(|key| kept.contains(key));
        self.examined.known = self.examined.order.iter().copied().collect();
    }

    /// Keeps these partitions in the response even without news: a follower serves consumers only after a response that agrees
    /// with its log, and the last one may have had the same ends without agreeing.
    pub(super) fn repeat_ends(&mut self, keys: &[Key]) {
        for key in keys {
            if let Some(entry) = self.entries.get_mut(key) {
                entry.sent = None;
            }
        }
    }

    /// Keeps only the results that the follower does not know yet. `is_full`: the response had no capacity for more
    /// records.
    pub(super) fn keep_news(&mut self, topics: &mut Vec<FetchTopicResult>, is_full: bool) {
        for topic in topics.iter_mut() {
            let topic_id = topic.topic_id;
            topic.partitions.retain(|result| {
                let key = (topic_id, result.partition);
                if is_full && result.error == ErrorCode::None && result.records.is_empty() {
                    self.left_out.push(key);
                }
                let is_news = self.is_news(&key, result);
                if is_news && let Some(entry) = self.entries.get_mut(&key) {
                    // After an error, the next result is news whatever its ends are.
                    entry.sent = (result.error == ErrorCode::None).then(|| ends(result));
                }
                is_news
            });
        }
        topics.retain(|topic| !topic.partitions.is_empty());
        self.is_idle &= topics.is_empty();
    }
}

impl Examined {
    fn add(&mut self, keys: impl IntoIterator<Item = Key>) {
        for key in keys {
            if self.known.insert(key) {
                self.order.push(key);
            }
        }
    }
}
