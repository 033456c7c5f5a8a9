//! What a client hears from a broker that does not lead its partition, and what tools hear of the producers in one.

use highwater_client::NewTopic;
use highwater_kafka::error::codes::{
    FENCED_LEADER_EPOCH, NONE, NOT_LEADER_OR_FOLLOWER, OFFSET_NOT_AVAILABLE,
};
use highwater_kafka::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use highwater_kafka::messages::offset_for_leader_epoch::*;
use highwater_tests::embedded::{client_of, start_cluster};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::waiting::retry;

use super::transactions::end;
use super::{
    TOPIC, append, batch, connected, create, fetch, init_transactions, latest, metadata, produce,
    produce_in_transaction, with_topic,
};

pub(super) fn end_of_epoch(leader_epoch: i32) -> OffsetForLeaderEpochRequest {
    let topic = TOPIC.to_owned();
    let partitions = vec![OffsetForLeaderPartition {
        leader_epoch,
        ..OffsetForLeaderPartition::default()
    }];
    OffsetForLeaderEpochRequest {
        topics: vec![OffsetForLeaderTopic { topic, partitions }],
        ..OffsetForLeaderEpochRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn not_leader_errors_in_produce_and_fetch_responses_name_the_current_leader() {
    let cluster = start_cluster(3, |_, _| {}).await.unwrap();
    let mut clients = [0, 1, 2].map(|at| KafkaConnection::open(cluster.broker(at).kafka_address()));
    let id = create(&mut clients[0]);
    let records = batch(&["a"]);
    let mut others = 0;
    for client in &mut clients {
        // A broker may hear of the topic later than the first one.
        let partition = retry("it knows the partition", || {
            let topic = client.ask(&metadata(), 12).topics.remove(0);
            let partition = topic.partitions.into_iter().next();
            partition.filter(|found| found.error_code == NONE).ok_or(())
        });
        let fetched = client.ask(&fetch(id, 16, 0, 0), 16);
        let result = &fetched.responses[0].partitions[0];
        if result.error_code == NONE {
            continue;
        }
        others += 1;
        let leader = (partition.leader_id, partition.leader_epoch);
        assert_eq!(result.error_code, NOT_LEADER_OR_FOLLOWER);
        let told = &result.current_leader;
        assert_eq!((told.leader_id, told.leader_epoch), leader);
        assert_eq!(fetched.node_endpoints.len(), 1);
        assert_eq!(fetched.node_endpoints[0].node_id, leader.0);

        let produced = client.ask(&produce(id, 13, -1, &records), 13);
        let result = &produced.responses[0].partition_responses[0];
        assert_eq!(result.error_code, NOT_LEADER_OR_FOLLOWER);
        let told = &result.current_leader;
        assert_eq!((told.leader_id, told.leader_epoch), leader);
        let endpoint = &produced.node_endpoints[0];
        let known = [0, 1, 2].map(|at| cluster.broker(at).kafka_address().port());
        assert!(known.iter().any(|port| i32::from(*port) == endpoint.port));
    }
    assert_eq!(others, 2);
    cluster.shutdown().await.unwrap();
}

/// After a restart, a broker leads its partitions in a later epoch.
#[tokio::test]
async fn clients_are_told_the_new_epoch_of_the_same_leader() {
    let (mut broker, _, id) = with_topic().await;
    broker.stop().await.unwrap();
    broker.restart().await.unwrap();
    let mut client = KafkaConnection::open(broker.kafka_address());
    let mut outdated = fetch(id, 16, 0, 0);
    outdated.topics[0].partitions[0].current_leader_epoch = 0;
    let fetched = client.ask(&outdated, 16);
    let result = &fetched.responses[0].partitions[0];
    assert_eq!(result.error_code, FENCED_LEADER_EPOCH);
    assert!(result.current_leader.leader_epoch > 0);
    assert_eq!(fetched.node_endpoints.len(), 1);
    broker.shutdown().await.unwrap();
}

/// After a change of the leader, consumers ask for this to find out whether the log was truncated.
#[tokio::test]
async fn offset_for_leader_epoch_returns_the_start_offset_of_the_next_epoch() {
    let (mut broker, mut client) = connected().await;
    let request = produce(create(&mut client), 13, -1, &batch(&["a", "b"]));
    client.ask(&request, 13);
    broker.stop().await.unwrap();
    broker.restart().await.unwrap();
    let mut client = KafkaConnection::open(broker.kafka_address());
    assert_eq!(append(&mut client, &request, 13).base_offset, 2);
    let request = end_of_epoch(0);
    for version in 2..=4 {
        let end = &client.ask(&request, version).topics[0].partitions[0];
        let found = (end.error_code, end.leader_epoch, end.end_offset);
        assert_eq!(found, (NONE, 0, 2));
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_no_end_to_start_at_until_its_restore_is_complete() {
    let (broker, mut client) = connected().await;
    let admin = client_of(&broker).await.admin();
    let locked = NewTopic::new(TOPIC).partitions(1).config("restore.id", "7");
    admin.create_topic(locked).await.unwrap();
    let mut code = |at| client.ask(&latest(at), 9).topics[0].partitions[0].error_code;
    retry("it has a leader", || {
        (code(-2) == NONE).then_some(()).ok_or("none")
    });
    assert_eq!([code(-1), code(1)], [OFFSET_NOT_AVAILABLE; 2]);
    let unlock = admin.alter_configs(TOPIC, [("restore.id", None::<&str>)]);
    unlock.await.unwrap();
    retry("it has an end", || {
        (code(-1) == NONE).then_some(()).ok_or("none")
    });
}

/// Consumers take this epoch for that of their position, and check it against the next leader.
#[tokio::test]
async fn list_offsets_returns_the_leader_epoch_of_the_record_at_the_offset() {
    let (mut broker, mut client, id) = with_topic().await;
    let request = produce(id, 13, -1, &batch(&["a", "b"]));
    client.ask(&request, 13);
    broker.stop().await.unwrap();
    broker.restart().await.unwrap();
    let mut client = KafkaConnection::open(broker.kafka_address());
    assert_eq!(append(&mut client, &request, 13).base_offset, 2);
    let present = client.ask(&metadata(), 12).topics[0].partitions[0].leader_epoch;
    assert!(present > 0);
    // The end, the start, the start on the local disk, the last one in tiered storage, and two times.
    for (timestamp, offset, epoch) in [
        (-1, 4, present),
        (-2, 0, 0),
        (-4, 0, 0),
        (-5, -1, -1),
        (1, 0, 0),
        (i64::MAX, -1, -1),
    ] {
        let listed = client.ask(&latest(timestamp), 9);
        let found = &listed.topics[0].partitions[0];
        let found = (found.error_code, found.offset, found.leader_epoch);
        assert_eq!(found, (NONE, offset, epoch), "{timestamp}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn describe_producers_returns_the_start_offset_of_an_open_transaction() {
    let (broker, mut client, id) = with_topic().await;
    let asking = DescribeProducersRequest {
        topics: vec![TopicRequest {
            name: TOPIC.to_owned(),
            partition_indexes: vec![0],
        }],
    };
    // No coordinator has written a marker before the first transaction.
    for (start, coordinator_epoch) in [(0, -1), (2, 0)] {
        let producer = init_transactions(&mut client, "copy");
        let request = produce_in_transaction(id, 13, producer, "a");
        assert_eq!(append(&mut client, &request, 13).error_code, NONE);

        let described = client.ask(&asking, 0);
        let partition = &described.topics[0].partitions[0];
        assert_eq!(partition.error_code, NONE);
        let [state] = &partition.active_producers[..] else {
            panic!("{partition:?}");
        };
        assert_eq!(state.producer_id, producer.0);
        assert_eq!(state.current_txn_start_offset, start);
        assert_eq!(state.last_sequence, 0);
        assert_eq!(state.coordinator_epoch, coordinator_epoch);
        assert_eq!(end(&mut client, producer, true, 5), NONE);
    }
    broker.shutdown().await.unwrap();
}
