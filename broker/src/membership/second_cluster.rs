//! Stops a cluster that was formed on an empty directory, at the address of a node of another cluster.
//!
//! A broker whose seeds do not lead to its cluster cannot see that its volume is missing, and forms a cluster. Clients would
//! write to both. But the other nodes keep calling that address, and name their cluster in Hello. An address may also have passed
//! to an unrelated cluster, which that call must not stop. So it stops only a cluster that is plainly new, and others log it.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::BrokerConfig;
use highwater_protocol::ids::QuorumGeneration;
use highwater_storage::io::disk::{Disk, FsDisk};

use crate::cluster::identity::{Identity, Stage};
use crate::membership::formation::Newcomer;
use crate::membership::{rejoin, seeds, stale_copy};
use crate::shared::cluster::Cluster;
use crate::shared::membership::Membership;

/// How the reason for the stop begins.
const REASON: &str = "this data directory has formed a second cluster";

/// That reason is shorter than this.
const REASON_BYTES_MAX: usize = 1024;

/// After a power failure, the other brokers of a cluster are back within this time.
const YOUTH: Duration = Duration::from_secs(10 * 60);

/// The reason in the file that marks a directory, if it is that of a second cluster.
pub(super) fn reason_in(mark: &Path) -> Option<String> {
    let mut bytes = [0; REASON_BYTES_MAX];
    let file = FsDisk.open_read_only(mark).ok()?;
    let length = file.read_at(&mut bytes, 0).ok()?;
    let text = String::from_utf8_lossy(&bytes[..length]);
    text.starts_with(REASON).then(|| text.trim_end().to_owned())
}

/// The reason and the remedy, if this broker's directory is marked as that of a second cluster.
pub(crate) fn marked_reason(config: &BrokerConfig) -> Option<String> {
    reason_in(&config.data_dir.join(stale_copy::FILE))
}

/// Whether a cluster can have this broker's address in its metadata. Port 0 gives another one at each start.
pub(crate) fn has_lasting_address(config: &BrokerConfig) -> bool {
    !config.listen.ends_with(":0")
}

/// Returns the reason and the remedy if this broker's cluster turns out to be a second one, and otherwise never.
pub(crate) async fn until_exposed(
    cluster: &Cluster,
    config: &BrokerConfig,
    membership: &Membership,
) -> String {
    let began = Instant::now();
    // A clone may have the address of its original.
    let may_be_second =
        has_lasting_address(config) && cluster.identity.quorum == QuorumGeneration::ZERO;
    // Before its registration a node may have only the beginning of the metadata.
    let is_registered = |image: &ClusterImage| {
        let own = image.broker(cluster.node_id);
        let life = own.and_then(|own| own.registration.as_ref());
        life.is_some_and(|life| life.incarnation == membership.incarnation)
    };
    cluster.metadata.until(is_registered).await;
    let mut calls = membership.foreign_call.subscribe();
    calls.mark_changed();
    while may_be_second && calls.changed().await.is_ok() {
        let call = *calls.borrow_and_update();
        let is_young = cluster.identity.stage != Stage::Member && began.elapsed() < YOUTH;
        if let Some((node, from)) = call
            && is_new(&cluster.metadata.image(), is_young)
        {
            membership.is_second_cluster.store(true, Ordering::Relaxed);
            let at = from.map(|ip| format!(" at {ip}")).unwrap_or_default();
            return format!(
                "{REASON}: node {node}{at} belongs to another cluster, and looks for one of its brokers at this address. If the \
                 volume of this broker is not mounted, mount it and restart the broker. If it is lost, start the broker with an \
                 empty directory, and with the other brokers in cluster.seeds"
            );
        }
    }
    std::future::pending().await
}

/// `is_young` says that this process has begun on an empty directory, a short time ago.
fn is_new(image: &ClusterImage, is_young: bool) -> bool {
    let is_empty = image.topics().len() == 0;
    let is_lone = image.brokers().len() + image.removed_count() == 1;
    if is_young {
        is_empty || is_lone
    } else {
        is_empty && is_lone
    }
}

/// Whether a seed is at the address of another node in the metadata of this directory. Only such a seed is called, so that a
/// wrong entry in `cluster.seeds` stops no other cluster.
pub(crate) async fn is_at_own_node(
    seed: &str,
    newcomer: &Newcomer,
    own: &Identity,
    config: &BrokerConfig,
) -> bool {
    let is_secured = newcomer.dialing.certificates.is_some();
    let Ok((recorded, mut places)) = rejoin::identify(&config.data_dir, is_secured) else {
        return false;
    };
    places.remove(&own.node_id);
    let places: Vec<String> = places.into_values().collect();
    let places = seeds::addresses(&places, seeds::RESOLVE_TIMEOUT).await;
    recorded.cluster_id == own.cluster_id && places.iter().any(|at| at == seed)
}
