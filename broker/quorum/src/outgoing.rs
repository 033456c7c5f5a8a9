//! Lets a voter vote whose own removal is in its log, but is not committed.
//!
//! The others may still have the joint configuration, and need its vote. Its log is longer than theirs, so it would refuse.
//! It does not stand for election itself, so there would be no leader.
//!
//! It therefore demands only that a candidate has the joint configuration. Such a candidate also needs a majority of the new
//! voters, and every later entry was committed with a majority of them.
//!
//! If only one voter remains, those later entries depend on its disk alone. If two leaders in a row fail during one change of
//! voters, the latest entry may be on a learner only, and the election then waits until a missing voter returns.

use parking_lot::Mutex;

use super::log_store::LogStore;
use super::types::{LogId, MembershipState, Raft};

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    concession: Mutex<Option<Concession>>,
}

#[derive(Debug, Clone, Copy)]
struct Concession {
    /// It holds only while this node's log ends here, because a further entry may make it a voter again.
    own: LogId,
    /// What a candidate's log must reach.
    demanded: LogId,
}

impl Outgoing {
    /// Finds out whether the node `me`, which its own log names as no voter, is such a voter.
    pub(super) async fn review(&self, me: u64, raft: &Raft, log: &LogStore) {
        let log = log.clone();
        let found = raft.with_raft_state(move |state| {
            let (joint, removal) = pending_removal(me, &state.membership_state)?;
            let own = log.last_id().filter(|own| *own >= removal)?;
            let proof = proof_of(joint, removal);
            let demanded = state
                .local_committed()
                .map_or(proof, |committed| proof.max(*committed));
            Some(Concession { own, demanded })
        });
        let found = found.await.ok().flatten();
        *self.concession.lock() = found;
    }

    /// What a candidate's log must reach for the vote of this node, whose log ends at `own`.
    pub(super) fn demanded(&self, own: Option<LogId>) -> Option<LogId> {
        match *self.concession.lock() {
            Some(concession) if Some(concession.own) == own => Some(concession.demanded),
            _ => own,
        }
    }
}

/// The entries of the committed configuration in which `me` votes, and of the next one, in which it does not.
fn pending_removal(me: u64, state: &MembershipState) -> Option<(LogId, LogId)> {
    let (joint, next) = (state.committed(), state.effective());
    let is_removed = joint.voter_ids().any(|id| id == me) && next.voter_ids().all(|id| id != me);
    joint.log_id().zip(*next.log_id()).filter(|_| is_removed)
}

/// Every log that ends here or later contains the entry `joint`. That entry's own id would not prove it, because it may have been
/// committed only in a later term. The leader that wrote the `removal` knew that it was committed.
fn proof_of(joint: LogId, removal: LogId) -> LogId {
    LogId::new(removal.leader_id, joint.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    fn id(term: u64, index: u64) -> LogId {
        log_id(term, 1, index)
    }

    #[test]
    fn an_outgoing_voter_refuses_a_log_that_may_lack_the_joint_configuration() {
        let demanded = proof_of(id(2, 25), id(4, 28));
        let ends = [id(2, 24), id(3, 30), id(4, 26), id(5, 27)];
        assert_eq!(ends.map(|end| end >= demanded), [false, false, true, true]);
    }

    #[test]
    fn an_outgoing_voter_demands_its_whole_log_again_when_that_has_changed() {
        let (own, demanded) = (id(2, 27), id(2, 25));
        let concession = Mutex::new(Some(Concession { own, demanded }));
        let outgoing = Outgoing { concession };
        assert_eq!(outgoing.demanded(Some(own)), Some(demanded));
        assert_eq!(outgoing.demanded(Some(id(3, 28))), Some(id(3, 28)));
    }
}
