//! The keeper: a process between `highwater queue work` and the program of one job.
//!
//! A worker can be killed, or suspended with Ctrl-Z, and its jobs must still end with their leases. So each job has a keeper,
//! which is this binary under another name. It starts the program, adopts the orphans among its descendants, and ends them all
//! when time is up or the worker is gone.
//!
//! The keeper's stdin is a socket to the worker. The worker sends the [`Orders`] as a line of JSON, then the record's value, and
//! then each new end of the lease as a `u64` of [`clock_ms`]. The keeper answers with lines of [`Report`].

mod descendants;

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use futures_util::FutureExt as _;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, WaitOptions, getpid, set_child_subreaper, wait};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

/// With this name as its argument zero, the binary is a keeper. The other arguments are the program's.
pub(crate) const NAME: &str = "highwater-job-keeper";
/// The children of a failed program get this long to end by themselves, such as a `tee` that still writes its log.
const LINGER: Duration = Duration::from_secs(1);
/// More than this is no duration.
const RETRY_FILE_BYTES_MAX: u64 = 64;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Orders {
    pub(super) value_bytes: usize,
    /// The record's headers as JSON.
    pub(super) headers: String,
    pub(super) lease_end_ms: u64,
    pub(super) time_limit: Option<Duration>,
    /// The time from SIGTERM to SIGKILL.
    pub(super) grace: Duration,
    /// The most of that time that may lie after the end of the lease.
    pub(super) grace_without_lease: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The program runs in this process group.
    Started(i32),
    Ended(Ended),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ended {
    pub(super) end: End,
    /// What the program has written to the file `HIGHWATER_JOB_RETRY_FILE`.
    pub(super) retry_after: String,
    /// The keeper got a SIGTERM or SIGINT, which is meant for the worker.
    pub(super) is_asked_to_stop: bool,
}

/// How a program has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum End {
    Exited(i32),
    /// By a signal that did not come from the keeper.
    Signalled(i32),
    TimedOut,
    LeaseLost,
    /// The kernel stopped it for using the terminal from the background.
    WantedTerminal,
    NotStarted(String),
    /// The lease was over before it could start.
    TooLate,
    /// The keeper has ended without a report.
    KeeperLost,
}

impl From<End> for Ended {
    fn from(end: End) -> Self {
        Self {
            end,
            retry_after: String::new(),
            is_asked_to_stop: false,
        }
    }
}

/// A clock that the worker and its keepers share, and that nobody can set.
pub(super) fn clock_ms() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1000 + now.tv_nsec.unsigned_abs() / 1_000_000
}

