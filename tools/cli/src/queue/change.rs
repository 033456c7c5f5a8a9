//! `highwater queue pause`, `resume`, `redrive`, `reset` and `delete`

use clap::Args;
use highwater_client::Redrive;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::{AlterQueueRequest, QueueAction};
use serde_json::json;

use super::with_hint;
use crate::connect::{Session, confirm};
use crate::consume::Place;
use crate::exit::{Exit, Failure, Outcome};
use crate::group::reset::{parse_place, to_json, to_rows};
use crate::group::{SelectedPartitions, is_unknown};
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
pub(super) struct RedriveArgs {
    /// Name of the queue
    name: String,
    /// If an original is gone, append its copy to the topic, where every reader gets it
    #[arg(long)]
    republish: bool,
    /// If an original is gone and is not republished, skip its dead letter permanently
    #[arg(long)]
    skip_gone: bool,
}

pub(super) async fn redrive(args: &RedriveArgs, session: &Session) -> Outcome {
    let how = Redrive::default().republish(args.republish);
    let (admin, how) = (session.admin(), how.skip_gone(args.skip_gone));
    let done = admin.redrive_queue(&args.name, how).await?;
    let (redriven, republished, skipped) = (done.redriven, done.republished, done.skipped);
    session.reply(
        &json!({ "redriven": redriven, "republished": republished, "skipped": skipped }),
        &format!("{redriven} redriven, {republished} republished, {skipped} skipped\n"),
    )?;
    let mut failures = session.failures();
    for failure in done.stopped.into_iter().map(Failure::from) {
        failures.add(match &*failure.code {
            "OffsetOutOfRange" => failure.hint("continue with --republish or --skip-gone"),
            _ => with_hint(failure),
        });
    }
    Ok(failures.exit().unwrap_or(Exit::Ok))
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
    let mut text = String::new();
    if !args.dry_run {
        confirm(&format!("Reset {name}, and end its leases?"), args.yes)?;
        admin.reset_queue(name, &plan).await?;
        text = format!("\nqueue {} is reset\n", printable(name));
    }
    let plan = plan.iter().map(|one| to_json(one, !args.dry_run));
    session.reply(&plan.collect::<Vec<_>>(), &text)
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    /// Names of the queues
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    /// Do not fail if a queue does not exist
    #[arg(long)]
    if_exists: bool,
    /// Show what would be deleted, without deleting it
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn delete(args: &DeleteArgs, session: &Session) -> Outcome {
    let names = args.names.join(", ");
    let question = format!("Delete {names} with all settings and progress permanently?");
    confirm(&question, args.yes || args.dry_run)?;
    let (mut results, mut text, mut failures) = (Vec::new(), String::new(), session.failures());
    let admin = session.admin();
    for name in &args.names {
        let result = match args.dry_run {
            true => super::stored(&admin, name).await.map(drop),
            false => admin.delete_queue(name).await,
        };
        let (what, deleted) = match result {
            Ok(()) if args.dry_run => ("would be deleted", false),
            Ok(()) => ("deleted", true),
            Err(error) if args.if_exists && is_unknown(&error) => ("did not exist", false),
            Err(error) => {
                failures.add(with_hint(error.into()));
                continue;
            }
        };
        results.push(json!({ "name": name, "deleted": deleted }));
        text += &format!("queue {} {what}\n", printable(name));
    }
    session.reply(&results, &text)?;
    Ok(failures.exit().unwrap_or(Exit::Ok))
}
