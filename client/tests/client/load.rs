//! What real brokers report about their load, their settings and their moves.

use std::time::{Duration, Instant};

use highwater_broker::EmbeddedCluster;
use highwater_client::{
    Admin, BrokerLoad, Client, LoadQuery, NewTopic, NodeId, Offset, PartitionId, ProducerRecord,
    ReplicaMove, sum_current, sum_history, sum_topics,
};

use crate::support::DEADLINE;

async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(began.elapsed() < DEADLINE, "never came about: {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Sends records of 32 KiB to partition 0, each in a batch of its own.
async fn produce(client: &Client, topic: &str, records: usize) {
    let producer = client.producer().build();
    for _ in 0..records {
        let record = ProducerRecord::new(topic, vec![7; 32 << 10]).partition(PartitionId::ZERO);
        producer.send(record).await.unwrap();
    }
}

async fn loads(admin: &Admin, query: &LoadQuery) -> Vec<BrokerLoad> {
    let cluster = admin.describe_cluster().await.unwrap();
    let loads = admin.describe_loads(&cluster, query, DEADLINE).await;
    loads.into_iter().map(|(_, load)| load.unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_traffic_statistics_count_each_produced_record_once_despite_replication() {
    let starting = EmbeddedCluster::start_with(3, |index, config| {
        config.rack = Some(format!("rack-{index}"));
        config.healing.moves_max += usize::from(index == 2);
    });
    let mut brokers = starting.await.unwrap();
    let client = Client::connect(&brokers.addresses()[0]).await.unwrap();
    let admin = client.admin();
    for name in ["orders", "idle"] {
        let topic = NewTopic::new(name).partitions(2).replicas(3);
        admin.create_topic(topic).await.unwrap();
    }
    produce(&client, "orders", 20).await;

    let query = LoadQuery::new().history(Duration::MAX).metrics().replicas();
    let all = until("the steps have all records", async || {
        let all = loads(&admin, &query).await;
        let steps = all.iter().flat_map(|load| &load.history);
        let stepped: u64 = steps.map(|step| step.produced_records).sum();
        let copies = all.iter();
        let copies = copies.filter_map(|load| load.replica("orders", PartitionId::ZERO));
        let complete = copies.filter(|copy| copy.log_end == Offset::new(20));
        (stepped == 20 && complete.count() == 3).then_some(all)
    })
    .await;
    let sum = |read: fn(&BrokerLoad) -> u64| all.iter().map(read).sum::<u64>();
    let bytes = sum(|load| load.total.produced_bytes);
    assert!((20 << 15..21 << 15).contains(&bytes), "{bytes}");
    assert_eq!(sum(|load| load.total.produced_records), 20);
    assert_eq!(sum(|load| load.recent.produced_batches), 20);
    assert_eq!(sum(|load| load.total.replication_received_bytes), 2 * bytes);
    assert!(sum(|load| load.total.produce.count) >= 20);
    let counted = all.iter().flat_map(|load| load.metric("produced_bytes"));
    assert_eq!(counted.map(|one| one.growth.unwrap()).sum::<u64>(), bytes);

    let topics = sum_topics(&all);
    let orders = topics["orders"];
    assert_eq!((orders.leaders, orders.records), (2, 20));
    assert_eq!((orders.led_bytes, orders.size_bytes), (bytes, 3 * bytes));
    assert!(orders.produced_bytes_per_second > 0);
    assert_eq!(topics["idle"].produced_bytes_per_second, 0);
    assert!(sum_current(&all).produced_bytes > 0.0);
    let history = sum_history(&all);
    assert!(history.iter().all(|step| step.end.millis() % 10_000 == 0));
    assert!(history.iter().any(|step| step.produce_p99_us > 0));
    for load in &all {
        let copy = load.replica("orders", PartitionId::ZERO).unwrap();
        assert_eq!(copy.followers.len(), if copy.is_leader { 2 } else { 0 });
        assert!(copy.written_bytes_per_second > 0);
        assert!(load.disk_total_bytes > load.current.disk_free_bytes);
        assert!(load.open_files.is_some_and(|files| files > 0));
        assert!(load.metrics.len() < 500, "{:?}", load.metrics);
    }
    let only = LoadQuery::new().only(["idle", "unknown"]);
    let one = admin.describe_load(NodeId::new(2), &only).await.unwrap();
    assert_eq!((one.node_id, one.topics.len()), (NodeId::new(2), 1));
    assert!(one.topics[0].replicas.is_empty() && one.history.is_empty() && one.metrics.is_empty());

    let cluster = admin.describe_cluster().await.unwrap();
    brokers.kill(1).await.unwrap();
    let compared = admin.cluster_settings(&cluster, DEADLINE).await;
    let differing = compared.settings.iter().filter(|setting| setting.differs);
    assert_eq!(differing.count(), 1, "{compared:?}");
    let first = &compared.settings[0];
    assert!(first.differs && first.key.contains("moves"), "{first:?}");
    let sources: Vec<_> = first.values.iter().map(|of| &*of.source).collect();
    assert_eq!(sources, ["default", "configuration"]);
    assert_eq!(compared.failed[0].0, NodeId::new(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_reassignment_reports_its_progress_and_remaining_time() {
    let starting = EmbeddedCluster::start_with(2, |_, config| {
        config.replication.catchup_rate = Some(64 << 10);
    });
    let brokers = starting.await.unwrap();
    let client = Client::connect(&brokers.addresses()[0]).await.unwrap();
    let admin = client.admin();
    let topic = NewTopic::new("orders").partitions(1).replicas(1);
    admin.create_topic(topic).await.unwrap();
    produce(&client, "orders", 150).await;
    let from = admin.describe_topic("orders").await.unwrap().partitions[0].replicas[0];
    let moved = ReplicaMove {
        topic: "orders".to_owned(),
        partition: PartitionId::ZERO,
        replicas: Some(vec![NodeId::new(3 - from.get())]),
    };
    admin.move_replicas(vec![moved]).await.unwrap();

    let mut done = 0;
    for _ in 0..2 {
        let progress = until("the copy gains on the leader", async || {
            let mut status = admin.balance_status().await.unwrap();
            let progress = status.moves.pop()?.progress?;
            (progress.done_bytes > done && progress.left_ms.is_some()).then_some(progress)
        })
        .await;
        assert!((150 << 15..151 << 15).contains(&progress.total_bytes));
        assert!(progress.done_bytes < progress.total_bytes, "{progress:?}");
        assert!(progress.left_ms > Some(0) && progress.bytes_per_second > 0);
        done = progress.done_bytes;
    }
}
