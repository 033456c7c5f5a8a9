//! The floor of a node that has lost its vote and its log: the leader's last entry at a time after the loss.
//!
//! That entry follows every entry that was committed with this node's help, and its leader is not older than any that this
//! node has helped to elect. The node therefore behaves as if it had voted for that leader and stored that entry: it
//! follows no older leader, supports no shorter log, and does not stand before it has the entry.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use highwater_protocol::messages::RaftLogId;
use highwater_storage::SmallFileError;
use highwater_storage::io::disk::{Disk, FsDisk};
use highwater_storage::io::durable_file::{self, DurableFileError, FileKind};

use super::state_files::VERSION;
use super::types::LogId;
use super::wire::{decoded, encoded, log_id_in};

pub(super) const KIND: FileKind = *b"RFlr";

/// The file with the floor in `dir`, the directory of the vote. It exists until the node has caught up.
pub fn floor_path(dir: &Path) -> PathBuf {
    dir.join("floor")
}

/// Writes the floor into the empty directory of a stopped node. `last` must be the last entry of a leader that a majority
/// of the voters follows without this node, and of that leader's own term.
///
/// # Errors
/// A file operation failed.
pub fn write_floor(dir: &Path, last: &RaftLogId) -> Result<(), DurableFileError> {
    durable_file::replace(&FsDisk, &floor_path(dir), KIND, VERSION, &encoded(last))
}

pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<LogId>, DurableFileError> {
    let path = floor_path(dir);
    let Some(payload) = durable_file::read(disk, &path, KIND, VERSION)? else {
        return Ok(None);
    };
    let id: RaftLogId = decoded(Bytes::from(payload)).map_err(|_| DurableFileError::Damaged {
        path,
        reason: SmallFileError::Content,
    })?;
    Ok(Some(log_id_in(&id)))
}
