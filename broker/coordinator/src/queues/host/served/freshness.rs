//! Whether a leader may still deliver by the settings that it has.
//!
//! The response to a load or a write has every change that was committed before the request began. A coordinator confirms a
//! change only when each broker has let its settings expire, or when they have expired by themselves.

use highwater_cluster::moment::Moment;

/// Settings are valid for this time after the request for them began, in ms.
pub const SETTINGS_VALID_MS: u64 = 5000;

#[derive(Debug, Default)]
pub(crate) struct Freshness {
    valid_until: Moment,
    /// What `valid_until` becomes if the request in flight is answered.
    requested_until: Moment,
}

impl Freshness {
    /// A load or a write begins.
    pub(super) fn on_request(&mut self, now: Moment) {
        self.requested_until = now.plus_millis(SETTINGS_VALID_MS);
    }

    pub(super) const fn on_response(&mut self) {
        self.valid_until = self.requested_until;
    }

    /// The settings have changed. The response that is on its way may still have the old ones.
    pub(super) fn expire(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn is_valid(&self, now: Moment) -> bool {
        now < self.valid_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_valid_for_five_seconds_from_the_request_that_was_answered() {
        let mut freshness = Freshness::default();
        freshness.on_request(Moment::from_millis(100));
        freshness.on_response();
        freshness.on_request(Moment::from_millis(1100));
        assert!(freshness.is_valid(Moment::from_millis(5099)));
        assert!(!freshness.is_valid(Moment::from_millis(5100)));
    }

    #[test]
    fn changed_settings_are_valid_only_after_a_request_that_began_after_the_change() {
        let (mut freshness, now) = (Freshness::default(), Moment::from_millis(100));
        freshness.on_request(now);
        freshness.expire();
        freshness.on_response();
        assert!(!freshness.is_valid(now));
        freshness.on_request(now);
        freshness.on_response();
        assert!(freshness.is_valid(now));
    }
}
