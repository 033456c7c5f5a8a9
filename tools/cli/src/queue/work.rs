//! `highwater queue work`

use std::ffi::OsString;
use std::num::NonZero;
use std::process::ExitStatus;
use std::time::Duration;

use clap::Args;
use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use highwater_client::{Job, QueueError};
use serde::Serialize;
use serde_json::json;
use tokio::process::Child;
use tokio::time::sleep;

use super::program;
use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::options::parse_duration;
use crate::output;

/// `EX_DATAERR` of sysexits.h.
const REJECT: i32 = 65;

#[derive(Debug, Args)]
#[command(after_help = "\
The program gets the record's value on stdin, and the variables HIGHWATER_JOB_QUEUE, _TOPIC,
_PARTITION, _OFFSET, _ATTEMPT (from 1), _KEY and _KEY_BASE64. The last two are unset without a key
or with one of over 32 KiB, and _KEY also if the key has a zero byte.

Status 0 accepts the record, 65 rejects it, and any other retries it. The end of stderr is the
reason in the dead letter. If the lease is lost, the program is killed with its children.

The command fails if the program cannot be started, or exits with 126 or 127 (a shell's \"cannot
run\") before any job has succeeded. Ctrl-C or SIGTERM lets running jobs finish; a second kills them.

Examples:
  highwater queue work mail -j 8 --job-timeout 5m -- ./send.sh
  highwater queue work mail --idle 10s -- sh -c 'jq -e .address || exit 65'")]
pub(super) struct WorkArgs {
    /// Name of the queue
    name: String,
    /// Programs that run at the same time
    #[arg(short = 'j', long, value_name = "N", default_value = "1")]
    jobs: NonZero<u16>,
    /// Stop after this many jobs; each attempt counts
    #[arg(short = 'n', long, value_name = "COUNT")]
    number: Option<NonZero<u64>>,
    /// Stop after this long without a job
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    idle: Option<Duration>,
    /// Kill a program after this long, and retry its record
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    job_timeout: Option<Duration>,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    program: Vec<OsString>,
}

#[derive(Debug, Default, Serialize)]
struct Tally {
    accepted: u64,
    failed: u64,
    rejected: u64,
    /// The lease was lost, or the verdict was not confirmed.
    unsettled: u64,
}

pub(super) async fn run(args: &WorkArgs, session: &Session) -> Outcome {
    let slots = usize::from(args.jobs.get());
    let builder = session.client().queue(&args.name).prefetch(slots);
    let mut jobs = builder.build().await?;
    let mut interrupt = Interrupt::listen_and(program::kill_all)?;
    let has_end = args.number.is_some() || args.idle.is_some();
    let mut left = args.number.map_or(u64::MAX, NonZero::get);
    let (mut running, mut tally) = (FuturesUnordered::new(), Tally::default());
    let mut outcome = Ok(Exit::Ok);
    while left > 0 || !running.is_empty() {
        if left == 0 {
            // Stops leasing. It goes on in the background, and running jobs stay valid.
            jobs.close().now_or_never();
        }
        outcome = tokio::select! {
            biased;
            () = interrupt.wait(), if left > 0 => Ok(if has_end { Exit::Interrupted } else { Exit::Ok }),
            Some((status, settled)) = running.next() => {
                tally.add(status, settled, session.json);
                match status {
                    Some(status @ (126 | 127)) if tally.accepted == 0 => Err(cannot_run(args, format!("exit status {status}"))),
                    _ => continue,
                }
            }
            next = jobs.next(), if left > 0 && running.len() < slots => match next {
                Ok(Some(job)) => match program::start(&args.program, &args.name, &job) {
                    Ok(child) => {
                        running.push(handle(job, child, args.job_timeout, session.json));
                        left -= 1;
                        continue;
                    }
                    Err(error) => {
                        // If this fails too, the record loses one attempt.
                        let _ = job.give_back().await;
                        Err(cannot_run(args, error))
                    }
                },
                Ok(None) => Ok(Exit::Ok),
                Err(error) if error.is_retriable() && !has_end => {
                    Failure::from(error).report(session.json);
                    continue;
                }
                Err(error) => Err(error.into()),
            },
            () = sleep(args.idle.unwrap_or(Duration::MAX)), if running.is_empty() => check_idle(args, session).await,
        };
        left = 0;
    }
    jobs.close().await;
    tally.report(session.json);
    match outcome? {
        Exit::Ok if has_end && tally.unsettled > 0 => Ok(Exit::Findings),
        exit => Ok(exit),
    }
}

/// An outage must not look like an empty queue.
async fn check_idle(args: &WorkArgs, session: &Session) -> Outcome {
    let queue = session.admin().describe_queue(&args.name).await?;
    match queue.counts.is_measured {
        true => Ok(Exit::Ok),
        false => Err(Failure::error("a leader does not respond")),
    }
}

fn cannot_run(args: &WorkArgs, why: impl std::fmt::Display) -> Failure {
    let message = format!("cannot run {}: {why}", args.program[0].display());
    Failure::new(Exit::Error, "cannot_run", message)
}

/// Returns the program's exit status, and the answer to its verdict.
async fn handle(
    job: Job,
    child: Child,
    limit: Option<Duration>,
    json: bool,
) -> (Option<i32>, Result<(), QueueError>) {
    let stop = async {
        tokio::select! {
            () = job.lost() => "killed, because the lease was lost",
            () = sleep(limit.unwrap_or(Duration::MAX)) => "killed after --job-timeout",
        }
    };
    let (end, stderr) = program::finish(child, stop).await;
    let status = end.as_ref().ok().and_then(ExitStatus::code);
    if status == Some(0) {
        return (status, job.accept().await);
    }
    let end = end.map_or_else(|why| why, |status| status.to_string().replace(':', ""));
    if !json {
        let at = format!("{}/{} at {}", job.topic(), job.partition(), job.offset());
        output::note(format_args!("{at}, attempt {}: {end}", job.attempt()));
    }
    let reason = match stderr.is_empty() {
        true => end,
        false => format!("{end}: {stderr}"),
    };
    match status {
        Some(REJECT) => (status, job.reject(reason).await),
        _ => (status, job.fail(reason).await),
    }
}

impl Tally {
    fn add(&mut self, status: Option<i32>, settled: Result<(), QueueError>, json: bool) {
        match (settled, status) {
            (Ok(()), Some(0)) => self.accepted += 1,
            (Ok(()), Some(REJECT)) => self.rejected += 1,
            (Ok(()), _) => self.failed += 1,
            (Err(error), _) => {
                self.unsettled += 1;
                Failure::from(error).report(json);
            }
        }
    }

    /// Stdout belongs to the programs.
    fn report(&self, json: bool) {
        match json {
            true => output::note_json(&json!(self)),
            false => output::note(format_args!(
                "{} accepted, {} failed, {} rejected, {} unsettled",
                self.accepted, self.failed, self.rejected, self.unsettled
            )),
        }
    }
}
