//! A signal during a long run: all processes, files and topics of the run are removed.

use std::thread;

use anyhow::{Context, Result};
use highwater_rig::Cleanup;
use highwater_terminal::exit::{Exit, Failure};
use highwater_terminal::interrupt::Interrupt;
use tokio::sync::oneshot;

/// Runs `work` on its own thread until it completes or the process is asked to stop. With `ends_itself`, the work
/// watches the interrupt and is waited for, until a second signal ends the process.
///
/// Cancel safety: after the future was dropped, the thread continues.
pub(crate) async fn run_until_interrupted<T: Send + 'static>(
    name: &str,
    ends_itself: bool,
    work: impl FnOnce(&Cleanup, &Interrupt) -> Result<T> + Send + 'static,
) -> Result<T> {
    let cleanup = Cleanup::default();
    let last = cleanup.clone();
    let mut interrupt = Interrupt::listen_and(move || last.run())?;
    let (done, mut outcome) = oneshot::channel();
    let of_thread = (cleanup.clone(), interrupt.clone());
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            // The receiver is only gone after an interruption.
            let _ = done.send(work(&of_thread.0, &of_thread.1));
        })
        .context("starting a thread")?;
    tokio::select! {
        biased;
        () = interrupt.wait() => {
            if ends_itself {
                let _ = outcome.await;
            }
            let undoing = cleanup.clone();
            let _ = tokio::task::spawn_blocking(move || undoing.undo_all()).await;
            cleanup.run();
            Err(Failure::new(Exit::Interrupted, "interrupted", "interrupted before the work was complete").into())
        }
        ended = &mut outcome => ended.context("the measuring thread panicked")?,
    }
}
