//! Decides when this node stands for election.
//!
//! openraft's own election timer is off. It would start an election as soon as the node receives
//! nothing from a leader, and the higher term of a node that was cut off would depose a healthy
//! leader. Here a voter first probes the others, and stands only if a majority receives nothing
//! from a leader either, and has no entry that this voter lacks.
//!
//! The probe is Kafka's pre-vote (KIP-996), and takes the place of openraft's. It needs no disk, and also tells how far a voter's
//! log is proven.
//!
//! The second condition is what lets an election end. openraft's voters do not adopt the term of a
//! candidate that they reject, so a candidate whose log is too short would stay one term ahead of
//! the only voter that can win, and defeat it again and again. Such a candidate can still stand,
//! because a voter with a hung disk answers probes but casts no vote. So a voter also stands in a
//! later term than the last candidate that it has rejected.
//!
//! A voter that has voted gives the candidate time to win before it stands itself, as in Raft.
//! Otherwise it would depose the new leader before that leader's first message arrives.
//!
//! While a voter of that majority has not caught up since its start, the candidate must also have
//! every entry of one more voter (`pre_vote_tally`), until the wait of the first is over (`proof`).
//!
//! After a `resignation` a voter probes without waiting for the election timeout. A voter that is not fit
//! stands later than the others (`election_backoff`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use highwater_cluster::liveness::health::Fitness;
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage};
use highwater_protocol::ids::{IncarnationId, NodeId};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::election_backoff::ElectionBackoff;
use super::error::QuorumError;
use super::log_store::LogStore;
use super::outgoing::Outgoing;
use super::pre_vote_tally::PreVoteTally;
use super::proof::Proof;
use super::recount::Recount;
use super::resignation::Resignation;
use super::state_machine::Applied;
use super::step_down::StepDown;
use super::types::{Metrics, Raft, Vote, node_id, raft_id};
use super::{stopped, timers};

/// This node's last contact with a leader.
#[derive(Debug, Default)]
pub(super) struct LeaderContact {
    last: Mutex<Option<(Instant, NodeId)>>,
}

impl LeaderContact {
    /// Records a message from this leader.
    pub(super) fn note(&self, leader: NodeId) {
        *self.last.lock() = Some((Instant::now(), leader));
    }

    /// Time since the last contact.
    fn age(&self) -> Duration {
        let last = *self.last.lock();
        last.map_or(Duration::MAX, |(at, _)| at.elapsed())
    }

    /// The leader, if there was contact within this time.
    pub(super) fn within(&self, time: Duration) -> Option<NodeId> {
        let last = *self.last.lock();
        last.filter(|(at, _)| at.elapsed() < time)
            .map(|(_, leader)| leader)
    }
}

/// The task that starts elections.
pub(super) struct Elections {
    pub(super) me: NodeId,
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) recount: Arc<Recount>,
    pub(super) leader_contact: Arc<LeaderContact>,
    pub(super) resignation: Arc<Resignation>,
    pub(super) step_down: Arc<StepDown>,
    pub(super) proof: Arc<Proof>,
    pub(super) outgoing: Arc<Outgoing>,
    pub(super) rejected: Arc<Mutex<Option<Vote>>>,
    pub(super) applied: watch::Receiver<Arc<Applied>>,
    pub(super) expects_voters: bool,
    pub(super) timeout: Duration,
    pub(super) stop: CancellationToken,
}

impl Elections {
    /// Starts an election now if no other node can lead, so that a single broker is ready at once.
    pub(super) async fn lead_if_alone(&self) -> Result<(), QuorumError> {
        let voters = self.raft.with_raft_state(|state| {
            let effective = state.membership_state.effective();
            effective.voter_ids().collect::<Vec<_>>()
        });
        if voters.await.map_err(stopped)? != [raft_id(self.me)] {
            return Ok(());
        }
        if self.may_lead_alone() {
            self.raft.trigger().elect(false).await.map_err(stopped)?;
        } else {
            tracing::warn!(
                "the metadata log names no other voter, but it may be outdated; waiting for a leader among the other nodes"
            );
        }
        Ok(())
    }

    fn may_lead_alone(&self) -> bool {
        let last = self.log.last_id();
        self.proof.may_lead_alone(last, self.expects_voters)
    }

