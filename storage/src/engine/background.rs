//! The background threads of the engine and their queues, and the state that all logs of an engine share.
//!
//! | thread | does | woken by |
//! |---|---|---|
//! | `hw-prepare` | disk space, present pages and the next segment ahead of need | an append that got near the end of them |
//! | `hw-flush-N` | syncs, shared by all who wait for the same log | `request_flush` |
//! | `hw-burst-N` | the same, while many logs wait or the disk is distant | `request_flush` |
//! | `hw-write-back` | syncs that nobody waits for | a log's timer, its unsynced bytes, or the journal |
//! | `hw-journal` | commits of the journal, shared by all logs | `request_durable` |
//! | `hw-overlap` | the same, while another commit is in flight on a distant disk | `request_durable` |
//! | `hw-round` | the direct syncs of many logs at once, while the disk is short of bytes | `request_durable` |
//! | `hw-round-watch` | passes the logs of a round that hangs to the flush threads | a timer, while rounds run |
//! | `hw-checkpoints` | writes the checkpoints that logs share | a sync that has moved a recovery point |
//! | `hw-read-ahead` | loads what a reader of cold records will want next | `bring_in` |
//! | `hw-maintain` | seals, repairs, deletions | a roll, a damaged index, a long trim, a deleted log |
//! | `hw-shrink` | frees disk space in steps | a large segment that was deleted |
//! | `hw-unmap` | unmaps sealed segments that are unused or exceed their memory | a timer, while any is mapped |
//!
//! A log is in each queue at most once, so the queues are bounded by the number of logs. There may be several
//! `hw-prepare` and `hw-maintain`, but each log always uses the same ones (`sharded_queue`).

use std::collections::VecDeque;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Condvar, Mutex};

use crate::data_dir::checkpoints::{self, Checkpoints};
use crate::data_dir::session;
use crate::engine::changes::Changes;
use crate::engine::options::{Background, EngineOptions};
use crate::engine::parallel;
use crate::engine::preallocation::Allowance;
use crate::engine::stats::Counters;
use crate::io::disk::Disk;
use crate::io::scheduler::Scheduler;
use crate::io::shrink::Deleted;
use crate::journal::{self, Journal};
use crate::log::Log;
use crate::log::cold_read::ReadAhead;
use crate::log::header_checks::HeaderChecks;
use crate::log::rounds::{self, Rounds};
use crate::log::trimmed;
use crate::producer::budget::ProducerBudget;
use crate::recovery::repair;
use crate::recovery::verify;
use crate::segment::tail::Sizes;
use crate::segment::tail_file::Descriptors;
use crate::segment::{Segment, folios};

mod flush_queue;
mod map_cache;
mod sharded_queue;
mod write_back_queue;

pub(crate) use flush_queue::{FlushQueue, FlushReason};
pub(crate) use write_back_queue::timer_grid;

use flush_queue::FlushThread;
use map_cache::MapCache;
use sharded_queue::ShardedQueue;
use write_back_queue::WriteBackQueue;

/// The number of additional flush threads that work in a burst. A file system commits concurrent syncs together: 16 threads
/// sync small appends to many files two to four times as fast as 2, on 2 cores.
const BURST_THREADS: usize = 14;

/// The scheduler decides how many of these use the disk at a time.
const WRITE_BACK_THREADS: usize = 8;

/// Called after the durable end of a log has advanced, and after a log has gone offline.
pub type DurableCallback = Box<dyn Fn(&Log) + Send + Sync>;

/// State that all logs of an engine share.
pub(crate) struct Shared {
    pub(crate) options: EngineOptions,
    pub(crate) counters: Counters,
    pub(crate) changes: Arc<Changes>,
    pub(crate) prepare: ShardedQueue<Arc<Log>>,
    pub(crate) maintain: ShardedQueue<Maintenance>,
    pub(crate) shrink: Queue<Deleted>,
    pub(crate) read_ahead: Queue<ReadAhead>,
    pub(crate) flush: FlushQueue,
    pub(crate) write_back: WriteBackQueue,
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) journal: Journal,
    pub(crate) rounds: Rounds,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) maps: MapCache,
    pub(crate) header_checks: HeaderChecks,
    pub(crate) checksum_checks: HeaderChecks,
    pub(crate) on_durable: OnceLock<DurableCallback>,
    /// A file operation failed and left the state of the disk unknown, and the failure was recorded.
    pub(crate) io_failed: AtomicBool,
    pub(crate) producers: Arc<ProducerBudget>,
    pub(crate) allowance: Arc<Allowance>,
    prepared_numbers: AtomicU64,
    /// The newest version of the formats that may be written.
    format: AtomicU16,
    open_files: Arc<()>,
    descriptors: Descriptors,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// A task of a maintenance thread.
