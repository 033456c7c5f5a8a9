//! An exact search in a fixed range.
//!
//! Each partition is read in windows, from the end of its range for "newest first". The partitions are merged by time: the next
//! step always belongs to the partition whose next hit, or else whose last examined record, comes first in the order.
//!
//! An offset leaves `unread` only when its record is known not to match or is in the output. So the ranges of `unread`, which are
//! the value of `next`, neither skip nor repeat a hit.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use highwater_client::{Client, PartitionId, ReadError, Reader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::apart::apart;
use super::cursor::Cursor;
use super::decoding::{TIME_MAX, replaced};
use super::lines::{End, Note, Output, Progress, write_record};
use super::plan::Plan;
use super::query::{Order, Query};
use super::reading::{Failure, Pace, Round, WAIT_TIMEOUT, batch_at, reader_of};
use super::window::Window;
use crate::shares::Share;

const BYTES_PER_SECOND: u32 = 64 << 20;
/// Hits that wait for their turn, in all partitions and in one.
const HITS_WAITING_MAX: usize = 100_000;
const WINDOW_HITS_MAX: usize = 1000;
const FIRST_WINDOW_MIN: usize = 16;
/// Number of partitions whose windows are fetched before their turn.
const AHEAD_MAX: usize = 7;
const REPORT_EVERY: Duration = Duration::from_millis(200);
const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// The budget that the searches of one console share.
#[derive(Debug, Clone)]
pub(super) struct Budget {
    /// A search needs a permit to read more than `free_bytes`. So a short list never waits for long searches.
    pub(super) permits: Arc<Semaphore>,
    pub(super) free_bytes: u64,
    /// A response ends after this many bytes of batches.
    pub(super) response_bytes: u64,
    /// Windows double up to a quarter of this size, and are given up beyond it.
    pub(super) window_bytes: u64,
    /// Memory of one search for the lines of hits that wait for their turn.
    pub(super) line_bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(2)),
            free_bytes: 16 << 20,
            response_bytes: 1 << 30,
            window_bytes: 32 << 20,
            line_bytes: 16 << 20,
        }
    }
}

/// The state of one partition.
#[derive(Debug)]
struct PartitionSearch {
    partition: PartitionId,
    unread: Range<u64>,
    /// Takes the place of `unread` when all partition searches have read theirs.
    later: Option<Range<u64>>,
    window: Window,
    /// Number of offsets in the next window.
    width: u64,
    /// Timestamp of the last record that was examined, in the order of the search.
    frontier: Option<i64>,
    has_failed: bool,
}

impl PartitionSearch {
    /// The partition search with the greatest rank takes the next step; `None` if this partition search has no step left.
    fn rank(&self, order: Order) -> Option<(i128, bool)> {
        if self.unread.is_empty() {
            return (self.later.is_some() && !self.has_failed).then_some((i128::MIN, false));
        }
        let hit = self.window.next_hit(order).map(|hit| hit.time);
        let rank = match (hit.or(self.frontier), order) {
            (None, _) => i128::MAX,
            (Some(time), Order::Newest) => i128::from(time),
            (Some(time), Order::Oldest) => -i128::from(time),
        };
        (!self.has_failed).then_some((rank, hit.is_some()))
    }

    fn next_window(&self, order: Order) -> Range<u64> {
        let Range { start, end } = self.unread;
        let width = self.width.min(end - start);
        match order {
            Order::Newest => end - width..end,
            Order::Oldest => start..start + width,
        }
    }
}

/// One response of a search.
pub(super) struct Search {
    client: Client,
    threads: Share,
    query: Arc<Query>,
    budget: Budget,
    output: Output,
    /// The range of this response.
    range: Cursor,
    partition_searches: Vec<PartitionSearch>,
    /// The next windows with their readers, by the index of their partition search. A search that waits never falls back in the queue,
    /// so there are at most [`AHEAD_MAX`].
    ahead: BTreeMap<usize, (Range<u64>, Reader)>,
    progress: Progress,
    /// Size of the lines in all windows.
    line_bytes: usize,
    /// Partitions that had no leader at the last failure. Waiting for each in turn could take hours.
    leaderless: BTreeSet<PartitionId>,
    is_incomplete: bool,
    turn: Option<OwnedSemaphorePermit>,
    pace: Pace,
    reported: Instant,
}

