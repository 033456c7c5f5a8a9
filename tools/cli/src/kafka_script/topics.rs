//! The stand-in for `kafka-topics.sh`.

use clap::{ArgGroup, Args};
use highwater_kafka::error::codes;
use highwater_kafka::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use highwater_kafka::messages::metadata::MetadataResponseTopic;

use super::server::Server;
use crate::exit::Failure;

/// Kafka's protocol has this number for "the broker's default".
const DEFAULT: i16 = -1;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub(super) struct TopicsArgs {
    #[command(flatten)]
    server: Server,
    /// Create the topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Print the names of the topics
    #[arg(long, group = "action")]
    list: bool,
    /// Print the leaders and the replicas of the topics
    #[arg(long, group = "action")]
    describe: bool,
    /// The name of the topic
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    topic: Option<String>,
    /// The number of partitions of the new topic
    #[arg(long, value_name = "N", conflicts_with_all = ["list", "describe"])]
    partitions: Option<i32>,
    /// The number of replicas of the new topic
    #[arg(long, value_name = "N", conflicts_with_all = ["list", "describe"], value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting of the new topic; can be repeated
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = ["list", "describe"], value_parser = parse_setting)]
    config: Vec<CreatableTopicConfig>,
    /// Succeed if the topic exists already
    #[arg(long, conflicts_with_all = ["list", "describe"])]
    if_not_exists: bool,
    /// Has no effect, because internal topics are never listed
    #[arg(long)]
    exclude_internal: bool,
}

/// Kafka's script also takes patterns, which must not seem to match nothing here.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_name = text
        .chars()
        .all(|one| one.is_ascii_alphanumeric() || "._-".contains(one));
    is_name
        .then(|| text.to_owned())
        .ok_or("write the name of one topic, not a pattern or a list")
}

fn parse_setting(text: &str) -> Result<CreatableTopicConfig, &'static str> {
    let (name, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok(CreatableTopicConfig {
        name: name.trim().to_owned(),
        value: Some(value.trim().to_owned()),
    })
}

/// Returns the lines to print.
pub(super) fn run(args: &TopicsArgs) -> Result<Vec<String>, Failure> {
    if let Some(name) = args.topic.as_ref().filter(|_| args.create) {
        return create(args, name);
    }
    let mut topics = args.server.metadata()?.topics;
    topics.retain(|topic| args.topic.is_none() || topic.name == args.topic);
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    if args.list {
        return Ok(topics.into_iter().filter_map(|topic| topic.name).collect());
    }
    if let Some(name) = args.topic.as_ref().filter(|_| topics.is_empty()) {
        return Err(Failure::error(format!("the topic {name} does not exist")));
    }
    Ok(topics.iter().flat_map(describe).collect())
}

fn create(args: &TopicsArgs, name: &str) -> Result<Vec<String>, Failure> {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: args.partitions.unwrap_or(DEFAULT.into()),
        replication_factor: args.replication_factor.unwrap_or(DEFAULT),
        assignments: Vec::new(),
        configs: args.config.clone(),
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        ..CreateTopicsRequest::default()
    };
    // The first broker of a new cluster answers before the others have joined it.
    let is_final = |response: &CreateTopicsResponse| {
        let passing = [codes::INVALID_REPLICATION_FACTOR, codes::REQUEST_TIMED_OUT];
        !response
            .topics
            .iter()
            .any(|topic| passing.contains(&topic.error_code))
    };
    let result = args.server.ask_until(&request, 4, is_final)?.topics.pop();
    let result = result.ok_or_else(|| Failure::error("the broker's response is empty"))?;
    match result.error_code {
        codes::NONE => Ok(vec![format!("Created topic {name}.")]),
        codes::TOPIC_ALREADY_EXISTS if args.if_not_exists => Ok(Vec::new()),
        code => {
            let cause = result
                .error_message
                .unwrap_or_else(|| format!("Kafka's error {code}"));
            Err(Failure::error(format!(
                "cannot create the topic {name}: {cause}"
            )))
        }
    }
}

fn describe(topic: &MetadataResponseTopic) -> Vec<String> {
    let name = topic.name.as_deref().unwrap_or_default();
    let list = |nodes: &[i32]| Vec::from_iter(nodes.iter().map(i32::to_string)).join(",");
    let replicas = topic
        .partitions
        .first()
        .map_or(0, |first| first.replica_nodes.len());
    let mut lines = vec![format!(
        "Topic: {name}  PartitionCount: {}  ReplicationFactor: {replicas}",
        topic.partitions.len()
    )];
    lines.extend(topic.partitions.iter().map(|one| {
        format!(
            "  Topic: {name}  Partition: {}  Leader: {}  Replicas: {}  Isr: {}",
            one.partition_index,
            one.leader_id,
            list(&one.replica_nodes),
            list(&one.isr_nodes),
        )
    }));
    lines
}
