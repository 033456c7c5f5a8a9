//! Space for appends: the active segment, its disk space, and the next segment.
//!
//! Disk space is allocated ahead of the appends, in steps (`segment::tail`), and within a limit for all logs together
//! (`engine::preallocation`). What a segment has not used is freed at its seal and at an orderly close. A busy log prepares its
//! next segment as `prepared-N.next`, so that a roll is only a rename.
//!
//! A file for which there is no space never has the name of a segment. It could reappear after a power loss, and recovery would
//! end the log there, before records that the previous segment has received since. The first segment of a log has no records
//! before it, so it has its final name from the beginning.

use std::path::Path;
use std::sync::Arc;

use highwater_protocol::ids::{Offset, Timestamp};

use crate::data_dir::inodes;
use crate::data_dir::layout::{self, SegmentFileKind};
use crate::engine::options::LogOptions;
use crate::engine::preallocation;
use crate::engine::preallocation::METADATA_RESERVE_BYTES;
use crate::engine::stats::count;
use crate::error::{AppendError, IoError, OfflineReason, StorageError};
use crate::io::map::MapWriter;
use crate::log::{Active, Log, Writer};
use crate::mutant::{Mutant, mutate};
use crate::producer::tracking::snapshots;
use crate::segment::tail::{Prepared, Sizes, Tail};
use crate::segment::{Origin, Segment};

/// The most aborted transactions of a segment: a log keeps those of its unsealed segments in memory.
const ABORTED_MAX: usize = 100_000;

impl Log {
    /// Ensures that the active segment has space for `bytes`, which end at `end_offset`.
    pub(crate) fn make_space(
        &self,
        writer: &mut Writer,
        bytes: u64,
        end_offset: Offset,
        origin: Origin,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let bytes_max = LogOptions::SEGMENT_BYTES_MAX;
        if bytes > bytes_max {
            return Err(AppendError::TooLarge { bytes, bytes_max });
        }
        if writer.active.is_none() {
            self.resume_last(writer)?;
        }
        let fits = writer.active.as_ref().is_some_and(|active| {
            if active.position == 0 {
                // A new segment would have the same base offset and the same capacity.
                return bytes <= active.tail.capacity();
            }
            let segment_bytes = writer.options.segment_bytes_bounded();
            let limit = segment_bytes.min(active.tail.capacity());
            let aged = active.segment.first_append().is_some_and(|first| {
                now.millis().saturating_sub(first.millis()) >= writer.options.segment_ms
            }) || active
                .segment
                .is_too_old_for(&writer.places, origin, &writer.options);
            // A marker takes about as much space as what must be remembered of it.
            let has_space = writer.markers.is_empty()
                || self.transactions.aborted_since(active.segment.base) < ABORTED_MAX;
            has_space
                && active.position + bytes <= limit
                && end_offset.records_since(active.segment.base) <= u64::from(u32::MAX)
                && (!aged || self.must_seal_first())
        });
        if !fits {
            if self.must_seal_first() {
                // The last attempt to seal may have failed.
                self.queue_seal();
                let action = "begin another segment before earlier ones are sealed in";
                let source = std::io::Error::from_raw_os_error(libc::EMFILE);
                return Err(AppendError::Io(IoError::on(action, &self.dir)(source)));
            }
            let (disk, segments) = (self.shared.disk(), self.segments.list().len());
            inodes::check_new_segment(disk, &self.dir, self.meta(), segments)
                .map_err(AppendError::Io)?;
            self.begin_segment(writer, bytes)?;
        }
        let active = writer.active.as_ref().expect("just made");
        let end = active.position + bytes;
        if !active.tail.has_space(end) {
            count(&self.shared.counters.inline_growths);
            let path = active.segment.path(SegmentFileKind::Log);
            let made = active.tail.make_space(&path, end);
            made.map_err(|error| self.refused(error, bytes))?;
        }
        Ok(())
    }

    /// Whether this log may not begin another segment yet. A finished segment is an open file until it is sealed, and
    /// tiny segments are finished faster than they are sealed: they would use up all file descriptors. The log that
    /// does this waits. All others may go on, because they have fewer than two such segments.
    fn must_seal_first(&self) -> bool {
        self.shared.has_many_open_files() && {
            let segments = self.segments.list();
            let mut finished = segments.iter().rev().skip(1).take(2);
            finished.len() == 2 && finished.all(|segment| segment.tail().is_some())
        }
    }

    /// Converts a failure to allocate space into an append error.
    pub(crate) fn refused(&self, error: IoError, bytes: u64) -> AppendError {
        if !error.is_disk_full() {
            return AppendError::Io(error);
        }
        self.health.set_disk_full(true);
        let path = error.path;
        AppendError::DiskFull { path, bytes }
    }

    fn sizes(&self) -> Sizes {
        let mut sizes = self.shared.sizes();
        if inodes::is_metadata(self.meta()) {
            sizes.reserve = METADATA_RESERVE_BYTES;
        }
        sizes
    }

