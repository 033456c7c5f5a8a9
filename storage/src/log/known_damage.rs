//! Decides whether a damaged log stays online. All readers and background tasks follow the same rule.
//!
//! If another replica is complete, the log goes offline, so that the replica makes way and is rebuilt. An only copy stays online and
//! refuses the damaged batches: taking it offline would refuse all others too, and nothing could rebuild it. It goes offline as soon
//! as there is another copy.
//!
//! Recovery reads nothing before the recovery point. Without the file `damaged`, a broker that is restarted before the
//! replica is rebuilt would use the damaged log again, and could lead with it. With the file, the log opens as a suspect one
//! (`suspicion`): it is rebuilt if another replica leads, and can still be elected if the others are lost.

use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::data_dir::layout::{self, SegmentFileKind};
use crate::error::{Damage, IoError, OfflineReason, OpenError, StorageError};
use crate::io::disk::Disk;
use crate::io::small_file;
use crate::log::Log;
use crate::segment::Segment;
use crate::segment::seal::Seal;

/// The damage with which a log is online.
#[derive(Debug, Default)]
pub(crate) struct KnownDamage {
    /// See [`set_has_other_copy`].
    has_other_copy: AtomicBool,
    /// The damaged segments, each with what was last found in it.
    segments: Mutex<Vec<(Weak<Segment>, String)>>,
}

impl KnownDamage {
    /// The segment has matched its seal after all.
    pub(crate) fn forget(&self, segment: &Arc<Segment>) {
        let mut known = self.segments.lock();
        known.retain(|(one, _)| one.as_ptr() != Arc::as_ptr(segment));
    }
}

fn is_in_log(segment: &Weak<Segment>) -> bool {
    segment.upgrade().is_some_and(|segment| !segment.is_gone())
}

/// See [`set_has_other_copy`].
#[must_use]
pub fn has_other_copy(log: &Log) -> bool {
    log.known_damage.has_other_copy.load(Ordering::Relaxed)
}

/// Says whether another replica has all committed records and can take over. Only then does damage take the log offline,
/// also damage that was found before.
pub fn set_has_other_copy(log: &Log, has_other_copy: bool) {
    let known = &log.known_damage;
    let found = {
        let mut segments = known.segments.lock();
        known
            .has_other_copy
            .store(has_other_copy, Ordering::Relaxed);
        segments.retain(|(segment, _)| is_in_log(segment));
        segments.first().map(|(_, found)| found.clone())
    };
    if has_other_copy && let Some(found) = found {
        keep_damage(log, &found);
        log.set_offline(OfflineReason::DamagedBefore(found));
        // The caller may hold locks that the callbacks need, so a flush thread calls them.
        log.request_flush();
    }
}

/// The number of segments with whose damage the log is online.
#[must_use]
pub fn damaged_segments(log: &Log) -> usize {
    let known = log.known_damage.segments.lock();
    known.iter().filter(|(one, _)| is_in_log(one)).count()
}

/// Whether the log stays online with this damage. If so, it is noted, and reads verify its segment again.
pub(crate) fn bears_damage(log: &Log, damage: &Damage) -> bool {
    // Held throughout, so that a copy which appears meanwhile finds the note.
    let mut known = log.known_damage.segments.lock();
    if has_other_copy(log) {
        return false;
    }
    let list = log.segments.list();
    let mut listed = list.iter();
    if let Some(segment) = listed.find(|one| one.path(SegmentFileKind::Log) == damage.file) {
        known.retain(|(one, _)| is_in_log(one) && one.as_ptr() != Arc::as_ptr(segment));
        known.push((Arc::downgrade(segment), damage.to_string()));
        if segment.unverified.on_damage(damage.position) {
            segment.unverified.insert(0..segment.log_bytes());
            tracing::error!(
                topic = %log.meta().topic, partition = %log.meta().partition, segment_end = %segment.end(), %damage,
                "no other complete replica is running, so the log stays online without the damaged batches"
            );
        }
    }
    true
}

/// Evaluates damage that other work than a read has found. Returns the error for that work.
pub(crate) fn on_damage(log: &Log, damage: Damage) -> StorageError {
    if bears_damage(log, &damage) {
        return unreadable(&damage);
    }
    keep_damage(log, &damage);
    StorageError::Offline(log.go_offline(OfflineReason::Damaged(damage)))
}

/// The same for a sealed segment. `None`: the segment was replaced or truncated in the meantime, or the log is offline already.
pub(crate) fn on_damaged_segment(
    log: &Log,
    segment: &Arc<Segment>,
    seal: &Seal,
    damage: Damage,
) -> Option<StorageError> {
    // Holds the lock of trimming and truncation, so that neither happens between the check and the decision.
    let sync = log.lock_sync();
    if !log.segments.contains_sealed(segment, seal) || log.check_online().is_err() {
        return None;
    }
    if bears_damage(log, &damage) {
        return Some(unreadable(&damage));
    }
    keep_damage(log, &damage);
    let (reason, is_first) = log.set_offline(OfflineReason::Damaged(damage));
    drop(sync);
    if is_first {
        log.note_io_failure();
        log.notify_durable();
    }
    Some(StorageError::Offline(reason))
}

/// Records the damage for later starts. Only while the log is online: once it is offline, another log may take its
/// directory.
pub(crate) fn keep_damage(log: &Log, damage: &dyn Display) {
    if log.check_online().is_err() {
        return;
    }
    let path = log.dir.join(layout::DAMAGED);
    if let Err(error) = small_file::leave_note(log.shared.disk(), &path, &damage.to_string()) {
        tracing::warn!(%error, "the next start will not know that the log is damaged");
    }
}

fn unreadable(damage: &Damage) -> StorageError {
    let found = format!("damaged at byte {}: {}", damage.position, damage.kind);
    StorageError::Io(IoError::other("read", &damage.file, &found))
}

/// Refuses a log in which damage was found earlier.
pub(crate) fn check(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    let path = dir.join(layout::DAMAGED);
    match small_file::read_all(disk, &path)? {
        None => Ok(()),
        Some(text) => Err(OpenError::KnownDamage {
            found: String::from_utf8_lossy(&text).into_owned(),
            path,
        }),
    }
}
