//! Points in time as people and programs write them. Every command, page, route, filter and schema reads them here.
//!
//! The calendar is two short functions, because a library would be one more dependency of every program that uses the client.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, Unexpected, Visitor};

use crate::ids::Timestamp;
use crate::units::parse_duration;

const DAY_SECONDS: i64 = 86_400;

/// A point in time, which may depend on the present. In JSON it is a text, or a number of milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    /// A date, or a number since 1970.
    Absolute(Timestamp),
    /// Milliseconds before (negative) or after the present.
    Relative(i64),
}

impl When {
    /// Reads a [`DateTime`], 9 or 10 digits of seconds, 12 to 14 of milliseconds, or a duration such as `-1h30m`. The `@` that
    /// tells a time from an offset may come first.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix('@').unwrap_or(text);
        let absolute = |millis| Some(Self::Absolute(Timestamp::from_millis(millis)));
        if text.bytes().all(|byte| byte.is_ascii_digit()) {
            return match text.len() {
                9 | 10 => absolute(text.parse::<i64>().ok()? * 1000),
                12..=14 => absolute(text.parse().ok()?),
                _ => None,
            };
        }
        if let Some(time) = DateTime::parse(text) {
            return absolute(time.seconds * 1000 + i64::from(time.nanos / 1_000_000));
        }
        let (sign, length) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let millis = i64::try_from(parse_duration(length).ok()?.as_millis()).ok()?;
        Some(Self::Relative(sign * millis))
    }

    /// The timestamp, if the present is `now`.
    #[must_use]
    pub const fn at(self, now: Timestamp) -> Timestamp {
        match self {
            Self::Absolute(timestamp) => timestamp,
            Self::Relative(millis) => Timestamp::from_millis(now.millis().saturating_add(millis)),
        }
    }
}

impl<'de> Deserialize<'de> for When {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(WhenVisitor)
    }
}

struct WhenVisitor;