    /// Reopens the last segment for writing, unless it is finished.
    fn resume_last(&self, writer: &mut Writer) -> Result<(), AppendError> {
        let Some(segment) = self.segments.last() else {
            return Ok(());
        };
        // A compacted segment takes no appends. It lacks a seal only if that was lost.
        if segment.is_sealed() || segment.tail().is_some() || segment.generation > 0 {
            return Ok(());
        }
        // The tail counts only what it allocates, which is less than these zeros if space is scarce.
        preallocation::free_kept_zeros(self, writer, self.shared.allowance.even_share());
        let position = segment.log_bytes();
        let capacity = writer.options.segment_bytes_bounded().max(position);
        let path = segment.path(SegmentFileKind::Log);
        let (disk, sizes) = (self.shared.disk(), self.sizes());
        let tail = Tail::resume(disk, &path, capacity, position, sizes)
            .map_err(|error| self.refused(error, 0))?;
        self.activate(writer, segment, tail, position);
        Ok(())
    }

    fn activate(&self, writer: &mut Writer, segment: Arc<Segment>, tail: Tail, position: u64) {
        // Records may take their place from here on.
        writer.kept_zeros = None;
        let tail = Arc::new(tail);
        let map_writer = MapWriter::claim(&tail.map).expect("a new map has no writer");
        segment.attach_tail(Arc::clone(&tail));
        writer.active = Some(Active {
            segment,
            tail,
            writer: map_writer,
            position,
        });
    }

    /// Rolls the log: finishes the active segment and begins the next one. An active segment without records is
    /// replaced, because two segments never have the same base offset.
    pub(crate) fn begin_segment(&self, writer: &mut Writer, bytes: u64) -> Result<(), AppendError> {
        let base = self.end();
        let segment = Segment::empty(Arc::clone(&self.dir), base);
        let path = segment.path(SegmentFileKind::Log);
        let disk = self.shared.disk();
        if std::mem::take(&mut writer.has_first_file) {
            // After a failure the next attempt takes the usual way, and replaces the file.
            let capacity = writer.options.segment_bytes_bounded().max(bytes);
            let tail = Tail::resume(disk, &path, capacity, 0, self.sizes())
                .and_then(|tail| tail.make_space(&path, bytes).map(|()| tail))
                .map_err(|error| self.refused(error, bytes))?;
            count(&self.shared.counters.segments_created_inline);
            self.segments.push(Arc::clone(&segment));
            self.activate(writer, segment, tail, 0);
            return Ok(());
        }
        let prepared = writer.prepared.take().filter(|prepared| {
            if prepared.tail.capacity() >= bytes {
                return true;
            }
            // If this fails, recovery removes the file with other leftovers.
            let _ = disk.remove_file(&prepared.path);
            false
        });
        let next = match prepared {
            Some(prepared) => {
                count(&self.shared.counters.segments_prepared);
                prepared
            }
            None => {
                count(&self.shared.counters.segments_created_inline);
                self.create_segment(writer, &path, bytes)?
            }
        };
        // Renamed only when nothing else can fail. Otherwise the previous segment might receive more records, and after
        // a power loss the name of a segment that was never begun would end the log before them.
        if let Err(error) = disk.rename(&next.path, &path) {
            let _ = disk.remove_file(&next.path);
            return Err(self.refused(IoError::on("rename", &path)(error), bytes));
        }
        writer.names_dirty = true;
        snapshots::copy_on_roll(self, writer, base);
        writer.active = None;
        let replaced = self.segments.push(Arc::clone(&segment));
        let has_finished = self.segments.len() > 1;
        if let Some(empty) = replaced {
            empty.leave();
            empty.detach_tail();
        }
        if has_finished {
            self.queue_seal();
        }
        self.activate(writer, segment, next.tail, 0);
        Ok(())
    }

    /// Creates a file with space for `bytes` that does not have the name of a segment yet.
    fn create_segment(
        &self,
        writer: &Writer,
        segment_path: &Path,
        bytes: u64,
    ) -> Result<Prepared, AppendError> {
        let capacity = writer.options.segment_bytes_bounded().max(bytes);
        // The log is busy if its segment was filled, not if it was closed because of its age.
        let active = writer.active.as_ref();
        let busy = active.is_some_and(|active| active.position >= capacity / 2);
        let number = self.shared.next_prepared_number();
        let path = mutate!(
            self.dir.join(layout::prepared_name(number)),
            SegmentNamedEarly => segment_path.to_owned()
        );
        let sizes = self.sizes();
        match Tail::create(self.shared.disk(), &path, capacity, bytes, sizes, busy) {
            Ok(tail) => Ok(Prepared { path, tail }),
            Err(error) => Err(self.refused(error, bytes)),
        }
    }

    /// Finishes the active segment, so that the next append begins a new one. Does nothing if there is no active
    /// segment or it is empty.
    ///
    /// # Errors
    /// The log is offline, or the disk is full or failing.
    pub fn roll(&self) -> Result<(), StorageError> {
        self.check_online().map_err(StorageError::Offline)?;
        let mut writer = self.writer.lock();
        if writer.active.is_none() {
            self.resume_last(&mut writer).map_err(storage_error)?;
        }
        let active = writer.active.as_ref();
        if active.is_some_and(|active| active.position > 0) {
            self.begin_segment(&mut writer, 0).map_err(storage_error)?;
        }
        self.check();
        Ok(())
    }

