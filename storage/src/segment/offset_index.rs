//! Sparse index of a segment: offset to file position.
//!
//! Entries of 8 bytes, little endian: offset relative to the segment's base (`u32`), position of the batch that starts
//! with it (`u32`). Both are strictly increasing. A batch has an entry if it starts at least the index interval after
//! the last entry (or the start of the file), so the index is a function of the batches and a rebuilt one is identical.
//! A batch whose offset or position does not fit into 32 bits has no entry: it is found by iterating from the previous
//! entry.
//!
//! An index is a cache. It is checked before it is used, and rebuilt if it is wrong.

use highwater_protocol::ids::Offset;

/// Bytes of an entry.
pub(crate) const ENTRY_BYTES: usize = 8;

/// The start of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct IndexEntry {
    /// Its base offset, relative to that of the segment.
    pub(crate) relative_offset: u32,
    /// Its position in the file.
    pub(crate) position: u32,
}

impl IndexEntry {
    /// The entry of a batch in the segment that begins at `base`; `None` if the batch is more than `u32::MAX` offsets
    /// or bytes after the start of the segment.
    pub(crate) fn of(base: Offset, batch: Offset, position: u64) -> Option<Self> {
        Some(Self {
            relative_offset: u32::try_from(batch.records_since(base)).ok()?,
            position: u32::try_from(position).ok()?,
        })
    }

    pub(crate) fn encode(self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        bytes[..4].copy_from_slice(&self.relative_offset.to_le_bytes());
        bytes[4..].copy_from_slice(&self.position.to_le_bytes());
        bytes
    }
}

/// The entries of an encoded index; an incomplete entry at the end is ignored.
pub(crate) fn entries(bytes: &[u8]) -> &[[u8; ENTRY_BYTES]] {
    bytes.as_chunks::<ENTRY_BYTES>().0
}

/// Decodes an entry.
pub(crate) fn decode(entry: &[u8; ENTRY_BYTES]) -> IndexEntry {
    let [a, b, c, d, e, f, g, h] = *entry;
    IndexEntry {
        relative_offset: u32::from_le_bytes([a, b, c, d]),
        position: u32::from_le_bytes([e, f, g, h]),
    }
}

/// The last entry at or before an offset; the start of the segment if there is none.
pub(crate) fn floor_of_offset(bytes: &[u8], relative_offset: u32) -> IndexEntry {
    let entries = entries(bytes);
    let after = entries.partition_point(|entry| decode(entry).relative_offset <= relative_offset);
    entries[..after].last().map(decode).unwrap_or_default()
}

/// The last entry at or before a position; the start of the segment if there is none.
pub(crate) fn floor_of_position(bytes: &[u8], position: u32) -> IndexEntry {
    let entries = entries(bytes);
    let after = entries.partition_point(|entry| decode(entry).position <= position);
    entries[..after].last().map(decode).unwrap_or_default()
}

/// The number of entries, from the front, that are in order and inside a file of `log_bytes` bytes.
pub(crate) fn sane_entries(bytes: &[u8], log_bytes: u64) -> usize {
    let mut previous = IndexEntry::default();
    let is_sane = |entry: &IndexEntry| {
        let previous = std::mem::replace(&mut previous, *entry);
        entry.relative_offset > previous.relative_offset
            && entry.position > previous.position
            && u64::from(entry.position) < log_bytes
    };
    let decoded = entries(bytes).iter().map(decode);
    decoded.take_while(is_sane).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(entries: &[(u32, u32)]) -> Vec<u8> {
        let entry = |&(relative_offset, position): &(u32, u32)| IndexEntry {
            relative_offset,
            position,
        };
        let entries = entries.iter().map(entry);
        entries.flat_map(IndexEntry::encode).collect()
    }

    #[test]
    fn floor_lookups_return_the_last_entry_at_or_below_an_offset_or_position() {
        let bytes = index(&[(10, 4096), (20, 9000), (30, 14_000)]);
        let offset = |wanted| floor_of_offset(&bytes, wanted).position;
        let positions = [0, 9, 10, 19, 20, 1000].map(offset);
        assert_eq!(positions, [0, 0, 4096, 4096, 9000, 14_000]);
        let position = |wanted| floor_of_position(&bytes, wanted).relative_offset;
        let offsets = [0, 4095, 4096, 13_999, 14_000].map(position);
        assert_eq!(offsets, [0, 0, 10, 20, 30]);
    }

    #[test]
    fn the_index_is_valid_up_to_the_first_unordered_out_of_range_or_torn_entry() {
        let sane = |entries: &[(u32, u32)]| sane_entries(&index(entries), 100);
        assert_eq!(sane(&[(1, 1), (2, 2), (0, 0), (4, 4)]), 2);
        assert_eq!(sane(&[(1, 1), (2, 100)]), 1);
        assert_eq!(sane(&[(0, 5)]), 0, "the start has no entry");
        let mut torn = index(&[(1, 1), (2, 2)]);
        torn.truncate(13);
        assert_eq!(sane_entries(&torn, 100), 1);
        assert_eq!(sane_entries(&[], 0), 0);
    }
}
