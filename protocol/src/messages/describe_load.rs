//! DescribeLoad: the work of one broker, now and in the last hour, and its use of the machine.

use crate::codec::{wire_enum, wire_struct};
use crate::ids::{NodeId, Offset, PartitionId, Timestamp};

use super::Listener;

/// Length of a step of the history, in ms. Steps end at multiples of it on the broker's wall clock.
pub const LOAD_STEP_MS: u32 = 10_000;
/// Steps that a broker keeps: one hour.
pub const LOAD_STEPS_MAX: u16 = 360;
/// Longest window of [`DescribeLoadResponse::recent`], in minutes.
pub const LOAD_RECENT_MINUTES_MAX: u8 = 10;

wire_enum! {
    /// How much the response says about topics.
    pub enum LoadDetail {
        /// Nothing.
        Broker = 0,
        /// One element for each topic with a replica on the broker.
        Topics = 1,
        /// The same, with every replica.
        Replicas = 2,
    }
}

wire_struct! {
    /// Describes the load of the broker that receives the request.
    pub struct DescribeLoadRequest {
        /// Number of steps of the history, counted from the newest. A broker has at most 360.
        pub history_steps: u16;
        /// Length of the window `recent`, in minutes. The broker limits it to 1 to 10.
        pub recent_minutes: u8;
        /// Whether to include `metrics`.
        pub metrics: bool;
        /// How much to say about topics.
        pub detail: LoadDetail;
        /// Only these topics; `None`: all that the client may describe.
        pub topics: Option<Vec<String>>;
    }
}

wire_struct! {
    /// The load of a broker.
    pub struct DescribeLoadResponse non_exhaustive {
        /// The broker.
        pub node_id: NodeId;
        /// Version of its software.
        pub version: String;
        /// Time since its start, in ms.
        pub uptime_ms: u64;
        /// Its `security.mode`: `off`, `permissive` or `on`.
        pub security_mode: String;
        /// The advertised addresses of its listeners, including those for Kafka's clients.
        pub listeners: Vec<Listener>;
        /// Whether its listener for clients and its admin endpoint are bound to loopback addresses.
        pub is_loopback: bool;
        /// Its certificates and trust files; empty without TLS.
        pub certificates: Vec<CertificateExpiry>;
        /// Size of the disk with its data directory, in bytes.
        pub disk_total_bytes: u64;
        /// `storage.min.free.bytes`: with less free space the broker refuses writes.
        pub disk_free_bytes_min: u64;
        /// Open file descriptors of the process, if known.
        pub open_files: Option<u64>;
        /// Their limit, if there is one.
        pub open_files_max: Option<u64>;
        /// The limit of connections.
        pub connections_max: u32;
        /// Replicas that are online.
        pub replicas: u32;
        /// Replicas whose storage failed or is damaged.
        pub replicas_offline: u32;
        /// The limit of replicas.
        pub replicas_max: u32;
        /// Partitions that it leads.
        pub leaders: u32;
        /// The last 10 to 20 seconds. Its `end` is the broker's wall clock at the time of the response.
        pub current: LoadPeriod;
        /// The last `recent_minutes`, and up to one minute more; less after a start.
        pub recent: LoadPeriod;
        /// Everything since the start.
        pub total: LoadPeriod;
        /// Complete steps of 10 seconds, the oldest first.
        pub history: Vec<LoadPeriod>;
        /// The APIs with requests during `recent`.
        pub apis: Vec<ApiLoad>;
        /// The counters and gauges of `/metrics`, if they were requested.
        pub metrics: Vec<MetricValue>;
        /// The topics, by name.
        pub topics: Vec<TopicLoad>;
    }
}

wire_struct! {
    /// The end of a certificate's validity.
    pub struct CertificateExpiry non_exhaustive {
        /// The purpose of the certificate, as in the metric `tls_certificate_expiry_seconds`.
        pub certificate: String;
        /// The end; for a trust file, that of its last authority.
        pub expires: Timestamp;
    }
}

wire_struct! {
    /// The work of a broker during a period, and its state at the end.
    pub struct LoadPeriod non_exhaustive {
        /// The end of the period, by the broker's wall clock.
        pub end: Timestamp;
        /// Its length, in ms.
        pub duration_ms: u64;
        /// Bytes of record batches from producers.
        pub produced_bytes: u64;
        /// Records from producers.
        pub produced_records: u64;
        /// Record batches from producers.
        pub produced_batches: u64;
        /// Bytes of record batches sent to readers.
        pub fetched_bytes: u64;
        /// Bytes of record batches from leaders.
        pub replication_received_bytes: u64;
        /// Bytes of record batches sent to followers.
        pub replication_sent_bytes: u64;
        /// Answered requests of both protocols, including those of other brokers.
        pub requests: u64;
        /// CPU time of the process, in ms.
        pub cpu_ms: u64;
        /// Produce requests of both protocols, including their wait for replicas.
        pub produce: Latency;
        /// Syncs of segment files.
        pub sync: Latency;
        /// Open connections at the end.
        pub connections: u32;
        /// Free bytes of the disk at the end.
        pub disk_free_bytes: u64;
        /// Bytes of all replicas at the end.
        pub log_bytes: u64;
    }
}

