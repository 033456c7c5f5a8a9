//! Requests of Highwater's protocol that many tests send, each about one topic or one node.

use bytes::Bytes;
use highwater_protocol::ids::{
    BrokerEpoch, DirectoryId, IncarnationId, NodeId, Offset, PartitionId, StartNumber, TopicId,
};
use highwater_protocol::messages as m;

/// A request that appends batches to one partition, outside of a transaction.
#[must_use]
pub fn produce_request(
    topic_id: TopicId,
    partition: PartitionId,
    acks: m::Acks,
    records: Bytes,
) -> m::ProduceRequest {
    let partitions = vec![m::ProducePartition {
        partition,
        leader_epoch: None,
        records,
    }];
    m::ProduceRequest {
        transactional_id: None,
        acks,
        timeout_ms: 10_000,
        topics: vec![m::ProduceTopic {
            topic_id,
            partitions,
        }],
    }
}

/// A fetch of one partition, which also reads uncommitted records. If it may wait, it waits for at least one byte.
#[must_use]
pub fn fetch_request(
    topic_id: TopicId,
    partition: PartitionId,
    offset: Offset,
    wait_ms_max: u32,
) -> m::FetchRequest {
    let partitions = vec![m::FetchPartition {
        partition,
        leader_epoch: None,
        offset,
        last_epoch: None,
        durable_end: None,
        log_start: None,
        bytes_max: 8 << 20,
        clean_end: None,
    }];
    m::FetchRequest {
        replica: None,
        wait_ms_max,
        bytes_min: u32::from(wait_ms_max > 0),
        bytes_max: 8 << 20,
        isolation: m::Isolation::ReadUncommitted,
        topics: vec![m::FetchTopic {
            topic_id,
            partitions,
        }],
        ..m::FetchRequest::default()
    }
}

/// Creates a topic.
#[must_use]
pub fn create_request(
    name: &str,
    partitions: u32,
    replicas: Option<u16>,
    configs: &[(&str, &str)],
) -> m::CreateTopicsRequest {
    let configs = configs.iter().map(|(key, value)| m::ConfigEntry {
        key: (*key).to_owned(),
        value: (*value).to_owned(),
    });
    let topic = m::NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replicas,
        configs: configs.collect(),
        assigned: Vec::new(),
    };
    m::CreateTopicsRequest {
        topics: vec![topic],
        validate_only: false,
    }
}

/// Raises the number of partitions of a topic.
#[must_use]
pub fn more_partitions_request(name: &str, total: u32) -> m::CreatePartitionsRequest {
    let more = m::MorePartitions {
        name: name.to_owned(),
        total,
        assigned: Vec::new(),
    };
    m::CreatePartitionsRequest {
        topics: vec![more],
        validate_only: false,
    }
}

/// Deletes a topic.
#[must_use]
pub fn delete_request(name: &str) -> m::DeleteTopicsRequest {
    let (topics, ids) = (vec![name.to_owned()], Vec::new());
    m::DeleteTopicsRequest { topics, ids }
}

/// Changes a setting of a topic.
#[must_use]
pub fn alter_request(name: &str, key: &str, value: &str) -> m::AlterConfigsRequest {
    let (key, value) = (key.to_owned(), Some(value.to_owned()));
    let changes = vec![m::ConfigChange { key, value }];
    let name = name.to_owned();
    m::AlterConfigsRequest {
        topics: vec![m::TopicConfigChanges { name, changes }],
        validate_only: false,
    }
}

/// Deletes the records of the first partition before an offset.
#[must_use]
pub fn trim_request(topic_id: TopicId, before: u64) -> m::DeleteRecordsRequest {
    let (partition, before) = (PartitionId::ZERO, Some(Offset::new(before)));
    let partitions = vec![m::DeleteRecordsPartition { partition, before }];
    m::DeleteRecordsRequest {
        topics: vec![m::DeleteRecordsTopic {
            topic_id,
            partitions,
        }],
    }
}

/// Looks up offsets of a partition.
pub fn offsets_request(
    topic_id: TopicId,
    partition: PartitionId,
    specs: impl IntoIterator<Item = m::OffsetSpec>,
) -> m::ListOffsetsRequest {
    let requested = specs.into_iter().map(|spec| m::ListOffsetsPartition {
        partition,
        leader_epoch: None,
        spec,
    });
    m::ListOffsetsRequest {
        topics: vec![m::ListOffsetsTopic {
            topic_id,
            partitions: requested.collect(),
        }],
    }
}

/// Fetches all records of the first partitions of a topic, up to 64 MiB, and waits for at least one byte.
#[must_use]
pub fn fetch_all_request(topic_id: TopicId, partitions: u32, wait_ms_max: u32) -> m::FetchRequest {
    let mut request = fetch_request(topic_id, PartitionId::ZERO, Offset::ZERO, wait_ms_max);
    (request.bytes_min, request.bytes_max) = (1, 64 << 20);
    let first = request.topics[0].partitions.remove(0);
    let all = (0..partitions).map(|number| m::FetchPartition {
        partition: PartitionId::new(number),
        bytes_max: u32::MAX,
        ..first
    });
    request.topics[0].partitions.extend(all);
    request
}

/// Commits the offset of a group in the first partition, without a member or a transaction.
#[must_use]
pub fn commit_request(group_id: &str, topic_id: TopicId, offset: u64) -> m::OffsetCommitRequest {
    let partitions = vec![m::OffsetCommitPartition {
        partition: PartitionId::ZERO,
        offset: Offset::new(offset),
        leader_epoch: None,
        metadata: None,
    }];
    m::OffsetCommitRequest {
        group_id: group_id.to_owned(),
        member: None,
        transaction: None,
        topics: vec![m::OffsetCommitTopic {
            topic_id,
            partitions,
        }],
    }
}

/// Joins a node, with a port on loopback.
#[must_use]
pub fn join_request(
    directory: DirectoryId,
    node_id: Option<NodeId>,
    port: u16,
) -> m::JoinClusterRequest {
    m::JoinClusterRequest {
        directory,
        node_id,
        listeners: vec![m::Listener::for_clients("127.0.0.1", port)],
        metadata_versions: m::MetadataVersions::KNOWN,
        may_replace: false,
        returns: false,
    }
}

/// Registers the first start of a node, with a port on loopback.
#[must_use]
pub fn register_request(
    node_id: NodeId,
    directory: DirectoryId,
    port: u16,
) -> m::RegisterBrokerRequest {
    m::RegisterBrokerRequest {
        node_id,
        directory,
        incarnation: IncarnationId::random(),
        start: StartNumber::new(1),
        listeners: vec![m::Listener::for_clients("127.0.0.1", port)],
        metadata_versions: m::MetadataVersions::KNOWN,
        rack: None,
        version: String::new(),
        session_end: m::SessionEnd::Unclean,
        last_broker_epoch: None,
        abandoned_starts: Vec::new(),
        damaged: Vec::new(),
    }
}

/// The heartbeat of a node that claims to have all metadata and a huge empty disk.
#[must_use]
pub fn heartbeat_request(node_id: NodeId, broker_epoch: BrokerEpoch) -> m::BrokerHeartbeatRequest {
    m::BrokerHeartbeatRequest {
        node_id,
        broker_epoch,
        metadata_index: 1 << 62,
        wants_fence: false,
        wants_shutdown: false,
        offline: Vec::new(),
        to_rebuild: Vec::new(),
        log_bytes: 0,
        disk_free_bytes: 1 << 50,
        disk_total_bytes: 1 << 50,
        clock: None,
        disk: None,
        settings: None,
    }
}
