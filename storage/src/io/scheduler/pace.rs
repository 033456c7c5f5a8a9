//! Decides how many bytes the work that is not urgent may have in flight, and whether commits overlap. It is pure.
//!
//! A commit waits for the bytes that are in flight before it, and so does each transfer of the other work. So the window is kept
//! at the size with which those transfers take the *goal*: about twice the latency of an undisturbed commit. That fills a disk of any
//! speed without knowing its speed. Without commits, the goal is only low enough for the first one that comes.

use std::time::{Duration, Instant};

/// The largest request that cloud volumes count as one operation. The window is a multiple of it, and never smaller.
pub(crate) const PIECE_BYTES: u64 = 256 << 10;
const WINDOW_BYTES_MAX: u64 = 32 << 20;

/// The window changes once in this time, or sooner after a transfer that took far too long.
const PERIOD: Duration = Duration::from_millis(50);

/// The goal exceeds the latency of a commit by at least this. A quick disk could not even transfer one piece otherwise.
const DELAY_MIN: Duration = Duration::from_micros(1500);
/// The goal of an idle disk. It is far below the time after which the probe of the disk counts as slow.
const IDLE_GOAL: Duration = Duration::from_millis(20);
/// A disk is idle after this time without a commit.
const IDLE_AFTER: Duration = Duration::from_secs(2);

/// Beside commits, the window grows by this part in a period. A volume lets a burst through before it holds to its rate, and a
/// window that had grown with the burst would then be a long queue.
const GROWTH_PART: u64 = 8;
/// The window is at most this many times the bytes that were in flight on average. A larger one has not been tried.
const UNUSED_FACTOR: u128 = 4;
/// An idle disk keeps this much all the same, so that syncs which come in bursts share the commits of the file system.
const IDLE_WINDOW_BYTES: u64 = 4 * PIECE_BYTES;
/// Urgent work that fills the disk leaves the rest at least this part of its own bytes in flight, and so a fifth of the disk.
const URGENT_PART: u64 = 4;

/// A sync writes its data, then the record of the file system's journal, and then that record's commit.
const SYNC_OPERATIONS: u128 = 3;

/// The least latency is that of the last one or two of these spans. Each begins with one period of the smallest window and without
/// overlap. Otherwise our own queue would pass for the latency of the disk, and would grow with it.
const SPAN: Duration = Duration::from_secs(10);

/// Below this latency, another thread costs more than a second commit in flight saves.
pub(super) const DISTANT: Duration = Duration::from_micros(400);
/// The mean latency of the journal follows about this many commits.
const AVERAGED_COMMITS: u32 = 16;

/// Rounds down to whole pieces, but to at least one.
pub(super) fn whole_pieces(bytes: u64) -> u64 {
    (bytes / PIECE_BYTES).max(1) * PIECE_BYTES
}

/// See the module.
#[derive(Debug, Clone)]
pub(super) struct Pace {
    window_bytes: u64,
    period: Period,
    last_commit: Option<Instant>,
    span_began: Instant,
    /// The quickest commits of this span and of the one before.
    least: [Least; 2],
    /// Of the commits that are one write.
    mean_latency: Duration,
}

/// The quickest commits of one span.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Least {
    one_write: Option<Duration>,
    /// A poorer measure: the sync of a log may be several writes in a row, or find nothing left to write.
    sync: Option<Duration>,
}

/// The permits that were released in one period.
#[derive(Debug, Clone)]
struct Period {
    began: Instant,
    /// The sum of the bytes of each permit times the time for which it was held, in µs.
    byte_micros: u128,
    transfers: Durations,
    syncs: Durations,
}

/// The sums of some durations, in µs, and of their squares.
#[derive(Debug, Clone, Copy, Default)]
struct Durations {
    micros: u128,
    square_micros: u128,
}

impl Durations {
    const fn add(&mut self, took: Duration) {
        self.micros += took.as_micros();
        self.square_micros += took.as_micros().pow(2);
    }

    /// Each counts by its length, so reads from the page cache hardly count.
    const fn mean_micros(self) -> Option<u128> {
        self.square_micros.checked_div(self.micros)
    }
}

impl Period {
    fn new(began: Instant) -> Self {
        Self {
            began,
            byte_micros: 0,
            transfers: Durations::default(),
            syncs: Durations::default(),
        }
    }

