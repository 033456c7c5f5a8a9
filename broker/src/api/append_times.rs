//! The times that the leader has given to the batches of one produce request. Kafka's response has them; Highwater's own has no
//! field for them.

use std::collections::BTreeMap;

use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, TimestampType};
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use parking_lot::Mutex;

/// The times by partition and first offset. It stays empty unless a topic has `message.timestamp.type=log-append`.
#[derive(Debug, Default)]
pub(crate) struct AppendTimes(Mutex<BTreeMap<(Key, Offset), Timestamp>>);

impl AppendTimes {
    /// Notes the time of batches that were appended at `offset`, if it is the leader's. They all have the same. A duplicate
    /// has the time of its first append.
    pub(super) fn note(
        &self,
        partition: &Partition,
        offset: Offset,
        records: &[u8],
        is_duplicate: bool,
    ) {
        let Ok(header) = BatchHeader::parse(records) else {
            return;
        };
        let of_first_append = || {
            let producer = partition.log().producer(header.producer?.id)?;
            let mut batches = producer.batches().iter();
            let known = batches.find(|known| known.first_offset == offset)?;
            Some(known.timestamp)
        };
        let time = match header.timestamp_type {
            TimestampType::Create => None,
            TimestampType::LogAppend if is_duplicate => of_first_append(),
            TimestampType::LogAppend => Some(header.max_timestamp),
        };
        if let Some(time) = time {
            self.0.lock().insert((partition.key(), offset), time);
        }
    }

    /// Takes all that were noted.
    pub(crate) fn take(&self) -> BTreeMap<(Key, Offset), Timestamp> {
        std::mem::take(&mut *self.0.lock())
    }
}
