//! `highwater bench`: the fields that scripts rely on, and the removal of all temporary data.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use highwater_tests::broker_process::binary;
use highwater_tests::cluster_process::free_addresses;
use highwater_tests::command_line::{Broker, command, run, run_args, signal, wait};
use highwater_tests::waiting::until;
use rustix::process::Signal;
use serde_json::Value;

use crate::output::{Outcome as _, len};

/// Runs a workload with few records, in a directory that must be empty again afterwards.
#[track_caller]
pub(crate) fn bench(line: &str) -> Value {
    let workload: Vec<_> = line.split_whitespace().collect();
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().to_str().unwrap();
    let mut args = vec!["bench"];
    args.extend(&workload);
    if workload[0] != "suite" && !workload.contains(&"--repeat") {
        args.extend(["--repeat", "1"]);
    }
    if ["produce", "consume", "e2e", "suite"].contains(&workload[0]) {
        args.push("--warm=false");
    }
    args.extend(["--data-dir", data_dir, "-o", "json"]);
    let ran = run_args(&args);
    assert_eq!(ran.stderr.matches("Measuring a").count(), 1, "{ran:?}");
    if std::env::var_os("TESTED_BINARY").is_none() {
        let profile = binary().parent().unwrap().file_name().unwrap();
        let named = format!("Measuring a `{}` build", profile.display());
        assert!(ran.stderr.contains(&named), "{ran:?}");
    }
    let report = ran.json();
    let left = std::fs::read_dir(dir.path()).unwrap();
    assert_eq!(left.count(), 0, "{report}");
    report
}

#[track_caller]
pub(crate) fn number(report: &Value, field: &str) -> f64 {
    let value = report.pointer(field).and_then(Value::as_f64);
    value.unwrap_or_else(|| panic!("no {field} in {report}"))
}

#[track_caller]
pub(crate) fn assert_positive(report: &Value, fields: &[&str]) {
    for field in fields {
        assert!(number(report, field) > 0.0, "{field} in {report}");
    }
}

/// For what a short run may not use at all: page faults, and CPU time that is idle or counted in ticks of 10 ms.
#[track_caller]
fn assert_reported(report: &Value, field: &str) {
    let value = report.pointer(field);
    assert!(value.is_some_and(Value::is_number), "{field} in {report}");
}

/// Figures depend on the machine, but the relations between them do not.
#[track_caller]
fn assert_quotient(report: &Value, quotient: &str, dividend: &str, divisor: &str) {
    assert_positive(report, &[quotient, dividend, divisor]);
    let expected = number(report, dividend) / number(report, divisor);
    let error = (number(report, quotient) / expected - 1.0).abs();
    assert!(error < 1e-9, "{quotient} is not {expected} in {report}");
}

/// Checks a report of `produce`, `consume` or `e2e`.
#[track_caller]
fn assert_workload(report: &Value) {
    assert_quotient(report, "/ratio", "/bytes_per_s", "/limit_bytes_per_s");
    assert_quotient(report, "/records_per_s", "/bytes_per_s", "/record_bytes");
    // With several runs, the records are a sum and the other figures are medians.
    if number(report, "/runs") < 2.0 {
        assert_quotient(report, "/records_per_s", "/records", "/seconds");
    }
    let latencies = ["/p50", "/p99", "/p999", "/max"].map(|at| number(&report["latency_us"], at));
    assert!(latencies[0] > 0.0 && latencies.is_sorted(), "{report}");
    assert_positive(
        report,
        &["/plain_write_bytes_per_s", "/broker_cpu_s_per_gb"],
    );
    assert_reported(report, "/broker_faults_per_mb");
    assert_reported(report, "/client_cpu_s_per_gb");
}

#[test]
fn bench_produce_and_bench_consume_work_over_tls() {
    let report = bench("consume --tls --records 2000");
    assert_workload(&report);
    assert_eq!(report["tls"], true);
    assert_eq!(report["limit_method"], "map", "sendfile cannot encrypt");
    assert_positive(
        &bench("produce --tls --records 2000"),
        &["/checked_limit_bytes_per_s"],
    );
}

