//! Ranges of records as people type them, for `highwater consume --offset` and the console.
//!
//! It is the grammar of `rpk topic consume`:
//! `start`, `end`, `N`, `+N`, `-N`, `N:M`, `:M`, `:end`, `@TIME`, `@T1:T2`, `@:T2`, `@-1h:end`.
//! The names that other tools have for `start` and `end`, such as `earliest` and `latest`, are understood too.

mod span;

use highwater_protocol::ids::{Offset, Timestamp};

use crate::moment::{Moment, MomentError, format_timestamp};

pub use highwater_protocol::views::{Bounds, OutsideOfPartition, Reset};
pub use span::{PartitionFacts, Span};

/// Reason why a text is not a range of offsets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// The text has none of the forms.
    #[error(
        "{0:?} is not an offset: write start, end, N, -N, +N, N:M, :end, @TIME, @T1:T2 or @-1h:end"
    )]
    Form(String),
    /// The end is before the start.
    #[error("{0:?} ends before it starts")]
    Backwards(String),
    /// The text is not one position.
    #[error(
        "{0:?} is not a position: write start, end, an offset, -50, +50, @-1h or @2026-01-31T12:00"
    )]
    Place(String),
    /// The text is not a position for a trim.
    #[error("{0:?} is not a record to keep: write an offset, @TIME or end")]
    FirstKept(String),
    /// The time for a trim has not come yet.
    #[error("{0} is in the future: write end to delete all records")]
    Future(String),
    /// A time is refused.
    #[error(transparent)]
    Time(#[from] MomentError),
}

/// A position that is resolved to an offset in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The first offset of the log.
    Start,
    /// The current end.
    End,
    /// This offset.
    Exact(Offset),
    /// This number of records after the start.
    AfterStart(u64),
    /// This number of records before the end.
    BeforeEnd(u64),
    /// The first record at or after this time.
    Time(Timestamp),
}

/// First and last position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetRange {
    /// The first record.
    pub from: Place,
    /// The position after the last record; `None` reads without end.
    pub until: Option<Place>,
}

impl OffsetRange {
    /// Parses the text; relative times count from `now`.
    ///
    /// # Errors
    /// [`RangeError`] if the text is not a range, or the range ends before it starts.
    pub fn parse(text: &str, now: Timestamp) -> Result<Self, RangeError> {
        let range = match text.strip_prefix('@') {
            Some(times) => Self::parse_times(times, now).transpose()?,
            None => Self::parse_offsets(text),
        };
        let range = range.ok_or_else(|| RangeError::Form(text.to_owned()))?;
        if range.is_backwards() {
            return Err(RangeError::Backwards(text.to_owned()));
        }
        Ok(range)
    }

    /// Whether the range ends before it starts, whatever the offsets of a partition are.
    #[must_use]
    pub fn is_backwards(&self) -> bool {
        match (self.from, self.until) {
            (Place::Exact(from), Some(Place::Exact(until))) => until < from,
            (Place::Time(from), Some(Place::Time(until))) => until < from,
            _ => false,
        }
    }

    fn parse_offsets(text: &str) -> Option<Self> {
        let Some((from, until)) = text.split_once(':') else {
            return parse_from(text).map(|from| Self { from, until: None });
        };
        if from.is_empty() && until.is_empty() {
            return None;
        }
        let from = match from {
            "" => Place::Start,
            from => parse_from(from)?,
        };
        let until = match until {
            "" => None,
            name if named(name) == Some(Place::End) => Some(Place::End),
            number => Some(Place::Exact(parse_number(number).and_then(offset)?)),
        };
        Some(Self { from, until })
    }

    /// `T1`, `T1:`, `:T2`, `T1:T2`. Times contain colons themselves, so every colon is tried.
    fn parse_times(text: &str, now: Timestamp) -> Option<Result<Self, MomentError>> {
        let is_time = |text: &str| Moment::parse(text).is_ok();
        let is_end = |text: &str| named(text) == Some(Place::End);
        let colons = text.match_indices(':');
        let halves = colons.map(|(at, _)| (&text[..at], &text[at + 1..]));
        let (first, second) =
            std::iter::once((text, ""))
                .chain(halves)
                .find(|&(first, second)| {
                    (first, second) != ("", "")
                        && (first.is_empty() || is_time(first))
                        && (second.is_empty() || is_time(second) || is_end(second))
                })?;
        Some(Self::between(first, second, now))
    }

