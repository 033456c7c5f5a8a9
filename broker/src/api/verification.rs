//! Lets the coordinator of a transaction add partitions, before the first records or offsets are written there.

use std::sync::Arc;
use std::time::Duration;

use highwater_coordination::transactions::kafka_errors;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    CommitInTransaction, CoordinatorKind, PartitionsOfTopic, ProducerIdentity,
    VerifyTransactionRequest,
};
use highwater_protocol::transaction_record::{TransactionTopic, TransactionVersion};
use highwater_replica::by_topic;
use highwater_replica::key::Key;
use highwater_replica::refusal::Refusal;
use highwater_transport::RequestError;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Peer, coordinated};
use crate::shared::Shared;

/// Pause before the coordinator is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Makes sure that partitions are part of a transaction. Those of version 2 get them here; a producer of version 1 has added
/// them itself, and they are only looked up. A coordinator that moves, or still has to end the last transaction of the producer, is
/// asked again until the deadline.
///
/// # Errors
/// The reason why the producer must not write. `Busy` if the coordinator has not responded in time: the producer can send the
/// same request again.
pub(super) async fn check_partitions(
    shared: &Arc<Shared>,
    transaction: &CommitInTransaction,
    version: TransactionVersion,
    partitions: Vec<Key>,
    deadline: Instant,
) -> Result<(), Refusal> {
    let topics = by_topic::partitions(partitions).into_iter();
    let topics = topics.map(
        |PartitionsOfTopic {
             topic_id,
             partitions,
         }| TransactionTopic {
            topic_id,
            partitions,
        },
    );
    let request = VerifyTransactionRequest {
        transactional_id: transaction.transactional_id.clone(),
        identity: ProducerIdentity {
            producer_id: transaction.producer_id,
            producer_epoch: transaction.producer_epoch,
        },
        version,
        is_addition: version == TransactionVersion::Two,
        topics: topics.collect(),
    };
    loop {
        let refusal = match timeout_at(deadline, ask_coordinator(shared, &request, deadline)).await
        {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(refusal)) if !refusal.code.is_retriable() => return Err(refusal),
            Ok(Err(refusal)) => refusal.message,
            Err(_) => "it has not responded".to_owned(),
        };
        if Instant::now() + RETRY_AFTER >= deadline {
            return Err(Refusal {
                code: ErrorCode::Busy,
                message: format!(
                    "nothing was written, because the coordinator of the transaction has not added the partitions in \
                     time: {refusal}"
                ),
            });
        }
        sleep(RETRY_AFTER).await;
    }
}

/// [`check_partitions`] for Kafka's clients, which get [other errors](kafka_errors).
pub(super) async fn check_partitions_for_kafka(
    shared: &Arc<Shared>,
    transaction: &CommitInTransaction,
    version: TransactionVersion,
    partitions: Vec<Key>,
    deadline: Instant,
) -> Result<(), Refusal> {
    let first = partitions.first().copied();
    let checked = check_partitions(shared, transaction, version, partitions, deadline).await;
    let Err(mut refusal) = checked else {
        return Ok(());
    };
    let mut looked_up = None;
    if kafka_errors::needs_look_up(version, refusal.code) {
        let (version, partitions) = (TransactionVersion::One, Vec::from_iter(first));
        let answer = check_partitions(shared, transaction, version, partitions, deadline).await;
        looked_up = answer.err();
    }
    refusal.code = kafka_errors::of_write(refusal.code, looked_up.as_ref().map(|other| other.code));
    Err(looked_up
        .filter(|other| other.code == refusal.code)
        .unwrap_or(refusal))
}

async fn ask_coordinator(
    shared: &Arc<Shared>,
    request: &VerifyTransactionRequest,
    deadline: Instant,
) -> Result<(), Refusal> {
    let image = shared.metadata.image();
    let kind = CoordinatorKind::Transaction;
    let (coordinator, _) =
        crate::service::coordinators::find(&image, kind, &request.transactional_id)?;
    if coordinator.node_id == shared.node_id {
        let response = coordinated::carry_out(shared, &Peer::default(), request.clone())?;
        return response.await.map(|_| ());
    }
    let left = deadline.saturating_duration_since(Instant::now());
    let answer = shared.coordinators.peers()?;
    let answer = answer.call(coordinator.node_id, request, left).await;
    answer.map(|_| ()).map_err(refusal_of)
}

/// The refusal for the client when a request to another broker has failed.
pub(super) fn refusal_of(error: RequestError) -> Refusal {
    match error {
        RequestError::Refused { code, message } => Refusal { code, message },
        error => Refusal {
            code: ErrorCode::Busy,
            message: error.to_string(),
        },
    }
}
