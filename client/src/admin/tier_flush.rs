//! Waits until the store of tiered storage has all that is committed.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use highwater_protocol::messages as m;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::offsets::topic_name;
use super::{Admin, TopicDescription, check};
use crate::error::AdminError;
use crate::moment::millis;

const TIERED: &str = "tiered";
const CATALOG: &str = "the catalog";
const TOPICS_AT_ONCE: usize = 1000;
const PARTITIONS_AT_ONCE: usize = 128;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Keeps the deadline within the range of the clock.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// What [`Admin::flush_tier`] has brought into the store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierFlush {
    /// All partitions of the topics.
    pub partitions: Vec<FlushedPartition>,
    /// When the catalog was written, by the controller's clock.
    pub catalog_time: Timestamp,
}

/// A partition of a [`TierFlush`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FlushedPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The store has the records before this offset.
    pub end: Offset,
}

/// A partition during a flush.
struct Upload<'a> {
    topic: &'a TopicDescription,
    partition: PartitionId,
    /// The first response fixes it, so producers cannot prolong the flush.
    end: Option<Offset>,
    /// Why it is not stored. The flush asks again while this is retriable.
    obstacle: Option<AdminError>,
}

impl Upload<'_> {
    fn is_pending(&self) -> bool {
        self.obstacle.as_ref().is_some_and(AdminError::is_retriable)
    }

    fn subject(&self) -> String {
        format!("{}/{}", self.topic.name, self.partition)
    }
}

fn refused(subject: &str, code: ErrorCode, message: &str) -> AdminError {
    AdminError::refused(subject, code, Some(message.to_owned()))
}

fn unanswered(subject: &str) -> AdminError {
    let message = "no broker in charge of it has answered";
    refused(subject, ErrorCode::RequestTimedOut, message)
}

/// The error of a flush that ends with this obstacle.
fn unfinished(subject: &str, obstacle: &AdminError) -> AdminError {
    let cause = match obstacle {
        AdminError::Refused { message, .. } => message.clone(),
        other => other.to_string(),
    };
    match obstacle.broker_code() {
        _ if obstacle.is_retriable() => {
            let message = format!("not stored in time: {cause}");
            refused(subject, ErrorCode::RequestTimedOut, &message)
        }
        code => refused(subject, code.unwrap_or(ErrorCode::Internal), &cause),
    }
}

/// Sleeps for a fifth of the time that has passed. Returns whether time is left afterwards.
async fn pause(began: Instant, deadline: Instant) -> bool {
    let next = Instant::now() + (began.elapsed() / 5).clamp(PAUSE_MIN, PAUSE_MAX);
    sleep_until(next.min(deadline)).await;
    next < deadline
}

impl Admin {
    /// Uploads all that is committed to these topics, and waits until a recovery would find it, together with the settings,
    /// groups, queues and schemas of this moment. No names stand for all tiered topics that the caller may describe.
    /// It needs Alter on the cluster, and DescribeConfigs on the topics.
    ///
    /// # Errors
    /// [`AdminError`] names a partition and its obstacle; the others are flushed nevertheless. The code is `RequestTimedOut` if
    /// `wait` is over, and `PreconditionFailed` if a topic is not tiered, or is paused with records to upload.
    ///
    /// # Cancel safety
    /// Dropping the future ends the wait. Uploads that were asked for go on.
    pub async fn flush_tier(
        &self,
        topics: &[&str],
        wait: Duration,
    ) -> Result<TierFlush, AdminError> {
        let wait = wait.min(WAIT_MAX);
        let (halfway, deadline) = (Instant::now() + wait / 2, Instant::now() + wait);
        let topics = self.tiered_topics(topics).await?;
        // A recovery takes offsets from a catalog whose high watermarks are stored, so one must precede the uploads.
        match self.save_catalog(halfway).await {
            Ok(_) => {}
            Err(error) if error.is_retriable() => {
                // A coordinator that is down must not keep the records out of the store.
                self.upload(&topics, deadline).await?;
                self.save_catalog(deadline).await?;
            }
            Err(error) => return Err(error),
        }
        let partitions = self.upload(&topics, deadline).await?;
        // This one has the new pointers, and proves that the store was not taken over meanwhile.
        let catalog_time = self.save_catalog(deadline).await?;
        Ok(TierFlush {
            partitions,
            catalog_time,
        })
    }

