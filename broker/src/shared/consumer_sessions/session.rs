//! One fetch session: the partitions that a client has asked for, and which of them have to be read.
//!
//! A partition is *pending* until the client is known to have all of its records and offsets. From then on it costs nothing
//! until it marks itself, the client names it, or the circumstances change. A session hands out no records: the pending
//! partitions are read by an ordinary fetch, which checks permissions, leadership and the lease.

use std::collections::{BTreeMap, HashMap, HashSet, btree_map};
use std::sync::{Arc, Weak};

use highwater_cluster::metadata::locality::Locality;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages as m;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::fetch::{Fetches, Outlook, Route, divergence};
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_replica::progress::Watch;

use crate::auth::caller::Caller;
use crate::shared::topic_ref::TopicRef;

/// Memory of a partition in a session: its entries in three maps, its mark and its waiter.
const PARTITION_BYTES: usize = 512;

/// All partitions are examined this often, which bounds the delay of a change that marks none.
const REVIEW_MS: u64 = 10_000;

/// A partition as the client has named it. It need not exist.
type NamedPartition = (Arc<TopicRef>, PartitionId);

/// High watermark, last stable offset and log start.
type Ends = [Offset; 3];

/// The size of one or more sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) partitions: usize,
    pub(crate) bytes: usize,
}

impl Size {
    /// Adds partitions of a topic. Its name counts for each, because each may have been added by another request.
    pub(crate) const fn add(&mut self, topic: &TopicRef, partitions: usize) {
        self.partitions += partitions;
        self.bytes += partitions * (PARTITION_BYTES + topic.name_bytes());
    }
}

/// What decides, besides the partitions themselves, what a client gets.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Circumstances {
    /// Index in the metadata log of the topics.
    pub(crate) topics: u64,
    /// Index in the metadata log of the rules.
    pub(crate) rules: u64,
    pub(crate) caller: Arc<Caller>,
    pub(crate) isolation: m::Isolation,
    pub(crate) locality: Locality,
}

/// The broker's side of a session.
#[derive(Debug)]
pub(crate) struct Session {
    id: i32,
    entries: HashMap<NamedPartition, Entry>,
    /// The entries that have a key.
    places: HashMap<Key, NamedPartition>,
    /// By turn.
    pending: BTreeMap<u64, NamedPartition>,
    marks: Arc<DirtyKeys>,
    last_turn: u64,
    size: Size,
    /// The last time that all partitions were examined.
    reviewed: Option<(Moment, Circumstances)>,
}

#[derive(Debug)]
struct Entry {
    requested: m::FetchPartition,
    /// Partitions are read in this order. One that got records goes last, so that a full response starves none.
    turn: u64,
    /// `None`: the topic does not exist, or the client may not read it.
    key: Option<Key>,
    /// `None`: the next response must include the partition.
    sent: Option<Ends>,
    /// Weak, so that a session keeps no deleted log open.
    watched: Option<(Weak<Partition>, Watch)>,
    /// The watch ignores small appends. Only while the partition is pending.
    is_dozing: bool,
}

impl Entry {
    /// Sets the topic that the client's name stands for.
    fn resolve(
        &mut self,
        place: &NamedPartition,
        id: Option<TopicId>,
        places: &mut HashMap<Key, NamedPartition>,
    ) {
        let key = id.map(|id| (id, place.1));
        if key == self.key {
            return;
        }
        if let Some(before) = self.key {
            places.remove(&before);
        }
        if let Some(key) = key {
            places.insert(key, place.clone());
        }
        (self.key, self.sent, self.watched) = (key, None, None);
    }

    /// The partition, whose progress is marked from now on. `None`: reading it gives an error, a redirect or a divergence.
    fn watch(
        &mut self,
        fetches: &Fetches<'_>,
        locality: &Locality,
        marks: &Arc<DirtyKeys>,
    ) -> Option<Arc<Partition>> {
        let key = self.key?;
        let (partition, route) = fetches.route(key, &self.requested, locality).ok()?;
        if matches!(route, Route::Redirect(_))
            || divergence(&partition, &self.requested).ok()?.is_some()
        {
            return None;
        }
        // The replica may have been opened anew.
        self.watched
            .take_if(|(known, _)| known.as_ptr() != Arc::as_ptr(&partition));
        let register = || (Arc::downgrade(&partition), partition.mark_progress(marks));
        let (_, watch) = self.watched.get_or_insert_with(register);
        if std::mem::take(&mut self.is_dozing) {
            watch.sleep_until(0);
        }
        Some(partition)
    }
}

/// A partition of which only a read tells how much it has for the client.
struct Unread {
    partition: Arc<Partition>,
    requested: m::FetchPartition,
    /// [`Partition::readable_bytes`] before that read.
    readable: u64,
}

