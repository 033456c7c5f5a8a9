//! The backlog of queues, for the admin endpoint and for metrics.

use std::time::Duration;

use highwater_protocol::ids::{Timestamp, TopicName};
use highwater_protocol::messages::{CoordinatorKind, DescribeQueueResponse};
use highwater_protocol::views::{QueuePartitionView, QueueView};

use crate::service::cluster_client::ClusterClient;

/// Asks the leaders about all partitions of these queues at once.
pub(crate) async fn measure(
    client: &ClusterClient,
    queues: &[(String, DescribeQueueResponse)],
    now: Timestamp,
) -> Vec<QueueView> {
    let image = client.image();
    let size = |name: &TopicName| {
        image
            .topic(name.as_str())
            .map(|topic| (topic.id, topic.partitions.len()))
    };
    let all = queues
        .iter()
        .map(|(_, queue)| QueuePartitionView::all(queue, size, now));
    let mut all: Vec<_> = all.collect();
    let (mut requested, mut wanted) = (Vec::new(), Vec::new());
    for one in all.iter_mut().flatten() {
        if let Some(topic) = image.topic(&one.topic) {
            wanted.extend(one.look_ups().map(|spec| ((topic.id, one.partition), spec)));
            requested.push(one);
        }
    }
    let mut found = client.list_offsets(&wanted).await.into_iter();
    for one in requested {
        // With a result missing, the partition stays unmeasured.
        let own = found.by_ref().take(one.look_ups().len()).flatten();
        let own = own.map(|at| {
            (
                at.offset,
                at.timestamp,
                at.age_ms.map(Duration::from_millis),
            )
        });
        one.measure(&own.collect::<Vec<_>>(), now);
    }
    let views = queues.iter().zip(all).map(|((name, queue), partitions)| {
        let coordinator = client.coordinator(CoordinatorKind::Group, name);
        QueueView::new(name, coordinator, queue, partitions)
    });
    views.collect()
}
