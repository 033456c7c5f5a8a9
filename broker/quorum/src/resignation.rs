//! A leader that was started again, or that stands aside, tells the voters, so that they need not wait for an election timeout.
//!
//! The message is only a hint to probe now. A voter forgets nothing because of it, and stands only if the former leader
//! supports that at its own address. So a late or forged message deposes nobody.
//!
//! The other voters still refuse their votes for an election timeout (openraft's leader lease), but the former leader does
//! not. With three voters that is a majority. With more, or if the former leader has the longest log or cannot be called,
//! the voters stand when the lease ends, in their order instead of after a random time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{RaftResignRequest, RaftResignResponse};
use highwater_replica::api_error::ApiError;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, info};

use super::Quorum;
use super::peers::Peers;
use super::types::{Metrics, Vote, node_id, raft_id};

/// The head start of a voter over the next one: enough for a probe, and to store and request a vote.
const HEAD_START: Duration = Duration::from_millis(150);

/// Pause between two probes that found no majority.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// The last resignation of this node's leader.
#[derive(Debug)]
pub(super) struct Resignation {
    last: Mutex<Option<Heard>>,
    heard: Notify,
    /// A resignation counts for this long. After that the ordinary election is due.
    lifetime: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Heard {
    /// The leadership that has ended.
    vote: Vote,
    at: Instant,
    /// This node's place in the order of candidates.
    rank: u32,
}

impl Resignation {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self {
            last: Mutex::default(),
            heard: Notify::new(),
            lifetime: election_timeout,
        }
    }

    fn note(&self, vote: Vote, rank: u32) {
        // Repetitions must not raise the rate of probes.
        if self.about(vote).is_none() {
            let at = Instant::now();
            *self.last.lock() = Some(Heard { vote, at, rank });
            self.heard.notify_one();
            info!(leader = vote.leader_id.node_id, "the leader has resigned");
        }
    }

    fn about(&self, vote: Vote) -> Option<Heard> {
        let last = *self.last.lock();
        last.filter(|heard| heard.vote == vote && heard.at.elapsed() < self.lifetime)
    }

    /// Another voter, whose log is long enough, stands in this term. A second candidate could depose it.
    pub(super) fn yield_to(&self, term: u64) {
        let mut last = self.last.lock();
        last.take_if(|heard| heard.vote.leader_id.term < term);
    }

    /// The leader of `vote`, if it has resigned and it is this node's turn to stand.
    pub(super) fn due(&self, vote: Vote) -> Option<u64> {
        let heard = self.about(vote)?;
        (heard.at.elapsed() >= HEAD_START * heard.rank).then_some(vote.leader_id.node_id)
    }

    /// How long after the end of the lease this node stands, if a leader has just resigned. This also holds for a node that
    /// stood early in vain. Even the first one waits a moment, because the leases of the others may end slightly later.
    pub(super) fn turn(&self) -> Option<Duration> {
        let last = *self.last.lock();
        let heard = last.filter(|heard| heard.at.elapsed() < self.lifetime)?;
        Some(self.lifetime / 20 + HEAD_START.min(self.lifetime / 8) * heard.rank)
    }

    /// Sleeps until the next check for an election: for `pause`, or less after a resignation.
    pub(super) async fn sleep(&self, vote: Vote, pause: Duration) {
        let pause = self.about(vote).map_or(pause, |_| pause.min(PROBE_PAUSE));
        tokio::select! {
            biased;
            () = tokio::time::sleep(pause) => {}
            () = self.heard.notified() => {}
        }
    }
}

impl Quorum {
    /// Tells the other voters if this node led when its last process ended. It must answer their probes by now.
    pub fn resign(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(term) = self.log.led_in() else {
                return;
            };
            // openraft publishes its first metrics only when its task has begun.
            let voters = self.raft.with_raft_state(|state| {
                let effective = state.membership_state.effective();
                effective.voter_ids().map(node_id).collect::<Vec<_>>()
            });
            let voters = voters.await.unwrap_or_default();
            let peers = Arc::clone(&self.peers);
            tell(peers, self.me, term, voters, self.election_timeout).await;
        })
    }

    /// Handles the resignation of a leader.
    pub fn on_resign(&self, request: &RaftResignRequest) -> Result<RaftResignResponse, ApiError> {
        self.check_target(request.target)?;
        let (me, leader) = (raft_id(self.me), raft_id(request.from));
        let (vote, voters) = self.metrics(|metrics| (metrics.vote, voters(metrics)));
        let was_following = leader != me && vote == Vote::new_committed(request.term, leader);
        if was_following {
            self.resignation.note(vote, rank(me, leader, &voters));
        }
        Ok(RaftResignResponse { was_following })
    }
}

/// Tells the other voters that the leadership of `from` in this term has ended.
pub(super) async fn tell(
    peers: Arc<Peers>,
    from: NodeId,
    term: u64,
    voters: Vec<NodeId>,
    timeout: Duration,
) {
    let mut told = Vec::new();
    for target in voters {
        if target != from {
            told.push(tell_one(
                &peers,
                RaftResignRequest { target, from, term },
                timeout,
            ));
        }
    }
    futures_util::future::join_all(told).await;
}

async fn tell_one(peers: &Peers, request: RaftResignRequest, timeout: Duration) {
    if let Err(error) = peers.call(request.target, &request, timeout).await {
        debug!(node = %request.target, %error, "cannot send the resignation to a voter");
    }
}

fn voters(metrics: &Metrics) -> BTreeSet<u64> {
    metrics.membership_config.membership().voter_ids().collect()
}

/// The highest id stands first. openraft orders the votes of one term by node, so a later candidate with a higher id would
/// get the former leader's vote, too, and depose the first.
fn rank(me: u64, leader: u64, voters: &BTreeSet<u64>) -> u32 {
    let before = voters.iter().filter(|id| **id > me && **id != leader);
    before.map(|_| 1).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_the_leader_resigns_the_voter_with_the_highest_id_starts_an_election_first() {
        let voters = BTreeSet::from([1, 2, 3]);
        assert_eq!([1, 2].map(|me| rank(me, 3, &voters)), [1, 0]);
        assert_eq!([1, 3].map(|me| rank(me, 2, &voters)), [1, 0]);
    }

    #[test]
    fn a_voter_ignores_a_leaders_resignation_once_an_election_for_a_later_term_has_begun() {
        let resignation = Resignation::new(Duration::from_secs(3600));
        let vote = Vote::new_committed(7, 3);
        resignation.note(vote, 0);
        assert_eq!(resignation.due(Vote::new_committed(8, 3)), None);
        resignation.yield_to(7);
        assert_eq!(resignation.due(vote), Some(3));
        resignation.yield_to(8);
        assert_eq!(resignation.due(vote), None);
    }

    #[tokio::test(start_paused = true)]
    async fn voters_start_elections_at_staggered_times_after_the_raft_leader_resigns() {
        let timeout = Duration::from_secs(1);
        for (rank, millis) in [(0, 50), (1, 175), (3, 425)] {
            let resignation = Resignation::new(timeout);
            resignation.note(Vote::new_committed(7, 3), rank);
            assert_eq!(resignation.turn(), Some(Duration::from_millis(millis)));
            tokio::time::advance(timeout).await;
            assert_eq!(resignation.turn(), None);
        }
    }
}
