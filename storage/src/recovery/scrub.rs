//! Scrubbing: rereads sealed segments periodically, to find damage before the bytes are needed.
//!
//! Recovery does not read sealed segments, and old segments may not be read for months, while their medium decays. A
//! round covers all of them in a fixed order, spread over an interval ([`ScrubRound`], pure). Each segment is read from
//! its file, past the page cache, and compared with the checksum in its seal ([`SegmentScrub`]). `known_damage` decides
//! what becomes of a damaged log; it is never truncated.

use std::sync::Arc;

use highwater_protocol::ids::{Offset, PartitionId, Timestamp, TopicId};

use crate::data_dir::layout::{self, SegmentFileKind};
use crate::engine::Engine;
use crate::error::{DamageKind, IoError, StorageError};
use crate::io::disk::DiskFile;
use crate::io::durable_file::{self, DurableFileError, FileKind};
use crate::io::scheduler::Work;
use crate::io::small_file::{Fields, SmallFileError};
use crate::log::Log;
use crate::log::known_damage;
use crate::recovery::repair;
use crate::segment::Segment;
use crate::segment::scan::{ScanStart, scan};
use crate::segment::seal::{RunningChecksum, Seal};
use crate::segment::tail::to_usize;

const KIND: FileKind = *b"HWsc";
const VERSION: u16 = 1;

/// Identifies a segment in a data directory. Scrubbing follows this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentKey {
    /// Topic id.
    pub topic_id: TopicId,
    /// Partition number.
    pub partition: PartitionId,
    /// Base offset of the segment.
    pub base: Offset,
}

/// A segment that can be scrubbed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealedSegment {
    /// The segment.
    pub key: SegmentKey,
    /// Bytes of its batches.
    pub bytes: u64,
}

/// Progress of a round through all sealed segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubRound {
    began: Timestamp,
    after: Option<SegmentKey>,
}

/// The next step of scrubbing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubNext {
    /// This segment is due.
    Scrub(SealedSegment),
    /// Nothing is due before this time.
    WaitUntil(Timestamp),
}

impl ScrubRound {
    /// A round that begins now.
    #[must_use]
    pub const fn begin(now: Timestamp) -> Self {
        Self {
            began: now,
            after: None,
        }
    }

    /// The next step. A round takes `interval_ms`. A segment is due when the elapsed part of the interval equals the
    /// part of all bytes that precede the segment. A new round begins when the interval is over and everything was
    /// scrubbed. `segments` are all sealed segments, in order.
    pub fn next(
        &mut self,
        segments: &[SealedSegment],
        now: Timestamp,
        interval_ms: i64,
    ) -> ScrubNext {
        if now < self.began {
            // The clock was set back: scrub too early rather than years late.
            self.began = now;
        }
        let interval_ms = interval_ms.max(1);
        let end = Timestamp::from_millis(self.began.millis().saturating_add(interval_ms));
        let mut at = segments.partition_point(|segment| Some(segment.key) <= self.after);
        if at == segments.len() {
            if now < end {
                return ScrubNext::WaitUntil(end);
            }
            *self = Self::begin(now);
            at = 0;
        }
        let Some(next) = segments.get(at) else {
            let millis = now.millis().saturating_add(interval_ms);
            return ScrubNext::WaitUntil(Timestamp::from_millis(millis));
        };
        let bytes = |of: &[SealedSegment]| -> u128 {
            of.iter().map(|segment| u128::from(segment.bytes)).sum()
        };
        let (before, total) = (bytes(&segments[..at]), bytes(segments).max(1));
        let share = u128::from(interval_ms.unsigned_abs()) * before / total;
        let share = i64::try_from(share).unwrap_or(interval_ms);
        let due = Timestamp::from_millis(self.began.millis().saturating_add(share));
        if now < due {
            ScrubNext::WaitUntil(due)
        } else {
            ScrubNext::Scrub(*next)
        }
    }

    /// Records that a segment is done, whatever the result.
    pub fn on_done(&mut self, key: SegmentKey) {
        self.after = self.after.max(Some(key));
    }

