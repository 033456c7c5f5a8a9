//! Compacts the logs of compacted topics, the dirtiest first. Also frees the space before the start of any log
//! that was trimmed within a large segment.
//!
//! [`highwater_storage::Compaction`] has the steps of a pass; this module adds the choice of the log, the time, threads
//! of low priority, a rate limit, and the space that a pass needs. Nobody waits for compaction. So whatever is in its way,
//! a thread skips it and goes on. The threads take turns at choosing a log, and share their limits (`passes`).
//!
//! A log is *due* when the share of it that no pass has compacted reaches `min.cleanable.dirty.ratio`, and *overdue* when a
//! record in that share has waited for `max.compaction.lag.ms`. Overdue logs go first. A log without new records is due only when
//! its tombstones have expired.
//!
//! A pass needs free space for a copy of one segment. It may use half of `storage.min.free.bytes`, which producers must leave
//! free, because a disk that is full of replaced records would otherwise stay full.
//!
//! Compaction pauses while the broker has no lease, because the topic may no longer be a compacted one. While deletion by the
//! cluster's time is suspended, it removes no tombstones and no markers.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use highwater_config::machine_scale;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Timestamp;
use highwater_replica::key::Key;
use highwater_replica::panics::{Panicked, contain};
use highwater_replica::partition::Partition;
use highwater_storage::compaction;
use highwater_storage::compaction::reclaim;
use highwater_storage::{CompactionReport, CompactionStep, Dirt, StorageError};
use parking_lot::Mutex;
use tracing::{error, info, warn};

use self::passes::{Needs, Passes, Permit};
use crate::resources::clock::Clock;
use crate::resources::disk_space::Writers;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;
use crate::telemetry::metrics::Metrics;

mod passes;

/// Minimum pause between two looks for logs to compact.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause is at least this many times as long as the processor time of the look, which is long if there are very many
/// logs.
const LOOK_INTERVAL_FACTOR: u32 = 100;
/// The order that a look has found holds for this many times its processor time. A look after every pass would make each pass
/// cost as much as there are logs.
const ORDER_FACTOR: u32 = 20;
/// How often the compacted logs are listed while the metadata stays the same. A log that had to wait for disk space appears
/// without a change of the metadata.
const LIST_INTERVAL: Duration = Duration::from_secs(10);
/// The longest [`Rest`]. A log whose first segment could not be read has no deadline, and may have space to free.
const REST_MAX: Duration = Duration::from_secs(60);
/// Time for which a log is skipped after its compaction failed.
const FAILED_PAUSE: Duration = Duration::from_secs(600);
/// Time for which a log is skipped after the disk lacked the space for its compaction.
const SPACE_PAUSE: Duration = Duration::from_secs(60);
/// Maximum size of a step, which limits how long the disk is busy, and how long a shutdown waits.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// Steps per second, unless they would exceed [`STEP_BYTES_MAX`].
const STEPS_A_SECOND: u64 = 8;
/// Added to the nice value of the threads.
const NICE: i32 = 10;

/// The running threads. They end when this is dropped.
#[derive(Debug)]
pub(crate) struct Compactor {
    passes: Arc<Passes>,
    threads: Vec<JoinHandle<()>>,
}

impl Compactor {
    /// Starts so many threads; with `None`, as many as suit the machine.
    pub(crate) fn start(shared: &Arc<Shared>, threads: Option<usize>) -> io::Result<Self> {
        let (config, machine) = (&shared.config.compaction, shared.resources.limits.machine);
        let memory_bytes = shared.resources.limits.memory.compaction_bytes;
        let mut compactor = Self {
            passes: Arc::new(Passes::new(memory_bytes, config.rate)),
            threads: Vec::new(),
        };
        let schedule = Arc::new(Mutex::new(Schedule::default()));
        let threads = threads.unwrap_or_else(|| machine.scale_within_memory(machine_scale()));
        for _ in 0..threads {
            let worker = Worker {
                shared: Arc::clone(shared),
                passes: Arc::clone(&compactor.passes),
                schedule: Arc::clone(&schedule),
            };
            let builder = std::thread::Builder::new().name("hw-compact".to_owned());
            compactor.threads.push(builder.spawn(move || worker.run())?);
        }
        Ok(compactor)
    }

