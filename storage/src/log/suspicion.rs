//! Marks logs that open, although a start has proof that the disk has lost or changed something in them.
//!
//! - An *incomplete* log may lack records that it had synced. Its replica must not count as complete before it has caught up.
//!   The mark stays until the controller knows, which is at [`Engine::begin_life`].
//! - A *suspect* log is incomplete too, and has a start or leader epochs that catching up would not correct. Its replica must be
//!   rebuilt. The mark stays as long as the log, unless there is no other copy. A log with the file `damaged` is suspect too.
//!
//! Each mark is a file in the directory of the log. It is durable before the evidence goes, so a start that is killed leaves
//! the next one the same doubt.
//!
//! # What leads to a mark
//!
//! | what the start finds | mark |
//! |---|---|
//! | The log ends before its last entry in the journal. | incomplete |
//! | The log start, the log end or the length of the last segment differs from that at the orderly close. | incomplete |
//! | The log starts later than it did at the orderly close. | suspect |
//! | The log has no checkpoint and starts after offset 0, and no orderly close confirms that log start. | suspect |
//! | The last batch before the recovery point has another epoch than `leader-epochs` says. | suspect |
//! | A whole batch after the recovery point has an earlier epoch than the batch before it. | suspect |
//!
//! Neither a kill nor a power loss can cause any of these findings. A torn tail alone leads to no mark.
//!
//! # What the broker does
//!
//! It reports an incomplete log as damaged when it registers, so the replica leaves the ISR and the ELR. The replica keeps its
//! records and catches up. An only copy leads again, in a new leader epoch.
//!
//! As a leader, a suspect log would pass its wrong start or epochs on to the other replicas. So the broker sets it aside and
//! rebuilds it as soon as another broker responds as the leader. The metadata alone is not enough, because it may name a leader
//! that is lost. If the replica is elected instead, the broker removes the mark. Until then the replica knows no high watermark,
//! because a wrong log start does not prove that the records before it were committed.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::data_dir::layout;
use crate::engine::Engine;
use crate::error::{IoError, StorageError};
use crate::io::disk::Disk;
use crate::log::Log;
use crate::log::partition_meta::PartitionMeta;
use crate::log::trim::remove_if_there;

/// The marks of an open log.
#[derive(Debug, Default)]
pub(crate) struct SuspectMarks {
    is_incomplete: AtomicBool,
    is_suspect: AtomicBool,
}

impl SuspectMarks {
    pub(crate) fn set(&self, marks: Marks) {
        let (is_incomplete, is_suspect) = (&self.is_incomplete, &self.is_suspect);
        is_incomplete.store(marks.is_incomplete, Ordering::Release);
        is_suspect.store(marks.is_suspect, Ordering::Release);
    }
}

/// The marks in the directory of a log.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Marks {
    pub(crate) is_incomplete: bool,
    pub(crate) is_suspect: bool,
}

impl Marks {
    /// Marks the log in `dir` as incomplete, durably.
    pub(crate) fn add_incomplete(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        why: &str,
    ) -> Result<(), IoError> {
        tracing::error!(
            log = %dir.display(), why,
            "the disk has lost or changed a part of this log; unless it is the only copy, it counts as complete only when it \
             has caught up"
        );
        write_mark(disk, dir, layout::INCOMPLETE, why)?;
        self.is_incomplete = true;
        Ok(())
    }

    /// Marks the log in `dir` as suspect, durably.
    pub(crate) fn add_suspect(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        why: &str,
    ) -> Result<(), IoError> {
        // `incomplete` comes first, because it is what the controller learns. If a kill left only `suspect`, the replica
        // would stay eligible, and its election would clear the suspicion as if there were no better copy.
        self.add_incomplete(disk, dir, why)?;
        write_mark(disk, dir, layout::SUSPECT, why)?;
        self.is_suspect = true;
        Ok(())
    }
}

fn write_mark(disk: &dyn Disk, dir: &Path, name: &str, why: &str) -> Result<(), IoError> {
    let file = disk.create_file(&dir.join(name))?;
    // The text is for people. Only the name counts, so a full disk need not have space for more.
    let _ = file.write_all_at(format!("{why}\n").as_bytes(), 0);
    disk.sync_names(dir)
}

/// Whether this start has proof that the log lacks records which it had synced. `false` after [`Engine::begin_life`].
#[must_use]
pub fn is_incomplete(log: &Log) -> bool {
    log.suspect_marks.is_incomplete.load(Ordering::Acquire)
}

/// Whether damage was found before this start, or the log start or the leader epochs may be wrong. Catching up corrects
/// none of that, so such a log must be replaced if there is another copy.
#[must_use]
pub fn is_suspect(log: &Log) -> bool {
    log.suspect_marks.is_suspect.load(Ordering::Acquire)
}

/// Takes a suspect log as it is, durably, because there is no better copy.
///
/// # Errors
/// The log is offline, or the disk fails: the log stays suspect.
pub fn clear(log: &Log) -> Result<(), StorageError> {
    let _sync = log.lock_sync();
    log.check_online().map_err(StorageError::Offline)?;
    // Reads find the damage again, as in any only copy.
    remove_if_there(log.shared.disk(), &log.dir.join(layout::DAMAGED))?;
    Ok(remove_mark(
        log,
        layout::SUSPECT,
        &log.suspect_marks.is_suspect,
    )?)
}

fn remove_mark(log: &Log, name: &str, flag: &AtomicBool) -> Result<(), IoError> {
    let disk = log.shared.disk();
    remove_if_there(disk, &log.dir.join(name))?;
    disk.sync_names(&log.dir)?;
    flag.store(false, Ordering::Release);
    Ok(())
}

/// The partitions whose open logs are [incomplete](is_incomplete). Because of any of them,
/// [`Engine::session_evidence`] proves nothing about any log, unless the caller [reports them](Engine::reports_incomplete_logs).
#[must_use]
pub fn incomplete_logs(engine: &Engine) -> Vec<PartitionMeta> {
    let logs = engine.logs();
    let incomplete = logs.iter().filter(|log| is_incomplete(log));
    incomplete.map(|log| log.meta().clone()).collect()
}

/// Removes the marks of incomplete logs, once the controller knows of them.
pub(crate) fn forget_incomplete_logs(engine: &Engine) -> Result<(), IoError> {
    let logs = engine.logs();
    let mut incomplete = logs.iter().filter(|log| is_incomplete(log));
    incomplete
        .try_for_each(|log| remove_mark(log, layout::INCOMPLETE, &log.suspect_marks.is_incomplete))
}
