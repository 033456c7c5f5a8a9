//! The settings of topics in the form in which files and plans have them, whether Highwater or Kafka has named them.

use std::collections::BTreeMap;

use highwater_client::{Admin, AdminError, ConfigSource};
use highwater_config::{ConfigErrors, MIRROR_ID, RESTORE_ID, TopicOverrides, kafka};

/// As plain numbers these are Kafka's, which need not fit each other. With a unit, they could be refused.
const SIZES: [&str; 2] = ["max.message.bytes", "segment.bytes"];

/// The canonical name and value, or else Kafka's text. `None` for a setting that the cluster drops.
pub(super) fn declared(name: &str, text: &str) -> Result<Option<(String, String)>, ConfigErrors> {
    let last = TopicOverrides::read([(name, text)])?.iter().last();
    Ok(last.map(|(key, value)| match kafka::of_text_key(key) {
        Some(setting) => (setting.name.to_owned(), value),
        None if SIZES.contains(&key) && text.parse::<u64>().is_ok() => {
            (key.to_owned(), text.to_owned())
        }
        None => (key.to_owned(), value),
    }))
}

/// Whether two values of a setting have the same effect, as `1MiB` and `1048576` do.
pub(super) fn is_same(name: &str, one: &str, other: &str) -> bool {
    let meaning = |text: &str| {
        let read = TopicOverrides::read([(name, text)]).ok()?;
        read.iter().next()
    };
    meaning(one).is_some_and(|one| Some(one) == meaning(other))
}

/// A topic's own settings.
pub(super) async fn of_cluster(
    admin: &Admin,
    topic: &str,
) -> Result<BTreeMap<String, String>, AdminError> {
    let all = admin.describe_configs(topic, None).await?.into_iter();
    let own = all.filter(|one| one.source == ConfigSource::Topic);
    let own = own.filter(|one| one.key != RESTORE_ID && one.key != MIRROR_ID);
    let mut settings: BTreeMap<_, _> = own.map(|one| (one.key, one.value)).collect();
    let keys: Vec<_> = kafka::SETTINGS.iter().map(|one| one.text_key).collect();
    let texts = admin.describe_configs(topic, Some(&keys[..])).await?;
    let texts: BTreeMap<_, _> = texts.into_iter().map(|one| (one.key, one.value)).collect();
    for setting in kafka::SETTINGS {
        let in_force = settings.get(setting.name).map(String::as_str);
        if let Some(text) = setting.text(&texts, in_force) {
            settings.extend(declared(setting.name, text).ok().flatten());
        }
    }
    Ok(settings)
}
