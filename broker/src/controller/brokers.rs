//! Requests about brokers to the controller: founding the cluster, joining, registering, heartbeats,
//! draining, removal.
//!
//! A heartbeat is answered only after the quorum has confirmed that this node still leads, because the response renews a lease. A
//! routine heartbeat waits for Raft's next heartbeats instead of getting a round of its own.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller::active::Event;
use highwater_cluster::controller::{self as decide, ControllerError, Decision};
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage, TopicImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, ClusterId, DirectoryId, NodeId};
use highwater_protocol::messages::{
    AllocateProducerIdsRequest, BrokerHeartbeatRequest, DrainNodeRequest, JoinClusterRequest,
    JoinClusterResponse, RaiseMetadataVersionRequest, RegisterBrokerRequest,
    RegisterBrokerResponse, RemoveNodeRequest, ReportDeathRequest, SessionEnd,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_replica::api_error::ApiError;
use tracing::{info, warn};

use super::{ChangeError, Controller, now_ms, or_not_controller, periodic_work, when_free};
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};
use crate::controller::first_brokers;

/// Writes the first records of a cluster that this broker founds.
pub(crate) async fn found(
    controller: &Arc<Controller>,
    cluster_id: ClusterId,
    first: JoinClusterRequest,
) -> Result<(), ChangeError> {
    controller
        .change_image(move |image| decide::create_cluster(image, cluster_id, &first))
        .await?;
    info!(cluster = %cluster_id, "cluster created");
    Ok(())
}

/// Refuses the first registration of a node as long as the leader of the quorum has not seen it store any
/// metadata: it may not exist.
fn check_newcomer(controller: &Controller, node: NodeId) -> Result<(), ApiError> {
    let image = controller.image();
    let is_newcomer = decide::newcomers(&image).any(|newcomer| newcomer == node);
    if is_newcomer && controller.quorum.stored_index(node) == 0 {
        let message = format!(
            "node {node} has not stored the metadata of the cluster yet; it will try again"
        );
        return Err(ApiError::new(ErrorCode::Busy, message));
    }
    Ok(())
}

/// Gives a joining directory the place of a node's directory, if it is at that place.
async fn replace_directory(
    controller: &Arc<Controller>,
    request: JoinClusterRequest,
) -> Result<Option<JoinClusterResponse>, ChangeError> {
    let directory = request.directory;
    let change = controller.change_by_policy("brokers", move |policy, now| {
        policy.decide_replacement(now, &request)
    });
    let (replaced, _) = change.await?;
    if let Some(replaced) = &replaced {
        warn!(node = %replaced.node_id, %directory, "the data directory of a node was replaced; its replicas are rebuilt");
    }
    Ok(replaced)
}

/// Removes a node that joined and never registered if there is no capacity for another one.
async fn free_capacity_for(
    controller: &Arc<Controller>,
    directory: DirectoryId,
) -> Result<(), ChangeError> {
    let quorum = Arc::clone(&controller.quorum);
    let change = controller.change_by_policy("brokers", move |policy, now| {
        policy.decide_displacement(now, directory, |node| quorum.stored_index(node) > 0)
    });
    if let (Some(node), _) = change.await? {
        info!(%node, "removed a node that joined and never registered");
    }
    Ok(())
}

impl ControllerRequest for JoinClusterRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        if self.may_replace
            && let Some(former) = replace_directory(controller, self.clone()).await?
        {
            return Ok(JoinClusterResponse {
                replaces: true,
                ..former
            });
        }
        free_capacity_for(controller, self.directory).await?;
        let request = self.clone();
        let (voters, _) = controller.quorum.members();
        let has_private_store = controller.topic_settings().has_private_store();
        let join = controller.change_image(move |image| {
            let is_new = image
                .brokers()
                .all(|(_, broker)| broker.directory != request.directory);
            if has_private_store && is_new && image.topics().any(|topic| topic.is_tiered()) {
                return Err(decide::tier::private_store());
            }
            decide::check_no_voter(image, request.directory, &voters)?;
            decide::join_cluster(image, &request)
        });
        let joined = join.await?;
        let image = controller.image();
        if let Some(at) = image.broker(joined.node_id).map(BrokerImage::for_clients) {
            // If this fails, periodic work tries again: every node of the cluster is a learner of the metadata log.
            let quorum = &controller.quorum;
            if let Err(error) = quorum.add_learner(joined.node_id, &at.host, at.port).await {
                warn!(node = %joined.node_id, %error, "a new node does not learn the metadata log yet");
            }
            info!(node = %joined.node_id, host = at.host, port = at.port, "node joined");
        }
        Ok(joined)
    }
}

