//! A broker process in a temporary directory, and runs of the binary with a time limit. Failures panic.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use highwater_rig::{BrokerProcess, Cleanup, Cluster, ClusterPlan, Launch};

use crate::broker_process::{binary, on_any_disk};
use crate::cluster_process::free_addresses;
use crate::http;
use crate::waiting::DEADLINE;

/// The binary with a clean environment.
pub fn highwater() -> Command {
    clean(binary())
}

/// A program with the environment of [`highwater`], such as a shell that runs the binary.
pub fn clean(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("HIGHWATER_") {
            command.env_remove(name);
        }
    }
    // Not the `client.toml` of the user who runs the tests.
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    command.env("NO_COLOR", "1").stdin(Stdio::null());
    command
}

/// The binary with the words of a command line.
pub fn command(line: &str) -> Command {
    let mut command = highwater();
    command.args(line.split_whitespace());
    command
}

/// Like [`command`], against the brokers at `bootstrap`.
pub fn command_at(bootstrap: &str, line: &str) -> Command {
    let mut command = command(line);
    command.env("HIGHWATER_BOOTSTRAP", bootstrap);
    command
}

/// The result of a run.
#[derive(Debug)]
pub struct Run {
    /// The exit status; -1 after a signal.
    pub status: i32,
    /// The output.
    pub stdout: String,
    /// The messages.
    pub stderr: String,
}

impl Run {
    /// Asserts that the command succeeded, and returns its output.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.status, 0, "{self:?}");
        self.stdout
    }

    /// Asserts that the command failed with this exit status, and returns its error message.
    #[track_caller]
    pub fn fails(self, status: i32) -> String {
        assert_eq!(self.status, status, "{self:?}");
        self.stderr
    }

    /// Asserts success, and returns the output as JSON.
    #[track_caller]
    pub fn json(self) -> serde_json::Value {
        let text = self.ok();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

/// Runs a command with nothing but a `client.toml`.
#[track_caller]
pub fn as_user(dir: &Path, line: &str, input: &[u8]) -> Run {
    let mut command = command(line);
    command.env("HIGHWATER_CLIENT_CONFIG", dir.join("client.toml"));
    run_command(&mut command, input)
}

/// Runs a command line without a broker.
#[track_caller]
pub fn run(line: &str) -> Run {
    run_command(&mut command(line), b"")
}

/// Like [`run`], for arguments that may contain spaces, such as paths.
#[track_caller]
pub fn run_args(args: &[&str]) -> Run {
    run_command(highwater().args(args), b"")
}

/// Runs a command with this input, and kills it if it hangs.
#[track_caller]
pub fn run_command(command: &mut Command, input: &[u8]) -> Run {
    run_command_within(command, input, DEADLINE)
}

/// Like the above, with another time limit.
#[track_caller]
pub fn run_command_within(command: &mut Command, input: &[u8], deadline: Duration) -> Run {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    let writing = std::thread::spawn(move || {
        // The process may close the pipe before it has read all input.
        let _ = stdin.write_all(&input);
    });
    let stdout = read_all(child.stdout.take().unwrap());
    let stderr = read_all(child.stderr.take().unwrap());
    let Some(status) = exit_or_kill(&mut child, deadline) else {
        // A child of the process may keep the pipe open.
        std::thread::sleep(Duration::from_millis(100));
        let said = stderr.is_finished().then(|| stderr.join().unwrap());
        panic!("the process hangs: {}", said.unwrap_or_default());
    };
    writing.join().unwrap();
    Run {
        status: status.code().unwrap_or(-1),
        stdout: stdout.join().unwrap(),
        stderr: stderr.join().unwrap(),
    }
}

/// Reads a pipe on another thread, so that its writer never waits.
pub fn read_all(mut pipe: impl Read + Send + 'static) -> JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        pipe.read_to_end(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

/// Reads at most `count` lines of a process's output, and closes the pipe. Kills the process if it hangs.
#[track_caller]
pub fn first_lines(child: &mut Child, count: usize) -> Vec<String> {
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let first: Vec<String> = lines.take(count).map(Result::unwrap).collect();
        // The test may have given up.
        let _ = sender.send(first);
    });
    let Ok(first) = receiver.recv_timeout(DEADLINE) else {
        child.kill().unwrap();
        child.wait().unwrap();
        panic!("the process prints fewer than {count} lines");
    };
    first
}

