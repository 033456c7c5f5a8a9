//! Compacts the logs of compacted topics, one at a time, the dirtiest first. Also frees the space before the start of any log
//! that was trimmed within a large segment.
//!
//! [`highwater_storage::Compaction`] has the steps of a pass; this module adds the choice of the log, the time, a thread
//! of low priority, a rate limit, and the space that a pass needs. Nobody waits for compaction. So whatever is in its way,
//! the thread skips it and goes on.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_replica::key::Key;
use highwater_replica::panics::{Panicked, contain};
use highwater_replica::partition::Partition;
use highwater_storage::{CompactionReport, CompactionStep, Dirt, StorageError};
use tracing::{error, info, warn};

use crate::resources::disk_space::Writers;
use crate::shared::Shared;

/// Minimum pause between two looks for logs to compact.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause is at least this many times as long as the processor time of the look, which is long if there are very many
/// logs.
const LOOK_INTERVAL_FACTOR: u32 = 100;
/// How often the compacted logs are listed while the metadata stays the same. A log that had to wait for disk space appears
/// without a change of the metadata.
const LIST_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a log is skipped after its compaction failed.
const FAILED_PAUSE: Duration = Duration::from_secs(600);
/// Time for which a log is skipped after the disk lacked the space for its compaction.
const SPACE_PAUSE: Duration = Duration::from_secs(60);
/// Maximum size of a step, which limits how long the disk is busy, and how long a shutdown waits.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// Steps per second, unless they would exceed [`STEP_BYTES_MAX`].
const STEPS_A_SECOND: u64 = 8;
/// Added to the nice value of the thread.
const NICE: i32 = 10;

/// The running thread. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Compactor {
    running: mpsc::Sender<Infallible>,
    thread: JoinHandle<()>,
}

impl Compactor {
    /// Starts the thread.
    pub(crate) fn start(shared: &Arc<Shared>) -> io::Result<Self> {
        let (running, stopped) = mpsc::channel();
        let worker = Worker {
            shared: Arc::clone(shared),
            stopped,
            compacted: Vec::new(),
            listed: None,
            skipped: HashMap::new(),
            last_was_overdue: false,
        };
        let thread = std::thread::Builder::new()
            .name("hw-compact".to_owned())
            .spawn(move || worker.run())?;
        Ok(Self { running, thread })
    }

    /// Ends the thread after its current step. Blocks until then.
    pub(crate) fn stop(self) {
        drop(self.running);
        if self.thread.join().is_err() {
            error!("the thread that compacts logs panicked");
        }
    }
}

struct Worker {
    shared: Arc<Shared>,
    /// Closed when the thread must end.
    stopped: mpsc::Receiver<Infallible>,
    /// The partitions of compacted topics and those with space to free, so that a look does not touch all the others.
    compacted: Vec<Key>,
    /// When they were listed, and the index of the metadata and the count of trims then.
    listed: Option<(Instant, (u64, u64))>,
    /// Logs that cannot be compacted for now, each with the end of its pause.
    skipped: HashMap<Key, Instant>,
    /// The last pass was over a log with records that had waited for `max.compaction.lag.ms`.
    last_was_overdue: bool,
}

impl Worker {
    fn run(mut self) {
        // On Linux this affects only the calling thread. If it is refused, the thread keeps its priority.
        let _ = rustix::process::nice(NICE);
        loop {
            let began = processor_time();
            let due = self.look();
            let used = processor_time().saturating_sub(began);
            let mut pause = LOOK_INTERVAL.max(used * LOOK_INTERVAL_FACTOR);
            for (dirt, partition) in due {
                if self.is_stopped_within(Duration::ZERO) {
                    return;
                }
                if self.compact(&partition, &dirt) {
                    // Meanwhile another log may have become the dirtiest.
                    pause = Duration::ZERO;
                    break;
                }
            }
            if self.is_stopped_within(pause) {
                return;
            }
        }
    }

