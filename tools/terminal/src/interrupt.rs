//! Ctrl-C: the first one stops the work cleanly, the second one at once.

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::exit::Failure;

/// Exit status after a second Ctrl-C.
const KILLED: i32 = 130;

/// Reports whether the user wants to stop.
#[derive(Debug, Clone)]
pub struct Interrupt {
    stopped: watch::Receiver<bool>,
}

impl Interrupt {
    /// Handles Ctrl-C and SIGTERM from now on.
    pub fn listen() -> Result<Self, Failure> {
        Self::listen_and(|| {})
    }

    /// Like [`Self::listen`], and calls `last` before a second signal ends the process.
    pub fn listen_and(last: impl Fn() + Send + 'static) -> Result<Self, Failure> {
        let failed = |error| Failure::error(format!("cannot handle signals: {error}"));
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let (sender, stopped) = watch::channel(false);
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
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
