//! The contents of the dashboards. In an expression, `@` stands for the labels that the variables select, and `[]` for
//! Grafana's interval of rates.

use self::Shape::{Alarm, Graph, Number};

/// A group of panels.
pub(super) struct Row {
    pub(super) title: &'static str,
    pub(super) panels: &'static [Panel],
}

/// The way in which a panel shows its values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Lines over time.
    Graph,
    /// The last value.
    Number,
    /// The last value, in red unless it is 0.
    Alarm,
}

/// Expressions with their legends.
type Queries = &'static [(&'static str, &'static str)];

pub(super) struct Panel {
    pub(super) shape: Shape,
    pub(super) title: &'static str,
    /// Grafana's name of the unit.
    pub(super) unit: &'static str,
    pub(super) queries: Queries,
}

const fn panel(shape: Shape, title: &'static str, unit: &'static str, queries: Queries) -> Panel {
    Panel {
        shape,
        title,
        unit,
        queries,
    }
}

pub(super) const CLUSTER: &[Row] = &[
    Row {
        title: "State",
        panels: &[
            panel(
                Number,
                "Brokers that respond",
                "short",
                &[("sum(up{@})", "")],
            ),
            panel(
                Alarm,
                "Brokers that do not",
                "short",
                &[("count(up{@}) - sum(up{@})", "")],
            ),
            panel(
                Number,
                "Topics",
                "short",
                &[("max(highwater_topics{@})", "")],
            ),
            panel(
                Alarm,
                "Partitions without a leader",
                "short",
                &[("max(highwater_partitions_leaderless{@})", "")],
            ),
            panel(
                Alarm,
                "Below min.insync.replicas",
                "short",
                &[("sum(highwater_partitions_below_min_isr{@})", "")],
            ),
            panel(
                Alarm,
                "Under-replicated",
                "short",
                &[("sum(highwater_partitions_under_replicated{@})", "")],
            ),
        ],
    },
    Row {
        title: "Traffic",
        panels: &[
            panel(
                Graph,
                "Written",
                "binBps",
                &[("rate(highwater_produced_bytes_total{@}[])", "{{instance}}")],
            ),
            panel(
                Graph,
                "Read",
                "binBps",
                &[("rate(highwater_fetched_bytes_total{@}[])", "{{instance}}")],
            ),
            panel(
                Graph,
                "Records and batches written",
                "ops",
                &[
                    (
                        "sum(rate(highwater_produced_records_total{@}[]))",
                        "records",
                    ),
                    (
                        "sum(rate(highwater_produced_batches_total{@}[]))",
                        "batches",
                    ),
                ],
            ),
            panel(
                Graph,
                "Produce latency",
                "s",
                &[
                    (
                        r#"histogram_quantile(0.99, sum by (le) (rate(highwater_request_duration_seconds_bucket{@,api="Produce"}[])))"#,
                        "p99",
                    ),
                    (
                        r#"histogram_quantile(0.5, sum by (le) (rate(highwater_request_duration_seconds_bucket{@,api="Produce"}[])))"#,
                        "median",
                    ),
                ],
            ),
            panel(
                Graph,
                "Requests",
                "reqps",
                &[(
                    "sum by (api) (rate(highwater_requests_total{@}[])) > 0",
                    "{{api}}",
                )],
            ),
            panel(
                Graph,
                "Refused writes",
                "ops",
                &[(
                    "sum by (code) (rate(highwater_produce_refused_total{@}[]))",
                    "{{code}}",
                )],
            ),
        ],
    },
    Row {
        title: "Kafka's clients",
        panels: &[
            panel(
                Graph,
                "Produce latency",
                "s",
                &[(
                    r#"histogram_quantile(0.99, sum by (le) (rate(highwater_kafka_request_duration_seconds_bucket{@,api="Produce"}[])))"#,
                    "p99",
                )],
            ),
            panel(
                Graph,
                "Requests",
                "reqps",
                &[(
                    "sum by (api) (rate(highwater_kafka_requests_total{@}[]))",
                    "{{api}}",
                )],
            ),
        ],
    },
    Row {
        title: "Replication",
        panels: &[
            panel(
                Graph,
                "Partitions led",
                "short",
                &[("highwater_partitions_led{@}", "{{instance}}")],
            ),
            panel(
                Graph,
                "Lag of followers, in records",
                "short",
                &[(
                    "max by (follower) (highwater_follower_lag_records{@})",
                    "broker {{follower}}",
                )],
            ),
            panel(
                Graph,
                "Received from leaders",
                "binBps",
                &[(
                    "rate(highwater_replication_received_bytes_total{@}[])",
                    "{{instance}}",
                )],
            ),
            panel(
                Graph,
                "Changes of ISRs and leaders",
                "ops",
                &[
                    ("sum(rate(highwater_isr_shrinks_total{@}[]))", "shrinks"),
                    ("sum(rate(highwater_isr_expands_total{@}[]))", "expansions"),
                    (
                        "sum(rate(highwater_leaders_elected_total{@}[]))",
                        "new leaders",
                    ),
                ],
            ),
            panel(
                Graph,
                "Moves of replicas",
                "short",
                &[
                    ("sum(highwater_moves_under_way{@})", "under way"),
                    ("sum(highwater_moves_waiting{@})", "waiting"),
                ],
            ),
            panel(
                Graph,
                "Active controller",
                "short",
                &[("highwater_controller_active{@}", "{{instance}}")],
            ),
        ],
    },
    Row {
        title: "Groups and transactions",
        panels: &[
            panel(
                Graph,
                "Lag in time, the ten largest",
                "s",
                &[(
                    "topk(10, max by (group) (highwater_group_lag_seconds{@}))",
                    "{{group}}",
                )],
            ),
            panel(
                Graph,
                "Lag in records, the ten largest",
                "short",
                &[(
                    "topk(10, sum by (group) (highwater_group_lag_records{@}))",
                    "{{group}}",
                )],
            ),
            panel(
                Graph,
                "Groups",
                "short",
                &[("sum by (state) (highwater_groups{@})", "{{state}}")],
            ),
            panel(
                Graph,
                "Rebalances",
                "ops",
                &[(
                    "sum by (reason) (rate(highwater_group_rebalances_total{@}[]))",
                    "{{reason}}",
                )],
            ),
            panel(
                Graph,
                "Oldest open transaction",
                "s",
                &[("max(highwater_transaction_oldest_seconds{@})", "age")],
            ),
        ],
    },
    Row {
        title: "Storage",
        panels: &[
            panel(
                Graph,
                "Disk used",
                "percentunit",
                &[(
                    "1 - highwater_disk_free_bytes{@} / highwater_disk_total_bytes{@}",
                    "{{instance}}",
                )],
            ),
            panel(
                Graph,
                "Sync latency, p99",
                "s",
                &[(
                    "histogram_quantile(0.99, sum by (instance, le) (rate(highwater_sync_duration_seconds_bucket{@}[])))",
                    "{{instance}}",
                )],
            ),
            panel(
                Graph,
                "The ten largest topics, with all replicas",
                "bytes",
                &[(
                    "topk(10, sum by (topic) (highwater_partition_size_bytes{@}))",
                    "{{topic}}",
                )],
            ),
        ],
    },
    Row {
        title: "Machines",
        panels: &[
            panel(
                Graph,
                "Processor cores used",
                "short",
                &[("rate(process_cpu_seconds_total{@}[])", "{{instance}}")],
            ),
            panel(
                Graph,
                "Memory, without mapped files",
                "bytes",
                &[("process_resident_anonymous_bytes{@}", "{{instance}}")],
            ),
            panel(
                Graph,
                "Memory for requests used",
                "percentunit",
                &[(
                    "highwater_in_flight_bytes{@} / highwater_in_flight_bytes_limit{@}",
                    "{{instance}}",
                )],
            ),
            panel(
                Graph,
                "Connections",
                "short",
                &[("highwater_connections{@}", "{{instance}}")],
            ),
            panel(
                Graph,
                "File descriptors used",
                "percentunit",
                &[("process_open_fds{@} / process_max_fds{@}", "{{instance}}")],
            ),
        ],
    },
    Row {
        title: "Security",
        panels: &[
            panel(
                Graph,
                "Logins",
                "ops",
                &[
                    (
                        "sum(rate(highwater_logins_succeeded_total{@}[]))",
                        "succeeded",
                    ),
                    ("sum(rate(highwater_logins_failed_total{@}[]))", "failed"),
                ],
            ),
            panel(
                Graph,
                "Time until a certificate expires",
                "s",
                &[(
                    "min by (certificate) (highwater_tls_certificate_expiry_seconds{@})",
                    "{{certificate}}",
                )],
            ),
            panel(
                Graph,
                "Requests delayed by quotas",
                "reqps",
                &[(
                    "rate(highwater_quota_delayed_requests_total{@}[])",
                    "{{instance}}",
                )],
            ),
        ],
    },
];

