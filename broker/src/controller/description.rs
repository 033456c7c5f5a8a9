//! What the controller reports about the cluster: brokers, quorum, moves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller as decide;
use highwater_cluster::controller::active::ActiveController;
use highwater_cluster::controller::broker_registry::BrokerRegistry;
use highwater_cluster::controller::quorum_members::Members;
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ClusterId, NodeId};
use highwater_protocol::messages::{
    AlterVotersRequest, AlterVotersResponse, BalanceAction, BalanceRequest, BrokerDescription,
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest,
};
use highwater_quorum::ProposeError;
use highwater_replica::api_error::ApiError;
use tokio::time::Instant;
use tracing::info;

use super::{ChangeError, Controller, or_not_controller};
use crate::controller::client::{ControllerRequest, Outcome};
use crate::controller::move_progress;
use crate::telemetry::metrics::{AwaitedScrape, ControllerScrape};

/// Describes the cluster by its image and by the brokers' heartbeats.
pub(crate) fn describe_cluster(
    image: &ClusterImage,
    members: &Members,
    registry: Option<&BrokerRegistry>,
    now_ms: u64,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let mut led = BTreeMap::<NodeId, u32>::new();
    for leader in partitions.filter_map(|partition| partition.leader) {
        *led.entry(leader).or_default() += 1;
    }
    let brokers = image.brokers();
    let brokers = brokers.filter(|(_, broker)| request.include_fenced || !broker.fenced);
    let brokers = brokers.map(|(node_id, broker)| {
        let vitals = registry.and_then(|registry| registry.vitals(node_id));
        let clients = broker.for_clients();
        let life = broker.registration.as_ref();
        BrokerDescription {
            node_id,
            host: clients.host.clone(),
            port: clients.port,
            rack: broker.rack().map(str::to_owned),
            listeners: broker.listeners().to_vec(),
            version: life.map_or_else(String::new, |life| life.version.clone()),
            metadata_versions: broker.metadata_versions.clone(),
            fenced: broker.fenced,
            draining: broker.draining,
            shutting_down: broker.shutting_down,
            voter: members.voters.contains(&node_id),
            broker_epoch: broker.epoch().unwrap_or_default(),
            silent_ms: registry.and_then(|registry| registry.silent_ms(node_id, now_ms)),
            replicas: decide::replicas_on(image, node_id),
            leaders: led.get(&node_id).copied().unwrap_or(0),
            log_bytes: vitals.map_or(0, |vitals| vitals.log_bytes),
            disk_free_bytes: vitals.and_then(|vitals| vitals.disk_free_bytes),
            disk_total_bytes: vitals.and_then(|vitals| vitals.disk_total_bytes),
        }
    });
    DescribeClusterResponse {
        cluster_id: image.cluster_id().unwrap_or(ClusterId::from_bytes([0; 16])),
        metadata_version: image.metadata_version(),
        controller_id: None,
        brokers: brokers.collect(),
        topics: count(image.topics().len()),
        partitions: count(image.partition_count()),
    }
}

impl ControllerRequest for DescribeClusterRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        controller.term()?;
        let members = controller.members();
        let described = controller.ask_copy(|policy, now| {
            let registry = Some(policy.registry());
            describe_cluster(now.image, &members, registry, now.now_ms, &self)
        });
        let mut response = described.await;
        response.controller_id = Some(controller.me);
        Ok(response)
    }
}

impl ControllerRequest for DescribeQuorumRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        controller.term()?;
        let described = controller.quorum.describe();
        let mut described = described.ok_or(ChangeError::NotController)?;
        // Brokers catch up to this index, and Raft's metrics may lack a change that was just confirmed.
        described.commit_index = controller.quorum.applied().index;
        described.last_index = described.last_index.max(described.commit_index);
        // The quorum keeps the address with which a node has joined.
        let image = controller.image();
        for member in &mut described.members {
            if let Some(broker) = image.broker(member.node_id) {
                let now = broker.for_clients();
                member.host.clone_from(&now.host);
                member.port = now.port;
            }
        }
        Ok(described)
    }
}