    pub(super) async fn run(self) {
        let pause = timers::look_pause(self.timeout);
        let spread = timers::stand_spread(self.timeout);
        // A time in which no election can become due.
        let mut rest = Duration::ZERO;
        let mut stand_at = self.arm();
        let mut election_backoff = ElectionBackoff::new(self.timeout);
        let mut vote = self.raft.metrics().borrow_watched().vote;
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = self.resignation.sleep(vote, pause.max(std::mem::take(&mut rest))) => {}
            }
            self.proof.review_files().await;
            let metrics = self.raft.metrics().borrow_watched().clone();
            if metrics.running_state.is_err() {
                return;
            }
            if metrics.state == ServerState::Leader {
                self.proof.caught_up(self.log.last_id());
            }
            if std::mem::replace(&mut vote, metrics.vote) != metrics.vote {
                stand_at = self.arm();
            }
            let configs = metrics.membership_config.membership().get_joint_config();
            let is_voter = configs
                .iter()
                .any(|voters| voters.contains(&raft_id(self.me)));
            if metrics.state == ServerState::Leader || !is_voter {
                if is_voter || self.leader_contact.within(self.timeout).is_some() {
                    rest = timers::role_pause(self.timeout);
                } else {
                    self.outgoing
                        .review(raft_id(self.me), &self.raft, &self.log)
                        .await;
                }
                stand_at = self.arm();
                continue;
            }
            let is_alone = is_alone(&metrics, self.me);
            let is_led = || !is_alone && self.leader_contact.within(self.timeout).is_some();
            let was_led = is_led();
            if was_led {
                rest = self.timeout.saturating_sub(self.leader_contact.age());
                let turn = self.resignation.turn();
                stand_at = Instant::now() + rest + turn.unwrap_or_else(|| jitter(spread));
            }
            let is_early = was_led || Instant::now() < stand_at;
            let is_fit = self.step_down.fitness() == Fitness::Fit;
            let resigned = self.resignation.due(vote).filter(|_| is_early && is_fit);
            if is_early && resigned.is_none() {
                continue;
            }
            // Do not stand while openraft waits for the disk: it may be storing the leader's
            // entries.
            if self.raft.with_raft_state(|_| ()).await.is_err() {
                return;
            }
            let may_stand = match is_alone {
                true => self.may_lead_alone(),
                false if resigned.is_none() => self.may_stand(configs, None).await,
                // A former leader that does not answer must not hold up the ordinary election.
                false => {
                    rest = Duration::ZERO;
                    let early = self.may_stand(configs, resigned);
                    tokio::time::timeout_at(stand_at, early).await == Ok(true)
                }
            };
            let fitness = self.step_down.fitness();
            if !may_stand || (!is_alone && election_backoff.holds_back(fitness, Instant::now())) {
                if resigned.is_none() {
                    stand_at = Instant::now() + jitter(spread);
                }
                continue;
            }
            // During the probe this node may have voted, won an earlier election, or received a
            // message from a leader.
            let Ok(now) = self.raft.with_raft_state(|state| *state.vote_ref()).await else {
                return;
            };
            let is_overtaken = match resigned {
                Some(_) => self.resignation.due(vote).is_none(),
                None => is_led(),
            };
            if now != vote || is_overtaken {
                continue;
            }
            let term = self.adopt_rejected_term(vote).await + 1;
            if fitness == Fitness::Unfit {
                self.step_down.note_last_resort(term);
            }
            self.recount.configs.lock().clone_from(configs);
            tracing::info!(term, "standing for election");
            if self.raft.trigger().elect(false).await.is_err() {
                return;
            }
            stand_at = self.arm();
        }
    }

    /// Returns this node's term. openraft adopts a term only with a vote, of which the rejected candidate never learns.
    async fn adopt_rejected_term(&self, own: Vote) -> u64 {
        let term = own.leader_id.term;
        let rejected = self.rejected.lock().take();
        let Some(later) = rejected.filter(|vote| vote.leader_id.term > term) else {
            return term;
        };
        let response = self
            .raft
            .vote(VoteRequest::new(later, self.log.last_id()))
            .await;
        response.map_or(term, |response| response.vote.leader_id.term)
    }

    /// The time of the next election, randomized so that nodes do not stand at the same time.
    fn arm(&self) -> Instant {
        Instant::now() + timers::outcome_wait(self.timeout) + jitter(self.timeout)
    }

    /// Whether a majority would vote for this node: it has no contact with a leader, and no entry
    /// that this node lacks. A leader that is said to have `resigned` must be part of that majority.
    /// If the logs of that majority are unproven, one more voter must be compared while their wait lasts.
    async fn may_stand(&self, configs: &[BTreeSet<u64>], resigned: Option<u64>) -> bool {
        let (me, last) = (raft_id(self.me), self.log.last_id());
        let mut pre_vote_tally =
            PreVoteTally::new(configs, resigned, me, last, self.proof.wait_left());
        let voters: BTreeSet<u64> = configs.iter().flatten().copied().collect();
        let others = voters.iter().filter(|id| **id != me);
        // In a later term the former leader has voted for another candidate, whom this one would depose.
        let term_max = resigned.map_or(u64::MAX, |_| {
            self.raft.metrics().borrow_watched().current_term
        });
        let applied = Arc::clone(&self.applied.borrow());
        let mut behind = None;
        let (mut answered, mut silent) = (BTreeSet::new(), BTreeSet::new());
        let mut responses: FuturesUnordered<_> = others.map(|id| self.recount.probe(*id)).collect();
        // Do not wait for nodes that cannot change the result.
        while pre_vote_tally.is_open()
            && let Some((voter, response)) = responses.next().await
        {
            pre_vote_tally.count(voter, response.as_ref(), term_max);
            let Some(response) = response else {
                silent.insert(voter);
                continue;
            };
            answered.insert(voter);
            let last_index = response.last.as_ref().map(|last| last.index);
            if has_lost_entries(&applied, self.me, voter, last_index) {
                behind = Some(voter);
            }
        }
        if !pre_vote_tally.is_complete() {
            if let Some(voter) = behind {
                self.proof.saw_loss(voter).await;
            }
            if let Some(voter) =
                missing_confirmation(&applied.image, configs, me, &answered, &silent)
            {
                self.proof.misses_confirmation(voter).await;
            }
            pre_vote_tally.wait_at_least(me, self.proof.wait_left());
        }
        let wait_left = pre_vote_tally.wait_left();
        if wait_left.is_some()
            && !pre_vote_tally.is_complete()
            && let Some(longer) = pre_vote_tally.longer()
        {
            self.proof.saw_longer(longer);
        }
        if !pre_vote_tally.is_supported() || self.proof.required() > last {
            return false;
        }
        if pre_vote_tally.is_complete() {
            return true;
        }
        if wait_left.is_none_or(|left| left.is_zero()) {
            tracing::warn!("the wait for one more voter is over; standing without it");
            return true;
        }
        if let Some(awaited) = pre_vote_tally.awaited() {
            self.proof.note_awaited(awaited);
        }
        false
    }
}