impl Session {
    pub(super) fn new(id: i32) -> Self {
        Self {
            id,
            entries: HashMap::new(),
            places: HashMap::new(),
            pending: BTreeMap::new(),
            marks: Arc::default(),
            last_turn: 0,
            size: Size::default(),
            reviewed: None,
        }
    }

    pub(crate) const fn id(&self) -> i32 {
        self.id
    }

    pub(crate) const fn size(&self) -> Size {
        self.size
    }

    /// Waits until a partition has progressed.
    ///
    /// Cancel safety: no progress is missed.
    pub(crate) async fn progressed(&self) {
        self.marks.marked().await;
    }

    /// The work of the next request, if the session is large.
    pub(crate) fn outlook(
        &self,
        circumstances: impl FnOnce() -> Circumstances,
        now: Moment,
    ) -> Option<Outlook> {
        Outlook::of(self.size.partitions, &self.marks, || {
            if self.is_reviewed(&circumstances(), now) {
                self.pending.len()
            } else {
                self.size.partitions
            }
        })
    }

    fn is_reviewed(&self, circumstances: &Circumstances, now: Moment) -> bool {
        self.reviewed.as_ref().is_some_and(|(at, before)| {
            before == circumstances && now.millis_since(*at) < REVIEW_MS
        })
    }

    /// Makes all partitions pending if the circumstances have changed, or it is time. `readable` finds the id of a topic
    /// that the client may read.
    pub(crate) fn review(
        &mut self,
        circumstances: Circumstances,
        now: Moment,
        readable: impl Fn(&TopicRef) -> Option<TopicId>,
    ) {
        if self.is_reviewed(&circumstances, now) {
            return;
        }
        self.reviewed = Some((now, circumstances));
        let mut ids = HashMap::new();
        for (place, entry) in &mut self.entries {
            let id = ids.entry(&place.0).or_insert_with(|| readable(&place.0));
            entry.resolve(place, *id, &mut self.places);
        }
        self.make_all_pending();
    }

    pub(crate) fn make_all_pending(&mut self) {
        let entries = self.entries.iter();
        let entries = entries.map(|(place, entry)| (entry.turn, place.clone()));
        self.pending = entries.collect();
    }

    /// Adds or changes a partition. `id` is that of its topic, if the client may read it. If it `must_report`, the next result
    /// has the partition even without news.
    pub(crate) fn ask(
        &mut self,
        topic: &Arc<TopicRef>,
        id: Option<TopicId>,
        requested: m::FetchPartition,
        must_report: bool,
    ) {
        let place = (Arc::clone(topic), requested.partition);
        let entry = self.entries.entry(place.clone()).or_insert_with(|| {
            self.size.add(topic, 1);
            self.last_turn += 1;
            Entry {
                requested: requested.clone(),
                turn: self.last_turn,
                key: None,
                sent: None,
                watched: None,
                is_dozing: false,
            }
        });
        entry.requested = requested;
        entry.sent.take_if(|_| must_report);
        entry.resolve(&place, id, &mut self.places);
        self.pending.insert(entry.turn, place);
    }

    /// Removes partitions of a topic.
    pub(crate) fn forget(&mut self, topic: &Arc<TopicRef>, partitions: &[PartitionId]) {
        for index in partitions {
            let place = (Arc::clone(topic), *index);
            if let Some(mut entry) = self.entries.remove(&place) {
                entry.resolve(&place, None, &mut self.places);
                self.pending.remove(&entry.turn);
                self.size.partitions -= 1;
                self.size.bytes -= PARTITION_BYTES + topic.name_bytes();
            }
        }
        // Spare capacity is not counted in the size.
        self.entries.shrink_to(2 * self.size.partitions);
        self.places.shrink_to(2 * self.size.partitions);
    }

    fn take_marks(&mut self) {
        for key in self.marks.take() {
            if let Some(place) = self.places.get(&key)
                && let Some(entry) = self.entries.get(place)
            {
                self.pending.insert(entry.turn, place.clone());
            }
        }
    }

