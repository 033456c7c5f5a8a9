//! Decides whether a partition is fetched from its leader or from a follower. Without I/O or clock.
//!
//! A leader answers a fetch that names a rack with the follower in that rack, instead of records. It cannot know whether the
//! reader gets anything there. So after any failure at a follower, the reader hides its rack from the leader for a while.
//! Otherwise it would be sent back and forth without progress.

use std::time::Duration;

use highwater_protocol::ids::{LeaderEpoch, NodeId};
use tokio::time::Instant;

use crate::retry::Backoff;

/// For how long the rack is hidden. It grows while the follower keeps failing, because each attempt delays the reader.
const HIDING: Backoff = Backoff {
    first: Duration::from_millis(500),
    max: Duration::from_secs(30),
};

/// After this time the leader chooses again, since its settings may have changed.
const STAY_MAX: Duration = Duration::from_secs(300);

/// A broker that is fetched from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Server {
    pub(super) node: NodeId,
    pub(super) is_follower: bool,
}

/// Where one partition is fetched.
#[derive(Debug, Default)]
pub(super) struct Source {
    step: Step,
    /// Failures at followers since one has last answered.
    failures: u32,
}

#[derive(Debug, Default, Clone, Copy)]
enum Step {
    /// At the leader, which may name a follower.
    #[default]
    Asking,
    /// At the follower that the leader of this epoch has named.
    Following {
        node: NodeId,
        epoch: LeaderEpoch,
        until: Instant,
    },
    /// Back at the leader, which has not answered yet. No time limit runs, so that even a slow reader gets one response.
    Returning,
    /// At the leader, without the rack.
    Hiding { until: Instant },
}

impl Source {
    /// The broker for the next fetch.
    pub(super) fn choose(&mut self, leader: NodeId, current: LeaderEpoch, now: Instant) -> Server {
        let is_over = match self.step {
            Step::Following { epoch, until, .. } => epoch != current || until <= now,
            Step::Hiding { until } => until <= now,
            Step::Asking | Step::Returning => false,
        };
        if is_over {
            self.step = Step::Asking;
        }
        let follower = self.follower();
        Server {
            node: follower.unwrap_or(leader),
            is_follower: follower.is_some(),
        }
    }

    pub(super) const fn follower(&self) -> Option<NodeId> {
        match self.step {
            Step::Following { node, .. } => Some(node),
            Step::Asking | Step::Returning | Step::Hiding { .. } => None,
        }
    }

    pub(super) const fn hides_rack(&self) -> bool {
        matches!(self.step, Step::Returning | Step::Hiding { .. })
    }

    pub(super) fn on_redirect(&mut self, node: NodeId, epoch: LeaderEpoch, now: Instant) {
        let until = now + STAY_MAX;
        self.step = Step::Following { node, epoch, until };
    }

    /// A broker has answered without an error.
    pub(super) fn on_response(&mut self, server: Server, now: Instant) {
        if server.is_follower {
            self.failures = 0;
        } else if matches!(self.step, Step::Returning) {
            let until = now + HIDING.wait(self.failures);
            self.step = Step::Hiding { until };
        }
    }

    /// A follower has refused, has sent something damaged, or cannot be reached.
    pub(super) fn return_to_leader(&mut self) {
        self.failures = self.failures.saturating_add(1);
        self.step = Step::Returning;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = NodeId::new(1);
    const FOLLOWER: NodeId = NodeId::new(2);
    const EPOCH: LeaderEpoch = LeaderEpoch::ZERO;

    #[test]
    fn a_reader_asks_the_leader_again_in_a_new_epoch_and_after_a_long_stay() {
        let now = Instant::now();
        for (epoch, later) in [(LeaderEpoch::new(1), now), (EPOCH, now + STAY_MAX)] {
            let mut source = Source::default();
            source.on_redirect(FOLLOWER, EPOCH, now);
            assert_eq!(source.choose(LEADER, EPOCH, now).node, FOLLOWER);
            assert_eq!(source.choose(LEADER, epoch, later).node, LEADER);
            assert!(!source.hides_rack());
        }
    }

    #[test]
    fn the_rack_stays_hidden_until_the_leader_has_answered_and_longer_after_each_failure() {
        let (mut source, mut now) = (Source::default(), Instant::now());
        for doublings in 0..5 {
            source.on_redirect(FOLLOWER, EPOCH, now);
            source.return_to_leader();
            now += 2 * HIDING.max;
            let server = source.choose(LEADER, EPOCH, now);
            assert!(!server.is_follower && source.hides_rack());
            source.on_response(server, now);
            let longest = HIDING.first * 2_u32.pow(doublings);
            source.choose(LEADER, EPOCH, now + longest / 3);
            assert!(source.hides_rack());
            source.choose(LEADER, EPOCH, now + longest);
            assert!(!source.hides_rack());
        }
    }
}
