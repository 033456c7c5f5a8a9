//! Conversions between openraft's types and our messages and log entries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_protocol::codec::{ApiVersion, DecodeError, Decoder, Encoder, Wire};
use highwater_protocol::frame::decode_body;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{
    RaftAppendOutcome, RaftAppendRequest, RaftAppendResponse, RaftBallot, RaftEntry, RaftEntryKind,
    RaftLogId, RaftMembership, RaftNode, RaftSnapshotRequest, RaftVoteRequest, RaftVoteResponse,
    RaftVoters,
};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};

use super::types::{
    Entry, LogId, Member, Membership, SnapshotMeta, StoredMembership, TypeConfig, Vote, log_id,
    node_id, raft_id,
};

/// The version in which entries, snapshots and the bodies inside messages are encoded.
pub(super) const STORED: ApiVersion = ApiVersion(1);

/// Encodes a value in the stored format.
pub(super) fn encoded<T: Wire>(value: &T) -> Bytes {
    let mut out = Encoder::new();
    value.encode(&mut out, STORED);
    out.into_bytes()
}

/// Decodes a value in the stored format.
pub(super) fn decoded<T: Wire>(bytes: Bytes) -> Result<T, DecodeError> {
    decode_body(Decoder::new(bytes), STORED)
}

pub(super) fn log_id_out(id: LogId) -> RaftLogId {
    RaftLogId {
        term: id.leader_id.term,
        node: node_id(id.leader_id.node_id),
        index: id.index,
    }
}

pub(super) fn log_id_in(id: &RaftLogId) -> LogId {
    log_id(id.term, raft_id(id.node), id.index)
}

pub(super) fn ballot_out(vote: &Vote) -> RaftBallot {
    RaftBallot {
        term: vote.leader_id.term,
        node: node_id(vote.leader_id.node_id),
        committed: vote.committed,
    }
}

pub(super) fn ballot_in(ballot: &RaftBallot) -> Vote {
    let mut vote = Vote::new(ballot.term, raft_id(ballot.node));
    vote.committed = ballot.committed;
    vote
}

pub(super) fn membership_out(membership: &Membership) -> RaftMembership {
    let configs = membership
        .get_joint_config()
        .iter()
        .map(|voters| RaftVoters {
            voters: voters.iter().map(|id| node_id(*id)).collect(),
        });
    let nodes = membership.nodes().map(|(id, member)| RaftNode {
        node_id: node_id(*id),
        host: member.host.clone(),
        port: member.port,
    });
    RaftMembership {
        configs: configs.collect(),
        nodes: nodes.collect(),
    }
}

/// A voter without an address gets an empty one, which `incoming` rejects.
pub(super) fn membership_in(membership: &RaftMembership) -> Membership {
    let configs = membership.configs.iter().map(|config| {
        let voters = config.voters.iter().map(|node| raft_id(*node));
        voters.collect::<BTreeSet<u64>>()
    });
    let nodes = membership.nodes.iter().map(|node| {
        let member = Member {
            host: node.host.clone(),
            port: node.port,
        };
        (raft_id(node.node_id), member)
    });
    let configs: Vec<_> = configs.collect();
    let voters = configs.iter().flatten().map(|id| (*id, Member::default()));
    let nodes: BTreeMap<u64, Member> = voters.chain(nodes).collect();
    Membership::new(configs, nodes).expect("every voter has a node")
}

pub(super) fn entry_out(entry: &Entry) -> RaftEntry {
    let (kind, body) = match &entry.payload {
        EntryPayload::Blank => (RaftEntryKind::Blank, Bytes::new()),
        EntryPayload::Normal(records) => (RaftEntryKind::Records, encoded(records)),
        EntryPayload::Membership(membership) => (
            RaftEntryKind::Membership,
            encoded(&membership_out(membership)),
        ),
    };
    RaftEntry {
        id: log_id_out(entry.log_id),
        kind,
        body,
    }
}

