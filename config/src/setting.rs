//! One setting: its name, its kind, its bounds, its default, what it means.

use std::time::Duration;

use thiserror::Error;

use crate::address;
use crate::agreement::IfDifferent;
use crate::scale::{AUTO, machine_scale};
use crate::table::Section;
use crate::units::{
    Ratio, UnitError, format_duration, format_ratio, format_size, parse_duration, parse_ratio,
    parse_size,
};

/// A setting as the table holds it.
#[derive(Debug, Clone, Copy)]
pub struct Setting {
    /// Its name, words separated by dots.
    pub key: &'static str,
    /// Names that other products have for it, accepted as well.
    pub aliases: &'static [&'static str],
    /// What its values look like.
    pub kind: Kind,
    /// The word for "no value" if there may be none, such as `unlimited`.
    pub none: Option<&'static str>,
    /// Its default as it is written.
    pub default: &'static str,
    /// What it means: whole sentences, the first on its own says the essence.
    pub doc: &'static str,
    /// If its default follows the cores: the number that is multiplied by [`machine_scale`].
    pub(crate) scaled: Option<u64>,
    /// What happens while brokers have different values.
    pub(crate) if_different: IfDifferent,
    /// Where its value is kept.
    pub(crate) place: Section,
}

/// What the values of a setting look like. Bounds are inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A whole number.
    Number {
        /// Smallest.
        min: u64,
        /// Largest.
        max: u64,
    },
    /// A number of bytes.
    Size {
        /// Smallest.
        min: u64,
        /// Largest.
        max: u64,
    },
    /// A length of time.
    Duration {
        /// Shortest, in milliseconds.
        min_ms: u64,
        /// Longest, in milliseconds.
        max_ms: u64,
    },
    /// A share of a whole, from 0 to 1, with at most six decimal places.
    Ratio,
    /// One of some words.
    Choice(&'static [Choice]),
    /// A short text.
    Text,
    /// A path.
    Path,
    /// `host:port`
    Address {
        /// Whether port 0, "any free one", makes sense.
        port_zero: bool,
    },
    /// A list of `host:port`.
    Addresses,
    /// A list of `name://host:port`.
    Listeners {
        /// Whether port 0, "any free one", makes sense.
        port_zero: bool,
    },
    /// A list of host names.
    Hosts,
    /// A log level or a list of `target=level`.
    LogFilter,
}

/// One of the words that a setting can be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// The word.
    pub word: &'static str,
    /// How other products spell it, accepted as well.
    pub spellings: &'static [&'static str],
    /// Why it is refused, for a word that is known but does not work.
    pub refused: Option<&'static str>,
}

/// A value that was read and fits its setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    None,
    Number(u64),
    Duration(Duration),
    Text(String),
    List(Vec<String>),
}

/// Why a text is not a value of a setting. Reads on behind the text.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ValueError {
    /// A duration or a size that cannot be read.
    #[error(transparent)]
    Unit(#[from] UnitError),
    /// Not a whole number.
    #[error("is not a whole number")]
    NotANumber,
    /// Outside of the bounds.
    #[error("is out of range; allowed is {min} to {max}")]
    OutOfRange {
        /// The lower bound as it would be written.
        min: String,
        /// The upper bound as it would be written.
        max: String,
    },
    /// Not one of the words.
    #[error("is not one of {allowed}")]
    NotAChoice {
        /// The words.
        allowed: String,
    },
    /// A word that is known but does not work.
    #[error("{0}")]
    Unsupported(&'static str),
    /// Nothing there.
    #[error("must not be empty")]
    Empty,
    /// Contains a control character.
    #[error("contains a control character")]
    ControlCharacter,
    /// Longer than a text of a setting may be.
    #[error("is {length} bytes long; the limit is {limit}")]
    TooLong {
        /// Its length.
        length: usize,
        /// The limit.
        limit: usize,
    },
    /// Not an address.
    #[error("is not an address: {0}")]
    Address(#[from] address::AddressError),
    /// A part of a log filter that cannot be read.
    #[error(
        "has the part {part:?}, which is neither a level (off, error, warn, info, debug, trace) nor `target=level`"
    )]
    LogFilter {
        /// The part.
        part: String,
    },
    /// A value of another kind, such as a list where a number belongs.
    #[error("is {found}; {expected} is expected")]
    WrongKind {
        /// What it is.
        found: &'static str,
        /// What it should be.
        expected: &'static str,
    },
}

/// The name of a listener that has none in the configuration.
const DEFAULT_LISTENER: &str = "kafka";

/// Longest text that a setting can have.
const TEXT_BYTES_MAX: usize = highwater_protocol::limits::CONFIG_VALUE_BYTES_MAX;

impl Kind {
    /// The lower and the upper bound as they would be written; empty for a kind without bounds.
    fn bounds(self) -> (String, String) {
        match self {
            Self::Number { min, max } => (min.to_string(), max.to_string()),
            Self::Size { min, max } => (format_size(min), format_size(max)),
            Self::Duration { min_ms, max_ms } => (
                format_duration(Duration::from_millis(min_ms)),
                format_duration(Duration::from_millis(max_ms)),
            ),
            Self::Ratio => ("0".to_owned(), "1".to_owned()),
            _ => (String::new(), String::new()),
        }
    }

