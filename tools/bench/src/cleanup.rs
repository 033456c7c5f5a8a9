//! Ctrl-C and SIGTERM during a long run: all processes and files of the run are removed.

use std::thread;

use anyhow::{Context, Result};
use highwater_rig::Cleanup;
use highwater_terminal::exit::{Exit, Failure};
use highwater_terminal::interrupt::Interrupt;
use tokio::sync::oneshot;

/// Runs `work` on its own thread until it completes or the process is asked to stop.
///
/// Cancel safety: after the future was dropped, the thread continues.
pub(crate) async fn run_until_interrupted<T: Send + 'static>(
    name: &str,
    work: impl FnOnce(&Cleanup) -> Result<T> + Send + 'static,
) -> Result<T> {
    let mut interrupt = Interrupt::listen()?;
    let cleanup = Cleanup::default();
    let (done, outcome) = oneshot::channel();
    let of_thread = cleanup.clone();
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            // The receiver is only gone after an interruption.
            let _ = done.send(work(&of_thread));
        })
        .context("starting a thread")?;
    tokio::select! {
        outcome = outcome => outcome.context("the measuring thread panicked")?,
        () = interrupt.wait() => {
            cleanup.run();
            Err(Failure::new(Exit::Interrupted, "interrupted", "interrupted before the work was complete").into())
        }
    }
}
