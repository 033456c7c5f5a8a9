//! What a broker has recently used its disk for.

use std::cmp::Reverse;

use highwater_client::BrokerLoad;

use crate::usage::only_label;

/// The use of a disk by one kind of work, during the period `recent` of a load.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct DiskWork<'a> {
    /// The name of the kind, such as `write_back`.
    pub work: &'a str,
    /// Bytes that were read or written.
    pub bytes: u64,
    /// Reads, writes and syncs; at least one.
    pub turns: u64,
    /// The time for which they waited for other work. Loads have it only in whole seconds.
    pub wait_seconds: u64,
    /// The time that the disk then took for them, likewise.
    pub disk_seconds: u64,
}

impl<'a> DiskWork<'a> {
    /// The kinds that have used the disk, the one with the most bytes first. Empty if the load has no such metrics.
    #[must_use]
    pub fn all(load: &'a BrokerLoad) -> Vec<Self> {
        let works = load.metric("disk_work_turns").filter_map(|turns| {
            let growth = |name: &'static str| {
                let mut series = load.metric(name);
                series.find(|one| one.labels == turns.labels)?.growth
            };
            Some(Self {
                work: only_label(turns)?,
                bytes: growth("disk_work_bytes")?,
                turns: turns.growth.filter(|count| *count > 0)?,
                wait_seconds: growth("disk_work_wait_seconds")?,
                disk_seconds: growth("disk_work_seconds")?,
            })
        });
        let mut works: Vec<Self> = works.collect();
        works.sort_by_key(|work| Reverse(work.bytes));
        works
    }
}
