//! Begins and ends the journal. While `data-dir` may name it, its file is whole and the engine writes its fences.
//!
//! A journal needs ext4 or XFS, and begins only on demand, so that an idle broker does not take the space. Its size is
//! `storage.journal.bytes`, but at most a sixteenth of the free space above `storage.min.free.bytes`. The file is allocated and
//! synced before `data-dir` names it, and is removed only after `data-dir` no longer does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::block::{Block, JournalId, PAGE_BYTES, RING_BYTES_MIN};
use super::ring::Ring;
use super::{COMMIT_SLOTS, Keeping};
use crate::data_dir::identity::{COMPACTION_FORMAT, DirId, NamedJournal};
use crate::data_dir::layout;
use crate::engine::{Engine, parallel};
use crate::error::{IoError, StorageError};
use crate::io::disk::{Disk, DiskFile};
use crate::io::scheduler::Work;
use crate::log::trim::remove_if_there;
use crate::segment::tail::to_usize;

/// With less space to spare, no journal begins.
const SPARE_BYTES_MIN: u64 = 64 << 10;
/// A journal begins after one missed request for each so many of its bytes, so idle brokers never take its space,
const BYTES_PER_MISS: u64 = 64 << 10;
/// but after this many at the latest.
pub(super) const MISSES_MAX: u64 = 64;

/// The size of the journal to begin now, if any.
pub(super) fn bytes_to_begin(configured: u64, bytes_max: u64, misses: u64) -> Option<u64> {
    let bytes = configured.min(bytes_max) / PAGE_BYTES * PAGE_BYTES;
    let is_large_enough = bytes >= RING_BYTES_MIN && bytes_max >= SPARE_BYTES_MIN;
    (is_large_enough && misses >= MISSES_MAX.min(bytes / BYTES_PER_MISS)).then_some(bytes)
}

