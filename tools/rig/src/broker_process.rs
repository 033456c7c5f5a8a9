//! One `highwater broker` as a child process.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use thiserror::Error;

use crate::cleanup::Cleanup;

/// Longest time for a broker to become ready, to pause, or to shut down cleanly.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Interval at which the state of a process is checked.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// Lines of a broker's log that an error shows.
const LOG_LINES_SHOWN: usize = 12;

/// How to start a broker, the first time and after a stop.
#[derive(Debug, Clone)]
pub struct Launch {
    program: PathBuf,
    prefix: Vec<String>,
    listen: String,
    data_dir: PathBuf,
    arguments: Vec<OsString>,
    log: Option<PathBuf>,
    own_process_group: bool,
}

/// A broker process is not in the expected state.
#[derive(Debug, Error)]
#[error("the broker on {listen} {what}{log_end}")]
pub struct BrokerError {
    listen: String,
    what: String,
    /// The last lines of the broker's log, if it has one.
    log_end: String,
}

impl Launch {
    /// Runs `PROGRAM broker` with an address (`HOST:PORT`; port 0 takes a free one) and a data directory. The admin
    /// endpoint and the schema registry get free loopback ports.
    #[must_use]
    pub fn new(program: &Path, listen: &str, data_dir: &Path) -> Self {
        Self {
            program: program.to_owned(),
            prefix: Vec::new(),
            listen: listen.to_owned(),
            data_dir: data_dir.to_owned(),
            arguments: Vec::new(),
            log: None,
            own_process_group: false,
        }
    }

    /// Adds settings, each `KEY=VALUE`.
    #[must_use]
    pub fn settings<S: AsRef<str>>(mut self, settings: impl IntoIterator<Item = S>) -> Self {
        for setting in settings {
            self.arguments.push("--set".into());
            self.arguments.push(setting.as_ref().into());
        }
        self
    }

    /// Adds arguments to the command line.
    #[must_use]
    pub fn arguments<S: Into<OsString>>(mut self, more: impl IntoIterator<Item = S>) -> Self {
        self.arguments.extend(more.into_iter().map(Into::into));
        self
    }

    /// Starts the broker through a program that replaces itself with its arguments, such as `ip netns exec NAME`.
    #[must_use]
    pub fn behind(mut self, prefix: &[String]) -> Self {
        self.prefix = prefix.to_vec();
        self
    }

    /// Appends the broker's log to a file. Without one it goes to this process's stderr.
    #[must_use]
    pub fn log_to(mut self, file: &Path) -> Self {
        self.log = Some(file.to_owned());
        self
    }

    /// Keeps the Ctrl-C of a terminal from the broker, so that this process can shut it down cleanly.
    #[must_use]
    pub fn in_own_process_group(mut self) -> Self {
        self.own_process_group = true;
        self
    }

    /// The configured listen address.
    #[must_use]
    pub fn listen(&self) -> &str {
        &self.listen
    }

    /// Its data directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The broker's log file.
    #[must_use]
    pub fn log(&self) -> Option<&Path> {
        self.log.as_deref()
    }

    /// The command. The broker gets none of this process's `HIGHWATER_*` variables: its settings are those of the
    /// launch.
    #[must_use]
    pub fn command(&self) -> Command {
        let prefix = self.prefix.iter().map(OsString::from);
        let mut words = prefix.chain([self.program.clone().into_os_string()]);
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("HIGHWATER_") {
                command.env_remove(name);
            }
        }
        command
            .args(["broker", "--listen", &self.listen])
            // As a setting, so that `--console` among the arguments overrides it.
            .args(["--set", "console.listen=off"])
            .args(["--set", "schemas.listen=127.0.0.1:0"])
            .args(["--admin", "127.0.0.1:0", "--data-dir"])
            .arg(&self.data_dir)
            .args(&self.arguments)
            .stdin(Stdio::null());
        if self.own_process_group {
            command.process_group(0);
        }
        command
    }

    fn error(&self, what: impl Into<String>) -> BrokerError {
        BrokerError {
            listen: self.listen.clone(),
            what: what.into(),
            log_end: self.log_end(),
        }
    }

    fn log_end(&self) -> String {
        let log = self.log.as_ref().map(fs::read).and_then(Result::ok);
        let log = log.unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        match &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..] {
            [] => String::new(),
            shown => format!("; its log ends:\n{}", shown.join("\n")),
        }
    }
}

