//! Backups that a URL names. Those that need an S3 server are in `tests/external/buckets.rs`.

use std::fs;

use highwater_tests::command_line::{Broker, launches, start_cluster};
use highwater_tests::waiting::retry;
use serde_json::Value;

use crate::output::{Outcome as _, Text as _};
use crate::shell::{Cli as _, Shell};

#[test]
fn a_backup_to_a_store_url_has_the_same_layout_as_one_to_a_directory() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let path = dir.path().join("b");
    let url = format!("file://{}", path.display());
    sh.ok("topic create t -p 1");
    sh.feed("produce t", "a\nb\n");
    sh.refuses(&format!("backup create {url} --topic absent"), 5, "absent");
    sh.refuses(&format!("backup show {url}"), 5, "no backup");

    let created = sh.json(&format!("backup create {url} -o json"));
    sh.refuses(&format!("backup create {url}"), 1, "replaces nothing");
    assert_eq!(fs::read_dir(&path).unwrap().count(), 3);
    assert_eq!(sh.json("backup verify b -o json"), created);
    sh.ok(&format!("backup restore {url} --as copy"));
    assert_eq!(sh.values("copy"), "0:a,1:b,");

    fs::remove_dir_all(path.join("data")).unwrap();
    sh.refuses(&format!("backup verify {url}"), 2, "is missing");
    fs::write(path.join("manifest.sha256"), " ".repeat(2000)).unwrap();
    sh.refuses(&format!("backup verify {url}"), 2, "more than 1024 bytes");
    sh.refuses(&format!("backup create {url}.tar.gz"), 64, "not a tar");
    sh.refuses("backup create c --store-region r", 64, "for a bucket");
    sh.refuses("backup create s4://b", 64, "begins with s3://");
}

#[test]
fn the_backup_of_a_tiered_topic_can_be_restored_to_a_cluster_with_or_without_an_object_store() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok(
        "topic create t -p 1 -c tiered=on -c tier.upload.interval=10ms -c local.retention.ms=1ms",
    );
    sh.feed("produce t", "a\nb\n");
    retry("the eviction", || {
        let run = sh.run("tier status t -o json");
        let status: Value = run.stdout.parse().unwrap_or_default();
        (status["partitions"][0]["replicas"][0]["local_start"] == 2)
            .then_some(())
            .ok_or(run)
    });
    sh.ok("backup create b");
    sh.ok("backup restore b --as copy");
    assert_eq!(sh.values("copy"), "0:a,1:b,");

    // Brokers with seeds have no store by default.
    let cluster = start_cluster(launches(dir.path(), 3, &[]));
    let address = cluster.seeds()[0].clone();
    let sh = Shell::new(&dir, &address);
    sh.ok("cluster health --wait healthy --timeout 55s");
    sh.refuses("backup restore b -c tiered=on", 1, "needs a store");
    let report = sh.run("backup restore b -o json").json_with_status(2);
    report["warnings"][0]
        .as_str()
        .unwrap()
        .assert_has("without tiered storage");
    assert_eq!(sh.values("t"), "0:a,1:b,");
}
