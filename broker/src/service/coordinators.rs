//! Finds the coordinator of an id, lets one on this broker decide, and waits for the outcome.
//!
//! An outcome is released only after its change is committed, and only if this broker has its lease after that.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_coordinator::shard::Machine;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{Accepted, Outcome, Shard, check_lease, not_coordinator};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, TopicName};
use highwater_protocol::internal_topics::{is_internal, partition_of_id};
use highwater_protocol::messages::{BrokerEndpoint, CoordinatorKind};
use highwater_replica::api_error::ApiError;
use tokio::time::{Instant, sleep, sleep_until};

use super::decisions::{Now, ask};
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;

/// Time limit for a change to be committed. The client repeats the request afterwards.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause between two looks at a shard that is occupied.
const OCCUPIED_PAUSE: Duration = Duration::from_millis(2);

pub(crate) async fn until_free<M: Machine>(shard: &Shard<M>) {
    while shard.is_occupied() {
        sleep(OCCUPIED_PAUSE).await;
    }
}

/// Lets the coordinator of one id decide on a request that Highwater's own protocol does not have. `held_max` is the longest
/// time for which it holds the response to wait for others.
pub(crate) async fn ask_one<M>(
    shared: &Arc<Shared>,
    shards: fn(&Coordinators) -> &Arc<Shards<M>>,
    id: &str,
    request: M::Request,
    held_max: Duration,
) -> Result<M::Reply, ApiError>
where
    M: Machine<Settings: Send + Sync, Request: Send, Reply: Send> + Send + 'static,
{
    shared.readiness.check_serves_clients()?;
    let shard = shards(&shared.coordinators).of_id(id, &shared.cluster.metadata.image());
    if let Ok(shard) = &shard {
        until_free(shard).await;
    }
    let accepted = shard.and_then(|shard| ask(shared, &shard, request, &Now::of(shared)));
    let mut outcomes = outcomes(shared, vec![accepted], held_max).await;
    outcomes.pop().unwrap_or_else(|| Err(not_coordinator()))
}

/// Waits for the outcomes of accepted requests, and checks the lease last.
pub(crate) fn outcomes<M: Machine<Reply: Send> + 'static>(
    shared: &Arc<Shared>,
    accepted: Vec<Result<Accepted<M>, ApiError>>,
    held_max: Duration,
) -> impl Future<Output = Vec<Outcome<M>>> + Send + use<M> {
    let deadline = Instant::now() + held_max + shared.cluster.peers.stretched(COMMIT_TIMEOUT);
    let is_held = !held_max.is_zero();
    let shared = Arc::clone(shared);
    async move {
        let waiting = accepted.into_iter().map(|accepted| async {
            let outcome = accepted?.outcome;
            tokio::select! {
                biased;
                outcome = outcome => outcome.unwrap_or_else(|_| Err(not_coordinator())),
                () = shared.draining.cancelled(), if is_held => Err(ApiError {
                    code: ErrorCode::ShuttingDown,
                    message: "the broker is shutting down".to_owned(),
                }),
                () = sleep_until(deadline) => Err(ApiError {
                    code: ErrorCode::CoordinatorUnavailable,
                    message: "not committed in time; a change may be made all the same".to_owned(),
                }),
            }
        });
        let outcomes = join_all(waiting).await;
        let has_lease = shared.cluster.lease.is_valid();
        let checked = outcomes
            .into_iter()
            .map(|outcome| check_lease(outcome, has_lease));
        checked.collect()
    }
}

/// Refuses records of clients for the topics of coordinators, and their deletion.
pub(crate) fn check_not_internal(topic: &TopicName) -> Result<(), ApiError> {
    if is_internal(topic.as_str()) {
        let message = format!(
            "topic {topic} is internal: only coordinators write to it and delete its records"
        );
        return Err(ApiError::new(ErrorCode::InvalidTopic, message));
    }
    Ok(())
}

/// A coordinator's reply does not belong to the kind of the request.
pub(crate) fn unexpected(reply: &dyn fmt::Debug) -> ApiError {
    let message = format!("unexpected response from the coordinator: {reply:?}");
    ApiError::new(ErrorCode::Internal, message)
}

/// The coordinator of an id, according to the metadata.
pub(crate) fn find(
    image: &ClusterImage,
    kind: CoordinatorKind,
    id: &str,
) -> Result<(BrokerEndpoint, LeaderEpoch), ApiError> {
    let topic: &TopicImage = image
        .topic(kind.topic())
        .ok_or_else(|| unavailable("the cluster is creating the coordinators"))?;
    // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
    let index = partition_of_id(id, topic.partitions.len() as u32);
    let leader = topic.partition(index).and_then(|partition| {
        let leader = partition.leader?;
        let broker = image.broker(leader)?;
        Some((broker.endpoint(leader), partition.leader_epoch))
    });
    leader.ok_or_else(|| unavailable("no replica of the coordinator's log can lead"))
}

pub(crate) fn unavailable(reason: &str) -> ApiError {
    ApiError {
        code: ErrorCode::CoordinatorUnavailable,
        message: format!("{reason}; try again"),
    }
}
