//! Measures the silence of producers, so that a jump of the broker's clock does not count as silence.

use highwater_protocol::ids::Timestamp;

/// A longer gap between two readings may be a jump, and counts as this long. By default, retention supplies a reading every
/// minute.
pub(super) const STEP_MS_MAX: i64 = 2 * 60 * 1000;

/// The time that has passed since its first reading. It may run slow, and a jump gains at most [`STEP_MS_MAX`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SteadyClock {
    pub(super) reading: Option<Timestamp>,
    pub(super) elapsed_ms: i64,
}

impl SteadyClock {
    pub(super) fn advance(&mut self, now: Timestamp) {
        let last = self.reading.unwrap_or(now);
        let step = now.millis().saturating_sub(last.millis());
        // Threads deliver their readings slightly out of order, and no interval may count twice.
        if (-STEP_MS_MAX..0).contains(&step) {
            return;
        }
        self.reading = Some(now);
        self.elapsed_ms = self.elapsed_ms.saturating_add(step.clamp(0, STEP_MS_MAX));
    }
}
