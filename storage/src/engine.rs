//! The logs of one data directory: opening and closing them. See also `creation` and `deletion`.
//!
//! An engine holds the lock of its directory for as long as it lives. The directory of a partition that the caller does not know
//! is left as it is, because the metadata may be out of date, and the partition may be known at the next start.

pub(crate) mod background;
pub(crate) mod changes;
pub(crate) mod creation;
pub(crate) mod deletion;
pub(crate) mod options;
pub mod parallel;
pub mod preallocation;
pub(crate) mod stats;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use highwater_protocol::ids::{PartitionId, ProducerId, TopicId};
use parking_lot::Mutex;

use self::background::{DurableCallback, FlushReason, Shared, Threads, run_maintenance};
use self::changes::Changes;
use self::options::{Durability, EngineOptions, LogOptions};
use self::stats::EngineStats;
use crate::data_dir::checkpoints;
use crate::data_dir::identity::{self, ClosedLog, ClosedLogs, Identity, Stored};
use crate::data_dir::known_logs::KnownLogs;
use crate::data_dir::layout;
use crate::data_dir::pinned::PinnedDir;
use crate::data_dir::session::LastLife;
use crate::data_dir::set_aside;
use crate::error::{IoError, OfflineReason, OpenError, StorageError};
use crate::io::disk::Disk;
use crate::io::scheduler::DiskStats;
use crate::io::small_file;
use crate::journal;
use crate::log::partition_meta::{self, PartitionMeta};
use crate::log::trimmed;
use crate::log::{Log, known_damage, rounds};
use crate::producer::tracking::snapshots;
use crate::recovery::repair;
use crate::recovery::{Recovery, RecoveryReport};

/// Progress of opening the logs of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecoveryProgress {
    /// Logs that were opened or refused.
    pub logs_done: usize,
    /// Logs that were found.
    pub logs_total: usize,
    /// Bytes that were read and verified so far.
    pub scanned_bytes: u64,
}

/// A partition directory that was found, and the result of opening it.
#[derive(Debug)]
pub struct OpenedLog {
    /// The directory.
    pub path: PathBuf,
    /// The partition, if the directory names it.
    pub meta: Option<PartitionMeta>,
    /// The open log, or the reason why it was refused. The files of a refused log are left as they are.
    pub result: OpenResult,
}

/// An open log and its recovery report, or the reason why it was refused.
pub type OpenResult = Result<(Arc<Log>, RecoveryReport), OpenError>;

pub(crate) type LogKey = (TopicId, PartitionId);

/// The storage engine of one broker.
pub struct Engine {
    dir: PathBuf,
    pub(crate) shared: Arc<Shared>,
    /// As at the start. Only its ids never change.
    pub(crate) identity: Identity,
    /// The present content of `data-dir`; see [`Engine::update_identity`].
    pub(crate) stored: Mutex<Stored>,
    pub(crate) last_life: LastLife,
    closed_before: Option<ClosedLogs>,
    /// `None`: it is not known which logs have existed here.
    pub(crate) known_logs: Mutex<Option<KnownLogs>>,
    /// See [`Engine::allow_known_log_slots`].
    pub(crate) may_have_slots: AtomicBool,
    /// Sorted by name, so that a run on a simulated disk can be replayed.
    pub(crate) logs: Mutex<BTreeMap<LogKey, Arc<Log>>>,
    threads: Mutex<Threads>,
    is_closed: AtomicBool,
    /// Held until the engine is dropped.
    _lock: DirectoryLock,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

pub(crate) fn key(meta: &PartitionMeta) -> LogKey {
    (meta.topic_id, meta.partition)
}

/// Exclusive use of a data directory, until it is dropped.
#[derive(Debug)]
pub struct DirectoryLock {
    lock: crate::io::disk::Lock,
}

impl DirectoryLock {
    /// Locks a data directory for work on its files without an [`Engine`], and pins it unless it is pinned already.
    ///
    /// # Errors
    /// [`OpenError::Locked`] while another process uses it, or the error of the file system.
    pub fn take(dir: &Path) -> Result<Self, OpenError> {
        // The lock keeps the pin, and reports a directory that cannot be opened.
        let _pinned = PinnedDir::around(dir).or_else(|| PinnedDir::open(dir).ok());
        Self::take_on(&crate::io::disk::FsDisk, dir)
    }

