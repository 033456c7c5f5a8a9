//! `highwater node drain` and `highwater node undrain`

use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::{BrokerDescription, ClusterDescription};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use serde_json::json;
use tokio::time::sleep;

use crate::connect::Session;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Interval at which the broker is checked during a wait.
const PERIOD: Duration = Duration::from_millis(500);

/// For this long, a node without its mark may only be the view of a broker whose metadata lags.
const METADATA_LAG_MAX: Duration = Duration::from_secs(3);

/// How long a node without replicas is given to hand over a vote that the quorum can do without. Its successor may be down.
const HANDOVER_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
#[command(after_help = "\
Leaderships move at once, replicas as fast as they can be copied, and the vote last. --wait waits until
the broker may stop, for as long as that takes; Ctrl-C ends the waiting, not the moves.

If fewer brokers stay than a topic has replicas, lower their number with `highwater topic set-replicas`.
Internal topics and the quorum shrink by themselves.

Examples:
  highwater node drain 3 --wait && ssh broker3 systemctl stop highwater")]
pub(super) struct DrainArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE")]
    node: NodeId,
    /// Wait until the broker may stop
    #[arg(long)]
    wait: bool,
    /// Do not fail if the cluster has no such node
    #[arg(long)]
    if_exists: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
What was moved away does not come back by itself: see `highwater balance`.

Examples:
  highwater node undrain 3")]
pub(super) struct UndrainArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE")]
    node: NodeId,
}

/// What a node still has to give up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    Replicas(u32),
    /// Without a controller that stays, nothing shows that the others can go on.
    Unconfirmed,
    /// Without its vote, the brokers that stay and are up would be no majority.
    NeededVote,
    SpareVote,
    Nothing,
}

impl Left {
    fn of(cluster: &ClusterDescription, broker: &BrokerDescription) -> Self {
        let voters = cluster.brokers.iter().filter(|one| one.voter);
        let others = voters.clone().filter(|one| super::state(one) == "online");
        if broker.replicas > 0 {
            Self::Replicas(broker.replicas)
        } else if cluster.controller_id.is_none() {
            Self::Unconfirmed
        } else if broker.voter && others.count() * 2 > voters.count() {
            Self::SpareVote
        } else if broker.voter {
            Self::NeededVote
        } else if cluster.controller_id == Some(broker.node_id) {
            Self::Unconfirmed
        } else {
            Self::Nothing
        }
    }

    /// Whether the node may stop. A spare vote is no obstacle.
    fn is_done(self) -> bool {
        matches!(self, Self::SpareVote | Self::Nothing)
    }
}

/// Says so if the finished drain of `node` leaves a single voter.
fn note_single_voter(cluster: &ClusterDescription, node: NodeId, session: &Session) {
    let mut voters = cluster.brokers.iter().filter(|one| one.voter);
    if !session.json
        && let (Some(only), None) = (voters.next(), voters.next())
    {
        let remedy = if cluster.brokers.len() >= 3 {
            format!(
                "; `highwater node undrain {node}` restores three voters, unless cluster.voters is 1"
            )
        } else {
            String::new()
        };
        output::note(format_args!(
            "node {} is now the only voter, so the cluster stops while it is down{remedy}",
            only.node_id
        ));
    }
}

/// Begins, and waits if asked to.
pub(super) async fn run(args: &DrainArgs, session: &Session) -> Outcome {
    let node = args.node;
    let replicas = match session.admin().drain_node(node, true).await {
        Err(error) if args.if_exists && error.broker_code() == Some(ErrorCode::UnknownNode) => {
            let result = json!({ "node_id": node.get(), "draining": false, "replicas_left": 0, "done": true });
            return session.reply(&result, &format!("node {node} does not exist\n"));
        }
        begun => begun?,
    };
    let left = if args.wait {
        wait(node, Left::Replicas(replicas), session).await?
    } else if replicas > 0 {
        Left::Replicas(replicas)
    } else {
        let (cluster, place) = super::find(&session.admin(), node).await?;
        let left = Left::of(&cluster, &cluster.brokers[place]);
        if left.is_done() {
            note_single_voter(&cluster, node, session);
        }
        left
    };
    let done = left.is_done();
    let replicas = match left {
        Left::Replicas(replicas) => replicas,
        _ => 0,
    };
    let result =
        json!({ "node_id": node.get(), "draining": true, "replicas_left": replicas, "done": done });
    let text = if done {
        format!("node {node} has no replicas, and may stop\n")
    } else if replicas > 0 {
        let replicas = output::count(replicas.into(), "replica");
        format!("node {node} is being drained: {replicas} left\n")
    } else {
        format!("node {node} is being drained: its vote is left\n")
    };
    session.reply(&result, &text)
}

