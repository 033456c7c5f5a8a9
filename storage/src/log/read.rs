//! Reads: slices of the maps, found through the indexes, without copying.
//!
//! Recent data is read without a system call and without a lock that may block. Data that may be only on disk is loaded
//! in a way that reports a disk error as an error: `cold_read::bring_in` does that for the bytes of a slice, on a thread
//! that may block. It also verifies bytes that come from the disk or are older than this process (`read_damage`).

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::record::{BatchRecords, RecordLimits};
use highwater_protocol::record_batch::BatchHeader;

use crate::error::{DamageKind, ReadError};
use crate::io::map::Map;
use crate::log::Log;
use crate::log::aborted_index;
use crate::log::read_damage;
use crate::log::transactions::AbortedTransaction;
use crate::recovery::repair;
use crate::segment::file_range::FileRange;
use crate::segment::offset_index::{self, IndexEntry};
use crate::segment::tail::to_usize;
use crate::segment::{BatchPlace, Segment, Walk, time_index};

/// A read of recent data up to this size walks over all of its headers, which costs no more than the walk from an entry of
/// the index.
const SHORT_READ_BYTES: u64 = 4 << 10;

/// A look-up of a timestamp reads this many bytes of records, decompressed, and then relies on the headers of batches.
/// The first batch whose header promises the timestamp nearly always has it. But a producer may write another maximum
/// into the headers, and every batch could decompress to thousands of times its size.
pub const LOOKUP_BYTES_MAX: usize = 32 << 20;

/// The result of a read.
#[derive(Debug, Clone)]
pub struct ReadSlice {
    /// Whole batches, starting with the one that contains the requested offset. They share the memory of the map and
    /// keep it alive.
    pub records: Bytes,
    /// Offset after the last batch, where to continue. The requested offset if nothing was found.
    pub next: Offset,
    /// The offset after the batches without records at the start, if there are any. Compaction leaves such batches.
    pub empty_until: Option<Offset>,
    /// Whether all bytes are in memory and known to be intact. Otherwise they must not be used before `cold_read::bring_in`.
    pub resident: bool,
    /// Whether this process has appended the bytes just now. Older ones may have changed in memory: see `read_damage::recheck`.
    pub is_fresh: bool,
    /// The place of the records in their file; `None` without records.
    pub source: Option<FileRange>,
    /// Retention counts from no earlier time than this, whatever the timestamps say. The latest possible time stands for one that
    /// is not known yet.
    pub floor: Option<Timestamp>,
}

impl ReadSlice {
    const fn empty(next: Offset) -> Self {
        Self {
            records: Bytes::new(),
            next,
            empty_until: None,
            resident: true,
            is_fresh: true,
            source: None,
            floor: None,
        }
    }
}

impl Log {
    /// Reads whole batches, starting with the one that contains `from`, up to about `bytes_max` bytes, but at least one
    /// batch, all from one segment. Batches that start at or after `bound` are not returned; at the bound the slice is
    /// empty.
    ///
    /// The first batch may begin before `from`: it is returned whole.
    ///
    /// # Errors
    /// The offset is outside the log; the log is offline; the disk fails or bytes are damaged.
    pub fn read(
        &self,
        from: Offset,
        bound: Offset,
        bytes_max: usize,
    ) -> Result<ReadSlice, ReadError> {
        // The end is read before the list, which then has every segment below it.
        let bound = bound.min(self.end());
        if from >= bound {
            self.check_readable(from)?;
            return Ok(ReadSlice::empty(from));
        }
        loop {
            let segments = self.segments.list();
            if let Some(slice) = self.read_listed(&segments, from, bound, bytes_max)? {
                return Ok(slice);
            }
        }
    }

    /// Like [`Log::read`] for readers of committed records, which are before the last stable offset `bound`. Also returns
    /// the aborted transactions with records in the slice: the reader leaves these out.
    ///
    /// # Errors
    /// Those of [`Log::read`].
    pub fn read_committed(
        &self,
        from: Offset,
        bound: Offset,
        bytes_max: usize,
    ) -> Result<(ReadSlice, Vec<AbortedTransaction>), ReadError> {
        // As in `read`, the end is read before the list.
        let bound = bound.min(self.end());
        if from >= bound {
            self.check_readable(from)?;
            return Ok((ReadSlice::empty(from), Vec::new()));
        }
        loop {
            // Compaction removes the records of an aborted transaction first, and later its marker together with the
            // entry in the list. Records and entries of different moments would not fit together: readers would get
            // aborted records, or miss committed ones.
            let segments = self.segments.list();
            let Some(slice) = self.read_listed(&segments, from, bound, bytes_max)? else {
                continue;
            };
            // A trim drops the entries of unsealed segments.
            if let Some(aborted) = aborted_index::aborted_listed(self, &segments, from..slice.next)?
                && from >= self.log_start()
            {
                return Ok((slice, aborted));
            }
        }
    }

