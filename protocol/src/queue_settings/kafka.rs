//! Kafka's names and notation for the settings of queues, which it calls share groups.

use std::time::Duration;

use super::QueueSettingError;
use crate::messages::ConfigChange;
use crate::units::{format_duration, parse_duration};

/// How Kafka writes a value.
#[derive(Debug, Clone, Copy)]
pub enum Form {
    /// `earliest`, `latest` or `by_duration:PT2H`.
    Start,
    /// A number of milliseconds.
    Millis,
    /// Any other number.
    Number,
    /// `true` or `false`.
    Flag,
    /// `read_committed` or `read_uncommitted`.
    Isolation,
    /// A topic, or nothing.
    Topic,
}

/// Highwater's name, and Kafka's.
#[rustfmt::skip]
pub const SETTINGS: [(&str, &str, Form); 10] = [
    ("start", "share.auto.offset.reset", Form::Start),
    ("lease", "share.record.lock.duration.ms", Form::Millis),
    ("attempts", "share.delivery.count.limit", Form::Number),
    ("leased.max", "share.partition.max.record.locks", Form::Number),
    ("isolation", "share.isolation.level", Form::Isolation),
    ("renew", "share.renew.acknowledge.enable", Form::Flag),
    ("session.timeout", "share.session.timeout.ms", Form::Millis),
    ("heartbeat.interval", "share.heartbeat.interval.ms", Form::Millis),
    ("dead.letters", "errors.deadletterqueue.topic.name", Form::Topic),
    ("dead.letters.copy", "errors.deadletterqueue.copy.record.enable", Form::Flag),
];

/// Highwater's name for one of Kafka's. Any other name stays.
#[must_use]
pub fn native_key(name: &str) -> &str {
    let found = SETTINGS.iter().find(|one| one.1 == name);
    found.map_or(name, |one| one.0)
}

/// A change in Highwater's notation, if it has one of Kafka's names. Any other change stays. The coordinator checks the range.
///
/// Call it before a request is sent: permissions and stored settings know only Highwater's names.
///
/// # Errors
/// The value does not have Kafka's form.
pub fn to_native(name: &str, text: Option<&str>) -> Result<ConfigChange, QueueSettingError> {
    let value = match (text, SETTINGS.iter().find(|one| one.1 == name)) {
        (Some(text), Some((.., form))) => {
            let refuse = |form| QueueSettingError(format!("{name} must be {form}"));
            Some(form.read(text.trim()).map_err(refuse)?)
        }
        _ => text.map(str::to_owned),
    };
    let key = native_key(name).to_owned();
    Ok(ConfigChange { key, value })
}

impl Form {
    /// The native text, or what was expected.
    fn read(self, text: &str) -> Result<String, &'static str> {
        let lower = text.to_ascii_lowercase();
        Ok(match (self, lower.as_str()) {
            (Self::Start, "earliest" | "latest") | (Self::Number, _) => lower,
            (Self::Start, age) => {
                read_age(age).ok_or("earliest, latest, or such as by_duration:PT2H")?
            }
            (Self::Millis, ms) => {
                let ms = ms.parse::<u32>().map_err(|_| "a number of ms")?;
                format_duration(Duration::from_millis(ms.into()))
            }
            (Self::Flag, "true") => "on".to_owned(),
            (Self::Flag, "false") => "off".to_owned(),
            (Self::Flag, _) => return Err("true or false"),
            (Self::Isolation, "read_committed" | "read_uncommitted") => lower.replace("read_", ""),
            (Self::Isolation, _) => return Err("read_committed or read_uncommitted"),
            (Self::Topic, "") => "none".to_owned(),
            (Self::Topic, _) if text == "none" => return Err("empty, or a topic of another name"),
            (Self::Topic, _) => text.to_owned(),
        })
    }
}

/// `by_duration:p1dt2h` (ISO 8601) is `1d2h`.
fn read_age(text: &str) -> Option<String> {
    let period = text.strip_prefix("by_duration:p")?;
    let (days, time) = period.split_once('t').unwrap_or((period, ""));
    let has_units = |text: &str, units: &[char]| {
        let mut parts = text.split_inclusive(char::is_alphabetic);
        parts.all(|part| part.len() > 1 && part.ends_with(units))
    };
    let is_valid = has_units(days, &['d']) && has_units(time, &['h', 'm', 's']);
    Some(format!("{days}{time}")).filter(|age| is_valid && parse_duration(age).is_ok())
}
