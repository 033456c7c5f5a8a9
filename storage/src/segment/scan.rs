//! Scans a segment file from the start and finds the end of its valid batches.
//!
//! The file is read, not mapped, so that a bad sector is reported as an error value.

use std::io;
use std::path::PathBuf;

use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, BatchHeader, verify_batch};

use crate::error::{Damage, DamageKind};
use crate::io::disk::DiskFile;
use crate::segment::seal::Seal;

/// Bytes per read. [`look_behind`] examines at least so many.
pub(crate) const BUFFER_BYTES: usize = 1 << 20;

/// Where a scan begins, and what must follow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScanStart {
    /// A batch begins here.
    pub(crate) position: u64,
    /// Offset of that batch.
    pub(crate) offset: Offset,
    /// Epoch of the previous batch, if known.
    pub(crate) epoch: Option<LeaderEpoch>,
    /// The segment has no batches at or after this offset, whatever the file contains.
    pub(crate) end_offset: Option<Offset>,
    /// Nothing after this position is part of the segment.
    pub(crate) end_position: u64,
}

impl ScanStart {
    /// The first `bytes` of a segment with this base offset.
    pub(crate) const fn of_segment(base: Offset, bytes: u64) -> Self {
        Self {
            position: 0,
            offset: base,
            epoch: None,
            end_offset: None,
            end_position: bytes,
        }
    }

    /// All of a sealed segment.
    pub(crate) const fn of_sealed(seal: &Seal) -> Self {
        Self {
            end_offset: Some(seal.end_offset),
            ..Self::of_segment(seal.base_offset, seal.log_bytes)
        }
    }
}

/// The result of a scan.
#[derive(Debug)]
pub(crate) struct ScanEnd {
    /// End of the last valid batch.
    pub(crate) position: u64,
    /// Offset after that batch.
    pub(crate) offset: Offset,
    /// Bytes that were read and verified.
    pub(crate) scanned_bytes: u64,
    /// Why there is no valid batch at the position; `None` if the segment ends there in order: at its end, or where
    /// unwritten zeros begin.
    pub(crate) stopped_by: Option<DamageKind>,
}

impl ScanEnd {
    /// The damage at the end of the scan, in a file whose batches must reach the position `expected`.
    pub(crate) fn damage(self, file: PathBuf, expected: u64, recovery_point: Offset) -> Damage {
        // Without a reason, the scan found zeros where there must be batches.
        let found = self.position;
        let too_short = DamageKind::FileTooShort { expected, found };
        Damage {
            file,
            position: self.position,
            offset: self.offset,
            recovery_point,
            kind: self.stopped_by.unwrap_or(too_short),
        }
    }
}

/// Reads a file through a buffer.
#[derive(Debug)]
struct Window<'a> {
    file: &'a dyn DiskFile,
    buffer: Vec<u8>,
    start: u64,
    end: u64,
}

impl<'a> Window<'a> {
    const fn new(file: &'a dyn DiskFile, start: u64, end: u64) -> Self {
        Self {
            file,
            buffer: Vec::new(),
            start,
            end,
        }
    }

    /// The bytes from `position` on, at least `wanted` of them unless the file ends before.
    fn at(&mut self, position: u64, wanted: usize) -> io::Result<&[u8]> {
        let have_to = self.start + self.buffer.len() as u64;
        if position < self.start || position + wanted as u64 > have_to {
            let left = usize::try_from(self.end.saturating_sub(position)).unwrap_or(usize::MAX);
            self.buffer.resize(wanted.max(BUFFER_BYTES).min(left), 0);
            let filled = self.file.read_at(&mut self.buffer, position)?;
            self.buffer.truncate(filled);
            self.start = position;
        }
        let skip = usize::try_from(position - self.start).unwrap_or(usize::MAX);
        Ok(self.buffer.get(skip..).unwrap_or(&[]))
    }
}

/// Verifies each batch: length, magic, checksum, contiguous offsets, epochs that do not decrease. `on_batch` is called
/// with the position and header of each valid one.
pub(crate) fn scan(
    file: &dyn DiskFile,
    start: ScanStart,
    mut on_batch: impl FnMut(u64, &BatchHeader),
) -> ScanEnd {
    let mut window = Window::new(file, start.position, start.end_position);
    let mut end = ScanEnd {
        position: start.position,
        offset: start.offset,
        scanned_bytes: 0,
        stopped_by: None,
    };
    let mut epoch = start.epoch;
    while end.position < start.end_position
        && start.end_offset.is_none_or(|limit| end.offset < limit)
    {
        match next_batch(&mut window, end.position, end.offset, epoch) {
            Ok(None) => break,
            Ok(Some(header)) => {
                on_batch(end.position, &header);
                end.position += u64::from(header.batch_bytes);
                end.scanned_bytes += u64::from(header.batch_bytes);
                end.offset = header.next_offset();
                epoch = header.leader_epoch;
            }
            Err(kind) => {
                end.stopped_by = Some(kind);
                break;
            }
        }
    }
    end
}

