//! The broker's membership in its cluster: it registers once per start, and then keeps its session by
//! heartbeats.
//!
//! The responses to heartbeats renew the lease by which this broker serves clients, and tell it the cluster's time.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::liveness::lease::{LeaseChange, after_heartbeat};
use highwater_cluster::liveness::timers::{
    HEARTBEAT_TIMEOUTS_PER_SESSION, HEARTBEATS_PER_SESSION_MIN,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, StartNumber};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, RegisterBrokerRequest, RegisterBrokerResponse,
};
use highwater_replica::api_error::ApiError;
use highwater_storage::Engine;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::cluster::lease::{self, BootTime};
use crate::controller::millis;
use crate::membership::stale_copy;
use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::heartbeats::Wish;
use crate::shared::membership::Membership;
use crate::shared::readiness::Readiness;
use crate::shared::replicas::Replicas;

/// Longest time for one attempt to register.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two attempts to register.
const REGISTER_PAUSE: Duration = Duration::from_millis(100);

/// Pause between two heartbeats while the lease waits for a second clock.
const SECOND_CLOCK_PAUSE: Duration = Duration::from_millis(50);

/// Pause between two log lines that say what the registration waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Registers this incarnation of the broker. Returns its broker epoch and the position of the registration in
/// the metadata log. Waits for a controller, and for the session of an earlier incarnation to end.
///
/// # Errors
/// The cluster refuses this broker, and waiting does not help; or the disk fails.
pub(crate) async fn register(
    cluster: &Cluster,
    readiness: &Readiness,
    replicas: &Replicas,
    mut request: RegisterBrokerRequest,
) -> Result<(BrokerEpoch, u64), ApiError> {
    let (client, engine) = (&cluster.controller_client, &replicas.engine);
    let mut reported: Option<Instant> = None;
    loop {
        match client.call(request.clone(), REGISTER_TIMEOUT).await {
            Ok(RegisterBrokerResponse {
                broker_epoch: Some(epoch),
                metadata_index,
                ..
            }) => return Ok((epoch, metadata_index)),
            Ok(RegisterBrokerResponse { start, .. }) => {
                warn!(
                    start = %request.start, registered = %start,
                    "the cluster knows a later or simultaneous start of this node: its data directory was copied or \
                     restored; taking the next number, and its replicas no longer count as complete"
                );
                request.restored_directory(take_start_after(engine, start).await?);
            }
            Err(mut error) if error.code.is_retriable() => {
                if error.code == ErrorCode::NotController
                    && let Some(open) = client.open_members()
                {
                    error.message =
                        format!("{}; by the last known metadata, {open}", error.message);
                }
                if let Some(awaited) = cluster.quorum.awaited_voter() {
                    error.message = format!("{}; {awaited}", error.message);
                }
                readiness.waits_for(&error.message);
                if reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
                    reported = Some(Instant::now());
                    let reason = error.message;
                    info!(reason, "waiting to register with the controller");
                }
                tokio::time::sleep(REGISTER_PAUSE).await;
            }
            // A registration has no broker epoch: the code means that the directory is a copy.
            Err(mut error) if error.code == ErrorCode::StaleBrokerEpoch => {
                let (engine, reason) = (Arc::clone(engine), error.message.clone());
                let marking = spawn::blocking(move || stale_copy::mark(&engine, &reason));
                if let Ok(message) = marking.await {
                    error.message = message;
                }
                return Err(error);
            }
            Err(error) => return Err(error),
        }
    }
}

/// Joins the cluster again under the same id. Returns whether the cluster takes this node.
pub(crate) async fn join_again(cluster: &Cluster, membership: &Membership) -> bool {
    let request = membership.join_request();
    let joined = cluster.controller_client.call(request, REGISTER_TIMEOUT);
    let Err(error) = joined.await else {
        return true;
    };
    let reason = error.message;
    warn!(reason, "the cluster does not take this node");
    false
}

