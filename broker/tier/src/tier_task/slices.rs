//! Takes batches from the log and indexes them. They stay slices of its maps, and are read once, for their checksums.
//! Both steps may wait for the disk.

use std::ops::Range;

use bytes::Bytes;
use highwater_protocol::compacted_batch::filler;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::record_batch::{Batches, append_batch_crc, verify_batch};
use highwater_storage::log::cold_read;
use highwater_storage::log::retention;
use highwater_storage::log::retention::SegmentInfo;
use highwater_storage::segment::times;
use highwater_storage::{Log, ReadSlice, Work, is_untimed};

use crate::error::TierError;
use crate::index::{AbortedRange, Block};

/// The batches for one piece. Compaction, truncation and eviction do not change them any more.
#[derive(Debug, Default)]
pub(super) struct Slices {
    pub(super) first: Offset,
    pub(super) end: Offset,
    bytes: u64,
    slices: Vec<ReadSlice>,
    pub(super) aborted: Vec<AbortedRange>,
}

/// The same after verification.
#[derive(Debug, Default)]
pub(super) struct Indexed {
    pub(super) parts: Vec<Bytes>,
    pub(super) blocks: Vec<Block>,
    pub(super) last_crc: u32,
    /// The newest timestamp, or the time of arrival if a batch was late or does not tell the time of all its records.
    pub(super) ages_from: Option<Timestamp>,
    /// The offset of the last batch of the second kind. Its segment may have lost the file with its floor.
    last_untimed: Option<Offset>,
}

/// Where a piece ends. Evicted records expire only in whole pieces.
#[derive(Debug, Clone, Copy)]
pub(super) struct PieceLimits {
    /// The size of a full piece.
    pub(super) bytes: u64,
    /// The ages of the segments in a piece differ by less than this. `None`: retention does not depend on pieces.
    pub(super) span_ms: Option<u64>,
}

impl PieceLimits {
    /// The start of the first segment whose age is too different for a piece that begins at `first`.
    ///
    /// A newer segment would keep the records before it from expiring. An older one would itself be kept, once the newer
    /// records before it are trimmed. Timestamps within a segment end no piece, so producers cannot cause a PUT for each batch.
    pub(super) fn span_end(self, segments: &[SegmentInfo], first: Offset) -> Offset {
        let Some(span_ms) = self.span_ms else {
            return Offset::MAX;
        };
        let (mut oldest, mut newest) = (i64::MAX, i64::MIN);
        let from = segments.partition_point(|segment| segment.end <= first);
        for segment in &segments[from..] {
            let time = segment.max_timestamp_ms.unwrap_or(i64::MAX);
            (oldest, newest) = (oldest.min(time), newest.max(time));
            if segment.base > first && newest.abs_diff(oldest) >= span_ms {
                return segment.base;
            }
        }
        Offset::MAX
    }
}

/// Divides the batches of a stable range into pieces, as far as `pieces_max` of them reach.
pub(super) fn take(
    log: &Log,
    range: Range<Offset>,
    limits: PieceLimits,
    pieces_max: usize,
) -> Result<Vec<Slices>, TierError> {
    let segments = retention::segments_from(log, range.start);
    let mut pieces: Vec<Slices> = Vec::new();
    let mut next = range.start;
    while next < range.end && pieces.len() < pieces_max {
        let mut piece = Slices {
            first: next,
            ..Slices::default()
        };
        let bound = range.end.min(limits.span_end(&segments, next));
        while next < bound && piece.bytes < limits.bytes {
            let capacity = (limits.bytes - piece.bytes) as usize;
            let (slice, aborted) = log.read_committed(next, bound, capacity)?;
            if slice.next <= next {
                return Err(TierError::overtaken());
            }
            next = slice.next;
            piece.bytes += slice.records.len() as u64;
            piece.slices.push(slice);
            piece.aborted.extend(aborted.iter().map(|one| AbortedRange {
                first: one.first,
                marker: one.marker,
                producer: one.producer,
            }));
        }
        piece.end = next;
        // A round that is due by size has a little more than one piece. The rest is not worth two more requests.
        let takes_rest = |last: &&mut Slices| {
            piece.bytes < limits.bytes / 2 && next <= limits.span_end(&segments, last.first)
        };
        match pieces.last_mut().filter(takes_rest) {
            Some(last) => {
                last.end = next;
                last.bytes += piece.bytes;
                last.slices.append(&mut piece.slices);
                last.aborted.append(&mut piece.aborted);
            }
            None => pieces.push(piece),
        }
    }
    for piece in &mut pieces {
        piece.aborted.sort_unstable();
        piece.aborted.dedup();
    }
    Ok(pieces)
}

