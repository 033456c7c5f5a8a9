//! A record that a topic refuses costs the Rust producer no other.

use std::time::Duration;

use highwater_client::{Compression, ProducerRecord};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::CallRegistryRequest;
use highwater_tests::embedded::{client_of, read_texts, start_broker};
use highwater_tests::raw::RawClient;

const RECORDS: usize = 30;

const CONFIGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("max.message.bytes", "4096"),
    ("message.timestamp.after.max.ms", "3600000"),
    ("message.timestamp.before.max.ms", "3600000"),
    ("value.schema.validation", "id"),
];

/// A value with the schema id 1.
fn framed(text: impl std::fmt::Display) -> String {
    format!("\0\0\0\0\x01{text}")
}

fn good(number: usize) -> ProducerRecord {
    ProducerRecord::new("t", framed(number)).key(number.to_string())
}

fn bad_records() -> [(ProducerRecord, ErrorCode); 4] {
    // No codec makes these digits small enough.
    let digits = (1..2000_u64).map(|number| number.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_string());
    let large = ProducerRecord::new("t", framed(digits.collect::<String>()));
    let future = Timestamp::from_millis(1 << 45);
    [
        (large.key("k"), ErrorCode::BatchTooLarge),
        (ProducerRecord::new("t", framed(0)), ErrorCode::KeyRequired),
        (
            ProducerRecord::new("t", "plain").key("k"),
            ErrorCode::SchemaMismatch,
        ),
        (good(0).timestamp(future), ErrorCode::InvalidTimestamp),
    ]
}

#[tokio::test]
async fn a_refused_record_costs_only_itself_for_every_reason_and_position() {
    let broker = start_broker(|_| {}).await.unwrap();
    let mut raw = RawClient::hello(broker.address());
    raw.create_topic_with("t", 1, &CONFIGS);
    let request = CallRegistryRequest {
        method: "POST".to_owned(),
        target: "/subjects/t-value/versions".to_owned(),
        body: r#"{"schemaType":"JSON","schema":"{}"}"#.into(),
        is_relayed: false,
    };
    assert_eq!(raw.call(&request).unwrap().status, 200);
    let client = client_of(&broker).await;
    client.producer().build().send(good(0)).await.unwrap();
    let mut written = 1;
    // Records for each batch, the codec, and whether the broker knows the producer, which then has several batches in flight.
    for (batch_records, compression, is_known) in [
        (1, Compression::None, false),
        (1, Compression::None, true),
        (8, Compression::None, false),
        (8, Compression::Lz4, true),
    ] {
        for (bad, code) in bad_records() {
            for position in [0, RECORDS / 2 - 2, RECORDS] {
                let case = format!("{code:?} at {position} in batches of {batch_records}");
                let producer = client.producer().batch_records(batch_records);
                let producer = producer.compression(compression).build();
                if is_known {
                    producer.send(good(written)).await.unwrap();
                    written += 1;
                }
                let mut records = Vec::from_iter((written..written + RECORDS).map(good));
                records.insert(position, bad.clone());
                let mut results = producer.send_all(records).await;
                let error = results.remove(position).expect_err(&case);
                assert_eq!(error.broker_code(), Some(code), "{case}: {error}");
                assert!(!error.may_have_committed(), "{case}");
                for result in results {
                    let offset = result.expect(&case).offset.unwrap();
                    assert_eq!(offset.get(), written as u64, "{case}");
                    written += 1;
                }
                producer.close(Duration::from_secs(5)).await.expect(&case);
            }
        }
    }
    let expected = Vec::from_iter((0..written).map(framed));
    assert_eq!(read_texts(&client, "t").await, expected);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_producer_loses_no_record_beside_more_refused_ones_than_a_response_names() {
    let broker = start_broker(|_| {}).await.unwrap();
    RawClient::hello(broker.address()).create_topic_with("t", 1, &CONFIGS[..1]);
    let client = client_of(&broker).await;
    let producer = client.producer().build();
    let is_good = |number: &usize| number % 1200 == 1199;
    let records = (0..3600).map(|number| {
        if is_good(&number) {
            good(number)
        } else {
            ProducerRecord::new("t", "no key")
        }
    });
    let results = producer.send_all(records).await;
    for (number, result) in results.iter().enumerate() {
        assert_eq!(result.is_ok(), is_good(&number), "{number}: {result:?}");
    }
    assert_eq!(
        read_texts(&client, "t").await,
        [1199, 2399, 3599].map(framed)
    );
    broker.shutdown().await.unwrap();
}