#[derive(Debug)]
pub(crate) enum Maintenance {
    /// Seal the finished segments of a log.
    Seal(Arc<Log>),
    /// Verify what recovery did not read after a crash.
    Verify(Arc<Log>),
    /// Check the files that follow from the batches of a sealed segment, and write damaged ones again.
    Repair(Arc<Log>, Arc<Segment>),
    /// Remove the files of some segments that were trimmed.
    RemoveTrimmed(Arc<Log>),
    /// Remove directories that were renamed for deletion.
    RemoveDirs(Vec<PathBuf>),
    /// Remove the surplus damaged logs of the partition with this directory.
    ReviewSetAside(PathBuf),
}

impl Shared {
    pub(crate) fn new(options: EngineOptions) -> Arc<Self> {
        let maps = MapCache::new(options.mapped_segments_max, options.mapped_memory_max);
        let producers = Arc::new(ProducerBudget::new(options.producers_max));
        let journal = Journal::new(&options);
        let descriptors = Descriptors::new(options.descriptors_max);
        let segment_threads = options.segment_threads;
        let scheduler = Arc::new(Scheduler::new(options.background == Background::Threads));
        Arc::new(Self {
            options,
            counters: Counters::default(),
            changes: Arc::default(),
            prepare: ShardedQueue::new(segment_threads),
            maintain: ShardedQueue::new(segment_threads),
            shrink: Queue::default(),
            read_ahead: Queue::default(),
            flush: FlushQueue::default(),
            write_back: WriteBackQueue::new(),
            scheduler,
            journal,
            rounds: Rounds::default(),
            checkpoints: Checkpoints::default(),
            maps,
            header_checks: HeaderChecks::default(),
            checksum_checks: HeaderChecks::default(),
            on_durable: OnceLock::new(),
            io_failed: AtomicBool::new(false),
            producers,
            allowance: Allowance::unlimited(),
            prepared_numbers: AtomicU64::new(0),
            format: AtomicU16::new(0),
            open_files: Arc::new(()),
            descriptors,
        })
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.options.disk
    }

    pub(crate) fn format(&self) -> u16 {
        self.format.load(Ordering::Acquire)
    }

    /// The data directory permits formats up to this version, durably.
    pub(crate) fn set_format(&self, format: u16) {
        self.format.store(format, Ordering::Release);
    }

    /// Records for the next start that the disk has failed: once per engine, and as well as the disk allows. See `session`.
    pub(crate) fn note_failure(&self, data_dir: &Path, why: &dyn Display) {
        if !self.io_failed.swap(true, Ordering::AcqRel) {
            session::note(self.disk(), data_dir, why);
        }
    }

    pub(crate) fn has_threads(&self) -> bool {
        self.options.background == Background::Threads
    }

    /// The number of logs to process concurrently.
    pub(crate) fn log_threads(&self) -> usize {
        match self.options.recovery_threads {
            // A run that can be replayed has one thread.
            _ if !self.has_threads() => 1,
            0 => parallel::THREADS_MAX,
            threads => threads,
        }
    }

    pub(crate) fn sizes(&self) -> Sizes {
        Sizes {
            _open_file: Arc::clone(&self.open_files),
            descriptors: self.descriptors.clone(),
            allowance: Arc::clone(&self.allowance),
            reserve: 0,
            allocation_min: self.options.allocation_bytes_min.max(1),
            allocation_max: self.options.allocation_bytes_max,
            // With large folios, one fault serves many appends.
            prefault_ahead: if *folios::ARE_LARGE {
                0
            } else {
                self.options.prefault_ahead_bytes
            },
        }
    }

    /// Whether more segment files are open than there should be.
    pub(crate) fn has_many_open_files(&self) -> bool {
        Arc::strong_count(&self.open_files) > self.options.open_segments_max
    }

    pub(crate) fn next_prepared_number(&self) -> u64 {
        self.prepared_numbers.fetch_add(1, Ordering::Relaxed)
    }
}

/// A blocking queue.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    state: Mutex<(VecDeque<T>, bool)>,
    ready: Condvar,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            state: Mutex::new((VecDeque::new(), false)),
            ready: Condvar::new(),
        }
    }
}

impl<T> Queue<T> {
    pub(crate) fn push(&self, item: T) {
        let mut state = self.state.lock();
        // After the queue has stopped, no thread would take the item out again.
        if !state.1 {
            state.0.push_back(item);
            drop(state);
            self.ready.notify_one();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.state.lock().0.len()
    }

    /// Returns the next item without waiting.
    pub(crate) fn try_pop(&self) -> Option<T> {
        self.state.lock().0.pop_front()
    }

    /// Waits for the next item; `None` when the queue is stopped and empty.
    fn pop(&self) -> Option<T> {
        let mut state = self.state.lock();
        loop {
            if let Some(item) = state.0.pop_front() {
                return Some(item);
            }
            if state.1 {
                return None;
            }
            self.ready.wait(&mut state);
        }
    }

    /// Whether the queue has stopped: only mandatory tasks are still done.
    pub(crate) fn is_stopped(&self) -> bool {
        self.state.lock().1
    }

    fn stop(&self, discard: bool) {
        let mut state = self.state.lock();
        state.1 = true;
        if discard {
            state.0.clear();
        }
        self.ready.notify_all();
    }
}

/// The running threads; they end when this is stopped.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    handles: Vec<std::thread::JoinHandle<()>>,
}