    fn out_of_range(self) -> ValueError {
        let (min, max) = self.bounds();
        ValueError::OutOfRange { min, max }
    }

    /// Whether there can be several values.
    pub(crate) const fn is_list(self) -> bool {
        matches!(self, Self::Addresses | Self::Listeners { .. } | Self::Hosts)
    }
}

impl Setting {
    /// Its name, then its aliases.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.key).chain(self.aliases.iter().copied())
    }

    /// Whether a topic can have its own value.
    #[must_use]
    pub fn is_topic(&self) -> bool {
        matches!(
            self.place,
            Section::Topic { .. } | Section::TopicOnly { .. }
        )
    }

    /// Whether its default is a multiple of [`machine_scale`], so that brokers on different machines have different values.
    #[must_use]
    pub const fn follows_cores(&self) -> bool {
        self.scaled.is_some()
    }

    /// What its default `auto` becomes on a machine with this scale. `None` if it has another default, or if `auto` is its word
    /// for "no value". A size that does not follow the cores is a rate without a fixed limit, because the disk paces its work.
    pub(crate) fn auto_value(&self, scale: usize) -> Option<Value> {
        if let Some(share) = self.scaled {
            return Some(Value::Number(share * scale as u64));
        }
        match (self.kind, self.default, self.none) {
            (Kind::Size { max, .. }, AUTO, None) => Some(Value::Number(max)),
            (Kind::Size { .. }, AUTO, Some("unlimited")) => Some(Value::None),
            _ => None,
        }
    }

    /// Whether a broker has no default for it.
    pub(crate) fn is_topic_only(&self) -> bool {
        matches!(self.place, Section::TopicOnly { .. })
    }

    pub(crate) fn is_local_retention(&self) -> bool {
        self.key.starts_with("local.retention.")
    }

    /// When a change takes effect, for people.
    #[must_use]
    pub const fn takes_effect(&self) -> &'static str {
        match self.place {
            Section::Broker { .. } => "at the next start of the broker",
            Section::TopicOnly { .. } => {
                "at once; only a topic can have it, not a broker or its environment"
            }
            Section::Topic { .. } => {
                "for a topic's own value at once, for the broker's default at its next start"
            }
        }
    }

    /// What its values look like, for people.
    #[must_use]
    pub fn describe_values(&self) -> String {
        let (min, max) = self.kind.bounds();
        let values = match self.kind {
            Kind::Number { .. } => format!("number, {min} to {max}"),
            Kind::Size { .. } => format!("size, {min} to {max}"),
            Kind::Duration { .. } => format!("duration, {min} to {max}"),
            Kind::Ratio => format!("ratio, {min} to {max}"),
            Kind::Choice(choices) => format!("one of {}", words(choices)),
            Kind::Text => "text".to_owned(),
            Kind::Path => "path".to_owned(),
            Kind::Address { .. } => "host:port".to_owned(),
            Kind::Addresses => "list of host:port".to_owned(),
            Kind::Listeners { .. } => "list of host:port or name://host:port".to_owned(),
            Kind::Hosts => "list of host names".to_owned(),
            Kind::LogFilter => {
                "off, error, warn, info, debug, trace, or a list of target=level".to_owned()
            }
        };
        match (self.none, self.auto_value(1).is_some()) {
            (Some(none), true) => format!("{values}; or {AUTO} or {none}"),
            (Some(none), false) => format!("{values}; or {none}"),
            (None, true) => format!("{values}; or {AUTO}"),
            (None, false) => values,
        }
    }

    /// Reads a value. `key` is the name under which it was given, which may be an alias: the value of
    /// a name in `ms` may be a bare number, since the name is its unit.
    pub(crate) fn parse(&self, key: &str, text: &str) -> Result<Value, ValueError> {
        let text = if self.kind == Kind::Path {
            text
        } else {
            text.trim()
        };
        if text.len() > TEXT_BYTES_MAX {
            return Err(ValueError::TooLong {
                length: text.len(),
                limit: TEXT_BYTES_MAX,
            });
        }
        if text.chars().any(char::is_control) {
            return Err(ValueError::ControlCharacter);
        }
        if text.eq_ignore_ascii_case(AUTO)
            && let Some(value) = self.auto_value(machine_scale())
        {
            return Ok(value);
        }
        if let Some(none) = self.none {
            // Kafka spells "no limit" as -1, and a local retention that only the total one limits as -2.
            let is_no_limit = text == "-1" || (text == "-2" && self.is_local_retention());
            if text.eq_ignore_ascii_case(none) || (none == "unlimited" && is_no_limit) {
                return Ok(Value::None);
            }
        }
        let value = match self.kind {
            Kind::Number { .. } => match parse_number(text) {
                Err(_) if is_integer(text) => return Err(self.kind.out_of_range()),
                number => Value::Number(number?),
            },
            Kind::Size { .. } => Value::Number(parse_size(text)?),
            Kind::Duration { .. } => Value::Duration(parse_time(key, text)?),
            Kind::Ratio => Value::Number(parse_ratio(text)?),
            Kind::Choice(choices) => Value::Text(parse_choice(choices, text)?.to_owned()),
            Kind::Text | Kind::Path if text.is_empty() => return Err(ValueError::Empty),
            Kind::Text | Kind::Path => Value::Text(text.to_owned()),
            Kind::Address { port_zero } => Value::Text(address::parse(text, port_zero)?),
            Kind::Addresses | Kind::Listeners { .. } | Kind::Hosts => {
                let parse = |item| match self.kind {
                    Kind::Hosts => address::parse_host(item),
                    Kind::Listeners { port_zero } => {
                        address::parse_listener(item, DEFAULT_LISTENER, port_zero)
                    }
                    _ => address::parse(item, false),
                };
                let items = text.split(',').map(str::trim);
                let items = items.filter(|item| !item.is_empty());
                Value::List(items.map(parse).collect::<Result<_, _>>()?)
            }
            Kind::LogFilter => Value::Text(parse_log_filter(text)?),
        };
        self.check_range(&value)?;
        Ok(value)
    }

    /// Whether a value that has the right kind lies within the bounds.
    pub(crate) fn check_range(&self, value: &Value) -> Result<(), ValueError> {
        let fits = match (self.kind, value) {
            (Kind::Number { min, max } | Kind::Size { min, max }, Value::Number(number)) => {
                (min..=max).contains(number)
            }
            (Kind::Duration { min_ms, max_ms }, Value::Duration(duration)) => {
                (u128::from(min_ms)..=u128::from(max_ms)).contains(&duration.as_millis())
            }
            (Kind::Ratio, Value::Number(millionths)) => {
                *millionths <= u64::from(Ratio::ONE.millionths())
            }
            _ => true,
        };
        if fits {
            return Ok(());
        }
        Err(self.kind.out_of_range())
    }

    /// Writes a value so that it reads back as the same.
    pub(crate) fn render(&self, value: &Value) -> String {
        match value {
            Value::None => self.none.unwrap_or_default().to_owned(),
            Value::Number(number) => match self.kind {
                Kind::Size { .. } => format_size(*number),
                Kind::Ratio => format_ratio(*number),
                _ => number.to_string(),
            },
            Value::Duration(duration) => format_duration(*duration),
            Value::Text(text) => text.clone(),
            Value::List(items) => items.join(","),
        }
    }

    /// The default, read.
    pub(crate) fn default_value(&self) -> Value {
        self.parse(self.key, self.default)
            .expect("a test reads the default of every setting")
    }
}

