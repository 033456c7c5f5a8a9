//! Arithmetic on pages of memory, for any page size ([`page_bytes`](crate::io::map::page_bytes)). No file format depends on it.

use std::ops::Range;

/// Allocations end at multiples of this at least: the usual block of a file system.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// Extends a range down to the start of its first page, as `mmap`, `madvise` and `mincore` demand. They round its end up.
pub(crate) const fn from_page_start(range: &Range<usize>, page_bytes: usize) -> Range<usize> {
    range.start / page_bytes * page_bytes..range.end
}

/// Covers a range by pieces that start at a page and have at most `pages_max` pages. Each comes with its number of pages.
pub(crate) fn pieces(
    range: Range<usize>,
    pages_max: usize,
    page_bytes: usize,
) -> impl Iterator<Item = (Range<usize>, usize)> {
    let (whole, step) = (from_page_start(&range, page_bytes), pages_max * page_bytes);
    whole.step_by(step).map(move |start| {
        let end = range.end.min(start + step);
        (start..end, (end - start).div_ceil(page_bytes))
    })
}

/// Where an allocation up to at least `end` ends. A file then never grows within a page that is already writable
/// through its map: stores into that page cause no further fault, by which the file system would learn of them.
pub(crate) fn allocation_end(end: u64, page_bytes: usize) -> u64 {
    end.next_multiple_of(BLOCK_BYTES.max(page_bytes as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE_SIZES: [usize; 3] = [4 << 10, 16 << 10, 64 << 10];

    #[test]
    fn the_start_of_a_byte_range_is_rounded_down_to_a_page_boundary() {
        let extended = PAGE_SIZES.map(|page| from_page_start(&(86_017..86_020), page));
        assert_eq!(extended, [86_016..86_020, 81_920..86_020, 65_536..86_020]);
        for page in PAGE_SIZES {
            assert_eq!(from_page_start(&(page..page + 1), page), page..page + 1);
            assert_eq!(from_page_start(&(page - 1..page), page), 0..page);
        }
    }

    #[test]
    fn a_byte_range_is_split_into_chunks_that_start_at_memory_page_boundaries() {
        for page in PAGE_SIZES {
            let found: Vec<_> = pieces(page + 1..7 * page + 1, 4, page).collect();
            assert_eq!(found, [(page..5 * page, 4), (5 * page..7 * page + 1, 3)]);
            let found: Vec<_> = pieces(page - 1..page + 1, 4, page).collect();
            assert_eq!(found, [(0..page + 1, 2)]);
            assert_eq!(pieces(page..page, 4, page).count(), 0);
        }
    }

    #[test]
    fn allocations_are_rounded_up_to_a_page_boundary() {
        let ends = PAGE_SIZES.map(|page| allocation_end(65_537, page));
        assert_eq!(ends, [69_632, 81_920, 131_072]);
        assert_eq!(
            PAGE_SIZES.map(|page| allocation_end(65_536, page)),
            [65_536; 3]
        );
    }
}
