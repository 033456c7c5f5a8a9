//! Processes and directories that must not outlive a run.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use rustix::process::{Pid, Signal, kill_process};

/// The processes and directories to remove if a run is interrupted: a signal handler calls [`Cleanup::run`]. Clones
/// share one list.
#[derive(Debug, Clone, Default)]
pub struct Cleanup {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    processes: Vec<Pid>,
    directories: Vec<PathBuf>,
}

impl Cleanup {
    /// Adds a child process.
    pub(crate) fn add_process(&self, pid: Pid) {
        self.with(|state| state.processes.push(pid));
    }

    /// Removes a child process that has ended: the kernel may give its id to another process.
    pub(crate) fn remove_process(&self, pid: Pid) {
        self.with(|state| state.processes.retain(|process| *process != pid));
    }

    /// Adds a directory, which is removed with everything in it.
    pub fn add_directory(&self, path: PathBuf) {
        self.with(|state| state.directories.push(path));
    }

    /// Kills the processes and removes the directories.
    pub fn run(&self) {
        self.with(|state| {
            for process in state.processes.drain(..) {
                // Fails only when the process has ended already.
                let _ = kill_process(process, Signal::KILL);
            }
            for directory in state.directories.drain(..) {
                let _ = fs::remove_dir_all(directory);
            }
        });
    }

    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