    fn between(first: &str, second: &str, now: Timestamp) -> Result<Self, MomentError> {
        let first = match first {
            "" => None,
            time => Some(Moment::parse_past(time)?),
        };
        let until = match (second, first) {
            ("", _) => None,
            (name, _) if named(name) == Some(Place::End) => Some(Place::End),
            // A duration after an absolute time counts from that time, otherwise from now.
            (time, Some(Moment::Absolute(base))) => {
                Some(Place::Time(Moment::parse(time)?.at(base)))
            }
            (time, _) => Some(Place::Time(Moment::parse_past(time)?.at(now))),
        };
        let from = first.map_or(Place::Start, |moment| Place::Time(moment.at(now)));
        Ok(Self { from, until })
    }

    /// The times among its two places.
    #[must_use]
    pub fn times(&self) -> Times {
        let time = |place| match place {
            Place::Time(time) => Some(time),
            _ => None,
        };
        Times {
            from: time(self.from),
            until: self.until.and_then(time),
        }
    }
}

/// The timestamps that a range asks for. Producers choose them, so they need not grow with the offsets, and each record
/// has to be checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Times {
    /// The earliest time.
    pub from: Option<Timestamp>,
    /// The first time that is too late.
    pub until: Option<Timestamp>,
}

impl Times {
    /// Whether a record with this timestamp is asked for.
    #[must_use]
    pub fn contains(&self, time: Timestamp) -> bool {
        self.from.is_none_or(|from| from <= time) && self.until.is_none_or(|until| time < until)
    }
}

impl Place {
    /// Parses one position: `start`, `end`, `N`, `+N`, `-N` or `@TIME`. Relative times count from `now`.
    ///
    /// # Errors
    /// [`RangeError`] if the text is not a position, or is a duration after now.
    pub fn parse(text: &str, now: Timestamp) -> Result<Self, RangeError> {
        match text.strip_prefix('@') {
            Some(time) => Ok(Self::Time(Moment::parse_past(time)?.at(now))),
            None => parse_from(text).ok_or_else(|| RangeError::Place(text.to_owned())),
        }
    }

    /// Parses the first record that a trim keeps: `start`, `end`, `N` or `@TIME`.
    ///
    /// # Errors
    /// [`RangeError`] for any other position, and for a time after `now`: a wrong year or zone must not delete everything.
    pub fn parse_first_kept(text: &str, now: Timestamp) -> Result<Self, RangeError> {
        match Self::parse(text, now) {
            Ok(Self::AfterStart(_) | Self::BeforeEnd(_)) | Err(RangeError::Place(_)) => {
                Err(RangeError::FirstKept(text.to_owned()))
            }
            Ok(Self::Time(time)) if time > now => Err(RangeError::Future(format_timestamp(time))),
            parsed => parsed,
        }
    }

    /// The offset in a partition. `at` is the first offset at or after the time, if this is a time
    /// and there is such a record.
    ///
    /// Relative positions are limited to the offsets of the partition. An exact offset is returned
    /// unchanged, even outside: the caller decides whether to wait for it.
    pub fn resolve(self, bounds: Bounds, at: Option<Offset>) -> Offset {
        match self {
            Self::Start => bounds.start,
            Self::End => bounds.end,
            Self::Exact(offset) => offset,
            Self::AfterStart(records) => {
                let offset = bounds.start.checked_add(records);
                offset.unwrap_or(Offset::MAX).min(bounds.end)
            }
            Self::BeforeEnd(records) => {
                Offset::new(bounds.end.get().saturating_sub(records)).max(bounds.start)
            }
            Self::Time(_) => at.unwrap_or(bounds.end),
        }
    }
}

fn parse_from(text: &str) -> Option<Place> {
    match text.as_bytes().first()? {
        b'+' => parse_number(&text[1..]).map(Place::AfterStart),
        b'-' => parse_number(&text[1..]).map(Place::BeforeEnd),
        b'0'..=b'9' => parse_number(text).and_then(offset).map(Place::Exact),
        _ => named(text),
    }
}

