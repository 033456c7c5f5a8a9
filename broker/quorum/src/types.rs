//! Type definitions for openraft: our entries, nodes and snapshots.

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::RaftRecords;
use openraft::type_config::alias;

use super::state_machine::StateMachine;

openraft::declare_raft_types!(
    /// The configuration of openraft for the metadata quorum.
    pub(crate) TypeConfig:
        D = RaftRecords,
        R = Outcome,
        NodeId = u64,
        Node = Member,
);

pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Membership = alias::MembershipOf<TypeConfig>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type MembershipState = alias::MembershipStateOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, std::fs::File>;
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// The address of a node when it became a member. Messages are sent to its current address, which
/// the peers' address book has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// The outcome of applying an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The entry's records, if any, are part of the image.
    Applied,
    /// The records were decided in this other term, and are ignored.
    OtherTerm(u64),
    /// The records contradict the image, and all of them are ignored.
    Contradiction(String),
}

/// The id of the entry that the leader `node` of `term` has written at `index`.
pub(crate) fn log_id(term: u64, node: u64, index: u64) -> LogId {
    let leader = LeaderId {
        term,
        node_id: node,
    };
    LogId::new(leader, index)
}

/// Converts a node id to openraft's type.
pub(crate) fn raft_id(node: NodeId) -> u64 {
    node.get().into()
}

/// Converts openraft's id back to a node id.
pub(crate) fn node_id(id: u64) -> NodeId {
    debug_assert!(u32::try_from(id).is_ok());
    // Never truncates, because `raft_id` made every id that openraft has.
    NodeId::new(id as u32)
}
