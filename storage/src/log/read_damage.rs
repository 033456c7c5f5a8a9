//! Finds damage before a reader gets it. `known_damage` decides what becomes of the log.
//!
//! Bytes that this process has neither written nor verified are verified when they are first read, and so are all bytes that
//! come from the disk again (`segment::loads`). Other bytes may have changed in the page cache, so they are verified at each read for
//! which nobody else does that ([`recheck`]).
//!
//! # What is verified
//!
//! Verification covers the length, the CRC-32C, the offsets and the leader epoch of each batch. A slice with unverified bytes
//! does not count as resident, so it passes through `cold_read::bring_in`. A *warm* read is one of verified bytes that are in memory.
//! Bytes that this process appended in the last second are exempt, so readers at the tail pay nothing.
//!
//! | reader | which warm reads are verified |
//! |---|---|
//! | Kafka's clients, and coordinators that load their state | all |
//! | Highwater's consumers, followers and queues, which verify checksums themselves | about 50 MB/s for the whole broker |
//!
//! Some changes escape these checks. Bytes may change within a second of their append, or between a read and its response, and
//! the allowances of `header_checks` may be used up. A client that verifies checksums notices changed records, but no checksum of
//! a batch covers its offset or its leader epoch. The scrubber finds all three in the file.
//!
//! # What a reader gets
//!
//! Damage is a bad header or checksum, zeros in place of a batch, a segment that is missing or too short, or an unreadable
//! sector. A lack of descriptors or memory is not damage, and neither is a read that times out or is interrupted.
//!
//! A client whose read meets damage gets `PartitionOffline`, and retries. If the log stays online as an only copy, the batches
//! before and after the damage can still be read. A consumer of Highwater's own protocol then gets a batch with a wrong checksum
//! as it is, because it needs the batch in order to skip it. Kafka's clients, followers, queues and coordinators never get such a
//! batch.

use std::io::ErrorKind;
use std::ops::Range;

use highwater_protocol::ids::Offset;
use highwater_protocol::record_batch::{BatchHeader, verify_batch};

use crate::data_dir::layout::SegmentFileKind;
use crate::error::{Damage, DamageKind, IoError, OfflineReason, ReadError, is_transient};
use crate::io::map::Map;
use crate::log::Log;
use crate::log::known_damage;
use crate::log::read::{ReadSlice, segment_of};
use crate::segment::Segment;
use crate::segment::tail::to_usize;

/// How often [`recheck`] verifies bytes that are in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recheck {
    /// For a reader that may use the records without a look at their checksums.
    Always,
    /// For a reader that verifies them. It cannot tell the log of damage, and would fail for good although another replica is intact.
    WithinAllowance,
}

/// A batch that fails verification.
struct Fault {
    position: u64,
    /// The offset that follows from the batch before; `None` for the first one.
    expected: Option<Offset>,
    kind: DamageKind,
}

/// Verifies the batches in a range of a map: length, checksum, and offsets that follow from the first batch. `check` gets the
/// header and the end position of each.
fn verify_batches(
    map: &Map,
    range: &Range<u64>,
    check: impl Fn(&BatchHeader, u64) -> Result<(), DamageKind>,
) -> Result<(), Fault> {
    let (mut position, mut expected) = (range.start, None);
    while position < range.end {
        let fault = move |kind| Fault {
            position,
            expected,
            kind,
        };
        let rest = map.bytes(to_usize(position)..to_usize(range.end));
        let header = verify_batch(rest).map_err(|error| fault(DamageKind::Batch(error)))?;
        let found = header.base_offset;
        if let Some(expected) = expected.filter(|expected: &Offset| *expected != found) {
            return Err(fault(DamageKind::OffsetGap { expected, found }));
        }
        let end = position + u64::from(header.batch_bytes);
        check(&header, end).map_err(fault)?;
        (position, expected) = (end, Some(header.next_offset()));
    }
    Ok(())
}

/// Whether an error says nothing about the file: the machine lacked something, or the read was not completed in time.
fn may_pass(error: &std::io::Error) -> bool {
    use ErrorKind::{Interrupted, TimedOut, WouldBlock};
    is_transient(error) || matches!(error.kind(), Interrupted | WouldBlock | TimedOut)
}

/// Whether an error says that the disk has lost a file or cannot read it.
pub(crate) fn is_damage(error: &IoError) -> bool {
    error.source.kind() == ErrorKind::NotFound
        || (error.action == "read" && !may_pass(&error.source))
}

