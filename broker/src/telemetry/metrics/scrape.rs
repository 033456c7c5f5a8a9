//! State that is only read during a scrape: partitions, storage, requests in flight.

mod cluster;
mod compaction;
mod coordinators;
mod groups;
mod transactions;

use std::fmt;

use highwater_protocol::ids::TopicName;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeGaugeValue, EncodeLabelSet, EncodeMetric, LabelSetEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// The state of a broker at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scrape {
    /// Whether to leave out the offsets and sizes of partitions, which are most of the text.
    pub(crate) is_brief: bool,
    /// Number of topics.
    pub(crate) topics: u64,
    /// Online partitions on this broker.
    pub(crate) partitions: Vec<PartitionScrape>,
    /// Partitions whose storage failed or is damaged.
    pub(crate) partitions_offline: u64,
    /// Memory reserved for requests in flight and unread responses.
    pub(crate) in_flight_bytes: u64,
    /// `network.in.flight.bytes.max`
    pub(crate) in_flight_bytes_max: u64,
    /// Connections that wait for request memory.
    pub(crate) admission_waiting: u64,
    /// Whether appends are rejected because the disk is nearly full.
    pub(crate) disk_is_low: bool,
    /// Size of the disk with the data directory.
    pub(crate) disk_total_bytes: u64,
    /// `storage.min.free.bytes`
    pub(crate) disk_min_free_bytes: u64,
    /// The wall clock, in seconds since the Unix epoch.
    pub(crate) clock_seconds: f64,
    /// Whether the audit log cannot be written.
    pub(crate) audit_is_failing: bool,
    /// The storage engine, once it is open.
    pub(crate) storage: Option<StorageScrape>,
    /// The cluster as this broker sees it, after it has joined.
    pub(crate) cluster: Option<ClusterScrape>,
    /// The coordinators on this broker, by kind.
    pub(crate) coordinators: Vec<CoordinatorScrape>,
    /// The groups that this broker coordinates.
    pub(crate) groups: GroupScrape,
    /// The compacted topics on this broker.
    pub(crate) compaction: Vec<CompactionScrape>,
    /// The transactional ids that this broker coordinates.
    pub(crate) transactions: TransactionScrape,
}

pub(crate) use self::cluster::{ClusterScrape, ControllerScrape};
pub(crate) use self::compaction::CompactionScrape;
pub(crate) use self::coordinators::CoordinatorScrape;
pub(crate) use self::groups::GroupScrape;
pub(crate) use self::transactions::TransactionScrape;

/// One partition.
#[derive(Debug, Clone)]
pub(crate) struct PartitionScrape {
    /// Its topic.
    pub(crate) topic: TopicName,
    /// Its number.
    pub(crate) partition: u32,
    /// The log start.
    pub(crate) log_start: u64,
    /// The high watermark.
    pub(crate) high_watermark: u64,
    /// The log end.
    pub(crate) log_end: u64,
    /// The end of the synced part of the log.
    pub(crate) durable_end: u64,
    /// Bytes of its segments.
    pub(crate) size_bytes: u64,
    /// Number of segments.
    pub(crate) segments: u64,
    /// The open transactions, if there are any.
    pub(crate) unstable: Option<UnstableScrape>,
}

/// What readers of committed records wait for in a partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnstableScrape {
    /// Committed records at or after the last stable offset.
    pub(crate) records: u64,
    /// The age of the oldest open transaction.
    pub(crate) oldest_seconds: f64,
}

/// The storage engine.
#[derive(Debug, Clone, Default)]
pub(crate) struct StorageScrape {
    /// Durations of syncs.
    pub(crate) sync_durations: DurationBuckets,
    /// Failed syncs.
    pub(crate) sync_failures: u64,
    /// Segments that were prepared before they were needed.
    pub(crate) segments_prepared: u64,
    /// Appends that had to prepare a segment or memory themselves.
    pub(crate) segments_late: u64,
    /// Appends that found no space on the disk.
    pub(crate) disk_full: u64,
}

/// A histogram that another component maintains.
#[derive(Debug, Clone, Default)]
pub(crate) struct DurationBuckets {
    /// Upper bound in seconds and count of each bucket, in ascending order and not cumulative. An
    /// infinite last bound is added if it is missing.
    pub(crate) buckets: Vec<(f64, u64)>,
    /// Sum of all, in seconds.
    pub(crate) sum_seconds: f64,
}

/// Labels of a partition, borrowed because there may be very many.
#[derive(Debug)]
struct PartitionLabels<'a> {
    topic: &'a str,
    partition: u32,
}

impl EncodeLabelSet for PartitionLabels<'_> {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        use prometheus_client::encoding::EncodeLabel;
        ("topic", self.topic).encode(encoder.encode_label())?;
        ("partition", self.partition).encode(encoder.encode_label())
    }
}

