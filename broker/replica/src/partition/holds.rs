//! A retention by age that the topic has not set itself stops at the first record that a queue still needs.

use std::sync::atomic::Ordering;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Offset;
use highwater_storage::log::retention;
use highwater_storage::log::retention::Policy;
use highwater_storage::{RetentionOutcome, StorageError};

use super::Partition;

impl Partition {
    /// Sets the first offset that queues may need. Until the first call, they may need all.
    pub fn hold_from(&self, first: Offset) {
        self.held_from.store(first.get(), Ordering::Relaxed);
    }

    /// The end of the records that may be deleted for their age.
    pub fn age_bound(&self) -> Offset {
        let end = self.high_watermark();
        if self.config().waits_for_queues {
            end.min(Offset::new(self.held_from.load(Ordering::Relaxed)))
        } else {
            end
        }
    }

    /// Whether retention may have to know what queues need. The age of records in the tier is not known here.
    pub fn needs_holds(&self, now: ExpiryTime) -> bool {
        let policy = Policy {
            retention_ms: self.log.options().retention_ms,
            retention_bytes: None,
        };
        let is_due = || {
            retention::may_expire_from(&self.log, Offset::ZERO, &policy, now, self.high_watermark())
        };
        self.config().waits_for_queues
            && policy.retention_ms.is_some()
            && (self.uses_tier() || is_due())
    }

    pub(super) fn apply_retention_with_holds(
        &self,
        now: ExpiryTime,
    ) -> Result<RetentionOutcome, StorageError> {
        let (bound, end) = (self.age_bound(), self.high_watermark());
        let before = retention::apply(&self.log, now, bound)?;
        if bound >= end || self.config().retention_bytes.is_none() {
            return Ok(before);
        }
        // Nothing is too old by this time, so only the size counts.
        let ageless = ExpiryTime::suspended(now.stamp());
        let mut outcome = retention::apply(&self.log, ageless, end)?;
        outcome.segments += before.segments;
        outcome.bytes += before.bytes;
        Ok(outcome)
    }
}
