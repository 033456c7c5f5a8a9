//! Recognizes a producer in lockstep: it sends one small request at a time, as soon as the last one is answered.
//!
//! Every wake-up lowers its rate, so the network thread waits awake for the journal and for the next request (`network.spin`).
//! Committing on that thread would save as much, but a disk that hangs would then stop all its connections.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::PIPELINED_BYTES_MIN;

/// A client that takes longer to send its next request has a pace of its own, or is too far away to notice a wake-up.
const REACTION_MAX: Duration = Duration::from_micros(250);

/// From one request to the next, with a quick commit between them.
const ROUND_MAX: Duration = Duration::from_millis(1);

/// The connection of the process that was last in lockstep. Several at once wait for each other's commits and gain nothing,
/// and several spinning threads could use up a CPU quota.
static LATEST: AtomicU64 = AtomicU64::new(u64::MAX);

#[derive(Debug)]
pub(super) struct Lockstep<'a> {
    connection: u64,
    latest: &'a AtomicU64,
    /// When the last request in flight was answered, and the bytes received until then.
    answered: Option<(Instant, u64)>,
    round_began: Option<Instant>,
}

impl Lockstep<'_> {
    pub(super) fn new(connection: u64) -> Self {
        Self {
            connection,
            latest: &LATEST,
            answered: None,
            round_began: None,
        }
    }

    pub(super) fn on_all_answered(&mut self, now: Instant, received: u64) {
        self.answered = Some((now, received));
    }

    /// A request waits for the journal. Returns the time until which the thread should stay awake.
    pub(super) fn on_commit(&mut self, heard: Instant, received: u64) -> Option<Instant> {
        let (began, (at, before)) = self.round_began.replace(heard).zip(self.answered.take())?;
        let is_prompt = heard <= at + REACTION_MAX;
        let is_small = (1..PIPELINED_BYTES_MIN as u64).contains(&(received - before));
        let is_alone = || self.latest.swap(self.connection, Ordering::Relaxed) == self.connection;
        (is_prompt && is_small && heard <= began + ROUND_MAX && is_alone())
            .then(|| heard + ROUND_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_thread_busy_polls_only_for_a_single_fast_synchronous_producer() {
        let (latest, mut now, mut received) = (&AtomicU64::new(1), Instant::now(), 0);
        let mut lockstep = Lockstep {
            latest,
            ..Lockstep::new(1)
        };
        let mut round = |commit_us, reaction_us, bytes: u64| {
            now += Duration::from_micros(commit_us);
            lockstep.on_all_answered(now, received);
            now += Duration::from_micros(reaction_us);
            received += bytes;
            lockstep.on_commit(now, received).map(|until| until - now)
        };
        assert_eq!(round(200, 50, 1000), None, "the first");
        assert_eq!(round(200, 50, 1000), Some(ROUND_MAX));
        assert_eq!(round(200, 500, 1000), None, "paced");
        assert_eq!(round(2000, 50, 1000), None, "a slow disk");
        assert_eq!(round(200, 50, 16_000), None, "large");
        assert_eq!(round(200, 0, 0), None, "sent before the response");
        latest.store(2, Ordering::Relaxed);
        assert_eq!(round(200, 50, 1000), None, "one of several");
        assert_eq!(round(200, 50, 1000), Some(ROUND_MAX));
        assert_eq!(lockstep.on_commit(now, received + 1000), None, "pipelined");
    }
}
