//! What the threads of the compactor share: the running passes with their memory and disk space, and the rate.
//!
//! A log has at most one pass, and all passes together stay within `compaction.memory` and `compaction.rate`. The memory is not
//! divided evenly, because a pass with too little of it must be repeated. A log that needs all of it is compacted alone.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use highwater_replica::key::Key;
use parking_lot::{Condvar, Mutex};

/// What a pass holds while it runs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Needs {
    pub(super) memory_bytes: usize,
    pub(super) disk_bytes: u64,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Passes {
    /// For the keys of all passes.
    pub(super) memory_bytes: usize,
    /// In bytes a second, and never 0.
    pub(super) rate: u64,
    state: Mutex<State>,
    /// Notified when a pass ends, and at the stop.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    running: HashMap<Key, Needs>,
    /// Logs that cannot be compacted for now, each with the end of its pause.
    skipped: HashMap<Key, Instant>,
    /// When the rate has made up for all steps so far.
    paid_at: Option<Instant>,
    /// A pass was completed since the last [`Passes::wait_for_completion`].
    has_completed: bool,
    /// The last pass was over a log with records that had waited for `max.compaction.lag.ms`.
    last_was_overdue: bool,
    is_stopped: bool,
}

/// A permit to make a pass over a log. Dropping it frees the log and what the pass has held.
#[derive(Debug)]
pub(super) struct Permit<'a> {
    passes: &'a Passes,
    key: Key,
    pub(super) needs: Needs,
    is_completed: bool,
}

impl Passes {
    pub(super) fn new(memory_bytes: usize, rate: u64) -> Self {
        Self {
            memory_bytes: memory_bytes.max(1),
            rate: rate.max(1),
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Whether a log has neither a running pass nor a pause.
    pub(super) fn is_available(&self, key: Key) -> bool {
        let state = self.state.lock();
        !state.running.contains_key(&key) && !state.skipped.contains_key(&key)
    }

    /// Leaves a log alone for a while.
    pub(super) fn skip(&self, key: Key, pause: Duration) {
        self.state
            .lock()
            .skipped
            .insert(key, Instant::now() + pause);
    }

    /// Makes the logs available whose pauses are over.
    pub(super) fn expire_pauses(&self, now: Instant) {
        self.state.lock().skipped.retain(|_, until| *until > now);
    }

    pub(super) fn last_was_overdue(&self) -> bool {
        self.state.lock().last_was_overdue
    }

    pub(super) fn on_compacted(&self, was_overdue: bool) {
        self.state.lock().last_was_overdue = was_overdue;
    }

    /// Waits until a pass fits beside the running ones, or none is running; `None` after the stop. `needs` is asked again after
    /// each wait, because the log grows. `has_capacity` tells whether the disk has so many bytes.
    pub(super) fn admit(
        &self,
        key: Key,
        needs: impl Fn() -> Needs,
        has_capacity: impl Fn(u64) -> bool,
    ) -> Option<Permit<'_>> {
        let mut state = self.state.lock();
        while !state.is_stopped {
            let needs = needs();
            let mut total = needs;
            for other in state.running.values() {
                total.memory_bytes += other.memory_bytes;
                total.disk_bytes += other.disk_bytes;
            }
            let is_free = !state.running.contains_key(&key);
            let fits = is_free
                && total.memory_bytes <= self.memory_bytes
                && has_capacity(total.disk_bytes);
            if fits || state.running.is_empty() {
                state.running.insert(key, needs);
                return Some(Permit {
                    passes: self,
                    key,
                    needs,
                    is_completed: false,
                });
            }
            self.changed.wait(&mut state);
        }
        None
    }

    /// Counts the bytes of a step against the rate. Returns when its thread may make the next one.
    pub(super) fn charge(&self, bytes: u64, began: Instant) -> Instant {
        let mut state = self.state.lock();
        let from = state.paid_at.map_or(began, |paid_at| paid_at.max(began));
        let paid_at = from + Duration::from_micros(bytes * 1_000_000 / self.rate);
        state.paid_at = Some(paid_at);
        paid_at
    }

    /// Waits. Returns early, and `true`, if the threads must end.
    pub(super) fn is_stopped_before(&self, deadline: Instant) -> bool {
        let mut state = self.state.lock();
        while !state.is_stopped && Instant::now() < deadline {
            self.changed.wait_until(&mut state, deadline);
        }
        state.is_stopped
    }

    /// Returns whether a pass was completed since the last call, and waits so long for one; `None` after the stop.
    pub(super) fn wait_for_completion(&self, pause: Duration) -> Option<bool> {
        let deadline = Instant::now() + pause;
        let mut state = self.state.lock();
        while !state.is_stopped && !state.has_completed && Instant::now() < deadline {
            self.changed.wait_until(&mut state, deadline);
        }
        let has_completed = std::mem::take(&mut state.has_completed);
        (!state.is_stopped).then_some(has_completed)
    }

    /// Ends all waits, for good.
    pub(super) fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.changed.notify_all();
    }
}

