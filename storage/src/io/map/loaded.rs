//! Estimates the page tables of a map from the part of it that was loaded.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size of an entry of a page table.
const ENTRY_BYTES: usize = 8;
/// What the kernel keeps for a map and its open file, about.
const MAP_BYTES: usize = 1 << 10;

/// The smallest range that contains everything that was loaded.
#[derive(Debug)]
pub(super) struct Loaded {
    start: AtomicUsize,
    end: AtomicUsize,
}

impl Loaded {
    pub(super) const fn nothing() -> Self {
        Self {
            start: AtomicUsize::new(usize::MAX),
            end: AtomicUsize::new(0),
        }
    }

    pub(super) fn note(&self, range: &Range<usize>) {
        self.start.fetch_min(range.start, Ordering::Relaxed);
        self.end.fetch_max(range.end, Ordering::Relaxed);
    }

    /// The kernel's memory for a map with so many bytes. Tables are allocated whole, but small maps share them.
    pub(super) fn kernel_bytes(&self, map_bytes: usize, page_bytes: usize) -> usize {
        let entries = page_bytes / ENTRY_BYTES;
        let (start, end) = (&self.start, &self.end);
        let loaded = end
            .load(Ordering::Relaxed)
            .saturating_sub(start.load(Ordering::Relaxed));
        let covered = loaded.saturating_add(entries * page_bytes).min(map_bytes);
        MAP_BYTES + covered / entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_tables_of_a_map_follow_the_part_that_was_loaded() {
        let loaded = Loaded::nothing();
        let tables = |map_bytes: usize| loaded.kernel_bytes(map_bytes, 4096) - MAP_BYTES;
        assert_eq!((tables(1 << 30), tables(4096)), (4096, 8));
        loaded.note(&(100 << 20..101 << 20));
        loaded.note(&(103 << 20..104 << 20));
        assert_eq!(tables(1 << 30), 3 * 4096);
        loaded.note(&(0..1 << 30));
        assert_eq!(tables(1 << 30), 2 << 20);
    }
}
