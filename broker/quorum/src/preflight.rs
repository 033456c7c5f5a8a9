//! Finds the files of a node that would end its start, before the start has written anything.
//!
//! The directory is not locked yet, and its broker may be running. So only the content of a file is a reason to refuse;
//! an operation that fails is repeated, and reported, by the start itself.

use std::fmt::Display;
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use highwater_storage::SmallFileError;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::io::disk::FsDisk;
use highwater_storage::io::durable_file::{self, DurableFileError, FileKind};

use super::floor::{self, floor_path};
use super::snapshot_file::{self, SnapshotError};
use super::state_files::{PURGED, VERSION, VOTE};

/// Checks the vote, and the snapshot if the log is not complete without it. An error names the file, and for damage
/// the `remedy`.
pub fn check_files(dir: &Path, remedy: &str) -> Result<(), String> {
    check(dir).map_err(|fault| match fault {
        Fault::Damaged(what) => format!("{what}. {remedy}. Nothing was changed"),
        Fault::TooNew(what) => format!("{what}. Nothing was changed"),
    })
}

enum Fault {
    Damaged(String),
    TooNew(String),
}

fn check(dir: &Path) -> Result<(), Fault> {
    check_state(&dir.join("vote"), VOTE)?;
    check_state(&floor_path(dir), floor::KIND)?;
    let snapshots = snapshot_file::find(dir).unwrap_or_default();
    let is_purged = match check_state(&dir.join("purged"), PURGED) {
        // The start writes it again from the snapshot.
        Err(Fault::Damaged(_)) if !snapshots.is_empty() => true,
        checked => checked?,
    };
    let Some(path) = snapshots.first().filter(|_| is_purged) else {
        return Ok(());
    };
    // A flipped bit may look like a later version. That is believed only with a right checksum.
    let checked = File::open(reach(path))
        .map_err(SnapshotError::Io)
        .and_then(|mut file| {
            let version = snapshot_file::check_version(&mut file);
            match (snapshot_file::verify(&mut file), version) {
                (Err(_), Err(SnapshotError::Version(version))) => Ok(Some(version)),
                (verified, version) => version.and(verified).map(|()| None),
            }
        });
    match checked {
        Err(SnapshotError::Io(error)) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(damaged(path, &"it is too short"))
        }
        Ok(None) | Err(SnapshotError::Io(_)) => Ok(()),
        Ok(Some(version)) => Err(damaged(
            path,
            &format!(
                "its checksum is wrong, unless a later build has written it in version {version}"
            ),
        )),
        Err(error @ SnapshotError::Version(_)) => Err(too_new(path, &error)),
        Err(error) => Err(damaged(path, &error)),
    }
}

/// Returns whether the file exists.
fn check_state(path: &Path, kind: FileKind) -> Result<bool, Fault> {
    match durable_file::read(&FsDisk, path, kind, VERSION) {
        Ok(payload) => Ok(payload.is_some()),
        Err(DurableFileError::Damaged { reason, .. }) => Err(match reason {
            SmallFileError::Version(_) => too_new(path, &reason),
            _ => damaged(path, &reason),
        }),
        Err(_) => Ok(false),
    }
}

fn too_new(path: &Path, reason: &dyn Display) -> Fault {
    Fault::TooNew(format!("{}: {reason}", path.display()))
}

fn damaged(path: &Path, reason: &dyn Display) -> Fault {
    Fault::Damaged(format!("{} is damaged: {reason}", path.display()))
}
