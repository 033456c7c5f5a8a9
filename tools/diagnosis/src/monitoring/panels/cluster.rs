//! The panels of the dashboard of a cluster.

use super::Shape::{Alarm, Graph, Number};
use super::{Row, panel};

pub(in crate::monitoring) const CLUSTER: &[Row] = &[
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