impl ControllerRequest for AlterVotersRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        controller.term()?;
        let image = controller.image();
        let members = controller.members();
        let mut voters = members.voters.clone();
        for node in &self.add {
            if !members.voters.contains(node) && !members.learners.contains(node) {
                let message = format!("node {node} does not keep the metadata log");
                return Err(ApiError::new(ErrorCode::UnknownNode, message));
            }
            if !image.broker(*node).is_some_and(BrokerImage::is_active) {
                let message = format!(
                    "node {node} is not active: a voter that cannot answer makes the quorum weaker"
                );
                return Err(ApiError::new(ErrorCode::PreconditionFailed, message));
            }
            if voters.insert(*node) {
                controller.until_it_keeps_up(*node).await;
            }
        }
        for node in &self.remove {
            // A node that no longer votes is not an error: the request may be a retry.
            if !voters.remove(node) && !members.learners.contains(node) {
                let message = format!("node {node} does not keep the metadata log");
                return Err(ApiError::new(ErrorCode::UnknownNode, message));
            }
        }
        if voters.is_empty() {
            let message = "at least one node has to vote";
            return Err(ApiError::new(ErrorCode::PreconditionFailed, message));
        }
        match controller.quorum.set_voters(&voters).await {
            // A new controller first completes the change that its predecessor has begun.
            Err(ProposeError::Members(reason)) if controller.quorum.is_changing_voters() => {
                return Err(ApiError::new(ErrorCode::Busy, reason));
            }
            Err(ProposeError::Unknown(reason)) => return Err(ChangeError::InDoubt(reason).into()),
            Err(ProposeError::Members(reason)) => {
                return Err(ApiError::new(ErrorCode::PreconditionFailed, reason));
            }
            outcome => or_not_controller(outcome)?,
        }
        info!(
            ?voters,
            "the voters of the metadata quorum were changed on request"
        );
        controller.periodic_work_soon();
        let voters = voters.into_iter().collect();
        Ok(AlterVotersResponse { voters })
    }
}

impl ControllerRequest for BalanceRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        controller.term()?;
        match self.action {
            BalanceAction::Plan => Ok(controller.plan(ActiveController::plan_balancing).await?.0),
            BalanceAction::Run => Ok(controller.run_balancing().await?),
            BalanceAction::Status => {
                let mut status = controller.moves_under_way().await?;
                move_progress::measure_moves(controller, &mut status.moves).await;
                Ok(status)
            }
            BalanceAction::Cancel => {
                let end = controller
                    .change_by_policy("description", ActiveController::decide_end_of_balancing);
                end.await?;
                let left = controller
                    .ask_copy(|policy, now| policy.moves_in_doubt(now))
                    .await;
                if let Some(first) = left.first() {
                    let message = format!(
                        "the balancing has ended, but moves of an earlier controller go on, because an operator may have begun \
                         them ({} in all); `highwater balance status` lists them, and `highwater partition move --cancel {first}` \
                         cancels the first",
                        left.len()
                    );
                    return Err(ApiError::new(ErrorCode::PreconditionFailed, message));
                }
                Ok(controller.moves_under_way().await?)
            }
        }
    }
}

impl Controller {
    /// For metrics; `None` while this broker is not the active controller.
    pub(crate) fn scrape(&self) -> Option<ControllerScrape> {
        self.term().ok()?;
        let mut policy = self.policy_for_scrape();
        let safe_mode = policy.safe_mode_reason().is_some();
        let moves = self.ask(&mut policy, |policy, now| policy.moves_under_way(now));
        let fenced = |broker: &BrokerImage| broker.registration.is_some() && broker.fenced;
        let image = self.image();
        let brokers_fenced = image.brokers().filter(|(_, broker)| fenced(broker));
        let now_ms = super::now_ms();
        let waits = policy.awaited_brokers(&image);
        let awaited = image.brokers().map(|(node, _)| {
            let wait = waits.get(&node);
            let until_ms = wait.and_then(|wait| wait.until_ms);
            AwaitedScrape {
                node,
                partitions: wait.map_or(0, |wait| wait.partitions),
                left: until_ms.map(|ms| Duration::from_millis(ms.saturating_sub(now_ms))),
            }
        });
        let disks_stuck = image
            .brokers()
            .map(|(node, _)| (node, policy.is_disk_stuck(node)));
        Some(ControllerScrape {
            safe_mode,
            moves_under_way: moves.moves.len() as u64,
            moves_waiting: moves.waiting.into(),
            disks_filling: policy.disks_filling() as u64,
            disks_stuck: disks_stuck.collect(),
            brokers_fenced: brokers_fenced.count() as u64,
            awaited: awaited.collect(),
        })
    }

    /// Whether this is the active controller, and active brokers are still to get their votes.
    pub(crate) fn lacks_voters(&self) -> bool {
        if self.term().is_err() {
            return false;
        }
        let members = self.members();
        if self.quorum.is_changing_voters() || !self.quorum.are_members_committed() {
            return true;
        }
        let mut policy = self.policy_for_scrape();
        self.ask(&mut policy, |policy, now| policy.lacks_voters(now, members))
    }

    /// Waits for a node that has just joined to prove that it stores the metadata log.
    async fn until_it_keeps_up(&self, node: NodeId) {
        let deadline = Instant::now() + self.settings.cluster.election_timeout * 3;
        while !self.quorum.keeps_up(node) && Instant::now() < deadline {
            tokio::time::sleep(self.settings.cluster.election_timeout / 20).await;
        }
    }

    pub(super) fn members(&self) -> Members {
        let (voters, learners) = self.quorum.members();
        Members { voters, learners }
    }
}
