//! The cluster: its brokers, its metadata quorum, and where replicas and leaders are.

use highwater_protocol::ids::{MetadataVersion, NodeId};
use highwater_protocol::messages as m;
use highwater_protocol::messages::{BalanceAction, ElectionKind};

use super::{
    Admin, BalanceStatus, ClusterDescription, Election, PartitionName, PartitionOutcome,
    QuorumDescription, RaiseMetadataVersionResponse, ReloadCertificatesResponse, ReplicaMove,
};
use crate::error::AdminError;

impl Admin {
    /// The cluster and its brokers.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, AdminError> {
        let request = m::DescribeClusterRequest {
            include_fenced: true,
        };
        Ok(self.core.ask_any(&request).await?.into())
    }

    /// The metadata quorum: who leads, who votes, how far each is.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or none can reach the controller.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, AdminError> {
        let request = m::DescribeQuorumRequest { reserved: false };
        Ok(self.core.ask_any(&request).await?.into())
    }

    /// Changes who votes in the metadata quorum; returns who does then.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn alter_voters(
        &self,
        add: &[NodeId],
        remove: &[NodeId],
    ) -> Result<Vec<NodeId>, AdminError> {
        let request = m::AlterVotersRequest {
            add: add.to_vec(),
            remove: remove.to_vec(),
        };
        Ok(self.core.ask_any(&request).await?.voters)
    }

    /// Raises the version of the metadata, so that the cluster may use newer formats; `None`: to the highest
    /// that every broker knows. From then on older builds cannot start in this cluster.
    ///
    /// # Errors
    /// [`AdminError`]: a broker, running or not, does not know the version. See its
    /// `may_have_committed` if no answer came.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn raise_metadata_version(
        &self,
        version: Option<MetadataVersion>,
    ) -> Result<RaiseMetadataVersionResponse, AdminError> {
        let request = m::RaiseMetadataVersionRequest { version };
        Ok(self.core.ask_any(&request).await?)
    }

    /// Makes one broker read its certificate files now.
    ///
    /// # Errors
    /// [`AdminError`]: the broker does not respond, or the files are unusable and the earlier ones stay in force.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the files may be read nevertheless.
    pub async fn reload_certificates(
        &self,
        node: NodeId,
    ) -> Result<ReloadCertificatesResponse, AdminError> {
        let request = m::ReloadCertificatesRequest { reserved: false };
        self.ask_broker(node, &request).await
    }

    /// Begins to move everything off a node and keeps new replicas away, or ends that. Returns how
    /// many replicas are still there.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn drain_node(&self, node_id: NodeId, drain: bool) -> Result<u32, AdminError> {
        let request = m::DrainNodeRequest { node_id, drain };
        Ok(self.core.ask_any(&request).await?.replicas_left)
    }

    /// Takes a node that is stopped out of the cluster for ever; with `force` also one that holds
    /// replicas, which are lost. Returns how many it held.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the node may be removed nevertheless.
    pub async fn remove_node(&self, node_id: NodeId, force: bool) -> Result<u32, AdminError> {
        let request = m::RemoveNodeRequest { node_id, force };
        Ok(self.core.ask_any(&request).await?.replicas_lost)
    }

    /// Begins or gives up moves of replicas. They go on by themselves: the `adding` and `removing` of
    /// [`Admin::describe_topic`] show how far. The outcomes are in the order of the moves.
    ///
    /// # Errors
    /// [`AdminError`] when the whole request failed; a refused move is an outcome.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; moves may begin nevertheless.
    pub async fn move_replicas(
        &self,
        moves: Vec<ReplicaMove>,
    ) -> Result<Vec<PartitionOutcome>, AdminError> {
        let request = m::MoveReplicasRequest { moves };
        let answer = self.ask(&request, |a| a.results.first().map(|result| result.error));
        Ok(answer.await?.results.into_iter().map(Into::into).collect())
    }

    /// Elects leaders of some partitions, in their order, or of all: then the outcomes are of those
    /// whose leader changed. [`Election::Unclean`] wants the partitions named.
    ///
    /// # Errors
    /// [`AdminError`] when the whole request failed; a refused election is an outcome.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; leaders may change nevertheless.
    pub async fn elect_leaders(
        &self,
        election: Election,
        partitions: Option<&[PartitionName]>,
    ) -> Result<Vec<PartitionOutcome>, AdminError> {
        let (kind, node_id) = match election {
            Election::Preferred => (ElectionKind::Preferred, None),
            Election::Node(node) => (ElectionKind::Node, Some(node)),
            Election::Unclean => (ElectionKind::Unclean, None),
        };
        let request = m::ElectLeadersRequest {
            kind,
            node_id,
            partitions: partitions.map(<[_]>::to_vec),
        };
        let answer = self.ask(&request, |a| a.results.first().map(|result| result.error));
        Ok(answer.await?.results.into_iter().map(Into::into).collect())
    }

    /// The moves that would give every node its share.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or none can reach the controller.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn plan_balance(&self) -> Result<BalanceStatus, AdminError> {
        self.balance(BalanceAction::Plan).await
    }

    /// Makes the moves that give every node its share. They go on by themselves.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the moves may begin nevertheless.
    pub async fn run_balance(&self) -> Result<BalanceStatus, AdminError> {
        self.balance(BalanceAction::Run).await
    }

    /// The moves that are under way with their progress, whatever began them, and which nodes are gone.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds, or none can reach the controller.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn balance_status(&self) -> Result<BalanceStatus, AdminError> {
        self.balance(BalanceAction::Status).await
    }

    /// Gives up every move that balancing began.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; moves may be given up nevertheless.
    pub async fn cancel_balance(&self) -> Result<BalanceStatus, AdminError> {
        self.balance(BalanceAction::Cancel).await
    }

    async fn balance(&self, action: BalanceAction) -> Result<BalanceStatus, AdminError> {
        let request = m::BalanceRequest { action };
        Ok(self.core.ask_any(&request).await?.into())
    }
}
