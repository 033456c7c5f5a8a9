//! What this incarnation of the broker tells its cluster about itself, and hears back.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use highwater_protocol::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId};
use highwater_protocol::messages::{JoinClusterRequest, Listener};
use highwater_protocol::metadata_version::MetadataVersions;
use tokio::sync::watch;

use super::heartbeats::{BrokerEpochCell, Heartbeats};
use crate::cluster::peer_lease::OwnPeerLeases;

/// See the module.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) node_id: NodeId,
    pub(crate) directory: DirectoryId,
    pub(crate) incarnation: IncarnationId,
    pub(crate) broker_epoch: Arc<BrokerEpochCell>,
    /// The addresses at which clients and other brokers reach this one.
    pub(crate) listeners: Vec<Listener>,
    /// The versions of the metadata that this build supports.
    pub(crate) metadata_versions: MetadataVersions,
    pub(crate) peer_leases: Arc<OwnPeerLeases>,
    pub(crate) heartbeats: Heartbeats,
    /// The last node of another cluster that has said Hello, and where from.
    pub(crate) foreign_call: watch::Sender<Option<(NodeId, Option<IpAddr>)>>,
    /// Such a call has stopped this broker, because its cluster is a second one.
    pub(crate) is_second_cluster: AtomicBool,
}

impl Membership {
    /// The broker epoch of this incarnation; zero before the registration.
    pub(crate) fn broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch.get()
    }

    /// The request with which this node joins its cluster under the id that it has.
    pub(crate) fn join_request(&self) -> JoinClusterRequest {
        JoinClusterRequest {
            directory: self.directory,
            node_id: Some(self.node_id),
            listeners: self.listeners.clone(),
            metadata_versions: self.metadata_versions.clone(),
            may_replace: false,
            returns: false,
        }
    }
}
