//! A token bucket, for limits on rates that allow a burst.

use std::time::Duration;

/// Its times count from any start that the owner chooses.
#[derive(Debug)]
pub(crate) struct TokenBucket {
    /// Tokens per second.
    rate: u64,
    /// The bucket holds as many tokens as the rate allows in this time.
    burst: Duration,
    /// Negative after more was taken than there was.
    tokens: f64,
    filled: Duration,
}

impl TokenBucket {
    pub(crate) fn full(rate: u64, burst: Duration) -> Self {
        Self {
            rate,
            burst,
            // The next look cuts this down to the capacity.
            tokens: f64::INFINITY,
            filled: Duration::ZERO,
        }
    }

    /// At least one token, unless the rate is 0.
    fn capacity(&self) -> f64 {
        (self.rate as f64 * self.burst.as_secs_f64()).ceil()
    }

    pub(crate) fn tokens(&mut self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.filled);
        self.filled += passed;
        let added = passed.as_secs_f64() * self.rate as f64;
        self.tokens = (self.tokens + added).min(self.capacity());
        self.tokens
    }

    /// The time until there are this many tokens, if there are fewer. It is infinite at the rate 0.
    pub(crate) fn wait_ms(&mut self, wanted: f64, now: Duration) -> Option<f64> {
        let missing = wanted - self.tokens(now);
        (missing > 0.0).then(|| missing * 1000.0 / self.rate as f64)
    }

    /// Takes tokens, even if that leaves a debt.
    pub(crate) fn take(&mut self, tokens: f64, now: Duration) {
        self.tokens = self.tokens(now) - tokens;
    }

    /// Changes the rate from now on. A debt stays.
    pub(crate) fn set_rate(&mut self, rate: u64, now: Duration) {
        self.tokens(now);
        self.rate = rate;
    }
}
