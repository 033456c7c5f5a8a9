//! The newest snapshot of this node on disk, and its replacement.
//!
//! A new file is written completely before the lock is taken under which it replaces the old one.
//! While the write waits for disk space, other tasks can read the old snapshot, and the state
//! machine continues.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_storage::data_dir::pinned::reach;
use openraft::RaftSnapshotBuilder;
use parking_lot::Mutex;

use super::io_retry::IoRetry;
use super::snapshot_file::{self, Loaded, SnapshotError, Unplaced};
use super::types::{Snapshot, SnapshotMeta, TypeConfig};

/// The newest snapshot on the disk.
#[derive(Debug)]
pub(super) struct SnapshotStore {
    dir: PathBuf,
    /// Locked while a file is renamed, so that a slow build never replaces a newer snapshot.
    newest: Mutex<Option<(SnapshotMeta, PathBuf)>>,
    io_retry: IoRetry,
    /// The versions of the metadata that this build supports.
    known: MetadataVersions,
}

impl SnapshotStore {
    pub(super) fn new(dir: PathBuf, io_retry: IoRetry, known: MetadataVersions) -> Self {
        Self {
            dir,
            newest: Mutex::new(None),
            io_retry,
            known,
        }
    }

    /// Sets the newest snapshot that was found at the start.
    pub(super) fn found(&self, meta: SnapshotMeta, path: PathBuf) {
        *self.newest.lock() = Some((meta, path));
    }

    /// A file for a snapshot that is being received. It has no name, so an aborted transfer leaves
    /// nothing behind.
    pub(super) async fn unnamed_file(&self) -> Result<File, SnapshotError> {
        let dir = self.dir.clone();
        self.with_retries(move || Ok(tempfile::tempfile_in(reach(&dir))?))
            .await
    }

    /// Installs a received snapshot. It replaces any other, because the state machine adopts its
    /// state, even an older one.
    pub(super) async fn install(
        self: &Arc<Self>,
        meta: &SnapshotMeta,
        received: File,
    ) -> Result<Loaded, SnapshotError> {
        let (store, expected) = (Arc::clone(self), meta.clone());
        let received = Arc::new(Mutex::new(received));
        self.with_retries(move || {
            let mut received = received.lock();
            let loaded = snapshot_file::read_announced(&mut received, &expected, &store.known)?;
            let written = snapshot_file::copy(&store.dir, &loaded.meta, &mut received)?;
            store.place(written, &expected, true)?;
            Ok(loaded)
        })
        .await
    }

    /// Renames a written snapshot unless a newer one exists; with `anyway`, also then.
    fn place(
        &self,
        written: Unplaced,
        meta: &SnapshotMeta,
        anyway: bool,
    ) -> Result<(), SnapshotError> {
        let mut newest = self.newest.lock();
        let is_newer = newest
            .as_ref()
            .is_none_or(|(newest, _)| newest.last_log_id <= meta.last_log_id);
        if is_newer || anyway {
            let path = written.place()?;
            snapshot_file::remove_others(&self.dir, &path);
            *newest = Some((meta.clone(), path));
        }
        Ok(())
    }

    /// Opens the newest snapshot. Its file stays readable after a newer one has replaced it.
    fn open(&self) -> Result<Option<Snapshot>, SnapshotError> {
        let newest = self.newest.lock();
        let Some((meta, path)) = &*newest else {
            return Ok(None);
        };
        Ok(Some(Snapshot {
            meta: meta.clone(),
            snapshot: File::open(reach(path))?,
        }))
    }

    /// Returns the newest snapshot if its checksum is correct.
    pub(super) async fn open_verified(self: &Arc<Self>) -> Result<Option<Snapshot>, SnapshotError> {
        let store = Arc::clone(self);
        self.with_retries(move || {
            let Some(mut snapshot) = store.open()? else {
                return Ok(None);
            };
            snapshot_file::verify(&mut snapshot.snapshot)?;
            Ok(Some(snapshot))
        })
        .await
    }

    /// Runs a blocking operation, and repeats it while the machine lacks a resource.
    async fn with_retries<T: Send + 'static>(
        &self,
        work: impl Fn() -> Result<T, SnapshotError> + Send + Sync + 'static,
    ) -> Result<T, SnapshotError> {
        let work = Arc::new(work);
        let mut wait = self.io_retry.for_operation("a snapshot of the metadata");
        loop {
            let turn = Arc::clone(&work);
            let error = match blocking(move || turn()).await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if !error.is_transient() || !wait.again(&error.to_string()).await {
                return Err(error);
            }
        }
    }
}

/// Writes a snapshot of an immutable image.
#[derive(Debug)]
pub(crate) struct Builder {
    pub(super) meta: SnapshotMeta,
    pub(super) image: Arc<ClusterImage>,
    pub(super) store: Arc<SnapshotStore>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = File;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (meta, image) = (self.meta.clone(), Arc::clone(&self.image));
        let store = Arc::clone(&self.store);
        let built = self.store.with_retries(move || {
            let written = snapshot_file::write(&store.dir, &meta, &image)?;
            store.place(written, &meta, false)?;
            store.open()?.ok_or(SnapshotError::Damaged("there is none"))
        });
        built.await.map_err(io::Error::other)
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, SnapshotError> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error).into()))
}
