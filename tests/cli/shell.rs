//! Command lines against a broker or a cluster, with the result that a test expects.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use highwater_tests::command_line::{Broker, Run, command_at, run_command};
use serde_json::Value;

use crate::output::Outcome as _;

/// For a single broker whose health is asserted. By default its disk is down after a sync of 2 seconds, which a shared disk may
/// need. With this setting that takes 40 seconds.
pub(crate) const SESSION_FOR_SLOW_DISK: &str = "cluster.session.timeout=2m";

/// Something that command lines are run against.
pub(crate) trait Cli {
    fn command(&self, line: &str) -> Command;

    #[track_caller]
    fn run(&self, line: &str) -> Run {
        self.run_with(line, "")
    }

    #[track_caller]
    fn run_with(&self, line: &str, input: impl AsRef<[u8]>) -> Run {
        run_command(&mut self.command(line), input.as_ref())
    }

    /// The output of a command that must succeed.
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(line).ok()
    }

    /// Like [`Self::ok`], with input.
    #[track_caller]
    fn feed(&self, line: &str, input: impl AsRef<[u8]>) -> String {
        self.run_with(line, input).ok()
    }

    /// Like [`Self::ok`], for output that is JSON.
    #[track_caller]
    fn json(&self, line: &str) -> Value {
        self.run(line).json()
    }

    /// Asserts that a command succeeds, and that its output has this part.
    #[track_caller]
    fn prints(&self, line: &str, part: &str) {
        self.run(line).ok_with(part);
    }

    /// The error message of a command that must fail with this exit status.
    #[track_caller]
    fn fails(&self, line: &str, status: i32) -> String {
        self.run(line).fails(status)
    }

    /// Asserts that a command fails with this exit status, and gives this reason.
    #[track_caller]
    fn refuses(&self, line: &str, status: i32, reason: &str) {
        self.run(line).fails_with(status, reason);
    }

    /// Starts a command whose output is a pipe.
    fn start_printing(&self, line: &str) -> Child {
        self.command(line).stdout(Stdio::piped()).spawn().unwrap()
    }

    /// Starts a command whose input is a pipe, and discards its messages.
    fn start_reading(&self, line: &str) -> Child {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stderr(Stdio::null());
        command.spawn().unwrap()
    }
}

impl Cli for Broker {
    fn command(&self, line: &str) -> Command {
        command_at(&self.address, line)
    }
}

/// Starts a broker, and runs `topic create` with these arguments.
#[track_caller]
pub(crate) fn with_topic(arguments: &str) -> Broker {
    let broker = Broker::start();
    broker.ok(&format!("topic create {arguments}"));
    broker
}

/// Runs command lines against the brokers at this address.
pub(crate) struct At(pub(crate) String);

impl Cli for At {
    fn command(&self, line: &str) -> Command {
        command_at(&self.0, line)
    }
}

/// Runs command lines against a cluster, in a directory for their files.
#[derive(Clone, Copy)]
pub(crate) struct Shell<'a> {
    dir: &'a Path,
    bootstrap: &'a str,
}

impl<'a> Shell<'a> {
    pub(crate) fn new(dir: &'a tempfile::TempDir, bootstrap: &'a str) -> Self {
        let dir = dir.path();
        Self { dir, bootstrap }
    }

    /// Runs a command as the first user of the closed broker whose data directory this is.
    #[track_caller]
    pub(crate) fn run_as_admin(self, line: &str) -> Run {
        let config = "--client-config security/user-admin/client.toml";
        self.run(&format!("{line} {config}"))
    }

    /// Like [`Self::run_as_admin`], as a user whose password is in the file `USER.password`.
    #[track_caller]
    pub(crate) fn run_as(self, user: &str, line: &str) -> Run {
        let trust = "--tls-trust security/user-admin/nodes-ca.pem";
        let login = format!("--user {user} --password-file {user}.password");
        self.run(&format!("{line} {trust} {login}"))
    }
}

impl Cli for Shell<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = command_at(self.bootstrap, line);
        command.current_dir(self.dir);
        command
    }
}
