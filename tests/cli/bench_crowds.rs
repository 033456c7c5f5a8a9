//! The workloads of `highwater bench suite` that have many clients.

use highwater_tests::cluster_process::free_addresses;
use highwater_tests::command_line::{Broker, run};

use crate::bench::{assert_positive, bench, number};
use crate::output::Outcome as _;

#[test]
fn crowds_are_measured_beside_a_bare_server_and_leave_nothing_in_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let kafka = free_addresses(1).remove(0);
    let listener = format!("kafka.listeners={kafka}");
    let broker = Broker::start_in(&dir.path().join("data"), &["--set", &listener]);
    let report = bench(&format!(
        "suite fleet fan-out many-groups compressed-lz4 compressed-zstd --clients 4 --duration 150ms \
         --size 1MiB --bootstrap {kafka} --broker-pid {}",
        broker.pid()
    ));
    let rows = report["workloads"].as_array().unwrap();
    assert_eq!(rows.len(), 5, "{report}");
    for (row, connections) in rows.iter().zip([8, 5, 4, 4, 4]) {
        assert_eq!(row["connections"], connections, "{row}");
        for field in ["/stored_bytes", "/latency_us/p50", "/bare/latency_us/p50"] {
            assert!(number(row, field) > 0.0, "{field} in {row}");
        }
        assert_positive(
            row,
            &["/broker_cpu_us_per_request", "/bare/cpu_us_per_request"],
        );
        // Not every kernel counts the writes of a process.
        let is_counted = std::path::Path::new("/proc/self/io").exists();
        assert_eq!(row["written_per_stored"].is_number(), is_counted, "{row}");
    }
    let fan_out = &rows[1];
    assert!(
        number(fan_out, "/p50_over_without_readers") > 0.0,
        "{fan_out}"
    );
    let fetches = number(fan_out, "/requests") - number(fan_out, "/records");
    assert!(fetches >= 4.0, "{fan_out}");
    for compressed in &rows[3..] {
        let values = number(compressed, "/records") * 200.0;
        assert!(
            number(compressed, "/stored_bytes") < values * 0.8,
            "{compressed}"
        );
    }
    for command in ["topic list", "group list"] {
        let listed = broker.run(command).ok();
        assert!(!listed.contains("highwater-bench"), "{listed}");
    }
}

#[test]
fn idle_connections_come_from_many_addresses_and_a_full_broker_is_reported() {
    let line = "suite idle-connections --clients 100 --duration 50ms";
    let report = bench(&format!("{line} --set network.connections.per.ip.max=30"));
    let row = &report["workloads"][0];
    assert_eq!(row["requests"], 100, "{row}");
    for field in ["/broker_memory_bytes", "/bare/memory_bytes"] {
        assert!(number(row, field) > 0.0, "{field} in {row}");
    }
    let dir = tempfile::tempdir().unwrap();
    let full = format!(
        "bench {line} --warm=false --set network.connections.max=30 --set network.connections.per.ip.max=30 --data-dir {}",
        dir.path().display()
    );
    run(&full).fails_with(1, "of 100 clients could connect");
}
