//! Notices that a runtime of the application has ended.

use tokio::runtime::{Handle, Id};
use tokio::task::JoinHandle;

/// A task that only the end of its runtime finishes. Looking at it does not wake that runtime, or need it to run.
/// A worker looks too often for [`crate::runtimes::has_ended`], which leaves a task on the runtime each time.
pub(super) struct Presence {
    pub(super) runtime: Id,
    task: JoinHandle<()>,
}

impl Presence {
    pub(super) fn on(runtime: &Handle) -> Self {
        Self {
            runtime: runtime.id(),
            task: runtime.spawn(std::future::pending()),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.task.abort();
    }
}
