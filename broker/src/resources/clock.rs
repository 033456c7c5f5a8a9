//! The only module that reads clocks.
//!
//! Timestamps are data for records and retention; no correctness depends on them. Waits use tokio's
//! monotonic timers.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use highwater_protocol::ids::Timestamp;

/// The wall clock of a broker, with an offset that tests can change.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    skew_ms: AtomicI64,
}

impl Clock {
    /// The current time of this machine.
    #[must_use]
    pub(crate) fn now(&self) -> Timestamp {
        // A clock before 1970 is wrong. Records then get the timestamp 0, which retention
        // tolerates.
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let millis = i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
        Timestamp::from_millis(millis.saturating_add(self.skew_ms.load(Ordering::Relaxed)))
    }

    /// Changes this broker's wall clock, to test that only timestamps depend on it.
    pub(crate) fn jump(&self, by_ms: i64) {
        self.skew_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}
