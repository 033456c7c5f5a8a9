//! What a broker tells the others at its start, before it recovers its partitions: that its last process has ended. They
//! then need not wait for an election timeout or for the end of its session, however long the recovery takes.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::messages::ReportDeathRequest;
use tracing::{debug, info};

use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::membership::Membership;
use crate::shared::replicas::Replicas;

/// Time limit for one attempt to find a controller that answers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause after the controller has refused for the moment.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// Tells the voters and the controller.
pub(crate) async fn run(shared: Arc<Shared>) {
    tokio::join!(
        shared.cluster.quorum.resign(),
        report(&shared.cluster, &shared.membership, &shared.replicas)
    );
}

async fn report(cluster: &Cluster, membership: &Membership, replicas: &Replicas) {
    let Some(broker_epoch) = replicas.engine.ended_incarnation() else {
        return;
    };
    let request = ReportDeathRequest {
        node_id: cluster.node_id,
        directory: membership.directory,
        broker_epoch,
    };
    // The registration of this start ends the last incarnation, too.
    while membership.broker_epoch() <= broker_epoch {
        let client = &cluster.controller_client;
        match client.call(request.clone(), REPORT_TIMEOUT).await {
            Ok(response) => {
                info!(
                    epoch = %broker_epoch, fenced = response.is_registered,
                    "reported the end of the last incarnation"
                );
                return;
            }
            Err(error) if error.code.is_retriable() => tokio::time::sleep(REPORT_PAUSE).await,
            Err(error) => {
                debug!(
                    reason = error.message,
                    "the controller takes no report about the last incarnation"
                );
                return;
            }
        }
    }
}
