//! How long the model's application waits for a call, and how long it works on a record.

use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use highwater_protocol::random::Random;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep, timeout};

use crate::support::DEADLINE;

/// When a future is dropped.
#[derive(Debug, Clone, Copy)]
pub enum CancelAfter {
    /// Never. The deadline is that of [`join`].
    Full,
    Polls(usize),
    Millis(u64),
}

impl CancelAfter {
    pub fn random(random: &mut Random) -> Self {
        if random.one_in(3) {
            Self::short(random)
        } else {
            Self::Full
        }
    }

    pub fn short(random: &mut Random) -> Self {
        if random.one_in(2) {
            Self::Polls(1 + random.below(4))
        } else {
            Self::Millis(*random.one_of(&[1, 3, 20]))
        }
    }

    /// `None` if the future was dropped before its end.
    pub async fn wait<F: Future>(self, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        match self {
            Self::Full => Some(future.await),
            Self::Millis(millis) => timeout(Duration::from_millis(millis), future).await.ok(),
            Self::Polls(polls) => {
                for _ in 0..polls {
                    let polled = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
                    if let Poll::Ready(output) = polled {
                        return Some(output);
                    }
                    yield_now().await;
                }
                None
            }
        }
    }
}

/// What a handler does.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    Nothing,
    Yield,
    Sleep(u64),
    Block,
}

impl Work {
    pub fn random(random: &mut Random, millis_max: usize) -> Self {
        match random.below(32) {
            0 => Self::Block,
            1..=8 => Self::Sleep(1 + random.below(millis_max) as u64),
            9..=16 => Self::Yield,
            _ => Self::Nothing,
        }
    }

    pub async fn run(self) {
        match self {
            Self::Nothing => {}
            Self::Yield => yield_now().await,
            Self::Sleep(millis) => pause(millis).await,
            Self::Block => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

pub async fn pause(millis: u64) {
    sleep(Duration::from_millis(millis)).await;
}

/// Whether a condition comes true before the deadline.
pub async fn comes_true(mut holds: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + DEADLINE;
    while !holds() {
        if Instant::now() > deadline {
            return false;
        }
        pause(2).await;
    }
    true
}

/// Waits for the task of a step, and passes its panic on. `None` if it was aborted.
pub async fn join<T>(step: usize, task: JoinHandle<T>) -> Option<T> {
    match timeout(DEADLINE, task).await {
        Ok(Ok(output)) => Some(output),
        Ok(Err(error)) if error.is_cancelled() => None,
        Ok(Err(error)) => {
            eprintln!("the task of step {step} has failed");
            resume_unwind(error.into_panic())
        }
        Err(_) => panic!("the task of step {step} does not end, although the cluster is sound"),
    }
}
