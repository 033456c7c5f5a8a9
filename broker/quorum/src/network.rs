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
use highwater_protocol::messages::RaftEntry;
use highwater_transport::RequestError;
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::followers::Followers;
use super::incoming::{InvalidMessage, check_term};
use super::links::{Links, PART_BYTES_MIN};
use super::recount::Recount;
use super::snapshot_transfer::SnapshotSource;
use super::step_down::StepDown;
use super::types::{Member, Snapshot, TypeConfig, Vote, node_id, raft_id};
use super::wire;
use crate::peers::Peers;

/// Pause before a retry to an unreachable node, to which calls fail at once.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// Additional time for a part of a snapshot. The response to the last one waits until the image is built.
const INSTALL_TIME: Duration = Duration::from_secs(30);

/// The transfer of a snapshot begins again, with the newest one, if it has not advanced for this long.
const STALL_MAX: Duration = Duration::from_secs(30);

type Failed = RPCError<TypeConfig>;

/// Creates connections to other nodes for openraft.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) peers: Arc<Peers>,
    pub(super) followers: Arc<Followers>,
    pub(super) links: Arc<Links>,
    pub(super) recount: Arc<Recount>,
    pub(super) step_down: Arc<StepDown>,
    pub(super) stop: CancellationToken,
}

/// The connection to one node. openraft has one each for entries, heartbeats and snapshots.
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
        if self.network.step_down.forbids(&vote, self.target) {
            return Err(self.unsent("this leader has fallen silent"));
        }
        let Network {
            peers, links, stop, ..
        } = &self.network;
        let (in_flight, sent) = (links.send(self.target), Instant::now());
        let call = peers.call(self.target, request, links.time_limit(bytes) + extra_time);
        // At a shutdown, openraft's task for replication would wait for the response, and hold the log meanwhile.
        let response = stop.run_until_cancelled(call).await;
        let response = response.unwrap_or_else(|| Err(self.unsent("this broker is shutting down")));
        if response.is_ok() && bytes == 0 && in_flight.was_first() {
            links.note_round_trip(self.target, sent.elapsed());
        }
        self.part_bytes = match response {
            Ok(_) => links.next_part_bytes(bytes, sent.elapsed()),
            Err(_) => PART_BYTES_MIN,
        };
        response
    }

    /// An error after which openraft pauses, as for an unreachable node.
    fn unsent(&self, reason: &'static str) -> RequestError {
        RequestError::ConnectionLost {
            address: format!("node {}", self.target).into(),
            reason: reason.into(),
            sent: false,
        }
    }

    /// Sends a snapshot in parts, until the node has installed it or names a later leader. A part that fails is sent again, so a
    /// large snapshot also gets through a link that often breaks. An error must be rare, because the next attempt verifies the
    /// whole file, and no entry is applied meanwhile.
    async fn send_snapshot(&mut self, vote: Vote, snapshot: Snapshot) -> Result<Vote, Failed> {
        let source = SnapshotSource::open(self.target, vote, snapshot).await;
        let source = source.map_err(|error| unreachable(&error))?;
        let (mut offset, mut advanced) = (0, Instant::now());
        loop {
            let part = source.part(offset, self.part_bytes).await;
            let part = part.map_err(|error| unreachable(&error))?;
            let error = match self.send(vote, &part, part.data.len(), INSTALL_TIME).await {
                Ok(response) => {
                    check_term(vote.leader_id.term, response.ballot.term)
                        .map_err(|error| invalid(&error))?;
                    let followed = wire::ballot_in(&response.ballot);
                    if part.done || followed > vote {
                        return Ok(followed);
                    }
                    (offset, advanced) = (offset + part.data.len() as u64, Instant::now());
                    continue;
                }
                Err(error) => error,
            };
            // The node lacks the earlier parts. After the last part, it may also have rejected the whole.
            let begins_again = matches!(
                error,
                RequestError::Refused {
                    code: ErrorCode::PreconditionFailed,
                    ..
                }
            );
            if (begins_again && part.done) || advanced.elapsed() >= STALL_MAX {
                return Err(unreachable(&error));
            }
            if begins_again {
                offset = 0;
            }
            tokio::time::sleep(UNREACHABLE_PAUSE).await;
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

fn call_failed(error: &RequestError) -> Failed {
    match error {
        RequestError::Connect(_)
        | RequestError::ConnectionLost { sent: false, .. }
        | RequestError::Refused { .. } => unreachable(error),
        _ => RPCError::Network(NetworkError::new(error)),
    }
}

/// An error after which openraft pauses.
fn unreachable(error: &(impl std::error::Error + 'static)) -> Failed {
    RPCError::Unreachable(Unreachable::new(error))
}

fn invalid(error: &InvalidMessage) -> Failed {
    RPCError::Network(NetworkError::new(error))
}

/// A vote that does not count.
#[derive(Debug, thiserror::Error)]
#[error("node {0} may have lost entries, and too few other voters confirm this node's log")]
struct Unproven(NodeId);

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = std::fs::File;

    /// Sends only the entries that fit into a part. openraft sends the others again.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, Failed> {
        let (vote, term) = (request.vote, request.vote.leader_id.term);
        let mut message = wire::append_out(self.target, &request);
        let (count, bytes) = first_part(&message.entries, self.part_bytes);
        message.entries.truncate(count);
        let sent = Instant::now();
        let response = self.send(vote, &message, bytes, Duration::ZERO).await;
        let response = response.map_err(|error| call_failed(&error))?;
        if let Some(ballot) = &response.ballot {
            check_term(term, ballot.term).map_err(|error| invalid(&error))?;
        }
        let reply = wire::append_response_in(&message, &response);
        let reply = reply.ok_or_else(|| invalid(&InvalidMessage::Unfitting))?;
        if let Ok(Some(stored)) = &reply {
            let followers = &self.network.followers;
            followers.note(self.target, term, sent, stored.index);
        }
        Ok(reply)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            followed = self.send_snapshot(vote, snapshot) => Ok(SnapshotResponse::new(followed?)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        let term = request.vote.leader_id.term;
        let is_admitted = self
            .network
            .recount
            .admits(raft_id(self.target), request.last_log_id);
        let request = wire::vote_out(self.target, &request);
        let reply = self
            .network
            .peers
            .call(self.target, &request, option.hard_ttl());
        let (reply, is_admitted) = join(reply, is_admitted).await;
        let response = reply.map_err(|error| call_failed(&error))?;
        if response.granted && !is_admitted {
            return Err(RPCError::Network(NetworkError::new(&Unproven(self.target))));
        }
        check_term(term, response.ballot.term).map_err(|error| invalid(&error))?;
        Ok(wire::vote_response_in(&response))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::RaftEntryKind;

    use super::*;
    use crate::types::log_id;

    #[test]
    fn append_entries_is_split_at_entry_boundaries_into_non_empty_chunks() {
        let entries = [5, 3, 9].map(|bytes| RaftEntry {
            id: wire::log_id_out(log_id(1, 1, 1)),
            kind: RaftEntryKind::Records,
            body: vec![0u8; bytes].into(),
        });
        let parts = [1, 7, 8, 16, 17].map(|part_bytes| first_part(&entries, part_bytes));
        assert_eq!(parts, [(1, 5), (1, 5), (2, 8), (2, 8), (3, 17)]);
        assert_eq!(first_part(&[], 1), (0, 0));
    }
}
