//! Topics with the settings that Kafka's tools give them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use highwater_broker::EmbeddedBroker;
use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::delete_records::*;
use highwater_kafka::messages::describe_configs::*;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{ProducerId, Timestamp};
use highwater_protocol::record::{RecordIter, RecordLimits};
use highwater_protocol::record_batch::set_producer;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::raw::stamp_of;
use uuid::Uuid;

use super::{
    TOPIC, append, batch, connected, creation, fetch, latest, new_topic, produce, with_topic,
};

const TOPIC_RESOURCE: i8 = 2;
const OF_TOPIC: i8 = 1;

pub(super) fn create(client: &mut KafkaConnection, name: &str, configs: &[(&str, &str)]) -> i16 {
    let request = creation(vec![new_topic(name, configs)]);
    client.ask(&request, 7).topics[0].error_code
}

/// Asks for these settings of a topic, or for all.
pub(super) fn describing(topic: &str, keys: Option<Vec<String>>) -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.to_owned(),
            configuration_keys: keys,
        }],
        ..DescribeConfigsRequest::default()
    }
}

async fn with_setting(key: &str, value: &str) -> (EmbeddedBroker, KafkaConnection, Uuid) {
    let (broker, mut client) = connected().await;
    assert_eq!(create(&mut client, TOPIC, &[(key, value)]), NONE);
    let id = super::create(&mut client);
    (broker, client, id)
}

