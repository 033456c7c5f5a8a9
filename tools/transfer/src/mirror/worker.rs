//! Copies the partitions that one broker of the source leads. It fetches further responses while [`appends`] are in flight.
//!
//! Whatever goes wrong for a partition, the worker drops its cursor. The next one begins at the tail of the copy, and so compares
//! it with the source again.

mod appends;
mod formats;
mod lineage;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use highwater_client::{AdminError, ErrorCode, Offset, PartitionName, Timestamp};
use highwater_kafka::messages::fetch::PartitionData;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, timeout_at};

use self::appends::{Append, Pipeline};
use super::checkpoint::{self, Checkpoint, Stop};
use super::cursor::{Chunk, Cursor, CursorError, Fingerprint, Tail};
use super::job::{Job, OPEN_TRANSACTION, TICK};
use super::link::{Bounds, Link, PartitionRequest, Results};
use super::partition::Partition;
use super::{AT_ONCE, target};
use crate::exit::{Exit, Failure};
use crate::moment;
use crate::queue_starts::QueueStarts;
use crate::source::stall::{Ends, Obstacle};
use crate::source::{FETCH_WAIT, Problem, RETRY_AFTER};

/// The code of the obstacle of a source that has later offsets, but sends no records.
const STALLED: &str = "SourceStalled";
pub(super) const COPY_AGAIN: &str = "delete the mirror to copy the topic again, or keep what it has with `highwater mirror promote --force`";
const SKIP_BATCH: &str = "once the source has deleted its records up to the end of that batch, `highwater mirror run --follow-deletions` \
                          continues without all of them; or keep what the mirror has with `highwater mirror promote --force`";
/// Responses that are being fetched or appended: the target flushes one and receives the next, while the source sends a third.
const ROUNDS_IN_FLIGHT: usize = 3;

/// A partition that the worker copies.
struct PartitionCopy {
    partition: Rc<Partition>,
    requested: PartitionRequest,
    cursor: Option<Cursor>,
    pipeline: Pipeline,
    /// The earliest time for the next cursor.
    retry_at: Instant,
    /// The end of the last chunk of this cursor.
    queued: Option<u64>,
    /// The last round in which the source's response had space for its records.
    turn: u64,
}

impl PartitionCopy {
    fn rewind(&mut self) {
        (self.cursor, self.queued) = (None, None);
        self.retry_at = Instant::now() + RETRY_AFTER;
    }

    fn fail(&mut self, job: &Job<'_>, problem: Problem) {
        self.rewind();
        job.on_problem(&self.partition, problem);
    }
}

/// What the appends of one response share.
struct Round<'a> {
    queues: QueueStarts<'a>,
    _permit: SemaphorePermit<'a>,
}

struct Worker<'a> {
    job: &'a Job<'a>,
    link: Link<'a>,
    partition_copies: BTreeMap<PartitionName, PartitionCopy>,
    round: u64,
}

/// Runs until the broker leads no partition that is left to copy. Returns its address.
pub(super) async fn run<'a>(job: &'a Job<'a>, address: String) -> String {
    let mut worker = Worker {
        job,
        link: Link::new(job.cluster, address.clone()),
        partition_copies: BTreeMap::new(),
        round: 0,
    };
    let warn = |line: &str| job.fail(Failure::new(Exit::Findings, "QueueNotMoved", line));
    let (rounds, appended) = (Semaphore::new(ROUNDS_IN_FLIGHT), Notify::new());
    // The permits of the rounds bound it.
    let (sender, mut receiver) = mpsc::unbounded_channel::<(Append, Rc<Round<'_>>)>();
    let (rounds, appended, warn, leader) = (&rounds, &appended, &warn, address.as_str());
    let fetching = async move {
        while let Ok(permit) = rounds.acquire().await {
            worker.assign(leader);
            if worker.partition_copies.is_empty() {
                break;
            }
            let (began, mut appends) = (Instant::now(), Vec::new());
            let has_advanced = worker.next_round(&mut appends).await;
            let round = Rc::new(Round {
                queues: QueueStarts::new(&job.admin, job.cluster.retry_timeout, warn),
                _permit: permit,
            });
            for append in appends {
                // The receiver lives until the sender is dropped.
                let _ = sender.send((append, Rc::clone(&round)));
            }
            // A broker may respond at once although it has nothing to send.
            if !has_advanced {
                let _ = timeout_at(began + TICK, appended.notified()).await;
            }
        }
        drop(sender);
    };
    let queued = stream::poll_fn(move |context| receiver.poll_recv(context));
    let appending = queued.for_each_concurrent(AT_ONCE, |(append, round)| async move {
        let has_batches = append.has_batches();
        append.run(job, &round.queues).await;
        if has_batches {
            appended.notify_one();
        }
    });
    tokio::join!(fetching, appending);
    address
}

