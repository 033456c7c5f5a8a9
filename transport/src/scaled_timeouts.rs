//! Built-in time limits that grow with a setting.

use std::time::Duration;

/// How far a time-out is raised above its default. Built-in limits suit the default, and would undercut a higher value
/// unless they grew in proportion. They never shrink.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stretch {
    extra_percent: u32,
}

impl Stretch {
    /// For a time-out with this value and this default.
    #[must_use]
    pub fn new(value: Duration, default: Duration) -> Self {
        let extra = value.saturating_sub(default).as_millis() * 100 / default.as_millis().max(1);
        Self {
            extra_percent: u32::try_from(extra).unwrap_or(u32::MAX),
        }
    }

    /// What a built-in limit becomes.
    #[must_use]
    pub fn of(self, limit: Duration) -> Duration {
        limit.saturating_add(limit.saturating_mul(self.extra_percent) / 100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_grows_in_proportion_to_a_raised_setting_and_never_shrinks() {
        let secs = Duration::from_secs;
        for (value, limit) in [(0, 2), (6, 2), (9, 3), (60, 20)] {
            assert_eq!(Stretch::new(secs(value), secs(6)).of(secs(2)), secs(limit));
        }
        let longest = Stretch::new(Duration::MAX, secs(6)).of(secs(2));
        assert!(std::time::Instant::now().checked_add(longest).is_some());
    }
}