    /// Ends the threads after their current steps. Blocks until then.
    pub(crate) fn stop(mut self) {
        self.passes.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                error!("a thread that compacts logs panicked");
            }
        }
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.passes.stop();
    }
}

/// Which logs are next.
#[derive(Default)]
struct Schedule {
    /// The partitions of compacted topics and those with space to free, so that a look does not touch all the others.
    compacted: Vec<Key>,
    /// When they were listed, and the index of the metadata and the count of trims then.
    listed: Option<(Instant, (u64, u64))>,
    /// The logs of the last look that no thread has taken.
    due: VecDeque<(Dirt, Arc<Partition>)>,
    /// The wait for the next look, once all of them are taken.
    pause: Duration,
    /// Until then they keep their order.
    ordered_until: Option<Instant>,
    rest: Option<Rest>,
}

/// A look has found nothing to do, and no other can while this lasts.
#[derive(Debug, Clone, Copy)]
struct Rest {
    /// The count of the logs' changes and the index of the metadata, from before the look.
    changes: (u64, u64),
    began: Instant,
    /// The cluster's time at the look.
    from: Timestamp,
    /// The earliest deadline of a log.
    until: Timestamp,
}

impl Rest {
    fn lasts(self, changes: (u64, u64), now: Timestamp, at: Instant) -> bool {
        // A clock that is set back makes deadlines earlier.
        changes == self.changes
            && (self.from..self.until).contains(&now)
            && at < self.began + REST_MAX
    }
}

impl Schedule {
    /// Notes a look that ends now, and has used so much processor time.
    fn on_look(&mut self, now: Instant, used: Duration) {
        self.pause = LOOK_INTERVAL.max(used * LOOK_INTERVAL_FACTOR);
        self.ordered_until = Some(now + used * ORDER_FACTOR);
    }

    /// Whether it is worth finding out which log is the dirtiest by now.
    fn is_order_old(&self, now: Instant) -> bool {
        self.ordered_until.is_none_or(|until| now >= until)
    }
}

/// A pass that may begin.
struct Job<'a> {
    partition: Arc<Partition>,
    dirt: Dirt,
    /// It only frees the space before the log start.
    reclaims: bool,
    permit: Permit<'a>,
}

struct Worker {
    shared: Arc<Shared>,
    passes: Arc<Passes>,
    /// Held also while a thread waits for its job. So only one idle thread looks for logs, and small logs cannot overtake one
    /// that waits for much memory.
    schedule: Arc<Mutex<Schedule>>,
}

impl Worker {
    fn run(&self) {
        // On Linux this affects only the calling thread. If it is refused, the thread keeps its priority.
        let _ = rustix::process::nice(NICE);
        while let Some(mut job) = self.next_job() {
            // The lease may have ended during the wait for the permit.
            if self.shared.cluster.lease.is_valid() && self.compact(&job) {
                job.permit.on_completed();
            }
        }
    }