type Fetched = (Vec<(PartitionRequest, u64)>, Results<PartitionData>);

impl Worker<'_> {
    /// Fetches once, and adds what is to be appended. Returns whether a cursor has advanced.
    async fn next_round(&mut self, appends: &mut Vec<Append>) -> bool {
        let requested_at = moment::now();
        let fetched = self.fetch().await;
        for partition_copy in self.partition_copies.values_mut() {
            if partition_copy.cursor.is_some() && partition_copy.pipeline.is_astray() {
                partition_copy.rewind();
            }
        }
        match fetched {
            Ok(Some((requested, results))) => {
                let has_advanced = self.take(&requested, &results, requested_at, appends);
                self.resolve_discrepancies(appends).await;
                has_advanced
            }
            Ok(None) => false,
            Err(problem) => {
                for partition_copy in self.partition_copies.values_mut() {
                    partition_copy.fail(self.job, problem.clone());
                }
                false
            }
        }
    }

    /// Withdraws the appends of the partitions whose sources may have lost records.
    async fn resolve_discrepancies(&mut self, appends: &mut Vec<Append>) {
        for (name, partition_copy) in &mut self.partition_copies {
            let Some(discrepancy) = partition_copy
                .cursor
                .as_mut()
                .and_then(Cursor::take_discrepancy)
            else {
                continue;
            };
            let checked = Box::pin(lineage::check(
                self.job,
                &mut self.link,
                partition_copy,
                discrepancy,
            ))
            .await;
            if let Err(problem) = checked {
                appends.retain(|append| append.name() != name);
                partition_copy.fail(self.job, problem);
            }
        }
    }

    /// Takes over the partitions that the broker leads. A new leader epoch needs a new cursor.
    fn assign(&mut self, address: &str) {
        let mut before = std::mem::take(&mut self.partition_copies);
        for partition in self.job.open_partitions() {
            let leader = partition.leader.borrow().clone();
            let Some(leader) = leader.filter(|leader| leader.address == address) else {
                continue;
            };
            let name = partition.name.clone();
            let mut partition_copy = before.remove(&name).unwrap_or_else(|| PartitionCopy {
                requested: PartitionRequest {
                    name: name.clone(),
                    topic_id: partition.topic.source_id,
                    leader_epoch: leader.epoch,
                },
                partition,
                cursor: None,
                pipeline: Pipeline::default(),
                retry_at: Instant::now(),
                queued: None,
                turn: 0,
            });
            if partition_copy.requested.leader_epoch != leader.epoch {
                partition_copy.requested.leader_epoch = leader.epoch;
                partition_copy.rewind();
                partition_copy.retry_at = Instant::now();
            }
            self.partition_copies.insert(name, partition_copy);
        }
    }

    /// Gives cursors to the partition copies that have none.
    async fn open(&mut self) -> Result<(), Problem> {
        let (job, now) = (self.job, Instant::now());
        let partition_copies = self.partition_copies.values_mut();
        let closed = partition_copies.filter(|partition_copy| {
            partition_copy.cursor.is_none() && partition_copy.retry_at <= now
        });
        let mut closed: Vec<&mut PartitionCopy> = closed.collect();
        // An append of the last cursor would move the tail.
        closed.retain_mut(|partition_copy| partition_copy.pipeline.has_drained());
        if closed.is_empty() {
            return Ok(());
        }
        self.link.connect().await?;
        // The copy is asked first, so the source is never shorter just because another process has copied more.
        let (mut tails, mut requested, mut epochs) = (Vec::new(), Vec::new(), Vec::new());
        for partition_copy in &closed {
            let partition = &partition_copy.partition;
            tails.push(target::tail(
                &job.admin,
                partition.topic.copy(),
                partition.name.partition,
            ));
            requested.push(partition_copy.requested.clone());
        }
        // Each reads a batch, which may have a megabyte.
        let at_once = (job.fetch_bytes() >> 20).max(1) as usize;
        let tails: Vec<_> = stream::iter(tails).buffered(at_once).collect().await;
        let mut checkpoints = Vec::new();
        for partition_copy in &closed {
            let checkpoint = partition_copy.partition.standing.borrow().checkpoint;
            if let Some(epoch) = checkpoint.and_then(|one| one.epoch) {
                epochs.push((partition_copy.requested.clone(), epoch.get().cast_signed()));
            }
            checkpoints.push(checkpoint);
        }
        let source = (
            self.link.bounds(&requested).await?,
            self.link.epoch_ends(&epochs).await?,
        );
        let source = &source;
        let opened = closed.into_iter().zip(tails).zip(checkpoints);
        let opened = opened.map(|((partition_copy, tail), checkpoint)| async move {
            let resumed = match tail {
                Ok(tail) => resume(job, partition_copy, &tail, checkpoint, source).await,
                Err(error) => Err(of_copy(job, &partition_copy.partition, error)),
            };
            match resumed {
                Ok((cursor, first)) => {
                    partition_copy.cursor = Some(cursor);
                    partition_copy.pipeline = Pipeline::default();
                    Some((partition_copy, first?))
                }
                Err(problem) => {
                    partition_copy.fail(job, problem);
                    None
                }
            }
        });
        let opened: Vec<_> = stream::iter(opened).buffered(AT_ONCE).collect().await;
        let mut new: Vec<_> = opened.into_iter().flatten().collect();
        let topics =
            new.chunk_by_mut(|(a, _), (b, _)| a.requested.name.topic == b.requested.name.topic);
        stream::iter(topics.map(|of_topic| save_first_checkpoints(job, of_topic)))
            .buffer_unordered(AT_ONCE)
            .collect::<()>()
            .await;
        Ok(())
    }

    /// `None` if there is nothing to fetch, or a quota withholds it.
    async fn fetch(&mut self) -> Result<Option<Fetched>, Problem> {
        self.open().await?;
        let job = self.job;
        let mut appending = BTreeSet::new();
        for (name, partition_copy) in &mut self.partition_copies {
            if !partition_copy.pipeline.has_drained() {
                appending.insert(name.clone());
            }
        }
        let is_wanted = |partition_copy: &&PartitionCopy| {
            let standing = partition_copy.partition.standing.borrow();
            // A late append of the previous leader's worker can set the progress back. Another chunk corrects that.
            let is_through = !job.plan.follows
                && partition_copy.queued >= standing.goal
                && (standing.has_reached_goal()
                    || appending.contains(&partition_copy.requested.name));
            partition_copy.cursor.is_some() && !is_through
        };
        let mut partition_copies: Vec<&PartitionCopy> =
            self.partition_copies.values().filter(is_wanted).collect();
        if partition_copies.is_empty() {
            return Ok(None);
        }
        // Only the first partition with records is sure to get some, so the one that has waited longest leads the request.
        partition_copies.sort_by_key(|partition_copy| partition_copy.turn);
        let mut ranks = HashMap::new();
        for (rank, partition_copy) in partition_copies.iter().enumerate() {
            ranks
                .entry(partition_copy.requested.name.topic.clone())
                .or_insert(rank);
        }
        partition_copies
            .sort_by_key(|partition_copy| ranks.get(&partition_copy.requested.name.topic).copied());
        let is_new = partition_copies
            .iter()
            .any(|partition_copy| partition_copy.queued.is_none());
        let wait = if is_new { Duration::ZERO } else { FETCH_WAIT };
        let position = |partition_copy: &PartitionCopy| {
            partition_copy.cursor.as_ref().map_or(0, Cursor::position)
        };
        let requested = partition_copies
            .into_iter()
            .map(|partition_copy| (partition_copy.requested.clone(), position(partition_copy)));
        let requested: Vec<_> = requested.collect();
        let note = |line: &str| job.note_once(line);
        let Some(results) = self
            .link
            .fetch(&requested, job.fetch_bytes(), wait, note)
            .await?
        else {
            for partition_copy in self.partition_copies.values() {
                partition_copy.partition.standing.borrow_mut().obstacle = None;
            }
            return Ok(None);
        };
        Ok(Some((requested, results)))
    }

    /// Turns a response into appends. Returns whether a cursor has advanced.
    fn take(
        &mut self,
        requested: &[(PartitionRequest, u64)],
        results: &Results<PartitionData>,
        requested_at: Timestamp,
        appends: &mut Vec<Append>,
    ) -> bool {
        self.round += 1;
        let (mut has_advanced, mut has_capacity) = (false, true);
        for (one, before) in requested {
            let Some(partition_copy) = self.partition_copies.get_mut(&one.name) else {
                continue;
            };
            let Some(cursor) = &mut partition_copy.cursor else {
                continue;
            };
            let taken = results.get(&one.name).and_then(|fetched| {
                let is_gap = has_capacity
                    && ends_in_gap(self.job, &partition_copy.partition, *before, fetched);
                has_capacity &= is_empty(fetched);
                Ok((
                    fetched,
                    next_chunk(&partition_copy.partition, cursor, fetched, is_gap)?,
                ))
            });
            let position = cursor.position();
            let (fetched, chunk) = match taken {
                Ok(taken) => taken,
                Err(problem) => {
                    partition_copy.fail(self.job, problem);
                    continue;
                }
            };
            let stable = u64::try_from(fetched.last_stable_offset).unwrap_or(0);
            if position > *before || position >= stable || !has_advanced {
                partition_copy.turn = self.round;
                // While an append is in flight, the obstacle may be one of the target.
                if position == *before && partition_copy.pipeline.has_drained() {
                    on_no_records(&partition_copy.partition, position, fetched);
                }
            }
            has_advanced |= position > *before;
            if let Some(chunk) = chunk {
                partition_copy.queued = Some(chunk.end);
                let partition = Rc::clone(&partition_copy.partition);
                appends.push(partition_copy.pipeline.push(
                    partition,
                    chunk,
                    (stable, requested_at),
                ));
            }
        }
        has_advanced
    }
}