impl Search {
    pub(super) fn new(
        client: Client,
        threads: Share,
        mut query: Query,
        plan: Plan,
        budget: Budget,
        mut output: Output,
    ) -> Self {
        let Plan { cursor, notes } = plan;
        query.times = cursor.times;
        let of = cursor.offsets();
        let tail = cursor.tail().to_string();
        output.note(&Note::Range { of, tail });
        for note in &notes {
            output.note(note);
        }
        let width = query.limit.div_ceil(cursor.ranges.len().max(1));
        let partition_searches = cursor
            .ranges
            .iter()
            .map(|(partition, unread)| PartitionSearch {
                partition: *partition,
                unread: unread.clone(),
                later: cursor.later.get(partition).cloned(),
                window: Window::default(),
                width: width.clamp(FIRST_WINDOW_MIN, WINDOW_HITS_MAX) as u64,
                frontier: None,
                has_failed: false,
            });
        Self {
            client,
            threads,
            query: Arc::new(query),
            budget,
            output,
            partition_searches: partition_searches.collect(),
            ahead: BTreeMap::new(),
            is_incomplete: cursor.is_partial,
            range: cursor,
            progress: Progress {
                of: Some(of),
                ..Progress::default()
            },
            line_bytes: 0,
            leaderless: BTreeSet::new(),
            turn: None,
            pace: Pace::new(BYTES_PER_SECOND),
            reported: Instant::now(),
        }
    }

    /// Searches until the range, the limit or the budget ends.
    pub(super) async fn run(mut self) {
        let order = self.query.order;
        let partition_searches = self.partition_searches.iter().enumerate();
        let ranks = partition_searches
            .filter_map(|(at, partition_search)| Some((partition_search.rank(order)?, at)));
        let mut queue: BinaryHeap<_> = ranks.collect();
        let mut end = End::Range;
        self.report().await;
        while let Some(((_, has_hit), at)) = queue.pop() {
            if self.hits_left() == 0 {
                end = End::Limit;
                break;
            }
            let is_slow = self.query.decoding.lock().spent.0 >= TIME_MAX;
            let step = if has_hit {
                self.send_hit(at).await
            } else if self.progress.bytes >= self.budget.response_bytes || is_slow {
                // The hits of the other partition searches are still sent: every response makes progress.
                end = End::Budget;
                continue;
            } else {
                let following = Vec::from_iter(std::iter::from_fn(|| queue.pop()).take(AHEAD_MAX));
                queue.extend(&following);
                let following = Vec::from_iter(following.into_iter().map(|(_, at)| at));
                self.read_window(at, &following).await
            };
            if let Err(failure) = step {
                self.on_failure(at, failure).await;
            }
            queue.extend(
                self.partition_searches[at]
                    .rank(order)
                    .map(|rank| (rank, at)),
            );
            self.report_if_due().await;
        }
        let has_failed = end == End::Range && self.is_incomplete;
        self.progress.end = Some(if has_failed { End::Error } else { end });
        self.turn = None;
        self.report().await;
    }

    fn hits_left(&self) -> usize {
        self.query.limit - self.progress.hits as usize
    }

    async fn send_hit(&mut self, at: usize) -> Result<(), Failure> {
        let (order, partition_search) = (self.query.order, &mut self.partition_searches[at]);
        let Some(hit) = partition_search.window.take_hit(order) else {
            return Ok(());
        };
        let partition = partition_search.partition;
        let line = if let Some(line) = hit.line {
            self.line_bytes -= line.len();
            line
        } else {
            let batch = batch_at(&self.client, &self.query.topic, partition, hit.offset).await?;
            let bytes = batch.as_ref().map_or(0, |one| one.unpacked_bytes() as u64);
            let query = Arc::clone(&self.query);
            let line = apart(&self.threads, move |_| {
                let mut line = Vec::new();
                for record in batch.iter().flatten().flatten() {
                    let decoded = query.decoding.lock().decode(&record);
                    write_record(&query, partition, &replaced(record, &decoded), &mut line);
                }
                line
            })
            .await;
            // This may wait for long, so it comes after the batch is dropped.
            self.spend(bytes).await;
            line
        };
        if line.is_empty() {
            self.output.note(&Note::gone(partition, 1));
        } else {
            self.output.buffer.extend(line);
            self.progress.hits += 1;
        }
        let partition_search = &mut self.partition_searches[at];
        self.progress.not_json += partition_search
            .window
            .settle(order, &mut partition_search.unread);
        Ok(())
    }

