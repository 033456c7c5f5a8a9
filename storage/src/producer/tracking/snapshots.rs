//! When the producer state of a log is saved, and which snapshots stay.
//!
//! The state is copied under the writer lock: at a roll, before a close, every 64 MiB and after many new producers.
//! The copy is written by the sync that makes the preceding batches durable, before the checkpoint. So recovery reads only
//! the headers after the newest snapshot.

use std::time::{Duration, Instant};

use highwater_protocol::ids::Offset;

use super::rebuild::saved_state;
use super::{ProducerTracking, Rebuilt, rebuild};
use crate::data_dir::layout;
use crate::engine::background::FlushReason;
use crate::error::{IoError, ReadError, StorageError};
use crate::log::checkpoint::RecoveryPoint;
use crate::log::trim::remove_if_there;
use crate::log::{Log, SyncState, Writer};
use crate::producer::snapshot::{self as producer_snapshot, ProducerSnapshot};
use crate::producer::tracking::earlier;

/// Minimal interval between snapshots that are due because of what was appended since the last one.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot is due after this many new producers. A rebuild revives all producers after the last snapshot as active ones, and
/// 64 MiB of tiny batches can have so many that new ones would have to wait.
const SNAPSHOT_PRODUCERS: usize = 5000;
/// Finding old snapshots reads the names of all files of the log. So a log may have one more snapshot for so many segments, and
/// removes them together.
pub(crate) const SEGMENTS_PER_EXTRA_SNAPSHOT: usize = 256;

/// Copies the state, which must be that at `point`, for the next sync.
fn copy(log: &Log, writer: &mut Writer, point: &RecoveryPoint) {
    let first_unsealed = || {
        let list = log.segments.list();
        let first = writer.skip_sealed(&list).first();
        first.map_or(point.offset, |first| first.base)
    };
    let transactions = log.transactions.save(first_unsealed);
    writer.producers.copy(point, transactions);
}

/// Called when a segment is finished and the next one begins at `base`, the log end.
pub(crate) fn copy_on_roll(log: &Log, writer: &mut Writer, base: Offset) {
    if writer.producers.is_worth_saving() {
        copy(log, writer, &RecoveryPoint::at_start(base));
    }
}

/// Takes the copies that a sync up to `point`, the log end, must save.
pub(crate) fn take_copies(
    log: &Log,
    writer: &mut Writer,
    sync: &SyncState,
    point: &RecoveryPoint,
) -> Vec<ProducerSnapshot> {
    if is_due(log, sync, &writer.producers) {
        copy(log, writer, point);
    }
    std::mem::take(&mut writer.producers.pending)
}

fn is_due(log: &Log, sync: &SyncState, tracking: &ProducerTracking) -> bool {
    let is_old = |at: Instant| at.elapsed() >= SNAPSHOT_INTERVAL;
    let bytes = log.shared.options.producer_snapshot_bytes.max(1);
    (tracking.unsaved_bytes >= bytes || tracking.state.unsaved >= SNAPSHOT_PRODUCERS)
        && (!log.shared.has_threads() || sync.last_producer_snapshot.is_none_or(is_old))
}

/// Copies the state before the log is closed, for the sync that follows.
pub(crate) fn copy_to_close(log: &Log) {
    let mut writer = log.writer.lock();
    if writer.producers.is_worth_saving() {
        let point = log.present_point(&writer);
        copy(log, &mut writer, &point);
    }
}

/// Writes the copies whose batches are durable. If the disk is full, they wait for the next sync: only the duration
/// of recovery depends on them.
pub(crate) fn write(
    log: &Log,
    sync: &mut SyncState,
    mut snapshots: Vec<ProducerSnapshot>,
) -> Result<(), StorageError> {
    earlier::save_start_producers(log, sync, None)?;
    while let Some(snapshot) = snapshots.first() {
        match write_newest(log, sync, snapshot) {
            Ok(()) => {}
            Err(error) if error.is_transient() => {
                tracing::warn!(log = %log.dir.display(), %error, "cannot save the producers; the next sync tries again");
                log.writer.lock().producers.give_back(snapshots);
                return Ok(());
            }
            Err(error) => return Err(log.failed(error)),
        }
        sync.producer_snapshot = sync.producer_snapshot.max(Some(snapshot.offset));
        sync.last_producer_snapshot = Some(Instant::now());
        snapshots.remove(0);
    }
    Ok(())
}

