//! Writes the file `purged` again if it is damaged, missing or an older one.
//!
//! It only says up to which entry the snapshot replaces the log, and the last entry of the snapshot is always a correct value.

use std::fs::File;
use std::path::Path;

use highwater_protocol::metadata_version::MetadataVersions;
use highwater_storage::SmallFileError;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::io::durable_file::DurableFileError;
use tracing::warn;

use super::snapshot_file;
use super::state_files::StateFiles;
use super::types::LogId;

/// The last purged entry of a log that starts at `start`. Without a snapshot that reaches the log, the file stays as it is.
pub(super) fn read_or_mend(
    files: &StateFiles,
    dir: &Path,
    start: u64,
) -> Result<Option<LogId>, DurableFileError> {
    let found = files.purged();
    let is_wrong = match &found {
        Ok(purged) => purged.map_or(0, |id| id.index + 1) < start,
        Err(DurableFileError::Damaged { reason, .. }) => {
            !matches!(reason, SmallFileError::Version(_))
        }
        Err(_) => false,
    };
    if !is_wrong {
        return found;
    }
    let Some(last) = end_of_snapshot(dir).filter(|last| last.index + 1 >= start) else {
        return found;
    };
    files.save_purged(last)?;
    warn!(path = %dir.join("purged").display(), "the file was damaged or outdated, and was written again from the snapshot");
    Ok(Some(last))
}

fn end_of_snapshot(dir: &Path) -> Option<LogId> {
    let newest = snapshot_file::find(dir).ok()?.into_iter().next()?;
    let loaded = snapshot_file::read(
        &mut File::open(reach(newest)).ok()?,
        &MetadataVersions::KNOWN,
    );
    loaded.ok()?.meta.last_log_id
}