    /// Checks that a read may begin at this offset. Returns the start and the end of the log.
    fn check_readable(&self, from: Offset) -> Result<Range<Offset>, ReadError> {
        self.check_online()?;
        let (start, end) = (self.log_start(), self.end());
        if from < start || from > end {
            return Err(ReadError::OutOfRange {
                requested: from,
                start,
                end,
            });
        }
        Ok(start..end)
    }

    /// [`Log::read`] from one of the given segments; `None` if it was compacted or removed since the list was read.
    fn read_listed(
        &self,
        segments: &[Arc<Segment>],
        from: Offset,
        bound: Offset,
        bytes_max: usize,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let Range { start, end } = self.check_readable(from)?;
        let bound = bound.min(end);
        if from >= bound {
            return Ok(Some(ReadSlice::empty(from)));
        }
        let Some(segment) = segment_of(segments, from) else {
            return Err(ReadError::OutOfRange {
                requested: from,
                start,
                end,
            });
        };
        match self.read_segment(segment, from, bound, bytes_max) {
            Err(_) if segment.is_gone() => Ok(None),
            Err(error) => Err(read_damage::on_failed_read(self, error)),
            Ok(slice) => Ok(Some(slice)),
        }
    }

    fn read_segment(
        &self,
        segment: &Arc<Segment>,
        from: Offset,
        bound: Offset,
        bytes_max: usize,
    ) -> Result<ReadSlice, ReadError> {
        let map = self.map_of(segment)?;
        let log_bytes = segment.log_bytes();
        let Some((first, is_fresh)) = self.first_batch(segment, &map, from, log_bytes)? else {
            // The end first: an append publishes it last.
            if from < segment.end() && segment.log_bytes() == log_bytes {
                let kind = DamageKind::SegmentMissing { expected: from };
                return Err(segment.damage(log_bytes, from, kind).into());
            }
            // The log was truncated after the log end was read.
            let (start, end) = (self.log_start(), self.end());
            return Err(ReadError::OutOfRange {
                requested: from,
                start,
                end,
            });
        };
        let limit = log_bytes.min(first.position.saturating_add(bytes_max as u64));
        let limit = limit.min(segment.unverified.sound_until(first.position));
        let is_hot = segment.is_hot(first.range());
        let is_short = is_hot && limit <= first.position + SHORT_READ_BYTES;
        let last = if first.end_position() >= limit || first.header.next_offset() >= bound {
            first
        } else if is_short {
            let rest = walk_as(is_fresh, segment, &map, first.end_position(), log_bytes);
            last_batch(rest.after(&first), first, limit, bound)?
        } else {
            let rest = self.walk_near_end(segment, &map, first, limit, bound, log_bytes)?;
            last_batch(rest, first, limit, bound)?
        };

        let (from_position, to_position) = (first.position, last.end_position());
        let mut empty_until = None;
        if first.header.record_count == 0 {
            let mut batches = walk(segment, &map, from_position, to_position);
            let is_empty = |place: &BatchPlace| place.header.record_count == 0;
            while let Some(empty) = batches.next()?.filter(is_empty) {
                // Readers skip these batches without bringing them in.
                read_damage::verify_once(self, segment, &map, &empty.range())?;
                empty_until = Some(empty.header.next_offset());
            }
        }
        let range = to_usize(from_position)..to_usize(to_position);
        let positions = from_position..to_position;
        let resident = !segment.unverified.overlaps(&positions)
            && (is_fresh || !segment.note_load(&map, &positions));
        if resident && !is_short {
            // `bring_in` checks what is not resident, and a short read has seen all of its headers.
            let checks = &self.shared.header_checks;
            checks.check(segment, &map, &first, to_position)?;
        }
        let next = last.header.next_offset();
        if resident
            && is_hot
            && let Some(end) = IndexEntry::of(segment.base, next, to_position)
        {
            segment.read_ends.note(end);
        }
        Ok(ReadSlice {
            records: map.slice(range.clone()),
            next,
            empty_until,
            resident,
            floor: segment.floor(),
            is_fresh,
            source: Some(FileRange {
                segment: Arc::downgrade(segment),
                map,
                range,
            }),
        })
    }

