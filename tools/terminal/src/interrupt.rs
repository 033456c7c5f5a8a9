//! Ctrl-C: the first one stops the work cleanly, the second one at once.

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::exit::Failure;

/// Exit status after a second Ctrl-C.
const KILLED: i32 = 130;

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::error(format!("cannot handle signals: {error}"))
}

/// Whether the process runs under `nohup`, which a handler would undo. SIGHUP is the lowest bit of the mask.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}

/// Reports whether the user wants to stop.
#[derive(Debug, Clone)]
pub struct Interrupt {
    stopped: watch::Receiver<bool>,
}

impl Interrupt {
    /// Handles Ctrl-C and SIGTERM from now on.
    pub fn listen() -> Result<Self, Failure> {
        Self::start(None, || {})
    }

    /// For a command that must clean up: it also stops when its terminal is closed, and calls `last` before a second signal
    /// ends the process.
    pub fn listen_and(last: impl Fn() + Send + 'static) -> Result<Self, Failure> {
        let hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup()));
        Self::start(hangup.transpose().map_err(failed)?, last)
    }

    fn start(
        mut hangup: Option<Signal>,
        last: impl Fn() + Send + 'static,
    ) -> Result<Self, Failure> {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let (sender, stopped) = watch::channel(false);
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                    // Both the shell and the kernel send it, so it never counts as a second signal.
                    Some(()) = async { hangup.as_mut()?.recv().await } => {
                        sender.send_replace(true);
                        continue;
                    }
                }
                if sender.send_replace(true) {
                    // After a second signal, do not wait for a full pipe or an unavailable broker.
                    last();
                    std::process::exit(KILLED);
                }
            }
        });
        Ok(Self { stopped })
    }

    /// Whether a signal was received.
    pub fn is_set(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Waits for a signal. Cancel safe.
    pub async fn wait(&mut self) {
        if self.stopped.wait_for(|stopped| *stopped).await.is_err() {
            // The listener never ends, except with the runtime.
            std::future::pending::<()>().await;
        }
    }
}
