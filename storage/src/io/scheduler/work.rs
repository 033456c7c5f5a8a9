//! The kinds of work that use the disk, and how much of it each has used.

use std::time::Duration;

/// A kind of work that uses the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Work {
    /// A block of the journal, or a sync of a log, that somebody waits for. It is urgent.
    Commit,
    /// A read for a follower that is in sync, for the metadata, or for a coordinator. It is urgent.
    UrgentRead,
    /// Writes of segments that no acknowledgement waits for.
    WriteBack,
    /// Reads of records that are not in memory, for consumers and backups.
    History,
    /// Reads for followers that are not in sync, and the writes of such followers. Moves belong here too.
    CatchUp,
    /// The reads and writes of key compaction.
    Compaction,
    /// Reads that only verify segments.
    Scrub,
    /// Reads for the tier.
    Upload,
    /// Freeing the space of deleted segments.
    Deletion,
}

impl Work {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 9] = [
        Self::Commit,
        Self::UrgentRead,
        Self::WriteBack,
        Self::History,
        Self::CatchUp,
        Self::Compaction,
        Self::Scrub,
        Self::Upload,
        Self::Deletion,
    ];

    /// The name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Commit => "commit",
            Self::UrgentRead => "urgent_read",
            Self::WriteBack => "write_back",
            Self::History => "history",
            Self::CatchUp => "catch_up",
            Self::Compaction => "compaction",
            Self::Scrub => "scrub",
            Self::Upload => "upload",
            Self::Deletion => "deletion",
        }
    }

    /// Whether it goes to the disk without waiting for a permit.
    #[must_use]
    pub const fn is_urgent(self) -> bool {
        matches!(self, Self::Commit | Self::UrgentRead)
    }
}

/// What one kind of work has used of the disk since the engine was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct WorkStats {
    /// Bytes that were read or written, without the file system's own.
    pub bytes: u64,
    /// Reads, writes and syncs.
    pub turns: u64,
    /// The sum of the times for which they waited for other work before they began. It stays zero for urgent work.
    pub turn_wait: Duration,
    /// The sum of the times that the disk then took for them.
    pub disk_time: Duration,
}

/// How the disk is used.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct DiskStats {
    works: [WorkStats; Work::ALL.len()],
    /// The most bytes that work which is not urgent may have in flight right now.
    pub window_bytes: u64,
    /// The time of the quickest recent commit; `None` before the first.
    pub least_latency: Option<Duration>,
}

impl DiskStats {
    /// The counters of one kind of work.
    #[must_use]
    pub const fn of(&self, work: Work) -> &WorkStats {
        &self.works[work as usize]
    }

    /// The same, to change them.
    pub const fn of_mut(&mut self, work: Work) -> &mut WorkStats {
        &mut self.works[work as usize]
    }
}
