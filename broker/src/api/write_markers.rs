//! WriteMarkers: ends transactions in the partitions that this broker leads. `broker/coordinator/src/transactions/markers/write.rs` has the
//! decisions.
//!
//! A repeated marker of version 1, or for a group's offsets, is written again and must be committed again. So such a transaction
//! does not end for as long as every commit in one of its partitions takes longer than `FIRST_COMMIT_TIMEOUT`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::Either;
use futures_util::stream::FuturesUnordered;
use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups};
use highwater_coordinator::shard::host::{Accepted, Outcome, not_coordinator};
use highwater_coordinator::transactions::markers::write::{
    self as markers, MarkerWrite, ResultIndex,
};
use highwater_protocol::control_batch::Marker;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Timestamp};
use highwater_protocol::messages::{WriteMarkersRequest, WriteMarkersResponse};
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use tokio::time::{Instant, timeout_at};

use super::Response;
use super::{Call, Handle};
use crate::service::acknowledgement::{AckError, Wait, acknowledged};
use crate::service::coordinators::{check_not_internal, unexpected};
use crate::service::decisions::{Now, ask};
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// Time limit for markers to be committed. The coordinator sends the others again. Short, because the transactions whose
/// markers are committed wait for the response too.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(250);

/// Time limit for the first commit of a request with markers of version 1 or for offsets. Their repetitions are written again
/// and wait for a new commit, so with [`COMMIT_TIMEOUT`] they would never succeed in a partition that commits more slowly.
const FIRST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Handle for WriteMarkersRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let response = write(call.shared, &self);
        call.later(async move { Ok(response.await) })
    }
}

/// Writes markers at once. The future completes when they are committed.
pub(crate) fn write(
    shared: &Arc<Shared>,
    request: &WriteMarkersRequest,
) -> impl Future<Output = WriteMarkersResponse> + Send + use<> {
    let now = Now::of(shared);
    let wall = shared.clock.stamp();
    let (mut waits, mut of_groups) = (Vec::new(), Vec::new());
    let mut timeout = COMMIT_TIMEOUT;
    let arrivals = &shared.coordinators.arrivals;
    let mut response = markers::write_all(
        request,
        now.image(),
        arrivals,
        |place, key, epoch, write| {
            if !matches!(write, MarkerWrite::Batch(_, TransactionVersion::Two, _)) {
                timeout = shared.cluster.peers.stretched(FIRST_COMMIT_TIMEOUT);
            }
            match write {
                MarkerWrite::Batch(marker, version, decided) => {
                    let times = (decided.unwrap_or(wall), wall);
                    waits.push(append(shared, key, epoch, &marker, version, times, place)?);
                }
                MarkerWrite::Offsets(end) => {
                    let shard = shared.coordinators.groups().in_epoch(key.1, epoch)?;
                    let end = GroupRequest::EndTransaction(end);
                    of_groups.push((place, ask(shared, &shard, end, &now)?));
                }
            }
            Ok(())
        },
    );
    let shared = Arc::clone(shared);
    async move {
        let deadline = Instant::now() + timeout;
        for (place, error) in not_committed(&shared.cluster, waits, of_groups, deadline).await {
            markers::fail(&mut response, place, error);
        }
        if !shared.cluster.lease.is_valid() {
            let over = AckError::LeaseExpired.into();
            markers::fail_all(&mut response, &over);
        }
        response
    }
}

/// Waits for the commits of markers until the deadline, or until [`COMMIT_TIMEOUT`] after the first. Returns what has failed.
async fn not_committed(
    cluster: &Cluster,
    waits: Vec<Wait<ResultIndex>>,
    of_groups: Vec<(ResultIndex, Accepted<Groups>)>,
    mut deadline: Instant,
) -> Vec<(ResultIndex, ApiError)> {
    let mut open = BTreeSet::new();
    let mut commits = FuturesUnordered::new();
    for wait in waits {
        let place = wait.place;
        open.insert(place);
        commits.push(Either::Left(async move {
            let failed = acknowledged(cluster, vec![wait], deadline).await.pop();
            (place, failed.map(|(_, error)| error.into()))
        }));
    }
    for (place, Accepted { outcome, .. }) in of_groups {
        open.insert(place);
        commits.push(Either::Right(async move {
            let outcome = outcome.await.unwrap_or_else(|_| Err(not_coordinator()));
            (place, refused(outcome))
        }));
    }
    let mut failed = Vec::new();
    while let Ok(Some((place, rejection))) = timeout_at(deadline, commits.next()).await {
        open.remove(&place);
        match rejection {
            Some(rejection) => failed.push((place, rejection)),
            None => deadline = deadline.min(Instant::now() + COMMIT_TIMEOUT),
        }
    }
    failed.extend(open.into_iter().map(|place| (place, not_in_time())));
    failed
}

fn append(
    shared: &Shared,
    key: Key,
    epoch: Option<LeaderEpoch>,
    marker: &Marker,
    version: TransactionVersion,
    (decided, now): (Timestamp, Timestamp),
    place: ResultIndex,
) -> Result<Wait<ResultIndex>, ApiError> {
    let partition = shared.replicas.leader(key, epoch)?;
    check_not_internal(partition.topic())?;
    // A marker would take an offset that belongs to a record of the backup, or of the mirror's source.
    partition.check_live(ErrorCode::Busy)?;
    partition.check_not_mirror()?;
    if !shared.cluster.lease.is_valid() {
        let message = "this broker's lease has expired";
        return Err(ApiError::new(ErrorCode::NotLeader, message));
    }
    match partition.append_marker_in(epoch, marker, version, decided, now) {
        Ok(appended) => Ok(Wait {
            partition,
            epoch: appended.epoch,
            when: appended.ack,
            place,
        }),
        Err(error) => Err(ApiError::new(error.code(), error.to_string())),
    }
}

fn refused(outcome: Outcome<Groups>) -> Option<ApiError> {
    match outcome {
        Ok(GroupReply::EndTransaction) => None,
        Ok(GroupReply::Refused(error)) => Some(ApiError {
            code: error.code,
            message: error.message,
        }),
        Ok(other) => Some(unexpected(&other)),
        Err(error) => Some(error),
    }
}

fn not_in_time() -> ApiError {
    let message = "the marker was not committed in time";
    ApiError::new(ErrorCode::RequestTimedOut, message)
}
