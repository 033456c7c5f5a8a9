//! `highwater quorum`: recovery of the metadata quorum from the data directory of a stopped broker, that broker's
//! return to it, and the end of a wait for a missing voter.

mod rejoin;
mod stop_waiting;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use highwater_broker::{LostQuorum, QuorumRecoveryError};
use highwater_protocol::ids::ClusterId;
use serde_json::json;

use crate::exit::{Exit, Failure, Outcome};
use crate::options::OutputArgs;
use crate::{output, replicas};

/// Arguments of `highwater quorum`.
#[derive(Debug, Args)]
pub(crate) struct QuorumArgs {
    #[command(subcommand)]
    subcommand: QuorumSubcommand,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum QuorumSubcommand {
    /// Start a new metadata quorum after a majority of the voters was lost permanently
    Recover(RecoverArgs),
    /// Let a broker whose metadata files are damaged rejoin a healthy quorum, with its replicas
    Rejoin(rejoin::RejoinArgs),
    /// Let a running broker help elect a controller without the missing voter that it waits for
    StopWaiting(stop_waiting::StopWaitingArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Without --accept-metadata-loss the command only reports. Compare the last entries of all remaining nodes, and
recover the node with the highest term and, if terms are equal, the highest index. The broker must be stopped.
docs/operating/REPAIRS.md, \"Quorum lost permanently\", has every step.
docs/operating/SNAPSHOTS.md has the steps for restoring and cloning a cluster from volume snapshots.

Examples:
  highwater quorum recover --data-dir highwater-data
  highwater quorum recover --data-dir highwater-data --accept-metadata-loss
  highwater quorum recover --data-dir copied-data --accept-metadata-loss --clone")]
struct RecoverArgs {
    /// The data directory of a stopped broker
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The broker's configuration file, for the certificate with which the other nodes are asked
    #[arg(short = 'c', long, value_name = "FILE", env = "HIGHWATER_CONFIG", value_parser = crate::config::file_name())]
    config: Option<PathBuf>,
    /// Start the new quorum. Metadata that this node had not received is lost, and committed records may be
    #[arg(long)]
    accept_metadata_loss: bool,
    /// Start the new quorum even if a majority of the voters responds, or another node was recovered already
    #[arg(long, requires = "accept_metadata_loss")]
    force: bool,
    /// Make this copy of a data directory the first node of a new cluster, which can run beside the original
    #[arg(long, requires = "accept_metadata_loss")]
    clone: bool,
    /// Let this copy of a data directory join the cluster whose id --clone has printed
    #[arg(
        long,
        value_name = "CLUSTER",
        requires = "accept_metadata_loss",
        conflicts_with = "clone"
    )]
    join_clone: Option<ClusterId>,
}

/// Runs the command.
pub(crate) async fn run(quorum: &QuorumArgs) -> Outcome {
    match &quorum.subcommand {
        QuorumSubcommand::Recover(args) => recover(quorum, args).await,
        QuorumSubcommand::Rejoin(args) => rejoin::run(args, &quorum.output).await,
        QuorumSubcommand::StopWaiting(args) => stop_waiting::run(args, &quorum.output),
    }
}

async fn recover(quorum: &QuorumArgs, args: &RecoverArgs) -> Outcome {
    let lost = LostQuorum::read(&args.data_dir).map_err(|error| failure(&error))?;
    let (term, index) = lost.last_entry();
    let (topics, partitions) = lost.topics_and_partitions();
    let (node, mut cluster) = (lost.node_id(), lost.cluster_id());
    let (voters, nodes) = (lost.voters().to_vec(), lost.nodes());
    let damage = lost.damage().map(str::to_owned);
    if let Some(clone) = args.join_clone {
        lost.join_clone(clone).map_err(|error| failure(&error))?;
        cluster = clone;
    } else if args.clone {
        cluster = lost.found_clone().map_err(|error| failure(&error))?;
    } else if args.accept_metadata_loss {
        if !args.force {
            let config = crate::config::of_broker(args.config.clone())?;
            lost.check_lost(&config)
                .await
                .map_err(|error| failure(&error))?;
        }
        lost.recover().map_err(|error| failure(&error))?;
    }
    if quorum.output.json() {
        output::print_json(&json!({
            "recovered": args.accept_metadata_loss,
            "cluster_id": cluster.to_string(),
            "node": node.get(),
            "voters": voters,
            "last_term": term,
            "last_index": index,
            "nodes": nodes,
            "topics": topics,
            "partitions": partitions,
            "damage": damage,
        }))?;
        return Ok(Exit::Ok);
    }
    output::print(format_args!(
        "node {node} of cluster {cluster}\n\
         voters       {}\n\
         last entry   term {term}, index {index}\n\
         metadata     nodes {}; {} with {}\n",
        replicas::join(&voters),
        replicas::join(&nodes),
        output::count(topics as u64, "topic"),
        output::count(partitions as u64, "partition"),
    ))?;
    if let Some(damage) = damage {
        output::note(format_args!(
            "metadata after the last entry may exist, but cannot be read: {damage}"
        ));
    }
    if args.clone {
        output::print(format_args!(
            "\nThis directory now belongs to a new cluster. Prepare each other copied directory with:\n  \
             highwater quorum recover --data-dir DIR --accept-metadata-loss --join-clone {cluster}\n"
        ))?;
    }
    if args.join_clone.is_some() {
        output::print(format_args!(
            "\nNode {node} joins the clone at its next start. Give it the clone's first node as a seed.\n"
        ))?;
    } else if args.accept_metadata_loss {
        output::print(format_args!(
            "\nNode {node} is now the only voter of a new metadata quorum. Start it first, and then the other\n\
             remaining nodes with this one among their seeds. When every node that can come back has joined,\n\
             check the topics' retention settings, then elect leaders:\n  \
             highwater partition elect --unclean --offline --accept-data-loss\n"
        ))?;
    } else {
        output::print(format_args!(
            "\nNothing was changed. With --accept-metadata-loss node {node} starts a new metadata quorum, and the \
             old one\nis given up permanently. Only do this if a majority of the voters will never come back:\n\
             - changes of topics, settings, replicas and members after the last entry above are lost;\n\
             - committed records are lost if no remaining replica has them;\n\
             - no partition is served until you have elected leaders.\n"
        ))?;
    }
    Ok(Exit::Ok)
}

fn failure(error: &QuorumRecoveryError) -> Failure {
    let failure = |exit, code| Failure::new(exit, code, error.to_string());
    match error {
        QuorumRecoveryError::NoCluster(_) | QuorumRecoveryError::NoMetadata(_) => {
            failure(Exit::NotFound, "no_metadata")
        }
        QuorumRecoveryError::Lock(_) => {
            failure(Exit::Error, "locked").hint("stop the broker that uses this directory")
        }
        QuorumRecoveryError::NotLost { .. } | QuorumRecoveryError::RecoveredAlready { .. } => {
            failure(Exit::Error, "not_lost").hint(
                "to start a new quorum anyway, add --force; for a copy of the cluster, add --clone",
            )
        }
        _ => failure(Exit::Error, "not_recovered"),
    }
}
