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
        loop {
            self.began.notified().await;
            if backoff.skips() {
                continue;
            }
            while self.finds_work().await {
                backoff.on_hit();
            }
            backoff.on_miss();
        }
    }

    /// Whether a connection gets a turn within the window, while no other thread wants the core.
    async fn finds_work(&self) -> bool {
        let seen = self.turns.load(Ordering::Relaxed);
        let began = Instant::now();
        loop {
            // The runtime polls its sockets without sleeping, and runs the tasks that are ready.
            tokio::task::yield_now().await;
            if self.turns.load(Ordering::Relaxed) != seen {
                return true;
            }
            let offered = Instant::now();
            std::thread::yield_now();
            if offered.elapsed() >= CORE_TAKEN || offered - began >= WINDOW {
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

    fn on_miss(&mut self) {
        let paid_for = std::mem::take(&mut self.hits) / HITS_PER_MISS;
        self.exponent = (self.exponent + 1)
            .saturating_sub(paid_for)
            .min(BACKOFF_MAX);
        self.to_skip = (1 << self.exponent) - 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of the chances are taken if each spin finds work so many times.
    fn spins(backoff: &mut Backoff, chances: u32, hits: u32) -> u32 {
        let mut taken = 0;
        for _ in 0..chances {
            if !backoff.skips() {
                taken += 1;
                (0..hits).for_each(|_| backoff.on_hit());
                backoff.on_miss();
            }
        }
        taken
    }

    #[test]
    fn a_thread_stops_spinning_where_it_does_not_pay_and_begins_again_where_it_does() {
        let mut backoff = Backoff::default();
        let period = 1 << BACKOFF_MAX;
        assert_eq!(spins(&mut backoff, 100, HITS_PER_MISS), 100);
        assert!(spins(&mut backoff, 10 * period, HITS_PER_MISS - 1) <= 10 + BACKOFF_MAX);
        assert!(spins(&mut backoff, period, 100) >= 1);
        assert_eq!(spins(&mut backoff, 100, 100), 100);
    }

    #[tokio::test]
    async fn a_spin_finds_a_turn_and_ends_without_one() {
        let activity = Arc::<Activity>::default();
        assert!(!activity.finds_work().await);
        let (found, ()) = tokio::join!(biased; activity.finds_work(), async { activity.note() });
        assert!(found);
    }
}
