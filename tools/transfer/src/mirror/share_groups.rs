//! Reads the queues of the source, which Kafka's protocol shows as share groups.
//!
//! That protocol has their settings and the first unfinished offset in each partition. It does not have the state of later
//! records, a pause, or the progress of redrives.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::PartitionName;
use highwater_kafka::error::codes;
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use highwater_kafka::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, RequestGroup,
};
use highwater_kafka::messages::find_coordinator::FindCoordinatorRequest;
use highwater_kafka::messages::list_groups::ListGroupsRequest;
use highwater_kafka::messages::share_group_describe::ShareGroupDescribeRequest;
use highwater_protocol::limits::PORT_DEFAULT;
use highwater_protocol::messages::{ConfigEntry, QueueDefinition, QueueKind};
use highwater_protocol::queue_settings::{check_key, kafka};

use super::groups::LIST_GROUPS_VERSION;
use super::link::partition_name;
use crate::exit::Failure;
use crate::source::connection::Connection;
use crate::source::{Cluster, DESCRIBE_CONFIGS_VERSION, Problem, explain};

/// The protocol type of a share group in a list of groups.
pub(super) const PROTOCOL: &str = "share";

/// What a Highwater shows in place of a queue's settings, if it is asked for nothing else.
const NATIVE_PORT: &str = "highwater.port";

const FIND_COORDINATOR_VERSION: i16 = 2;
const DESCRIBE_VERSION: i16 = 1;
const OFFSETS_VERSION: i16 = 0;
const OFFSETS_WITH_LAG: i16 = 1;
/// The type of resource in `DescribeConfigs`.
pub(super) const GROUP_RESOURCE: i8 = 32;
/// The source of a value that was set on the group.
pub(super) const OF_GROUP: i8 = 8;

/// How far a queue has come in the source.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The first unfinished offset of each partition in which it has a position.
    pub(super) starts: BTreeMap<PartitionName, u64>,
    /// The number of unfinished offsets, where the source tells it.
    pub(super) lags: BTreeMap<PartitionName, u64>,
    pub(super) has_workers: bool,
}

/// The names of the queues whose coordinators are online.
pub(super) async fn list(cluster: &Cluster) -> Result<BTreeSet<String>, Problem> {
    let (_, source) = cluster.describe(Some(&[])).await?;
    let (request, mut names) = (ListGroupsRequest::default(), BTreeSet::new());
    for broker in &source.brokers {
        let address = format!("{}:{}", broker.host, broker.port);
        let mut connection = cluster.connect(&address).await?;
        let listed = connection.ask(&request, LIST_GROUPS_VERSION).await?;
        check(listed.error_code, "Describe")?;
        let groups = listed.groups.into_iter();
        let queues = groups.filter(|one| one.protocol_type == PROTOCOL);
        names.extend(queues.map(|one| one.group_id));
    }
    Ok(names)
}

pub(super) async fn progress(cluster: &Cluster, name: &str) -> Result<Progress, Problem> {
    let (mut connection, _) = cluster.describe(Some(&[])).await?;
    let request = FindCoordinatorRequest {
        key: name.to_owned(),
        ..FindCoordinatorRequest::default()
    };
    let found = connection.ask(&request, FIND_COORDINATOR_VERSION).await?;
    check(found.error_code, "Describe")?;
    let address = format!("{}:{}", found.host, found.port);
    let mut connection = cluster.connect(&address).await?;
    let version = [OFFSETS_WITH_LAG, OFFSETS_VERSION]
        .into_iter()
        .find(|version| connection.supports::<DescribeShareGroupOffsetsRequest>(*version))
        .ok_or_else(|| Failure::error("the source is too old to tell its position"))?;
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![RequestGroup {
            group_id: name.to_owned(),
            topics: None,
        }],
    };
    let mut progress = Progress::default();
    for group in connection.ask(&request, version).await?.groups {
        check(group.error_code, "Describe")?;
        for topic in group.topics {
            for one in topic.partitions {
                check(one.error_code, "Describe")?;
                let at = partition_name(&topic.topic_name, one.partition_index);
                if let Ok(lag) = u64::try_from(one.lag) {
                    progress.lags.insert(at.clone(), lag);
                }
                if let Ok(start) = u64::try_from(one.start_offset) {
                    progress.starts.insert(at, start);
                }
            }
        }
    }
    let request = ShareGroupDescribeRequest {
        group_ids: vec![name.to_owned()],
        include_authorized_operations: false,
    };
    let described = connection.ask(&request, DESCRIBE_VERSION).await?;
    progress.has_workers = described.groups.iter().any(|one| !one.members.is_empty());
    Ok(progress)
}

/// The settings of a queue, and whether the source is a Highwater: only that has settings under their native names.
pub(super) async fn definition(
    cluster: &Cluster,
    name: &str,
) -> Result<(QueueDefinition, bool), Problem> {
    let (mut connection, _) = cluster.describe(Some(&[])).await?;
    let configs = settings(&mut connection, name, None).await?;
    let is_highwater = configs.iter().any(|one| check_key(&one.name).is_ok());
    Ok((translate(&configs), is_highwater))
}