wire_struct! {
    /// Durations of operations. The quantiles are interpolated in buckets of doubling size, and 0 without operations.
    pub struct Latency non_exhaustive {
        /// Number of operations.
        pub count: u64;
        /// The median, in µs.
        pub p50_us: u64;
        /// The 99th percentile, in µs.
        pub p99_us: u64;
    }
}

wire_struct! {
    /// The requests of one API.
    pub struct ApiLoad non_exhaustive {
        /// The name of the API.
        pub api: String;
        /// Whether it belongs to Kafka's protocol.
        pub is_kafka: bool;
        /// Time from request to response, including requested waits such as long polls.
        pub latency: Latency;
    }
}

wire_struct! {
    /// A counter or a gauge. Series of single topics, partitions or groups are reduced to their maximum, without labels.
    pub struct MetricValue non_exhaustive {
        /// The name without `highwater_` and `_total`.
        pub name: String;
        /// The labels as in `/metrics`, without braces, such as `code="Busy"`.
        pub labels: String;
        /// The value as a decimal number.
        pub value: String;
        /// For a counter: its growth during `recent`, rounded down.
        pub growth: Option<u64>;
    }
}

wire_struct! {
    /// The replicas of one topic on a broker. Rates are those of `current`, rounded up.
    pub struct TopicLoad non_exhaustive {
        /// The name.
        pub name: String;
        /// Bytes of all of its replicas on this broker.
        pub size_bytes: u64;
        /// Partitions that this broker leads.
        pub leaders: u32;
        /// Bytes of these partitions.
        pub led_bytes: u64;
        /// Their offsets from the log start to the high watermark. Compaction and transactions leave fewer records.
        pub led_records: u64;
        /// Bytes per second from producers.
        pub produced_bytes_per_second: u64;
        /// Records per second from producers.
        pub produced_records_per_second: u64;
        /// Record batches per second from producers.
        pub produced_batches_per_second: u64;
        /// With the detail `Replicas`: those that are online, by partition.
        pub replicas: Vec<ReplicaLoad>;
    }
}

wire_struct! {
    /// One replica. Rates are those of `current`, rounded up.
    pub struct ReplicaLoad non_exhaustive {
        /// The partition.
        pub partition: PartitionId;
        /// Whether this replica leads.
        pub is_leader: bool;
        /// The first offset of its log.
        pub log_start: Offset;
        /// The high watermark as far as this replica knows it.
        pub high_watermark: Offset;
        /// The end of its log.
        pub log_end: Offset;
        /// Bytes of its segments.
        pub size_bytes: u64;
        /// Bytes per second that it appends, from producers or from its leader.
        pub written_bytes_per_second: u64;
        /// Records per second from producers.
        pub produced_records_per_second: u64;
        /// On the leader: the other replicas.
        pub followers: Vec<FollowerLag>;
    }
}

wire_struct! {
    /// A follower as its leader sees it.
    pub struct FollowerLag non_exhaustive {
        /// The follower.
        pub node_id: NodeId;
        /// Offsets between its log end and the leader's; the whole log if it has not fetched from this leader yet.
        pub lag_records: u64;
    }
}

impl LoadPeriod {
    /// A count of this period as a rate: `period.per_second(period.produced_bytes)`.
    #[must_use]
    pub fn per_second(&self, count: u64) -> f64 {
        count as f64 * 1000.0 / self.duration_ms.max(1) as f64
    }
}

impl MetricValue {
    /// The value; NaN if it is not a number.
    #[must_use]
    pub fn number(&self) -> f64 {
        self.value.parse().unwrap_or(f64::NAN)
    }
}

impl DescribeLoadResponse {
    /// The series of a metric, such as `isr_shrinks`. A labelled counter has no series before its first event.
    pub fn metric<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a MetricValue> {
        self.metrics.iter().filter(move |one| one.name == name)
    }

    /// The topic with this name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&TopicLoad> {
        let at = self.topics.binary_search_by(|one| (*one.name).cmp(name));
        self.topics.get(at.ok()?)
    }

    /// This broker's replica of a partition.
    #[must_use]
    pub fn replica(&self, topic: &str, partition: PartitionId) -> Option<&ReplicaLoad> {
        let replicas = &self.topic(topic)?.replicas;
        let at = replicas.binary_search_by_key(&partition, |one| one.partition);
        replicas.get(at.ok()?)
    }
}
