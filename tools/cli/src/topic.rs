//! `highwater topic`: topics and what can be done to them. One file per subcommand.

mod add_partitions;
pub(crate) mod bounds;
mod config;
mod create;
mod delete;
mod describe;
mod list;
mod offsets;
pub(crate) mod queues;
pub(crate) mod set_replicas;
mod trim;

use clap::{Args, Subcommand};
use highwater_client::Client;
use highwater_config::nearest_word;
use highwater_protocol::ids::PartitionId;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};

/// Arguments of `highwater topic`.
#[derive(Debug, Args)]
pub(crate) struct TopicArgs {
    #[command(subcommand)]
    subcommand: TopicSubcommand,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum TopicSubcommand {
    /// Create topics
    Create(create::CreateArgs),
    /// List topics
    List(list::ListArgs),
    /// Show partitions and settings of topics
    Describe(describe::DescribeArgs),
    /// Delete topics and their records
    Delete(delete::DeleteArgs),
    /// Add partitions to a topic
    AddPartitions(add_partitions::AddPartitionsArgs),
    /// Change the number of replicas of a topic
    SetReplicas(set_replicas::SetReplicasArgs),
    /// Show and change settings of a topic
    Config(config::TopicConfigArgs),
    /// Show the offsets of a topic's partitions
    Offsets(offsets::OffsetsArgs),
    /// Delete the oldest records of a topic
    Trim(trim::TrimArgs),
}

/// The requested partitions, in order and without duplicates; all partitions if none are named.
async fn select_partitions(
    session: &Session,
    topic: &str,
    wanted: &[PartitionId],
) -> Result<Vec<PartitionId>, Failure> {
    let there = session.admin().describe_topic(topic).await?.partitions;
    partitions_of(topic, there.len(), wanted)
}

/// Like [`select_partitions`], for a topic with this many partitions.
pub(crate) fn partitions_of(
    topic: &str,
    there: usize,
    wanted: &[PartitionId],
) -> Result<Vec<PartitionId>, Failure> {
    let count = u32::try_from(there).unwrap_or(u32::MAX);
    if wanted.is_empty() {
        return Ok((0..count).map(PartitionId::new).collect());
    }
    if let Some(partition) = wanted.iter().find(|partition| partition.get() >= count) {
        let message = format!(
            "topic {topic} has no partition {partition}, only 0 to {}",
            count.saturating_sub(1)
        );
        return Err(Failure::new(Exit::NotFound, "UnknownPartition", message));
    }
    let mut partitions = wanted.to_vec();
    partitions.sort_unstable();
    partitions.dedup();
    Ok(partitions)
}

/// Another topic whose name is nearly `typed`. The list has only the topics that the user may describe.
pub(crate) async fn meant_topic(client: &Client, typed: &str) -> Option<String> {
    let topics = client.admin().list_topics().await.ok()?;
    if topics.iter().any(|topic| topic.name == typed) {
        return None;
    }
    let names = topics.iter().map(|topic| topic.name.as_str());
    nearest_word(typed, names).map(str::to_owned)
}

/// Runs the command.
pub(crate) async fn run(args: &TopicArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    match &args.subcommand {
        TopicSubcommand::Create(args) => create::run(args, &session).await,
        TopicSubcommand::List(args) => list::run(args, &session).await,
        TopicSubcommand::Describe(args) => describe::run(args, &session).await,
        TopicSubcommand::Delete(args) => delete::run(args, &session).await,
        TopicSubcommand::AddPartitions(args) => add_partitions::run(args, &session).await,
        TopicSubcommand::SetReplicas(args) => set_replicas::run(args, &session).await,
        TopicSubcommand::Config(args) => config::run(args, &session).await,
        TopicSubcommand::Offsets(args) => offsets::run(args, &session).await,
        TopicSubcommand::Trim(args) => trim::run(args, &session).await,
    }
}
