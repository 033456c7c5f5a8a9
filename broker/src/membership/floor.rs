//! The start of a broker whose cluster has a `metadata.version` below [`FLOOR`]: it looks out for brokers that are too old,
//! registers, and has the version raised before it hosts a replica.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_config::BrokerConfig;
use highwater_protocol::messages::RaiseMetadataVersionRequest;
use highwater_protocol::metadata_version::FLOOR;
use highwater_protocol::principal::Principal;
use highwater_quorum::Stored;
use tracing::{info, warn};

use crate::auth::caller::{Caller, Origin};
use crate::cluster::addresses::address;
use crate::cluster::identity::Identity;
use crate::membership::formation::Newcomer;
use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::readiness::Readiness;

/// Longest time for which a silent broker delays the start. One that is missed gets no connection later.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Time limit for one attempt to raise the version.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

/// First pause between two attempts. It doubles up to [`RAISE_TIMEOUT`], because each attempt has a line in the audit log.
const RAISE_PAUSE: Duration = Duration::from_millis(250);

/// Returns the error if a broker of release 0.3.0 or earlier runs in the cluster of the data directory. It writes nothing,
/// so that the directory still suits that release.
pub(crate) async fn find_older_broker(
    newcomer: &Newcomer,
    config: &BrokerConfig,
) -> Option<String> {
    let data_dir = config.data_dir.clone();
    // Later steps of the start report the files that cannot be read.
    let read = spawn::blocking(move || {
        let own = Identity::load(&data_dir, None).ok()??;
        Some((own, Stored::read(&data_dir, own.quorum).ok()?.image))
    });
    let (own, image) = read.await.ok()??;
    // No such broker knows this version.
    if image.metadata_version() >= FLOOR {
        return None;
    }
    let dialing = &newcomer.dialing;
    let mut addresses = newcomer.other_seeds().await;
    for (_, broker) in image.brokers().filter(|(node, _)| *node != own.node_id) {
        let secured = broker
            .for_brokers()
            .filter(|_| dialing.certificates.is_some());
        let at = secured.unwrap_or_else(|| broker.for_clients());
        addresses.push(address(&at.host, at.port));
    }
    let timeout = dialing.stretch.of(HELLO_TIMEOUT);
    let mut requested = Vec::with_capacity(addresses.len());
    for at in &addresses {
        requested.push(dialing.find_older(at, own.cluster_id, timeout));
    }
    join_all(requested).await.into_iter().flatten().next()
}

/// Returns when the applied metadata has at least [`FLOOR`]. Call it when the broker's registration is applied: a broker that
/// is new or has moved knows the version in force only then.
pub(crate) async fn reach(shared: Arc<Shared>) {
    let before = Arc::clone(&shared.cluster.quorum.applied().image);
    if before.metadata_version() >= FLOOR {
        return;
    }
    info!(from = %before.metadata_version(), to = %FLOOR, "raising metadata.version");
    let mut applied = shared.cluster.quorum.watch_applied();
    let is_reached = async {
        let reached = applied.wait_for(|applied| applied.image.metadata_version() >= FLOOR);
        if reached.await.is_err() {
            // The quorum has ended, which also ends the start.
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = is_reached => {}
        () = keep_asking(&shared.readiness, &shared.cluster) => {}
    }
    let after = Arc::clone(&shared.cluster.quorum.applied().image);
    info!(version = %after.metadata_version(), "the raised metadata.version is in force");
    for topic in before.topics() {
        if let Some(now) = after
            .topic_by_id(topic.id)
            .filter(|now| now.name != topic.name)
        {
            warn!(from = %topic.name, to = %now.name, "a topic was renamed, because its name is reserved now");
        }
    }
}

/// Never returns.
async fn keep_asking(readiness: &Readiness, cluster: &Cluster) {
    // A controller with security on, also one of release 0.4.0, takes this request only from an administrator.
    let origin = Origin {
        caller: Arc::new(Caller {
            principal: Principal::Node(cluster.node_id),
            is_local_administrator: true,
            ..Caller::default()
        }),
        ..Origin::default()
    };
    let (mut reported, mut pause) = (String::new(), RAISE_PAUSE);
    loop {
        let version = Some(FLOOR);
        let request = RaiseMetadataVersionRequest { version };
        let client = &cluster.controller_client;
        if let Err(error) = client.call_for(Some(&origin), request, RAISE_TIMEOUT).await {
            let reason = format!("waiting for metadata.version {FLOOR}: {}", error.message);
            if reason != reported {
                readiness.waits_for(&reason);
                warn!("{reason}");
                reported = reason;
            }
        }
        tokio::time::sleep(pause).await;
        pause = RAISE_TIMEOUT.min(2 * pause);
    }
}
