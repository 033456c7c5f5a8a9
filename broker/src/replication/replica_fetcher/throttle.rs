//! Limits how fast replicas that are not in sync are filled, so that they leave bandwidth for clients and for
//! in-sync replicas.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::resources::token_bucket::TokenBucket;

/// The bucket holds as many bytes as the rate allows in this time.
const BURST: Duration = Duration::from_millis(500);

/// A fetcher asks again after this time at the latest, so it notices a higher rate.
const WAIT_MS_MAX: f64 = 1000.0;

/// A token bucket over bytes, which fetchers can share.
#[derive(Debug)]
pub(super) struct Throttle {
    /// `None`: no limit.
    bucket: Mutex<Option<TokenBucket>>,
    started: Instant,
}

impl Throttle {
    pub(super) fn new(rate: Option<u64>) -> Self {
        Self {
            bucket: Mutex::new(rate.map(|rate| TokenBucket::full(rate, BURST))),
            started: Instant::now(),
        }
    }

    /// Changes the rate. A debt stays, unless the limit ends.
    pub(super) fn set_rate(&self, rate: Option<u64>) {
        let mut bucket = self.bucket.lock();
        if let (Some(bucket), Some(rate)) = (bucket.as_mut(), rate) {
            bucket.set_rate(rate, self.started.elapsed());
        } else {
            *bucket = rate.map(|rate| TokenBucket::full(rate, BURST));
        }
    }

    /// How many bytes may be requested now; and if none, the time until there are some, in ms.
    pub(super) fn allowance(&self) -> (u64, u64) {
        let mut bucket = self.bucket.lock();
        let Some(bucket) = bucket.as_mut() else {
            return (u64::MAX, 0);
        };
        let now = self.started.elapsed();
        match bucket.wait_ms(1.0, now) {
            // The cast truncates towards zero.
            None => (bucket.tokens(now) as u64, 0),
            Some(wait_ms) => (0, wait_ms.clamp(1.0, WAIT_MS_MAX) as u64),
        }
    }

    /// Takes the received bytes out of the bucket. That may leave a debt, because the first batch of a fetch always comes whole.
    pub(super) fn used(&self, bytes: usize) {
        if let Some(bucket) = self.bucket.lock().as_mut() {
            bucket.take(bytes as f64, self.started.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_throttle_refills_at_its_rate_and_an_oversized_batch_delays_later_fetches() {
        let throttle = Throttle::new(Some(1000));
        assert_eq!(throttle.allowance(), (500, 0));
        throttle.used(1500);
        assert_eq!(throttle.allowance(), (0, 1000));
        tokio::time::advance(Duration::from_millis(1100)).await;
        assert_eq!(throttle.allowance(), (100, 0));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(throttle.allowance().0, 500, "what was not used is not kept");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_throttle_rate_applies_immediately_and_accounts_for_bytes_already_fetched() {
        let throttle = Throttle::new(None);
        throttle.set_rate(Some(1));
        assert_eq!(throttle.allowance(), (1, 0));
        throttle.used(100);
        throttle.set_rate(Some(1000));
        assert_eq!(throttle.allowance(), (0, 100));
        tokio::time::advance(Duration::from_secs(1)).await;
        throttle.set_rate(Some(0));
        assert_eq!(throttle.allowance(), (0, 1000));
        throttle.set_rate(None);
        assert_eq!(throttle.allowance(), (u64::MAX, 0));
    }

    #[test]
    fn a_throttle_without_a_rate_allows_unlimited_bytes() {
        let throttle = Throttle::new(None);
        throttle.used(usize::MAX);
        assert_eq!(throttle.allowance(), (u64::MAX, 0));
    }
}
