//! Checks that the offsets of a warm read follow each other. No checksum covers them, so a client cannot tell a changed offset
//! from a gap that compaction left.
//!
//! A header costs a cache miss, and often a page fault that `sendfile` would have avoided. That is too much at several GB/s, so
//! all logs share an allowance of about 1% of a core. Beyond it, only the headers at both ends of a read are checked.
//! A second allowance of the same size is for the checksums of readers that verify them too ([`crate::Recheck`]).

use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::error::ReadError;
use crate::io::map::Map;
use crate::segment::{BatchPlace, Segment, Walk};

/// The allowance of a period, in headers, of which each is estimated at 50 ns.
const ALLOWANCE: u64 = 200_000;
const PERIOD: Duration = Duration::from_secs(1);
/// One page fault maps this many bytes that are in memory.
const FAULT_BYTES: u64 = 64 << 10;
/// Its cost, in headers.
const FAULT_COST: u64 = 64;
/// Mapping this many bytes and computing their checksum costs as much as a header.
const CHECKSUM_BYTES: u64 = 256;

/// The start of the current period, and how much of its allowance is spent.
#[derive(Debug)]
pub(crate) struct HeaderChecks(Mutex<(Instant, u64)>);

impl Default for HeaderChecks {
    fn default() -> Self {
        Self(Mutex::new((Instant::now(), 0)))
    }
}

impl HeaderChecks {
    fn left(&self, now: Instant) -> u64 {
        let mut period = self.0.lock();
        if now.saturating_duration_since(period.0) >= PERIOD {
            *period = (now, 0);
        }
        ALLOWANCE.saturating_sub(period.1)
    }

    fn spend(&self, cost: u64) {
        self.0.lock().1 += cost;
    }

    /// Pays for the checksums of so many bytes. Returns `false` if the allowance is used up.
    pub(crate) fn pay_for_checksums(&self, bytes: u64) -> bool {
        let is_allowed = self.left(Instant::now()) > 0;
        if is_allowed {
            self.spend(bytes.div_ceil(CHECKSUM_BYTES));
        }
        is_allowed
    }

    /// Checks the headers after `first` up to the position `end`, as far as the allowance goes. The bytes must be in memory.
    pub(crate) fn check(
        &self,
        segment: &Segment,
        map: &Map,
        first: &BatchPlace,
        end: u64,
    ) -> Result<(), ReadError> {
        if first.end_position() >= end {
            return Ok(());
        }
        // What a simulated disk shows must not depend on the real time.
        let left = match map.has_file() {
            true => self.left(Instant::now()),
            false => u64::MAX,
        };
        if left == 0 {
            return Ok(());
        }
        let mut walk = Walk::hot(segment, map, first.end_position(), end).after(first);
        let mut cost = 0;
        while cost < left
            && let Some(place) = walk.next()?
        {
            cost += cost_of(&place.range());
        }
        self.spend(cost);
        Ok(())
    }
}

/// The cost of the step over a batch.
fn cost_of(batch: &Range<u64>) -> u64 {
    let may_fault = batch.start / FAULT_BYTES != batch.end / FAULT_BYTES;
    1 + FAULT_COST * u64::from(may_fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_header_checks_on_reads_are_rate_limited() {
        let start = Instant::now();
        let checks = HeaderChecks(Mutex::new((start, 0)));
        checks.spend(ALLOWANCE - 1);
        assert_eq!(checks.left(start), 1);
        checks.spend(FAULT_COST);
        assert_eq!(checks.left(start + PERIOD / 2), 0);
        assert_eq!(checks.left(start + PERIOD), ALLOWANCE);
    }

    #[test]
    fn checking_a_batch_header_is_budgeted_at_most_one_page_fault_regardless_of_batch_size() {
        assert_eq!(cost_of(&(100..200)), 1);
        assert_eq!(cost_of(&(100..16 * FAULT_BYTES)), 1 + FAULT_COST);
    }
}