    /// Whether all bytes of a slice are in memory right now, and known to be intact.
    #[must_use]
    pub fn is_resident(&self, slice: &ReadSlice) -> bool {
        let Some(source) = slice.source.as_ref().filter(|_| !slice.resident) else {
            return true;
        };
        let segment = source.segment.upgrade();
        segment.is_some_and(|segment| !segment.unverified.overlaps(&source.positions()))
            && source.map.is_resident(source.range.clone())
    }

    /// The first record at or after a time, among those before `bound`: its offset and timestamp.
    ///
    /// If the records of a batch cannot be read, or the look-up would decompress more than 32 MiB, the result is the
    /// first offset of the batch and its maximal timestamp: there is no earlier record at or after the time.
    ///
    /// May read from the disk, so do not call this on a thread that must not block.
    ///
    /// # Errors
    /// The log is offline; the disk fails or bytes are damaged.
    pub fn offset_at_time(
        &self,
        timestamp: Timestamp,
        bound: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        self.offset_at_time_among(timestamp, Offset::ZERO..bound)
    }

    /// Like [`Log::offset_at_time`], among some offsets.
    ///
    /// # Errors
    /// Those of [`Log::offset_at_time`].
    pub fn offset_at_time_among(
        &self,
        timestamp: Timestamp,
        offsets: Range<Offset>,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        'again: loop {
            self.check_online()?;
            let start = self.log_start().max(offsets.start);
            let bound = offsets.end.min(self.end());
            let mut bytes_left = LOOKUP_BYTES_MAX;
            for segment in self.segments.list().iter() {
                if segment.base >= bound {
                    break;
                }
                if segment.end() <= start || segment.max_timestamp_ms() < Some(timestamp.millis()) {
                    continue;
                }
                match self.time_in_segment(segment, timestamp, start, &mut bytes_left) {
                    Ok(None) => {}
                    Ok(found) => return Ok(found.filter(|(offset, _)| *offset < bound)),
                    Err(_) if segment.is_gone() => continue 'again,
                    Err(error) => return Err(read_damage::on_failed_read(self, error)),
                }
            }
            return Ok(None);
        }
    }

    /// The record with the maximal timestamp among those before `bound`.
    ///
    /// # Errors
    /// Like [`Log::offset_at_time`].
    pub fn max_timestamp(&self, bound: Offset) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        let segments = self.segments.list();
        let before = segments.iter().filter(|segment| segment.base < bound);
        let times = before.filter_map(|segment| segment.max_timestamp_ms());
        let Some(newest) = times.max() else {
            return Ok(None);
        };
        if let Some(found) = self.offset_at_time(Timestamp::from_millis(newest), bound)? {
            return Ok(Some(found));
        }
        // That record is deleted, or not before the bound.
        match self.newest_time_before(bound)? {
            Some(newest) => self.offset_at_time(newest, bound),
            None => Ok(None),
        }
    }

    /// The newest timestamp between the log start and `bound`.
    fn newest_time_before(&self, bound: Offset) -> Result<Option<Timestamp>, ReadError> {
        'again: loop {
            self.check_online()?;
            let (start, mut newest) = (self.log_start(), None);
            // Backwards, because later segments are usually newer, which spares a scan of the first.
            for segment in self.segments.list().iter().rev() {
                let whole = segment.max_timestamp_ms().map(Timestamp::from_millis);
                let offsets = start.max(segment.base)..bound.min(segment.end());
                if offsets.is_empty() || whole <= newest {
                    continue;
                }
                if segment.is_sealed() && offsets == (segment.base..segment.end()) {
                    newest = whole;
                    continue;
                }
                match self.newest_time_in(segment, offsets) {
                    Ok(found) => newest = newest.max(found),
                    Err(_) if segment.is_gone() => continue 'again,
                    Err(error) => return Err(read_damage::on_failed_read(self, error)),
                }
            }
            return Ok(newest);
        }
    }

    /// The newest timestamp among some offsets of a segment, of which there is at least one.
    fn newest_time_in(
        &self,
        segment: &Arc<Segment>,
        offsets: Range<Offset>,
    ) -> Result<Option<Timestamp>, ReadError> {
        let map = self.map_of(segment)?;
        let last = Offset::new(offsets.end.get() - 1);
        let Some(last) = self.find_batch(segment, &map, last, segment.log_bytes())? else {
            return Ok(None);
        };
        let first = u32::try_from(offsets.start.records_since(segment.base)).unwrap_or(u32::MAX);
        // Batches that are older than the last one need no scan.
        let least = last.header.newest_timestamp();
        let floor = self.with_index(segment, &map, |positions, times| {
            let older = least.map_or(0, |least| time_index::scan_start(times, least.millis()));
            offset_index::floor_of_offset(positions, first.max(older))
        })?;
        let position = u64::from(floor.position);
        let mut walk = walk(segment, &map, position, last.end_position()).at_entry(floor);
        let mut newest = None;
        while let Some(place) = walk.next()? {
            read_damage::verify_once(self, segment, &map, &place.range())?;
            if place.header.base_offset >= offsets.start {
                newest = newest.max(place.header.newest_timestamp());
            } else if place.header.next_offset() > offsets.start {
                let range = to_usize(place.position)..to_usize(place.end_position());
                map.load(range.clone())
                    .map_err(|source| segment.read_failed(source))?;
                newest = newest_time_from(&place.header, map.slice(range), offsets.start);
            }
        }
        Ok(newest)
    }

    /// The exact bytes from the batch that contains an offset to the end of its segment. May wait for the disk.
    ///
    /// # Errors
    /// Those of [`Log::read`].
    pub fn bytes_to_segment_end(&self, from: Offset) -> Result<u64, ReadError> {
        let Some(source) = self.read(from, Offset::MAX, 1)?.source else {
            return Ok(0);
        };
        let segment = source.segment.upgrade();
        let bytes = segment.map_or(0, |segment| segment.log_bytes());
        Ok(bytes.saturating_sub(source.positions().start))
    }

    /// The first batch with records for consumers at or after `from`, among those that start before `bound`. The batch
    /// that contains `from` counts. An offset outside of the log is no error.
    ///
    /// May read from the disk, so do not call this on a thread that must not block.
    ///
    /// # Errors
    /// The log is offline; the disk fails or bytes are damaged.
    pub fn first_batch_from(
        &self,
        from: Offset,
        bound: Offset,
    ) -> Result<Option<BatchHeader>, ReadError> {
        loop {
            let segments = self.segments.list();
            if let ControlFlow::Break(found) = self.first_batch_listed(&segments, from, bound)? {
                return Ok(found);
            }
        }
    }

    /// [`Log::first_batch_from`] in the given segments. Goes on if one of them was compacted or removed since the list was
    /// read.
    pub(crate) fn first_batch_listed(
        &self,
        segments: &[Arc<Segment>],
        from: Offset,
        bound: Offset,
    ) -> Result<ControlFlow<Option<BatchHeader>>, ReadError> {
        self.check_online()?;
        let from = from.max(self.log_start());
        let bound = bound.min(self.end());
        for segment in segments {
            if segment.base >= bound || from >= bound {
                break;
            }
            if segment.end() <= from {
                continue;
            }
            match self.first_batch_in(segment, from, bound) {
                Ok(None) => {}
                Ok(found) => return Ok(ControlFlow::Break(found)),
                Err(_) if segment.is_gone() => return Ok(ControlFlow::Continue(())),
                Err(error) => return Err(read_damage::on_failed_read(self, error)),
            }
        }
        Ok(ControlFlow::Break(None))
    }

    fn first_batch_in(
        &self,
        segment: &Arc<Segment>,
        from: Offset,
        bound: Offset,
    ) -> Result<Option<BatchHeader>, ReadError> {
        let map = self.map_of(segment)?;
        let relative = u32::try_from(from.records_since(segment.base)).unwrap_or(u32::MAX);
        let floor = self.with_index(segment, &map, |offsets, _| {
            offset_index::floor_of_offset(offsets, relative)
        })?;
        let position = u64::from(floor.position);
        let mut walk = walk(segment, &map, position, segment.log_bytes()).at_entry(floor);
        while let Some(place) = walk.next()? {
            read_damage::verify_once(self, segment, &map, &place.range())?;
            let header = place.header;
            if header.base_offset >= bound {
                break;
            }
            let is_for_consumers = header.record_count > 0 && !header.is_control;
            if header.next_offset() > from && is_for_consumers {
                return Ok(Some(header));
            }
        }
        Ok(None)
    }

    fn time_in_segment(
        &self,
        segment: &Arc<Segment>,
        timestamp: Timestamp,
        start: Offset,
        bytes_left: &mut usize,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        let map = self.map_of(segment)?;
        let floor = self.with_index(segment, &map, |offsets, times| {
            let relative = time_index::scan_start(times, timestamp.millis());
            let first = u32::try_from(start.records_since(segment.base)).unwrap_or(u32::MAX);
            offset_index::floor_of_offset(offsets, relative.max(first))
        })?;
        let position = u64::from(floor.position);
        let mut walk = Walk::new(segment, &map, position, segment.log_bytes()).at_entry(floor);
        while let Some(place) = walk.next()? {
            // A changed timestamp would make the look-up pass its batch.
            read_damage::verify_once(self, segment, &map, &place.range())?;
            let newest = place.header.newest_timestamp();
            if newest < Some(timestamp) || place.header.next_offset() <= start {
                continue;
            }
            if segment.note_load(&map, &place.range()) {
                read_damage::verify_once(self, segment, &map, &place.range())?;
            }
            let range = to_usize(place.position)..to_usize(place.end_position());
            map.load(range.clone())
                .map_err(|source| segment.read_failed(source))?;
            let batch = map.slice(range);
            if let Some(found) = record_at_time(&place.header, batch, timestamp, start, bytes_left)
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    pub(crate) fn map_of(&self, segment: &Arc<Segment>) -> Result<Arc<Map>, ReadError> {
        segment.map(self.shared.disk(), |segment| {
            self.shared.maps.on_mapped(segment);
        })
    }

    /// [`Segment::with_index`], which also has a damaged index written again.
    fn with_index<T>(
        &self,
        segment: &Arc<Segment>,
        map: &Arc<Map>,
        use_it: impl FnOnce(&[u8], &[u8]) -> T,
    ) -> Result<T, ReadError> {
        let found = segment.with_index(self.shared.disk(), map, use_it)?;
        repair::queue_if_needed(self, segment);
        Ok(found)
    }

    /// The batch that contains an offset.
    pub(crate) fn find_batch(
        &self,
        segment: &Arc<Segment>,
        map: &Arc<Map>,
        wanted: Offset,
        log_bytes: u64,
    ) -> Result<Option<BatchPlace>, ReadError> {
        let relative = u32::try_from(wanted.records_since(segment.base)).unwrap_or(u32::MAX);
        let floor = self.with_index(segment, map, |offsets, _| {
            offset_index::floor_of_offset(offsets, relative)
        })?;
        let mut walk = walk(segment, map, u64::from(floor.position), log_bytes).at_entry(floor);
        while let Some(place) = walk.next()? {
            if place.header.next_offset() > wanted {
                return Ok(Some(place));
            }
        }
        Ok(None)
    }

    /// Like [`Log::find_batch`], but without the index where a recent read has ended. Also returns whether the batch is fresh.
    fn first_batch(
        &self,
        segment: &Arc<Segment>,
        map: &Arc<Map>,
        wanted: Offset,
        log_bytes: u64,
    ) -> Result<Option<(BatchPlace, bool)>, ReadError> {
        if let Some(found) = batch_after_read(segment, map, wanted, log_bytes) {
            return Ok(Some(found));
        }
        let found = self.find_batch(segment, map, wanted, log_bytes)?;
        Ok(found.map(|place| (place, segment.is_fresh(place.position))))
    }

    /// A walk that starts after `first`, and shortly before the position `limit` or the offset `bound`, whichever comes first.
    fn walk_near_end<'a>(
        &self,
        segment: &'a Arc<Segment>,
        map: &'a Arc<Map>,
        first: BatchPlace,
        limit: u64,
        bound: Offset,
        log_bytes: u64,
    ) -> Result<Walk<'a>, ReadError> {
        let relative = u32::try_from(bound.records_since(segment.base)).unwrap_or(u32::MAX);
        let limit_position = u32::try_from(limit).unwrap_or(u32::MAX);
        let jump = self.with_index(segment, map, |offsets, _| {
            let by_offset = offset_index::floor_of_offset(offsets, relative.saturating_sub(1));
            let by_position = offset_index::floor_of_position(offsets, limit_position);
            // One entry before that of the position, whose batch may extend past the limit.
            let before = by_position.position.saturating_sub(1);
            let by_position = offset_index::floor_of_position(offsets, before);
            std::cmp::min_by_key(by_offset, by_position, |entry| entry.position)
        })?;
        let start = u64::from(jump.position).max(first.end_position());
        let walk = walk(segment, map, start, log_bytes);
        Ok(match start == first.end_position() {
            true => walk.after(&first),
            false => walk.at_entry(jump),
        })
    }
}

