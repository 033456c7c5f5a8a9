//! `highwater partition move`

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::{PartitionDescription, PartitionName, ReplicaMove};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use tokio::time::sleep;

use super::move_file;
use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

/// Interval at which the moves are checked during a wait.
const PERIOD: Duration = Duration::from_millis(500);

/// For this long, a partition without its move may only be the view of a broker whose metadata lags.
const METADATA_LAG_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(after_help = "\
A move copies the partition to the brokers that are new to it, and takes it off the old ones when those
are in sync. The first broker named is the preferred leader. --wait waits for as long as that takes;
Ctrl-C ends the waiting, not the moves.

A topic's replication factor is the lowest number of replicas among its partitions, so a move to fewer
brokers lowers it, and with it an automatic min.insync.replicas. `topic set-replicas` changes all partitions.

Examples:
  highwater partition move orders/0=1,2,3 orders/1=2,3,1 --wait
  highwater partition move reassignment.json
  highwater partition move --cancel orders/0")]
pub(super) struct MoveArgs {
    /// A partition and its new replicas, or a reassignment file of Kafka's; `-` is standard input
    #[arg(value_name = "TOPIC/PARTITION=NODE,NODE", value_parser = parse_argument, required_unless_present = "cancel")]
    moves: Vec<Argument>,
    /// Cancel the current move of this partition; can be repeated
    #[arg(long, value_name = "TOPIC/PARTITION")]
    cancel: Vec<PartitionName>,
    /// Wait until the moves are complete
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, Clone)]
enum Argument {
    Move(ReplicaMove),
    File(PathBuf),
}

fn parse_argument(text: &str) -> Result<Argument, String> {
    let is_file = || text == "-" || text.ends_with(".json") || Path::new(text).exists();
    match parse_move(text) {
        Err(_) if is_file() => Ok(Argument::File(text.into())),
        parsed => parsed.map(Argument::Move),
    }
}

pub(super) fn parse_move(text: &str) -> Result<ReplicaMove, String> {
    let (partition, nodes) = text
        .split_once('=')
        .ok_or("write TOPIC/PARTITION=NODE,NODE, such as orders/0=1,2,3")?;
    let name: PartitionName = partition.trim().parse()?;
    let mut replicas: Vec<NodeId> = Vec::new();
    for node in nodes.split(',') {
        let id = node.trim().parse();
        let node = id.map_err(|_| format!("{node:?} is not a node id"))?;
        if replicas.contains(&node) {
            return Err(format!("node {node} is named twice"));
        }
        replicas.push(node);
    }
    Ok(ReplicaMove {
        topic: name.topic,
        partition: name.partition,
        replicas: Some(replicas),
    })
}

/// Does it.
pub(super) async fn run(args: &MoveArgs, session: &Session) -> Outcome {
    let mut wanted = Vec::new();
    for argument in &args.moves {
        match argument {
            Argument::Move(one) => wanted.push(one.clone()),
            Argument::File(path) => wanted.extend(move_file::read(path)?),
        }
    }
    let cancelled = args.cancel.iter().map(|name| ReplicaMove {
        topic: name.topic.clone(),
        partition: name.partition,
        replicas: None,
    });
    let moves: Vec<ReplicaMove> = wanted.iter().cloned().chain(cancelled).collect();
    let unchanged = if session.json {
        BTreeSet::new()
    } else {
        find_unchanged(&wanted, session).await
    };
    let outcomes = session.admin().move_replicas(moves).await?;
    let refused: BTreeSet<String> = outcomes
        .iter()
        .filter(|outcome| outcome.error != ErrorCode::None)
        .map(|outcome| outcome.name.clone())
        .collect();
    let without_move: BTreeSet<String> = outcomes
        .iter()
        .filter(|outcome| outcome.error == ErrorCode::None && outcome.message.is_some())
        .map(|outcome| outcome.name.clone())
        .collect();
    let given_up: BTreeSet<String> = args.cancel.iter().map(ToString::to_string).collect();
    let exit = super::report(outcomes, session, |partition| {
        if without_move.contains(partition) {
            "is not being moved"
        } else if given_up.contains(partition) {
            "is not moved any more"
        } else if unchanged.contains(partition) {
            "already has these replicas"
        } else {
            "is being moved"
        }
    })?;
    if !args.wait {
        return Ok(exit);
    }
    let begun = wanted.iter().map(|wanted| {
        let name = PartitionName::new(&wanted.topic, wanted.partition);
        let replicas = wanted.replicas.iter().flatten().copied().collect();
        (name, Some(replicas))
    });
    // The replicas that a cancelled move has added leave when the leader has confirmed that.
    let cancelled = args.cancel.iter().map(|name| (name.clone(), None));
    let begun = begun
        .chain(cancelled)
        .filter(|(name, _)| !refused.contains(&name.to_string()))
        .map(|(name, replicas)| Awaited {
            is_unchanged: unchanged.contains(&name.to_string()),
            name,
            replicas,
            seen: Instant::now(),
        });
    let failed = wait(begun.collect(), session).await?;
    Ok(failed.filter(|_| exit == Exit::Ok).unwrap_or(exit))
}

