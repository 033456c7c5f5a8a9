//! JoinCluster: a new node becomes part of the cluster. The same directory gets the same id again.

use crate::codec::wire_struct;
use crate::ids::{ClusterId, DirectoryId, NodeId};

use super::{Listener, MetadataVersions};

wire_struct! {
    /// A node that does not belong to a cluster yet.
    pub struct JoinClusterRequest {
        /// Its data directory.
        pub directory: DirectoryId;
        /// The configured node id; `None`: the cluster assigns one.
        pub node_id: Option<NodeId>;
        /// Its listeners, at least one with the name `clients`.
        pub listeners: Vec<Listener>;
        /// Versions of the metadata that its build supports.
        pub metadata_versions: MetadataVersions;
        /// The sender can take the place of a node whose data directory is lost.
        pub may_replace: bool, since 2;
        /// The directory has been that of the node before, and still has its logs.
        pub returns: bool, since 3;
    }
}

wire_struct! {
    /// The node belongs to the cluster.
    pub struct JoinClusterResponse {
        /// The cluster.
        pub cluster_id: ClusterId;
        /// Its permanent node id.
        pub node_id: NodeId;
        /// The node has been a member, and none of its replicas counts as complete any more. The sender must take a floor before it takes part in the quorum.
        pub replaces: bool, since 2;
    }
}
