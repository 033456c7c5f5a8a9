//! The cluster: its brokers, its metadata quorum, and where replicas and leaders are.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{MetadataVersion, NodeId};
use highwater_protocol::messages as m;
use highwater_protocol::messages::{BalanceAction, ElectionKind};

use super::{
    Admin, BalanceStatus, ClusterDescription, Election, PartitionName, PartitionOutcome,
    QuorumDescription, RaiseMetadataVersionResponse, ReloadCertificatesResponse, ReplicaMove,
};
use crate::admin::lost_responses;
use crate::error::AdminError;

/// Whether a move has left its partition with other replicas than those that it began with.
fn has_completed(before: &m::PartitionMetadata, after: &m::PartitionMetadata) -> bool {
    let origin = before
        .replicas
        .iter()
        .filter(|node| !before.adding.contains(node));
    let origin: BTreeSet<&NodeId> = origin.collect();
    let now: BTreeSet<&NodeId> = after.replicas.iter().collect();
    before.is_moving() && !after.is_moving() && origin != now
}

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
        Ok(self.core().ask_any(&request).await?.into())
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
        Ok(self.core().ask_any(&request).await?.into())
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
        Ok(self.core().ask_any(&request).await?.voters)
    }

    /// Raises the version of the metadata, so that the cluster may use newer formats; `None`: to the highest
    /// that every broker knows. From then on older builds cannot start in this cluster.
    ///
    /// # Errors
    /// [`AdminError`]: a broker, running or not, does not know the version. See its
    /// `may_have_committed` if no response came.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the change may be made nevertheless.
    pub async fn raise_metadata_version(
        &self,
        version: Option<MetadataVersion>,
    ) -> Result<RaiseMetadataVersionResponse, AdminError> {
        let request = m::RaiseMetadataVersionRequest { version };
        Ok(self.core().ask_any(&request).await?)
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
        Ok(self.core().ask_any(&request).await?.replicas_left)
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
        Ok(self.core().ask_any(&request).await?.replicas_lost)
    }

    /// Begins or gives up moves of replicas. They go on by themselves: the `adding` and `removing` of
    /// [`Admin::describe_topic`] show how far. The outcomes are in the order of the moves. Giving up a move that is not
    /// under way succeeds, with a message, unless the move has completed during this call.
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
        let cancelled: BTreeSet<String> = moves
            .iter()
            .filter(|one| one.replicas.is_none())
            .map(|one| one.topic.clone())
            .collect();
        let before = self.glance_at_partitions(&cancelled).await;
        let request = m::MoveReplicasRequest { moves };
        let response = self.ask(&request, |a| a.results.first().map(|result| result.error));
        let mut results = response.await?.results;
        let after = self.glance_at_partitions(&cancelled).await;
        for result in &mut results {
            // The controller has found no move: either an earlier attempt has cancelled it, or it has completed.
            if result.error == ErrorCode::None
                && result.message.is_some()
                && let Some((before, after)) = before.get(&result.name).zip(after.get(&result.name))
                && has_completed(before, after)
            {
                result.error = ErrorCode::PreconditionFailed;
                result.message =
                    Some("its move has completed before it could be cancelled".to_owned());
            }
        }
        Ok(results.into_iter().map(Into::into).collect())
    }

    /// The partitions of these topics, by their names in outcomes.
    async fn glance_at_partitions(
        &self,
        topics: &BTreeSet<String>,
    ) -> BTreeMap<String, m::PartitionMetadata> {
        let mut found = BTreeMap::new();
        if topics.is_empty() {
            return found;
        }
        let topics = Some(topics.iter().cloned().collect());
        let response = lost_responses::glance(self, &m::MetadataRequest { topics }).await;
        for topic in response.map_or_else(Vec::new, |response| response.topics) {
            for one in topic.partitions {
                found.insert(format!("{}/{}", topic.name, one.partition), one);
            }
        }
        found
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
        let unclean = partitions.filter(|_| kind == ElectionKind::Unclean);
        let unclean: BTreeSet<String> = unclean
            .unwrap_or_default()
            .iter()
            .map(|one| one.topic.clone())
            .collect();
        let before = self.glance_at_partitions(&unclean).await;
        let response = self.ask(&request, |a| a.results.first().map(|result| result.error));
        let mut results = response.await?.results;
        let after = self.glance_at_partitions(&unclean).await;
        for result in &mut results {
            // An unclean election that was repeated for a new controller is refused, because of its own winner.
            if result.error == ErrorCode::PreconditionFailed
                && let Some((before, after)) = before.get(&result.name).zip(after.get(&result.name))
                && before.isr.is_empty()
                && !before.is_leader_unknown()
                && after.leader.is_some()
            {
                (result.error, result.message) = (ErrorCode::None, None);
            }
        }
        Ok(results.into_iter().map(Into::into).collect())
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

    /// Gives up every move that balancing began, unless its partition needs the new replicas. Returns the moves that go on.
    ///
    /// # Errors
    /// [`AdminError`]; see its `may_have_committed` if there was no response. `PreconditionFailed` means that the balancing has ended,
    /// but moves of an earlier controller go on that may have been a part of it.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; moves may be given up nevertheless.
    pub async fn cancel_balance(&self) -> Result<BalanceStatus, AdminError> {
        let mut begun = match self.balance_status().await {
            Err(error) if error.broker_code() == Some(ErrorCode::NotAuthorized) => Vec::new(),
            status => status?.moves,
        };
        begun.retain(|one| one.reason == m::MoveReason::Balance);
        let (status, is_in_doubt) = match self.balance(BalanceAction::Cancel).await {
            Err(error)
                if !begun.is_empty()
                    && error.broker_code() == Some(ErrorCode::PreconditionFailed) =>
            {
                (self.balance_status().await?, true)
            }
            status => (status?, false),
        };
        // A controller that has taken over meanwhile can only guess who began a move, so the others are named.
        let mut left = Vec::new();
        for one in begun {
            if status
                .moves
                .iter()
                .any(|now| now.name() == one.name() && now.to == one.to)
            {
                left.push(ReplicaMove {
                    topic: one.topic,
                    partition: one.partition,
                    replicas: None,
                });
            }
        }
        if !left.is_empty() {
            self.move_replicas(left).await?;
        } else if !is_in_doubt {
            return Ok(status);
        }
        self.balance(BalanceAction::Cancel).await
    }

    async fn balance(&self, action: BalanceAction) -> Result<BalanceStatus, AdminError> {
        let request = m::BalanceRequest { action };
        Ok(self.core().ask_any(&request).await?.into())
    }
}
