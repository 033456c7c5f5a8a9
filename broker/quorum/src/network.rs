//! Sends Raft messages to other nodes, over the broker's connections.
//!
//! Every call of openraft is answered by the response to its own message. openraft and `followers` date an
//! acknowledgement by the start of the call, so the response to an earlier message would prove too much.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{RaftEntry, RaftSnapshotRequest, RaftSnapshotResponse};
use highwater_transport::RequestError;
use openraft::SnapshotSegmentId;
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, SnapshotMismatch,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::followers::Followers;
use super::links::{Links, PART_BYTES_MIN};
use super::log_store::StoredVote;
use super::recount::Recount;
use super::silence::Silence;
use super::types::{LogId, Member, TypeConfig, Vote, node_id, raft_id};
use super::{incoming, wire};
use crate::mutant::{Mutant, mutate};
use crate::peers::Peers;

/// Pause before a retry to an unreachable node, to which calls fail at once.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// Additional time for a part of a snapshot. The response to the last one waits until the image is built.
const INSTALL_TIME: Duration = Duration::from_secs(30);

type Failed<E = RaftError<u64>> = RPCError<u64, Member, E>;

/// Creates connections to other nodes for openraft.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) peers: Arc<Peers>,
    pub(super) followers: Arc<Followers>,
    pub(super) links: Arc<Links>,
    pub(super) recount: Arc<Recount>,
    pub(super) silence: Arc<Silence>,
    pub(super) vote: StoredVote,
    pub(super) stop: CancellationToken,
}

/// The connection to one node. openraft has one for entries, and another for snapshots.
#[derive(Debug)]
pub(super) struct Connection {
    target: NodeId,
    network: Network,
    /// Size of the next part of the entries or of the snapshot.
    part_bytes: usize,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _: &Member) -> Connection {
        Connection {
            target: node_id(target),
            network: self.clone(),
            part_bytes: PART_BYTES_MIN,
        }
    }
}

impl Connection {
    /// Sends a message of the leader of `vote` with a payload of `bytes`, and adapts the size of the next part.
    async fn send<R: Request>(
        &mut self,
        vote: Vote,
        request: &R,
        bytes: usize,
        extra_time: Duration,
    ) -> Result<R::Response, RequestError> {
        if self.network.silence.forbids(&vote, self.target) {
            return Err(self.unsent("this leader has fallen silent"));
        }
        // A chunk of a snapshot has many parts.
        if self.vote_after(vote).is_some() {
            return Err(self.unsent("this node no longer leads"));
        }
        let Network {
            peers, links, stop, ..
        } = &self.network;
        let (_in_flight, sent) = (links.send(self.target), Instant::now());
        let call = peers.call(self.target, request, links.time_limit(bytes) + extra_time);
        // openraft does not end its tasks for replication at a shutdown, and they hold the log.
        let answer = stop.run_until_cancelled(call).await;
        let answer = answer.unwrap_or_else(|| Err(self.unsent("this broker is shutting down")));
        self.part_bytes = match answer {
            Ok(_) => links.next_part_bytes(bytes, sent.elapsed()),
            Err(_) => PART_BYTES_MIN,
        };
        answer
    }

    /// This node's vote, if it has given up the leadership of `vote`.
    ///
    /// openraft leaves a former leader's tasks running until a response names a later vote. A voter that has missed the election
    /// names none, and as long as it gets their messages, it supports no candidate.
    fn vote_after(&self, vote: Vote) -> Option<Vote> {
        let own = self.network.vote.get()?;
        mutate!(own.leader_id > vote.leader_id, FormerLeaderGoesOn => false).then_some(own)
    }

    /// An error after which openraft pauses, as for an unreachable node.
    fn unsent(&self, reason: &'static str) -> RequestError {
        RequestError::ConnectionLost {
            address: format!("node {}", self.target).into(),
            reason: reason.into(),
            sent: false,
        }
    }

    /// Sends a chunk of a snapshot in parts. Returns the last response, which may name a later leader.
    async fn send_chunk(
        &mut self,
        chunk: &RaftSnapshotRequest,
    ) -> Result<RaftSnapshotResponse, RequestError> {
        if chunk.offset == 0 {
            // The link may have changed since the last snapshot.
            self.part_bytes = PART_BYTES_MIN;
        }
        let vote = wire::ballot_in(&chunk.ballot);
        let mut start = 0;
        loop {
            let end = chunk.data.len().min(start + self.part_bytes);
            let is_last = end == chunk.data.len();
            let part = RaftSnapshotRequest {
                offset: chunk.offset + start as u64,
                data: chunk.data.slice(start..end),
                done: chunk.done && is_last,
                ..chunk.clone()
            };
            let response = self.send(vote, &part, end - start, INSTALL_TIME).await?;
            if is_last || wire::ballot_in(&response.ballot) > vote {
                return Ok(response);
            }
            start = end;
        }
    }
}

/// The number and size of the first entries that fit into a part. An entry is never split, so the first always fits.
fn first_part(entries: &[RaftEntry], part_bytes: usize) -> (usize, usize) {
    let mut bytes = 0;
    for (count, entry) in entries.iter().enumerate() {
        if count > 0 && bytes + entry.body.len() > part_bytes {
            return (count, bytes);
        }
        bytes += entry.body.len();
    }
    (entries.len(), bytes)
}

