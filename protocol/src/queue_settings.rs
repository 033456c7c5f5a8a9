//! The settings of a queue, and the headers that queues read and write.

#[doc(hidden)]
pub mod kafka;

use std::ops::RangeInclusive;
use std::time::Duration;

use thiserror::Error;

use crate::ids::TopicName;
use crate::messages::{AlterQueueRequest, Isolation, QueueAction, QueueDefinition, QueueKind};
use crate::units::{format_duration, parse_duration};

/// Most unfinished records of a queue in one partition.
pub const UNFINISHED_MAX: u32 = 100_000;

/// With a fixed delay, a batch that is further ahead of the cluster's time counts as appended now, in ms. Waiting for its
/// timestamp would hold up all later ones.
#[doc(hidden)]
pub const AHEAD_MS_MAX: i64 = 5000;

/// Names of headers. Their values are text. Those that begin with `__dlq` are Kafka's (KIP-1191).
pub mod header {
    /// With `delay=header`: the record waits until this time, in ms since 1970.
    pub const NOT_BEFORE: &str = "highwater-not-before";
    /// The topic of a dead letter's original.
    pub const TOPIC: &str = "__dlq.errors.topic";
    /// Its partition.
    pub const PARTITION: &str = "__dlq.errors.partition";
    /// Its offset.
    pub const OFFSET: &str = "__dlq.errors.offset";
    /// The queue.
    pub const GROUP: &str = "__dlq.errors.group";
    /// Number of deliveries.
    pub const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
    /// Why the record is dead.
    pub const MESSAGE: &str = "__dlq.errors.message";
    /// The id of the original's topic.
    pub const TOPIC_ID: &str = "highwater-dead-topic-id";
    /// The original's timestamp, if it could be read.
    pub const TIMESTAMP: &str = "highwater-dead-timestamp";
    /// Why the dead letter is no complete copy of the original. A complete one lacks this header.
    pub const OMITTED: &str = "highwater-dead-omitted";
    /// Marks the letter of a job that was deleted before it was done. The value is the number of consecutive offsets that the
    /// letter stands for. Such a letter also has [`OMITTED`], and no key or value.
    pub const EXPIRED: &str = "highwater-dead-expired";

    /// The time in [`NOT_BEFORE`]. Many languages compute it as a float, whose fraction is rounded up so that no job is early.
    #[must_use]
    pub fn millis_in(text: &[u8]) -> Option<i64> {
        let text = str::from_utf8(text).ok()?.trim_ascii();
        let number = text.parse::<f64>().ok()?;
        // As milliseconds, ten digits are a time in 1970, and the job would run at once.
        if (1e9..1e10).contains(&number) {
            return Some((number * 1000.0).ceil() as i64);
        }
        text.parse::<i64>().ok().or_else(|| {
            let millis = number.ceil();
            (millis.abs() < i64::MAX as f64).then_some(millis as i64)
        })
    }

    /// Whether a queue adds this header to dead letters.
    #[must_use]
    pub fn is_of_dead_letter(name: &str) -> bool {
        name.starts_with("__dlq.errors.") || name.starts_with("highwater-dead-")
    }
}

/// Each setting with its default. A share group differs only in its start.
const DEFAULTS: [(&str, &str); 13] = [
    ("start", "earliest"),
    ("lease", "30s"),
    ("attempts", "5"),
    ("backoff", "1s..5m"),
    ("order", "none"),
    ("delay", "none"),
    ("dead.letters", "none"),
    ("dead.letters.copy", "on"),
    ("isolation", "committed"),
    ("leased.max", "2000"),
    ("renew", "on"),
    ("session.timeout", "45s"),
    ("heartbeat.interval", "5s"),
];

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const VALUE_BYTES_MAX: usize = 255;

/// Where a queue begins in the partitions that a topic has when the queue gets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueStart {
    /// At the log start.
    Earliest,
    /// At the end.
    Latest,
    /// At the first record that is at most this old, in ms.
    Ago(u64),
}

/// When a record is delivered for the first time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueDelay {
    /// At once.
    None,
    /// This long after the newest timestamp of its batch, in ms.
    Fixed(u64),
    /// At the time in its header [`header::NOT_BEFORE`].
    Header,
}

