//! The settings of Kafka's topics, and how they are stored.
//!
//! Kafka accepts more settings than there are here, and wider ranges, and its tools expect to read back what they have set. So a
//! value that is valid in Kafka is stored twice: its text under `kafka.NAME`, and the nearest value of the native setting, if
//! there is one. Only the native value takes effect.
//!
//! The texts of `local.retention.*` may have been stored at a `metadata.version` without the native settings, so they stand alone
//! and imply their values. So does `message.timestamp.difference.max.ms`, which stands for two native settings. A stored
//! `remote.storage.enable` implies nothing: see [`tiered_after`] and [`unmet`].

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol::messages::KAFKA_TEXT_PREFIX;

use crate::setting::{Kind, Setting, Value};
use crate::tier::Tiered;
use crate::topic::{Durability, TopicConfig, TopicOverrides};
use crate::units::{Ratio, format_ratio, parse_duration, parse_size};
use crate::{refused, table};

/// A setting of Kafka's topics.
#[derive(Debug, Clone, Copy)]
pub struct KafkaSetting {
    /// Its name. A native setting of this name has the same meaning.
    pub name: &'static str,
    /// The key under which its text is stored.
    pub text_key: &'static str,
    /// Kafka's default. `None` if there is a native setting, which has its own.
    pub default: Option<&'static str>,
    values: Values,
}

/// What Kafka accepts.
#[derive(Debug, Clone, Copy)]
enum Values {
    Boolean,
    /// The smallest and the largest.
    Int(i32, i32),
    /// The smallest.
    Long(i64),
    GzipLevel,
    Share,
    Word(&'static [&'static str]),
    Version,
    Policies,
    Replicas,
}

use Values::{Boolean, GzipLevel, Int, Long, Policies, Replicas, Share, Version, Word};

const LONG_MAX: &str = "9223372036854775807";

/// Maximum length of a value, in bytes. It is stored in the metadata of every broker.
pub const VALUE_BYTES_MAX: usize = 1024;

/// Maximum length of a list of replicas: the longest string that Kafka's protocol can carry.
const REPLICAS_BYTES_MAX: usize = i16::MAX as usize;

const COMPRESSION: &str = "compression.type";
const CLEANUP_POLICY: &str = "cleanup.policy";

/// Kafka's name for `tiered != off`.
const REMOTE_STORAGE: &str = "remote.storage.enable";

/// One limit for both `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.
pub(crate) const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// Kafka's name for `tiered = paused`.
const COPY_DISABLE: &str = "remote.log.copy.disable";

/// After `producer`, the codecs with which Kafka's brokers compress batches again. Here batches stay as their producers have
/// compressed them, which every consumer can read, so a codec has no native value.
const COMPRESSIONS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];

/// Settings of connectors that some tools give to topics. They are accepted and dropped.
const IGNORED: [&str; 2] = ["errors.deadletterqueue.topic.name", "errors.tolerance"];

macro_rules! settings {
    ($($name:literal, $values:expr, $default:expr;)*) => {
        &[$( KafkaSetting {
            name: $name,
            text_key: concat!("kafka.", $name),
            default: $default,
            values: $values,
        }, )*]
    };
}

/// All settings of topics in Kafka 3.9.
pub const SETTINGS: &[KafkaSetting] = settings! {
    "cleanup.policy", Policies, None;
    "compression.gzip.level", GzipLevel, Some("-1");
    "compression.lz4.level", Int(1, 17), Some("9");
    "compression.type", Word(COMPRESSIONS), None;
    "compression.zstd.level", Int(-131_072, 22), Some("3");
    "delete.retention.ms", Long(0), None;
    "file.delete.delay.ms", Long(0), Some("60000");
    "flush.messages", Long(1), Some(LONG_MAX);
    "flush.ms", Long(0), Some(LONG_MAX);
    "follower.replication.throttled.replicas", Replicas, Some("");
    "index.interval.bytes", Int(0, i32::MAX), None;
    "leader.replication.throttled.replicas", Replicas, Some("");
    "local.retention.bytes", Long(-2), None;
    "local.retention.ms", Long(-2), None;
    "max.compaction.lag.ms", Long(1), None;
    "max.message.bytes", Int(0, i32::MAX), None;
    "message.downconversion.enable", Boolean, Some("true");
    "message.format.version", Version, Some("3.0-IV1");
    "message.timestamp.after.max.ms", Long(0), None;
    "message.timestamp.before.max.ms", Long(0), None;
    "message.timestamp.difference.max.ms", Long(0), Some(LONG_MAX);
    "message.timestamp.type", Word(&["CreateTime", "LogAppendTime"]), None;
    "min.cleanable.dirty.ratio", Share, None;
    "min.compaction.lag.ms", Long(0), None;
    "min.insync.replicas", Int(1, i32::MAX), None;
    "preallocate", Boolean, Some("false");
    "remote.log.copy.disable", Boolean, Some("false");
    "remote.log.delete.on.disable", Boolean, Some("false");
    "remote.storage.enable", Boolean, Some("false");
    "retention.bytes", Long(i64::MIN), None;
    "retention.ms", Long(-1), None;
    "segment.bytes", Int(14, i32::MAX), None;
    "segment.index.bytes", Int(4, i32::MAX), Some("10485760");
    "segment.jitter.ms", Long(0), Some("0");
    "segment.ms", Long(1), None;
    "unclean.leader.election.enable", Boolean, Some("false");
};

