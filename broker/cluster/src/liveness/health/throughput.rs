//! Tells a disk that is *busy* from one that is slow. The probes of both take long, but only the busy one completes much work.
//!
//! A volume at its limit makes the probe wait behind the broker's own writes. Moving the leaders would not help, because their load
//! would move with them. So a disk becomes neither slow nor down while it completes 16 MiB or 250 operations a second, measured
//! over the probe timeout. Only commits, write-back and catching up count, because other reads may come from the page cache.
//!
//! A faulty disk that still reaches one of these rates is not avoided. Being busy excuses only the disk: a follower that lags for
//! `replica.lag.time.max` still leaves the ISR.

use std::collections::VecDeque;

use crate::liveness::timers::ROUNDS_PER_PROBE_TIMEOUT;
use crate::moment::Moment;

/// A disk is busy at either of these rates. The smallest volumes for rent exceed them, and a disk that needs 100 ms for each
/// operation does not reach them with the few that a broker has in flight.
const BUSY_BYTES_PER_SECOND: u64 = 16 << 20;
const BUSY_TURNS_PER_SECOND: u64 = 250;

/// The work that a disk has completed since the broker's start. It must not include any that the page cache may have served.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Completed {
    /// Bytes that were read or written.
    pub bytes: u64,
    /// Reads, writes and syncs.
    pub turns: u64,
}

/// See the module.
#[derive(Debug, Clone, Default)]
pub(super) struct Throughput {
    /// The totals at the last rounds, the oldest first. They span the probe timeout. A shorter span could fall between the ends of two
    /// large syncs, and with a longer one, work from before a hang would delay its check result.
    samples: VecDeque<(Moment, Completed)>,
    is_busy: bool,
    busy_ms: u64,
}

impl Throughput {
    /// A round begins: takes its sample.
    pub(super) fn on_round(&mut self, total: Completed, now: Moment) {
        if let (Some(&(began, before)), Some(&(last, _))) =
            (self.samples.front(), self.samples.back())
        {
            let span_ms = now.millis_since(began).max(1);
            let rate = |to: u64, from: u64| to.saturating_sub(from).saturating_mul(1000) / span_ms;
            self.is_busy = rate(total.bytes, before.bytes) >= BUSY_BYTES_PER_SECOND
                || rate(total.turns, before.turns) >= BUSY_TURNS_PER_SECOND;
            if self.is_busy {
                self.busy_ms += now.millis_since(last);
            }
        }
        if self.samples.len() as u64 == ROUNDS_PER_PROBE_TIMEOUT {
            self.samples.pop_front();
        }
        self.samples.push_back((now, total));
    }

    /// The check result of the latest round.
    pub(super) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// The total length of the rounds in which the disk was busy, in ms.
    pub(super) const fn busy_ms(&self) -> u64 {
        self.busy_ms
    }
}
