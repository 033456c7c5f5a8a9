//! Options of the engine and its logs. Plain data: the broker converts its settings into these once.

use std::sync::Arc;
use std::time::Duration;

use crate::io::disk::{Disk, FsDisk};
use crate::log::flush::CHECKPOINT_INTERVAL_MS;

/// The most unsynced bytes of a log that uses the journal. An append that is too large for the journal waits for them too.
const WRITE_BACK_BYTES: u64 = 4 << 20;

/// See [`LogOptions::sync_limits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SyncLimits {
    pub(crate) after_ms: u64,
    /// How long the checkpoint may stay behind a sync.
    pub(crate) checkpoint_ms: u64,
    pub(crate) bytes: u64,
}

/// When a byte counts as written on this replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// When a sync has covered it. All waiters share a sync (group commit).
    #[default]
    Synced,
    /// When it is in the page cache. It is synced in the background every [`LogOptions::flush_interval_ms`] or
    /// [`LogOptions::flush_bytes`].
    Replicated,
}

/// Options of one log. All of them can be changed while the log is open ([`crate::Log::set_options`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// A new segment is begun when the current one would grow past this size.
    pub segment_bytes: u64,
    /// A new segment is begun when the first batch of the current one was appended this long ago.
    pub segment_ms: i64,
    /// Bytes of batches between two entries of the offset index.
    pub index_interval_bytes: u32,
    /// Segments whose newest record is older than this are deleted; `None` keeps them forever. A log that is only
    /// compacted has neither this limit nor the next one.
    pub retention_ms: Option<i64>,
    /// The oldest segments are deleted while the rest is at least this large; `None` keeps all.
    pub retention_bytes: Option<u64>,
    /// How the log is compacted; `None`: not at all.
    pub compaction: Option<CompactionOptions>,
    /// When a byte counts as written.
    pub durability: Durability,
    /// The approximate maximal time for which data stays unsynced, in either mode.
    pub flush_interval_ms: u64,
    /// A background sync is requested when this many bytes are unsynced, in either mode. This also bounds what recovery
    /// must scan after a crash.
    pub flush_bytes: u64,
    /// Whether opening the log frees all space behind its last batch, even a little that the next append allocates again.
    pub frees_space_at_open: bool,
    /// Whether other replicas may resume within this log, so that it keeps the snapshots for `earlier::producers_at`.
    pub is_tiered: bool,
}

/// Options of key compaction: of each key the newest record is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionOptions {
    /// Records younger than this are kept, even if a newer one has their key.
    pub lag_min_ms: i64,
    /// A log with a record that was appended this long ago, and never compacted, is due for compaction; `None`: no
    /// limit.
    pub lag_max_ms: Option<i64>,
    /// A log is due for compaction when this share of its bytes has never been compacted, in millionths.
    pub dirty_millionths_min: u32,
    /// How long tombstones are kept after all replicas have compacted them.
    pub tombstone_retention_ms: i64,
}

impl LogOptions {
    /// Smallest segment, in bytes.
    pub const SEGMENT_BYTES_MIN: u64 = 4096;
    /// Largest segment: file positions have 32 bits, and half of that range is reserved for one large append.
    pub const SEGMENT_BYTES_MAX: u64 = 1 << 31;

    /// How long a change may wait for the log's timer. The records of a `synced` log do not wait for it, but the
    /// checkpoint does.
    pub(crate) fn timer_ms(&self) -> u64 {
        match self.durability {
            Durability::Synced => self.flush_interval_ms.min(CHECKPOINT_INTERVAL_MS),
            Durability::Replicated => self.flush_interval_ms,
        }
    }

    /// When appended bytes are synced without a request. `journal_ms` is the delay of the write-back, if a journal runs. The
    /// records of a `synced` log are durable long before that, and a short timer would bring back a sync for each log.
    pub(crate) fn sync_limits(&self, journal_ms: Option<u64>) -> SyncLimits {
        match journal_ms.filter(|_| self.durability == Durability::Synced) {
            Some(after_ms) => SyncLimits {
                after_ms,
                checkpoint_ms: after_ms,
                bytes: self.flush_bytes.min(WRITE_BACK_BYTES),
            },
            None => SyncLimits {
                after_ms: self.timer_ms(),
                checkpoint_ms: self.timer_ms().min(CHECKPOINT_INTERVAL_MS),
                bytes: self.flush_bytes,
            },
        }
    }

