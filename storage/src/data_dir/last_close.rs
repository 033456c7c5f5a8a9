//! Keeps the state of the logs at the orderly close of the last incarnation, until the next incarnation begins.
//!
//! A start removes `clean-shutdown` before it opens any log. If it is killed in between, only the copy `last-close` can tell the
//! next start that a log is not the one that was closed. The copy names the engine session of the incarnation, so it is void
//! as soon as `broker-epoch` names another one.

use std::path::Path;

use crate::data_dir::identity::{ClosedLogs, Identity};
use crate::data_dir::layout;
use crate::error::IoError;
use crate::io::disk::Disk;
use crate::io::small_file;
use crate::mutant::{Mutant, mutate};

/// Writes the copy for the session that was closed. The caller makes its name durable.
pub(crate) fn keep(
    disk: &dyn Disk,
    dir: &Path,
    life: &Identity,
    closed: &ClosedLogs,
) -> Result<(), IoError> {
    mutate!(CloseForgotten => return Ok(()));
    let path = dir.join(layout::LAST_CLOSE);
    match small_file::replace_unsynced_name(disk, &path, &closed.encode(life)) {
        // A start needs no free space.
        Err(error) if error.is_disk_full() => {
            tracing::warn!(%error, "only this start can compare the logs with their state at the last stop");
            Ok(())
        }
        written => written,
    }
}

/// Reads the copy; `None` if there is no valid one for this session.
pub(crate) fn read(
    disk: &dyn Disk,
    dir: &Path,
    life: &Identity,
) -> Result<Option<ClosedLogs>, IoError> {
    let bytes = match small_file::read_all(disk, &dir.join(layout::LAST_CLOSE)) {
        Err(error) if error.is_transient() => return Err(error),
        read => read.ok().flatten(),
    };
    Ok(bytes.and_then(|bytes| ClosedLogs::decode(&bytes, life).ok()))
}
