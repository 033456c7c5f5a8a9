//! `highwater bench failover` with the faults of a broker that is half alive, and with a lost zone. The times depend on the
//! machine, and are not checked.

use std::time::Duration;

use highwater_tests::command_line::{command, run_command_within};

/// Each takes about half a minute, so they take turns.
const FAULTS: [&str; 3] = ["deaf", "hung-disk", "lost-zone"];

/// Longer than each wait of the benchmark, whose error says what it has waited for.
const PATIENCE: Duration = Duration::from_secs(300);

const SETTINGS: [&str; 4] = [
    "heal.disk.max.percent=100",
    "kafka.listeners=off",
    // The benchmark chooses the leaders, and a slow run would last until they are balanced.
    "leader.balance.interval=off",
    "storage.journal.bytes=1MiB",
];

/// The fault in `HIGHWATER_TEST_FAULT`, or else the one whose turn CI names.
fn chosen_fault() -> String {
    std::env::var("HIGHWATER_TEST_FAULT").unwrap_or_else(|_| {
        let turn = std::env::var("HIGHWATER_TEST_TURN").map_or(0, |turn| turn.parse().unwrap());
        FAULTS[turn % FAULTS.len()].to_owned()
    })
}

#[test]
fn bench_failover_reports_downtime_for_controller_and_non_controller_faults() {
    let fault = chosen_fault();
    println!("HIGHWATER_TEST_FAULT={fault}");
    let dir = tempfile::tempdir().unwrap();
    let mut bench = command("bench failover --repeat 1 -o json");
    bench.arg("--fault").arg(&fault);
    bench.arg("--data-dir").arg(dir.path());
    bench.args(SETTINGS.map(|setting| format!("--set={setting}")));
    // The command fails if the topic lacks an acknowledged record.
    let report = run_command_within(&mut bench, b"", PATIENCE).json();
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
