//! Jumps of the wall clock. Whatever is deleted because of its age must not go at once because somebody has set the clock.

use highwater_protocol::ids::Timestamp;

use crate::moment::Moment;
use crate::shard::At;

/// Tolerated difference between the wall clock and a monotonic clock between two looks at them, in ms. Beyond it the wall
/// clock was set, and nobody can know whether it was right before or is right now.
const JUMP_MS_MAX: u64 = 60_000;

/// Time for which coordinators delete nothing because of its age after the wall clock was set, in ms, so that operators can
/// correct it. After a load, too: the clock may have been set a moment before.
const PAUSE_MS: u64 = 10 * 60 * 1000;

/// Detects that the wall clock was set, by comparison with a monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct ClockWatch {
    now: Moment,
    wall: Timestamp,
}

impl ClockWatch {
    /// Begins to watch.
    #[must_use]
    pub const fn new(now: Moment, wall: Timestamp) -> Self {
        Self { now, wall }
    }

    /// The change of the wall clock since the last call, in ms, if it was set.
    pub fn jump(&mut self, now: Moment, wall: Timestamp) -> Option<i64> {
        let last = std::mem::replace(self, Self::new(now, wall));
        let passed = i64::try_from(now.millis_since(last.now)).unwrap_or(i64::MAX);
        let moved = wall.millis().saturating_sub(last.wall.millis());
        let jump = moved.saturating_sub(passed);
        (jump.unsigned_abs() > JUMP_MS_MAX).then_some(jump)
    }
}

/// Decides when a coordinator may delete what is old by the wall clock.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// `None` before the first look.
    watch: Option<ClockWatch>,
    paused_until: Moment,
}

impl Expiry {
    /// To be called at every tick.
    pub(crate) fn is_allowed(&mut self, at: &At<'_>) -> bool {
        let has_jumped = match &mut self.watch {
            Some(watch) => watch.jump(at.now, at.wall).is_some(),
            None => {
                self.watch = Some(ClockWatch::new(at.now, at.wall));
                true
            }
        };
        if has_jumped {
            self.paused_until = Moment::from_millis(at.now.millis().saturating_add(PAUSE_MS));
        }
        self.paused_until <= at.now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_change_is_detected_once() {
        let at = |now, wall| (Moment::from_millis(now), Timestamp::from_millis(wall));
        let (now, wall) = at(5, 1_000_000);
        let mut watch = ClockWatch::new(now, wall);
        let mut jump = |now, wall| {
            let (now, wall) = at(now, wall);
            watch.jump(now, wall)
        };
        assert_eq!(jump(3_600_005, 1_000_000 + 3_600_000 + 59_000), None);
        assert_eq!(jump(3_600_005, 90_000_000), Some(90_000_000 - 4_659_000));
        assert_eq!(jump(3_600_005, 90_000_000), None);
        assert_eq!(jump(3_600_005, 0), Some(-90_000_000));
    }
}
