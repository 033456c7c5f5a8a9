//! Kafka's requests that describe and change settings. [`highwater_config::kafka`] converts those of topics.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use highwater_config::kafka::{self, KafkaSetting};
use highwater_config::{Kind, Tiered, TopicConfig, find};
use highwater_kafka::error::codes::{
    INVALID_CONFIG, INVALID_REQUEST, INVALID_TOPIC, NONE, UNKNOWN_TOPIC_OR_PARTITION,
};
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use highwater_kafka::messages::{alter_configs as replace, incremental_alter_configs as change};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages as m;

use super::broker_loggers::{self, BROKER_LOGGER};
use super::topics::Refused;
use super::{Deferred, Handlers, broker_configs, group_configs};
use crate::api::configs::config_description;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// The cluster stores the default of this setting with each topic.
const STORED_DEFAULT: &str = "durability";

const TIERED_KEY: &str = "tiered";

const NAMED_TWICE: &str = "the request names the resource more than once";

/// Types of resources.
pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

/// Most groups that one request describes. Every name has settings, so the cluster does not bound the response.
const GROUPS_MAX: usize = 1000;

/// Sources of values.
const OF_TOPIC: i8 = 1;
const OF_BROKER: i8 = 4;
pub(super) const DEFAULT: i8 = 5;

/// Operations of IncrementalAlterConfigs.
pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;

/// A setting, as Kafka's clients see it.
pub(super) fn entry(
    name: &str,
    value: String,
    source: i8,
    config_type: i8,
    doc: &str,
) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: name.to_owned(),
        value: Some(value.clone()),
        config_source: source,
        synonyms: vec![DescribeConfigsSynonym {
            name: name.to_owned(),
            value: Some(value),
            source,
        }],
        config_type,
        documentation: Some(doc.to_owned()),
        ..DescribeConfigsResourceResult::default()
    }
}

/// One of Kafka's settings: the text that was set, or else the native value, or else Kafka's default.
fn of_kafka(
    setting: &KafkaSetting,
    native: Option<&m::ConfigDescription>,
    own: &BTreeMap<String, String>,
    isr_min: u16,
) -> Option<DescribeConfigsResourceResult> {
    let text = setting.text(own, native.map(|native| native.value.as_str()));
    let is_stored = |tiered: &Tiered| {
        own.get(TIERED_KEY)
            .is_some_and(|word| word == tiered.as_str())
    };
    let tiered = [Tiered::On, Tiered::Paused].into_iter().find(is_stored);
    let flag = kafka::flag(setting.name, tiered.unwrap_or(Tiered::Off));
    // A copy, or a topic of an earlier release, can have this text without being tiered.
    let is_untiered = setting.name == "remote.storage.enable" && tiered.is_none();
    let text = text.filter(|text| !is_untiered || !text.eq_ignore_ascii_case("true"));
    let (value, source) = match (text, native) {
        (Some(text), _) => (text.to_owned(), OF_TOPIC),
        (None, Some(native)) => {
            let value = match setting.name {
                "min.insync.replicas" if native.value == "auto" => isr_min.to_string(),
                name => kafka::from_native(name, &native.value),
            };
            let source = match native.source {
                m::ConfigSource::Topic => OF_TOPIC,
                m::ConfigSource::Broker => OF_BROKER,
                m::ConfigSource::Default => DEFAULT,
            };
            (value, source)
        }
        // Not as the topic's own, which tools would remove or copy.
        (None, None) if flag == Some(true) => (true.to_string(), OF_BROKER),
        (None, None) => (setting.default?.to_owned(), DEFAULT),
    };
    let doc = match (native, flag) {
        (Some(native), _) => native.doc.as_str(),
        (None, Some(_)) => "Setting it changes `tiered`, which needs a `tier.store`.",
        (None, None) if setting.name.starts_with("flush.") => "Always met with durability=synced.",
        (None, None) if setting.name.starts_with("message.timestamp.") => {
            "Stands in for each of the two limits of timestamps that the topic does not set."
        }
        (None, None) => "Has no effect in Highwater.",
    };
    Some(entry(setting.name, value, source, setting.type_code(), doc))
}

