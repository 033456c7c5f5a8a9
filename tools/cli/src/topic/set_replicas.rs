//! `highwater topic set-replicas`

use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::{Admin, BalanceStatus, PartitionDescription, TopicDescription};
use serde_json::json;
use tokio::time::sleep;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

/// Interval at which the topic is checked during a wait.
const PERIOD: Duration = Duration::from_millis(250);

/// Interval at which the progress is printed while no partition is completed.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// A broker may show the topic as it was before the change for this long.
const OUTDATED_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "\
New replicas are placed and throttled as in healing: over racks, heal.moves.max partitions at a time, as
fast as the disks allow, up to replication.catchup.rate if it is set. With a lower number, replicas that are
not in sync go first. Clients can read and write all the time.

The command waits until every partition has the number, and exits with status 3 if nothing moves for
--timeout. That and Ctrl-C end the waiting, not the change: the same command waits again, and the previous
number undoes it.

Examples:
  highwater topic set-replicas orders --to 3
  highwater topic set-replicas orders --to 2 --dry-run")]
pub(super) struct SetReplicasArgs {
    /// Name of the topic
    #[arg(value_name = "NAME")]
    name: String,
    /// The new replication factor
    #[arg(long, value_name = "REPLICAS", value_parser = clap::value_parser!(u16).range(1..))]
    to: u16,
    /// Return when the change has begun
    #[arg(long)]
    no_wait: bool,
    /// Check the request without changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(args: &SetReplicasArgs, session: &Session) -> Outcome {
    let (admin, name) = (session.admin(), args.name.as_str());
    // A request that is repeated for a new controller finds its own number, so the earlier one comes from the check.
    let mut set = admin.validate_replicas(name, args.to).await?;
    if !args.dry_run {
        set.partitions = admin.set_replicas(name, args.to).await?.partitions;
    }
    let waits = !args.dry_run && !args.no_wait;
    if waits {
        wait(&admin, name, args.to, session.timeout, session.json).await?;
    }
    let left = if waits { 0 } else { set.partitions };
    if session.json {
        output::print_json(&json!({
            "name": name,
            "replicas_before": set.before,
            "replicas": args.to,
            "changed": !args.dry_run && (set.partitions > 0 || set.before != args.to),
            "partitions_left": left,
            "done": left == 0,
        }))?;
        return Ok(Exit::Ok);
    }
    let has = match (args.dry_run, left) {
        (true, _) => "would have",
        (false, 0) => "has",
        (false, _) => "gets",
    };
    let replicas = output::count(args.to.into(), "replica");
    let rest = match left {
        0 => String::new(),
        left => format!(", {} to change", output::count(left.into(), "partition")),
    };
    output::print(format_args!(
        "topic {name} {has} {replicas} (before: {}){rest}\n",
        set.before
    ))?;
    Ok(Exit::Ok)
}

/// Waits until every partition of a topic has this number of replicas. Fails if the change is cancelled or replaced, or
/// if nothing moves for `wait_timeout`.
pub(crate) async fn wait(
    admin: &Admin,
    name: &str,
    replicas: u16,
    wait_timeout: Duration,
    is_quiet: bool,
) -> Result<(), Failure> {
    let mut seen = Seen::default();
    let began = Instant::now();
    let (mut moved_at, mut confirmed_at, mut printed_at) = (began, began, began);
    loop {
        match admin.describe_topic(name).await {
            Ok(topic) if is_replaced(&topic, replicas) => {
                if topic
                    .partitions
                    .iter()
                    .any(PartitionDescription::is_leader_unknown)
                {
                    // This broker is disconnected from the controller, so its metadata may lack the change.
                    confirmed_at = Instant::now();
                } else if confirmed_at.elapsed() > OUTDATED_MAX {
                    return Err(replaced(name, replicas));
                }
            }
            Ok(topic) if done(&topic, replicas) == topic.partitions.len() => return Ok(()),
            Ok(topic) => {
                // The controller may be changing. It only adds details to the progress.
                let status = admin.balance_status().await.ok();
                let now = Seen::of(&topic, replicas, status.as_ref());
                confirmed_at = Instant::now();
                if status.is_some() && now.work != seen.work || now.done != seen.done {
                    moved_at = confirmed_at;
                }
                let is_news = (now.done, now.partitions) != (seen.done, seen.partitions);
                if !is_quiet && (is_news || printed_at.elapsed() >= PROGRESS_EVERY) {
                    printed_at = confirmed_at;
                    output::note(format_args!("{name}: {}", now.text()));
                }
                seen = now;
            }
            // Brokers may come and go meanwhile.
            Err(error) if error.is_retriable() && moved_at.elapsed() < wait_timeout => {}
            Err(error) => return Err(error.into()),
        }
        if moved_at.elapsed() >= wait_timeout {
            let message = format!(
                "topic {name} does not have {} yet, and nothing has moved for {}: {}",
                output::count(replicas.into(), "replica"),
                highwater_config::units::format_duration(wait_timeout),
                seen.text()
            );
            let hint = "the change stays in force; `highwater balance status` and `highwater doctor` show what delays it";
            return Err(Failure::new(Exit::Timeout, "timeout", message).hint(hint));
        }
        sleep(PERIOD).await;
    }
}

