//! Measures the queues that this broker coordinates.

use highwater_coordinator::shard::At;
use highwater_protocol::messages::{DescribeQueueRequest, DescribeQueueResponse};
use highwater_protocol::views::QueueView;

use crate::api::inspection::queues::measure;
use crate::cluster::lease;
use crate::service::cluster_client::ClusterClient;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;
use crate::telemetry::lag::{LAGS_MAX, QueueBacklog};

/// A queue takes at least the capacity of so many partitions, which limits the series to those of 1,000 queues.
const CAPACITY_MIN: usize = LAGS_MAX / 1000;

/// The queues that the metrics have capacity for, and the number of the others.
pub(super) async fn look(shared: &Shared, client: &ClusterClient) -> (Vec<QueueBacklog>, u64) {
    let (chosen, left_out) = choose(shared);
    let views = measure(client, &chosen, shared.clock.stamp()).await;
    let backlogs = views
        .into_iter()
        .map(|view| backlog(&shared.cluster, &shared.replicas, view));
    (backlogs.collect(), left_out)
}

fn choose(shared: &Shared) -> (Vec<(String, DescribeQueueResponse)>, u64) {
    let (shards, image) = (
        shared.coordinators.groups().all(),
        shared.cluster.metadata.image(),
    );
    let mut listed = Vec::new();
    for shard in &shards {
        let queues = shard.look(|groups| groups.queues().list(false));
        listed.extend(queues.into_iter().flatten().map(|one| (shard, one)));
    }
    listed.sort_by_key(|(_, one)| one.members == 0);
    let (mut chosen, mut capacity, all) = (Vec::new(), LAGS_MAX, listed.len());
    for (shard, one) in listed {
        let expiry = shared.clock.expiry();
        let at = At {
            now: lease::now(),
            wall: expiry.stamp(),
            expiry,
            cluster: &image,
            cluster_index: 0,
            epoch: shard.epoch(),
            fresh_id: None,
        };
        let request = DescribeQueueRequest {
            queue: one.queue,
            pages_of: Vec::new(),
            with_handled: false,
        };
        let Some(Ok(queue)) = shard.look(|groups| groups.queues().describe(&request, &at)) else {
            continue;
        };
        let topics = queue.topics.iter().filter_map(|t| image.topic(t.as_str()));
        let partitions: usize = topics.map(|topic| topic.partitions.len()).sum();
        let Some(left) = capacity.checked_sub(partitions.max(CAPACITY_MIN)) else {
            break;
        };
        capacity = left;
        chosen.push((request.queue, queue));
    }
    let left_out = (all - chosen.len()) as u64;
    (chosen, left_out)
}

fn backlog(cluster: &Cluster, replicas: &Replicas, view: QueueView) -> QueueBacklog {
    let (image, settings) = (cluster.metadata.image(), replicas.topic_settings());
    let topics = view.partitions.chunk_by(|a, b| a.topic == b.topic);
    let ratios = topics.filter_map(|of_topic| {
        let own = &image.topic(&of_topic[0].topic)?.configs;
        // The default retention waits for the queue.
        let config = own
            .contains_key("retention.ms")
            .then(|| settings.in_force(own))?;
        let retention_ms = settings.log_options(&config).retention_ms?;
        let ages = of_topic.iter().map(|one| one.counts.oldest_seconds);
        Some(ages.fold(0.0, f64::max) * 1000.0 / retention_ms as f64)
    });
    QueueBacklog {
        retention_used: ratios.fold(0.0, f64::max),
        partitions_full: view.partitions.iter().filter(|p| p.counts.is_full).count(),
        workers: view.members.len(),
        is_paused: view.is_paused,
        counts: view.counts,
        name: view.name,
    }
}