    /// Brings the pending partitions up to date. Returns whether they have `bytes_min` bytes, an error or a redirect.
    pub(crate) fn is_due(
        &mut self,
        fetches: &Fetches<'_>,
        isolation: m::Isolation,
        bytes_min: u32,
        now: Moment,
    ) -> bool {
        // Take the marks before looking: later progress marks the partition again.
        self.take_marks();
        let locality = match &self.reviewed {
            Some((_, circumstances)) => circumstances.locality.clone(),
            None => Locality::Unknown,
        };
        let (mut is_due, mut unread) = (bytes_min == 0, Vec::new());
        self.pending.retain(|_, place| {
            let Some(entry) = self.entries.get_mut(&*place) else {
                return false;
            };
            let Some(partition) = entry.watch(fetches, &locality, &self.marks) else {
                is_due = true;
                return true;
            };
            let high_watermark = partition.high_watermark();
            let last_stable = partition.log().last_stable(high_watermark);
            let end = match isolation == m::Isolation::ReadCommitted {
                true => last_stable,
                false => high_watermark,
            };
            if (end..=high_watermark).contains(&entry.requested.offset) {
                let ends = [high_watermark, last_stable, partition.log_start()];
                return entry.sent != Some(ends);
            }
            // Records in the store may have to be loaded first.
            let local = partition.log().log_start()..end;
            is_due |= bytes_min == 1 && local.contains(&entry.requested.offset);
            if !is_due {
                unread.push(Unread {
                    readable: partition.readable_bytes(),
                    requested: entry.requested.clone(),
                    partition,
                });
            }
            true
        });
        if is_due || unread.is_empty() {
            return is_due;
        }
        match fetches.begin_from(trial(&unread, isolation, bytes_min), locality, now) {
            Ok(fetch) if !fetch.is_enough() => {
                self.doze(&unread, isolation, fetch.missing_bytes());
                false
            }
            _ => true,
        }
    }

    /// As in a long poll without a session, a partition wakes the request only after it has grown by its share of the
    /// missing bytes, unless the end of a transaction can make many records readable.
    fn doze(&mut self, unread: &[Unread], isolation: m::Isolation, missing_bytes: usize) {
        let share = missing_bytes.div_ceil(unread.len()) as u64;
        for one in unread {
            if !(isolation == m::Isolation::ReadCommitted && one.partition.is_unstable())
                && let Some(place) = self.places.get(&one.partition.key())
                && let Some(entry) = self.entries.get_mut(place)
                && let Some((_, watch)) = &entry.watched
            {
                watch.sleep_until(one.readable + share);
                entry.is_dozing = true;
            }
        }
    }

    /// The pending partitions in the order of their turns. A topic may occur more than once.
    pub(crate) fn pending(&self) -> Vec<(Arc<TopicRef>, Vec<m::FetchPartition>)> {
        let mut topics: Vec<(Arc<TopicRef>, Vec<m::FetchPartition>)> = Vec::new();
        for place in self.pending.values() {
            let Some(entry) = self.entries.get(place) else {
                continue;
            };
            let partition = entry.requested.clone();
            match topics.last_mut() {
                Some((topic, partitions)) if *topic == place.0 => partitions.push(partition),
                _ => topics.push((Arc::clone(&place.0), vec![partition])),
            }
        }
        topics
    }

    /// Takes the results of the read of [`Self::pending`], which has sent the client to these other brokers.
    pub(crate) fn news(&mut self, redirects: &[m::FetchRedirect]) -> News<'_> {
        News {
            places: std::mem::take(&mut self.pending).into_values(),
            redirected: redirects
                .iter()
                .map(|to| (to.topic_id, to.partition))
                .collect(),
            session: self,
        }
    }

    /// Records the result of a pending partition, and returns whether it is news. An error, a redirect or a divergence has no `ends`.
    fn on_result(&mut self, place: NamedPartition, has_records: bool, ends: Option<Ends>) -> bool {
        let Some(entry) = self.entries.get_mut(&place) else {
            return true;
        };
        if has_records {
            self.last_turn += 1;
            entry.turn = self.last_turn;
        }
        // Only the next request tells whether the client has taken the records.
        self.pending.insert(entry.turn, place);
        let before = std::mem::replace(&mut entry.sent, ends);
        has_records || ends.is_none() || ends != before
    }
}

/// Tells which results of a read the client has to get.
pub(crate) struct News<'a> {
    session: &'a mut Session,
    places: btree_map::IntoValues<u64, NamedPartition>,
    redirected: HashSet<Key>,
}

impl News<'_> {
    /// Whether the next result has records, an error, a redirect, a divergence, or offsets that the client does not know.
    pub(crate) fn is_news(
        &mut self,
        topic: Option<TopicId>,
        result: &m::FetchPartitionResult,
    ) -> bool {
        let is_served = result.error == ErrorCode::None
            && result.diverging.is_none()
            && topic.is_some_and(|id| !self.redirected.contains(&(id, result.partition)));
        let ends =
            is_served.then_some([result.high_watermark, result.last_stable, result.log_start]);
        let has_records = !result.records.is_empty();
        self.places
            .next()
            .is_none_or(|place| self.session.on_result(place, has_records, ends))
    }
}

/// A fetch that reads just enough to tell whether there are `bytes_min` bytes.
fn trial(unread: &[Unread], isolation: m::Isolation, bytes_min: u32) -> m::FetchRequest {
    let topics = unread.iter().map(|one| m::FetchTopic {
        topic_id: one.partition.topic_id(),
        partitions: vec![one.requested.clone()],
    });
    m::FetchRequest {
        replica: None,
        wait_ms_max: 1,
        bytes_min,
        bytes_max: bytes_min,
        isolation,
        topics: topics.collect(),
        ..m::FetchRequest::default()
    }
}
