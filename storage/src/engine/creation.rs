//! Creates logs. All logs of a call take each step together, so that they share the commits of the file system's journal, the
//! sync of the data directory and the write of `known-logs`. A crash at any step is harmless:
//!
//! 1. The directories are created. One without `partition.toml` is not a log, and the next attempt reuses it.
//! 2. Each gets `partition.toml` and the empty file of its first segment. A crash leaves a directory as in step 1, or an empty
//!    log that may lack that file. The content of `partition.toml` is not synced, because a log opens without it.
//! 3. Each directory is synced, and then the data directory. A crash leaves an empty log, which the next start syncs and adds to
//!    `known-logs`.
//! 4. One write names all logs in `known-logs`.
//!
//! So the name of the first segment is durable before the log is in use, and the first record needs only the sync of its bytes. A
//! start cannot know whether the name of an empty first file is durable, so the first sync after it includes the directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::ids::Offset;
use parking_lot::Mutex;

use crate::data_dir::inodes;
use crate::data_dir::layout::{self, SegmentFileKind};
use crate::engine::background::Shared;
use crate::engine::deletion::remove_dir;
use crate::engine::options::LogOptions;
use crate::engine::{Engine, key, parallel};
use crate::error::{IoError, StorageError};
use crate::journal::fence::Fence;
use crate::log::partition_meta::{self, PartitionMeta};
use crate::log::{Log, LogParts};
use crate::mutant::{Mutant, mutate};

impl Engine {
    /// Creates an empty log. Its directory is durable when this returns.
    ///
    /// # Errors
    /// The log exists already; the disk is full or failing; there are `logs_max` logs.
    pub fn create_log(
        &self,
        meta: PartitionMeta,
        options: LogOptions,
    ) -> Result<Arc<Log>, StorageError> {
        let mut logs = self.create_logs(vec![(meta, options)])?;
        Ok(logs.pop().expect("one log for one partition"))
    }

    /// Creates many empty logs, much faster than one by one. If one cannot be created, none is.
    ///
    /// # Errors
    /// As [`Engine::create_log`].
    pub fn create_logs(
        &self,
        partitions: Vec<(PartitionMeta, LogOptions)>,
    ) -> Result<Vec<Arc<Log>>, StorageError> {
        if self.stored.lock().journal.is_some() {
            // A later replay would write the entries of a deleted log into its successor.
            self.replay_once()?;
        }
        let existing = self.logs.lock().len();
        let new = partitions.iter().map(|(meta, _)| meta);
        let counted = new.clone().filter(|meta| !inodes::is_exempt(meta)).count();
        if counted > self.shared.options.logs_max.saturating_sub(existing) {
            let action = "fit more logs into the memory than are in";
            let source = std::io::Error::from_raw_os_error(libc::ENOMEM);
            return Err(IoError::on(action, self.dir())(source).into());
        }
        inodes::check_new_logs(self.disk(), self.dir(), new, existing)?;
        let mut made = Vec::with_capacity(partitions.len());
        // On one thread: the file system locks the data directory for each new name.
        let created = partitions
            .iter()
            .try_for_each(|(meta, _)| self.make_dir(meta).map(|dir| made.push((meta, dir))))
            .and_then(|()| Ok(self.fill_dirs(&made)?));
        if let Err(error) = created {
            for (_, dir) in made {
                // A leftover directory has no records and is later found as an unknown log.
                let _ = remove_dir(self.disk(), &dir);
            }
            return Err(error);
        }
        let mut logs = self.logs.lock();
        let created = partitions.into_iter().map(|(meta, options)| {
            let dir = self.dir().join(meta.dir_name());
            let parts = LogParts {
                options,
                has_first_file: true,
                ..LogParts::default()
            };
            let log = Log::new(&self.shared, meta, &dir, parts);
            logs.insert(key(log.meta()), Arc::clone(&log));
            log
        });
        Ok(created.collect())
    }

    /// Creates the directory of a log, which must not exist yet.
    fn make_dir(&self, meta: &PartitionMeta) -> Result<PathBuf, StorageError> {
        let disk = self.disk();
        let path = self.dir().join(meta.dir_name());
        // A crash before the first sync leaves an empty directory.
        let names = disk.names_in(&path).unwrap_or_default();
        let exists = !names.iter().all(|name| layout::is_disposable(name));
        if exists || self.logs.lock().contains_key(&key(meta)) {
            return Err(StorageError::AlreadyExists { path });
        }
        disk.create_dir_all(&path)
            .map_err(IoError::on("create", &path))?;
        Ok(path)
    }

    /// Turns empty directories into durable logs.
    fn fill_dirs(&self, dirs: &[(&PartitionMeta, PathBuf)]) -> Result<(), IoError> {
        let disk = self.disk();
        let keys: Vec<_> = dirs.iter().map(|(meta, _)| key(meta)).collect();
        mutate!(self.shared.checkpoints.clear(disk, &keys)?, NewLogInheritsCheckpoint => ());
        let fences = self.shared.journal.fences_for(keys.iter().copied());
        self.try_each(dirs, |(meta, dir)| {
            write_files(&self.shared, meta, dir, fences.get(&key(meta)))
        })?;
        mutate!(self.try_each(dirs, |(_, dir)| disk.sync_names(dir))?, NewLogNotSynced => ());
        disk.sync_names(self.dir())?;
        self.know_logs(keys.into_iter())
    }

    /// Runs a step for all items, several at a time, until it fails for one.
    pub(crate) fn try_each<T: Sync>(
        &self,
        items: &[T],
        step: impl Fn(&T) -> Result<(), IoError> + Sync,
    ) -> Result<(), IoError> {
        let first_error = Mutex::new(None);
        parallel::for_each(self.shared.log_threads(), items, |item| {
            if first_error.lock().is_none()
                && let Err(error) = step(item)
            {
                first_error.lock().get_or_insert(error);
            }
        });
        first_error.into_inner().map_or(Ok(()), Err)
    }
}

/// Writes the files of an empty log, whose names are durable once the directory is synced. The file of the first segment
/// is among them, so that the first record need not sync the directory again.
fn write_files(
    shared: &Shared,
    meta: &PartitionMeta,
    dir: &Path,
    fence: Option<&Fence>,
) -> Result<(), IoError> {
    let disk = shared.disk();
    // Older builds refuse an incomplete file, and the cluster's own logs are recognized by the name in it.
    if shared.checkpoints.is_allowed() && !inodes::is_exempt(meta) {
        partition_meta::write_unsynced(disk, dir, meta)?;
    } else {
        partition_meta::write(disk, dir, meta)?;
    }
    if let Some(fence) = mutate!(fence, NewLogNotFenced => None) {
        fence.write(shared, dir)?;
    }
    let first = layout::segment_path(dir, Offset::ZERO, SegmentFileKind::Log);
    disk.create_file(&first).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::options::EngineOptions;
    use crate::io::sim_disk::SimDisk;
    use crate::testing::{self, partition};

    #[test]
    fn a_log_that_does_not_fit_into_the_memory_waits_until_another_is_deleted() {
        let options = EngineOptions {
            logs_max: 1,
            ..testing::simulated(&SimDisk::new())
        };
        let engine = Engine::open(Path::new("/data"), options).unwrap();
        testing::create(&engine, partition(0));
        let refused = engine.create_log(partition(1), LogOptions::default());
        assert!(refused.is_err_and(|error| error.is_transient()));
        engine.delete_log(&partition(0)).unwrap();
        testing::create(&engine, partition(1));
    }
}
