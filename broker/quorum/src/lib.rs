//! The metadata quorum: Raft over the brokers' connections, with a log in our own storage engine.
//!
//! - `types`, `wire`: type definitions for openraft, and conversions to our messages
//! - `log_store`, `log_writer`, `state_files`: the log and the vote
//! - `state_machine`, `snapshot_store`, `snapshot_file`: the image that results from the committed
//!   entries
//! - `snapshot_transfer`: the parts in which a snapshot travels
//! - `preflight`: refuses unreadable files before a start has changed anything
//! - `io_retry`: waits for disk space instead of stopping
//! - `peers`: what the quorum needs of the broker's connections
//! - `network`: messages to other nodes; `incoming`: validation of their messages
//! - `divergence`: reports a leader whose log contradicts a committed entry; `impostors`: keeps such a leader out
//! - `timers`: how long each rule waits
//! - `heartbeats`: when the leader sends them; `links`: time limits and sizes of its messages
//! - `followers`: the entries that the other nodes have stored, according to their responses
//! - `elections`: when this node stands for election; `absence`: when there can be no leader
//! - `pre_vote_tally`: counts the responses to its probes; `proof`: what a node that has just started asks of an election
//! - `recount`: repeats that count when a voter that has just started grants its vote
//! - `outgoing`: the vote of a node whose own removal is not committed
//! - `trust`: whether a start may have lost entries; `floor`: a node that has lost all; `purge_mark`: a file that is rebuilt
//! - `resignation`: a leader that was started again or stands aside lets the others elect at once
//! - `step_down`, `check_quorum`: a leader that is unfit or cut off falls silent; `election_backoff`: a voter that is not fit
//!   stands late
//! - `recovery`: a new quorum after the old one was lost permanently
//! - `proposals`: changes; `leadership`: whether this node may decide; `confirmation`: the proof
//!   that it still leads; `members`: voters and learners
//!
//! Every broker runs a node, as a voter or as a learner, so there is no second protocol by which metadata travels. A single broker
//! is a quorum of one. In this crate, *leader*, *follower* and *candidate* have their meanings in Raft.
//!
//! A broker's id is also its Raft id, and belongs to one data directory at a time. The node has cast votes and acknowledged
//! entries. So a directory that is empty or has lost its log takes no part under that id before the other voters have made up for
//! them (`floor`). Every message names the node that it is meant for, and another node at the same address rejects it.
//!
//! No type of openraft leaves this crate, and public functions return boxed futures: an `async fn` would be compiled, with
//! all the generic code of openraft that it uses, in the crate that awaits it.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod absence;
mod check_quorum;
mod confirmation;
mod divergence;
mod election_backoff;
mod elections;
mod error;
mod floor;
mod followers;
mod heartbeats;
mod impostors;
mod incoming;
mod io_retry;
mod leadership;
mod links;
mod log_store;
mod log_writer;
mod members;
pub mod mutant;
mod network;
mod outgoing;
mod peers;
mod pre_vote_tally;
mod preflight;
mod proof;
mod proposals;
mod purge_mark;
mod recount;
mod recovery;
mod resignation;
#[cfg(test)]
mod simulation;
mod snapshot_file;
mod snapshot_store;
mod snapshot_transfer;
mod state_files;
mod state_machine;
mod step_down;
#[cfg(test)]
mod tests;
mod timers;
mod trust;
mod types;
mod wire;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ClusterId, NodeId, QuorumGeneration};
use highwater_protocol::messages::{
    RaftAppendOutcome, RaftAppendRequest, RaftAppendResponse, RaftBallot, RaftProbeRequest,
    RaftProbeResponse, RaftSnapshotRequest, RaftSnapshotResponse, RaftVoteRequest,
    RaftVoteResponse,
};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_replica::api_error::ApiError;
use highwater_storage::Engine;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::{SnapshotPolicy, StepDownPolicy};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use divergence::Divergence;
use elections::{Elections, LeaderContact};
pub use error::{ProposeError, QuorumError, reports_damage};
pub use floor::{floor_path, write_floor};
use followers::Followers;
use futures_util::future::BoxFuture;
use impostors::{Impostors, Sender};
use incoming::{InvalidMessage, Known};
use leadership::{Watcher, in_contact, is_retiring};
use links::Links;
use log_store::LogStore;
pub use log_store::{LogStoreError, RAFT_TOPIC, is_raft, raft_log_options, raft_partition};
use network::Network;
use outgoing::Outgoing;
pub use peers::Connections;
use peers::Peers;
pub use preflight::check_files;
use proof::Proof;
use proposals::InDoubt;
use recount::Recount;
pub use recovery::{Stored, raft_dir, write_first_snapshot};
use resignation::Resignation;
pub use snapshot_file::SnapshotError;
use snapshot_transfer::{PartError, SnapshotSink};
pub use state_machine::Applied;
use state_machine::StateMachine;
use step_down::{Silencer, StepDown};
pub use trust::{Trust, open_log};
use types::{Member, Metrics, Raft, TypeConfig, node_id, raft_id};

