//! DescribeConfigs, for topics.

use std::collections::HashSet;

use highwater_cluster::controller::ControllerError;
use highwater_config::{TopicSetting, TopicSettingSource, kafka};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    AUTO_REPLICAS, ConfigDescription, ConfigSource, DescribeConfigsRequest,
    DescribeConfigsResponse, TopicConfigs,
};

use super::Response;
use super::{Call, Handle};
use crate::controller::ChangeError;
use crate::service::eventual::Eventual;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

impl Handle for DescribeConfigsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let described = describe(&call.shared.cluster, &call.shared.replicas, &self);
        call.now(described)
    }
}

fn describe(
    cluster: &Cluster,
    replicas: &Replicas,
    request: &DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let keys = request.keys.as_ref();
    let keys: Option<HashSet<&str>> = keys.map(|keys| keys.iter().map(String::as_str).collect());
    // A topic that is named several times is described once.
    let mut seen = HashSet::new();
    let names = request.topics.iter().filter(|name| seen.insert(*name));
    let topics = names.map(
        |name| match described(cluster, replicas, name, keys.as_ref()) {
            Ok(configs) => TopicConfigs {
                name: name.clone(),
                error: ErrorCode::None,
                message: None,
                configs,
            },
            Err(error) => TopicConfigs {
                name: name.clone(),
                error: error.code(),
                message: Some(error.to_string()),
                configs: Vec::new(),
            },
        },
    );
    DescribeConfigsResponse {
        topics: topics.collect(),
    }
}

fn described(
    cluster: &Cluster,
    replicas: &Replicas,
    name: &str,
    keys: Option<&HashSet<&str>>,
) -> Result<Vec<ConfigDescription>, ChangeError> {
    let image = cluster.metadata.image();
    let topic = image
        .topic(name)
        .ok_or_else(|| ControllerError::UnknownTopic {
            name: name.to_owned(),
        })?;
    let settings = replicas.topic_settings().describe_topic(topic);
    let wanted = settings
        .into_iter()
        .filter(|setting| keys.is_none_or(|keys| keys.contains(setting.key)));
    let is_named = |key: &str| keys.is_some_and(|keys| keys.contains(key));
    let texts = topic.configs.iter();
    let texts = texts.filter(|(key, _)| is_named(key) && kafka::of_text_key(key).is_some());
    let texts = texts.map(|(key, text)| ConfigDescription {
        key: key.clone(),
        value: text.clone(),
        source: ConfigSource::Topic,
        doc: "The text that a Kafka client has set, and reads back.".to_owned(),
    });
    // Kafka's other settings would crowd a list of all, so they too are shown only by name.
    let others = kafka::SETTINGS.iter().filter(|one| is_named(one.name));
    let others = others.filter_map(|setting| {
        let default = setting.default?;
        let flag = kafka::flag(
            setting.name,
            replicas.topic_settings().in_force(&topic.configs).tiered,
        );
        let (value, source) = match (topic.configs.get(setting.text_key), flag) {
            (Some(text), _) => (text.clone(), ConfigSource::Topic),
            (None, Some(flag)) => (flag.to_string(), ConfigSource::Default),
            (None, None) => (default.to_owned(), ConfigSource::Default),
        };
        let doc = match flag {
            Some(_) => "Setting it changes `tiered`, if the brokers have a `tier.store`.",
            None => "Has no effect in Highwater.",
        };
        Some(ConfigDescription {
            key: setting.name.to_owned(),
            value,
            source,
            doc: doc.to_owned(),
        })
    });
    let grows = is_named(AUTO_REPLICAS) && image.grows(topic.id);
    let growth = grows.then(|| ConfigDescription {
        key: AUTO_REPLICAS.to_owned(),
        value: "auto".to_owned(),
        source: ConfigSource::Default,
        doc: "The topic gets more replicas as brokers join.".to_owned(),
    });
    let natives = wanted.map(config_description);
    Ok(natives.chain(others).chain(texts).chain(growth).collect())
}

/// The wire format of a setting.
pub(crate) fn config_description(setting: TopicSetting) -> ConfigDescription {
    ConfigDescription {
        key: setting.key.to_owned(),
        value: setting.value,
        source: match setting.source {
            TopicSettingSource::Default => ConfigSource::Default,
            TopicSettingSource::Broker => ConfigSource::Broker,
            TopicSettingSource::Topic => ConfigSource::Topic,
        },
        doc: setting.doc.to_owned(),
    }
}