/// A broker process that has become ready. Killed when dropped.
#[derive(Debug)]
pub struct BrokerProcess {
    child: Child,
    launch: Launch,
    ready: ReadyLine,
    cleanup: Cleanup,
}

impl BrokerProcess {
    /// Starts a broker and waits until it is ready. The brokers of a cluster must be started at the same time, because
    /// none is ready before there is a quorum.
    ///
    /// # Errors
    /// [`BrokerError`] if it exits, or is not ready within a minute.
    pub fn start(launch: &Launch, cleanup: &Cleanup) -> Result<Self, BrokerError> {
        let failed = |error: io::Error| launch.error(format!("cannot be started: {error}"));
        let mut command = launch.command();
        command.stdout(Stdio::piped());
        if let Some(log) = &launch.log {
            let log = OpenOptions::new().create(true).append(true).open(log);
            command.stderr(log.map_err(failed)?);
        }
        let mut child = command.spawn().map_err(failed)?;
        cleanup.add_process(Pid::from_child(&child));
        let stdout = child.stdout.take();
        let mut broker = Self {
            child,
            launch: launch.clone(),
            ready: ReadyLine::default(),
            cleanup: cleanup.clone(),
        };
        broker.ready = broker.wait_until_ready(stdout)?;
        Ok(broker)
    }

    fn wait_until_ready(&mut self, stdout: Option<ChildStdout>) -> Result<ReadyLine, BrokerError> {
        let (found, ready) = mpsc::channel();
        // The thread reads to the end, so that the broker never blocks on a full pipe.
        thread::spawn(move || {
            let lines = stdout.map(BufReader::new).into_iter();
            for line in lines.flat_map(|out| out.lines().map_while(Result::ok)) {
                if let Some(line) = ReadyLine::parse(&line) {
                    // Fails only if the receiver has given up waiting.
                    let _ = found.send(line);
                }
            }
        });
        let what = match ready.recv_timeout(WAIT_TIMEOUT) {
            Ok(line) => return Ok(line),
            Err(RecvTimeoutError::Disconnected) => match self.child.wait() {
                Ok(status) => format!("ended before it served, {status}"),
                Err(error) => format!("ended before it served, {error}"),
            },
            Err(RecvTimeoutError::Timeout) => format!("does not serve after {WAIT_TIMEOUT:?}"),
        };
        Err(self.launch.error(what))
    }

