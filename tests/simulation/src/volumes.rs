//! The volume of the wrong broker fails to mount and comes back, so the broker alternates between two data directories. Each has to
//! replace the other before it can register, as in `broker/src/membership/self_repair.rs`.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::DirectoryId;
use highwater_protocol::messages::{JoinClusterRequest, RegisterBrokerRequest};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_storage::io::sim_disk::SimDisk;

use crate::cluster::{Cluster, directory};
use crate::node::{node_id, number_of};

/// The directory under the mount point.
const HIDDEN: DirectoryId = DirectoryId::from_bytes([0xEE; 16]);

/// The two directories of the wrong broker.
#[derive(Debug, Default)]
pub(crate) struct Volumes {
    /// The disk that the broker does not see. At first it is the empty one under the mount point.
    unused: SimDisk,
    is_unmounted: bool,
    /// Number of replacements that the controller has decided on.
    pub(crate) replacements: usize,
}

impl Cluster {
    /// The data directory that a broker sees.
    pub(crate) fn directory_of(&self, node: usize) -> DirectoryId {
        if self.volumes.is_unmounted && self.plan.has_wrong_disk(node) {
            HIDDEN
        } else {
            directory(node)
        }
    }

    /// Whether the cluster knows a broker with another directory than the one that it sees.
    pub(crate) fn is_on_other_volume(&self, node: usize) -> bool {
        let known = self.quorum.image().broker(node_id(node));
        known.is_some_and(|known| known.directory != self.directory_of(node))
    }

    /// Before the wrong broker starts: may give it its other directory, and returns whether it did. After the faults an operator
    /// gives it the one that the cluster waits for.
    pub(crate) fn swap_volumes(&mut self, node: usize) -> bool {
        let swaps = if self.is_faulty {
            self.plan.wrong.swaps_volumes && self.dice.one_in(2)
        } else {
            self.is_on_other_volume(node)
        };
        if swaps {
            std::mem::swap(&mut self.nodes[node].disk, &mut self.volumes.unused);
            self.nodes[node].disk.fail_sync_after(u64::MAX);
            self.volumes.is_unmounted = !self.volumes.is_unmounted;
            self.note(format_args!("{node} sees its other directory"));
            self.oracle.on_disk_damaged(node);
        }
        swaps
    }

    /// The records that let the directory of a registration take over; `None` if it need not.
    pub(crate) fn replace_volume(
        &mut self,
        controller: usize,
        image: &ClusterImage,
        request: &RegisterBrokerRequest,
    ) -> Result<Option<Vec<MetadataRecord>>, ErrorCode> {
        let known = image.broker(request.node_id);
        // The product asks in a request of its own. One that outlives its process is not simulated.
        let is_present = request.directory == self.directory_of(number_of(request.node_id));
        if !is_present || known.is_none_or(|known| known.directory == request.directory) {
            return Ok(None);
        }
        let join = JoinClusterRequest {
            directory: request.directory,
            node_id: Some(request.node_id),
            listeners: request.listeners.clone(),
            metadata_versions: request.metadata_versions.clone(),
            may_replace: true,
            returns: request.last_broker_epoch.is_some(),
        };
        let decision = self.ask_policy(controller, |policy, now| {
            policy.decide_replacement(now, &join)
        })?;
        self.volumes.replacements += 1;
        Ok(Some(decision.records))
    }
}
