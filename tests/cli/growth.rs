//! Topics from the time when the cluster had a single broker.

use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::command_line::Broker;
use highwater_tests::waiting::until;
use serde_json::Value;

use crate::output::{Outcome as _, len};
use crate::rejoin::{ok, until_healthy};
use crate::shell::{At, Cli as _};

/// The number of nodes in a list of the topic's first partition.
fn count(cluster: &ClusterProcess, topic: &str, list: &str) -> usize {
    let listed = ok(cluster, &format!("partition list {topic} -o json"), "");
    let listed: Value = serde_json::from_str(&listed).unwrap();
    len(&listed.get("partitions").unwrap_or(&listed)[0][list])
}

#[test]
fn only_a_topic_that_named_no_number_of_replicas_gets_more_when_brokers_join() {
    let mut cluster = ClusterProcess::start(1, QUICK);
    ok(&cluster, "topic create orders", "");
    ok(&cluster, "topic create scratch -r 1", "");
    ok(&cluster, "produce orders", "early\n");
    cluster.terminate(0);
    cluster.restart(0);
    cluster.add();
    cluster.add();
    until("it has grown", || count(&cluster, "orders", "isr") == 3);
    until_healthy(&cluster);
    assert_eq!(count(&cluster, "scratch", "replicas"), 1);
    assert_eq!(ok(&cluster, "consume orders -o start -e", ""), "early\n");
}

#[test]
fn a_restored_or_applied_topic_grows_only_if_its_original_did() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("b").display().to_string();
    let mut cluster = ClusterProcess::start(1, QUICK);
    ok(&cluster, "topic create restored applied", "");
    ok(&cluster, "topic create restored-one applied-one -r 1", "");
    let create = format!("backup create {backup} --topic restored,restored-one");
    ok(&cluster, &create, "");
    let exported = ok(&cluster, "apply --export", "");
    let delete = "topic delete restored restored-one applied applied-one -y";
    ok(&cluster, delete, "");
    ok(&cluster, &format!("backup restore {backup}"), "");
    ok(&cluster, "apply -", &exported);
    cluster.add();
    for topic in ["restored", "applied"] {
        until("it has grown", || count(&cluster, topic, "isr") == 2);
        assert_eq!(count(&cluster, &format!("{topic}-one"), "replicas"), 1);
    }
    ok(&cluster, "apply - --dry-run", &exported);
}

#[test]
fn a_topic_that_is_recovered_from_a_store_grows_only_if_its_original_did() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("file://{}/store", dir.path().display());
    let setting = format!("tier.store={store}");
    let old = Broker::start_in(&dir.path().join("old"), &["--set", &setting]);
    old.ok("topic create open -p 1 -c tiered=on");
    old.ok("topic create one -p 1 -r 1 -c tiered=on");
    old.feed("produce open", "a\n");
    old.feed("produce one", "a\n");
    old.ok("tier flush");
    let mut cluster = ClusterProcess::start(1, QUICK);
    let new = At(cluster.seeds()[0].clone());
    for topic in ["open", "one"] {
        let recover = format!("tier recover {store} --topic {topic}");
        new.run(&recover).exits_with(2, "no store of its own");
    }
    cluster.add();
    until("it has grown", || count(&cluster, "open", "isr") == 2);
    assert_eq!(count(&cluster, "one", "replicas"), 1);
}