#[test]
fn the_bench_compare_command_can_pass_extra_options_to_the_new_build_only() {
    let dir = tempfile::tempdir().unwrap();
    let line = "bench compare --pairs 1 --warm=false --new-with=--acls=100 -o json -- produce --tls --records 2000 --data-dir";
    let mut args: Vec<_> = line.split(' ').collect();
    args.push(dir.path().to_str().unwrap());
    let ran = run_args(&args);
    assert_eq!(ran.stderr.matches("Measuring a").count(), 1, "{ran:?}");
    let report = ran.json();
    assert_eq!(report["figures"][0]["name"], "records/s");
    assert_quotient(&report["figures"][0], "/ratio", "/new", "/old");
    // Only the second program gets the option, and its failure is shown.
    args[5] = "--new-with=--acls=0";
    run_args(&args).fails_with(1, "--acls");
}

#[test]
fn bench_produce_reports_the_number_of_acknowledged_records() {
    let report = bench("produce --records 20000 --size 100 --partitions 3");
    assert_eq!(report["workload"], "produce");
    assert_eq!(report["limit"], "sink");
    let method = report["limit_method"].as_str();
    assert!(matches!(method, Some("write" | "splice")), "{report}");
    assert_eq!(report["records"], 20_000);
    assert_workload(&report);
}

#[test]
fn the_produce_benchmark_total_includes_records_already_deleted_by_retention() {
    let line = "produce --records 2000 --rate 2000 --batch 16KiB --set segment.bytes=64KiB --set max.message.bytes=64KiB \
                --set retention.bytes=0 --set storage.retention.check.interval=100ms";
    let report = bench(line);
    assert_eq!(report["records"], 2000);
}

#[test]
fn the_produce_benchmark_compares_single_request_latency_with_an_echo_server() {
    let report = bench("produce --records 300 --in-flight 1");
    assert_eq!(report["limit"], "echo");
    for at in ["p50", "p99"] {
        let [ratio, own, limit] =
            ["latency_ratio", "latency_us", "limit_latency_us"].map(|of| format!("/{of}/{at}"));
        assert_quotient(&report, &ratio, &own, &limit);
    }
}

#[test]
fn the_network_baseline_of_the_produce_benchmark_has_one_record_in_flight_per_producer() {
    let line = "produce --records 300 --in-flight 1 --producers 16 --size 1000";
    let report = bench(line);
    assert_eq!(report["limit"], "echo");
    let figure = |field| number(&report, field);
    let bytes = figure("/limit_bytes_per_s") * figure("/limit_latency_us/mean") / 1e6;
    assert!((15_900.0..16_100.0).contains(&bytes), "{report}");
}

#[test]
fn the_bench_limits_command_measures_raw_network_and_disk_performance() {
    let report = bench("limits --records 1 --duration 10ms");
    assert_positive(&report, &["/sink", "/source", "/relay"]);
    assert_reported(&report, "/relay_cpu_s_per_gb");
    assert_positive(&report, &["/echo_us/p50", "/fdatasync_us/p50"]);
}

#[test]
fn the_bench_produce_command_applies_its_rate_limit_to_all_producers_together() {
    let report = bench("produce --records 2000 --rate 4000 --producers 3 --acks all");
    assert_eq!(report["records"], 2000);
    let rate = report["records_per_s"].as_f64().unwrap();
    assert!(rate > 0.0 && rate < 4100.0, "{report}");
}

/// Each repetition starts another single broker for comparison.
#[test]
fn bench_produce_with_replication_uses_a_single_broker_as_its_baseline() {
    let report = bench("produce --records 300 --replicas 3 --acks all --repeat 2");
    assert_eq!(report["limit"], "alone");
    assert_eq!(report["runs"], 2);
    assert_workload(&report);
}

#[test]
fn bench_produce_counts_all_records_with_acks_0() {
    let report = bench("produce --records 5000 --acks 0 -z lz4");
    assert_eq!(report["records"], 5000);
}

#[test]
fn a_benchmark_leaves_the_topics_of_a_cluster_as_they_were() {
    let broker = crate::shell::with_topic("orders -p 1");
    let dir = tempfile::tempdir().unwrap();
    let (address, scratch) = (&broker.address, dir.path().display());
    let options = format!("-b {address} --repeat 1 --warm=false --data-dir {scratch}");
    let topics = || len(&broker.run("topic list -o json").json());

    run(&format!(
        "bench consume --topic orders --records 5 {options}"
    ))
    .fails_with(1, "would write to it");
    assert_eq!(
        broker.run("topic offsets orders -o json").json()[0]["end_offset"],
        0
    );

    run(&format!("bench consume --size 30MiB --records 1 {options}")).fails_with(1, "the limit is");
    assert_eq!(topics(), 1);

    let line = format!("bench consume --duration 10m --rate 10 {options}");
    let mut child = command(&line).spawn().unwrap();
    until("the benchmark writes", || {
        let offsets = broker.run("topic offsets highwater-bench -o json").stdout;
        let offsets = offsets.parse::<Value>().unwrap_or_default();
        offsets[0]["end_offset"].as_u64() > Some(0)
    });
    signal(&child, Signal::TERM);
    wait(&mut child);
    assert_eq!(topics(), 1);
}

