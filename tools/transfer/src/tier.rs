//! `highwater tier`: tiered storage.

mod check;
mod drop;
mod flush;
mod recover;
mod status;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Args, Subcommand};
use highwater_client::{ErrorCode, TierProblem, TopicDescription, TopicId};
use highwater_diagnosis::{Gap, Tiers};
use highwater_protocol::messages::DescribeConfigsRequest;

use crate::connect::{Session, part_of};
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};

const TIERED: &str = "tiered";
/// A broker describes its replicas from memory, so one that takes longer hangs.
const DEADLINE_MAX: Duration = Duration::from_secs(5);
const TOPICS_AT_ONCE: usize = 1000;

/// Arguments of `highwater tier`.
#[derive(Debug, Args)]
pub struct TierArgs {
    #[command(subcommand)]
    subcommand: TierSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    /// The format of the results.
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum TierSubcommand {
    /// Show what is local, what is in the store, and what waits for its upload
    Status(status::StatusArgs),
    /// Upload all that is committed, and wait until a recovery would find it
    Flush(flush::FlushArgs),
    /// Find missing, damaged and unknown objects
    Check(check::CheckArgs),
    /// Upload missing and damaged objects again, or give them up
    Repair(check::RepairArgs),
    /// Turn tiered storage off for a topic, and give up the records that are not local
    Drop(drop::DropArgs),
    /// Bring a lost cluster or a single topic back from its store
    Recover(Box<recover::RecoverArgs>),
}

/// Runs the command.
pub(crate) async fn run(args: &TierArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    match &args.subcommand {
        TierSubcommand::Status(args) => status::run(args, &session).await,
        TierSubcommand::Flush(args) => flush::run(args, &session).await,
        TierSubcommand::Check(args) => check::check(args, &session).await,
        TierSubcommand::Repair(args) => check::repair(args, &session).await,
        TierSubcommand::Drop(args) => drop::run(args, &session).await,
        TierSubcommand::Recover(args) => recover::run(args, &session).await,
    }
}

/// What the active brokers report.
async fn ask(session: &Session, topic: Option<TopicId>) -> Result<Tiers, Failure> {
    let admin = session.admin();
    let brokers = admin.active_brokers().await?;
    let nodes: Vec<_> = brokers.iter().map(|broker| broker.node_id).collect();
    let requested = Tiers::ask(
        &admin,
        &nodes,
        topic,
        part_of(session.timeout, DEADLINE_MAX),
    )
    .await;
    requested.map_err(|gap| match gap {
        Gap::Refused(why) => Failure::new(Exit::Denied, "NotAuthorized", why),
        Gap::TimedOut(_) => Failure::new(Exit::Timeout, "timeout", gap.to_string()),
        _ => Failure::error(gap.to_string()),
    })
}

/// The named topic or all tiered ones, and the reports about them.
async fn tiered(
    session: &Session,
    name: Option<&str>,
) -> Result<(Vec<TopicDescription>, Tiers), Failure> {
    let admin = session.admin();
    let mut topics = match name {
        Some(name) => vec![admin.describe_topic(name).await?],
        None => admin.list_topics().await?,
    };
    let tiers = ask(session, name.map(|_| topics[0].topic_id)).await?;
    // Reports alone would miss a topic whose brokers are down, and include one whose objects only wait for their deletion.
    let (mut on, mut off) = (BTreeSet::new(), BTreeSet::new());
    for some in topics.chunks(TOPICS_AT_ONCE) {
        let request = DescribeConfigsRequest {
            topics: some.iter().map(|topic| topic.name.clone()).collect(),
            keys: Some(vec![TIERED.to_owned()]),
        };
        for topic in admin.ask_any_broker(&request).await?.topics {
            if topic.configs.iter().any(|one| one.value != "off") {
                on.insert(topic.name);
            } else if topic.error == ErrorCode::None {
                off.insert(topic.name);
            }
        }
    }
    let replicas = tiers.brokers.iter().flat_map(|(_, one)| &one.replicas);
    let reported: BTreeSet<_> = replicas.clone().map(|one| one.topic_id).collect();
    let conflicts = replicas.filter(|one| one.problem == TierProblem::Conflict);
    let conflicts: BTreeSet<_> = conflicts.map(|one| one.topic_id).collect();
    topics.retain(|topic| match off.contains(&topic.name) {
        true => conflicts.contains(&topic.topic_id),
        false => on.contains(&topic.name) || reported.contains(&topic.topic_id),
    });
    match name {
        Some(name) if topics.is_empty() => {
            let message = format!("topic {name} does not use tiered storage");
            let hint = format!("`highwater topic config {name} set tiered=on` turns it on");
            Err(Failure::new(Exit::Error, "not_tiered", message).hint(hint))
        }
        _ => Ok((topics, tiers)),
    }
}