impl Threads {
    pub(crate) fn start(shared: &Arc<Shared>) -> std::io::Result<Self> {
        let mut threads = Self::default();
        if !shared.has_threads() {
            return Ok(threads);
        }
        for shard in shared.prepare.shards() {
            threads.spawn("hw-prepare", shared, move |shared| {
                while let Some(log) = shared.prepare.pop(shard) {
                    log.prepare();
                }
            })?;
        }
        // At normal priority: appends do not wait for seals, so on busy cores they would starve these threads.
        for shard in shared.maintain.shards() {
            threads.spawn("hw-maintain", shared, move |shared| {
                while let Some(job) = shared.maintain.pop(shard) {
                    run_maintenance(shared, job);
                }
            })?;
        }
        threads.spawn("hw-shrink", shared, |shared| {
            while let Some(deleted) = shared.shrink.pop() {
                deleted.free(shared);
            }
        })?;
        threads.spawn("hw-unmap", shared, |shared| {
            while shared.maps.wait_for_sweep() {
                shared.maps.sweep();
            }
        })?;
        threads.spawn("hw-read-ahead", shared, |shared| {
            while let Some(ahead) = shared.read_ahead.pop() {
                ahead.load(shared);
            }
        })?;
        threads.spawn("hw-journal", shared, |shared| {
            while shared.journal.requests.wait() {
                journal::commit(shared);
            }
        })?;
        for _ in 1..journal::COMMIT_SLOTS {
            threads.spawn("hw-overlap", shared, |shared| {
                while shared.journal.requests.wait_to_overlap() {
                    journal::commit(shared);
                }
            })?;
        }
        threads.spawn("hw-round", shared, |shared| {
            while shared.rounds.wait() {
                rounds::run(shared);
            }
        })?;
        threads.spawn("hw-round-watch", shared, rounds::watch)?;
        threads.spawn("hw-checkpoints", shared, |shared| {
            while shared.checkpoints.wait() {
                checkpoints::write(shared);
            }
        })?;
        for _ in 0..WRITE_BACK_THREADS {
            threads.spawn("hw-write-back", shared, |shared| {
                while let Some((log, reason)) = shared.write_back.pop() {
                    log.run_flush(reason);
                }
            })?;
        }
        let mut spawn_flush = |name: String, thread_kind: FlushThread| {
            threads.spawn(&name, shared, move |shared| {
                while let Some(log) = shared.flush.pop(thread_kind) {
                    log.run_flush(FlushReason::Requested);
                }
            })
        };
        spawn_flush("hw-flush-0".to_owned(), FlushThread::Newest)?;
        for n in 1..shared.options.flush_threads {
            spawn_flush(format!("hw-flush-{n}"), FlushThread::Oldest)?;
        }
        for n in 0..BURST_THREADS {
            spawn_flush(format!("hw-burst-{n}"), FlushThread::Burst)?;
        }
        Ok(threads)
    }

    fn spawn(
        &mut self,
        name: &str,
        shared: &Arc<Shared>,
        run: impl FnOnce(&Shared) + Send + 'static,
    ) -> std::io::Result<()> {
        let shared = Arc::clone(shared);
        let thread = std::thread::Builder::new().name(name.to_owned());
        self.handles.push(thread.spawn(move || run(&shared))?);
        Ok(())
    }

    /// Stops the threads and waits for them. Queued tasks are finished first, or dropped.
    pub(crate) fn stop(&mut self, shared: &Shared, discard: bool) {
        shared.scheduler.stop();
        shared.journal.requests.stop(discard);
        shared.rounds.stop(discard);
        shared.checkpoints.stop();
        shared.write_back.stop();
        shared.read_ahead.stop(true);
        shared.flush.stop(discard);
        shared.prepare.stop(true);
        shared.shrink.stop(true);
        shared.maps.stop();
        shared.maintain.stop(discard);
        for handle in self.handles.drain(..) {
            if handle.join().is_err() {
                tracing::error!("a storage thread panicked");
            }
        }
    }
}

/// Runs one maintenance task.
pub(crate) fn run_maintenance(shared: &Shared, job: Maintenance) {
    match job {
        Maintenance::Seal(log) => log.seal_finished(),
        Maintenance::Verify(log) => {
            // An orderly close does not wait for it.
            if !shared.maintain.is_stopped() {
                verify::last_segment(&log);
            }
        }
        Maintenance::Repair(log, segment) => {
            if !shared.maintain.is_stopped() {
                repair::run(&log, &segment);
            }
        }
        Maintenance::RemoveTrimmed(log) => trimmed::continue_removal(&log),
        Maintenance::RemoveDirs(dirs) => crate::engine::deletion::remove_dirs(shared, &dirs),
        Maintenance::ReviewSetAside(path) => {
            if let Err(error) = crate::data_dir::set_aside::review(shared, &path) {
                tracing::warn!(path = %path.display(), %error, "cannot remove older damaged logs; the next start tries again");
            }
        }
    }
}