impl ControllerRequest for RegisterBrokerRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        controller.term()?;
        check_newcomer(controller, self.node_id)?;
        let settings = controller.topic_settings();
        let request = self.clone();
        let change = controller.change_by_policy("brokers", move |policy, now| {
            let is_synced = |topic: &TopicImage| settings.is_synced(topic);
            policy
                .decide_registration(now, &request, &is_synced)
                .map(with_fenced)
        });
        let decided = change.await;
        if let Err(ChangeError::Refused(ControllerError::DuplicateBroker { .. })) = &decided {
            let request = self.clone();
            let claim = controller.change_by_policy("brokers", move |policy, now| {
                policy.decide_claim(now, &request)
            });
            claim.await?;
        }
        let ((registered, fenced), metadata_index) = decided?;
        log_fenced(self.node_id, &fenced);
        let broker_epoch = match registered {
            decide::Registered::As(epoch) => epoch,
            decide::Registered::Deferred => {
                controller.periodic_work_soon();
                let message = "other brokers may have failed at the same time, and the controller waits for them for at \
                               most a broker session";
                return Err(ApiError::new(ErrorCode::Busy, message));
            }
            decide::Registered::Outdated { by } => {
                info!(node = %self.node_id, start = %self.start, registered = %by, "a registration of an earlier start, or from a copied directory, was refused");
                return Ok(RegisterBrokerResponse {
                    broker_epoch: None,
                    metadata_index,
                    start: by,
                });
            }
        };
        let node = self.node_id;
        when_free(&controller.policy, |policy| {
            policy.registered(node, now_ms());
        })
        .await;
        info!(
            node = %self.node_id, epoch = %broker_epoch, last_life = last_life(self.last_broker_epoch, self.session_end),
            damaged = self.damaged.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
            "broker registered"
        );
        Ok(RegisterBrokerResponse {
            broker_epoch: Some(broker_epoch),
            metadata_index,
            start: self.start,
        })
    }
}

/// Adds the incarnations that a decision fences to its reply.
fn with_fenced<R>(decision: Decision<R>) -> Decision<(R, Vec<(NodeId, BrokerEpoch)>)> {
    let mut fenced = Vec::new();
    for record in &decision.records {
        if let MetadataRecord::BrokerChanged {
            node_id,
            broker_epoch,
            fenced: true,
            ..
        } = record
        {
            fenced.push((*node_id, *broker_epoch));
        }
    }
    decision.map(|reply| (reply, fenced))
}

/// Logs the fencings that a request of a restarted broker has caused: none if they are deferred, and several if others have
/// failed with it.
fn log_fenced(restarted: NodeId, fenced: &[(NodeId, BrokerEpoch)]) {
    for &(node, epoch) in fenced {
        if node == restarted {
            info!(%node, %epoch, "broker fenced: it was started again");
        } else {
            periodic_work::log(&Event::Fenced { node });
        }
    }
}

/// How the broker's last incarnation ended, as text for the log. A new data directory had none.
fn last_life(registration: Option<BrokerEpoch>, end: SessionEnd) -> &'static str {
    match (registration, end) {
        (None, _) => "none",
        (Some(_), SessionEnd::Clean) => "clean",
        (Some(_), SessionEnd::ProcessCrash) => "process crash",
        (Some(_), SessionEnd::Unclean) => "unclean",
    }
}

impl ControllerRequest for ReportDeathRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let report = self.clone();
        let change = controller.change_by_policy("brokers", move |policy, now| {
            policy.decide_death(now, &report).map(with_fenced)
        });
        let ((response, fenced), _) = change.await?;
        log_fenced(self.node_id, &fenced);
        if response.is_registered {
            // The periodic work completes a fencing that was deferred.
            controller.periodic_work_soon();
        }
        Ok(response)
    }
}

