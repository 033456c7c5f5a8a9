//! The times that the leader has given to the batches of one produce request. Kafka's response has them; Highwater's own has no
//! field for them.

use std::collections::BTreeMap;

use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, TimestampType};
use highwater_replica::key::Key;
use parking_lot::Mutex;

/// The times by partition and first offset. It stays empty unless a topic has `message.timestamp.type=log-append`.
#[derive(Debug, Default)]
pub(crate) struct AppendTimes(Mutex<BTreeMap<(Key, Offset), Timestamp>>);

impl AppendTimes {
    /// Notes the time of batches that were appended at `offset`, if it is the leader's. They all have the same.
    pub(super) fn note(&self, key: Key, offset: Offset, records: &[u8]) {
        if let Ok(header) = BatchHeader::parse(records)
            && header.timestamp_type == TimestampType::LogAppend
        {
            self.0.lock().insert((key, offset), header.max_timestamp);
        }
    }

    /// Takes all that were noted.
    pub(crate) fn take(&self) -> BTreeMap<(Key, Offset), Timestamp> {
        std::mem::take(&mut *self.0.lock())
    }
}
