//! The logical types of dates and times, in ISO 8601. Neither direction rounds.

use highwater_protocol::time::{DateTime, format_date_and_time};
use serde_json::Value;

use super::Kind;

const SECONDS_PER_DAY: i64 = 86_400;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// What an int or a long counts.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Time {
    form: Form,
    /// The digits of a second that it keeps.
    digits: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Hash)]
enum Form {
    Date,
    TimeOfDay,
    Timestamp,
    LocalTimestamp,
}

impl Time {
    /// A logical type on another base type has no meaning.
    pub(super) fn of(kind: Kind, json: &Value) -> Option<Self> {
        let (form, digits) = match (kind, json["logicalType"].as_str()?) {
            (Kind::Int, "date") => (Form::Date, 0),
            (Kind::Int, "time-millis") => (Form::TimeOfDay, 3),
            (Kind::Long, "time-micros") => (Form::TimeOfDay, 6),
            (Kind::Long, "timestamp-millis") => (Form::Timestamp, 3),
            (Kind::Long, "timestamp-micros") => (Form::Timestamp, 6),
            (Kind::Long, "timestamp-nanos") => (Form::Timestamp, 9),
            (Kind::Long, "local-timestamp-millis") => (Form::LocalTimestamp, 3),
            (Kind::Long, "local-timestamp-micros") => (Form::LocalTimestamp, 6),
            (Kind::Long, "local-timestamp-nanos") => (Form::LocalTimestamp, 9),
            _ => return None,
        };
        Some(Self { form, digits })
    }

    /// `None` outside the years 1 to 9999, and for a time of day outside a day.
    pub(super) fn text(self, count: i64) -> Option<String> {
        let per_second = 10_i64.pow(self.digits);
        let seconds = match self.form {
            Form::Date => count.checked_mul(SECONDS_PER_DAY)?,
            _ => count.div_euclid(per_second),
        };
        let (date, time) = format_date_and_time(seconds)?;
        let (fraction, width) = (count.rem_euclid(per_second), self.digits as usize);
        match self.form {
            _ if date.starts_with("0000") => None,
            Form::Date => Some(date),
            Form::TimeOfDay if !(0..SECONDS_PER_DAY).contains(&seconds) => None,
            Form::TimeOfDay => Some(format!("{time}.{fraction:0width$}")),
            Form::Timestamp => Some(format!("{date}T{time}.{fraction:0width$}Z")),
            Form::LocalTimestamp => Some(format!("{date}T{time}.{fraction:0width$}")),
        }
    }

    /// A timestamp without an offset is in UTC. A date may come with the time of midnight, as pandas writes it.
    pub(super) fn count(self, text: &str) -> Option<i64> {
        let time = match self.form {
            Form::TimeOfDay => DateTime::parse_time_of_day(text)?,
            _ => DateTime::parse(text)?,
        };
        let allows_zone = matches!(
            (self.form, time.zone),
            (_, None) | (Form::Date, Some(0)) | (Form::Timestamp, _)
        );
        let nanos = time.total_nanos();
        let unit = i128::from(match self.form {
            Form::Date => SECONDS_PER_DAY * NANOS_PER_SECOND,
            _ => NANOS_PER_SECOND / 10_i64.pow(self.digits),
        });
        i64::try_from(nanos / unit)
            .ok()
            .filter(|_| allows_zone && time.is_exact && nanos % unit == 0)
    }

    /// What [`Self::count`] takes, for an error.
    pub(super) fn advice(self) -> String {
        let example = match self.form {
            Form::Date => return "a date such as \"2026-03-04\"".to_owned(),
            Form::TimeOfDay => "\"12:30:00\", without an offset and",
            Form::Timestamp => "\"2026-03-04T12:30:00Z\",",
            Form::LocalTimestamp => "\"2026-03-04T12:30:00\", without an offset and",
        };
        format!(
            "a time such as {example} with at most {} digits after the point",
            self.digits
        )
    }
}
