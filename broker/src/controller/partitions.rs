//! Requests about partitions to the controller: in-sync replicas, elections, moves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller::lost_logs::release_logs;
use highwater_cluster::controller::{self as decide, Elect};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::placement::reassignment::moves_in_flight;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{
    AlterPartitionRequest, ElectLeadersRequest, ElectLeadersResponse, ElectionKind, MoveReason,
    MoveReplicasRequest, MoveReplicasResponse, ReplicaLogsResponse, TopicPartition,
};
use highwater_replica::api_error::ApiError;
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use super::{ChangeError, Controller, when_free};
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};
use crate::controller::comparisons;

/// How long an unclean election waits for empty logs in place of lost ones, and how often it looks for them.
const NEW_LOGS_WITHIN: Duration = Duration::from_secs(3);
const NEW_LOGS_PAUSE: Duration = Duration::from_millis(200);

/// A request about more partitions does not log a line for each, or lets other connections run after so many lines.
const LINES_MAX: usize = 100;

impl ControllerRequest for AlterPartitionRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let was_copying = moves_in_flight(&controller.image()) > 0;
        let change = controller.change_image(move |image| decide::alter_partition(image, &self));
        let response = change.await?;
        // A round of periodic work may visit all partitions, so only the last move of a wave starts one.
        if was_copying && moves_in_flight(&controller.image()) == 0 {
            controller.periodic_work_soon();
        }
        Ok(response)
    }
}

impl ControllerRequest for MoveReplicasRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let moves = self.moves.clone();
        let isr_min = controller.topic_settings().isr_min_default();
        let (results, _) = controller
            .change(move |situation| Ok(decide::move_replicas(situation.image, &moves, isr_min)))
            .await?;
        let image = controller.image();
        let mut moved = 0;
        for (wanted, result) in self.moves.iter().zip(&results) {
            if let Some(topic) = image.topic(&wanted.topic)
                && result.error == ErrorCode::None
            {
                let reason = wanted.replicas.as_ref().map(|_| MoveReason::Operator);
                when_free(&controller.policy, |policy| {
                    policy.move_begun(topic.id, wanted.partition, reason);
                })
                .await;
                moved += 1;
                if moved <= LINES_MAX {
                    info!(topic = wanted.topic, partition = %wanted.partition, to = ?wanted.replicas, "replicas are moved on request");
                }
            }
        }
        if moved > LINES_MAX {
            let partitions = moved - LINES_MAX;
            info!(partitions, "further replicas are moved on request");
        }
        Ok(MoveReplicasResponse { results })
    }

    /// A client that does not find its move takes it for complete.
    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<MoveReplicasResponse>> {
        let moves = self.moves.clone();
        Some(Box::new(move |response, image| {
            let outcomes = moves.iter().zip(&response.results);
            let mut accepted = outcomes.filter(|(_, result)| result.error == ErrorCode::None);
            accepted.all(|(wanted, _)| {
                let topic = image.topic(&wanted.topic);
                let partition = topic.and_then(|topic| topic.partition(wanted.partition));
                partition.is_none_or(|partition| match &wanted.replicas {
                    Some(target) => partition.target() == *target,
                    None => !partition.is_moving(),
                })
            })
        }))
    }
}

