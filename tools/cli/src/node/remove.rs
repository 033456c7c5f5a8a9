//! `highwater node remove`

use std::time::{Duration, Instant};

use clap::Args;
use highwater_protocol::ids::NodeId;
use serde_json::json;

use crate::connect::{self, Session};
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

/// Interval at which a broker that has shut down is checked.
const PERIOD: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
#[command(after_help = "\
The broker must be stopped, and drained before. With --force its replicas count as lost and are built
anew elsewhere, from the others. Its id is never given out again.

Examples:
  highwater node drain 3 --wait && ssh broker3 systemctl stop highwater && highwater node remove 3 -y
  highwater node remove 3 --force -y          its disk is gone for good")]
pub(super) struct RemoveArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE")]
    node: NodeId,
    /// Also remove a broker with replicas, which are lost
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

pub(super) fn confirm(args: &RemoveArgs) -> Result<(), Failure> {
    let lost = if args.force {
        " and give up its replicas"
    } else {
        ""
    };
    let question = format!("Remove node {}{lost} permanently?", args.node);
    connect::confirm(&question, args.yes)
}

/// Does it.
pub(super) async fn run(args: &RemoveArgs, session: &Session, patience: Duration) -> Outcome {
    // A broker that has shut down counts as running until its session ends.
    let deadline = Instant::now() + patience;
    while Instant::now() < deadline {
        let brokers = session.admin().describe_cluster().await?.brokers;
        let broker = brokers.iter().find(|one| one.node_id == args.node);
        if !broker.is_some_and(|one| one.shutting_down && !one.fenced) {
            break;
        }
        tokio::time::sleep(PERIOD).await;
    }
    let lost = session.admin().remove_node(args.node, args.force).await?;
    if session.json {
        output::print_json(&json!({ "node_id": args.node.get(), "replicas_lost": lost }))?;
    } else {
        let replicas = output::count(lost.into(), "replica");
        output::print(format_args!(
            "node {} removed, it had {replicas}\n",
            args.node
        ))?;
    }
    Ok(Exit::Ok)
}
