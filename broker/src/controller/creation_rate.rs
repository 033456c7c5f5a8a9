//! Limits the rate at which clients can create replicas.
//!
//! A request of forty bytes can create thousands of partitions, and deleting them is as cheap.
//! Every replica is a directory with several files, so a client that creates and deletes topics in
//! a loop could keep all disks busy.

use std::time::Duration;

use crate::resources::token_bucket::TokenBucket;

/// Replicas that can be created at once.
const BURST: u64 = 60_000;

/// Replicas per second on average.
const PER_SECOND: u64 = 500;

/// A token bucket of replicas, on the clock of [`super::Situation`].
#[derive(Debug)]
pub(super) struct CreationRate(TokenBucket);

impl Default for CreationRate {
    fn default() -> Self {
        let burst = Duration::from_secs(BURST / PER_SECOND);
        Self(TokenBucket::full(PER_SECOND, burst))
    }
}

impl CreationRate {
    /// Takes tokens for `replicas`, or returns the seconds after which to try again.
    pub(super) fn take(&mut self, replicas: u64, now_ms: u64) -> Result<(), u64> {
        // A request for more replicas than the burst needs a full bucket.
        let (tokens, now) = (replicas.min(BURST) as f64, Duration::from_millis(now_ms));
        if let Some(wait_ms) = self.0.wait_ms(tokens, now) {
            return Err((wait_ms / 1000.0).ceil() as u64);
        }
        self.0.take(tokens, now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_creation_is_rate_limited_after_an_initial_burst() {
        let mut rate = CreationRate::default();
        let now = 1_000_000;
        assert_eq!(rate.take(BURST, now), Ok(()));
        assert_eq!(rate.take(1000, now), Err(2));
        assert_eq!(rate.take(1000, now + 1000), Err(1));
        assert_eq!(rate.take(1000, now + 2000), Ok(()));
        assert_eq!(rate.take(1, now + 2001), Err(1));
        assert_eq!(rate.take(BURST * 2, now + 1_000_000), Ok(()));
    }
}
