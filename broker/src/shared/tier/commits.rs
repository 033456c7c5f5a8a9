//! Gathers changes of pointers into batches, because each request costs the quorum a write and every broker a new image.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{TierChange, TierCommit};
use highwater_replica::api_error::ApiError;
use highwater_replica::partitions::Partitions;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::cluster::metadata::Metadata;

/// A commit that is not urgent waits for others this long, or a thirtieth of `tier.upload.interval` if that is less.
const GATHER_MAX: Duration = Duration::from_secs(10);
const BATCH_MAX: usize = 1000;
/// For the decision and its arrival in this broker's image.
const TIME_LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) commit: TierCommit,
    pub(crate) decided: oneshot::Sender<Result<(), ApiError>>,
    due: Instant,
}

#[derive(Debug)]
pub(crate) struct Commits {
    metadata: Arc<Metadata>,
    partitions: Arc<Partitions>,
    waiting: Mutex<Vec<Waiting>>,
    arrived: Notify,
}

/// Whether the image has an accepted commit, or no longer has its partition.
fn shows(image: &ClusterImage, commit: &TierCommit) -> bool {
    let partition = image
        .topic_by_id(commit.topic_id)
        .and_then(|topic| topic.partition(commit.partition));
    partition.is_none_or(|partition| {
        let pointer = partition.tier.clone().unwrap_or_default();
        match commit.change {
            TierChange::Trim => pointer.start >= commit.pointer.start,
            _ => pointer.round >= commit.pointer.round,
        }
    })
}

impl Commits {
    pub(super) fn new(metadata: Arc<Metadata>, partitions: Arc<Partitions>) -> Self {
        Self {
            metadata,
            partitions,
            waiting: Mutex::default(),
            arrived: Notify::new(),
        }
    }

    pub(super) async fn commit(&self, commit: TierCommit, is_urgent: bool) -> Result<(), ApiError> {
        let delay = match self
            .partitions
            .online_one((commit.topic_id, commit.partition))
        {
            Some(partition) if !is_urgent => {
                GATHER_MAX.min(partition.config().tier_upload_interval / 30)
            }
            _ => Duration::ZERO,
        };
        let unknown = || ApiError {
            code: ErrorCode::RequestTimedOut,
            message: "the controller's decision has not arrived in time".to_owned(),
        };
        let shown = async {
            self.push(commit.clone(), delay)
                .await
                .map_err(|_| unknown())??;
            self.metadata.until(|image| shows(image, &commit)).await;
            Ok(())
        };
        timeout(delay + TIME_LIMIT, shown)
            .await
            .unwrap_or_else(|_| Err(unknown()))
    }

    fn push(&self, commit: TierCommit, delay: Duration) -> oneshot::Receiver<Result<(), ApiError>> {
        let (decided, decision) = oneshot::channel();
        self.waiting.lock().push(Waiting {
            commit,
            decided,
            due: Instant::now() + delay,
        });
        self.arrived.notify_one();
        decision
    }

    /// Waits until a commit is due, and takes the others along: at most one for each partition.
    pub(crate) async fn next_batch(&self) -> Vec<Waiting> {
        loop {
            let due = self.waiting.lock().iter().map(|one| one.due).min();
            match due {
                Some(due) if due <= Instant::now() => break,
                Some(due) => _ = timeout_at(due, self.arrived.notified()).await,
                None => self.arrived.notified().await,
            }
        }
        let (mut waiting, mut keys) = (self.waiting.lock(), BTreeSet::new());
        waiting.retain(|one| !one.decided.is_closed());
        waiting.sort_by_key(|one| one.due);
        let fits = |one: &mut Waiting| {
            keys.len() < BATCH_MAX && keys.insert((one.commit.topic_id, one.commit.partition))
        };
        waiting.extract_if(.., fits).collect()
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{LeaderEpoch, PartitionId, TopicId};
    use highwater_protocol::messages::TierPointer;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_urgent_tiering_metadata_update_also_flushes_queued_updates_of_other_partitions() {
        let (commits, topic_id) = (
            Commits::new(Arc::default(), Arc::default()),
            TopicId::random(),
        );
        let began = Instant::now();
        let _decisions = [(0, 10), (1, 10), (2, 10), (0, 0)].map(|(partition, seconds)| {
            let commit = TierCommit {
                topic_id,
                partition: PartitionId::new(partition),
                leader_epoch: LeaderEpoch::default(),
                change: TierChange::Trim,
                pointer: TierPointer::default(),
            };
            commits.push(commit, Duration::from_secs(seconds))
        });
        for expected in [(3, 0), (1, 10)] {
            assert_eq!(
                (commits.next_batch().await.len(), began.elapsed().as_secs()),
                expected
            );
        }
    }
}