/// Kafka's setting of this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static KafkaSetting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

/// The setting whose text is stored under this key.
#[must_use]
pub fn of_text_key(key: &str) -> Option<&'static KafkaSetting> {
    find(key.strip_prefix(KAFKA_TEXT_PREFIX)?)
}

/// The native setting and Kafka's setting that a name or an alias stands for.
fn meant(name: &str) -> Result<(Option<&'static Setting>, Option<&'static KafkaSetting>), String> {
    let native = table::find(name).filter(|setting| setting.is_topic());
    match (native, find(native.map_or(name, |setting| setting.key))) {
        (None, None) if !IGNORED.contains(&name) => Err(match refused::reason(name) {
            Some(hint) => format!("topics have no setting {name}: {hint}"),
            None => format!("topics have no setting {name}"),
        }),
        found => Ok(found),
    }
}

/// The keys of all overrides that [`to_native`] can return for a setting. Without them, the setting has its default.
///
/// # Errors
/// There is no such setting.
pub fn native_keys(name: &str) -> Result<Vec<&'static str>, String> {
    let (native, kafka) = meant(name)?;
    let native = native.map(|setting| setting.key).into_iter();
    Ok(native.chain(kafka.map(|kafka| kafka.text_key)).collect())
}

/// The overrides to store for one setting of a Kafka client: the native value, then the text.
///
/// Native names and values, such as `7d`, are accepted as well, and have no text. An invalid value of a setting without effect, or
/// of `local.retention.*`, is dropped.
///
/// # Errors
/// There is no such setting, or neither Kafka nor the native setting accepts the value.
pub fn to_native(name: &str, text: &str) -> Result<Vec<(String, String)>, String> {
    let (native, kafka) = meant(name)?;
    let text = match text.trim() {
        "none" if name == COMPRESSION => "uncompressed",
        text => text,
    };
    let valid = kafka.filter(|kafka| kafka.accepts(text));
    if name == TIMESTAMP_DIFFERENCE && valid.is_none() {
        return Err(format!("{name} must be a number of milliseconds"));
    }
    let is_codec = name == COMPRESSION && COMPRESSIONS[1..].contains(&text);
    let mut overrides = Vec::new();
    let is_only_text = native.is_some_and(|setting| {
        setting.is_local_retention() && (valid.is_some() || setting.parse(name, text).is_err())
    });
    if let Some(setting) = native.filter(|_| !is_codec && !is_only_text) {
        let bytes = text.len();
        if bytes > VALUE_BYTES_MAX {
            return Err(format!(
                "the value of {name} has {bytes} bytes, more than {VALUE_BYTES_MAX}"
            ));
        }
        let value = valid.and_then(|kafka| kafka.nearest(setting, text));
        let value = value.unwrap_or_else(|| in_native_notation(setting, text));
        let parsed = TopicOverrides::parse([(setting.key, value)]);
        let parsed = parsed.map_err(|errors| errors.to_string())?;
        overrides.extend(parsed.iter().map(|(key, value)| (key.to_owned(), value)));
    }
    overrides.extend(valid.map(|kafka| (kafka.text_key.to_owned(), text.to_owned())));
    Ok(overrides)
}

