//! Tells a broker that has moved from one that runs on a copy of another's data directory.
//!
//! Both start at another address than the registered one. A copy has the ids and certificates of its original, so the
//! original's brokers would vote for it and follow it. The difference is that the former addresses still answer. Silence
//! proves nothing, because a route may appear later, so the broker goes on asking until all nodes follow its controller.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage};
use highwater_config::BrokerConfig;
use highwater_protocol::ids::{IncarnationId, NodeId};
use highwater_protocol::messages::{DiscoverRequest, DiscoverResponse, Listener};
use highwater_quorum::Stored;
use highwater_storage::data_dir::pinned::reach;
use tracing::warn;

use crate::cluster::addresses::address;
use crate::cluster::identity::Identity;
use crate::cluster::peers::Dialing;
use crate::membership::formation::Newcomer;
use crate::membership::{seeds, stale_copy};
use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::membership::Membership;
use crate::shared::readiness::Readiness;

/// The addresses of all nodes before this one moved, one a line. The metadata forgets them when the nodes register.
pub(super) const FILE: &str = "former-addresses";

/// Lowest time limit for a response: up to three round trips of a slow link.
const ASK_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// The registered address of each node.
type Addresses = BTreeMap<NodeId, String>;

/// The responses of this cluster's brokers, by address.
type Responses = BTreeMap<String, DiscoverResponse>;

/// This process, as it asks others who they are.
struct Requester<'a> {
    own: &'a Identity,
    incarnation: IncarnationId,
    dialing: &'a Dialing,
    config: &'a BrokerConfig,
}

impl Requester<'_> {
    async fn ask(&self, addresses: &BTreeSet<String>) -> Responses {
        let incarnation = self.incarnation;
        let request = DiscoverRequest { incarnation };
        let timeout = self.config.cluster.election_timeout.max(ASK_TIMEOUT_MIN);
        let mut requested = Vec::new();
        for at in addresses {
            requested.push(self.dialing.call_at(at, &request, timeout));
        }
        let outcomes = join_all(requested).await;
        let mut responses = Responses::new();
        for (at, outcome) in addresses.iter().zip(outcomes) {
            if let Ok(response) = outcome
                && response.cluster_id == Some(self.own.cluster_id)
            {
                responses.insert(at.clone(), response);
            }
        }
        responses
    }

    fn addresses(&self, image: &ClusterImage) -> Addresses {
        let is_secured = self.dialing.certificates.is_some();
        let addresses = image.brokers().map(|(node, broker)| {
            let at = broker.for_brokers().filter(|_| is_secured);
            (node, place(at.unwrap_or_else(|| broker.for_clients())))
        });
        addresses.collect()
    }
}

fn place(listener: &Listener) -> String {
    address(&listener.host, listener.port)
}

