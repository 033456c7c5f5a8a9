//! The settings of brokers, under Kafka's names. Only the throttles of moves can be changed: they are in the metadata, and all
//! others come from the broker's configuration.

use std::collections::HashSet;

use highwater_cluster::controller::internal_topics::replicas_and_minimum;
use highwater_config::units::{parse_duration, parse_size};
use highwater_config::{BrokerConfig, KafkaConfig, Kind, SecurityMode, Setting, find};
use highwater_kafka::api::Request;
use highwater_kafka::error::codes::{
    CLUSTER_AUTHORIZATION_FAILED, INVALID_CONFIG, INVALID_REQUEST, NONE,
};
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use highwater_kafka::messages::{alter_configs as replace, incremental_alter_configs as change};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::messages::{
    AclOperation, AlterThrottlesRequest, MoveThrottle, ThrottleKind,
};

use super::configs::{APPEND, DEFAULT, DELETE, SET, SUBTRACT};
use super::topics::Refused;
use super::{Handlers, cut, known};
use crate::access::CLUSTER;
use crate::api::reachable_host;
use crate::cluster::addresses::address;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// Types of values.
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;
const SHORT: i8 = 4;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

/// Sources of values.
const DYNAMIC: i8 = 2;
const DYNAMIC_DEFAULT: i8 = 3;
const STATIC: i8 = 4;

const THROTTLES: [(&str, ThrottleKind); 3] = [
    ("leader.replication.throttled.rate", ThrottleKind::Leader),
    (
        "follower.replication.throttled.rate",
        ThrottleKind::Follower,
    ),
    (
        "replica.alter.log.dirs.io.max.bytes.per.second",
        ThrottleKind::LogDirs,
    ),
];

/// Kafka's name and type of a setting, and the key of the setting that has its value here.
#[rustfmt::skip]
const CONFIGURED: &[(&str, i8, &str)] = &[
    ("auto.create.topics.enable", BOOLEAN, "kafka.auto.create.topics"),
    ("broker.heartbeat.interval.ms", INT, "cluster.heartbeat.interval"),
    ("broker.rack", STRING, "rack"),
    ("broker.session.timeout.ms", INT, "cluster.session.timeout"),
    ("compression.type", STRING, "compression.type"),
    ("connections.max.idle.ms", LONG, "network.idle.timeout"),
    ("default.replication.factor", INT, "default.replication.factor"),
    ("log.cleaner.delete.retention.ms", LONG, "delete.retention.ms"),
    ("log.cleaner.max.compaction.lag.ms", LONG, "max.compaction.lag.ms"),
    ("log.cleaner.min.cleanable.ratio", DOUBLE, "min.cleanable.dirty.ratio"),
    ("log.cleaner.min.compaction.lag.ms", LONG, "min.compaction.lag.ms"),
    ("log.cleanup.policy", LIST, "cleanup.policy"),
    ("log.index.interval.bytes", INT, "index.interval.bytes"),
    ("log.message.timestamp.after.max.ms", LONG, "message.timestamp.after.max.ms"),
    ("log.message.timestamp.before.max.ms", LONG, "message.timestamp.before.max.ms"),
    ("log.message.timestamp.type", STRING, "message.timestamp.type"),
    ("log.retention.bytes", LONG, "retention.bytes"),
    ("log.retention.check.interval.ms", LONG, "storage.retention.check.interval"),
    ("log.retention.hours", INT, "retention.ms"),
    ("log.retention.minutes", INT, "retention.ms"),
    ("log.retention.ms", LONG, "retention.ms"),
    ("log.roll.hours", INT, "segment.ms"),
    ("log.roll.ms", LONG, "segment.ms"),
    ("log.segment.bytes", INT, "segment.bytes"),
    ("max.connections", INT, "network.connections.max"),
    ("max.connections.per.ip", INT, "network.connections.per.ip.max"),
    ("message.max.bytes", INT, "max.message.bytes"),
    ("min.insync.replicas", INT, "min.insync.replicas"),
    ("num.partitions", INT, "num.partitions"),
    ("offsets.retention.minutes", INT, "offsets.retention"),
    ("offsets.topic.num.partitions", INT, "groups.partitions"),
    ("replica.fetch.wait.max.ms", INT, "replica.fetch.wait.max"),
    ("replica.lag.time.max.ms", LONG, "replica.lag.time.max"),
    ("socket.request.max.bytes", INT, "network.frame.bytes.max"),
    ("transaction.max.timeout.ms", INT, "transaction.max.timeout"),
    ("transaction.state.log.num.partitions", INT, "transactions.partitions"),
    ("transactional.id.expiration.ms", INT, "transactional.id.expiration"),
];