#[test]
fn bench_consume_reads_all_produced_records() {
    let report = bench("consume --records 20000 --partitions 2");
    assert_eq!(report["workload"], "consume");
    assert_eq!(report["limit"], "source");
    let method = report["limit_method"].as_str();
    assert!(matches!(method, Some("map" | "sendfile")), "{report}");
    // One more record per partition, which creates its segment before the measurement starts.
    assert_eq!(report["records"], 20_002);
    assert_workload(&report);
}

#[test]
fn the_bench_e2e_command_reports_results_for_the_requested_number_of_records() {
    let line = "e2e --records 500 --rate 1000 --size 64 --partitions 3";
    let report = bench(line);
    assert_eq!(report["workload"], "e2e");
    assert_eq!(report["records"], 500);
    assert_workload(&report);
    run("bench e2e --size 4").fails_with(1, "--size");
}

#[test]
fn the_produce_benchmark_refuses_a_record_size_too_large_for_the_number_of_partitions() {
    let line = "bench produce --warm=false --records 1 --size 16MiB --partitions 129";
    run(line).fails_with(1, "lower --size");
}

#[test]
fn conflicting_or_invalid_arguments_are_usage_errors() {
    for line in [
        "bench produce --rate 5 --in-flight 2",
        "bench produce --size 0",
        "bench produce --acks 2",
        "bench consume --producers 0",
        "bench suite no-such-workload",
        "bench suite --bootstrap 127.0.0.1:1 --binary highwater",
        "bench",
    ] {
        assert_eq!(run(line).status, 64, "{line}");
    }
}

#[test]
fn bench_compaction_reports_throughput_for_each_record_size() {
    let report = bench("compaction --size 8MiB --record 1KiB,100");
    for log in [&report["logs"][0], &report["logs"][1]] {
        assert_quotient(log, "/ratio", "/bytes_per_s", "/limit_bytes_per_s");
        assert_reported(log, "/cpu_s_per_gb");
        assert!((0.2..0.8).contains(&number(log, "/left")), "{report}");
    }
}

#[test]
fn the_bench_groups_command_reports_offset_commit_rates_or_rebalance_times() {
    let report = bench("groups --consumers 3 --duration 1s");
    assert_eq!(len(&report["loads"]), 2, "{report}");
    let load = &report["loads"][1];
    assert_quotient(load, "/ratio", "/per_s", "/limit_records_per_s");
    assert_positive(load, &["/latency_us/p50", "/limit_latency_us/p99"]);
    let report = bench("groups --members 4 --partitions 9");
    assert_positive(&report, &["/joined_s", "/left_s"]);
}

#[test]
fn bench_transactions_reports_a_non_transactional_baseline() {
    let report = bench("transactions --producers 3 --duration 1s");
    for load in [&report["loads"][0], &report["loads"][1]] {
        assert_quotient(load, "/ratio", "/per_s", "/limit_records_per_s");
        assert_positive(load, &["/latency_us/p50"]);
    }
    let report = bench("transactions --read 20000 --repeat 1");
    for read in [&report["reads"][0], &report["reads"][1]] {
        assert_quotient(read, "/ratio", "/committed_per_s", "/all_per_s");
    }
}

#[test]
fn the_queue_benchmark_reports_a_baseline_for_each_measurement() {
    let report = bench("queue --records 8000 --batch 16KiB --duration 50ms");
    assert_eq!(len(&report["figures"]), 6, "{report}");
    for figure in report["figures"].as_array().unwrap() {
        for field in ["/value", "/limit", "/ratio"] {
            assert!(number(figure, field) > 0.0, "{field} in {figure}");
        }
    }
}

