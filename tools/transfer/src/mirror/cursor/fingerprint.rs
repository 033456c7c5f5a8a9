//! Recognizes a batch by its records, because Kafka does not promise equal bytes. No I/O.
//!
//! Each replica has its own cleaner. It removes records, stores its own delete horizon as the base timestamp, encodes the
//! timestamps relative to that, and compresses the batch again. It keeps the range of offsets of the batch, and the offset,
//! timestamp, key, value and headers of each record that stays.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use highwater_protocol::ids::Offset;
use highwater_protocol::record::{RecordLimits, RecordRef, UnpackedBatch};
use highwater_protocol::record_batch::{BatchHeader, DELETE_HORIZON_BIT};

/// Bounds the memory of a fingerprint, of which a job may have one for each partition.
const SINGLE_RECORDS_MAX: usize = 1024;

/// What is needed to recognize a batch. It is never stored.
#[derive(Debug, Clone)]
pub(in crate::mirror) struct Fingerprint {
    pub(in crate::mirror) header: BatchHeader,
    /// `None` if the records cannot be read. Compressed batches are copied without being opened.
    hashes: Option<Hashes>,
}

#[derive(Debug, Clone)]
struct Hashes {
    of_all: u64,
    /// Of the last records, which compaction is most likely to keep.
    by_offset: BTreeMap<Offset, u64>,
}

impl Fingerprint {
    /// Of the batch at the start of `bytes`.
    pub(in crate::mirror) fn new(header: BatchHeader, bytes: &[u8]) -> Self {
        let hashes = Hashes::of(bytes);
        Self { header, hashes }
    }

    /// Whether both can be what compaction has left of one batch.
    pub(super) fn matches(&self, other: &Self) -> bool {
        let offsets = |header: &BatchHeader| header.base_offset..header.next_offset();
        if offsets(&self.header) != offsets(&other.header) {
            return false;
        }
        let are_whole = self.header.has_every_offset() && other.header.has_every_offset();
        match (&self.hashes, &other.hashes) {
            (Some(ours), Some(theirs)) if are_whole => ours.of_all == theirs.of_all,
            (Some(ours), Some(theirs)) => ours.agrees_with(theirs),
            _ if !are_whole || self.has_delete_horizon() || other.has_delete_horizon() => true,
            _ => self.header.crc == other.header.crc,
        }
    }

    /// Whether one is a single old message, and the other the batch into which Kafka's cleaner has converted its compressed set.
    /// `found` must not reach beyond this batch, because only whole batches are appended.
    pub(super) fn matches_regrouped(&self, found: &Self) -> bool {
        let is_inside = |single: &BatchHeader, set: &BatchHeader| {
            single.last_offset_delta == 0
                && (set.base_offset..set.next_offset()).contains(&single.base_offset)
        };
        let (Some(ours), Some(theirs)) = (&self.hashes, &found.hashes) else {
            return false;
        };
        (is_inside(&self.header, &found.header) || is_inside(&found.header, &self.header))
            && found.header.next_offset() <= self.header.next_offset()
            && ours.agrees_with(theirs)
    }

    /// Whether a match has compared any record. Compaction may have left different records of one batch.
    pub(super) fn shares_record(&self, other: &Self) -> bool {
        let (Some(ours), Some(theirs)) = (&self.hashes, &other.hashes) else {
            return true;
        };
        let mut offsets = ours.by_offset.keys();
        offsets.any(|offset| theirs.by_offset.contains_key(offset))
    }

    const fn has_delete_horizon(&self) -> bool {
        self.header.attributes & DELETE_HORIZON_BIT != 0
    }
}

impl Hashes {
    /// Whether the single records that both have are equal.
    fn agrees_with(&self, other: &Self) -> bool {
        self.by_offset.iter().all(|(offset, hash)| {
            other
                .by_offset
                .get(offset)
                .is_none_or(|found| found == hash)
        })
    }

    fn of(batch: &[u8]) -> Option<Self> {
        let unpacked = UnpackedBatch::open(batch, RecordLimits::default()).ok()?;
        let count = unpacked.header().record_count as usize;
        let (mut of_all, mut by_offset) = (DefaultHasher::new(), BTreeMap::new());
        for (index, record) in unpacked.iter().enumerate() {
            let record = record.ok()?;
            let hash = hash_of(&record);
            of_all.write_u64(hash);
            if index + SINGLE_RECORDS_MAX >= count {
                by_offset.insert(record.offset, hash);
            }
        }
        Some(Self {
            of_all: of_all.finish(),
            by_offset,
        })
    }
}

pub(in crate::mirror) fn hash_of(record: &RecordRef<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.timestamp.millis(), record.key, record.value).hash(&mut hasher);
    for header in record.headers {
        header.hash(&mut hasher);
    }
    hasher.finish()
}
