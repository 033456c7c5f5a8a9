//! The logs that wait for a sync, and which of them a flush thread takes.

use std::collections::{BinaryHeap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::log::Log;

/// When more logs than this wait for a sync, there is a rush. One request over thousands of partitions causes one, such as
/// the markers of a large transaction.
const RUSH: usize = 16;

/// Requests go before timers. A timer that is this late takes turns with them, so that no load delays a checkpoint for ever.
const TIMER_DELAY_MAX: Duration = Duration::from_secs(1);

/// A disk that has not caught up with its syncs in this time is overloaded, and readers must get their share of it.
const BACKLOG_BRIEF: Duration = Duration::from_millis(500);
/// The longest time for which a request for cold data waits for syncs.
const READ_DELAY_MAX: Duration = Duration::from_millis(100);

/// Why a log must be synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlushReason {
    /// A caller waits for it.
    Requested,
    /// The log has been dirty for long enough.
    Timer,
    /// The caller needs the checkpoint as well. Never queued.
    Checkpoint,
}

#[derive(Debug)]
struct Timer {
    at: Instant,
    log: Weak<Log>,
    reason: FlushReason,
}

impl Timer {
    fn fire(self) -> Option<(Arc<Log>, FlushReason)> {
        Some((self.log.upgrade()?, self.reason))
    }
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

/// Which logs a flush thread takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushTurn {
    /// The one that has waited longest.
    Oldest,
    /// The same, but in a rush the one that has waited shortest. So a single record does not wait for the thousands of logs
    /// of another request. Other threads take the oldest, so each log gets its turn.
    Newest,
    /// The oldest one, only in a rush.
    Rush,
}

#[derive(Debug, Default)]
struct FlushState {
    requests: VecDeque<Arc<Log>>,
    /// When `requests` was last empty.
    backlog_since: Option<Instant>,
    timers: BinaryHeap<Timer>,
    /// The last log that a thread took had a late timer.
    took_late: bool,
    stopped: bool,
}

impl FlushState {
    fn is_rush(&self) -> bool {
        self.requests.len() > RUSH
    }

    /// The log of a late timer, at every second call.
    fn take_late(&mut self, now: Instant) -> Option<(Arc<Log>, FlushReason)> {
        let earliest = self.timers.peek();
        let is_late = earliest.is_some_and(|timer| timer.at + TIMER_DELAY_MAX <= now);
        self.took_late = is_late && !self.took_late;
        let timer = self.took_late.then(|| self.timers.pop())??;
        timer.fire()
    }

    fn take(&mut self, turn: FlushTurn) -> Option<Arc<Log>> {
        match turn {
            FlushTurn::Rush if !self.is_rush() => None,
            FlushTurn::Newest if self.is_rush() => self.requests.pop_back(),
            _ => self.requests.pop_front(),
        }
    }
}

/// Logs that must be synced now or later.
#[derive(Debug, Default)]
pub(crate) struct FlushQueue {
    state: Mutex<FlushState>,
    ready: Condvar,
    rush: Condvar,
}

impl FlushQueue {
    /// Whether a log waits for a flush thread.
    pub(crate) fn has_requests(&self) -> bool {
        !self.state.lock().requests.is_empty()
    }

    /// See [`Log::let_syncs_pass`].
    pub(crate) fn delays_read(&self, waited: Duration, now: Instant) -> bool {
        let state = self.state.lock();
        let is_brief = |since| now - since < BACKLOG_BRIEF;
        !state.requests.is_empty()
            && state.backlog_since.is_some_and(is_brief)
            && waited < READ_DELAY_MAX
    }

    pub(crate) fn request(&self, log: Arc<Log>) {
        let mut state = self.state.lock();
        if !state.stopped {
            if state.requests.is_empty() {
                state.backlog_since = Some(Instant::now());
            }
            state.requests.push_back(log);
            let is_rush = state.is_rush();
            drop(state);
            self.ready.notify_one();
            if is_rush {
                self.rush.notify_one();
            }
        }
    }