/// Checks that the source still has what follows the copy, and what the copy was made from. If no checkpoint is `stored`, also
/// returns the first one, which the caller must store before it appends.
async fn resume(
    job: &Job<'_>,
    partition_copy: &PartitionCopy,
    tail: &Tail,
    stored: Option<Checkpoint>,
    (bounds, epoch_ends): &(Bounds, Results<i64>),
) -> Result<(Cursor, Option<Checkpoint>), Problem> {
    let (partition, name) = (&partition_copy.partition, &partition_copy.partition.name);
    if stored.is_some_and(|stored| stored.stop == Some(Stop::TombstonesExpired)) {
        return Err(tombstones_expired(name).into());
    }
    let (start, end) = bounds.get(name)?;
    // The leader has just confirmed its epoch. Kafka reports no end for a later one.
    if let Some(copied) = stored.and_then(|stored| stored.epoch)
        && u32::try_from(partition_copy.requested.leader_epoch)
            .is_ok_and(|epoch| epoch < copied.get())
    {
        let finding = "the source has an earlier leader epoch than the records that were copied";
        return Err(truncated(name, finding).into());
    }
    if end < tail.end {
        let finding = format!(
            "the copy ends at offset {}, and the source at {end}",
            tail.end
        );
        return Err(truncated(name, &finding).into());
    }
    if let Some(stored) = stored.filter(|stored| stored.epoch.is_some())
        && let Ok(epoch_end) = u64::try_from(*epoch_ends.get(name)?)
        && epoch_end < stored.offset.min(tail.end)
    {
        let finding = format!("the source has other records from offset {epoch_end} on");
        return Err(truncated(name, &finding).into());
    }
    // A loss must not be forgotten just because the source has deleted the records that showed it.
    let can_compare = |last: &Fingerprint| last.header.next_offset().get() > start;
    if stored.is_some_and(|stored| stored.stop == Some(Stop::SourceTruncated))
        && !(job.plan.follows_deletions || tail.last.as_ref().is_some_and(can_compare))
    {
        let finding = "an earlier run has found other records in the source";
        return Err(truncated(name, finding).into());
    }
    let needed = match tail.end {
        0 => stored.map_or(start, |stored| stored.offset),
        end => end,
    };
    if needed < start {
        let message = format!(
            "{name}: the source has deleted the offsets from {needed} to {start} before they were copied"
        );
        if !job.plan.follows_deletions {
            let hint = format!(
                "`highwater mirror run --follow-deletions` continues without them and all before them; or {COPY_AGAIN}"
            );
            return Err(
                Failure::new(Exit::Error, Stop::RecordsExpired.code(), message)
                    .hint(hint)
                    .into(),
            );
        }
        // First, so that the copy never has a hole.
        let before = [(name.partition, Some(Offset::new(tail.end)))];
        job.admin.delete_records(&name.topic, &before).await?;
        job.note_once(&message);
    }
    // Without a checkpoint, all that is known is that the missing records were written after the copied ones.
    let now = moment::now();
    // A copy without records cannot keep a deleted key.
    let is_empty = tail.end == 0 || needed < start;
    let last = tail.last.as_ref().filter(|_| !is_empty);
    let fresh = Checkpoint {
        offset: if tail.end == 0 { start } else { tail.end },
        epoch: None,
        current_at: last.map_or(now, |last| last.header.max_timestamp.min(now)),
        stop: None,
    };
    let mut standing = partition.standing.borrow_mut();
    if stored.is_some() && is_empty {
        standing.checkpoint = Some(fresh);
    }
    standing.goal = standing.goal.or(Some(end));
    standing.source_start = start;
    standing.source_end = standing.source_end.max(end);
    let retention = partition.topic.settings.borrow().tombstone_retention();
    let cursor = Cursor::new(tail, start, retention.is_some());
    Ok((cursor, stored.is_none().then_some(fresh)))
}

