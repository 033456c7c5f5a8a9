//! The addresses of the cluster's nodes.
//!
//! Every broker registers its address in the metadata at each start. That is not enough if all
//! brokers restart with new addresses: they look for each other at the old ones, and without a
//! leader none can register. So a broker without a leader also asks its seeds for their node ids
//! and for the controller. An address found in this way is valid until the node registers again.
//! The node may leave it earlier, so the registered address is tried next.
//!
//! Unless its security is off, a broker uses the listeners for brokers. In `permissive` it also tries every other address
//! of a node, which may have changed its mode and cannot register before it is reached.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use highwater_config::SecurityMode;
use highwater_protocol::ids::{BrokerEpoch, DirectoryId, NodeId};
use highwater_protocol::messages::DiscoverResponse;
use highwater_quorum::Applied;
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::cluster::peers::AddressBook;
use crate::resources::spawn;

/// `host:port` of every node.
#[derive(Debug)]
pub(crate) struct Addresses {
    applied: OnceLock<watch::Receiver<Arc<Applied>>>,
    mode: SecurityMode,
    known: RwLock<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// Addresses from the metadata: the listeners for clients, and those for brokers.
    registered: BTreeMap<NodeId, NodeAddress>,
    for_brokers: BTreeMap<NodeId, String>,
    /// Addresses at which nodes have responded, with the broker epoch that was registered at that
    /// time.
    found: BTreeMap<NodeId, NodeAddress>,
    /// The controller, according to a seed.
    controller: Option<NodeId>,
    /// A seed says that the controller has this broker's node id.
    is_named_controller: bool,
    /// No node has an address any more.
    is_closed: bool,
    /// Which addresses lead to another data directory than that of their node, and the remedy.
    strangers: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeAddress {
    epoch: Option<BrokerEpoch>,
    address: String,
}

impl Known {
    fn epoch(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.registered.get(&node).and_then(|place| place.epoch)
    }

    /// The addresses of a node, the best first.
    fn addresses(&self, node: NodeId, mode: SecurityMode) -> impl Iterator<Item = &String> {
        let found = self.found.get(&node);
        let found = found.filter(|found| found.epoch == self.epoch(node));
        let found = found.map(|place| &place.address);
        let for_clients = self.registered.get(&node).map(|place| &place.address);
        let for_brokers = self.for_brokers.get(&node);
        let all = match mode {
            SecurityMode::Off => [found, for_clients, None],
            SecurityMode::Permissive => [for_brokers, found, for_clients],
            SecurityMode::On => [found, for_brokers, None],
        };
        all.into_iter().flatten().filter(move |_| !self.is_closed)
    }
}

impl Addresses {
    pub(crate) fn new(mode: SecurityMode) -> Arc<Self> {
        Arc::new(Self {
            applied: OnceLock::new(),
            mode,
            known: RwLock::default(),
        })
    }

    /// Whether the metadata says that a node was removed from the cluster.
    pub(crate) fn was_removed(&self, node: NodeId) -> bool {
        let applied = self.applied.get();
        applied.is_some_and(|applied| applied.borrow().image.was_removed(node))
    }

    /// The data directory of a node, according to the metadata.
    pub(crate) fn directory_of(&self, node: NodeId) -> Option<DirectoryId> {
        let applied = self.applied.get()?.borrow();
        Some(applied.image.broker(node)?.directory)
    }

    /// Why there is no leader although brokers answer at the addresses of the nodes, if that is known.
    pub(crate) fn strangers(&self) -> Option<String> {
        self.known.read().strangers.clone()
    }

    pub(crate) fn set_strangers(&self, text: Option<String>) {
        self.known.write().strangers = text;
    }

    /// Lets all further calls to other nodes fail.
    pub(crate) fn close(&self) {
        self.known.write().is_closed = true;
    }

    /// Further addresses at which a node may be.
    pub(crate) fn besides(&self, node: NodeId, tried: &str) -> Vec<String> {
        let known = self.known.read();
        let others = known.addresses(node, self.mode).skip(1);
        let mut others: Vec<_> = others.filter(|other| *other != tried).cloned().collect();
        others.dedup();
        others
    }

    /// The address book that connections to other brokers use.
    pub(crate) fn book(self: &Arc<Self>) -> AddressBook {
        let this = Arc::clone(self);
        Arc::new(move |node| this.known.read().addresses(node, this.mode).next().cloned())
    }

    /// The controller that a seed named. Only used while this broker has no leader.
    pub(crate) fn controller(&self) -> Option<NodeId> {
        self.known.read().controller
    }

    /// Whether a seed named this broker's node as the controller. If this broker has no leader, that is outdated or another
    /// process.
    pub(crate) fn is_named_controller(&self) -> bool {
        self.known.read().is_named_controller
    }