/// Writes a snapshot, and removes older ones that are no longer needed.
fn write_newest(
    log: &Log,
    sync: &mut SyncState,
    snapshot: &ProducerSnapshot,
) -> Result<(), IoError> {
    let disk = log.shared.disk();
    snapshot.write(disk, &log.dir)?;
    if let Some(left) = sync.snapshots_before_removal.checked_sub(1) {
        sync.snapshots_before_removal = left;
        return Ok(());
    }
    sync.snapshots_before_removal = log.segment_count() / SEGMENTS_PER_EXTRA_SNAPSHOT;
    let mut saved = producer_snapshot::list(disk, &log.dir)?;
    saved.retain(|at| *at <= snapshot.offset);
    let is_kept = earlier::kept_snapshots(log, &saved);
    saved.truncate(saved.len().saturating_sub(producer_snapshot::KEPT));
    for at in saved.into_iter().filter(|at| !is_kept(*at)) {
        remove_if_there(disk, &layout::producer_snapshot_path(&log.dir, at))?;
    }
    Ok(())
}

/// Called before the segments before `to` are removed. From then on, a producer whose batches are all in those
/// segments is known only from snapshots, so there must be a snapshot that is not older than the remaining
/// segments.
pub(crate) fn save_before_trim(
    log: &Log,
    sync: &mut SyncState,
    to: Offset,
) -> Result<(), StorageError> {
    let stays = first_base_past(log, to);
    let first = log.segments.first().map(|first| first.base);
    if first.is_none_or(|first| first >= stays) {
        return Ok(());
    }
    {
        let mut writer = log.writer.lock();
        let saved = sync.producer_snapshot.is_some_and(|saved| saved >= stays);
        if writer.producers.state.is_empty() || saved {
            return Ok(());
        }
        let point = log.present_point(&writer);
        copy(log, &mut writer, &point);
    }
    match log.sync_locked(sync, FlushReason::Checkpoint) {
        // Trimming frees space, so it must not need any.
        Err(StorageError::Io(error)) if error.is_disk_full() => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// Base offset of the first segment with records at or after an offset; the log end if there is none.
fn first_base_past(log: &Log, to: Offset) -> Offset {
    let list = log.segments.list();
    let first = list.iter().find(|segment| segment.end() > to);
    first.map_or(log.end(), |segment| segment.base)
}

/// Removes snapshots that are older than the remaining segments: the batches that they lack are gone.
pub(crate) fn remove_trimmed(log: &Log) {
    let stays = first_base_past(log, log.log_start());
    log.earlier.unsaved.lock().take_if(|one| one.offset < stays);
    let removed = producer_snapshot::remove(log.shared.disk(), &log.dir, |at| at < stays);
    if let Err(error) = removed {
        tracing::warn!(log = %log.dir.display(), %error, "cannot remove old producer snapshots; the next start tries again");
    }
}

/// Rebuilds the producer state for a log that ends at `end`. `None`: there are no producers before or after the
/// truncation.
pub(crate) fn producers_before(log: &Log, end: Offset) -> Result<Option<Rebuilt>, ReadError> {
    if !may_have_producers(log) {
        return Ok(None);
    }
    let disk = log.shared.disk();
    let saved = producer_snapshot::list(disk, &log.dir)?;
    rebuild(disk, &log.dir, &log.segments.list(), &saved, end).map(Some)
}

/// The part of that state that need not be read from the log, and the point in the log after which the rest follows.
pub(crate) fn newest_producers(
    log: &Log,
    end: Offset,
) -> Result<Option<(Rebuilt, RecoveryPoint)>, ReadError> {
    if !may_have_producers(log) {
        return Ok(None);
    }
    let disk = log.shared.disk();
    let saved = producer_snapshot::list(disk, &log.dir)?;
    saved_state(disk, &log.dir, &log.segments.list(), &saved, end).map(Some)
}

pub(super) fn may_have_producers(log: &Log) -> bool {
    // A truncation can bring back a transaction that ended so long ago that its producer is forgotten.
    !log.writer.lock().producers.state.is_empty() || log.transactions.is_used()
}

/// Removes snapshots taken after `end`. The caller syncs the directory.
pub(crate) fn remove_truncated(
    log: &Log,
    sync: &mut SyncState,
    end: Offset,
) -> Result<(), IoError> {
    let disk = log.shared.disk();
    log.earlier.unsaved.lock().take_if(|one| one.offset > end);
    producer_snapshot::remove(disk, &log.dir, |at| at > end)?;
    sync.producer_snapshot = producer_snapshot::list(disk, &log.dir)?.pop();
    Ok(())
}