/// The batch that begins at `wanted`, if a recent read has ended there, and whether it is fresh. A header that does not fit
/// proves no damage, since the hint may be wrong: the walk from the index decides that.
fn batch_after_read(
    segment: &Segment,
    map: &Map,
    wanted: Offset,
    log_bytes: u64,
) -> Option<(BatchPlace, bool)> {
    let relative = u32::try_from(wanted.records_since(segment.base)).ok()?;
    let entry = segment.read_ends.find(relative)?;
    let position = u64::from(entry.position);
    if !segment.is_hot(position..position) {
        return None;
    }
    let is_fresh = segment.is_fresh(position);
    let mut walk = walk_as(is_fresh, segment, map, position, log_bytes).at_entry(entry);
    let place = walk.next().ok().flatten()?;
    (place.header.next_offset() > wanted).then_some((place, is_fresh))
}

/// The last batch of a walk that ends by `limit` and starts before `bound`, or else `first`.
fn last_batch(
    mut walk: Walk<'_>,
    first: BatchPlace,
    limit: u64,
    bound: Offset,
) -> Result<BatchPlace, ReadError> {
    let mut last = first;
    while let Some(place) = walk.next()? {
        if place.end_position() > limit || place.header.base_offset >= bound {
            break;
        }
        last = place;
        if last.end_position() == limit {
            // The next header may be known to be damaged.
            break;
        }
    }
    Ok(last)
}

