//! The panels of the dashboard of a cluster.

use super::{Row, alarm, graph, number};

pub(in crate::monitoring) fn cluster() -> Vec<Row> {
    let state = vec![
        number("Brokers that respond", "short").query("sum(up{@})"),
        alarm("Brokers that do not", "short").query("count(up{@}) - sum(up{@})"),
        number("Topics", "short").query("max(highwater_topics{@})"),
        alarm("Partitions without a leader", "short")
            .query("max(highwater_partitions_leaderless{@})"),
        alarm("Below min.insync.replicas", "short")
            .query("sum(highwater_partitions_below_min_isr{@})"),
        alarm("Under-replicated", "short").query("sum(highwater_partitions_under_replicated{@})"),
    ];
    let traffic = vec![
        graph("Written", "binBps")
            .per_broker("rate(highwater_produced_bytes_total{@}[])"),
        graph("Read", "binBps")
            .per_broker("rate(highwater_fetched_bytes_total{@}[])"),
        graph("Records and batches written", "ops")
            .query("sum(rate(highwater_produced_records_total{@}[]))")
            .legend("records")
            .query("sum(rate(highwater_produced_batches_total{@}[]))")
            .legend("batches"),
        graph("Produce latency", "s")
            .query(r#"histogram_quantile(0.99, sum by (le) (rate(highwater_request_duration_seconds_bucket{@,api="Produce"}[])))"#)
            .legend("p99")
            .query(r#"histogram_quantile(0.5, sum by (le) (rate(highwater_request_duration_seconds_bucket{@,api="Produce"}[])))"#)
            .legend("median"),
        graph("Requests", "reqps")
            .query("sum by (api) (rate(highwater_requests_total{@}[])) > 0")
            .legend("{{api}}"),
        graph("Refused writes", "ops")
            .query("sum by (code) (rate(highwater_produce_refused_total{@}[]))")
            .legend("{{code}}"),
    ];
    let kafka = vec![
        graph("Produce latency", "s")
            .query(r#"histogram_quantile(0.99, sum by (le) (rate(highwater_kafka_request_duration_seconds_bucket{@,api="Produce"}[])))"#)
            .legend("p99"),
        graph("Requests", "reqps")
            .query("sum by (api) (rate(highwater_kafka_requests_total{@}[]))")
            .legend("{{api}}"),
    ];
    let replication = vec![
        graph("Partitions led", "short").per_broker("highwater_partitions_led{@}"),
        graph("Lag of followers, in records", "short")
            .query("max by (follower) (highwater_follower_lag_records{@})")
            .legend("broker {{follower}}"),
        graph("Received from leaders", "binBps")
            .per_broker("rate(highwater_replication_received_bytes_total{@}[])"),
        graph("Changes of ISRs and leaders", "ops")
            .query("sum(rate(highwater_isr_shrinks_total{@}[]))")
            .legend("shrinks")
            .query("sum(rate(highwater_isr_expands_total{@}[]))")
            .legend("expansions")
            .query("sum(rate(highwater_leaders_elected_total{@}[]))")
            .legend("new leaders"),
        graph("Moves of replicas", "short")
            .query("sum(highwater_moves_under_way{@})")
            .legend("under way")
            .query("sum(highwater_moves_waiting{@})")
            .legend("waiting"),
        graph("Active controller", "short").per_broker("highwater_controller_active{@}"),
    ];
    let groups = vec![
        graph("Lag in time, the ten largest", "s")
            .query("topk(10, max by (group) (highwater_group_lag_seconds{@}))")
            .legend("{{group}}"),
        graph("Lag in records, the ten largest", "short")
            .query("topk(10, sum by (group) (highwater_group_lag_records{@}))")
            .legend("{{group}}"),
        graph("Groups", "short")
            .query("sum by (state) (highwater_groups{@})")
            .legend("{{state}}"),
        graph("Rebalances", "ops")
            .query("sum by (reason) (rate(highwater_group_rebalances_total{@}[]))")
            .legend("{{reason}}"),
        graph("Oldest open transaction", "s")
            .query("max(highwater_transaction_oldest_seconds{@})")
            .legend("age"),
    ];
    let storage = vec![
        graph("Disk used", "percentunit")
            .per_broker("1 - highwater_disk_free_bytes{@} / highwater_disk_total_bytes{@}"),
        graph("Sync latency, p99", "s")
            .per_broker("histogram_quantile(0.99, sum by (instance, le) (rate(highwater_sync_duration_seconds_bucket{@}[])))"),
        graph("The ten largest topics, with all replicas", "bytes")
            .query("topk(10, sum by (topic) (highwater_partition_size_bytes{@}))")
            .legend("{{topic}}"),
    ];
    let machines = vec![
        graph("Processor cores used", "short").per_broker("rate(process_cpu_seconds_total{@}[])"),
        graph("Memory, without mapped files", "bytes")
            .per_broker("process_resident_anonymous_bytes{@}"),
        graph("Memory for requests used", "percentunit")
            .per_broker("highwater_in_flight_bytes{@} / highwater_in_flight_bytes_limit{@}"),
        graph("Connections", "short").per_broker("highwater_connections{@}"),
        graph("File descriptors used", "percentunit")
            .per_broker("process_open_fds{@} / process_max_fds{@}"),
    ];
    let security = vec![
        graph("Logins", "ops")
            .query("sum(rate(highwater_logins_succeeded_total{@}[]))")
            .legend("succeeded")
            .query("sum(rate(highwater_logins_failed_total{@}[]))")
            .legend("failed"),
        graph("Time until a certificate expires", "s")
            .query("min by (certificate) (highwater_tls_certificate_expiry_seconds{@})")
            .legend("{{certificate}}"),
        graph("Requests delayed by quotas", "reqps")
            .per_broker("rate(highwater_quota_delayed_requests_total{@}[])"),
    ];
    vec![
        ("State", state),
        ("Traffic", traffic),
        ("Kafka's clients", kafka),
        ("Replication", replication),
        ("Groups and transactions", groups),
        ("Storage", storage),
        ("Machines", machines),
        ("Security", security),
    ]
}
