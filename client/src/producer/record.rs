//! What is sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::batch_builder::HeaderPair;
use highwater_protocol::ids::{PartitionId, Timestamp};
use highwater_protocol::queue_settings::header::NOT_BEFORE;

use crate::moment::{Moment, now};

/// A record to send: it has a value, or is a [tombstone](Self::tombstone).
///
/// ```
/// use highwater_client::ProducerRecord;
///
/// let record = ProducerRecord::new("orders", "3 apples").key("customer 7").header("v", "1");
/// let deletion = ProducerRecord::tombstone("orders", "customer 7");
///
/// assert_eq!((record.topic(), record.text()), ("orders", Some("3 apples")));
/// assert_eq!(record.headers().collect::<Vec<_>>(), [("v", Some(&b"1"[..]))]);
/// assert_eq!(deletion.key_bytes(), Some(&b"customer 7"[..]));
/// assert_eq!((deletion.value_bytes(), deletion.chosen_partition()), (None, None));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct ProducerRecord {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: Option<PartitionId>,
    pub(crate) timestamp: Option<Timestamp>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
}

impl ProducerRecord {
    /// A record with a value, which may be empty. A topic that is an `Arc<str>`, kept and cloned, costs
    /// no allocation.
    pub fn new(topic: impl Into<Arc<str>>, value: impl Into<Bytes>) -> Self {
        Self::with(topic.into(), None, Some(value.into()))
    }

    /// A record that marks its key as deleted. It has no value at all; an empty value is a value.
    pub fn tombstone(topic: impl Into<Arc<str>>, key: impl Into<Bytes>) -> Self {
        Self::with(topic.into(), Some(key.into()), None)
    }

    fn with(topic: Arc<str>, key: Option<Bytes>, value: Option<Bytes>) -> Self {
        Self {
            topic,
            partition: None,
            timestamp: None,
            key,
            value,
            headers: Vec::new(),
        }
    }

    /// Its key. Records of one key go to one partition, in order.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// One more header; the same name may come several times.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    /// The partition, instead of the one that the partitioner would pick.
    pub fn partition(mut self, partition: PartitionId) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Its timestamp. Default: now.
    pub fn timestamp(mut self, timestamp: Timestamp) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Asks queues not to deliver the record before this time. It sets the header `highwater-not-before`, and replaces an
    /// earlier one.
    ///
    /// A queue with the default setting `delay=header` waits. Other queues and consumers ignore the time.
    pub fn not_before(mut self, time: Timestamp) -> Self {
        self.headers.retain(|(name, _)| name != NOT_BEFORE);
        self.header(NOT_BEFORE, time.millis().max(0).to_string())
    }

    /// Like [`not_before`](Self::not_before), with the time that is this long after the call, by this machine's clock.
    pub fn delay(self, delay: Duration) -> Self {
        let millis = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        self.not_before(Moment::Relative(millis).at(now()))
    }

    /// The name of its topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Its key.
    #[must_use]
    pub fn key_bytes(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    /// Its value. `None` for a tombstone.
    #[must_use]
    pub fn value_bytes(&self) -> Option<&[u8]> {
        self.value.as_deref()
    }

    /// The value as text. `None` for a tombstone, and for a value that is not UTF-8.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(self.value.as_deref()?).ok()
    }

    /// The name and the value of each header, in order.
    pub fn headers(&self) -> impl ExactSizeIterator<Item = (&str, Option<&[u8]>)> {
        let headers = self.headers.iter();
        headers.map(|(name, value)| (name.as_str(), value.as_deref()))
    }

    /// What was given to [`partition`](Self::partition).
    #[must_use]
    pub const fn chosen_partition(&self) -> Option<PartitionId> {
        self.partition
    }

    /// What was given to [`timestamp`](Self::timestamp).
    #[must_use]
    pub const fn chosen_timestamp(&self) -> Option<Timestamp> {
        self.timestamp
    }

    pub(crate) fn header_pairs(&self) -> Vec<HeaderPair<'_>> {
        self.headers().collect()
    }

    pub(crate) fn slices<'a>(&'a self, headers: &'a [HeaderPair<'a>]) -> RecordSlices<'a> {
        RecordSlices {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
            timestamp: self.timestamp,
        }
    }
}

/// A borrowed record, for [`Producer::enqueue_many`](crate::Producer::enqueue_many): its bytes are
/// encoded straight into the batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordSlices<'a> {
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value.
    pub value: Option<&'a [u8]>,
    /// Its headers.
    pub headers: &'a [HeaderPair<'a>],
    /// Its timestamp; `None`: now.
    pub timestamp: Option<Timestamp>,
}

impl RecordSlices<'_> {
    /// What the record is counted as against the producer's buffer: no less than it takes encoded.
    #[inline]
    pub(crate) fn charge(&self) -> usize {
        let plain = self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len);
        let headers = self.headers.iter();
        let headers = headers.map(|(k, v)| k.len() + v.map_or(0, <[u8]>::len) + 10);
        plain + headers.sum::<usize>() + RECORD_OVERHEAD_BYTES
    }
}

/// The most that lengths, deltas and attributes of one record take.
const RECORD_OVERHEAD_BYTES: usize = 36;

impl<'a> From<&'a [u8]> for RecordSlices<'a> {
    fn from(value: &'a [u8]) -> Self {
        Self::from((None, Some(value)))
    }
}

impl<'a> From<&'a str> for RecordSlices<'a> {
    fn from(value: &'a str) -> Self {
        value.as_bytes().into()
    }
}

impl<'a> From<&'a Bytes> for RecordSlices<'a> {
    fn from(value: &'a Bytes) -> Self {
        (&value[..]).into()
    }
}

impl<'a> From<&'a Vec<u8>> for RecordSlices<'a> {
    fn from(value: &'a Vec<u8>) -> Self {
        (&value[..]).into()
    }
}

impl<'a> From<(&'a [u8], &'a [u8])> for RecordSlices<'a> {
    fn from((key, value): (&'a [u8], &'a [u8])) -> Self {
        Self::from((Some(key), Some(value)))
    }
}

impl<'a> From<(Option<&'a [u8]>, Option<&'a [u8]>)> for RecordSlices<'a> {
    fn from((key, value): (Option<&'a [u8]>, Option<&'a [u8]>)) -> Self {
        Self {
            key,
            value,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(record: &ProducerRecord) -> i64 {
        let [(name, Some(text))] = &record.headers[..] else {
            panic!("{record:?}");
        };
        assert_eq!(name, "highwater-not-before");
        String::from_utf8_lossy(text).parse().unwrap()
    }

    #[test]
    fn a_delayed_record_has_one_header_with_the_time_that_was_set_last() {
        let before = now().millis();
        let record = ProducerRecord::new("jobs", "a").delay(Duration::from_secs(90));
        assert!((before..=now().millis()).contains(&(due(&record) - 90_000)));
        let record = record.not_before(Timestamp::from_millis(1234));
        assert_eq!(due(&record), 1234);
        assert_eq!(due(&record.delay(Duration::MAX)), i64::MAX);
    }
}
