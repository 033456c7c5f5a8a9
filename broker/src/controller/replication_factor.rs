//! The request that changes a topic's replication factor.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller as decide;
use highwater_cluster::metadata::image::{ClusterImage, PartitionImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{MoveReason, SetReplicasRequest, SetReplicasResponse};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::client::{ControllerRequest, IsVisible, Outcome};
use super::topics::{known, validated};
use super::{Controller, now_ms};

/// Longest wait for heartbeats. It ends before the broker that has forwarded the request gives the attempt up.
const HEARTBEATS_WAIT_MAX: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);

/// Waits for a heartbeat of every active broker, and returns those that have sent none. A broker that has just failed
/// counts as in sync until its session ends; its replica must not be kept in place of a live one.
async fn silent_brokers(controller: &Controller) -> Vec<NodeId> {
    let time_limit = (3 * controller.settings.cluster.heartbeat_interval).min(HEARTBEATS_WAIT_MAX);
    let (since_ms, deadline) = (now_ms(), Instant::now() + time_limit);
    loop {
        let silent = controller
            .ask_policy(|policy, now| policy.registry().silent_since(now.image, since_ms))
            .await;
        if silent.is_empty() || Instant::now() >= deadline || controller.term().is_err() {
            return silent;
        }
        sleep(POLL).await;
    }
}

impl ControllerRequest for SetReplicasRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let topic = controller.image().topic(&self.topic).cloned();
        let has_more = |partition: &PartitionImage| partition.replicas.len() > self.replicas.into();
        let drops = topic.is_some_and(|topic| topic.partitions.iter().any(has_more));
        let silent = if drops && !self.validate_only {
            silent_brokers(controller).await
        } else {
            Vec::new()
        };
        let (requested, this) = (self.clone(), Arc::clone(controller));
        let change = controller.change(move |situation| {
            let (image, default) = (situation.image, this.topic_settings().isr_min_default());
            let (name, replicas) = (&requested.topic, requested.replicas);
            let decision = decide::set_replication_factor(image, name, replicas, default, &silent)?;
            if !requested.validate_only {
                // Healing and balancing must not cancel these moves as their own.
                let id = known(image, name)?.id;
                let mut policy = this.policy.lock();
                for partition in &decision.reply.moved {
                    policy.move_begun(id, *partition, Some(MoveReason::Operator));
                }
            }
            Ok(validated(decision, requested.validate_only))
        });
        let set = match change.await {
            Ok((set, _)) => set,
            Err(error) => {
                let code = error.code();
                // After an error for the whole request, the request is repeated if the code allows that.
                if code.is_retriable() && code != ErrorCode::UnknownTopicOrPartition {
                    return Err(error.into());
                }
                return Ok(SetReplicasResponse {
                    error: code,
                    message: Some(error.to_string()),
                    before: 0,
                    partitions: 0,
                });
            }
        };
        if !self.validate_only {
            let (topic, before, replicas) = (&self.topic, set.before, self.replicas);
            info!(topic, before, replicas, "replication factor set");
            controller.periodic_work_soon();
        }
        Ok(SetReplicasResponse {
            error: ErrorCode::None,
            message: None,
            before: set.before,
            partitions: set.partitions,
        })
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<SetReplicasResponse>> {
        if self.validate_only {
            return None;
        }
        let wanted = self.clone();
        Some(Box::new(move |response, image| {
            let topic = image.topic(&wanted.topic);
            response.error != ErrorCode::None
                || topic.is_none_or(|topic| topic.replication_factor() == wanted.replicas)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EmbeddedCluster;
    use crate::api::test_requests::create_topic;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn lowering_the_replication_factor_drops_the_replicas_on_a_just_failed_broker() {
        // With this session nobody is fenced early, so the failed broker still counts as in sync.
        let starting = EmbeddedCluster::start_with(3, |_, config| {
            config.cluster.session_timeout = Duration::from_secs(5);
        });
        let mut cluster = starting.await.unwrap();
        let brokers = [0, 1, 2].map(|index| cluster.broker(index).running().shared());
        let mut create = create_topic("orders", 6, &[]);
        create.topics[0].replicas = Some(3);
        let created = brokers[0]
            .cluster
            .controller_client
            .call(create, TIMEOUT)
            .await;
        assert_eq!(created.unwrap().topics[0].error, ErrorCode::None);
        let controller = brokers[0].cluster.quorum.leader();
        let victim = usize::from(controller == Some(brokers[0].cluster.node_id));
        let dead = brokers[victim].cluster.node_id;
        cluster.kill(victim).await.unwrap();

        let shared = cluster.broker(2).running().shared();
        let lower = SetReplicasRequest {
            topic: "orders".to_owned(),
            replicas: 2,
            validate_only: false,
        };
        let set = shared
            .cluster
            .controller_client
            .call(lower, TIMEOUT)
            .await
            .unwrap();
        assert_eq!(set.error, ErrorCode::None);
        let is_lowered = |image: &ClusterImage| {
            let topic = image.topic("orders");
            topic.is_some_and(|topic| topic.replicas == 2)
        };
        assert!(shared.cluster.metadata.wait_for(&is_lowered, TIMEOUT).await);
        for partition in &shared
            .cluster
            .metadata
            .image()
            .topic("orders")
            .unwrap()
            .partitions
        {
            assert!(!partition.target().contains(&dead), "{partition:?}");
        }
        cluster.shutdown().await.unwrap();
    }
}
