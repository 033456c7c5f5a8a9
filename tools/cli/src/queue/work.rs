//! `highwater queue work`

use std::ffi::OsString;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures_util::FutureExt as _;
use serde::Serialize;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::advice::PauseCheck;
use super::attempt::{self, Attempt, Verdict};
use super::keeper::End;
use super::program::Program;
use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::hangup::Hangup;
use crate::interrupt::Interrupt;
use crate::options::parse_duration;
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "\
The program gets the record's value on stdin, and the variables HIGHWATER_JOB_QUEUE, _TOPIC,
_PARTITION, _OFFSET, _ATTEMPT (from 1), _KEY and _KEY_BASE64. The last two are unset without a key
or with one of over 32 KiB, and _KEY also if the key has a zero byte. A header such as trace-id is
in HIGHWATER_JOB_HEADER_TRACE_ID, and the file $HIGHWATER_JOB_HEADERS_FILE has all headers as JSON.

Status 0 accepts the record, 65 rejects it, and any other retries it. To choose the pause before the
retry, write a duration such as 90s to the file $HIGHWATER_JOB_RETRY_FILE. The end of stderr is the
reason in the dead letter. If the lease is lost or the worker dies, the program is killed with its
children, without waiting for --grace.

The command fails if its stdout is closed, if the program cannot be started, or if it exits with 126
or 127 (a shell's \"cannot run\") before any job has succeeded. Ctrl-C or SIGTERM lets running jobs
finish; a second kills them.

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
    /// Time from SIGTERM to SIGKILL after --job-timeout
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = highwater_config::units::parse_duration)]
    grace: Duration,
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
    // After a second signal the process exits, and the keepers then kill the jobs.
    let mut interrupt = Interrupt::listen()?;
    let stdout = Arc::new(Hangup::of_stdout());
    let program = Arc::new(Program {
        words: args.program.clone(),
        queue: args.name.clone(),
        time_limit: args.job_timeout,
        grace: args.grace,
    });
    let has_end = args.number.is_some() || args.idle.is_some();
    let mut left = args.number.map_or(u64::MAX, NonZero::get);
    let interrupted = if has_end { Exit::Interrupted } else { Exit::Ok };
    // Each attempt is a task of its own, which goes on while this loop is blocked in printing.
    let (mut running, mut tally) = (JoinSet::<Attempt>::new(), Tally::default());
    let mut pauses = PauseCheck::default();
    let mut outcome = Ok(Exit::Ok);
    while left > 0 || !running.is_empty() {
        if left == 0 {
            // Stops leasing. It goes on in the background, and running jobs stay valid.
            jobs.close().now_or_never();
        }
        outcome = tokio::select! {
            biased;
            () = interrupt.wait(), if left > 0 => Ok(interrupted),
            Some(attempt) = running.join_next() => {
                let attempt = attempt.map_err(|error| Failure::error(error.to_string()))?;
                tally.add(&attempt, session.json);
                if let Some((topic, pause)) = &attempt.retry {
                    pauses.warn(&session.admin(), topic, *pause).await;
                }
                let has_work_left = left > 0 || attempt.verdict == Verdict::GiveBack;
                match &attempt.ended.end {
                    _ if outcome.is_err() => continue,
                    // The signal may have hit a keeper that was just starting.
                    End::NotStarted(_) if interrupt.is_set() => Ok(interrupted),
                    end @ (End::NotStarted(_) | End::WantedTerminal) => Err(cannot_run(args, end)),
                    end @ End::Exited(126 | 127) if tally.accepted == 0 => Err(cannot_run(args, end)),
                    _ if has_work_left && attempt.ended.is_asked_to_stop => Ok(interrupted),
                    _ if has_work_left && attempt.is_stdout_broken => Err(cannot_print()),
                    _ => continue,
                }
            }
            () = stdout.wait(), if running.is_empty() && stdout.is_pipe_or_socket() => Err(cannot_print()),
            next = jobs.next(), if left > 0 && running.len() < slots => match next {
                Ok(Some(job)) => {
                    running.spawn(attempt::run(job, Arc::clone(&program), Arc::clone(&stdout)));
                    left -= 1;
                    continue;
                }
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

fn cannot_run(args: &WorkArgs, end: &End) -> Failure {
    let why = attempt::describe(end);
    let message = format!("cannot run {}: {why}", args.program[0].display());
    Failure::new(Exit::Error, "cannot_run", message)
}

fn cannot_print() -> Failure {
    Failure::error(
        "stdout is closed or its disk is full, so the worker stops; unfinished jobs stay in the queue",
    )
}

impl Tally {
    fn add(&mut self, attempt: &Attempt, json: bool) {
        if !json && matches!(attempt.verdict, Verdict::Fail | Verdict::Reject) {
            output::note(&attempt.summary);
        }
        match (&attempt.settled, attempt.verdict) {
            (Ok(()), Verdict::Accept) => self.accepted += 1,
            (Ok(()), Verdict::Reject) => self.rejected += 1,
            (Ok(()), Verdict::Fail) => self.failed += 1,
            (Ok(()), Verdict::GiveBack) if attempt.ended.end == End::TooLate => self.unsettled += 1,
            (Ok(()), Verdict::GiveBack) => {}
            (Err(error), _) => {
                self.unsettled += 1;
                Failure::from(error.clone()).report(json);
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
