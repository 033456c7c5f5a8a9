//! The checkpoint of a log: its recovery point, log start and high watermark.
//!
//! The file has two slots, 4096 bytes apart so that one torn write never damages both. A new value overwrites the older
//! slot; the valid slot with the higher sequence number counts. As long as the log only grows, every recovery point
//! that was ever written remains valid, so an old value only costs time. Where that does not hold (a truncation),
//! *both* slots are written and synced first: `write_both`.
//!
//! A newer checkpoint may be in the file that all logs share (`data_dir::checkpoints`).

use std::path::Path;
use std::sync::Arc;

use highwater_protocol::ids::Offset;

use crate::error::IoError;
use crate::io::disk::{Disk, DiskFile};
use crate::io::small_file::{self, Fields, Kind, SmallFileError, require};
use crate::segment::SavedTime;

const KIND: Kind = *b"HWcp";
const VERSION: u16 = 1;
/// Distance between the two slots: a page, the unit in which a write may be torn.
const SLOT_BYTES: u64 = 4096;
/// Payload: seven 8-byte numbers and four 4-byte numbers.
const PAYLOAD_BYTES: usize = 8 * 7 + 4 * 4;
const _: () = assert!(
    2 * small_file::ENVELOPE_BYTES + PAYLOAD_BYTES + size_of::<SavedTime>() <= 512,
    "a slot fits a sector"
);

/// The recovery point: what was synced, and where a scan continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryPoint {
    /// Everything before this offset was synced.
    pub offset: Offset,
    /// Base offset of the segment that contains the offset, or will.
    pub segment: Offset,
    /// Position of the offset in that segment.
    pub position: u64,
    /// Maximal timestamp of the bytes before the position.
    pub max_timestamp_ms: Option<i64>,
    /// The floor of the time of those bytes, if they need one. It stands in for a lost file `.time`.
    pub floor_ms: Option<i64>,
    /// Number of offset index entries for the bytes before the position.
    pub index_entries: u32,
    /// Number of time index entries for the bytes before the position.
    pub time_entries: u32,
}

impl RecoveryPoint {
    /// A recovery point at the start of a segment: nothing from `offset` on is known to be synced.
    #[must_use]
    pub const fn at_start(offset: Offset) -> Self {
        Self {
            offset,
            segment: offset,
            position: 0,
            max_timestamp_ms: None,
            floor_ms: None,
            index_entries: 0,
            time_entries: 0,
        }
    }

    /// The floor that this point has for the segment with a base offset.
    pub(crate) fn time_of(&self, base: Offset) -> Option<SavedTime> {
        let (end, floor_ms) = (self.offset, self.floor_ms?);
        (self.segment == base).then_some(SavedTime { end, floor_ms })
    }
}

/// Content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// Incremented by every write.
    pub sequence: u64,
    /// Log start.
    pub log_start: Offset,
    /// A lower bound of the high watermark.
    pub high_watermark: Offset,
    /// Where recovery begins.
    pub recovery_point: RecoveryPoint,
    /// CRC-32 of the offset index entries before the recovery point.
    pub index_crc: u32,
    /// CRC-32 of the time index entries before the recovery point.
    pub time_index_crc: u32,
}

impl Default for Checkpoint {
    /// The checkpoint of a new log.
    fn default() -> Self {
        Self::of_empty_log(Offset::ZERO, 0)
    }
}

impl Checkpoint {
    /// The checkpoint of an empty log that begins at `offset`.
    pub(crate) const fn of_empty_log(offset: Offset, sequence: u64) -> Self {
        Self {
            sequence,
            log_start: offset,
            high_watermark: offset,
            recovery_point: RecoveryPoint::at_start(offset),
            index_crc: 0,
            time_index_crc: 0,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(PAYLOAD_BYTES);
        let point = &self.recovery_point;
        payload.extend_from_slice(&self.sequence.to_le_bytes());
        payload.extend_from_slice(&self.log_start.get().to_le_bytes());
        payload.extend_from_slice(&self.high_watermark.get().to_le_bytes());
        payload.extend_from_slice(&point.offset.get().to_le_bytes());
        payload.extend_from_slice(&point.segment.get().to_le_bytes());
        payload.extend_from_slice(&point.position.to_le_bytes());
        payload.extend_from_slice(&point.max_timestamp_ms.unwrap_or(i64::MIN).to_le_bytes());
        payload.extend_from_slice(&point.index_entries.to_le_bytes());
        payload.extend_from_slice(&point.time_entries.to_le_bytes());
        payload.extend_from_slice(&self.index_crc.to_le_bytes());
        payload.extend_from_slice(&self.time_index_crc.to_le_bytes());
        let floor = SavedTime::encode_copy(point.offset, point.floor_ms);
        [small_file::wrap(KIND, VERSION, &payload), floor].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let payload = small_file::unwrap(KIND, VERSION, bytes)?;
        let mut fields = Fields::new(payload);
        let mut checkpoint = Self {
            sequence: fields.u64()?,
            log_start: fields.offset()?,
            high_watermark: fields.offset()?,
            recovery_point: RecoveryPoint {
                offset: fields.offset()?,
                segment: fields.offset()?,
                position: fields.u64()?,
                max_timestamp_ms: Some(fields.i64()?).filter(|newest| *newest != i64::MIN),
                floor_ms: None,
                index_entries: fields.u32()?,
                time_entries: fields.u32()?,
            },
            index_crc: fields.u32()?,
            time_index_crc: fields.u32()?,
        };
        fields.finish()?;
        let point = &mut checkpoint.recovery_point;
        require(point.segment <= point.offset && checkpoint.log_start <= point.offset)?;
        // At the start of a segment, the slot may still have the floor of the segment that ends there.
        if point.position > 0 {
            point.floor_ms =
                SavedTime::decode_copy(point.offset, small_file::after(bytes, payload));
        }
        Ok(checkpoint)
    }
}

/// Decodes the newest valid slot of a checkpoint file.
pub(crate) fn parse(bytes: &[u8]) -> Result<Checkpoint, SmallFileError> {
    let second = bytes.get(SLOT_BYTES as usize..).unwrap_or(&[]);
    match (Checkpoint::decode(bytes), Checkpoint::decode(second)) {
        (Ok(a), Ok(b)) => Ok(if b.sequence > a.sequence { b } else { a }),
        (Ok(one), Err(_)) | (Err(_), Ok(one)) => Ok(one),
        (Err(error), Err(_)) => Err(error),
    }
}

/// Reads a checkpoint file. An unreadable file counts as missing, which is always safe: recovery scans more.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Checkpoint>, IoError> {
    // The file has its name and its space before its content.
    let has_content = |bytes: &Vec<u8>| bytes.iter().any(|byte| *byte != 0);
    let bytes = small_file::read_all(disk, path)?.filter(has_content);
    let warn = |error: &SmallFileError| {
        tracing::warn!(path = %path.display(), %error, "checkpoint is unreadable; scanning all");
    };
    Ok(bytes.and_then(|bytes| parse(&bytes).inspect_err(warn).ok()))
}