#[test]
fn the_schema_benchmark_reports_a_baseline_for_each_measurement() {
    let report = bench("schema --schemas 100 --records 1000 --duration 20ms");
    assert_eq!(len(&report["figures"]), 15, "{report}");
    for figure in report["figures"].as_array().unwrap() {
        assert!(number(figure, "/limit") > 0.0, "{figure}");
        // So few schemas may fit into memory that the broker has already.
        let is_memory = figure["name"] == "bytes per schema";
        assert!(number(figure, "/ratio") > 0.0 || is_memory, "{figure}");
    }
}

#[test]
fn bench_compaction_reports_produce_latency_during_and_after_compaction() {
    let report = bench("compaction --latency --size 8MiB");
    assert_quotient(
        &report,
        "/p99_ratio",
        "/latency_us/p99",
        "/limit_latency_us/p99",
    );
}

#[test]
fn bench_http_compares_json_and_binary_records_with_the_kafka_protocol() {
    let report = bench("http --size 1MiB --warm=false");
    assert_eq!(len(&report["figures"]), 2, "{report}");
    for figure in report["figures"].as_array().unwrap() {
        assert!(number(figure, "/limit") > 0.0, "{figure}");
        assert!(number(figure, "/ratio") > 0.0, "{figure}");
    }
}

#[test]
fn bench_kafka_compares_the_kafka_protocol_with_the_native_protocol() {
    let report = bench("kafka --size 4MiB --duration 100ms --warm=false --repeat 2");
    let loads = report["loads"].as_array().unwrap();
    assert_eq!(loads.len(), 7, "{report}");
    for load in loads {
        assert_positive(load, &["/kafka", "/own", "/ratio"]);
    }
}

#[test]
fn bench_kafka_reports_idle_cpu_use_with_and_without_a_fetch_session() {
    let report = bench("kafka --idle 20 --duration 100ms");
    assert_eq!(report["partitions"], 20);
    assert_reported(&report, "/no_consumer_cpu_ms_per_s");
    for field in [
        "/without_session_cpu_ms_per_s",
        "/with_session_cpu_ms_per_s",
    ] {
        assert!(number(&report, field) > 0.0, "{report}");
    }
}

#[test]
fn bench_mirror_reports_throughput_relative_to_a_plain_reader_and_producer() {
    let report = bench("mirror --size 4MiB --warm=false --repeat 2");
    // One more record creates the segment before the measurement starts.
    assert_eq!(report["records"], 4097);
    assert_reported(&report, "/mirror_cpu_s_per_gb");
    for field in [
        "/reader_bytes_per_s",
        "/mirror_bytes_per_s",
        "/producer_bytes_per_s",
        "/ratio_to_reader",
        "/ratio_to_producer",
        "/mirror_resident_bytes_max",
    ] {
        assert!(number(&report, field) > 0.0, "{field} in {report}");
    }
}

/// Forwards connections to a broker, and cuts the one that carries byte number `cut` of all requests. Returns the counter of
/// these bytes.
fn forward(listener: TcpListener, broker: String, cut: usize) -> Arc<AtomicUsize> {
    let counter = Arc::new(AtomicUsize::new(0));
    let forwarded = Arc::clone(&counter);
    thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let mut server = TcpStream::connect(&broker).unwrap();
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            from.set_nodelay(true).unwrap();
            to.set_nodelay(true).unwrap();
            thread::spawn(move || io::copy(&mut from, &mut to));
            let forwarded = Arc::clone(&forwarded);
            thread::spawn(move || {
                let mut buffer = [0; 32 << 10];
                while let Ok(length @ 1..) = client.read(&mut buffer) {
                    let before = forwarded.fetch_add(length, Ordering::Relaxed);
                    let written = server.write_all(&buffer[..length]);
                    if written.is_err() || (before..before + length).contains(&cut) {
                        break;
                    }
                }
                let _ = (
                    client.shutdown(Shutdown::Both),
                    server.shutdown(Shutdown::Both),
                );
            });
        }
    });
    counter
}