    /// Waits. Returns early, and `true`, if the thread must end.
    fn is_stopped_within(&self, pause: Duration) -> bool {
        self.stopped.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected)
    }

    /// The logs that are due, in the order in which to compact them.
    fn look(&mut self) -> Vec<(Dirt, Arc<Partition>)> {
        let shared = Arc::clone(&self.shared);
        let now = shared.clock.expiry();
        // Without a lease, this broker may not know that a topic is no longer compacted.
        let at = Instant::now();
        if !shared.lease.is_valid() {
            return Vec::new();
        }
        self.skipped.retain(|_, until| *until > at);
        let mut due = Vec::new();
        self.list_compacted();
        for key in self.compacted.clone() {
            let found = shared.partitions.online_one(key);
            let Some(partition) = found.filter(|_| !self.skipped.contains_key(&key)) else {
                continue;
            };
            match measure(&partition, now) {
                Ok(Some(dirt)) if dirt.is_due => due.push((dirt, partition)),
                Ok(_) => {}
                Err(error) => self.skip(&partition, &error.to_string()),
            }
        }
        put_in_order(&mut due, self.last_was_overdue);
        due
    }

    fn list_compacted(&mut self) {
        // Read first: partitions have the settings of an image before it is published.
        let index = self.shared.metadata.index();
        let changes = (index, self.shared.engine.stats().trims_to_reclaim);
        let is_current =
            |(at, of): (Instant, (u64, u64))| of == changes && at.elapsed() < LIST_INTERVAL;
        if !self.listed.is_some_and(is_current) {
            let online = self.shared.partitions.online().into_iter();
            let compacted = online.filter(|one| {
                one.config().cleanup_policy.compacts() || one.log().reclaimable().is_some()
            });
            self.compacted = compacted.map(|one| one.key()).collect();
            self.listed = Some((Instant::now(), changes));
        }
    }

    /// Compacts a log. Returns whether a pass was completed.
    fn compact(&mut self, partition: &Partition, dirt: &Dirt) -> bool {
        let shared = Arc::clone(&self.shared);
        // A copy is complete before the segments that it replaces are removed.
        let copy_bytes = dirt.bytes.min(partition.config().segment_bytes);
        // This copy is sure to free more than it takes, so it may use half of whatever space is left.
        let reclaims = partition.log().reclaimable().is_some();
        let has_room = shared.disk.has_room_to_compact(copy_bytes)
            || (reclaims && copy_bytes <= shared.disk.free_bytes() / 2);
        if !has_room {
            warn!(
                topic = %partition.topic(), partition = %partition.partition(),
                free = shared.disk.free_bytes(), needed = copy_bytes,
                "compaction waits for disk space: it needs this much besides half of storage.min.free.bytes"
            );
            let until = Instant::now() + SPACE_PAUSE;
            self.skipped.insert(partition.key(), until);
            return false;
        }
        let began = Instant::now();
        let is_stopped_within = |pause| self.is_stopped_within(pause);
        // The same records are compacted everywhere. If they caused a panic that ended the process, no broker would stay up.
        let report = contain(|| pass(&shared, partition, reclaims, is_stopped_within));
        let report = report.map_err(|Panicked| "the work panicked".to_owned());
        let report = report.and_then(|done| done.map_err(|error| error.to_string()));
        let report = match report {
            Ok(Some(report)) => report,
            Ok(None) => return false,
            // The topic was deleted, or the replica was moved away.
            Err(_) if partition.is_retired() => return false,
            Err(reason) => {
                self.skip(partition, &reason);
                return false;
            }
        };
        if reclaims {
            info!(
                topic = %partition.topic(), partition = %partition.partition(),
                written_bytes = report.written_bytes, "space before the log start freed"
            );
            return true;
        }
        self.last_was_overdue = dirt.is_overdue;
        partition.on_compacted();
        shared.metrics.compaction().completed(&report);
        info!(
            topic = %partition.topic(), partition = %partition.partition(),
            clean_end = %report.clean_end, removed = report.records_removed,
            without_key = report.records_without_key, unreadable_batches = report.unreadable_batches,
            read_bytes = report.read_bytes, written_bytes = report.written_bytes,
            took_ms = began.elapsed().as_millis() as u64, "log compacted"
        );
        true
    }

    /// Names a log that failed, and leaves it alone for a while.
    fn skip(&mut self, partition: &Partition, reason: &str) {
        self.shared.metrics.compaction().failed();
        let until = Instant::now() + FAILED_PAUSE;
        self.skipped.insert(partition.key(), until);
        warn!(
            topic = %partition.topic(), partition = %partition.partition(), reason,
            "a log cannot be compacted; trying again in 10 minutes"
        );
    }
}