    fn encode(&self) -> Vec<u8> {
        let mut payload = self.began.millis().to_le_bytes().to_vec();
        if let Some(key) = &self.after {
            payload.extend_from_slice(&key.topic_id.into_bytes());
            payload.extend_from_slice(&key.partition.get().to_le_bytes());
            payload.extend_from_slice(&key.base.get().to_le_bytes());
        }
        payload
    }

    fn decode(payload: &[u8]) -> Result<Self, SmallFileError> {
        let mut fields = Fields::new(payload);
        let began = Timestamp::from_millis(fields.i64()?);
        if fields.finish().is_ok() {
            return Ok(Self::begin(began));
        }
        let key = SegmentKey {
            topic_id: TopicId::from_bytes(fields.bytes16()?),
            partition: PartitionId::new(fields.u32()?),
            base: Offset::new(fields.u64()?),
        };
        fields.finish()?;
        let after = Some(key);
        Ok(Self { began, after })
    }
}

/// The result of one step of scrubbing a segment.
#[derive(Debug)]
pub enum ScrubStep {
    /// Some bytes were read; there are more.
    Read {
        /// Bytes read in this step.
        bytes: u64,
    },
    /// The last bytes were read, and the segment matches its seal.
    Healthy {
        /// Bytes read in this step.
        bytes: u64,
    },
    /// The segment is damaged. The log went offline, unless it is the only copy.
    Damaged(StorageError),
    /// The segment was removed from the log, or the log is offline: there is no result.
    Gone,
}

/// A scrub of one segment in progress.
#[derive(Debug)]
pub struct SegmentScrub {
    log: Arc<Log>,
    segment: Arc<Segment>,
    seal: Seal,
    file: Arc<dyn DiskFile>,
    position: u64,
    checksum: RunningChecksum,
    buffer: Vec<u8>,
}

impl SegmentScrub {
    /// Reads the next bytes, at most about `bytes_max`. Blocks until they have had their permits for the disk.
    ///
    /// # Errors
    /// The machine lacks some resource; there is no result for the segment.
    pub fn step(&mut self, bytes_max: usize) -> Result<ScrubStep, StorageError> {
        let left = self.seal.log_bytes - self.position;
        let wanted = to_usize(left).min(bytes_max.max(1));
        self.buffer.resize(wanted, 0);
        let filled = match self.file.read_at(&mut self.buffer, self.position) {
            Ok(filled) => filled,
            Err(source) => {
                let error = self.segment.read_failed(source);
                if error.is_shortage() {
                    return Err(StorageError::Io(error));
                }
                return Ok(self.damaged(DamageKind::Unreadable(error.source)));
            }
        };
        self.checksum.update(&self.buffer[..filled]);
        self.position += filled as u64;
        if filled < wanted {
            let (expected, found) = (self.seal.log_bytes, self.position);
            return Ok(self.damaged(DamageKind::FileTooShort { expected, found }));
        }
        let bytes = filled as u64;
        if self.position < self.seal.log_bytes {
            return Ok(ScrubStep::Read { bytes });
        }
        // Pages that were loaded only for scrubbing must not displace others in the page cache.
        let _ = self.file.drop_cache();
        if let Some(kind) = self.checksum.mismatch(&self.seal) {
            return Ok(self.damaged(kind));
        }
        self.log.known_damage.forget(&self.segment);
        Ok(ScrubStep::Healthy { bytes })
    }

    /// Reports the segment as damaged, unless it was replaced in the meantime.
    fn damaged(&self, kind: DamageKind) -> ScrubStep {
        let (mut position, mut offset, mut kind) = (0, self.segment.base, kind);
        if matches!(kind, DamageKind::SealChecksum { .. }) {
            // Find the exact position, if the batches show it.
            let end = scan(&*self.file, ScanStart::of_sealed(&self.seal), |_, _| {});
            if let Some(found) = end.stopped_by {
                (position, offset, kind) = (end.position, end.offset, found);
            }
        } else {
            position = self.position;
        }
        let damage = self.segment.damage(position, offset, kind);
        known_damage::on_damaged_segment(&self.log, &self.segment, &self.seal, damage)
            .map_or(ScrubStep::Gone, ScrubStep::Damaged)
    }
}

