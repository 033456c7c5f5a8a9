//! Appends: the only code that adds batches to a log.
//!
//! Under the lock `writer`, an append stores its batches after the *published end*, which is the end of the bytes that readers
//! may see. It fills in their offsets and leader epoch, and publishes the new end last. Either all batches of a call go into one
//! segment, or none is appended. The usual path allocates no memory.
//!
//! Small appends are copied into the map, and large ones are written to the file (`io::disk`). Both ways go through the same page
//! cache, so readers of the map see the bytes of both.
//!
//! # Who verifies a batch
//!
//! The log reads only headers. Its caller on a leader has verified the checksum and the records, because a batch with invalid
//! records would stop every consumer at its offset. A follower verifies checksum, offsets and epochs, but not the records:
//!
//! - It must append every batch that its leader has, or it could never be in sync again. For the same reason the log accepts any
//!   record count, whatever the size of the batch.
//! - The checksum proves that the bytes are those that the leader has verified.
//! - A batch that an older build accepted must not stop the replicas of a newer one.

use std::io::{self, IoSlice};
use std::time::Duration;

use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, Batches, stamp};

use crate::data_dir::identity::COMPACTION_FORMAT;
use crate::data_dir::layout::SegmentFileKind;
use crate::engine::background::{FlushReason, Maintenance};
use crate::engine::options::SyncLimits;
use crate::engine::preallocation;
use crate::engine::stats::count;
use crate::error::{AppendError, IoError, OfflineReason};
use crate::io::disk::DiskFile;
use crate::io::map::MapWriter;
use crate::log::{Active, Log, Writer};
use crate::mutant::{Mutant, mutate};
use crate::segment::tail::{Tail, to_usize};
use crate::segment::tail_file::REOPEN;
use crate::segment::{BatchPlace, Origin};

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Log end after the append, exclusive.
    pub end_offset: Offset,
    /// Bytes appended.
    pub bytes: u64,
}

/// A change of a log that is made by half, such as an append whose bytes are in the file but whose log end is not published
/// yet. If the thread panics in between, the log goes offline: its parts may disagree about the log end, and the next append
/// would be acknowledged but could not be read.
pub(crate) struct Unfinished<'a> {
    pub(crate) log: &'a Log,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        self.log.set_offline(OfflineReason::Interrupted);
        // A flush thread notifies the waiters, because this thread holds the writer lock.
        self.log.request_flush();
    }
}

impl Active {
    /// Puts batches after the published end. Those at the places `unstamped` get their offset and epoch on the way.
    fn store(&mut self, batches: &[u8], unstamped: &[BatchPlace]) -> Result<(), IoError> {
        let (tail, writer) = (&self.tail, &mut self.writer);
        let path = || self.segment.path(SegmentFileKind::Log);
        let stored = match tail.file.kept() {
            Some(file) => tail.store(file, writer, batches, unstamped),
            None => {
                let file = tail.file.open(&path(), &tail.map)?;
                let stored = tail.store(&*file, writer, batches, unstamped);
                stored.inspect_err(|_| tail.file.keep(file))
            }
        };
        stored.map_err(|source| IoError::on("append to", &path())(source))
    }
}

impl Tail {
    /// The part of [`Active::store`] that needs the open file.
    fn store(
        &self,
        file: &dyn DiskFile,
        writer: &mut MapWriter,
        batches: &[u8],
        unstamped: &[BatchPlace],
    ) -> io::Result<()> {
        let stamp_as = |header: &mut [u8], place: &BatchPlace| {
            let epoch = place.header.leader_epoch.unwrap_or_default();
            stamp(header, place.header.base_offset, epoch);
        };
        if !self.has_large_appends() {
            let stamp_all = |copy: &mut [u8]| {
                for place in unstamped {
                    stamp_as(&mut copy[to_usize(place.position)..], place);
                }
            };
            return file.store(writer, batches, Some(&stamp_all));
        }
        if unstamped.is_empty() {
            return file.write_pieces(writer, &mut [IoSlice::new(batches)]);
        }
        // Stamping through the map would cost a write fault, and the next sync a flush of the TLB.
        let mut headers = vec![[0; BATCH_HEADER_BYTES]; unstamped.len()];
        let mut pieces = Vec::with_capacity(2 * unstamped.len());
        for (header, place) in headers.iter_mut().zip(unstamped) {
            let batch = &batches[to_usize(place.position)..to_usize(place.end_position())];
            let (received, records) = batch.split_at(BATCH_HEADER_BYTES);
            header.copy_from_slice(received);
            stamp_as(header, place);
            pieces.extend([IoSlice::new(header), IoSlice::new(records)]);
        }
        file.write_pieces(writer, &mut pieces)
    }
}

