//! The end of a partition in a backup: the point in time, and the transactions that are open there.

use std::collections::HashMap;

use highwater_client::{ProducerId, RecordRef, Timestamp};
use highwater_protocol::compacted_batch::{Remains, thin};
use highwater_protocol::record::{RecordLimits, UnpackedBatch};
use highwater_protocol::record_batch::BatchHeader;

/// The records of a batch that precede the first one after `until`. Unless that is everything, the partition ends with them.
pub(super) fn up_to(until: Option<Timestamp>, header: &BatchHeader, batch: &[u8]) -> Remains {
    let Some(until) = until.filter(|until| header.newest_timestamp() > Some(*until)) else {
        return Remains::Everything;
    };
    let mut is_before = !header.is_control;
    let remains = retain(batch, |record| {
        is_before &= record.timestamp <= until;
        is_before
    });
    remains.unwrap_or(Remains::Nothing)
}

/// The batch with only the records that `keep` accepts; `None` if its records cannot be read.
pub(super) fn retain(batch: &[u8], keep: impl FnMut(&RecordRef<'_>) -> bool) -> Option<Remains> {
    let unpacked = UnpackedBatch::open(batch, RecordLimits::default()).ok()?;
    thin(batch, &unpacked, keep).ok()
}

/// Follows the batches of a partition from which aborted ones were removed.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The transactions without a marker so far.
    open: HashMap<ProducerId, Open>,
    /// Those of open transactions included.
    records: u64,
}

#[derive(Debug)]
struct Open {
    first: u64,
    records: u64,
}

impl Ledger {
    /// Takes the next batch into account.
    pub(super) fn add(&mut self, header: &BatchHeader) {
        let producer = header.producer.filter(|_| header.is_transactional);
        let records = u64::from(header.record_count);
        if header.is_control {
            producer.and_then(|producer| self.open.remove(&producer.id));
            return;
        }
        self.records += records;
        if let Some(producer) = producer.filter(|_| records > 0) {
            let first = header.base_offset.get();
            let open = self.open.entry(producer.id);
            open.or_insert(Open { first, records: 0 }).records += records;
        }
    }

    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Whether a transaction that began below this offset has no marker yet.
    pub(super) fn is_open_below(&self, offset: u64) -> bool {
        self.open.values().any(|open| open.first < offset)
    }

    /// The records that count if the partition ends here: open transactions do only if they began below `committed_below`.
    pub(super) fn records(&self, committed_below: u64) -> u64 {
        let dropped = self
            .open
            .values()
            .filter(|one| one.first >= committed_below);
        self.records - dropped.map(|open| open.records).sum::<u64>()
    }

    /// Whether the records of a batch count if the partition ends here, by the same rule.
    pub(super) fn counts(&self, header: &BatchHeader, committed_below: u64) -> bool {
        let producer = header.producer.filter(|_| header.is_transactional);
        let open = producer.and_then(|producer| self.open.get(&producer.id));
        let is_dropped =
            |open: &Open| (committed_below..=header.base_offset.get()).contains(&open.first);
        !header.is_control && header.record_count > 0 && !open.is_some_and(is_dropped)
    }
}