/// A snapshot is made after this many entries.
pub const SNAPSHOT_ENTRIES: u64 = 5_000;

/// Entries that stay in the log after a snapshot, for followers that are slightly behind.
const KEPT_ENTRIES: u64 = 1_000;

/// Maximum size of a snapshot. Parts beyond it are rejected.
const SNAPSHOT_BYTES_MAX: u64 = 16 << 30;

/// Maximum number of requests with entries that are processed at the same time.
const APPENDS_MAX: usize = 8;

/// The configuration of a node.
#[derive(Debug)]
pub struct QuorumOptions {
    /// This node.
    pub node: NodeId,
    /// The cluster, for logs.
    pub cluster: ClusterId,
    /// The storage engine, which has opened the log.
    pub engine: Arc<Engine>,
    /// The generation of the quorum. Each has its own log.
    pub generation: QuorumGeneration,
    /// Directory of the vote and the snapshots; created if it is missing.
    pub dir: PathBuf,
    /// Connections to the other nodes.
    pub connections: Arc<dyn Connections>,
    /// `cluster.election.timeout`
    pub election_timeout: Duration,
    /// How far the log can be trusted, according to [`open_log`].
    pub trust: Trust,
    /// How long a node whose log was cut waits for one more voter: `heal.after`. `None`: for ever.
    pub cut_wait: Option<Duration>,
    /// Whether the configuration is that of a cluster with several voters.
    pub expects_voters: bool,
    /// Number of entries after which a snapshot is made: [`SNAPSHOT_ENTRIES`].
    pub snapshot_entries: u64,
    /// The versions of the metadata that this build supports.
    pub metadata_versions: MetadataVersions,
}

/// This broker's node of the metadata quorum.
pub struct Quorum {
    me: NodeId,
    raft: Raft,
    log: LogStore,
    applied: watch::Receiver<Arc<Applied>>,
    leadership: watch::Receiver<Option<u64>>,
    /// openraft's task is blocked, for example by the disk, so its metrics are outdated.
    is_blocked: Arc<AtomicBool>,
    failure: watch::Receiver<Option<Arc<str>>>,
    leader_contact: Arc<LeaderContact>,
    resignation: Arc<Resignation>,
    step_down: Arc<StepDown>,
    proof: Arc<Proof>,
    outgoing: Arc<Outgoing>,
    /// The last candidate whose log was too short while there was no leader.
    rejected: Arc<parking_lot::Mutex<Option<types::Vote>>>,
    divergence: Divergence,
    impostors: Impostors,
    followers: Arc<Followers>,
    peers: Arc<Peers>,
    in_doubt: InDoubt,
    /// Limits the requests that wait for the disk. A leader sends more of them in the meantime.
    appends: Arc<Semaphore>,
    snapshot_sink: SnapshotSink,
    /// Serializes changes of the membership.
    changing: tokio::sync::Mutex<()>,
    election_timeout: Duration,
    /// The runtime on which the quorum was started.
    runtime: Handle,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum")
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}

