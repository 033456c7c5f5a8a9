//! Sends Raft messages to other nodes, over the broker's connections.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::api_key::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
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

use super::followers::Followers;
use super::types::{Member, TypeConfig, node_id, raft_id};
use super::{incoming, wire};
use crate::peers::Peers;

/// Pause before a retry to an unreachable node, to which calls fail at once.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

type Failed<E = RaftError<u64>> = RPCError<u64, Member, E>;

/// Creates connections to other nodes for openraft.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) peers: Arc<Peers>,
    pub(super) followers: Arc<Followers>,
}

/// The connection to one node.
#[derive(Debug)]
pub(super) struct Connection {
    target: NodeId,
    peers: Arc<Peers>,
    followers: Arc<Followers>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _: &Member) -> Connection {
        Connection {
            target: node_id(target),
            peers: Arc::clone(&self.peers),
            followers: Arc::clone(&self.followers),
        }
    }
}

impl Connection {
    /// Calls the node within openraft's time limit, so that a lost response does not stop
    /// replication.
    async fn call<R: Request, E: std::error::Error>(
        &self,
        request: &R,
        option: &RPCOption,
    ) -> Result<R::Response, Failed<E>> {
        let answer = self.peers.call(self.target, request, option.hard_ttl());
        answer.await.map_err(|error| call_failed(&error))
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

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed> {
        let message = wire::append_out(self.target, &request);
        let sent = Instant::now();
        let response = self.call(&message, &option).await?;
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
            self.followers.note(self.target, term, sent, stored.index);
        }
        Ok(answer)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<RaftError<u64, InstallSnapshotError>>> {
        let term = request.vote.leader_id.term;
        let request = wire::snapshot_out(self.target, request);
        let answer = self.peers.call(self.target, &request, option.hard_ttl());
        let response = answer.await.map_err(|error| match error {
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
        let request = wire::vote_out(self.target, &request);
        let response = self.call(&request, &option).await?;
        incoming::check_term(term, response.ballot.term)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        Ok(wire::vote_answer_in(&response))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}
