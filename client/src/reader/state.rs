//! What a reader or a consumer knows about its partitions: a state machine without I/O of its own.
//! Partitions can be added and removed at any time.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::aborted::Aborted;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::FetchPartitionResult;
use highwater_protocol::record_batch::{BatchError, BatchHeader, Batches};
use tokio::time::Instant;
use tracing::warn;

use super::added::Added;
use super::batch::Frame;
use super::fetch_order::{FetchGroup, FetchOrder};
use super::session::FetchGroupSessions;
use super::source::{Server, Source};
use super::truncation::LastBatch;
use crate::error::ReadError;
use crate::outages::{LOG_AFTER, Reminder};
use crate::retry::Backoff;

/// Paused partitions keep their prefetched batches up to this size in all. Beyond it, they fetch them again.
const PAUSED_BYTES_MAX: usize = 32 << 20;

/// A paused partition copies batches below this size, so that they do not keep a whole receive buffer.
const COPIED_BYTES_MAX: usize = 64 << 10;

/// While other partitions have batches to hand out, the failures are looked at this often.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// While batches are taken out, the fetches that are due are sent at least this often, such as retries.
const PUMP_INTERVAL: Duration = Duration::from_millis(10);

/// The interval is at least so many times as long as the last pump. Otherwise a reader of so many partitions that a pump takes
/// the whole interval would pump for every batch.
const PUMP_PAUSE: u32 = 10;

/// A partition of a topic. A topic that is deleted and created again has another id.
pub(crate) type Key = (TopicId, PartitionId);

/// A partition to read, with its offsets.
#[derive(Debug, Clone)]
pub(crate) struct Assigned {
    pub(crate) topic: TopicName,
    pub(crate) key: Key,
    pub(crate) start: Offset,
    pub(crate) until: Option<Offset>,
    /// Identifies the time for which a consumer owns the partition; 0 for readers.
    pub(crate) ownership_epoch: u64,
}

/// What a call for the next batch finds.
#[derive(Debug)]
pub(super) enum Next {
    /// A batch.
    Frame(Frame),
    /// The position of a partition was not in its log, and is now `to`.
    Reset {
        key: Key,
        ownership_epoch: u64,
        era: u64,
        to: Offset,
    },
    /// Every partition is read to its end.
    Done,
    /// Nothing yet; look again at this time at the latest.
    Wait(Option<Instant>),
}

/// Why a partition is not fetched at the moment.
#[derive(Debug)]
pub(super) struct Trouble {
    pub(super) error: ReadError,
    pub(super) retry_at: Instant,
    /// Metadata of a later generation than this is needed first.
    pub(super) needs_newer: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) topic: TopicName,
    /// What the next fetch asks for.
    pub(super) fetch_from: Offset,
    /// What is handed out next.
    position: Offset,
    until: Option<Offset>,
    ownership_epoch: u64,
    /// Changes with every seek and is never used twice: responses to earlier fetches are dropped.
    pub(super) era: u64,
    pub(super) fetching: bool,
    pub(super) source: Source,
    /// The last response ended before the end of the partition.
    pub(super) has_backlog: bool,
    paused: bool,
    high_watermark: Option<Offset>,
    /// The end for this reader, which may be limited by open transactions.
    readable_end: Option<Offset>,
    pub(super) trouble: Option<Trouble>,
    /// Failed attempts in a row, and since when.
    failures: u32,
    failing_since: Option<Instant>,
    /// The batch that ends at `fetch_from`.
    pub(super) last_batch: Option<LastBatch>,
}

impl Partition {
    fn is_done(&self) -> bool {
        self.until.is_some_and(|until| self.position >= until)
    }

    /// Whether everything wanted is fetched.
    pub(super) fn is_fetched(&self) -> bool {
        self.until.is_some_and(|until| self.fetch_from >= until)
    }

    pub(super) fn may_fetch(&self) -> bool {
        !self.fetching && !self.paused && self.trouble.is_none() && !self.is_fetched()
    }

    /// Starts over at an offset.
    fn restart(&mut self, at: Offset, era: u64) {
        self.era = era;
        self.fetching = false;
        self.has_backlog = false;
        self.fetch_from = at;
        self.position = at;
        self.trouble = None;
        self.last_batch = None;
    }