impl Quorum {
    /// Opens the existing state and starts the node. Its tasks run on the current runtime; the
    /// other functions may be called from any runtime.
    ///
    /// # Errors
    /// The log, the vote or the snapshot is damaged or missing; the disk fails.
    pub fn start(options: QuorumOptions) -> BoxFuture<'static, Result<Arc<Self>, QuorumError>> {
        Box::pin(async move {
            let config = Arc::new(raft_config(&options)?);
            let me = options.node;
            let peers = Arc::new(Peers(options.connections));
            let (engine, dir) = (Arc::clone(&options.engine), options.dir.clone());
            let known = options.metadata_versions.clone();
            let node = (me, options.generation);
            let (timeout, cut_wait) = (options.election_timeout, options.cut_wait);
            let trust = options.trust;
            let opened = tokio::task::spawn_blocking(move || {
                let (log, machine) = open(&engine, &dir, node, known)?;
                let trust = if log.lacks_committed() {
                    Trust::Cut
                } else {
                    trust
                };
                let proof = Proof::new(&dir, trust, log.floor(), timeout, cut_wait);
                Ok::<_, QuorumError>((log, machine, Arc::new(proof)))
            });
            let (log, machine, proof) = opened.await.map_err(std::io::Error::other)??;
            let (applied, machine_error) = (machine.watch(), machine.first_error());
            let snapshot_sink = SnapshotSink::new(machine.store(), options.metadata_versions);
            let followers = Arc::new(Followers::new(options.election_timeout));
            let recount = Arc::new(Recount {
                me,
                peers: Arc::clone(&peers),
                proof: Arc::clone(&proof),
                election_timeout: options.election_timeout,
                configs: parking_lot::Mutex::default(),
            });
            let network = Network {
                recount: Arc::clone(&recount),
                peers: Arc::clone(&peers),
                followers: Arc::clone(&followers),
                links: Arc::new(Links::new(options.election_timeout)),
                step_down: Arc::default(),
                stop: CancellationToken::new(),
            };
            let raft = Raft::new(raft_id(me), config, network.clone(), log.clone(), machine);
            let raft = raft.await.map_err(stopped)?;
            let (leadership, leads) = watch::channel(None);
            let (failure, failed) = watch::channel(None);
            let quorum = Arc::new(Self {
                me,
                raft: raft.clone(),
                log: log.clone(),
                applied,
                leadership: leads,
                is_blocked: Arc::default(),
                failure: failed,
                leader_contact: Arc::default(),
                resignation: Arc::new(Resignation::new(options.election_timeout)),
                step_down: Arc::clone(&network.step_down),
                proof,
                outgoing: Arc::default(),
                rejected: Arc::default(),
                divergence: Divergence::default(),
                impostors: Impostors::default(),
                followers,
                peers: Arc::clone(&peers),
                in_doubt: InDoubt::default(),
                appends: Arc::new(Semaphore::new(APPENDS_MAX)),
                snapshot_sink,
                changing: tokio::sync::Mutex::default(),
                election_timeout: options.election_timeout,
                runtime: Handle::current(),
                stop: network.stop.clone(),
                tasks: TaskTracker::new(),
            });
            quorum.tasks.spawn(
                Watcher {
                    me,
                    raft: raft.clone(),
                    log,
                    election_timeout: options.election_timeout,
                    in_doubt: quorum.in_doubt.watch(),
                    leadership,
                    failure,
                    machine_error,
                    is_blocked: Arc::clone(&quorum.is_blocked),
                    step_down: Arc::clone(&quorum.step_down),
                    stop: quorum.stop.clone(),
                }
                .run(),
            );
            quorum.tasks.spawn(heartbeats::run(
                me,
                raft.clone(),
                network,
                options.election_timeout,
            ));
            let silencer = Silencer {
                me,
                raft: raft.clone(),
                peers: Arc::clone(&peers),
                step_down: Arc::clone(&quorum.step_down),
                timeout: options.election_timeout,
                stop: quorum.stop.clone(),
            };
            quorum.tasks.spawn(silencer.run());
            let elections = Elections {
                me,
                raft: raft.clone(),
                log: quorum.log.clone(),
                recount,
                leader_contact: Arc::clone(&quorum.leader_contact),
                resignation: Arc::clone(&quorum.resignation),
                step_down: Arc::clone(&quorum.step_down),
                proof: Arc::clone(&quorum.proof),
                outgoing: Arc::clone(&quorum.outgoing),
                rejected: Arc::clone(&quorum.rejected),
                applied: quorum.watch_applied(),
                expects_voters: options.expects_voters,
                timeout: options.election_timeout,
                stop: quorum.stop.clone(),
            };
            elections.lead_if_alone().await?;
            quorum.tasks.spawn(elections.run());
            let finish = Self::finish_changes(Arc::downgrade(&quorum), quorum.stop.clone());
            quorum.tasks.spawn(finish);
            quorum.tasks.close();
            Ok(quorum)
        })
    }

    /// Starts a new quorum with this node as its only voter. Does nothing if the node is already a
    /// member of one.
    ///
    /// # Errors
    /// [`QuorumError::Raft`] when openraft has stopped.
    pub fn form<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, Result<(), QuorumError>> {
        Box::pin(async move {
            if self.raft.is_initialized().await.map_err(stopped)? {
                return Ok(());
            }
            let member = Member {
                host: host.to_owned(),
                port,
            };
            let members = std::collections::BTreeMap::from([(raft_id(self.me), member)]);
            match self.raft.initialize(members).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(error) => Err(stopped(error)),
            }
        })
    }

    /// The state that this node has applied.
    pub fn applied(&self) -> Arc<Applied> {
        Arc::clone(&self.applied.borrow())
    }

    /// Watches the state that this node has applied.
    pub fn watch_applied(&self) -> watch::Receiver<Arc<Applied>> {
        self.applied.clone()
    }

    /// The current term, as far as this node knows.
    pub fn term(&self) -> u64 {
        self.metrics(|metrics| metrics.current_term)
    }

    /// The leader, if there was recent contact: of this node with the leader, or, if this node
    /// leads, with a quorum. openraft also reports a leader that is cut off or stands aside.
    pub fn leader(&self) -> Option<NodeId> {
        let lately = timers::contact_max(self.election_timeout);
        let (leader, in_contact) =
            self.metrics(|metrics| (metrics.current_leader, in_contact(metrics, lately)));
        let leader = leader.map(node_id)?;
        let has_contact = match leader == self.me {
            true => in_contact && !self.is_blocked.load(Ordering::Acquire) && !self.is_silent(),
            false => self.leader_contact.within(lately) == Some(leader),
        };
        has_contact.then_some(leader)
    }

    /// `Some(term)` while this node leads and may decide. It must have applied the first entry of
    /// its own term, have had a recent response from a quorum, know the outcome of all its
    /// proposals, and not stand aside.
    pub fn watch_leadership(&self) -> watch::Receiver<Option<u64>> {
        self.leadership.clone()
    }

    /// The reason if the node has stopped because of an error. The broker must not serve metadata
    /// any more.
    pub fn watch_failure(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.failure.clone()
    }

    /// For which voter an election waits, for how long, and how to end the wait; `None` if none waits.
    pub fn awaited_voter(&self) -> Option<String> {
        self.proof.awaited()
    }

    /// The cause and the remedy if the leader's log contradicts an entry that this node has committed.
    pub fn divergence(&self) -> Option<String> {
        self.divergence.report()
    }

    /// Handles entries or a heartbeat from the leader.
    pub fn on_append(
        &self,
        request: RaftAppendRequest,
    ) -> BoxFuture<'_, Result<RaftAppendResponse, ApiError>> {
        self.on_append_over(None, request)
    }

    /// Like [`Self::on_append`], with the number of the connection, on which a leader of another history stays rejected.
    pub fn on_append_over(
        &self,
        connection: Option<u64>,
        request: RaftAppendRequest,
    ) -> BoxFuture<'_, Result<RaftAppendResponse, ApiError>> {
        Box::pin(async move {
            self.check_target(request.target)?;
            let known = self.known();
            reject_invalid(incoming::check_leader(&known, &request))?;
            let ballot = request.ballot.clone();
            let leader = ballot.node;
            let mut request = wire::append_in(request).map_err(|error| ApiError {
                code: ErrorCode::MalformedRequest,
                message: error.to_string(),
            })?;
            let sender = Sender { connection, ballot };
            let checked = incoming::check_entries(&known, &request);
            self.admit(&known, &sender, checked).await?;
            if request.vote < known.vote {
                // Such a message is not checked, and openraft would remember its commit index although it rejects it.
                request.leader_commit = None;
            }
            // Before the entries are stored, so that a slow disk does not look like a leader without
            // heartbeats.
            self.note_leader(&sender.ballot);
            let Ok(turn) = Arc::clone(&self.appends).try_acquire_owned() else {
                return Err(ApiError {
                    code: ErrorCode::Busy,
                    message: "earlier entries are still waiting for the disk".to_owned(),
                });
            };
            // The permit is held until the entries are stored, even if the sender no longer waits for the response.
            let raft = self.raft.clone();
            let contact = Arc::clone(&self.leader_contact);
            let proof = Arc::clone(&self.proof);
            let matched = request.entries.last().map(|entry| entry.log_id);
            let matched = matched.or(request.prev_log_id);
            // A new leader knows what is committed only when it has committed an entry of its own.
            let has_all = request.leader_commit.is_some_and(|commit| {
                commit.leader_id == request.vote.leader_id && Some(commit) <= matched
            });
            let append = self.runtime.spawn(async move {
                let _turn = turn;
                let reply = raft.append_entries(request).await?;
                if has_all && reply.is_ok() {
                    proof.caught_up(matched);
                }
                let response = wire::append_response_out(&reply);
                if response.outcome != RaftAppendOutcome::HigherBallot {
                    contact.note(leader);
                }
                Ok::<_, RaftError<TypeConfig>>(response)
            });
            append.await.map_err(api_error)?.map_err(api_error)
        })
    }

    /// Handles a candidate's request for a vote.
    pub fn on_vote(
        &self,
        request: RaftVoteRequest,
    ) -> BoxFuture<'_, Result<RaftVoteResponse, ApiError>> {
        Box::pin(async move {
            self.check_target(request.target)?;
            let known = self.known();
            reject_invalid(incoming::check_vote(&known, &request))?;
            let last = request.last.as_ref().map(wire::log_id_in);
            let names_leader =
                self.leader_contact.within(self.election_timeout) == Some(request.ballot.node);
            if self.leads_in_contact() || names_leader || last < self.proof.required() {
                // A real candidate does not stand for election while a majority receives heartbeats from a leader. openraft
                // would grant a request in the name of that leader. Nor does it know of the entries that this node requires.
                return Ok(RaftVoteResponse {
                    ballot: wire::ballot_out(&known.vote),
                    granted: false,
                    last: None,
                });
            }
            let (mut candidacy, own) = (wire::vote_in(&request), self.log.last_id());
            if last >= self.outgoing.demanded(own) {
                self.resignation.yield_to(request.ballot.term);
                // openraft compares the whole logs.
                candidacy.last_log_id = last.max(own);
            } else if self.leader_contact.within(self.election_timeout).is_none() {
                *self.rejected.lock() = Some(candidacy.vote);
            }
            if self.is_silent() || self.metrics(|metrics| is_retiring(metrics, self.me)) {
                // Otherwise openraft refuses for an election timeout after the last response to this leader.
                let own =
                    Some(known.vote).filter(|vote| vote.leader_id.node_id == raft_id(self.me));
                candidacy.leadership_transfer_from = own;
            }
            let response = self.raft.vote(candidacy).await;
            Ok(wire::vote_response_out(&response.map_err(api_error)?))
        })
    }

    /// Handles a part of a snapshot.
    pub fn on_snapshot(
        &self,
        request: RaftSnapshotRequest,
    ) -> BoxFuture<'_, Result<RaftSnapshotResponse, ApiError>> {
        self.on_snapshot_over(None, request)
    }

    /// Like [`Self::on_snapshot`], with the number of the connection, on which a leader of another history stays rejected.
    pub fn on_snapshot_over(
        &self,
        connection: Option<u64>,
        request: RaftSnapshotRequest,
    ) -> BoxFuture<'_, Result<RaftSnapshotResponse, ApiError>> {
        Box::pin(async move {
            self.check_target(request.target)?;
            if request.offset > SNAPSHOT_BYTES_MAX {
                return Err(ApiError {
                    code: ErrorCode::InvalidRequest,
                    message: "the snapshot is larger than the limit of 16 GiB".to_owned(),
                });
            }
            let known = self.known();
            let ballot = request.ballot.clone();
            let sender = Sender { connection, ballot };
            let checked = incoming::check_snapshot(&known, &request);
            self.admit(&known, &sender, checked).await?;
            self.note_leader(&request.ballot);
            let leader = request.ballot.clone();
            let own = self.metrics(|metrics| metrics.vote);
            if wire::ballot_in(&leader) < own {
                let ballot = wire::ballot_out(&own);
                return Ok(RaftSnapshotResponse { ballot });
            }
            let vote = match self.snapshot_sink.take(request).await {
                Ok(None) => own,
                Ok(Some(snapshot)) => {
                    let vote = wire::ballot_in(&leader);
                    let installed = self.raft.install_full_snapshot(vote, snapshot).await;
                    installed.map_err(api_error)?.vote
                }
                Err(error @ PartError::Store(_)) => {
                    return Err(ApiError {
                        code: ErrorCode::Busy,
                        message: error.to_string(),
                    });
                }
                Err(error @ PartError::Gap) => return Err(precondition(&error)),
                Err(PartError::Whole(error)) => {
                    warn!(%error, from = %leader.node, "rejected a received snapshot");
                    return Err(precondition(&error));
                }
            };
            self.note_leader(&leader);
            Ok(RaftSnapshotResponse {
                ballot: wire::ballot_out(&vote),
            })
        })
    }

    /// Reports this node's knowledge of a leader to another voter.
    pub fn on_probe(&self, request: &RaftProbeRequest) -> Result<RaftProbeResponse, ApiError> {
        self.check_target(request.target)?;
        let leads = self.leadership.borrow().map(|_| self.me);
        let leader = leads.or_else(|| self.leader_contact.within(self.election_timeout));
        // A node that rejoins takes its floor from a leader's response.
        let last = match leader {
            Some(_) => self.log.last_id(),
            None => self.outgoing.demanded(self.log.last_id()),
        };
        let millis = |left: Duration| u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
        Ok(RaftProbeResponse {
            term: self.term(),
            leader,
            last: last.map(wire::log_id_out),
            unproven_ms: self.proof.wait_left().map(millis),
            required: self.proof.required().map(wire::log_id_out),
        })
    }

    /// Stops the node. Pending requests are answered or fail, and the log is closed.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stop.cancel();
            self.log.stop_waiting();
            // An error means that openraft's task panicked, so it has stopped, too.
            if let Err(error) = self.raft.try_shutdown().await {
                tracing::error!(%error, "the task of the metadata quorum panicked");
            }
            self.tasks.wait().await;
            self.log.close().await;
        })
    }

    fn metrics<T>(&self, look: impl FnOnce(&Metrics) -> T) -> T {
        look(&self.raft.metrics().borrow_watched())
    }

    fn known(&self) -> Known {
        self.metrics(|metrics| Known {
            me: self.me,
            vote: metrics.vote,
            applied: metrics.last_applied,
        })
    }

    fn not_leader(&self) -> ProposeError {
        ProposeError::NotLeader {
            leader: self.leader(),
        }
    }

    /// Whether this node leads, and had a response from a quorum within an election timeout.
    fn leads_in_contact(&self) -> bool {
        self.leadership.borrow().is_some()
            && self.metrics(|metrics| in_contact(metrics, self.election_timeout))
    }

    /// Records contact with a leader, unless a newer leader or candidate is known.
    fn note_leader(&self, ballot: &RaftBallot) {
        if wire::ballot_in(ballot) >= self.metrics(|metrics| metrics.vote) {
            self.leader_contact.note(ballot.node);
        }
    }

    /// Rejects a message for another node that had this address before.
    fn check_target(&self, target: NodeId) -> Result<(), ApiError> {
        if target == self.me {
            return Ok(());
        }
        Err(ApiError {
            code: ErrorCode::NodeRefused,
            message: format!(
                "this is node {}, but the message is for node {target}",
                self.me
            ),
        })
    }
}

