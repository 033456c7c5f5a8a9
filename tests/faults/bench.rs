//! `highwater bench failover` with the faults of a broker that is half alive, and with a lost zone, and a benchmark on an
//! imitated cloud. The times depend on the machine, so they have no upper bounds.

use std::time::Duration;

use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{clean, command, run_command_within};

/// Longer than each wait of the benchmark, whose error says what it has waited for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

const SETTINGS: [&str; 4] = [
    "heal.disk.max.percent=100",
    "kafka.listeners=off",
    // The benchmark chooses the leaders, and a slow run would last until they are balanced.
    "leader.balance.interval=off",
    "storage.journal.bytes=1MiB",
];

#[test]
fn bench_failover_reports_the_downtime_of_a_deaf_broker() {
    assert_downtime_is_reported("deaf");
}

#[test]
fn bench_failover_reports_the_downtime_of_a_hung_disk() {
    assert_downtime_is_reported("hung-disk");
}

#[test]
fn bench_failover_reports_the_downtime_of_a_lost_zone() {
    assert_downtime_is_reported("lost-zone");
}

/// The report has a row for the fault at the controller, and one for the fault at another broker.
fn assert_downtime_is_reported(fault: &str) {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = command("bench failover --repeat 1 -o json");
    bench.arg("--fault").arg(fault);
    bench.arg("--data-dir").arg(dir.path());
    bench.args(SETTINGS.map(|setting| format!("--set={setting}")));
    // The command fails if the topic lacks an acknowledged record.
    let report = run_command_within(&mut bench, b"", WAIT_TIMEOUT).json();
    assert!(report["acknowledged"].as_u64() > Some(0), "{report}");

    let rows = report["faults"].as_array().unwrap();
    assert_eq!(rows.len(), 2, "{report}");
    for (row, is_controller) in rows.iter().zip([false, true]) {
        assert_eq!(row["fault"], fault.replace('-', "_"), "{report}");
        assert_eq!(row["is_controller"], is_controller, "{report}");
        for field in ["unavailable_ms_max", "commits_unavailable_ms_max"] {
            assert!(row[field].as_f64() > Some(0.0), "{field} in {report}");
        }
    }
    let left = std::fs::read_dir(dir.path()).unwrap();
    assert_eq!(left.count(), 0, "the brokers' files are removed");
}

/// A busy machine only adds to a latency, so the lower bounds hold on any machine.
#[test]
fn a_benchmark_on_an_imitated_cloud_waits_for_its_volumes_and_its_link() {
    const LATENCY_US: f64 = 5_000.0;
    const ROUND_TRIP_US: f64 = 20_000.0;
    for file_system in ["ext4", "xfs"] {
        let mut cloud = clean("python3");
        cloud.arg("-B");
        cloud.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tools/bench/cloud.py"));
        cloud.args(["--file-system", file_system]);
        cloud.args(["--latency-ms", "5", "--round-trip-ms", "20"]);
        cloud.arg(binary());
        cloud.args("bench suite lone-r3 --duration 1s --warm=false -o json".split(' '));
        let report = run_command_within(&mut cloud, b"", WAIT_TIMEOUT).json();

        let row = &report["workloads"][0];
        let bare_sync = row["limit_latency_us"]["p50"].as_f64();
        assert!(bare_sync >= Some(LATENCY_US), "{report}");
        // One round trip is to the leader, and one from there to the followers, which sync.
        let acknowledged = row["latency_us"]["p50"].as_f64();
        assert!(
            acknowledged >= Some(2.0 * ROUND_TRIP_US + LATENCY_US),
            "{report}"
        );
        // Only the brokers' own volumes are counted, and each stores every record.
        assert!(
            row["disk_written_per_stored"].as_f64() >= Some(1.0),
            "{report}"
        );
    }
}
