//! Waits while the machine lacks disk space, file handles or memory.
//!
//! openraft stops permanently at any storage error, and the broker would serve nothing until it is
//! restarted. A full disk loses no data, so the operation is repeated until it succeeds. The caller
//! must not hold a lock that other tasks need. A shutdown ends the wait with the error.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Whether operations may still wait. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(super) struct IoRetry {
    over: CancellationToken,
}

impl IoRetry {
    /// From now on, a shortage is an error.
    pub(super) fn end(&self) {
        self.over.cancel();
    }

    pub(super) fn is_over(&self) -> bool {
        self.over.is_cancelled()
    }

    /// The wait of one operation, which the log message names.
    pub(super) fn for_operation(&self, what: &'static str) -> Wait {
        Wait {
            io_retry: self.clone(),
            what,
            was_told: false,
        }
    }
}

/// The wait of one operation.
#[derive(Debug)]
pub(super) struct Wait {
    io_retry: IoRetry,
    what: &'static str,
    was_told: bool,
}

impl Wait {
    /// Pauses after a failure caused by a shortage. Returns `false` if the operation must fail
    /// instead.
    pub(super) async fn again(&mut self, error: &str) -> bool {
        self.tell(error);
        // The result of the time-out is not needed: `is_over` is checked below.
        let _ = tokio::time::timeout(PAUSE, self.io_retry.over.cancelled()).await;
        !self.io_retry.is_over()
    }

    /// Like [`Self::again`], on a blocking thread.
    pub(super) fn again_blocking(&mut self, error: &str) -> bool {
        if self.io_retry.is_over() {
            return false;
        }
        self.tell(error);
        std::thread::sleep(PAUSE);
        !self.io_retry.is_over()
    }

    fn tell(&mut self, error: &str) {
        if !self.was_told {
            self.was_told = true;
            let what = self.what;
            warn!(
                error,
                "{what} is waiting for disk space, file handles or memory"
            );
        }
    }
}
