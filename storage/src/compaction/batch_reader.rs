//! Reads the batches of a sealed segment in order, from its file and past the page cache.

use std::sync::Arc;

use highwater_protocol::ids::Offset;
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, BatchHeader, verify_batch};

use super::swap::Source;
use crate::data_dir::layout::SegmentFileKind;
use crate::engine::background::Shared;
use crate::error::{Damage, DamageKind, IoError};
use crate::io::disk::DiskFile;
use crate::io::scheduler::Work;
use crate::segment::seal::RunningChecksum;
use crate::segment::tail::to_usize;

/// Bytes per read.
const STEP_BYTES: u64 = 1 << 20;

/// Why a segment cannot be read.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The machine lacks some resource, or the segment was removed.
    Io(IoError),
    /// The segment is damaged.
    Damaged(Damage),
}

/// A batch of a segment.
#[derive(Debug)]
pub(super) struct ReadBatch<'a> {
    pub(super) position: u64,
    pub(super) header: BatchHeader,
    pub(super) bytes: &'a [u8],
}

/// See the module.
#[derive(Debug)]
pub(super) struct BatchReader {
    pub(super) source: Source,
    file: Arc<dyn DiskFile>,
    buffer: Vec<u8>,
    buffer_at: u64,
    /// The start of the next batch.
    position: u64,
    /// The offset of the next batch.
    expected: Offset,
    /// The checksum of all batches so far; `None` if the first ones were not read. The epoch of a batch is not part of the
    /// batch's own checksum. If another one were copied, the seal of the copy would confirm it.
    checksum: Option<RunningChecksum>,
    /// Bytes that were read from the file since the last call of [`Self::take_bytes`].
    bytes: u64,
}

impl BatchReader {
    /// Begins at a position at which the batch of an offset starts.
    pub(super) fn open(
        shared: &Shared,
        source: &Source,
        (position, offset): (u64, Offset),
    ) -> Result<Self, IoError> {
        let path = source.segment.path(SegmentFileKind::Log);
        let file = shared.disk().open_to_read(&path)?;
        Ok(Self {
            file: shared.scheduler.paced(file, Work::Compaction),
            source: source.clone(),
            buffer: Vec::new(),
            buffer_at: position,
            position,
            expected: offset,
            checksum: (position == 0).then(|| source.seal.log_checksum.begin()),
            bytes: 0,
        })
    }

    /// Reads until `wanted` bytes from the position on are in the buffer, unless the segment ends before.
    fn fill(&mut self, wanted: u64) -> Result<(), Trouble> {
        let log_bytes = self.source.seal.log_bytes;
        let end = (self.position + wanted).min(log_bytes);
        if end <= self.buffer_at + self.buffer.len() as u64 {
            return Ok(());
        }
        self.buffer
            .drain(..to_usize(self.position - self.buffer_at));
        self.buffer_at = self.position;
        let have = self.buffer.len();
        let to = end.max((self.position + STEP_BYTES).min(log_bytes));
        self.buffer.resize(to_usize(to - self.buffer_at), 0);
        let from = self.buffer_at + have as u64;
        let filled = match self.file.read_at(&mut self.buffer[have..], from) {
            Ok(filled) => filled,
            Err(source) => {
                let error = self.source.segment.read_failed(source);
                if error.is_shortage() {
                    return Err(Trouble::Io(error));
                }
                return Err(self.damaged(DamageKind::Unreadable(error.source)));
            }
        };
        self.bytes += filled as u64;
        self.buffer.truncate(have + filled);
        let found = self.buffer_at + self.buffer.len() as u64;
        if found < to {
            let expected = log_bytes;
            return Err(self.damaged(DamageKind::FileTooShort { expected, found }));
        }
        Ok(())
    }

    fn damaged(&self, kind: DamageKind) -> Trouble {
        let segment = &self.source.segment;
        Trouble::Damaged(segment.damage(self.position, self.expected, kind))
    }

    /// Compares the batches with the seal, if all were read.
    fn check_seal(&self) -> Result<(), Trouble> {
        let Source { segment, seal } = &self.source;
        match self.checksum.as_ref().and_then(|sum| sum.mismatch(seal)) {
            None => Ok(()),
            Some(kind) => Err(Trouble::Damaged(segment.damage(0, segment.base, kind))),
        }
    }

    /// The next batch, verified; `None` at the end of the segment.
    pub(super) fn next(&mut self) -> Result<Option<ReadBatch<'_>>, Trouble> {
        if self.position >= self.source.seal.log_bytes {
            // Pages that were loaded only for compaction must not displace others in the page cache.
            let _ = self.file.drop_cache();
            return self.check_seal().map(|()| None);
        }
        self.fill(BATCH_HEADER_BYTES as u64)?;
        let skip = to_usize(self.position - self.buffer_at);
        let header = BatchHeader::parse(&self.buffer[skip..])
            .map_err(|error| self.damaged(DamageKind::Batch(error)))?;
        self.fill(u64::from(header.batch_bytes))?;
        let skip = to_usize(self.position - self.buffer_at);
        verify_batch(&self.buffer[skip..])
            .map_err(|error| self.damaged(DamageKind::Batch(error)))?;
        if header.base_offset != self.expected {
            let (expected, found) = (self.expected, header.base_offset);
            return Err(self.damaged(DamageKind::OffsetGap { expected, found }));
        }
        let batch = &self.buffer[skip..skip + header.batch_bytes as usize];
        if let Some(checksum) = &mut self.checksum {
            checksum.update(batch);
        }
        let position = self.position;
        self.position += u64::from(header.batch_bytes);
        self.expected = header.next_offset();
        Ok(Some(ReadBatch {
            position,
            header,
            bytes: batch,
        }))
    }

    /// The bytes that were read from the file since the last call.
    pub(super) fn take_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.bytes)
    }
}
