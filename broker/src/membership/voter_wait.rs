//! Ends the wait of a running voter whose metadata log may have lost entries (`broker/quorum/src/proof.rs`).
//!
//! This works through the data directory, because a broker without a controller serves no administrator.

use std::io;
use std::path::{Path, PathBuf};

use highwater_protocol::ids::NodeId;
use highwater_quorum::{Trust, raft_dir};
use highwater_storage::{DirectoryLock, OpenError};
use thiserror::Error;

use crate::cluster::identity::{Identity, IdentityError};

/// The reason why the wait of a voter was not read or not ended.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum VoterWaitError {
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(#[from] OpenError),
    /// The identity of the node cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory is missing, or its node was never part of a cluster.
    #[error("the data directory {0} does not belong to a cluster")]
    NoCluster(PathBuf),
    /// The broker is stopped. Its node stays unproven, because the missing voter may be back by its next start.
    #[error("no broker is running in {0}. Nothing was changed")]
    NotRunning(PathBuf),
    /// A file operation failed. The command can be repeated.
    #[error("the data directory: {0}")]
    Io(#[from] io::Error),
}

/// Whether a running broker makes the election of a controller wait for one more voter.
#[derive(Debug)]
#[non_exhaustive]
pub struct VoterWait {
    /// The node.
    pub node_id: NodeId,
    /// Whether it has recorded that its metadata log may have lost entries.
    pub is_unproven: bool,
    dir: PathBuf,
}

impl VoterWait {
    /// Reads the data directory of a running broker. Changes nothing.
    ///
    /// # Errors
    /// [`VoterWaitError`]
    pub fn read(data_dir: &Path) -> Result<Self, VoterWaitError> {
        let identity = Identity::load(data_dir, None)?
            .ok_or_else(|| VoterWaitError::NoCluster(data_dir.to_owned()))?;
        match DirectoryLock::take(data_dir) {
            Err(OpenError::Locked { .. }) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => return Err(VoterWaitError::NotRunning(data_dir.to_owned())),
        }
        let dir = raft_dir(data_dir, identity.quorum);
        // A directory that this user cannot read would seem to record that the node is proven.
        std::fs::read_dir(&dir)?;
        Ok(Self {
            node_id: identity.node_id,
            is_unproven: Trust::recorded(&dir) != Trust::Proven,
            dir,
        })
    }

    /// Ends the wait. If the node's log has lost entries that only missing voters have, the cluster loses them.
    ///
    /// # Errors
    /// [`VoterWaitError::Io`]
    pub fn end(&self) -> Result<(), VoterWaitError> {
        Ok(Trust::withdraw_all(&self.dir)?)
    }
}