pub(super) fn entry_in(entry: RaftEntry) -> Result<Entry, DecodeError> {
    let payload = match entry.kind {
        RaftEntryKind::Blank => EntryPayload::Blank,
        RaftEntryKind::Records => EntryPayload::Normal(decoded(entry.body)?),
        RaftEntryKind::Membership => EntryPayload::Membership(membership_in(&decoded(entry.body)?)),
    };
    Ok(Entry {
        log_id: log_id_in(&entry.id),
        payload,
    })
}

pub(super) fn append_out(
    target: NodeId,
    request: &AppendEntriesRequest<TypeConfig>,
) -> RaftAppendRequest {
    // A new leader may remember a commit of its predecessor that is not in its own log, if an operator has given that entry up.
    let commit = request
        .leader_commit
        .filter(|commit| commit.leader_id == request.vote.leader_id);
    RaftAppendRequest {
        target,
        ballot: ballot_out(&request.vote),
        previous: request.prev_log_id.map(log_id_out),
        entries: request.entries.iter().map(entry_out).collect(),
        commit: commit.map(log_id_out),
    }
}

pub(super) fn append_in(
    request: RaftAppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, DecodeError> {
    let entries: Result<Vec<_>, _> = request.entries.into_iter().map(entry_in).collect();
    Ok(AppendEntriesRequest {
        vote: ballot_in(&request.ballot),
        prev_log_id: request.previous.as_ref().map(log_id_in),
        entries: entries?,
        leader_commit: request.commit.as_ref().map(log_id_in),
    })
}

pub(super) fn append_response_out(response: &AppendResult<TypeConfig>) -> RaftAppendResponse {
    let (outcome, ballot) = match response {
        Ok(_) => (RaftAppendOutcome::Success, None),
        Err(AppendError::Conflict { .. }) => (RaftAppendOutcome::Conflict, None),
        Err(AppendError::HigherVote(vote)) => {
            (RaftAppendOutcome::HigherBallot, Some(ballot_out(vote)))
        }
    };
    RaftAppendResponse {
        outcome,
        matched: None,
        ballot,
    }
}

/// `None` if the response cannot be one to this request.
pub(super) fn append_response_in(
    request: &RaftAppendRequest,
    response: &RaftAppendResponse,
) -> Option<AppendResult<TypeConfig>> {
    let previous = request.previous.as_ref().map(log_id_in);
    let last = request.entries.last().map(|entry| log_id_in(&entry.id));
    let last = last.or(previous);
    Some(match response.outcome {
        RaftAppendOutcome::Success => Ok(last),
        RaftAppendOutcome::Partial => {
            let matched = response.matched.as_ref().map(log_id_in);
            Ok((previous..=last).contains(&matched).then_some(matched)?)
        }
        RaftAppendOutcome::Conflict => Err(AppendError::Conflict {
            log_id: previous?,
            hint: None,
        }),
        RaftAppendOutcome::HigherBallot => {
            let vote = ballot_in(response.ballot.as_ref()?);
            let is_higher = vote > ballot_in(&request.ballot);
            Err(AppendError::HigherVote(is_higher.then_some(vote)?))
        }
    })
}

pub(super) fn vote_out(target: NodeId, request: &VoteRequest<TypeConfig>) -> RaftVoteRequest {
    RaftVoteRequest {
        target,
        ballot: ballot_out(&request.vote),
        last: request.last_log_id.map(log_id_out),
    }
}

pub(super) fn vote_in(request: &RaftVoteRequest) -> VoteRequest<TypeConfig> {
    let last = request.last.as_ref().map(log_id_in);
    VoteRequest::new(ballot_in(&request.ballot), last)
}

pub(super) fn vote_response_out(response: &VoteResponse<TypeConfig>) -> RaftVoteResponse {
    RaftVoteResponse {
        ballot: ballot_out(&response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.map(log_id_out),
    }
}

pub(super) fn vote_response_in(response: &RaftVoteResponse) -> VoteResponse<TypeConfig> {
    VoteResponse {
        vote: ballot_in(&response.ballot),
        vote_granted: response.granted,
        last_log_id: response.last.as_ref().map(log_id_in),
    }
}

/// The first part of a snapshot, still without its bytes.
pub(super) fn snapshot_out(
    target: NodeId,
    vote: &Vote,
    snapshot_id: String,
    meta: &SnapshotMeta,
) -> RaftSnapshotRequest {
    RaftSnapshotRequest {
        target,
        ballot: ballot_out(vote),
        snapshot_id,
        last: meta.last_log_id.map(log_id_out),
        membership_id: meta.last_membership.log_id().map(log_id_out),
        membership: membership_out(meta.last_membership.membership()),
        offset: 0,
        data: Bytes::new(),
        done: false,
    }
}

pub(super) fn snapshot_meta_in(request: &RaftSnapshotRequest) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: request.last.as_ref().map(log_id_in),
        last_membership: StoredMembership::new(
            request.membership_id.as_ref().map(log_id_in),
            membership_in(&request.membership),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(previous: Option<u64>, indexes: &[u64]) -> RaftAppendRequest {
        let id = |index| log_id_out(log_id(2, 1, index));
        let entries = indexes.iter().map(|index| RaftEntry {
            id: id(*index),
            kind: RaftEntryKind::Blank,
            body: Bytes::new(),
        });
        RaftAppendRequest {
            target: NodeId::new(2),
            ballot: ballot_out(&Vote::new_committed(2, 1)),
            previous: previous.map(id),
            entries: entries.collect(),
            commit: None,
        }
    }

    fn response(outcome: RaftAppendOutcome, matched: Option<u64>) -> RaftAppendResponse {
        RaftAppendResponse {
            outcome,
            matched: matched.map(|index| log_id_out(log_id(2, 1, index))),
            ballot: None,
        }
    }

    #[test]
    fn a_response_acknowledges_only_the_entries_of_its_own_message() {
        let acknowledged = |indexes: &[u64], outcome, matched| {
            let reply = append_response_in(&request(Some(5), indexes), &response(outcome, matched));
            reply.map(|reply| reply.unwrap().unwrap().index)
        };
        let (all, some) = (RaftAppendOutcome::Success, RaftAppendOutcome::Partial);
        assert_eq!(acknowledged(&[6, 7], all, Some(9)), Some(7));
        assert_eq!(acknowledged(&[], all, None), Some(5));
        let partial = [4, 5, 7, 8].map(|index| acknowledged(&[6, 7], some, Some(index)));
        assert_eq!(partial, [None, Some(5), Some(7), None]);
    }

    #[test]
    fn a_leader_announces_only_the_commit_of_an_entry_of_its_own() {
        let announced = [1, 2].map(|term| {
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(2, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: Some(log_id(term, 1, 7)),
            };
            append_out(NodeId::new(2), &request).commit.is_some()
        });
        assert_eq!(announced, [false, true]);
    }

    /// openraft would never send to this node again.
    #[test]
    fn a_higher_ballot_must_be_higher_than_that_of_the_request() {
        let is_valid = [1, 2, 3].map(|term| {
            let mut higher = response(RaftAppendOutcome::HigherBallot, None);
            higher.ballot = Some(ballot_out(&Vote::new_committed(term, 1)));
            append_response_in(&request(None, &[]), &higher).is_some()
        });
        assert_eq!(is_valid, [false, false, true]);
    }

    /// openraft would panic.
    #[test]
    fn a_conflict_with_the_beginning_of_the_log_is_no_valid_response() {
        let conflict = response(RaftAppendOutcome::Conflict, None);
        assert!(append_response_in(&request(None, &[]), &conflict).is_none());
        assert!(append_response_in(&request(Some(0), &[]), &conflict).is_some());
    }
}
