//! A set of partitions with pending work, for one task that does the work.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::key::Key;

/// Partitions with pending work, each at most once. Bounded by the number of partitions.
#[derive(Debug, Default)]
pub struct DirtyKeys {
    keys: Mutex<Keys>,
    notify: Notify,
}

/// A set whose first key takes no allocation. Most sets get only one, from a thread that many requests wait for.
#[derive(Debug, Default)]
struct Keys {
    first: Option<Key>,
    others: BTreeSet<Key>,
    /// A key was inserted without waking the task.
    owes_wake_up: bool,
}

impl Keys {
    /// Returns whether the key is new.
    fn insert(&mut self, key: Key) -> bool {
        let Some(first) = self.first else {
            self.first = Some(key);
            return true;
        };
        key != first && self.others.insert(key)
    }

    const fn is_empty(&self) -> bool {
        self.first.is_none()
    }
}

impl DirtyKeys {
    /// Marks a partition and wakes the task.
    pub fn mark(&self, key: Key) {
        let mut keys = self.keys.lock();
        let wakes = keys.insert(key) | std::mem::take(&mut keys.owes_wake_up);
        drop(keys);
        if wakes {
            self.notify.notify_one();
        }
    }

    /// Marks a partition, and leaves it to the next [`Self::mark`] to wake the task. For callers that hold a lock.
    pub(crate) fn mark_quietly(&self, key: Key) {
        let mut keys = self.keys.lock();
        keys.owes_wake_up |= keys.insert(key);
    }

    /// Whether no partition is marked.
    pub fn is_empty(&self) -> bool {
        self.keys.lock().is_empty()
    }

    /// The number of marked partitions.
    pub(crate) fn count(&self) -> usize {
        let keys = self.keys.lock();
        usize::from(keys.first.is_some()) + keys.others.len()
    }

    /// Takes all partitions that were marked since the last call.
    pub fn take(&self) -> BTreeSet<Key> {
        let Keys {
            first, mut others, ..
        } = std::mem::take(&mut *self.keys.lock());
        others.extend(first);
        others
    }

    /// Waits until a partition is marked.
    ///
    /// Cancel safety: a mark is not lost; the next call returns at once.
    pub async fn marked(&self) {
        while self.keys.lock().is_empty() {
            self.notify.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use highwater_protocol::ids::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn a_quiet_mark_leaves_the_wake_up_to_the_next_mark() {
        let key = crate::test_replica::key();
        let marks = DirtyKeys::default();
        let mut woken = pin!(marks.marked());
        let mut context = Context::from_waker(Waker::noop());
        assert!(woken.as_mut().poll(&mut context).is_pending());
        marks.mark_quietly(key);
        assert!(!marks.is_empty());
        assert!(woken.as_mut().poll(&mut context).is_pending());
        marks.mark(key);
        assert!(woken.poll(&mut context).is_ready());
    }

    #[test]
    fn every_marked_partition_is_taken_exactly_once() {
        let key = |number| (TopicId::from_bytes([1; 16]), PartitionId::new(number));
        let marks = DirtyKeys::default();
        for number in [2, 2, 1, 3, 1] {
            marks.mark(key(number));
            assert!(!marks.is_empty());
        }
        assert_eq!(marks.take(), BTreeSet::from([1, 2, 3].map(key)));
        assert!(marks.is_empty() && marks.take().is_empty());
    }
}
