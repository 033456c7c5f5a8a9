//! `highwater quorum rejoin`

use std::path::PathBuf;

use clap::Args;
use highwater_broker::{RejoinError, rejoin_quorum};
use highwater_config::{Flag, LoadOptions, load};
use highwater_storage::OpenError;
use serde_json::json;

use crate::exit::{Exit, Failure, Outcome};
use crate::options::OutputArgs;
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "\
The broker must be stopped, and a majority of the voters must be running without it. Its vote, snapshot and metadata
log move to before-rejoin-N in the data directory, and its next start fetches the metadata from the controller. It keeps
its node id and its replicas, which lead again only after they have caught up, unless they are the only copy.

Examples:
  highwater quorum rejoin --data-dir highwater-data --seed broker-1:7171
  highwater quorum rejoin --data-dir /var/lib/highwater --config /etc/highwater/highwater.toml")]
pub(super) struct RejoinArgs {
    /// The data directory of a stopped broker
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The broker's configuration file, for its seeds and its certificate
    #[arg(short = 'c', long, value_name = "FILE", env = "HIGHWATER_CONFIG", value_parser = crate::config::file_name())]
    config: Option<PathBuf>,
    /// A running broker of the cluster; can be repeated [default: the seeds, and the nodes in the metadata]
    #[arg(long, value_name = "HOST:PORT")]
    seed: Vec<String>,
    /// Any setting of the broker; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

pub(super) async fn run(args: &RejoinArgs, format: &OutputArgs) -> Outcome {
    let data_dir = args.data_dir.to_str().map(str::to_owned);
    let data_dir = data_dir.ok_or_else(|| Failure::usage("--data-dir must be valid UTF-8"))?;
    let options = LoadOptions::from_process(args.config.clone());
    let mut options = options.flag("--data-dir", "data.dir", Some(data_dir));
    options.sets.clone_from(&args.set);
    if !args.seed.is_empty() {
        options.flags.push(Flag {
            flag: "--seed",
            key: "cluster.seeds",
            values: args.seed.clone(),
        });
    }
    let loaded = load(&options).map_err(|errors| crate::config::failure(&errors))?;
    let rejoined = rejoin_quorum(&loaded.config).await;
    let rejoined = rejoined.map_err(|error| failure(&error))?;
    if format.json() {
        output::print_json(&json!({
            "cluster_id": rejoined.cluster_id.to_string(),
            "node": rejoined.node_id.get(),
            "controller": rejoined.controller.get(),
            "kept_in": rejoined.kept_in.display().to_string(),
        }))?;
        return Ok(Exit::Ok);
    }
    output::print(format_args!(
        "Node {} can rejoin cluster {}. Start its broker: it fetches the metadata from node {},\n\
         and its replicas catch up. The old files are in {};\n\
         the broker removes them after a day.\n",
        rejoined.node_id,
        rejoined.cluster_id,
        rejoined.controller,
        rejoined.kept_in.display(),
    ))?;
    Ok(Exit::Ok)
}

fn failure(error: &RejoinError) -> Failure {
    let failure = |exit, code| Failure::new(exit, code, error.to_string());
    let replace = "start the broker with an empty data directory at its old address, and it fetches its replicas from the other brokers";
    match error {
        RejoinError::Directory(OpenError::Locked { .. }) => {
            failure(Exit::Error, "locked").hint("stop the broker that uses this directory")
        }
        RejoinError::UnknownNode(_) => failure(Exit::NotFound, "no_metadata").hint(replace),
        RejoinError::NoQuorum(_) => failure(Exit::Error, "no_quorum").hint(
            "in a cluster with certificates, name the broker's configuration file with --config",
        ),
        _ => failure(Exit::Error, "not_rejoined"),
    }
}