impl Log {
    /// Appends as the leader: assigns offsets and the leader epoch to the batches.
    ///
    /// The caller has verified the batches (`verify_batch`); this function reads only their headers. It does not check
    /// sequence numbers: [`Log::append_idempotent`] does. The input is not changed. Either all batches of a call are
    /// appended, to one segment, or none.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append(
        &self,
        batches: &[u8],
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        let end_offset = self.place(writer, batches, epoch)?;
        self.append_placed(writer, batches, end_offset, Origin::Producer, now)
    }

    /// Assigns offsets to batches, starting at the log end, and returns the log end after them.
    pub(crate) fn place(
        &self,
        writer: &mut Writer,
        batches: &[u8],
        epoch: LeaderEpoch,
    ) -> Result<Offset, AppendError> {
        if let Some(latest) = writer.latest_epoch.filter(|latest| epoch < *latest) {
            let found = epoch;
            return Err(AppendError::EpochWentBack { latest, found });
        }
        let mut next = self.end();
        let mut position = 0;
        writer.begin_input();
        for batch in Batches::new(batches) {
            let (mut header, bytes) = batch?;
            header.base_offset = next;
            writer.note_marker(&header, bytes)?;
            header.leader_epoch = Some(epoch);
            next = next
                .checked_add(u64::from(header.last_offset_delta) + 1)
                .ok_or(AppendError::OffsetsExhausted)?;
            writer.places.push(BatchPlace { position, header });
            position += u64::from(header.batch_bytes);
        }
        Ok(next)
    }

    /// Appends as a follower: the batches keep the offsets and epochs that the leader assigned.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_replicated(
        &self,
        batches: &[u8],
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        self.append_copy(batches, None, now)
    }

    /// Like [`Log::append_replicated`], with the [floor](crate::ReadSlice::floor) that the batches have in the leader's log.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_copy(
        &self,
        batches: &[u8],
        floor: Option<Timestamp>,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        let mut next = self.end();
        let mut latest = writer.latest_epoch;
        let mut position = 0;
        writer.begin_input();
        for batch in Batches::new(batches) {
            let (header, bytes) = batch?;
            writer.note_marker(&header, bytes)?;
            if header.base_offset != next {
                let (expected, found) = (next, header.base_offset);
                return Err(AppendError::NotContiguous { expected, found });
            }
            let found = header.leader_epoch.ok_or(AppendError::EpochMissing)?;
            if let Some(latest) = latest.filter(|latest| found < *latest) {
                return Err(AppendError::EpochWentBack { latest, found });
            }
            latest = Some(found);
            next = header.next_offset();
            writer.places.push(BatchPlace { position, header });
            position += u64::from(header.batch_bytes);
        }
        self.append_placed(writer, batches, next, Origin::Leader(floor), now)
    }

    /// All appends go through this function.
    pub(crate) fn append_placed(
        &self,
        writer: &mut Writer,
        batches: &[u8],
        end_offset: Offset,
        origin: Origin,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        self.check_online()
            .map_err(|reason| AppendError::Offline { reason })?;
        if writer.places.is_empty() {
            return Err(AppendError::Empty);
        }
        let is_transactional = |place: &BatchPlace| place.header.is_transactional;
        let has_transactions = writer.places.iter().any(is_transactional);
        if has_transactions && self.shared.format() < COMPACTION_FORMAT {
            return Err(AppendError::FormatNotAllowed);
        }
        let bytes = batches.len() as u64;
        let base_offset = self.end();
        let is_full = |error: &AppendError| matches!(error, AppendError::DiskFull { .. });
        let mut stored = self.store_placed(writer, batches, end_offset, origin, now);
        if stored.as_ref().is_err_and(is_full) {
            preallocation::take_back_all(self, writer);
            stored = self.store_placed(writer, batches, end_offset, origin, now);
            if stored.as_ref().is_err_and(is_full) {
                count(&self.shared.counters.disk_full_refusals);
            }
        }
        stored?;
        let active = writer.active.as_mut().expect("it has the batches");
        let start = active.position;
        let unfinished = Unfinished { log: self };
        for place in &mut writer.places {
            place.position += start;
        }
        let position = start + bytes;
        let retention_ms = writer.options.retention_ms;
        active
            .segment
            .note_append(&writer.places, origin, retention_ms, now);
        active.writer.publish(to_usize(position));
        active.position = position;
        let (segment, interval) = (&active.segment, writer.options.index_interval_bytes);
        segment.publish(&writer.places, interval, position, end_offset);
        #[cfg(test)]
        tests::panic_if_requested();
        if std::mem::take(&mut writer.has_unused_epoch) {
            mutate!(writer.epochs_dirty = true, UsedEpochNotWritten => ());
        }
        for place in &writer.places {
            // Only after the bytes are written, so that a failed append leaves no epoch without records.
            let epoch = place.header.leader_epoch;
            if epoch != writer.latest_epoch
                && let Some(epoch) = epoch
            {
                let changed = self.epochs.write().assign(epoch, place.header.base_offset);
                writer.epochs_dirty |= changed;
                writer.latest_epoch = Some(epoch);
            }
        }
        let producers = &mut writer.producers;
        let ended = producers.on_appended(&writer.places, &writer.markers, bytes, now);
        if has_transactions {
            self.transactions.on_appended(&producers.state, &ended);
        }
        self.offsets.set_end(end_offset);
        std::mem::forget(unfinished);
        self.changes().note();
        if active.tail.wants_preparation(position) {
            self.queue_preparation();
        }
        if origin == Origin::Producer {
            self.shared.journal.on_leader_append();
        }
        self.after_append(writer, bytes);
        Ok(Appended {
            base_offset,
            end_offset,
            bytes,
        })
    }

    /// Puts the batches after the published end of a segment that has space for them.
    fn store_placed(
        &self,
        writer: &mut Writer,
        batches: &[u8],
        end_offset: Offset,
        origin: Origin,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let bytes = batches.len() as u64;
        self.make_space(writer, bytes, end_offset, origin, now)?;
        let active = writer.active.as_mut();
        let active = active.expect("make_space leaves an active segment");
        active.tail.note_append(bytes);
        active.writer.writes_in_pieces = self.is_catching_up();
        let unstamped = match origin {
            Origin::Producer => &writer.places[..],
            Origin::Leader(_) => &[],
        };
        let stored = active.store(batches, unstamped);
        stored.map_err(|error| self.store_failed(error, bytes))
    }

    /// Handles a failed append, of which nothing was published. After a lack of space or descriptors, appends may succeed
    /// later; after any other failure the file cannot be trusted. A flush thread notifies the waiters, because the caller
    /// may hold locks.
    fn store_failed(&self, error: IoError, bytes: u64) -> AppendError {
        if error.is_disk_full() || (error.action == REOPEN && error.is_shortage()) {
            return self.refused(error, bytes);
        }
        let reason = self.set_offline(OfflineReason::Io(error)).0;
        self.request_flush();
        AppendError::Offline { reason }
    }

    /// Schedules a sync of the appended records, unless one is already requested.
    fn after_append(&self, writer: &mut Writer, bytes: u64) {
        self.health.set_disk_full(false);
        let limits = self.sync_limits(writer);
        writer.unrequested_bytes += bytes;
        if writer.unrequested_bytes >= limits.bytes {
            writer.unrequested_bytes = 0;
            self.request_write_back();
        }
        if !self.jobs.timer.is_requested() {
            self.arm_timer(limits.after_ms);
        }
        self.check();
    }

    pub(crate) fn sync_limits(&self, writer: &Writer) -> SyncLimits {
        writer
            .options
            .sync_limits(self.shared.journal.write_back_ms())
    }

    /// Requests a sync after a pause, whether the timer is armed or not. It also serves the requests that arrive meanwhile.
    pub(crate) fn request_flush_after(&self, after_ms: u64) {
        if self.shared.has_threads() && self.jobs.flush.request() {
            self.set_timer(Duration::from_millis(after_ms), FlushReason::Requested);
        }
    }

    /// Requests a sync without waiting for it. [`Log::durable_end`] advances later, and then the callbacks are called.
    pub fn request_flush(&self) {
        if self.jobs.flush.request()
            && let Some(me) = self.me.upgrade()
        {
            let overlaps = self.shared.scheduler.overlaps_syncs();
            self.shared.flush.request(me, overlaps);
        }
    }

    fn queue_preparation(&self) {
        if self.shared.has_threads()
            && self.jobs.prepare.request()
            && let Some(me) = self.me.upgrade()
        {
            self.shared.prepare.push(me);
        }
    }

    pub(crate) fn queue_seal(&self) {
        if self.jobs.seal.request()
            && let Some(me) = self.me.upgrade()
        {
            self.shared.maintain.push(Maintenance::Seal(me));
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::testing;

    thread_local! {
        static PANICS: Cell<bool> = const { Cell::new(false) };
    }

    /// Makes the next append of this thread panic after its bytes are stored and before the log end is published.
    pub(crate) fn panic_in_next_append() {
        PANICS.set(true);
    }

    pub(super) fn panic_if_requested() {
        assert!(!PANICS.take(), "as the test asked for");
    }

    /// 3,000 batches are more pieces than one system call takes. The sync of the small appends unmaps their pages.
    #[test]
    fn the_segment_content_is_the_same_whether_batches_are_appended_singly_or_in_bulk() {
        let (batch, epoch) = (testing::one_record(1, None, None), LeaderEpoch::new(7));
        let mut expected = batch.repeat(3000);
        for (copy, offset) in expected.chunks_mut(batch.len()).zip(0..) {
            stamp(copy, Offset::new(offset), epoch);
        }
        for batches in [1, 100, 3000] {
            let dir = tempfile::tempdir().unwrap();
            let engine = testing::start_in(dir.path());
            let log = testing::create(&engine, testing::meta());
            for _ in 0..3000 / batches {
                log.append(&batch.repeat(batches), epoch, testing::ms(2))
                    .unwrap();
            }
            log.flush().unwrap();
            let read = log.read(Offset::ZERO, log.end(), usize::MAX).unwrap();
            let file = std::fs::read(testing::first_segment(log.dir())).unwrap();
            assert!(
                read.records == expected && file.starts_with(&expected),
                "{batches} at a time"
            );
        }
    }
}