pub(super) const TOPIC: &[Row] = &[
    Row {
        title: "State",
        panels: &[
            panel(
                Number,
                "Partitions",
                "short",
                &[(
                    "count(max by (partition) (highwater_partition_high_watermark{@}))",
                    "",
                )],
            ),
            panel(
                Number,
                "Replicas",
                "short",
                &[("count(highwater_partition_log_end{@})", "")],
            ),
            panel(
                Number,
                "Records",
                "short",
                &[(
                    "sum(max by (partition) (highwater_partition_high_watermark{@}) - max by (partition) (highwater_partition_log_start{@}))",
                    "",
                )],
            ),
            panel(
                Number,
                "Size of all replicas",
                "bytes",
                &[("sum(highwater_partition_size_bytes{@})", "")],
            ),
        ],
    },
    Row {
        title: "Partitions",
        panels: &[
            panel(
                Graph,
                "Records written",
                "ops",
                &[(
                    "max by (partition) (clamp_min(deriv(highwater_partition_high_watermark{@}[]), 0))",
                    "partition {{partition}}",
                )],
            ),
            panel(
                Graph,
                "Size",
                "bytes",
                &[(
                    "max by (partition) (highwater_partition_size_bytes{@})",
                    "partition {{partition}}",
                )],
            ),
            panel(
                Graph,
                "Size by broker",
                "bytes",
                &[(
                    "sum by (instance) (highwater_partition_size_bytes{@})",
                    "{{instance}}",
                )],
            ),
            panel(
                Graph,
                "Records that are not committed yet",
                "short",
                &[(
                    "max by (partition) (highwater_partition_log_end{@} - highwater_partition_high_watermark{@})",
                    "partition {{partition}}",
                )],
            ),
            panel(
                Graph,
                "Records that are not synced yet",
                "short",
                &[(
                    "max by (partition) (highwater_partition_log_end{@} - highwater_partition_durable_end{@})",
                    "partition {{partition}}",
                )],
            ),
            panel(
                Graph,
                "Segments",
                "short",
                &[(
                    "max by (partition) (highwater_partition_segments{@})",
                    "partition {{partition}}",
                )],
            ),
        ],
    },
    Row {
        title: "Groups",
        panels: &[
            panel(
                Graph,
                "Lag in time",
                "s",
                &[(
                    "max by (group) (highwater_group_lag_seconds{@})",
                    "{{group}}",
                )],
            ),
            panel(
                Graph,
                "Lag in records",
                "short",
                &[(
                    "sum by (group) (highwater_group_lag_records{@})",
                    "{{group}}",
                )],
            ),
            panel(
                Graph,
                "Lag by partition, the ten largest",
                "short",
                &[(
                    "topk(10, highwater_group_lag_records{@})",
                    "{{group}}, partition {{partition}}",
                )],
            ),
        ],
    },
    Row {
        title: "Transactions and compaction",
        panels: &[
            panel(
                Graph,
                "Oldest open transaction",
                "s",
                &[(
                    "max by (partition) (highwater_partition_oldest_transaction_seconds{@})",
                    "partition {{partition}}",
                )],
            ),
            panel(
                Graph,
                "Records behind open transactions",
                "short",
                &[(
                    "max by (partition) (highwater_partition_unstable_records{@})",
                    "partition {{partition}}",
                )],
            ),
            panel(
                Graph,
                "Bytes that wait for compaction",
                "bytes",
                &[("highwater_compaction_dirty_bytes{@}", "{{instance}}")],
            ),
        ],
    },
];