/// Decides a heartbeat, apart from its clock, its disk report and its settings.
pub(super) async fn respond_to_heartbeat(
    controller: &Arc<Controller>,
    mut request: BrokerHeartbeatRequest,
) -> Outcome<BrokerHeartbeatRequest> {
    controller.term()?;
    // A broker cannot have applied more than it has stored, whatever it reports. So a broker that stores nothing
    // never becomes active, and gets no replicas. The leader of the quorum may learn a little late what an honest
    // broker has stored; then the next heartbeat counts.
    let stored = controller.quorum.stored_index(request.node_id);
    request.metadata_index = request.metadata_index.min(stored);
    // The response renews a lease, so it must not come from a controller that was replaced without knowing
    // it.
    let time_limit_ms = controller.policy.try_lock().map_or(0, |mut policy| {
        controller.ask(&mut policy, |policy, now| {
            policy.time_limit_ms(now, &request)
        })
    });
    let time_limit = Duration::from_millis(time_limit_ms);
    or_not_controller(controller.quorum.confirm_leadership(time_limit).await)?;
    if let Some(response) = controller.hear(&request).await? {
        return Ok(response);
    }
    let heard = request.clone();
    let (decided, index) = controller
        .change_by_policy("brokers", move |policy, now| {
            policy.decide_heartbeat(now, &heard)
        })
        .await?;
    info!(
        node = %request.node_id, fenced = decided.fenced(), stops = request.wants_shutdown,
        offline = request.offline.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
        "a heartbeat changed what the broker may do"
    );
    let response = controller
        .ask_policy(|policy, now| policy.respond_to_heartbeat(now, &request, decided, index));
    Ok(response.await)
}

impl ControllerRequest for DrainNodeRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let request = self.clone();
        let change = controller.change_image(move |image| decide::drain_node(image, &request));
        let response = change.await?;
        info!(node = %self.node_id, drain = self.drain, replicas = response.replicas_left, "draining changed");
        controller.periodic_work_soon();
        Ok(response)
    }
}

impl ControllerRequest for RemoveNodeRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let request = self.clone();
        let quorum = Arc::clone(&controller.quorum);
        let change = controller.change_by_policy("brokers", move |policy, now| {
            let decision = policy.decide_removal(now, &request)?;
            let (voters, _) = quorum.members();
            // During a change, a majority of all voters need not be a majority of both sets.
            let keeps_up = |node| !quorum.is_changing_voters() && quorum.keeps_up(node);
            policy.check_quorum_without(now, request.node_id, &voters, keeps_up)?;
            Ok(decision)
        });
        let (response, _) = change.await?;
        info!(node = %self.node_id, force = self.force, lost = response.replicas_lost, "node removed");
        when_free(&controller.policy, |policy| policy.removed(self.node_id)).await;
        if let Err(error) = controller.quorum.remove_node(self.node_id).await {
            warn!(node = %self.node_id, %error, "the removed node stays in the metadata quorum for now");
        }
        Ok(response)
    }
}

impl ControllerRequest for RaiseMetadataVersionRequest {
    const CATCHES_UP: bool = false;

    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let raise =
            controller.change_image(move |image| decide::raise_metadata_version(image, &self));
        let raised = raise.await?;
        if raised.now != raised.before {
            info!(before = %raised.before, now = %raised.now, "metadata.version was raised: older builds cannot start in this cluster any more");
        }
        Ok(raised)
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<Self::Response>> {
        Some(Box::new(|raised, image| {
            image.metadata_version() >= raised.now
        }))
    }
}

impl ControllerRequest for AllocateProducerIdsRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        first_brokers::until_unclaimed(controller).await;
        let change =
            controller.change_image(move |image| decide::allocate_producer_ids(image, &self));
        Ok(change.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_to_a_controller_decision_lists_only_the_brokers_that_it_fenced() {
        let broker_epoch = BrokerEpoch::new(7);
        let changed = |id, fenced| MetadataRecord::BrokerChanged {
            node_id: NodeId::new(id),
            broker_epoch,
            fenced,
            shutting_down: false,
            draining: false,
            last_active: None,
        };
        let records = vec![changed(1, true), changed(2, false), changed(3, true)];
        let ((), fenced) = with_fenced(Decision { records, reply: () }).reply;
        assert_eq!(fenced, [1, 3].map(|id| (NodeId::new(id), broker_epoch)));
    }

    #[test]
    fn the_first_start_of_a_broker_is_not_logged_as_following_an_unclean_shutdown() {
        assert_eq!(last_life(None, SessionEnd::Unclean), "none");
        let registration = Some(BrokerEpoch::new(7));
        assert_eq!(last_life(registration, SessionEnd::Unclean), "unclean");
    }
}
