//! Remembers where the latest reads of a segment have ended, because that is where the next ones begin.
//!
//! So readers at the tail need neither the index nor a walk from its last entry. A position is only a hint: the reader
//! still checks the header there, and takes the index if that is not the batch it wants. Hints hold no map, and they end
//! with their segment when it is trimmed or compacted.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::segment::offset_index::IndexEntry;

/// Consumers are a few reads behind followers and behind each other.
const ENDS_MAX: usize = 8;

/// Each word has a relative offset in its upper half, and its position in the lower one. Zero is the start of the segment.
#[derive(Debug, Default)]
pub(crate) struct ReadEnds([AtomicU64; ENDS_MAX]);

impl ReadEnds {
    /// The start of the batch with this base offset, if a read has ended there.
    pub(crate) fn find(&self, relative_offset: u32) -> Option<IndexEntry> {
        let mut words = self.0.iter().map(|slot| slot.load(Ordering::Relaxed));
        let word = words.find(|word| *word >> 32 == u64::from(relative_offset))?;
        Some(IndexEntry {
            relative_offset,
            position: word as u32,
        })
    }

    /// Replaces the lowest end, so that readers of old records do not displace those at the tail.
    pub(crate) fn note(&self, end: IndexEntry) {
        if self.find(end.relative_offset).is_none()
            && let Some(slot) = self
                .0
                .iter()
                .min_by_key(|slot| slot.load(Ordering::Relaxed))
        {
            let word = (u64::from(end.relative_offset) << 32) | u64::from(end.position);
            slot.store(word, Ordering::Relaxed);
        }
    }

    /// Forgets all ends.
    pub(super) fn clear(&self) {
        for slot in &self.0 {
            slot.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_of_old_records_does_not_displace_the_ends_at_the_tail() {
        let end = |relative_offset: u32| IndexEntry {
            relative_offset,
            position: relative_offset * 100,
        };
        let ends = ReadEnds::default();
        for offset in (900..=1000).chain(1..=50) {
            ends.note(end(offset));
        }
        for offset in [50, 999, 1000] {
            assert_eq!(ends.find(offset), Some(end(offset)));
        }
        assert_eq!(ends.find(49), None);
        ends.clear();
        assert_eq!(ends.find(1000), None);
    }
}
