//! The time that a new coordinator waits before it deletes anything because of its age.

use super::PAUSE_MS;
use crate::moment::Moment;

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
