//! The addresses behind the seeds, and the search for the other nodes while there is no leader; `cluster/addresses.rs` gives the
//! reason.
//!
//! A seed may be a name for several brokers. A connection to the name would reach any one of them, and the next connection
//! another, so a broker asks each address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{BoxStream, FuturesUnordered, select_all};
use futures_util::{FutureExt, StreamExt};
use highwater_protocol::messages::{DiscoverRequest, DiscoverResponse};
use highwater_transport::names;
use tracing::debug;

use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// Time limit for the response of a seed: up to three round trips of a slow link.
const DISCOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for a look-up that delays the start of a broker.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Pause between two checks whether there is still a leader.
const LED_PAUSE: Duration = Duration::from_secs(1);

/// Pause between two searches.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);

/// Pause between two look-ups of the names of the brokers.
const REFRESH_PAUSE: Duration = Duration::from_secs(10);

/// The last known addresses of a seed, sorted; none if its name has never resolved, and does not in time.
pub(crate) fn resolve(seed: &str, timeout: Duration) -> BoxFuture<'static, Vec<SocketAddr>> {
    let seed = seed.to_owned();
    Box::pin(async move { sorted(&seed, names::resolve(&seed, timeout).await) })
}

/// The present addresses of a seed, sorted, however long DNS takes. An old response may lack brokers, and a founder that
/// believed it could form a second cluster.
pub(crate) fn look_up(seed: &str) -> BoxFuture<'static, Vec<SocketAddr>> {
    let seed = seed.to_owned();
    Box::pin(async move { sorted(&seed, names::look_up(&seed).await) })
}

fn sorted(seed: &str, found: io::Result<Vec<SocketAddr>>) -> Vec<SocketAddr> {
    let found = found.inspect_err(|error| debug!(%seed, %error, "a seed has no address"));
    let mut found = found.unwrap_or_default();
    found.sort_unstable();
    found.dedup();
    found
}

/// Looks up the names of the active brokers, also while no connection needs them: so there is a recent response when DNS
/// fails, and the failure shows before a restart depends on DNS. Never returns.
pub(crate) async fn refresh_names(shared: Arc<Shared>) {
    let book = shared.cluster.addresses.book();
    loop {
        tokio::time::sleep(REFRESH_PAUSE).await;
        let image = shared.cluster.metadata.image();
        // The name of a single broker may be meant only for its clients.
        if image.brokers().count() > 1 {
            let active = image.brokers().filter(|(_, broker)| broker.is_active());
            for address in active.filter_map(|(node, _)| book(node)) {
                names::refresh(&address);
            }
        }
    }
}

async fn resolve_all(seeds: &[String], timeout: Duration) -> Vec<Vec<SocketAddr>> {
    let lookups: Vec<_> = seeds.iter().map(|seed| resolve(seed, timeout)).collect();
    join_all(lookups).await
}

/// The addresses of all seeds, as `host:port`.
pub(crate) async fn addresses(seeds: &[String], timeout: Duration) -> Vec<String> {
    let found = resolve_all(seeds, timeout).await;
    found.iter().flatten().map(ToString::to_string).collect()
}

/// The number of brokers behind the addresses of a seed. A broker may have an address of IPv4 and one of IPv6.
fn brokers_at(addresses: &[SocketAddr]) -> usize {
    let v6 = addresses.iter().filter(|at| at.is_ipv6()).count();
    v6.max(addresses.len() - v6)
}

/// Whether the seeds may stand for at least this many brokers, as far as that is known without a look-up.
pub(crate) fn may_be_at_least(seeds: &[String], brokers: usize) -> bool {
    seeds.len() >= brokers || seeds.iter().any(|seed| seed.parse::<SocketAddr>().is_err())
}

/// Whether the seeds stand for at least this many brokers. A name that does not resolve in time counts as enough.
pub(crate) async fn are_at_least(seeds: &[String], brokers: usize) -> bool {
    if seeds.len() >= brokers {
        return true;
    }
    let found = resolve_all(seeds, RESOLVE_TIMEOUT).await;
    let counts = found.iter().map(|addresses| brokers_at(addresses));
    found.iter().any(Vec::is_empty) || counts.sum::<usize>() >= brokers
}