/// The changes of a topic's own values by which a Kafka client sets or resets one setting. `None` if there is no such setting,
/// or the value is invalid.
#[must_use]
pub fn to_changes(name: &str, text: Option<&str>) -> Option<Vec<(String, Option<String>)>> {
    let (native, kafka) = meant(name).ok()?;
    let overrides = match text {
        Some(text) => to_native(name, text).ok()?,
        None => Vec::new(),
    };
    if text.is_some() && overrides.is_empty() && !IGNORED.contains(&name) {
        return None;
    }
    let native = native.map(|setting| setting.key);
    let native = native.filter(|native| overrides.iter().all(|(key, _)| key != native));
    // A new value replaces the text in any case.
    let text_key = kafka.map(|kafka| kafka.text_key).filter(|_| text.is_none());
    let resets = native.into_iter().chain(text_key);
    let resets = resets.map(|key| (key.to_owned(), None));
    let values = overrides.into_iter().map(|(key, value)| (key, Some(value)));
    Some(resets.chain(values).collect())
}

/// The value of one of Kafka's two names for `tiered`; `None` for any other name.
#[must_use]
pub fn flag(name: &str, tiered: Tiered) -> Option<bool> {
    match name {
        REMOTE_STORAGE => Some(tiered != Tiered::Off),
        COPY_DISABLE => Some(tiered == Tiered::Paused),
        _ => None,
    }
}

/// The limit that a text of [`TIMESTAMP_DIFFERENCE`] sets, unless it is Kafka's default, which sets none.
pub(crate) fn timestamp_difference(text: &str) -> Option<Duration> {
    let Kind::Duration { max_ms, .. } = table::find("message.timestamp.before.max.ms")?.kind else {
        return None;
    };
    let millis = text.parse::<u64>().ok().filter(|millis| *millis <= max_ms);
    millis.map(Duration::from_millis)
}

/// Why a text that asks for records to be kept safe is not met by the settings in force, if it is not.
#[must_use]
pub fn unmet(name: &str, text: &str, config: &TopicConfig) -> Option<&'static str> {
    let is_unsynced = config.durability != Durability::Synced;
    let is_below = |limit: u128| text.parse::<u128>().is_ok_and(|number| number < limit);
    match name {
        REMOTE_STORAGE if text.eq_ignore_ascii_case("true") && config.tiered == Tiered::Off => {
            Some("it needs the same `tier.store` on all brokers")
        }
        "flush.messages" if is_unsynced && is_below(i64::MAX.unsigned_abs().into()) => {
            Some("it needs durability=synced")
        }
        "flush.ms" if is_unsynced && is_below(config.flush_max_delay.as_millis()) => {
            Some("it needs durability=synced, or a `flush.max.delay` that is no longer")
        }
        _ => None,
    }
}

/// The value of `tiered` that a Kafka client asks for with `changes` to the texts in `own`, if any. `now` is the value in force.
///
/// Tools write back what they have read, and remove what they have not declared. So a request that `replaces` all settings means
/// nothing by a text that it repeats, and no request means anything by removing a text that is not there.
#[must_use]
pub fn tiered_after(
    now: Tiered,
    own: &BTreeMap<String, String>,
    changes: &BTreeMap<String, Option<String>>,
    replaces: bool,
) -> Option<Tiered> {
    let is_true = |text: &String| text.eq_ignore_ascii_case("true");
    let requested = |name: &str| {
        let key = format!("{KAFKA_TEXT_PREFIX}{name}");
        // Tools do not see a text that tiering does not follow.
        let is_shown = |_: &bool| name != REMOTE_STORAGE || now != Tiered::Off;
        let before = own.get(&key).map(is_true).filter(is_shown);
        match changes.get(&key)?.as_ref().map(is_true) {
            None => (before == Some(true)).then_some(false),
            after if replaces && after == before => None,
            after => after,
        }
    };
    let was_disabled = own
        .get(&format!("{KAFKA_TEXT_PREFIX}{COPY_DISABLE}"))
        .is_some_and(is_true);
    match (requested(REMOTE_STORAGE), requested(COPY_DISABLE), now) {
        (Some(false), ..) => Some(Tiered::Off),
        (None, _, Tiered::Off) | (None, None, _) | (_, None, Tiered::Paused) => None,
        (_, Some(true), _) => Some(Tiered::Paused),
        (_, None, Tiered::Off) if was_disabled => Some(Tiered::Paused),
        _ => Some(Tiered::On),
    }
}

fn in_native_notation(setting: &Setting, text: &str) -> String {
    match (setting.none, setting.kind) {
        // Both stand for "no limit".
        (Some(none), _) if text == "-1" || text == LONG_MAX => none.to_owned(),
        (_, Kind::Duration { .. }) if is_digits(text) => format!("{text}ms"),
        _ => text.to_owned(),
    }
}