/// The keeper's whole life. It never prints, because a full pipe would block it.
pub(crate) fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime.and_then(|runtime| runtime.block_on(serve())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

type Worker = BufReader<UnixStream>;

async fn serve() -> io::Result<()> {
    let socket = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    let mut worker = BufReader::new(UnixStream::from_std(socket)?);
    let ended = keep(&mut worker).await;
    let ended = ended.unwrap_or_else(|error| End::NotStarted(error.to_string()).into());
    send(&mut worker, &Report::Ended(ended)).await
}

/// Writes a message as one line.
pub(super) async fn send(
    socket: &mut (impl tokio::io::AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let line = serde_json::to_string(message)? + "\n";
    socket.write_all(line.as_bytes()).await
}

/// Runs the program. After an error, it has not been started.
async fn keep(worker: &mut Worker) -> io::Result<Ended> {
    // systemd signals every process of a service, and the keeper must outlive that.
    let mut stops = [
        unix::signal(SignalKind::terminate())?,
        unix::signal(SignalKind::interrupt())?,
    ];
    let mut changes = unix::signal(SignalKind::child())?;
    // An emulator may refuse. Orphans are then found only in the program's process group.
    let _ = set_child_subreaper(Some(getpid()));

    let mut line = String::new();
    worker.read_line(&mut line).await?;
    let orders: Orders = serde_json::from_str(&line)?;
    let mut value = vec![0; orders.value_bytes];
    worker.read_exact(&mut value).await?;
    let (headers, retry) = (memory_file(orders.headers.as_bytes())?, memory_file(b"")?);
    // The worker may have been suspended while it sent the job.
    if clock_ms() >= orders.lease_end_ms {
        return Ok(End::TooLate.into());
    }
    let program = start(memory_file(&value)?, &headers, &retry)?;
    drop(value);
    // These are caught only now, so that the program inherits it if `nohup` has them ignored.
    let _caught = [SignalKind::hangup(), SignalKind::quit()].map(unix::signal);
    // If the worker is gone, `supervise` notices that.
    let _ = send(worker, &Report::Started(program.as_raw_nonzero().get())).await;

    let (end, is_asked_to_stop) =
        supervise(program, &orders, worker, &mut changes, &mut stops).await;
    let mut retry_after = Vec::new();
    // A read from memory does not fail.
    let _ = retry
        .take(RETRY_FILE_BYTES_MAX)
        .read_to_end(&mut retry_after);
    Ok(Ended {
        end,
        retry_after: String::from_utf8_lossy(&retry_after).trim().to_owned(),
        is_asked_to_stop,
    })
}

/// Unlike a pipe, a file stays whole if its writer dies. This kind needs no writable directory, and leaves nothing behind.
fn memory_file(content: &[u8]) -> io::Result<File> {
    let file = File::from(memfd_create("job", MemfdFlags::CLOEXEC)?);
    file.write_all_at(content, 0)?;
    Ok(file)
}

fn start(value: File, headers: &File, retry: &File) -> io::Result<Pid> {
    let mut words = std::env::args_os().skip(1);
    let mut command = Command::new(words.next().unwrap_or_default());
    if let Ok(id) = fs::read_link("/proc/self") {
        let files = Path::new("/proc").join(id).join("fd");
        let path = |file: &File| files.join(file.as_raw_fd().to_string());
        command.env("HIGHWATER_JOB_HEADERS_FILE", path(headers));
        command.env("HIGHWATER_JOB_RETRY_FILE", path(retry));
    }
    // In a process group of its own, the program's `kill 0` does not reach the keeper.
    let child = command.args(words).stdin(value).process_group(0).spawn()?;
    Ok(Pid::from_child(&child))
}

/// Waits for the program. Unless it succeeds, none of its descendants is left when this returns. Also returns whether one of
/// the signals `stops` has come.
async fn supervise(
    program: Pid,
    orders: &Orders,
    worker: &mut Worker,
    changes: &mut unix::Signal,
    stops: &mut [unix::Signal],
) -> (End, bool) {
    let lease = lease_ends(worker, orders).shared();
    let end = tokio::select! {
        biased;
        end = program_ends(program, changes) => end,
        _ = lease.clone() => End::LeaseLost,
        () = sleep(orders.time_limit.unwrap_or(Duration::MAX)) => End::TimedOut,
    };
    // Lets the runtime take in a signal that came together with the program's end.
    tokio::task::yield_now().await;
    let is_asked_to_stop = stops
        .iter_mut()
        .any(|signal| signal.recv().now_or_never().is_some());
    match end {
        // A program may start a daemon on purpose.
        End::Exited(0) => return (end, is_asked_to_stop),
        End::Exited(_) | End::Signalled(_) => {
            // When a service is stopped, the children have had their SIGTERM.
            let wait_timeout = if is_asked_to_stop {
                orders.grace
            } else {
                LINGER
            };
            descendants::wait_for_all(timeout(wait_timeout, lease.clone())).await;
        }
        _ => {}
    }
    descendants::end(program, timeout(orders.grace, lease.then(sleep))).await;
    (end, is_asked_to_stop)
}

/// Also reaps the orphans that end meanwhile.
async fn program_ends(program: Pid, changes: &mut unix::Signal) -> End {
    let of_terminal = [Signal::TTIN, Signal::TTOU].map(|signal| Some(signal.as_raw()));
    loop {
        while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            if child != program {
                continue;
            } else if let Some(status) = status.exit_status() {
                return End::Exited(status);
            } else if let Some(signal) = status.terminating_signal() {
                return End::Signalled(signal);
            } else if of_terminal.contains(&status.stopping_signal()) {
                return End::WantedTerminal;
            }
        }
        changes.recv().await;
    }
}

/// Waits until the last lease that the worker has reported is over, or the worker is gone. Returns the grace that is left then.
async fn lease_ends(worker: &mut Worker, orders: &Orders) -> Duration {
    let mut end_ms = orders.lease_end_ms;
    loop {
        let left = Duration::from_millis(end_ms.saturating_sub(clock_ms()));
        match timeout(left, worker.read_u64()).await {
            Ok(Ok(renewed)) => end_ms = renewed,
            // The broker ends a lease as soon as the worker's connection closes.
            Ok(Err(_)) => return Duration::ZERO,
            Err(_) => return orders.grace_without_lease,
        }
    }
}
