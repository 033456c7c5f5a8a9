//! Finds the files of a node that would end its start, before the start has written anything.
//!
//! The directory is not locked yet, and its broker may be running. So only the content of a file is a reason to refuse;
//! an operation that fails is repeated, and reported, by the start itself.

use std::fmt::Display;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use highwater_storage::SmallFileError;
use highwater_storage::disk::FsDisk;
use highwater_storage::durable_file::{self, DurableFileError, FileKind};

use super::snapshot_file::{self, SnapshotError};
use super::state_files::{PURGED, VERSION, VOTE};

/// Checks the vote, and the snapshot if the log is not complete without it. An error names the file and the remedy.
pub fn check_files(dir: &Path) -> Result<(), String> {
    check_state(&dir.join("vote"), VOTE)?;
    if !check_state(&dir.join("purged"), PURGED)? {
        return Ok(());
    }
    let snapshots = snapshot_file::find(dir).unwrap_or_default();
    let Some(path) = snapshots.first() else {
        return Ok(());
    };
    let checked = File::open(path)
        .map_err(SnapshotError::Io)
        .and_then(|mut file| {
            snapshot_file::check_version(&mut file)?;
            snapshot_file::verify(&mut file)
        });
    match checked {
        Err(SnapshotError::Io(error)) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(damaged(path, &"it is too short"))
        }
        Ok(()) | Err(SnapshotError::Io(_)) => Ok(()),
        Err(error @ SnapshotError::Version(_)) => Err(too_new(path, &error)),
        Err(error) => Err(damaged(path, &error)),
    }
}

/// Returns whether the file exists.
fn check_state(path: &Path, kind: FileKind) -> Result<bool, String> {
    match durable_file::read(&FsDisk, path, kind, VERSION) {
        Ok(payload) => Ok(payload.is_some()),
        Err(DurableFileError::Damaged { reason, .. }) => Err(match reason {
            SmallFileError::Version(_) => too_new(path, &reason),
            _ => damaged(path, &reason),
        }),
        Err(_) => Ok(false),
    }
}

fn too_new(path: &Path, reason: &dyn Display) -> String {
    format!("{}: {reason}. Nothing was changed", path.display())
}

fn damaged(path: &Path, reason: &dyn Display) -> String {
    format!(
        "{} is damaged: {reason}; restore the whole directory from a copy, or remove this node from its cluster \
         (`highwater node remove --force`) and start it with an empty data directory. Nothing was changed",
        path.display()
    )
}
