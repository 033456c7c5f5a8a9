//! Validates messages of other nodes before openraft receives them.
//!
//! openraft trusts its peers. Entries with a gap, a membership without voters or a damaged snapshot
//! end its task and thereby this node, and a term at the end of its range prevents all further
//! elections. A correct node sends no such message; it comes from a faulty node or an attacker.

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{
    RaftAppendRequest, RaftBallot, RaftLogId, RaftMembership, RaftSnapshotRequest, RaftVoteRequest,
};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use thiserror::Error;

use super::types::{LogId, TypeConfig, Vote};
use super::wire::{ballot_in, log_id_in, membership_out};

/// Maximum difference between the term of a message and the known term. Elections increment the
/// term by one, so reaching this difference would take decades.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// Why a message cannot come from a correct node.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum InvalidMessage {
    /// The message names this node as its sender.
    #[error("it names this node as its sender; two processes may have the same node id")]
    OwnMessage,
    /// Entries and snapshots must come from a leader, vote requests from a candidate.
    #[error("it has entries from a candidate, or a vote request from a leader")]
    WrongRole,
    /// Elections cannot have reached this term.
    #[error("its term {term} is too far beyond {known}, the term of this node")]
    TermTooFar {
        /// The term of the message.
        term: u64,
        /// The term that this node knows.
        known: u64,
    },
    /// The index of an entry does not follow the one before it.
    #[error("it has entry {found} where entry {expected} is expected")]
    Gap {
        /// The expected index.
        expected: u64,
        /// The index in the message.
        found: u64,
    },
    /// The terms and leaders of entries never decrease, and never exceed those of the sender.
    #[error(
        "its entry {index} has term {term}, which contradicts the entries around it or the sender"
    )]
    Order {
        /// Index of the entry.
        index: u64,
        /// The term of the entry.
        term: u64,
    },
    /// Applied entries are committed, so no leader can have a different entry there.
    #[error("its entry {index} differs from the committed entry on this node")]
    NotAsCommitted {
        /// Index of the entry.
        index: u64,
    },
    /// A membership needs one or two non-empty sets of voters, and an address for each voter.
    #[error("it has a membership without voters, or a voter without an address")]
    Membership,
    /// A snapshot must name its last entry.
    #[error("it is a snapshot without a last entry")]
    EmptySnapshot,
    /// A response lacks a field, or says what cannot be true of its request.
    #[error("it is a response that does not fit its request")]
    Unfitting,
}

/// The state of this node that messages are checked against.
#[derive(Debug, Clone, Copy)]
pub(super) struct Known {
    pub(super) me: NodeId,
    /// The vote of this node, or the leader that it follows.
    pub(super) vote: Vote,
    pub(super) applied: Option<LogId>,
}

/// Whether elections can lead from one term to another.
pub(super) fn check_term(known: u64, term: u64) -> Result<(), InvalidMessage> {
    if term > known.saturating_add(TERMS_AHEAD_MAX) {
        return Err(InvalidMessage::TermTooFar { term, known });
    }
    Ok(())
}

fn check_ballot(known: &Known, ballot: &RaftBallot, of_leader: bool) -> Result<(), InvalidMessage> {
    if ballot.node == known.me {
        return Err(InvalidMessage::OwnMessage);
    }
    if ballot.committed != of_leader {
        return Err(InvalidMessage::WrongRole);
    }
    check_term(known.vote.leader_id.term, ballot.term)
}

/// Checks the sender of entries, before the entries are decoded.
pub(super) fn check_leader(
    known: &Known,
    request: &RaftAppendRequest,
) -> Result<(), InvalidMessage> {
    check_ballot(known, &request.ballot, true)
}

/// Checks a candidate and its last entry.
pub(super) fn check_vote(known: &Known, request: &RaftVoteRequest) -> Result<(), InvalidMessage> {
    check_ballot(known, &request.ballot, false)?;
    not_later(&request.ballot, request.last.as_ref())
}

/// Checks a part of a snapshot, except for its bytes.
pub(super) fn check_snapshot(
    known: &Known,
    request: &RaftSnapshotRequest,
) -> Result<(), InvalidMessage> {
    check_ballot(known, &request.ballot, true)?;
    let last = request.last.as_ref().ok_or(InvalidMessage::EmptySnapshot)?;
    not_later(&request.ballot, Some(last))?;
    if let Some(set_by) = &request.membership_id
        && !precedes(log_id_in(set_by), log_id_in(last))
    {
        return Err(order(log_id_in(set_by)));
    }
    check_membership(&request.membership)?;
    check_fits_applied(known, log_id_in(last))
}

/// An entry that fits may still come from another history; `impostors` covers that.
fn check_fits_applied(known: &Known, id: LogId) -> Result<(), InvalidMessage> {
    if known
        .applied
        .is_some_and(|applied| !precedes(id, applied) && !precedes(applied, id))
    {
        return Err(InvalidMessage::NotAsCommitted { index: id.index });
    }
    Ok(())
}

/// Checks entries and the commit index.
pub(super) fn check_entries(
    known: &Known,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), InvalidMessage> {
    if request.vote < known.vote {
        // A delayed message of a replaced leader is not an error. The response names the newer
        // leader, and the entries are ignored.
        return Ok(());
    }
    let leader = request.vote.leader_id;
    let mut before = request.prev_log_id;
    let ids = request.entries.iter().map(|entry| entry.log_id);
    for id in request.prev_log_id.into_iter().chain(ids.clone()) {
        if (id.leader_id.term, id.leader_id.node_id) > (leader.term, leader.node_id) {
            return Err(order(id));
        }
        check_fits_applied(known, id)?;
    }
    for id in ids {
        let expected = before.map_or(0, |before| before.index.saturating_add(1));
        if id.index != expected {
            let found = id.index;
            return Err(InvalidMessage::Gap { expected, found });
        }
        if before.is_some_and(|before| !precedes(before, id)) {
            return Err(order(id));
        }
        before = Some(id);
    }
    if let Some(commit) = request.leader_commit
        && (commit.leader_id > leader
            || before.is_some_and(|last| !precedes(last, commit) && !precedes(commit, last)))
    {
        return Err(order(commit));
    }
    for entry in &request.entries {
        if let EntryPayload::Membership(membership) = &entry.payload {
            check_membership(&membership_out(membership))?;
        }
    }
    Ok(())
}

/// Whether two entries can be in the same log, with `one` at or before `other`.
fn precedes(one: LogId, other: LogId) -> bool {
    one == other || (one.index < other.index && one.leader_id <= other.leader_id)
}

fn order(id: LogId) -> InvalidMessage {
    InvalidMessage::Order {
        index: id.index,
        term: id.leader_id.term,
    }
}

fn not_later(ballot: &RaftBallot, last: Option<&RaftLogId>) -> Result<(), InvalidMessage> {
    let leader = ballot_in(ballot).leader_id;
    match last.map(log_id_in) {
        Some(id) if (id.leader_id.term, id.leader_id.node_id) > (leader.term, leader.node_id) => {
            Err(order(id))
        }
        _ => Ok(()),
    }
}

fn check_membership(membership: &RaftMembership) -> Result<(), InvalidMessage> {
    let has_address = |voter: &NodeId| {
        let mut nodes = membership.nodes.iter();
        nodes.any(|node| node.node_id == *voter && !node.host.is_empty())
    };
    let is_valid = (1..=2).contains(&membership.configs.len())
        && membership
            .configs
            .iter()
            .all(|config| !config.voters.is_empty() && config.voters.iter().all(has_address));
    if is_valid {
        Ok(())
    } else {
        Err(InvalidMessage::Membership)
    }
}
