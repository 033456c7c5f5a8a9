//! The nodes in the image.

use highwater_protocol::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId, StartNumber};
use highwater_protocol::messages::{BrokerEndpoint, Listener, ListenerSecurity};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;

use super::ApplyError;

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerImage {
    /// The current registration; `None` if the node has joined but never started.
    pub registration: Option<Registration>,
    /// The data directory.
    pub directory: DirectoryId,
    /// Metadata versions that the node's build knows, as of its last registration.
    pub metadata_versions: MetadataVersions,
    /// Where the broker listens; includes [`Listener::CLIENTS`].
    pub(super) listeners: Vec<Listener>,
    /// The broker must neither lead nor be in sync.
    pub fenced: bool,
    /// The broker is shutting down in a controlled way.
    pub shutting_down: bool,
    /// All replicas are being moved to other nodes.
    pub draining: bool,
    /// The latest broker epoch in which the broker was not fenced. The data directory knows this epoch or a later one,
    /// unless it was restored.
    pub last_active: Option<BrokerEpoch>,
}

/// The registration of one incarnation of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// Grows with every registration of any broker.
    pub epoch: BrokerEpoch,
    /// Id that the process drew at its start.
    pub incarnation: IncarnationId,
    /// Number of the start.
    pub start: StartNumber,
    /// The failure domain of the broker.
    pub rack: Option<String>,
    /// Version of the broker's software.
    pub version: String,
}

impl BrokerImage {
    /// The broker epoch, if the broker is registered.
    #[must_use]
    pub fn epoch(&self) -> Option<BrokerEpoch> {
        self.registration.as_ref().map(|life| life.epoch)
    }

    /// The failure domain of the broker.
    #[must_use]
    pub fn rack(&self) -> Option<&str> {
        self.registration.as_ref()?.rack.as_deref()
    }

    /// Where the broker listens; includes [`Listener::CLIENTS`].
    #[must_use]
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// Where clients connect, and brokers without certificates.
    ///
    /// # Panics
    /// Never: a record without such a listener is not applied.
    #[must_use]
    pub fn for_clients(&self) -> &Listener {
        clients_among(&self.listeners).expect("a broker without a listener for clients is refused")
    }

    /// Where other brokers connect with their certificates; `None` if its security is off.
    #[must_use]
    pub fn for_brokers(&self) -> Option<&Listener> {
        let mut listeners = self.listeners.iter();
        listeners.find(|listener| listener.security == ListenerSecurity::MutualTls)
    }

    /// The broker's address for clients.
    #[must_use]
    pub fn endpoint(&self, node_id: NodeId) -> BrokerEndpoint {
        let listener = self.for_clients();
        BrokerEndpoint {
            node_id,
            host: listener.host.clone(),
            port: listener.port,
            rack: self.rack().map(str::to_owned),
        }
    }

    /// Whether the broker may lead partitions and be in sync.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.registration.is_some() && !self.fenced && !self.shutting_down
    }

    /// Whether the broker may take new replicas: active, and not being drained.
    pub(crate) fn takes_replicas(&self) -> bool {
        self.is_active() && !self.draining
    }

    /// Whether the broker may be given replicas that it fetches once it is active: it has served, and is not being drained.
    pub(crate) fn is_lasting(&self) -> bool {
        self.last_active.is_some() && !self.draining
    }

    pub(super) fn records(&self, node_id: NodeId) -> Vec<MetadataRecord> {
        let joined = MetadataRecord::NodeJoined {
            node_id,
            directory: self.directory,
            listeners: self.listeners.clone(),
            metadata_versions: self.metadata_versions.clone(),
        };
        let changed = self.changed(node_id, |_| {});
        let Some(life) = &self.registration else {
            return vec![joined, changed];
        };
        let registered = MetadataRecord::BrokerRegistered {
            node_id,
            broker_epoch: life.epoch,
            directory: self.directory,
            incarnation: life.incarnation,
            start: life.start,
            listeners: self.listeners.clone(),
            rack: life.rack.clone(),
            version: life.version.clone(),
            metadata_versions: self.metadata_versions.clone(),
        };
        vec![joined, registered, changed]
    }

    /// The record that changes the flags (fenced, shutting down, draining) as `change` does.
    #[must_use]
    pub fn changed(&self, node_id: NodeId, change: impl FnOnce(&mut Self)) -> MetadataRecord {
        let mut after = self.clone();
        change(&mut after);
        MetadataRecord::BrokerChanged {
            node_id,
            broker_epoch: self.epoch().unwrap_or_default(),
            fenced: after.fenced,
            shutting_down: after.shutting_down,
            draining: after.draining,
            last_active: after.last_active,
        }
    }
}

fn clients_among(listeners: &[Listener]) -> Option<&Listener> {
    listeners
        .iter()
        .find(|listener| listener.name == Listener::CLIENTS)
}

pub(super) fn has_clients(node_id: NodeId, listeners: &[Listener]) -> Result<(), ApplyError> {
    clients_among(listeners)
        .map(|_| ())
        .ok_or(ApplyError::NoListener { node_id })
}
