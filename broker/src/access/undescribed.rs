//! The entries of groups and transactional ids whose description was refused.

use highwater_protocol::ids::{GroupEpoch, ProducerEpoch, ProducerId};
use highwater_protocol::messages as m;
use highwater_protocol::transaction_record::TransactionState;
use highwater_replica::api_error::ApiError;

pub(crate) fn undescribed_group(group_id: String, error: ApiError) -> m::GroupDescription {
    m::GroupDescription {
        group_id,
        error: error.code,
        message: Some(error.message),
        engine: m::GroupEngine::Consumer,
        state: m::GroupState::Empty,
        epoch: GroupEpoch::ZERO,
        assignment_epoch: GroupEpoch::ZERO,
        assignor: String::new(),
        members: Vec::new(),
    }
}

pub(crate) fn undescribed_transaction(
    transactional_id: String,
    error: ApiError,
) -> m::TransactionDescription {
    m::TransactionDescription {
        transactional_id,
        error: error.code,
        message: Some(error.message),
        identity: m::ProducerIdentity {
            producer_id: ProducerId::new(0),
            producer_epoch: ProducerEpoch::ZERO,
        },
        state: TransactionState::Empty,
        timeout_ms: 0,
        begun: None,
        topics: Vec::new(),
    }
}