    /// The mean time of one operation, in µs.
    fn latency_micros(&self) -> Option<u128> {
        let of_syncs = || Some(self.syncs.mean_micros()? / SYNC_OPERATIONS);
        self.transfers.mean_micros().or_else(of_syncs)
    }
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            window_bytes: PIECE_BYTES,
            period: Period::new(now),
            last_commit: None,
            span_began: now,
            least: [Least::default(); 2],
            mean_latency: Duration::ZERO,
        }
    }

    /// The window while urgent work has so many bytes in flight.
    pub(super) fn window(&mut self, urgent_bytes: u64, now: Instant) -> u64 {
        if now >= self.period.began + PERIOD {
            self.end_period(now);
        }
        let own = if self.is_measuring(now) {
            PIECE_BYTES
        } else {
            self.window_bytes
        };
        whole_pieces(own.max(urgent_bytes / URGENT_PART))
    }

    /// A permit for work that is not urgent was released: for a transfer, or else for a sync.
    pub(super) fn on_turn(&mut self, bytes: u64, took: Duration, is_transfer: bool, now: Instant) {
        self.period.byte_micros += u128::from(bytes) * took.as_micros();
        if !is_transfer {
            return self.period.syncs.add(took);
        }
        self.period.transfers.add(took);
        if took > 2 * self.goal(now) && self.window_bytes > PIECE_BYTES {
            self.end_period(now);
        }
    }

    /// A commit has ended.
    pub(super) fn on_commit(&mut self, took: Duration, is_one_write: bool, now: Instant) {
        let is_undisturbed = self.window(0, now) == PIECE_BYTES;
        if self.is_idle(now) || now >= self.span_began + SPAN {
            self.span_began = now;
            if self.least[0] != Least::default() {
                self.least = [Least::default(), self.least[0]];
            }
        }
        self.last_commit = Some(now);
        if is_undisturbed || Some(took) < self.least_latency() {
            let least = if is_one_write {
                &mut self.least[0].one_write
            } else {
                &mut self.least[0].sync
            };
            *least = Some(least.map_or(took, |least| least.min(took)));
        }
        if is_one_write {
            // One stall must not end the overlap for long.
            let took = took.min(4 * self.least_latency().unwrap_or(took));
            self.mean_latency =
                (self.mean_latency * (AVERAGED_COMMITS - 1) + took) / AVERAGED_COMMITS;
        }
    }

    /// The time of the quickest recent commit.
    pub(super) fn least_latency(&self) -> Option<Duration> {
        let spans = || self.least.iter();
        let one_write = spans().filter_map(|span| span.one_write).min();
        one_write.or_else(|| spans().filter_map(|span| span.sync).min())
    }

    /// Whether a commit may begin while another is in flight. Without overlap, a request waits for one and a half commits on
    /// average. So it ends when a queue makes commits about that much slower, as at a volume's limit of operations.
    pub(super) fn overlaps_commits(&self, now: Instant) -> bool {
        self.least_latency().is_some_and(|least| {
            least >= DISTANT && self.mean_latency <= least * 3 / 2 && !self.is_measuring(now)
        })
    }

    fn is_measuring(&self, now: Instant) -> bool {
        now < self.span_began + PERIOD
    }

    fn is_idle(&self, now: Instant) -> bool {
        self.last_commit.is_none_or(|at| now >= at + IDLE_AFTER)
    }

    /// The time that a transfer may take.
    fn goal(&self, now: Instant) -> Duration {
        let least = self.least_latency().unwrap_or_default();
        let beside_commits = least + least.max(DELAY_MIN);
        if self.is_idle(now) {
            beside_commits.max(IDLE_GOAL)
        } else {
            beside_commits
        }
    }

    fn end_period(&mut self, now: Instant) {
        let period = std::mem::replace(&mut self.period, Period::new(now));
        let length = now.saturating_duration_since(period.began).as_micros();
        let window = u128::from(self.window_bytes);
        let tried = UNUSED_FACTOR * period.byte_micros / length.max(1);
        let (grown, tried) = if self.is_idle(now) {
            (2 * window, tried.max(IDLE_WINDOW_BYTES.into()))
        } else {
            (window + window / u128::from(GROWTH_PART), tried)
        };
        let goal = self.goal(now).as_micros();
        let least = self.least_latency().unwrap_or_default().as_micros();
        let fitting = match period.latency_micros() {
            None => window,
            // There is hardly a queue, so the time says little about a larger window.
            Some(latency) if latency <= least.midpoint(goal) => grown,
            Some(latency) => u128::from(whole_pieces(self.window_bytes)) * goal / latency,
        };
        let next = u64::try_from(grown.min(tried).min(fitting)).unwrap_or(u64::MAX);
        self.window_bytes = next.clamp(PIECE_BYTES, WINDOW_BYTES_MAX);
    }
}
