//! Shows the unfinished jobs of a queue without leasing them.
//!
//! The leaders know the jobs that the queue has looked at. The rest of the backlog exists only in the log, and is read from there.

mod partitions;
mod records;
mod unread;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use highwater_protocol::messages::{self as m, JobState};

use self::partitions::Partition;
use super::Admin;
use super::offsets::topic_name;
use super::queues::{Call, settings_of};
use crate::error::AdminError;

/// Requests that are in flight at the same time.
const AT_ONCE: usize = 32;

/// Which jobs to show. By default, these are the first 100 of all partitions and states.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Peek {
    topic: Option<String>,
    partition: Option<PartitionId>,
    from: Offset,
    states: Vec<JobState>,
    limit: usize,
}

impl Default for Peek {
    fn default() -> Self {
        Self {
            topic: None,
            partition: None,
            from: Offset::ZERO,
            states: Vec::new(),
            limit: 100,
        }
    }
}

impl Peek {
    /// Only jobs of this topic.
    pub fn topic(mut self, topic: impl Into<String>) -> Self {
        self.topic = Some(topic.into());
        self
    }

    /// Only jobs of this partition, in each topic that has it.
    pub fn partition(mut self, partition: PartitionId) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Only jobs from this offset on, in each partition.
    #[allow(clippy::wrong_self_convention)] // It names where to begin, and converts nothing.
    pub fn from_offset(mut self, offset: Offset) -> Self {
        self.from = offset;
        self
    }

    /// Only jobs in this state. Each call adds a state.
    pub fn state(mut self, state: JobState) -> Self {
        if !self.states.contains(&state) {
            self.states.push(state);
        }
        self
    }

    /// The most jobs to return.
    pub fn limit(mut self, jobs: usize) -> Self {
        self.limit = jobs;
        self
    }

    fn wants(&self, state: JobState) -> bool {
        self.states.is_empty() || self.states.contains(&state)
    }
}

/// Unfinished jobs of a queue.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Peeked {
    /// The jobs that the queue has looked at, and then the others. Each part is ordered by topic, partition and offset.
    pub jobs: Vec<QueuedJob>,
    /// Whether further jobs match, or may match among the records that were not read.
    pub has_more: bool,
    /// Why jobs may be missing: partitions that could not be asked or read, or a search by state that was given up.
    pub errors: Vec<AdminError>,
}

impl Peeked {
    /// Adds a job, or notes that it is beyond the limit.
    fn push(&mut self, job: QueuedJob, limit: usize) {
        if self.jobs.len() < limit {
            self.jobs.push(job);
        } else {
            self.has_more = true;
        }
    }
}

/// An unfinished job.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueuedJob {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// The offset.
    pub offset: Offset,
    /// The state. Until the queue has looked at a job, it does not count as blocked, and its delay goes by this machine's clock.
    pub state: JobState,
    /// The number of deliveries, including a running one.
    pub attempts: u16,
    /// The member id of the worker that runs the job, or else of the one whose attempt has failed last. A dead job has none.
    pub worker: Option<String>,
    /// The time until the lease, the back-off or the delay ends.
    pub due_in: Option<Duration>,
    /// The reason of the last failure.
    pub reason: Option<String>,
    /// Up to 1 KiB of the key.
    pub key: Option<Bytes>,
    /// Up to 1 KiB of the value.
    pub value_start: Option<Bytes>,
    /// The record's timestamp. It is `None`, like the key and the value, if the record could not be read.
    pub timestamp: Option<Timestamp>,
}

impl Admin {
    /// The jobs of a queue that wait, run or back off. Nothing is leased, and no attempt is counted. It reads about 128 MiB at
    /// most for the jobs that the queue has looked at, and as much for the others.
    ///
    /// # Errors
    /// [`AdminError`] if the queue does not exist, has no topic that the caller may describe, or does not read the topic or
    /// partition. Other errors of partitions are in [`Peeked::errors`].
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub fn peek_queue<'a>(&'a self, name: &'a str, peek: Peek) -> Call<'a, Peeked> {
        Box::pin(async move {
            let queue = self.stored_queue(name).await?;
            let settings = settings_of(name, &queue.definition)?;
            let (mut partitions, errors) =
                partitions::find(self, name, queue, &settings, &peek).await?;
            let mut found = Peeked {
                errors,
                ..Peeked::default()
            };
            for some in partitions.chunks_mut(AT_ONCE) {
                if found.has_more {
                    break;
                }
                // One more than fits shows whether there are more.
                let wanted = (peek.limit - found.jobs.len()).saturating_add(1);
                let mut asking = Vec::new();
                for partition in some {
                    asking.push(self.known_jobs(name, partition, &peek, wanted));
                }
                for result in join_all(asking).await {
                    match result {
                        Ok(jobs) => {
                            for job in jobs {
                                found.push(job, peek.limit);
                            }
                        }
                        Err(error) if is_about_all(&error) => return Err(error),
                        Err(error) => found.errors.push(error),
                    }
                }
            }
            records::fill_in(self, &mut found.jobs).await;
            unread::add(self, &partitions, &settings, &peek, &mut found).await;
            Ok(found)
        })
    }

    /// Asks the leader for its jobs, and for where the unread records begin.
    async fn known_jobs(
        &self,
        queue: &str,
        partition: &mut Partition,
        peek: &Peek,
        wanted: usize,
    ) -> Result<Vec<QueuedJob>, AdminError> {
        let (mut jobs, mut from) = (Vec::new(), peek.from);
        // The leader would load the partition, and thereby fix where `start` lies before any worker has come.
        if !partition.has_position {
            return Ok(jobs);
        }
        loop {
            let requested = m::QueuePeek {
                at: partition.at,
                from,
                states: peek.states.clone(),
                jobs_max: u32::try_from(wanted - jobs.len()).unwrap_or(u32::MAX),
            };
            let page = self.ask_to_peek(queue, partition, requested).await?;
            let after = page.jobs.last().and_then(|job| job.offset.checked_add(1));
            jobs.extend(page.jobs.into_iter().map(|job| QueuedJob {
                attempts: job.attempts,
                worker: job.worker,
                due_in: job.due_in_ms.map(Duration::from_millis),
                reason: job.reason,
                ..partition.job(job.offset, job.state)
            }));
            match after {
                Some(after) if page.has_more && jobs.len() < wanted => from = after,
                _ => {
                    partition.unread = page.next.max(partition.unread.start)..page.end;
                    return Ok(jobs);
                }
            }
        }
    }

    async fn ask_to_peek(
        &self,
        queue: &str,
        partition: &Partition,
        requested: m::QueuePeek,
    ) -> Result<m::PeekedPartition, AdminError> {
        let request = m::PeekQueueRequest::new(queue.to_owned(), requested);
        let topic = topic_name(&partition.topic)?;
        let at = (partition.at.topic_id, partition.at.partition);
        match self.core().ask_leader(&topic, at, &request, Ok).await {
            Ok(response) => Ok(response.peeked),
            Err(error) => Err(partitions::naming(&partition.to_string(), error)),
        }
    }
}

/// Whether asking further partitions would only repeat the error.
fn is_about_all(error: &AdminError) -> bool {
    error.broker_code() == Some(ErrorCode::GroupNotFound)
}