/// Waits until the node may stop. The wait has no time limit, so it says why nothing moves.
async fn wait(node: NodeId, mut before: Left, session: &Session) -> Result<Left, Failure> {
    let admin = session.admin();
    let began = Instant::now();
    let (mut answered, mut marked, mut changed) = (began, began, began);
    let mut said: Option<String> = None;
    loop {
        sleep(PERIOD).await;
        let cluster = match admin.describe_cluster().await {
            Ok(cluster) => cluster,
            // The node may have been the controller.
            Err(error) if error.is_retriable() && answered.elapsed() < session.timeout => continue,
            Err(error) => return Err(error.into()),
        };
        answered = Instant::now();
        let broker = &cluster.brokers[super::place_of(&cluster, node)?];
        if !broker.draining {
            if cluster.controller_id.is_none() {
                // Without a controller, stale metadata looks the same as a cancelled drain.
                marked = answered;
            } else if marked.elapsed() > METADATA_LAG_MAX {
                let message = format!("the drain of node {node} was cancelled");
                return Err(Failure::error(message));
            }
            continue;
        }
        marked = answered;
        let left = Left::of(&cluster, broker);
        let has_changed = std::mem::replace(&mut before, left) != left;
        if has_changed {
            changed = answered;
        }
        let reason = match left {
            Left::Nothing => {
                note_single_voter(&cluster, node, session);
                return Ok(left);
            }
            Left::SpareVote if changed.elapsed() >= HANDOVER_MAX => {
                if !session.json {
                    output::note("the node still votes, but the other voters are a majority");
                }
                return Ok(left);
            }
            _ if session.json => None,
            Left::Replicas(replicas) if has_changed => {
                let replicas = output::count(replicas.into(), "replica");
                output::note(format_args!("{replicas} left"));
                continue;
            }
            Left::Replicas(_) => admin.balance_status().await.ok().and_then(|now| now.paused),
            _ if has_changed => None,
            Left::Unconfirmed => Some("a controller has to be elected".to_owned()),
            Left::SpareVote => Some("another broker has to take its vote".to_owned()),
            Left::NeededVote => Some(
                "the quorum needs its vote until a broker that stays takes it; \
                 see `highwater node list` and `highwater cluster voters`"
                    .to_owned(),
            ),
        };
        if let Some(reason) = &reason
            && said.as_ref() != Some(reason)
        {
            output::note(format_args!("waiting: {reason}"));
        }
        said = reason;
    }
}

/// Ends it.
pub(super) async fn end(args: &UndrainArgs, session: &Session) -> Outcome {
    let node = args.node;
    let left = session.admin().drain_node(node, false).await?;
    let result = json!({ "node_id": node.get(), "draining": false, "replicas_left": left });
    let text = format!("node {node} can get replicas again\n");
    session.reply(&result, &text)
}

#[cfg(test)]
mod tests {
    use highwater_client::ClusterId;
    use highwater_protocol::ids::MetadataVersion;
    use highwater_protocol::messages::DescribeClusterResponse;

    use super::super::sample_message;
    use super::*;

    /// What is left on node 3 of three, which has no replicas, while the nodes in `down` are fenced.
    fn left(voters: &[u32], controller: Option<u32>, down: &[u32]) -> Left {
        let brokers = (1..=3).map(|id| {
            let mut broker = sample_message(id);
            (broker.voter, broker.fenced) = (voters.contains(&id), down.contains(&id));
            (broker.draining, broker.replicas) = (id == 3, 0);
            broker
        });
        let response = DescribeClusterResponse {
            cluster_id: ClusterId::random(),
            metadata_version: MetadataVersion::FIRST,
            controller_id: controller.map(NodeId::new),
            brokers: brokers.collect(),
            topics: 0,
            partitions: 0,
        };
        let cluster: ClusterDescription = response.into();
        Left::of(&cluster, &cluster.brokers[2])
    }

    #[test]
    fn a_node_without_replicas_may_stop_only_if_the_quorum_works_without_it() {
        assert_eq!(left(&[1], Some(1), &[]), Left::Nothing);
        assert_eq!(left(&[1], None, &[]), Left::Unconfirmed);
        assert_eq!(left(&[1], Some(3), &[]), Left::Unconfirmed);
        assert_eq!(left(&[1, 2, 3], Some(3), &[]), Left::SpareVote);
        assert_eq!(left(&[1, 2, 3], Some(1), &[2]), Left::NeededVote);
        assert_eq!(left(&[1, 3], Some(1), &[]), Left::NeededVote);
        assert_eq!(left(&[3], Some(3), &[]), Left::NeededVote);
    }

    #[test]
    fn draining_a_voter_is_done_only_if_the_quorum_works_without_it() {
        assert!(left(&[1, 2, 3], Some(1), &[]).is_done());
        assert!(!left(&[1, 2, 3], Some(1), &[2]).is_done());
        assert!(!left(&[1, 2, 3], None, &[]).is_done());
    }
}
