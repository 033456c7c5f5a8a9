//! The entries of groups and transactional ids whose description was refused.

use highwater_protocol::ids::{GroupEpoch, ProducerEpoch, ProducerId};
use highwater_protocol::messages as m;
use highwater_protocol::transaction_record::TransactionState;
use highwater_replica::refusal::Refusal;

pub(crate) fn undescribed_group(group_id: String, refusal: Refusal) -> m::GroupDescription {
    m::GroupDescription {
        group_id,
        error: refusal.code,
        message: Some(refusal.message),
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
    refusal: Refusal,
) -> m::TransactionDescription {
    m::TransactionDescription {
        transactional_id,
        error: refusal.code,
        message: Some(refusal.message),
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
