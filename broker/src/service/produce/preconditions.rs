//! What must hold of the broker, the topic and the caller before batches are appended.

use highwater_config::{BrokerConfig, TopicConfig};
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::principal::Principal;
use highwater_protocol::producer_owner::ProducerOwner;
use highwater_protocol::record_batch::{BatchHeader, ProducerStamp};
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::{Partition, PartitionAppendError};

use crate::access::Permissions;
use crate::auth::caller::Origin;
use crate::service::coordinators::check_not_internal;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

/// Refuses the topics that a coordinator, a restore or a mirror writes.
pub(super) fn check_writable(partition: &Partition, config: &TopicConfig) -> Result<(), ApiError> {
    check_not_internal(partition.topic())?;
    if config.restore_id.is_some() {
        partition.check_live(ErrorCode::Busy)?;
    }
    if config.mirror_id.is_some() {
        partition.check_not_mirror()?;
    }
    Ok(())
}

/// The lease is checked again before the response. This first check avoids appending records that the next leader would not
/// have.
pub(crate) fn check_lease(cluster: &Cluster) -> Result<(), ApiError> {
    if cluster.lease.is_valid() {
        return Ok(());
    }
    let message = "this broker's lease has expired; nothing was appended";
    Err(ApiError::new(ErrorCode::NotLeader, message))
}

pub(crate) fn check_disk(config: &BrokerConfig, replicas: &Replicas) -> Result<(), ApiError> {
    if !replicas.is_disk_low() {
        return Ok(());
    }
    let message = format!(
        "the disk of {} has less free space than storage.min.free.bytes; \
             free space on it; appends resume automatically",
        config.data_dir.display()
    );
    Err(ApiError::new(ErrorCode::DiskFull, message))
}

pub(crate) fn check_storage(cluster: &Cluster, partition: &Partition) -> Result<(), ApiError> {
    let image = cluster.metadata.published().load();
    let Some(prefix) = image
        .security()
        .quotas()
        .full_prefix(partition.topic().as_str())
    else {
        return Ok(());
    };
    let message = format!(
        "the topics that begin with {prefix:?} have used up their storage quota; delete records or topics, or raise \
             it with `highwater quota set`"
    );
    Err(ApiError::new(ErrorCode::QuotaExceeded, message))
}

/// A batch that does not fit into a response could never be fetched, whatever the topic allows.
pub(super) fn batch_bytes_max(shared: &Shared, config: &TopicConfig) -> u32 {
    let of_frame = shared.config.network.batch_bytes_max();
    of_frame.min(config.max_message_bytes)
}

/// Refuses a batch with the producer id of another user or of a transactional id: it could fence that producer, or take its
/// sequence numbers. The coordinator checks the batches of transactions (`in_transaction.rs`).
pub(super) fn check_owner(
    shared: &Shared,
    origin: &Origin,
    header: &BatchHeader,
) -> Result<(), ApiError> {
    let Some(ProducerStamp { id, .. }) = header.producer else {
        return Ok(());
    };
    let is_own = || matches!(&origin.caller.principal, Principal::User(name) if id.belongs_to(ProducerOwner::User(name)));
    if !id.has_owner() || header.is_transactional || is_own() {
        return Ok(());
    }
    Permissions::of(shared, origin, Api::Produce.name()).refuse_foreign_producer()
}

#[cold]
pub(crate) fn append_error(partition: &Partition, error: &PartitionAppendError) -> ApiError {
    let message = format!(
        "topic {} partition {}: {error}",
        partition.topic(),
        partition.partition()
    );
    ApiError::new(error.code(), message)
}