/// A native value in Kafka's notation: milliseconds, bytes, and Kafka's words.
#[must_use]
pub fn from_native(key: &str, value: &str) -> String {
    let Some(setting) = table::find(key) else {
        return value.to_owned();
    };
    if setting.none == Some(value) {
        let no_limit = match find(key).map(|kafka| kafka.values) {
            Some(Long(0..)) => LONG_MAX,
            _ => "-1",
        };
        return no_limit.to_owned();
    }
    let converted = match setting.kind {
        Kind::Duration { .. } => parse_duration(value)
            .ok()
            .map(|duration| duration.as_millis().to_string()),
        Kind::Size { .. } => parse_size(value).ok().map(|size| size.to_string()),
        Kind::Choice(_) if key == CLEANUP_POLICY => (value == "none").then(String::new),
        Kind::Choice(choices) => {
            let choice = choices.iter().find(|choice| choice.word == value);
            // Kafka's spelling comes first, where it differs.
            let spelled = choice.and_then(|choice| choice.spellings.first());
            spelled.map(|spelled| (*spelled).to_owned())
        }
        _ => None,
    };
    converted.unwrap_or_else(|| value.to_owned())
}

/// The items of a list.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let is_empty = text.trim().is_empty();
    text.split(',').map(str::trim).filter(move |_| !is_empty)
}

impl KafkaSetting {
    /// The number of its type in Kafka's protocol.
    #[must_use]
    pub const fn type_code(&self) -> i8 {
        match self.values {
            Boolean => 1,
            Word(_) | Version => 2,
            Int(..) | GzipLevel => 3,
            Long(_) => 5,
            Share => 6,
            Policies | Replicas => 7,
        }
    }

    /// Whether its value is a list.
    #[must_use]
    pub const fn is_list(&self) -> bool {
        matches!(self.values, Policies | Replicas)
    }

    /// Maximum length of its text, in bytes.
    #[must_use]
    pub const fn text_bytes_max(&self) -> usize {
        match self.values {
            Replicas => REPLICAS_BYTES_MAX,
            _ => VALUE_BYTES_MAX,
        }
    }

    /// Its text among a topic's own values, unless that contradicts `in_force`, the value of the native setting. A native client
    /// can store any text.
    #[must_use]
    pub fn text<'a>(
        &self,
        own: &'a BTreeMap<String, String>,
        in_force: Option<&str>,
    ) -> Option<&'a str> {
        let text = own.get(self.text_key)?;
        let overrides = to_native(self.name, text).ok()?;
        let native = overrides.iter().find(|(key, _)| key == self.name);
        let agrees = native.is_none_or(|(_, value)| in_force == Some(value.as_str()));
        agrees.then_some(text.as_str())
    }

    /// The native setting and value that a valid text implies, if it is stored without them.
    pub(crate) fn implied(&self, text: &str) -> Option<(&'static str, Value)> {
        let native = table::find(self.name).filter(|native| native.is_local_retention())?;
        let value = native
            .parse(native.key, &self.nearest(native, text)?)
            .ok()?;
        Some((native.key, value))
    }

    /// Whether the text is valid in Kafka, and short enough to be stored.
    pub(crate) fn accepts(&self, text: &str) -> bool {
        if text.len() > self.text_bytes_max() {
            return false;
        }
        match self.values {
            Boolean => text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false"),
            Int(min, max) => text.parse::<i32>().is_ok_and(|n| (min..=max).contains(&n)),
            Long(min) => text.parse::<i64>().is_ok_and(|n| n >= min),
            GzipLevel => matches!(text.parse::<i32>(), Ok(-1 | 1..=9)),
            Share => share(text).is_some(),
            Word(words) => words.contains(&text),
            Version => {
                let number = text.split_once("-IV").map_or(text, |(number, _)| number);
                number.contains('.') && number.split('.').all(is_digits)
            }
            Policies => items(text).all(|item| item == "compact" || item == "delete"),
            Replicas => text == "*" || items(text).all(|item| item.is_empty() || is_replica(item)),
        }
    }

    /// The native value that is nearest to a valid text. `None`: the native setting reads the text itself.
    fn nearest(&self, native: &Setting, text: &str) -> Option<String> {
        match (self.values, native.kind) {
            (Share, _) => {
                let millionths = share(text)? * f64::from(Ratio::ONE.millionths());
                Some(format_ratio(millionths.round() as u64))
            }
            (Policies, _) => {
                let has = |policy: &str| items(text).any(|item| item == policy);
                let word = match (has("delete"), has("compact")) {
                    (true, true) => "delete,compact",
                    (true, false) => "delete",
                    (false, true) => "compact",
                    (false, false) => "none",
                };
                Some(word.to_owned())
            }
            (_, Kind::Size { min, max }) => clamped(native, text, min, max),
            // The names of these settings end in their unit.
            (_, Kind::Duration { min_ms, max_ms }) => clamped(native, text, min_ms, max_ms),
            // `min.insync.replicas` is a promise, and is never lowered.
            _ => None,
        }
    }
}

