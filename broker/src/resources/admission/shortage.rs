//! The connections that wait for memory, and the duration of the shortage.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Clients are closed only after a shortage of this duration. A shorter one ends by itself, because producers
/// release their memory within milliseconds.
const LASTING: Duration = Duration::from_secs(2);

/// A client that was refused repeats its request after a moment. The shortage continues if nobody has waited for
/// less than this time.
const GAP_MAX: Duration = Duration::from_secs(1);

/// A shortage of one kind of memory.
#[derive(Debug, Default)]
pub(crate) struct Shortage {
    waiting: AtomicUsize,
    times: Mutex<Times>,
}

#[derive(Debug, Default)]
struct Times {
    began: Option<Instant>,
    /// When the last connection stopped waiting.
    ended: Option<Instant>,
}

/// Counts a connection as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct Waiter(Arc<Shortage>);

impl Shortage {
    /// Counts a connection as waiting for memory until the guard is dropped.
    pub(crate) fn wait(self: &Arc<Self>) -> Waiter {
        self.enter(Instant::now());
        Waiter(Arc::clone(self))
    }

    /// Connections that wait.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether a connection waits, and the shortage is not a short one.
    pub(crate) fn lasts(&self, now: Instant) -> bool {
        let began = self.times.lock().began;
        self.waiting() > 0 && began.is_some_and(|began| now.duration_since(began) >= LASTING)
    }

    fn enter(&self, now: Instant) {
        let mut times = self.times.lock();
        let is_first = self.waiting.fetch_add(1, Ordering::Relaxed) == 0;
        let is_long_ago = |ended| now.duration_since(ended) >= GAP_MAX;
        if is_first && times.ended.is_none_or(is_long_ago) {
            times.began = Some(now);
        }
    }

    fn leave(&self, now: Instant) {
        let mut times = self.times.lock();
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        times.ended = Some(now);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.leave(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_shortage_timer_resets_only_after_a_second_without_waiting_connections() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let shortage = Shortage::default();
        assert!(!shortage.lasts(at(10_000)));
        shortage.enter(at(0));
        assert!(!shortage.lasts(at(1900)));
        assert!(shortage.lasts(at(2000)));
        shortage.leave(at(2000));
        assert!(!shortage.lasts(at(2100)), "no connection waits");
        shortage.enter(at(2500));
        assert!(shortage.lasts(at(2500)), "a refused request is repeated");
        shortage.leave(at(2600));
        shortage.enter(at(3600));
        assert!(!shortage.lasts(at(5500)), "memory sufficed for a second");
    }
}