    /// What is said of the end from now on counts, also where that goes back.
    pub(super) fn forget_end(&mut self) {
        self.high_watermark = None;
        self.readable_end = None;
    }

    fn on_success(&mut self, high_watermark: Offset, readable_end: Offset) {
        self.high_watermark = self.high_watermark.max(Some(high_watermark));
        self.readable_end = self.readable_end.max(Some(readable_end));
        self.failures = 0;
        self.failing_since = None;
    }

    /// Notes a failure. One that may pass is followed by the next attempt; another one stays until it is reported.
    pub(super) fn on_failure(
        &mut self,
        error: ReadError,
        needs_newer: Option<u64>,
        backoff: &Backoff,
        now: Instant,
    ) {
        self.has_backlog = false;
        let retry_at = if error.is_retriable() {
            self.failures += 1;
            self.failing_since.get_or_insert(now);
            now + backoff.wait(self.failures)
        } else {
            now
        };
        self.trouble = Some(Trouble {
            error,
            retry_at,
            needs_newer,
        });
    }
}

/// Batches of one response that are not handed out yet.
#[derive(Debug)]
struct Chunk {
    key: Key,
    era: u64,
    records: Bytes,
    aborted: Aborted,
    server: Server,
    high_watermark: Offset,
}

#[derive(Debug)]
pub(super) struct State {
    /// The partitions that are not parked.
    partitions: BTreeMap<Key, Partition>,
    /// The partitions that wait for records in a fetch session. They have no trouble and are not read to their ends, so the
    /// searches for work leave them out.
    parked: BTreeMap<Key, Partition>,
    pub(super) sessions: HashMap<FetchGroup, FetchGroupSessions>,
    chunks: VecDeque<Chunk>,
    pub(super) buffered_bytes: usize,
    /// The chunks of paused partitions. They do not count as buffered, because they would keep the others from being fetched.
    aside: BTreeMap<Key, Vec<Chunk>>,
    aside_bytes: usize,
    /// The resets that were not handed out yet, with the eras that they began.
    resets: BTreeMap<Key, u64>,
    reported_at: Instant,
    stalls: Reminder,
    /// `None` if added partitions are none of the reader's business.
    pub(super) added: Option<Added>,
    pub(super) turns: HashMap<FetchGroup, FetchOrder>,
    pub(super) pumped_at: Instant,
    pub(super) pump_took: Duration,
    eras: u64,
    pub(super) connecting: HashSet<NodeId>,
    /// Topics whose metadata is being requested.
    pub(super) asking: HashSet<TopicName>,
    pub(super) closed: bool,
}

impl State {
    pub(super) fn new() -> Self {
        Self {
            partitions: BTreeMap::new(),
            parked: BTreeMap::new(),
            sessions: HashMap::new(),
            chunks: VecDeque::new(),
            buffered_bytes: 0,
            aside: BTreeMap::new(),
            aside_bytes: 0,
            resets: BTreeMap::new(),
            reported_at: Instant::now(),
            stalls: Reminder::default(),
            added: None,
            turns: HashMap::new(),
            pumped_at: Instant::now(),
            pump_took: Duration::ZERO,
            eras: 0,
            connecting: HashSet::new(),
            asking: HashSet::new(),
            closed: false,
        }
    }

    pub(super) fn is_pump_due(&self, now: Instant) -> bool {
        now >= self.pumped_at + PUMP_INTERVAL.max(self.pump_took * PUMP_PAUSE)
    }

    fn next_era(&mut self) -> u64 {
        self.eras += 1;
        self.eras
    }

    /// Starts to read a partition. If it is read already, it starts over.
    pub(super) fn add(&mut self, assigned: Assigned) {
        self.remove(&[assigned.key]);
        let era = self.next_era();
        let partition = Partition {
            topic: assigned.topic,
            fetch_from: assigned.start,
            position: assigned.start,
            until: assigned.until,
            ownership_epoch: assigned.ownership_epoch,
            era,
            fetching: false,
            source: Source::default(),
            has_backlog: false,
            paused: false,
            high_watermark: None,
            readable_end: None,
            trouble: None,
            failures: 0,
            failing_since: None,
            last_batch: None,
        };
        self.partitions.insert(assigned.key, partition);
    }

