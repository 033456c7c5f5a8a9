//! The seal of a finished segment: its length, end offset and checksums.
//!
//! A seal is written after the segment's bytes were synced, so it also proves that all of them are durable. Recovery
//! trusts a sealed segment without reading it. The file may be *longer* than the seal says, if a suffix was truncated
//! while readers still used it: the rest is not part of the log.
//!
//! In a seal of version 2, the checksum of the segment is combined from those of its batches, so it stands for the bytes that the
//! leader has verified. If they changed on their way to the disk, the scrubber finds that. A checksum that was computed from the
//! file would confirm the changed bytes.

use std::path::Path;

use highwater_protocol::checksum::crc32c_append;
use highwater_protocol::ids::{LeaderEpoch, Offset};

use crate::data_dir::layout::SegmentName;
use crate::error::{DamageKind, IoError};
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError, require};
use crate::segment::SavedTime;

const KIND: Kind = *b"HWsl";
/// A timestamp that is not there.
const NO_TIMESTAMP: i64 = i64::MIN;

/// Checksum of the batches of a segment, over all their bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogChecksum {
    /// CRC-32 (IEEE), in seals of version 1.
    Crc32(u32),
    /// CRC-32C, in seals of version 2. It can be joined from the checksums of the batches, without reading them.
    Crc32c(u32),
}

/// A checksum of bytes that are read one after the other.
#[derive(Debug, Clone)]
pub enum RunningChecksum {
    /// Becomes [`LogChecksum::Crc32`].
    Crc32(crc32fast::Hasher),
    /// Becomes [`LogChecksum::Crc32c`].
    Crc32c(u32),
}

impl LogChecksum {
    /// Begins a checksum of the same kind.
    #[must_use]
    pub fn begin(self) -> RunningChecksum {
        match self {
            Self::Crc32(_) => RunningChecksum::Crc32(crc32fast::Hasher::new()),
            Self::Crc32c(_) => RunningChecksum::Crc32c(0),
        }
    }

    /// The number.
    #[must_use]
    pub const fn value(self) -> u32 {
        match self {
            Self::Crc32(value) | Self::Crc32c(value) => value,
        }
    }
}

impl RunningChecksum {
    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc32(hasher) => hasher.update(bytes),
            Self::Crc32c(crc) => *crc = crc32c_append(*crc, bytes),
        }
    }

    /// The checksum of all bytes so far.
    #[must_use]
    pub fn finish(&self) -> LogChecksum {
        match self {
            Self::Crc32(hasher) => LogChecksum::Crc32(hasher.clone().finalize()),
            Self::Crc32c(crc) => LogChecksum::Crc32c(*crc),
        }
    }

    /// The damage, if the bytes so far do not have the checksum in a seal.
    pub(crate) fn mismatch(&self, seal: &Seal) -> Option<DamageKind> {
        let (expected, found) = (seal.log_checksum, self.finish());
        (found != expected).then_some(DamageKind::SealChecksum {
            expected: expected.value(),
            found: found.value(),
        })
    }
}

/// Content of a seal file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seal {
    /// Base offset of the segment.
    pub base_offset: Offset,
    /// First offset after the segment.
    pub end_offset: Offset,
    /// 0, or which compaction wrote the segment.
    pub generation: u32,
    /// Bytes of batches.
    pub log_bytes: u64,
    /// Maximal timestamp, in milliseconds; `None` if no record is left.
    pub max_timestamp_ms: Option<i64>,
    /// Time of the first append, in milliseconds; `None` if it is not known.
    pub first_append_ms: Option<i64>,
    /// The earliest time from which retention may count, in milliseconds, if the timestamps do not tell it. It stands in for a
    /// lost file `.time`.
    pub floor_ms: Option<i64>,
    /// Epoch of the last batch.
    pub last_epoch: LeaderEpoch,
    /// Checksum of the batches. Its kind determines the version of the file.
    pub log_checksum: LogChecksum,
    /// Bytes of batches between two entries of the offset index, needed to rebuild the same index.
    pub index_interval_bytes: u32,
    /// Length of the offset index.
    pub index_bytes: u32,
    /// CRC-32 of the offset index.
    pub index_crc: u32,
    /// Length of the time index.
    pub time_index_bytes: u32,
    /// CRC-32 of the time index.
    pub time_index_crc: u32,
    /// Length of the list of aborted transactions; 0 if there are none.
    pub aborted_bytes: u32,
    /// CRC-32 of the list of aborted transactions.
    pub aborted_crc: u32,
}