    pub(crate) fn take_on(disk: &dyn Disk, dir: &Path) -> Result<Self, OpenError> {
        let path = dir.join(layout::LOCK);
        match disk.lock(&path) {
            Ok(lock) => Ok(Self { lock }),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                Err(OpenError::Locked { path })
            }
            Err(error) => Err(OpenError::Io(IoError::on("lock", &path)(error))),
        }
    }
}

impl Engine {
    /// Opens a data directory for exclusive use, and creates it if missing. [`Engine::open_logs`] opens the logs.
    ///
    /// # Errors
    /// Another process uses the directory; it is damaged or of a newer version; the disk fails.
    pub fn open(dir: &Path, options: EngineOptions) -> Result<Arc<Self>, OpenError> {
        let shared = Shared::new(options);
        let disk = shared.disk();
        disk.create_dir_all(dir)
            .map_err(IoError::on("create", dir))?;
        let lock = DirectoryLock::take_on(disk, dir)?;
        let mut last_life = LastLife::find(disk, dir, &lock.lock)?;
        let mut known_logs = None;
        let begun = identity::begin_session(disk, dir, |begun| {
            known_logs = KnownLogs::take_over(disk, dir, begun);
            last_life.take_over(disk, dir, begun)
        })?;
        shared.set_format(begun.identity.format);
        shared.checkpoints.load(disk, dir)?;
        let parent = small_file::parent(dir);
        if !parent.as_os_str().is_empty() {
            // Some file systems refuse to sync directories that belong to others. Then the name of the data directory
            // itself is the operator's responsibility.
            let _ = disk.sync_dir(parent);
        }
        let threads = Threads::start(&shared).map_err(IoError::on("start threads for", dir))?;
        Ok(Arc::new(Self {
            dir: dir.to_owned(),
            shared,
            stored: Mutex::new(begun.stored()),
            identity: begun.identity,
            last_life,
            closed_before: begun.closed,
            known_logs: Mutex::new(known_logs),
            may_have_slots: AtomicBool::new(false),
            logs: Mutex::new(BTreeMap::new()),
            threads: Mutex::new(threads),
            is_closed: AtomicBool::new(false),
            _lock: lock,
        }))
    }

    /// Whether the previous session closed the directory in order.
    #[must_use]
    pub const fn was_clean(&self) -> bool {
        self.closed_before.is_some()
    }

