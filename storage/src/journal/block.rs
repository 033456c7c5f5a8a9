//! The format of the journal's file: a ring of blocks, without a header of its own. One commit writes one block, padded to
//! whole pages, at the file offset `position % ring_bytes`. A block may wrap around the end of the file.
//!
//! ```text
//! block                                               entry
//! 0   4  `HWjb`                                       0   16  topic id
//! 4   4  length n of the entries                      16  4   partition
//! 8   16 journal id                                   20  8   base offset of the segment
//! 24  8  position of this block                       28  4   position in the segment's file
//! 32  8  tail: no earlier block is needed             32  4   length m
//! 40  8  size of the ring                             36  m   whole batches
//! 48  4  CRC-32 of the entries
//! 52  4  CRC-32 of bytes 0 to 52
//! 56  n  entries
//! ```
//!
//! Blocks share no page. Such a header proves that all earlier blocks were synced. A block that is written while others are in
//! flight begins with `HWjo` instead. In place of the size of the ring it has two numbers of 4 bytes: the pages of the ring, and the
//! pages before this block that were in flight. It proves only that the blocks before those were synced.

use highwater_protocol::ids::{Offset, PartitionId, TopicId};

use crate::engine::LogKey;
use crate::engine::options::LogOptions;
use crate::io::small_file::{Fields, Kind, SmallFileError, require};
use crate::mutant::{Mutant, mutate};
use crate::segment::tail::to_usize;

/// Random for each journal, and never logged or sent: a producer that knew it could imitate a block in a record.
pub(crate) type JournalId = [u8; 16];
/// A position in the journal: the number of bytes that were written before it. It does not wrap.
pub(crate) type Lsn = u64;

const KIND: Kind = *b"HWjb";
const OVERLAP_KIND: Kind = *b"HWjo";
/// The unit of blocks, and their alignment in memory.
pub(crate) const PAGE_BYTES: u64 = 4096;
pub(crate) const HEADER_BYTES: usize = 56;
pub(crate) const ENTRY_HEADER_BYTES: usize = 36;
/// The smallest ring.
pub(crate) const RING_BYTES_MIN: u64 = 32 << 10;
/// No journal gets this far, so sums of positions cannot overflow.
const POSITION_MAX: Lsn = 1 << 62;

/// The size of the largest block of a ring, in whole pages.
pub(crate) fn block_bytes_max(ring_bytes: u64) -> u64 {
    (ring_bytes / 4).min(1 << 20) / PAGE_BYTES * PAGE_BYTES
}

/// The most bytes of batches in one entry. More are cheaper to sync in their segment than to write twice.
pub(crate) fn entry_bytes_max(ring_bytes: u64) -> u64 {
    let headers = (HEADER_BYTES + ENTRY_HEADER_BYTES) as u64;
    (block_bytes_max(ring_bytes).saturating_sub(headers)).min(128 << 10)
}

/// The start of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) id: JournalId,
    pub(crate) position: Lsn,
    pub(crate) tail: Lsn,
    /// All blocks before this position were synced before this one was written.
    pub(crate) synced_to: Lsn,
    pub(crate) ring_bytes: u64,
    pub(crate) entries_bytes: u32,
    pub(crate) entries_crc: u32,
}