impl ControllerRequest for ElectLeadersRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        controller.term()?;
        let logs = match (self.kind, &self.partitions) {
            (ElectionKind::Unclean, Some(partitions)) => {
                candidate_logs(controller, partitions).await?
            }
            _ => BTreeMap::new(),
        };
        if self.kind == ElectionKind::Node && self.node_id.is_none() {
            let message = "the request does not say which node to elect";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        let (request, before) = (self.clone(), controller.image());
        let change = controller.change_image(move |image| {
            let partitions = request.partitions.as_deref();
            // Choose on the current image: it shows replicas that have become active since, and have not reported
            // their logs.
            let winners = decide::choose_winners(image, partitions.unwrap_or_default(), &logs);
            let elect = match (request.kind, request.node_id) {
                (ElectionKind::Preferred, _) => Elect::Preferred,
                (ElectionKind::Unclean, _) => Elect::Unclean(&winners),
                (ElectionKind::Node, node) => Elect::Node(node.unwrap_or_default()),
            };
            decide::elect_leaders(image, elect, partitions)
        });
        let results = change.await?;
        // A request can name a partition any number of times.
        let mut logged = BTreeSet::new();
        let (mut changed, after) = (Vec::new(), controller.image());
        let elected = results.iter().filter(|one| one.error == ErrorCode::None);
        for result in elected.filter(|result| logged.insert(&result.name)) {
            let leader = |image: &ClusterImage| {
                let at: TopicPartition = result.name.parse().ok()?;
                let partitions = &image.topic(&at.topic)?.partitions;
                let partition = partitions.get(at.partition.get() as usize)?;
                Some((partition.leader?, partition.leader_epoch))
            };
            let was = leader(&before);
            if was.is_none() || was != leader(&after) {
                changed.push(result.name.clone());
            }
        }
        log_elections(self.kind, &changed).await;
        Ok(ElectLeadersResponse { results })
    }

    /// A repeated unclean election is refused, and its client looks for the winner of the first. So the broker catches up.
    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<ElectLeadersResponse>> {
        if self.kind != ElectionKind::Unclean {
            return None;
        }
        Some(Box::new(|_, _| true))
    }
}

/// Logs the partitions that have a new leader, and returns the number of lines. Those that may have lost records are all named.
async fn log_elections(kind: ElectionKind, partitions: &[String]) -> usize {
    let mut lines = 0_usize;
    for partition in partitions {
        if kind == ElectionKind::Unclean {
            error!(
                partition = partition.as_str(),
                "unclean election: committed records that the new leader does not have are lost"
            );
        } else if lines < LINES_MAX {
            info!(
                partition = partition.as_str(),
                ?kind,
                "leader elected on request"
            );
        } else {
            let further = partitions.len() - lines;
            info!(
                partitions = further,
                ?kind,
                "further leaders elected on request"
            );
            return lines + 1;
        }
        lines += 1;
        if lines.is_multiple_of(LINES_MAX) {
            tokio::task::yield_now().await;
        }
    }
    lines
}

/// The logs that an unclean election chooses from. Tiered partitions without any get empty ones first.
async fn candidate_logs(
    controller: &Arc<Controller>,
    requested: &[TopicPartition],
) -> Result<BTreeMap<NodeId, ReplicaLogsResponse>, ChangeError> {
    let mut logs = replica_logs(controller, requested).await;
    let (partitions, responses) = (requested.to_vec(), logs.clone());
    let released = controller
        .change_image(move |image| Ok(release_logs(image, &partitions, &responses)))
        .await?;
    let deadline = Instant::now() + NEW_LOGS_WITHIN;
    while decide::choose_winners(&controller.image(), &released, &logs).len() < released.len()
        && Instant::now() < deadline
    {
        logs = replica_logs(controller, requested).await;
        // Also after the last look: a heartbeat that still calls the replica offline would depose it again.
        sleep(NEW_LOGS_PAUSE).await;
    }
    Ok(logs)
}

/// The log positions of the active replicas, by broker. Brokers that do not answer in time are missing.
async fn replica_logs(
    controller: &Controller,
    requested: &[TopicPartition],
) -> BTreeMap<NodeId, ReplicaLogsResponse> {
    let image = controller.image();
    let to_ask = decide::replicas_to_ask(&image, requested);
    let probes = to_ask.into_iter().map(|(node, topics)| async move {
        Some((
            node,
            comparisons::ask_for_logs(controller, node, topics).await?,
        ))
    });
    let responses = futures_util::future::join_all(probes).await;
    responses.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_large_election_logs_few_lines_unless_it_is_unclean_and_then_it_yields() {
        let names: Vec<String> = (0..250).map(|number| format!("t/{number}")).collect();
        let (clean, unclean) = (ElectionKind::Preferred, ElectionKind::Unclean);
        assert_eq!(log_elections(clean, &names[..3]).await, 3);
        assert_eq!(log_elections(clean, &names).await, LINES_MAX + 1);
        assert_eq!(log_elections(unclean, &names).await, names.len());
        assert_eq!(log_elections(unclean, &names).now_or_never(), None);
    }
}
