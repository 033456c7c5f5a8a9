//! A runtime that starts at its first use.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::resources::machine::cores;
use crate::resources::spawn::Threads;

/// More than the directory store and the host use together, so a mount that hangs leaves threads for eviction.
const BLOCKING_MAX: usize = 128;

/// How long a shutdown waits for blocking work.
const STOP_WITHIN: Duration = Duration::from_secs(3);

/// One for each of the first four cores, and half of the cores of a large machine.
fn workers(cores: usize) -> usize {
    cores.min(4).max(cores / 2).clamp(2, 32)
}

#[derive(Debug)]
enum State {
    Unused,
    Running(Threads),
    Stopped,
}

#[derive(Debug)]
pub(super) struct LazyThreads {
    name: &'static str,
    nice: i32,
    state: Mutex<State>,
}

impl LazyThreads {
    pub(super) fn new(name: &'static str, nice: i32) -> Self {
        Self {
            name,
            nice,
            state: Mutex::new(State::Unused),
        }
    }

    pub(super) fn handle(&self) -> Result<Handle, String> {
        let mut state = self.state.lock();
        if matches!(*state, State::Unused) {
            let threads = Threads::start_nice(self.name, workers(cores()), BLOCKING_MAX, self.nice);
            *state =
                State::Running(threads.map_err(|error| format!("cannot start a thread: {error}"))?);
        }
        match &*state {
            State::Running(threads) => Ok(threads.handle().clone()),
            _ => Err("the broker is stopping".to_owned()),
        }
    }

    pub(super) async fn stop(&self) {
        let before = std::mem::replace(&mut *self.state.lock(), State::Stopped);
        if let State::Running(threads) = before
            && let Err(error) = threads.stop(STOP_WITHIN).await
        {
            tracing::error!(%error, "tiered storage could not be stopped");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threads_of_tiered_storage_follow_the_cores() {
        assert_eq!([1, 2, 4, 8, 16, 256].map(workers), [2, 2, 4, 4, 8, 32]);
    }
}
