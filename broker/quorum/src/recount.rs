//! Repeats the comparison of logs when a voter that may have lost entries grants its vote.
//!
//! A slow disk or a pause can put any time between a candidate's `pre_vote_tally` and its requests for votes. Meanwhile another leader
//! may have committed entries, and a voter may have lost them. That voter would then elect a log without them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{RaftProbeRequest, RaftProbeResponse};
use parking_lot::Mutex;

use super::peers::Peers;
use super::pre_vote_tally::PreVoteTally;
use super::proof::Proof;
use super::timers;
use super::types::{LogId, node_id, raft_id};

/// See the module.
#[derive(Debug)]
pub(super) struct Recount {
    pub(super) me: NodeId,
    pub(super) peers: Arc<Peers>,
    pub(super) proof: Arc<Proof>,
    pub(super) election_timeout: Duration,
    /// The sets of voters when this node last stood for election.
    pub(super) configs: Mutex<Vec<BTreeSet<u64>>>,
}

impl Recount {
    /// Whether the vote of `voter` may count for this node, whose log ends at `last`. This runs beside the request for the
    /// vote, so it delays only an election with a voter that still waits. All voters are probed at once, because the time
    /// limit of a vote allows for only one round trip.
    pub(super) async fn admits(&self, voter: u64, last: Option<LogId>) -> bool {
        let (me, configs) = (raft_id(self.me), self.configs.lock().clone());
        let mut pre_vote_tally =
            PreVoteTally::new(&configs, None, me, last, self.proof.wait_left());
        let mut others: BTreeSet<u64> = configs.iter().flatten().copied().chain([voter]).collect();
        others.remove(&me);
        let mut responses: FuturesUnordered<_> = others.iter().map(|id| self.probe(*id)).collect();
        while let Some((other, response)) = responses.next().await {
            pre_vote_tally.count(other, response.as_ref(), u64::MAX);
            if pre_vote_tally.is_complete() || pre_vote_tally.confirms_without_waiting(voter) {
                return true;
            }
        }
        false
    }

    /// The response of a voter, if it gives one in time.
    pub(super) async fn probe(&self, voter: u64) -> (u64, Option<RaftProbeResponse>) {
        let target = node_id(voter);
        let request = RaftProbeRequest {
            target,
            from: self.me,
        };
        let timeout = timers::round_trip_max(self.election_timeout);
        (voter, self.peers.call(target, &request, timeout).await.ok())
    }
}
