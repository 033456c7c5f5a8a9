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

impl QuorumError {
    /// Whether this node's files are wrong. A full disk or a build that is too old is no damage.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Log(error) => error.is_damage(),
            Self::Snapshot(SnapshotError::Io(error)) => {
                error.kind() == std::io::ErrorKind::UnexpectedEof
            }
            Self::Snapshot(SnapshotError::Build(_)) | Self::Io(_) => false,
            Self::Snapshot(_) => true,
            Self::Raft(reason) => reports_damage(reason),
        }
    }
}

/// Whether the reason for which openraft stopped is a damaged entry of the log. openraft keeps only the text of an error.
#[must_use]
pub fn reports_damage(reason: &str) -> bool {
    // Whole phrases, because the text may contain paths.
    let signs = [
        "metadata log is damaged at index ",
        "damaged below the recovery point ",
        " is damaged: ",
        "has the index or term of another entry",
        // openraft's own check at the start: the log contradicts the snapshot.
        "inverted log order",
        // No checksum covers the epoch of a batch. One that has grown shows only at the next append.
        "metadata log: the batch has leader epoch ",
    ];
    signs.iter().any(|sign| reason.contains(sign))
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

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::Offset;
    use highwater_storage::{Damage, DamageKind, ReadError};

    use super::*;

    #[test]
    fn log_corruption_is_distinguished_from_other_errors_by_the_error_message() {
        let damage = Damage {
            file: "/data/0.log".into(),
            position: 0,
            offset: Offset::ZERO,
            recovery_point: Offset::ZERO,
            kind: DamageKind::EpochMissing,
        };
        let read = LogStoreError::Read(ReadError::Damaged(damage));
        for error in [read, LogStoreError::Misplaced { index: 1 }] {
            assert!(reports_damage(&error.to_string()), "{error}");
        }
        assert!(!reports_damage("cannot sync /damaged/0.log: no space left"));
    }
}
