//! Reports that the leader's log contradicts an entry that this node has applied.
//!
//! That follows an election by voters that lacked a committed entry. This node cannot undo what it has applied, so it rejects
//! the leader's entries until an operator acts, and the leader repeats them several times a second.

use std::time::Duration;

use highwater_protocol::ids::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A contradiction that is not repeated for this long is over. An accepted message does not show that, because a heartbeat
/// may name only entries that both logs have.
const LASTS: Duration = Duration::from_secs(30);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Divergence {
    /// The leader and the index of the last contradiction, and its time.
    last: Mutex<Option<(NodeId, u64, Instant)>>,
}

impl Divergence {
    /// Records that entry `index` of `leader` contradicts this node. Returns whether that begins a divergence.
    pub(super) fn note(&self, leader: NodeId, index: u64) -> bool {
        let before = self.last.lock().replace((leader, index, Instant::now()));
        before.is_none_or(|(_, _, at)| at.elapsed() >= LASTS)
    }

    /// The cause and the remedy, while the divergence lasts.
    pub(super) fn report(&self) -> Option<String> {
        let (leader, index, at) = (*self.last.lock())?;
        (at.elapsed() < LASTS).then(|| {
            format!(
                "entry {index} of the metadata log of the controller, node {leader}, contradicts what this broker has \
                 committed, so this broker cannot follow it. If a copy of the cluster runs, stop the copy. Otherwise \
                 the other voters have probably elected a controller without \
                 the latest metadata. Stop this broker and copy its data directory, which may have the only copy of that \
                 metadata and of its topics. Then run `highwater quorum rejoin --data-dir DIR --seed HOST:PORT`, which \
                 gives up that metadata, and start the broker"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_raft_log_conflict_with_the_leader_is_reported_until_it_stops_recurring() {
        let (divergence, leader) = (Divergence::default(), NodeId::new(2));
        assert_eq!(divergence.report(), None);
        assert!(divergence.note(leader, 18));
        for _ in 0..4 {
            tokio::time::advance(LASTS / 2).await;
            assert!(divergence.report().is_some());
            assert!(!divergence.note(leader, 18));
        }
        tokio::time::advance(LASTS).await;
        assert_eq!(divergence.report(), None);
        assert!(divergence.note(leader, 18));
    }
}
