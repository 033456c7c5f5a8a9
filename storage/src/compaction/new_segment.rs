//! Writes a compacted segment beside the segments that it will replace.
//!
//! Without a seal it does not count. A start removes it.

use std::path::Path;
use std::sync::Arc;

use highwater_protocol::compacted_batch::filler;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::record_batch::{BatchHeader, append_batch_crc};

use crate::data_dir::layout::SegmentFileKind::{self, Index, TimeIndex};
use crate::data_dir::layout::{SegmentName, segment_path};
use crate::engine::background::Shared;
use crate::error::IoError;
use crate::io::disk::{Disk, DiskFile};
use crate::io::scheduler::Work;
use crate::io::small_file;
use crate::log::aborted_index::write_aborted;
use crate::log::transactions::AbortedTransaction;
use crate::log::trim::remove_if_there;
use crate::mutant::{Mutant, mutate};
use crate::segment::offset_index::IndexEntry;
use crate::segment::seal::{LogChecksum, Seal};
use crate::segment::time_index::IndexBuilder;
use crate::segment::{SavedTime, is_untimed, newest_ms};

/// Bytes per write. Tests have small segments, of which a kill must leave a part as well.
const STEP_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };
/// Bytes between two syncs. After each, the page cache is rid of them.
const SYNC_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 8 << 20 };
/// Most offsets of a filler.
const FILLER_OFFSETS_MAX: u64 = 1 << 31;

/// Adjacent offsets of one leader epoch whose batches are gone.
#[derive(Debug, Clone, Copy)]
struct Gone {
    first: Offset,
    end: Offset,
    epoch: LeaderEpoch,
}

/// See the module.
#[derive(Debug)]
pub(super) struct NewSegment {
    name: SegmentName,
    dir: Arc<Path>,
    file: Arc<dyn DiskFile>,
    buffer: Vec<u8>,
    /// Bytes that are in the file.
    written: u64,
    /// Bytes that are on the disk.
    synced: u64,
    end: Offset,
    crc: u32,
    newest_ms: Option<i64>,
    has_untimed: bool,
    last_epoch: LeaderEpoch,
    interval: u32,
    index: IndexBuilder,
    gone: Option<Gone>,
    /// Bytes that were written to the file since the last call of [`Self::take_bytes`].
    bytes: u64,
}

impl NewSegment {
    pub(super) fn create(
        shared: &Shared,
        dir: &Arc<Path>,
        name: SegmentName,
        interval: u32,
    ) -> Result<Self, IoError> {
        let path = segment_path(dir, name, SegmentFileKind::Log);
        let file = shared.disk().create_file(&path)?;
        Ok(Self {
            name,
            dir: Arc::clone(dir),
            file: shared.scheduler.paced(file, Work::Compaction),
            buffer: Vec::with_capacity(STEP_BYTES),
            written: 0,
            synced: 0,
            end: name.base,
            crc: 0,
            newest_ms: None,
            has_untimed: false,
            last_epoch: LeaderEpoch::ZERO,
            interval,
            index: IndexBuilder::default(),
            gone: None,
            bytes: 0,
        })
    }

    fn path(&self, kind: SegmentFileKind) -> std::path::PathBuf {
        segment_path(&self.dir, self.name, kind)
    }

    /// Appends a batch that was verified.
    pub(super) fn push(&mut self, batch: &[u8]) -> Result<(), IoError> {
        self.fill_gap()?;
        self.put(batch)
    }

    /// Leaves out a batch. A filler takes its place, or that of several batches: of one leader epoch, unless they are
    /// before the log start.
    pub(super) fn leave_out(
        &mut self,
        header: &BatchHeader,
        is_trimmed: bool,
    ) -> Result<(), IoError> {
        let epoch = header.leader_epoch.unwrap_or_default();
        let (first, end) = (header.base_offset, header.next_offset());
        if let Some(gone) = &mut self.gone
            && (mutate!(gone.epoch == epoch, FillerOverEpochs => true) || is_trimmed)
            && end.records_since(gone.first) <= FILLER_OFFSETS_MAX
        {
            gone.end = end;
            return Ok(());
        }
        self.fill_gap()?;
        self.gone = Some(Gone { first, end, epoch });
        Ok(())
    }

    fn fill_gap(&mut self) -> Result<(), IoError> {
        match self.gone.take() {
            Some(gone) => self.put(&filler(gone.first, gone.end, gone.epoch)),
            None => Ok(()),
        }
    }