/// A setting that Kafka does not have, and would refuse if a tool copied it there. Tools copy neither the settings of a broker nor
/// those that are read-only, and do not try to remove them.
fn of_highwater(config: &m::ConfigDescription) -> DescribeConfigsResourceResult {
    let key = config.key.as_str();
    let is_default = || TopicConfig::default().value(key).as_ref() == Some(&config.value);
    let source = match config.source {
        m::ConfigSource::Default => DEFAULT,
        m::ConfigSource::Topic if key == STORED_DEFAULT && is_default() => DEFAULT,
        m::ConfigSource::Topic | m::ConfigSource::Broker => OF_BROKER,
    };
    let config_type = match find(key).map(|setting| setting.kind) {
        Some(Kind::Number { .. } | Kind::Size { .. } | Kind::Duration { .. }) => 5,
        _ => 2,
    };
    let value = kafka::from_native(key, &config.value);
    DescribeConfigsResourceResult {
        read_only: true,
        ..entry(key, value, source, config_type, &config.doc)
    }
}

/// All settings of a topic, from the native ones in force and from the values that it has stored.
fn described(
    natives: &[m::ConfigDescription],
    own: &BTreeMap<String, String>,
    isr_min: u16,
) -> Vec<DescribeConfigsResourceResult> {
    let kafkas = kafka::SETTINGS.iter().filter_map(|setting| {
        let native = natives.iter().find(|native| native.key == setting.name);
        of_kafka(setting, native, own, isr_min)
    });
    let others = natives.iter();
    let others = others.filter(|native| kafka::find(&native.key).is_none());
    kafkas.chain(others.map(of_highwater)).collect()
}

fn of_existing(
    cluster: &Cluster,
    name: &str,
    natives: &[m::ConfigDescription],
) -> Vec<DescribeConfigsResourceResult> {
    let image = cluster.metadata.image();
    match image.topic(name) {
        Some(topic) => described(natives, &topic.configs, topic.isr_min),
        None => described(natives, &BTreeMap::new(), 1),
    }
}

/// The settings that a topic would have if it were created with these.
pub(super) fn of_planned(
    shared: &Shared,
    mut entries: Vec<m::ConfigEntry>,
    replicas: u16,
) -> Vec<DescribeConfigsResourceResult> {
    let settings = shared.replicas.topic_settings();
    // The controller has accepted them, but its defaults may differ from this broker's.
    let Ok(config) = settings.complete_new(&mut entries) else {
        return Vec::new();
    };
    let own = entries.into_iter().map(|entry| (entry.key, entry.value));
    let own: BTreeMap<_, _> = own.collect();
    let natives = settings.describe(&own).into_iter().map(config_description);
    let natives: Vec<_> = natives.collect();
    described(&natives, &own, settings.isr_min(&config, replicas))
}

impl Deferred for DescribeConfigsRequest {
    async fn respond(self, handlers: &Handlers) -> DescribeConfigsResponse {
        let mut results = Vec::new();
        let (mut named, mut groups) = (HashSet::new(), 0);
        for resource in self.resources {
            // Described once, so the response is never much larger than the settings of all topics.
            if !named.insert((resource.resource_type, resource.resource_name.clone())) {
                continue;
            }
            groups += usize::from(resource.resource_type == GROUP);
            if resource.resource_type == GROUP && groups > GROUPS_MAX {
                results.push(DescribeConfigsResult {
                    error_code: INVALID_REQUEST,
                    error_message: Some(format!("more than {GROUPS_MAX} groups")),
                    resource_type: GROUP,
                    resource_name: resource.resource_name,
                    configs: Vec::new(),
                });
                continue;
            }
            let mut result = describe(handlers, resource, self.include_synonyms).await;
            if !self.include_documentation {
                for config in &mut result.configs {
                    config.documentation = None;
                }
            }
            results.push(result);
        }
        DescribeConfigsResponse {
            results,
            ..DescribeConfigsResponse::default()
        }
    }
}

pub(super) async fn describe(
    handlers: &Handlers,
    resource: DescribeConfigsResource,
    with_synonyms: bool,
) -> DescribeConfigsResult {
    let shared = &handlers.shared;
    let name = &resource.resource_name;
    let configs = match resource.resource_type {
        TOPIC => topic_configs(handlers, name, resource.configuration_keys.as_deref())
            .await
            .map(|natives| of_existing(&shared.cluster, name, &natives)),
        BROKER => broker_configs::describe(handlers, name),
        BROKER_LOGGER => broker_loggers::describe(handlers, name),
        GROUP => {
            let keys = resource.configuration_keys.as_deref();
            group_configs::describe(handlers, name, keys).await
        }
        _ => Err((
            INVALID_REQUEST,
            "only topics, groups and the asked broker itself have settings".to_owned(),
        )),
    };
    let (error_code, error_message, mut configs) = match configs {
        Ok(configs) => (NONE, None, configs),
        Err((code, message)) => (code, Some(message), Vec::new()),
    };
    // An empty list asks for all.
    if let Some(keys) = &resource.configuration_keys
        && !keys.is_empty()
    {
        configs.retain(|config: &DescribeConfigsResourceResult| keys.contains(&config.name));
    }
    for config in &mut configs {
        if !with_synonyms {
            config.synonyms.clear();
        }
        // Version 0 has this in place of the source.
        config.is_default = config.config_source == DEFAULT;
    }
    DescribeConfigsResult {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs,
    }
}