fn open(
    engine: &Arc<Engine>,
    dir: &std::path::Path,
    node: (NodeId, QuorumGeneration),
    known: MetadataVersions,
) -> Result<(LogStore, StateMachine), QuorumError> {
    let disk = engine.disk();
    disk.create_dir_all(dir)?;
    if let Some(parent) = dir.parent() {
        disk.sync_dir(parent)?;
    }
    let log = LogStore::open(engine, dir, node)?;
    let machine = StateMachine::open(dir, log.purged(), log.io_retry(), known)?;
    Ok((log, machine))
}

fn raft_config(options: &QuorumOptions) -> Result<openraft::Config, QuorumError> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let timeout = options.election_timeout.max(Duration::from_millis(10));
    let config = openraft::Config {
        cluster_name: options.cluster.to_string(),
        // `heartbeats` sends them, and `links` has the time limits.
        enable_heartbeat: false,
        heartbeat_interval: millis(timers::heartbeat_pause(timeout)),
        // `elections` starts all elections.
        enable_elect: false,
        // A leader that is no longer a voter ends its heartbeats instead.
        removed_leader_step_down: StepDownPolicy::Never,
        // The time limit for a vote. `elections` may stand again sooner.
        election_timeout_min: millis(timers::vote_limit(timeout)),
        // The leader's lease.
        election_timeout_max: millis(timeout),
        // A follower may have been restored from a backup. `proof` protects the elections from that.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_entries),
        max_in_snapshot_log_to_keep: KEPT_ENTRIES.min(options.snapshot_entries / 5),
        purge_batch_size: 64.min(options.snapshot_entries / 5).max(1),
        ..openraft::Config::default()
    };
    config.validate().map_err(stopped)
}

fn stopped(error: impl fmt::Display) -> QuorumError {
    QuorumError::Raft(error.to_string())
}

/// Rejects a message that no correct node sends.
fn reject_invalid(checked: Result<(), InvalidMessage>) -> Result<(), ApiError> {
    let Err(error) = checked else {
        return Ok(());
    };
    warn!(%error, "rejected an invalid message of the metadata quorum");
    Err(invalid(&error))
}

fn invalid(error: &InvalidMessage) -> ApiError {
    ApiError {
        code: ErrorCode::InvalidRequest,
        message: format!("invalid message of the metadata quorum: {error}"),
    }
}

fn precondition(error: &impl fmt::Display) -> ApiError {
    ApiError {
        code: ErrorCode::PreconditionFailed,
        message: error.to_string(),
    }
}

/// openraft has stopped on this node.
fn api_error(error: impl fmt::Display) -> ApiError {
    ApiError {
        code: ErrorCode::ShuttingDown,
        message: format!("the metadata quorum is not running on this node: {error}"),
    }
}
