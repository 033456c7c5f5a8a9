//! The workload of `highwater verify` against followers.

use std::time::{Duration, Instant};

use highwater_client::{Client, NewTopic, Offset, OffsetSpec};
use highwater_verify::{AccountsPlan, Plan, Workload};

use crate::EmbeddedCluster;

const DEADLINE: Duration = Duration::from_secs(60);

/// The offset that the accounts reach. Every fifth transfer is aborted, and each takes two offsets of a partition.
const ACCOUNTS_END: u64 = 40;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_finds_nothing_wrong_with_what_followers_serve() {
    let racks = Vec::from(["a", "b", "c"].map(str::to_owned));
    let started = EmbeddedCluster::start_with(3, |index, config| {
        config.healing.disk_percent_max = 100;
        config.rack = Some(racks[index].clone());
        config.replication.follower_reads = true;
    });
    let cluster = started.await.unwrap();
    let seeds = cluster.addresses();
    let client = Client::builder().seeds(seeds).connect().await.unwrap();
    let admin = client.admin();
    for name in ["stream", "accounts"] {
        let topic = NewTopic::new(name).partitions(2).replicas(3);
        admin.create_topic(topic).await.unwrap();
    }
    let mut plan = Plan::new("stream", 2);
    plan.rate = Some(200);
    plan.rules.stale_ms_max = 1000;
    plan.accounts = Some(AccountsPlan {
        topic: "accounts".to_owned(),
        partitions: 2,
        tellers: 1,
    });
    let load = Workload::start_in_racks(seeds, plan, racks).await.unwrap();
    load.progress(200, DEADLINE).await.unwrap();
    let began = Instant::now();
    loop {
        let ends = admin.list_offsets("accounts", OffsetSpec::LastStable).await;
        let has_aborts = ends.unwrap()[0].offset >= Some(Offset::new(ACCOUNTS_END));
        if has_aborts && load.monitor().read_from_followers() > 100 {
            break;
        }
        assert!(began.elapsed() < DEADLINE, "too little was read in time");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    load.settle().await;
    let stopped = load.stop().await.unwrap();
    stopped.check(seeds).await.unwrap().expect_valid();
    cluster.shutdown().await.unwrap();
}
