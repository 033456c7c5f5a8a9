//! Keeps the thread of a single-threaded runtime awake for a moment after it has received a message.
//!
//! Waking a sleeping core takes longer than handling a small request, and the sender pays for the wake-up. But spinning
//! wastes a core if the next message comes late, and harms if another thread needs the core. So the thread learns from
//! each spin whether it paid, and after a failure it sleeps at once for a growing number of times.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// If offering the core to other threads takes this long, one of them has taken it.
const CORE_TAKEN: Duration = Duration::from_micros(5);

/// A spin that fails costs about as much as this many successful ones gain.
const HITS_PER_MISS: u32 = 4;

/// At least one in 2^n chances to spin is taken, which is how the thread notices that the load has changed.
const BACKOFF_MAX: u32 = 10;

/// The work of one thread's connections.
#[derive(Debug, Default)]
pub struct Activity {
    turns: AtomicU64,
    /// The first turn after which the thread spins again. Earlier ones do not even wake the task that spins.
    next_chance: AtomicU64,
    began: Notify,
}

impl Activity {
    /// A connection has a turn.
    pub fn note(&self) {
        let turn = self.turns.fetch_add(1, Ordering::Relaxed);
        if turn >= self.next_chance.load(Ordering::Relaxed) {
            self.began.notify_waiters();
        }
    }

    /// Spins for up to `window` after the turns of connections. Never returns.
    pub async fn spin(&self, window: Duration) -> ! {
        let mut backoff = Backoff::default();
        loop {
            self.began.notified().await;
            while self.finds_work(window).await {
                backoff.on_hit();
            }
            let next_chance = self.turns.load(Ordering::Relaxed) + u64::from(backoff.on_miss());
            self.next_chance.store(next_chance, Ordering::Relaxed);
        }
    }

    /// Whether a connection gets a turn within the window, while no other thread wants the core.
    async fn finds_work(&self, window: Duration) -> bool {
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
            if offered.elapsed() >= CORE_TAKEN || offered - began >= window {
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
}

impl Backoff {
    fn on_hit(&mut self) {
        self.hits = self.hits.saturating_add(1);
    }

    /// Returns the number of chances to skip.
    fn on_miss(&mut self) -> u32 {
        let paid_for = std::mem::take(&mut self.hits) / HITS_PER_MISS;
        self.exponent = BACKOFF_MAX.min((self.exponent + 1).saturating_sub(paid_for));
        (1 << self.exponent) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of the chances are taken if each spin finds work so many times.
    fn spins(backoff: &mut Backoff, chances: u32, hits: u32) -> u32 {
        let (mut taken, mut chance) = (0, 0);
        while chance < chances {
            taken += 1;
            (0..hits).for_each(|_| backoff.on_hit());
            chance += 1 + backoff.on_miss();
        }
        taken
    }

    #[test]
    fn busy_polling_backs_off_while_it_too_often_finds_no_message() {
        let mut backoff = Backoff::default();
        let period = 1 << BACKOFF_MAX;
        assert_eq!(spins(&mut backoff, 100, HITS_PER_MISS), 100);
        assert!(spins(&mut backoff, 10 * period, HITS_PER_MISS - 1) <= 10 + BACKOFF_MAX);
        assert!(spins(&mut backoff, period, 100) >= 1);
        assert_eq!(spins(&mut backoff, 100, 100), 100);
    }

    #[tokio::test]
    async fn busy_polling_returns_true_on_activity_and_false_on_timeout() {
        let activity = Activity::default();
        let window = Duration::from_micros(50);
        assert!(!activity.finds_work(window).await);
        let (found, ()) =
            tokio::join!(biased; activity.finds_work(window), async { activity.note() });
        assert!(found);
    }
}
