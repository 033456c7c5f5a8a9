//! `highwater queue pause`, `resume`, `reset` and `delete`

use std::collections::BTreeMap;

use clap::Args;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::{AlterQueueRequest, QueueAction};
use serde_json::json;

use super::with_hint;
use crate::connect::{Session, confirm};
use crate::consume::Place;
use crate::deletion::Deletion;
use crate::exit::{Failure, Outcome};
use crate::group::SelectedPartitions;
use crate::group::reset::{parse_place, to_json, to_rows};
use crate::lost_jobs::warn_of_forgetting;
use crate::output::{self, printable};

pub(super) async fn pause(name: &str, is_paused: bool, session: &Session) -> Outcome {
    let mut request = AlterQueueRequest::new(name, QueueAction::Change);
    request.is_paused = Some(is_paused);
    session.admin().alter_queue(request).await?;
    let what = if is_paused { "paused" } else { "resumed" };
    let text = format!("queue {} {what}\n", printable(name));
    session.reply(&json!({ "name": name, "is_paused": is_paused }), &text)
}

#[derive(Debug, Args)]
pub(super) struct ResetArgs {
    /// Name of the queue
    name: String,
    /// The next record to deliver: start, end, N, -N, @TIME or @-1h
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = parse_place)]
    to: Place,
    /// Only this topic; can be repeated, or separated by commas
    #[arg(long, value_delimiter = ',')]
    topic: Vec<String>,
    /// Only these partitions of each topic
    #[arg(short = 'p', long, value_delimiter = ',', requires = "topic")]
    partition: Vec<PartitionId>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    /// Show the plan, without changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn reset(args: &ResetArgs, session: &Session) -> Outcome {
    let (admin, name) = (session.admin(), &args.name);
    let (topics, partitions) = (args.topic.clone(), args.partition.clone());
    let selected = SelectedPartitions { topics, partitions };
    let selected = Vec::from_iter(selected.find(session).await?);
    let plan = admin.plan_queue_reset(name, &selected, args.to).await?;
    if !session.json {
        output::print(to_rows(&plan, "FIRST"))?;
    }
    let targets: BTreeMap<_, _> = plan
        .iter()
        .map(|one| (one.partition.to_string(), one.to))
        .collect();
    warn_of_forgetting(&admin, name, |at| {
        let partition = format!("{}/{}", at.topic, at.partition);
        targets.get(&partition).copied()
    })
    .await;
    let mut text = String::new();
    if !args.dry_run {
        confirm(&format!("Reset {name}, and end its leases?"), args.yes)?;
        admin.reset_queue(name, &plan).await?;
        text = format!("\nqueue {} is reset\n", printable(name));
    }
    let plan = plan.iter().map(|one| to_json(one, !args.dry_run));
    session.reply(&plan.collect::<Vec<_>>(), &text)
}

pub(super) async fn delete(args: &Deletion, session: &Session) -> Outcome {
    let admin = session.admin();
    for name in &args.names {
        warn_of_forgetting(&admin, name, |_| Some(Offset::MAX)).await;
    }
    let names = args.names.join(", ");
    let question = format!("Delete {names} with all settings and progress permanently?");
    confirm(&question, args.yes || args.dry_run)?;
    let one = |name| delete_one(name, args.dry_run, session);
    args.run(session, "queue", ErrorCode::GroupNotFound, one)
        .await
}

async fn delete_one(name: &str, dry_run: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.admin();
    let result = if dry_run {
        super::stored(&admin, name).await.map(drop)
    } else {
        admin.delete_queue(name).await
    };
    result.map_err(|error| with_hint(error.into()))
}