/// Opens the file, and creates it empty if it is missing.
pub(crate) fn open(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn DiskFile>, IoError> {
    disk.open_or_create(path).map_err(IoError::on("open", path))
}

/// Allocates both slots without a sync, so that a trim can write them on a full disk.
pub(crate) fn reserve(disk: &dyn Disk, path: &Path) -> Result<(), IoError> {
    let allocated = open(disk, path)?.allocate(0..2 * SLOT_BYTES);
    allocated.map_err(IoError::on("allocate", path))
}

/// Overwrites the older slot and syncs it. The caller makes the file name durable.
pub(crate) fn write(disk: &dyn Disk, path: &Path, checkpoint: &Checkpoint) -> Result<(), IoError> {
    let file = open(disk, path)?;
    let slot = (checkpoint.sequence % 2) * SLOT_BYTES;
    file.write_all_at(&checkpoint.encode(), slot)
        .map_err(IoError::on("write", path))?;
    file.sync_data().map_err(IoError::on("sync", path))
}

/// Writes and syncs both slots one after the other, so that no older value remains.
pub(crate) fn write_both(
    disk: &dyn Disk,
    path: &Path,
    checkpoint: &mut Checkpoint,
) -> Result<(), IoError> {
    write(disk, path, checkpoint)?;
    checkpoint.sequence += 1;
    write(disk, path, checkpoint)?;
    disk.sync_names(small_file::parent(path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::disk::FsDisk;

    fn checkpoint(sequence: u64) -> Checkpoint {
        Checkpoint {
            sequence,
            log_start: Offset::new(1),
            high_watermark: Offset::new(8),
            recovery_point: RecoveryPoint {
                offset: Offset::new(10 + sequence),
                segment: Offset::new(5),
                position: 4711,
                max_timestamp_ms: Some(-1),
                floor_ms: Some(99),
                index_entries: 3,
                time_entries: 1,
            },
            index_crc: 77,
            time_index_crc: 88,
        }
    }

    #[test]
    fn read_falls_back_to_the_older_checkpoint_copy_if_the_newer_is_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint");
        assert_eq!(read(&FsDisk, &path).unwrap(), None);
        for sequence in 1..=5 {
            write(&FsDisk, &path, &checkpoint(sequence)).unwrap();
            assert_eq!(read(&FsDisk, &path).unwrap(), Some(checkpoint(sequence)));
        }
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[4096 + 20] ^= 1; // 5 is odd: the second slot
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(read(&FsDisk, &path).unwrap(), Some(checkpoint(4)));
        bytes[20] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(read(&FsDisk, &path).unwrap(), None);
    }

    #[test]
    fn a_lowered_recovery_point_can_be_written_to_both_copies_of_the_checkpoint() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint");
        write(&FsDisk, &path, &checkpoint(7)).unwrap();
        let mut lower = checkpoint(8);
        lower.recovery_point = RecoveryPoint::at_start(Offset::new(2));
        write_both(&FsDisk, &path, &mut lower).unwrap();
        let bytes = std::fs::read(&path).unwrap();
        for slot in [&bytes[..4096], &bytes[4096..]] {
            let found = Checkpoint::decode(slot).unwrap();
            assert_eq!(found.recovery_point, lower.recovery_point);
        }
    }

    #[test]
    fn the_floor_that_an_earlier_checkpoint_has_left_in_a_slot_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint");
        let earlier = checkpoint(1);
        let (mut moved_on, mut rolled) = (checkpoint(3), checkpoint(3));
        moved_on.recovery_point.floor_ms = None;
        rolled.recovery_point = RecoveryPoint::at_start(earlier.recovery_point.offset);
        for later in [moved_on, rolled] {
            write(&FsDisk, &path, &earlier).unwrap();
            write(&FsDisk, &path, &later).unwrap();
            assert_eq!(read(&FsDisk, &path).unwrap(), Some(later));
        }
    }

    #[test]
    fn a_checkpoint_with_inconsistent_offsets_fails_to_decode() {
        let (mut late_segment, mut late_start) = (checkpoint(1), checkpoint(1));
        late_segment.recovery_point.segment = Offset::new(1000);
        late_start.log_start = Offset::new(1000);
        for bad in [late_segment, late_start] {
            let decoded = Checkpoint::decode(&bad.encode());
            assert_eq!(decoded, Err(SmallFileError::Content));
        }
    }
}
