//! Keeps the last inodes of a file system for the logs that exist, and for the cluster's own.
//!
//! A topic with many partitions or tiny segments could otherwise take them all. No other log could then begin a segment,
//! and the metadata could not record the deletion of that topic.

use std::io;
use std::path::Path;

use highwater_protocol::internal_topics::is_internal;

use crate::error::IoError;
use crate::io::disk::Disk;
use crate::log::partition_meta::PartitionMeta;

/// Enough for the metadata, and for the internal topics, which are created at their first use.
const RESERVE: u64 = 512;

/// The directory and the files with which a log is created.
const OF_NEW_LOG: u64 = 3;

/// The files that a log adds with its first records, or with its next segment.
const OF_GROWTH: u64 = 5;

/// A log with fewer segments has not caused a shortage, and may use the reserve.
const MANY_SEGMENTS: usize = 8;

/// Checks that these logs can be created beside so many others.
pub(crate) fn check_new_logs<'a>(
    disk: &dyn Disk,
    dir: &Path,
    new: impl Iterator<Item = &'a PartitionMeta>,
    existing: usize,
) -> Result<(), IoError> {
    let new = new.filter(|meta| !is_exempt(meta)).count() as u64;
    if new == 0 {
        return Ok(());
    }
    let needed = RESERVE + new * OF_NEW_LOG + (new + existing as u64) * OF_GROWTH;
    check(disk, dir, needed).map_err(IoError::on("create a log in", dir))
}

/// Checks that a log with so many segments can begin another.
pub(crate) fn check_new_segment(
    disk: &dyn Disk,
    dir: &Path,
    meta: &PartitionMeta,
    segments: usize,
) -> Result<(), IoError> {
    if segments < MANY_SEGMENTS || is_exempt(meta) {
        return Ok(());
    }
    check(disk, dir, RESERVE).map_err(IoError::on("begin a segment in", dir))
}

/// Whether a log is one of the cluster's own, which no budget holds up.
pub(crate) fn is_exempt(meta: &PartitionMeta) -> bool {
    is_metadata(meta) || is_internal(meta.topic.as_str())
}

pub(crate) fn is_metadata(meta: &PartitionMeta) -> bool {
    meta.topic.as_str() == "__metadata"
}

fn check(disk: &dyn Disk, dir: &Path, needed: u64) -> io::Result<()> {
    match disk.inodes(dir) {
        Some(inodes) if inodes.free < needed => {
            let free = inodes.free;
            let reason = format!("the last {free} inodes of the disk are kept for other logs");
            Err(io::Error::new(io::ErrorKind::StorageFull, reason))
        }
        _ => Ok(()),
    }
}
