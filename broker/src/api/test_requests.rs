//! Requests that many tests send. Those about a partition name partition 0.

use bytes::Bytes;
use highwater_protocol::ids::{
    LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, TopicId,
};
use highwater_protocol::messages as m;
use highwater_protocol::transaction_record::{
    TransactionResult, TransactionTopic, TransactionVersion,
};

pub(crate) fn create_topic(
    name: &str,
    partitions: u32,
    configs: &[(&str, &str)],
) -> m::CreateTopicsRequest {
    let configs = configs.iter().map(|&(key, value)| m::ConfigEntry {
        key: key.to_owned(),
        value: value.to_owned(),
    });
    m::CreateTopicsRequest {
        topics: vec![m::NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replicas: None,
            configs: configs.collect(),
            assigned: Vec::new(),
        }],
        validate_only: false,
    }
}

pub(crate) fn alter_config(topic: &str, key: &str, value: Option<&str>) -> m::AlterConfigsRequest {
    let changes = vec![m::ConfigChange {
        key: key.to_owned(),
        value: value.map(str::to_owned),
    }];
    let name = topic.to_owned();
    m::AlterConfigsRequest {
        topics: vec![m::TopicConfigChanges { name, changes }],
        validate_only: false,
    }
}

pub(crate) fn produce(
    topic_id: TopicId,
    acks: m::Acks,
    timeout_ms: u32,
    records: Bytes,
) -> m::ProduceRequest {
    m::ProduceRequest {
        transactional_id: None,
        acks,
        timeout_ms,
        topics: vec![m::ProduceTopic {
            topic_id,
            partitions: vec![m::ProducePartition {
                partition: PartitionId::ZERO,
                leader_epoch: None,
                records,
            }],
        }],
    }
}

/// The fetch of a consumer that does not wait.
pub(crate) fn fetch(topic_id: TopicId, offset: u64, bytes_max: u32) -> m::FetchRequest {
    let partition = m::FetchPartition {
        partition: PartitionId::ZERO,
        leader_epoch: None,
        offset: Offset::new(offset),
        last_epoch: None,
        durable_end: None,
        log_start: None,
        bytes_max,
        clean_end: None,
    };
    m::FetchRequest {
        replica: None,
        wait_ms_max: 0,
        bytes_min: 1,
        bytes_max,
        isolation: m::Isolation::ReadUncommitted,
        topics: vec![m::FetchTopic {
            topic_id,
            partitions: vec![partition],
        }],
        ..m::FetchRequest::default()
    }
}

pub(crate) fn list_offsets(topic_id: TopicId, spec: m::OffsetSpec) -> m::ListOffsetsRequest {
    let partitions = vec![m::ListOffsetsPartition {
        partition: PartitionId::ZERO,
        leader_epoch: None,
        spec,
    }];
    let topics = vec![m::ListOffsetsTopic {
        topic_id,
        partitions,
    }];
    m::ListOffsetsRequest { topics }
}

pub(crate) fn delete_records(topic_id: TopicId, before: Option<Offset>) -> m::DeleteRecordsRequest {
    let partition = PartitionId::ZERO;
    let topics = vec![m::DeleteRecordsTopic {
        topic_id,
        partitions: vec![m::DeleteRecordsPartition { partition, before }],
    }];
    m::DeleteRecordsRequest { topics }
}

/// The marker of a producer in its epoch 1.
pub(crate) fn marker(
    topic_id: TopicId,
    producer: u64,
    coordinator_epoch: LeaderEpoch,
    version: TransactionVersion,
    result: TransactionResult,
) -> m::TransactionMarker {
    m::TransactionMarker {
        identity: m::ProducerIdentity {
            producer_id: ProducerId::new(producer),
            producer_epoch: ProducerEpoch::new(1),
        },
        coordinator_epoch,
        version,
        result,
        topics: vec![TransactionTopic {
            topic_id,
            partitions: vec![PartitionId::ZERO],
        }],
        decided: None,
    }
}
