//! A leader that is unfit or cut off falls silent, so that the others elect. `check_quorum` decides when.
//!
//! A voter supports no election while it hears from a leader, and a leader that is cut off cannot hand its role over. A silent
//! leader decides nothing, and sends no entries, heartbeats or snapshots. To the others that is a loss of messages, which is
//! safe at any time.
//!
//! It still probes the voters, which disturbs no election. A leader that nobody can call learns of its successor only
//! from their responses. It may then send to a voter that follows the successor, because that voter's error response is what makes
//! openraft step down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use highwater_cluster::liveness::health::Fitness;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{RaftProbeRequest, RaftProbeResponse};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::check_quorum::{CheckQuorum, Conduct};
use super::leadership::{in_contact, leading_vote};
use super::peers::Peers;
use super::types::{Metrics, Raft, Vote, node_id, raft_id};
use super::{Quorum, resignation, timers};

/// The fitness of this node, and whether it is silent.
#[derive(Debug, Default)]
pub(super) struct StepDown {
    fitness: watch::Sender<Fitness>,
    kept: watch::Sender<Option<Kept>>,
    /// The last term in which this node stood although it was unfit.
    last_resort: AtomicU64,
}

/// A silence that is being kept.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Kept {
    /// The leadership that it applies to. A later one is not held up by it.
    vote: Vote,
    /// The voters that follow a successor.
    moved_on: BTreeSet<u64>,
}

impl StepDown {
    pub(super) fn fitness(&self) -> Fitness {
        *self.fitness.borrow()
    }

    /// Records that this node stands in this term although it is unfit.
    pub(super) fn note_last_resort(&self, term: u64) {
        self.last_resort.store(term, Ordering::Release);
    }

    /// Whether this node is silent as the leader of `vote`.
    pub(super) fn is_kept(&self, vote: &Vote) -> bool {
        let kept = self.kept.borrow();
        kept.as_ref().is_some_and(|kept| kept.vote == *vote)
    }

    /// Whether the leader of `vote` must send nothing to this node.
    pub(super) fn forbids(&self, vote: &Vote, target: NodeId) -> bool {
        let kept = self.kept.borrow();
        kept.as_ref()
            .is_some_and(|kept| kept.vote == *vote && !kept.moved_on.contains(&raft_id(target)))
    }

    /// Changes when a silence begins or ends.
    pub(super) fn watch(&self) -> watch::Receiver<Option<Kept>> {
        self.kept.subscribe()
    }
}

impl Quorum {
    /// Sets whether this broker is a good choice as the controller. An unfit leader stands aside, and a voter that is not
    /// fit stands later than the others. Never blocks.
    pub fn set_fitness(&self, fitness: Fitness) {
        publish(&self.step_down.fitness, fitness);
    }

    /// Whether this node leads and has fallen silent.
    pub(super) fn is_silent(&self) -> bool {
        self.step_down
            .is_kept(&self.metrics(|metrics| metrics.vote))
    }
}

/// Wakes the receivers only if the value is new.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let is_new = *current != value;
        *current = value;
        is_new
    });
}

/// The task that begins and ends silences. It never waits for openraft, whose task may be blocked by the disk.
pub(super) struct Silencer {
    pub(super) me: NodeId,
    pub(super) raft: Raft,
    pub(super) peers: Arc<Peers>,
    pub(super) step_down: Arc<StepDown>,
    pub(super) timeout: Duration,
    pub(super) stop: CancellationToken,
}

impl Silencer {
    pub(super) async fn run(self) {
        self.stop.run_until_cancelled(self.attend()).await;
    }

    async fn attend(&self) {
        let mut fitness_updates = self.step_down.fitness.subscribe();
        loop {
            if let Some(metrics) = self.leading() {
                self.accompany(metrics.vote, &mut fitness_updates).await;
                publish(&self.step_down.kept, None);
            }
            let pause = timers::role_pause(self.timeout);
            // Either outcome is a reason to look again.
            let _ = tokio::time::timeout(pause, fitness_updates.changed()).await;
        }
    }