impl Header {
    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let (kind, sizes) = match (self.position - self.synced_to) / PAGE_BYTES {
            0 => (KIND, self.ring_bytes),
            pages => (OVERLAP_KIND, (pages << 32) | (self.ring_bytes / PAGE_BYTES)),
        };
        bytes[..4].copy_from_slice(&kind);
        bytes[4..8].copy_from_slice(&self.entries_bytes.to_le_bytes());
        bytes[8..24].copy_from_slice(&self.id);
        bytes[24..32].copy_from_slice(&self.position.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.tail.to_le_bytes());
        bytes[40..48].copy_from_slice(&sizes.to_le_bytes());
        bytes[48..52].copy_from_slice(&self.entries_crc.to_le_bytes());
        let crc = crc32fast::hash(&bytes[..52]);
        bytes[52..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Reads the header at the start of `bytes`.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let bytes = bytes.get(..HEADER_BYTES).ok_or(SmallFileError::TooShort)?;
        let (kind, rest) = bytes.split_at(KIND.len());
        if kind != KIND && kind != OVERLAP_KIND {
            return Err(SmallFileError::Kind);
        }
        let mut fields = Fields::new(rest);
        let (entries_bytes, id) = (fields.u32()?, fields.bytes16()?);
        let (position, tail) = (fields.u64()?, fields.u64()?);
        let (ring_bytes, in_flight_bytes) = if kind == KIND {
            (fields.u64()?, 0)
        } else {
            let mut pages = || fields.u32().map(|pages| u64::from(pages) * PAGE_BYTES);
            (pages()?, pages()?)
        };
        let entries_crc = fields.u32()?;
        if fields.u32()? != crc32fast::hash(&bytes[..52]) {
            return Err(SmallFileError::Checksum);
        }
        require(in_flight_bytes <= position && (in_flight_bytes == 0) == (kind == KIND))?;
        Ok(Self {
            id,
            position,
            tail,
            synced_to: position - in_flight_bytes,
            ring_bytes,
            entries_bytes,
            entries_crc,
        })
    }

    /// Whether the journal `id` can have written this header at `offset` of a file of `file_bytes`.
    pub(crate) fn counts(&self, id: &JournalId, file_bytes: u64, offset: u64) -> bool {
        mutate!(self.id == *id, JournalIdIgnored => true)
            && self.ring_bytes == file_bytes
            && file_bytes.is_multiple_of(PAGE_BYTES)
            && self.position.checked_rem(file_bytes) == Some(offset)
            && self.position <= POSITION_MAX
            && self.tail <= self.position
            && self.tail.is_multiple_of(PAGE_BYTES)
            && self.end() - self.position <= block_bytes_max(file_bytes)
            && self.end() - self.tail <= file_bytes
    }

    /// The position of the next block.
    pub(crate) fn end(&self) -> Lsn {
        self.position + padded(HEADER_BYTES as u64 + u64::from(self.entries_bytes))
    }
}

fn padded(bytes: u64) -> u64 {
    bytes.next_multiple_of(PAGE_BYTES)
}

/// Bytes that belong at a position of a segment's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) log: LogKey,
    /// The base offset. Only segments of generation 0 take appends.
    pub(crate) segment: Offset,
    pub(crate) position: u32,
    pub(crate) bytes: &'a [u8],
}

/// Splits the entries of a block.
pub(crate) fn entries(mut bytes: &[u8]) -> Result<Vec<Entry<'_>>, SmallFileError> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let mut fields = Fields::new(bytes);
        let topic = TopicId::from_bytes(fields.bytes16()?);
        let log = (topic, PartitionId::new(fields.u32()?));
        let (segment, position, length) = (fields.offset()?, fields.u32()?, fields.u32()?);
        let end = u64::from(position) + u64::from(length);
        require(length > 0 && end <= LogOptions::SEGMENT_BYTES_MAX)?;
        let split = fields.rest().split_at_checked(length as usize);
        let (batches, rest) = split.ok_or(SmallFileError::TooShort)?;
        entries.push(Entry {
            log,
            segment,
            position,
            bytes: batches,
        });
        bytes = rest;
    }
    Ok(entries)
}

/// A block that is being built, in memory that is aligned for direct I/O.
pub(crate) struct Block {
    /// Never outgrows its capacity, so it does not move.
    buffer: Vec<u8>,
    /// Where the block begins in the buffer.
    start: usize,
    ring_bytes: u64,
}

impl Block {
    /// An empty block of a ring of this size.
    pub(crate) fn new(ring_bytes: u64) -> Self {
        let capacity = block_bytes_max(ring_bytes) + PAGE_BYTES;
        let buffer: Vec<u8> = Vec::with_capacity(to_usize(capacity));
        let address = buffer.as_ptr().addr();
        let mut block = Self {
            buffer,
            start: address.next_multiple_of(to_usize(PAGE_BYTES)) - address,
            ring_bytes,
        };
        block.clear();
        block
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.buffer.resize(self.start + HEADER_BYTES, 0);
    }

    /// The size of the block with one more entry that has so many bytes of batches.
    pub(crate) fn bytes_with(&self, batch_bytes: u64) -> u64 {
        padded((self.buffer.len() - self.start + ENTRY_HEADER_BYTES) as u64 + batch_bytes)
    }

