//! Loads records that are only on the disk, with permits from the scheduler.
//!
//! A fault on a missing page makes the kernel read ahead, by as much as its settings say and past any scheduler. So the pages are
//! requested first, and the faults find them on their way.

use std::ops::Range;
use std::sync::{Arc, Weak};

use crate::engine::background::Shared;
use crate::error::{IoError, ReadError};
use crate::io::map::Map;
use crate::io::scheduler::{PIECE_BYTES, Work};
use crate::log::Log;
use crate::log::read::ReadSlice;
use crate::log::read_damage;
use crate::segment::Segment;

const PIECE: usize = PIECE_BYTES as usize;

/// A thread of the engine loads so much after a cold slice, while the reader is busy with the slice.
const READ_AHEAD_BYTES: usize = 4 << 20;
/// With more readers than this, the disk is busy without reading ahead.
const READ_AHEADS_MAX: usize = 64;

/// Bytes that a reader will probably want next. It keeps neither the segment nor its map.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    segment: Weak<Segment>,
    map: Weak<Map>,
    range: Range<usize>,
    work: Work,
}

impl ReadAhead {
    /// Background task: loads the bytes.
    pub(crate) fn load(self, shared: &Shared) {
        if let Some(map) = self.map.upgrade() {
            load(shared, &self.segment, &map, &self.range, self.work);
        }
    }
}

/// Loads the pieces of a map that a range touches. It ends at the first error, which the reader of those bytes meets again.
fn load(shared: &Shared, segment: &Weak<Segment>, map: &Map, range: &Range<usize>, work: Work) {
    let end = range.end.next_multiple_of(PIECE).min(map.published());
    let is_missing = |at: &usize| map.needs_disk(*at..end.min(at + PIECE));
    let mut start = range.start / PIECE * PIECE;
    while let Some(first) = (start..end).step_by(PIECE).find(is_missing) {
        let pieces = (first..end).step_by(PIECE).take_while(is_missing).count();
        let wanted = (end - first).min(pieces.max(1) * PIECE);
        let permit = shared.scheduler.transfer(work, wanted as u64);
        start = first + permit.bytes as usize;
        // Another reader may have loaded them during the wait.
        let needs_disk = match segment.upgrade() {
            Some(segment) => segment.note_load(map, &(first as u64..start as u64)),
            None => map.needs_disk(first..start),
        };
        if !needs_disk {
            permit.give_back();
            continue;
        }
        map.will_need(first..start);
        if map.populate_read(first..start).is_err() {
            return;
        }
    }
}

/// [`bring_in_for`] a reader that others wait for.
///
/// # Errors
/// The disk fails or bytes are damaged; they must not be used then.
pub fn bring_in(log: &Log, slice: &ReadSlice) -> Result<(), ReadError> {
    bring_in_for(log, Work::UrgentRead, slice)
}

/// Loads the bytes of a slice into memory, and verifies those that come from the disk or are older than this process. Blocks
/// until the work has had its permits for the disk, so do not call this on a thread that must not block. Cheap if the slice is
/// resident.
///
/// # Errors
/// The disk fails or bytes are damaged; they must not be used then.
pub fn bring_in_for(log: &Log, work: Work, slice: &ReadSlice) -> Result<(), ReadError> {
    let Some(source) = slice.source.as_ref().filter(|_| !slice.resident) else {
        return Ok(());
    };
    let (map, range) = (&source.map, &source.range);
    // The next `read` looks at the headers of about as many bytes again, on a thread that must not wait for the disk.
    let next_bytes = (range.len() + PIECE).min(READ_AHEAD_BYTES + PIECE);
    let wanted = range.start..range.end + next_bytes;
    load(&log.shared, &source.segment, map, &wanted, work);
    read_ahead(log, &source.segment, map, wanted.end, work);
    let Some(segment) = source.segment.upgrade() else {
        let loaded = map.populate_read(range.clone());
        loaded.map_err(IoError::on("read", log.dir()))?;
        return Ok(read_damage::verify_removed(log, map, &source.positions())?);
    };
    segment.note_load(map, &source.positions());
    let verified = match map.populate_read(range.clone()) {
        Ok(()) => read_damage::verify_once(log, &segment, map, &source.positions()),
        Err(error) => Err(segment.read_failed(error).into()),
    };
    match verified {
        Err(error) if !segment.is_gone() => Err(read_damage::on_failed_read(log, error)),
        verified => verified,
    }
}

fn read_ahead(log: &Log, segment: &Weak<Segment>, map: &Arc<Map>, from: usize, work: Work) {
    let range = from..map.published().min(from + READ_AHEAD_BYTES);
    let queue = &log.shared.read_ahead;
    if !range.is_empty()
        && log.shared.has_threads()
        && map.needs_disk(range.clone())
        && queue.len() < READ_AHEADS_MAX
    {
        queue.push(ReadAhead {
            segment: Weak::clone(segment),
            map: Arc::downgrade(map),
            range,
            // Nobody waits for these bytes yet.
            work: if work.is_urgent() {
                Work::History
            } else {
                work
            },
        });
    }
}