    /// The data directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The file system that contains the directory, for `durable_file`.
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        self.shared.disk()
    }

    /// Allows logs to share one file for their checkpoints, and new logs to leave their `partition.toml` unsynced. An older build
    /// would leave the first outdated and refuse the second, so the cluster must have decided that it needs no such build.
    pub fn allow_shared_checkpoints(&self) {
        self.shared.checkpoints.allow();
    }

    /// The engine's counters.
    #[must_use]
    pub fn stats(&self) -> EngineStats {
        self.shared
            .counters
            .snapshot(self.shared.maps.mapped(), self.shared.journal.is_running())
    }

    /// How the disk is used, by kind of work.
    #[must_use]
    pub fn disk_stats(&self) -> DiskStats {
        self.shared.scheduler.stats()
    }

    /// Whether a commit takes about as long as a round trip over a network.
    #[must_use]
    pub fn has_distant_disk(&self) -> bool {
        self.shared.scheduler.is_distant()
    }

    /// Sets the end of the producer ids that the cluster has allocated. If there are more producers than can be
    /// remembered, those with unallocated ids are forgotten first.
    pub fn on_producer_ids(&self, end: ProducerId) {
        self.shared.producers.on_allocated(end);
    }

    /// The number of idempotent producers that all logs together remember.
    #[must_use]
    pub fn producer_count(&self) -> usize {
        self.shared.producers.held()
    }

    /// Sets the callback that is called after the durable end of a log has advanced and after a log has gone offline,
    /// on the thread that did it. It must not block, and must not flush, trim or truncate the log. Only the first
    /// callback is used.
    pub fn on_durable(&self, callback: DurableCallback) {
        let _ = self.shared.on_durable.set(callback);
    }

    /// The changes of all logs.
    #[must_use]
    pub fn changes(&self) -> &Arc<Changes> {
        &self.shared.changes
    }

    /// The appends that were refused since the start, because their producer was new and had to wait for memory.
    #[must_use]
    pub fn producer_refusals(&self) -> u64 {
        self.shared.producers.refused()
    }

    /// The producers that were forgotten since the start although their retry might still have come.
    #[must_use]
    pub fn producers_forgotten_early(&self) -> u64 {
        self.shared.producers.active_removed()
    }

    /// Returns an open log.
    #[must_use]
    pub fn log(&self, meta: &PartitionMeta) -> Option<Arc<Log>> {
        self.logs.lock().get(&key(meta)).map(Arc::clone)
    }

    /// All open logs, ordered by topic id and partition.
    #[must_use]
    pub fn logs(&self) -> Vec<Arc<Log>> {
        self.logs.lock().values().map(Arc::clone).collect()
    }

    /// Opens all logs of the directory, several at a time. If one cannot be opened, the others still are: each has its
    /// own result. `options_for` returns the options of a partition; if it returns none, the directory is reported and
    /// left as it is. If [`Engine::replay_journal`] fails, the only result is its error, without a partition.
    ///
    /// `progress` is called occasionally, from several threads.
    pub fn open_logs(
        &self,
        options_for: &(dyn Fn(&PartitionMeta) -> Option<LogOptions> + Sync),
        progress: &(dyn Fn(RecoveryProgress) + Sync),
    ) -> Vec<OpenedLog> {
        let list = || {
            self.disk()
                .list(&self.dir)
                .map_err(IoError::on("list", &self.dir))
        };
        let entries = match self.replay_once().and_then(|()| list()) {
            Ok(entries) => entries,
            Err(error) => {
                let result = Err(error.into());
                let (path, meta) = (self.dir.clone(), None);
                return vec![OpenedLog { path, meta, result }];
            }
        };
        let (mut dirs, mut set_aside, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        let mut present = BTreeSet::new();
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            let path = self.dir.join(&entry.name);
            if layout::is_deleted_dir(&entry.name) {
                deleted.push(path);
            } else if let Some(log) = layout::parse_partition_dir_name(&entry.name) {
                present.insert(log);
                dirs.push(path);
            } else if layout::parse_set_aside_name(&entry.name).is_some() {
                set_aside.push(entry.name);
            }
        }
        self.shared.checkpoints.keep_only(&present);
        self.remove_later(&deleted);
        set_aside::queue_review(self, &set_aside);
        dirs.sort();
        let last_close = self.last_life.closed.as_ref();
        let opened = self.open_dirs(&dirs, last_close, options_for, progress);
        self.last_life
            .on_opened(self.shared.disk(), &opened, self.closed_before.as_ref());
        self.know_found(&opened);
        let mut logs = self.logs.lock();
        for (log, _) in opened.iter().filter_map(|one| one.result.as_ref().ok()) {
            logs.insert(key(log.meta()), Arc::clone(log));
        }
        opened
    }

    /// Opens one log like [`Engine::open_logs`], without reading the directories of the others. `None` if there is no
    /// directory that names this partition; a name that cannot be read is an error in the result.
    ///
    /// Does not replay the journal, so the log must never use
    /// [`Log::request_durable`]. The log may change before [`Engine::begin_life`], so it is compared only with what the
    /// previous engine session has closed. Nobody evaluates its marks, so it is refused if damage was found in it earlier.
    pub fn open_log(&self, meta: &PartitionMeta, options: &LogOptions) -> Option<OpenedLog> {
        let (disk, dir) = (self.shared.disk(), self.dir.join(meta.dir_name()));
        let mut opened = match partition_meta::read(disk, &dir) {
            Ok(found) if found == *meta => match known_damage::check(disk, &dir) {
                Ok(()) => self.open_dirs(&[dir], None, &|_| Some(options.clone()), &|_| {}),
                Err(error) => vec![OpenedLog {
                    path: dir,
                    meta: Some(found),
                    result: Err(error),
                }],
            },
            Err(error @ OpenError::Io(_)) => vec![OpenedLog {
                path: dir,
                meta: None,
                result: Err(error),
            }],
            _ => return None,
        };
        self.last_life.on_opened(disk, &opened, None);
        let opened = opened.pop()?;
        if let Ok((log, _)) = &opened.result {
            self.logs.lock().insert(key(meta), Arc::clone(log));
        }
        Some(opened)
    }

    fn open_dirs(
        &self,
        dirs: &[PathBuf],
        last_close: Option<&ClosedLogs>,
        options_for: &(dyn Fn(&PartitionMeta) -> Option<LogOptions> + Sync),
        progress: &(dyn Fn(RecoveryProgress) + Sync),
    ) -> Vec<OpenedLog> {
        let done = AtomicUsize::new(0);
        let scanned = AtomicU64::new(0);
        let report = || {
            progress(RecoveryProgress {
                logs_done: done.load(Ordering::Relaxed),
                logs_total: dirs.len(),
                scanned_bytes: scanned.load(Ordering::Relaxed),
            });
        };
        let on_scanned = |bytes: u64| {
            if bytes > 0 {
                scanned.fetch_add(bytes, Ordering::Relaxed);
                report();
            }
        };
        parallel::for_each(self.shared.log_threads(), dirs, |dir| {
            let (meta, result) = self.open_dir(dir, last_close, options_for, &on_scanned);
            done.fetch_add(1, Ordering::Relaxed);
            report();
            let path = dir.clone();
            OpenedLog { path, meta, result }
        })
    }

    fn open_dir(
        &self,
        dir: &Path,
        last_close: Option<&ClosedLogs>,
        options_for: &(dyn Fn(&PartitionMeta) -> Option<LogOptions> + Sync),
        on_scanned: &(dyn Fn(u64) + Sync),
    ) -> (Option<PartitionMeta>, OpenResult) {
        let meta = match partition_meta::read(self.shared.disk(), dir) {
            Ok(meta) => meta,
            Err(error) => return (None, Err(error)),
        };
        if let Some(log) = self.log(&meta) {
            let report = RecoveryReport {
                clean: true,
                end: log.end(),
                ..RecoveryReport::default()
            };
            return (Some(meta), Ok((log, report)));
        }
        let Some(options) = options_for(&meta) else {
            let path = dir.to_owned();
            return (Some(meta), Err(OpenError::Unknown { path }));
        };
        if let Some(why) = self.shared.journal.why_refused(&key(&meta)) {
            let error = IoError::other("replay the journal into", dir, &why);
            return (Some(meta), Err(error.into()));
        }
        let synced = options.durability == Durability::Synced;
        let closed = self.closed_before.as_ref();
        let closed = closed.and_then(|logs| logs.logs.get(&key(&meta)));
        let expected = last_close.and_then(|logs| logs.logs.get(&key(&meta)));
        let recovery = Recovery {
            shared: &self.shared,
            dir,
            meta: meta.clone(),
            options,
            closed: closed.copied(),
            expected: expected.or(closed).copied(),
            on_scanned,
        };
        let result = recovery.run().and_then(|(log, report)| {
            after_recovery(&log, &report, synced)?;
            Ok((log, report))
        });
        (Some(meta), result)
    }

    /// Runs all queued background tasks on this thread. For [`crate::engine::options::Background::Manual`].
    pub fn run_pending(&self) {
        loop {
            if journal::commit(&self.shared) || rounds::run(&self.shared) {
                continue;
            }
            if let Some(log) = self.shared.flush.try_pop() {
                log.run_flush(FlushReason::Requested);
            } else if let Some((log, reason)) = self.shared.write_back.try_pop() {
                log.run_flush(reason);
            } else if let Some(log) = self.shared.prepare.try_pop() {
                log.prepare();
            } else if let Some(job) = self.shared.maintain.try_pop() {
                run_maintenance(&self.shared, job);
            } else if !checkpoints::write(&self.shared) {
                return;
            }
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Closes the engine in order: everything is synced and checkpointed, preallocated space is freed, and a marker
    /// tells the next start that nothing must be scanned. The journal is removed, unless a log that cannot be synced needs
    /// it. Offline logs are left as they are. All logs are offline afterwards.
    ///
    /// # Errors
    /// The first failure; the other logs were closed nevertheless, and the marker was not written.
    pub fn close(&self) -> Result<(), StorageError> {
        if self.is_closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        self.shared.scheduler.stop();
        self.stop_journal();
        self.threads.lock().stop(&self.shared, false);
        let mut closed = ClosedLogs::default();
        let logs = self.logs();
        let states = parallel::for_each(self.shared.log_threads(), &logs, |log| close_log(log));
        self.close_journal();
        self.shared.checkpoints.close(self.disk());
        for (log, state) in logs.iter().zip(states) {
            if let Some(state) = state? {
                closed.logs.insert(key(log.meta()), state);
            }
        }
        identity::mark_clean(self.disk(), &self.dir, &self.identity, &closed)?;
        Ok(())
    }
}

impl Drop for Engine {
    /// Without [`Engine::close`] the files are left as after a kill, except that the threads have ended.
    fn drop(&mut self) {
        self.threads.lock().stop(&self.shared, true);
        for log in self.logs.lock().values() {
            log.go_offline(OfflineReason::Closed);
        }
        self.shared.journal.abandon();
    }
}

/// Makes recovered data durable if that cannot wait.
fn after_recovery(log: &Arc<Log>, report: &RecoveryReport, synced: bool) -> Result<(), OpenError> {
    if !report.clean && log.size_bytes() > report.scanned_bytes {
        let job = crate::engine::background::Maintenance::Verify(Arc::clone(log));
        log.shared.maintain.push(job);
    }
    let segments = log.segments.list();
    for segment in segments.iter() {
        repair::queue_if_needed(log, segment);
    }
    let is_dirty = log.lock_sync().checkpoint_dirty;
    // A clean start is no proof of this: a log that has lost its newest checkpoint is as it was closed, but has records after
    // its recovery point.
    let is_durable = log.end() == log.durable_end();
    if is_durable && (report.clean || (!report.was_poisoned && !is_dirty)) {
        // Only the last segment may take further appends, and not if compaction wrote it.
        let mut newest_first = segments.iter().rev().enumerate();
        if newest_first.any(|(n, one)| !one.is_sealed() && (n > 0 || one.generation > 0)) {
            log.queue_seal();
        }
        return Ok(());
    }
    if synced || report.was_poisoned {
        // The mark of a failed sync is removed only after a new checkpoint. Otherwise that can follow later.
        let done = if report.was_poisoned {
            log.flush()
        } else {
            log.sync()
        };
        if let Err(StorageError::Io(error)) = &done
            && error.is_transient()
            && log.durable_end() >= log.end()
        {
            // The records are on disk. Without space for the files that describe them, the next start reads them again.
            tracing::warn!(log = %log.dir().display(), %error, "the next start scans this log again");
            log.request_flush();
            return Ok(());
        }
        done.map_err(|error| match error {
            StorageError::Io(error) => OpenError::Io(error),
            other => OpenError::Io(IoError::other("sync", log.dir(), &other)),
        })?;
        let note = log.dir().join(layout::POISONED);
        crate::log::trim::remove_if_there(log.shared.disk(), &note)?;
    } else {
        log.request_flush();
    }
    log.queue_seal();
    Ok(())
}

/// Closes a log in order. `None`: the log is offline, or its state is not known.
fn close_log(log: &Log) -> Result<Option<ClosedLog>, StorageError> {
    if !log.health.is_online() {
        return Ok(None);
    }
    let mut sync = log.lock_sync();
    trimmed::remove_all(log, &mut sync);
    snapshots::copy_to_close(log);
    log.seal_locked(&mut sync)?;
    let end = match log.sync_locked(&mut sync, FlushReason::Checkpoint) {
        // There is no space for the log's own files, so its checkpoint stays in the shared one.
        Err(error)
            if error.is_transient()
                && sync.is_checkpoint_shared
                && log.offsets.synced() == log.end() =>
        {
            log.offsets.synced()
        }
        synced => synced?,
    };
    if !sync.is_checkpoint_shared
        && sync.checkpoint.high_watermark != log.high_watermark_checkpoint()
    {
        let point = sync.checkpoint.recovery_point;
        log.write_checkpoint(&mut sync, point)?;
    }
    let mut writer = log.writer.lock();
    let list = log.segments.list();
    if let Some(active) = writer.active.take() {
        let path = active.segment.path(layout::SegmentFileKind::Log);
        active.tail.close(&path, active.position)?;
    }
    if let Some(prepared) = writer.prepared.take() {
        let _ = log.shared.disk().remove_file(&prepared.path);
    }
    drop(writer);
    log.go_offline(OfflineReason::Closed);
    let has_grown = {
        let _writer = log.writer.lock();
        log.end() != end
    };
    if has_grown {
        // An append has overtaken the close. The next start must not take its records for a fault of the disk.
        return Ok(None);
    }
    // Recovery does not keep a segment that was begun and never written.
    let last = list.iter().rev().find(|segment| segment.log_bytes() > 0);
    Ok(Some(ClosedLog::new(log.log_start(), end, last)))
}