async fn take_start_after(
    engine: &Arc<Engine>,
    registered: StartNumber,
) -> Result<StartNumber, ApiError> {
    let engine = Arc::clone(engine);
    let taken = spawn::blocking(move || engine.take_start_after(registered)).await;
    let message = match taken {
        Ok(Ok(start)) => return Ok(start),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    let code = ErrorCode::Internal;
    Err(ApiError { code, message })
}

/// Sends heartbeats until cancelled.
pub(crate) async fn send_heartbeats(shared: Arc<Shared>) {
    let (heartbeats, client) = (
        &shared.membership.heartbeats,
        &shared.cluster.controller_client,
    );
    let standing = heartbeats.standing();
    let interval = shared.config.cluster.heartbeat_interval;
    let mut was_fenced = None;
    let mut reported: Option<Instant> = None;
    while !standing.borrow().is_over {
        if is_silent(&shared.cluster, &shared.membership) {
            stay_silent(&shared.cluster, &shared.membership).await;
            continue;
        }
        let (sent, term) = (BootTime::now(), shared.cluster.quorum.term());
        let mut request = heartbeat(&shared);
        request.clock = Some(shared.clock.of_machine());
        request.settings = shared
            .replicas
            .settings
            .to_report(&shared.cluster.quorum.applied().image);
        // After a failure the heartbeat stays small: a link that loses large packets must not cost the session.
        if reported.is_none() {
            request.disk = shared.replicas.disk.take_report();
        }
        let session = shared.replicas.agreed().config.cluster.session_timeout;
        let mut pause = interval.min(session / HEARTBEATS_PER_SESSION_MIN);
        let timeout = shared.config.cluster.session_timeout / HEARTBEAT_TIMEOUTS_PER_SESSION;
        match client.call(request, timeout).await {
            Ok(response) => {
                shared.clock.take_response(sent.moment(), &response);
                shared
                    .cluster
                    .health
                    .on_response(&response, &shared.cluster.metadata);
                // With a lease, the broker would stamp by a clock that nothing has checked.
                let may_serve = !shared.clock.awaits_second_clock();
                if !may_serve {
                    pause = pause.min(SECOND_CLOCK_PAUSE);
                }
                renew(&shared, sent, &response, timeout, may_serve).await;
                reported = None;
                let fenced = response.fenced;
                if was_fenced.replace(fenced) != Some(fenced) {
                    info!(fenced, "the controller answered a heartbeat");
                }
            }
            Err(error) => {
                if heartbeats.is_over(&error) {
                    return;
                }
                if reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
                    reported = Some(Instant::now());
                    warn!(code = %error.code, reason = error.message, "no heartbeat was answered");
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = heartbeats.nudged() => {}
            () = until_new_controller(&shared.cluster, term) => {}
        }
    }
}

/// A broker that is behind still asks to shut down.
fn is_silent(cluster: &Cluster, membership: &Membership) -> bool {
    let heartbeats = &membership.heartbeats;
    !cluster.stance().sends_heartbeats
        && heartbeats.wished() != Wish::Stop
        && !heartbeats.has_ended()
}

/// Waits until this broker has caught up with the metadata. Meanwhile the controller fences it.
async fn stay_silent(cluster: &Cluster, membership: &Membership) {
    warn!(
        "this broker does not get the changes of the metadata, or cannot store them; it sends no heartbeats until it \
         has caught up, so that other brokers take over"
    );
    let mut given_up = cluster.metadata.watch_leaderships_given_up();
    while is_silent(cluster, membership) {
        tokio::select! {
            // Never fails: `shared` has the sender.
            _ = given_up.changed() => {}
            () = membership.heartbeats.nudged() => {}
        }
    }
    info!("this broker sends heartbeats again");
}

/// Waits until an entry of a later term is applied. A new controller defers fencings and expiry until it has heard every broker.
async fn until_new_controller(cluster: &Cluster, term: u64) {
    let mut applied = cluster.quorum.watch_applied();
    while applied.changed().await.is_ok() {
        if cluster.quorum.term() != term {
            return;
        }
    }
    std::future::pending::<()>().await;
}

fn heartbeat(shared: &Shared) -> BrokerHeartbeatRequest {
    let wish = shared.membership.heartbeats.wished();
    BrokerHeartbeatRequest {
        node_id: shared.cluster.node_id,
        broker_epoch: shared.membership.broker_epoch(),
        metadata_index: shared.cluster.metadata.reported(),
        wants_fence: wish == Wish::Wait,
        wants_shutdown: wish == Wish::Stop,
        offline: shared.replicas.partitions.offline(),
        to_rebuild: shared.replicas.partitions.to_rebuild(lease::now()),
        log_bytes: shared.telemetry.load.log_bytes(),
        disk_free_bytes: shared.replicas.disk.free_bytes(),
        disk_total_bytes: shared.replicas.disk.total_bytes(),
        clock: None,
        disk: None,
        settings: None,
    }
}

async fn renew(
    shared: &Shared,
    sent: BootTime,
    response: &BrokerHeartbeatResponse,
    within: Duration,
    may_serve: bool,
) {
    // The lease need not wait for new roles, which may take longer: it covers all other partitions, too.
    let mut given_up = shared.cluster.metadata.watch_leaderships_given_up();
    let is_known = given_up.wait_for(|index| *index >= response.metadata_index);
    if tokio::time::timeout(within, is_known).await.is_err() {
        debug!("the metadata is too far behind for a lease");
    }
    let session_ms = millis(shared.config.cluster.session_timeout);
    let gave_up_at = *given_up.borrow();
    let change = match after_heartbeat(sent.moment(), response, session_ms, gave_up_at) {
        LeaseChange::ValidUntil(_) if !may_serve => LeaseChange::None,
        change => change,
    };
    if matches!(change, LeaseChange::ValidUntil(_)) {
        shared.cluster.lease.on_granted(sent);
    }
    shared
        .membership
        .heartbeats
        .note_response(sent, response.metadata_index);
    shared
        .membership
        .heartbeats
        .take_response(&shared.cluster.lease, change, response);
}
