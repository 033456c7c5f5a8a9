//! Orders the work of the disk, so that a commit does not wait behind anything else.
//!
//! A network volume serves its requests in the order of their arrival, and priorities of the kernel do not reach into it. So the
//! only way to put a commit first is to keep the queue short. *Urgent* work goes to the disk at once. All other work waits for an
//! [`IoPermit`], and the permits in flight together have at most a *window* of bytes.
//!
//! - `pace`: how large the window is, and whether commits overlap, from the latencies of the disk
//! - `shares`: who gets the next permit
//! - `route`: whether the journal or rounds make appends durable
//! - `paced_file`: a file whose reads and writes wait for permits
//!
//! The first three are pure. The holder of a permit must not wait for anything but the disk, because a thread may wait for its permit
//! while it holds the locks of a log.
//!
//! Commits are urgent, and so are the reads that an acknowledgement or the metadata waits for. The other kinds of work share the
//! bytes by weight. Write-back and catching up must keep pace with the producers, so each has four shares, and every other kind
//! has one. Rates that an operator has set apply in addition, as upper limits.
//!
//! No work starves. The window is at least one *piece* of 256 KiB, and at least a quarter of the urgent bytes in flight. If no
//! permit is released for a second, the next one is granted all the same.
//!
//! # Limits
//!
//! - The scheduler does not see other processes on the same disk. Their traffic lengthens its transfers, so its window shrinks.
//! - Checkpoints, indexes, seals and the file system's own journal need no permits, and neither do the headers that the first
//!   read of a cold segment needs.
//! - The kernel may write dirty pages back by itself, above all when `replicated` topics get more than the disk can write.
//! - A log without a file descriptor of its own is written back with a single permit.
//! - Nothing here paces the network or the processor.

mod pace;
mod paced_file;
mod route;
mod shares;
#[cfg(test)]
mod tests;
mod work;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

pub(crate) use pace::PIECE_BYTES;
pub use work::{DiskStats, Work, WorkStats};

use pace::Pace;
use route::Route;
use shares::Shares;

/// What a sync counts against the window. It is several small operations in a row, which a volume limits by their number.
const SYNC_BYTES: u64 = PIECE_BYTES / 2;

/// Commits with so many bytes in flight wait for the rate of the disk, and not for its latency.
const LARGE_BYTES: u64 = 2 * PIECE_BYTES;

/// If no permit is released for this long, the next one is granted all the same. So one file that hangs does not stop all others.
const STALL: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug)]
pub(crate) struct Scheduler {
    state: Mutex<State>,
    /// Copies of the decisions that the journal reads for each request.
    least_latency_us: AtomicU64,
    overlaps_commits: AtomicBool,
    uses_rounds: AtomicBool,
}

#[derive(Debug)]
struct State {
    /// `false`: nothing waits, and nothing is measured.
    is_pacing: bool,
    pace: Pace,
    route: Route,
    shares: Shares<Arc<Condvar>>,
    urgent_bytes: u64,
    paced_bytes: u64,
    last_permit_at: Instant,
    stats: DiskStats,
}

impl State {
    fn free_bytes(&mut self, now: Instant) -> u64 {
        let window = self.pace.window(self.urgent_bytes, now);
        window.saturating_sub(self.paced_bytes)
    }

    fn wake_next(&self) {
        if let Some(next) = self.shares.next() {
            next.notify_one();
        }
    }
}

/// What the time for which a permit is held says about the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measure {
    /// It is one write, for which an acknowledgement waits.
    JournalCommit,
    /// It is a round, whose syncs have permits of their own.
    Round,
    /// It is one read or write, or several at once.
    Transfer,
    /// It is several operations in a row.
    Sync,
    /// The disk was not needed after all.
    Nothing,
}

/// The permission to use the disk, until it is dropped.
#[derive(Debug)]
#[must_use = "the permit is released when this is dropped"]
pub(crate) struct IoPermit<'a> {
    scheduler: &'a Scheduler,
    work: Work,
    measure: Measure,
    /// The bytes to read or write.
    pub(crate) bytes: u64,
    /// Of a round: those of the bytes that arrived after it had begun.
    pub(crate) late_bytes: u64,
    /// What it counts against the window.
    charged_bytes: u64,
    began: Instant,
}

