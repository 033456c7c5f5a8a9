//! Fences: before the name of a segment can stand for other bytes, `journal-fence` voids the log's entries in the journal.
//!
//! The file is in the log's directory, so it needs neither space in the journal nor a journal that works.
//!
//! A truncation, a restart and the creation of a log in place of a deleted one all reuse names, and a replay of old entries would
//! overwrite the new bytes. So the first two sync the log and write a fence before they change it, and a new log gets its fence
//! before its first segment. Opening a log removes the file.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::Journal;
use super::block::{JournalId, Lsn};
use crate::data_dir::layout;
use crate::engine::background::Shared;
use crate::engine::stats::count;
use crate::engine::{LogKey, key};
use crate::error::{IoError, StorageError};
use crate::io::small_file::{self, Fields, Kind, SmallFileError};
use crate::log::{DataState, Log, SyncState};
use crate::mutant::{Mutant, mutate};

const KIND: Kind = *b"HWjf";
const VERSION: u16 = 1;

/// Voids the entries of a log in the blocks of journal `id` before `position`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fence {
    pub(crate) id: JournalId,
    pub(crate) position: Lsn,
}

impl Fence {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let payload = [&self.id[..], &self.position.to_le_bytes()[..]].concat();
        small_file::wrap(KIND, VERSION, &payload)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let mut fields = Fields::new(small_file::unwrap(KIND, VERSION, bytes)?);
        let (id, position) = (fields.bytes16()?, fields.u64()?);
        fields.finish()?;
        Ok(Self { id, position })
    }

    /// Writes the file into the directory of a log. The caller makes its name durable.
    pub(crate) fn write(&self, shared: &Shared, dir: &Path) -> Result<(), IoError> {
        let path = dir.join(layout::JOURNAL_FENCE);
        small_file::replace_unsynced_name(shared.disk(), &path, &self.encode())?;
        count(&shared.counters.journal_fences);
        Ok(())
    }
}

impl Journal {
    /// The fences of those logs that have entries, after the commits in flight.
    pub(crate) fn fences_for(
        &self,
        logs: impl IntoIterator<Item = LogKey>,
    ) -> BTreeMap<LogKey, Fence> {
        let locked = self.quiet();
        let Some(ring) = locked.as_ref() else {
            return BTreeMap::new();
        };
        let fenced = |log: LogKey| ring.fence_for(&log).map(|fence| (log, fence));
        logs.into_iter().filter_map(fenced).collect()
    }
}

/// Prepares a truncation or a restart. While the guard is held, the log has no entry that counts, and neither a commit nor
/// a sync can move its durable end or call its callbacks. After a transient error the log is unchanged.
pub(crate) fn leave_journal<'a>(
    log: &'a Log,
    _sync: &mut SyncState,
) -> Result<MutexGuard<'a, DataState>, StorageError> {
    let _waiter = log.await_syncs();
    let mut data = log.data.lock();
    // The sync that held the lock may have failed.
    log.check_online().map_err(StorageError::Offline)?;
    if let Some(active) = &log.writer.lock().active {
        active.tail.synced_space.store(0, Ordering::Release);
    }
    let mut fences = log.shared.journal.fences_for([key(log.meta())]);
    if let Some((_, fence)) = fences.pop_first() {
        // A crash after the fence may bring the log back whole.
        mutate!(log.sync_before_fence(&mut data)?, FenceBeforeSync => ());
        fence
            .write(&log.shared, &log.dir)
            .and_then(|()| log.shared.disk().sync_names(&log.dir))
            .map_err(|error| log.failed(error))?;
    }
    Ok(data)
}

/// What mutants do in place of the code above.
mod wrong {
    use super::{DataState, Log, MutexGuard, Ordering, StorageError, key};

    impl Log {
        pub(crate) fn leave_journal_unfenced(
            &self,
        ) -> Result<MutexGuard<'_, DataState>, StorageError> {
            let data = self.data.lock();
            self.check_online().map_err(StorageError::Offline)?;
            if let Some(active) = &self.writer.lock().active {
                active.tail.synced_space.store(0, Ordering::Release);
            }
            // This waits for a commit in flight, which is a rule of its own.
            drop(self.shared.journal.fences_for([key(self.meta())]));
            Ok(data)
        }
    }
}