async fn topic_configs(
    handlers: &Handlers,
    topic: &str,
    keys: Option<&[String]>,
) -> Result<Vec<m::ConfigDescription>, Refused> {
    // Only a request for nothing else gets `mirror.id`. Kafka's tools would copy it to other topics, or try to remove it.
    // `highwater mirror` asks for it by name.
    let keys = keys.filter(|keys| matches!(keys, [key] if key == m::MIRROR_ID));
    let request = m::DescribeConfigsRequest {
        topics: vec![topic.to_owned()],
        keys: keys.map(<[String]>::to_vec),
    };
    let refused = |error, message| {
        let code = handlers.to.code::<DescribeConfigsRequest>(error);
        with_name_checked(topic, (code, message))
    };
    let found = handlers.ask(request).await;
    let found = found.map_err(|error| refused(error.code, error.message))?;
    match found.topics.into_iter().next() {
        Some(mut topic) if topic.error == ErrorCode::None => {
            topic
                .configs
                .retain(|config| keys.is_some() || config.key != m::MIRROR_ID);
            Ok(topic.configs)
        }
        Some(topic) => Err(refused(topic.error, topic.message.unwrap_or_default())),
        None => Ok(Vec::new()),
    }
}

/// Replaces the error for a topic that does not exist, if none can have its name. Clients would retry the former.
fn with_name_checked(topic: &str, refused: Refused) -> Refused {
    match TopicName::new(topic) {
        Err(error) if refused.0 == UNKNOWN_TOPIC_OR_PARTITION => (INVALID_TOPIC, error.to_string()),
        _ => refused,
    }
}

/// The resources that a request names more than once. Each entry would be checked against the result of the one before, so that
/// one request could lift a protection and make use of that.
fn repeated<'a>(named: impl Iterator<Item = (i8, &'a str)>) -> HashSet<(i8, String)> {
    let mut seen = HashSet::new();
    let again = named.filter(|resource| !seen.insert(*resource));
    again.map(|(kind, name)| (kind, name.to_owned())).collect()
}

/// AlterConfigs names all settings that a topic shall have: the others get their defaults. Highwater's own, such as
/// `durability`, stay: tools do not see them as the topic's, and so would not write them back.
impl Deferred for replace::AlterConfigsRequest {
    async fn respond(self, handlers: &Handlers) -> replace::AlterConfigsResponse {
        let mut responses = Vec::new();
        let named = self.resources.iter();
        let repeated = repeated(named.map(|one| (one.resource_type, one.resource_name.as_str())));
        for resource in self.resources {
            if repeated.contains(&(resource.resource_type, resource.resource_name.clone())) {
                responses.push(replace::AlterConfigsResourceResponse {
                    error_code: INVALID_REQUEST,
                    error_message: Some(NAMED_TWICE.to_owned()),
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                });
                continue;
            }
            if resource.resource_type == BROKER {
                responses.push(
                    broker_configs::replace_all(handlers, resource, self.validate_only).await,
                );
                continue;
            }
            let wanted = resource.configs.iter();
            let wanted = wanted.map(|config| (config.name.as_str(), config.value.as_deref()));
            let name = resource.resource_name;
            let resource_type = resource.resource_type;
            let (error_code, error_message) = if resource_type == GROUP {
                let wanted = wanted.map(|(name, text)| (name, text.map_or(DELETE, |_| SET), text));
                let changes = group_configs::changes(wanted);
                group_configs::alter(handlers, &name, changes, true, self.validate_only).await
            } else {
                let resets = kafka::SETTINGS.iter().map(|setting| (setting.name, None));
                let changes = changes(&handlers.shared, &name, resets.chain(wanted), true);
                alter::<Self>(handlers, resource_type, &name, changes, self.validate_only).await
            };
            responses.push(replace::AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name: name,
            });
        }
        replace::AlterConfigsResponse {
            responses,
            ..replace::AlterConfigsResponse::default()
        }
    }
}

