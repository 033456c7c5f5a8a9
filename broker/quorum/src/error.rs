//! Errors of the metadata quorum.

use highwater_protocol::ids::NodeId;
use thiserror::Error;

use super::log_store::LogStoreError;
use super::snapshot_file::SnapshotError;

/// The reason why the quorum cannot run on this node.
#[derive(Debug, Error)]
pub enum QuorumError {
    /// The log cannot be used.
    #[error(transparent)]
    Log(#[from] LogStoreError),
    /// The snapshot cannot be used.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The directory cannot be created.
    #[error("directory of the metadata quorum: {0}")]
    Io(#[from] std::io::Error),
    /// openraft rejects the configuration or does not start.
    #[error("metadata quorum: {0}")]
    Raft(String),
}

/// A change was not made, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// This node does not lead in that term. Nothing was proposed.
    #[error("this node does not lead the metadata quorum in that term")]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<NodeId>,
    },
    /// The change was committed in another term than the one in which it was decided, and is
    /// ignored.
    #[error("the leader changed before the change was committed; the change is ignored")]
    NotApplied,
    /// The change contradicts the image and is ignored.
    #[error("the change contradicts the metadata: {0}")]
    Contradiction(String),
    /// The change is too large for one entry. Nothing was proposed.
    #[error("the change has {bytes} bytes, more than the limit of {bytes_max}")]
    TooLarge {
        /// Size of the change.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// This change of the membership is not possible, or not now. Nothing was changed.
    #[error("cannot change the members of the metadata quorum: {0}")]
    Members(String),
    /// The outcome is unknown: the change may still be made.
    #[error("the outcome of the change is unknown, it may still be made: {0}")]
    Unknown(String),
}
