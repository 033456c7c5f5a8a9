//! The proof that this node still leads (ReadIndex): a quorum has accepted a message that was sent after the question
//! was asked.
//!
//! An urgent question gets a round of messages of its own, which follows the round in flight. Any other question waits for
//! Raft's next heartbeats, so that the rounds of an idle cluster do not grow with its brokers.

use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::time::{Instant, timeout};

use super::Quorum;
use super::error::ProposeError;
use super::timers;
use super::types::{node_id, raft_id};
use crate::mutant::{Mutant, mutate};

impl Quorum {
    /// Confirms that this node led at some time after the call began, and that every entry committed by then is applied.
    /// The confirmation shares Raft's next heartbeats if they are due within `time_limit`.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], or [`ProposeError::Unknown`] if no quorum responds in time.
    pub fn confirm_leadership(
        &self,
        time_limit: Duration,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let next_round = timers::next_round(self.election_timeout);
            if next_round <= time_limit
                && timeout(next_round, self.confirm_by_next_round()).await == Ok(Some(()))
            {
                return Ok(());
            }
            timeout(self.election_timeout, self.confirm_by_own_round())
                .await
                .unwrap_or_else(|_| {
                    Err(ProposeError::Unknown("no quorum has responded".to_owned()))
                })
        })
    }

    /// `None` if this node does not lead, or no longer.
    pub(super) async fn confirm_by_next_round(&self) -> Option<()> {
        // Before the voters are read: a leader that was elected by now was elected by voters that are known here.
        let requested_at = mutate!(
            Instant::now(),
            EarlierRoundConfirms => Instant::now() - self.election_timeout * 4
        );
        // This node has applied an entry of the term, so its commit index covers all earlier terms.
        let term = (*self.leadership.borrow())?;
        let state = self.raft.with_raft_state(|state| {
            let voters = state.membership_state.effective().membership();
            let voters = voters.get_joint_config().clone();
            (*state.vote_ref(), state.local_committed().copied(), voters)
        });
        let (vote, committed, voter_sets) = state.await.ok()?;
        let me = raft_id(self.me);
        if (vote.leader_id.term, vote.leader_id.node_id) != (term, me) {
            return None;
        }
        let confirms = |voter: &&u64| {
            **voter == me
                || self
                    .followers
                    .has_followed(node_id(**voter), term, requested_at)
        };
        let is_confirmed = || {
            let mut sets = voter_sets.iter();
            sets.all(|voters| voters.iter().filter(confirms).count() > voters.len() / 2)
        };
        let mut leadership = self.watch_leadership();
        tokio::select! {
            biased;
            () = self.followers.until(is_confirmed) => {}
            _ = leadership.wait_for(|leads| *leads != Some(term)) => return None,
        }
        let committed = committed?.index;
        let mut applied = self.watch_applied();
        let caught_up = applied.wait_for(|applied| applied.index >= committed);
        caught_up.await.ok().map(drop)
    }

    async fn confirm_by_own_round(&self) -> Result<(), ProposeError> {
        loop {
            if self.is_silent() {
                return Err(self.not_leader());
            }
            match self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
                Ok(_) => return Ok(()),
                // One round may fail, for example while a connection is opened again.
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    tokio::time::sleep(timers::confirmation_pause(self.election_timeout)).await;
                }
                Err(_) => return Err(self.not_leader()),
            }
        }
    }
}
