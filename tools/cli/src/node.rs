//! `highwater node`: one broker of the cluster. One file per subcommand.

mod describe;
mod drain;
mod list;
mod log_level;
mod remove;
mod replace;

use clap::{Args, Subcommand};
use highwater_client::{Admin, BrokerDescription, ClusterDescription};
use highwater_protocol::ids::NodeId;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};

/// Arguments of `highwater node`.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    subcommand: NodeSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum NodeSubcommand {
    /// List the brokers
    #[command(after_help = "\
Examples:
  highwater node list
  highwater node list -o json | jq '.[] | select(.fenced) | .node_id'")]
    List,
    /// Show a broker and its partitions
    Describe(describe::DescribeArgs),
    /// Show the log level of brokers, or change it for a while
    LogLevel(log_level::LogLevelArgs),
    /// Move all replicas and the vote to other brokers, so that a broker may stop
    Drain(drain::DrainArgs),
    /// Allow new replicas on a broker again
    Undrain(drain::UndrainArgs),
    /// Remove a stopped broker from the cluster permanently
    Remove(remove::RemoveArgs),
    /// Replace a lost broker with a new one, and wait until the cluster is healthy and its replicas are spread
    Replace(replace::ReplaceArgs),
}

/// Runs the command.
pub(crate) async fn run(args: &NodeArgs) -> Outcome {
    // The question names the profile.
    args.connect.settings()?;
    // Before a connection is opened, because the user may take long to answer.
    match &args.subcommand {
        NodeSubcommand::Remove(args) => remove::confirm(args)?,
        NodeSubcommand::Replace(args) => replace::confirm(args)?,
        _ => {}
    }
    let session = Session::open(&args.connect, &args.output).await?;
    match &args.subcommand {
        NodeSubcommand::List => list::run(&session).await,
        NodeSubcommand::Describe(args) => describe::run(args, &session).await,
        NodeSubcommand::LogLevel(args) => log_level::run(args, &session).await,
        NodeSubcommand::Drain(args) => drain::run(args, &session).await,
        NodeSubcommand::Undrain(args) => drain::end(args, &session).await,
        NodeSubcommand::Remove(args) => remove::run(args, &session).await,
        NodeSubcommand::Replace(args) => replace::run(args, &session).await,
    }
}

/// The broker with this id.
async fn find(admin: &Admin, node: NodeId) -> Result<(ClusterDescription, usize), Failure> {
    let cluster = admin.describe_cluster().await?;
    let place = place_of(&cluster, node)?;
    Ok((cluster, place))
}

/// The place of a node in the list of brokers.
fn place_of(cluster: &ClusterDescription, node: NodeId) -> Result<usize, Failure> {
    let place = cluster.brokers.iter().position(|b| b.node_id == node);
    place.ok_or_else(|| {
        let message = format!("the cluster has no node {node}");
        Failure::new(Exit::NotFound, "UnknownNode", message)
            .hint("`highwater node list` lists all nodes")
    })
}

/// The state of a broker in one word.
pub(crate) fn state(broker: &BrokerDescription) -> &'static str {
    if broker.shutting_down && broker.fenced {
        "stopped"
    } else if broker.shutting_down {
        "stopping"
    } else if broker.fenced {
        "fenced"
    } else if broker.draining {
        "draining"
    } else {
        "online"
    }
}

/// The role of a broker in the metadata quorum.
fn role(broker: &BrokerDescription, is_controller: bool) -> &'static str {
    match (is_controller, broker.voter) {
        (true, _) => "controller",
        (false, true) => "voter",
        (false, false) => "learner",
    }
}

/// The time since the controller received its last heartbeat.
fn last_seen(broker: &BrokerDescription) -> String {
    let silent = broker.silent_ms.map(std::time::Duration::from_millis);
    silent.map_or_else(|| "?".to_owned(), |silent| format!("{silent:.0?} ago"))
}

/// A broker for tests.
#[cfg(test)]
pub(crate) fn sample(node: u32) -> BrokerDescription {
    sample_message(node).into()
}

#[cfg(test)]
fn sample_message(node: u32) -> highwater_protocol::messages::BrokerDescription {
    highwater_protocol::messages::BrokerDescription {
        node_id: NodeId::new(node),
        host: format!("b{node}"),
        port: 7171,
        listeners: Vec::new(),
        rack: None,
        version: "0.1.0".to_owned(),
        metadata_versions: highwater_protocol::messages::MetadataVersions::KNOWN,
        fenced: false,
        draining: false,
        shutting_down: false,
        voter: node < 3,
        broker_epoch: highwater_client::BrokerEpoch::new(40 + u64::from(node)),
        silent_ms: Some(120),
        replicas: 12,
        leaders: 4,
        log_bytes: 3 << 20,
        disk_free_bytes: Some(50 << 30),
        disk_total_bytes: Some(100 << 30),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_displayed_node_state_prefers_stopped_to_fenced_and_fenced_to_draining() {
        let mut broker = sample(1);
        assert_eq!(state(&broker), "online");
        broker.draining = true;
        assert_eq!(state(&broker), "draining");
        broker.fenced = true;
        assert_eq!(state(&broker), "fenced");
        broker.shutting_down = true;
        assert_eq!(state(&broker), "stopped");
        broker.fenced = false;
        assert_eq!(state(&broker), "stopping");
    }
}
