//! What a leader has missed while nothing changed on its broker.
//!
//! A broker counts the changes of all its logs and replicas together. While the count stands still, ticks and the rounds of fetch
//! sessions visit no partition, and only record their times. One busy partition makes them visit all. The leader learns these times
//! before it evaluates a follower, so it decides as if it had been visited.
//!
//! This holds only if whatever a visit could find is noted as a [change](highwater_storage::Changes): another role, high watermark,
//! setting or pointer into the tier, a follower's request outside its session, and each event that leaves a leader not at rest.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::NodeId;

use super::{Partition, Role, State};

/// When a tick, or a round of one session, was last skipped.
#[derive(Debug, Default)]
pub(crate) struct Skipped(AtomicU64);

impl Skipped {
    pub(crate) fn set(&self, at: Moment) {
        self.0.store(at.millis(), Ordering::Release);
    }

    pub(crate) fn get(&self) -> Moment {
        Moment::from_millis(self.0.load(Ordering::Acquire))
    }
}

impl State {
    /// Tells a leader the times that it has missed.
    pub(super) fn make_up(&mut self, skipped_tick: Moment) {
        if let Role::Leader(leader) = &mut self.role {
            leader.on_skipped_tick(skipped_tick);
            for (follower, round) in &self.skipped_rounds {
                leader.on_skipped_fetch(*follower, round.get());
            }
        }
    }
}

impl Partition {
    /// Each round that this follower's session skips from now on counts as a fetch of this partition.
    pub(crate) fn count_skipped_rounds(&self, follower: NodeId, round: &Arc<Skipped>) {
        let mut state = self.state.lock();
        state.skipped_rounds.retain(|(node, _)| *node != follower);
        state.skipped_rounds.push((follower, Arc::clone(round)));
    }

    pub(super) fn note_change(&self) {
        self.log.changes().note();
    }
}