    /// Adds an entry, which must fit into the largest block.
    pub(crate) fn push(&mut self, entry: &Entry<'_>) {
        let length = entry.bytes.len() as u64;
        assert!(self.bytes_with(length) <= block_bytes_max(self.ring_bytes));
        let (topic, partition) = entry.log;
        let buffer = &mut self.buffer;
        buffer.extend_from_slice(&topic.into_bytes());
        buffer.extend_from_slice(&partition.get().to_le_bytes());
        buffer.extend_from_slice(&entry.segment.get().to_le_bytes());
        buffer.extend_from_slice(&entry.position.to_le_bytes());
        buffer.extend_from_slice(&(length as u32).to_le_bytes());
        buffer.extend_from_slice(entry.bytes);
    }

    /// The size that the block has when it is finished.
    pub(crate) fn padded_bytes(&self) -> u64 {
        padded((self.buffer.len() - self.start) as u64)
    }

    /// So many zeros, but at most as many as the largest block has. Call [`Block::clear`] before the next use.
    pub(crate) fn zeros(&mut self, bytes: u64) -> &mut [u8] {
        self.buffer.truncate(self.start);
        let end = self.start + to_usize(block_bytes_max(self.ring_bytes).min(bytes));
        self.buffer.resize(end, 0);
        &mut self.buffer[self.start..]
    }

    /// Adds header and padding, and returns the whole block. Call [`Block::clear`] before the next use.
    pub(crate) fn finish(&mut self, id: JournalId, position: Lsn, tail: Lsn) -> &[u8] {
        self.finish_beside(position, id, position, tail)
    }

    /// Like [`Block::finish`], while the blocks from `synced_to` on are in flight.
    pub(crate) fn finish_beside(
        &mut self,
        synced_to: Lsn,
        id: JournalId,
        position: Lsn,
        tail: Lsn,
    ) -> &[u8] {
        let entries = &self.buffer[self.start + HEADER_BYTES..];
        let header = Header {
            id,
            position,
            tail,
            synced_to,
            ring_bytes: self.ring_bytes,
            entries_bytes: entries.len() as u32,
            entries_crc: crc32fast::hash(entries),
        };
        let end = self.start + to_usize(header.end() - position);
        self.buffer.resize(end, 0);
        let block = &mut self.buffer[self.start..];
        block[..HEADER_BYTES].copy_from_slice(&header.encode());
        block
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: JournalId = [7; 16];
    const RING: u64 = RING_BYTES_MIN;

    fn entry(bytes: &[u8]) -> Entry<'_> {
        Entry {
            log: (TopicId::from_bytes([1; 16]), PartitionId::new(2)),
            segment: Offset::new(3),
            position: 4,
            bytes,
        }
    }