/// Puts logs into the order in which to compact them: the most urgent first. But after a pass over an overdue log comes the
/// dirtiest of the others. If it had to wait for all overdue logs, it would wait for ever where these keep growing.
fn put_in_order<T>(due: &mut [(Dirt, T)], last_was_overdue: bool) {
    due.sort_by_key(|(dirt, _)| Reverse(dirt.urgency()));
    let other = due.iter().position(|(dirt, _)| !dirt.is_overdue);
    if let Some(other) = other.filter(|_| last_was_overdue) {
        due[..=other].rotate_right(1);
    }
}

/// The processor time that this thread has used. On a busy machine, a thread of low priority waits for much longer than it
/// works; that must not keep it from looking again.
fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// How dirty a log is; `None` if no pass applies to it. Finishes the active segment if its records have waited too long.
fn measure(partition: &Partition, now: ExpiryTime) -> Result<Option<Dirt>, StorageError> {
    let dirt = partition.dirt(now);
    if dirt.is_some() {
        partition.log().roll_for_compaction(now.stamp())?;
    }
    Ok(partition.log().reclaimable().or(dirt))
}

/// Makes a pass over a log. `None` if there was nothing to do, or if the pass ended early: then the log has what was
/// compacted until then.
fn pass(
    shared: &Shared,
    partition: &Partition,
    reclaims: bool,
    is_stopped_within: impl Fn(Duration) -> bool,
) -> Result<Option<CompactionReport>, StorageError> {
    let config = &shared.config.compaction;
    let rate = config.rate.max(1);
    let step_bytes = (rate / STEPS_A_SECOND).clamp(1, STEP_BYTES_MAX);
    let memory_bytes = shared.limits.machine.compaction_bytes(config.memory_bytes);
    let begun = if reclaims {
        partition.log().begin_reclaim(shared.clock.stamp())?
    } else {
        partition.begin_compaction(shared.clock.expiry(), memory_bytes)?
    };
    let Some(mut compaction) = begun else {
        return Ok(None);
    };
    let mut before = CompactionReport::default();
    loop {
        let began = Instant::now();
        let step = compaction.step(step_bytes, shared.clock.stamp())?;
        let (CompactionStep::Working(report) | CompactionStep::Done(report)) = step else {
            return Ok(None);
        };
        let read = report.read_bytes - before.read_bytes;
        let written = report.written_bytes - before.written_bytes;
        shared.metrics.compaction().worked(read, written);
        if let CompactionStep::Done(report) = step {
            return Ok(Some(report));
        }
        before = report;
        let due = Duration::from_micros((read + written) * 1_000_000 / rate);
        let is_pointless = !reclaims
            && (!partition.config().cleanup_policy.compacts()
                || shared.disk.writers() == Writers::Nobody);
        if is_stopped_within(due.saturating_sub(began.elapsed())) || is_pointless {
            return Ok(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compactor_alternates_between_overdue_logs_and_the_dirtiest_log() {
        let of = |dirty_bytes, is_overdue| Dirt {
            dirty_bytes,
            bytes: 100,
            is_due: true,
            is_overdue,
        };
        let order = |last_was_overdue| {
            let mut due = [
                (of(60, false), "dirty"),
                (of(1, true), "overdue"),
                (of(90, false), "dirtiest"),
                (of(2, true), "overdue and dirtier"),
            ];
            put_in_order(&mut due, last_was_overdue);
            due.map(|(_, name)| name)
        };
        let urgent = ["overdue and dirtier", "overdue", "dirtiest", "dirty"];
        assert_eq!(order(false), urgent);
        let fair = ["dirtiest", "overdue and dirtier", "overdue", "dirty"];
        assert_eq!(order(true), fair);
        put_in_order::<()>(&mut [], true);
    }
}
