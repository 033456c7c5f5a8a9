//! Tells the journal and the network thread how soon the producer on a connection needs its commit.
//!
//! The journal may delay the commit of a producer with a pace of its own, so that others share it. For a producer in
//! [lockstep](super::lockstep), the thread stays awake instead.

use std::time::{Duration, Instant};

use highwater_storage::Gathering;
use highwater_transport::Activity;

use super::PIPELINED_BYTES_MIN;
use super::lockstep::Lockstep;

/// A client that pauses this long after its last response has a pace of its own or is far away, so a short wait changes little for it.
const OWN_PACE: Duration = Duration::from_millis(10);

/// See the module.
pub(super) struct CommitPacing<'a> {
    lockstep: Lockstep<'a>,
    /// Of this connection's thread.
    activity: &'a Activity,
    /// The last read was small and followed a pause of [`OWN_PACE`].
    is_paced: bool,
    /// When the last request in flight was answered.
    last_answered: Instant,
}

impl<'a> CommitPacing<'a> {
    pub(super) fn new(connection: u64, activity: &'a Activity, opened: Instant) -> Self {
        Self {
            lockstep: Lockstep::new(connection),
            activity,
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

    /// The requests of a read are handled, and their appends are in `gathering`.
    pub(super) fn on_handled(
        &mut self,
        gathering: &mut Gathering<'_>,
        last_heard: Instant,
        received: u64,
    ) {
        if self.is_paced {
            gathering.allow_commit_delay();
        }
        if gathering.has_requests()
            && let Some(deadline) = self.lockstep.on_commit(last_heard, received)
        {
            self.activity.expect_until(deadline);
        }
    }

    pub(super) fn on_all_answered(&mut self, received: u64) {
        self.last_answered = Instant::now();
        self.lockstep.on_all_answered(self.last_answered, received);
    }
}