/// The response for openraft after a partial send: success only up to `last_sent`, so that it sends the rest.
fn answer_to_part(
    answer: AppendEntriesResponse<u64>,
    last_sent: Option<LogId>,
) -> AppendEntriesResponse<u64> {
    match answer {
        AppendEntriesResponse::Success => AppendEntriesResponse::PartialSuccess(last_sent),
        other => other,
    }
}

fn call_failed<E: std::error::Error>(error: &RequestError) -> Failed<E> {
    match error {
        RequestError::Connect(_)
        | RequestError::ConnectionLost { sent: false, .. }
        | RequestError::Refused { .. } => RPCError::Unreachable(Unreachable::new(error)),
        _ => RPCError::Network(NetworkError::new(error)),
    }
}

/// A response without a required part.
#[derive(Debug, thiserror::Error)]
#[error("the response of node {0} is incomplete")]
struct Incomplete(NodeId);

/// A vote that does not count.
#[derive(Debug, thiserror::Error)]
#[error("node {0} may have lost entries, and too few other voters confirm this node's log")]
struct Unproven(NodeId);

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed> {
        if let Some(later) = self.vote_after(request.vote) {
            return Ok(AppendEntriesResponse::HigherVote(later));
        }
        let mut message = wire::append_out(self.target, &request);
        let (count, bytes) = first_part(&message.entries, self.part_bytes);
        let is_whole = count == request.entries.len();
        message.entries.truncate(count);
        request.entries.truncate(count);
        let sent = Instant::now();
        let response = self
            .send(request.vote, &message, bytes, Duration::ZERO)
            .await;
        let response = response.map_err(|error| call_failed(&error))?;
        if count == 0 {
            self.network
                .links
                .note_round_trip(self.target, sent.elapsed());
        }
        let answer = wire::append_answer_in(&response)
            .ok_or_else(|| RPCError::Network(NetworkError::new(&Incomplete(self.target))))?;
        incoming::check_append_response(&request, &answer)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let last = request.entries.last().map(|entry| entry.log_id);
        let stored = match &answer {
            AppendEntriesResponse::Success => last.or(request.prev_log_id),
            AppendEntriesResponse::PartialSuccess(matched) => *matched,
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => None,
        };
        if let Some(stored) = stored {
            let term = request.vote.leader_id.term;
            self.network
                .followers
                .note(self.target, term, sent, stored.index);
        }
        Ok(if is_whole {
            answer
        } else {
            answer_to_part(answer, last)
        })
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<RaftError<u64, InstallSnapshotError>>> {
        if let Some(vote) = self.vote_after(request.vote) {
            return Ok(InstallSnapshotResponse { vote });
        }
        let term = request.vote.leader_id.term;
        let request = wire::snapshot_out(self.target, request);
        let answer = self.send_chunk(&request).await;
        let response = answer.map_err(|error| match error {
            // The part does not follow the parts that the other node has, so openraft starts again
            // with the first.
            RequestError::Refused {
                code: ErrorCode::PreconditionFailed,
                ..
            } => RPCError::RemoteError(RemoteError::new(
                raft_id(self.target),
                RaftError::APIError(InstallSnapshotError::SnapshotMismatch(SnapshotMismatch {
                    expect: SnapshotSegmentId::from((request.snapshot_id.clone(), 0)),
                    got: SnapshotSegmentId::from((request.snapshot_id.clone(), request.offset)),
                })),
            )),
            other => call_failed(&other),
        })?;
        incoming::check_term(term, response.ballot.term)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        Ok(InstallSnapshotResponse {
            vote: wire::ballot_in(&response.ballot),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, Failed> {
        let term = request.vote.leader_id.term;
        let is_admitted = self
            .network
            .recount
            .admits(raft_id(self.target), request.last_log_id);
        let request = wire::vote_out(self.target, &request);
        let answer = self
            .network
            .peers
            .call(self.target, &request, option.hard_ttl());
        let (answer, is_admitted) = join(answer, is_admitted).await;
        let response = answer.map_err(|error| call_failed(&error))?;
        if response.granted && mutate!(!is_admitted, OldCanvassCounts => false) {
            return Err(RPCError::Network(NetworkError::new(&Unproven(self.target))));
        }
        incoming::check_term(term, response.ballot.term)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        Ok(wire::vote_answer_in(&response))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::RaftEntryKind;
    use openraft::CommittedLeaderId;

    use super::*;

    #[test]
    fn append_entries_is_split_at_entry_boundaries_into_non_empty_chunks() {
        let entries = [5, 3, 9].map(|bytes| RaftEntry {
            id: wire::log_id_out(LogId::default()),
            kind: RaftEntryKind::Records,
            body: vec![0u8; bytes].into(),
        });
        let parts = [1, 7, 8, 16, 17].map(|part_bytes| first_part(&entries, part_bytes));
        assert_eq!(parts, [(1, 5), (1, 5), (2, 8), (2, 8), (3, 17)]);
        assert_eq!(first_part(&[], 1), (0, 0));
    }

    #[test]
    fn a_split_append_entries_request_reports_partial_success_when_one_part_is_stored() {
        let last = Some(LogId::new(CommittedLeaderId::new(2, 1), 7));
        let stored = answer_to_part(AppendEntriesResponse::Success, last);
        assert!(matches!(stored, AppendEntriesResponse::PartialSuccess(id) if id == last));
        let refused = answer_to_part(AppendEntriesResponse::Conflict, last);
        assert!(matches!(refused, AppendEntriesResponse::Conflict));
    }
}
