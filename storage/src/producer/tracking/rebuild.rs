//! Rebuilds the producer state from the newest snapshot and the headers of the batches after it.

use std::path::Path;
use std::sync::Arc;

use highwater_protocol::control_batch::{Control, Marker};
use highwater_protocol::ids::Offset;
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, BatchHeader, verify_batch};

use crate::data_dir::layout::SegmentFileKind;
use crate::error::{DamageKind, ReadError};
use crate::io::disk::{Disk, DiskFile};
use crate::log::checkpoint::RecoveryPoint;
use crate::log::transactions::SavedTransactions;
use crate::producer::snapshot::{self as producer_snapshot, ProducerSnapshot};
use crate::producer::state::Producers;
use crate::segment::Segment;

/// Bytes per read when headers are scanned.
const STEP_BYTES: usize = 16 << 10;

/// A producer state that was rebuilt.
#[derive(Debug, Default)]
pub(crate) struct Rebuilt {
    pub(crate) producers: Producers,
    /// Transactions that have ended; `None` if the log has never had transactions.
    pub(crate) transactions: Option<SavedTransactions>,
    /// Bytes of the batches whose headers were read.
    pub(crate) scanned_bytes: u64,
    /// Offset of the snapshot on which the state is based.
    pub(crate) snapshot: Option<Offset>,
}

impl Rebuilt {
    fn record(&mut self, header: &BatchHeader, marker: Option<&Marker>) {
        if header.is_transactional {
            let transactions = self.transactions.get_or_insert_default();
            if let Some(marker) = marker {
                let offset = header.base_offset;
                if let Some(ended) = self.producers.end_transaction(marker, offset, None) {
                    transactions.on_ended(&ended);
                }
                return;
            }
        }
        self.producers.record(header, None);
    }
}

/// Selects, from sorted offsets, the snapshots that fit a log with these segments and this end. After an older
/// snapshot, batches are missing; a newer one includes batches that are not in the log.
pub(crate) fn fitting<'a>(
    saved: &'a [Offset],
    segments: &[Arc<Segment>],
    end: Offset,
) -> &'a [Offset] {
    let oldest = segments.first().map_or(end, |first| first.base.min(end));
    let from = saved.partition_point(|at| *at < oldest);
    let to = saved.partition_point(|at| *at <= end);
    &saved[from..to.max(from)]
}

/// The state in the newest snapshot that fits a log that ends at `end`, and the point in the log after which the rest
/// follows.
pub(super) fn saved_state(
    disk: &dyn Disk,
    dir: &Path,
    segments: &[Arc<Segment>],
    saved: &[Offset],
    end: Offset,
) -> Result<(Rebuilt, RecoveryPoint), ReadError> {
    let saved = fitting(saved, segments, end);
    let Some(snapshot) = producer_snapshot::newest(disk, dir, saved)? else {
        let start = segments.first().map_or(end, |first| first.base.min(end));
        return Ok((Rebuilt::default(), RecoveryPoint::at_start(start)));
    };
    Ok(state_of(snapshot))
}

/// The state in a snapshot, and its point in the log.
pub(super) fn state_of(snapshot: ProducerSnapshot) -> (Rebuilt, RecoveryPoint) {
    let rebuilt = Rebuilt {
        producers: snapshot.producers,
        transactions: snapshot.transactions,
        scanned_bytes: 0,
        snapshot: Some(snapshot.offset),
    };
    let point = RecoveryPoint {
        segment: snapshot.segment,
        position: snapshot.position,
        ..RecoveryPoint::at_start(snapshot.offset)
    };
    (rebuilt, point)
}

/// Rebuilds the state for a log that ends at `end`, a batch boundary: from the newest snapshot that fits, and the
/// headers after it.
pub(crate) fn rebuild(
    disk: &dyn Disk,
    dir: &Path,
    segments: &[Arc<Segment>],
    saved: &[Offset],
    end: Offset,
) -> Result<Rebuilt, ReadError> {
    let from = saved_state(disk, dir, segments, saved, end)?;
    replay(disk, segments, from, end)
}

/// Continues a state with the headers from its point up to `end`.
pub(super) fn replay(
    disk: &dyn Disk,
    segments: &[Arc<Segment>],
    (mut rebuilt, from): (Rebuilt, RecoveryPoint),
    end: Offset,
) -> Result<Rebuilt, ReadError> {
    let is_needed = |segment: &&Arc<Segment>| segment.end() > from.offset && segment.base < end;
    for segment in segments.iter().filter(is_needed) {
        let mut headers = Headers::open(disk, segment, &from)?;
        while headers.expected < end
            && let Some(header) = headers.next()?
        {
            if header.base_offset >= from.offset {
                let marker = headers.marker(&header)?;
                rebuilt.record(&header, marker.as_ref());
            }
            rebuilt.scanned_bytes += u64::from(header.batch_bytes);
        }
    }
    Ok(rebuilt)
}