/// Base offsets and sizes of the sealed segments, oldest first. Empty if the log is offline.
#[must_use]
pub fn sealed_segments(log: &Log) -> Vec<SealedSegment> {
    if log.check_online().is_err() {
        return Vec::new();
    }
    let list = log.segments.list();
    let seals = list.iter().filter_map(|segment| segment.seal());
    let describe = |seal: Seal| SealedSegment {
        key: SegmentKey {
            topic_id: log.meta().topic_id,
            partition: log.meta().partition,
            base: seal.base_offset,
        },
        bytes: seal.log_bytes,
    };
    seals.map(describe).collect()
}

/// Begins to scrub the sealed segment that starts at `base`; `None` if there is none.
///
/// # Errors
/// The segment exists, but its file cannot be opened.
pub fn begin(log: &Log, base: Offset) -> Result<Option<SegmentScrub>, StorageError> {
    let list = log.segments.list();
    let found = list.binary_search_by_key(&base, |segment| segment.base);
    let segment = found.ok().map(|index| &list[index]);
    let (Some(segment), Some(owner), Ok(())) = (segment, log.me.upgrade(), log.check_online())
    else {
        return Ok(None);
    };
    let Some(seal) = segment.seal() else {
        return Ok(None);
    };
    let path = segment.path(SegmentFileKind::Log);
    let file = match log.shared.disk().open_read_only(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let sync = log.lock_sync();
            let is_there = log.segments.contains(segment);
            drop(sync);
            if is_there && log.check_online().is_ok() {
                let expected = segment.base;
                let kind = DamageKind::SegmentMissing { expected };
                let damage = segment.damage(0, segment.base, kind);
                known_damage::on_damage(log, damage);
            }
            return Ok(None);
        }
        Err(error) => return Err(IoError::on("open", &path)(error).into()),
    };
    repair::queue(log, segment);
    // Otherwise the scrub would read the page cache, not the disk.
    let _ = file.drop_cache();
    let file = log.shared.scheduler.paced(file, Work::Scrub);
    Ok(Some(SegmentScrub {
        log: owner,
        segment: Arc::clone(segment),
        seal,
        file,
        position: 0,
        checksum: seal.log_checksum.begin(),
        buffer: Vec::new(),
    }))
}

/// All sealed segments of open logs, in scrubbing order.
#[must_use]
pub fn all_sealed_segments(engine: &Engine) -> Vec<SealedSegment> {
    let logs = engine.logs();
    let mut segments: Vec<_> = logs.iter().flat_map(|log| sealed_segments(log)).collect();
    segments.sort_unstable_by_key(|segment| segment.key);
    segments
}

/// The log that contains a segment.
#[must_use]
pub fn log_of(engine: &Engine, key: &SegmentKey) -> Option<Arc<Log>> {
    let logs = engine.logs.lock();
    logs.get(&(key.topic_id, key.partition)).map(Arc::clone)
}

/// The last saved round; a new one if there is none or it is unreadable. A damaged one is replaced.
#[must_use]
pub fn saved_round(engine: &Engine, now: Timestamp) -> ScrubRound {
    let path = engine.dir().join(layout::SCRUB);
    let read = durable_file::read(engine.disk(), &path, KIND, VERSION);
    let payload = read.unwrap_or_else(|error| {
        tracing::warn!(%error, "scrubbing begins from the start");
        if matches!(error, DurableFileError::Damaged { .. })
            && let Err(error) = save_round(engine, &ScrubRound::begin(now))
        {
            tracing::warn!(%error, "the damaged progress of scrubbing stays on the disk");
        }
        None
    });
    let round = payload.and_then(|payload| ScrubRound::decode(&payload).ok());
    round.unwrap_or(ScrubRound::begin(now))
}

/// Saves the progress of a round for the next start.
///
/// # Errors
/// The disk is full or failing.
pub fn save_round(engine: &Engine, round: &ScrubRound) -> Result<(), DurableFileError> {
    let path = engine.dir().join(layout::SCRUB);
    durable_file::replace(engine.disk(), &path, KIND, VERSION, &round.encode())
}

#[cfg(test)]
#[path = "scrub_tests.rs"]
mod tests;
