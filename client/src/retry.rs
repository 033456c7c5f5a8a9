//! Pauses between retries, and time limits.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_protocol::error_code::{ErrorCode, Remedy};
use tokio::time::{Instant, sleep};

use crate::client::ClientCore;
use crate::error::RequestError;

/// As good as no time limit.
pub(crate) const FOR_EVER: Duration = Duration::from_hours(10 * 365 * 24);

/// A time that the application has given. It may be `Duration::MAX`, which cannot be added to a moment.
pub(crate) fn bounded(time: Duration) -> Duration {
    time.min(FOR_EVER)
}

/// Whether another broker may be the one to ask after this error for a whole request. A broker that was started again
/// is `Busy` until it has recovered its partitions, while others lead them already.
pub(crate) fn may_have_moved(error: &RequestError) -> bool {
    matches!(error, RequestError::Refused { code, .. }
        if code.remedy() == Remedy::RefreshMetadata || *code == ErrorCode::Busy)
}

/// Exponential backoff with jitter. The n-th pause is between 50% and 100% of `first * 2^(n-1)`,
/// but never longer than `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// Upper limit of the first pause.
    pub first: Duration,
    /// Upper limit of all pauses.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(50),
            max: Duration::from_secs(1),
        }
    }
}

impl Backoff {
    /// The pause after `attempt` failed attempts (at least 1).
    #[must_use]
    pub fn wait(&self, attempt: u32) -> Duration {
        let doublings = attempt.saturating_sub(1).min(20);
        let whole = bounded(self.first.saturating_mul(1 << doublings).min(self.max));
        let half = whole / 2;
        half + half.mul_f64(random_fraction())
    }
}

impl ClientCore {
    /// Repeats an attempt that takes up to a request timeout, if `limit` leaves time for more.
    pub(crate) async fn persist<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        limit: Duration,
        is_retriable: fn(&E) -> bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, E> {
        let last_start = Instant::now() + limit.saturating_sub(self.request_timeout);
        let mut failures = 0_u32;
        loop {
            match attempt().await {
                Err(error) if is_retriable(&error) && Instant::now() < last_start => {}
                result => return result,
            }
            failures = failures.saturating_add(1);
            sleep(self.backoff.wait(failures)).await;
        }
    }
}

/// Uniformly distributed in 0..1. It only spreads load, so the random keys of the
/// hasher are good enough.
pub(crate) fn random_fraction() -> f64 {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    let call = CALLS.fetch_add(1, Ordering::Relaxed);
    let random = RandomState::new().hash_one(call) >> 11;
    random as f64 / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_exponentially_up_to_its_maximum() {
        let backoff = Backoff {
            first: Duration::from_millis(8),
            max: Duration::from_millis(100),
        };
        for (attempt, whole) in [(1, 8), (2, 16), (3, 32), (4, 64), (5, 100), (90, 100)] {
            for _ in 0..50 {
                let wait = backoff.wait(attempt);
                let whole = Duration::from_millis(whole);
                assert!(wait >= whole / 2 && wait <= whole, "{attempt}: {wait:?}");
            }
        }
    }
}
