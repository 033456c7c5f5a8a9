//! Spreads the appends of one response over several threads.
//!
//! One thread appends all records of a partition. So a response keeps many threads busy only if it has many partitions, and
//! two partitions with a backlog must not fill it.
//! So while the responses of a session are full, the limit for each partition falls from 4 MiB towards 1 MiB.

use super::request::PARTITION_BYTES_MAX;

/// Another thread is woken for each so many bytes. Appending them takes several times as long as the wake-up.
const THREAD_BYTES_MIN: usize = 256 << 10;

/// A partition is never held to fewer bytes, because each response may cost it a sync.
const PARTITION_BYTES_MIN: u32 = 1 << 20;

/// How the record bytes of a response are spread over its partitions.
#[derive(Debug, Clone, Copy, Default)]
pub struct Spread {
    bytes: usize,
    largest_bytes: usize,
    /// The number of partitions with records.
    partitions: usize,
    /// The number of those that are worth a thread of their own.
    large_partitions: usize,
}

impl Spread {
    /// The spread of a response whose partitions have so many record bytes.
    pub fn of(partition_bytes: impl IntoIterator<Item = usize>) -> Self {
        let mut spread = Self::default();
        for bytes in partition_bytes {
            spread.bytes += bytes;
            spread.largest_bytes = spread.largest_bytes.max(bytes);
            spread.partitions += usize::from(bytes > 0);
            spread.large_partitions += usize::from(bytes >= THREAD_BYTES_MIN);
        }
        spread
    }

    /// The number of threads that should append the response, from 1 to `threads_max`.
    pub fn threads(&self, threads_max: usize) -> usize {
        let worthwhile = 1 + (self.bytes - self.largest_bytes) / THREAD_BYTES_MIN;
        let possible = self.partitions.min(threads_max).max(1);
        worthwhile.min(possible)
    }

    /// The bytes to request for each partition after this response. If it was full, its large partitions leave capacity for one
    /// more, until each thread has one.
    pub(super) fn partition_bytes_max(&self, response_bytes_max: u32, threads_max: usize) -> u32 {
        let sharing = u32::try_from(self.large_partitions.min(threads_max)).unwrap_or(u32::MAX);
        if sharing < 2 || self.bytes < response_bytes_max as usize {
            return PARTITION_BYTES_MAX;
        }
        let share = response_bytes_max.saturating_sub(PARTITION_BYTES_MIN) / sharing;
        share.clamp(PARTITION_BYTES_MIN, PARTITION_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn only_a_large_response_with_several_partitions_is_appended_by_several_threads() {
        assert_eq!(Spread::default().threads(8), 1);
        assert_eq!(Spread::of([1000; 100]).threads(8), 1);
        assert_eq!(Spread::of([4 * MIB, 1000]).threads(8), 1);
        assert_eq!(Spread::of([4 * MIB, 0, 4 * MIB]).threads(8), 2);
        assert_eq!(Spread::of([MIB / 64; 64]).threads(8), 4);
        let full = Spread::of([MIB; 8]);
        assert_eq!([1, 4, 16].map(|most| full.threads(most)), [1, 4, 8]);
    }

    #[test]
    fn under_a_backlog_responses_get_more_partitions_until_each_thread_has_one() {
        let mut spread = Spread::default();
        for threads in [2, 3, 4, 5, 6, 7, 7] {
            let each = spread.partition_bytes_max(8 << 20, 7) as usize;
            let starts = (0..8 * MIB).step_by(each);
            spread = Spread::of(starts.map(|start| each.min(8 * MIB - start)));
            assert_eq!(spread.threads(7), threads);
        }
    }

    #[test]
    fn partitions_keep_their_full_limit_with_one_thread_or_while_responses_have_capacity() {
        for (partitions, threads) in [(8, 1), (7, 8)] {
            let spread = Spread::of(std::iter::repeat_n(MIB, partitions));
            let limit = spread.partition_bytes_max(8 << 20, threads);
            assert_eq!(limit, PARTITION_BYTES_MAX);
        }
    }
}
