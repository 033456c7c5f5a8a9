//! Finds the records that the topic may refuse, before later ones are on their way.

use highwater_client::RecordSlices;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::limits::PRODUCER_BATCH_BYTES_DEFAULT;
use highwater_protocol::record_batch::BATCH_HEADER_BYTES;

use crate::exit::{Exit, Failure};

/// At least what the lengths, deltas and attributes of a record take.
const RECORD_OVERHEAD_BYTES: usize = 36;

/// The same for a header.
const HEADER_OVERHEAD_BYTES: usize = 10;

/// The settings of the topic, as far as the user may know them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicRules {
    /// `max.message.bytes`
    pub(crate) batch_bytes_max: Option<usize>,
    /// Whether the topic is compacted.
    pub(crate) needs_keys: bool,
}

impl TopicRules {
    /// Whether the topic may refuse the record. It runs for every record, so it only estimates.
    #[inline]
    pub(super) fn may_refuse(self, record: &RecordSlices<'_>) -> bool {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let mut bytes = length(record.key) + length(record.value);
        for (name, value) in record.headers {
            bytes += name.len() + length(*value) + HEADER_OVERHEAD_BYTES;
        }
        let usual = PRODUCER_BATCH_BYTES_DEFAULT as usize;
        bytes + RECORD_OVERHEAD_BYTES + BATCH_HEADER_BYTES > self.batch_bytes_max.unwrap_or(usual)
            || self.needs_keys && record.key.is_none()
    }

    /// Refuses a record as the broker would. With `--acks 0` the broker's error would go unnoticed.
    pub(super) fn check(
        self,
        record: &RecordSlices<'_>,
        compression: Compression,
    ) -> Result<(), Failure> {
        if self.needs_keys && record.key.is_none() {
            let message = "it has no key, and the topic is compacted";
            return Err(Failure::new(Exit::Error, "KeyRequired", message)
                .hint("give every record a key, with -K, -k or the field \"key\""));
        }
        let Some(limit) = self.batch_bytes_max else {
            return Ok(());
        };
        let mut batch = BatchBuilder::new(compression, None);
        let time = Timestamp::from_millis(0);
        batch.push(time, record.key, record.value, record.headers);
        let bytes = batch.build().len();
        if bytes > limit {
            let message = format!("it takes {bytes} bytes, and the topic's limit is {limit}");
            return Err(Failure::new(Exit::Error, "BatchTooLarge", message)
                .hint("raise the topic's `max.message.bytes`, or compress the records with -z"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_produce_command_detects_every_record_over_the_topic_size_limit_before_sending() {
        let rules = TopicRules {
            batch_bytes_max: Some(1024),
            needs_keys: false,
        };
        let value = [b'x'; 1100];
        let mut largest = 0;
        for length in 800..value.len() {
            let record = RecordSlices::from(&value[..length]);
            match rules.check(&record, Compression::None) {
                Ok(()) => largest = length,
                Err(_) => assert!(rules.may_refuse(&record), "{length}"),
            }
            assert_eq!(rules.check(&record, Compression::Lz4), Ok(()));
        }
        assert_eq!(largest, 1024 - BATCH_HEADER_BYTES - 9);
        assert!(!rules.may_refuse(&RecordSlices::from(&value[..800])));
    }
}