    /// Background task: allocates space, prefaults pages and prepares the next segment before they are needed.
    pub(crate) fn prepare(&self) {
        self.jobs.prepare.take();
        let writer = self.writer.lock();
        let Some(active) = &writer.active else { return };
        let tail = Arc::clone(&active.tail);
        let path = active.segment.path(SegmentFileKind::Log);
        let capacity = writer.options.segment_bytes_bounded();
        let mut next_at = writer.prepared.is_none().then_some(tail.capacity() / 4 * 3);
        drop(writer);
        if !self.health.is_online() {
            return;
        }
        let reached = next_at.take_if(|at| tail.map.published() as u64 >= *at);
        if reached.is_some()
            && let Some(prepared) = self.prepare_segment(capacity, tail.has_large_appends())
        {
            let mut writer = self.writer.lock();
            if writer.prepared.is_none() && self.health.is_online() {
                writer.prepared = Some(prepared);
            } else {
                let _ = self.shared.disk().remove_file(&prepared.path);
            }
        }
        let allocated = tail.allocated();
        if let Err(error) = tail.prepare(&path, next_at) {
            self.go_offline(OfflineReason::Io(error));
        }
        // The journal takes nothing for the new space before a sync, which a commit would otherwise have to wait for.
        if tail.allocated() > allocated && self.uses_journal() {
            self.request_write_back();
        }
    }

    /// Prepares a file for the next segment, if there is disk space for it.
    fn prepare_segment(&self, capacity: u64, large_appends: bool) -> Option<Prepared> {
        let number = self.shared.next_prepared_number();
        let path = self.dir.join(layout::prepared_name(number));
        let sizes = self.sizes();
        let tail = Tail::create(self.shared.disk(), &path, capacity, 1, sizes, true)
            .inspect_err(|error| tracing::debug!(%error, "cannot prepare the next segment"))
            .ok()?;
        if large_appends {
            tail.note_append(u64::MAX);
        }
        if let Err(error) = tail.prepare(&path, None) {
            tracing::warn!(%error, "cannot prepare the next segment");
        }
        Some(Prepared { path, tail })
    }
}

/// Converts an append error for operations other than appends.
pub(crate) fn storage_error(error: AppendError) -> StorageError {
    match error {
        AppendError::Io(error) => StorageError::Io(error),
        AppendError::Offline { reason } => StorageError::Offline(reason),
        AppendError::DiskFull { path, .. } => {
            IoError::on("allocate", &path)(std::io::ErrorKind::StorageFull.into()).into()
        }
        other => IoError::other("append to", Path::new(""), &other).into(),
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::LeaderEpoch;

    use super::*;
    use crate::io::sim_disk::SimDisk;
    use crate::producer::snapshot as producer_snapshot;
    use crate::producer::tracking::snapshots::SEGMENTS_PER_EXTRA_SNAPSHOT;
    use crate::testing::{create, meta, ms, one_record, start};

    fn append_and_roll(log: &Log, value_bytes: usize) {
        let value = vec![0; value_bytes];
        let batch = one_record(1, None, Some(value.as_slice()));
        log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
        log.roll().unwrap();
    }

    #[test]
    fn a_roll_copies_the_list_of_segments_only_while_a_reader_has_it() {
        let engine = start(&SimDisk::new());
        let log = create(&engine, meta());
        append_and_roll(&log, 1);
        let address = Arc::as_ptr(&log.segments.list());
        append_and_roll(&log, 1);
        let held = log.segments.list();
        assert_eq!(Arc::as_ptr(&held), address);
        append_and_roll(&log, 1);
        assert_eq!((held.len(), log.segment_count()), (3, 4));
    }

    #[test]
    fn finished_segments_are_sealed_also_after_a_truncation_below_the_last_seal() {
        let engine = start(&SimDisk::new());
        let log = create(&engine, meta());
        for _ in 0..2 {
            for _ in 0..4 {
                append_and_roll(&log, 1);
                engine.run_pending();
                let list = log.segments.list();
                let unsealed = list.iter().filter(|segment| !segment.is_sealed());
                assert_eq!(unsealed.count(), 1);
            }
            log.truncate_suffix(Offset::new(1)).unwrap();
        }
    }

    #[test]
    fn a_long_log_removes_old_producer_snapshots_at_every_few_rolls() {
        let engine = start(&SimDisk::new());
        let options = LogOptions {
            segment_bytes: 256 << 10,
            ..LogOptions::default()
        };
        let log = engine.create_log(meta(), options).unwrap();
        for _ in 0..SEGMENTS_PER_EXTRA_SNAPSHOT {
            append_and_roll(&log, 1);
            engine.run_pending();
        }
        let mut counts = Vec::new();
        for _ in 0..8 {
            append_and_roll(&log, 64 << 10);
            engine.run_pending();
            let saved = producer_snapshot::list(log.shared.disk(), log.dir()).unwrap();
            counts.push(saved.len());
        }
        assert_eq!(counts, [1, 2, 3, 4, 3, 4, 3, 4]);
    }
}