/// Iterates without system calls where the bytes were written recently.
fn walk<'a>(segment: &'a Segment, map: &'a Map, position: u64, log_bytes: u64) -> Walk<'a> {
    walk_as(
        segment.is_fresh(position),
        segment,
        map,
        position,
        log_bytes,
    )
}

/// Like [`walk`] for a caller that knows whether the position is fresh, which takes a clock and a lock to find out.
fn walk_as<'a>(
    is_fresh: bool,
    segment: &'a Segment,
    map: &'a Map,
    position: u64,
    log_bytes: u64,
) -> Walk<'a> {
    if is_fresh {
        Walk::hot(segment, map, position, log_bytes)
    } else {
        Walk::new(segment, map, position, log_bytes)
    }
}

/// The segment that contains an offset.
pub(crate) fn segment_of(segments: &[Arc<Segment>], offset: Offset) -> Option<&Arc<Segment>> {
    if let Some(last) = segments.last().filter(|last| last.base <= offset) {
        return Some(last);
    }
    let after = segments.partition_point(|segment| segment.base <= offset);
    after.checked_sub(1).map(|index| &segments[index])
}

/// The first record of a batch at or after a time and an offset. If the records cannot be read, or have more bytes than
/// are left, the batch header determines the result.
pub fn record_at_time(
    header: &BatchHeader,
    batch: Bytes,
    timestamp: Timestamp,
    start: Offset,
    bytes_left: &mut usize,
) -> Option<(Offset, Timestamp)> {
    let by_header = || {
        let offset = header.base_offset.max(start);
        Some((offset, header.max_timestamp))
    };
    let limits = RecordLimits {
        decompressed_bytes_max: *bytes_left,
    };
    let Ok(records) = BatchRecords::open(batch, limits) else {
        return by_header();
    };
    let Some(left) = bytes_left.checked_sub(records.data().len()) else {
        return by_header();
    };
    *bytes_left = left;
    for record in &records {
        let Ok(record) = record else {
            return by_header();
        };
        if record.timestamp >= timestamp && record.offset >= start {
            return Some((record.offset, record.timestamp));
        }
    }
    None
}

/// The newest timestamp among the records of a batch from `start` on. If they cannot be read, it is that of the header.
#[must_use]
pub fn newest_time_from(header: &BatchHeader, batch: Bytes, start: Offset) -> Option<Timestamp> {
    let by_header = header.newest_timestamp();
    if header.base_offset >= start {
        return by_header;
    }
    let limits = RecordLimits {
        decompressed_bytes_max: LOOKUP_BYTES_MAX,
    };
    let Ok(records) = BatchRecords::open(batch, limits) else {
        return by_header;
    };
    let mut newest = None;
    for record in &records {
        let Ok(record) = record else {
            return by_header;
        };
        if record.offset >= start {
            newest = newest.max(Some(record.timestamp));
        }
    }
    // Look-ups find no record that is newer than its header says.
    newest.min(by_header)
}
