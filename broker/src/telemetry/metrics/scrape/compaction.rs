//! How far the compacted topics on this broker were compacted.

use std::fmt;

use highwater_protocol::ids::TopicName;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use crate::telemetry::metrics::families::Families;

/// The partitions of a compacted topic on this broker.
#[derive(Debug, Clone)]
pub(crate) struct CompactionScrape {
    /// The topic.
    pub(crate) topic: TopicName,
    /// Bytes that may be compacted and have not been yet.
    pub(crate) dirty_bytes: u64,
    /// Records that this broker has compacted, and some other replica has not. Their tombstones must stay.
    pub(crate) unsettled_records: u64,
    /// Seconds since the last pass over the partition for which that is longest ago; `None` before the first pass.
    pub(crate) seconds_since_pass: Option<u64>,
}

pub(super) fn encode(
    topics: &[CompactionScrape],
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    type Read = fn(&CompactionScrape) -> Option<u64>;
    let families: [(&str, &str, Read); 3] = [
        (
            "compaction_dirty_bytes",
            "Bytes that may be compacted and have not been yet",
            |topic| Some(topic.dirty_bytes),
        ),
        (
            "compaction_unsettled_records",
            "Compacted records whose tombstones must stay, because some replica has not compacted as far",
            |topic| Some(topic.unsettled_records),
        ),
        (
            "compaction_seconds_since_pass",
            "Time since the last pass over the partition for which that is longest ago",
            |topic| topic.seconds_since_pass,
        ),
    ];
    for (name, help, read) in families {
        let mut family = encoder.gauges(name, help)?;
        for topic in topics {
            let label = [("topic", topic.topic.as_str())];
            if let Some(value) = read(topic) {
                ConstGauge::new(value).encode(family.encode_family(&label)?)?;
            }
        }
    }
    Ok(())
}
