//! Notices a log that only a start can bring back.
//!
//! After a failed sync a log is offline, and is normally rebuilt from the partition's leader. If there is none, the records are
//! still in its files, and the recovery of a start finds out which of them are whole.

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_storage::{Log, LogHealth, OfflineReason};
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::shared::Shared;

/// A partition must lack a leader at two checks in a row, so that another replica has time to take over.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Cancels `failed` when the broker needs a restart for such a log.
pub(crate) async fn run(shared: Arc<Shared>, failed: CancellationToken) {
    let mut was_stranded = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_stranded = shared.replicas.partitions.failed_count() > 0 && {
            let (image, logs) = (
                shared.cluster.metadata.image(),
                shared.replicas.engine.logs(),
            );
            logs.iter().any(|log| needs_start(log, &image))
        };
        if was_stranded && is_stranded {
            error!("a sync has failed, and no other replica can lead; a restart recovers the log");
            return failed.cancel();
        }
        was_stranded = is_stranded;
    }
}

fn needs_start(log: &Log, image: &ClusterImage) -> bool {
    let LogHealth::Offline(reason) = log.health() else {
        return false;
    };
    let topic = image.topic_by_id(log.meta().topic_id);
    let partition = topic.and_then(|topic| topic.partition(log.meta().partition));
    // On a full disk the start could fail, and take the other partitions with it.
    matches!(&*reason, OfflineReason::SyncFailed(error) if !error.is_disk_full())
        && partition.is_some_and(|partition| partition.leader.is_none())
}