    /// The segment size, clamped to its bounds.
    pub(crate) fn segment_bytes_bounded(&self) -> u64 {
        self.segment_bytes
            .clamp(Self::SEGMENT_BYTES_MIN, Self::SEGMENT_BYTES_MAX)
    }
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 256 << 20,
            segment_ms: 7 * 24 * 3600 * 1000,
            index_interval_bytes: 4096,
            retention_ms: Some(7 * 24 * 3600 * 1000),
            retention_bytes: None,
            compaction: None,
            durability: Durability::Synced,
            flush_interval_ms: 1000,
            flush_bytes: 64 << 20,
            frees_space_at_open: false,
            is_tiered: false,
        }
    }
}

/// Whether the engine starts background threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Background {
    /// Threads prepare space, sync, seal and delete.
    #[default]
    Threads,
    /// No threads: [`crate::Engine::run_pending`] does their work. For tests that must be able to replay a run.
    Manual,
}

/// Options of the engine of one data directory.
#[derive(Debug, Clone)]
pub struct EngineOptions {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// Whether to start background threads.
    pub background: Background,
    /// The number of logs that may be synced concurrently; more while many logs wait.
    pub flush_threads: usize,
    /// The number of threads that prepare segments, and also the number of those that seal them.
    pub segment_threads: usize,
    /// The number of logs that are opened, created or closed concurrently; 0 lets the engine choose.
    pub recovery_threads: usize,
    /// The maximal number of mapped sealed segments. Readers keep the maps that they use beyond that.
    pub mapped_segments_max: usize,
    /// The memory for their page tables, indexes and aborted transactions, in bytes. A thread enforces it shortly after it is
    /// exceeded.
    pub mapped_memory_max: u64,
    /// The number of open segment files beyond which a log with several finished segments waits for their seals before
    /// it begins another one. Each log may always have two finished segments that are not sealed yet.
    pub open_segments_max: usize,
    /// The number of those segments that keep a file descriptor. The others open their file for each write.
    pub descriptors_max: usize,
    /// The number of logs that fit into the memory. Beyond it, only the cluster's own are created. Existing logs always open.
    pub logs_max: usize,
    /// How far ahead of the published end of a busy log pages are prefaulted, before Linux 6.16.
    pub prefault_ahead_bytes: u64,
    /// The first allocation of disk space for a segment.
    pub allocation_bytes_min: u64,
    /// Allocations double up to this size.
    pub allocation_bytes_max: u64,
    /// The producer state is saved when this many bytes were appended since the last time, and whenever a segment is
    /// finished.
    pub producer_snapshot_bytes: u64,
    /// The number of idempotent producers that all logs together remember, about 0.4 KB each for one producer in one
    /// log. Up to half as many more while all of them are active, and never fewer than one for each log.
    pub producers_max: usize,
    /// The size of the journal, rounded down to whole pages; below 32 KiB there is none. Only
    /// [`crate::Engine::keep_journal`] begins one.
    pub journal_bytes: u64,
    /// The longest time for which a commit of the journal waits for more requests, if all of its requests
    /// [allow that](crate::Gathering::allow_commit_delay). With zero it never waits.
    pub journal_linger_max: Duration,
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            disk: Arc::new(FsDisk),
            background: Background::Threads,
            flush_threads: 4,
            segment_threads: 1,
            recovery_threads: 0,
            mapped_segments_max: 8192,
            mapped_memory_max: u64::MAX,
            open_segments_max: 8192,
            descriptors_max: usize::MAX,
            logs_max: usize::MAX,
            prefault_ahead_bytes: 8 << 20,
            allocation_bytes_min: 64 << 10,
            allocation_bytes_max: 64 << 20,
            producer_snapshot_bytes: 64 << 20,
            producers_max: 1 << 20,
            journal_bytes: 64 << 20,
            journal_linger_max: Duration::from_millis(2),
        }
    }
}