#[tokio::test]
async fn a_log_append_time_topic_stamps_records_with_the_broker_time() {
    let (broker, mut client, id) = with_setting("message.timestamp.type", "LogAppendTime").await;
    let mut records = batch(&["a", "b"]).to_vec();
    let first = stamp_of(ProducerId::new(7), 0, 0);
    set_producer(&mut records, Some(first));
    let records = records.into();
    let mut told = Vec::new();
    // The second one is a repetition, which gets the time of the first append.
    for _ in 0..2 {
        let result = append(&mut client, &produce(id, 9, -1, &records), 9);
        assert_eq!((result.error_code, result.base_offset), (NONE, 0));
        told.push(result.log_append_time_ms);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let fetched = client.ask(&fetch(id, 12, 0, 0), 12);
    let result = &fetched.responses[0].partitions[0];
    assert_eq!(result.high_watermark, 2);
    let fetched = result.records.clone().unwrap();
    let fetched = RecordIter::new(fetched, RecordLimits::default()).unwrap();
    let times: Vec<_> = fetched.map(|record| record.unwrap().timestamp).collect();
    let hour_ago = SystemTime::now() - Duration::from_secs(3600);
    let hour_ago = hour_ago.duration_since(UNIX_EPOCH).unwrap().as_millis();
    assert_eq!(times.len(), 2);
    assert_eq!(told, [times[0].millis(); 2]);
    let are_recent = times.iter().all(|time| time.millis() as u128 > hour_ago);
    assert!(are_recent, "{times:?}");
    let found = client.ask(&latest(times[0].millis()), 7);
    assert_eq!(found.topics[0].partitions[0].offset, 0);
    broker.shutdown().await.unwrap();
}

/// Clients tell the application about these records alone that they are at fault (KIP-467).
#[tokio::test]
async fn a_compacted_topic_refuses_keyless_records_and_returns_their_indexes() {
    let (broker, mut client, id) = with_setting("cleanup.policy", "compact").await;
    let mut builder = BatchBuilder::new(Compression::Zstd, None);
    for key in [Some("a"), None, Some(""), None] {
        let now = Timestamp::from_millis(1_700_000_000_000);
        builder.push(now, key.map(str::as_bytes), Some(b"x"), &[]);
    }
    let records = builder.build();
    for version in [7, 8, 13] {
        let result = append(&mut client, &produce(id, version, -1, &records), version);
        assert_eq!(result.error_code, INVALID_RECORD);
        let errors = result.record_errors.iter();
        let named: Vec<_> = errors.map(|error| error.batch_index).collect();
        assert_eq!(named, if version < 8 { vec![] } else { vec![1, 3] });
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_batch_is_refused_if_any_record_timestamp_is_too_old() {
    const DAY_MS: i64 = 86_400_000;
    let (broker, mut client, id) =
        with_setting("message.timestamp.before.max.ms", "86400000").await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now = i64::try_from(now.as_millis()).unwrap();
    let (recent, old) = (now - DAY_MS / 2, now - 2 * DAY_MS);
    let cases: [([i64; 3], i16, &[i32]); 4] = [
        ([now, old, now], INVALID_TIMESTAMP, &[1]),
        ([old, now, old], INVALID_TIMESTAMP, &[0, 2]),
        ([now, recent, now], NONE, &[]),
        // A record without a timestamp has no age.
        ([-1, now, -1], NONE, &[]),
    ];
    for codec in [Compression::None, Compression::Zstd] {
        for (times, code, at_fault) in cases {
            let mut builder = BatchBuilder::new(codec, None);
            for time in times {
                builder.push(Timestamp::from_millis(time), None, Some(b"x"), &[]);
            }
            let result = append(&mut client, &produce(id, 9, -1, &builder.build()), 9);
            assert_eq!(result.error_code, code, "{codec} {times:?}");
            let errors = result.record_errors.iter();
            let named: Vec<_> = errors.map(|error| error.batch_index).collect();
            assert_eq!(named, at_fault, "{codec} {times:?}");
        }
    }
    broker.shutdown().await.unwrap();
}

/// The error code, and the new log start.
fn delete_records(client: &mut KafkaConnection, offset: i64, version: i16) -> (i16, i64) {
    let name = TOPIC.to_owned();
    let partitions = vec![DeleteRecordsPartition {
        partition_index: 0,
        offset,
    }];
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic { name, partitions }],
        timeout_ms: 10_000,
    };
    let response = client.ask(&request, version);
    let deleted = &response.topics[0].partitions[0];
    (deleted.error_code, deleted.low_watermark)
}

#[tokio::test]
async fn deleting_records_of_a_compacted_topic_violates_its_policy() {
    let (broker, mut client, _) = with_setting("cleanup.policy", "compact").await;
    for version in ApiKey::DeleteRecords.versions() {
        let result = delete_records(&mut client, -1, version);
        assert_eq!(result, (POLICY_VIOLATION, -1), "{version}");
    }
    broker.shutdown().await.unwrap();
}

/// librdkafka sends -1001 for an offset that was not set. That must not delete all records.
#[tokio::test]
async fn delete_records_refuses_an_unset_or_out_of_range_offset() {
    let (broker, mut client, id) = with_topic().await;
    client.ask(&produce(id, 9, -1, &batch(&["a", "b"])), 9);
    for (offset, expected) in [
        (-1001, (OFFSET_OUT_OF_RANGE, -1)),
        (3, (OFFSET_OUT_OF_RANGE, -1)),
        (1, (NONE, 1)),
        (-1, (NONE, 2)),
    ] {
        let result = delete_records(&mut client, offset, 2);
        assert_eq!(result, expected, "{offset}");
    }
    broker.shutdown().await.unwrap();
}

/// Topics can be created with a codec. Tools try for ever to remove a setting that is shown although nobody has made
/// it.
#[tokio::test]
async fn topics_show_the_settings_that_they_were_given() {
    let (broker, mut client) = connected().await;
    for codec in ["gzip", "snappy", "lz4", "zstd", "uncompressed", "producer"] {
        let configs = [("compression.type", codec), ("cleanup.policy", "compact")];
        assert_eq!(create(&mut client, codec, &configs), NONE, "{codec}");
    }
    let unknown = create(&mut client, "x", &[("compression.type", "rar")]);
    assert_eq!(unknown, INVALID_CONFIG);

    let described = client.ask(&describing("lz4", None), 4).results.remove(0);
    assert_eq!(described.error_code, NONE);
    let configs = described.configs.into_iter();
    let configs = configs.map(|one| (one.name, (one.value.unwrap(), one.config_source)));
    let configs: BTreeMap<_, _> = configs.collect();
    assert_eq!(configs["compression.type"], ("lz4".to_owned(), OF_TOPIC));
    assert_eq!(configs["cleanup.policy"], ("compact".to_owned(), OF_TOPIC));
    let own = configs.values().filter(|(_, source)| *source == OF_TOPIC);
    assert_eq!(own.count(), 2, "{configs:?}");
    broker.shutdown().await.unwrap();
}
