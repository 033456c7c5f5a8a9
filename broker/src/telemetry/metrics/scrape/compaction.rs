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
    let mut gauges = |name: &str, help: &str, read: fn(&CompactionScrape) -> Option<u64>| {
        let mut family = encoder.gauges(name, help)?;
        for topic in topics {
            let label = [("topic", topic.topic.as_str())];
            if let Some(value) = read(topic) {
                ConstGauge::new(value).encode(family.encode_family(&label)?)?;
            }
        }
        fmt::Result::Ok(())
    };
    let help = "Bytes that may be compacted and have not been yet";
    gauges("compaction_dirty_bytes", help, |of| Some(of.dirty_bytes))?;
    let name = "compaction_unsettled_records";
    let help = "Compacted records whose tombstones must stay, because some replica has not compacted as far";
    gauges(name, help, |of| Some(of.unsettled_records))?;
    let name = "compaction_seconds_since_pass";
    let help = "Time since the last pass over the partition for which that is longest ago";
    gauges(name, help, |of| of.seconds_since_pass)
}
