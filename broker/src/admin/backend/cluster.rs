//! Information about the cluster, which comes from the controller.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::partition_health::PartitionHealth;
use highwater_protocol::messages::{
    BalanceAction, BalanceRequest, BalanceResponse, DescribeClusterRequest, DescribeQuorumRequest,
    DescribeQuorumResponse,
};

use crate::admin::{AdminError, ClusterView};
use crate::api;
use crate::service::controller::Requester;
use crate::shared::Shared;

/// Time limit for the controller's response.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn cluster(shared: Arc<Shared>) -> Result<ClusterView, AdminError> {
    let request = DescribeClusterRequest {
        include_fenced: true,
    };
    let described =
        api::cluster::describe(Arc::clone(&shared), None, Requester::Client, request).await?;
    let image = shared.cluster.metadata.image();
    let health = PartitionHealth::of_cluster(&image);
    Ok(ClusterView {
        cluster_id: shared.cluster.cluster_id,
        metadata_version: described.metadata_version,
        node_id: shared.cluster.node_id,
        controller_id: described.controller_id,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        brokers: described.brokers,
        topics: image.topics().len(),
        partitions: health.partitions,
        partitions_leaderless: health.leaderless,
        partitions_under_replicated: health.under_replicated,
        partitions_below_min_isr: health.below_min_isr,
        partitions_moving: health.moving,
        partitions_offline: shared.replicas.partitions.offline_count(),
    })
}

pub(super) async fn quorum(shared: Arc<Shared>) -> Result<DescribeQuorumResponse, AdminError> {
    let request = DescribeQuorumRequest { reserved: false };
    let client = &shared.cluster.controller_client;
    Ok(client.call(request, CONTROLLER_TIMEOUT).await?)
}

pub(super) async fn moves(shared: Arc<Shared>) -> Result<BalanceResponse, AdminError> {
    let request = BalanceRequest {
        action: BalanceAction::Status,
    };
    let client = &shared.cluster.controller_client;
    Ok(client.call(request, CONTROLLER_TIMEOUT).await?)
}
