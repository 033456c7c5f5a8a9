//! One attempt of `highwater queue work` at a job: runs the program, and turns its end into a verdict.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use highwater_client::{Job, QueueError};
use highwater_config::units::parse_duration;
use rustix::process::Signal;

use super::keeper::{End, Ended};
use super::program::Program;
use crate::hangup::{Hangup, is_stdout_full};
use crate::output;

/// `EX_DATAERR` of sysexits.h.
const REJECT: i32 = 65;
/// A verdict cannot name a longer pause.
const PAUSE_MAX: Duration = Duration::from_secs(49 * 24 * 3600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    Reject,
    Fail,
    /// The failure was the worker's, so the attempt does not count.
    GiveBack,
}

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) ended: Ended,
    pub(super) verdict: Verdict,
    /// The broker's response to the verdict.
    pub(super) settled: Result<(), QueueError>,
    /// The record, and how its program has ended.
    pub(super) summary: String,
    pub(super) is_stdout_broken: bool,
    /// The job's topic, and the pause before its retry, if the program has chosen one.
    pub(super) retry: Option<(String, Duration)>,
}

pub(super) async fn run(job: Job, program: Arc<Program>, stdout: Arc<Hangup>) -> Attempt {
    let (ended, stderr) = program.run(&job).await;
    let has_failed = ended.end != End::Exited(0);
    // A worker may outlive its terminal, or fill its disk, as long as its programs do not mind.
    let is_stdout_broken = match has_failed {
        true => stdout.has_happened().await || is_stdout_full(),
        false => stdout.is_pipe_or_socket() && stdout.has_happened().await,
    };
    let verdict = evaluate(&ended, is_stdout_broken);
    let mut end = describe(&ended.end);
    let pause = parse_duration(&ended.retry_after).ok();
    let pause = pause.filter(|pause| *pause <= PAUSE_MAX);
    if pause.is_none() && !ended.retry_after.is_empty() {
        let text = output::printable(&ended.retry_after);
        end += &format!(" (the retry file has `{text}`, not a pause from 0s to 49d)");
    }
    let at = format!("{}/{} at {}", job.topic(), job.partition(), job.offset());
    let summary = format!("{at}, attempt {}: {end}", job.attempt());
    let reason = match stderr.reason() {
        printed if printed.is_empty() => end,
        printed => format!("{end}: {printed}"),
    };
    let pause = pause.filter(|_| verdict == Verdict::Fail);
    let retry = pause.map(|pause| (job.topic().to_string(), pause));
    let settling = match (verdict, pause) {
        (Verdict::Accept, _) => job.accept(),
        (Verdict::Reject, _) => job.reject(reason),
        (Verdict::Fail, Some(pause)) => job.fail_and_retry_after(reason, pause),
        (Verdict::Fail, None) => job.fail(reason),
        (Verdict::GiveBack, _) => job.give_back(),
    };
    stderr.print_rest().await;
    Attempt {
        ended,
        verdict,
        settled: settling.await,
        summary,
        is_stdout_broken,
        retry,
    }
}

fn evaluate(ended: &Ended, is_stdout_broken: bool) -> Verdict {
    let is_stop = |signal| {
        ended.is_asked_to_stop
            && [Signal::TERM, Signal::INT]
                .map(Signal::as_raw)
                .contains(&signal)
    };
    match ended.end {
        End::Exited(0) => Verdict::Accept,
        End::NotStarted(_) | End::TooLate | End::WantedTerminal => Verdict::GiveBack,
        // A failed write can end in any status, also in that of a rejection: `grep -v spam || exit 65`.
        End::Exited(_) | End::Signalled(_) if is_stdout_broken => Verdict::GiveBack,
        End::Signalled(signal) if is_stop(signal) => Verdict::GiveBack,
        // This is how shells and the JVM report a signal.
        End::Exited(status) if is_stop(status - 128) => Verdict::GiveBack,
        End::Exited(REJECT) => Verdict::Reject,
        End::Exited(_) | End::Signalled(_) | End::TimedOut | End::LeaseLost | End::KeeperLost => {
            Verdict::Fail
        }
    }
}

pub(super) fn describe(end: &End) -> String {
    match end {
        End::Exited(status) => format!("exit status {status}"),
        End::Signalled(signal) => ExitStatus::from_raw(*signal).to_string().replace(':', ""),
        End::TimedOut => "killed after --job-timeout".to_owned(),
        End::LeaseLost => "killed, because the lease was lost".to_owned(),
        End::KeeperLost => "killed, because its parent process was killed".to_owned(),
        End::WantedTerminal => "it needs the terminal, but jobs run in the background".to_owned(),
        End::TooLate => "the lease was lost before the start".to_owned(),
        End::NotStarted(why) => why.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Accept, Fail, GiveBack, Reject};
    use super::*;

    #[test]
    fn only_a_failure_of_the_job_itself_uses_up_an_attempt() {
        // The verdicts normally, with a broken stdout, and while the service is being stopped.
        for (end, verdicts) in [
            (End::Exited(0), [Accept, Accept, Accept]),
            (End::Exited(1), [Fail, GiveBack, Fail]),
            (End::Exited(65), [Reject, GiveBack, Reject]),
            (End::Exited(143), [Fail, GiveBack, GiveBack]),
            (End::Signalled(13), [Fail, GiveBack, Fail]),
            (End::Signalled(15), [Fail, GiveBack, GiveBack]),
            (End::TimedOut, [Fail; 3]),
            (End::LeaseLost, [Fail; 3]),
            (End::KeeperLost, [Fail; 3]),
            (End::TooLate, [GiveBack; 3]),
            (End::WantedTerminal, [GiveBack; 3]),
            (End::NotStarted(String::new()), [GiveBack; 3]),
        ] {
            let mut ended = Ended::from(end);
            let (normally, without_stdout) = (evaluate(&ended, false), evaluate(&ended, true));
            ended.is_asked_to_stop = true;
            assert_eq!(
                [normally, without_stdout, evaluate(&ended, false)],
                verdicts,
                "{ended:?}"
            );
        }
    }
}
