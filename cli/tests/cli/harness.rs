//! A broker process in a temporary directory, and runs of the binary with a time limit.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use highwater_rig::{BrokerProcess, Cleanup, Launch};

/// No command in these tests takes this long unless it hangs.
const DEADLINE: Duration = Duration::from_secs(60);

/// The binary with a clean environment.
pub(crate) fn highwater() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_highwater"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("HIGHWATER_") {
            command.env_remove(name);
        }
    }
    // Not the `client.toml` of whoever runs the tests.
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    command.env("NO_COLOR", "1").stdin(Stdio::null());
    command
}

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) status: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Run {
    /// Asserts that the command succeeded, and returns its output.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.status, 0, "{self:?}");
        self.stdout
    }

    /// Asserts that the command failed with this exit status, and returns its error message.
    #[track_caller]
    pub(crate) fn fails(self, status: i32) -> String {
        assert_eq!(self.status, status, "{self:?}");
        self.stderr
    }

    /// Asserts success, and returns the output as JSON.
    #[track_caller]
    pub(crate) fn json(self) -> serde_json::Value {
        let text = self.ok();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

/// Runs a command with nothing but a `client.toml`.
#[track_caller]
pub(crate) fn as_user(dir: &Path, line: &str, input: &[u8]) -> Run {
    let mut command = highwater();
    command
        .args(line.split(' '))
        .env("HIGHWATER_CLIENT_CONFIG", dir.join("client.toml"));
    run_command(&mut command, input)
}

/// Runs the binary without a broker.
#[track_caller]
pub(crate) fn run(args: &[&str]) -> Run {
    run_command(highwater().args(args), b"")
}

/// Runs a command with this input, and kills it if it hangs.
#[track_caller]
pub(crate) fn run_command(command: &mut Command, input: &[u8]) -> Run {
    run_command_within(command, input, DEADLINE)
}

/// Like the above, with another time limit.
#[track_caller]
pub(crate) fn run_command_within(command: &mut Command, input: &[u8], deadline: Duration) -> Run {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    let writing = std::thread::spawn(move || {
        // The process may close the pipe before it has read all input.
        let _ = stdin.write_all(&input);
    });
    let mut stdout = child.stdout.take().unwrap();
    let mut stderr = child.stderr.take().unwrap();
    let reading = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        stdout.read_to_end(&mut bytes).unwrap();
        bytes
    });
    let reading_errors = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        stderr.read_to_end(&mut bytes).unwrap();
        bytes
    });
    let status = wait_within(&mut child, deadline);
    writing.join().unwrap();
    Run {
        status: status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&reading.join().unwrap()).into_owned(),
        stderr: String::from_utf8_lossy(&reading_errors.join().unwrap()).into_owned(),
    }
}

/// Waits until a process exits, or the time limit has passed.
#[track_caller]
pub(crate) fn wait(child: &mut Child) -> ExitStatus {
    wait_within(child, DEADLINE)
}

#[track_caller]
fn wait_within(child: &mut Child, deadline: Duration) -> ExitStatus {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status;
        }
        if started.elapsed() > deadline {
            child.kill().unwrap();
            child.wait().unwrap();
            panic!("the process hangs");
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Sends a signal.
pub(crate) fn signal(child: &Child, signal: rustix::process::Signal) {
    let pid = rustix::process::Pid::from_child(child);
    rustix::process::kill_process(pid, signal).unwrap();
}

/// A running broker. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Broker {
    process: Option<BrokerProcess>,
    pub(crate) address: String,
    pub(crate) admin: String,
    pub(crate) ready_line: String,
    data_dir: PathBuf,
    /// Removed after the broker was killed.
    _dir: Option<tempfile::TempDir>,
}

impl Broker {
    /// Starts a broker in a new directory.
    #[track_caller]
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut broker = Self::start_in(&dir.path().join("data"), &[]);
        broker._dir = Some(dir);
        broker
    }

    /// Starts a broker in this directory.
    #[track_caller]
    pub(crate) fn start_in(data_dir: &Path, args: &[&str]) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_highwater"));
        let launch = Launch::new(program, "127.0.0.1:0", data_dir)
            .settings(["log.level=error"])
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

    /// A command against this broker.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = highwater();
        command.args(args).env("HIGHWATER_BOOTSTRAP", &self.address);
        command
    }

    /// Runs the binary against this broker.
    #[track_caller]
    pub(crate) fn run(&self, args: &[&str]) -> Run {
        run_command(&mut self.command(args), b"")
    }

    /// Runs the binary against this broker with input.
    #[track_caller]
    pub(crate) fn run_with(&self, args: &[&str], input: impl AsRef<[u8]>) -> Run {
        run_command(&mut self.command(args), input.as_ref())
    }

    /// Sends a request with this JSON to the admin endpoint. Returns the status, and the body if it is not empty.
    #[track_caller]
    pub(crate) fn http(&self, method: &str, path: &str, json: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.admin).unwrap();
        let length = json.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{json}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap();
        (status.parse().unwrap(), body.to_owned())
    }

    /// Sends SIGHUP.
    pub(crate) fn hang_up(&self) {
        let pid = self.process.as_ref().unwrap().pid().cast_signed();
        let pid = rustix::process::Pid::from_raw(pid).unwrap();
        rustix::process::kill_process(pid, rustix::process::Signal::HUP).unwrap();
    }

    /// The data directory.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Shuts the broker down cleanly, and keeps its directory.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        self.process.take().unwrap().stop().unwrap();
    }
}
