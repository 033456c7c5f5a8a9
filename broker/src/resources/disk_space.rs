//! Free space on the disk of the data directory as last measured, and who may still write.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use highwater_protocol::messages::DiskReport;
use parking_lot::Mutex;

/// Followers stop at this fraction of the producers' limit. The rest is for metadata, indexes and
/// the files that a start writes.
const FOLLOWERS_PART: u64 = 4;

/// Stopped followers resume at this fraction of the producers' limit. At the limit where they stop they would stop and
/// resume every second.
const FOLLOWERS_RESUME_PART: u64 = 2;

/// The writers that the free space allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Writers {
    /// Only metadata, and operations that free space. This broker appends no records, not even from
    /// leaders.
    Nobody,
    /// Followers, but not producers: free space is below `storage.min.free.bytes`.
    Followers,
    /// Producers and followers.
    All,
}

impl Writers {
    fn at(free: u64, limit: u64) -> Self {
        if free < limit / FOLLOWERS_PART {
            Self::Nobody
        } else if free < limit {
            Self::Followers
        } else {
            Self::All
        }
    }
}

/// The size of a file system without the blocks that it reserves for others, so that it is as full as `df` says.
pub(crate) fn usable_blocks(blocks: u64, unused: u64, available: u64) -> u64 {
    blocks.saturating_sub(unused).saturating_add(available)
}

/// Free and total space.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    free: AtomicU64,
    total: AtomicU64,
    /// `storage.min.free.bytes`; 0 before the first measurement.
    limit: AtomicU64,
    /// Bytes that followers have written since the last measurement. A fast follower could
    /// otherwise fill the disk between two measurements.
    written: AtomicU64,
    /// Whether followers were stopped at the last measurement.
    followers_stopped: AtomicBool,
    /// The report for the next heartbeat.
    report: Mutex<Option<DiskReport>>,
}

impl DiskSpace {
    /// Stores a measurement. Returns the permitted writers before and after it.
    pub(crate) fn note(&self, free: u64, total: u64, limit: u64) -> (Writers, Writers) {
        let before = self.writers_at(self.free_bytes());
        // Their own writes since then may have stopped them, too.
        let have_stopped = self.writers() == Writers::Nobody;
        let stay_stopped = have_stopped && free < limit / FOLLOWERS_RESUME_PART;
        self.followers_stopped
            .store(stay_stopped, Ordering::Relaxed);
        self.free.store(free, Ordering::Relaxed);
        self.limit.store(limit, Ordering::Relaxed);
        self.written.store(0, Ordering::Relaxed);
        self.total.store(total, Ordering::Relaxed);
        (before, self.writers())
    }

    /// Leaves a report for the next heartbeat.
    pub(crate) fn put_report(&self, report: DiskReport) {
        *self.report.lock() = Some(report);
    }

    /// Each report is sent once, so that the controller notices when the measurements stop.
    pub(crate) fn take_report(&self) -> Option<DiskReport> {
        self.report.lock().take()
    }

    /// Counts records that followers have written.
    pub(crate) fn written(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The currently permitted writers.
    pub(crate) fn writers(&self) -> Writers {
        let written = self.written.load(Ordering::Relaxed);
        self.writers_at(self.free_bytes().saturating_sub(written))
    }

    /// Whether compaction may write so many bytes before it removes what they replace.
    ///
    /// It may use half of the space that producers must leave free. A disk that is full of old versions of records would
    /// otherwise stay full: producers have stopped, and only compaction can free space. Followers go on meanwhile.
    pub(crate) fn has_space_to_compact(&self, bytes: u64) -> bool {
        let written = self.written.load(Ordering::Relaxed);
        let free = self.free_bytes().saturating_sub(written);
        let reserve = self.limit.load(Ordering::Relaxed) / FOLLOWERS_RESUME_PART;
        free >= bytes.saturating_add(reserve)
    }

    fn writers_at(&self, free: u64) -> Writers {
        match self.followers_stopped.load(Ordering::Relaxed) {
            true => Writers::Nobody,
            false => Writers::at(free, self.limit.load(Ordering::Relaxed)),
        }
    }

    /// Free bytes; 0 before the first measurement.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// Size in bytes; 0 before the first measurement.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_do_not_count_as_used() {
        assert_eq!(usable_blocks(250, 240, 30), 40, "10 used and 30 available");
        assert_eq!(usable_blocks(250, 240, 240), 250);
    }

    #[test]
    fn a_filling_disk_refuses_producer_writes_before_it_refuses_replication_writes() {
        let disk = DiskSpace::default();
        assert_eq!(disk.writers(), Writers::All, "before the first measurement");
        for (free, writers) in [
            (1000, Writers::All),
            (999, Writers::Followers),
            (250, Writers::Followers),
            (249, Writers::Nobody),
            (0, Writers::Nobody),
        ] {
            disk.note(free, 5000, 1000);
            assert_eq!(disk.writers(), writers, "{free} free");
        }
        disk.note(499, 5000, 1000);
        assert_eq!(disk.writers(), Writers::Nobody, "little space was freed");
        disk.note(500, 5000, 1000);
        assert_eq!(disk.writers(), Writers::Followers);
        disk.note(900, 5000, 1000);
        disk.written(700);
        assert_eq!(disk.writers(), Writers::Nobody, "filled since measured");
        disk.note(900, 5000, 1000);
        assert_eq!(disk.writers(), Writers::Followers);
        disk.note(0, 5000, 0);
        assert_eq!(disk.writers(), Writers::All, "without a limit");
    }

    #[test]
    fn compaction_is_still_allowed_when_low_disk_space_blocks_producers() {
        let disk = DiskSpace::default();
        disk.note(900, 5000, 1000);
        assert_eq!(disk.writers(), Writers::Followers);
        assert!(disk.has_space_to_compact(400));
        assert!(!disk.has_space_to_compact(401), "followers would stop");
        disk.written(1);
        assert!(!disk.has_space_to_compact(400));
    }
}