impl Deferred for change::IncrementalAlterConfigsRequest {
    async fn respond(self, handlers: &Handlers) -> change::IncrementalAlterConfigsResponse {
        let mut responses = Vec::new();
        let named = self.resources.iter();
        let repeated = repeated(named.map(|one| (one.resource_type, one.resource_name.as_str())));
        for resource in self.resources {
            if repeated.contains(&(resource.resource_type, resource.resource_name.clone())) {
                responses.push(change::AlterConfigsResourceResponse {
                    error_code: INVALID_REQUEST,
                    error_message: Some(NAMED_TWICE.to_owned()),
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                });
                continue;
            }
            if resource.resource_type == BROKER {
                responses
                    .push(broker_configs::increment(handlers, resource, self.validate_only).await);
                continue;
            }
            if resource.resource_type == BROKER_LOGGER {
                responses
                    .push(broker_loggers::increment(handlers, resource, self.validate_only).await);
                continue;
            }
            let name = resource.resource_name;
            let resource_type = resource.resource_type;
            let (error_code, error_message) = if resource_type == GROUP {
                let wanted = resource.configs.iter();
                let wanted =
                    wanted.map(|one| (&*one.name, one.config_operation, one.value.as_deref()));
                let changes = group_configs::changes(wanted);
                group_configs::alter(handlers, &name, changes, false, self.validate_only).await
            } else {
                let changes = increments(handlers, &name, &resource.configs).await;
                alter::<Self>(handlers, resource_type, &name, changes, self.validate_only).await
            };
            responses.push(change::AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name: name,
            });
        }
        change::IncrementalAlterConfigsResponse {
            responses,
            ..change::IncrementalAlterConfigsResponse::default()
        }
    }
}

/// The native changes for settings that get a value or, without one, their default. The last entry for a setting counts.
/// `replaces`: the request names all settings that the topic shall have.
pub(super) fn changes<'a>(
    shared: &Shared,
    topic: &str,
    wanted: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    replaces: bool,
) -> Result<Vec<m::ConfigChange>, Refused> {
    let invalid = |message: String| (INVALID_CONFIG, message);
    let (image, none) = (shared.cluster.metadata.image(), BTreeMap::new());
    let (own, now) = match image.topic(topic) {
        Some(topic) => (
            &topic.configs,
            shared
                .replicas
                .topic_settings()
                .in_force(&topic.configs)
                .tiered,
        ),
        None => (&none, shared.replicas.agreed().config.topic_defaults.tiered),
    };
    // `tier.store = auto` does not count: a tool's habit must not keep a single broker from becoming a cluster.
    let may_tier = shared.config.tier.store.is_some() || now != Tiered::Off;
    let mut changes: BTreeMap<String, Option<String>> = BTreeMap::new();
    for (name, text) in wanted {
        let keys = kafka::native_keys(name).map_err(invalid)?;
        changes.extend(keys.into_iter().map(|key| (key.to_owned(), None)));
        if let Some(text) = text {
            let overrides = kafka::to_native(name, text).map_err(invalid)?;
            // An invalid value is dropped only where the setting has no effect.
            if overrides.is_empty() && kafka::flag(name, Tiered::Off).is_some() && may_tier {
                return Err(invalid(format!("{name} must be true or false")));
            }
            changes.extend(overrides.into_iter().map(|(key, value)| (key, Some(value))));
        }
    }
    if may_tier && let Some(tiered) = kafka::tiered_after(now, own, &changes, replaces) {
        changes
            .entry(TIERED_KEY.to_owned())
            .or_insert(Some(tiered.to_string()));
    }
    let changes = changes.into_iter();
    Ok(changes
        .map(|(key, value)| m::ConfigChange { key, value })
        .collect())
}