/// Verifies whole batches of a segment, unless they are in memory since this process wrote or verified them. The caller has
/// checked the offset of the first one. May wait for the disk.
pub(crate) fn verify_once(
    log: &Log,
    segment: &Segment,
    map: &Map,
    range: &Range<u64>,
) -> Result<(), ReadError> {
    if !segment.unverified.overlaps(range) {
        return Ok(());
    }
    segment.note_load(map, range);
    map.load(to_usize(range.start)..to_usize(range.end))
        .map_err(|source| segment.read_failed(source))?;
    let check = |header: &BatchHeader, end: u64| check_epoch(log, segment, header, end);
    verify_batches(map, range, check).map_err(|fault| {
        let offset = fault.expected.unwrap_or(segment.base);
        segment.damage(fault.position, offset, fault.kind)
    })?;
    segment.unverified.remove(range);
    Ok(())
}

/// Verifies a resident slice, unless it is fresh: another program may have loaded its pages from a faulty disk, or written them.
/// A slice that fails is no longer resident, so `cold_read::bring_in` evaluates it. Does not wait for the disk.
pub fn recheck(log: &Log, slice: &mut ReadSlice, when: Recheck) {
    if slice.is_fresh || !slice.resident {
        return;
    }
    // What a simulated disk shows must not depend on the real time.
    let Some(source) = slice.source.as_ref().filter(|source| source.map.has_file()) else {
        return;
    };
    let (map, positions) = (&source.map, source.positions());
    let bytes = positions.end - positions.start;
    if when == Recheck::WithinAllowance && !log.shared.checksum_checks.pay_for_checksums(bytes) {
        return;
    }
    let segment = source.segment.upgrade();
    let check = |header: &BatchHeader, end: u64| match &segment {
        Some(segment) => check_epoch(log, segment, header, end),
        None => Ok(()),
    };
    if map.populate_read(source.range.clone()).is_ok()
        && verify_batches(map, &positions, check).is_ok()
    {
        return;
    }
    if let Some(segment) = segment {
        segment.unverified.insert(positions);
    }
    slice.resident = false;
}

/// For a reader that has found a wrong checksum at this offset: the next read verifies the batch, and so evaluates the damage.
pub fn distrust(log: &Log, offset: Offset) {
    if let Some(segment) = segment_of(&log.segments.list(), offset) {
        segment.unverified.insert(0..segment.log_bytes());
    }
}

/// Verifies batches in memory whose segment has left the log since they were read.
pub(crate) fn verify_removed(log: &Log, map: &Map, range: &Range<u64>) -> Result<(), Damage> {
    verify_batches(map, range, |_, _| Ok(())).map_err(|fault| Damage {
        file: log.dir().to_owned(),
        position: fault.position,
        offset: fault.expected.unwrap_or_default(),
        recovery_point: log.durable_end(),
        kind: fault.kind,
    })
}

/// The checksum does not cover the epoch of a batch, so it is compared with the epochs of the log.
fn check_epoch(
    log: &Log,
    segment: &Segment,
    header: &BatchHeader,
    end: u64,
) -> Result<(), DamageKind> {
    let found = header.leader_epoch.ok_or(DamageKind::EpochMissing)?;
    let known = log.epoch_at(header.base_offset);
    let Some(expected) = known.filter(|known| *known != found) else {
        return Ok(());
    };
    // After a truncation the epochs are those of other batches. It changes the log end first, and then the segments.
    if header.base_offset >= log.end() || segment.is_gone() || end > segment.log_bytes() {
        return Ok(());
    }
    Err(DamageKind::OtherEpoch { expected, found })
}

/// Evaluates the error of a read, and returns the one for the reader. Takes none of the log's locks that may be held for long.
pub(crate) fn on_failed_read(log: &Log, error: ReadError) -> ReadError {
    let path = match &error {
        ReadError::Damaged(damage) => match &damage.kind {
            DamageKind::Unreadable(source) if may_pass(source) => None,
            _ => Some(&damage.file),
        },
        ReadError::Io(failed) => is_damage(failed).then_some(&failed.path),
        ReadError::OutOfRange { .. } | ReadError::Offline(_) => None,
    };
    let segments = log.segments.list();
    let mut listed = segments.iter();
    let segment = path.and_then(|path| listed.find(|one| one.path(SegmentFileKind::Log) == *path));
    // A segment that has left the log costs it nothing.
    let Some(segment) = segment else {
        return error;
    };
    if let Err(reason) = log.check_online() {
        return ReadError::Offline(reason);
    }
    let base = segment.base;
    let damage = match error {
        ReadError::Damaged(damage) => damage,
        ReadError::Io(failed) if failed.source.kind() == ErrorKind::NotFound => {
            segment.damage(0, base, DamageKind::SegmentMissing { expected: base })
        }
        ReadError::Io(failed) => segment.damage(0, base, DamageKind::Unreadable(failed.source)),
        other => return other,
    };
    if known_damage::bears_damage(log, &damage) {
        return ReadError::Damaged(damage);
    }
    known_damage::keep_damage(log, &damage);
    let (reason, _) = log.set_offline(OfflineReason::Damaged(damage));
    // The reader may hold locks that the callbacks need, so a flush thread calls them.
    log.request_flush();
    ReadError::Offline(reason)
}
