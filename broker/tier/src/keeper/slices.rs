//! Takes batches from the log and indexes them. They stay slices of its maps, and are read once, for their checksums.
//! Both steps may wait for the disk.

use std::ops::Range;

use bytes::Bytes;
use highwater_protocol::compacted_batch::filler;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::record_batch::{append_batch_crc, verify_batch};
use highwater_storage::{Log, ReadSlice, is_untimed};

use crate::error::TierError;
use crate::index::{AbortedRange, Block};

/// The batches for one piece. Compaction, truncation and eviction do not change them any more.
#[derive(Debug, Default)]
pub(super) struct Slices {
    pub(super) first: Offset,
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
    /// The newest timestamp, or the present if a batch does not tell the time of all its records.
    pub(super) ages_from: Option<Timestamp>,
}

/// Divides the batches of a stable range into pieces, as far as `pieces_max` of them reach.
pub(super) fn take(
    log: &Log,
    range: Range<Offset>,
    piece_bytes: u64,
    pieces_max: usize,
) -> Result<Vec<Slices>, TierError> {
    let mut pieces: Vec<Slices> = Vec::new();
    let mut next = range.start;
    while next < range.end && pieces.len() < pieces_max {
        let mut piece = Slices {
            first: next,
            ..Slices::default()
        };
        while next < range.end && piece.bytes < piece_bytes {
            let room = (piece_bytes - piece.bytes) as usize;
            let (slice, aborted) = log.read_committed(next, range.end, room)?;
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
        // A round that is due by size has a little more than one piece. The rest is not worth two more requests.
        match pieces.last_mut().filter(|_| piece.bytes < piece_bytes / 2) {
            Some(last) => {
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
            log.bring_in(slice)?;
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
                indexed.push(Bytes::copy_from_slice(&rest), self.first, block_bytes, now)?;
                records = records.slice(empty.batch_bytes as usize..);
            }
            indexed.push(records, self.first, block_bytes, now)?;
        }
        Ok(indexed)
    }
}

impl Indexed {
    fn push(
        &mut self,
        records: Bytes,
        first: Offset,
        block_bytes: u64,
        now: Timestamp,
    ) -> Result<(), TierError> {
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
            let has_room =
                |block: &mut Block| u64::from(block.length + header.batch_bytes) <= block_bytes;
            let open = self.blocks.pop_if(has_room);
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
            self.ages_from = self
                .ages_from
                .max(newest)
                .max(is_untimed(&header).then_some(now));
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
    fn retention_uses_the_upload_time_for_a_batch_with_invalid_timestamps() {
        let now = Timestamp::from_millis(9000);
        for (first, newest, ages_from) in [
            (500, 500, 500),
            (500, 0, 9000),
            (500, -1, 9000),
            (-1, 500, 9000),
        ] {
            let mut builder = BatchBuilder::new(Compression::None, None);
            builder.push(Timestamp::from_millis(first), None, None, &[]);
            let mut batch = builder.build().to_vec();
            set_max_timestamp(&mut batch, Timestamp::from_millis(newest));
            let mut indexed = Indexed::default();
            indexed
                .push(batch.into(), Offset::ZERO, 1 << 20, now)
                .unwrap();
            let expected = Some(Timestamp::from_millis(ages_from));
            assert_eq!(indexed.ages_from, expected, "{first} to {newest}");
        }
    }
}
