//! The panels of the dashboard of one topic.

use super::{Row, graph, number};

pub(in crate::monitoring) fn topic() -> Vec<Row> {
    let state = vec![
        number("Partitions", "short")
            .query("count(max by (partition) (highwater_partition_high_watermark{@}))"),
        number("Replicas", "short")
            .query("count(highwater_partition_log_end{@})"),
        number("Offsets", "short")
            .query("sum(max by (partition) (highwater_partition_high_watermark{@}) - max by (partition) (highwater_partition_log_start{@}))"),
        number("Size of all replicas", "bytes")
            .query("sum(highwater_partition_size_bytes{@})"),
    ];
    let partitions = vec![
        graph("Records written", "ops")
            .per_partition("max by (partition) (clamp_min(deriv(highwater_partition_high_watermark{@}[]), 0))"),
        graph("Size", "bytes")
            .per_partition("max by (partition) (highwater_partition_size_bytes{@})"),
        graph("Size by broker", "bytes")
            .per_broker("sum by (instance) (highwater_partition_size_bytes{@})"),
        graph("Records that are not committed yet", "short")
            .per_partition("max by (partition) (highwater_partition_log_end{@} - highwater_partition_high_watermark{@})"),
        graph("Records that are not synced yet", "short")
            .per_partition("max by (partition) (highwater_partition_log_end{@} - highwater_partition_durable_end{@})"),
        graph("Segments", "short")
            .per_partition("max by (partition) (highwater_partition_segments{@})"),
    ];
    let groups = vec![
        graph("Lag in time", "s").per_group("max by (group) (highwater_group_lag_seconds{@})"),
        graph("Lag in records", "short")
            .per_group("sum by (group) (highwater_group_lag_records{@})"),
        graph("Lag by partition, the ten largest", "short").series(
            "{{group}}, partition {{partition}}",
            "topk(10, highwater_group_lag_records{@})",
        ),
    ];
    let transactions = vec![
        graph("Oldest open transaction", "s").per_partition(
            "max by (partition) (highwater_partition_oldest_transaction_seconds{@})",
        ),
        graph("Records held back by open transactions", "short")
            .per_partition("max by (partition) (highwater_partition_unstable_records{@})"),
        graph("Bytes that wait for compaction", "bytes")
            .per_broker("highwater_compaction_dirty_bytes{@}"),
    ];
    vec![
        ("State", state),
        ("Partitions", partitions),
        ("Groups", groups),
        ("Transactions and compaction", transactions),
    ]
}