    /// Stops reading partitions, and drops what was fetched of them.
    pub(super) fn remove(&mut self, keys: &[Key]) {
        let mut removed = BTreeSet::new();
        for key in keys {
            if self.partitions.remove(key).is_some() || self.parked.remove(key).is_some() {
                removed.insert(*key);
            }
        }
        if !removed.is_empty() {
            self.drop_chunks(&removed);
        }
    }

    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut Partition> {
        self.partitions
            .get_mut(&key)
            .or_else(|| self.parked.get_mut(&key))
    }

    /// Parks a partition, if it has this era and nothing to do but wait for new records.
    pub(super) fn park(&mut self, key: Key, era: u64) -> bool {
        let is_idle = |one: &Partition| one.era == era && one.may_fetch() && !one.has_backlog;
        if self.partitions.get(&key).is_some_and(is_idle)
            && let Some(mut partition) = self.partitions.remove(&key)
        {
            partition.fetching = true;
            self.parked.insert(key, partition);
            return true;
        }
        false
    }

    /// Makes a parked partition due, if it has this era. With a later one it belongs to another session.
    pub(super) fn unpark(&mut self, key: Key, era: u64) {
        if self.parked.get(&key).is_some_and(|one| one.era == era)
            && let Some(mut partition) = self.parked.remove(&key)
        {
            partition.fetching = false;
            self.partitions.insert(key, partition);
        }
    }