    /// A block in the second page of the second lap.
    fn block_of(entries: &[Entry<'_>]) -> Vec<u8> {
        let mut block = Block::new(RING);
        for entry in entries {
            block.push(entry);
        }
        block.finish(ID, RING + 4096, RING).to_vec()
    }

    fn entries_of(block: &[u8]) -> &[u8] {
        let length = Header::decode(block).unwrap().entries_bytes as usize;
        &block[HEADER_BYTES..HEADER_BYTES + length]
    }

    #[test]
    fn a_block_encodes_to_the_expected_bytes() {
        let mut entries = vec![1u8; 16];
        entries.extend_from_slice(&[2, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 2, 0, 0, 0]);
        entries.extend_from_slice(b"ab");
        let mut expected = b"HWjb".to_vec();
        expected.extend_from_slice(&38u32.to_le_bytes());
        expected.extend_from_slice(&ID);
        for number in [36_864u64, 32_768, 32_768] {
            expected.extend_from_slice(&number.to_le_bytes());
        }
        expected.extend_from_slice(&crc32fast::hash(&entries).to_le_bytes());
        let crc = crc32fast::hash(&expected);
        expected.extend_from_slice(&crc.to_le_bytes());
        expected.extend_from_slice(&entries);
        expected.resize(4096, 0);
        assert_eq!(block_of(&[entry(b"ab")]), expected);
    }

    #[test]
    fn a_block_that_overlaps_others_names_the_pages_in_flight() {
        let mut block = Block::new(RING);
        let bytes = block.finish_beside(RING - 8192, ID, RING + 4096, RING);
        assert_eq!(&bytes[..4], b"HWjo");
        assert_eq!(bytes[40..48], [8, 0, 0, 0, 3, 0, 0, 0]);
        let header = Header::decode(bytes).unwrap();
        assert_eq!((header.synced_to, header.ring_bytes), (RING - 8192, RING));
        assert!(header.counts(&ID, RING, 4096));
    }

    #[test]
    fn journal_entries_round_trip_and_truncated_or_invalid_ones_are_refused() {
        let written = [entry(b"first"), entry(&[9; 5000])];
        let block = block_of(&written);
        assert_eq!(block.len(), 8192);
        assert_eq!(Header::decode(&block).unwrap().end(), RING + 4096 + 8192);
        let bytes = entries_of(&block);
        assert_eq!(entries(bytes).unwrap(), written);
        for length in 0..bytes.len() {
            let is_whole = length == 0 || length == ENTRY_HEADER_BYTES + 5;
            assert_eq!(entries(&bytes[..length]).is_ok(), is_whole, "{length}");
        }
        let at = |position| Entry {
            position,
            ..entry(b"ab")
        };
        let beyond_offsets = Entry {
            segment: Offset::new(u64::MAX),
            ..entry(b"ab")
        };
        for (entry, is_valid) in [
            (at((1 << 31) - 2), true),
            (at((1 << 31) - 1), false),
            (beyond_offsets, false),
            (entry(b""), false),
        ] {
            let block = block_of(&[entry]);
            assert_eq!(entries(entries_of(&block)).is_ok(), is_valid, "{entry:?}");
        }
    }

    #[test]
    fn every_flipped_bit_of_a_header_is_noticed() {
        let header = block_of(&[])[..HEADER_BYTES].to_vec();
        assert!(Header::decode(&header).is_ok());
        for bit in 0..HEADER_BYTES * 8 {
            let mut bytes = header.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Header::decode(&bytes).is_err(), "bit {bit}");
        }
        assert!(Header::decode(&header[..HEADER_BYTES - 1]).is_err());
    }

    #[test]
    fn a_block_header_is_valid_only_with_the_right_journal_id_and_position() {
        let header = Header::decode(&block_of(&[])).unwrap();
        assert!(header.counts(&ID, RING, 4096));
        assert!(!header.counts(&[8; 16], RING, 4096));
        assert!(!header.counts(&ID, RING, 8192));
        assert!(!header.counts(&ID, RING / 2, 4096));
        let last_lap = u64::MAX - RING + 1 + 4096;
        for wrong in [
            Header {
                tail: RING + 8192,
                ..header
            },
            Header {
                tail: RING + 1,
                ..header
            },
            Header {
                tail: 4096,
                ..header
            },
            Header {
                entries_bytes: 8192,
                ..header
            },
            Header {
                position: last_lap,
                tail: last_lap,
                ..header
            },
        ] {
            assert!(!wrong.counts(&ID, RING, 4096), "{wrong:?}");
        }
    }

    #[test]
    fn the_largest_journal_entry_fits_in_the_page_aligned_block_buffer() {
        for (ring, block_bytes, entry_bytes) in [
            (RING, 8192, 8100),
            (RING + 4096, 8192, 8100),
            (64 << 20, 1 << 20, 128 << 10),
        ] {
            assert_eq!(block_bytes_max(ring), block_bytes);
            assert_eq!(entry_bytes_max(ring), entry_bytes);
            let mut block = Block::new(ring);
            let address = block.zeros(ring).as_ptr().addr();
            assert!(address.is_multiple_of(4096));
            block.clear();
            let expected = block.bytes_with(entry_bytes);
            block.push(&entry(&vec![1; to_usize(entry_bytes)]));
            let whole = block.finish(ID, 0, 0);
            assert_eq!(
                (whole.as_ptr().addr(), whole.len() as u64),
                (address, expected)
            );
            block.clear();
            assert_eq!(
                block.finish(ID, 0, 0)[HEADER_BYTES..],
                [0; 4096 - HEADER_BYTES]
            );
        }
    }
}
