//! Recovery of a single segment file.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_protocol::ids::{Offset, Timestamp};

use super::proofs::verified_epoch;
use super::{Found, Known, Progress, Recovery};
use crate::data_dir::layout::SegmentFileKind::{self, Index, TimeIndex};
use crate::engine::preallocation::{KeptZeros, Share};
use crate::error::{Damage, DamageKind, IoError, OpenError};
use crate::io::disk::DiskFile;
use crate::io::small_file;
use crate::log::IndexWritten;
use crate::mutant::{Mutant, mutate};
use crate::segment::offset_index::{self, IndexEntry};
use crate::segment::scan::{BUFFER_BYTES, ScanEnd, ScanStart, header_at, look_behind, scan};
use crate::segment::seal::Seal;
use crate::segment::time_index::{self, IndexBuilder};
use crate::segment::{SavedTime, Segment, SegmentIndex, SegmentState, is_untimed, newest_ms};

impl Known {
    fn shared_index(&self) -> Option<&IndexBuilder> {
        self.shared.as_ref()?.index.as_ref()
    }
}

impl Recovery<'_> {
    /// A sealed segment is trusted if its file is long enough.
    pub(super) fn take_sealed(
        &self,
        found: &Found,
        seal: Seal,
        known: &Known,
        progress: &mut Progress,
    ) -> Result<(), OpenError> {
        let path = self.path(found.name, SegmentFileKind::Log);
        if found.file_bytes < seal.log_bytes {
            return Err(OpenError::Damaged(Damage {
                file: path,
                position: found.file_bytes,
                offset: found.name.base,
                recovery_point: seal.end_offset,
                kind: DamageKind::FileTooShort {
                    expected: seal.log_bytes,
                    found: found.file_bytes,
                },
            }));
        }
        if found.file_bytes > seal.log_bytes {
            // Frees the space of a truncated suffix, which no reader uses any more.
            let file = self.disk().open_to_write(&path)?;
            file.set_len(seal.log_bytes)
                .map_err(IoError::on("cut", &path))?;
        }
        if let Some(epochs) = &known.epochs {
            progress.take_epochs(epochs, found.name.base, seal.end_offset);
        }
        // A truncation shortens the epoch file before it writes the new seal. If it was interrupted in between, the
        // file lacks the last epochs of a segment that still has all its batches.
        let is_complete = progress.epochs.latest() == Some(seal.last_epoch);
        if mutate!(!is_complete, EpochFileBelieved => !is_complete && known.epochs.is_none()) {
            self.epochs_of_sealed(&seal, progress)?;
        }
        let state = SegmentState::sealed(&seal);
        let segment = Segment::new(Arc::from(self.dir), found.name, state);
        let end = seal.end_offset;
        let copy = seal.floor_ms.map(|floor_ms| SavedTime { end, floor_ms });
        segment.load_time(self.disk(), copy, false)?;
        let needs_repair = &segment.needs_repair;
        needs_repair.store(found.lacks_file, Ordering::Relaxed);
        progress.segments.push(segment);
        progress.expected = seal.end_offset;
        progress.epoch = Some(seal.last_epoch);
        Ok(())
    }

    /// Reads the epochs of a sealed segment from its batches, if the epoch file is lost or does not fit the seal.
    /// Usually there is only one.
    fn epochs_of_sealed(&self, seal: &Seal, progress: &mut Progress) -> Result<(), OpenError> {
        let path = self.path(seal.name(), SegmentFileKind::Log);
        let file = self.disk().open_to_read(&path)?;
        let first = header_at(&*file, 0).map_err(IoError::on("read", &path))?;
        if let Some(first) = first.filter(|first| first.leader_epoch == Some(seal.last_epoch)) {
            progress.epochs.assign(seal.last_epoch, first.base_offset);
            return Ok(());
        }
        let end = scan(&*file, ScanStart::of_sealed(seal), |_, header| {
            let epoch = header.leader_epoch.unwrap_or_default();
            progress.epochs.assign(epoch, header.base_offset);
        });
        (self.on_scanned)(end.scanned_bytes);
        if end.stopped_by.is_none() {
            return Ok(());
        }
        Err(end.damage(path, seal.log_bytes, seal.end_offset).into())
    }

    /// Verifies an unsealed segment from the recovery point on.
    pub(super) fn take_unsealed(
        &self,
        found: &Found,
        next_base: Option<Offset>,
        known: &Known,
        progress: &mut Progress,
    ) -> Result<(), OpenError> {
        let point = &known.point;
        let path = self.path(found.name, SegmentFileKind::Log);
        let file = self.disk().open_to_write(&path)?;
        let resumed = known
            .epochs
            .as_ref()
            .and_then(|epochs| self.resume_point(found, known).map(|index| (index, epochs)));
        // Of records before the log start, the file has no epochs.
        let mut is_contradicted = false;
        if point.offset > known.checkpoint.log_start
            && let Some((index, epochs)) = &resumed
            && let Some(epoch) = verified_epoch(&*file, index, point)
        {
            progress.verified_end = Some((found.name.base, point.position));
            // Then either the file is older than the checkpoint, or that field of the batch has changed.
            is_contradicted = Some(epoch) != epochs.epoch_before(point.offset);
        }
        let resumed = resumed.filter(|_| !is_contradicted);
        let (mut index, mut newest) = (IndexBuilder::default(), None);
        let mut start = ScanStart {
            epoch: progress.epoch,
            end_offset: next_base,
            ..ScanStart::of_segment(found.name.base, found.file_bytes)
        };
        match resumed {
            Some((resumed, epochs)) => {
                start.position = point.position;
                start.offset = point.offset;
                start.epoch = epochs.epoch_before(point.offset).or(progress.epoch);
                newest = point.max_timestamp_ms;
                index = resumed;
            }
            None => progress.report.index_rebuilt |= found.name.base < point.offset,
        }
        if let Some(epochs) = &known.epochs {
            progress.take_epochs(epochs, found.name.base, start.offset);
        }
        let in_files = match known.shared_index() {
            Some(_) => IndexBuilder::default(),
            None => index.clone(),
        };
        let interval = self.options.index_interval_bytes;
        let mut last_epoch = start.epoch;
        let (mut has_untimed, mut ends_empty) = (false, false);
        let base = found.name.base;
        let epochs = &mut progress.epochs;
        let end = scan(&*file, start, |position, header| {
            let entry = IndexEntry::of(base, header.base_offset, position);
            index.on_batch(interval, entry, newest);
            newest = newest.max(newest_ms(header));
            has_untimed |= is_untimed(header);
            ends_empty = header.record_count == 0;
            last_epoch = header.leader_epoch;
            epochs.assign(header.leader_epoch.unwrap_or_default(), header.base_offset);
        });
        (self.on_scanned)(end.scanned_bytes);
        progress.report.scanned_bytes += end.scanned_bytes;
        let unreadable = matches!(end.stopped_by, Some(DamageKind::Unreadable(_)));
        let wanted = point.offset.min(next_base.unwrap_or(Offset::MAX));
        if end.offset < wanted || unreadable {
            let expected = point.position.max(end.position + 1);
            return Err(end.damage(path, expected, point.offset).into());
        }
        // Without a usable index, only the scan has found the last batch before the recovery point.
        if point.segment == base
            && point.offset > start.offset.max(known.checkpoint.log_start)
            && point.offset <= end.offset
            && let Some(file) = &known.epochs
        {
            is_contradicted |=
                progress.epochs.epoch_before(point.offset) != file.epoch_before(point.offset);
        }
        if is_contradicted {
            progress.suspicion =
                Some("its batches have other epochs than the file `leader-epochs`");
        }
        // A torn write leaves no whole batch with an earlier epoch. The epoch of the batch before it may be the wrong one.
        if matches!(end.stopped_by, Some(DamageKind::EpochWentBack { .. })) {
            let why = "the leader epochs of its batches go back";
            progress.marks.add_suspect(self.disk(), self.dir, why)?;
        }
        progress.cut |= next_base.is_some_and(|next| end.offset != next);
        if next_base.is_none() || progress.cut {
            self.cut(&*file, found, &end, progress)?;
        }
        if end.position == 0 {
            // The segment was begun and never written. The next append begins it again.
            progress.unwritten.push(found.name);
            return Ok(());
        }
        let first = header_at(&*file, 0).map_err(IoError::on("read", &path))?;
        let synced_bytes = if end.offset <= point.offset {
            end.position
        } else if point.segment == found.name.base {
            point.position
        } else {
            0
        };
        let is_checkpointed = point.segment == base && point.position > 0;
        if is_checkpointed && start.position == 0 && found.name.generation == 0 {
            self.restore_index(found, &index);
        }
        let state = SegmentState {
            end_offset: end.offset,
            log_bytes: end.position,
            max_timestamp_ms: newest,
            first_append: first.map(|first| Timestamp::from_millis(first.max_timestamp.millis())),
            last_epoch,
            synced_bytes: synced_bytes.min(end.position),
            index: SegmentIndex::Memory(index),
        };
        let segment = Segment::new(Arc::from(self.dir), found.name, state);
        segment.unverified.remove(&(start.position..end.position));
        segment.load_time(self.disk(), point.time_of(base), has_untimed || ends_empty)?;
        // The metadata log has neither a retention nor times.
        let has_ages = self.options.retention_ms.is_some() || newest > Some(0);
        if has_ages && end.offset > point.offset {
            segment.guess_floor();
        }
        progress.segments.push(segment);
        progress.expected = end.offset;
        progress.epoch = last_epoch;
        progress.index_written = IndexWritten::of(found.name.base, &in_files);
        Ok(())
    }

    /// Writes an index that the checkpoint describes, and that had to be rebuilt. The checkpoint of an idle log is not written
    /// again, so every start would read the whole segment.
    fn restore_index(&self, found: &Found, index: &IndexBuilder) {
        for (kind, bytes) in [(Index, &index.offsets), (TimeIndex, &index.times)] {
            let path = self.path(found.name, kind);
            // Not synced, like all entries of a growing index: they are verified when they are read.
            let write = || self.disk().create(&path)?.write_all_at(bytes, 0);
            if !bytes.is_empty()
                && let Err(error) = write()
            {
                tracing::debug!(path = %path.display(), %error, "cannot write a rebuilt index");
            }
        }
    }

    /// Truncates a file after its last valid batch, and reports what followed. A few zeros stay.
    fn cut(
        &self,
        file: &dyn DiskFile,
        found: &Found,
        end: &ScanEnd,
        progress: &mut Progress,
    ) -> Result<(), OpenError> {
        let (path, position) = (&self.path(found.name, SegmentFileKind::Log), end.position);
        if found.file_bytes <= position {
            return Ok(());
        }
        let leftover = look_behind(file, position, found.file_bytes);
        // The next append would allocate this space again, and freeing it is the slowest step of opening a small log.
        let kept_max = self.shared.sizes().allocation_min.saturating_mul(2);
        let is_small = found.file_bytes - position <= kept_max.min(BUFFER_BYTES as u64);
        if is_small
            && !self.options.frees_space_at_open
            && leftover.as_ref().is_ok_and(|leftover| leftover.bytes == 0)
        {
            let (share, bytes) = (
                Share::new(&self.shared.allowance),
                found.file_bytes - position,
            );
            share.set(bytes);
            progress.kept_zeros = Some(KeptZeros {
                path: path.clone(),
                position,
                bytes,
                _share: share,
            });
            return Ok(());
        }
        let (leftover, report) = (leftover.unwrap_or_default(), &mut progress.report);
        report.cut_bytes += leftover.bytes;
        report.cut_valid_batches += leftover.valid_batches;
        report.cut_beyond_one_batch |= leftover.beyond_one_batch;
        if leftover.beyond_one_batch {
            self.note_doubt("more than one unfinished batch followed the last valid one");
        }
        if let Some(kind) = &end.stopped_by {
            tracing::info!(
                path = %path.display(), position, bytes = leftover.bytes,
                valid_batches = leftover.valid_batches, reason = %kind,
                "cutting a torn tail; it had not been synced"
            );
        }
        file.set_len(position).map_err(IoError::on("cut", path))?;
        if leftover.bytes > 0 {
            // Otherwise the tail may reappear after a power loss, after records that were appended since.
            file.sync_data().map_err(IoError::on("sync", path))?;
        }
        Ok(())
    }

    /// Loads the index up to the recovery point, if it can be continued from there.
    fn resume_point(&self, found: &Found, known: &Known) -> Option<IndexBuilder> {
        let (checkpoint, point) = (&known.checkpoint, &known.point);
        // Positions in the segments before compaction mean nothing in a compacted one.
        let is_here = point.segment == found.name.base && found.name.generation == 0;
        if !is_here || point.position == 0 || point.position > found.file_bytes {
            return None;
        }
        let read = |kind, entries: u32, entry_bytes: usize| {
            let bytes = entries as usize * entry_bytes;
            if bytes == 0 {
                return Some(Vec::new());
            }
            let mut content =
                small_file::read_all(self.disk(), &self.path(found.name, kind)).ok()??;
            content.truncate(bytes);
            (content.len() == bytes).then_some(content)
        };
        let IndexBuilder { offsets, times } = match known.shared_index() {
            Some(index) => index.clone(),
            None => IndexBuilder {
                offsets: read(Index, point.index_entries, offset_index::ENTRY_BYTES)?,
                times: read(TimeIndex, point.time_entries, time_index::ENTRY_BYTES)?,
            },
        };
        let sane = offset_index::sane_entries(&offsets, point.position)
            == point.index_entries as usize
            && time_index::sane_entries(&times) == point.time_entries as usize
            && crc32fast::hash(&offsets) == checkpoint.index_crc
            && crc32fast::hash(&times) == checkpoint.time_index_crc;
        sane.then_some(IndexBuilder { offsets, times })
    }
}
