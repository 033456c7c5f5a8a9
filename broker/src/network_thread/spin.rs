//! Keeps a network thread awake for a moment after it has served a connection (`network.spin`).
//!
//! Waking a sleeping core takes longer than handling a small request, and the sender pays for the wake-up. But spinning
//! wastes a core if the next request comes late, and harms if another thread needs the core. So the thread learns from
//! each spin whether it paid, and after a failure it sleeps at once for a growing number of times.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// How long the thread waits awake for more work. Longer spins gained nothing.
const WINDOW: Duration = Duration::from_micros(50);

/// If offering the core to other threads takes this long, one of them has taken it.
const CORE_TAKEN: Duration = Duration::from_micros(5);

/// A spin that fails costs about as much as this many successful ones gain.
const HITS_PER_MISS: u32 = 4;

/// At least one in 2^n chances to spin is taken, which is how the thread notices that the load has changed.
const BACKOFF_MAX: u32 = 10;

pub(crate) fn knob(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|v| v.parse().ok())
        .unwrap_or(default)
}

/// The work of one thread's connections.
#[derive(Debug, Default)]
pub(super) struct Activity {
    turns: AtomicU64,
    began: Notify,
}

impl Activity {
    /// A connection has a turn.
    pub(super) fn note(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
        self.began.notify_waiters();
    }

    /// Spins after the turns of connections, until cancelled.
    pub(super) async fn spin(self: Arc<Self>) {
        let mut backoff = Backoff::default();
        let window = Duration::from_micros(knob("X_WINDOW", WINDOW.as_micros() as u64));
        let polite = knob("X_POLITE", 1);
        let hits = knob("X_HITS", HITS_PER_MISS.into()) as u32;
        loop {
            self.began.notified().await;
            if backoff.skips() {
                continue;
            }
            while self.finds_work(window, polite).await {
                backoff.on_hit();
            }
            backoff.on_miss(hits);
        }
    }

    /// Whether a connection gets a turn within the window, while no other thread wants the core.
    async fn finds_work(&self, window: Duration, polite: u64) -> bool {
        let seen = self.turns.load(Ordering::Relaxed);
        let began = Instant::now();
        loop {
            // The runtime polls its sockets without sleeping, and runs the tasks that are ready.
            tokio::task::yield_now().await;
            if self.turns.load(Ordering::Relaxed) != seen {
                return true;
            }
            let offered = Instant::now();
            if polite > 0 {
                std::thread::yield_now();
            }
            if (polite == 1 && offered.elapsed() >= CORE_TAKEN) || offered - began >= window {
                return false;
            }
        }
    }
}

/// Decides which chances to spin are taken.
#[derive(Debug, Default)]
struct Backoff {
    /// Successes since the last failure.
    hits: u32,
    /// After a failure, 2^n - 1 chances are skipped.
    exponent: u32,
    to_skip: u32,
}

impl Backoff {
    fn skips(&mut self) -> bool {
        let skips = self.to_skip > 0;
        self.to_skip -= u32::from(skips);
        skips
    }

    fn on_hit(&mut self) {
        self.hits = self.hits.saturating_add(1);
    }

    fn on_miss(&mut self, hits: u32) {
        let paid_for = std::mem::take(&mut self.hits) / hits;
        self.exponent = (self.exponent + 1)
            .saturating_sub(paid_for)
            .min(BACKOFF_MAX);
        self.to_skip = (1 << self.exponent) - 1;
    }
}
