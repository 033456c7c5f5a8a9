#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use bytes::Bytes;
use highwater_config::{MIRROR_ID, Protection, RESTORE_ID};
use highwater_kafka::api::ApiKey;
use highwater_kafka::error::code as kafka_code;
use highwater_kafka::messages::{delete_records, describe_configs};
use highwater_protocol::codec::Reserved;
use highwater_protocol::compacted_batch::filler;
use highwater_protocol::compression::Compression;
use highwater_protocol::control_batch::Marker;
use highwater_protocol::ids::{
    LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId,
};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::{ProducerStamp, batch_crc, set_producer, stamp};
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use super::*;
use crate::EmbeddedBroker;
use crate::api::compacted_topic_tests::{batch, produce, until};
use crate::api::test_peer::{call, call_as};
use crate::api::test_requests as requests;
use crate::kafka::test_client::ask_in;

const ID: u64 = 7;

async fn create(shared: &Arc<Shared>) -> (TopicId, Arc<Partition>) {
    create_with(shared, RESTORE_ID).await
}

async fn create_with(shared: &Arc<Shared>, lock: &'static str) -> (TopicId, Arc<Partition>) {
    let configs = [(lock, "7"), ("cleanup.policy", "delete,compact")];
    let request = requests::create_topic("orders", 1, &configs);
    let topic_id = call(shared, &request).await.topics[0].topic_id.unwrap();
    let led = || {
        shared
            .replicas
            .leader((topic_id, PartitionId::ZERO), None)
            .ok()
    };
    until("the partition is led", || led().is_some()).await;
    (topic_id, led().unwrap())
}

async fn set_id(shared: &Arc<Shared>, value: Option<&str>) -> ErrorCode {
    let request = requests::alter_config("orders", RESTORE_ID, value);
    call(shared, &request).await.topics[0].error
}

/// Returns the log end.
async fn restore(
    shared: &Arc<Shared>,
    (topic_id, restore_id): (TopicId, u64),
    records: Vec<u8>,
) -> Result<u64, ErrorCode> {
    let request = RestoreBatchesRequest {
        topic_id,
        partition: PartitionId::ZERO,
        restore_id,
        timeout_ms: 60_000,
        records: records.into(),
        read_back: None,
    };
    Ok(call_as(None, shared, &request).await?.end.get())
}

/// A batch with one record, and a leader epoch of another cluster.
fn at(shared: &Shared, offset: u64) -> Vec<u8> {
    let mut bytes = batch(shared, Compression::None, &[Some("k")], b"v").to_vec();
    stamp(&mut bytes, Offset::new(offset), LeaderEpoch::new(99));
    bytes
}

fn gap(first: u64, end: u64) -> Vec<u8> {
    filler(Offset::new(first), Offset::new(end), LeaderEpoch::ZERO).to_vec()
}

#[tokio::test]
async fn a_restore_request_appends_only_batches_that_start_at_the_log_end_offset() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic, partition) = create(shared).await;
    let first = [gap(0, 500), at(shared, 500)].concat();
    for records in [first.clone(), first, at(shared, 502), Vec::new()] {
        assert_eq!(restore(shared, (topic, ID), records).await, Ok(501));
    }
    let position = partition.log().position();
    assert_eq!(position.latest_epoch, partition.leads_in());
    assert_eq!(partition.high_watermark(), Offset::new(501));
}

#[tokio::test]
async fn a_restore_refuses_idempotent_batches_markers_and_corrupt_batches() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic, partition) = create(shared).await;
    let (id, epoch) = (ProducerId::new(1), ProducerEpoch::ZERO);
    let mut idempotent = at(shared, 0);
    let base_sequence = Some(Sequence::ZERO);
    let producer = ProducerStamp {
        id,
        epoch,
        base_sequence,
    };
    set_producer(&mut idempotent, Some(producer));
    let marker = Marker {
        producer: id,
        epoch,
        result: TransactionResult::Commit,
        coordinator_epoch: LeaderEpoch::ZERO,
    };
    let mut flipped = at(shared, 0);
    flipped[61] ^= 4;
    let mut malformed = flipped.clone();
    let crc = batch_crc(&malformed);
    malformed[17..21].copy_from_slice(&crc.to_be_bytes());
    for (records, code) in [
        (idempotent, ErrorCode::InvalidBatch),
        (
            marker.to_batch(shared.clock.stamp()),
            ErrorCode::InvalidBatch,
        ),
        ([gap(0, 5), at(shared, 6)].concat(), ErrorCode::InvalidBatch),
        (flipped, ErrorCode::CorruptBatch),
        (malformed, ErrorCode::CorruptBatch),
        (at(shared, 1 << 44), ErrorCode::CorruptBatch),
    ] {
        assert_eq!(restore(shared, (topic, ID), records).await, Err(code));
    }
    assert_eq!(partition.log().end(), Offset::ZERO);
}

