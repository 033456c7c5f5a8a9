//! Lets a request wake a periodic task, and wait for a pass that begins after it.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

type Outcome = Result<(), String>;

/// The requests that wait for the next pass of one task.
#[derive(Debug, Default)]
pub(crate) struct Demand {
    waiting: Mutex<Vec<oneshot::Sender<Outcome>>>,
    arrived: Notify,
}

/// The requests that one pass serves. Dropping them tells them that the task was not allowed to write.
#[derive(Debug)]
pub(crate) struct Requesters(Vec<oneshot::Sender<Outcome>>);

impl Demand {
    /// Waits for the outcome of a new pass.
    pub(crate) async fn ask(&self) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            waiting.retain(|earlier| !earlier.is_closed());
            waiting.push(sender);
        }
        self.arrived.notify_one();
        let skipped = "this broker is not the controller of a cluster that owns the store";
        outcome.await.unwrap_or_else(|_| Err(skipped.to_owned()))
    }

    /// Sleeps for at most this long, and not while a request waits.
    pub(crate) async fn pause(&self, time: Duration) {
        let is_idle = self.waiting.lock().is_empty();
        if is_idle {
            let _ = tokio::time::timeout(time, self.arrived.notified()).await;
        }
    }

    /// Must be called before a pass reads the state that it saves.
    pub(crate) fn take(&self) -> Requesters {
        Requesters(std::mem::take(&mut *self.waiting.lock()))
    }
}

impl Requesters {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn respond(self, outcome: &Outcome) {
        for requester in self.0 {
            let _ = requester.send(outcome.clone());
        }
    }
}
