//! AbortHangingTransaction: ends a transaction that a partition has open, and that no coordinator knows.
//!
//! The leader must be sure that no coordinator knows the transaction, which could otherwise still be committed in its other
//! partitions (X10). A deposed coordinator may still respond, and have no record of it. So the leader first applies all committed
//! metadata, and then accepts only responses from the coordinators' epochs that this metadata names, or from later ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::control_batch::Marker;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, ProducerId};
use highwater_protocol::messages as m;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::not_leader;
use highwater_storage::OpenTransaction;
use tokio::time::{Instant, timeout};

use super::Response;
use super::transactions::{self, Leader};
use super::{Call, Handle, Peer, coordinated};
use crate::service::acknowledgement::{Wait, acknowledged};
use crate::service::eventual::Eventual;
use crate::service::transactions::api_error_of;
use crate::shared::Shared;

/// Time limit for a response of another broker, and for a marker to be committed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

impl Handle for m::AbortHangingTransactionRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        call.later(abort(shared, self))
    }
}

async fn abort(
    shared: Arc<Shared>,
    request: m::AbortHangingTransactionRequest,
) -> Result<m::AbortHangingTransactionResponse, ApiError> {
    let key = (request.topic_id, request.partition);
    let partition = shared.replicas.leader(key, None)?;
    let found = find(&partition, &request.identity)?;
    if let Some(id) = known_as(&shared, request.identity.producer_id, key).await? {
        let message = format!(
            "the transaction belongs to transactional id {id}, whose coordinator will end it: abort it there"
        );
        return Err(ApiError::new(ErrorCode::PreconditionFailed, message));
    }
    // It may have ended in the meantime.
    let open = find(&partition, &request.identity)?;
    if open != found {
        let message = "the producer has written more records, so its coordinator may know the transaction by now: look again";
        return Err(ApiError::new(ErrorCode::PreconditionFailed, message));
    }
    if !shared.cluster.lease.is_valid() {
        return Err(not_leader(&partition));
    }
    let marker = Marker {
        producer: open.producer,
        epoch: open.epoch,
        result: TransactionResult::Abort,
        coordinator_epoch: open.coordinator_epoch,
    };
    // As in version 1, the marker has the epoch of the transaction: no coordinator has given the producer another one.
    let appended = partition
        .append_marker(&marker, TransactionVersion::One, shared.clock.stamp())
        .map_err(|error| ApiError::new(error.code(), error.to_string()))?;
    let offset = appended.base_offset.ok_or_else(not_open)?;
    let wait = Wait {
        partition: Arc::clone(&partition),
        epoch: appended.epoch,
        when: appended.ack,
        place: (),
    };
    let deadline = Instant::now() + shared.cluster.peers.stretched(RESPONSE_TIMEOUT);
    let failed = acknowledged(&shared.cluster, vec![wait], deadline).await;
    if let Some(((), error)) = failed.into_iter().next() {
        return Err(error.into());
    }
    Ok(m::AbortHangingTransactionResponse { offset })
}

fn not_open() -> ApiError {
    let message = "the producer has no open transaction of this epoch in the partition";
    ApiError::new(ErrorCode::InvalidTransactionState, message)
}

fn find(partition: &Partition, of: &m::ProducerIdentity) -> Result<OpenTransaction, ApiError> {
    let open = partition.log().open_transactions(usize::MAX).into_iter();
    let mut of_producer =
        open.filter(|one| (one.producer, one.epoch) == (of.producer_id, of.producer_epoch));
    of_producer.next().ok_or_else(not_open)
}

fn unavailable() -> ApiError {
    let message =
        "not all coordinators of transactions can be asked at the moment; nothing was aborted";
    ApiError::new(ErrorCode::CoordinatorUnavailable, message)
}

/// Whether every coordinator has answered, in its epoch or a later one. An earlier coordinator of the same shard does not
/// know the transactions that have begun since.
fn have_all_answered(leaders: &[Option<Leader>], answered: &[(PartitionId, LeaderEpoch)]) -> bool {
    let mut shards = leaders.iter().zip((0..).map(PartitionId::new));
    shards.all(|(leader, shard)| {
        let mut answered = answered.iter();
        leader.is_some_and(|(_, epoch)| answered.any(|one| one.0 == shard && one.1 >= epoch))
    })
}

/// The transactional id of a producer whose present transaction includes the partition. All coordinators must answer:
/// otherwise one of them could commit what is aborted here.
///
/// The transaction began before the request, so its coordinator was elected before, too. This broker catches up with the
/// metadata first, and therefore knows this coordinator or a later one.
async fn known_as(
    shared: &Arc<Shared>,
    producer: ProducerId,
    (topic_id, partition): Key,
) -> Result<Option<String>, ApiError> {
    let caught_up = shared
        .membership
        .heartbeats
        .catch_up(&shared.cluster.metadata);
    let within = shared.cluster.peers.stretched(RESPONSE_TIMEOUT);
    if timeout(within, caught_up).await.is_err() {
        return Err(unavailable());
    }
    let leaders = transactions::leaders(
        &shared.cluster.metadata.image(),
        m::CoordinatorKind::Transaction,
    );
    let brokers = leaders.iter().flatten().map(|(leader, _)| *leader);
    let mut answered = Vec::new();
    for broker in brokers.collect::<BTreeSet<NodeId>>() {
        let list = m::ListTransactionsRequest {
            producer_id: Some(producer),
            open_ms_min: None,
            after: None,
        };
        let listed = if broker == shared.cluster.node_id {
            transactions::list(Arc::clone(shared), list).await?
        } else {
            let peers = shared.coordinators.peers()?;
            let response = peers.call(broker, &list, within).await;
            response.map_err(api_error_of)?
        };
        let coordinators = listed.coordinators.iter();
        answered.extend(coordinators.map(|one| (one.partition, one.epoch)));
        let ids = listed.transactions.into_iter();
        let describe = m::DescribeTransactionsRequest {
            transactional_ids: ids.map(|one| one.transactional_id).collect(),
        };
        let described = if broker == shared.cluster.node_id {
            coordinated::carry_out(shared, &Peer::default(), describe)?.await?
        } else {
            let peers = shared.coordinators.peers()?;
            let response = peers.call(broker, &describe, within).await;
            response.map_err(api_error_of)?
        };
        for one in described.transactions {
            if one.error != ErrorCode::None {
                return Err(unavailable());
            }
            let mut topics = one.topics.iter();
            if topics
                .any(|topic| topic.topic_id == topic_id && topic.partitions.contains(&partition))
            {
                return Ok(Some(one.transactional_id));
            }
        }
    }
    if !have_all_answered(&leaders, &answered) {
        return Err(unavailable());
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new coordinator may know a transaction that its predecessors do not, so their responses do not count.
    #[test]
    fn aborting_a_hanging_transaction_requires_a_response_from_every_current_coordinator() {
        let epoch = LeaderEpoch::new;
        let shard = PartitionId::new;
        let leader = |node, in_epoch| Some((NodeId::new(node), epoch(in_epoch)));
        let leaders = [leader(1, 3), leader(2, 5)];
        let both = [(shard(0), epoch(3)), (shard(1), epoch(6))];
        assert!(have_all_answered(&leaders, &both));
        assert!(!have_all_answered(&leaders, &both[..1]));
        let outdated = [(shard(0), epoch(3)), (shard(1), epoch(4))];
        assert!(!have_all_answered(&leaders, &outdated));
        assert!(!have_all_answered(&[leader(1, 3), None], &both));
    }
}
