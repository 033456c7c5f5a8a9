//! The index of a piece: its blocks and its aborted transactions. It follows the batches in their object.

use std::ops::Range;

use highwater_protocol::checksum::crc32c;
use highwater_protocol::ids::{LeaderEpoch, Offset, ProducerId, Timestamp};
use highwater_protocol::limits::BATCH_BYTES_MAX_LIMIT;
use highwater_protocol::messages::{AbortedBatches, TierObject};
use highwater_protocol::record_batch::Batches;

use crate::envelope::{Flaw, Payload, require, stored};
use crate::manifest::{Entry, Piece, is_epoch};
use crate::mutant::{Mutant, mutate};

/// No piece has more bytes of batches.
pub(crate) const PIECE_BYTES_MAX: u64 = 2 * BATCH_BYTES_MAX_LIMIT as u64;

stored! {
    /// Whole batches that are loaded and verified together: up to `Limits::block_bytes`, or one larger batch.
    #[derive(Copy)]
    pub struct Block {
        /// The base offset of the first batch.
        pub first: Offset,
        /// The offset after the last batch.
        pub end: Offset,
        /// Where it begins in its object.
        pub position: u64,
        /// Its size in bytes.
        pub length: u32,
        /// The newest timestamp; `None` without records.
        pub newest: Option<Timestamp>,
        /// The leader epoch of the last batch.
        pub last_epoch: LeaderEpoch,
        /// The CRC-32C of all its bytes. Those of the batches do not cover offsets and epochs.
        pub crc: u32,
    }
}

stored! {
    /// An aborted transaction. It may begin before the piece and end after it.
    #[derive(Copy, PartialOrd, Ord)]
    pub struct AbortedRange {
        /// The offset of its first record.
        pub first: Offset,
        /// The offset of its marker.
        pub marker: Offset,
        /// Its producer.
        pub producer: ProducerId,
    }
}

stored! {
    /// Describes a piece completely, so that its entry can be rebuilt if the manifest is lost.
    pub struct Index {
        /// The epoch of the leader that wrote it.
        pub writer: LeaderEpoch,
        /// See [`Entry::uploaded`].
        pub uploaded: Timestamp,
        /// See [`Entry::ages_from`].
        pub ages_from: Timestamp,
        /// At least one, in order and without gaps.
        pub blocks: Vec<Block>,
        /// All that overlap the piece, by their first offsets.
        pub aborted: Vec<AbortedRange>,
    }
}

impl Block {
    /// The position after it.
    #[must_use]
    pub fn end_position(&self) -> u64 {
        self.position + u64::from(self.length)
    }

    pub(crate) fn verify(&self, bytes: &[u8]) -> Result<(), Flaw> {
        let is_intact = mutate!(crc32c(bytes) == self.crc, BlockNotVerified => true);
        require(is_intact, "the checksum of a block does not match")?;
        let end = Batches::new(bytes).try_fold(self.first, |next, batch| {
            let (header, _) = batch.ok()?;
            (header.base_offset == next).then(|| header.next_offset())
        });
        require(
            end == Some(self.end),
            "a block has other batches than its index says",
        )
    }
}

impl Index {
    /// The number of the first block that ends after an offset.
    #[must_use]
    pub fn block_at(&self, offset: Offset) -> Option<usize> {
        let at = self.blocks.partition_point(|block| block.end <= offset);
        (at < self.blocks.len()).then_some(at)
    }

    /// The aborted transactions that a reader of these offsets must know.
    #[must_use]
    pub fn aborted_in(&self, offsets: Range<Offset>) -> Vec<AbortedBatches> {
        let begun = self
            .aborted
            .iter()
            .take_while(|one| one.first < offsets.end);
        begun
            .filter(|one| one.marker >= offsets.start)
            .map(|one| AbortedBatches {
                producer_id: one.producer,
                first_offset: one.first,
            })
            .collect()
    }

    /// The entry for the whole piece.
    pub(crate) fn entry(&self, piece: Piece) -> Entry {
        let (first, last) = (self.blocks[0], self.blocks[self.blocks.len() - 1]);
        Entry {
            first: first.first,
            end: last.end,
            bytes: last.end_position(),
            newest: self.blocks.iter().filter_map(|block| block.newest).max(),
            ages_from: self.ages_from,
            uploaded: self.uploaded,
            last_epoch: last.last_epoch,
            piece: Some(piece),
        }
    }
}

impl Payload for Index {
    const KIND: [u8; 4] = *b"HWti";

    fn is_valid(&self, _: TierObject) -> bool {
        let Some(first) = self.blocks.first() else {
            return false;
        };
        let end = self
            .blocks
            .iter()
            .try_fold((first.first, 0), |next, block| {
                let is_valid = (block.first, block.position) == next
                    && block.first < block.end
                    && (1..=BATCH_BYTES_MAX_LIMIT).contains(&block.length)
                    && is_epoch(block.last_epoch);
                is_valid.then(|| (block.end, block.end_position()))
            });
        end.is_some_and(|(_, bytes)| bytes <= PIECE_BYTES_MAX) && self.aborted.is_sorted()
    }
}
