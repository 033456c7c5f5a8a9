//! The part of a running broker that holds what the layers `cluster` and `controller` provide.

use std::sync::{Arc, OnceLock};

use highwater_cluster::liveness::health::Stance;
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_protocol::limits::BATCH_BYTES_MAX_LIMIT;
use highwater_quorum::Quorum;
use tokio::runtime::Handle;

use crate::cluster::addresses::Addresses;
use crate::cluster::health::Health;
use crate::cluster::identity::Identity;
use crate::cluster::lease::Lease;
use crate::cluster::metadata::Metadata;
use crate::cluster::peers::{self, Dialing, Peers};
use crate::cluster::producer_ids::ProducerIds;
use crate::controller::Controller;
use crate::controller::client::ControllerClient;

/// See the module.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) node_id: NodeId,
    pub(crate) cluster_id: ClusterId,
    /// The identity at the start of this incarnation.
    pub(crate) identity: Identity,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) health: Arc<Health>,
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) controller_client: Arc<ControllerClient>,
    pub(crate) producer_ids: ProducerIds,
    /// The connections of the quorum and the controller.
    pub(crate) peers: Arc<Peers>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) dialing: Dialing,
    /// The connections for those requests of clients that need other brokers.
    pub(crate) client_peers: OnceLock<Arc<Peers>>,
    /// `network.frame.bytes.max`
    pub(crate) frame_bytes_max: u32,
}

impl Cluster {
    /// Whether this broker presents itself to the other brokers, and guides clients. One that is behind or cut off does not.
    pub(crate) fn stance(&self) -> Stance {
        self.health.stance(&self.lease, &self.metadata)
    }

    /// Creates separate connections to the other brokers, on another runtime than the cluster's, so
    /// that the transfer of records does not delay heartbeats. A fetch returns at least one batch, however large, and
    /// a leader may have larger frames than this broker. If the batch were refused, the follower would ask for it for
    /// ever, and get no records of the leader's other partitions either.
    pub(crate) fn bulk_peers(&self) -> impl Fn(&Handle) -> Arc<Peers> + use<> {
        let mut dialer = peers::dialer(self.node_id, self.identity.quorum_id());
        dialer.frame_bytes_max = self.frame_bytes_max + BATCH_BYTES_MAX_LIMIT;
        let (addresses, dialing) = (self.addresses.book(), self.dialing.clone());
        move |runtime| {
            let (dialer, dialing) = (dialer.clone(), dialing.clone());
            Peers::with_dialer(dialer, Arc::clone(&addresses), dialing, runtime.clone())
        }
    }
}