/// A marker would take the offset of a record in the backup, and the restore could never finish.
#[tokio::test]
async fn transaction_markers_are_refused_while_a_topic_is_being_restored_from_a_backup() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partition) = create(shared).await;
    let (version, result) = (TransactionVersion::One, TransactionResult::Abort);
    let marker = requests::marker(topic_id, 1, LeaderEpoch::ZERO, version, result);
    let request = m::WriteMarkersRequest {
        coordinator: PartitionId::ZERO,
        markers: vec![marker],
        fence: None,
    };
    let write = async || {
        let written = crate::api::write_markers(shared, &request).await;
        written.markers[0].topics[0].partitions[0].error
    };
    assert_eq!(write().await, ErrorCode::Busy);
    assert_eq!(restore(shared, (topic_id, ID), at(shared, 0)).await, Ok(1));

    assert_eq!(set_id(shared, None).await, ErrorCode::None);
    let is_live = || partition.config().restore_id.is_none();
    until("the topic is live", is_live).await;
    assert_ne!(write().await, ErrorCode::Busy);
    assert_eq!(partition.log().end(), Offset::new(2));
}

#[tokio::test]
async fn delete_records_from_a_kafka_client_is_refused_while_the_topic_is_being_restored() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partition) = create(shared).await;
    assert_eq!(restore(shared, (topic_id, ID), at(shared, 0)).await, Ok(1));
    assert_eq!(
        delete_as_kafka_client(shared, -1).await,
        kafka_code(ErrorCode::Busy, ApiKey::DeleteRecords, 2)
    );
    assert_eq!(partition.log().log_start(), Offset::ZERO);
    let deleted = call(shared, &requests::delete_records(topic_id, None)).await;
    assert_eq!(deleted.topics[0].partitions[0].error, ErrorCode::None);
    assert_eq!(partition.log().log_start(), Offset::new(1));
}

#[tokio::test]
async fn a_topic_refuses_produce_and_fetch_until_its_restore_from_backup_ends() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partition) = create(shared).await;
    let mut fetch = requests::fetch(topic_id, 0, 1000);
    fetch.bytes_min = 0;
    let of_clients = async || {
        let fetched = call_as(None, shared, &fetch).await.unwrap();
        let produced = produce(shared, topic_id, Bytes::from(at(shared, 0))).await;
        [fetched.topics[0].partitions[0].error, produced.error]
    };
    let removes_records = || {
        let options = partition.log().options();
        [options.retention_ms.is_some(), options.compaction.is_some()]
    };
    let refused = Err(ErrorCode::PreconditionFailed);
    assert_eq!(restore(shared, (topic_id, 8), gap(0, 9)).await, refused);
    assert!(of_clients().await.iter().all(|code| code.is_retriable()));
    assert_eq!(removes_records(), [false; 2]);

    assert_eq!(set_id(shared, None).await, ErrorCode::None);
    let is_live = || partition.config().restore_id.is_none();
    until("the topic is live", is_live).await;
    assert_eq!(restore(shared, (topic_id, ID), gap(0, 9)).await, refused);
    assert_eq!(set_id(shared, Some("7")).await, ErrorCode::InvalidConfig);
    assert_eq!(of_clients().await, [ErrorCode::None; 2]);
    assert_eq!(removes_records(), [true; 2]);
}

#[tokio::test]
async fn a_mirror_topic_can_be_fetched_but_refuses_produce_requests_and_transaction_markers() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partition) = create_with(shared, MIRROR_ID).await;
    let refused = Err(ErrorCode::PreconditionFailed);
    assert_eq!(restore(shared, (topic_id, 8), at(shared, 0)).await, refused);
    for offset in [0, 0, 2] {
        let end = restore(shared, (topic_id, ID), at(shared, offset)).await;
        assert_eq!(end, Ok(1));
    }
    let fetch = requests::fetch(topic_id, 0, 1000);
    let fetched = call_as(None, shared, &fetch).await.unwrap();
    assert!(!fetched.topics[0].partitions[0].records.is_empty());
    let options = partition.log().options();
    assert!(options.retention_ms.is_some() && options.compaction.is_some());

    let produced = produce(shared, topic_id, Bytes::from(at(shared, 0))).await;
    assert_eq!(produced.error, ErrorCode::InvalidTopic);
    let (version, result) = (TransactionVersion::One, TransactionResult::Abort);
    let marker = requests::marker(topic_id, 1, LeaderEpoch::ZERO, version, result);
    let request = m::WriteMarkersRequest {
        coordinator: PartitionId::ZERO,
        markers: vec![marker],
        fence: None,
    };
    let written = crate::api::write_markers(shared, &request).await;
    let error = written.markers[0].topics[0].partitions[0].error;
    assert_eq!(error, ErrorCode::InvalidTopic);
    assert_eq!(partition.log().end(), Offset::new(1));
}