/// The address of a broker for Highwater's own clients. Brokers before release 0.5.0 do not tell their port, so the default is
/// tried, and the caller must check that it belongs to the same cluster.
pub(super) async fn native_address(cluster: &Cluster, name: &str) -> Result<String, Problem> {
    let (_, source) = cluster.describe(Some(&[])).await?;
    let broker = source.brokers.first();
    let broker = broker.ok_or_else(|| Problem::Passing("it names no broker".to_owned()))?;
    let address = format!("{}:{}", broker.host, broker.port);
    let mut connection = cluster.connect(&address).await?;
    let keys = vec![NATIVE_PORT.to_owned()];
    let told = settings(&mut connection, name, Some(keys)).await?;
    Ok(format!("{}:{}", broker.host, native_port(&told)))
}

fn native_port(told: &[DescribeConfigsResourceResult]) -> u16 {
    let found = told.iter().find(|one| one.name == NATIVE_PORT);
    let port = found.and_then(|one| one.value.as_deref()?.parse().ok());
    port.unwrap_or(PORT_DEFAULT)
}

async fn settings(
    connection: &mut Connection,
    name: &str,
    configuration_keys: Option<Vec<String>>,
) -> Result<Vec<DescribeConfigsResourceResult>, Problem> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: name.to_owned(),
            configuration_keys,
        }],
        ..DescribeConfigsRequest::default()
    };
    let response = connection.ask(&request, DESCRIBE_CONFIGS_VERSION).await?;
    let found = response.results.into_iter().next();
    let found = found.ok_or_else(|| Failure::error("the source does not tell its settings"))?;
    check(found.error_code, "DescribeConfigs")?;
    Ok(found.configs)
}

fn check(code: i16, right: &str) -> Result<(), Problem> {
    match code {
        codes::NONE => Ok(()),
        codes::GROUP_AUTHORIZATION_FAILED => {
            let message = format!("the user needs {right} on the group in the source");
            Err(Failure::error(message).into())
        }
        code => Err(Problem::Passing(explain(code))),
    }
}

/// A queue that has the values of a share group of Kafka.
fn translate(configs: &[DescribeConfigsResourceResult]) -> QueueDefinition {
    let values = configs.iter().filter_map(|one| {
        let entry = native(&one.name, one.value.as_deref()?)?;
        Some((entry, one.config_source == OF_GROUP))
    });
    let mut values: Vec<_> = values.collect();
    let mut queue = QueueDefinition::new(QueueKind::Shared);
    // Every new queue gets this.
    let (key, value) = ("delay".to_owned(), "header".to_owned());
    values.push((ConfigEntry { key, value }, true));
    let is_default = |entry: &ConfigEntry| {
        let mut defaults = queue.values();
        defaults.any(|(key, value)| key == entry.key && value == entry.value)
    };
    // The source's defaults for these can lose jobs, or run aborted ones.
    let is_ours = |key: &str| ["backoff", "isolation", "dead.letters.copy"].contains(&key);
    values.retain(|(entry, is_set)| *is_set || !(is_default(entry) || is_ours(&entry.key)));
    queue.settings = values.into_iter().map(|(entry, _)| entry).collect();
    queue
}

/// A setting in Highwater's notation, or `None` if queues do not have it. The coordinator checks the value.
fn native(name: &str, text: &str) -> Option<ConfigEntry> {
    let key = kafka::native_key(name).to_owned();
    check_key(&key).ok()?;
    let read = kafka::to_native(name, Some(text)).ok();
    let value = read.and_then(|change| change.value);
    let value = value.unwrap_or_else(|| text.to_owned());
    Some(ConfigEntry { key, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_does_not_tell_its_port_is_tried_at_the_default() {
        let told = DescribeConfigsResourceResult {
            name: NATIVE_PORT.to_owned(),
            value: Some("17171".to_owned()),
            ..DescribeConfigsResourceResult::default()
        };
        assert_eq!(native_port(&[told]), 17171);
        assert_eq!(native_port(&[]), PORT_DEFAULT);
    }

    #[test]
    fn a_share_group_of_kafka_keeps_its_own_settings_and_the_defaults_that_differ() {
        let configs = [
            ("consumer.session.timeout.ms", "45000", OF_GROUP),
            ("share.auto.offset.reset", "by_duration:P1DT2H", OF_GROUP),
            ("share.isolation.level", "read_uncommitted", 5),
            ("share.record.lock.duration.ms", "15000", 5),
            ("share.session.timeout.ms", "45000", 5),
            ("errors.deadletterqueue.topic.name", "", 5),
        ];
        let configs = configs.map(
            |(name, value, config_source)| DescribeConfigsResourceResult {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                config_source,
                ..DescribeConfigsResourceResult::default()
            },
        );
        let queue = translate(&configs);
        let settings = queue.settings.iter();
        let settings: Vec<_> = settings.map(|one| (&*one.key, &*one.value)).collect();
        let expected = [("start", "1d2h"), ("lease", "15s"), ("delay", "header")];
        assert_eq!(settings, expected);
        assert_eq!(queue.kind, QueueKind::Shared);
    }
}
