//! Transactions of clients that add partitions themselves.

use highwater_client::{Admin, Offset, ProducerRecord, Timestamp};
use highwater_kafka::api::ApiKey;
use highwater_kafka::error::codes::*;
use highwater_kafka::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use highwater_kafka::messages::add_partitions_to_txn::*;
use highwater_kafka::messages::end_txn::EndTxnRequest;
use highwater_kafka::messages::txn_offset_commit::*;
use highwater_protocol::record_batch::Batches;
use highwater_tests::embedded::{client_of, start_broker};
use highwater_tests::kafka_connection::KafkaConnection;
use highwater_tests::waiting::{eventually, until};

use super::{
    TOPIC, append, init_transactions, init_with_timeout, latest, produce_in_transaction,
    when_decided, with_coordinator, with_topic,
};

/// The id and epoch of a producer.
type Producer = (i64, i16);

fn add_partition(client: &mut KafkaConnection, producer: Producer, version: i16) -> i16 {
    add_topic(client, TOPIC, producer, version)
}

fn add_topic(client: &mut KafkaConnection, topic: &str, producer: Producer, version: i16) -> i16 {
    let (name, partitions) = (topic.to_owned(), vec![0]);
    let request = AddPartitionsToTxnRequest {
        transactional_id: "copy".to_owned(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        topics: vec![AddPartitionsToTxnTopic { name, partitions }],
    };
    when_decided(|| {
        let added = client.ask(&request, version);
        added.results_by_topic[0].results_by_partition[0].partition_error_code
    })
}

fn add_offsets(client: &mut KafkaConnection, producer: Producer, version: i16) -> i16 {
    let request = AddOffsetsToTxnRequest {
        transactional_id: "copy".to_owned(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        group_id: "billing".to_owned(),
    };
    with_coordinator(client, |client| client.ask(&request, version).error_code)
}

pub(super) fn offset_commit(producer: Producer, offset: i64) -> TxnOffsetCommitRequest {
    let name = TOPIC.to_owned();
    let partitions = vec![TxnOffsetCommitRequestPartition {
        committed_offset: offset,
        ..TxnOffsetCommitRequestPartition::default()
    }];
    TxnOffsetCommitRequest {
        transactional_id: "copy".to_owned(),
        group_id: "billing".to_owned(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        topics: vec![TxnOffsetCommitRequestTopic { name, partitions }],
        ..TxnOffsetCommitRequest::default()
    }
}

fn commit_offset(client: &mut KafkaConnection, producer: Producer, version: i16) -> i16 {
    let request = offset_commit(producer, 0);
    with_coordinator(client, |client| {
        client.ask(&request, version).topics[0].partitions[0].error_code
    })
}

fn write_record(client: &mut KafkaConnection, producer: Producer, version: i16) -> i16 {
    let request = produce_in_transaction(uuid::Uuid::nil(), version, producer, "late");
    append(client, &request, version).error_code
}

fn commit_transaction(client: &mut KafkaConnection, producer: Producer, version: i16) -> i16 {
    end(client, producer, true, version)
}

pub(super) fn end(
    client: &mut KafkaConnection,
    producer: Producer,
    committed: bool,
    version: i16,
) -> i16 {
    let request = EndTxnRequest {
        transactional_id: "copy".to_owned(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        committed,
    };
    when_decided(|| client.ask(&request, version).error_code)
}

/// Kafka Streams recovers from these codes, and shuts down at others.
#[tokio::test]
async fn a_producer_whose_transaction_has_timed_out_is_fenced() {
    let (broker, mut client, _) = with_topic().await;
    let producer = init_with_timeout(&mut client, "copy", 1);
    assert_eq!(add_partition(&mut client, producer, 3), NONE);
    let is_fenced = || add_partition(&mut client, producer, 3) == PRODUCER_FENCED;
    until("the transaction has timed out", is_fenced);
    let fenced = |version: i16| match version {
        ..2 => INVALID_PRODUCER_EPOCH,
        2.. => PRODUCER_FENCED,
    };
    for version in ApiKey::AddPartitionsToTxn.versions() {
        let code = add_partition(&mut client, producer, version);
        assert_eq!(code, fenced(version));
    }
    for version in 0..=4 {
        assert_eq!(add_offsets(&mut client, producer, version), fenced(version));
        let code = commit_offset(&mut client, producer, version);
        assert_eq!(code, INVALID_PRODUCER_EPOCH, "{version}");
        let code = commit_transaction(&mut client, producer, version);
        assert_eq!(code, fenced(version));
    }
    for version in 3..=11 {
        let mut client = KafkaConnection::open(broker.kafka_address());
        let code = write_record(&mut client, producer, version);
        assert_eq!(code, INVALID_PRODUCER_EPOCH, "{version}");
    }
    broker.shutdown().await.unwrap();
}

/// Kafka Streams shuts down at the abortable error that Highwater's own clients get.
#[tokio::test]
async fn a_timeout_fences_a_producer_of_transaction_protocol_v2() {
    let (broker, mut client, _) = with_topic().await;
    let producer = init_with_timeout(&mut client, "copy", 1);
    let is_over = || commit_offset(&mut client, producer, 5) == INVALID_PRODUCER_EPOCH;
    until("the transaction has timed out", is_over);
    let code = write_record(&mut client, producer, 12);
    assert_eq!(code, INVALID_PRODUCER_EPOCH);
    for version in [4, 5] {
        let code = commit_transaction(&mut client, producer, version);
        assert_eq!(code, PRODUCER_FENCED, "{version}");
    }
    assert_eq!(end(&mut client, producer, false, 5), NONE);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn producing_to_a_partition_not_added_to_the_transaction_is_refused() {
    let (broker, mut client, _) = with_topic().await;
    let producer = init_transactions(&mut client, "copy");
    for (version, expected) in [(10, INVALID_TXN_STATE), (11, TRANSACTION_ABORTABLE)] {
        let mut client = KafkaConnection::open(broker.kafka_address());
        assert_eq!(write_record(&mut client, producer, version), expected);
    }
    broker.shutdown().await.unwrap();
}

/// Flink commits with a producer that has only the stored identity, and may use either protocol.
#[tokio::test]
async fn every_end_txn_version_commits_a_transaction() {
    let (broker, mut client, _) = with_topic().await;
    let mut stable = latest(-1);
    stable.isolation_level = 1;
    let mut written = 0;
    for produce_version in [11, 12] {
        for version in ApiKey::EndTxn.versions() {
            let producer = init_transactions(&mut client, "copy");
            if produce_version == 11 {
                assert_eq!(add_partition(&mut client, producer, 3), NONE);
            }
            assert_eq!(write_record(&mut client, producer, produce_version), NONE);
            for _ in 0..2 {
                let mut restored = KafkaConnection::open(broker.kafka_address());
                let code = commit_transaction(&mut restored, producer, version);
                assert_eq!(code, NONE, "{produce_version} {version}");
            }
            // The record and its marker.
            written += 2;
            let is_stable = || client.ask(&stable, 7).topics[0].partitions[0].offset >= written;
            until("the transaction has ended", is_stable);
        }
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_wrong_producer_id_gets_invalid_producer_id_mapping() {
    let (broker, mut client, _) = with_topic().await;
    let replaced = init_transactions(&mut client, "copy");
    let (id, epoch) = init_transactions(&mut client, "copy");
    let foreign = (id + 123_456, epoch);
    for version in ApiKey::AddPartitionsToTxn.versions() {
        let code = add_partition(&mut client, foreign, version);
        assert_eq!(code, INVALID_PRODUCER_ID_MAPPING, "{version}");
    }
    for version in ApiKey::AddOffsetsToTxn.versions() {
        let code = add_offsets(&mut client, foreign, version);
        assert_eq!(code, INVALID_PRODUCER_ID_MAPPING, "{version}");
    }
    for version in ApiKey::EndTxn.versions() {
        let code = commit_transaction(&mut client, foreign, version);
        assert_eq!(code, INVALID_PRODUCER_ID_MAPPING, "{version}");
    }
    // The later versions name topics by their ids.
    for version in 3..=12 {
        let code = write_record(&mut client, foreign, version);
        assert_eq!(code, INVALID_PRODUCER_ID_MAPPING, "{version}");
    }
    for version in ApiKey::TxnOffsetCommit.versions() {
        let code = commit_offset(&mut client, foreign, version);
        assert_eq!(code, INVALID_PRODUCER_ID_MAPPING, "{version}");
    }
    let code = write_record(&mut client, replaced, 12);
    assert_eq!(code, INVALID_PRODUCER_EPOCH);
    let code = commit_transaction(&mut client, replaced, 5);
    assert_eq!(code, PRODUCER_FENCED);
    broker.shutdown().await.unwrap();
}

/// The log of the coordinators takes no markers, so the transaction would never end, and block its id.
#[tokio::test]
async fn the_transaction_state_topic_cannot_be_added_to_a_transaction() {
    let (broker, mut client, _) = with_topic().await;
    for version in ApiKey::AddPartitionsToTxn.versions() {
        let producer = init_transactions(&mut client, "copy");
        for (topic, expected) in [
            (TOPIC, NONE),
            ("__offsets", NONE),
            ("__transactions", INVALID_TOPIC),
        ] {
            let code = add_topic(&mut client, topic, producer, version);
            assert_eq!(code, expected, "{topic}");
        }
        assert_eq!(commit_transaction(&mut client, producer, 3), NONE);
    }
    init_transactions(&mut client, "copy");
    broker.shutdown().await.unwrap();
}

/// A first attempt of a commit that arrives during the next transaction must not commit half of it.
#[tokio::test]
async fn a_late_end_txn_on_the_previous_connection_of_a_producer_is_refused() {
    let (broker, mut given_up, _) = with_topic().await;
    let producer = init_transactions(&mut given_up, "copy");
    assert_eq!(add_partition(&mut given_up, producer, 3), NONE);
    let mut client = KafkaConnection::open(broker.kafka_address());
    assert_eq!(end(&mut client, producer, true, 3), NONE);
    assert_eq!(add_partition(&mut client, producer, 3), NONE);
    assert_eq!(end(&mut given_up, producer, true, 3), NOT_COORDINATOR);
    assert_eq!(given_up.frame(), None, "the connection is closed");
    assert_eq!(end(&mut client, producer, false, 3), NONE);
    broker.shutdown().await.unwrap();
}

/// The timestamps of the batches in the partition to which this id belongs; only those of markers if `only_markers`.
async fn batch_times(admin: &Admin, topic: &str, id: &str, only_markers: bool) -> Vec<Timestamp> {
    let topic = admin.describe_topic(topic).await.unwrap();
    let count = topic.partitions.len().try_into().unwrap();
    let partition = highwater_protocol::internal_topics::partition_of_id(id, count);
    let fetched = admin.read_uncommitted_batches(&topic, partition, Offset::ZERO);
    let records = fetched.await.unwrap().records;
    let headers = Batches::new(&records).map(|batch| batch.unwrap().0);
    let wanted = headers.filter(|header| header.is_control || !only_markers);
    wanted.map(|header| header.max_timestamp).collect()
}

/// In the first protocol, a backup has nothing else by which to find the offsets of a transaction.
#[tokio::test]
async fn the_offsets_of_a_transaction_are_committed_with_the_timestamp_of_its_markers() {
    let (broker, mut client, _) = with_topic().await;
    for _ in 0..10 {
        let producer = init_transactions(&mut client, "copy");
        assert_eq!(add_partition(&mut client, producer, 3), NONE);
        assert_eq!(write_record(&mut client, producer, 11), NONE);
        assert_eq!(add_offsets(&mut client, producer, 3), NONE);
        assert_eq!(commit_offset(&mut client, producer, 3), NONE);
        assert_eq!(commit_transaction(&mut client, producer, 3), NONE);
    }
    let native = client_of(&broker).await;
    let admin = native.admin();
    let are_equal = || async {
        let markers = batch_times(&admin, TOPIC, "", true).await;
        let offsets = batch_times(&admin, "__offsets", "billing", false).await;
        markers.len() == 10 && markers.iter().all(|time| offsets.contains(time))
    };
    eventually("both logs have the same times", are_equal).await;
    broker.shutdown().await.unwrap();
}

/// An application whose consumer reads from another cluster is the first to need them here.
#[tokio::test]
async fn add_offsets_to_txn_creates_the_offsets_topic() {
    let broker = start_broker(|_| {}).await.unwrap();
    let request = AddOffsetsToTxnRequest {
        transactional_id: "copy".to_owned(),
        group_id: "billing".to_owned(),
        ..AddOffsetsToTxnRequest::default()
    };
    KafkaConnection::open(broker.kafka_address()).ask(&request, 3);
    let native = client_of(&broker).await;
    let exists = || async { native.admin().describe_topic("__offsets").await.is_ok() };
    eventually("their topic exists", exists).await;
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_read_committed_timestamp_lookup_ignores_records_of_an_open_transaction() {
    let (broker, mut client, _) = with_topic().await;
    let mut find = |isolation_level| {
        let mut request = latest(0);
        request.isolation_level = isolation_level;
        client.ask(&request, 7).topics[0].partitions[0].offset
    };
    let native = client_of(&broker).await;
    let mut producer = native.transactional("copy").build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let sent = transaction.enqueue(ProducerRecord::new(TOPIC, "a"));
    sent.await.unwrap().await.unwrap();
    assert_eq!([find(0), find(1)], [0, -1]);
    transaction.commit().await.unwrap();
    eventually("the record is found", || std::future::ready(find(1) == 0)).await;
    broker.shutdown().await.unwrap();
}