/// Settings that tools read, and that no broker here can change. Those with a number have Kafka's default: a client that stays
/// within it stays within Highwater's wider limits.
const FIXED: [(&str, i8, &str); 8] = [
    ("group.max.session.timeout.ms", INT, "1800000"),
    ("group.min.session.timeout.ms", INT, "6000"),
    ("inter.broker.protocol.version", STRING, "4.1-IV1"),
    ("log.cleaner.enable", BOOLEAN, "true"),
    ("log.message.format.version", STRING, "3.0-IV1"),
    ("process.roles", LIST, "broker,controller"),
    ("replica.fetch.max.bytes", INT, "1048576"),
    ("unclean.leader.election.enable", BOOLEAN, "false"),
];

/// The settings of this broker, or for the empty name the throttles for every broker.
pub(super) fn describe(
    handlers: &Handlers,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, Refused> {
    let shared = &handlers.shared;
    let node_id = node_named(name)?;
    if node_id.is_some_and(|node_id| node_id != shared.cluster.node_id) {
        let message = format!(
            "this is broker {}: ask broker {name} for its settings",
            shared.cluster.node_id
        );
        return Err((INVALID_REQUEST, message));
    }
    let mut configs = throttles(&shared.cluster, node_id);
    // An empty list reveals nothing.
    if node_id.is_some() || !configs.is_empty() {
        check(handlers, AclOperation::DescribeConfigs)?;
    }
    if node_id.is_some() {
        configs.extend(configured(shared));
        configs.extend(facts(handlers));
    }
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(configs)
}

/// `None` for the empty name, which stands for every broker.
fn node_named(name: &str) -> Result<Option<NodeId>, Refused> {
    match name.parse::<i32>().ok().and_then(known::<u32>) {
        Some(number) => Ok(Some(NodeId::new(number))),
        None if name.is_empty() => Ok(None),
        None => Err((
            INVALID_REQUEST,
            format!("{:?} is not the id of a broker", cut(name)),
        )),
    }
}

fn check(handlers: &Handlers, operation: AclOperation) -> Result<(), Refused> {
    let checked = handlers.permissions().check(operation, CLUSTER);
    checked.map_err(|error| (CLUSTER_AUTHORIZATION_FAILED, error.message))
}

fn synonym(name: &str, value: Option<String>, source: i8) -> DescribeConfigsSynonym {
    let name = name.to_owned();
    DescribeConfigsSynonym {
        name,
        value,
        source,
    }
}

fn read_only(config_type: i8, own: DescribeConfigsSynonym) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: own.name.clone(),
        value: own.value.clone(),
        read_only: true,
        config_source: own.source,
        config_type,
        synonyms: vec![own],
        ..DescribeConfigsResourceResult::default()
    }
}

/// The throttles that are in force for a node, or that are set for every broker.
fn throttles(cluster: &Cluster, node_id: Option<NodeId>) -> Vec<DescribeConfigsResourceResult> {
    let image = cluster.metadata.image();
    let described = THROTTLES.into_iter().filter_map(|(name, kind)| {
        let stored = |of: Option<NodeId>, source: i8| {
            let rate = image.throttles().stored(of, kind)?;
            let rate = i64::try_from(rate).unwrap_or(i64::MAX);
            Some(synonym(name, Some(rate.to_string()), source))
        };
        let own = node_id.and_then(|node_id| stored(Some(node_id), DYNAMIC));
        let synonyms: Vec<_> = own
            .into_iter()
            .chain(stored(None, DYNAMIC_DEFAULT))
            .collect();
        let in_force = read_only(LONG, synonyms.first()?.clone());
        Some(DescribeConfigsResourceResult {
            read_only: false,
            synonyms,
            ..in_force
        })
    });
    described.collect()
}

/// The settings that have a counterpart in the broker's configuration.
fn configured(shared: &Shared) -> Vec<DescribeConfigsResourceResult> {
    // What `auto` means for a topic that is created now.
    let (image, topics) = (
        shared.cluster.metadata.image(),
        shared.replicas.topic_settings(),
    );
    let config = &shared.replicas.agreed().config;
    let replicas = topics.replicas_default(&image);
    let isr_min = topics.isr_min(&config.topic_defaults, replicas);
    let defaults = BrokerConfig::default();
    let described = CONFIGURED.iter().filter_map(|&(name, config_type, key)| {
        let (setting, ours) = (find(key)?, config.value(key)?);
        let value = match key {
            "default.replication.factor" => Some(replicas.to_string()),
            "min.insync.replicas" => Some(isr_min.to_string()),
            _ => outbound(name, config_type, setting, &ours),
        };
        let is_default = defaults.value(key) == Some(ours);
        let source = if is_default { DEFAULT } else { STATIC };
        Some(DescribeConfigsResourceResult {
            documentation: Some(setting.doc.to_owned()),
            ..read_only(config_type, synonym(name, value, source))
        })
    });
    described.collect()
}

