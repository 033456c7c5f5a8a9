//! Writes `data-dir` again after it was damaged or lost.
//!
//! The cluster knows a directory by its id, and `broker-epoch` and `known-logs` begin with that id too. The rest of the
//! file is gone, so the directory then counts as restored from a backup: its start number is outdated, no earlier session
//! is proved, and no journal is replayed.

use std::path::{Path, PathBuf};

use highwater_protocol::ids::{DirectoryId, StartNumber};

use crate::data_dir::identity::{COMPACTION_FORMAT, DirId, IDENTITY_KIND, Identity, Stored};
use crate::data_dir::{known_logs, layout, session};
use crate::engine::DirectoryLock;
use crate::error::IoError;
use crate::io::disk::FsDisk;
use crate::io::small_file::{self, Fields, Kind};

/// The other files whose payload begins with the id of the directory, each with its newest version.
const EVIDENCE: [(&str, Kind, u16); 2] = [
    (layout::BROKER_EPOCH, session::KIND, 1),
    (
        layout::KNOWN_LOGS,
        known_logs::KIND,
        known_logs::SLOTS_VERSION,
    ),
];

/// What a data directory says about its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryIdentity {
    /// `data-dir` has this id.
    Intact(DirectoryId),
    /// `data-dir` is damaged or missing, and another file has this id.
    Lost(DirectoryId),
    /// No file has the id, or another build has written `data-dir`.
    Unknown,
}

impl DirectoryIdentity {
    /// Reads the files. Changes nothing.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn read(dir: &Path) -> Result<Self, IoError> {
        let id = DirectoryId::from_bytes;
        if let Some(bytes) = small_file::read_all(&FsDisk, &Self::path(dir))?
            && small_file::unwrap(IDENTITY_KIND, u16::MAX, &bytes).is_ok()
        {
            let intact = |stored: Stored| Self::Intact(id(stored.identity.dir.into_bytes()));
            return Ok(Stored::decode(&bytes).map_or(Self::Unknown, intact));
        }
        for (name, kind, version) in EVIDENCE {
            let bytes = small_file::read_all(&FsDisk, &dir.join(name))?.unwrap_or_default();
            let payload = small_file::unwrap(kind, version, &bytes);
            if let Ok(found) = payload.and_then(|payload| Fields::new(payload).bytes16()) {
                return Ok(Self::Lost(id(found)));
            }
        }
        Ok(Self::Unknown)
    }

    /// The path of `data-dir`.
    #[must_use]
    pub fn path(dir: &Path) -> PathBuf {
        dir.join(layout::IDENTITY)
    }

    /// The path of `broker-epoch`. Without that file, no replica in the directory counts as complete.
    #[must_use]
    pub fn record_path(dir: &Path) -> PathBuf {
        dir.join(layout::BROKER_EPOCH)
    }

    /// Writes `data-dir` again if it is [lost](Self::Lost). The next start discards a journal.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn mend(dir: &Path, _lock: &DirectoryLock) -> Result<(), IoError> {
        let Self::Lost(id) = Self::read(dir)? else {
            return Ok(());
        };
        let identity = Identity {
            dir: DirId::from_bytes(id.into_bytes()),
            session: DirId::random().into_bytes(),
            start: StartNumber::new(0),
            // An older build must not misread the formats that the directory may have.
            format: COMPACTION_FORMAT,
        };
        small_file::replace(&FsDisk, &Self::path(dir), &identity.encode())
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::BrokerEpoch;

    use super::*;
    use crate::{Engine, EngineOptions};

    #[test]
    fn repairing_a_corrupt_identity_file_restores_the_same_directory_id() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Engine::open(dir.path(), EngineOptions::default()).unwrap();
        let read = || DirectoryIdentity::read(dir.path()).unwrap();
        assert_eq!(read(), DirectoryIdentity::Unknown);
        let engine = open();
        let id = engine.dir_id();
        engine.begin_life(BrokerEpoch::new(7)).unwrap();
        drop(engine);
        assert_eq!(read(), DirectoryIdentity::Intact(id));
        let path = DirectoryIdentity::path(dir.path());
        std::fs::write(&path, small_file::wrap(IDENTITY_KIND, 9, &[1; 40])).unwrap();
        assert_eq!(read(), DirectoryIdentity::Unknown, "a later build wrote it");
        std::fs::write(&path, [0; 56]).unwrap();
        assert_eq!(read(), DirectoryIdentity::Lost(id));
        let lock = DirectoryLock::take(dir.path()).unwrap();
        DirectoryIdentity::mend(dir.path(), &lock).unwrap();
        drop(lock);
        let engine = open();
        assert_eq!(engine.dir_id(), id);
        assert_eq!(engine.start_number(), StartNumber::FIRST);
    }
}