#[tokio::test]
async fn delete_records_on_a_mirrored_topic_is_allowed_for_native_clients_but_not_for_kafka_clients()
 {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partition) = create_with(shared, MIRROR_ID).await;
    assert_eq!(restore(shared, (topic_id, ID), at(shared, 0)).await, Ok(1));
    assert_eq!(
        delete_as_kafka_client(shared, 1).await,
        kafka_code(ErrorCode::InvalidTopic, ApiKey::DeleteRecords, 2)
    );
    assert_eq!(partition.log().log_start(), Offset::ZERO);
    for (before, error, start) in [(2, ErrorCode::OffsetOutOfRange, 0), (1, ErrorCode::None, 1)] {
        let request = requests::delete_records(topic_id, Some(Offset::new(before)));
        let trimmed = call(shared, &request).await;
        assert_eq!(trimmed.topics[0].partitions[0].error, error);
        assert_eq!(partition.log().log_start(), Offset::new(start));
    }
    assert_eq!(restore(shared, (topic_id, ID), at(shared, 1)).await, Ok(2));
}

#[tokio::test]
async fn the_leader_of_a_protected_mirror_gives_up_only_offsets_without_records() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partition) = create_with(shared, MIRROR_ID).await;
    let protect = requests::alter_config("orders", m::PROTECTED, Some("records"));
    call(shared, &protect).await;
    let is_protected = || partition.config().protection == Protection::Records;
    until("it is protected", is_protected).await;
    let batches = [gap(0, 2), gap(2, 5), at(shared, 5)].concat();
    assert_eq!(restore(shared, (topic_id, ID), batches).await, Ok(6));
    for (before, error, start) in [
        (None, ErrorCode::TopicProtected, 0),
        (Some(6), ErrorCode::TopicProtected, 0),
        (Some(5), ErrorCode::None, 5),
        (Some(5), ErrorCode::None, 5),
    ] {
        let request = requests::delete_records(topic_id, before.map(Offset::new));
        let trimmed = call(shared, &request).await;
        assert_eq!(trimmed.topics[0].partitions[0].error, error);
        assert_eq!(partition.log().log_start(), Offset::new(start));
    }
    for action in [m::TierAction::GiveUp, m::TierAction::UseStore] {
        let repair = m::CheckTierRequest {
            topic_id,
            partition: PartitionId::ZERO,
            from: Offset::ZERO,
            deep: false,
            action,
            reserved: Reserved,
        };
        let refused = call_as(None, shared, &repair).await.err();
        assert_eq!(refused, Some(ErrorCode::TopicProtected));
    }
}

#[tokio::test]
async fn a_promoted_mirror_topic_accepts_producers_and_cannot_become_a_mirror_again() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    let (topic_id, partition) = create_with(shared, MIRROR_ID).await;
    let promote = requests::alter_config("orders", MIRROR_ID, None);
    assert_eq!(
        call(shared, &promote).await.topics[0].error,
        ErrorCode::None
    );
    let is_promoted = || partition.config().mirror_id.is_none();
    until("the topic is promoted", is_promoted).await;

    let late = restore(shared, (topic_id, ID), at(shared, 0)).await;
    assert_eq!(late, Err(ErrorCode::PreconditionFailed));
    let demote = requests::alter_config("orders", MIRROR_ID, Some("7"));
    let refused = call(shared, &demote).await.topics[0].error;
    assert_eq!(refused, ErrorCode::InvalidConfig);
    let produced = produce(shared, topic_id, Bytes::from(at(shared, 0))).await;
    assert_eq!(produced.error, ErrorCode::None);
}

#[tokio::test]
async fn describe_configs_hides_the_mirror_id_setting_from_kafka_clients() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let shared = broker.running().shared();
    create_with(shared, MIRROR_ID).await;
    let request = m::DescribeConfigsRequest {
        topics: vec!["orders".to_owned()],
        keys: None,
    };
    let described = call(shared, &request).await;
    assert!(
        described.topics[0]
            .configs
            .iter()
            .any(|one| one.key == MIRROR_ID)
    );
    let request = describe_configs::DescribeConfigsRequest {
        resources: vec![describe_configs::DescribeConfigsResource {
            resource_type: 2,
            resource_name: "orders".to_owned(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let described = ask_in(shared, 4, &request).await;
    let configs = &described.results[0].configs;
    assert!(!configs.is_empty() && configs.iter().all(|one| one.name != MIRROR_ID));
}

/// Kafka's error code for a deletion up to this offset.
async fn delete_as_kafka_client(shared: &Arc<Shared>, offset: i64) -> i16 {
    let request = delete_records::DeleteRecordsRequest {
        topics: vec![delete_records::DeleteRecordsTopic {
            name: "orders".to_owned(),
            partitions: vec![delete_records::DeleteRecordsPartition {
                partition_index: 0,
                offset,
            }],
        }],
        timeout_ms: 60_000,
    };
    ask_in(shared, 2, &request).await.topics[0].partitions[0].error_code
}
