//! The pings with which a watched broker asks the other brokers to grant it a peer lease.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::liveness::lease::lease_ms;
use highwater_cluster::liveness::peer_lease::ROUNDS_PER_TIMEOUT;
use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::WitnessRequest;
use tracing::warn;

use crate::cluster::lease::BootTime;
use crate::controller::millis;
use crate::resources::spawn;
use crate::shared::Shared;

/// Sends rounds of pings while this broker is watched, until cancelled.
pub(crate) async fn send_pings(shared: Arc<Shared>) {
    let cluster = &shared.config.cluster;
    let Some(timeout_ms) = cluster.failover().map(millis) else {
        return;
    };
    // A session is an hour at most.
    let on_wire = |ms: u64| u32::try_from(ms).unwrap_or(u32::MAX);
    let mut request = WitnessRequest {
        from: shared.cluster.node_id,
        subject: shared.cluster.node_id,
        subject_epoch: shared.membership.broker_epoch(),
        timeout_ms: on_wire(timeout_ms),
        session_ms: on_wire(millis(cluster.session_timeout)),
        metadata_index: 0,
        reserved: Reserved,
    };
    loop {
        let nodes = shared.membership.peer_leases.watched().await;
        // The others must give up a broker that serves nothing any more.
        if shared.membership.heartbeats.has_ended() {
            return;
        }
        shared.membership.peer_leases.on_round();
        if shared.cluster.lease.on_round() {
            warn!(
                "this broker serves no clients: neither the controller nor enough other brokers vouch for it"
            );
        }
        if shared.cluster.lease.needs_heartbeat() {
            shared.membership.heartbeats.nudge();
        }
        // `peer_leases` has had this image, so the number of grants that the lease needs already follows from it.
        request.metadata_index = shared.cluster.metadata.leaderships_given_up();
        // Pings overlap, so that a long round trip does not thin them out.
        if shared.cluster.stance().sends_pings {
            for node in nodes {
                spawn::here(ping(Arc::clone(&shared), node, request.clone()));
            }
        }
        // No interval, which would catch up: a stall of this broker must count as one round.
        tokio::time::sleep(Duration::from_millis(timeout_ms / ROUNDS_PER_TIMEOUT)).await;
    }
}

async fn ping(shared: Arc<Shared>, node: NodeId, request: WitnessRequest) {
    // A later grant would be worth nothing.
    let within = Duration::from_millis(lease_ms(request.timeout_ms.into()));
    let sent = BootTime::now();
    let Ok(response) = shared.cluster.peers.call(node, &request, within).await else {
        return;
    };
    shared
        .membership
        .peer_leases
        .on_response((node, response.broker_epoch));
    if response.agrees {
        shared
            .membership
            .peer_leases
            .on_grant(&shared.cluster.lease, node, sent);
    }
}