    /// Follows the addresses in the metadata until the metadata ends.
    pub(crate) fn follow(
        self: &Arc<Self>,
        runtime: &Handle,
        mut applied: watch::Receiver<Arc<Applied>>,
    ) {
        self.applied.get_or_init(|| applied.clone());
        self.take_over(&applied.borrow_and_update());
        let this = Arc::clone(self);
        spawn::on(runtime, async move {
            while applied.changed().await.is_ok() {
                let now = Arc::clone(&applied.borrow_and_update());
                this.take_over(&now);
            }
        });
    }

    fn take_over(&self, applied: &Applied) {
        let places = applied.image.brokers().map(|(node, broker)| {
            let (epoch, listener) = (broker.epoch(), broker.for_clients());
            let address = address(&listener.host, listener.port);
            (node, NodeAddress { epoch, address })
        });
        let now: BTreeMap<_, _> = places.collect();
        if self.known.read().registered != now {
            let for_brokers = applied.image.brokers().filter_map(|(node, broker)| {
                let listener = broker.for_brokers()?;
                Some((node, address(&listener.host, listener.port)))
            });
            let mut known = self.known.write();
            (known.registered, known.for_brokers) = (now, for_brokers.collect());
        }
    }

    /// Adds the addresses and the controller that the seeds reported.
    pub(crate) fn take_responses(&self, responses: &[(&String, DiscoverResponse)], me: NodeId) {
        let mut known = self.known.write();
        let controllers = responses.iter().filter_map(|(_, response)| {
            let at = response.controller.as_ref()?;
            Some((at.node_id, address(&at.host, at.port)))
        });
        let (own, controllers): (Vec<_>, Vec<_>) = controllers.partition(|(node, _)| *node == me);
        known.is_named_controller = !own.is_empty();
        known.controller = controllers.first().map(|(node, _)| *node);
        let themselves = responses
            .iter()
            .filter_map(|(seed, response)| Some((response.node_id?, (*seed).clone())))
            .filter(|(node, _)| *node != me);
        // A node's own response takes precedence over the reports of others.
        for (node, address) in controllers.into_iter().chain(themselves) {
            let epoch = known.epoch(node);
            known.found.insert(node, NodeAddress { epoch, address });
        }
    }
}

/// Joins host and port; an IPv6 address is put in brackets.
pub(crate) fn address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{ClusterId, DirectoryId, IncarnationId, QuorumGeneration};
    use highwater_protocol::messages::BrokerEndpoint;

    use super::*;

    fn respond(node: u32, controller: Option<(u32, &str)>) -> DiscoverResponse {
        DiscoverResponse {
            incarnation: IncarnationId::random(),
            directory: DirectoryId::random(),
            cluster_id: Some(ClusterId::random()),
            node_id: Some(NodeId::new(node)),
            controller: controller.map(|(node, host)| BrokerEndpoint {
                node_id: NodeId::new(node),
                host: host.to_owned(),
                port: 1,
                rack: None,
            }),
            quorum: QuorumGeneration::ZERO,
        }
    }

    fn registered(places: &[(u32, u64, &str)]) -> BTreeMap<NodeId, NodeAddress> {
        let place = |(node, epoch, address): &(u32, u64, &str)| {
            let epoch = Some(BrokerEpoch::new(*epoch));
            let address = (*address).to_owned();
            (NodeId::new(*node), NodeAddress { epoch, address })
        };
        places.iter().map(place).collect()
    }

    #[test]
    fn a_broker_address_learned_from_seeds_overrides_the_metadata_until_that_broker_registers_again()
     {
        let addresses = Addresses::new(SecurityMode::Off);
        let book = addresses.book();
        let of = |node| book(NodeId::new(node));
        addresses.known.write().registered = registered(&[(2, 5, "old2:1"), (3, 6, "old3:1")]);
        let seeds = ["new1:1", "new2:1"].map(str::to_owned);
        // Node 3 reports the old address of the controller, node 2.
        let responses = [
            (&seeds[1], respond(2, None)),
            (&seeds[0], respond(1, Some((2, "old2")))),
        ];
        addresses.take_responses(&responses, NodeId::new(1));
        assert_eq!(addresses.controller(), Some(NodeId::new(2)));
        assert_eq!(of(2).as_deref(), Some("new2:1"));
        assert_eq!(addresses.besides(NodeId::new(2), "new2:1"), ["old2:1"]);
        assert_eq!(of(3).as_deref(), Some("old3:1"));
        assert_eq!(of(1), None, "a broker does not connect to itself");
        addresses.known.write().registered = registered(&[(2, 7, "newer2:1"), (3, 6, "old3:1")]);
        assert_eq!(of(2).as_deref(), Some("newer2:1"));
    }
}
