//! The time that a new coordinator waits before it deletes anything because of its age.

use highwater_cluster::cluster_time::PAUSE_MS;
use highwater_cluster::moment::Moment;

/// A broker that is started with a wrong clock sees no step, and if it is the only one, no other clock outvotes it. Offsets
/// and transactional ids are small and hard to replace, so their coordinator leaves time to correct the clock.
#[derive(Debug, Default)]
pub(crate) struct Grace {
    /// `None` before the first tick.
    end: Option<Moment>,
}

impl Grace {
    /// To be called at every tick.
    pub(crate) fn is_over(&mut self, now: Moment) -> bool {
        *self.end.get_or_insert(now.plus_millis(PAUSE_MS)) <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_before_a_coordinator_expires_state_starts_at_its_first_timer_tick() {
        let (mut grace, first) = (Grace::default(), Moment::from_millis(77));
        assert!(!grace.is_over(first));
        assert!(!grace.is_over(first.plus_millis(PAUSE_MS - 1)));
        assert!(grace.is_over(first.plus_millis(PAUSE_MS)));
    }
}
