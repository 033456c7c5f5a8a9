//! Processes and directories that must not outlive a run.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, fs};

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
    steps: Vec<Step>,
}

/// Work that runs at most once. Clones share it.
#[derive(Clone)]
struct Step(Arc<Mutex<Option<Work>>>);

type Work = Box<dyn FnOnce() + Send>;

impl Step {
    fn take(&self) -> Option<Work> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn run(&self) {
        if let Some(work) = self.take() {
            work();
        }
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Step")
    }
}

/// Removes something from another machine when it is dropped, or in [`Cleanup::undo_all`].
#[derive(Debug)]
pub struct Undo(Step);

impl Undo {
    /// Nothing is left to remove.
    pub fn cancel(self) {
        drop(self.0.take());
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        self.0.run();
    }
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

    /// Adds work that may block for long, so [`Self::run`] leaves it out.
    #[must_use]
    pub fn add_undo(&self, work: impl FnOnce() + Send + 'static) -> Undo {
        let work: Work = Box::new(work);
        let step = Step(Arc::new(Mutex::new(Some(work))));
        self.with(|state| state.steps.push(step.clone()));
        Undo(step)
    }

    /// Does the work of each [`Undo`] that still exists.
    pub fn undo_all(&self) {
        for step in self.with(|state| std::mem::take(&mut state.steps)) {
            step.run();
        }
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