/// Where to dial the broker that answers at one of the `addresses` of a seed. The name of a single broker follows it to a new
/// address, but a name of several may lead to another broker.
fn place_of(seed: &str, addresses: &[SocketAddr], at: SocketAddr) -> String {
    if brokers_at(addresses) == 1 {
        seed.to_owned()
    } else {
        at.to_string()
    }
}

/// The responses from the addresses of a seed, each as soon as it arrives.
fn responses_of(
    shared: &Arc<Shared>,
    seed: &str,
) -> BoxStream<'static, (String, DiscoverResponse)> {
    let (shared, name) = (Arc::clone(shared), seed.to_owned());
    let requested = resolve(seed, DISCOVER_TIMEOUT).map(move |addresses| {
        let requested = FuturesUnordered::new();
        for at in &addresses {
            let place = place_of(&name, &addresses, *at);
            requested.push(ask(Arc::clone(&shared), at.to_string(), place));
        }
        requested
    });
    let responses = requested.flatten_stream();
    responses.filter_map(std::future::ready).boxed()
}

/// The response from `address`, together with `place`; `None` unless a broker of this cluster answers.
async fn ask(
    shared: Arc<Shared>,
    address: String,
    place: String,
) -> Option<(String, DiscoverResponse)> {
    let request = DiscoverRequest {
        incarnation: shared.membership.incarnation,
    };
    let timeout = shared.cluster.dialing.stretch.of(DISCOVER_TIMEOUT);
    let asking = shared.cluster.dialing.call_at(&address, &request, timeout);
    let response = asking.await.ok()?;
    (response.cluster_id == Some(shared.cluster.cluster_id)).then_some((place, response))
}

/// Asks the seeds for other nodes while this broker has no leader. Never returns.
pub(crate) async fn search(shared: Arc<Shared>) {
    let seeds = &shared.config.seeds;
    loop {
        let is_led = shared.cluster.quorum.leader().is_some();
        if !is_led && !seeds.is_empty() {
            let requested: Vec<_> = seeds
                .iter()
                .map(|seed| responses_of(&shared, seed))
                .collect();
            let mut requested = select_all(requested);
            let mut responses = Vec::new();
            while let Some((address, response)) = requested.next().await {
                let names_controller = response.controller.is_some();
                responses.push((address, response));
                // A seed that hangs must not delay the news.
                if names_controller {
                    take_responses(&shared.cluster, &responses);
                }
            }
            take_responses(&shared.cluster, &responses);
        }
        let pause = if is_led { LED_PAUSE } else { SEARCH_PAUSE };
        tokio::time::sleep(pause).await;
    }
}

fn take_responses(cluster: &Cluster, responses: &[(String, DiscoverResponse)]) {
    let responses = responses
        .iter()
        .map(|(at, response)| (at, response.clone()));
    let responses: Vec<_> = responses.collect();
    cluster
        .addresses
        .take_responses(&responses, cluster.node_id);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_broker_is_contacted_by_hostname_unless_the_name_resolves_to_several_brokers() {
        let all = ["127.0.0.1:1", "[::1]:1", "127.0.0.2:1"];
        let [a, a6, b] = all.map(|at| at.parse::<SocketAddr>().unwrap());
        assert_eq!(place_of("a:1", &[a], a), "a:1");
        assert_eq!(place_of("a:1", &[a, a6], a), "a:1");
        assert_eq!(place_of("all:1", &[a, b], b), "127.0.0.2:1");
    }

    #[tokio::test]
    async fn a_seed_hostname_that_does_not_resolve_is_assumed_to_stand_for_several_brokers() {
        // Without a port, the look-up fails before it reaches a resolver.
        let (name, address) = (["brokers".to_owned()], ["127.0.0.1:1".to_owned()]);
        assert!(are_at_least(&name, 3).await);
        assert!(may_be_at_least(&name, 3));
        assert!(!are_at_least(&address, 3).await);
        assert!(!may_be_at_least(&address, 3));
    }
}