    fn put(&mut self, batch: &[u8]) -> Result<(), IoError> {
        let header = BatchHeader::parse(batch).expect("a batch that was read or made just now");
        let position = self.written + self.buffer.len() as u64;
        // Indexes and seals have positions of 32 bits, and a batch can grow when it is compressed again.
        if u32::try_from(position + batch.len() as u64).is_err() {
            let path = self.path(SegmentFileKind::Log);
            let reason = "the compacted segment would exceed 4 GiB";
            return Err(IoError::other("write", &path, &reason));
        }
        let entry = IndexEntry::of(self.name.base, header.base_offset, position);
        self.index.on_batch(self.interval, entry, self.newest_ms);
        self.newest_ms = self.newest_ms.max(newest_ms(&header));
        self.has_untimed |= is_untimed(&header);
        self.last_epoch = header.leader_epoch.unwrap_or_default();
        self.crc = append_batch_crc(self.crc, &header, batch);
        self.end = header.next_offset();
        self.buffer.extend_from_slice(batch);
        if self.buffer.len() >= STEP_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), IoError> {
        let path = self.path(SegmentFileKind::Log);
        let written = self.file.write_all_at(&self.buffer, self.written);
        written.map_err(IoError::on("write", &path))?;
        self.written += self.buffer.len() as u64;
        self.bytes += self.buffer.len() as u64;
        self.buffer.clear();
        if self.written - self.synced >= SYNC_BYTES {
            self.sync(&path)?;
        }
        Ok(())
    }

    fn sync(&mut self, path: &Path) -> Result<(), IoError> {
        self.file.sync_data().map_err(IoError::on("sync", path))?;
        self.synced = self.written;
        // If the cache keeps it, that only takes memory from readers.
        let _ = self.file.drop_cache();
        Ok(())
    }

    /// The bytes that were written to the file since the last call.
    pub(super) fn take_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.bytes)
    }

    /// Writes the time of the sources, unless the timestamps that are left tell it. No more batches follow.
    pub(super) fn keep_time(
        &mut self,
        disk: &dyn Disk,
        floor_ms: i64,
    ) -> Result<Option<SavedTime>, IoError> {
        self.fill_gap()?;
        // With an untimed batch and no file, the segment would look as if it had lost its file.
        let is_told = self.newest_ms >= Some(floor_ms) && !self.has_untimed;
        if is_told {
            return Ok(None);
        }
        let end = self.end;
        let time = SavedTime { end, floor_ms };
        time.write(disk, &self.path(SegmentFileKind::Time))?;
        Ok(Some(time))
    }

    /// Makes the segment durable, and returns the seal with which it will count.
    pub(super) fn finish(
        &mut self,
        disk: &dyn Disk,
        first_append_ms: Option<i64>,
        time: Option<SavedTime>,
        aborted: &[AbortedTransaction],
    ) -> Result<Seal, IoError> {
        self.fill_gap()?;
        self.flush()?;
        mutate!(self.sync(&self.path(SegmentFileKind::Log))?, SealBeforeSync => ());
        small_file::replace_unsynced_name(disk, &self.path(Index), &self.index.offsets)?;
        small_file::replace_unsynced_name(disk, &self.path(TimeIndex), &self.index.times)?;
        let path = self.path(SegmentFileKind::Aborted);
        let (aborted_bytes, aborted_crc) = write_aborted(disk, &path, aborted)?;
        disk.sync_names(&self.dir)?;
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("an index is small");
        Ok(Seal {
            base_offset: self.name.base,
            end_offset: self.end,
            generation: self.name.generation,
            log_bytes: self.written,
            max_timestamp_ms: self.newest_ms,
            first_append_ms,
            floor_ms: time.map(|time| time.floor_ms),
            last_epoch: self.last_epoch,
            log_checksum: LogChecksum::Crc32c(self.crc),
            index_interval_bytes: self.interval,
            index_bytes: length(&self.index.offsets),
            index_crc: crc32fast::hash(&self.index.offsets),
            time_index_bytes: length(&self.index.times),
            time_index_crc: crc32fast::hash(&self.index.times),
            aborted_bytes,
            aborted_crc,
        })
    }

    /// Removes the files of a segment that is not needed. What remains is removed at the next start.
    pub(super) fn discard(&self, disk: &dyn Disk) {
        for kind in SegmentFileKind::ALL {
            let _ = remove_if_there(disk, &self.path(kind));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::options::EngineOptions;

    /// The seal of a larger segment could not be read, and the segment would have replaced its sources.
    #[test]
    fn a_compacted_segment_cannot_grow_beyond_4_gib() {
        let dir = tempfile::tempdir().unwrap();
        let shared = Shared::new(EngineOptions::default());
        let created = NewSegment::create(&shared, &dir.path().into(), Offset::ZERO.into(), 4096);
        let mut copy = created.unwrap();
        copy.written = u64::from(u32::MAX) - 100;
        let batch = |at| filler(Offset::new(at), Offset::new(at + 1), LeaderEpoch::ZERO);
        copy.push(&batch(0)).unwrap();
        copy.push(&batch(1)).unwrap_err();
    }
}