    /// Opens a window, and also those that `following` will read next, so that their round trips overlap.
    async fn open(
        &mut self,
        partition: PartitionId,
        offsets: &Range<u64>,
        following: &[usize],
    ) -> Result<Reader, ReadError> {
        let mut windows = Vec::new();
        for &at in following {
            let other = &self.partition_searches[at];
            if other.window.hits() == 0 && !other.unread.is_empty() && !self.ahead.contains_key(&at)
            {
                windows.push((at, other.partition, other.next_window(self.query.order)));
            }
        }
        let (client, topic) = (&self.client, &*self.query.topic);
        let id = self.range.topic;
        let mut others = Vec::new();
        for (_, partition, offsets) in &windows {
            others.push(
                reader_of(client, topic, *partition, offsets)
                    .known_topic(id)
                    .build(),
            );
        }
        let own = reader_of(client, topic, partition, offsets)
            .known_topic(id)
            .build();
        let (own, others) = join(own, join_all(others)).await;
        for ((at, _, offsets), reader) in windows.iter().zip(others) {
            // After a failure, the window is opened again in its turn.
            if let Ok(reader) = reader {
                self.ahead.insert(*at, (offsets.clone(), reader));
            }
        }
        own
    }

    /// `following` are the partition searches that come next in the queue.
    async fn read_window(&mut self, at: usize, following: &[usize]) -> Result<(), Failure> {
        let (order, partition) = (self.query.order, self.partition_searches[at].partition);
        let opened = self.ahead.remove(&at);
        if self.leaderless.contains(&partition) {
            return Err(Failure::NoLeader);
        }
        let partition_search = &mut self.partition_searches[at];
        if partition_search.unread.is_empty() {
            partition_search.unread = partition_search.later.take().unwrap_or_default();
        }
        let offsets = partition_search.next_window(order);
        let share = (HITS_WAITING_MAX / self.partition_searches.len()).min(WINDOW_HITS_MAX);
        let hits_max = self.hits_left().min(share);
        let capacity = self.budget.line_bytes - self.line_bytes;
        let mut window = Window::new(offsets.clone(), hits_max, capacity);
        let mut reader = match opened {
            Some((opened, reader)) if opened == offsets => reader,
            _ => self.open(partition, &offsets, following).await?,
        };
        let mut batch_records = 0;
        let (mut position, mut moved) = (offsets.start, Instant::now());
        while window.reached < window.offsets.end {
            if window.bytes > self.budget.window_bytes {
                self.partition_searches[at].width = (window.records / 2).max(1);
                match order {
                    // The newest records of the window are still ahead. Start again with a smaller one.
                    Order::Newest => return Ok(()),
                    Order::Oldest => window.offsets.end = window.reached,
                }
                break;
            }
            let round = Round::take(&mut reader, REPORT_EVERY).await;
            let (batches, bytes) = (round.batches, round.bytes);
            for batch in &batches {
                batch_records = u64::from(batch.header().record_count).max(batch_records);
            }
            let query = Arc::clone(&self.query);
            window = apart(&self.threads, move |cancel| {
                let mut batches = batches.iter();
                let examined = batches.try_for_each(|batch| window.examine(&query, batch, cancel));
                examined.map(|()| window)
            })
            .await?;
            self.spend(bytes).await;
            if let Some(outcome) = round.outcome {
                outcome?;
                break;
            }
            // Aborted transactions move the reader without a batch. After an unclean election, nothing may move it.
            let positions = reader.positions();
            let now_at = positions.values().next().map_or(position, |at| at.get());
            if now_at != position {
                (position, moved) = (now_at, Instant::now());
            } else if moved.elapsed() > 2 * WAIT_TIMEOUT {
                return Err(Failure::Silent(position));
            }
            self.report_if_due().await;
        }
        let partition_search = &mut self.partition_searches[at];
        if window.offsets != offsets {
            partition_search.width = partition_search
                .width
                .min(window.offsets.end - window.offsets.start);
        } else if window.bytes < self.budget.window_bytes / 4 && window.hits() <= hits_max / 2 {
            // Batches are fetched whole, so narrower windows would fetch the same one again and again.
            let least = if window.hits() == 0 { batch_records } else { 0 };
            partition_search.width = partition_search.width.saturating_mul(2).max(least);
        }
        partition_search.frontier = window.last_time(order).or(partition_search.frontier);
        self.line_bytes += window.line_bytes();
        self.progress.not_json += window.settle(order, &mut partition_search.unread);
        partition_search.window = window;
        Ok(())
    }

