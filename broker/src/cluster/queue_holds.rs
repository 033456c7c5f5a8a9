//! Asks all coordinators which records their queues still need.

use std::time::Duration;

use futures_util::future::try_join_all;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_coordinator::queues::Holds;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId};
use highwater_protocol::messages::{CoordinatorKind, QueueHold, QueueHoldsRequest};
use highwater_replica::api_error::ApiError;

use super::peers::Peers;

/// Time limit for a response.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Each shard is asked by its number, because the list of a broker could lack one that is moving.
///
/// # Errors
/// One coordinator has not answered. The code is `Unsupported` if its build is too old.
pub(crate) async fn gather(peers: &Peers, image: &ClusterImage) -> Result<Holds, ApiError> {
    let mut asking = Vec::new();
    if let Some(topic) = image.topic(CoordinatorKind::Group.topic()) {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            asking.push(ask(peers, partition.leader, PartitionId::new(index)));
        }
    }
    Ok(try_join_all(asking).await?.into_iter().flatten().collect())
}

async fn ask(
    peers: &Peers,
    leader: Option<NodeId>,
    shard: PartitionId,
) -> Result<Vec<QueueHold>, ApiError> {
    let failed = |code, reason: &str| {
        let message =
            format!("the coordinator of __offsets/{shard} has not listed its queues: {reason}");
        ApiError { code, message }
    };
    let Some(leader) = leader else {
        return Err(failed(
            ErrorCode::CoordinatorUnavailable,
            "it has no leader",
        ));
    };
    let request = QueueHoldsRequest { shard };
    match peers.call(leader, &request, peers.stretched(TIMEOUT)).await {
        Ok(response) => Ok(response.holds),
        Err(error) if error.has_no_common_version() => Err(failed(
            ErrorCode::Unsupported,
            "its broker is not upgraded yet",
        )),
        Err(error) => Err(failed(
            ErrorCode::CoordinatorUnavailable,
            &error.to_string(),
        )),
    }
}
