//! `highwater group`: consumer groups, their offsets and their lag. One file per subcommand.

mod delete;
mod describe;
mod forget;
mod list;
pub(crate) mod reset;

use std::collections::BTreeSet;

use clap::{Args, Subcommand, ValueEnum};
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{AdminError, ErrorCode, GroupEngine, GroupState, PartitionName};
use highwater_protocol::ids::PartitionId;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::output;
use crate::topic::partitions_of;

/// Topics that are looked up at the same time.
const TOPICS_AT_ONCE: usize = 32;

/// Arguments of `highwater group`.
#[derive(Debug, Args)]
pub(crate) struct GroupArgs {
    #[command(subcommand)]
    subcommand: GroupSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum GroupSubcommand {
    /// List consumer groups
    List(list::ListArgs),
    /// Show the offsets and the lag of a group, or its members
    Describe(describe::DescribeArgs),
    /// Set the offsets of a group
    Reset(reset::ResetArgs),
    /// Delete groups with their offsets
    Delete(delete::DeleteArgs),
    /// Delete the offsets of a group in some topics
    Forget(forget::ForgetArgs),
}

/// Runs the command.
pub(crate) async fn run(args: &GroupArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    match &args.subcommand {
        GroupSubcommand::List(args) => list::run(args, &session).await,
        GroupSubcommand::Describe(args) => describe::run(args, &session).await,
        GroupSubcommand::Reset(args) => reset::run(args, &session).await,
        GroupSubcommand::Delete(args) => delete::run(args, &session).await,
        GroupSubcommand::Forget(args) => forget::run(args, &session).await,
    }
}

/// The states of groups, as people write them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum State {
    // No members.
    Empty,
    // The assignment is being computed.
    Assigning,
    // Members are exchanging partitions.
    Reconciling,
    // Every member has its partitions.
    Stable,
}

impl State {
    const fn wanted(self) -> GroupState {
        match self {
            Self::Empty => GroupState::Empty,
            Self::Assigning => GroupState::Assigning,
            Self::Reconciling => GroupState::Reconciling,
            Self::Stable => GroupState::Stable,
        }
    }
}

const fn state_name(state: GroupState) -> &'static str {
    match state {
        GroupState::Empty => "empty",
        GroupState::Assigning => "assigning",
        GroupState::Reconciling => "reconciling",
        GroupState::Stable => "stable",
    }
}

const fn engine_name(engine: GroupEngine) -> &'static str {
    match engine {
        GroupEngine::Consumer => "consumer",
        GroupEngine::Classic => "classic",
    }
}

pub(crate) fn is_unknown(error: &AdminError) -> bool {
    error.broker_code() == Some(ErrorCode::GroupNotFound)
}

/// Why offsets cannot be changed from outside of the group.
fn has_members(name: &str, members: usize) -> Failure {
    let members = output::count(members as u64, "member");
    let message = format!("group {name} has {members}: stop them first");
    let show = format!("`highwater group describe {name} --members` shows them");
    Failure::new(Exit::Error, "GroupNotEmpty", message).hint(show)
}

/// Which partitions of a group's topics a verb changes.
#[derive(Debug, Args)]
pub(crate) struct SelectedPartitions {
    /// The topic; can be repeated, or separated by commas
    #[arg(
        long = "topic",
        value_name = "TOPIC",
        required = true,
        value_delimiter = ','
    )]
    pub(crate) topics: Vec<String>,
    /// Only these partitions of each topic; can be repeated, or separated by commas
    #[arg(
        short = 'p',
        long = "partition",
        value_name = "N",
        value_delimiter = ','
    )]
    pub(crate) partitions: Vec<PartitionId>,
}

impl SelectedPartitions {
    pub(crate) async fn find(&self, session: &Session) -> Result<BTreeSet<PartitionName>, Failure> {
        let admin = session.admin();
        let mut selected = BTreeSet::new();
        let look_ups = Vec::from_iter(self.topics.iter().map(|name| admin.describe_topic(name)));
        let described: Vec<_> = stream::iter(look_ups)
            .buffered(TOPICS_AT_ONCE)
            .try_collect()
            .await?;
        for (topic, described) in self.topics.iter().zip(described) {
            let there = described.partitions.len();
            for partition in partitions_of(topic, there, &self.partitions)? {
                selected.insert(PartitionName::new(topic, partition));
            }
        }
        Ok(selected)
    }
}
