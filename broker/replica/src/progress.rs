//! Wakes requests that wait for progress of a partition.
//!
//! A long poll has one [`Notify`] and registers it with every
//! partition that it waits for. It must register before it checks the partition: progress after that finds
//! the registration, and `notify_one` keeps a permit, so no progress is missed. Fetch sessions and
//! acknowledgements have their partitions marked instead, and need not look at all of them.
//!
//! A long poll that waits for many bytes is not woken by each append: it sleeps until the partition has grown
//! by the missing bytes. Otherwise thousands of long polls would cost each append thousands of wake-ups. Likewise an
//! acknowledgement sleeps until the high watermark or the durable end covers its records.
//!
//! Acknowledgements are woken before readers, and have a lock of their own. Nobody is woken under a lock: a wake-up of
//! another thread is a system call, and that thread needs the lock as soon as it has answered its first reader. So a
//! waiter may be woken once more just after its registration has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_cluster::replication::leader::AckWhen;
use highwater_protocol::ids::Offset;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::dirty_keys::DirtyKeys;
use crate::key::Key;

/// The waiters of one partition.
#[derive(Debug, Default)]
pub struct Progress {
    acknowledgements: Arc<Mutex<Watchers>>,
    readers: Arc<Mutex<Watchers>>,
}

#[derive(Debug, Default)]
struct Watchers {
    next_id: u64,
    /// Ordered by the value from which each is woken, so that progress does not visit waiters for which it is not
    /// enough. The last number is the waiter's id.
    waiting: BTreeMap<(Measure, u64, u64), Waiter>,
}

/// A value that grows with the progress of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Measure {
    AppendedBytes,
    HighWatermark,
    DurableEnd,
}

/// How far a partition is.
#[derive(Debug, Clone, Copy)]
pub struct Reached {
    /// The total of appended bytes.
    pub appended_bytes: u64,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The durable end of the leader's log.
    pub durable_end: Offset,
}

/// Waiters that are about to be woken.
type Due = SmallVec<Waiter, 8>;

#[derive(Debug, Clone)]
enum Waiter {
    Notify(Arc<Notify>),
    Mark(Arc<DirtyKeys>, Key),
}

impl Progress {
    /// Registers a waiter until the returned guard is dropped.
    pub fn watch(&self, notify: &Arc<Notify>) -> Watch {
        let waiter = Waiter::Notify(Arc::clone(notify));
        Watch::register(&self.readers, Measure::AppendedBytes, 0, waiter)
    }

    /// Like [`Self::mark`], but growth marks the partition only once the acknowledgement may be due.
    pub fn mark_acknowledgement(&self, marks: &Arc<DirtyKeys>, key: Key, when: AckWhen) -> Watch {
        let (measure, from) = match when {
            AckWhen::Now => (Measure::AppendedBytes, 0),
            AckWhen::Durable(end) => (Measure::DurableEnd, end.get()),
            AckWhen::Committed(end) => (Measure::HighWatermark, end.get()),
        };
        let waiter = Waiter::Mark(Arc::clone(marks), key);
        Watch::register(&self.acknowledgements, measure, from, waiter)
    }

    /// Marks `key` in `marks` at every progress of the partition, until the returned guard is dropped.
    pub fn mark(&self, marks: &Arc<DirtyKeys>, key: Key) -> Watch {
        let waiter = Waiter::Mark(Arc::clone(marks), key);
        Watch::register(&self.readers, Measure::AppendedBytes, 0, waiter)
    }

    /// Sets the marks of the readers that wait for any growth, but wakes nobody. Call it under the lock under which
    /// acknowledgements are decided: a fetch session looks only at marked partitions, and one that is asked after an
    /// acknowledgement must find the records.
    pub fn mark_readers(&self) {
        let any_growth = (Measure::AppendedBytes, 0, 0)..=(Measure::AppendedBytes, 0, u64::MAX);
        for (_, waiter) in self.readers.lock().waiting.range(any_growth) {
            if let Waiter::Mark(marks, key) = waiter {
                marks.mark_quietly(*key);
            }
        }
    }

    /// Wakes all waiters. Each checks for itself whether the progress is enough.
    pub fn moved(&self) {
        for watchers in [&self.acknowledgements, &self.readers] {
            let due: Due = watchers.lock().waiting.values().cloned().collect();
            due.iter().for_each(Waiter::wake);
        }
    }

    /// Wakes the waiters for which this may be enough.
    pub fn grown(&self, to: Reached) {
        self.wake_acknowledgements(to);
        let due = self.readers.lock().covered_by(to);
        due.iter().for_each(Waiter::wake);
    }

    /// Like [`Self::grown`], for progress that makes no record readable.
    pub fn wake_acknowledgements(&self, to: Reached) {
        let due = self.acknowledgements.lock().covered_by(to);
        due.iter().for_each(Waiter::wake);
    }
}

impl Watchers {
    fn covered_by(&self, reached: Reached) -> Due {
        let mut due = Due::new();
        if self.waiting.is_empty() {
            return due;
        }
        for (measure, value) in [
            (Measure::AppendedBytes, reached.appended_bytes),
            (Measure::HighWatermark, reached.high_watermark.get()),
            (Measure::DurableEnd, reached.durable_end.get()),
        ] {
            let covered = self
                .waiting
                .range((measure, 0, 0)..=(measure, value, u64::MAX));
            due.extend(covered.map(|(_, waiter)| waiter.clone()));
        }
        due
    }
}