/// The names of the partitions that their moves would not change. This only chooses the wording, so a topic that
/// cannot be described is skipped.
async fn find_unchanged(moves: &[ReplicaMove], session: &Session) -> BTreeSet<String> {
    let admin = session.admin();
    let topics: BTreeSet<String> = moves.iter().map(|one| one.topic.clone()).collect();
    let mut unchanged = BTreeSet::new();
    for topic in topics {
        let Ok(described) = admin.describe_topic(&topic).await else {
            continue;
        };
        for wanted in moves.iter().filter(|one| one.topic == topic) {
            let mut partitions = described.partitions.iter();
            if partitions.any(|now| is_fulfilled(wanted, now)) {
                unchanged.insert(PartitionName::new(&wanted.topic, wanted.partition).to_string());
            }
        }
    }
    unchanged
}

/// The order of the replicas counts, because the first is the preferred leader.
fn is_fulfilled(wanted: &ReplicaMove, now: &PartitionDescription) -> bool {
    now.partition == wanted.partition
        && !now.is_moving()
        && wanted.replicas.as_ref() == Some(&now.replicas)
}

/// A move that was accepted.
struct Awaited {
    name: PartitionName,
    /// The target; `None` if the move is cancelled.
    replicas: Option<BTreeSet<NodeId>>,
    /// Whether the partition had these replicas before.
    is_unchanged: bool,
    /// When it was last known to be under way.
    seen: Instant,
}

/// Waits until each move has ended. Returns the status for those that have ended with other replicas.
async fn wait(mut moving: Vec<Awaited>, session: &Session) -> Result<Option<Exit>, Failure> {
    let (admin, mut failures) = (session.admin(), session.failures());
    while !moving.is_empty() {
        sleep(PERIOD).await;
        let topics: BTreeSet<String> = moving.iter().map(|one| one.name.topic.clone()).collect();
        for topic in topics {
            let partitions = match admin.describe_topic(&topic).await {
                Ok(described) => described.partitions,
                Err(error) if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    Vec::new()
                }
                // Brokers may come and go meanwhile.
                Err(error) if error.is_retriable() => continue,
                Err(error) => return Err(error.into()),
            };
            let of_topic = moving.extract_if(.., |one| one.name.topic == topic);
            for mut one in of_topic.collect::<Vec<_>>() {
                let id = one.name.partition;
                let now = partitions.iter().find(|now| now.partition == id);
                let replicas: BTreeSet<NodeId> =
                    now.iter().flat_map(|now| &now.replicas).copied().collect();
                let target = one.replicas.as_ref();
                let is_reached = target.is_none_or(|target| *target == replicas);
                // The metadata of a broker that is disconnected from the controller may lack the move.
                if now.is_some_and(|now| now.is_moving() || now.is_leader_unknown()) {
                    one.seen = Instant::now();
                    moving.push(one);
                } else if is_reached {
                    if !session.json && one.replicas.is_some() && !one.is_unchanged {
                        output::print(format_args!("{} is moved\n", one.name))?;
                    }
                } else if one.seen.elapsed() < METADATA_LAG_MAX {
                    moving.push(one);
                } else {
                    let message = format!(
                        "{} is not moved: its move was cancelled or replaced, or its topic was deleted",
                        one.name
                    );
                    let hint = format!("`highwater partition list {topic}` shows its replicas");
                    failures.add(Failure::new(Exit::Error, "NotMoved", message).hint(hint));
                }
            }
        }
    }
    Ok(failures.exit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reassignment_argument_is_parsed_into_topic_partition_and_broker_ids() {
        let wanted = parse_move("a/b/7=3,1, 2").unwrap();
        assert_eq!((wanted.topic.as_str(), wanted.partition.get()), ("a/b", 7));
        let ids = wanted.replicas.unwrap();
        assert_eq!(ids, [3, 1, 2].map(NodeId::new));
        for bad in [
            "", "a/0", "a=1", "a/0=", "a/0=x", "a/0=1,1", "/0=1", "a/0=1,",
        ] {
            assert!(parse_move(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_move_to_the_same_replicas_in_the_same_order_changes_nothing() {
        let mut now = crate::replicas::sample(0, &[1, 2], &[1, 2]);
        let same = parse_move("a/0=1,2").unwrap();
        assert!(is_fulfilled(&same, &now));
        for other in ["a/0=2,1", "a/0=1", "a/1=1,2"] {
            assert!(!is_fulfilled(&parse_move(other).unwrap(), &now), "{other}");
        }
        now.removing = vec![NodeId::new(2)];
        assert!(!is_fulfilled(&same, &now));
    }
}
