//! The settings in force while the brokers of a cluster have different values.
//!
//! No single broker's configuration may remove data or weaken an acknowledgement. So every row of the table says what a
//! difference means, brokers publish the values that matter, and each derives the same result from them.

use std::collections::BTreeMap;

use crate::broker::BrokerConfig;
use crate::setting::{Setting, Value};
use crate::table::SETTINGS;

/// What happens while brokers have different values of a setting. All but `Harmless` make the difference a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfDifferent {
    /// Each broker uses its own value, which cannot remove data or weaken an acknowledgement.
    Harmless,
    /// The same, but what clients get depends on the broker that they reach.
    Reported,
    /// All use the highest value. "No value", such as `unlimited`, is above all others.
    Highest,
    /// All use the middle value, or the higher one of two. This is for settings of which a value that is too high does harm too.
    Median,
    /// The same, with `auto` between this number and the next.
    MedianWithAutoAbove(u64),
    /// All use the lowest value.
    Lowest,
    /// All use this word, which is the safer one of two.
    Prefer(&'static str),
    /// No word is safer than all others. All use that of more than half of the brokers, or else this one.
    MajorityOr(&'static str),
    /// A broker cannot adopt another store, because it lacks the credentials or the mount. See [`Agreement::is_store_outvoted`].
    Store,
}

impl IfDifferent {
    /// The rule for the reference, after "If brokers differ,".
    pub(crate) fn describe(self) -> Option<String> {
        Some(match self {
            Self::Harmless => return None,
            Self::Reported => "each uses its own value, and `doctor` warns".to_owned(),
            Self::Highest => "the highest value is in force".to_owned(),
            Self::Median => "the median is in force".to_owned(),
            Self::MedianWithAutoAbove(number) => {
                format!("the median is in force, and auto is just above {number}")
            }
            Self::Lowest => "the lowest value is in force".to_owned(),
            Self::Prefer(word) => format!("{word} is in force"),
            Self::MajorityOr(word) => {
                format!("the value of the majority is in force, or else `{word}`")
            }
            Self::Store => "one whose store is not that of the majority leaves it alone".to_owned(),
        })
    }

    /// The value in force among different ones; `None` if each broker keeps its own.
    fn choose(self, values: &[Value]) -> Option<Value> {
        let word = |word: &str| Value::Text(word.to_owned());
        match self {
            Self::Harmless | Self::Reported | Self::Store => None,
            Self::Highest => values.iter().max_by_key(|one| rank(one, u64::MAX)).cloned(),
            Self::Median => upper_median(values, u64::MAX),
            Self::MedianWithAutoAbove(number) => upper_median(values, number),
            Self::Lowest => values.iter().min_by_key(|one| rank(one, u64::MAX)).cloned(),
            Self::Prefer(safer) => Some(word(safer)),
            Self::MajorityOr(safe) => Some(majority(values).cloned().unwrap_or_else(|| word(safe))),
        }
    }
}

/// Orders numbers and durations, with "no value" just above `none_above`.
fn rank(value: &Value, none_above: u64) -> (u128, bool) {
    match value {
        Value::Number(number) => ((*number).into(), false),
        Value::Duration(duration) => (duration.as_millis(), false),
        Value::None | Value::Text(_) | Value::List(_) => (none_above.into(), true),
    }
}

fn upper_median(values: &[Value], none_above: u64) -> Option<Value> {
    let mut sorted = values.to_vec();
    sorted.sort_by_key(|one| rank(one, none_above));
    sorted.into_iter().nth(values.len() / 2)
}

fn majority(values: &[Value]) -> Option<&Value> {
    let count = |value: &Value| values.iter().filter(|other| *other == value).count();
    values.iter().find(|value| 2 * count(value) > values.len())
}

fn compared() -> impl Iterator<Item = &'static Setting> {
    let all = SETTINGS.iter();
    all.filter(|setting| setting.if_different != IfDifferent::Harmless)
}

/// A broker's configuration after a comparison with the other brokers of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Agreement {
    /// The settings in force on this broker.
    pub config: BrokerConfig,
    /// The compared settings of which the brokers have different values.
    pub differing: Vec<&'static str>,
    /// Whether most brokers that name a store name another one than this broker. Records that it uploaded would be evicted by
    /// brokers that cannot read them.
    pub is_store_outvoted: bool,
}

impl BrokerConfig {
    /// The values that this broker publishes for [`Self::agree_with`], by the names of their settings.
    #[doc(hidden)]
    #[must_use]
    pub fn compared_values(&self) -> BTreeMap<String, String> {
        let text = |setting: &Setting| setting.render(&self.compared_value(setting));
        compared()
            .map(|setting| (setting.key.to_owned(), text(setting)))
            .collect()
    }

    fn compared_value(&self, setting: &Setting) -> Value {
        match self.tier.store_location() {
            // The parameters, such as a proxy, may differ for the same store.
            Some(location) if setting.if_different == IfDifferent::Store => {
                Value::Text(location.trim_end_matches('/').to_owned())
            }
            _ => setting.place.get(self),
        }
    }

    /// Compares this configuration with the [`Self::compared_values`] of the other brokers. Names and values that this build
    /// does not know are ignored.
    #[doc(hidden)]
    #[must_use]
    pub fn agree_with(&self, others: &[&BTreeMap<String, String>]) -> Agreement {
        let mut agreement = Agreement {
            config: self.clone(),
            differing: Vec::new(),
            is_store_outvoted: false,
        };
        for setting in compared() {
            let own = self.compared_value(setting);
            let texts = others.iter().filter_map(|other| other.get(setting.key));
            let mut values: Vec<_> = texts
                .filter_map(|text| setting.parse(setting.key, text).ok())
                .collect();
            if values.iter().all(|value| *value == own) {
                continue;
            }
            agreement.differing.push(setting.key);
            values.push(own.clone());
            if setting.if_different == IfDifferent::Store {
                values.retain(|value| *value != Value::None);
                agreement.is_store_outvoted = majority(&values).is_some_and(|most| *most != own);
            } else if let Some(value) = setting.if_different.choose(&values) {
                setting.place.put(&mut agreement.config, value);
            }
        }
        agreement
    }
}

#[cfg(test)]
mod tests;