impl Scheduler {
    /// A run that can be replayed has no clock, so its scheduler does not pace.
    pub(crate) fn new(is_pacing: bool) -> Self {
        let now = Instant::now();
        Self {
            state: Mutex::new(State {
                is_pacing,
                pace: Pace::new(now),
                route: Route::new(now),
                shares: Shares::default(),
                urgent_bytes: 0,
                paced_bytes: 0,
                last_permit_at: now,
                stats: DiskStats::default(),
            }),
            least_latency_us: AtomicU64::new(0),
            overlaps_commits: AtomicBool::new(false),
            uses_rounds: AtomicBool::new(false),
        }
    }

    /// A permit for one block of the journal. It does not wait.
    pub(crate) fn commit(&self, bytes: u64) -> IoPermit<'_> {
        self.begin(Work::Commit, Measure::JournalCommit, bytes, &|| false)
    }

    /// A permit for a round. It does not wait, and its holder may wait for the locks of logs.
    pub(crate) fn round(&self, bytes: u64) -> IoPermit<'_> {
        self.begin(Work::Commit, Measure::Round, bytes, &|| false)
    }

    /// Waits for a permit to read or write the first of these bytes. [`IoPermit::bytes`] is all of them, or a multiple of
    /// [`PIECE_BYTES`].
    pub(crate) fn transfer(&self, work: Work, bytes: u64) -> IoPermit<'_> {
        self.begin(work, Measure::Transfer, bytes, &|| false)
    }

    /// Waits for a permit to sync a file that has so many bytes left to write, or to change its metadata.
    pub(crate) fn sync(&self, work: Work, bytes: u64) -> IoPermit<'_> {
        self.begin(work, Measure::Sync, bytes, &|| false)
    }

    /// Makes the writers of logs check whether somebody has begun to wait for them.
    pub(crate) fn hurry(&self) {
        let state = self.state.lock();
        for work in [Work::WriteBack, Work::CatchUp] {
            for waiter in state.shares.of(work) {
                waiter.notify_one();
            }
        }
    }

    /// Waits for a permit. Once `is_awaited` holds, that is the permit of a commit, for all bytes. See [`Self::hurry`].
    pub(crate) fn begin(
        &self,
        work: Work,
        measure: Measure,
        wanted: u64,
        is_awaited: &dyn Fn() -> bool,
    ) -> IoPermit<'_> {
        let requested_at = Instant::now();
        let mut state = self.state.lock();
        let mut permit = IoPermit {
            scheduler: self,
            work,
            measure,
            bytes: wanted,
            late_bytes: 0,
            charged_bytes: wanted,
            began: requested_at,
        };
        if work.is_urgent() {
            state.urgent_bytes += wanted;
            return permit;
        }
        let me = Arc::new(Condvar::new());
        state.shares.join(work, Arc::clone(&me));
        let is_me = |one: &Arc<Condvar>| Arc::ptr_eq(one, &me);
        while state.is_pacing {
            if is_awaited() {
                state.shares.leave(work, is_me, 0);
                state.wake_next();
                state.urgent_bytes += wanted;
                permit.work = Work::Commit;
                return permit;
            }
            let is_next = state.shares.next().is_some_and(is_me);
            let stalled_at = state.last_permit_at.max(requested_at) + STALL;
            if !is_next {
                me.wait(&mut state);
            } else if state.free_bytes(permit.began) == 0 && permit.began < stalled_at {
                me.wait_until(&mut state, stalled_at);
            } else {
                break;
            }
            permit.began = Instant::now();
        }
        if measure == Measure::Sync {
            permit.charged_bytes = SYNC_BYTES;
        } else if state.is_pacing {
            let share = state.free_bytes(permit.began) / state.shares.len() as u64;
            permit.bytes = wanted.min(pace::whole_pieces(share));
            permit.charged_bytes = permit.bytes.max(SYNC_BYTES);
        }
        state.shares.leave(work, is_me, permit.charged_bytes);
        state.paced_bytes += permit.charged_bytes;
        state.last_permit_at = permit.began;
        state.stats.of_mut(work).turn_wait += permit.began - requested_at;
        state.wake_next();
        permit
    }

    /// The time of the quickest recent commit; zero before the first.
    pub(crate) fn least_latency(&self) -> Duration {
        Duration::from_micros(self.least_latency_us.load(Ordering::Relaxed))
    }

    /// Whether commits take so long that it pays to have several in flight.
    pub(crate) fn is_distant(&self) -> bool {
        self.least_latency() >= pace::DISTANT
    }

    /// Whether the disk [is distant](Self::is_distant), and further syncs would not only queue behind large ones.
    pub(crate) fn overlaps_syncs(&self) -> bool {
        self.is_distant() && self.state.lock().urgent_bytes < LARGE_BYTES
    }

    /// Whether the disk [is distant](Self::is_distant), and has the capacity for another commit of the journal.
    pub(crate) fn overlaps_commits(&self) -> bool {
        self.overlaps_commits.load(Ordering::Relaxed)
    }

    /// Whether the load is heavy, and rounds suit it better than the journal.
    pub(crate) fn uses_rounds(&self) -> bool {
        self.uses_rounds.load(Ordering::Relaxed)
    }

    /// Chooses the route of a scheduler that does not pace.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn use_rounds(&self, uses_rounds: bool) {
        self.uses_rounds.store(uses_rounds, Ordering::Relaxed);
    }

    /// Ends all waits, for good.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_pacing = false;
        state.wake_next();
    }

    pub(crate) fn stats(&self) -> DiskStats {
        let mut state = self.state.lock();
        let urgent_bytes = state.urgent_bytes;
        state.stats.window_bytes = state.pace.window(urgent_bytes, Instant::now());
        state.stats.least_latency = state.pace.least_latency();
        state.stats.clone()
    }
}