/// Returns when a starting broker may take part in its quorum: at once, unless it has moved.
///
/// # Errors
/// Why its directory is a copy.
pub(crate) async fn check(
    newcomer: &Newcomer,
    own: &Identity,
    stored: Stored,
    config: &BrokerConfig,
    readiness: &Readiness,
) -> Result<(), String> {
    let (me, listeners) = (own.node_id, &newcomer.listeners);
    let registered = stored.image.broker(me);
    // A directory that is about to join a clone still has the original's metadata.
    if stored.image.cluster_id() != Some(own.cluster_id)
        || !registered.is_some_and(|broker| has_moved(broker, listeners))
    {
        return Ok(());
    }
    let requester = Requester {
        own,
        incarnation: newcomer.incarnation,
        dialing: &newcomer.dialing,
        config,
    };
    let addresses = requester.addresses(&stored.image);
    // This process does not answer yet.
    let here: BTreeSet<String> = listeners.iter().map(place).collect();
    let mut former: BTreeSet<String> = addresses.values().cloned().collect();
    former.retain(|at| !here.contains(at));
    let mut reported = None;
    loop {
        let mut responses = requester.ask(&former).await;
        if let Some(at) = twin(&responses, me, requester.incarnation) {
            return Err(copy_of(me, at));
        }
        responses.retain(|at, response| {
            response.quorum == own.quorum && has_stayed(at, response, &addresses, &stored.voters)
        });
        if responses.is_empty() || config.seeds.iter().any(|seed| responses.contains_key(seed)) {
            break;
        }
        let found = seeds::addresses(&config.seeds, config.cluster.session_timeout).await;
        let found: BTreeSet<String> = found.into_iter().filter(|at| !here.contains(at)).collect();
        let of_seeds = requester.ask(&found).await;
        let Some(at) = apart_from_seeds(&responses, &of_seeds) else {
            break;
        };
        let reason = format!(
            "this broker has a new address, and none of its seeds leads to its cluster, which runs at {at}; if the \
             broker has moved, add that address to cluster.seeds; {}",
            stale_copy::CLONING
        );
        readiness.waits_for(&reason);
        if reported.as_ref() != Some(&reason) {
            warn!("{reason}");
            reported = Some(reason);
        }
        tokio::time::sleep(PAUSE).await;
    }
    // A single broker dials nobody.
    if addresses.len() > 1
        && let Err(error) = remember(&config.data_dir, &former)
    {
        // A full disk must not stop a start.
        warn!(%error, "cannot write {FILE}; this broker will not notice later if it is a copy");
    }
    Ok(())
}

/// Returns the reason if a running broker turns out to be a copy, and otherwise never.
pub(crate) async fn until_exposed(shared: &Shared) -> String {
    let config = &shared.config;
    let requester = Requester {
        own: &shared.cluster.identity,
        incarnation: shared.membership.incarnation,
        dialing: &shared.cluster.dialing,
        config,
    };
    let former = remembered(&config.data_dir);
    if !former.is_empty() {
        if let Some(reason) = watch(
            &shared.config,
            &shared.cluster,
            &shared.membership,
            &requester,
            &former,
        )
        .await
        {
            return reason;
        }
    } else if config.advertised_listen.is_some()
        && !config.seeds.is_empty()
        && let Some(reason) =
            watch_own_address(&shared.cluster, &shared.membership, &requester).await
    {
        return reason;
    }
    std::future::pending().await
}

