//! Type definitions for openraft: our entries, nodes and snapshots.

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::RaftRecords;

openraft::declare_raft_types!(
    /// The configuration of openraft for the metadata quorum.
    pub(crate) TypeConfig:
        D = RaftRecords,
        R = Outcome,
        NodeId = u64,
        Node = Member,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = tokio::fs::File,
        AsyncRuntime = openraft::TokioRuntime,
);

pub(crate) type Entry = openraft::Entry<TypeConfig>;
pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, Member>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, Member>;
pub(crate) type Snapshot = openraft::Snapshot<TypeConfig>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type Raft = openraft::Raft<TypeConfig>;
pub(crate) type Metrics = openraft::RaftMetrics<u64, Member>;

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
