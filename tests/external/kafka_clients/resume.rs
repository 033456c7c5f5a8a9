//! Transactions that another producer commits with a stored identity, as Flink's exactly-once sink does.

use std::process::Stdio;

use highwater_client::TopicDescription;
use highwater_rig::number_of;
use highwater_tests::command_line::{first_lines, wait};
use highwater_tests::embedded;
use highwater_tests::waiting::{eventually, until_topic};
use tokio::task::block_in_place;

use super::{Runtime, requests, scenario, start_with, values};

/// The records that the driver writes, each in a transaction of its own.
const STEPS: [&str; 5] = [
    "twice",
    "unchained 1",
    "unchained 2",
    "unchained 3",
    "open at the change",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_flink_style_resumed_commit_is_idempotent_and_survives_coordinator_failover() {
    let mut cluster = start_with(|config| config.coordinators.transaction_partitions = 1).await;
    let topics = [(Runtime::Java4, "java-4"), (Runtime::Java3, "java-3")];
    let mut jobs = topics.map(|(runtime, topic)| {
        let mut job = scenario(runtime, &format!("Resume.java {topic}"), &cluster);
        job.stdin(Stdio::piped()).stdout(Stdio::piped());
        job.spawn().unwrap()
    });
    for job in &mut jobs {
        assert_eq!(block_in_place(|| first_lines(job, 1)), ["checkpointed"]);
    }
    let versions: Vec<_> = requests(&cluster, "EndTxn").await.into_keys().collect();
    assert_eq!(versions, [4, 5], "both protocols have committed");

    // The start of the drivers may have stalled a broker, and the coordinator needs a successor.
    let is_whole = |log: &TopicDescription| {
        let partition = &log.partitions[0];
        partition.leader.is_some() && partition.isr.len() == partition.replicas.len()
    };
    let client = embedded::client(&cluster).await;
    let admin = client.admin();
    let log = until_topic(&admin, "__transactions", "it is in sync", is_whole).await;
    let coordinator = log.partitions[0].leader.unwrap();
    cluster.kill(number_of(coordinator)).await.unwrap();
    for job in &mut jobs {
        drop(job.stdin.take());
    }
    for job in &mut jobs {
        assert!(block_in_place(|| wait(job)).success());
    }
    for (_, topic) in topics {
        let is_complete = || async { values(&cluster, topic).await == STEPS };
        eventually("every record is committed once", is_complete).await;
    }
    cluster.shutdown().await.unwrap();
}