/// The two ends of a log, by the names that Kafka's tools and clients have for them.
fn named(text: &str) -> Option<Place> {
    match text.to_ascii_lowercase().as_str() {
        "start" | "earliest" | "beginning" | "oldest" | "smallest" => Some(Place::Start),
        "end" | "latest" | "newest" | "largest" => Some(Place::End),
        _ => None,
    }
}

/// Digits only: the standard parser would take a second sign.
fn parse_number(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|b| b.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

fn offset(number: u64) -> Option<Offset> {
    (number <= Offset::MAX.get()).then(|| Offset::new(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_767_225_600_000);
    const HOUR: i64 = 3_600_000;

    fn parse(text: &str) -> (Place, Option<Place>) {
        let range = OffsetRange::parse(text, NOW).unwrap_or_else(|error| panic!("{text}: {error}"));
        (range.from, range.until)
    }

    fn exact(offset: u64) -> Place {
        Place::Exact(Offset::new(offset))
    }

    fn ago(hours: i64) -> Place {
        Place::Time(Timestamp::from_millis(NOW.millis() - hours * HOUR))
    }

    #[test]
    fn absolute_and_relative_offset_ranges_are_parsed() {
        assert_eq!(parse("start"), (Place::Start, None));
        assert_eq!(parse("end"), (Place::End, None));
        assert_eq!(parse("0"), (exact(0), None));
        assert_eq!(parse("17"), (exact(17), None));
        assert_eq!(parse("17:"), (exact(17), None));
        assert_eq!(parse("+5"), (Place::AfterStart(5), None));
        assert_eq!(parse("-5"), (Place::BeforeEnd(5), None));
        assert_eq!(parse("3:9"), (exact(3), Some(exact(9))));
        assert_eq!(parse("3:3"), (exact(3), Some(exact(3))));
        assert_eq!(parse(":9"), (Place::Start, Some(exact(9))));
        assert_eq!(parse(":end"), (Place::Start, Some(Place::End)));
        assert_eq!(parse("3:end"), (exact(3), Some(Place::End)));
        assert_eq!(parse("-3:end"), (Place::BeforeEnd(3), Some(Place::End)));
        assert_eq!(parse("start:end"), (Place::Start, Some(Place::End)));
    }

    #[test]
    fn offset_ranges_accept_aliases_such_as_earliest_and_latest() {
        for name in ["earliest", "beginning", "oldest", "smallest", "EARLIEST"] {
            assert_eq!(parse(name), (Place::Start, None), "{name}");
            assert_eq!(parse(&format!("{name}:9")), (Place::Start, Some(exact(9))));
        }
        for name in ["latest", "newest", "largest", "End"] {
            assert_eq!(Place::parse(name, NOW), Ok(Place::End), "{name}");
            assert_eq!(parse(&format!("3:{name}")), (exact(3), Some(Place::End)));
            assert_eq!(parse(&format!("@-1h:{name}")), (ago(1), Some(Place::End)));
        }
    }

    #[test]
    fn absolute_and_relative_time_ranges_are_parsed() {
        assert_eq!(parse("@-1h"), (ago(1), None));
        assert_eq!(parse("@-1h:"), (ago(1), None));
        assert_eq!(parse("@-1h:end"), (ago(1), Some(Place::End)));
        assert_eq!(parse("@-48h:-24h"), (ago(48), Some(ago(24))));
        assert_eq!(parse("@:-1hr"), (Place::Start, Some(ago(1))));
        assert_eq!(parse("@2026-01-01"), (Place::Time(NOW), None));
        assert_eq!(parse("@2026-01-01T00:00:00Z"), (Place::Time(NOW), None));
        assert_eq!(parse("@1767225600"), (Place::Time(NOW), None));
        assert_eq!(parse("@1767225600000"), (Place::Time(NOW), None));
        // A length after an absolute time counts from that time.
        assert_eq!(parse("@2026-01-01:1h"), (Place::Time(NOW), Some(ago(-1))));
        // Colons inside of both times.
        for (text, until) in [
            ("@2025-12-31T22:00:00Z:2025-12-31T23:00:00Z", ago(1)),
            ("@2025-12-31T22:00:2025-12-31T23:00", ago(1)),
            ("@2025-12-31T22:00:00Z:end", Place::End),
        ] {
            assert_eq!(parse(text), (ago(2), Some(until)), "{text}");
        }
    }

    #[test]
    fn malformed_and_reversed_offset_ranges_are_refused() {
        for bad in [
            "",
            ":",
            "@",
            "@:",
            "begin",
            "1.5",
            "--1",
            "+-1",
            "1:-2",
            "1:2:3",
            "end5",
            "@now",
            "@1",
            "9223372036854775808",
            ":9223372036854775808",
            "99999999999999999999",
            "@end",
            "5:start",
            "@-1h:start",
        ] {
            let result = OffsetRange::parse(bad, NOW);
            assert_eq!(result, Err(RangeError::Form(bad.to_owned())), "{bad}");
        }
        for backwards in [
            "9:3",
            "@-1h:-2h",
            "@2026-01-01:-1h",
            "@2026-01-02:2026-01-01",
        ] {
            let error = RangeError::Backwards(backwards.to_owned());
            assert_eq!(OffsetRange::parse(backwards, NOW), Err(error));
        }
    }

    #[test]
    fn relative_offsets_are_clamped_to_the_partition_bounds() {
        let bounds = Bounds {
            start: Offset::new(10),
            end: Offset::new(20),
        };
        let resolve = |place: Place| place.resolve(bounds, None).get();
        assert_eq!(resolve(Place::Start), 10);
        assert_eq!(resolve(Place::End), 20);
        assert_eq!(resolve(Place::AfterStart(3)), 13);
        assert_eq!(resolve(Place::AfterStart(30)), 20);
        assert_eq!(resolve(Place::AfterStart(u64::MAX)), 20);
        assert_eq!(resolve(Place::BeforeEnd(3)), 17);
        assert_eq!(resolve(Place::BeforeEnd(300)), 10);
        assert_eq!(resolve(exact(5)), 5);
        assert_eq!(resolve(exact(50)), 50);
        assert_eq!(resolve(ago(1)), 20);
        assert_eq!(ago(1).resolve(bounds, Some(Offset::new(15))).get(), 15);
    }

    #[test]
    fn the_position_parser_accepts_one_offset_or_time_but_not_a_range() {
        assert_eq!(Place::parse("-50", NOW), Ok(Place::BeforeEnd(50)));
        assert_eq!(Place::parse("@-1h", NOW), Ok(ago(1)));
        assert_eq!(Place::parse("@2025-12-31T22:00", NOW), Ok(ago(2)));
        assert!(Place::parse("3:9", NOW).is_err());
    }

    #[test]
    fn a_trim_takes_a_named_position_an_offset_or_a_past_time() {
        let parse = |text| Place::parse_first_kept(text, NOW);
        assert_eq!(parse("latest"), Ok(Place::End));
        assert_eq!(parse("earliest"), Ok(Place::Start));
        assert_eq!(parse("7"), Ok(exact(7)));
        assert_eq!(parse("@-1h"), Ok(ago(1)));
        for bad in ["", "middle", "-1", "+1", "@", "@7d", "@2026-01-01T00:01"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_duration_without_its_minus_sign_is_refused_wherever_it_counts_from_now() {
        let error = RangeError::Time(MomentError::Future("7d".to_owned()));
        assert_eq!(Place::parse("@7d", NOW), Err(error.clone()));
        for text in ["@7d", "@7d:end", "@:7d", "@-9d:7d"] {
            assert_eq!(OffsetRange::parse(text, NOW), Err(error.clone()), "{text}");
        }
    }

    #[test]
    fn a_range_of_times_includes_its_start_and_excludes_its_end() {
        let contained = |text| {
            let times = OffsetRange::parse(text, NOW).unwrap().times();
            let before = |hours: i64| Timestamp::from_millis(NOW.millis() - hours * HOUR);
            [3, 2, 1].map(|hours| times.contains(before(hours)))
        };
        assert_eq!(contained("@-2h:-1h"), [false, true, false]);
        assert_eq!(contained("@-2h"), [false, true, true]);
        assert_eq!(contained("@:-1h"), [true, true, false]);
        assert_eq!(contained("5:9"), [true; 3]);
    }
}