/// Stores the first checkpoints of partitions of one topic, before anything is appended to them. They share a request, because
/// each commit looks up the whole topic.
async fn save_first_checkpoints(job: &Job<'_>, new: &mut [(&mut PartitionCopy, Checkpoint)]) {
    let mut checkpoints = Vec::new();
    for (PartitionCopy { partition, .. }, first) in &*new {
        checkpoints.push((partition.name.clone(), partition.topic.stored(*first)));
    }
    let saved = checkpoint::save(&job.admin, checkpoints).await;
    let saved = saved.map_err(Problem::from);
    for (partition_copy, first) in new {
        match &saved {
            // Another worker may have taken the partition over meanwhile, and have a later checkpoint.
            Ok(()) => {
                let mut standing = partition_copy.partition.standing.borrow_mut();
                standing.checkpoint.get_or_insert(*first);
            }
            Err(problem) => partition_copy.fail(job, problem.clone()),
        }
    }
}

fn is_empty(fetched: &PartitionData) -> bool {
    fetched.records.as_ref().is_none_or(Bytes::is_empty)
}

/// Whether compaction has removed everything from `position` to the last stable offset.
fn ends_in_gap(
    job: &Job<'_>,
    partition: &Partition,
    position: u64,
    fetched: &PartitionData,
) -> bool {
    let standing = partition.standing.borrow();
    // Before a job that ends gives up.
    let has_lasted = standing.obstacle.as_ref().is_some_and(|(failure, since)| {
        failure.code == STALLED && since.elapsed() >= job.cluster.retry_timeout / 2
    });
    has_lasted
        && partition.topic.settings.borrow().may_end_in_gap()
        && is_empty(fetched)
        && fetched.preferred_read_replica < 0
        && position.cast_signed() < fetched.last_stable_offset
}

