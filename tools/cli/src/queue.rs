//! `highwater queue`: queues, their workers and their dead letters.

pub(crate) mod advice;
mod attempt;
mod change;
mod config;
mod dead;
mod excerpt;
pub(crate) mod keeper;
mod peek;
mod program;
mod selection;
mod show;
mod work;

use clap::{Args, Subcommand};
use highwater_client::{Admin, AdminError};
use highwater_diagnosis::text::quote;
use highwater_protocol::messages::{DescribeQueueRequest, DescribeQueueResponse, ListedQueue};

use crate::connect::Session;
use crate::coordinators;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};

/// Arguments of `highwater queue`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater queue create mail --topic orders --attempts 8 --backoff 1s..10m --order key
  highwater queue work mail -j 4 -- ./send.sh
  highwater queue list
  highwater queue describe mail
  highwater queue peek mail
  highwater queue dead mail --by-reason
  highwater queue redrive mail
  highwater queue discard mail --reason spam
  highwater queue pause mail
  highwater queue resume mail
  highwater queue reset mail --to @-1h --dry-run
  highwater queue delete mail")]
pub(crate) struct QueueArgs {
    #[command(subcommand)]
    subcommand: QueueSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum QueueSubcommand {
    /// Create a queue, and the topic for its dead letters
    Create(Box<config::CreateArgs>),
    /// Run a program for each record
    Work(work::WorkArgs),
    /// List queues with their backlog
    List,
    /// Show the backlog and the workers of a queue
    Describe(Named),
    /// List the jobs that wait, run or back off, without leasing them
    Peek(peek::PeekArgs),
    /// Show and change the settings and topics of a queue
    Config(config::ConfigArgs),
    /// List dead letters with their reasons
    Dead(Box<dead::DeadArgs>),
    /// Give dead letters new attempts, in this queue only
    Redrive(Box<dead::RedriveArgs>),
    /// Give up dead letters, so that no redrive takes them
    Discard(Box<dead::DiscardArgs>),
    /// Stop handing out records; running jobs go on
    Pause(Named),
    /// Hand out records again
    Resume(Named),
    /// Continue at another position, and forget leases and attempts
    Reset(change::ResetArgs),
    /// Delete queues; their topics and dead letters stay
    Delete(crate::deletion::Deletion),
}

#[derive(Debug, Args)]
struct Named {
    /// Name of the queue
    name: String,
}

/// Runs the command.
pub(crate) async fn run(args: &QueueArgs) -> Outcome {
    let session = &Session::open(&args.connect, &args.output).await?;
    let outcome = match &args.subcommand {
        QueueSubcommand::Create(args) => config::create(args, session).await,
        QueueSubcommand::Work(args) => work::run(args, session).await,
        QueueSubcommand::List => show::list(session).await,
        QueueSubcommand::Describe(queue) => show::describe(&queue.name, session).await,
        QueueSubcommand::Peek(args) => peek::run(args, session).await,
        QueueSubcommand::Config(args) => config::run(args, session).await,
        QueueSubcommand::Dead(args) => dead::list(args, session).await,
        QueueSubcommand::Redrive(args) => dead::redrive(args, session).await,
        QueueSubcommand::Discard(args) => dead::discard(args, session).await,
        QueueSubcommand::Pause(queue) => change::pause(&queue.name, true, session).await,
        QueueSubcommand::Resume(queue) => change::pause(&queue.name, false, session).await,
        QueueSubcommand::Reset(args) => change::reset(args, session).await,
        QueueSubcommand::Delete(args) => change::delete(args, session).await,
    };
    outcome.map_err(with_hint)
}

/// Queues share error codes with groups and topics, whose hints would mislead.
fn with_hint(failure: Failure) -> Failure {
    match &*failure.code {
        "GroupNotFound" => failure.hint("`highwater queue list` lists all queues"),
        "InvalidConfig" => {
            failure.hint("docs/reference/QUEUE-RULES.md#settings describes the settings")
        }
        "QueueExists" => failure.hint("with `--if-not-exists` this is not an error"),
        _ => failure,
    }
}

/// A command for a queue, as a hint quotes it.
fn suggest(subcommand: &str, name: &str) -> String {
    let dashes = if name.starts_with('-') { "-- " } else { "" };
    format!("`highwater queue {subcommand} {dashes}{}`", quote(name))
}

/// All queues, and the status of a command that prints them.
pub(crate) async fn all(admin: &Admin) -> Result<(Vec<ListedQueue>, Exit), AdminError> {
    coordinators::list(async || {
        admin
            .list_queues()
            .await
            .map(|list| (list.queues, list.loading))
    })
    .await
}

/// What the coordinator has stored of a queue. No leader is asked.
pub(crate) async fn stored(admin: &Admin, name: &str) -> Result<DescribeQueueResponse, AdminError> {
    let (queue, pages_of) = (name.to_owned(), Vec::new());
    admin
        .queue_state(DescribeQueueRequest {
            queue,
            pages_of,
            with_handled: false,
        })
        .await
}
