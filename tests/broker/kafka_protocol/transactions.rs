//! Transactions of clients that add partitions themselves.

use highwater_client::{Client, ProducerRecord};
use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::{INVALID_TOPIC, NONE, NOT_COORDINATOR};
use highwater_kafka::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use highwater_kafka::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use highwater_kafka::messages::end_txn::EndTxnRequest;
use highwater_tests::embedded::start_broker;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::waiting::eventually;

use super::{TOPIC, connected, create, init_transactions, latest};

fn add_request(topic: &str, producer_id: i64, producer_epoch: i16) -> AddPartitionsToTxnRequest {
    AddPartitionsToTxnRequest {
        transactional_id: "copy".to_owned(),
        producer_id,
        producer_epoch,
        topics: vec![AddPartitionsToTxnTopic {
            name: topic.to_owned(),
            partitions: vec![0],
        }],
    }
}

/// The log of the coordinators takes no markers, so the transaction would never end, and block its id.
#[tokio::test]
async fn a_transaction_with_the_log_of_the_coordinators_is_refused() {
    let (broker, mut client) = connected().await;
    create(&mut client);
    for version in ApiKey::AddPartitionsToTxn.versions() {
        let (producer_id, producer_epoch) = init_transactions(&mut client, "copy");
        for (topic, expected) in [
            (TOPIC, NONE),
            ("__offsets", NONE),
            ("__transactions", INVALID_TOPIC),
        ] {
            let request = add_request(topic, producer_id, producer_epoch);
            let added = client.ask(&request, version);
            let result = &added.results_by_topic[0].results_by_partition[0];
            assert_eq!(result.partition_error_code, expected, "{topic}");
        }
        let end = EndTxnRequest {
            transactional_id: "copy".to_owned(),
            producer_id,
            producer_epoch,
            committed: true,
        };
        assert_eq!(client.ask(&end, 3).error_code, NONE);
    }
    init_transactions(&mut client, "copy");
    broker.shutdown().await.unwrap();
}

/// A first attempt of a commit that arrives during the next transaction must not commit half of it.
#[tokio::test]
async fn an_end_on_a_connection_that_its_producer_has_given_up_is_refused() {
    let (broker, mut given_up) = connected().await;
    create(&mut given_up);
    let (producer_id, producer_epoch) = init_transactions(&mut given_up, "copy");
    let add = add_request(TOPIC, producer_id, producer_epoch);
    let begin = |client: &mut KafkaConnection| {
        let added = client.ask(&add, 3);
        let result = &added.results_by_topic[0].results_by_partition[0];
        assert_eq!(result.partition_error_code, NONE);
    };
    let end = |client: &mut KafkaConnection, committed| {
        let request = EndTxnRequest {
            transactional_id: "copy".to_owned(),
            producer_id,
            producer_epoch,
            committed,
        };
        client.ask(&request, 3).error_code
    };
    begin(&mut given_up);
    let mut client = KafkaConnection::open(broker.kafka_address());
    assert_eq!(end(&mut client, true), NONE);
    begin(&mut client);
    assert_eq!(end(&mut given_up, true), NOT_COORDINATOR);
    assert_eq!(given_up.frame(), None, "the connection is closed");
    assert_eq!(end(&mut client, false), NONE);
    broker.shutdown().await.unwrap();
}

/// An application whose consumer reads from another cluster is the first to need them here.
#[tokio::test]
async fn offsets_in_a_transaction_create_the_coordinators_of_groups() {
    let broker = start_broker(|_| {}).await.unwrap();
    let request = AddOffsetsToTxnRequest {
        transactional_id: "copy".to_owned(),
        group_id: "billing".to_owned(),
        ..AddOffsetsToTxnRequest::default()
    };
    KafkaConnection::open(broker.kafka_address()).ask(&request, 3);
    let native = Client::connect(broker.address().to_string()).await.unwrap();
    eventually("their topic exists", || async {
        native.admin().describe_topic("__offsets").await.is_ok()
    })
    .await;
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn readers_of_committed_records_find_no_time_in_an_open_transaction() {
    let (broker, mut client) = connected().await;
    create(&mut client);
    let mut find = |isolation_level| {
        let mut request = latest(0);
        request.isolation_level = isolation_level;
        client.ask(&request, 7).topics[0].partitions[0].offset
    };
    let native = Client::connect(broker.address().to_string()).await.unwrap();
    let mut producer = native.transactional("copy").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let sent = transaction.enqueue(ProducerRecord::new(TOPIC, "a"));
    sent.await.unwrap().await.unwrap();
    assert_eq!([find(0), find(1)], [0, -1]);
    transaction.commit().await.unwrap();
    eventually("the record is found", || std::future::ready(find(1) == 0)).await;
    broker.shutdown().await.unwrap();
}
