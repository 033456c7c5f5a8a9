//! `highwater config` and `highwater log`, which work without a running broker.

use std::path::{Path, PathBuf};

use highwater_tests::command_line::{Broker, highwater, run, run_args, run_command};

use crate::output::{Outcome as _, Text as _, json_lines};
use crate::shell::Cli as _;

#[test]
fn config_check_accepts_a_valid_file_and_lists_the_errors_of_an_invalid_one() {
    let dir = tempfile::tempdir().unwrap();
    let right = dir.path().join("right.toml");
    std::fs::write(&right, "retention.ms = \"3d\"\n[network]\nthreads = 2\n").unwrap();
    run_args(&["config", "check", right.to_str().unwrap()]).ok();
    let wrong = dir.path().join("wrong.toml");
    let text = "retention.msx = 5\nlisten = 7\nlog.cleaner.threads = 4\n";
    std::fs::write(&wrong, text).unwrap();
    let found = run_args(&["config", "check", wrong.to_str().unwrap()]);
    assert_eq!(found.status, 2, "{found:?}");
    let is_fault = |line: &&str| line.starts_with("fault: ");
    let faults = found.stdout.lines().filter(is_fault);
    assert_eq!(faults.count(), 3, "{found:?}");
    let found = run_args(&["config", "check", wrong.to_str().unwrap(), "-o", "json"]);
    assert_eq!(found.json_with_status(2)["ok"], false);
    run("config check /nowhere.toml").fails(2);
}

#[test]
fn config_check_warns_of_each_certificate_or_key_file_that_cannot_be_read() {
    let dir = tempfile::tempdir().unwrap();
    let (file, data) = (dir.path().join("closed.toml"), dir.path().join("data"));
    let text = "security.mode = 'on'
        broker.tls.certificate.file = 'present.pem'
        broker.tls.key.file = 'missing.key'
        broker.tls.trust.file = '.'
        tls.crl.file = 'data/security/node-1/revoked.pem'
        security.first.user.password.file = 'deleted.password'
        audit.file = 'audit.log'";
    std::fs::write(&file, format!("data.dir = '{}'\n{text}", data.display())).unwrap();
    std::fs::write(dir.path().join("present.pem"), "").unwrap();
    let said = run_args(&["config", "check", file.to_str().unwrap()]).ok();
    said.assert_has("warning: `broker.tls.key.file`: cannot read");
    said.assert_has("warning: `broker.tls.trust.file`: cannot read");
    assert_eq!(said.matches("cannot read").count(), 2, "{said}");
}

#[test]
fn config_explain_shows_the_default_value_and_origin_of_a_setting() {
    let text = run("config explain retention.ms").ok();
    text.assert_has_all(&["HIGHWATER_RETENTION_MS", "default"]);
    let json = run("config explain retention.ms -o json").json();
    assert_eq!(json["key"], "retention.ms");
    assert_eq!(json["topic"], true);
    let mut command = highwater();
    command.args(["config", "explain", "retention.ms", "-o", "json"]);
    let json = run_command(command.env("HIGHWATER_RETENTION_MS", "1d"), b"").json();
    assert_eq!(json["value"], "1d");
    json["origin"].to_string().assert_has("HIGHWATER");
    assert!(run("config explain").ok().lines().count() > 30);
    run("config explain retention.sm").fails_with(5, "did you mean `retention.ms`");
}

/// Stores some records in a broker, stops it, and returns its segment files.
fn stopped_broker() -> (tempfile::TempDir, Vec<PathBuf>) {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::start_in(dir.path(), &[]);
    broker.ok("topic create t -p 1");
    for batch in ["a\nb\nc\n", "d\ne\n"] {
        broker.feed("produce t -k key", batch);
    }
    broker.stop();
    let mut segments = Vec::new();
    find_segments(dir.path(), &mut segments);
    (dir, segments)
}

fn find_segments(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find_segments(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "log") {
            found.push(path);
        }
    }
}

fn key_position(bytes: &[u8]) -> Option<usize> {
    bytes.windows(3).position(|window| window == b"key")
}

/// The segment with the records of the topic, which is the only one that contains the key.
fn segment_with_records(segments: &[PathBuf]) -> &PathBuf {
    let holds_key = |path: &&PathBuf| key_position(&std::fs::read(path).unwrap()).is_some();
    segments.iter().find(holds_key).unwrap()
}

#[test]
fn log_dump_prints_the_batches_and_records_of_a_segment() {
    let (_dir, segments) = stopped_broker();
    let segment = segment_with_records(&segments).to_str().unwrap().to_owned();
    run_args(&["log", "dump", &segment]).ok_with("BASE");
    let json = run_args(&["log", "dump", &segment, "--records", "-o", "json"]).ok();
    let records = json_lines(&json);
    let values: Vec<_> = records.iter().map(|one| one["value"].clone()).collect();
    assert_eq!(values, ["a", "b", "c", "d", "e"]);
    run("log dump /nowhere").fails(5);
}

#[test]
fn log_verify_reports_a_corrupt_segment_without_modifying_it() {
    let (dir, segments) = stopped_broker();
    let root = dir.path().to_str().unwrap();
    run_args(&["log", "verify", root]).ok();
    let segment = segment_with_records(&segments);
    let mut bytes = std::fs::read(segment).unwrap();
    // Damage the records of the first batch: "key" occurs only there.
    let at = key_position(&bytes).unwrap();
    bytes[at] ^= 1;
    std::fs::write(segment, &bytes).unwrap();
    let name = segment.file_name().unwrap().to_str().unwrap();
    run_args(&["log", "verify", root]).exits_with(2, name);
    let json = run_args(&["log", "verify", root, "-o", "json"]);
    let json = json.json_with_status(2);
    assert_eq!(json["ok"], false);
    assert_eq!(std::fs::read(segment).unwrap(), bytes);
}

#[test]
fn log_verify_detects_corrupt_segment_metadata_and_index_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::start_in(dir.path(), &[]);
    broker.ok("topic create t -p 1 -c segment.bytes=1MiB -c max.message.bytes=64KiB");
    let input: String = (0..40_000)
        .map(|n| format!("{n} {}\n", "x".repeat(90)))
        .collect();
    broker.feed("produce t", input);
    broker.stop();
    let root = dir.path().to_str().unwrap();
    let intact = run_args(&["log", "verify", root, "-o", "json"]).json();
    assert!(intact["checked"]["sealed"].as_u64() >= Some(3), "{intact}");
    assert_eq!(intact["findings"], serde_json::json!([]));

    let mut segments = Vec::new();
    find_segments(dir.path(), &mut segments);
    let is_sealed = |path: &&PathBuf| path.with_extension("seal").exists();
    let sealed = segments.iter().find(is_sealed).unwrap();
    for (extension, kind) in [("index", "index"), ("timeindex", "index"), ("seal", "seal")] {
        let path = sealed.with_extension(extension);
        let before = std::fs::read(&path).unwrap();
        let mut bytes = before.clone();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0x10;
        std::fs::write(&path, &bytes).unwrap();
        let found = run_args(&["log", "verify", root, "-o", "json"]);
        assert_eq!(found.status, 2, "{extension}: {found:?}");
        let found: serde_json::Value = serde_json::from_str(&found.stdout).unwrap();
        assert_eq!(found["findings"][0]["kind"], kind, "{extension}: {found}");
        std::fs::write(&path, &before).unwrap();
    }
    run_args(&["log", "verify", root]).ok();
}
