//! Chooses the size of the folios in which the page cache keeps busy segments.
//!
//! The kernel allocates, maps and writes back a folio at nearly the same cost whatever its size, but makes none larger than
//! the write that creates it. So the first append to reach a stretch of the file fills the rest of it with zeros. They
//! replace zeros, so the content of the file does not depend on them.

use std::ops::Range;
use std::sync::LazyLock;

pub(crate) const FOLIO_BYTES: usize = 128 << 10;

/// A store into the map dirties its whole folio, so each sync writes the last one again. The folios that faults create would be
/// as large as the read-ahead of the device.
const MAPPED_FOLIO_BYTES: usize = 64 << 10;

/// A sync writes the last folio with its zeros, and the next sync writes it again. So a folio is at most this part of the bytes
/// between syncs.
const FOLIOS_PER_SYNC: usize = 16;

/// A segment with fewer bytes may belong to one of many idle logs, which should take little memory.
const BUSY_BYTES_MIN: usize = 4 * FOLIO_BYTES;

/// Without large folios, the zeros would only cost time.
pub(crate) static ARE_LARGE: LazyLock<bool> = LazyLock::new(|| {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").is_ok_and(|text| are_large_in(&text))
});

/// Whether this release of Linux has large folios on both ext4 and XFS.
fn are_large_in(release: &str) -> bool {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map_while(|number| number.parse::<u32>().ok());
    (numbers.next(), numbers.next()) >= (Some(6), Some(16))
}

/// Extends a range to the folios that its sync may write. Unmapped, each costs appends one fault; write-protected, one for each page.
pub(crate) fn around(range: &Range<usize>) -> Range<usize> {
    let unit = if *ARE_LARGE { MAPPED_FOLIO_BYTES } else { 1 };
    range.start / unit * unit..range.end.next_multiple_of(unit)
}

/// The number of zeros to write after an append, if the range of the last sync began at `sync_start`. They never pass the
/// `allocated` space.
pub(crate) fn padding(append: &Range<usize>, sync_start: usize, allocated: usize) -> usize {
    let folio = folio_for_pace(append.start, sync_start);
    let end = append.end.next_multiple_of(folio);
    let is_first = append.start.next_multiple_of(folio) < end;
    let has_space = end <= allocated;
    // Larger appends create large folios anyway, and the sync of each would write its zeros to the disk.
    let is_small = append.len() <= folio / 2;
    if is_first && is_small && has_space && append.start >= BUSY_BYTES_MIN {
        end - append.end
    } else {
        0
    }
}

/// The largest folio for an append at a position. A log that grows little between its syncs gets small ones.
fn folio_for_pace(position: usize, sync_start: usize) -> usize {
    let recent_bytes = position.saturating_sub(sync_start);
    1 << (recent_bytes / FOLIOS_PER_SYNC)
        .clamp(4096, FOLIO_BYTES)
        .ilog2()
}

/// The size of a folio that is small beside this many bytes of batches.
fn mapped_folio_bytes(batch_bytes: usize) -> usize {
    1 << (batch_bytes / 4).clamp(4096, MAPPED_FOLIO_BYTES).ilog2()
}

/// The furthest end of the folio for a store, if the range of the last sync began at `sync_start`.
pub(crate) fn end_for_pace(store: &Range<usize>, sync_start: usize) -> usize {
    let folio = folio_for_pace(store.start, sync_start).min(MAPPED_FOLIO_BYTES);
    store.end.next_multiple_of(folio)
}

/// The zeros to write before a store into the map, if those before `zeroed` are written. Folios grow with the segment.
pub(crate) fn zeros_for_store(
    store: &Range<usize>,
    zeroed: usize,
    allocated: usize,
) -> Range<usize> {
    let folio = mapped_folio_bytes(store.start);
    let start = zeroed.max(store.start);
    start..store.end.next_multiple_of(folio).min(allocated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preparing_pages_for_an_mmap_write_neither_overwrites_records_nor_grows_the_file() {
        let (at, end) = (BUSY_BYTES_MIN, BUSY_BYTES_MIN + MAPPED_FOLIO_BYTES);
        assert_eq!(zeros_for_store(&(0..9), 0, end), 0..4096);
        assert_eq!(zeros_for_store(&(at - 9..at + 1), at, 2 * end), at..end);
        assert_eq!(
            zeros_for_store(&(at + 1..at + 9), 0, end - 1),
            at + 1..end - 1
        );
        assert!(zeros_for_store(&(at + 1..end), end, 2 * end).is_empty());
    }

    #[test]
    fn a_log_that_grows_little_between_syncs_gets_small_folios() {
        let at = 8 << 20;
        for (recent_bytes, folio_bytes) in [
            (100_000, 4096),
            (400_000, 16 << 10),
            (at, MAPPED_FOLIO_BYTES),
        ] {
            assert_eq!(
                end_for_pace(&(at..at + 9), at - recent_bytes),
                at + folio_bytes
            );
        }
        let padded = |recent| padding(&(at..at + 5000), at - recent, 2 * at);
        let expected = [0, (16 << 10) - 5000, FOLIO_BYTES - 5000];
        assert_eq!([100_000, 400_000, at].map(padded), expected);
    }

    #[test]
    fn only_the_first_append_to_a_page_cache_folio_is_padded_with_zeros() {
        let at = 2 * FOLIOS_PER_SYNC * FOLIO_BYTES;
        let end = at + FOLIO_BYTES;
        let padding = |append: &Range<usize>, allocated| padding(append, 0, allocated);
        assert_eq!(padding(&(at - 9..at + 1), end), FOLIO_BYTES - 1);
        assert_eq!(padding(&(at..at + 9), end), FOLIO_BYTES - 9);
        assert_eq!(padding(&(at..at + 9), end - 1), 0);
        for append in [0..9, at - 9..at, at + 1..at + 9, at..end - 1] {
            assert_eq!(padding(&append, end), 0, "{append:?}");
        }
    }

    #[test]
    fn kernel_versions_are_compared_numerically_to_detect_large_folios() {
        let releases = ["6.16-rc1", "10.0.1\n", "6.8.0-45-generic", "5.19.0", ""];
        assert_eq!(
            releases.map(are_large_in),
            [true, true, false, false, false]
        );
    }
}