    /// The metrics, if this node leads. A retiring leader sends no heartbeats anyway.
    fn leading(&self) -> Option<Metrics> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        leading_vote(&now, self.me).map(|_| Metrics::clone(&now))
    }

    /// Returns when this node no longer leads by `vote`.
    async fn accompany(&self, vote: Vote, fitness_updates: &mut watch::Receiver<Fitness>) {
        let (me, term) = (raft_id(self.me), vote.leader_id.term);
        let last_resort = self.step_down.last_resort.load(Ordering::Acquire) == term;
        let mut check_quorum = CheckQuorum::new(me, self.timeout, last_resort, Instant::now());
        let mut before = Conduct::Leads;
        let mut probes = FuturesUnordered::new();
        let mut probing: BTreeSet<u64> = BTreeSet::new();
        let mut moved_on: BTreeSet<u64> = BTreeSet::new();
        let mut next_round = Instant::now();
        while let Some(metrics) = self.leading().filter(|metrics| metrics.vote == vote) {
            let (now, fitness) = (Instant::now(), self.step_down.fitness());
            let configs = metrics.membership_config.membership().get_joint_config();
            let conduct =
                check_quorum.review(configs, fitness, in_contact(&metrics, self.timeout), now);
            let kept = is_silent(conduct).then(|| Kept {
                vote,
                moved_on: moved_on.clone(),
            });
            publish(&self.step_down.kept, kept);
            let mut others: BTreeSet<u64> = configs.iter().flatten().copied().collect();
            others.remove(&me);
            if conduct != before {
                self.announce(before, conduct, term, &others);
                before = conduct;
            }
            if now >= next_round {
                next_round = now + timers::review_pause(self.timeout);
                for voter in others {
                    if conduct != Conduct::Leads && probing.insert(voter) {
                        probes.push(self.probe(voter));
                    }
                }
            }
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(next_round) => {}
                // The sender exists as long as this task.
                _ = fitness_updates.changed() => {}
                Some((voter, response)) = probes.next() => {
                    probing.remove(&voter);
                    moved_on.remove(&voter);
                    if let Some(response) = response {
                        check_quorum.note_response(voter, Instant::now());
                        if names_successor(&response, term, me) {
                            moved_on.insert(voter);
                        }
                    }
                }
            }
        }
    }

    /// Logs a change of conduct. A leader that stands aside also resigns, which shortens the election.
    fn announce(&self, before: Conduct, conduct: Conduct, term: u64, others: &BTreeSet<u64>) {
        match conduct {
            Conduct::StandsAside => {
                warn!(
                    term,
                    "another voter works better with a majority of the metadata quorum; this node gives up its leadership"
                );
                let voters = others.iter().copied().map(node_id).collect();
                let peers = Arc::clone(&self.peers);
                let told = resignation::tell(peers, self.me, term, voters, self.timeout);
                tokio::spawn(self.stop.clone().run_until_cancelled_owned(told));
            }
            Conduct::CutOff => warn!(
                term,
                "no majority of the metadata quorum answers; this node sends no heartbeats, so that the others can elect a leader"
            ),
            Conduct::Leads | Conduct::Asks if is_silent(before) => {
                info!(
                    term,
                    "this node knows of no successor, and resumes its heartbeats"
                );
            }
            Conduct::Leads | Conduct::Asks => {}
        }
    }

    /// The time limit is that of a heartbeat, so that a link which is too slow for elections does not end the leadership.
    async fn probe(&self, voter: u64) -> (u64, Option<RaftProbeResponse>) {
        let target = node_id(voter);
        let request = RaftProbeRequest {
            target,
            from: self.me,
        };
        let limit = timers::message_limit(self.timeout);
        let response = self.peers.call(target, &request, limit).await;
        (voter, response.ok())
    }
}

fn is_silent(conduct: Conduct) -> bool {
    matches!(conduct, Conduct::CutOff | Conduct::StandsAside)
}

/// Whether a voter follows a later leader than `me` in `term`. openraft orders the leaders of one term by node.
fn names_successor(response: &RaftProbeResponse, term: u64, me: u64) -> bool {
    let leader = response.leader.map(raft_id);
    leader.is_some_and(|leader| leader != me && (response.term, leader) > (term, me))
}
