//! Recognizes a producer with a pace of its own. The journal may delay its commit, so that others share it.

use std::time::{Duration, Instant};

use super::PIPELINED_BYTES_MIN;

/// A client that pauses this long after its last response has a pace of its own or is far away, so a short wait changes little for it.
const OWN_PACE: Duration = Duration::from_millis(10);

/// See the module.
pub(super) struct CommitPacing {
    /// The last read was small and followed a pause of [`OWN_PACE`].
    is_paced: bool,
    /// When the last request in flight was answered.
    last_answered: Instant,
}

impl CommitPacing {
    pub(super) const fn new(opened: Instant) -> Self {
        Self {
            is_paced: false,
            last_answered: opened,
        }
    }

    pub(super) const fn is_paced(&self) -> bool {
        self.is_paced
    }

    /// Bytes have arrived. `is_idle` says that no request is in flight, and `last_heard` is the time of the read before.
    pub(super) fn on_received(
        &mut self,
        bytes: usize,
        is_idle: bool,
        last_heard: Instant,
        now: Instant,
    ) {
        self.is_paced = bytes < PIPELINED_BYTES_MIN
            && is_idle
            && now >= last_heard.max(self.last_answered) + OWN_PACE;
    }

    /// Another request waits for the end of those of the last read.
    pub(super) const fn forbid_delay(&mut self) {
        self.is_paced = false;
    }

    pub(super) fn on_all_answered(&mut self) {
        self.last_answered = Instant::now();
    }
}