    /// Waits for a log that is due; `None` if the thread must end.
    fn next_job(&self) -> Option<Job<'_>> {
        let mut schedule = self.schedule.lock();
        loop {
            let pause = match schedule.due.is_empty() {
                true => schedule.pause,
                false => Duration::ZERO,
            };
            // During a pass, another log may have become the dirtiest.
            let has_completed = self.passes.wait_for_completion(pause)?;
            if schedule.due.is_empty() || (has_completed && schedule.is_order_old(Instant::now())) {
                let began = processor_time();
                schedule.due = self.look(&mut schedule).into();
                let used = processor_time().saturating_sub(began);
                schedule.on_look(Instant::now(), used);
            }
            if let Some((dirt, partition)) = schedule.due.pop_front() {
                return self.admit(partition, dirt);
            }
        }
    }

    /// Waits until the other passes leave enough memory and disk space; `None` if the thread must end.
    fn admit(&self, partition: Arc<Partition>, dirt: Dirt) -> Option<Job<'_>> {
        let reclaims = reclaim::reclaimable(partition.log()).is_some();
        // A copy is complete before the segments that it replaces are removed.
        let disk_bytes = dirt.bytes.min(partition.config().segment_bytes);
        let needs = || Needs {
            memory_bytes: match reclaims {
                true => 0,
                false => compaction::memory_bytes(partition.log(), self.passes.memory_bytes),
            },
            disk_bytes,
        };
        let has_capacity = |bytes| self.shared.replicas.disk.has_space_to_compact(bytes);
        let permit = self.passes.admit(partition.key(), needs, has_capacity)?;
        Some(Job {
            partition,
            dirt,
            reclaims,
            permit,
        })
    }

    /// The logs that are due, in the order in which to compact them.
    fn look(&self, schedule: &mut Schedule) -> Vec<(Dirt, Arc<Partition>)> {
        let shared = &self.shared;
        let now = shared.clock.expiry();
        // Without a lease, this broker may not know that a topic is no longer compacted.
        let at = Instant::now();
        if !shared.cluster.lease.is_valid() {
            return Vec::new();
        }
        let changes = (
            shared.replicas.engine.changes().count(),
            shared.cluster.metadata.index(),
        );
        let lasts = |rest: Rest| rest.lasts(changes, now.stamp(), at);
        if schedule.rest.is_some_and(lasts) {
            return Vec::new();
        }
        self.passes.expire_pauses(at);
        let mut due = Vec::new();
        // An older list may lack a log.
        let mut may_rest = self.list_compacted(schedule);
        let mut until = Timestamp::from_millis(i64::MAX);
        for &key in &schedule.compacted {
            let found = shared.replicas.partitions.online_one(key);
            let Some(partition) = found.filter(|_| self.passes.is_available(key)) else {
                may_rest = false;
                continue;
            };
            match measure(&partition, now) {
                Ok(Some(dirt)) if dirt.is_due => due.push((dirt, partition)),
                Ok(_) if may_rest => {
                    let stable_end = partition.last_stable();
                    until = until.min(compaction::deadline(partition.log(), now, stable_end));
                }
                Ok(_) => {}
                Err(error) => {
                    may_rest = false;
                    self.skip(&partition, &error.to_string());
                }
            }
        }
        schedule.rest = (may_rest && due.is_empty()).then_some(Rest {
            changes,
            began: at,
            from: now.stamp(),
            until,
        });
        put_in_order(&mut due, self.passes.last_was_overdue());
        due
    }

    /// Returns whether the list is new.
    fn list_compacted(&self, schedule: &mut Schedule) -> bool {
        // Read first: partitions have the settings of an image before it is published.
        let index = self.shared.cluster.metadata.index();
        let changes = (index, self.shared.replicas.engine.stats().trims_to_reclaim);
        let is_current =
            |(at, of): (Instant, (u64, u64))| of == changes && at.elapsed() < LIST_INTERVAL;
        let is_old = !schedule.listed.is_some_and(is_current);
        if is_old {
            let online = self.shared.replicas.partitions.online().into_iter();
            let compacted = online.filter(|one| {
                one.config().cleanup_policy.compacts() || reclaim::reclaimable(one.log()).is_some()
            });
            schedule.compacted = compacted.map(|one| one.key()).collect();
            schedule.listed = Some((Instant::now(), changes));
        }
        is_old
    }

    /// Compacts a log. Returns whether a pass was completed.
    fn compact(&self, job: &Job<'_>) -> bool {
        let (shared, partition, reclaims) = (&self.shared, &job.partition, job.reclaims);
        let copy_bytes = job.permit.needs.disk_bytes;
        // A copy that reclaims is sure to free more than it takes, so it may use half of whatever space is left.
        let has_capacity = shared.replicas.disk.has_space_to_compact(copy_bytes)
            || (reclaims && copy_bytes <= shared.replicas.disk.free_bytes() / 2);
        if !has_capacity {
            warn!(
                topic = %partition.topic(), partition = %partition.partition(),
                free = shared.replicas.disk.free_bytes(), needed = copy_bytes,
                "compaction waits for disk space: it needs this much besides half of storage.min.free.bytes"
            );
            self.passes.skip(partition.key(), SPACE_PAUSE);
            return false;
        }
        let began = Instant::now();
        // The same records are compacted everywhere. If they caused a panic that ended the process, no broker would stay up.
        let report = contain(|| {
            pass(
                &shared.clock,
                &shared.metrics,
                &shared.replicas,
                &self.passes,
                job,
            )
        });
        let report = report.map_err(|Panicked| "the work panicked".to_owned());
        let report = report.and_then(|done| done.map_err(|error| error.to_string()));
        let mut report = match report {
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
        self.passes.on_compacted(job.dirt.is_overdue);
        partition.on_compacted();
        report.map_used_percent = job.permit.percent_of_all_memory(report.map_used_percent);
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
    fn skip(&self, partition: &Partition, reason: &str) {
        self.shared.metrics.compaction().failed();
        self.passes.skip(partition.key(), FAILED_PAUSE);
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
        compaction::roll_if_due(partition.log(), now.stamp())?;
    }
    Ok(reclaim::reclaimable(partition.log()).or(dirt))
}

/// Makes a pass over a log. `None` if there was nothing to do, or if the pass ended early: then the log has what was
/// compacted until then.
fn pass(
    clock: &Clock,
    metrics: &Metrics,
    replicas: &Replicas,
    passes: &Passes,
    job: &Job<'_>,
) -> Result<Option<CompactionReport>, StorageError> {
    let (partition, reclaims) = (&job.partition, job.reclaims);
    let step_bytes = (passes.rate / STEPS_A_SECOND).clamp(1, STEP_BYTES_MAX);
    let memory_bytes = job.permit.needs.memory_bytes;
    let begun = if reclaims {
        reclaim::begin(partition.log(), clock.stamp())?
    } else {
        partition.begin_compaction(clock.expiry(), memory_bytes)?
    };
    let Some(mut compaction) = begun else {
        return Ok(None);
    };
    let mut before = CompactionReport::default();
    loop {
        let began = Instant::now();
        let step = compaction.step(step_bytes, clock.stamp())?;
        let (CompactionStep::Working(report) | CompactionStep::Done(report)) = step else {
            return Ok(None);
        };
        let read = report.read_bytes - before.read_bytes;
        let written = report.written_bytes - before.written_bytes;
        metrics.compaction().worked(read, written);
        if let CompactionStep::Done(report) = step {
            return Ok(Some(report));
        }
        before = report;
        let next_step = passes.charge(read + written, began);
        let is_pointless = !reclaims
            && (!partition.config().cleanup_policy.compacts()
                || replicas.disk.writers() == Writers::Nobody);
        if passes.is_stopped_before(next_step) || is_pointless {
            return Ok(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_for_looks_between_passes_does_not_grow_with_the_square_of_the_logs() {
        let (pass, look_per_log) = (Duration::from_millis(1), Duration::from_micros(2));
        for logs in [500, 5000, 20_000] {
            let (mut schedule, mut now) = (Schedule::default(), Instant::now());
            let (look, mut looks) = (look_per_log * logs, 0_u32);
            for _ in 0..logs {
                if schedule.is_order_old(now) {
                    now += look;
                    looks += 1;
                    schedule.on_look(now, look);
                }
                now += pass;
            }
            assert!(looks > 1 && look * looks <= pass * logs / 10, "{looks}");
        }
    }

    #[test]
    fn the_compactor_rests_until_a_change_a_deadline_or_a_step_back_of_the_clock() {
        let (began, ms) = (Instant::now(), Timestamp::from_millis);
        let rest = Rest {
            changes: (1, 1),
            began,
            from: ms(100),
            until: ms(200),
        };
        let lasts = [99, 100, 199, 200].map(|now| rest.lasts((1, 1), ms(now), began));
        assert_eq!(lasts, [false, true, true, false]);
        assert!(!rest.lasts((2, 1), ms(100), began));
        assert!(!rest.lasts((1, 2), ms(100), began));
        assert!(!rest.lasts((1, 1), ms(100), began + REST_MAX));
    }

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