fn next_chunk(
    partition: &Partition,
    cursor: &mut Cursor,
    fetched: &PartitionData,
    is_gap: bool,
) -> Result<Option<Chunk>, Failure> {
    let (name, position) = (&partition.name, cursor.position());
    let was_empty = cursor.is_empty();
    let high_watermark = u64::try_from(fetched.high_watermark).unwrap_or(0);
    let mut standing = partition.standing.borrow_mut();
    standing.source_end = standing.source_end.max(high_watermark);
    standing.source_start =
        u64::try_from(fetched.log_start_offset).unwrap_or(standing.source_start);
    let taken = match formats::batches(fetched, position) {
        Ok(_) if is_gap => cursor.pass_gap(fetched.last_stable_offset.unsigned_abs()),
        Ok(batches) => cursor.take(&batches, high_watermark),
        Err(error) => Err(CursorError::Unreadable(error.to_string())),
    };
    // Also if nothing is appended: a later stall must last for its own time.
    if cursor.position() > position {
        standing
            .obstacle
            .take_if(|(failure, _)| failure.code == STALLED);
    }
    let chunk = match taken {
        Ok(chunk) => chunk,
        Err(CursorError::Differs(offset)) => {
            let finding = format!("the source has other records up to offset {offset}");
            return Err(truncated(name, &finding));
        }
        Err(CursorError::Unreadable(reason)) => return Err(unreadable(name, position, &reason)),
    };
    let retention = partition.topic.settings.borrow().tombstone_retention();
    // A copy without records cannot keep a deleted key.
    if chunk
        .as_ref()
        .is_some_and(|chunk| chunk.has_gaps && !was_empty)
        && retention.is_some_and(|retention| standing.may_miss_tombstones(retention, moment::now()))
    {
        return Err(tombstones_expired(name));
    }
    Ok(chunk)
}

