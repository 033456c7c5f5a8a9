//! The logs for whose sync somebody waits, and which of them a flush thread takes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::log::Log;

/// When more logs than this wait for a sync, there is a burst. One request over thousands of partitions causes one, such as
/// the markers of a large transaction.
const BURST: usize = 16;

/// Why a log must be synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlushReason {
    /// A caller waits for it.
    Requested,
    /// The log has been dirty for long enough.
    Timer,
    /// The log has many unsynced bytes, or the journal needs it synced.
    WriteBack,
    /// The caller needs the checkpoint as well. Never queued.
    Checkpoint,
}

impl FlushReason {
    /// Whether nobody waits for such a sync, so that it needs a permit for the disk.
    pub(crate) const fn is_paced(self) -> bool {
        matches!(self, Self::Timer | Self::WriteBack)
    }
}

/// Which logs a flush thread takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushThread {
    /// The one that has waited longest.
    Oldest,
    /// The same, but in a burst the one that has waited shortest. So a single record does not wait for the thousands of logs
    /// of another request. Other threads take the oldest, so each log gets its turn.
    Newest,
    /// The oldest one, only in a burst or while syncs overlap.
    Burst,
}

#[derive(Debug, Default)]
struct FlushState {
    requests: VecDeque<Arc<Log>>,
    /// A sync mostly waits for the disk's responses, so no log should wait for another one's.
    overlaps: bool,
    /// See [`FlushQueue::wait_until_taken`].
    awaited: usize,
    stopped: bool,
}

impl FlushState {
    fn is_burst(&self) -> bool {
        self.requests.len() > BURST
    }

    fn take(&mut self, thread_kind: FlushThread) -> Option<Arc<Log>> {
        match thread_kind {
            FlushThread::Burst if !self.is_burst() && !self.overlaps => None,
            FlushThread::Newest if self.is_burst() => self.requests.pop_back(),
            _ => self.requests.pop_front(),
        }
    }
}

/// Logs that must be synced now.
#[derive(Debug, Default)]
pub(crate) struct FlushQueue {
    state: Mutex<FlushState>,
    ready: Condvar,
    burst: Condvar,
    taken: Condvar,
}

impl FlushQueue {
    /// `overlaps` is the decision of the scheduler.
    pub(crate) fn request(&self, log: Arc<Log>, overlaps: bool) {
        let mut state = self.state.lock();
        if !state.stopped {
            state.requests.push_back(log);
            state.overlaps = overlaps;
            let is_burst = state.is_burst();
            drop(state);
            let has_woken = self.ready.notify_one();
            if is_burst || (overlaps && !has_woken) {
                self.burst.notify_one();
            }
        }
    }

    /// Takes a log without waiting.
    pub(crate) fn try_pop(&self) -> Option<Arc<Log>> {
        self.state.lock().requests.pop_front()
    }

    /// Waits for the next log; `None` when the queue is stopped and empty.
    pub(super) fn pop(&self, thread_kind: FlushThread) -> Option<Arc<Log>> {
        let mut state = self.state.lock();
        loop {
            if let Some(log) = state.take(thread_kind) {
                state.awaited = state.awaited.saturating_sub(1);
                if state.awaited == 0 {
                    self.taken.notify_one();
                }
                return Some(log);
            }
            if state.stopped {
                return None;
            }
            if thread_kind == FlushThread::Burst {
                self.burst.wait(&mut state);
            } else {
                self.ready.wait(&mut state);
            }
        }
    }

    /// Waits until the threads have taken as many logs as are queued now, or until the timeout. It has one caller at a time.
    pub(crate) fn wait_until_taken(&self, timeout: Duration) {
        let mut state = self.state.lock();
        state.awaited = state.requests.len();
        let is_waiting = |state: &mut FlushState| state.awaited > 0 && !state.stopped;
        self.taken.wait_while_for(&mut state, is_waiting, timeout);
    }

    pub(super) fn stop(&self, discard: bool) {
        let mut state = self.state.lock();
        state.stopped = true;
        if discard {
            state.requests.clear();
        }
        self.ready.notify_all();
        self.burst.notify_all();
        self.taken.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::sim_disk::SimDisk;
    use crate::testing::{self, create, partition};

    /// A request over very many partitions must not hold up the sync of a single record.
    #[test]
    fn the_newest_fsync_request_does_not_wait_behind_a_long_flush_queue() {
        let engine = testing::start(&SimDisk::new());
        let metas = (0..).take(BURST + 3).map(partition);
        let logs: Vec<_> = metas.map(|meta| create(&engine, meta)).collect();
        let mut state = FlushState::default();
        state.requests.extend(logs.iter().cloned());
        let mut takes = |thread_kind, expected: Option<usize>| {
            let taken = state.take(thread_kind);
            let expected = expected.map(|n| Arc::as_ptr(&logs[n]));
            assert_eq!(taken.as_ref().map(Arc::as_ptr), expected, "{thread_kind:?}");
        };
        takes(FlushThread::Newest, Some(BURST + 2));
        takes(FlushThread::Burst, Some(0));
        takes(FlushThread::Oldest, Some(1));
        // The burst is over.
        takes(FlushThread::Burst, None);
        takes(FlushThread::Newest, Some(2));
        takes(FlushThread::Oldest, Some(3));
        assert!(state.take(FlushThread::Burst).is_none());
        state.overlaps = true;
        assert!(state.take(FlushThread::Burst).is_some());
    }
}