/// Opens the journal's file for commits, past the page cache if the device takes single pages.
fn open_commit_slot(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn DiskFile>, IoError> {
    let file = disk.open_direct(path).map_err(IoError::on("open", path))?;
    match file.read_at(Block::new(RING_BYTES_MIN).zeros(PAGE_BYTES), 0) {
        // The device needs a larger alignment.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => disk.open_to_write(path),
        read => read.map(|_| file).map_err(IoError::on("read", path)),
    }
}

impl Engine {
    /// Begins, tidies or ends the journal. Call this about once a second and [on demand](Engine::on_journal_demand), on a
    /// thread that may block. Does nothing before [`Engine::replay_journal`] and after [`Engine::close`].
    ///
    /// `bytes_max` is the most disk space that a new journal may take, beside [`crate::EngineOptions::journal_bytes`];
    /// below 64 KiB none begins. It does not affect a journal that runs. With `None` there must be no journal: one that runs
    /// is stopped, and removed by the first call after its logs were synced.
    ///
    /// A journal begins only after [`Engine::allow_compaction`], where [`crate::io::disk::Disk::suits_journal`], and on demand:
    /// when [`crate::Log::request_durable`] has missed it once for each 64 KiB of its size, or 64 times. Older builds refuse the
    /// directory while it has a journal.
    ///
    /// # Errors
    /// The disk is full or failing. Logs are synced directly meanwhile.
    pub fn keep_journal(&self, bytes_max: Option<u64>) -> Result<(), StorageError> {
        let journal = &self.shared.journal;
        let mut keeping = journal.keeping.lock();
        if !keeping.is_replayed || self.is_closed() {
            return Ok(());
        }
        let mut locked = journal.quiet();
        if let Some(ring) = locked.as_mut() {
            if bytes_max.is_none() {
                ring.stop(journal);
            }
            ring.tidy(&self.shared);
            let (may_end, commit_slots) = (ring.may_end(), ring.commit_slots());
            drop(locked);
            if may_end {
                return Ok(self.end_journal()?);
            }
            if (1..COMMIT_SLOTS).contains(&commit_slots) {
                self.add_commit_slots(commit_slots)?;
            }
            return Ok(self.erase_released()?);
        }
        drop(locked);
        let configured = self.shared.options.journal_bytes;
        let misses = journal.misses.load(Ordering::Relaxed);
        if let Some(bytes) = bytes_max.and_then(|most| bytes_to_begin(configured, most, misses))
            && self.may_have_journal(&mut keeping)
        {
            self.begin_journal(bytes)?;
        }
        Ok(())
    }

    /// Allows several commits of the journal to be in flight, from the next [`Engine::keep_journal`] on. Builds that do not know
    /// their blocks refuse the directory while it has such a journal, so the cluster must have decided that it needs none of them.
    pub fn allow_overlapping_commits(&self) {
        let journal = &self.shared.journal;
        journal.may_overlap.store(true, Ordering::Relaxed);
    }

    /// Gives a running journal with so many commit slots all the others, if that is allowed. The caller holds `keeping`.
    fn add_commit_slots(&self, commit_slots: usize) -> Result<(), IoError> {
        let journal = &self.shared.journal;
        if !journal.may_overlap.load(Ordering::Relaxed) {
            return Ok(());
        }
        if self
            .stored
            .lock()
            .journal
            .iter()
            .any(|one| !one.may_overlap)
        {
            self.update_identity(|stored| {
                let named = stored.journal.iter_mut();
                named.for_each(|named| named.may_overlap = true);
            })?;
        }
        for _ in commit_slots..COMMIT_SLOTS {
            let file = open_commit_slot(self.disk(), &self.journal_path())?;
            if let Some(ring) = journal.quiet().as_mut().filter(|ring| ring.is_running()) {
                ring.add_commit_slot(file);
            }
        }
        Ok(())
    }

    /// Ends a journal that runs and is larger than this. Returns whether there was one.
    pub(crate) fn end_journal_above(&self, bytes_max: u64) -> bool {
        let journal = &self.shared.journal;
        if !journal.is_running() || journal.bytes() <= bytes_max {
            return false;
        }
        self.stop_journal();
        let pinned = journal.quiet().as_ref().map(Ring::pinned);
        // A log whose sync fails keeps its pin, and so the journal.
        parallel::for_each(
            self.shared.log_threads(),
            &pinned.unwrap_or_default(),
            |log| {
                let _ = log.sync_before_fence(&mut log.data.lock());
            },
        );
        if let Err(error) = self.keep_journal(Some(0)) {
            tracing::warn!(%error, "cannot end a journal that is too large for the free space");
        }
        true
    }

    /// Sets the function that tells when enough requests have missed a journal. It is called at most once, by an append, and
    /// must not block.
    pub fn on_journal_demand(&self, callback: Box<dyn Fn() + Send + Sync>) {
        *self.shared.journal.on_demand.lock() = Some(callback);
    }

    fn may_have_journal(&self, keeping: &mut Keeping) -> bool {
        if self.shared.format() < COMPACTION_FORMAT || self.has_failed() {
            return false;
        }
        let is_suitable = self.disk().suits_journal(self.dir());
        if !is_suitable && !std::mem::replace(&mut keeping.has_reported_file_system, true) {
            tracing::info!(dir = %self.dir().display(), "the journal needs ext4 or XFS; each log is synced by itself");
        }
        is_suitable
    }

    fn begin_journal(&self, bytes: u64) -> Result<(), IoError> {
        let (path, id) = (self.journal_path(), DirId::random().into_bytes());
        let created = self.create_journal_file(&path, id, bytes);
        let file = created.inspect_err(|_| self.remove_journal_file())?;
        let journal = &self.shared.journal;
        // If the write fails, `data-dir` may name this journal all the same. It is ended then, before another one begins.
        *journal.quiet() = Some(Ring::new(path, id, bytes));
        let named = NamedJournal {
            id,
            logs: BTreeSet::new(),
            may_overlap: journal.may_overlap.load(Ordering::Relaxed),
        };
        self.update_identity(|stored| stored.journal = Some(named))?;
        if let Some(ring) = journal.quiet().as_mut() {
            ring.run(journal, file);
        }
        tracing::info!(bytes, "journal begun");
        self.add_commit_slots(1)?;
        self.write_zeros_ahead(bytes)
    }

    fn create_journal_file(
        &self,
        path: &Path,
        id: JournalId,
        bytes: u64,
    ) -> Result<Arc<dyn DiskFile>, IoError> {
        let disk = self.disk();
        let allocated = disk.create_file(path)?.allocate(0..bytes);
        allocated.map_err(IoError::on("allocate", path))?;
        let (file, mut block) = (open_commit_slot(disk, path)?, Block::new(bytes));
        let written = file.write_all_at(block.finish(id, 0, 0), 0);
        written.map_err(IoError::on("write", path))?;
        file.sync_data().map_err(IoError::on("sync", path))?;
        disk.sync_names(self.dir())?;
        Ok(file)
    }

    /// Fills a new journal with zeros from its head on, while it runs. The first write of a page changes the metadata of the file,
    /// which would make each commit of the first lap three writes in a row. The caller holds `keeping`.
    pub(super) fn write_zeros_ahead(&self, bytes: u64) -> Result<(), IoError> {
        let path = self.journal_path();
        let (file, mut block) = (open_commit_slot(self.disk(), &path)?, Block::new(bytes));
        let zeros = block.zeros(bytes);
        let mut at = 0;
        while at < bytes && !self.is_closed() {
            let wanted = (bytes - at).min(zeros.len() as u64);
            let permit = self.shared.scheduler.transfer(Work::WriteBack, wanted);
            // No block may get its place until the zeros are written, or they could overwrite it.
            let locked = self.shared.journal.quiet();
            let Some(head) = locked.as_ref().and_then(Ring::head) else {
                break;
            };
            let from = at.max(head).min(bytes);
            at = bytes.min(from + permit.bytes);
            let written = file.write_all_at(&zeros[..to_usize(at - from)], from);
            written.map_err(IoError::on("write", &path))?;
        }
        Ok(())
    }

    /// Overwrites [old blocks](Ring::due_for_erasing) with zeros. The caller holds `keeping`.
    fn erase_released(&self) -> Result<(), IoError> {
        let journal = &self.shared.journal;
        let due = journal.ring.lock().as_ref().and_then(Ring::due_for_erasing);
        let Some(mut left) = due.map(|due| due.end - due.start) else {
            return Ok(());
        };
        let (path, bytes) = (self.journal_path(), journal.bytes.load(Ordering::Relaxed));
        let (file, mut block) = (open_commit_slot(self.disk(), &path)?, Block::new(bytes));
        let zeros = block.zeros(left);
        while left > 0 && !self.is_closed() {
            let wanted = left.min(zeros.len() as u64);
            let permit = self.shared.scheduler.transfer(Work::WriteBack, wanted);
            // The head may have moved on. No block may get its place until the zeros are written, or they could overwrite it.
            let mut locked = journal.quiet();
            let Some((due, ring)) = locked
                .as_mut()
                .and_then(|ring| Some((ring.due_for_erasing()?, ring)))
            else {
                break;
            };
            let offset = due.start % bytes;
            let length = permit.bytes.min(due.end - due.start).min(bytes - offset);
            let written = file.write_all_at(&zeros[..to_usize(length)], offset);
            written.map_err(IoError::on("write", &path))?;
            ring.erased_to = due.start + length;
            left = due.end - ring.erased_to;
        }
        file.sync_data().map_err(IoError::on("sync", &path))
    }

    /// Removes a journal whose entries no log needs. The caller holds `keeping`.
    pub(super) fn end_journal(&self) -> Result<(), IoError> {
        self.update_identity(|stored| stored.journal = None)?;
        *self.shared.journal.quiet() = None;
        self.remove_journal_file();
        Ok(())
    }

    pub(super) fn remove_journal_file(&self) {
        if let Err(error) = remove_if_there(self.disk(), &self.journal_path()) {
            tracing::warn!(%error, "cannot remove an unused journal; the next start tries again");
        }
    }

    pub(super) fn journal_path(&self) -> PathBuf {
        self.dir().join(layout::JOURNAL)
    }

    /// Waits for a journal that is being begun, and stops it. This is the first step of an orderly close.
    pub(crate) fn stop_journal(&self) {
        let journal = &self.shared.journal;
        let _keeping = journal.keeping.lock();
        if let Some(ring) = journal.quiet().as_mut() {
            ring.stop(journal);
        }
    }

    /// Ends the journal after the logs were closed, unless a log needs it. One that was never replayed stays too.
    pub(crate) fn close_journal(&self) {
        let journal = &self.shared.journal;
        let _keeping = journal.keeping.lock();
        let pinned = journal.quiet().as_ref().map(Ring::pinned);
        for log in pinned.unwrap_or_default() {
            log.write_back(&mut log.data.lock());
        }
        let may_end = journal.quiet().as_mut().is_some_and(Ring::may_end);
        if may_end && let Err(error) = self.end_journal() {
            tracing::warn!(%error, "cannot end the journal; the next start replays it");
        }
    }
}
