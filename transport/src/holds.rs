//! The time for which quotas have held requests back, so that time limits can leave it out.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// The holds that brokers have announced to one connection, or to all of a client. Holds that overlap count once.
#[derive(Default)]
pub struct Holds {
    /// Spares the lock where no quota is reached.
    has_any: AtomicBool,
    announced: Mutex<Announced>,
    on_hold: Option<Box<dyn Fn(Duration) + Send + Sync>>,
}

#[derive(Default, Clone, Copy)]
struct Announced {
    /// The length of all holds, including the rest of the present one.
    total: Duration,
    until: Option<Instant>,
}

impl Announced {
    fn rest(self) -> Duration {
        let rest = |until: Instant| until.saturating_duration_since(Instant::now());
        self.until.map_or(Duration::ZERO, rest)
    }
}

/// The start of a time limit, from which holds extend it.
#[derive(Debug, Clone, Copy)]
pub struct HoldMark(Duration);

impl fmt::Debug for Holds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Holds")
            .field("total", &self.announced().total)
            .finish_non_exhaustive()
    }
}

impl Holds {
    /// `on_hold` gets the length of all holds whenever one is announced. It runs in the read task of a connection.
    pub fn new(on_hold: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self {
            on_hold: Some(Box::new(on_hold)),
            ..Self::default()
        }
    }

    fn announced(&self) -> Announced {
        if self.has_any.load(Ordering::Acquire) {
            *self.announced.lock()
        } else {
            Announced::default()
        }
    }

    /// Records that a hold lasts for this much longer. Returns the part of it that was not known.
    pub(crate) fn announce(&self, hold: Duration) -> Duration {
        let mut announced = self.announced.lock();
        self.has_any.store(true, Ordering::Release);
        let added = hold.saturating_sub(announced.rest());
        let total = announced.total + added;
        let until = announced.until.max(Some(Instant::now() + hold));
        *announced = Announced { total, until };
        drop(announced);
        if let Some(on_hold) = &self.on_hold {
            on_hold(total);
        }
        added
    }

    /// The end of the last hold.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.announced().until
    }

    /// Marks this moment.
    #[must_use]
    pub fn mark(&self) -> HoldMark {
        let announced = self.announced();
        HoldMark(announced.total.saturating_sub(announced.rest()))
    }

    /// The length of the holds after a mark, including the rest of the present one.
    #[must_use]
    pub fn since(&self, mark: HoldMark) -> Duration {
        self.announced().total.saturating_sub(mark.0)
    }

    /// Waits for `work` until a deadline, which the holds after `mark` postpone.
    ///
    /// # Errors
    /// The time is over.
    pub async fn timeout_at<F: Future>(
        &self,
        deadline: Instant,
        mark: HoldMark,
        mut work: Pin<&mut F>,
    ) -> Result<F::Output, Elapsed> {
        loop {
            let held = self.since(mark);
            let outcome = timeout_at(deadline + held, work.as_mut()).await;
            if outcome.is_ok() || self.since(mark) == held {
                return outcome;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_time_limit_leaves_out_the_holds_after_its_start_and_then_ends() {
        let holds = Holds::default();
        holds.announce(4 * SECOND);
        sleep(SECOND).await;
        let (began, mark) = (Instant::now(), holds.mark());
        let held_and_never_answered = pin!(async {
            sleep(SECOND).await;
            assert_eq!(holds.announce(4 * SECOND), 2 * SECOND);
            assert_eq!(holds.announce(SECOND), Duration::ZERO);
            std::future::pending::<()>().await;
        });
        let waiting = holds.timeout_at(began + SECOND, mark, held_and_never_answered);
        assert!(waiting.await.is_err());
        assert_eq!(began.elapsed().as_secs(), 6);
        assert_eq!(holds.since(holds.mark()), Duration::ZERO);
    }
}