/// A limit that is negative or beyond the native range is no limit, where the setting can have none.
fn clamped(native: &Setting, text: &str, min: u64, max: u64) -> Option<String> {
    let number = u64::try_from(text.parse::<i64>().ok()?).unwrap_or(u64::MAX);
    Some(match native.none {
        Some(none) if number > max => none.to_owned(),
        _ => number.clamp(min, max).to_string(),
    })
}

/// A number from 0 to 1, as Java writes it.
fn share(text: &str) -> Option<f64> {
    let number = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let number: f64 = number.parse().ok()?;
    (0.0..=1.0).contains(&number).then_some(number)
}

/// `PARTITION:BROKER`
fn is_replica(item: &str) -> bool {
    item.split_once(':')
        .is_some_and(|(partition, broker)| is_digits(partition) && is_digits(broker))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MirrorMaker may copy defaults, too.
    #[test]
    fn every_default_of_a_topic_setting_is_a_valid_value_in_kafka() {
        let defaults = TopicConfig::default();
        for setting in SETTINGS {
            let name = setting.name;
            assert_eq!(of_text_key(setting.text_key).unwrap().name, name);
            let native = defaults.value(name).map(|value| from_native(name, &value));
            assert!(native.is_none() || setting.default.is_none(), "{name}");
            // The controller replaces `auto`.
            if let Some(default) = native.as_deref().or(setting.default)
                && name != "min.insync.replicas"
            {
                assert!(setting.accepts(default), "{name}={default}");
            }
        }
    }

    #[test]
    fn kafkas_local_retention_ms_takes_effect() {
        let name = "local.retention.ms";
        for (text, value) in [
            ("-2", "unlimited"),
            ("-1", "unlimited"),
            ("60000", "1m"),
            ("soon", "1d"),
        ] {
            let own = TopicOverrides::parse(to_native(name, text).unwrap()).unwrap();
            assert_eq!(
                own.apply(&TopicConfig::default()).value(name).unwrap(),
                value
            );
        }
    }

    #[test]
    fn tiering_is_toggled_only_by_explicit_changes_to_kafkas_remote_storage_settings() {
        use Tiered::{Off, On, Paused};
        let (yes, no) = (Some("true"), Some("false"));
        for (now, name, before, after, replaces, expected) in [
            (Off, REMOTE_STORAGE, None, yes, true, Some(On)),
            (Off, REMOTE_STORAGE, yes, yes, false, Some(On)),
            (Off, REMOTE_STORAGE, yes, yes, true, Some(On)),
            (Paused, REMOTE_STORAGE, yes, yes, false, None),
            (On, REMOTE_STORAGE, None, None, true, None),
            (On, REMOTE_STORAGE, yes, None, true, Some(Off)),
            (On, REMOTE_STORAGE, None, no, false, Some(Off)),
            (Off, COPY_DISABLE, None, yes, false, None),
            (Off, COPY_DISABLE, yes, no, false, None),
            (On, COPY_DISABLE, None, yes, false, Some(Paused)),
            (Paused, COPY_DISABLE, yes, None, false, Some(On)),
        ] {
            let key = format!("kafka.{name}");
            let own = BTreeMap::from_iter(before.map(|text| (key.clone(), text.to_owned())));
            let changes = BTreeMap::from([(key, after.map(str::to_owned))]);
            assert_eq!(
                tiered_after(now, &own, &changes, replaces),
                expected,
                "{now} {own:?} {changes:?}"
            );
        }
        let own = BTreeMap::from_iter(to_native(COPY_DISABLE, "true").unwrap());
        let changes = BTreeMap::from([(format!("kafka.{REMOTE_STORAGE}"), yes.map(str::to_owned))]);
        assert_eq!(tiered_after(Off, &own, &changes, false), Some(Paused));
    }

    #[test]
    fn the_original_kafka_value_of_a_topic_config_is_shown_only_while_it_matches_the_effective_one()
    {
        let own = BTreeMap::from_iter(to_native("retention.ms", "0").unwrap());
        let setting = find("retention.ms").unwrap();
        assert_eq!(setting.text(&own, Some("1ms")), Some("0"));
        assert_eq!(setting.text(&own, Some("7d")), None);
    }
}
