//! A set of partitions with pending work, for one task that does the work.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::key::Key;

/// Partitions with pending work, each at most once. Bounded by the number of partitions.
#[derive(Debug, Default)]
pub struct DirtyKeys {
    keys: Mutex<BTreeSet<Key>>,
    notify: Notify,
}

impl DirtyKeys {
    /// Marks a partition and wakes the task.
    pub fn mark(&self, key: Key) {
        if self.keys.lock().insert(key) {
            self.notify.notify_one();
        }
    }

    /// Whether no partition is marked.
    pub fn is_empty(&self) -> bool {
        self.keys.lock().is_empty()
    }

    /// Takes all partitions that were marked since the last call.
    pub fn take(&self) -> BTreeSet<Key> {
        std::mem::take(&mut *self.keys.lock())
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