impl Slices {
    pub(super) fn index(
        &self,
        log: &Log,
        block_bytes: u64,
        now: Timestamp,
    ) -> Result<Indexed, TierError> {
        let mut indexed = Indexed::default();
        for slice in &self.slices {
            cold_read::bring_in_for(log, Work::Upload, slice)?;
            let mut records = slice.records.clone();
            // Compaction may have merged fillers across the place where the last read or round ended.
            let next = indexed.blocks.last().map_or(self.first, |last| last.end);
            if slice.empty_until.is_some()
                && let Ok(empty) = verify_batch(&records)
                && (empty.base_offset.next()..empty.next_offset()).contains(&next)
            {
                let rest = filler(
                    next,
                    empty.next_offset(),
                    empty.leader_epoch.unwrap_or_default(),
                );
                indexed.push(Bytes::copy_from_slice(&rest), self.first, block_bytes)?;
                records = records.slice(empty.batch_bytes as usize..);
            }
            indexed.push(records, self.first, block_bytes)?;
            indexed.ages_from = indexed
                .ages_from
                .max(slice.floor.map(|floor| floor.min(now)));
        }
        if let Some(offset) = indexed.last_untimed {
            let appended = segment_time(log, offset, now).map_or(now, |time| time.min(now));
            indexed.ages_from = indexed.ages_from.max(Some(appended));
        }
        Ok(indexed)
    }
}

/// The time from which the log counts the retention of an offset, if it can tell.
fn segment_time(log: &Log, offset: Offset, now: Timestamp) -> Option<Timestamp> {
    times::check_ages_in(log, offset..offset.next(), now).ok()?;
    let segments = retention::segments_from(log, offset);
    let segment = segments.first().filter(|segment| segment.base == offset)?;
    segment.max_timestamp_ms.map(Timestamp::from_millis)
}

impl Indexed {
    /// Indexes batches from the store, without those that end at or before `first`.
    pub(super) fn of_stored(
        batches: &Bytes,
        first: Offset,
        block_bytes: u64,
    ) -> Result<Self, TierError> {
        let all = Batches::new(batches).map_while(Result::ok);
        let deleted = all.take_while(|(header, _)| header.next_offset() <= first);
        let deleted_bytes: usize = deleted.map(|(_, batch)| batch.len()).sum();
        let mut indexed = Self::default();
        indexed.push(batches.slice(deleted_bytes..), first, block_bytes)?;
        Ok(indexed)
    }

    fn push(&mut self, records: Bytes, first: Offset, block_bytes: u64) -> Result<(), TierError> {
        let mut rest = &records[..];
        while !rest.is_empty() {
            let last = self.blocks.last().copied();
            let next = last.map_or(first, |last| last.end);
            let damaged = |why: &dyn std::fmt::Display| {
                TierError::Local(format!(
                    "the batch at offset {next} is damaged ({why}): let another replica lead"
                ))
            };
            let header = verify_batch(rest).map_err(|error| damaged(&error))?;
            // The log start may lie within the first batch.
            if header.base_offset > next || (last.is_some() && header.base_offset < next) {
                return Err(damaged(&"it has another offset"));
            }
            let has_capacity =
                |block: &mut Block| u64::from(block.length + header.batch_bytes) <= block_bytes;
            let open = self.blocks.pop_if(has_capacity);
            let newest = header.newest_timestamp();
            self.blocks.push(Block {
                first: open.map_or(header.base_offset, |open| open.first),
                end: header.next_offset(),
                position: self.blocks.last().map_or(0, Block::end_position),
                length: open.map_or(0, |open| open.length) + header.batch_bytes,
                newest: open.and_then(|open| open.newest).max(newest),
                last_epoch: header.leader_epoch.unwrap_or_default(),
                crc: append_batch_crc(open.map_or(0, |open| open.crc), &header, rest),
            });
            self.ages_from = self.ages_from.max(newest);
            if is_untimed(&header) {
                self.last_untimed = Some(next);
            }
            self.last_crc = header.crc;
            rest = &rest[header.batch_bytes as usize..];
        }
        if !records.is_empty() {
            self.parts.push(records);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::record_batch::set_max_timestamp;

    use super::*;

    #[test]
    fn retention_does_not_rely_on_a_batch_with_invalid_timestamps() {
        for (first, newest, is_invalid) in [
            (500, 500, false),
            (500, 0, true),
            (500, -1, true),
            (-1, 500, true),
        ] {
            let mut builder = BatchBuilder::new(Compression::None, None);
            builder.push(Timestamp::from_millis(first), None, None, &[]);
            let mut batch = builder.build().to_vec();
            set_max_timestamp(&mut batch, Timestamp::from_millis(newest));
            let mut indexed = Indexed::default();
            indexed.push(batch.into(), Offset::ZERO, 1 << 20).unwrap();
            assert_eq!(indexed.ages_from, Some(Timestamp::from_millis(newest)));
            let expected = is_invalid.then_some(Offset::ZERO);
            assert_eq!(indexed.last_untimed, expected, "{first} to {newest}");
        }
    }
}
