//! `highwater queue peek`

use std::num::NonZero;

use clap::{Args, ValueEnum};
use highwater_client::{JobState, Peek, QueuedJob};
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use highwater_registry::Listed;
use serde_json::{Value, json};

use super::selection::parse_offset;
use super::{advice, excerpt, with_hint};
use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Table, or_dash, short_duration};

#[derive(Debug, Args)]
#[command(after_help = "\
ATTEMPTS includes a running attempt. DUE is the time until the lease, the back-off or the delay ends.
WORKER has the job now, or had it last. REASON is that of the last failure.

Examples:
  highwater queue peek mail
  highwater queue peek mail --state running,backing-off
  highwater queue peek mail --topic orders -p 3 --from 1700 -n 20")]
pub(super) struct PeekArgs {
    /// Name of the queue
    name: String,
    /// Only jobs in this state; can be repeated, or separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    state: Vec<State>,
    /// Only jobs of this topic
    #[arg(long)]
    topic: Option<String>,
    /// Only jobs of this partition
    #[arg(short = 'p', long, value_name = "N")]
    partition: Option<PartitionId>,
    /// Begin at this offset in each partition
    #[arg(long, value_name = "OFFSET", value_parser = parse_offset)]
    from: Option<Offset>,
    /// Show at most this many jobs
    #[arg(short = 'n', long, value_name = "COUNT", default_value = "100")]
    number: NonZero<usize>,
    /// Show keys and values that have a schema as JSON. A table does that for values anyway
    #[arg(long)]
    decode: bool,
}

impl PeekArgs {
    fn is_filtered(&self) -> bool {
        !self.state.is_empty()
            || self.topic.is_some()
            || self.partition.is_some()
            || self.from.is_some()
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum State {
    Ready,
    Running,
    #[value(alias = "backing_off")]
    BackingOff,
    Delayed,
    Blocked,
    Dead,
}

impl From<State> for JobState {
    fn from(state: State) -> Self {
        match state {
            State::Ready => Self::Ready,
            State::Running => Self::Running,
            State::BackingOff => Self::BackingOff,
            State::Delayed => Self::Delayed,
            State::Blocked => Self::Blocked,
            State::Dead => Self::Dead,
        }
    }
}

pub(super) async fn run(args: &PeekArgs, session: &Session) -> Outcome {
    let mut peek = Peek::default().limit(args.number.get());
    for state in &args.state {
        peek = peek.state(JobState::from(*state));
    }
    if let Some(topic) = &args.topic {
        peek = peek.topic(topic);
    }
    if let Some(partition) = args.partition {
        peek = peek.partition(partition);
    }
    if let Some(from) = args.from {
        peek = peek.from_offset(from);
    }
    let mut found = session.admin().peek_queue(&args.name, peek).await?;
    let rows = Vec::from_iter(found.jobs.iter_mut().map(Listed::job));
    excerpt::decode(rows, args.decode, session).await;
    if session.json {
        let jobs: Vec<_> = found.jobs.iter().map(to_json).collect();
        output::print_json(&json!({ "jobs": jobs, "has_more": found.has_more }))?;
    } else if !found.jobs.is_empty() {
        output::print(to_rows(&found.jobs))?;
    } else if found.errors.is_empty() && args.is_filtered() {
        output::note("no unfinished job matches the selection");
    } else if found.errors.is_empty() {
        output::note("no unfinished jobs were found; `highwater queue dead` lists dead letters");
    }
    if found.has_more && !session.json {
        output::note("more jobs may follow: raise -n, or continue with --topic, -p and --from");
    }
    if !session.json {
        advice::note_pause(&session.admin(), &args.name).await;
    }
    let mut failures = session.failures();
    for error in found.errors {
        failures.add(with_hint(error.into()));
    }
    Ok(match failures.exit() {
        Some(exit) if found.jobs.is_empty() => exit,
        exit => Exit::ok_or_findings(exit.is_none()),
    })
}

/// The name of a state, as `--state` takes it.
fn name_of(state: JobState) -> String {
    let mut all = State::value_variants().iter();
    let found = all.find(|one| JobState::from(**one) == state);
    let value = found.and_then(State::to_possible_value);
    or_dash(value.map(|value| value.get_name().to_owned()))
}

fn to_rows(jobs: &[QueuedJob]) -> Table<'_, QueuedJob> {
    Table::of(jobs)
        .text("PARTITION", |job| {
            format!("{}/{}", job.topic, job.partition)
        })
        .number("OFFSET", |job| job.offset.to_string())
        .text("STATE", |job| name_of(job.state))
        .number("ATTEMPTS", |job| job.attempts.to_string())
        .number("DUE", |job| or_dash(job.due_in.map(short_duration)))
        .text("KEY", |job| excerpt::key_cell(job.key.as_deref()))
        .text("VALUE", |job| excerpt::cell(job.value_start.as_deref()))
        .text("WORKER", |job| or_dash(job.worker.as_deref()))
        .text("REASON", |job| or_dash(job.reason.as_deref()))
}

fn to_json(job: &QueuedJob) -> Value {
    let object = json!({
        "topic": job.topic,
        "partition": job.partition.get(),
        "offset": job.offset.get(),
        "state": name_of(job.state),
        "attempts": job.attempts,
        "due_in_ms": job.due_in.map(|due| u64::try_from(due.as_millis()).unwrap_or(u64::MAX)),
        "worker": job.worker,
        "reason": job.reason,
        "timestamp": job.timestamp.map(Timestamp::millis),
    });
    excerpt::add_to(object, job.key.as_deref(), job.value_start.as_deref())
}
