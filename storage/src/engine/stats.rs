//! Counters of the engine, for metrics.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the buckets of [`EngineStats::sync_latency_buckets`], in microseconds; one more bucket counts
/// everything above them.
pub const SYNC_LATENCY_BOUNDS_US: [u64; 16] = [
    50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 51_200, 102_400, 204_800, 409_600,
    819_200, 1_638_400,
];

/// Counters since the engine was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EngineStats {
    /// Syncs of log data that succeeded.
    pub syncs: u64,
    /// Syncs that failed; each took a log offline or stopped the journal.
    pub sync_failures: u64,
    /// Bytes covered by syncs.
    pub synced_bytes: u64,
    /// Number of syncs by duration, in buckets bounded by [`SYNC_LATENCY_BOUNDS_US`].
    pub sync_latency_buckets: [u64; SYNC_LATENCY_BOUNDS_US.len() + 1],
    /// Sum of the durations of all syncs, in microseconds.
    pub sync_latency_sum_us: u64,
    /// Segments that were prepared before they were needed.
    pub segments_prepared: u64,
    /// Segments that an append had to create itself.
    pub segments_created_inline: u64,
    /// Number of times that an append had to allocate disk space itself.
    pub inline_growths: u64,
    /// Appends rejected because the disk was full.
    pub disk_full_refusals: u64,
    /// Segments sealed.
    pub segments_sealed: u64,
    /// Segments deleted by retention, trimming and truncation.
    pub segments_deleted: u64,
    /// Segments replaced by compaction.
    pub segments_compacted: u64,
    /// Trims after which a log may be [reclaimable](crate::compaction::reclaim::reclaimable).
    pub trims_to_reclaim: u64,
    /// Sealed segments that are mapped right now.
    pub mapped_segments: u64,
    /// Blocks with entries that were synced in the journal. Each also counts in `syncs`.
    pub journal_commits: u64,
    /// Bytes of all blocks that were synced in the journal, with their padding.
    pub journal_bytes: u64,
    /// Requests that took a direct sync because the journal was full.
    pub journal_overflows: u64,
    /// Fences that were written to void the entries of a log.
    pub journal_fences: u64,
    /// Bytes of the entries that differed from their segments when the journal was replayed.
    pub journal_restored_bytes: u64,
    /// Whether the journal takes commits right now.
    pub journal_is_running: bool,
    /// Whether this start found the journal damaged.
    pub journal_was_damaged: bool,
}

macro_rules! counters {
    ($($name:ident),*) => {
        /// The live counters.
        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: AtomicU64,)*
            pub(crate) sync_latency_buckets: [AtomicU64; SYNC_LATENCY_BOUNDS_US.len() + 1],
            pub(crate) journal_was_damaged: AtomicBool,
        }

        impl Counters {
            pub(crate) fn snapshot(&self, mapped_segments: u64, journal_is_running: bool) -> EngineStats {
                EngineStats {
                    $($name: self.$name.load(Ordering::Relaxed),)*
                    sync_latency_buckets:
                        std::array::from_fn(|n| self.sync_latency_buckets[n].load(Ordering::Relaxed)),
                    mapped_segments,
                    journal_is_running,
                    journal_was_damaged: self.journal_was_damaged.load(Ordering::Relaxed),
                }
            }
        }
    };
}

counters!(
    syncs,
    sync_failures,
    synced_bytes,
    sync_latency_sum_us,
    segments_prepared,
    segments_created_inline,
    inline_growths,
    disk_full_refusals,
    segments_sealed,
    segments_deleted,
    segments_compacted,
    trims_to_reclaim,
    journal_commits,
    journal_bytes,
    journal_overflows,
    journal_fences,
    journal_restored_bytes
);

/// Increments a counter.
pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Counters {
    pub(crate) fn on_sync(&self, bytes: u64, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = SYNC_LATENCY_BOUNDS_US.partition_point(|bound| *bound < us);
        count(&self.sync_latency_buckets[bucket]);
        count(&self.syncs);
        self.synced_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.sync_latency_sum_us.fetch_add(us, Ordering::Relaxed);
    }
}