/// Records why a response had no records although it had space for them.
fn on_no_records(partition: &Partition, position: u64, fetched: &PartitionData) {
    let (name, mut standing) = (&partition.name, partition.standing.borrow_mut());
    let ends = Ends {
        stable: fetched.last_stable_offset,
        high_watermark: fetched.high_watermark,
    };
    match ends.obstacle(position.cast_signed(), standing.source_end.cast_signed()) {
        None => standing.obstacle = None,
        Some(Obstacle::OpenTransaction) => {
            let message = format!(
                "{name}: a transaction that is open at offset {} of the source holds back the records after it",
                ends.stable
            );
            let hint = "the same command continues when it has ended";
            standing.hinder(Failure::new(Exit::Timeout, OPEN_TRANSACTION, message).hint(hint));
        }
        Some(Obstacle::NoRecords) => {
            let message = format!(
                "{name}: the source has later offsets, but sends no records from offset {position} on"
            );
            let hint = "the same command continues from here; slow tiered storage needs a larger --timeout";
            standing.hinder(Failure::new(Exit::Timeout, STALLED, message).hint(hint));
        }
    }
}

/// An error of a request for the copy. After a promotion, the job has left the topic, and ignores the problem.
fn of_copy(job: &Job<'_>, partition: &Partition, error: AdminError) -> Problem {
    if error.broker_code() == Some(ErrorCode::PreconditionFailed) {
        job.on_promoted(&partition.name.topic);
    }
    error.into()
}

fn unreadable(name: &PartitionName, position: u64, reason: &str) -> Failure {
    let message = format!("{name}: the records from offset {position} on cannot be read: {reason}");
    Failure::new(Exit::Error, Stop::UnreadableBatch.code(), message).hint(SKIP_BATCH)
}

fn tombstones_expired(name: &PartitionName) -> Failure {
    let message = format!(
        "{name}: the copy has lagged by more than delete.retention.ms, and the source was compacted meanwhile, \
         so the copy may keep keys that were deleted"
    );
    Failure::new(Exit::Error, Stop::TombstonesExpired.code(), message).hint(COPY_AGAIN)
}

fn truncated(name: &PartitionName, finding: &str) -> Failure {
    let message = format!("{name}: {finding}: it was truncated, or created again");
    Failure::new(Exit::Error, Stop::SourceTruncated.code(), message).hint(COPY_AGAIN)
}
