//! Reminders: how a coordinator makes sure that no leader still leases by the state that a queue had before a change.
//!
//! A leader uses its settings for at most [`REMINDER_WAIT_MAX`], so waiting that long after the commit is always enough. Reminders
//! only shorten the wait. They go to every broker, because the coordinator may not know the newest leaders.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use highwater_transport::{ConnectError, RequestError};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::pending_rpcs;
use crate::api::Response;
use crate::api::{Call, Handle};
use crate::cluster::lease;
use crate::service::cluster_client::REMINDER_WAIT_MAX;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;

/// Pause before a reminder is repeated.
const PAUSE: Duration = Duration::from_millis(100);

/// A reminder that also asks for these partitions to be loaded.
pub(crate) fn request(queue: &str, load: Vec<TopicPartition>) -> m::RemindQueueRequest {
    let queue = queue.to_owned();
    m::RemindQueueRequest { queue, load }
}

/// Whether a change can forbid a lease that was allowed before it.
pub(super) fn are_needed_for(change: &m::AlterQueueRequest) -> bool {
    let restricts = change.action == m::QueueAction::Delete
        || !change.settings.is_empty()
        || change.is_paused.is_some()
        || !change.remove_topics.is_empty()
        || !change.positions.is_empty();
    restricts && !change.validate_only && change.action != m::QueueAction::Create
}

/// Returns when no broker can lease from these queues without asking the coordinator first. Call it after the commit.
pub(crate) async fn remind_all(cluster: &Cluster, coordinators: &Coordinators, queues: &[String]) {
    if queues.is_empty() {
        return;
    }
    for queue in queues {
        coordinators.queues.expire_settings(queue);
    }
    let mut waits = Vec::new();
    for (node, _) in cluster.metadata.image().brokers() {
        if node != cluster.node_id {
            waits.push(until_reminded_or_fenced(
                cluster,
                coordinators,
                node,
                queues,
            ));
        }
    }
    if timeout(REMINDER_WAIT_MAX, join_all(waits)).await.is_err() {
        debug!("a broker has not confirmed the change of a queue, but its settings have expired");
    }
}

async fn until_reminded_or_fenced(
    cluster: &Cluster,
    coordinators: &Coordinators,
    node: NodeId,
    queues: &[String],
) {
    let is_fenced = |image: &ClusterImage| {
        let broker = image.broker(node);
        broker.is_none_or(|broker| broker.fenced || broker.registration.is_none())
    };
    let reminded = async {
        for queue in queues {
            while !remind(cluster, coordinators, node, queue).await {
                sleep(PAUSE).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = cluster.metadata.until(is_fenced) => {}
        () = reminded => {}
    }
}

/// Sends one reminder. Returns whether the broker has answered it, or has stopped cleanly.
pub(super) async fn remind(
    cluster: &Cluster,
    coordinators: &Coordinators,
    node: NodeId,
    queue: &str,
) -> bool {
    let Ok(links) = coordinators.peers() else {
        return false;
    };
    let reminder = request(queue, Vec::new());
    match links.call(node, &reminder, REMINDER_WAIT_MAX).await {
        Ok(_) => true,
        // A broker that has shut down stays unfenced until its session ends. Neither sign proves the stop alone: a broker
        // still leases while it shuts down, and a firewall can refuse connections to one that runs.
        Err(RequestError::Connect(ConnectError::Io { source, .. })) => {
            let image = cluster.metadata.image();
            source.kind() == ErrorKind::ConnectionRefused
                && image.broker(node).is_some_and(|one| one.shutting_down)
        }
        Err(_) => false,
    }
}

impl Handle for m::RemindQueueRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        match apply(call.shared, &self) {
            Ok(()) => call.now(m::RemindQueueResponse { reserved: false }),
            Err(error) => call.refuse(error),
        }
    }
}

/// Applies the reminder of a coordinator.
fn apply(shared: &Arc<Shared>, reminder: &m::RemindQueueRequest) -> Result<(), ApiError> {
    shared.coordinators.queues.expire_settings(&reminder.queue);
    if !reminder.load.is_empty() && shared.cluster.lease.is_valid() {
        let queue = pending_rpcs::open(shared, &reminder.queue)?;
        for at in &reminder.load {
            // The coordinator asks again as long as the partition needs a load.
            let _ = queue.load(shared.replicas.leaders(), *at, lease::now());
        }
    }
    Ok(())
}