    /// The named topics, which must be tiered, or all that are.
    async fn tiered_topics(&self, names: &[&str]) -> Result<Vec<TopicDescription>, AdminError> {
        let mut topics = match names {
            [] => self.list_topics().await?,
            _ => Vec::new(),
        };
        for name in names {
            if topics.iter().all(|topic| topic.name != *name) {
                topics.push(self.describe_topic(name).await?);
            }
        }
        let mut others = BTreeSet::new();
        for some in topics.chunks(TOPICS_AT_ONCE) {
            let request = m::DescribeConfigsRequest {
                topics: some.iter().map(|topic| topic.name.clone()).collect(),
                keys: Some(vec![TIERED.to_owned()]),
            };
            for topic in self.core().ask_any(&request).await?.topics {
                // A topic may have been deleted since the listing.
                if !names.is_empty() || topic.error != ErrorCode::UnknownTopicOrPartition {
                    check(&topic.name, topic.error, topic.message)?;
                }
                if topic.configs.iter().all(|one| one.value == "off") {
                    others.insert(topic.name);
                }
            }
        }
        topics.retain(|topic| !others.contains(&topic.name));
        let subject = match others.first() {
            Some(name) if !names.is_empty() => name.as_str(),
            _ if topics.is_empty() => "the cluster",
            _ => return Ok(topics),
        };
        let message = "it does not use tiered storage, which the topic setting tiered=on turns on";
        Err(refused(subject, ErrorCode::PreconditionFailed, message))
    }

    async fn upload(
        &self,
        topics: &[TopicDescription],
        deadline: Instant,
    ) -> Result<Vec<FlushedPartition>, AdminError> {
        let (began, mut uploads) = (Instant::now(), Vec::new());
        for topic in topics {
            uploads.extend(topic.partitions.iter().map(|one| Upload {
                topic,
                partition: one.partition,
                end: None,
                obstacle: Some(unanswered(&topic.name)),
            }));
        }
        loop {
            for some in uploads.chunks_mut(PARTITIONS_AT_ONCE) {
                let mut polls = Vec::new();
                for upload in some.iter_mut().filter(|upload| upload.is_pending()) {
                    polls.push(self.poll_upload(upload));
                }
                // Without a response, a partition keeps its last obstacle.
                let _ = timeout_at(deadline, join_all(polls)).await;
            }
            if !uploads.iter().any(Upload::is_pending) || !pause(began, deadline).await {
                break;
            }
        }
        let failed = uploads.iter().filter(|one| one.obstacle.is_some()).count();
        let results = uploads
            .iter()
            .map(|upload| match (&upload.obstacle, upload.end) {
                (Some(obstacle), _) if failed > 1 => {
                    let subject = format!("{}, the first of {failed} partitions", upload.subject());
                    Err(unfinished(&subject, obstacle))
                }
                (Some(obstacle), _) => Err(unfinished(&upload.subject(), obstacle)),
                (None, None) => Err(AdminError::incomplete(upload.subject())),
                (None, Some(end)) => Ok(FlushedPartition {
                    topic: upload.topic.name.clone(),
                    partition: upload.partition,
                    end,
                }),
            });
        results.collect()
    }

    async fn poll_upload(&self, upload: &mut Upload<'_>) {
        let subject = upload.subject();
        upload.obstacle = match self.ask_to_flush(upload).await {
            Ok(progress) => {
                upload.end = progress.end;
                let waits = |why: String| refused(&subject, ErrorCode::TierUnavailable, &why);
                progress.obstacle.map(waits)
            }
            Err(error) if self.is_deleted(upload.topic).await => {
                let message = format!("the topic was deleted during the flush: {error}");
                Some(refused(&subject, ErrorCode::PreconditionFailed, &message))
            }
            Err(error) => Some(error),
        };
    }

    async fn is_deleted(&self, topic: &TopicDescription) -> bool {
        match self.describe_topic(&topic.name).await {
            Ok(found) => found.topic_id != topic.topic_id,
            Err(error) => error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition),
        }
    }

    async fn ask_to_flush(&self, upload: &Upload<'_>) -> Result<m::FlushProgress, AdminError> {
        let at = (upload.topic.topic_id, upload.partition);
        let request = m::FlushTierRequest::new(at.0, at.1, upload.end);
        let name = topic_name(&upload.topic.name)?;
        let response = self.core().ask_leader(&name, at, &request, Ok).await?;
        Ok(response.progress)
    }

    async fn save_catalog(&self, deadline: Instant) -> Result<Timestamp, AdminError> {
        let (began, mut obstacle) = (Instant::now(), unanswered(CATALOG));
        loop {
            match timeout_at(deadline, self.ask_to_save()).await {
                Ok(Err(error)) if error.is_retriable() => obstacle = error,
                Ok(result) => return result,
                Err(_) => {}
            }
            if !pause(began, deadline).await {
                return Err(unfinished(CATALOG, &obstacle));
            }
        }
    }

    async fn ask_to_save(&self) -> Result<Timestamp, AdminError> {
        let Some(controller) = self.describe_cluster().await?.controller_id else {
            let message = "the cluster has no controller";
            return Err(refused(CATALOG, ErrorCode::NotController, message));
        };
        let request = m::SaveCatalogRequest::new(millis(self.core().request_timeout / 2));
        Ok(self.ask_broker(controller, &request).await?.catalog_time)
    }
}
