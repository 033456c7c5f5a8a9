//! The start of a broker whose cluster was last run by an early release.

use std::time::Duration;

use futures_util::future::join_all;
use highwater_config::BrokerConfig;
use highwater_protocol::metadata_version::FLOOR;
use highwater_quorum::Stored;

use crate::cluster::addresses::address;
use crate::cluster::identity::Identity;
use crate::membership::formation::Newcomer;
use crate::resources::spawn;

/// Longest time for which a silent broker delays the start. One that is missed gets no connection later.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the refusal if a broker of release 0.3.0 or earlier runs in the cluster of the data directory. It writes nothing,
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
    let mut asked = Vec::with_capacity(addresses.len());
    for at in &addresses {
        asked.push(dialing.find_older(at, own.cluster_id, timeout));
    }
    join_all(asked).await.into_iter().flatten().next()
}