/// A value in Kafka's notation: in the unit that ends its name, and within the range of its type.
fn outbound(name: &str, config_type: i8, setting: &Setting, value: &str) -> Option<String> {
    let number: u128 = match setting.kind {
        Kind::Text if setting.none == Some(value) => return None,
        _ if setting.none == Some(value) && name.starts_with("log.retention.") => {
            return Some("-1".to_owned());
        }
        _ if setting.none == Some(value) => u128::MAX,
        Kind::Size { .. } => parse_size(value).ok()?.into(),
        Kind::Duration { .. } => {
            let unit_ms = match name.rsplit('.').next() {
                Some("hours") => 3_600_000,
                Some("minutes") => 60_000,
                _ => 1,
            };
            parse_duration(value).ok()?.as_millis().div_ceil(unit_ms)
        }
        Kind::Choice(choices) if config_type != LIST => {
            let choice = choices.iter().find(|choice| choice.word == value)?;
            // Kafka's spelling comes first, where it differs.
            let spelled = choice.spellings.first().copied();
            return Some(spelled.unwrap_or(choice.word).to_owned());
        }
        _ => return Some(value.to_owned()),
    };
    Some(match config_type {
        INT => i32::try_from(number).unwrap_or(i32::MAX).to_string(),
        _ => i64::try_from(number).unwrap_or(i64::MAX).to_string(),
    })
}

/// Who and where this broker is, and the settings from which tools conclude what a cluster can do.
fn facts(handlers: &Handlers) -> Vec<DescribeConfigsResourceResult> {
    let shared = &handlers.shared;
    let listeners = shared.config.kafka.listeners.clone().unwrap_or_default();
    let advertised = listeners.iter().filter_map(|listener| {
        let (name, _) = KafkaConfig::split(listener);
        let told = shared
            .membership
            .listeners
            .iter()
            .find(|told| told.name == name)?;
        let host = reachable_host(
            &shared.cluster,
            handlers.peer.local,
            shared.cluster.node_id,
            &told.host,
        );
        Some(format!("{name}://{}", address(&host, told.port)))
    });
    let advertised: Vec<_> = advertised.collect();
    let authorizer = if shared.security.mode == SecurityMode::Off {
        ""
    } else {
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    };
    let image = shared.cluster.metadata.image();
    let (offsets, _) = replicas_and_minimum(&image, InternalTopic::Offsets);
    let (states, states_min) = replicas_and_minimum(&image, InternalTopic::Transactions);
    let deletes_topics = shared.replicas.agreed().config.deletes_topics;
    let data_dir = shared.config.data_dir.display().to_string();
    let facts = [
        ("advertised.listeners", STRING, advertised.join(",")),
        ("authorizer.class.name", STRING, authorizer.to_owned()),
        ("broker.id", INT, shared.cluster.node_id.to_string()),
        ("delete.topic.enable", BOOLEAN, deletes_topics.to_string()),
        ("listeners", STRING, listeners.join(",")),
        ("log.dirs", STRING, data_dir),
        ("node.id", INT, shared.cluster.node_id.to_string()),
        (
            "offsets.topic.replication.factor",
            SHORT,
            offsets.to_string(),
        ),
        ("transaction.state.log.min.isr", INT, states_min.to_string()),
        (
            "transaction.state.log.replication.factor",
            SHORT,
            states.to_string(),
        ),
    ];
    let fixed = FIXED.map(|(name, config_type, value)| (name, config_type, value.to_owned()));
    let all = facts.into_iter().chain(fixed);
    all.map(|(name, config_type, value)| read_only(config_type, synonym(name, Some(value), STATIC)))
        .collect()
}

/// The name, the operation and the value of a change.
type Change<'a> = (&'a str, i8, Option<&'a str>);

/// AlterConfigs names all throttles that a broker shall have: the others are removed.
pub(super) async fn replace_all(
    handlers: &Handlers,
    resource: replace::AlterConfigsResource,
    validate_only: bool,
) -> replace::AlterConfigsResourceResponse {
    let mut changes: Vec<Change<'_>> = Vec::new();
    for config in &resource.configs {
        changes.push((config.name.as_str(), SET, config.value.as_deref()));
    }
    for (name, _) in THROTTLES {
        if resource.configs.iter().all(|config| config.name != name) {
            changes.push((name, DELETE, None));
        }
    }
    let request = translate(handlers, &resource.resource_name, &changes, validate_only);
    let (error_code, error_message) =
        alter::<replace::AlterConfigsRequest>(handlers, request).await;
    replace::AlterConfigsResourceResponse {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    }
}