fn gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: impl EncodeGaugeValue,
) -> fmt::Result {
    let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    ConstGauge::new(value).encode(metric)
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let encoder = &mut encoder;
        gauge(encoder, "topics", "Number of topics", self.topics)?;
        let online = self.partitions.len() as u64;
        let help = "Online partitions on this broker";
        gauge(encoder, "partitions", help, online)?;
        let help = "Partitions whose storage failed or is damaged";
        gauge(encoder, "partitions_offline", help, self.partitions_offline)?;
        let help = "Memory reserved for requests in flight and unread responses";
        gauge(encoder, "in_flight_bytes", help, self.in_flight_bytes)?;
        let help = "Limit of the memory for requests in flight and unread responses";
        let limit = self.in_flight_bytes_max;
        gauge(encoder, "in_flight_bytes_limit", help, limit)?;
        let help = "Connections that wait for request memory";
        gauge(encoder, "admission_waiting", help, self.admission_waiting)?;
        let help = "Whether appends are rejected because the disk is nearly full";
        gauge(encoder, "disk_low", help, u64::from(self.disk_is_low))?;
        let help = "Size of the disk that holds the data directory";
        gauge(encoder, "disk_total_bytes", help, self.disk_total_bytes)?;
        let help = "Free bytes below which appends are rejected";
        let min_free = self.disk_min_free_bytes;
        gauge(encoder, "disk_min_free_bytes", help, min_free)?;
        let help = "Whether the audit log cannot be written";
        let is_failing = u64::from(self.audit_is_failing);
        gauge(encoder, "audit_failing", help, is_failing)?;
        let help = "The broker's wall clock, in seconds since the Unix epoch";
        gauge(encoder, "clock_seconds", help, self.clock_seconds)?;
        self.encode_partitions(encoder)?;
        if let Some(storage) = &self.storage {
            storage.encode(encoder)?;
        }
        if let Some(cluster) = &self.cluster {
            cluster.encode(encoder)?;
        }
        coordinators::encode(&self.coordinators, encoder)?;
        self.groups.encode(encoder)?;
        compaction::encode(&self.compaction, encoder)?;
        self.transactions.encode(encoder)
    }
}

impl Scrape {
    fn encode_partitions(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        type Read = fn(&PartitionScrape) -> u64;
        if self.is_brief {
            return self.encode_unstable(encoder);
        }
        let families: [(&str, &str, Read); 6] = [
            ("partition_log_start", "Log start offset", |p| p.log_start),
            ("partition_high_watermark", "High watermark", |p| {
                p.high_watermark
            }),
            ("partition_log_end", "Log end offset", |p| p.log_end),
            (
                "partition_durable_end",
                "End offset of the synced part of the log",
                |p| p.durable_end,
            ),
            (
                "partition_size_bytes",
                "Bytes of the partition's segments",
                |p| p.size_bytes,
            ),
            ("partition_segments", "Segments of the partition", |p| {
                p.segments
            }),
        ];
        for (name, help, read) in families {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for partition in &self.partitions {
                let labels = PartitionLabels {
                    topic: partition.topic.as_str(),
                    partition: partition.partition,
                };
                ConstGauge::new(read(partition)).encode(family.encode_family(&labels)?)?;
            }
        }
        self.encode_unstable(encoder)
    }

    /// Only partitions with open transactions have these series.
    fn encode_unstable(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        type Read = fn(&UnstableScrape) -> f64;
        let families: [(&str, &str, Read); 2] = [
            (
                "partition_oldest_transaction_seconds",
                "Age of the oldest open transaction",
                |unstable| unstable.oldest_seconds,
            ),
            (
                "partition_unstable_records",
                "Records that readers of committed records do not get yet",
                |unstable| unstable.records as f64,
            ),
        ];
        for (name, help, read) in families {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for partition in &self.partitions {
                let Some(unstable) = &partition.unstable else {
                    continue;
                };
                let labels = PartitionLabels {
                    topic: partition.topic.as_str(),
                    partition: partition.partition,
                };
                ConstGauge::new(read(unstable)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

impl StorageScrape {
    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let counters = [
            (
                "sync_failures",
                "Syncs of segment files that failed",
                self.sync_failures,
            ),
            (
                "segments_prepared",
                "Segments that were prepared before they were needed",
                self.segments_prepared,
            ),
            (
                "segments_late",
                "Appends that had to prepare a segment themselves",
                self.segments_late,
            ),
            (
                "disk_full",
                "Appends that found no space on the disk",
                self.disk_full,
            ),
        ];
        for (name, help, value) in counters {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            ConstCounter::new(value).encode(metric)?;
        }
        let help = "Duration of syncs of segment files";
        let mut metric = encoder.encode_descriptor(
            "sync_duration_seconds",
            help,
            None,
            MetricType::Histogram,
        )?;
        let mut buckets = self.sync_durations.buckets.clone();
        if buckets.last().is_none_or(|(bound, _)| bound.is_finite()) {
            buckets.push((f64::INFINITY, 0));
        }
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum = self.sync_durations.sum_seconds;
        metric.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }
}
