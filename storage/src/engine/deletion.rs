//! Deletes logs. Their directories are renamed, and the files are removed in the background once that is durable: a crash
//! leaves each log whole or gone.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::data_dir::identity::DirId;
use crate::data_dir::layout;
use crate::engine::background::{Maintenance, Shared};
use crate::engine::{Engine, key, parallel};
use crate::error::{IoError, OfflineReason, StorageError};
use crate::io::disk::Disk;
use crate::log::partition_meta::PartitionMeta;
use crate::mutant::{Mutant, mutate};

/// Directories per task of the maintenance thread, and the threads that remove them. Freeing the blocks of a file may wait
/// for the device.
const REMOVED_TOGETHER: usize = 256;
const REMOVAL_THREADS: usize = 8;

impl Engine {
    /// Deletes a log permanently: it goes offline at once, and its files are removed in the background. Readers keep
    /// what they have.
    ///
    /// # Errors
    /// The log does not exist, or its directory cannot be renamed.
    pub fn delete_log(&self, meta: &PartitionMeta) -> Result<(), StorageError> {
        let mut deleted = self.delete_logs(std::slice::from_ref(meta))?;
        deleted.pop().expect("one result for one log")
    }

    /// Deletes many logs with one sync. Returns the result of each, as of [`Engine::delete_log`].
    ///
    /// # Errors
    /// The sync failed: the logs are offline, and the next start may find any of them.
    pub fn delete_logs(
        &self,
        partitions: &[PartitionMeta],
    ) -> Result<Vec<Result<(), StorageError>>, StorageError> {
        let unique = DirId::random();
        mutate!(UnpinnedBeforeRename => self.shared.journal.forget(partitions.iter().map(key)));
        let renamed = partitions.iter().map(|meta| self.rename_log(meta, unique));
        let renamed: Vec<_> = renamed.collect();
        if renamed.iter().any(Result::is_ok) {
            self.disk().sync_names(self.dir())?;
        }
        let gone = partitions
            .iter()
            .zip(&renamed)
            .filter(|(_, dir)| dir.is_ok());
        self.shared.journal.forget(gone.map(|(meta, _)| key(meta)));
        let mut dirs = Vec::new();
        let deleted = partitions.iter().zip(renamed).map(|(meta, renamed)| {
            dirs.push(renamed?);
            self.on_deleted(&key(meta));
            self.shared.checkpoints.withdraw(&key(meta));
            Ok(())
        });
        let deleted = deleted.collect();
        self.remove_later(&dirs);
        Ok(deleted)
    }

    /// Queues the removal of directories that have the names of deleted ones.
    pub(crate) fn remove_later(&self, dirs: &[PathBuf]) {
        for some in dirs.chunks(REMOVED_TOGETHER) {
            let job = Maintenance::RemoveDirs(some.to_vec());
            self.shared.maintain.push(job);
        }
    }

    /// Takes a log offline and gives its directory the name of a deleted one, which is returned.
    fn rename_log(&self, meta: &PartitionMeta, unique: DirId) -> Result<PathBuf, StorageError> {
        let log = self.logs.lock().remove(&key(meta));
        if let Some(log) = &log {
            // Waits for a sync in progress.
            let _sync = log.lock_sync();
            let mut data = log.data.lock();
            data.has_left_dir = true;
            log.go_offline(OfflineReason::Deleted);
            log.writer.lock().active = None;
        }
        let name = meta.dir_name();
        self.rename_dir(meta, &format!("{name}.{unique}{}", layout::DELETED_SUFFIX))
    }

    /// Gives the directory of a log another name, and returns its new path. The caller syncs the data directory.
    pub(crate) fn rename_dir(
        &self,
        meta: &PartitionMeta,
        name: &str,
    ) -> Result<PathBuf, StorageError> {
        let (path, renamed) = (self.dir().join(meta.dir_name()), self.dir().join(name));
        match self.disk().rename(&path, &renamed) {
            Ok(()) => Ok(renamed),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(StorageError::NotFound { path })
            }
            Err(error) => Err(IoError::on("rename", &path)(error).into()),
        }
    }
}

/// Background task: removes the directories of deleted logs.
pub(crate) fn remove_dirs(shared: &Shared, dirs: &[PathBuf]) {
    parallel::for_each(shared.log_threads().min(REMOVAL_THREADS), dirs, |dir| {
        if let Err(error) = remove_dir(shared.disk(), dir) {
            tracing::warn!(path = %dir.display(), %error, "cannot remove a deleted log; the next start tries again");
        }
    });
}

/// Removes the directory of a log with its files. Files that someone else has put there are kept, and so is the target of
/// a link.
pub(crate) fn remove_dir(disk: &dyn Disk, path: &Path) -> Result<(), IoError> {
    if disk.link_target(path).is_some() {
        return disk.remove_file(path).map_err(IoError::on("remove", path));
    }
    let all = disk.names_in(path)?.into_iter();
    let (mut names, others): (Vec<_>, Vec<_>) = all.partition(|name| layout::belongs_to_log(name));
    // Removed last: after a crash, a segment without this file would look like a log that was lost.
    names.sort_by_key(|name| name == layout::PARTITION_META);
    for file in names.iter().map(|name| path.join(name)) {
        disk.remove_file(&file)
            .map_err(IoError::on("remove", &file))?;
    }
    if let Some(file) = others.first() {
        tracing::warn!(
            path = %path.display(), %file,
            "the log was removed, but its directory has other files; remove it when nobody needs them"
        );
        return Ok(());
    }
    disk.remove_dir(path).map_err(IoError::on("remove", path))
}
