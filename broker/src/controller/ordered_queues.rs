//! More partitions move keys, also between the old ones. A job could then overtake an earlier one of its key, so a topic grows
//! only while its ordered queues have no unfinished jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_cluster::metadata::image::TopicImage;
use highwater_config::SecurityMode;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, PartitionId};
use highwater_protocol::messages::{PartitionsOfTopic, QueueHold};
use tokio::time::{Instant, sleep};

use super::{ChangeError, Controller};
use crate::cluster::queue_holds::gather;
use crate::controller::comparisons;

/// A coordinator that moves or loads is asked again for this time.
const TIME_LIMIT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

/// Checks that a topic may get this number of partitions.
pub(super) async fn check_ordered_queues(
    controller: &Controller,
    name: &str,
    total: u32,
) -> Result<(), ChangeError> {
    let image = controller.image();
    let Some(topic) = image
        .topic(name)
        .filter(|it| it.partitions.len() < total as usize)
    else {
        return Ok(());
    };
    // The keys of a mirror have moved in its source already.
    if controller
        .topic_settings()
        .in_force(&topic.configs)
        .mirror_id
        .is_some()
    {
        return Ok(());
    }
    let deadline = Instant::now() + controller.peers.stretched(TIME_LIMIT);
    let holds = loop {
        match gather(&controller.peers, &controller.image()).await {
            Ok(holds) => break holds,
            Err(error) if error.code == ErrorCode::Unsupported => return Ok(()),
            Err(_) if Instant::now() < deadline => sleep(PAUSE).await,
            Err(error) => return Err(ChangeError::QueuesUnknown(error.message)),
        }
    };
    for hold in holds.of(&topic.name).iter().filter(|hold| hold.is_ordered) {
        if has_unfinished(controller, topic, hold).await? {
            // The caller may have no permission to know of them.
            let is_open = controller.agreed.at(&image).config.security_mode() != SecurityMode::On;
            let names = is_open.then(|| format!(" ({})", hold.queues.join(", ")));
            return Err(ChangeError::OrderedJobs(names.unwrap_or_default()));
        }
    }
    Ok(())
}

async fn has_unfinished(
    controller: &Controller,
    topic: &TopicImage,
    hold: &QueueHold,
) -> Result<bool, ChangeError> {
    let unknown = || ChangeError::QueuesUnknown("a partition's leader does not respond".to_owned());
    let mut by_leader = BTreeMap::<NodeId, Vec<PartitionId>>::new();
    for (partition, index) in topic.partitions.iter().zip(0..) {
        let led = by_leader.entry(partition.leader.ok_or_else(unknown)?);
        led.or_default().push(PartitionId::new(index));
    }
    for (leader, partitions) in by_leader {
        let topic_id = topic.id;
        let requested = vec![PartitionsOfTopic {
            topic_id,
            partitions,
        }];
        let response = comparisons::ask_for_logs(controller, leader, requested)
            .await
            .ok_or_else(unknown)?;
        for log in &response.logs {
            if log.error != ErrorCode::None {
                return Err(unknown());
            }
            let first = hold.first_in((topic_id, log.partition));
            if first.unwrap_or(Offset::MAX) < log.end {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
