//! `highwater node remove`

use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::BrokerDescription;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use serde_json::json;

use crate::connect::{self, Session};
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

/// Interval at which a broker that may have stopped is checked.
const PERIOD: Duration = Duration::from_millis(250);

/// The last heartbeat of a stopped broker may reach the controller this late.
const HEARTBEAT_DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_help = "\
The broker must be stopped, and drained before. With --force its replicas count as lost and are built
anew elsewhere, from the others. Its id is never given out again.

Examples:
  highwater node remove 3
  highwater node drain 3 --wait && ssh broker3 systemctl stop highwater && \\
      highwater node remove 3 -y
  highwater node remove 3 --force -y          # its disk is lost; see also `node replace`")]
pub(super) struct RemoveArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE")]
    node: NodeId,
    /// Also remove a broker with replicas, which are lost
    #[arg(long)]
    force: bool,
    /// Do not fail if the cluster has never had this node
    #[arg(long)]
    if_exists: bool,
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
pub(super) async fn run(args: &RemoveArgs, session: &Session) -> Outcome {
    // The controller refuses an id that it never had. So if it accepts one that it does not list, that node was removed before.
    let before = session.admin().describe_cluster().await;
    let was_absent = before.is_ok_and(|cluster| {
        cluster.controller_id.is_some() && super::place_of(&cluster, args.node).is_err()
    });
    let lost = match remove(args.node, args.force, session).await {
        Err(failure) if args.if_exists && failure.exit == Exit::NotFound => {
            let result =
                json!({ "node_id": args.node.get(), "replicas_lost": 0, "already_removed": false });
            return session.reply(&result, &format!("node {} does not exist\n", args.node));
        }
        removed => removed?,
    };
    let already = was_absent && lost == 0;
    let result =
        json!({ "node_id": args.node.get(), "replicas_lost": lost, "already_removed": already });
    let replicas = output::count(lost.into(), "replica");
    let text = if already {
        format!("node {} had been removed already\n", args.node)
    } else {
        format!("node {} removed, it had {replicas}\n", args.node)
    };
    session.reply(&result, &text)
}

/// Removes the broker, and returns the number of its replicas. A broker that was killed or has replicas counts as
/// running until its session ends, so this waits for up to `--timeout`, unless the broker proves to be running.
pub(super) async fn remove(node: NodeId, force: bool, session: &Session) -> Result<u32, Failure> {
    let (admin, began) = (session.admin(), Instant::now());
    while began.elapsed() < session.timeout {
        let waited = began.elapsed();
        match admin.describe_cluster().await {
            Ok(cluster) => {
                let broker = cluster.brokers.iter().find(|one| one.node_id == node);
                let Some(broker) = broker.filter(|one| !is_running(one, waited)) else {
                    return Ok(admin.remove_node(node, force).await?);
                };
                if broker.fenced || broker.shutting_down && broker.replicas == 0 {
                    // A broker that was killed while it started is fenced, but still has a session. An older
                    // controller also waits for the session of one that has shut down.
                    let may_pass = force || broker.replicas == 0;
                    let refused = Some(ErrorCode::PreconditionFailed);
                    match admin.remove_node(node, force).await {
                        Err(error) if may_pass && error.broker_code() == refused => {}
                        // A removal that was repeated for a new controller counts no replicas.
                        Ok(0) if force => return Ok(broker.replicas),
                        result => return Ok(result?),
                    }
                }
            }
            // The stopped broker may have been the controller.
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(PERIOD).await;
    }
    match admin.remove_node(node, force).await {
        Err(error) if error.broker_code() == Some(ErrorCode::PreconditionFailed) => {
            Err(Failure::from(error).hint(
                "a stopped broker counts as running until its session ends; a longer --timeout waits for that",
            ))
        }
        result => Ok(result?),
    }
}

/// Whether the broker has sent a heartbeat during the wait, and is not about to stop.
fn is_running(broker: &BrokerDescription, waited: Duration) -> bool {
    let silent = broker.silent_ms.map(Duration::from_millis);
    !broker.shutting_down
        && silent.is_some_and(|silent| silent < waited.saturating_sub(HEARTBEAT_DELAY_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::sample;

    #[test]
    fn the_node_remove_command_considers_a_broker_running_only_if_it_keeps_sending_heartbeats() {
        let waited = Duration::from_secs(4);
        let mut broker = sample(1);
        assert!(!is_running(&broker, Duration::ZERO));
        assert!(is_running(&broker, waited));
        broker.shutting_down = true;
        assert!(!is_running(&broker, waited));
        broker.shutting_down = false;
        for silent_ms in [Some(3_900), Some(5_000), None] {
            broker.silent_ms = silent_ms;
            assert!(!is_running(&broker, waited), "{silent_ms:?}");
        }
    }
}
