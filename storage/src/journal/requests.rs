//! The logs that wait for the next commit, and the wake-ups of the journal's thread.
//!
//! A request has two steps: its log is queued, and then it is *announced* as urgent or as patient. Only the second step wakes
//! the thread. Every request is announced, also if its log was queued already, because it may have to end a linger.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::linger::Linger;
use crate::log::Log;

/// The queue of the journal. It has each log at most once.
pub(crate) struct Requests {
    state: Mutex<State>,
    ready: Condvar,
}

struct State {
    logs: Vec<Arc<Log>>,
    linger: Linger,
    /// Set while the thread sleeps with a timer, so that it finds patient requests without a wake-up.
    lingers_since: Option<Instant>,
    is_stopped: bool,
}

impl Requests {
    pub(super) fn new(linger_max: Duration) -> Self {
        Self {
            state: Mutex::new(State {
                logs: Vec::new(),
                linger: Linger::new(linger_max),
                lingers_since: None,
                is_stopped: false,
            }),
            ready: Condvar::new(),
        }
    }

    /// Queues a log without waking the thread. Returns `false` if it was queued already.
    pub(super) fn push(&self, log: &Log) -> bool {
        if log.journal_queued.load(Ordering::Acquire) {
            return false;
        }
        // The flag is set under the lock, so that no request that sees it is announced before the log is in the queue.
        let mut state = self.state.lock();
        let is_new = !log.journal_queued.swap(true, Ordering::AcqRel);
        // After the queue has stopped, no thread would take the log out again.
        if is_new && !state.is_stopped {
            state.logs.extend(log.me.upgrade());
        }
        is_new
    }

    /// Asks for a commit of the queued logs at once.
    pub(super) fn announce_urgent(&self) {
        let mut state = self.state.lock();
        if !state.logs.is_empty() {
            state.linger.on_urgent();
            drop(state);
            self.ready.notify_one();
        }
    }

    /// Asks for a commit that may wait for more requests. This one adds `bytes` to the block.
    pub(super) fn announce_patient(&self, bytes: u64) {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.linger.on_patient(bytes, now);
        if state.logs.is_empty() {
            state.linger.on_taken();
            return;
        }
        let until = state
            .lingers_since
            .and_then(|since| state.linger.until(since, now));
        drop(state);
        if until.is_none() {
            self.ready.notify_one();
        }
    }

    /// Takes all queued logs for a commit, without waiting.
    pub(super) fn take_all(&self) -> Vec<Arc<Log>> {
        let mut state = self.state.lock();
        state.linger.on_taken();
        // The next commit probably has about as many logs.
        let next = Vec::with_capacity(2 * state.logs.len());
        let logs = std::mem::replace(&mut state.logs, next);
        drop(state);
        for log in &logs {
            // Cleared before the log end is read: a later request needs another commit.
            log.journal_queued.store(false, Ordering::Release);
        }
        logs
    }

    /// Waits until a commit is due. Returns `false` when the queue is stopped and empty.
    pub(crate) fn wait(&self) -> bool {
        let idle_since = Instant::now();
        let mut state = self.state.lock();
        while !state.is_stopped {
            // The timer is set even while the queue is empty, which saves the wake-up by the first request of a crowd.
            if let Some(end) = state.linger.until(idle_since, Instant::now()) {
                state.lingers_since = Some(idle_since);
                self.ready.wait_until(&mut state, end);
                state.lingers_since = None;
            } else if state.logs.is_empty() {
                self.ready.wait(&mut state);
            } else {
                break;
            }
        }
        !state.logs.is_empty()
    }

    /// Lets the thread end. It commits the queued logs first, unless they are discarded.
    pub(crate) fn stop(&self, discard: bool) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        if discard {
            state.logs.clear();
        }
        self.ready.notify_all();
    }

    #[cfg(test)]
    pub(super) fn is_lingering(&self) -> bool {
        self.state.lock().lingers_since.is_some()
    }
}