/// Resolves the operations on lists.
async fn increments(
    handlers: &Handlers,
    topic: &str,
    configs: &[change::AlterableConfig],
) -> Result<Vec<m::ConfigChange>, Refused> {
    let (mut wanted, mut named) = (Vec::new(), BTreeSet::new());
    for config in configs {
        let name = config.name.as_str();
        if !named.insert(name) {
            return Err((INVALID_REQUEST, format!("{name} is changed twice")));
        }
        let value = match config.config_operation {
            SET if config.value.is_none() && find(name).is_some() => {
                return Err((INVALID_CONFIG, format!("{name} is set without a value")));
            }
            SET => config.value.clone(),
            // There is nothing to remove. Tools remove settings that only other versions of Kafka have.
            DELETE if kafka::native_keys(name).is_err() => continue,
            DELETE => None,
            operation => {
                let Some(setting) = kafka::find(name).filter(|setting| setting.is_list()) else {
                    return Err((INVALID_CONFIG, format!("{name} is not a list")));
                };
                let natives = topic_configs(handlers, topic, None).await?;
                let all = of_existing(&handlers.shared.cluster, topic, &natives);
                let current = all.into_iter().find(|current| current.name == name);
                let current = current.and_then(|current| current.value);
                let operand = config.value.as_deref().unwrap_or_default();
                let current = current.unwrap_or_default();
                let list = edited(&current, operand, operation == APPEND);
                let bytes_max = setting.text_bytes_max();
                if list.len() > bytes_max {
                    let message = format!("{name} would have more than {bytes_max} bytes");
                    return Err((INVALID_CONFIG, message));
                }
                Some(list)
            }
        };
        wanted.push((name, value));
    }
    let wanted = wanted.iter().map(|(name, value)| (*name, value.as_deref()));
    changes(&handlers.shared, topic, wanted, false)
}

/// A list with the items of another one added at its end, or removed.
fn edited(list: &str, operand: &str, appends: bool) -> String {
    let mut items: Vec<_> = kafka::items(list).collect();
    if appends {
        let mut seen: HashSet<_> = items.iter().copied().collect();
        items.extend(kafka::items(operand).filter(|item| seen.insert(*item)));
    } else {
        let removed: HashSet<_> = kafka::items(operand).collect();
        items.retain(|item| !removed.contains(item));
    }
    items.join(",")
}

async fn alter<R: highwater_kafka::api::Request>(
    handlers: &Handlers,
    resource_type: i8,
    topic: &str,
    changes: Result<Vec<m::ConfigChange>, Refused>,
    validate_only: bool,
) -> (i16, Option<String>) {
    if resource_type != TOPIC {
        let message =
            "only the settings of topics and groups, and the throttles of brokers, can be changed";
        return (INVALID_REQUEST, Some(message.to_owned()));
    }
    if topic.is_empty() {
        let message = "the topic has no name; the defaults of topics are settings of the brokers";
        return (INVALID_REQUEST, Some(message.to_owned()));
    }
    let changes = match changes {
        Ok(changes) => changes,
        Err((code, message)) => return (code, Some(message)),
    };
    let request = m::AlterConfigsRequest {
        topics: vec![m::TopicConfigChanges {
            name: topic.to_owned(),
            changes,
        }],
        validate_only,
    };
    let (error, message) = match handlers.ask(request).await {
        Ok(response) => match response.topics.into_iter().next() {
            Some(topic) => (topic.error, topic.message),
            None => (ErrorCode::None, None),
        },
        Err(error) => (error.code, Some(error.message)),
    };
    if error == ErrorCode::None {
        return (NONE, message);
    }
    let refused = (handlers.to.code::<R>(error), message.unwrap_or_default());
    let (code, message) = with_name_checked(topic, refused);
    (code, Some(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn remote_storage_enable_does_not_turn_on_tiering_into_the_data_directory() {
        let broker = crate::EmbeddedBroker::start().await.unwrap();
        let wanted = [("remote.storage.enable", Some("true"))].into_iter();
        let changes = changes(broker.running().shared(), "t", wanted, true).unwrap();
        let keys = Vec::from_iter(changes.into_iter().map(|change| change.key));
        assert_eq!(keys, ["kafka.remote.storage.enable"]);
        broker.shutdown().await.unwrap();
    }

    /// Tools try for ever to remove a setting that a topic seems to have of its own, and MirrorMaker copies it.
    #[test]
    fn settings_that_kafka_lacks_are_never_shown_as_overrides() {
        let source = |key: &str, value: &str| {
            let config = m::ConfigDescription {
                key: key.to_owned(),
                value: value.to_owned(),
                source: m::ConfigSource::Topic,
                doc: String::new(),
            };
            let all = described(&[config], &BTreeMap::new(), 1);
            let found = all.iter().find(|found| found.name == key);
            found.unwrap().config_source
        };
        let default = TopicConfig::default().value("durability").unwrap();
        assert_eq!(source("durability", &default), DEFAULT);
        assert_eq!(source("durability", "replicated"), OF_BROKER);
        assert_eq!(source("restore.id", "7"), OF_BROKER);
        assert_eq!(source("mirror.id", "7"), OF_BROKER);
        // A tool that declares a value expects to find it, even if it equals the default.
        assert_eq!(source("retention.ms", "7d"), OF_TOPIC);
    }
}
