//! Transactions of the first version of the protocol, in which the producer keeps its epoch. No client of this version uses
//! it, so the test adds the partition in the name of its leader.

use std::time::{Duration, Instant};

use highwater_protocol::ids::{NodeId, PartitionId};
use highwater_protocol::internal_topics::partition_of_id;
use highwater_protocol::messages::{
    AbortTransactionRequest, CoordinatorKind, VerifyTransactionRequest,
};
use highwater_protocol::transaction_record::{
    TransactionResult, TransactionState, TransactionTopic, TransactionVersion,
};
use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::embedded::client_at;
use highwater_tests::health::{Health, index, node};
use highwater_tests::raw::RawClient;
use highwater_tests::transactions::{Brokers, Entry, RawProducer};

const KIND: CoordinatorKind = CoordinatorKind::Transaction;
/// Far above a failover on a busy machine, and far below the minute for brokers without fences.
const SOON: Duration = Duration::from_secs(30);
const WITHIN: Duration = Duration::from_secs(180);

/// Readers of committed records wait for the marker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_coordinator_promptly_resends_a_transaction_marker_if_the_partition_leader_is_killed() {
    lose_a_response(|cluster, leader| {
        cluster.kill(leader);
        cluster.restart(leader);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_marker_for_a_paused_leader_is_sent_to_the_new_leader() {
    lose_a_response(|_, _| {}).await;
}

/// Ends a transaction while the leader of its partition is paused. `then` runs when the result is decided.
async fn lose_a_response(then: fn(&mut ClusterProcess, usize)) {
    let mut cluster = ClusterProcess::start(4, QUICK);
    let admin = client_at(cluster.seeds()).await.admin();
    // Waits until there are three voters: the first broker is a quorum of its own before.
    let health = Health::of(cluster.seeds(), WITHIN).await;
    health.create("orders", 1, &[]).await;
    let topic = admin.describe_topic("orders").await.unwrap();
    let (topic_id, leader) = (topic.topic_id, topic.partitions[0].leader.unwrap());
    let leader = index(leader);
    let others = (0..4).filter(|index| *index != leader);
    let addresses = others.map(|index| cluster.address(index)).collect();
    let brokers = Brokers { addresses };
    // The coordinator must not need the leader for its own log. Otherwise it would decide only when there is another one.
    let _exists = brokers.coordinator(KIND, "any");
    let shards = admin.describe_topic(KIND.topic()).await.unwrap().partitions;
    let is_apart = |id: &String| {
        let shard = partition_of_id(id, shards.len() as u32).get() as usize;
        !shards[shard].replicas.contains(&node(leader))
    };
    let mut ids = (0..1000).map(|number| format!("billing-{number}"));
    let id = ids.find(is_apart).unwrap();
    let cluster_id = admin.describe_cluster().await.unwrap().cluster_id;

    // The first transaction opens the connection for markers.
    for is_lost in [false, true] {
        let producer = RawProducer::start(&brokers, &id, 60_000).unwrap();
        let add = VerifyTransactionRequest {
            transactional_id: id.clone(),
            identity: producer.identity.clone(),
            version: TransactionVersion::One,
            is_addition: true,
            topics: vec![TransactionTopic {
                topic_id,
                partitions: vec![PartitionId::ZERO],
            }],
        };
        let coordinator = brokers.coordinator(KIND, &id);
        let peer = RawClient::hello_as(coordinator, NodeId::new(7), Some(cluster_id));
        peer.unwrap().call(&add).unwrap();
        if is_lost {
            cluster.pause(leader);
        }
        let abort = AbortTransactionRequest {
            transactional_id: id.clone(),
            identity: producer.identity,
        };
        brokers.ask_coordinator(KIND, &id, &abort).unwrap();
        if is_lost {
            then(&mut cluster, leader);
        }
        let began = Instant::now();
        while brokers.describe(&id).state != TransactionState::CompleteAbort {
            assert!(began.elapsed() < SOON);
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    cluster.resume(leader);
    let marker = Entry::End(TransactionResult::Abort);
    let entries = brokers.read("orders", topic_id, PartitionId::ZERO);
    assert_eq!(entries, [marker.clone(), marker]);
}
