//! Partitions that a consumer gave up and got back.
//!
//! Such a partition is read from the committed offset again. A transaction that was open all the while may hold its records
//! twice, or hold some that another member has committed since. The coordinator cannot tell: the member owns the partition.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::reader::Key;

/// The largest `transaction.max.timeout`.
const REMEMBERED_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// Both maps have the time at which a partition was given up.
#[derive(Debug, Default)]
pub(super) struct Returns {
    away: BTreeMap<Key, Instant>,
    back: BTreeMap<Key, Instant>,
}

impl Returns {
    pub(super) fn on_given_up(&mut self, partitions: &[Key], now: Instant) {
        for times in [&mut self.away, &mut self.back] {
            times.retain(|_, at| now - *at < REMEMBERED_FOR);
        }
        self.away.extend(partitions.iter().map(|key| (*key, now)));
    }

    pub(super) fn on_assigned(&mut self, partitions: &[Key]) {
        for key in partitions {
            self.back.extend(self.away.remove_entry(key));
        }
    }

    /// Whether the partition was both given up and assigned again since this time.
    pub(super) fn has_returned_since(&self, key: Key, since: Instant) -> bool {
        self.back.get(&key).is_some_and(|at| *at >= since)
    }
}
