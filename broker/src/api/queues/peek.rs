//! PeekQueue: lists the unfinished jobs of a partition. It leases nothing, and registers no worker.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::queues::host::LedQueue;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    PeekQueueRequest, PeekQueueResponse, PeekedPartition, QueuePeek,
};
use highwater_replica::api_error::ApiError;
use tokio::time::{Instant, sleep};

use super::pending_rpcs;
use super::work::no_lease;
use crate::api::Response;
use crate::api::{Call, Handle};
use crate::cluster::lease;
use crate::service::eventual::Eventual;
use crate::shared::cluster::Cluster;
use crate::shared::draining::Draining;
use crate::shared::replicas::Replicas;

/// Time limit for the partition to be loaded.
const LOAD_WAIT: Duration = Duration::from_secs(3);

/// Pause between two looks at a partition that is being loaded.
const PAUSE: Duration = Duration::from_millis(10);

impl Handle for PeekQueueRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let queue = match pending_rpcs::open(call.shared, &self.queue) {
            Ok(queue) => queue,
            Err(error) => return call.refuse(error),
        };
        // The leader compares every unfinished record with this list, while it holds the partition's lock.
        let (mut requested, mut seen) = (self.peek, HashSet::new());
        requested.states.retain(|state| seen.insert(*state));
        let shared = Arc::clone(call.shared);
        call.later(async move {
            let peeked = look(
                &shared.draining,
                &shared.cluster,
                &shared.replicas,
                &queue,
                &requested,
            )
            .await?;
            Ok(PeekQueueResponse::new(peeked))
        })
    }
}

async fn look(
    draining: &Draining,
    cluster: &Cluster,
    replicas: &Replicas,
    queue: &LedQueue,
    requested: &QueuePeek,
) -> Result<PeekedPartition, ApiError> {
    let check_lease = || cluster.lease.is_valid().then_some(()).ok_or_else(no_lease);
    let deadline = Instant::now() + LOAD_WAIT;
    let mut loading = None;
    loop {
        check_lease()?;
        let peeked = queue.peek(replicas.leaders(), requested, &mut loading, lease::now())?;
        if let Some(peeked) = peeked {
            return check_lease().map(|()| peeked);
        }
        if Instant::now() >= deadline || draining.is_cancelled() {
            return Err(ApiError::new(
                ErrorCode::Busy,
                "the leader has not loaded the queue from its coordinator yet",
            ));
        }
        sleep(PAUSE).await;
    }
}