impl Visitor<'_> for WhenVisitor {
    type Value = When;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a timestamp in ms since 1970, or a time such as 2026-01-31T12:00:00Z or -1h")
    }

    fn visit_i64<E: de::Error>(self, millis: i64) -> Result<When, E> {
        Ok(When::Absolute(Timestamp::from_millis(millis)))
    }

    fn visit_u64<E: de::Error>(self, millis: u64) -> Result<When, E> {
        match i64::try_from(millis) {
            Ok(millis) => self.visit_i64(millis),
            Err(_) => Err(E::invalid_value(Unexpected::Unsigned(millis), &self)),
        }
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<When, E> {
        When::parse(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

/// A date or a time in ISO 8601, to the nanosecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DateTime {
    /// Seconds since 1970, in UTC.
    pub seconds: i64,
    /// Nanoseconds after that.
    pub nanos: u32,
    /// The seconds by which the written zone is ahead of UTC. A text without a zone is in UTC.
    pub zone: Option<i64>,
    /// False if the text is finer than a nanosecond, or in a leap second, which counts as the second before it.
    pub is_exact: bool,
}

impl DateTime {
    /// Reads `2026-01-31`, which `T` or a space and [a time of day](Self::parse_time_of_day) may follow.
    #[must_use]
    pub fn parse(mut text: &str) -> Option<Self> {
        // A shorter year would be a guess.
        let year = number(&mut text, 4, 4)?;
        text = text.strip_prefix('-')?;
        let month = number(&mut text, 1, 2)?;
        text = text.strip_prefix('-')?;
        let day = number(&mut text, 1, 2)?;
        let days = days_from_civil(year, month, day);
        if civil_from_days(days) != (year, month, day) {
            return None;
        }
        let clock = match text {
            "" => "00:00",
            _ => text.strip_prefix(['T', 't', ' '])?,
        };
        let mut time = Self::parse_time_of_day(clock)?;
        time.seconds += days * DAY_SECONDS;
        Some(time)
    }

    /// Reads `12:00[:00[.123]][Z|+02[[:]00]]` as a time on the first day of 1970.
    #[must_use]
    pub fn parse_time_of_day(mut text: &str) -> Option<Self> {
        let hour = number(&mut text, 1, 2)?;
        text = text.strip_prefix(':')?;
        let minute = number(&mut text, 1, 2)?;
        let (mut second, mut fraction) = (0, "");
        if let Some(rest) = text.strip_prefix(':') {
            text = rest;
            second = number(&mut text, 1, 2)?;
            if let Some(rest) = text.strip_prefix('.') {
                let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
                if digits == 0 {
                    return None;
                }
                (fraction, text) = rest.split_at(digits);
            }
        }
        let zone = match text {
            "" => None,
            _ => Some(zone_seconds(text.trim_start())?),
        };
        let digits = fraction.bytes().chain([b'0'; 9]).take(9);
        (hour < 24 && minute < 60 && second <= 60).then(|| Self {
            seconds: (hour * 60 + minute) * 60 + second.min(59) - zone.unwrap_or(0),
            nanos: digits.fold(0, |nanos, digit| nanos * 10 + u32::from(digit - b'0')),
            zone,
            is_exact: second < 60 && fraction.trim_end_matches('0').len() <= 9,
        })
    }

    /// Nanoseconds since 1970. One point in time has many spellings, and they agree in this.
    #[must_use]
    pub fn total_nanos(self) -> i128 {
        i128::from(self.seconds) * 1_000_000_000 + i128::from(self.nanos)
    }
}

/// Takes a number of `min` to `max` digits from the start of the text. Spaces may pad it.
fn number(text: &mut &str, min: usize, max: usize) -> Option<i64> {
    let all = text.trim_start();
    let digits = all.bytes().take(max).take_while(u8::is_ascii_digit).count();
    let (number, rest) = all.split_at(digits);
    *text = rest;
    number.parse().ok().filter(|_| digits >= min)
}

fn zone_seconds(zone: &str) -> Option<i64> {
    if zone.eq_ignore_ascii_case("z") {
        return Some(0);
    }
    let (sign, mut text) = match zone.strip_prefix('+') {
        Some(rest) => (1, rest),
        None => (-1, zone.strip_prefix(['-', '\u{2212}'])?),
    };
    let hours = number(&mut text, 2, 2)?;
    text = text.trim_start_matches([':', ' ']);
    let minutes = match text {
        "" => 0,
        _ => number(&mut text, 2, 2)?,
    };
    (text.is_empty() && hours < 24 && minutes < 60).then_some(sign * (hours * 60 + minutes) * 60)
}

/// Days from 1970-01-01 to a date in the proleptic Gregorian calendar. (Howard Hinnant,
/// "chrono-compatible low-level date algorithms".)
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

/// `2026-01-31T12:00:00.000Z`; a plain number of milliseconds outside of the years 0 to 9999.
#[must_use]
pub fn format_timestamp(timestamp: Timestamp) -> String {
    let millis = timestamp.millis();
    match format_date_and_time(millis.div_euclid(1000)) {
        Some((date, time)) => format!("{date}T{time}.{:03}Z", millis.rem_euclid(1000)),
        None => millis.to_string(),
    }
}

/// `2026-01-31` and `12:00:00` for the seconds since 1970; `None` outside of the years 0 to 9999.
#[must_use]
pub fn format_date_and_time(seconds: i64) -> Option<(String, String)> {
    let (year, month, day) = civil_from_days(seconds.div_euclid(86_400));
    let in_day = seconds.rem_euclid(86_400);
    let (hour, minute, second) = (in_day / 3600, in_day / 60 % 60, in_day % 60);
    (0..=9999).contains(&year).then(|| {
        let date = format!("{year:04}-{month:02}-{day:02}");
        (date, format!("{hour:02}:{minute:02}:{second:02}"))
    })
}

/// The year, the month and the day that is this many days after 1970-01-01.
fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097);
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = (shifted_month + 2) % 12 + 1;
    let year = era * 400 + year_of_era + i64::from(month <= 2);
    (year, month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_keeps_its_zone_and_says_whether_it_is_exact() {
        for (text, seconds, nanos, zone, is_exact) in [
            ("1970-01-02", 86_400, 0, None, true),
            ("1970-1-1 1:2:3.000000004", 3723, 4, None, true),
            ("1970-01-01t00:00z", 0, 0, Some(0), true),
            ("1970-01-01T00:00 +01 30", -5400, 0, Some(5400), true),
            ("1970-01-01T00:00\u{2212}01", 3600, 0, Some(-3600), true),
            ("1970-01-01T00:00:00.0000000010", 0, 1, None, true),
            ("1970-01-01T00:00:00.0000000019", 0, 1, None, false),
            ("1970-01-01T00:00:60.5Z", 59, 500_000_000, Some(0), false),
        ] {
            let expected = DateTime {
                seconds,
                nanos,
                zone,
                is_exact,
            };
            assert_eq!(DateTime::parse(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn a_number_in_json_counts_milliseconds_however_small_it_is() {
        let read = |json: &str| serde_json::from_str::<When>(json).ok();
        for (json, millis) in [("5", 5), ("-1", -1), (r#""1000000000""#, 1_000_000_000_000)] {
            let expected = When::Absolute(Timestamp::from_millis(millis));
            assert_eq!(read(json), Some(expected), "{json}");
        }
        assert_eq!(read(r#""@-1s""#), Some(When::Relative(-1000)));
        for bad in [r#""5""#, r#""""#, "1.5", "9223372036854775808", "true"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
