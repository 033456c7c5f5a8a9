//! The logs that wait for the next commit, and the wake-ups of the journal's thread.
//!
//! A request has two steps: its log is queued, and then it is *announced* as urgent or as deferrable. Only the second step wakes
//! the thread, or another one that commits beside it. Every request is announced, also if its log was queued already, because it may have to end a linger.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::commit_delay::CommitDelay;
use crate::log::Log;

/// The queue of the journal. It has each log at most once.
pub(crate) struct Requests {
    state: Mutex<State>,
    ready: Condvar,
    /// For the threads that begin a commit while the journal's own thread is busy with one.
    overlap: Condvar,
}

struct State {
    logs: Vec<Arc<Log>>,
    commit_delay: CommitDelay,
    /// Set while the thread sleeps with a timer, so that it finds deferrable requests without a wake-up.
    lingers_since: Option<Instant>,
    /// Whether the journal's own thread waits for requests.
    is_waiting: bool,
    /// From then on another thread may begin a commit.
    overlap_from: Option<Instant>,
    is_stopped: bool,
}

impl State {
    /// When another thread begins the next commit, if it is theirs. A crowd waits for the journal's own thread, and lingers.
    fn overlap_due(&self, now: Instant) -> Option<Instant> {
        let is_theirs = !self.is_waiting && !self.logs.is_empty();
        self.overlap_from
            .filter(|_| is_theirs && self.commit_delay.until(now, now).is_none())
    }

    fn may_overlap(&self) -> bool {
        self.overlap_from.is_some() && self.overlap_due(Instant::now()).is_some()
    }
}

impl Requests {
    pub(super) fn new(linger_max: Duration) -> Self {
        Self {
            state: Mutex::new(State {
                logs: Vec::new(),
                commit_delay: CommitDelay::new(linger_max),
                lingers_since: None,
                is_waiting: false,
                overlap_from: None,
                is_stopped: false,
            }),
            ready: Condvar::new(),
            overlap: Condvar::new(),
        }
    }

    /// Queues a log without waking the thread. Returns `false` if it was queued already.
    pub(super) fn push(&self, log: &Log) -> bool {
        if log.jobs.commit.is_requested() {
            return false;
        }
        // The flag is set under the lock, so that no request that sees it is announced before the log is in the queue.
        let mut state = self.state.lock();
        let is_new = log.jobs.commit.request();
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
            state.commit_delay.on_urgent();
            self.wake(state);
        }
    }

    /// Asks for a commit that may wait for more requests. This one adds `bytes` to the block.
    pub(super) fn announce_deferrable(&self, bytes: u64) {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.commit_delay.on_deferrable(bytes, now);
        if state.logs.is_empty() {
            state.commit_delay.on_taken();
            return;
        }
        let until = state
            .lingers_since
            .and_then(|since| state.commit_delay.until(since, now));
        if until.is_none() {
            self.wake(state);
        }
    }

    fn wake(&self, state: MutexGuard<'_, State>) {
        let may_overlap = state.may_overlap();
        drop(state);
        if may_overlap {
            self.overlap.notify_one();
        } else {
            self.ready.notify_one();
        }
    }

    /// A commit has begun. The next one may begin after `spacing`, or else when this one has ended.
    pub(super) fn on_begun(&self, spacing: Option<Duration>) {
        let mut state = self.state.lock();
        state.overlap_from = spacing.map(|spacing| Instant::now() + spacing);
        if state.may_overlap() {
            self.wake(state);
        }
    }

    /// Takes all queued logs for a commit, without waiting.
    pub(super) fn take_all(&self) -> Vec<Arc<Log>> {
        let mut state = self.state.lock();
        state.commit_delay.on_taken();
        // The next commit probably has about as many logs.
        let next = Vec::with_capacity(2 * state.logs.len());
        let logs = std::mem::replace(&mut state.logs, next);
        drop(state);
        for log in &logs {
            // Cleared before the log end is read: a later request needs another commit.
            log.jobs.commit.take();
        }
        logs
    }

    /// Waits until a commit is due. Returns `false` when the queue is stopped and empty.
    pub(crate) fn wait(&self) -> bool {
        let idle_since = Instant::now();
        let mut state = self.state.lock();
        state.is_waiting = true;
        while !state.is_stopped {
            // The timer is set even while the queue is empty, which saves the wake-up by the first request of a crowd.
            if let Some(end) = state.commit_delay.until(idle_since, Instant::now()) {
                state.lingers_since = Some(idle_since);
                self.ready.wait_until(&mut state, end);
                state.lingers_since = None;
            } else if state.logs.is_empty() {
                self.ready.wait(&mut state);
            } else {
                break;
            }
        }
        // Until this thread has begun its commit, no other may take the same requests.
        (state.is_waiting, state.overlap_from) = (false, None);
        !state.logs.is_empty()
    }

    /// Waits until a commit is due while the journal's own thread is busy. Returns `false` when the queue is stopped.
    pub(crate) fn wait_to_overlap(&self) -> bool {
        let mut state = self.state.lock();
        while !state.is_stopped {
            let now = Instant::now();
            match state.overlap_due(now) {
                None => self.overlap.wait(&mut state),
                Some(at) if at > now => drop(self.overlap.wait_until(&mut state, at)),
                Some(_) => {
                    state.overlap_from = None;
                    return true;
                }
            }
        }
        false
    }

    /// Lets the thread end. It commits the queued logs first, unless they are discarded.
    pub(crate) fn stop(&self, discard: bool) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        if discard {
            state.logs.clear();
        }
        self.ready.notify_all();
        self.overlap.notify_all();
    }

    #[cfg(test)]
    pub(super) fn is_lingering(&self) -> bool {
        self.state.lock().lingers_since.is_some()
    }
}