/// Number of partitions that have this number of replicas, before and after a move under way.
fn done(topic: &TopicDescription, replicas: u16) -> usize {
    let wanted = usize::from(replicas);
    let is_done = |one: &&PartitionDescription| {
        one.replicas_before_move() == wanted && one.replicas_after_move() == wanted
    };
    topic.partitions.iter().filter(is_done).count()
}

/// Whether the topic is not on its way to this number of replicas.
fn is_replaced(topic: &TopicDescription, replicas: u16) -> bool {
    topic.partitions.iter().any(|one| {
        one.replication_factor.is_some_and(|now| now != replicas)
            || one.replicas_after_move() > usize::from(replicas)
    })
}

fn replaced(name: &str, replicas: u16) -> Failure {
    let replicas = output::count(replicas.into(), "replica");
    let message = format!("the change of topic {name} to {replicas} was cancelled or replaced");
    Failure::new(Exit::Error, "replaced", message)
        .hint(format!("see `highwater topic describe {name}`"))
}

/// The progress at one time.
#[derive(Debug, Default)]
struct Seen {
    partitions: usize,
    done: usize,
    /// Bytes that the moves of the topic have copied, and their total.
    bytes: (u64, u64),
    /// Moves under way, moves that wait, and bytes copied, of all topics: others may have their turn first.
    work: (usize, u32, u64),
    paused: Option<String>,
}

impl Seen {
    fn of(topic: &TopicDescription, replicas: u16, status: Option<&BalanceStatus>) -> Self {
        let mut seen = Self {
            partitions: topic.partitions.len(),
            done: done(topic, replicas),
            ..Self::default()
        };
        let Some(status) = status else { return seen };
        seen.work = (status.moves.len(), status.waiting, 0);
        seen.paused.clone_from(&status.paused);
        for moving in &status.moves {
            let Some(progress) = &moving.progress else {
                continue;
            };
            seen.work.2 = seen.work.2.saturating_add(progress.done_bytes);
            if moving.topic == topic.name {
                seen.bytes.0 = seen.bytes.0.saturating_add(progress.done_bytes);
                seen.bytes.1 = seen.bytes.1.saturating_add(progress.total_bytes);
            }
        }
        seen
    }

    fn text(&self) -> String {
        let partitions = output::count(self.partitions as u64, "partition");
        let mut text = format!("{} of {partitions} done", self.done);
        if let (done, total @ 1..) = self.bytes {
            let (done, total) = (output::bytes(done), output::bytes(total));
            text.push_str(&format!(", copying {done} of {total}"));
        }
        if let Some(reason) = &self.paused {
            text.push_str(&format!(", paused: {reason}"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{NodeId, TopicId};

    use super::*;
    use crate::replicas::sample;

    #[test]
    fn set_replicas_counts_a_partition_as_done_only_at_the_target_replica_count() {
        let mut topic = TopicDescription {
            name: "t".to_owned(),
            topic_id: TopicId::from_bytes([1; 16]),
            partitions: vec![sample(0, &[1, 2], &[1, 2]), sample(1, &[1, 2, 3], &[1])],
        };
        assert!(is_replaced(&topic, 2), "nothing removes the third replica");
        topic.partitions[1].removing = vec![NodeId::new(3)];
        assert_eq!((done(&topic, 2), is_replaced(&topic, 2)), (1, false));
        topic.partitions[1].adding = vec![NodeId::new(2)];
        assert_eq!(done(&topic, 2), 2, "a move that replaces a replica");
        topic.partitions[0].replication_factor = Some(3);
        assert!(is_replaced(&topic, 2));
    }
}