impl Permit<'_> {
    /// Notes that the pass has reached its end, so that the next look follows without a pause.
    pub(super) fn on_completed(&mut self) {
        self.is_completed = true;
    }

    /// Converts a percentage of this pass's memory to one of the largest key map, whose size is a power of two. So only a pass
    /// that had all the memory reports a lack of it.
    pub(super) fn percent_of_all_memory(&self, percent: u8) -> u8 {
        let all: usize = 1 << self.passes.memory_bytes.ilog2();
        (usize::from(percent) * self.needs.memory_bytes.min(all) / all) as u8
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.passes.state.lock();
        state.running.remove(&self.key);
        state.has_completed |= self.is_completed;
        self.passes.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use highwater_protocol::ids::{PartitionId, TopicId};

    use super::*;

    fn key(partition: u32) -> Key {
        (TopicId::from_bytes([1; 16]), PartitionId::new(partition))
    }

    fn needs(memory_bytes: usize, disk_bytes: u64) -> Needs {
        Needs {
            memory_bytes,
            disk_bytes,
        }
    }

    /// Whether a second thread gets its permit at once, while partition 0 has half of the memory and half of the disk.
    fn runs_beside_another(partition: u32, wanted: Needs) -> bool {
        let passes = Passes::new(64, 1);
        let has_capacity = |bytes: u64| bytes <= 100;
        let first = passes
            .admit(key(0), || needs(32, 50), has_capacity)
            .unwrap();
        let (tried, tries) = mpsc::channel();
        let ask = || {
            tried.send(()).unwrap();
            wanted
        };
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(passes.admit(key(partition), ask, has_capacity).is_some()));
            tries.recv_timeout(Duration::from_secs(60)).unwrap();
            drop(first);
        });
        // A thread that had to wait has tried a second time.
        tries.try_recv().is_err()
    }

    #[test]
    fn a_pass_waits_for_memory_for_disk_space_and_for_another_pass_over_its_log() {
        assert!(runs_beside_another(1, needs(32, 50)));
        assert!(!runs_beside_another(1, needs(33, 50)));
        assert!(!runs_beside_another(1, needs(32, 51)));
        assert!(!runs_beside_another(0, needs(1, 1)));
    }

    #[test]
    fn concurrent_passes_share_the_rate_and_idle_time_allows_no_burst() {
        let (passes, start) = (Passes::new(64, 100), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(passes.charge(200, at(0)), at(2));
        assert_eq!(passes.charge(300, at(0)), at(5));
        assert_eq!(passes.charge(100, at(60)), at(61));
    }

    #[test]
    fn only_a_pass_with_all_the_memory_reports_that_it_is_full() {
        let passes = Passes::new(100, 1);
        for (memory_bytes, expected) in [(16, 25), (64, 100)] {
            let permit = passes
                .admit(key(0), || needs(memory_bytes, 0), |_| true)
                .unwrap();
            assert_eq!(permit.percent_of_all_memory(100), expected);
        }
    }

    #[test]
    fn the_stop_ends_every_wait_of_the_compactor() {
        let (passes, long) = (Passes::new(64, 1), Duration::from_secs(60));
        let admit = || passes.admit(key(0), || needs(1, 1), |_| true);
        let _running = admit().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(admit().is_none()));
            scope.spawn(|| assert!(passes.is_stopped_before(Instant::now() + long)));
            scope.spawn(|| assert_eq!(passes.wait_for_completion(long), None));
            passes.stop();
        });
    }
}
