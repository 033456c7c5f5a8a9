//! Backups that a URL names. Those that need an S3 server are in `tests/external/buckets.rs`.

use std::fs;

use highwater_tests::command_line::Broker;

use crate::shell::{Cli as _, Shell};

#[test]
fn a_store_has_the_files_of_a_directory() {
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
