//! Jobs without a queue, for the unit tests of handlers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, TopicId};
use highwater_protocol::messages::{LeasedRange, Verdict};
use tokio::time::Instant;

use super::state::{Decision, Grant, Item};
use super::{Job, Owner};
use crate::reader::ReadRecord;

/// What a handler has done with a [detached job](Job::detached).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobVerdict {
    /// [`Job::accept`].
    Accepted,
    /// [`Job::retry`], [`Job::retry_after`], [`Job::fail`] or [`Job::fail_and_retry_after`].
    /// It has the reason for the dead letter, and the pause in place of the back-off, in whole milliseconds.
    Retried(Option<String>, Option<Duration>),
    /// [`Job::reject`], with its reason.
    Rejected(String),
    /// [`Job::give_back`].
    GivenBack,
    /// The job was dropped without a verdict, so a queue would retry it.
    Dropped,
}

impl JobVerdict {
    pub(super) fn of(decision: &Decision) -> Self {
        let reason = decision.reason.clone();
        let pause = decision.after_ms.map(|ms| Duration::from_millis(ms.into()));
        match decision.verdict {
            Verdict::Accept => Self::Accepted,
            Verdict::Reject => Self::Rejected(reason.unwrap_or_default()),
            Verdict::Return => Self::GivenBack,
            _ => Self::Retried(reason, pause),
        }
    }
}

/// Shows the verdict on a [detached job](Job::detached).
#[derive(Debug, Clone)]
pub struct VerdictProbe(Arc<OnceLock<JobVerdict>>);

impl VerdictProbe {
    /// The verdict; `None` while the job exists.
    #[must_use]
    pub fn verdict(&self) -> Option<JobVerdict> {
        self.0.get().cloned()
    }

    /// Only the first verdict counts.
    pub(super) fn set(&self, verdict: JobVerdict) {
        self.0.get_or_init(|| verdict);
    }
}

impl Job {
    /// A job that belongs to no queue, to test a handler without a broker. Its lease is never lost, its verdict succeeds at
    /// once, and the probe shows that verdict.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use highwater_client::{Job, JobVerdict, ProducerRecord, QueueError, ReadRecord};
    ///
    /// async fn handle(job: Job) -> Result<(), QueueError> {
    ///     if job.record().text().is_some_and(|text| text.contains('@')) {
    ///         job.accept().await
    ///     } else {
    ///         job.reject("no address").await
    ///     }
    /// }
    ///
    /// let record = ReadRecord::of(0, &ProducerRecord::new("signups", "ann"))?;
    /// let (job, probe) = Job::detached(record, 1);
    /// handle(job).await?;
    /// assert_eq!(probe.verdict(), Some(JobVerdict::Rejected("no address".into())));
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn detached(record: ReadRecord, attempt: u16) -> (Self, VerdictProbe) {
        let ReadRecord {
            topic,
            partition,
            record,
        } = record;
        let grant = Grant {
            number: 0,
            topic,
            at: TopicPartition {
                topic_id: TopicId::from_bytes([0; 16]),
                partition,
            },
            token: 0,
            is_alone: false,
            since: Instant::now(),
            leases: vec![LeasedRange {
                first: record.offset,
                last: record.offset,
                attempt,
                epoch: LeaderEpoch::ZERO,
            }],
        };
        let probe = VerdictProbe(Arc::default());
        let job = Self {
            owner: Owner::Probe(probe.clone()),
            item: Item {
                record,
                grant: Arc::new(grant),
                index: 0,
            },
            is_settled: false,
        };
        (job, probe)
    }
}
