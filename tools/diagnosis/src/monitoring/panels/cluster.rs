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
    let faults = vec![
        graph("The worst links: 1 works again, 2 slow, 3 down", "short").series(
            "{{from}} to {{to}}",
            "topk(12, max by (from, to) (highwater_link_condition{@}))",
        ),
        graph("Disks: 1 works again, 2 slow, 3 down", "short").series(
            "broker {{broker}}",
            "max by (broker) (highwater_disk_condition{@})",
        ),
    ];
    let traffic = vec![
        graph("Written", "binBps")
            .per_broker("rate(highwater_produced_bytes_total{@}[])"),
        graph("Read", "binBps")
            .per_broker("rate(highwater_fetched_bytes_total{@}[])"),
        graph("Read, by the reader's rack", "binBps")
            .series("same rack", "sum(rate(highwater_same_rack_fetched_bytes_total{@}[]))")
            .series("of that, from followers", "sum(rate(highwater_follower_fetched_bytes_total{@}[]))")
            .series("other racks", "sum(rate(highwater_other_rack_fetched_bytes_total{@}[]))"),
        graph("Records and batches written", "ops")
            .series("records", "sum(rate(highwater_produced_records_total{@}[]))")
            .series("batches", "sum(rate(highwater_produced_batches_total{@}[]))"),
        graph("Produce latency", "s")
            .series("p99", r#"histogram_quantile(0.99, sum by (le) (rate(highwater_request_duration_seconds_bucket{@,api="Produce"}[])))"#)
            .series("median", r#"histogram_quantile(0.5, sum by (le) (rate(highwater_request_duration_seconds_bucket{@,api="Produce"}[])))"#),
        graph("Requests", "reqps")
            .series("{{api}}", "sum by (api) (rate(highwater_requests_total{@}[])) > 0"),
        graph("Refused writes", "ops")
            .series("{{code}}", "sum by (code) (rate(highwater_produce_refused_total{@}[]))"),
    ];
    let kafka = vec![
        graph("Produce latency", "s")
            .series("p99", r#"histogram_quantile(0.99, sum by (le) (rate(highwater_kafka_request_duration_seconds_bucket{@,api="Produce"}[])))"#),
        graph("Requests", "reqps")
            .series("{{api}}", "sum by (api) (rate(highwater_kafka_requests_total{@}[]))"),
    ];
    let replication = vec![
        graph("Partitions led", "short").per_broker("highwater_partitions_led{@}"),
        graph("Lag of followers, in records", "short").series(
            "broker {{follower}}",
            "max by (follower) (highwater_follower_lag_records{@})",
        ),
        graph("Received from leaders", "binBps")
            .per_broker("rate(highwater_replication_received_bytes_total{@}[])"),
        graph("Changes of ISRs and leaders", "ops")
            .series("shrinks", "sum(rate(highwater_isr_shrinks_total{@}[]))")
            .series("expansions", "sum(rate(highwater_isr_expands_total{@}[]))")
            .series(
                "new leaders",
                "sum(rate(highwater_leaders_elected_total{@}[]))",
            ),
        graph("Moves of replicas", "short")
            .series("under way", "sum(highwater_moves_under_way{@})")
            .series("waiting", "sum(highwater_moves_waiting{@})"),
        graph("Active controller", "short").per_broker("highwater_controller_active{@}"),
    ];
    let groups = vec![
        graph("Lag in time, the ten largest", "s")
            .per_group("topk(10, max by (group) (highwater_group_lag_seconds{@}))"),
        graph("Lag in records, the ten largest", "short")
            .per_group("topk(10, sum by (group) (highwater_group_lag_records{@}))"),
        graph("Groups", "short").series("{{state}}", "sum by (state) (highwater_groups{@})"),
        graph("Rebalances", "ops").series(
            "{{reason}}",
            "sum by (reason) (rate(highwater_group_rebalances_total{@}[]))",
        ),
        graph("Oldest open transaction", "s")
            .series("age", "max(highwater_transaction_oldest_seconds{@})"),
    ];
    let storage = vec![
        graph("Disk used", "percentunit")
            .per_broker("1 - highwater_disk_free_bytes{@} / highwater_disk_total_bytes{@}"),
        graph("Sync latency, p99", "s")
            .per_broker("histogram_quantile(0.99, sum by (instance, le) (rate(highwater_sync_duration_seconds_bucket{@}[])))"),
        graph("The ten largest topics, with all replicas", "bytes")
            .series("{{topic}}", "topk(10, sum by (topic) (highwater_partition_size_bytes{@}))"),
        graph("Disk traffic, by kind of work", "binBps")
            .series("{{work}}", "sum by (work) (rate(highwater_disk_work_bytes_total{@}[]))"),
        graph("Mean wait for a turn at the disk", "s")
            .series("{{work}}", "sum by (work) (rate(highwater_disk_work_wait_seconds_total{@}[])) / sum by (work) (rate(highwater_disk_work_turns_total{@}[]))"),
        graph("Time of a commit in the disk", "s")
            .series("{{instance}}, mean", r#"rate(highwater_disk_work_seconds_total{@,work="commit"}[]) / rate(highwater_disk_work_turns_total{@,work="commit"}[])"#)
            .series("{{instance}}, least", "highwater_disk_least_latency_seconds{@}"),
    ];
    let machines = vec![
        graph("Processor cores used", "short").per_broker("rate(process_cpu_seconds_total{@}[])"),
        graph("Memory, without mapped files", "bytes")
            .per_broker("process_resident_anonymous_bytes{@}"),
        graph("Memory for requests used", "percentunit")
            .per_broker("highwater_in_flight_bytes{@} / highwater_in_flight_bytes_limit{@}"),
        graph("Connections", "short").per_broker("highwater_connections{@}"),
        graph("Scarcest resource used", "percentunit").per_broker(
            "max without (resource) (highwater_resource_used{@} / highwater_resource_limit{@})",
        ),
        graph("File descriptors used", "percentunit")
            .per_broker("process_open_fds{@} / process_max_fds{@}"),
    ];
    let security = vec![
        graph("Logins", "ops")
            .series(
                "succeeded",
                "sum(rate(highwater_logins_succeeded_total{@}[]))",
            )
            .series("failed", "sum(rate(highwater_logins_failed_total{@}[]))"),
        graph("Time until a certificate expires", "s").series(
            "{{certificate}}",
            "min by (certificate) (highwater_tls_certificate_expiry_seconds{@})",
        ),
        graph("Requests delayed by quotas", "reqps")
            .per_broker("rate(highwater_quota_delayed_requests_total{@}[])"),
    ];
    vec![
        ("State", state),
        ("Links and disks", faults),
        ("Traffic", traffic),
        ("Kafka's clients", kafka),
        ("Replication", replication),
        ("Groups and transactions", groups),
        ("Storage", storage),
        ("Machines", machines),
        ("Security", security),
    ]
}
