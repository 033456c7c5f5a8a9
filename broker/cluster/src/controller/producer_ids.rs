//! Blocks of producer ids, which brokers hand out one by one.

use highwater_protocol::ids::ProducerId;
use highwater_protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use highwater_protocol::metadata_record::MetadataRecord;

use super::{ControllerError, Decision, registered_broker};
use crate::metadata::image::ClusterImage;

/// Ids of one block. A broker that dies wastes the rest of its block; there are enough.
pub const PRODUCER_IDS_PER_BLOCK: u32 = 1000;

/// Allocates a block of ids. No other request ever gets the same ids, not even after a change of the
/// controller.
///
/// # Errors
/// [`ControllerError::UnknownNode`], [`ControllerError::StaleBrokerEpoch`],
/// [`ControllerError::ProducerIdsExhausted`].
pub fn allocate_producer_ids(
    image: &ClusterImage,
    request: &AllocateProducerIdsRequest,
) -> Result<Decision<AllocateProducerIdsResponse>, ControllerError> {
    registered_broker(image, request.node_id, request.broker_epoch)?;
    let first = image.producer_id_next();
    let next = first
        .get()
        .checked_add(u64::from(PRODUCER_IDS_PER_BLOCK))
        // Batches store the id as a signed integer.
        .filter(|next| i64::try_from(*next).is_ok())
        .map(ProducerId::new)
        .ok_or(ControllerError::ProducerIdsExhausted)?;
    let count = PRODUCER_IDS_PER_BLOCK;
    let allocated = MetadataRecord::ProducerIdsAllocated { next };
    let reply = AllocateProducerIdsResponse { first, count };
    Ok(Decision::one(allocated, reply))
}

#[cfg(test)]
#[path = "producer_ids_tests.rs"]
mod tests;
