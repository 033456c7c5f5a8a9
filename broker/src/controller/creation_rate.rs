//! Limits the rate at which clients can create replicas.
//!
//! A request of forty bytes can create thousands of partitions, and deleting them is as cheap.
//! Every replica is a directory with several files, so a client that creates and deletes topics in
//! a loop could keep all disks busy.

/// Replicas that can be created at once.
const BURST: u64 = 60_000;

/// Replicas per second on average.
const PER_SECOND: u64 = 500;

/// A token bucket of replicas.
#[derive(Debug)]
pub(super) struct CreationRate {
    left: u64,
    /// Time of the last refill, in ms of the clock of [`super::Situation`].
    refilled_ms: u64,
}

impl Default for CreationRate {
    fn default() -> Self {
        Self {
            left: BURST,
            refilled_ms: 0,
        }
    }
}

impl CreationRate {
    /// Takes tokens for `replicas`, or returns the seconds after which to try again.
    pub(super) fn take(&mut self, replicas: u64, now_ms: u64) -> Result<(), u64> {
        let refill = now_ms.saturating_sub(self.refilled_ms) * PER_SECOND / 1000;
        if refill > 0 {
            self.left = self.left.saturating_add(refill).min(BURST);
            self.refilled_ms = now_ms;
        }
        // A request for more replicas than the burst needs a full bucket.
        let tokens = replicas.min(BURST);
        if tokens > self.left {
            return Err((tokens - self.left).div_ceil(PER_SECOND));
        }
        self.left -= tokens;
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