impl Waiter {
    fn wake(&self) {
        match self {
            Self::Notify(notify) => notify.notify_one(),
            Self::Mark(marks, key) => marks.mark(*key),
        }
    }
}

/// A registration with [`Progress`].
#[derive(Debug)]
pub struct Watch {
    watchers: Arc<Mutex<Watchers>>,
    id: u64,
    measure: Measure,
    /// Changed under the lock of the watchers.
    from: AtomicU64,
}

impl Watch {
    fn register(list: &Arc<Mutex<Watchers>>, measure: Measure, from: u64, waiter: Waiter) -> Self {
        let mut watchers = list.lock();
        let id = watchers.next_id;
        watchers.next_id += 1;
        watchers.waiting.insert((measure, from, id), waiter);
        drop(watchers);
        Self {
            watchers: Arc::clone(list),
            id,
            measure,
            from: AtomicU64::new(from),
        }
    }

    /// From now on, growth wakes this waiter only once a total of `bytes` bytes has been appended; 0: at any growth.
    /// Not for the watch of an acknowledgement.
    pub fn sleep_until(&self, bytes: u64) {
        let mut watchers = self.watchers.lock();
        let before = self.from.swap(bytes, Ordering::Relaxed);
        if let Some(waiter) = watchers.waiting.remove(&(self.measure, before, self.id)) {
            watchers
                .waiting
                .insert((self.measure, bytes, self.id), waiter);
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut watchers = self.watchers.lock();
        let from = self.from.load(Ordering::Relaxed);
        watchers.waiting.remove(&(self.measure, from, self.id));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Wake, Waker};

    use super::*;

    /// Whether the waiter was woken since the last call.
    async fn was_woken(notify: &Notify) -> bool {
        tokio::select! {
            biased;
            () = notify.notified() => true,
            () = std::future::ready(()) => false,
        }
    }

    fn reached(appended_bytes: u64, high_watermark: u64, durable_end: u64) -> Reached {
        Reached {
            appended_bytes,
            high_watermark: Offset::new(high_watermark),
            durable_end: Offset::new(durable_end),
        }
    }

    #[test]
    fn a_pending_ack_is_woken_once_its_offset_is_fsynced_or_committed() {
        let progress = Progress::default();
        let (synced, committed) = (Arc::default(), Arc::default());
        let mark =
            |marks, when| progress.mark_acknowledgement(marks, crate::test_replica::key(), when);
        let _synced = mark(&synced, AckWhen::Durable(Offset::new(5)));
        let _committed = mark(&committed, AckWhen::Committed(Offset::new(7)));
        let woken = || (!synced.take().is_empty(), !committed.take().is_empty());
        progress.grown(reached(u64::MAX, 6, 4));
        assert_eq!(woken(), (false, false));
        progress.grown(reached(0, 6, 5));
        assert_eq!(woken(), (true, false));
        progress.grown(reached(0, 7, 4));
        assert_eq!(woken(), (false, true));
        progress.moved();
        assert_eq!(woken(), (true, true));
    }

    /// A reader's task, which checks the circumstances of its wake-up.
    #[derive(Default)]
    struct Reader {
        progress: Progress,
        acknowledged: Arc<DirtyKeys>,
        wake_ups: AtomicU64,
    }

    impl Wake for Reader {
        fn wake(self: Arc<Self>) {
            assert!(!self.acknowledged.is_empty());
            assert!(!self.progress.acknowledgements.is_locked());
            assert!(!self.progress.readers.is_locked());
            self.wake_ups.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn readers_are_woken_after_acknowledgements_and_under_no_lock() {
        let events: [fn(&Progress); 2] =
            [Progress::moved, |progress| progress.grown(reached(1, 1, 1))];
        for event in events {
            let reader = Arc::new(Reader::default());
            let notify = Arc::new(Notify::new());
            let progress = &reader.progress;
            let _reading = progress.watch(&notify);
            let (key, when) = (
                crate::test_replica::key(),
                AckWhen::Committed(Offset::new(1)),
            );
            let _producing = progress.mark_acknowledgement(&reader.acknowledged, key, when);
            let waker = Waker::from(Arc::clone(&reader));
            let notified = pin!(notify.notified());
            assert!(notified.poll(&mut Context::from_waker(&waker)).is_pending());
            event(progress);
            assert_eq!(reader.wake_ups.load(Ordering::Relaxed), 1);
        }
    }

    #[tokio::test]
    async fn log_growth_wakes_only_waiters_whose_byte_threshold_is_reached() {
        let progress = Progress::default();
        let (modest, greedy) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let _modest = progress.watch(&modest);
        let watch = progress.watch(&greedy);
        watch.sleep_until(1000);
        progress.grown(reached(999, 0, 0));
        assert!(was_woken(&modest).await && !was_woken(&greedy).await);
        progress.grown(reached(1000, 0, 0));
        assert!(was_woken(&modest).await && was_woken(&greedy).await);
        watch.sleep_until(5000);
        // A change of role wakes all waiters.
        progress.moved();
        assert!(was_woken(&greedy).await);
        watch.sleep_until(0);
        progress.grown(reached(1, 0, 0));
        assert!(was_woken(&greedy).await);
        drop(watch);
        progress.moved();
        assert!(!was_woken(&greedy).await);
    }
}