    /// The partitions that are not parked.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&Key, &mut Partition)> {
        self.partitions.iter_mut()
    }

    /// Takes in the records of a response; moves the fetch position past them.
    pub(super) fn on_records(
        &mut self,
        key: Key,
        result: FetchPartitionResult,
        readable_end: Offset,
        (server, connection): (Server, u64),
    ) -> Result<(), (Offset, BatchError)> {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return Ok(());
        };
        partition.on_success(result.high_watermark, readable_end);
        let high_watermark = partition.high_watermark.unwrap_or(result.high_watermark);
        let mut last = None;
        let (sound, next, damage) = sound_prefix(&result.records, partition.fetch_from, &mut last);
        if let Some(last) = last {
            let last = Some(last).filter(|last| last.next_offset() == next && damage.is_none());
            partition.last_batch = last.and_then(|last| LastBatch::new(&last, connection));
        }
        partition.fetch_from = next;
        partition.has_backlog = partition.fetch_from < readable_end;
        if sound > 0 {
            let chunk = Chunk {
                key,
                era: partition.era,
                records: result.records.slice(..sound),
                aborted: Aborted::new(result.aborted),
                server,
                high_watermark,
            };
            if partition.paused {
                self.set_aside(key, vec![chunk]);
            } else {
                self.buffered_bytes += sound;
                self.chunks.push_back(chunk);
            }
        }
        damage.map_or(Ok(()), |error| Err((next, error)))
    }

    /// The next batch to hand out, or what to wait for. Errors are reported once per call.
    pub(super) fn next(
        &mut self,
        now: Instant,
        retry_timeout: Duration,
    ) -> Result<Next, ReadError> {
        if now >= self.reported_at + REPORT_INTERVAL {
            self.report(now, retry_timeout)?;
        }
        while let Some((key, era)) = self.resets.pop_first() {
            if let Some(partition) = self.get_mut(key).filter(|one| one.era == era) {
                return Ok(Next::Reset {
                    key,
                    ownership_epoch: partition.ownership_epoch,
                    era,
                    to: partition.position,
                });
            }
        }
        if let Some(frame) = self.take_frame() {
            return Ok(Next::Frame(frame));
        }
        if self.parked.is_empty() && self.partitions.values().all(Partition::is_done) {
            return Ok(Next::Done);
        }
        let wake = self.report(now, retry_timeout)?;
        let look = self.added.as_ref().map(Added::due);
        Ok(Next::Wait(wake.into_iter().chain(look).min()))
    }

    /// Fails if a partition that has handed out all its batches cannot go on. Otherwise returns when to look again.
    fn report(
        &mut self,
        now: Instant,
        retry_timeout: Duration,
    ) -> Result<Option<Instant>, ReadError> {
        self.reported_at = now;
        let mut wake: Option<Instant> = None;
        let with_batches: LazyCell<BTreeSet<Key>, _> =
            LazyCell::new(|| self.chunks.iter().map(|chunk| chunk.key).collect());
        for (key, partition) in &mut self.partitions {
            let Some(trouble) = partition.trouble.as_mut().filter(|_| !partition.paused) else {
                continue;
            };
            if with_batches.contains(key) {
                continue;
            }
            if !trouble.error.is_retriable() {
                let error = trouble.error.clone();
                // Asked again at the next call: it may have been mended meanwhile.
                partition.trouble = None;
                return Err(error);
            }
            let since = partition.failing_since.get_or_insert(now);
            if self.pumped_at < trouble.retry_at && trouble.retry_at < now {
                // Nothing was retried while the application was busy, so that time does not count.
                *since = now.min(*since + (now - trouble.retry_at));
                trouble.retry_at = now;
            }
            if now - *since >= LOG_AFTER && self.stalls.is_due(now) {
                warn!(topic = %partition.topic, partition = %key.1, error = %trouble.error, "a partition cannot be read");
            }
            let limit = *since + retry_timeout;
            if limit <= now {
                *since = now;
                return Err(ReadError::Stalled {
                    topic: partition.topic.clone(),
                    after: retry_timeout,
                    last: Box::new(trouble.error.clone()),
                });
            }
            // One that is due is being mended, which wakes the reader; the timeout still counts.
            let due = if trouble.retry_at <= now {
                limit
            } else {
                trouble.retry_at.min(limit)
            };
            wake = Some(wake.map_or(due, |wake| wake.min(due)));
        }
        Ok(wake)
    }

    fn take_frame(&mut self) -> Option<Frame> {
        while let Some(chunk) = self.chunks.front_mut() {
            let partition = self.partitions.get_mut(&chunk.key);
            let partition = partition.or_else(|| self.parked.get_mut(&chunk.key));
            let partition = partition.filter(|p| p.era == chunk.era && !p.is_done());
            let Some(partition) = partition.filter(|_| !chunk.records.is_empty()) else {
                self.buffered_bytes -= chunk.records.len();
                self.chunks.pop_front();
                continue;
            };
            // Cannot fail: the batches were walked over when they came.
            let Ok(header) = BatchHeader::parse(&chunk.records) else {
                self.buffered_bytes -= chunk.records.len();
                chunk.records = Bytes::new();
                continue;
            };
            let length = (header.batch_bytes as usize).min(chunk.records.len());
            let bytes = chunk.records.split_to(length);
            self.buffered_bytes -= length;
            let is_aborted = chunk.aborted.contains(&header, &bytes);
            let next = header.next_offset();
            if next <= partition.position {
                continue;
            }
            let from = partition.position;
            partition.position = partition.until.map_or(next, |until| next.min(until));
            if partition.until.is_some_and(|end| header.base_offset >= end) {
                continue;
            }
            return Some(Frame {
                // Brokers write control batches for themselves, and compaction leaves empty ones.
                is_hidden: is_aborted || header.is_control || header.record_count == 0,
                topic: partition.topic.clone(),
                key: chunk.key,
                ownership_epoch: partition.ownership_epoch,
                era: partition.era,
                header,
                bytes,
                from,
                until: partition.until,
                high_watermark: chunk.high_watermark,
                server: chunk.server,
            });
        }
        None
    }

    fn drop_chunks(&mut self, keys: &BTreeSet<Key>) {
        let dropped = self.chunks.iter().filter(|chunk| keys.contains(&chunk.key));
        self.buffered_bytes -= dropped.map(|chunk| chunk.records.len()).sum::<usize>();
        self.chunks.retain(|chunk| !keys.contains(&chunk.key));
        for key in keys {
            self.take_back(*key);
        }
    }

    /// Keeps chunks of a paused partition, or drops all of its chunks if there is no capacity.
    fn set_aside(&mut self, key: Key, chunks: Vec<Chunk>) {
        for mut chunk in chunks {
            if chunk.records.len() < COPIED_BYTES_MAX {
                chunk.records = Bytes::copy_from_slice(&chunk.records);
            }
            self.aside_bytes += chunk.records.len();
            self.aside.entry(key).or_default().push(chunk);
        }
        if self.aside_bytes > PAUSED_BYTES_MAX
            && let Some(at) = self.get_mut(key).map(|partition| partition.position)
        {
            self.restart(key, at);
        }
    }

    fn take_back(&mut self, key: Key) -> Vec<Chunk> {
        let chunks = self.aside.remove(&key).unwrap_or_default();
        self.aside_bytes -= bytes_of(&chunks);
        chunks
    }

    /// Forgets what was fetched of a partition and starts over at an offset. `false` if it is not read.
    pub(super) fn restart(&mut self, key: Key, at: Offset) -> bool {
        let era = self.next_era();
        if let Some(partition) = self.parked.remove(&key) {
            self.partitions.insert(key, partition);
        }
        let Some(partition) = self.partitions.get_mut(&key) else {
            return false;
        };
        partition.restart(at, era);
        self.drop_chunks(&BTreeSet::from([key]));
        true
    }

    /// Like [`Self::restart`], but not at the application's wish. A consumer has to commit the offset, or its successor would
    /// find the old one out of range again, and skip to a later end.
    pub(super) fn reset(&mut self, key: Key, at: Offset) {
        if self.restart(key, at) {
            self.resets.insert(key, self.eras);
        }
    }

    /// Sends the partitions that are read from this follower back to their leaders. Returns one of their topics.
    pub(super) fn leave_follower(&mut self, node: NodeId) -> Option<TopicName> {
        let mut topic = None;
        for partition in self.partitions.values_mut() {
            if partition.source.follower() == Some(node) {
                partition.source.return_to_leader();
                topic = Some(partition.topic.clone());
            }
        }
        topic
    }

    /// Returns whether that changes anything.
    pub(super) fn set_paused(&mut self, key: Key, paused: bool) -> bool {
        let Some(partition) = self.get_mut(key) else {
            return false;
        };
        if std::mem::replace(&mut partition.paused, paused) == paused {
            return false;
        }
        partition.trouble = None;
        partition.failing_since = None;
        if paused {
            let all = std::mem::take(&mut self.chunks).into_iter();
            let (own, others): (Vec<_>, Vec<_>) = all.partition(|chunk| chunk.key == key);
            self.chunks = others.into();
            self.buffered_bytes -= bytes_of(&own);
            self.set_aside(key, own);
        } else {
            let own = self.take_back(key);
            self.buffered_bytes += bytes_of(&own);
            self.chunks.extend(own);
        }
        true
    }

    /// The topic of any partition that is not parked.
    pub(super) fn any_topic(&self) -> Option<&TopicName> {
        self.partitions.values().next().map(|one| &one.topic)
    }

    pub(super) fn positions(&self) -> BTreeMap<Key, Offset> {
        self.offsets(|partition| Some(partition.position))
    }

    pub(super) fn high_watermarks(&self) -> BTreeMap<Key, Offset> {
        self.offsets(|partition| partition.high_watermark)
    }

    /// The ends of the partitions for this reader.
    pub(super) fn ends(&self) -> BTreeMap<Key, Offset> {
        self.offsets(|partition| partition.readable_end)
    }

    fn offsets(&self, of: fn(&Partition) -> Option<Offset>) -> BTreeMap<Key, Offset> {
        let all = self.partitions.iter().chain(&self.parked);
        all.filter_map(|(key, p)| Some((*key, of(p)?))).collect()
    }

    /// Drops everything.
    pub(super) fn close(&mut self) {
        self.closed = true;
        self.sessions.clear();
        self.chunks.clear();
        self.aside.clear();
        self.aside_bytes = 0;
        self.buffered_bytes = 0;
    }
}

