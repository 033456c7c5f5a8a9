//! What a fetch gets of several partitions, and of a log that differs from the one that its client has read.

use highwater_kafka::error::codes::*;
use highwater_kafka::messages::delete_topics::DeleteTopicsRequest;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchResponse};
use highwater_protocol::record_batch::Batches;
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::waiting::until;
use uuid::Uuid;

use super::transactions::end;
use super::{
    TOPIC, append, batch, connected, create, creation, fetch, init_transactions, new_topic,
    produce, produce_in_transaction, with_topic,
};

const VERSION: i16 = 12;

/// The epochs of a fetch without a session, and of one that begins a session.
const SESSION_EPOCHS: [i32; 2] = [-1, 0];

/// A fetch of `TOPIC` from an offset, which does not wait.
fn from(offset: i64) -> FetchRequest {
    fetch(Uuid::nil(), VERSION, offset, 0)
}

/// Appends a batch with one record.
fn write(client: &mut KafkaConnection, partition: i32) {
    let mut request = produce(Uuid::nil(), VERSION, -1, &batch(&["a"]));
    request.topic_data[0].partition_data[0].index = partition;
    assert_eq!(append(client, &request, VERSION).error_code, NONE);
}

/// The number of batches of each partition.
fn batch_counts(response: &FetchResponse) -> Vec<usize> {
    let partitions = response.responses[0].partitions.iter();
    let records = partitions.map(|one| one.records.as_deref().unwrap());
    records.map(|bytes| Batches::new(bytes).count()).collect()
}

#[tokio::test]
async fn a_fetch_exceeds_its_limits_only_for_the_first_batch() {
    let (broker, mut client) = connected().await;
    let mut topic = new_topic(TOPIC, &[]);
    topic.num_partitions = 3;
    let created = client.ask(&creation(vec![topic]), 7);
    assert_eq!(created.topics[0].error_code, NONE);
    for partition in [0, 0, 1, 1, 2, 2] {
        write(&mut client, partition);
    }
    let one = i32::try_from(batch(&["a"]).len()).unwrap();
    let all = 6 * one;
    let asking = |max_bytes: i32, limits: [i32; 3]| {
        let mut request = from(0);
        request.max_bytes = max_bytes;
        let partitions = (0..).zip(limits).map(|(partition, limit)| FetchPartition {
            partition,
            partition_max_bytes: limit,
            ..FetchPartition::default()
        });
        request.topics[0].partitions = partitions.collect();
        request
    };
    for (max_bytes, limits, expected) in [
        (all, [all; 3], [2, 2, 2]),
        (0, [all; 3], [1, 0, 0]),
        (3 * one - 1, [all; 3], [2, 0, 0]),
        (3 * one, [all; 3], [2, 1, 0]),
        (all, [0; 3], [1, 0, 0]),
        (all, [one, one - 1, one], [1, 0, 1]),
        // Kafka fills the limit of the first partition with a part of its second batch.
        (2 * one, [one + 1, all, all], [1, 0, 0]),
    ] {
        for session_epoch in SESSION_EPOCHS {
            let mut request = asking(max_bytes, limits);
            request.session_epoch = session_epoch;
            let counts = batch_counts(&client.ask(&request, VERSION));
            assert_eq!(counts, expected, "{request:?}");
        }
    }

    let mut full = asking(0, [all; 3]);
    full.topics[0].partitions[2].fetch_offset = 3;
    let beyond = &client.ask(&full, VERSION).responses[0].partitions[2];
    assert_eq!(beyond.error_code, OFFSET_OUT_OF_RANGE);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_that_names_its_last_epoch_learns_at_once_where_the_log_differs() {
    let (mut broker, mut client, _) = with_topic().await;
    write(&mut client, 0);
    broker.stop().await.unwrap();
    broker.restart().await.unwrap();
    let mut client = KafkaConnection::open(broker.kafka_address());
    write(&mut client, 0);
    let second = client.ask(&from(1), VERSION);
    let records = second.responses[0].partitions[0].records.as_deref();
    let (header, _) = Batches::new(records.unwrap()).next().unwrap().unwrap();
    let latest = header.leader_epoch.unwrap().get().cast_signed();
    for (offset, epoch, code, diverging, batches) in [
        (1, 0, NONE, (-1, -1), 1),
        (1, latest, NONE, (-1, -1), 1),
        (2, 0, NONE, (0, 1), 0),
        (9, latest, NONE, (latest, 2), 0),
        (2, latest + 1, OFFSET_OUT_OF_RANGE, (-1, -1), 0),
        (-1, 0, OFFSET_OUT_OF_RANGE, (-1, -1), 0),
    ] {
        for session_epoch in SESSION_EPOCHS {
            // The connection would give up before the end of this wait.
            let mut request = fetch(Uuid::nil(), VERSION, offset, 300_000);
            request.session_epoch = session_epoch;
            request.topics[0].partitions[0].last_fetched_epoch = epoch;
            let response = client.ask(&request, VERSION);
            let result = &response.responses[0].partitions[0];
            let told = &result.diverging_epoch;
            let found = (result.error_code, (told.epoch, told.end_offset));
            assert_eq!(found, (code, diverging), "{request:?}");
            assert_eq!(batch_counts(&response), [batches], "{request:?}");
        }
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_waiting_fetch_is_told_that_its_topic_was_deleted() {
    let (broker, mut client) = connected().await;
    let mut waiting = KafkaConnection::open(broker.kafka_address());
    let deletion = DeleteTopicsRequest {
        topic_names: vec![TOPIC.to_owned()],
        ..DeleteTopicsRequest::default()
    };
    // The end of the leadership races with the publication of the metadata.
    for _ in 0..10 {
        let id = create(&mut client);
        waiting.send(&fetch(id, 16, 0, 300_000), 16);
        assert_eq!(client.ask(&deletion, 4).responses[0].error_code, NONE);
        let response = waiting.receive::<FetchRequest>(16);
        let code = response.responses[0].partitions[0].error_code;
        assert_eq!(code, UNKNOWN_TOPIC_ID);
    }
    broker.shutdown().await.unwrap();
}

/// Kafka may list more. A consumer that misses one of these takes aborted records for committed ones.
#[tokio::test]
async fn a_fetch_lists_every_aborted_transaction_that_its_batches_belong_to() {
    let (broker, mut client, id) = with_topic().await;
    // Each transaction has one record and its marker, so the aborted ones begin at 0 and 4.
    for commits in [false, true, false] {
        let producer = init_transactions(&mut client, "copy");
        let request = produce_in_transaction(id, 13, producer, "a");
        let offset = append(&mut client, &request, 13).base_offset;
        assert_eq!(end(&mut client, producer, commits, 5), NONE);
        until("the transaction has ended", || {
            let response = client.ask(&from(0), VERSION);
            response.responses[0].partitions[0].last_stable_offset == offset + 2
        });
    }
    for offset in 0..6 {
        for limit in (0..600).step_by(50) {
            let mut request = from(offset);
            request.isolation_level = 1;
            request.topics[0].partitions[0].partition_max_bytes = limit;
            let response = client.ask(&request, VERSION);
            let next = offset + i64::try_from(batch_counts(&response)[0]).unwrap();
            let result = &response.responses[0].partitions[0];
            let listed = result.aborted_transactions.iter().flatten();
            let listed: Vec<_> = listed.map(|one| one.first_offset).collect();
            let mut needed: Vec<i64> = vec![0, 4];
            needed.retain(|first| *first < next && first + 1 >= offset);
            assert_eq!(listed, needed, "{offset} {limit}");
        }
    }
    broker.shutdown().await.unwrap();
}