/// Waits until a process exits, or the time limit has passed.
#[track_caller]
pub fn wait(child: &mut Child) -> ExitStatus {
    exit_or_kill(child, DEADLINE).expect("the process hangs")
}

/// The status of a process that exits in time; `None` if it had to be killed.
fn exit_or_kill(child: &mut Child, deadline: Duration) -> Option<ExitStatus> {
    let status = exit_within(child, deadline);
    if status.is_none() {
        // A command that has started brokers stops them only if it can handle the signal.
        signal(child, rustix::process::Signal::TERM);
        if exit_within(child, Duration::from_secs(5)).is_none() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }
    status
}

fn exit_within(child: &mut Child, deadline: Duration) -> Option<ExitStatus> {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return Some(status);
        }
        if started.elapsed() > deadline {
            return None;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Sends a signal.
pub fn signal(child: &Child, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_child(child);
    rustix::process::kill_process(pid, signal).unwrap();
}

/// How to start the brokers of a new cluster in this directory.
pub fn launches(dir: &Path, brokers: usize, settings: &[&str]) -> Vec<Launch> {
    let plan = ClusterPlan {
        program: binary(),
        dir,
        seeds: &free_addresses(brokers),
        settings: &on_any_disk(settings),
    };
    plan.launches()
}

/// Starts brokers, and waits until they serve.
#[track_caller]
pub fn start_cluster(launches: Vec<Launch>) -> Cluster {
    Cluster::start(launches, &Cleanup::default()).unwrap()
}

/// A running broker. Killed when dropped.
#[derive(Debug)]
pub struct Broker {
    process: Option<BrokerProcess>,
    /// The address for clients.
    pub address: String,
    /// The address of the admin endpoint.
    pub admin: String,
    /// What it printed when it began to serve.
    pub ready_line: String,
    data_dir: PathBuf,
    /// Removed after the broker was killed.
    _dir: Option<tempfile::TempDir>,
}

impl Broker {
    /// Starts a broker in a new directory.
    #[track_caller]
    pub fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut broker = Self::start_in(&dir.path().join("data"), &[]);
        broker._dir = Some(dir);
        broker
    }

    /// Starts a broker in this directory.
    #[track_caller]
    pub fn start_in(data_dir: &Path, args: &[&str]) -> Self {
        let launch = Launch::new(binary(), "127.0.0.1:0", data_dir)
            .settings(on_any_disk(&["log.level=error"]))
            .arguments(args);
        let process = BrokerProcess::start(&launch, &Cleanup::default()).unwrap();
        Self {
            address: process.address().to_string(),
            admin: process.admin_address().to_string(),
            ready_line: process.ready_line().to_owned(),
            data_dir: data_dir.to_owned(),
            process: Some(process),
            _dir: None,
        }
    }

    /// A command line against this broker.
    pub fn command(&self, line: &str) -> Command {
        command_at(&self.address, line)
    }

    /// Runs a command line against this broker.
    #[track_caller]
    pub fn run(&self, line: &str) -> Run {
        self.run_with(line, "")
    }

    /// Like [`Self::run`], for arguments that may contain spaces, such as paths.
    #[track_caller]
    pub fn run_args(&self, args: &[&str]) -> Run {
        run_command(self.command("").args(args), b"")
    }

    /// Like [`Self::run`], with input.
    #[track_caller]
    pub fn run_with(&self, line: &str, input: impl AsRef<[u8]>) -> Run {
        run_command(&mut self.command(line), input.as_ref())
    }

    /// Sends a request with this JSON to the admin endpoint. Returns the status, and the body if it is not empty.
    #[track_caller]
    pub fn http(&self, method: &str, path: &str, json: &str) -> (u16, String) {
        let line = format!("{method} {path}");
        let response = http::request(&self.admin, &line, &[http::JSON], json).unwrap();
        (response.status, response.body)
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) {
        let pid = self.process.as_ref().unwrap().pid().cast_signed();
        let pid = rustix::process::Pid::from_raw(pid).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::HUP).unwrap();
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The id of its process.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the broker runs").pid()
    }

    /// Shuts the broker down cleanly, and keeps its directory.
    #[track_caller]
    pub fn stop(&mut self) {
        self.process.take().unwrap().stop().unwrap();
    }
}