    /// Where clients connect.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.ready.client
    }

    /// Where the admin endpoint listens.
    #[must_use]
    pub fn admin_address(&self) -> SocketAddr {
        self.ready.admin
    }

    /// The URL of its schema registry, if it has one.
    #[must_use]
    pub fn schemas_url(&self) -> Option<&str> {
        let (_, rest) = self.ready.text.split_once(" schemas ")?;
        rest.split(' ').next().filter(|url| *url != "off")
    }

    /// The line with which the broker reported that it is ready.
    #[must_use]
    pub fn ready_line(&self) -> &str {
        &self.ready.text
    }

    /// How it was started.
    #[must_use]
    pub fn launch(&self) -> &Launch {
        &self.launch
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL and waits until the process is gone.
    ///
    /// # Errors
    /// [`BrokerError`] when the kernel refuses it.
    pub fn kill(mut self) -> Result<(), BrokerError> {
        let ended = self.child.kill().and_then(|()| self.child.wait());
        ended.map_err(|error| self.launch.error(format!("cannot be killed: {error}")))?;
        Ok(())
    }

    /// Sends SIGTERM and waits until the broker has shut down cleanly.
    ///
    /// # Errors
    /// [`BrokerError`] if it exits with an error, or still runs after a minute.
    pub fn stop(mut self) -> Result<(), BrokerError> {
        self.signal(Signal::TERM)?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let what = loop {
            match self.child.try_wait() {
                Ok(Some(status)) if status.success() => return Ok(()),
                Ok(Some(status)) => break format!("ended with {status}"),
                Ok(None) if Instant::now() < deadline => thread::sleep(LOOK_EVERY),
                Ok(None) => break format!("has not stopped after {WAIT_TIMEOUT:?}"),
                Err(error) => break format!("cannot be waited for: {error}"),
            }
        };
        Err(self.launch.error(what))
    }

    /// Sends SIGSTOP and waits until all threads of the process are stopped. Its clocks go on.
    ///
    /// # Errors
    /// [`BrokerError`] if it has exited or still runs.
    pub fn pause(&self) -> Result<(), BrokerError> {
        self.signal(Signal::STOP)?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.has_paused() {
            if Instant::now() > deadline {
                return Err(self.launch.error("is not paused"));
            }
            thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    /// Sends SIGCONT.
    ///
    /// # Errors
    /// [`BrokerError`] when it has ended.
    pub fn resume(&self) -> Result<(), BrokerError> {
        self.signal(Signal::CONT)
    }

    /// Resident memory besides mapped files, in bytes: what the kernel calls anonymous.
    ///
    /// # Errors
    /// [`BrokerError`] when it has ended.
    pub fn anonymous_bytes(&self) -> Result<u64, BrokerError> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()));
        let status =
            status.map_err(|error| self.launch.error(format!("has no status: {error}")))?;
        let value = status.lines().find_map(|l| l.strip_prefix("RssAnon:"));
        let kib = value.and_then(|value| value.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        let kib = kib.ok_or_else(|| self.launch.error("has no RssAnon in its status"))?;
        Ok(kib * 1024)
    }

    fn signal(&self, signal: Signal) -> Result<(), BrokerError> {
        let sent = kill_process(Pid::from_child(&self.child), signal);
        sent.map_err(|error| self.launch.error(format!("cannot be signalled: {error}")))
    }

    fn has_paused(&self) -> bool {
        let Ok(tasks) = fs::read_dir(format!("/proc/{}/task", self.pid())) else {
            return false;
        };
        tasks.flatten().all(|task| {
            // The entry of a thread that has just ended cannot be read.
            let Ok(stat) = fs::read_to_string(task.path().join("stat")) else {
                return true;
            };
            // PID (NAME) STATE ..., and a name may contain anything.
            stat.rsplit_once(") ")
                .is_some_and(|(_, rest)| rest.starts_with('T'))
        })
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // Both fail only when the process has been reaped already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.cleanup.remove_process(Pid::from_child(&self.child));
    }
}

/// `highwater broker 1 ready: client HOST:PORT admin HOST:PORT console URL data DIR`
#[derive(Debug, Clone)]
struct ReadyLine {
    text: String,
    client: SocketAddr,
    admin: SocketAddr,
}

impl Default for ReadyLine {
    fn default() -> Self {
        let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
        Self {
            text: String::new(),
            client: nowhere,
            admin: nowhere,
        }
    }
}

impl ReadyLine {
    fn parse(line: &str) -> Option<Self> {
        let rest = line.strip_prefix("highwater broker ")?;
        let (_, ready) = rest.split_once(" ready: ")?;
        let mut words = ready.split(' ');
        let mut address_of = |name| (words.next()? == name).then(|| words.next()?.parse().ok())?;
        Some(Self {
            client: address_of("client")?,
            admin: address_of("admin")?,
            text: line.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ReadyLine;

    #[test]
    fn client_and_admin_addresses_are_parsed_from_the_broker_startup_message() {
        let line = "highwater broker 1 ready: client 127.0.0.1:4711 admin [::1]:1 data /a b";
        let ready = ReadyLine::parse(line).unwrap();
        assert_eq!(ready.client.to_string(), "127.0.0.1:4711");
        assert_eq!(ready.admin.to_string(), "[::1]:1");
        assert!(ReadyLine::parse("highwater broker 1 starting").is_none());
        assert!(ReadyLine::parse("highwater broker 1 ready: client x admin y").is_none());
    }
}
