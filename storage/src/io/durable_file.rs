//! Small files that must be correct after any crash: a vote, an epoch, an identity.
//!
//! A file is replaced as a whole: written to `<name>.tmp`, synced, renamed over the old one, and then the directory is
//! synced. A crash leaves the old content or the new one, never a mixture; after [`replace`] has returned, it is the
//! new one. The content is in an envelope with a kind, a version and a checksum (`docs/internals/DISK-FORMATS.md`, "Small files").
//!
//! A file that exists but is unreadable is an error and never counts as missing: a node that forgets a vote could vote
//! twice.

use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::error::IoError;
use crate::io::disk::Disk;
use crate::io::small_file::{self, SmallFileError};

/// Four ASCII letters that identify the kind of a file, so that no file is mistaken for another. Kinds that begin with
/// `HW` are reserved for this crate.
pub type FileKind = [u8; 4];

/// Maximal length of a file's content, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 20;

/// Why a file could not be read or replaced.
#[derive(Debug, Error)]
pub enum DurableFileError {
    /// A file operation failed. After a failed [`replace`] the file may have the old content or the new one: rely on
    /// neither before a later [`replace`] has succeeded.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The file exists but is invalid.
    #[error("{path} is damaged: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        #[source]
        reason: SmallFileError,
    },
    /// The content is longer than [`PAYLOAD_BYTES_MAX`]. Nothing was written.
    #[error(
        "{path}: {bytes} bytes are more than the {PAYLOAD_BYTES_MAX} that such a file may have"
    )]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Length of the content.
        bytes: usize,
    },
}

impl DurableFileError {
    /// Whether the disk is full: the operation may be retried when there is space.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io(error) if error.is_disk_full())
    }

    /// Whether the machine lacked some resource: the operation may be retried later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Io(error) if error.is_transient())
    }
}

/// Reads the content of a file; `None` if it does not exist. `version` is the newest version that the caller
/// understands.
///
/// # Errors
/// The file is of another kind, of a newer version or damaged; the disk fails.
pub fn read(
    disk: &dyn Disk,
    path: &Path,
    kind: FileKind,
    version: u16,
) -> Result<Option<Vec<u8>>, DurableFileError> {
    let Some(bytes) = small_file::read_all(disk, path)? else {
        return Ok(None);
    };
    let payload = small_file::unwrap(kind, version, &bytes).map_err(|reason| {
        let path = path.to_owned();
        DurableFileError::Damaged { path, reason }
    })?;
    Ok(Some(payload.to_vec()))
}

/// Replaces the content of a file, and creates it if missing. Durable when this returns. The directory must exist; two
/// callers must not replace the same file at the same time.
///
/// # Errors
/// [`DurableFileError::Io`] describes what is on disk then; the content is too large.
pub fn replace(
    disk: &dyn Disk,
    path: &Path,
    kind: FileKind,
    version: u16,
    payload: &[u8],
) -> Result<(), DurableFileError> {
    if payload.len() > PAYLOAD_BYTES_MAX {
        return Err(DurableFileError::TooLarge {
            path: path.to_owned(),
            bytes: payload.len(),
        });
    }
    small_file::replace(disk, path, &small_file::wrap(kind, version, payload))?;
    Ok(())
}

/// Removes a file if it exists. Durable when this returns.
///
/// # Errors
/// The disk fails: the file may or may not exist.
pub fn remove(disk: &dyn Disk, path: &Path) -> Result<(), DurableFileError> {
    crate::log::trim::remove_if_there(disk, path)?;
    disk.sync_names(small_file::parent(path))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::disk::FsDisk;
    use crate::io::sim_disk::{Dice, SimDisk};

    const KIND: FileKind = *b"vote";

    fn path() -> &'static Path {
        Path::new("/data/raft/vote")
    }

    #[test]
    fn a_durable_file_is_read_back_only_if_its_type_and_format_version_are_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("vote");
        assert_eq!(read(&FsDisk, &path, KIND, 1).unwrap(), None);
        replace(&FsDisk, &path, KIND, 1, b"").unwrap();
        assert_eq!(read(&FsDisk, &path, KIND, 1).unwrap().unwrap(), b"");
        replace(&FsDisk, &path, KIND, 2, b"seven").unwrap();
        assert_eq!(read(&FsDisk, &path, KIND, 3).unwrap().unwrap(), b"seven");
        for (kind, version) in [(*b"else", 2), (KIND, 1)] {
            let error = read(&FsDisk, &path, kind, version).unwrap_err();
            assert!(matches!(error, DurableFileError::Damaged { .. }), "{error}");
        }
        std::fs::write(&path, b"").unwrap();
        let error = read(&FsDisk, &path, KIND, 3).unwrap_err();
        let is_damaged = matches!(error, DurableFileError::Damaged { .. });
        assert!(is_damaged, "an empty file is not an absent one: {error}");
        remove(&FsDisk, &path).unwrap();
        remove(&FsDisk, &path).unwrap();
        assert_eq!(read(&FsDisk, &path, KIND, 3).unwrap(), None);
        let error = replace(&FsDisk, &path, KIND, 1, &vec![0; PAYLOAD_BYTES_MAX + 1]).unwrap_err();
        let is_too_large = matches!(error, DurableFileError::TooLarge { .. });
        assert!(is_too_large, "{error}");
    }

    /// A power loss at any step leaves the old or the new content, and the new one once `replace` has returned.
    #[test]
    fn a_crash_at_any_step_leaves_the_old_or_the_new_content() {
        let (mut old, mut new) = (0, 0);
        for step in 0..12 {
            for seed in 0..20 {
                let disk = SimDisk::new();
                disk.create_dir_all(path().parent().unwrap()).unwrap();
                replace(&disk, path(), KIND, 1, &[1; 9000]).unwrap();
                disk.sync_dir(Path::new("/data")).unwrap();
                disk.lose_power_after(step);
                let outcome = replace(&disk, path(), KIND, 1, &[2; 5000]);
                disk.crash(&mut Dice::new(seed * 1000 + step));
                let found = read(&disk, path(), KIND, 1).unwrap().unwrap();
                if outcome.is_ok() || found[0] == 2 {
                    assert_eq!(found, [2; 5000], "step {step}, seed {seed}");
                    new += 1;
                } else {
                    assert_eq!(found, [1; 9000], "step {step}, seed {seed}");
                    old += 1;
                }
            }
        }
        assert!(old > 0 && new > 0, "{old} {new}");
    }

    #[test]
    fn a_failed_sync_keeps_the_old_content_and_the_next_replace_is_durable() {
        let disk = SimDisk::new();
        disk.create_dir_all(path().parent().unwrap()).unwrap();
        replace(&disk, path(), KIND, 1, b"one").unwrap();
        disk.fail_sync_after(0);
        assert!(replace(&disk, path(), KIND, 1, b"two").is_err());
        assert_eq!(read(&disk, path(), KIND, 1).unwrap().unwrap(), b"one");
        replace(&disk, path(), KIND, 1, b"three").unwrap();
        disk.crash(&mut Dice::new(1));
        assert_eq!(read(&disk, path(), KIND, 1).unwrap().unwrap(), b"three");
    }
}
