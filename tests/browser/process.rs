//! A server process that prints its address.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::DEADLINE;

/// Killed with its children when dropped.
#[derive(Debug)]
pub(crate) struct Process(Child);

impl Process {
    /// Starts the command, and returns the text behind `mark` in its output.
    pub(crate) fn start(command: &mut Command, mark: &'static str) -> (Self, String) {
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let child = command.process_group(0).spawn();
        let child =
            child.unwrap_or_else(|error| panic!("{command:?}: {error}; .ci/browser installs it"));
        let mut process = Self(child);
        let lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        let (sender, found) = mpsc::channel();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if let Some((_, rest)) = line.split_once(mark) {
                    let _ = sender.send(rest.to_owned());
                }
            }
        });
        let rest = found.recv_timeout(DEADLINE);
        let rest = rest.unwrap_or_else(|_| panic!("{command:?} did not print {mark:?}"));
        (process, rest)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}
