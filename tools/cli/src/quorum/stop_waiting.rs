//! `highwater quorum stop-waiting`

use std::path::PathBuf;

use clap::Args;
use highwater_broker::{VoterWait, VoterWaitError};
use serde_json::json;

use crate::exit::{Exit, Failure, Outcome};
use crate::options::OutputArgs;
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "\
Run it on each node that the message \"the election of a controller waits for\" names for it, while the broker runs.
Without --accept-metadata-loss the command only reports. Starting the missing voter ends the wait without any risk.

Examples:
  highwater quorum stop-waiting --data-dir highwater-data
  highwater quorum stop-waiting --data-dir highwater-data --accept-metadata-loss")]
pub(super) struct StopWaitingArgs {
    /// The data directory of a running broker
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// End the wait. Metadata that only the missing voters have is lost, and committed records may be
    #[arg(long)]
    accept_metadata_loss: bool,
}

pub(super) fn run(args: &StopWaitingArgs, format: &OutputArgs) -> Outcome {
    let wait = VoterWait::read(&args.data_dir).map_err(|error| failure(&error))?;
    let node = wait.node_id;
    let ends = wait.is_unproven && args.accept_metadata_loss;
    if ends {
        wait.end().map_err(|error| failure(&error))?;
    }
    if format.json() {
        output::print_json(&json!({
            "node": node.get(),
            "unproven": wait.is_unproven,
            "ended": ends,
        }))?;
    } else if ends {
        output::print(format_args!(
            "Node {node} stops waiting. A controller is elected once a majority of the voters runs and none of them waits.\n"
        ))?;
    } else if wait.is_unproven {
        output::print(format_args!(
            "The metadata log of node {node} may have lost entries that only a missing voter has. Start that voter if you can.\n\n\
             Nothing was changed. With --accept-metadata-loss node {node} stops waiting for it. If entries are missing:\n\
             - the latest changes of topics, settings, rights, replicas and members are lost;\n\
             - a replica that lacks committed records may become a leader.\n"
        ))?;
    } else {
        output::print(format_args!(
            "Node {node} has recorded no doubt about its metadata log. Nothing was changed.\n"
        ))?;
    }
    Ok(Exit::Ok)
}

fn failure(error: &VoterWaitError) -> Failure {
    let failure = |exit, code| Failure::new(exit, code, error.to_string());
    match error {
        VoterWaitError::NoCluster(_) => failure(Exit::NotFound, "no_metadata"),
        VoterWaitError::NotRunning(_) => failure(Exit::Error, "not_running")
            .hint("start the broker, and repeat the command if the election still waits"),
        _ => failure(Exit::Error, "not_ended"),
    }
}