/// Returns the valid batch at a position; `None` if there are only unwritten zeros.
fn next_batch(
    window: &mut Window<'_>,
    position: u64,
    expected: Offset,
    epoch: Option<LeaderEpoch>,
) -> Result<Option<BatchHeader>, DamageKind> {
    let bytes = window.at(position, BATCH_HEADER_BYTES);
    let bytes = bytes.map_err(DamageKind::Unreadable)?;
    let head = &bytes[..bytes.len().min(BATCH_HEADER_BYTES)];
    if head.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let header = BatchHeader::parse(head).map_err(DamageKind::Batch)?;
    let needed = header.batch_bytes as usize;
    if position + u64::from(header.batch_bytes) > window.end {
        let found = window.end;
        let expected = position + u64::from(header.batch_bytes);
        return Err(DamageKind::FileTooShort { expected, found });
    }
    let bytes = window.at(position, needed);
    let bytes = bytes.map_err(DamageKind::Unreadable)?;
    let header = verify_batch(&bytes[..bytes.len().min(needed)]).map_err(DamageKind::Batch)?;
    if header.base_offset != expected {
        let found = header.base_offset;
        return Err(DamageKind::OffsetGap { expected, found });
    }
    let found = header.leader_epoch.ok_or(DamageKind::EpochMissing)?;
    match epoch {
        Some(previous) if found < previous => Err(DamageKind::EpochWentBack { previous, found }),
        _ => Ok(Some(header)),
    }
}

/// What follows the end of the valid batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Leftover {
    /// Bytes up to the last one that is not zero, within the part that was examined.
    pub(crate) bytes: u64,
    /// Valid batches among them.
    pub(crate) valid_batches: u64,
    /// The bytes are more than a part of one batch. A batch is written from its start, so its header tells how far it
    /// may extend, and nothing follows an incomplete header.
    pub(crate) beyond_one_batch: bool,
}

/// Reads the batch header at a position, if it is valid.
pub(crate) fn header_at(file: &dyn DiskFile, position: u64) -> io::Result<Option<BatchHeader>> {
    let mut head = [0; BATCH_HEADER_BYTES];
    let filled = file.read_at(&mut head, position)?;
    Ok(BatchHeader::parse(&head[..filled]).ok())
}

/// Position of the last byte that is not zero. Usually all are zero, and whole blocks are compared many times faster.
fn last_not_zero(bytes: &[u8]) -> Option<usize> {
    static ZEROS: [u8; 4096] = [0; 4096];
    let mut blocks = bytes.chunks(ZEROS.len());
    let block = blocks.rposition(|block| block != &ZEROS[..block.len()])?;
    let end = bytes.len().min((block + 1) * ZEROS.len());
    bytes[..end].iter().rposition(|byte| *byte != 0)
}

/// Examines what is about to be truncated. It was never durable, so the result changes nothing. But many valid batches
/// after an invalid one indicate a disk that loses writes, which is worth a log message.
pub(crate) fn look_behind(file: &dyn DiskFile, position: u64, end: u64) -> io::Result<Leftover> {
    let mut leftover = Leftover::default();
    let mut at = position;
    let step = |at: u64| {
        usize::try_from(end.saturating_sub(at)).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES))
    };
    let mut buffer = vec![0; step(at)];
    while at < end {
        let left = step(at);
        let filled = file.read_at(&mut buffer[..left], at)?;
        let Some(last) = last_not_zero(&buffer[..filled]) else {
            break;
        };
        leftover.bytes = at + last as u64 + 1 - position;
        at += filled as u64;
    }
    let one_batch = header_at(file, position)?.map(|header| u64::from(header.batch_bytes));
    leftover.beyond_one_batch = leftover.bytes > one_batch.unwrap_or(BATCH_HEADER_BYTES as u64);
    let mut window = Window::new(file, position, end);
    let mut at = position;
    while at < position + leftover.bytes {
        let head = window.at(at, BATCH_HEADER_BYTES)?;
        let Ok(header) = BatchHeader::parse(head) else {
            break;
        };
        let length = header.batch_bytes as usize;
        if at + length as u64 > end {
            break;
        }
        let batch = window.at(at, length)?;
        if batch.len() >= length && verify_batch(&batch[..length]).is_ok() {
            leftover.valid_batches += 1;
        }
        at += length as u64;
    }
    Ok(leftover)
}