fn bytes_of(chunks: &[Chunk]) -> usize {
    chunks.iter().map(|chunk| chunk.records.len()).sum()
}

/// The bytes at the start of a response to a fetch at `from` that may be handed out, the offset after them, and what is wrong with
/// the rest. `last` gets the header of the last batch that was accepted.
///
/// No checksum covers the offset of a batch. One that is too high looks like a gap, until the next batch goes backwards.
fn sound_prefix(
    records: &[u8],
    from: Offset,
    last: &mut Option<BatchHeader>,
) -> (usize, Offset, Option<BatchError>) {
    let (mut sound, mut next) = (0, from);
    // The end of the previous batch, and what is sound if the next one contradicts it.
    let mut previous: Option<(Offset, (usize, Offset))> = None;
    for batch in Batches::new(records) {
        let (header, bytes) = match batch {
            Ok(batch) => batch,
            Err(error) => return (sound, next, Some(error)),
        };
        let base = header.base_offset;
        if let Some((end, (sound, next))) = previous.filter(|(end, _)| base < *end) {
            let reason = format!(
                "the broker's offsets go backwards: a batch starts at {base}, after one that ends before {end}"
            );
            return (sound, next, Some(BatchError::Records { reason }));
        }
        let before_gap = (base > next).then_some((sound, next));
        sound += bytes.len();
        next = next.max(header.next_offset());
        previous = Some((header.next_offset(), before_gap.unwrap_or((sound, next))));
        *last = Some(header);
    }
    (sound, next, None)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;

    use super::*;
    use crate::Timestamp;

    #[test]
    fn out_of_order_offsets_in_a_fetch_response_yield_the_valid_prefix_and_an_error() {
        let mut builder = BatchBuilder::new(Compression::None, None);
        for _ in 0..10 {
            let _ = builder.push(Timestamp::from_millis(1), None, None, &[]);
        }
        let batch = builder.build();
        let evaluate = |bases: &[u64], from| {
            let at = |base: &u64| [&base.to_be_bytes()[..], &batch[8..]].concat();
            let records: Vec<u8> = bases.iter().flat_map(at).collect();
            let (sound, next, damage) = sound_prefix(&records, Offset::new(from), &mut None);
            (sound / batch.len(), next.get(), damage.is_some())
        };
        assert_eq!(evaluate(&[0, 10, 50, 60], 5), (4, 70, false));
        assert_eq!(evaluate(&[0, 10, 52, 30], 0), (2, 20, true));
        assert_eq!(evaluate(&[52, 30], 20), (0, 20, true));
        assert_eq!(evaluate(&[0, 10, 4, 30], 0), (2, 20, true));
    }

    fn key(partition: u32) -> Key {
        (TopicId::from_bytes([7; 16]), PartitionId::new(partition))
    }

    fn assigned(partition: u32, start: Offset) -> Assigned {
        Assigned {
            topic: TopicName::new("t").unwrap(),
            key: key(partition),
            start,
            until: None,
            ownership_epoch: 0,
        }
    }

    #[test]
    fn a_seek_makes_a_parked_partition_due_and_its_old_session_cannot_move_it() {
        let mut state = State::new();
        state.add(assigned(0, Offset::ZERO));
        let old = state.get_mut(key(0)).unwrap().era;
        assert!(state.park(key(0), old));
        assert_eq!(state.iter_mut().count(), 0);
        assert_eq!(state.positions().len(), 1);
        let next = state.next(Instant::now(), Duration::ZERO);
        assert!(matches!(next, Ok(Next::Wait(None))));

        assert!(state.restart(key(0), Offset::new(9)));
        assert!(state.iter_mut().any(|(_, one)| one.may_fetch()));
        assert!(!state.park(key(0), old));
        let new = state.get_mut(key(0)).unwrap().era;
        assert!(state.park(key(0), new));
        state.unpark(key(0), old);
        assert_eq!(state.iter_mut().count(), 0);
        state.remove(&[key(0)]);
        assert!(state.positions().is_empty());
    }

    #[test]
    fn a_reader_that_takes_out_batches_spends_at_most_a_tenth_of_its_time_on_pumps() {
        let mut state = State::new();
        for (took_ms, due_ms) in [(0, 10), (1, 10), (15, 150)] {
            state.pump_took = Duration::from_millis(took_ms);
            let is_due = |ms| state.is_pump_due(state.pumped_at + Duration::from_millis(ms));
            assert!(!is_due(due_ms - 1) && is_due(due_ms), "{took_ms}");
        }
    }

    #[test]
    fn a_partition_that_is_removed_and_added_again_gets_fresh_state() {
        let mut state = State::new();
        state.add(assigned(0, Offset::ZERO));
        let era = state.get_mut(key(0)).unwrap().era;
        state.remove(&[key(0)]);
        assert!(!state.restart(key(0), Offset::ZERO));
        assert!(state.get_mut(key(0)).is_none());
        state.add(assigned(0, Offset::new(9)));
        assert!(state.get_mut(key(0)).unwrap().era > era);
        assert_eq!(state.positions(), [(key(0), Offset::new(9))].into());
    }
}
