//! Runs the program of one job through a [keeper](super::keeper). This is the worker's side.

mod stderr;
mod variables;

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use highwater_client::Job;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::process::Command;
use tokio::time::timeout;

use super::keeper::{self, End, Ended, Orders, Report};
pub(super) use stderr::Stderr;

/// What a worker runs for each of its jobs.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) words: Vec<OsString>,
    pub(super) queue: String,
    pub(super) time_limit: Option<Duration>,
    pub(super) grace: Duration,
}

impl Program {
    /// Runs the program to its end. The last lines of its stderr may still have to be printed.
    pub(super) async fn run(&self, job: &Job) -> (Ended, Stderr) {
        let (mut socket, mut stderr) = match self.start_keeper(job) {
            Ok(started) => started,
            Err(error) => return (End::NotStarted(error.to_string()).into(), Stderr::default()),
        };
        let (reports, orders) = socket.split();
        let instruct = async {
            // If the keeper is gone, its reports say so.
            let _ = self.instruct(orders, job).await;
            std::future::pending::<!>().await
        };
        let ended = tokio::select! {
            ended = read_reports(reports) => ended,
            never = instruct => never,
            never = stderr.forward() => never,
        };
        stderr.read_rest().await;
        (ended, stderr)
    }

    fn start_keeper(&self, job: &Job) -> io::Result<(UnixStream, Stderr)> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut command = Command::new(this_binary());
        command.arg0(keeper::NAME).args(&self.words);
        variables::set(&mut command, &self.queue, job);
        command.stdin(OwnedFd::from(theirs.into_std()?));
        // In a process group of its own, the keeper gets no Ctrl-C or Ctrl-Z from the terminal. The runtime reaps it.
        let mut keeper = command.stderr(Stdio::piped()).process_group(0).spawn()?;
        Ok((ours, Stderr::new(keeper.stderr.take())))
    }

    /// Sends the job to its keeper, and then every renewal of the lease.
    async fn instruct(&self, mut keeper: WriteHalf<'_>, job: &Job) -> io::Result<()> {
        let value = job.record().value.as_deref().unwrap_or_default();
        let orders = Orders {
            value_bytes: value.len(),
            headers: variables::headers_as_json(job)?,
            lease_end_ms: lease_end_ms(job),
            time_limit: self.time_limit,
            grace: self.grace,
            // The client gives a lease up early, by a tenth of its duration or by a second. Half of that margin is spent here.
            grace_without_lease: (lease_left(job) / 20).min(Duration::from_millis(500)),
        };
        keeper::send(&mut keeper, &orders).await?;
        keeper.write_all(value).await?;
        while timeout(lease_left(job) / 4, job.lost()).await.is_err() {
            keeper.write_u64(lease_end_ms(job)).await?;
        }
        keeper.write_u64(0).await
    }
}

/// The link in `/proc` still leads to this build when an upgrade has replaced the file.
fn this_binary() -> OsString {
    let link = Path::new("/proc/self/exe");
    match link.exists() {
        true => link.into(),
        false => std::env::args_os().next().unwrap_or_default(),
    }
}

fn lease_left(job: &Job) -> Duration {
    let until = job.held_until();
    until.map_or(Duration::ZERO, |until| {
        until.saturating_duration_since(Instant::now())
    })
}

/// The clock is read first, so a pause between the two readings cannot lengthen the lease.
fn lease_end_ms(job: &Job) -> u64 {
    keeper::clock_ms() + lease_left(job).as_millis() as u64
}

async fn read_reports(keeper: ReadHalf<'_>) -> Ended {
    let (mut lines, mut group) = (BufReader::new(keeper).lines(), None);
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line) {
            Ok(Report::Started(id)) => group = Pid::from_raw(id),
            Ok(Report::Ended(ended)) => return ended,
            Err(_) => break,
        }
    }
    let Some(group) = group else {
        return End::NotStarted("the process that starts it has ended".to_owned()).into();
    };
    // The program may have ended too.
    let _ = kill_process_group(group, Signal::KILL);
    End::KeeperLost.into()
}