    async fn on_failure(&mut self, at: usize, failure: Failure) {
        let partition_search = &mut self.partition_searches[at];
        if let Failure::Read(ReadError::OffsetOutOfRange {
            requested, start, ..
        }) = failure
            && requested < start
        {
            let first = start
                .get()
                .clamp(partition_search.unread.start, partition_search.unread.end);
            let (gone, partition) = (
                first - partition_search.unread.start,
                partition_search.partition.get(),
            );
            partition_search.unread.start = first;
            return self.output.note(&Note::Gone { gone, partition });
        }
        partition_search.has_failed = true;
        self.is_incomplete = true;
        if let Failure::Read(error) = &failure
            && let Some(note) = Note::refused(error)
        {
            return self.output.note(&note);
        }
        self.output
            .note(&Note::failed(partition_search.partition, &failure));
        if matches!(&failure, Failure::Read(error) if error.is_retriable()) {
            self.report().await;
            let topic = self.client.admin().describe_topic(&self.query.topic).await;
            let led = topic.iter().flat_map(|topic| &topic.partitions);
            let led = led.filter(|partition| partition.leader.is_some());
            self.leaderless = self.range.ranges.keys().copied().collect();
            for partition in led {
                self.leaderless.remove(&partition.partition);
            }
        }
    }

    /// Counts bytes that were read, and waits as the budget requires.
    async fn spend(&mut self, bytes: u64) {
        self.progress.bytes += bytes;
        if self.turn.is_none() && self.progress.bytes > self.budget.free_bytes {
            let permits = Arc::clone(&self.budget.permits);
            if permits.available_permits() == 0 {
                self.output.note(&Note::Waiting { waiting: true });
                self.output.flush().await;
            }
            self.turn = permits.acquire_owned().await.ok();
        }
        self.pace.spend(bytes).await;
    }

    async fn report_if_due(&mut self) {
        if self.reported.elapsed() >= REPORT_EVERY || self.output.buffer.len() >= OUTPUT_BYTES_MAX {
            self.report().await;
        }
    }

    async fn report(&mut self) {
        let partition_searches = self.partition_searches.iter();
        let partition_searches = partition_searches.filter(|partition_search| {
            !partition_search.unread.is_empty() || partition_search.later.is_some()
        });
        let ranges = partition_searches
            .clone()
            .map(|partition_search| (partition_search.partition, partition_search.unread.clone()));
        let later = partition_searches.filter_map(|partition_search| {
            Some((partition_search.partition, partition_search.later.clone()?))
        });
        let next = Cursor {
            ranges: ranges.collect(),
            later: later.collect(),
            ..self.range
        };
        self.progress.read = self.range.offsets() - next.offsets();
        self.progress.next = (!next.ranges.is_empty()).then(|| next.to_string());
        self.progress.undecoded = self.query.decoding.lock().failure.take();
        self.output.note(&Note::Progress(self.progress.clone()));
        if self.output.is_blocked() {
            // A slow receiver must not keep other searches waiting.
            self.turn = None;
        }
        self.output.flush().await;
        self.reported = Instant::now();
    }
}