fn parse_number(text: &str) -> Result<u64, ValueError> {
    text.replace('_', "")
        .parse()
        .map_err(|_| ValueError::NotANumber)
}

/// Whether the text is a whole number of any sign and size.
fn is_integer(text: &str) -> bool {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let digits = unsigned.replace('_', "");
    !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit())
}

fn parse_time(key: &str, text: &str) -> Result<Duration, ValueError> {
    let named_ms = key.ends_with(".ms");
    if named_ms && !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit() || b == b'_') {
        return parse_number(text)
            .map(Duration::from_millis)
            .map_err(|_| ValueError::Unit(UnitError::TooLarge));
    }
    Ok(parse_duration(text)?)
}

fn parse_choice(choices: &[Choice], text: &str) -> Result<&'static str, ValueError> {
    let is_text = |word: &&str| word.eq_ignore_ascii_case(text);
    let meant = |choice: &&Choice| is_text(&choice.word) || choice.spellings.iter().any(is_text);
    let Some(choice) = choices.iter().find(meant) else {
        let allowed = words(choices);
        return Err(ValueError::NotAChoice { allowed });
    };
    match choice.refused {
        Some(reason) => Err(ValueError::Unsupported(reason)),
        None => Ok(choice.word),
    }
}

fn words(choices: &[Choice]) -> String {
    let allowed = choices.iter().filter(|choice| choice.refused.is_none());
    let words: Vec<_> = allowed.map(|choice| choice.word).collect();
    words.join(", ")
}

fn parse_log_filter(text: &str) -> Result<String, ValueError> {
    let is_level = |word: &str| {
        let levels = ["off", "error", "warn", "info", "debug", "trace"];
        levels.iter().any(|level| level.eq_ignore_ascii_case(word))
    };
    let is_target = |target: &str| {
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':' | '-');
        !target.is_empty() && target.chars().all(allowed)
    };
    if text.is_empty() {
        return Err(ValueError::Empty);
    }
    for part in text.split(',').map(str::trim) {
        let good = match part.split_once('=') {
            Some((target, level)) => is_target(target) && is_level(level),
            None => is_level(part),
        };
        if !good {
            let part = part.to_owned();
            return Err(ValueError::LogFilter { part });
        }
    }
    Ok(text.to_owned())
}