/// Reads the headers of a segment's batches in order, from its file.
#[derive(Debug)]
pub(crate) struct Headers {
    pub(crate) segment: Arc<Segment>,
    file: Arc<dyn DiskFile>,
    buffer: Vec<u8>,
    buffer_at: u64,
    /// The start of the next batch.
    position: u64,
    /// The offset of the next batch.
    pub(crate) expected: Offset,
    /// Bytes that were read from the file since the last call of [`Self::take_bytes`].
    bytes: u64,
}

impl Headers {
    /// Begins at the start of the segment, or with the batch at `hint` if it is there.
    pub(crate) fn open(
        disk: &dyn Disk,
        segment: &Arc<Segment>,
        hint: &RecoveryPoint,
    ) -> Result<Self, ReadError> {
        let path = segment.path(SegmentFileKind::Log);
        let file = disk.open_to_read(&path)?;
        let mut headers = Self {
            segment: Arc::clone(segment),
            file,
            buffer: Vec::new(),
            buffer_at: 0,
            position: 0,
            expected: segment.base,
            bytes: 0,
        };
        // The hint is useless if a crash left the batches in an earlier segment than intended, or compaction moved them.
        if hint.segment == segment.base
            && segment.generation == 0
            && hint.position < segment.log_bytes()
            && let Ok(header) = headers.at(hint.position)
            && header.base_offset == hint.offset
        {
            (headers.position, headers.expected) = (hint.position, hint.offset);
        }
        Ok(headers)
    }

    /// The header of the next batch; `None` at the end of the segment.
    pub(crate) fn next(&mut self) -> Result<Option<BatchHeader>, ReadError> {
        if self.position >= self.segment.log_bytes() {
            return Ok(None);
        }
        let header = self.at(self.position)?;
        if header.base_offset != self.expected {
            let (expected, found) = (self.expected, header.base_offset);
            let kind = DamageKind::OffsetGap { expected, found };
            return Err(self.segment.damage(self.position, expected, kind).into());
        }
        self.position += u64::from(header.batch_bytes);
        self.expected = header.next_offset();
        Ok(Some(header))
    }

    /// The marker in the batch that [`Self::next`] returned last, if it has one.
    pub(crate) fn marker(&mut self, header: &BatchHeader) -> Result<Option<Marker>, ReadError> {
        if !header.is_control {
            return Ok(None);
        }
        let position = self.position - u64::from(header.batch_bytes);
        let damaged = |kind| self.segment.damage(position, header.base_offset, kind);
        let mut batch = vec![0; header.batch_bytes as usize];
        let filled = self.file.read_at(&mut batch, position);
        let filled = filled.map_err(|error| damaged(DamageKind::Unreadable(error)))?;
        self.bytes += filled as u64;
        // One bit tells an abort from a commit.
        verify_batch(&batch[..filled]).map_err(|error| damaged(DamageKind::Batch(error)))?;
        match Control::parse(&batch[..filled]) {
            Ok(Control::Marker(marker)) => Ok(Some(marker)),
            Ok(Control::Other { .. }) => Ok(None),
            Err(error) => Err(damaged(DamageKind::Control(error)).into()),
        }
    }

    fn at(&mut self, position: u64) -> Result<BatchHeader, ReadError> {
        let damaged =
            |kind| ReadError::from(self.segment.damage(position, self.segment.base, kind));
        let skip = usize::try_from(position.wrapping_sub(self.buffer_at)).unwrap_or(usize::MAX);
        if skip.saturating_add(BATCH_HEADER_BYTES) > self.buffer.len() {
            self.buffer.resize(STEP_BYTES, 0);
            let filled = self.file.read_at(&mut self.buffer, position);
            let filled = filled.map_err(|error| damaged(DamageKind::Unreadable(error)))?;
            self.bytes += filled as u64;
            self.buffer.truncate(filled);
            self.buffer_at = position;
        }
        let skip = usize::try_from(position - self.buffer_at).unwrap_or(usize::MAX);
        let bytes = self.buffer.get(skip..).unwrap_or(&[]);
        BatchHeader::parse(bytes).map_err(|error| damaged(DamageKind::Batch(error)))
    }

    /// The bytes that were read from the file since the last call.
    pub(crate) fn take_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.bytes)
    }

    /// Drops the pages of the segment from the page cache.
    pub(crate) fn drop_cache(&self) {
        let _ = self.file.drop_cache();
    }
}
