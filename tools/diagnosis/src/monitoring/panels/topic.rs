//! The panels of the dashboard of one topic.

use super::Shape::{Graph, Number};
use super::{Row, panel};

pub(in crate::monitoring) const TOPIC: &[Row] = &[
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
                "Records held back by open transactions",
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