/// The settings in force.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSettings {
    /// `start`
    pub start: QueueStart,
    /// `lease`, in ms.
    pub lease_ms: u32,
    /// `attempts`
    pub attempts: u16,
    /// `backoff`: the first and the longest pause, in ms.
    pub backoff_ms: RangeInclusive<u64>,
    /// `order=key`
    pub is_ordered: bool,
    /// `delay`
    pub delay: QueueDelay,
    /// `dead.letters`
    pub dead_letters: Option<TopicName>,
    /// `dead.letters.copy`
    pub copies_dead: bool,
    /// `isolation`
    pub isolation: Isolation,
    /// `leased.max`, in each partition.
    pub leased_max: u32,
    /// `renew`
    pub may_renew: bool,
    /// `session.timeout`, in ms.
    pub session_ms: u32,
    /// `heartbeat.interval`, in ms; at most a third of the session.
    pub heartbeat_ms: u32,
    /// Whether leasing is paused.
    pub is_paused: bool,
    /// Whether the queue began as a share group.
    pub is_share_group: bool,
}

/// A setting is unknown, or has an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct QueueSettingError(String);

/// Checks that queues have a setting with this name.
///
/// # Errors
/// [`QueueSettingError`], with the names that they have.
pub fn check_key(key: &str) -> Result<(), QueueSettingError> {
    let keys = DEFAULTS.map(|(key, _)| key);
    if keys.contains(&key) {
        return Ok(());
    }
    let keys = keys.join(", ");
    Err(QueueSettingError(format!(
        "queues have no setting `{key:.80}`, only: {keys}"
    )))
}

/// The dead-letter topic of a new queue that names none.
///
/// # Errors
/// [`QueueSettingError`] if no topic can have that name.
pub fn default_dead_letters(queue: &str) -> Result<String, QueueSettingError> {
    let name = format!("{queue}.dead");
    match TopicName::new(&name) {
        Ok(_) => Ok(name),
        Err(error) => Err(QueueSettingError(format!(
            "the dead-letter topic cannot be named after the queue ({error}): set dead.letters to a topic, or to none"
        ))),
    }
}

/// The dead-letter topic of a share group that names none. Its clients cannot be asked for another name, so the group's is cut
/// short, and has `_` for each character that a topic cannot have.
#[doc(hidden)]
#[must_use]
pub fn share_group_dead_letters(group: &str) -> String {
    let is_legal = |it: char| it.is_ascii_alphanumeric() || ".-".contains(it);
    let legal = group.chars().map(|it| if is_legal(it) { it } else { '_' });
    legal.take(200).chain(".dead".chars()).collect()
}

impl QueueDefinition {
    /// A queue with default settings.
    #[must_use]
    pub const fn new(kind: QueueKind) -> Self {
        Self {
            kind,
            settings: Vec::new(),
            is_paused: false,
        }
    }

