//! Points in time, as typed and as printed. All times are UTC.

use std::time::{Duration, UNIX_EPOCH};

use highwater_protocol::ids::Timestamp;
use highwater_protocol::time::When;

/// The reason why a text is refused as a point in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MomentError {
    /// The text has none of the forms.
    #[error(
        "{0:?} is not a time: write 2026-01-31, 2026-01-31T12:00:00Z, seconds or milliseconds since 1970, or -1h"
    )]
    Form(String),
    /// It is a duration without a sign.
    #[error("{0:?} is in the future: write -{0} for the past")]
    Future(String),
}

/// A point in time as typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// A date, or a number since 1970.
    Absolute(Timestamp),
    /// Milliseconds before (negative) or after another time, such as now.
    Relative(i64),
}

impl Moment {
    /// Reads `2026-01-31`, `2026-01-31T12:00[:00[.123]][Z|+02[[:]00]]`, 9 or 10 digits of seconds, 12 to 14
    /// of milliseconds, or a duration such as `-1h30m`.
    ///
    /// # Errors
    /// [`MomentError`] if the text has none of these forms.
    pub fn parse(text: &str) -> Result<Self, MomentError> {
        match When::parse(text) {
            Some(When::Absolute(timestamp)) => Ok(Self::Absolute(timestamp)),
            Some(When::Relative(millis)) => Ok(Self::Relative(millis)),
            None => Err(MomentError::Form(text.to_owned())),
        }
    }

    /// Like [`Self::parse`], for a time that selects records. `7d` is then a slip for `-7d`, and all records are before it.
    ///
    /// # Errors
    /// [`MomentError`] if the text is no time, or a duration after now.
    pub fn parse_past(text: &str) -> Result<Self, MomentError> {
        match Self::parse(text)? {
            Self::Relative(1..) => {
                Err(MomentError::Future(text.trim_start_matches('@').to_owned()))
            }
            moment => Ok(moment),
        }
    }

    /// The timestamp; relative times are counted from `base`.
    pub fn at(self, base: Timestamp) -> Timestamp {
        match self {
            Self::Absolute(timestamp) => timestamp,
            Self::Relative(millis) => Timestamp::from_millis(base.millis().saturating_add(millis)),
        }
    }
}

/// The wall clock.
pub fn now() -> Timestamp {
    let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default();
    Timestamp::from_millis(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}

/// A length of time as requests carry it.
pub(crate) fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// `2026-01-31T12:00:00.000Z`; a plain number of milliseconds outside of the years 0 to 9999.
pub fn format_timestamp(timestamp: Timestamp) -> String {
    highwater_protocol::time::format_timestamp(timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    fn absolute(text: &str) -> i64 {
        match Moment::parse(text) {
            Ok(Moment::Absolute(timestamp)) => timestamp.millis(),
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn iso_8601_dates_are_parsed_to_unix_milliseconds() {
        assert_eq!(absolute("1970-01-01"), 0);
        assert_eq!(absolute("2000-02-29"), 951_782_400_000);
        assert_eq!(absolute("2026-01-01T00:00Z"), 1_767_225_600_000);
        assert_eq!(absolute("2026-01-01T00:00:01.5Z"), 1_767_225_601_500);
        assert_eq!(absolute("2026-01-01 00:00:01.123456"), 1_767_225_601_123);
        assert_eq!(absolute("2026-01-01T02:30:00+02:30"), 1_767_225_600_000);
        assert_eq!(absolute("2025-12-31T23:00:00-01:00"), 1_767_225_600_000);
        assert_eq!(absolute("1969-12-31T23:59:59.999Z"), -1);
    }

    #[test]
    fn unix_timestamps_are_parsed_as_seconds_or_milliseconds_by_digit_count() {
        assert_eq!(absolute("1767225600"), 1_767_225_600_000);
        assert_eq!(absolute("1767225600123"), 1_767_225_600_123);
        assert_eq!(absolute("999999999"), 999_999_999_000);
    }

    #[test]
    fn durations_are_parsed_as_offsets_from_a_base_time() {
        assert_eq!(Moment::parse("-1h"), Ok(Moment::Relative(-3_600_000)));
        assert_eq!(Moment::parse("-1hr"), Ok(Moment::Relative(-3_600_000)));
        assert_eq!(Moment::parse("1m3ms"), Ok(Moment::Relative(60_003)));
        let base = Timestamp::from_millis(10_000);
        assert_eq!(Moment::Relative(-3000).at(base).millis(), 7000);
        let fixed = Moment::Absolute(Timestamp::from_millis(1));
        assert_eq!(fixed.at(base).millis(), 1);
    }

    #[test]
    fn malformed_times_are_refused() {
        for bad in [
            "",
            "12",
            "12345678901",
            "123456789012345",
            "2026-13-01",
            "2026-02-30",
            "2026-01-01T",
            "2026-01-01T25:00",
            "2026-01-01T10:00:61",
            "2026-01-01T10:00.5",
            "2026-01-01T10:00+24",
            "2026-01-01T10:00+2",
            "26-01-01",
            "yesterday",
            "-",
            "1",
            "2026-01-01T10:00:00.",
            "2026-01-0ä",
        ] {
            assert!(Moment::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn formatted_timestamps_parse_back_to_the_same_value() {
        let years = [
            -719_528, -1, 0, 1, 59, 60, 11_016, 19_782, 20_000, 2_932_896,
        ];
        for days in years {
            for in_day in [0, 1, 999, 3_599_999, DAY_MS - 1] {
                let timestamp = Timestamp::from_millis(days * DAY_MS + in_day);
                let text = format_timestamp(timestamp);
                assert_eq!(absolute(&text), timestamp.millis(), "{text}");
            }
        }
        let printed = |millis| format_timestamp(Timestamp::from_millis(millis));
        assert_eq!(printed(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(printed(i64::MAX), i64::MAX.to_string());
        assert_eq!(printed(i64::MIN), i64::MIN.to_string());
    }
}
