//! What tests send to a coordinator. Topics have numbers.

use highwater_protocol::ids::{PartitionId, TopicId, TopicName};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use crate::transactions::{Identity, ProducerRequest};

pub(crate) fn topic(number: u8) -> TopicId {
    TopicId::from_bytes([number; 16])
}

pub(crate) fn topic_created(number: u8, name: &str, partitions: u32) -> MetadataRecord {
    MetadataRecord::TopicCreated {
        id: topic(number),
        name: TopicName::new(name).unwrap(),
        partitions,
        replicas: 1,
        isr_min: 1,
        configs: Vec::new(),
    }
}

pub(crate) fn initialize(timeout_ms: u32, present: Option<Identity>) -> ProducerRequest {
    ProducerRequest::Initialize {
        timeout_ms,
        present,
    }
}

pub(crate) fn add(
    identity: Identity,
    version: TransactionVersion,
    number: u8,
    partition: u32,
) -> ProducerRequest {
    ProducerRequest::Add {
        identity,
        version,
        partitions: vec![(topic(number), PartitionId::new(partition))],
    }
}

/// Asks about partition 0 of a topic.
pub(crate) fn verify(identity: Identity, number: u8) -> ProducerRequest {
    ProducerRequest::Verify {
        identity,
        partitions: vec![(topic(number), PartitionId::ZERO)],
    }
}

pub(crate) fn end(
    identity: Identity,
    version: TransactionVersion,
    result: TransactionResult,
) -> ProducerRequest {
    ProducerRequest::End {
        identity,
        version,
        result,
    }
}