    pub(crate) fn arm(&self, log: Weak<Log>, after: Duration, reason: FlushReason) {
        let at = Instant::now() + after;
        let mut state = self.state.lock();
        let earliest = state.timers.peek().is_none_or(|timer| at < timer.at);
        state.timers.push(Timer { at, log, reason });
        drop(state);
        if earliest {
            self.ready.notify_one();
        }
    }

    /// Takes all logs that are due or scheduled, without waiting.
    pub(crate) fn try_pop(&self) -> Option<(Arc<Log>, FlushReason)> {
        let mut state = self.state.lock();
        if let Some(log) = state.requests.pop_front() {
            return Some((log, FlushReason::Requested));
        }
        while let Some(timer) = state.timers.pop() {
            if let Some(due) = timer.fire() {
                return Some(due);
            }
        }
        None
    }

    /// Waits for the next log; `None` when the queue is stopped and empty.
    pub(super) fn pop(&self, turn: FlushTurn) -> Option<(Arc<Log>, FlushReason)> {
        let mut state = self.state.lock();
        loop {
            if turn != FlushTurn::Rush
                && !state.stopped
                && let Some(due) = state.take_late(Instant::now())
            {
                return Some(due);
            }
            if let Some(log) = state.take(turn) {
                return Some((log, FlushReason::Requested));
            }
            if state.stopped {
                return None;
            }
            if turn == FlushTurn::Rush {
                self.rush.wait(&mut state);
                continue;
            }
            match state.timers.peek().map(|timer| timer.at) {
                None => self.ready.wait(&mut state),
                Some(at) if at > Instant::now() => {
                    self.ready.wait_until(&mut state, at);
                }
                Some(_) => {
                    if let Some(due) = state.timers.pop().and_then(Timer::fire) {
                        return Some(due);
                    }
                }
            }
        }
    }

    pub(super) fn stop(&self, discard: bool) {
        let mut state = self.state.lock();
        state.stopped = true;
        if discard {
            state.requests.clear();
        }
        state.timers.clear();
        self.ready.notify_all();
        self.rush.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;
    use crate::testing::{self, create, partition};

    #[test]
    fn queued_flushes_delay_a_disk_read_only_for_a_bounded_time() {
        let engine = testing::start(&SimDisk::new());
        let queue = FlushQueue::default();
        queue.request(create(&engine, partition(0)));
        let since = queue.state.lock().backlog_since.unwrap();
        queue.request(create(&engine, partition(1)));
        assert!(queue.delays_read(Duration::ZERO, since));
        assert!(!queue.delays_read(READ_DELAY_MAX, since));
        assert!(!queue.delays_read(Duration::ZERO, since + BACKLOG_BRIEF));
        while queue.try_pop().is_some() {}
        assert!(!queue.delays_read(Duration::ZERO, since));
    }

    /// A request over very many partitions must not hold up the sync of a single record.
    #[test]
    fn the_newest_fsync_request_does_not_wait_behind_a_long_flush_queue() {
        let engine = testing::start(&SimDisk::new());
        let metas = (0..).take(RUSH + 3).map(partition);
        let logs: Vec<_> = metas.map(|meta| create(&engine, meta)).collect();
        let mut state = FlushState::default();
        state.requests.extend(logs.iter().cloned());
        let mut takes = |turn, expected: Option<usize>| {
            let taken = state.take(turn);
            let expected = expected.map(|n| Arc::as_ptr(&logs[n]));
            assert_eq!(taken.as_ref().map(Arc::as_ptr), expected, "{turn:?}");
        };
        takes(FlushTurn::Newest, Some(RUSH + 2));
        takes(FlushTurn::Rush, Some(0));
        takes(FlushTurn::Oldest, Some(1));
        // The rush is over.
        takes(FlushTurn::Rush, None);
        takes(FlushTurn::Newest, Some(2));
        takes(FlushTurn::Oldest, Some(3));

        // Late timers take turns with the requests that still wait.
        let at = Instant::now();
        let timer = |log| Timer {
            at,
            log: Arc::downgrade(log),
            reason: FlushReason::Timer,
        };
        state.timers.extend(logs[..2].iter().map(timer));
        assert!(state.take_late(at).is_none());
        let turns = [(); 4].map(|()| state.take_late(at + TIMER_DELAY_MAX).is_some());
        assert_eq!(turns, [true, false, true, false]);
    }
}
