//! EndOfEpoch: where a leader epoch ends in the log of a partition.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::{
    EndOfEpochPartitionResult, EndOfEpochRequest, EndOfEpochResponse, EndOfEpochTopicResult,
    EpochEnd,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_replica::partitions::not_leader;
use highwater_tier::Miss;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

/// How long a request waits for the store. Its consumer reads none of the partitions in it meanwhile.
const STORE_WAIT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Lookup {
    key: Key,
    leader_epoch: Option<LeaderEpoch>,
    epoch: LeaderEpoch,
    connection: u64,
}

#[derive(Debug, Clone)]
struct Found {
    result: EndOfEpochPartitionResult,
    /// Whether the result is an upper bound, which a load from the store will make exact.
    is_loading: bool,
}

impl Handle for EndOfEpochRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (shared, connection) = (Arc::clone(call.shared), call.peer.connection);
        let has_evicted = lookups(&self, connection)
            .filter_map(|lookup| shared.replicas.partitions.online_one(lookup.key))
            .any(|partition| partition.log_start() < partition.log().log_start());
        if has_evicted {
            let own = Arc::clone(&call.peer.disk_lock);
            return call.later(ask_store(shared, own, connection, self));
        }
        let results = lookups(&self, connection).map(|lookup| one(&shared, &lookup));
        let response = respond(&self, results);
        call.now(response)
    }
}

async fn ask_store(
    shared: Arc<Shared>,
    own: Arc<Mutex<()>>,
    connection: u64,
    request: EndOfEpochRequest,
) -> Result<EndOfEpochResponse, ApiError> {
    let deadline = Instant::now() + STORE_WAIT;
    let all: Vec<_> = lookups(&request, connection).collect();
    let mut results = shared
        .replicas
        .disk_slices
        .run_all(&shared, &own, all.into_iter(), one)
        .await?;
    while Instant::now() < deadline && !shared.draining.is_cancelled() {
        let open: Vec<_> = lookups(&request, connection)
            .zip(&mut results)
            .filter(|(_, found)| found.is_loading)
            .collect();
        if open.is_empty() {
            break;
        }
        sleep(RETRY_PAUSE).await;
        let again: Vec<_> = open.iter().map(|(lookup, _)| *lookup).collect();
        let again = shared
            .replicas
            .disk_slices
            .run_all(&shared, &own, again.into_iter(), one)
            .await?;
        for ((_, found), new) in open.into_iter().zip(again) {
            *found = new;
        }
    }
    Ok(respond(&request, results.into_iter()))
}

fn lookups(request: &EndOfEpochRequest, connection: u64) -> impl Iterator<Item = Lookup> {
    request.topics.iter().flat_map(move |topic| {
        topic.partitions.iter().map(move |requested| Lookup {
            key: (topic.topic_id, requested.partition),
            leader_epoch: requested.leader_epoch,
            epoch: requested.epoch,
            connection,
        })
    })
}

fn respond(
    request: &EndOfEpochRequest,
    results: impl Iterator<Item = Found>,
) -> EndOfEpochResponse {
    let mut results = results.map(|found| found.result);
    let topics = request.topics.iter().map(|topic| EndOfEpochTopicResult {
        topic_id: topic.topic_id,
        partitions: results.by_ref().take(topic.partitions.len()).collect(),
    });
    EndOfEpochResponse {
        topics: topics.collect(),
    }
}

fn one(shared: &Shared, requested: &Lookup) -> Found {
    let (_, partition) = requested.key;
    find(&shared.cluster, &shared.replicas, requested).unwrap_or_else(|error| Found {
        result: EndOfEpochPartitionResult {
            partition,
            error: error.code,
            message: Some(error.message),
            end: None,
        },
        is_loading: false,
    })
}

fn find(cluster: &Cluster, replicas: &Replicas, requested: &Lookup) -> Result<Found, ApiError> {
    let led = replicas.leader(requested.key, requested.leader_epoch)?;
    let exact = replicas
        .tier
        .end_of_epoch(&led, requested.epoch, requested.connection);
    let is_loading = matches!(exact, Err(Miss::Loading));
    // Without the store, an evicted epoch is reported to end at the local log start. That is never before its real end, so
    // consumers detect no false truncation.
    let end = exact.unwrap_or_else(|_| led.log().end_offset_for(requested.epoch));
    // Checked after the look-up, so that a broker that was paused in between returns nothing stale.
    if !cluster.lease.is_valid() {
        return Err(not_leader(&led));
    }
    let (_, partition) = requested.key;
    let result = EndOfEpochPartitionResult {
        partition,
        error: ErrorCode::None,
        message: None,
        end: end.map(|found| EpochEnd {
            epoch: found.epoch,
            end: found.end_offset,
        }),
    };
    Ok(Found { result, is_loading })
}