/// Whether a voter whose log ends at `last_index` lacks entries that it must have had. A broker that stops in order waits until
/// all active brokers have applied its departure. So if this node's metadata ends with that, none of those brokers can have less.
pub(super) fn has_lost_entries(
    applied: &Applied,
    me: NodeId,
    voter: u64,
    last_index: Option<u64>,
) -> bool {
    let broker = |node: NodeId| applied.image.broker(node);
    broker(me).is_some_and(|own| own.shutting_down)
        && broker(node_id(voter)).is_some_and(BrokerImage::is_active)
        && last_index.is_some_and(|last| last < applied.index)
}

/// A `silent` voter that was active, if those that have `answered` would make a majority with this node and none of them was
/// active. The last commits were then probably made without them, so their logs cannot show that this node has lost any.
pub(super) fn missing_confirmation(
    image: &ClusterImage,
    configs: &[BTreeSet<u64>],
    me: u64,
    answered: &BTreeSet<u64>,
    silent: &BTreeSet<u64>,
) -> Option<u64> {
    let is_active = |voter: u64| image.broker(node_id(voter)).map(BrokerImage::is_active);
    let present: BTreeSet<u64> = answered.iter().copied().chain([me]).collect();
    let relies_on_own_log = configs.iter().all(|voters| is_majority(&present, voters))
        && answered
            .iter()
            .all(|voter| is_active(*voter) == Some(false));
    if !relies_on_own_log {
        return None;
    }
    silent
        .iter()
        .copied()
        .find(|voter| is_active(*voter) == Some(true))
}

/// Whether this node is the only voter, so that there is no other node to probe.
pub(super) fn is_alone(metrics: &Metrics, me: NodeId) -> bool {
    let mut voters = metrics.membership_config.membership().voter_ids();
    voters.next() == Some(raft_id(me)) && voters.next().is_none()
}

pub(super) fn is_majority(nodes: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
    nodes.intersection(voters).count() * 2 > voters.len()
}

/// A random time below `limit`.
fn jitter(limit: Duration) -> Duration {
    limit * u32::from(random()) / (u32::from(u16::MAX) + 1)
}

fn random() -> u16 {
    #[cfg(test)]
    if let Some(machine) = crate::simulation::machine::Machine::current() {
        return machine.random();
    }
    let [a, b, ..] = IncarnationId::random().into_bytes();
    u16::from_be_bytes([a, b])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_more_than_half_of_the_voters() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        assert!(is_majority(&set(&[1]), &set(&[1])));
        assert!(!is_majority(&set(&[1]), &set(&[1, 2])));
        assert!(is_majority(&set(&[1, 3]), &set(&[1, 2, 3])));
        assert!(!is_majority(&set(&[1, 4, 5]), &set(&[1, 2, 3])));
        assert!(!is_majority(&set(&[1, 2]), &set(&[1, 2, 3, 4])));
    }

    #[test]
    fn the_random_election_delay_stays_below_the_given_maximum() {
        for _ in 0..1000 {
            assert!(jitter(Duration::from_millis(10)) < Duration::from_millis(10));
        }
    }
}
