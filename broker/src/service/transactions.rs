//! Lets the coordinator of a transaction add partitions, before the first records or offsets are written there.

use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::shard::Machine;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{Outcome, not_coordinator};
use highwater_coordinator::transactions::{
    Identity, ProducerRequest, Reply, Request, TopicPartition, Transactions, kafka_errors,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    CommitInTransaction, CoordinatorKind, PartitionsOfTopic, ProducerIdentity,
    VerifyTransactionRequest,
};
use highwater_protocol::transaction_record::{TransactionTopic, TransactionVersion};
use highwater_replica::api_error::ApiError;
use highwater_replica::by_topic;
use highwater_replica::key::Key;
use highwater_transport::RequestError;
use tokio::time::{Instant, sleep, timeout_at};

use super::coordinators::{COMMIT_TIMEOUT, ask_one, find, outcomes, unexpected, until_free};
use super::decisions::{Now, ask};
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;

/// The longest time for which a request waits until the last transaction of its producer has ended.
pub(crate) const HELD_MAX: Duration = Duration::from_secs(10);

/// Pause before the coordinator is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// What a producer expects of its transaction.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TransactionRules {
    pub(crate) version: TransactionVersion,
    /// Whether every identity that is not in force counts as fenced, whatever has ended it. See [`kafka_errors`].
    pub(crate) reports_fencing: bool,
}

/// Makes sure that partitions are part of a transaction. Those of version 2 get them here; a producer of version 1 has added
/// them itself, and they are only looked up. A coordinator that moves, or still has to end the last transaction of the producer, is
/// asked again until the deadline.
///
/// # Errors
/// The reason why the producer must not write. `Busy` if the coordinator has not responded in time: the producer can send the
/// same request again.
pub(crate) async fn check_partitions(
    shared: &Arc<Shared>,
    transaction: &CommitInTransaction,
    rules: TransactionRules,
    partitions: Vec<Key>,
    deadline: Instant,
) -> Result<(), ApiError> {
    let first = partitions.first().copied();
    let checked = add_or_verify(shared, transaction, rules.version, partitions, deadline).await;
    let mut error = match checked {
        Err(error) if rules.reports_fencing => error,
        checked => return checked,
    };
    let mut looked_up = None;
    if kafka_errors::needs_look_up(rules.version, error.code) {
        let (version, partitions) = (TransactionVersion::One, Vec::from_iter(first));
        looked_up = add_or_verify(shared, transaction, version, partitions, deadline)
            .await
            .err();
    }
    error.code = kafka_errors::of_write(error.code, looked_up.as_ref().map(|other| other.code));
    Err(looked_up
        .filter(|other| other.code == error.code)
        .unwrap_or(error))
}

/// Like [`ask_one`], for a request that is part of a transaction.
pub(crate) async fn ask_one_in_transaction<M>(
    shared: &Arc<Shared>,
    shards: fn(&Coordinators) -> &Arc<Shards<M>>,
    id: &str,
    request: M::Request,
    transaction: &CommitInTransaction,
    rules: TransactionRules,
) -> Result<M::Reply, ApiError>
where
    M: Machine<Settings: Send + Sync, Request: Send, Reply: Send> + Send + 'static,
{
    shared.readiness.check_serves_clients()?;
    let deadline = Instant::now() + shared.cluster.peers.stretched(COMMIT_TIMEOUT);
    let shard = shards(&shared.coordinators).of_id(id, &shared.cluster.metadata.image())?;
    let partitions = vec![shard.partition().key()];
    check_partitions(shared, transaction, rules, partitions, deadline).await?;
    until_free(&shard).await;
    let accepted = ask(shared, &shard, request, &Now::of(shared));
    let mut outcomes = outcomes(shared, vec![accepted], Duration::ZERO).await;
    outcomes.pop().unwrap_or_else(|| Err(not_coordinator()))
}

/// [`check_partitions`] with the errors of the coordinator itself.
async fn add_or_verify(
    shared: &Arc<Shared>,
    transaction: &CommitInTransaction,
    version: TransactionVersion,
    partitions: Vec<Key>,
    deadline: Instant,
) -> Result<(), ApiError> {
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
        let error = match timeout_at(deadline, ask_coordinator(shared, &request, deadline)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) if !error.code.is_retriable() => return Err(error),
            Ok(Err(error)) => error.message,
            Err(_) => "it has not responded".to_owned(),
        };
        if Instant::now() + RETRY_AFTER >= deadline {
            return Err(ApiError {
                code: ErrorCode::Busy,
                message: format!(
                    "nothing was written, because the coordinator of the transaction has not added the partitions in \
                     time: {error}"
                ),
            });
        }
        sleep(RETRY_AFTER).await;
    }
}

async fn ask_coordinator(
    shared: &Arc<Shared>,
    request: &VerifyTransactionRequest,
    deadline: Instant,
) -> Result<(), ApiError> {
    let image = shared.cluster.metadata.image();
    let kind = CoordinatorKind::Transaction;
    let (coordinator, _) = find(&image, kind, &request.transactional_id)?;
    if coordinator.node_id == shared.cluster.node_id {
        let (id, part) = (&request.transactional_id, verification(request.clone()));
        return match done(ask_one(shared, Coordinators::transactions, id, part, HELD_MAX).await)? {
            Reply::Done => Ok(()),
            other => Err(unexpected(&other)),
        };
    }
    let left = deadline.saturating_duration_since(Instant::now());
    let peers = shared.coordinators.peers()?;
    let response = peers.call(coordinator.node_id, request, left).await;
    response.map(|_| ()).map_err(api_error_of)
}

/// The error for the client when a request to another broker has failed.
pub(crate) fn api_error_of(error: RequestError) -> ApiError {
    match error {
        RequestError::Refused { code, message } => ApiError { code, message },
        error => ApiError {
            code: ErrorCode::Busy,
            message: error.to_string(),
        },
    }
}

/// The request as its coordinator decides on it.
pub(crate) fn verification(request: VerifyTransactionRequest) -> Request {
    let (identity, partitions) = (identity(&request.identity), partitions(&request.topics));
    Request::Of {
        transactional_id: request.transactional_id,
        request: match request.is_addition {
            true => ProducerRequest::Add {
                identity,
                version: request.version,
                partitions,
            },
            false => ProducerRequest::Verify {
                identity,
                partitions,
            },
        },
    }
}

/// The reply of a coordinator that has carried out the request.
pub(crate) fn done(outcome: Outcome<Transactions>) -> Result<Reply, ApiError> {
    match outcome? {
        Reply::Refused(error) => Err(ApiError {
            code: error.code,
            message: error.message,
        }),
        reply => Ok(reply),
    }
}

pub(crate) fn identity(of: &ProducerIdentity) -> Identity {
    Identity {
        producer_id: of.producer_id,
        epoch: of.producer_epoch,
    }
}

fn partitions(topics: &[TransactionTopic]) -> Vec<TopicPartition> {
    let topics = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.topic_id, *partition))
    });
    topics.collect()
}