/// IncrementalAlterConfigs for a broker.
pub(super) async fn increment(
    handlers: &Handlers,
    resource: change::AlterConfigsResource,
    validate_only: bool,
) -> change::AlterConfigsResourceResponse {
    let mut changes: Vec<Change<'_>> = Vec::new();
    for config in &resource.configs {
        changes.push((
            config.name.as_str(),
            config.config_operation,
            config.value.as_deref(),
        ));
    }
    let request = translate(handlers, &resource.resource_name, &changes, validate_only);
    let (error_code, error_message) =
        alter::<change::IncrementalAlterConfigsRequest>(handlers, request).await;
    change::AlterConfigsResourceResponse {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    }
}

fn translate(
    handlers: &Handlers,
    broker: &str,
    changes: &[Change<'_>],
    validate_only: bool,
) -> Result<AlterThrottlesRequest, Refused> {
    // The translated request is checked again, and recorded as a change then.
    if !handlers
        .permissions()
        .may(AclOperation::AlterConfigs, CLUSTER)
    {
        check(handlers, AclOperation::AlterConfigs)?;
    }
    let node_id = node_named(broker)?;
    let (mut throttles, mut named) = (Vec::new(), HashSet::new());
    for &(name, operation, value) in changes {
        let refused =
            |code: i16, problem: &str| -> Refused { (code, format!("{} {problem}", cut(name))) };
        if !named.insert(name) {
            return Err(refused(INVALID_REQUEST, "is changed twice"));
        }
        let throttle = THROTTLES.into_iter().find(|(of, _)| *of == name);
        let (kind, bytes_per_second) = match (operation, throttle) {
            (DELETE, Some((_, kind))) => (kind, None),
            // It has no dynamic value to remove.
            (DELETE, None) => continue,
            (SET, Some((_, kind))) => {
                let rate = value.and_then(|value| value.trim().parse::<i64>().ok());
                let problem = "must be a number of bytes per second, at least 0";
                let rate = rate.and_then(known::<u64>);
                (
                    kind,
                    Some(rate.ok_or_else(|| refused(INVALID_REQUEST, problem))?),
                )
            }
            (APPEND | SUBTRACT, Some(_)) => return Err(refused(INVALID_CONFIG, "is not a list")),
            (SET | APPEND | SUBTRACT, None) => {
                let problem = "cannot be changed while a broker runs, only the throttles of moves can: \
                    change the broker's configuration and restart it";
                return Err(refused(INVALID_REQUEST, problem));
            }
            _ => return Err(refused(INVALID_REQUEST, "has an unknown operation")),
        };
        throttles.push(MoveThrottle {
            node_id,
            kind,
            bytes_per_second,
        });
    }
    Ok(AlterThrottlesRequest {
        throttles,
        validate_only,
    })
}

async fn alter<R: Request>(
    handlers: &Handlers,
    request: Result<AlterThrottlesRequest, Refused>,
) -> (i16, Option<String>) {
    let request = match request {
        Ok(request) => request,
        Err((code, message)) => return (code, Some(message)),
    };
    let Err(error) = handlers.ask(request).await else {
        return (NONE, None);
    };
    let code = match error.code {
        ErrorCode::NotAuthorized => CLUSTER_AUTHORIZATION_FAILED,
        error => handlers.to.code::<R>(error),
    };
    (code, Some(error.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mapped_kafka_broker_config_names_an_existing_native_setting() {
        for (name, _, key) in CONFIGURED {
            assert_eq!(find(key).map(|setting| setting.key), Some(*key), "{name}");
        }
    }

    #[test]
    fn broker_config_values_are_converted_to_kafka_units_and_ranges() {
        for (name, ours, theirs) in [
            ("log.retention.ms", "7d", Some("604800000")),
            ("log.retention.minutes", "7d", Some("10080")),
            ("log.retention.hours", "10m", Some("1")),
            ("log.retention.hours", "unlimited", Some("-1")),
            ("log.retention.bytes", "1GiB", Some("1073741824")),
            (
                "log.cleaner.max.compaction.lag.ms",
                "unlimited",
                Some("9223372036854775807"),
            ),
            ("transactional.id.expiration.ms", "30d", Some("2147483647")),
            (
                "log.cleanup.policy",
                "delete,compact",
                Some("delete,compact"),
            ),
            ("log.message.timestamp.type", "create", Some("CreateTime")),
            ("compression.type", "producer", Some("producer")),
            ("auto.create.topics.enable", "off", Some("false")),
            ("broker.rack", "none", None),
        ] {
            let &(_, config_type, key) = CONFIGURED.iter().find(|row| row.0 == name).unwrap();
            let value = outbound(name, config_type, find(key).unwrap(), ours);
            assert_eq!(value.as_deref(), theirs, "{name}");
        }
    }
}
