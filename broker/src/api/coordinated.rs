//! Requests that coordinators answer: one path for all of them.
//!
//! ```text
//! the parts of the request, one for each id -> the shard of the id -> decision (at once, in the order of the connection)
//!  -> committed, or held until there is news -> lease -> response
//! ```
//!
//! Another broker may be the coordinator of some parts: then only these are refused.
//!
//! A large commit or assignment holds the lock of its shard for long. Requests for that shard wait without their thread.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::shard::Machine;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{Accepted, Outcome};
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::CommitInTransaction;
use highwater_replica::api_error::ApiError;
use tokio::time::Instant;

use super::Response;
use super::{Call, Peer};
use crate::resources::spawn::is_on_worker_pool;
use crate::service::coordinators::{COMMIT_TIMEOUT, outcomes, until_free};
use crate::service::decisions::{Now, ask};
use crate::service::eventual::Eventual;
use crate::service::transactions::{TransactionRules, check_partitions};
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;

/// Maximum number of parts of a request.
pub(crate) const PARTS_MAX: usize = 1000;

/// Memory of the replies to a request, in bytes, above which its other parts are refused.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// A request that coordinators answer.
pub(super) trait CoordinatorRequest: Request + 'static {
    /// The coordinators.
    type Machine: Machine<Settings: Send + Sync, Request: Send, Reply: Send> + Send + 'static;

    /// The coordinators on this broker.
    fn shards(coordinators: &Coordinators) -> &Shards<Self::Machine>;

    /// The transaction that the request is part of.
    fn transaction(&self) -> Option<&CommitInTransaction> {
        None
    }

    /// The longest time for which the coordinator holds the response to wait for news.
    fn held_max(&self) -> Duration {
        Duration::ZERO
    }

    /// The parts of the request, each with the group id or transactional id that it is about.
    fn parts(self, peer: &Peer) -> Vec<(String, <Self::Machine as Machine>::Request)>;

    /// The response, from the outcomes of the parts, in their order.
    fn respond(
        shared: &Shared,
        outcomes: Vec<(String, Outcome<Self::Machine>)>,
    ) -> Result<Self::Response, ApiError>;

    /// Handles the request. Only an API that does more than ask its coordinators needs its own implementation.
    fn coordinate(self, call: Call<'_, Self>) -> Eventual<Response>
    where
        Self::Response: Send,
    {
        respond(self, call)
    }
}