/// A copy that has kept `advertised.listen` does not seem to have moved, but that address leads to the original. Asks there
/// until this process or an original answers. Some brokers can never reach their own address, so the pauses grow.
async fn watch_own_address(
    cluster: &Cluster,
    membership: &Membership,
    requester: &Requester<'_>,
) -> Option<String> {
    let (me, mut pause) = (cluster.node_id, PAUSE);
    loop {
        let advertised = requester
            .addresses(&cluster.quorum.applied().image)
            .remove(&me)?;
        let responses = requester.ask(&BTreeSet::from([advertised])).await;
        match twin(&responses, me, membership.incarnation) {
            Some(at) if responses[at].controller.is_some() => return Some(copy_of(me, at)),
            None if !responses.is_empty() => return None,
            _ => tokio::time::sleep(pause).await,
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Asks the former addresses until they expose this broker, or its move is complete.
async fn watch(
    config: &BrokerConfig,
    cluster: &Cluster,
    membership: &Membership,
    requester: &Requester<'_>,
    former: &BTreeSet<String>,
) -> Option<String> {
    let me = cluster.node_id;
    loop {
        let addresses = requester.addresses(&cluster.quorum.applied().image);
        let all: BTreeSet<String> = former.iter().chain(addresses.values()).cloned().collect();
        let responses = requester.ask(&all).await;
        if let Some((node, at)) = original(&responses, &addresses, me, membership.incarnation) {
            return Some(copy_of(node, at));
        }
        if is_complete(&responses, &addresses, me) {
            let path = config.data_dir.join(FILE);
            // If this fails, the next start asks again.
            let _ = spawn::blocking(move || fs::remove_file(reach(path))).await;
            return None;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn copy_of(node: NodeId, at: &str) -> String {
    format!("this data directory is a copy: the original of node {node} is running at {at}")
}

fn has_moved(registered: &BrokerImage, listeners: &[Listener]) -> bool {
    let before = [Some(registered.for_clients()), registered.for_brokers()];
    before.into_iter().flatten().any(|before| {
        let mut now = listeners.iter();
        now.any(|now| now.name == before.name && place(now) != place(before))
    })
}

/// Where another process than `incarnation` answers as `node`.
fn twin(responses: &Responses, node: NodeId, incarnation: IncarnationId) -> Option<&String> {
    let mut responses = responses.iter();
    let found =
        responses.find(|(_, one)| one.node_id == Some(node) && one.incarnation != incarnation);
    found.map(|(at, _)| at)
}

/// Whether a broker shows that the cluster is still where it was. A learner without a controller does not, because its
/// voters may all be moving.
fn has_stayed(
    at: &str,
    response: &DiscoverResponse,
    addresses: &Addresses,
    voters: &[NodeId],
) -> bool {
    response.node_id.is_some_and(|node| {
        addresses
            .get(&node)
            .is_some_and(|registered| registered == at)
            && (response.controller.is_some() || voters.contains(&node))
    })
}

/// The address of a broker that has stayed, unless a seed is one of them or has their controller.
fn apart_from_seeds<'a>(stayed: &'a Responses, seeds: &Responses) -> Option<&'a String> {
    let is_linked = stayed.values().any(|one| {
        let mut seeds = seeds.values();
        seeds.any(|seed| seed.incarnation == one.incarnation || share_controller(one, seed))
    });
    stayed.keys().next().filter(|_| !is_linked)
}

fn share_controller(one: &DiscoverResponse, other: &DiscoverResponse) -> bool {
    one.controller.is_some() && one.controller == other.controller
}

/// A node of this cluster that also runs elsewhere, under another controller. Without one, that process is only an old disk
/// that was started again, and must not stop the brokers that have moved.
fn original<'a>(
    responses: &'a Responses,
    addresses: &Addresses,
    me: NodeId,
    incarnation: IncarnationId,
) -> Option<(NodeId, &'a String)> {
    let own = responses
        .values()
        .find(|one| one.incarnation == incarnation);
    responses.iter().find_map(|(at, response)| {
        let node = response.node_id?;
        let ours = if node == me {
            incarnation
        } else {
            at_place(responses, addresses, node)?.incarnation
        };
        let is_apart = response.controller.is_some()
            && !own.is_some_and(|own| share_controller(own, response));
        (response.incarnation != ours && is_apart).then_some((node, at))
    })
}

/// Whether every node follows this one's controller. Then no registered address leads to another cluster.
fn is_complete(responses: &Responses, addresses: &Addresses, me: NodeId) -> bool {
    at_place(responses, addresses, me).is_some_and(|own| {
        let mut all = addresses
            .keys()
            .map(|node| at_place(responses, addresses, *node));
        all.all(|one| one.is_some_and(|one| share_controller(own, one)))
    })
}

/// The response of a node at its registered address.
fn at_place<'a>(
    responses: &'a Responses,
    addresses: &Addresses,
    node: NodeId,
) -> Option<&'a DiscoverResponse> {
    let response = responses.get(addresses.get(&node)?)?;
    (response.node_id == Some(node)).then_some(response)
}

fn remembered(data_dir: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(reach(data_dir.join(FILE))).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Adds to the addresses of an earlier move that is not complete, because an original may be at either.
fn remember(data_dir: &Path, addresses: &BTreeSet<String>) -> io::Result<()> {
    let known = remembered(data_dir);
    let mut file = File::options()
        .create(true)
        .append(true)
        .open(reach(data_dir.join(FILE)))?;
    for at in addresses.difference(&known) {
        file.write_all(format!("{at}\n").as_bytes())?;
    }
    file.sync_all()?;
    File::open(reach(data_dir))?.sync_all()
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{DirectoryId, QuorumGeneration};
    use highwater_protocol::messages::BrokerEndpoint;

    use super::*;

    const ME: NodeId = NodeId::new(1);

    /// An address, the node there, and the host of its controller.
    type Row = (&'static str, u32, Option<&'static str>);

    fn process_at(at: &str) -> IncarnationId {
        IncarnationId::from_bytes([at.as_bytes()[0]; 16])
    }

    fn responses(rows: &[Row]) -> Responses {
        let responses = rows.iter().map(|&(at, node, controller)| {
            let response = DiscoverResponse {
                incarnation: process_at(at),
                directory: DirectoryId::random(),
                cluster_id: None,
                node_id: Some(NodeId::new(node)),
                controller: controller.map(|host| BrokerEndpoint {
                    node_id: NodeId::new(2),
                    host: host.to_owned(),
                    port: 1,
                    rack: None,
                }),
                quorum: QuorumGeneration::ZERO,
            };
            (at.to_owned(), response)
        });
        responses.collect()
    }

    fn registered(addresses: [&str; 3]) -> Addresses {
        (1..)
            .map(NodeId::new)
            .zip(addresses.map(str::to_owned))
            .collect()
    }

    #[test]
    fn a_broker_is_a_copy_if_another_process_answers_with_its_node_id() {
        let is_copy = |row: Row| twin(&responses(&[row]), ME, process_at("x")).is_some();
        assert!(is_copy(("a", 1, None)));
        assert!(!is_copy(("a", 2, None)), "the addresses were swapped");
        assert!(!is_copy(("x", 1, None)), "it has reached itself");
    }

    #[test]
    fn the_addresses_of_an_unfinished_move_are_kept_beside_those_of_the_next() {
        let dir = tempfile::tempdir().unwrap();
        let set = |text: &str| -> BTreeSet<String> { text.split(' ').map(str::to_owned).collect() };
        remember(dir.path(), &set("a b")).unwrap();
        remember(dir.path(), &set("b c")).unwrap();
        assert_eq!(remembered(dir.path()), set("a b c"));
    }

    #[test]
    fn a_moved_broker_waits_while_no_seed_leads_to_the_brokers_that_have_stayed() {
        let (addresses, voters) = (registered(["a", "b", "c"]), [ME, NodeId::new(2)]);
        let waits = |former: Row, seeds: &[Row]| {
            let mut stayed = responses(&[former]);
            stayed.retain(|at, response| has_stayed(at, response, &addresses, &voters));
            apart_from_seeds(&stayed, &responses(seeds)).is_some()
        };
        assert!(waits(("b", 2, None), &[("z", 3, None)]));
        assert!(waits(("c", 3, Some("b")), &[("y", 2, Some("y"))]));
        assert!(!waits(("b", 2, None), &[("b", 2, None)]));
        assert!(!waits(("c", 3, Some("y")), &[("y", 2, Some("y"))]));
        assert!(!waits(("c", 3, None), &[]), "a learner");
        assert!(!waits(("a", 2, None), &[]), "the addresses were swapped");
    }

    #[test]
    fn a_running_broker_is_a_copy_if_a_node_also_runs_under_another_controller() {
        let addresses = registered(["x", "y", "c"]);
        let evaluate = |row: Row| {
            let all = responses(&[("x", 1, Some("y")), ("y", 2, Some("y")), row]);
            let is_copy = original(&all, &addresses, ME, process_at("x")).is_some();
            (is_copy, is_complete(&all, &addresses, ME))
        };
        assert_eq!(evaluate(("a", 1, Some("b"))), (true, false));
        assert_eq!(evaluate(("b", 2, Some("b"))), (true, false));
        assert_eq!(evaluate(("a", 1, None)), (false, false), "an old disk");
        assert_eq!(evaluate(("c", 3, Some("b"))), (false, false));
        assert_eq!(evaluate(("c", 3, Some("y"))), (false, true));
    }
}
