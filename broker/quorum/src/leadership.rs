//! Watches openraft's state: whether this node may decide as the controller, whether it has failed,
//! and when a snapshot is due.
//!
//! A leader decides once it has applied an entry of its own term. Whatever Raft's state says, it stops when no majority has
//! responded for two election timeouts, and while one of its proposals has an unknown outcome. It also stops while the disk blocks
//! openraft's task, because what it knows of the responses is then out of date.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_protocol::ids::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::elections::is_alone;
use super::log_store::LogStore;
use super::state_machine::FirstError;
use super::step_down::StepDown;
use super::timers;
use super::types::{Metrics, Raft, Vote, node_id, raft_id};

/// A snapshot is made when the log has grown by this many bytes since the last one.
const SNAPSHOT_BYTES: u64 = 16 << 20;

/// The task that watches openraft's state.
pub(super) struct Watcher {
    pub(super) me: NodeId,
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) election_timeout: Duration,
    pub(super) in_doubt: watch::Receiver<BTreeMap<u64, usize>>,
    pub(super) leadership: watch::Sender<Option<u64>>,
    pub(super) failure: watch::Sender<Option<Arc<str>>>,
    pub(super) machine_error: FirstError,
    /// Set while openraft's task is blocked.
    pub(super) is_blocked: Arc<AtomicBool>,
    pub(super) step_down: Arc<StepDown>,
    pub(super) stop: CancellationToken,
}

impl Watcher {
    pub(super) async fn run(mut self) {
        let mut metrics = self.raft.metrics();
        let mut silences = self.step_down.watch();
        let mut snapshot = SnapshotBySize::default();
        // `heartbeats` makes openraft update its metrics several times in this interval, unless it waits for the disk.
        // Then their information about responses is outdated, and the other nodes elect another
        // leader.
        let blocked_max = timers::contact_max(self.election_timeout);
        let mut renewed = Instant::now();
        loop {
            let now = metrics.borrow_and_update().clone();
            let is_blocked = renewed.elapsed() >= blocked_max;
            if !self.is_blocked.swap(is_blocked, Ordering::AcqRel) && is_blocked {
                warn!(
                    "the metadata quorum is blocked on this node, for example by a slow disk; the node gives up its leadership"
                );
            }
            if let Err(error) = &now.running_state {
                return self.end(&error.to_string());
            }
            let is_retiring = is_retiring(&now, self.me);
            let in_doubt = self.in_doubt.borrow_and_update().clone();
            let is_silent = is_retiring || self.step_down.is_kept(&now.vote);
            let may_lead = |term: &u64| !is_blocked && !is_silent && !in_doubt.contains_key(term);
            self.lead(self.term_to_lead(&now).filter(may_lead));
            if snapshot.is_due(&now, self.log.size_bytes()) {
                // Fails only if openraft has stopped, which the next iteration detects.
                let _ = self.raft.trigger().snapshot().await;
            }
            tokio::select! {
                biased;
                changed = metrics.changed() => {
                    if changed.is_err() {
                        return self.end("its task has ended");
                    }
                    renewed = Instant::now();
                }
                // The senders exist as long as the quorum.
                _ = self.in_doubt.changed() => {}
                _ = silences.changed() => {}
                () = tokio::time::sleep_until(renewed + blocked_max), if !is_blocked => {}
                () = self.stop.cancelled() => return self.end("shutdown"),
            }
        }
    }

    /// openraft has stopped, either on request or because of an error. After an error the broker
    /// must not continue.
    fn end(&self, reason: &str) {
        self.lead(None);
        if !self.stop.is_cancelled() {
            let reason = self.machine_error.get().unwrap_or(reason);
            tracing::error!(reason, "the metadata quorum stopped on this node");
            self.failure.send_replace(Some(reason.into()));
        }
    }

    /// The term, if this node leads, has applied an entry of the term (and so everything before
    /// it), and had a recent response from a quorum. A leader that is cut off stops deciding.
    fn term_to_lead(&self, now: &Metrics) -> Option<u64> {
        let applied = now.last_applied?.leader_id;
        let in_contact = in_contact(now, timers::contact_max(self.election_timeout));
        let leads = now.state == ServerState::Leader
            && applied.term == now.current_term
            && applied.node_id == raft_id(self.me);
        (leads && in_contact).then_some(now.current_term)
    }

    fn lead(&self, term: Option<u64>) {
        self.leadership.send_if_modified(|current| {
            let changed = *current != term;
            *current = term;
            changed
        });
    }
}

/// Whether this node leads without being a voter any more. openraft would let it lead forever.
pub(super) fn is_retiring(now: &Metrics, me: NodeId) -> bool {
    let configs = now.membership_config.membership().get_joint_config();
    now.state == ServerState::Leader
        && now.last_applied >= *now.membership_config.log_id()
        && !configs.iter().any(|voters| voters.contains(&raft_id(me)))
}

/// The vote by which this node leads. A retiring leader falls silent, so that the voters elect one among themselves.
pub(super) fn leading_vote(now: &Metrics, me: NodeId) -> Option<Vote> {
    // The metrics have the stored vote, which may still be that of the candidate.
    let leads = now.state == ServerState::Leader && now.vote.committed && !is_retiring(now, me);
    leads.then_some(now.vote)
}

/// Whether a quorum responded to this leader within the given time. A sole voter is its own quorum.
pub(super) fn in_contact(now: &Metrics, time: Duration) -> bool {
    let is_quorum = now.state == ServerState::Leader && is_alone(now, node_id(now.id));
    is_quorum || now.last_quorum_acked.is_some_and(|at| at.elapsed() < time)
}

/// Requests a snapshot when the log has grown by many bytes, even with few entries.
#[derive(Debug, Default)]
struct SnapshotBySize {
    snapshot_index: Option<u64>,
    bytes: u64,
}

impl SnapshotBySize {
    fn is_due(&mut self, now: &Metrics, log_bytes: u64) -> bool {
        let newest = now.snapshot.map(|id| id.index);
        if newest != self.snapshot_index || log_bytes < self.bytes {
            self.snapshot_index = newest;
            self.bytes = log_bytes;
        }
        let due = log_bytes - self.bytes >= SNAPSHOT_BYTES;
        if due {
            // Request the next one only after the same growth.
            self.bytes = log_bytes;
        }
        due
    }
}
