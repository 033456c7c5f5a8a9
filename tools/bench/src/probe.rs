//! A client that does one small thing after the other, to find out how long it is not possible.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

/// Pause between an acknowledgement and the next request.
const PAUSE: Duration = Duration::from_millis(1);
/// Longest outage before the benchmark gives up.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// An attempt failed for the caller.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failed {
    /// It may have taken effect.
    pub(super) in_doubt: bool,
}

/// The attempts so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) done: u64,
    pub(super) failed: u64,
    /// The part of the failed ones that may have taken effect.
    pub(super) in_doubt: u64,
}

/// The time between two acknowledgements.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Gap {
    pub(super) length: Duration,
    end: Option<Instant>,
}

impl Gap {
    /// The part of it that lies after `time`.
    pub(super) fn after(self, time: Instant) -> Duration {
        let rest = self.end.map(|end| end.saturating_duration_since(time));
        rest.unwrap_or_default().min(self.length)
    }
}

#[derive(Debug)]
struct State {
    counts: Counts,
    last: Instant,
    /// The longest time between two acknowledgements since the last call of [`Probe::take_gap`].
    gap: Gap,
    is_over: bool,
}

/// The client.
#[derive(Debug)]
pub(super) struct Probe {
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

impl Probe {
    /// Starts it.
    pub(super) fn start<A, F>(runtime: &Runtime, attempt: A) -> Self
    where
        A: Fn() -> F + Send + 'static,
        F: Future<Output = Result<(), Failed>> + Send + 'static,
    {
        let state = Arc::new(Mutex::new(State {
            counts: Counts::default(),
            last: Instant::now(),
            gap: Gap::default(),
            is_over: false,
        }));
        let shared = Arc::clone(&state);
        let task = runtime.spawn(async move {
            while !shared.lock().is_over {
                let outcome = attempt().await;
                shared.lock().note(outcome);
                tokio::time::sleep(PAUSE).await;
            }
        });
        Self { state, task }
    }

    /// The attempts so far.
    pub(super) fn counts(&self) -> Counts {
        self.state.lock().counts
    }

    /// The longest time between two acknowledgements since the last call.
    pub(super) fn take_gap(&self) -> Gap {
        std::mem::take(&mut self.state.lock().gap)
    }

    /// Waits until something that is requested from now on has succeeded.
    pub(super) fn wait_for_more(&self, what: &str) -> Result<()> {
        let before = self.counts().done;
        let deadline = Instant::now() + OUTAGE_MAX;
        // The first may have been in flight already.
        while self.counts().done < before + 2 {
            if Instant::now() > deadline {
                bail!("no {what} was acknowledged for {OUTAGE_MAX:?}");
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Ends it after the attempt that runs.
    pub(super) fn stop(self, runtime: &Runtime) -> Result<Counts> {
        self.state.lock().is_over = true;
        runtime.block_on(self.task)?;
        Ok(self.state.lock().counts)
    }
}

impl State {
    fn note(&mut self, outcome: Result<(), Failed>) {
        match outcome {
            Ok(()) => {
                let now = Instant::now();
                let length = now.duration_since(self.last);
                if length > self.gap.length {
                    let end = Some(now);
                    self.gap = Gap { length, end };
                }
                self.last = now;
                self.counts.done += 1;
            }
            Err(failed) => {
                self.counts.failed += 1;
                self.counts.in_doubt += u64::from(failed.in_doubt);
            }
        }
    }
}
