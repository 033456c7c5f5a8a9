//! Topics that demand their schema, as producers with Highwater's protocol see them.

use highwater_broker::EmbeddedBroker;
use highwater_client::ProducerRecord;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::{Acks, CallRegistryRequest};
use highwater_tests::embedded::{client_of, read_texts, start_broker};
use highwater_tests::raw::{RawClient, batch_of};
use highwater_tests::requests::produce_request;
use highwater_tests::waiting::eventually;

/// A broker whose topic `t` takes only JSON numbers from 0 on, with the schema id 1.
async fn with_topic() -> (EmbeddedBroker, RawClient, TopicId) {
    let broker = start_broker(|_| {}).await.unwrap();
    let mut client = RawClient::hello(broker.address());
    let topic_id = client.create_topic_with("t", 1, &[("value.schema.validation", "full")]);
    let request = CallRegistryRequest {
        method: "POST".to_owned(),
        target: "/subjects/t-value/versions".to_owned(),
        body: r#"{"schemaType":"JSON","schema":"{\"minimum\":0}"}"#.into(),
        is_relayed: false,
    };
    assert_eq!(client.call(&request).unwrap().status, 200);
    (broker, client, topic_id)
}

fn framed(number: i32) -> String {
    format!("\0\0\0\0\x01{number}")
}

fn record(number: i32) -> ProducerRecord {
    ProducerRecord::new("t", framed(number))
}

#[tokio::test]
async fn a_producer_reports_an_error_and_goes_on() {
    let (broker, ..) = with_topic().await;
    let client = client_of(&broker).await;
    let producer = client.producer().build();
    producer.send(record(1)).await.unwrap();
    let error = producer.send(record(-1)).await.unwrap_err();
    assert_eq!(error.broker_code(), Some(ErrorCode::SchemaMismatch));
    assert!(!error.may_have_committed());
    assert!(error.to_string().contains("record 0"), "{error}");
    producer.send(record(2)).await.unwrap();
    assert_eq!(read_texts(&client, "t").await, [1, 2].map(framed));
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_error_fails_its_transaction_and_the_next_one_commits() {
    let (broker, ..) = with_topic().await;
    let client = client_of(&broker).await;
    let mut producer = client.transactional("billing").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    assert!(transaction.send(record(-1)).await.is_err());
    transaction.abort().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    for number in [1, 2] {
        transaction.send(record(number)).await.unwrap();
    }
    transaction.commit().await.unwrap();
    let is_readable = || async { read_texts(&client, "t").await == [1, 2].map(framed) };
    eventually("the committed records can be read", is_readable).await;
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn batches_without_acknowledgements_are_validated_and_keep_their_order() {
    let (broker, mut client, topic_id) = with_topic().await;
    for number in [1, -1, 2, 3, -2] {
        let batch = batch_of([framed(number).as_bytes()]);
        client.send(&produce_request(
            topic_id,
            PartitionId::ZERO,
            Acks::None,
            batch,
        ));
    }
    client.append_value(topic_id, framed(4).as_bytes());
    assert_eq!(client.read_texts(topic_id), [1, 2, 3, 4].map(framed));
    broker.shutdown().await.unwrap();
}
