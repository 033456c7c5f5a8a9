//! The logs that wait for a sync, and which of them a flush thread takes.

use std::collections::{BinaryHeap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::log::Log;
use crate::mutant::{Mutant, is_on};

/// When more logs than this wait for a sync, there is a rush. One request over thousands of partitions causes one, such as
/// the markers of a large transaction.
const RUSH: usize = 16;

/// A sync of so many bytes gains little from waiting for more, and should not wait for a thread. Each sync ends with round trips
/// for metadata and for the disk's cache, during which only the bytes of other syncs keep the disk busy.
const LARGE_SYNC_BYTES: u64 = 512 << 10;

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
    /// The oldest one, only in a rush or when [`FlushQueue::on_awaited`] has called for help.
    Rush,
}

#[derive(Debug, Default)]
struct FlushState {
    requests: VecDeque<Arc<Log>>,
    /// When there was last no [backlog](Self::has_backlog).
    backlog_since: Option<Instant>,
    timers: BinaryHeap<Timer>,
    /// The last log that a thread took had a late timer.
    took_late: bool,
    /// The flush threads that sleep, or were woken and have not taken a log yet. Threads for a rush do not count.
    idle: usize,
    /// So many of the requests may be taken by the threads for a rush, although there is none.
    help_wanted: usize,
    /// The threads for a rush that have taken a log, and have not come back for the next one.
    helping: usize,
    stopped: bool,
}

impl FlushState {
    fn is_rush(&self) -> bool {
        self.requests.len() > RUSH
    }

    /// Whether there are more syncs than the flush threads can take. Other users of the disk then give way.
    fn has_backlog(&self) -> bool {
        !self.requests.is_empty() || self.helping > 0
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
        let taken = match turn {
            FlushTurn::Rush if self.help_wanted > 0 => {
                self.help_wanted -= 1;
                self.requests.pop_front()
            }
            FlushTurn::Rush if !self.is_rush() => None,
            FlushTurn::Newest if self.is_rush() => self.requests.pop_back(),
            _ => self.requests.pop_front(),
        };
        self.help_wanted = self.help_wanted.min(self.requests.len());
        taken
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
    /// Whether a log waits for a flush thread, or is synced by another one for lack of them.
    pub(crate) fn has_requests(&self) -> bool {
        self.state.lock().has_backlog()
    }

    /// See [`Log::let_syncs_pass`].
    pub(crate) fn delays_read(&self, waited: Duration, now: Instant) -> bool {
        let state = self.state.lock();
        let is_brief = |since| now - since < BACKLOG_BRIEF || is_on(Mutant::ColdReadsStarve);
        state.has_backlog() && state.backlog_since.is_some_and(is_brief) && waited < READ_DELAY_MAX
    }

    pub(crate) fn request(&self, log: Arc<Log>) {
        let mut state = self.state.lock();
        if !state.stopped {
            if !state.has_backlog() {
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

    /// An acknowledgement waits for a requested sync of so many bytes. If it is large, and there are more requests than free
    /// threads, one of the threads for a rush helps.
    pub(crate) fn on_awaited(&self, bytes: u64) {
        if bytes < LARGE_SYNC_BYTES {
            return;
        }
        let mut state = self.state.lock();
        if state.requests.len() > state.idle + state.help_wanted {
            state.help_wanted += 1;
            drop(state);
            self.rush.notify_one();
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
        if turn == FlushTurn::Rush {
            // A thread that has just started was not counted.
            state.helping = state.helping.saturating_sub(1);
        }
        loop {
            if turn != FlushTurn::Rush
                && !state.stopped
                && let Some(due) = state.take_late(Instant::now())
            {
                return Some(due);
            }
            if let Some(log) = state.take(turn) {
                state.helping += usize::from(turn == FlushTurn::Rush);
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
                None => {
                    state.idle += 1;
                    self.ready.wait(&mut state);
                    state.idle -= 1;
                }
                Some(at) if at > Instant::now() => {
                    state.idle += 1;
                    self.ready.wait_until(&mut state, at);
                    state.idle -= 1;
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

    #[test]
    fn a_large_sync_gets_another_thread_only_if_all_flush_threads_are_busy() {
        let engine = testing::start(&SimDisk::new());
        let queue = FlushQueue::default();
        let is_helped = |bytes: u64, idle: usize| {
            queue.state.lock().idle = idle;
            queue.on_awaited(bytes);
            queue.state.lock().take(FlushTurn::Rush).is_some()
        };
        queue.request(create(&engine, partition(0)));
        assert!(!is_helped(LARGE_SYNC_BYTES - 1, 0));
        assert!(!is_helped(LARGE_SYNC_BYTES, 1));
        assert!(is_helped(LARGE_SYNC_BYTES, 0));

        // A call for help ends when a flush thread takes the log first.
        queue.request(create(&engine, partition(1)));
        queue.on_awaited(LARGE_SYNC_BYTES);
        assert!(queue.state.lock().take(FlushTurn::Oldest).is_some());
        queue.request(create(&engine, partition(2)));
        assert!(!is_helped(1, 0));
    }

    #[test]
    fn a_sync_on_a_helping_thread_counts_as_backlog_until_it_has_ended() {
        let engine = testing::start(&SimDisk::new());
        let queue = FlushQueue::default();
        queue.request(create(&engine, partition(0)));
        queue.on_awaited(LARGE_SYNC_BYTES);
        queue.stop(false);
        assert!(queue.pop(FlushTurn::Rush).is_some());
        assert!(queue.has_requests());
        assert!(queue.pop(FlushTurn::Rush).is_none());
        assert!(!queue.has_requests());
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
