//! What 07874dc and 52977083 call by different names works under both.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{
    BalanceStatus, BrokerDescription, Client, ClusterDescription, Election, NewTopic, NodeId,
    Offset, PartitionId, PartitionName, PartitionOutcome, ProducerRecord, QuorumDescription,
    ReadError, Reader, ReplicaMove, Start, Until,
};
use highwater_protocol::messages as m;
use highwater_verify::file::read_history;
use highwater_verify::{Plan, Workload};
use serde_json::json;

use crate::support::soon;

const P0: PartitionId = PartitionId::new(0);
const P1: PartitionId = PartitionId::new(1);

/// A broker with topics of two partitions.
async fn broker_with(topics: &[&str]) -> (EmbeddedBroker, Client) {
    let broker = soon(EmbeddedBroker::start()).await.unwrap();
    let address = broker.address().to_string();
    let client = soon(Client::connect(address)).await.unwrap();
    for topic in topics {
        let topic = NewTopic::new(*topic).partitions(2);
        soon(client.admin().create_topic(topic)).await.unwrap();
    }
    (broker, client)
}

/// The place of the next record, as `orders/1@2`.
async fn next(reader: &mut Reader) -> String {
    let record = soon(reader.next()).await.unwrap().unwrap();
    format!("{}/{}@{}", record.topic, record.partition, record.offset)
}

#[test]
fn producer_record_to_builds_the_same_records_as_new_and_tombstone() {
    let record = ProducerRecord::to("t").key("k");
    assert_eq!(record, ProducerRecord::tombstone("t", "k"));
    assert_eq!(record.value("v"), ProducerRecord::new("t", "v").key("k"));
}

#[tokio::test]
async fn a_bare_partition_id_refers_to_the_first_topic_of_the_reader() {
    let (_broker, client) = broker_with(&["orders", "bills"]).await;
    let producer = client.producer().build();
    for (topic, partition) in [("orders", P0), ("orders", P1), ("bills", P1)] {
        let written = producer.enqueue_many(topic, Some(partition), ["a", "b", "c"]);
        soon(soon(written).await.unwrap()).await.unwrap();
    }
    let at = |offset| Start::Offset(Offset::new(offset));
    let bills = Arc::new(PartitionName::new("bills", P1));
    let reader = client.reader("orders").topics(["bills"]).start(Start::End);
    let mut reader = soon(reader.start_at(P1, at(2)).build()).await.unwrap();
    assert_eq!(reader.topic().as_str(), "orders");
    assert_eq!(next(&mut reader).await, "orders/1@2");

    reader.pause([P1]);
    reader.seek(P1, Offset::new(2)).unwrap();
    reader.seek(&bills, Offset::new(2)).unwrap();
    assert_eq!(next(&mut reader).await, "bills/1@2");
    reader.seek(P0, Offset::new(2)).unwrap();
    assert_eq!(next(&mut reader).await, "orders/0@2");
    reader.resume([P1]);
    assert_eq!(next(&mut reader).await, "orders/1@2");

    let absent = PartitionId::new(2);
    let error = reader.seek(absent, Offset::new(0)).unwrap_err();
    assert!(
        matches!(error, ReadError::UnknownPartition { partitions: 2, .. }),
        "{error}"
    );

    // Positions can be handed on, whatever the type of their keys.
    let mut successor = client.reader("orders").until(Until::End);
    for (partition, offset) in reader.positions() {
        successor = successor.start_at(partition, Start::Offset(offset));
    }
    let mut successor = soon(successor.build()).await.unwrap();
    assert!(soon(successor.next()).await.unwrap().is_none());
}

#[tokio::test]
async fn admin_descriptions_have_both_the_old_and_the_new_field_names() {
    let (_broker, client) = broker_with(&["orders"]).await;
    let admin = client.admin();
    let measured = async {
        loop {
            let cluster = admin.describe_cluster().await.unwrap();
            let broker = &cluster.brokers[0];
            if broker.silent_ms.is_some() && broker.disk_total_bytes > Some(0) {
                return cluster;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let cluster: ClusterDescription = soon(measured).await;
    let broker: &BrokerDescription = &cluster.brokers[0];
    let node = broker.node_id;
    assert_eq!(cluster.controller, Some(node));
    assert_eq!(
        broker.silent_for,
        broker.silent_ms.map(Duration::from_millis)
    );
    assert_eq!(broker.disk_free, broker.disk_free_bytes);
    assert_eq!(broker.disk_total, broker.disk_total_bytes);
    let quorum: QuorumDescription = soon(admin.describe_quorum()).await.unwrap();
    assert_eq!((quorum.leader, quorum.leader_id), (node, node));

    let (cluster, quorum) = (json!(cluster), json!(quorum));
    for name in ["controller", "controller_id"] {
        assert_eq!(cluster[name], json!(node));
    }
    for name in ["leader", "leader_id"] {
        assert_eq!(quorum[name], json!(node));
    }
    for name in ["disk_free", "disk_total"] {
        let broker = &cluster["brokers"][0];
        assert!(broker[name].is_u64());
        assert_eq!(broker[name], broker[format!("{name}_bytes")]);
    }

    // What programs build is still the message of the protocol.
    let partitions: [m::TopicPartition; 1] = [PartitionName::new("orders", P1)];
    let moves: Vec<m::ReplicaMove> = vec![ReplicaMove {
        topic: "orders".to_owned(),
        partition: P1,
        replicas: Some(vec![node]),
    }];
    let elected = admin.elect_leaders(Election::Preferred, Some(&partitions));
    let mut outcomes: Vec<PartitionOutcome> = soon(elected).await.unwrap();
    outcomes.extend(soon(admin.move_replicas(moves)).await.unwrap());
    assert_eq!(outcomes.len(), 2);
    for outcome in outcomes {
        assert_eq!([outcome.partition, outcome.name], ["orders/1", "orders/1"]);
    }
}

#[test]
fn balance_status_also_gives_heals_in_ms_as_a_duration() {
    let message = m::BalanceResponse {
        moves: Vec::new(),
        waiting: 0,
        paused: None,
        absent: vec![m::AbsentNode {
            node_id: NodeId::new(3),
            replicas: 1,
            heals_in_ms: Some(1500),
        }],
    };
    let status = BalanceStatus::from(message.clone());
    assert_eq!(status.absent[0].heals_in, Some(Duration::from_millis(1500)));
    assert_eq!(json!(status), json!(message));
}

#[tokio::test]
async fn a_workload_tells_its_progress_and_what_its_final_read_saw() {
    let (broker, _client) = broker_with(&["checked"]).await;
    let seeds = [broker.address().to_string()];
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history");
    let mut plan = Plan::new("checked", 2);
    plan.file = Some(file.clone());
    let load = soon(Workload::start_plan(&seeds, plan)).await.unwrap();
    soon(async {
        while load.acked_in(1) == 0 || load.state().acked == 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
    assert_eq!(load.acked_in(2), 0);
    let stopped = soon(load.stop()).await.unwrap();
    let _verdict = soon(stopped.check(&seeds)).await.unwrap();

    let history = read_history(&file).unwrap();
    let partition = &history.partitions[1];
    let read = &partition.finals[0];
    assert!(partition.final_saw(read, 0));
    assert!(!partition.final_saw(read, read.end));
}