    /// Every setting with the text of its value in force.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, &str)> {
        DEFAULTS.into_iter().map(|(key, default)| {
            let own = self.settings.iter().find(|entry| entry.key == key);
            let is_latest = key == "start" && self.kind != QueueKind::Created;
            let default = if is_latest { "latest" } else { default };
            (key, own.map_or(default, |entry| &entry.value))
        })
    }

    /// The settings in force.
    ///
    /// # Errors
    /// [`QueueSettingError`] for the first invalid value.
    pub fn parse(&self) -> Result<QueueSettings, QueueSettingError> {
        let session_ms = self.time("session.timeout", 1000..=HOUR_MS)?;
        Ok(QueueSettings {
            start: self.read(
                "start",
                "earliest, latest, or an age such as 2h",
                |text| match text {
                    "earliest" => Some(QueueStart::Earliest),
                    "latest" => Some(QueueStart::Latest),
                    age => millis(age, 0..=36_500 * DAY_MS).map(QueueStart::Ago),
                },
            )?,
            lease_ms: self.time("lease", 100..=12 * HOUR_MS)?,
            attempts: self.number("attempts", 10_000)?,
            backoff_ms: self.read(
                "backoff",
                "none, a pause, or a range such as 1s..5m, up to 7d",
                backoff,
            )?,
            is_ordered: self.switch("order", ["none", "key"])?,
            delay: self.read(
                "delay",
                "none, header, or a duration up to 365d",
                |text| match text {
                    "none" => Some(QueueDelay::None),
                    "header" => Some(QueueDelay::Header),
                    delay => millis(delay, 0..=365 * DAY_MS).map(QueueDelay::Fixed),
                },
            )?,
            dead_letters: self.read("dead.letters", "none, or a topic", |text| match text {
                "none" => Some(None),
                name => TopicName::new(name).ok().map(Some),
            })?,
            copies_dead: self.switch("dead.letters.copy", ["off", "on"])?,
            isolation: match self.switch("isolation", ["uncommitted", "committed"])? {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            },
            leased_max: self.number("leased.max", 50_000)?.into(),
            may_renew: self.switch("renew", ["off", "on"])?,
            session_ms,
            heartbeat_ms: self
                .time("heartbeat.interval", 100..=HOUR_MS)?
                .min(session_ms / 3),
            is_paused: self.is_paused,
            is_share_group: self.kind == QueueKind::Shared,
        })
    }

    fn read<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, QueueSettingError> {
        let (_, text) = self
            .values()
            .find(|(one, _)| *one == key)
            .unwrap_or_default();
        let value = parse(text).filter(|_| text.len() <= VALUE_BYTES_MAX);
        value.ok_or_else(|| {
            QueueSettingError(format!("{key} is `{text:.80}`; it must be {expected}"))
        })
    }

    fn switch(&self, key: &str, [off, on]: [&str; 2]) -> Result<bool, QueueSettingError> {
        self.read(key, &format!("{off} or {on}"), |text| {
            (text == off || text == on).then_some(text == on)
        })
    }

    fn number(&self, key: &str, max: u16) -> Result<u16, QueueSettingError> {
        self.read(key, &format!("a number from 1 to {max}"), |text| {
            text.parse()
                .ok()
                .filter(|number| (1..=max).contains(number))
        })
    }

    fn time(&self, key: &str, range: RangeInclusive<u64>) -> Result<u32, QueueSettingError> {
        let [min, max] =
            [range.start(), range.end()].map(|ms| format_duration(Duration::from_millis(*ms)));
        self.read(key, &format!("a duration from {min} to {max}"), |text| {
            millis(text, range.clone())?.try_into().ok()
        })
    }
}

fn millis(text: &str, range: RangeInclusive<u64>) -> Option<u64> {
    let millis = parse_duration(text).ok()?.as_millis().try_into().ok()?;
    range.contains(&millis).then_some(millis)
}

fn backoff(text: &str) -> Option<RangeInclusive<u64>> {
    if text == "none" {
        return Some(0..=0);
    }
    let (first, longest) = text.split_once("..").unwrap_or((text, text));
    let first = millis(first, 1..=7 * DAY_MS)?;
    Some(first..=millis(longest, first..=7 * DAY_MS)?)
}

impl AlterQueueRequest {
    /// A request that changes nothing besides its action.
    #[must_use]
    pub fn new(queue: impl Into<String>, action: QueueAction) -> Self {
        Self {
            queue: queue.into(),
            action,
            settings: Vec::new(),
            add_topics: Vec::new(),
            remove_topics: Vec::new(),
            is_paused: None,
            positions: Vec::new(),
            redriven: Vec::new(),
            needs_no_members: false,
            validate_only: false,
            handled: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::header::millis_in;

    #[test]
    fn the_time_in_a_header_is_a_decimal_number_that_is_rounded_up() {
        for (text, millis) in [
            ("1800000000000", Some(1_800_000_000_000)),
            ("1800000000000.0", Some(1_800_000_000_000)),
            ("1800000000000.25", Some(1_800_000_000_001)),
            ("1.800000000001E12", Some(1_800_000_000_001)),
            (" 7\n", Some(7)),
            ("1800000000", Some(1_800_000_000_000)),
            ("1800000000.5", Some(1_800_000_000_500)),
            ("-1", Some(-1)),
            ("9223372036854775807", Some(i64::MAX)),
            ("9223372036854775808", None),
            ("2100-01-01T00:00:00Z", None),
            ("NaN", None),
            ("-inf", None),
            ("", None),
        ] {
            assert_eq!(millis_in(text.as_bytes()), millis, "{text:?}");
        }
        assert_eq!(millis_in(&1_800_000_000_000_i64.to_be_bytes()), None);
    }
}
