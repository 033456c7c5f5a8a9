//! The last record that was copied. A position alone does not show that the source has lost records and was written again.

use std::fmt;

use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::partitioner::murmur2;
use highwater_protocol::record::{BatchRecords, RecordRef};

/// It is stored as the metadata of the position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Landmark {
    /// In the source.
    pub(super) offset: u64,
    /// The source's leader epoch of its batch.
    pub(super) epoch: Option<LeaderEpoch>,
    hash: u32,
}

impl Landmark {
    /// Of the last record in these batches.
    pub(super) fn of_last(batches: &[BatchRecords]) -> Option<Self> {
        let batch = batches.last()?;
        let record = batch.iter().map_while(Result::ok).last()?;
        Some(Self {
            offset: record.offset.get(),
            epoch: batch.header().leader_epoch,
            hash: hash_of(&record),
        })
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        Some(Self {
            offset: words.next()?.parse().ok()?,
            epoch: words.next()?.parse().ok().map(LeaderEpoch::new),
            hash: words.next()?.parse().ok()?,
        })
    }

    /// Whether the batches have a record that was not copied, from this one up to `position`. Compaction may have removed this one.
    pub(super) fn is_contradicted_by(&self, batches: &[BatchRecords], position: u64) -> bool {
        let mut records = batches.iter().flatten().map_while(Result::ok);
        records.any(|record| {
            let offset = record.offset.get();
            (self.offset..position).contains(&offset)
                && (offset, hash_of(&record)) != (self.offset, self.hash)
        })
    }
}

impl fmt::Display for Landmark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let epoch = self.epoch.map_or(-1, |epoch| i64::from(epoch.get()));
        write!(f, "{} {epoch} {}", self.offset, self.hash)
    }
}

/// It is stored, so it must be the same in every release.
fn hash_of(record: &RecordRef<'_>) -> u32 {
    let [key, value] = [record.key, record.value].map(|bytes| bytes.map_or(0, murmur2));
    murmur2(format!("{} {key} {value}", record.timestamp.millis()).as_bytes())
}