impl Seal {
    /// Maximal size of a seal file.
    pub(crate) const BYTES_MAX: usize = 128;

    /// Encodes the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut payload = Vec::with_capacity(80);
        for offset in [self.base_offset, self.end_offset] {
            payload.extend_from_slice(&offset.get().to_le_bytes());
        }
        payload.extend_from_slice(&self.log_bytes.to_le_bytes());
        let mut numbers = vec![self.last_epoch.get()];
        let version = match self.log_checksum {
            LogChecksum::Crc32(crc) => {
                // Version 1 has no word for a segment without records, which only compaction leaves.
                let newest = self.max_timestamp_ms.unwrap_or(0);
                payload.extend_from_slice(&newest.to_le_bytes());
                numbers.push(crc);
                1
            }
            LogChecksum::Crc32c(crc) => {
                for time in [self.max_timestamp_ms, self.first_append_ms] {
                    payload.extend_from_slice(&time.unwrap_or(NO_TIMESTAMP).to_le_bytes());
                }
                numbers.extend([self.generation, self.aborted_bytes, self.aborted_crc, crc]);
                2
            }
        };
        numbers.push(self.index_interval_bytes);
        numbers.extend([self.index_bytes, self.index_crc]);
        numbers.extend([self.time_index_bytes, self.time_index_crc]);
        for number in numbers {
            payload.extend_from_slice(&number.to_le_bytes());
        }
        let floor = SavedTime::encode_copy(self.end_offset, self.floor_ms);
        [small_file::wrap(KIND, version, &payload), floor].concat()
    }

    /// Decodes the file.
    ///
    /// # Errors
    /// [`SmallFileError`] describes the defect.
    pub fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let (version, payload) = small_file::unwrap_versioned(KIND, 2, bytes)?;
        let mut fields = Fields::new(payload);
        let base_offset = Offset::new(fields.u64()?);
        let end_offset = Offset::new(fields.u64()?);
        let log_bytes = fields.u64()?;
        let is_old = version < 2;
        let max_timestamp_ms = fields.i64()?;
        let first_append_ms = if is_old { NO_TIMESTAMP } else { fields.i64()? };
        let last_epoch = LeaderEpoch::new(fields.u32()?);
        let [generation, aborted_bytes, aborted_crc] = if is_old {
            [0; 3]
        } else {
            [fields.u32()?, fields.u32()?, fields.u32()?]
        };
        let crc = fields.u32()?;
        let time = |ms: i64| (ms != NO_TIMESTAMP).then_some(ms);
        let seal = Self {
            base_offset,
            end_offset,
            generation,
            log_bytes,
            max_timestamp_ms: time(max_timestamp_ms),
            first_append_ms: time(first_append_ms),
            floor_ms: SavedTime::decode_copy(end_offset, small_file::after(bytes, payload)),
            last_epoch,
            log_checksum: if is_old {
                LogChecksum::Crc32(crc)
            } else {
                LogChecksum::Crc32c(crc)
            },
            index_interval_bytes: fields.u32()?,
            index_bytes: fields.u32()?,
            index_crc: fields.u32()?,
            time_index_bytes: fields.u32()?,
            time_index_crc: fields.u32()?,
            aborted_bytes,
            aborted_crc,
        };
        fields.finish()?;
        let sane = seal.base_offset < seal.end_offset
            && seal.end_offset <= Offset::MAX
            && seal.log_bytes > 0
            && seal.log_bytes <= u64::from(u32::MAX)
            && !(is_old && max_timestamp_ms == NO_TIMESTAMP);
        require(sane).map(|()| seal)
    }

    /// The segment that this seals.
    #[must_use]
    pub const fn name(&self) -> SegmentName {
        SegmentName {
            base: self.base_offset,
            generation: self.generation,
        }
    }

    /// Reads the seal of a segment. `None`: it is missing or cannot be trusted.
    pub(crate) fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, IoError> {
        small_file::read_or_warn(disk, path, Self::decode, &|error| {
            tracing::warn!(path = %path.display(), %error, "seal is unreadable; reading the segment");
        })
    }

    /// Writes the seal of a segment, durably.
    pub(crate) fn write(&self, disk: &dyn Disk, path: &Path) -> Result<(), IoError> {
        small_file::replace(disk, path, &self.encode())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_metadata_round_trips_in_both_format_versions() {
        let seal = Seal {
            base_offset: Offset::new(5),
            end_offset: Offset::new(9),
            generation: 4,
            log_bytes: 1000,
            max_timestamp_ms: Some(-3),
            first_append_ms: Some(77),
            floor_ms: Some(88),
            last_epoch: LeaderEpoch::new(2),
            log_checksum: LogChecksum::Crc32c(1),
            index_interval_bytes: 4096,
            index_bytes: 16,
            index_crc: 2,
            time_index_bytes: 12,
            time_index_crc: 3,
            aborted_bytes: 64,
            aborted_crc: 5,
        };
        let nothing_left = Seal {
            max_timestamp_ms: None,
            first_append_ms: None,
            ..seal
        };
        let old = Seal {
            generation: 0,
            first_append_ms: None,
            log_checksum: LogChecksum::Crc32(1),
            aborted_bytes: 0,
            aborted_crc: 0,
            ..seal
        };
        for seal in [seal, nothing_left, old] {
            assert_eq!(Seal::decode(&seal.encode()), Ok(seal));
            assert!(seal.encode().len() <= Seal::BYTES_MAX);
        }
        let empty = Seal {
            end_offset: Offset::new(5),
            ..seal
        };
        assert_eq!(Seal::decode(&empty.encode()), Err(SmallFileError::Content));
    }

    /// The bytes that builds before metadata.version 2 write and read.
    #[test]
    fn version_1_segment_metadata_encodes_to_the_expected_bytes() {
        let seal = Seal {
            base_offset: Offset::new(1),
            end_offset: Offset::new(2),
            generation: 0,
            log_bytes: 3,
            max_timestamp_ms: Some(4),
            first_append_ms: None,
            floor_ms: None,
            last_epoch: LeaderEpoch::new(5),
            log_checksum: LogChecksum::Crc32(6),
            index_interval_bytes: 7,
            index_bytes: 8,
            index_crc: 9,
            time_index_bytes: 10,
            time_index_crc: 11,
            aborted_bytes: 0,
            aborted_crc: 0,
        };
        let mut payload = Vec::new();
        for number in 1..=4_u64 {
            payload.extend_from_slice(&number.to_le_bytes());
        }
        for number in 5..=11_u32 {
            payload.extend_from_slice(&number.to_le_bytes());
        }
        let old = small_file::wrap(KIND, 1, &payload);
        assert_eq!(seal.encode(), old);

        // A floor changes none of the bytes that earlier builds read.
        let floor_ms = Some(12);
        let copy = [2_u64.to_le_bytes(), 12_u64.to_le_bytes()];
        let copy = small_file::wrap(*b"HWtm", 1, copy.as_flattened());
        assert_eq!(Seal { floor_ms, ..seal }.encode(), [old, copy].concat());
    }
}