#[test]
fn the_bench_suite_command_completes_against_an_existing_broker_despite_a_lost_connection() {
    // After the first batches of `small-batches`, and before the end of its shortest run.
    const CUT: usize = 128 << 10;
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (proxy, kafka) = (listener.local_addr().unwrap(), free_addresses(1).remove(0));
    let settings = format!(
        "--set kafka.listeners={kafka} --set kafka.advertised.listeners={proxy} \
         --set storage.retention.check.interval=100ms"
    );
    let settings: Vec<_> = settings.split_whitespace().collect();
    let broker = Broker::start_in(&dir.path().join("data"), &settings);
    let forwarded = forward(listener, kafka, CUT);

    let line = format!("suite --bootstrap {proxy} --duration 100ms --size 16MiB");
    let report = bench(&line);
    assert!(forwarded.load(Ordering::Relaxed) > CUT);
    let rows = report["workloads"].as_array().unwrap();
    let names = rows.iter().map(|row| row["workload"].as_str().unwrap());
    assert_eq!(
        names.collect::<Vec<_>>().join(" "),
        "small-batches large-batches many-partitions keyed lone consume sustained"
    );
    for (row, records_per_request) in rows.iter().zip([15, 1000, 100, 24 * 128, 1]) {
        let (records, requests) = (number(row, "/records"), number(row, "/requests"));
        // A retry sends each batch in a request of its own.
        let is_retried = records_per_request > 15 && row["retries"] != 0;
        let expected = requests * f64::from(records_per_request);
        assert!(is_retried || records == expected, "{row}");
    }
    for row in rows {
        for field in ["/bytes_per_s", "/ratio", "/latency_us/p999"] {
            assert!(number(row, field) > 0.0, "{field} in {row}");
        }
        assert!(row["broker_cpu_s"].is_null(), "{row}");
    }
    let intended = number(&rows[6], "/sustained/intended_bytes_per_s");
    let share = intended / number(&rows[6], "/limit_bytes_per_s");
    assert!((0.69..0.71).contains(&share), "{report}");

    let line = format!("bench suite lone-r3 --warm=false --bootstrap {proxy}");
    run(&line).fails_with(1, "lone-r3 needs 3 brokers");
    let topics = broker.run("topic list").ok();
    assert!(!topics.contains("highwater-bench"), "{topics}");
}

#[test]
fn bench_suite_starts_its_own_brokers_and_reports_their_cpu_and_memory_use() {
    let line = "suite lone-r3 many-topics --topics 10 --duration 100ms --binary";
    let report = bench(&format!("{line} {}", binary().display()));
    let (lone, topics) = (&report["workloads"][0], &report["workloads"][1]);
    assert_eq!(lone["replicas"], 3);
    assert_positive(lone, &["/broker_cpu_s_per_gb", "/limit_latency_us/p50"]);
    assert_eq!(topics["requests"], 10);
    for row in [lone, topics] {
        assert_positive(row, &["/broker_cpu_s", "/broker_cpu_us_per_request"]);
        assert!(number(row, "/broker_memory_bytes") > 0.0, "{row}");
    }
}

#[test]
fn the_bench_tier_command_reports_its_results_as_ratios_to_a_baseline() {
    let report = bench("tier produce transfer --size 2MiB --warm=false");
    assert_eq!(len(&report["figures"]), 10);
    for at in 0..9 {
        assert!(
            number(&report, &format!("/figures/{at}/ratio")) > 0.0,
            "{report}"
        );
    }
}

#[test]
fn bench_racks_reports_the_share_of_the_own_rack_and_the_delay_at_a_follower() {
    let report = bench("racks --batches 30 --duration 300ms");
    assert!(number(&report, "/figures/0/limit") > 9e6, "{report}");
    // The leaders in a reader's rack have only a third of the bytes.
    assert!(number(&report, "/figures/0/ratio") > 0.5, "{report}");
    assert!(number(&report, "/figures/1/ratio") > 0.0, "{report}");
}

#[test]
fn bench_beside_measures_a_producer_until_each_kind_of_background_work_is_done() {
    let kinds = "history catch-up move compaction retention scrubbing uploads backup";
    for kind in kinds.split(' ') {
        let options = "--size 24MiB --rate 200 --partitions 3 --duration 200ms";
        let report = bench(&format!("beside {kind} {options}"));
        assert_eq!(len(&report["kinds"]), 1);
        let row = &report["kinds"][0];
        assert_eq!(row["work"], kind);
        assert_quotient(
            row,
            "/p99_ratio",
            "/latency_us/p99",
            "/alone_latency_us/p99",
        );
        assert_quotient(
            &report,
            "/kinds/0/bytes_per_s",
            "/bytes",
            "/kinds/0/seconds",
        );
    }
    let error = run("bench beside --size 1MiB").fails(1);
    assert!(error.contains("at least 24MiB"), "{error}");
}