/// Answers a request with the decisions of its coordinators.
pub(super) fn respond<R: CoordinatorRequest>(request: R, call: Call<'_, R>) -> Eventual<Response>
where
    R::Response: Send,
{
    if let Some(transaction) = request.transaction().cloned() {
        let (shared, parts) = (Arc::clone(call.shared), request.parts(call.peer));
        return call.later(in_transaction::<R>(shared, transaction, parts));
    }
    let held_max = request.held_max();
    respond_in_parts(request.parts(call.peer), held_max, call)
}

/// The same for these parts of a request that is not part of a transaction.
pub(super) fn respond_in_parts<R: CoordinatorRequest>(
    parts: Vec<(String, <R::Machine as Machine>::Request)>,
    held_max: Duration,
    call: Call<'_, R>,
) -> Eventual<Response>
where
    R::Response: Send,
{
    let shards = R::shards(&call.shared.coordinators);
    // A thread of a worker pool may block, and its connection would not wait for the decision.
    let occupied = parts
        .first()
        .filter(|_| !is_on_worker_pool())
        .and_then(|(id, _)| shards.of_id(id, &call.shared.cluster.metadata.image()).ok())
        .filter(|shard| shard.is_occupied());
    if let Some(shard) = occupied {
        let shared = Arc::clone(call.shared);
        let decided = async move {
            until_free(&shard).await;
            match carry_out_parts::<R>(&shared, parts, held_max) {
                Ok(response) => Eventual::pending(response, 0),
                Err(error) => Eventual::Ready(Err(error)),
            }
        };
        let held = call.held;
        return call.respond(Eventual::delayed(decided, held));
    }
    match carry_out_parts::<R>(call.shared, parts, held_max) {
        Ok(response) => call.later(response),
        Err(error) => call.refuse(error),
    }
}

/// Lets the coordinators on this broker decide on a request, at once. The future completes with the response.
pub(super) fn carry_out<R: CoordinatorRequest>(
    shared: &Arc<Shared>,
    peer: &Peer,
    request: R,
) -> Result<impl Future<Output = Result<R::Response, ApiError>> + Send + use<R>, ApiError> {
    let held_max = request.held_max();
    carry_out_parts::<R>(shared, request.parts(peer), held_max)
}

fn carry_out_parts<R: CoordinatorRequest>(
    shared: &Arc<Shared>,
    parts: Vec<(String, <R::Machine as Machine>::Request)>,
    held_max: Duration,
) -> Result<impl Future<Output = Result<R::Response, ApiError>> + Send + use<R>, ApiError> {
    if parts.len() > PARTS_MAX {
        return Err(in_parts(&format!("more than {PARTS_MAX} ids")));
    }
    let (ids, accepted) = decide::<R>(shared, parts);
    let shared = Arc::clone(shared);
    Ok(async move {
        let outcomes = outcomes(&shared, accepted, held_max).await;
        R::respond(&shared, ids.into_iter().zip(outcomes).collect())
    })
}

/// The ids of a request's parts, and whether the coordinators have accepted them.
type Decided<M> = (Vec<String>, Vec<Result<Accepted<M>, ApiError>>);

fn decide<R: CoordinatorRequest>(
    shared: &Shared,
    parts: Vec<(String, <R::Machine as Machine>::Request)>,
) -> Decided<R::Machine> {
    let shards = R::shards(&shared.coordinators);
    let now = Now::of(shared);
    let (mut ids, mut accepted) = (Vec::new(), Vec::new());
    let mut reply_bytes = 0;
    for (id, part) in parts {
        let submitted = if reply_bytes > REPLY_BYTES_MAX {
            Err(in_parts("the response would be too large"))
        } else {
            let shard = shards.of_id(&id, now.image());
            shard.and_then(|shard| ask(shared, &shard, part, &now))
        };
        if let Ok(submitted) = &submitted {
            reply_bytes += submitted.reply_bytes;
        }
        accepted.push(submitted);
        ids.push(id);
    }
    (ids, accepted)
}

/// Lets shards decide on parts of a transaction. The coordinator of the transaction must know each shard first, or nobody
/// would end the transaction there.
///
/// The shard that decides is the one that was there before: it has seen every marker since, and refuses what belongs to an
/// ended transaction. A coordinator that took over later could not know of a marker that its predecessor got.
async fn in_transaction<R: CoordinatorRequest>(
    shared: Arc<Shared>,
    transaction: CommitInTransaction,
    parts: Vec<(String, <R::Machine as Machine>::Request)>,
) -> Result<R::Response, ApiError> {
    let deadline = Instant::now() + shared.cluster.peers.stretched(COMMIT_TIMEOUT);
    let (mut ids, mut accepted) = (Vec::new(), Vec::new());
    for (id, part) in parts {
        let shards = R::shards(&shared.coordinators);
        let shard = shards.of_id(&id, &shared.cluster.metadata.image())?;
        let partitions = vec![shard.partition().key()];
        check_partitions(
            &shared,
            &transaction,
            TransactionRules::default(),
            partitions,
            deadline,
        )
        .await?;
        until_free(&shard).await;
        accepted.push(ask(&shared, &shard, part, &Now::of(&shared)));
        ids.push(id);
    }
    let outcomes = outcomes(&shared, accepted, Duration::ZERO).await;
    R::respond(&shared, ids.into_iter().zip(outcomes).collect())
}

/// Refuses a request that asks for too much at once.
pub(super) fn in_parts(reason: &str) -> ApiError {
    let message = format!("{reason}: send several requests");
    ApiError::new(ErrorCode::InvalidRequest, message)
}

/// The outcome of a request with one part.
pub(super) fn only<T>(outcomes: Vec<(String, Result<T, ApiError>)>) -> Result<T, ApiError> {
    let (_, outcome) = outcomes.into_iter().next().ok_or_else(|| ApiError {
        code: ErrorCode::Internal,
        message: "the request has no part".to_owned(),
    })?;
    outcome
}
