//! Release 07874dc has other layouts than all later ones, and had no `security.mode`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use highwater_protocol::metadata_version::MetadataVersions;
use highwater_rig::Cluster;
use highwater_storage::io::disk::FsDisk;
use highwater_storage::io::durable_file;
use highwater_tests::broker_process::refused;
use highwater_tests::cluster_process::free_addresses;
use serde_json::Value;

use super::fixtures::{Fixture, files};
use super::record::fill_metadata_log;
use super::workdir::{http, reach, start};
use super::{items, releases_dir, text};

fn fixture(name: &str) -> Fixture {
    Fixture::unpack(&releases_dir().join("07874dc"), name)
}

fn snapshot(node: &Path) -> Option<PathBuf> {
    let mut all = files(&node.join("raft")).into_iter();
    all.find(|path| path.extension().is_some_and(|end| end == "snapshot"))
}

/// Raises `metadata.version` and adds a node, which gets the metadata as it is stored. All of it outlasts a restart.
fn upgrade_and_grow(fixture: &Fixture, mut cluster: Cluster) {
    let work = &fixture.work;
    let upgraded = work.json(&format!("cluster upgrade -y {}", reach(&cluster)));
    let highest = MetadataVersions::KNOWN.highest.get();
    assert_eq!(upgraded["now"], highest, "{upgraded}");
    let seeds = format!("cluster.seeds={}", cluster.seeds().join(","));
    let launch = work.launch("new", &free_addresses(1)[0]);
    let added = cluster.add(launch.settings([&seeds]));
    let new = added.unwrap_or_else(|error| panic!("{error}"));
    let topics = |cluster: &Cluster, at: usize| {
        let admin = cluster.process(at).unwrap().admin_address();
        let (_, body) = http(admin, "GET /v1/topics/orders", "", None);
        let topic: Value = serde_json::from_str(&body).unwrap();
        let id = topic["id"].as_str().unwrap().to_owned();
        (id, topic["configs"].clone())
    };
    assert_eq!(topics(&cluster, new), topics(&cluster, 0));
    work.restart(&mut cluster);
    let mut checks = items(&fixture.expected["checks"]).to_vec();
    checks.retain(|check| !text(&check["run"]).starts_with("cluster info"));
    let reach = format!("-b {}", cluster.seeds()[new]);
    fixture.assert("through the new node", &Value::from(checks), &reach);
    let read = work.ok(&format!("consume reborn -g readers -e -f %o {reach}"));
    assert_eq!(read, "012");
}

#[test]
fn a_new_node_joins_from_a_metadata_snapshot_written_by_the_first_release() {
    let fixture = fixture("clean");
    upgrade_and_grow(&fixture, fixture.start());
    assert!(snapshot(&fixture.work.path().join("new")).is_some());
}

#[test]
fn a_new_node_joins_from_a_metadata_log_written_by_the_first_release() {
    let fixture = fixture("cluster");
    upgrade_and_grow(&fixture, fixture.start());
    assert_eq!(snapshot(&fixture.work.path().join("new")), None);
}

#[test]
#[ignore = "writes 5,000 entries of metadata; .ci/rolling-upgrade runs it"]
fn a_cluster_upgraded_from_the_first_release_restarts_from_a_new_metadata_snapshot() {
    let fixture = fixture("cluster");
    let mut cluster = fixture.start();
    fill_metadata_log(cluster.processes(), "reborn");
    fixture.work.restart(&mut cluster);
    upgrade_and_grow(&fixture, cluster);
    assert!(snapshot(&fixture.work.path().join("new")).is_some());
}

#[test]
fn a_broker_upgraded_from_the_first_release_serves_other_machines_only_with_a_security_mode() {
    let fixture = fixture("bounds");
    let work = &fixture.work;
    let check = "config check --set data.dir=node-1 --set listen=0.0.0.0:7000";
    assert_ne!(work.run(check, "").status, 0);
    let log = refused(&work.launch("node-1", "0.0.0.0:0"));
    assert!(log.contains("security.mode"), "{log}");

    let closed = work.launch("node-1", &free_addresses(1)[0]);
    start(&closed.arguments(["--secure"])).stop().unwrap();
}

#[test]
fn startup_names_a_corrupt_or_too_new_file_and_leaves_the_data_directory_unchanged() {
    let fixture = fixture("clean");
    let node = fixture.work.path().join("node-1");
    let content = || -> BTreeMap<PathBuf, Vec<u8>> {
        let read = |path: PathBuf| (path.clone(), std::fs::read(path).unwrap());
        files(&node).into_iter().map(read).collect()
    };
    let is_refused = |path: &Path, spoil: &dyn Fn(&Path), reason: &str| {
        let whole = std::fs::read(path).unwrap();
        spoil(path);
        let before = content();
        let log = refused(&fixture.work.launch("node-1", "127.0.0.1:0"));
        let is_named = log.contains(path.to_str().unwrap());
        assert!(is_named && log.contains(reason), "{reason}: {log}");
        assert!(content() == before, "changed: {log}");
        std::fs::write(path, whole).unwrap();
    };
    let envelope = |kind: [u8; 4], version: u16| {
        move |path: &Path| durable_file::replace(&FsDisk, path, kind, version, &[1; 36]).unwrap()
    };
    let flip = |at: usize| {
        move |path: &Path| {
            let mut bytes = std::fs::read(path).unwrap();
            bytes[at] ^= 8;
            std::fs::write(path, bytes).unwrap();
        }
    };
    let (data_dir, vote) = (node.join("data-dir"), node.join("raft/vote"));
    let snapshot = snapshot(&node).unwrap();
    is_refused(&data_dir, &envelope(*b"HWid", 9), "version 9");
    is_refused(&data_dir, &envelope(*b"HWid", 1), "payload of 36 bytes");
    is_refused(&node.join("identity"), &flip(0), "restore");
    is_refused(&vote, &envelope(*b"RVot", 9), "version 9");
    is_refused(&vote, &flip(14), "restore");
    is_refused(&snapshot, &flip(7), "version 9");
    is_refused(&snapshot, &flip(200), "restore");
}