impl IoPermit<'_> {
    /// Releases a permit whose work did not need the disk after all.
    pub(crate) fn give_back(mut self) {
        self.measure = Measure::Nothing;
    }

    fn report_to(&self, route: &mut Route, now: Instant) {
        match (self.measure, self.work) {
            (Measure::JournalCommit, _) => route.on_block(self.bytes, now - self.began, now),
            (Measure::Round, _) => {
                route.on_round(self.bytes, self.late_bytes, now - self.began, now);
            }
            (Measure::Transfer | Measure::Sync, Work::Commit | Work::WriteBack) => {
                route.on_segment_written(self.bytes);
            }
            _ => {}
        }
    }
}

impl Drop for IoPermit<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let took = now - self.began;
        let scheduler = self.scheduler;
        let mut state = scheduler.state.lock();
        if state.is_pacing {
            self.report_to(&mut state.route, now);
            let uses_rounds = state.route.uses_rounds();
            scheduler.uses_rounds.store(uses_rounds, Ordering::Relaxed);
        }
        if self.measure != Measure::Nothing {
            let stats = state.stats.of_mut(self.work);
            if self.measure != Measure::Round {
                stats.bytes += self.bytes;
            }
            stats.turns += 1;
            stats.disk_time += took;
        }
        if !self.work.is_urgent() {
            state.paced_bytes -= self.charged_bytes;
            state.last_permit_at = now;
            if self.measure != Measure::Nothing {
                let is_transfer = self.measure == Measure::Transfer;
                let pace = &mut state.pace;
                pace.on_turn(self.charged_bytes, took, is_transfer, now);
            }
            state.wake_next();
            return;
        }
        state.urgent_bytes -= self.charged_bytes;
        // A transfer alone is no commit.
        if self.work == Work::Commit && self.measure != Measure::Transfer && state.is_pacing {
            let is_one_write = self.measure == Measure::JournalCommit;
            state.pace.on_commit(took, is_one_write, now);
            let least = state.pace.least_latency().unwrap_or_default();
            state.route.on_least_latency(least);
            let least_us = u64::try_from(least.as_micros()).unwrap_or(u64::MAX);
            let overlaps = state.pace.overlaps_commits(now);
            scheduler
                .least_latency_us
                .store(least_us, Ordering::Relaxed);
            scheduler
                .overlaps_commits
                .store(overlaps, Ordering::Relaxed);
        }
    }
}
