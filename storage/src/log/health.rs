//! Whether a log is usable. A log that has gone offline stays so until it is opened again, and keeps its first reason.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};

use crate::error::OfflineReason;

/// Whether a log is usable.
#[derive(Debug, Clone)]
pub enum LogHealth {
    /// The log is usable.
    Online,
    /// The last append found no disk space. Reads succeed; appends succeed again when there is space.
    DiskFull,
    /// The log is unusable until it is opened again.
    Offline(Arc<OfflineReason>),
}

#[derive(Default)]
pub(crate) struct Health {
    offline: OnceLock<Arc<OfflineReason>>,
    is_disk_full: AtomicBool,
    on_offline: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Health {
    pub(crate) fn get(&self) -> LogHealth {
        match self.offline.get() {
            Some(reason) => LogHealth::Offline(Arc::clone(reason)),
            None if self.is_disk_full.load(Ordering::Relaxed) => LogHealth::DiskFull,
            None => LogHealth::Online,
        }
    }

    pub(crate) fn offline_reason(&self) -> Option<&Arc<OfflineReason>> {
        self.offline.get()
    }

    pub(crate) fn is_online(&self) -> bool {
        self.offline.get().is_none()
    }

    pub(crate) fn set_disk_full(&self, is_full: bool) {
        // Every append calls this, so it writes to shared memory only for a change.
        if self.is_disk_full.load(Ordering::Relaxed) != is_full {
            self.is_disk_full.store(is_full, Ordering::Relaxed);
        }
    }

    /// Returns the reason that counts, and whether it is this one. If so, [`Self::notify_offline`] must follow.
    pub(crate) fn set_offline(&self, reason: OfflineReason) -> (Arc<OfflineReason>, bool) {
        let mut is_first = false;
        let reason = self.offline.get_or_init(|| {
            is_first = true;
            Arc::new(reason)
        });
        (Arc::clone(reason), is_first)
    }

    pub(crate) fn on_offline(&self, callback: Box<dyn Fn() + Send + Sync>) {
        let _ = self.on_offline.set(callback);
        fence(Ordering::SeqCst);
    }

    pub(crate) fn notify_offline(&self) {
        // With the fence in `on_offline`: either the callback is found, or its owner finds the log offline.
        fence(Ordering::SeqCst);
        if let Some(callback) = self.on_offline.get() {
            callback();
        }
    }
}
