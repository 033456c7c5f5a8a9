//! `highwater cluster`: the cluster as a whole. One file per subcommand.

mod grow;
mod health;
mod info;
mod quorum;
pub(crate) mod settings;
pub(crate) mod settle;
mod upgrade;
mod voters;

use clap::{Args, Subcommand};

use crate::connect::Session;
use crate::exit::Outcome;
use crate::options::{ConnectArgs, OutputArgs};

/// Arguments of `highwater cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    subcommand: ClusterSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum ClusterSubcommand {
    /// Show the cluster and its brokers
    #[command(after_help = "\
Examples:
  highwater cluster info
  highwater cluster info -b broker1:7171 -o json | jq '.brokers[].log_bytes'")]
    Info,
    /// Check whether the cluster is healthy
    Health(health::HealthArgs),
    /// Show the metadata quorum: its leader, its members and their progress
    #[command(after_help = "\
Examples:
  highwater cluster quorum
  highwater cluster quorum -o json | jq '.members[] | select(.voter) | .node_id'")]
    Quorum,
    /// Show the settings of all brokers, and where they differ
    Settings(settings::SettingsArgs),
    /// Give every topic three replicas, after brokers have joined
    Grow(grow::GrowArgs),
    /// Change the voters of the metadata quorum
    Voters(voters::VotersArgs),
    /// Allow the cluster to use the formats of a new build, which excludes older builds
    Upgrade(upgrade::UpgradeArgs),
}

/// Runs the command.
pub(crate) async fn run(args: &ClusterArgs) -> Outcome {
    if let ClusterSubcommand::Health(health) = &args.subcommand {
        return health::run(health, &args.connect, &args.output).await;
    }
    let session = Session::open(&args.connect, &args.output).await?;
    match &args.subcommand {
        ClusterSubcommand::Info | ClusterSubcommand::Health(_) => info::run(&session).await,
        ClusterSubcommand::Quorum => quorum::run(&session).await,
        ClusterSubcommand::Settings(which) => {
            settings::run(which, &session, args.connect.timeout).await
        }
        ClusterSubcommand::Grow(args) => grow::run(args, &session).await,
        ClusterSubcommand::Voters(args) => voters::run(args, &session).await,
        ClusterSubcommand::Upgrade(args) => upgrade::run(args, &session).await,
    }
}
