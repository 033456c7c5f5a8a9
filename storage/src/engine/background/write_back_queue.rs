//! The logs that must be synced without anybody waiting for it: now, or when their timers are due.

use std::collections::{BinaryHeap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::FlushReason;
use crate::log::Log;

/// Requests go before timers. A timer that is this late takes turns with them, so that no load delays a checkpoint for ever.
const TIMER_DELAY_MAX: Duration = Duration::from_secs(1);

const GRID_MAX: Duration = Duration::from_millis(100);

/// Timers of this length fire up to so much earlier, at times that they share. The file system then records the syncs of many logs
/// in one commit of its own journal, which is larger than what a slow log has to write.
pub(crate) fn timer_grid(length: Duration) -> Duration {
    (length / 2).min(GRID_MAX)
}

#[derive(Debug)]
struct Timer {
    at: Instant,
    log: Weak<Log>,
    reason: FlushReason,
}

impl PartialEq for Timer {
    fn eq(&self, other: &Self) -> bool {
        self.at == other.at
    }
}
impl Eq for Timer {}
impl PartialOrd for Timer {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Timer {
    /// Reversed, because the heap returns the greatest entry and the earliest is needed.
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        other.at.cmp(&self.at)
    }
}

#[derive(Debug, Default)]
struct State {
    requests: VecDeque<Arc<Log>>,
    timers: BinaryHeap<Timer>,
    /// The last log that a thread took was that of a timer.
    took_timer: bool,
    is_stopped: bool,
}

impl State {
    fn take(&mut self, now: Instant) -> Option<(Arc<Log>, FlushReason)> {
        loop {
            let due = self.timers.peek().filter(|timer| timer.at <= now);
            let is_late = due.is_some_and(|timer| timer.at + TIMER_DELAY_MAX <= now);
            let has_turn = self.requests.is_empty() || (is_late && !self.took_timer);
            self.took_timer = due.is_some() && has_turn;
            if !self.took_timer {
                return Some((self.requests.pop_front()?, FlushReason::WriteBack));
            }
            let timer = self.timers.pop()?;
            if let Some(log) = timer.log.upgrade() {
                return Some((log, timer.reason));
            }
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct WriteBackQueue {
    state: Mutex<State>,
    ready: Condvar,
    /// The origin of the [grid](timer_grid).
    began: Instant,
}

impl WriteBackQueue {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            ready: Condvar::new(),
            began: Instant::now(),
        }
    }

    pub(crate) fn request(&self, log: Arc<Log>) {
        let mut state = self.state.lock();
        if !state.is_stopped {
            state.requests.push_back(log);
            drop(state);
            self.ready.notify_one();
        }
    }

    pub(crate) fn arm(&self, log: Weak<Log>, after: Duration, reason: FlushReason) {
        let at = self.on_grid(Instant::now(), after);
        let mut state = self.state.lock();
        let is_earliest = state.timers.peek().is_none_or(|timer| at < timer.at);
        state.timers.push(Timer { at, log, reason });
        drop(state);
        if is_earliest {
            self.ready.notify_one();
        }
    }

    fn on_grid(&self, now: Instant, after: Duration) -> Instant {
        let latest = now + after;
        let early = (latest - self.began).as_nanos() % timer_grid(after).as_nanos().max(1);
        now + after.saturating_sub(Duration::from_nanos(early as u64))
    }

    /// Takes a log that is requested or due, without waiting.
    pub(crate) fn try_pop(&self) -> Option<(Arc<Log>, FlushReason)> {
        self.state.lock().take(Instant::now())
    }

    /// Waits for the next log; `None` when the queue is stopped and empty.
    pub(super) fn pop(&self) -> Option<(Arc<Log>, FlushReason)> {
        let mut state = self.state.lock();
        loop {
            if let Some(due) = state.take(Instant::now()) {
                // This thread may have been the only one that watched the timers.
                if !state.timers.is_empty() {
                    self.ready.notify_one();
                }
                return Some(due);
            }
            if state.is_stopped {
                return None;
            }
            match state.timers.peek().map(|timer| timer.at) {
                None => self.ready.wait(&mut state),
                Some(at) => drop(self.ready.wait_until(&mut state, at)),
            }
        }
    }

    /// Drops what waits. An orderly close syncs all logs anyway.
    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        state.requests.clear();
        state.timers.clear();
        self.ready.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::sim_disk::SimDisk;
    use crate::testing::{self, create, partition};

    #[test]
    fn requested_write_backs_go_before_timers_until_those_are_late() {
        let engine = testing::start(&SimDisk::new());
        let (log, at) = (create(&engine, partition(0)), Instant::now());
        let mut state = State::default();
        state.requests.extend(vec![Arc::clone(&log); 4]);
        state.timers.extend([(); 3].map(|()| Timer {
            at,
            log: Arc::downgrade(&log),
            reason: FlushReason::Timer,
        }));
        let mut is_timer = |now| state.take(now).map(|(_, why)| why == FlushReason::Timer);
        assert_eq!([at; 2].map(&mut is_timer), [Some(false); 2]);
        let turns = [at + TIMER_DELAY_MAX; 5].map(&mut is_timer);
        assert_eq!(turns, [true, false, true, false, true].map(Some));
        assert_eq!(is_timer(at), None);
    }

    #[test]
    fn timers_of_similar_age_fire_together_and_never_late() {
        let (queue, ms) = (WriteBackQueue::new(), Duration::from_millis);
        let fires = |set_ms, after_ms| {
            let at = queue.on_grid(queue.began + ms(set_ms), ms(after_ms));
            (at - queue.began).as_millis()
        };
        assert_eq!([1, 49, 50].map(|set| fires(set, 100)), [100, 100, 150]);
        assert_eq!(fires(199, 60_000), 60_100);
        assert_eq!(fires(7, 0), 7);
    }
}
