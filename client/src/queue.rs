//! The worker of a queue.
//!
//! - here: what applications call
//! - `state` the leases and verdicts that they share with the worker's task
//! - `driver` that task, which leases, renews and settles; `membership` its heartbeats and metadata
//! - `unpack` finds the leased records in their batches
//! - `troubles` logs what goes wrong; `presence` notices that the application's runtimes have ended
//! - `detached` jobs for unit tests

mod detached;
mod driver;
mod membership;
mod presence;
mod state;
mod troubles;
mod unpack;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use highwater_protocol::ids::{Offset, PartitionId, TopicName};
use highwater_protocol::messages::Verdict;
use highwater_protocol::record::Record;
use tokio::time::{Instant, timeout_at};

use crate::client::ClientCore;
use crate::error::QueueError;
use crate::moment::millis;
use crate::retry::bounded;
pub use detached::{JobVerdict, VerdictProbe};
use driver::RENEWED_MAX;
use state::{Decision, Item, Outcome, Worker};
use troubles::Trouble;

/// Most jobs that are handed out before other tasks get their turn.
const IN_A_ROW_MAX: usize = 128;

/// Configures [`Jobs`]: see [`Client::queue`](crate::Client::queue).
#[derive(Debug, Clone)]
#[must_use]
pub struct JobsBuilder {
    core: Arc<ClientCore>,
    queue: String,
    prefetch: usize,
    retry_timeout: Duration,
}

impl JobsBuilder {
    pub(crate) fn new(core: Arc<ClientCore>, queue: String) -> Self {
        Self {
            retry_timeout: core.request_timeout,
            core,
            queue,
            prefetch: 16,
        }
    }

    /// Most jobs without a verdict, those that the application holds included: 1 to 100,000. No other worker gets them, so
    /// for long jobs choose the number that run at once. Default: 16.
    pub fn prefetch(mut self, jobs: usize) -> Self {
        self.prefetch = jobs.clamp(1, 100_000);
        self
    }

    /// Time for which temporary failures are retried before [`Self::build`] or [`Jobs::next`] reports them. With
    /// `Duration::MAX`, the worker waits for its cluster, and outlasts any outage. A shorter time still leaves `build` a second,
    /// and a verdict the request timeout. Default: the client's request timeout.
    pub fn retry_timeout(mut self, timeout: Duration) -> Self {
        self.retry_timeout = bounded(timeout);
        self
    }

    /// Joins the queue, and begins to lease.
    ///
    /// # Errors
    /// [`QueueError`] if there is no such queue, a permission is missing, or the coordinator does not respond within
    /// [`Self::retry_timeout`].
    ///
    /// # Cancel safety
    /// Dropping the future leases nothing. The queue may list the worker until its session is over.
    pub async fn build(self) -> Result<Jobs, QueueError> {
        let worker = membership::start(self).await?;
        Ok(Jobs {
            worker,
            in_a_row: 0,
        })
    }
}

/// A worker of a queue. Any number of workers share the queue's records one by one; each is delivered at least once.
///
/// ```no_run
/// # async fn f(client: highwater_client::Client) -> Result<(), highwater_client::QueueError> {
/// let mut jobs = client.queue("mail").prefetch(16).build().await?;
/// while let Some(job) = jobs.next().await? {
///     match job.record().text() {
///         Some(_) => job.accept().await?,
///         None => job.reject("this is no text").await?,
///     }
/// }
/// # Ok(()) }
/// ```
///
/// The worker leases, renews and settles on [the client's own thread](crate::ClientBuilder::own_thread), so a handler may
/// block. When both the client's runtime and that of the last call of [`Self::next`] have ended, the worker gives back its
/// prefetched jobs and renews no lease, until `next` is called again.
///
/// Failed verdicts, lost leases, dropped jobs and outages are logged as warnings through `tracing`. The first three are also
/// [counted](crate::Client::counters).
///
/// Dropping it closes it in the background.
pub struct Jobs {
    worker: Arc<Worker>,
    /// Jobs since a call last gave way. Another thread refills the buffer, so a slow caller would never have to wait.
    in_a_row: usize,
}

impl Jobs {
    /// The id by which the queue knows this worker.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.worker.member_id
    }

    /// The next job; `None` after [`Self::close`]. While the application holds `prefetch` jobs, this waits for a verdict.
    /// It also does before and after a record that is suspected of crashing workers, which runs alone.
    ///
    /// # Errors
    /// [`QueueError`], for example if the queue was deleted. Temporary failures are only reported when they last longer than
    /// [`JobsBuilder::retry_timeout`]. The worker keeps trying after any error but [`QueueError::RuntimeEnded`].
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub async fn next(&mut self) -> Result<Option<Job>, QueueError> {
        Ok(self.next_many(1).await?.pop())
    }

    /// Waits for one job, and adds those that are there, up to `max` in all. Returns none after [`Self::close`].
    ///
    /// # Errors
    /// Those of [`Self::next`].
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    pub async fn next_many(&mut self, max: usize) -> Result<Vec<Job>, QueueError> {
        if self.in_a_row >= self.worker.prefetch.min(IN_A_ROW_MAX) {
            self.in_a_row = 0;
            tokio::task::yield_now().await;
        }
        loop {
            let arrived = self.worker.arrived.notified();
            if let Some(taken) = self.worker.take(max.max(1)).transpose() {
                self.in_a_row += taken.as_ref().map_or(0, Vec::len).max(1);
                return taken;
            }
            self.in_a_row = 0;
            arrived.await;
        }
    }

    /// Accepts jobs together. If some fail, the result is the first error; the others count.
    pub fn accept_all(&self, mut jobs: Vec<Job>) -> Settling {
        settle(&mut jobs, Decision::new(Verdict::Accept))
    }

    /// Gives back the jobs that were not handed out, without using up an attempt, and waits for the verdicts so far. Jobs that
    /// the application still holds stay valid, and the worker leaves the queue after the last of them. A later call waits
    /// for that. From now on, a verdict is given up when it is older than the request timeout, which is logged and counted.
    ///
    /// # Cancel safety
    /// If the future is dropped, closing goes on in the background.
    pub async fn close(&self) {
        let mut has_left = self.worker.has_left.subscribe();
        self.worker.close();
        if !*has_left.borrow() {
            let _ = has_left.changed().await;
        }
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.worker.close();
    }
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Jobs({})", self.worker.queue.id())
    }
}

/// A leased record. Its lease is renewed while the job lives, for up to 12 hours, unless the queue has `renew=off`. A job that
/// is dropped without a verdict is retried.
pub struct Job {
    owner: Owner,
    item: Item,
    is_settled: bool,
}

/// Who gets the verdict on a job.
enum Owner {
    Worker(Arc<Worker>),
    Probe(VerdictProbe),
}

impl Owner {
    fn is_same_worker(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Worker(a), Self::Worker(b)) if Arc::ptr_eq(a, b))
    }
}

impl Job {
    /// The record.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.item.record
    }

    /// Its topic.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.item.grant.topic
    }

    /// Its partition.
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.item.grant.at.partition
    }

    /// Its offset.
    #[must_use]
    pub fn offset(&self) -> Offset {
        self.item.record.offset
    }

    /// The number of this delivery, from 1.
    #[must_use]
    pub fn attempt(&self) -> u16 {
        self.item.lease().attempt
    }

    /// The record is done. Once this succeeds, only a reset delivers it again.
    pub fn accept(self) -> Settling {
        settle(&mut [self], Decision::new(Verdict::Accept))
    }

    /// The attempt has failed. The record comes again after the queue's back-off, or is dead after its last attempt.
    pub fn retry(self) -> Settling {
        settle(&mut [self], Decision::new(Verdict::Retry))
    }

    /// Like [`Self::retry`], with this pause in place of the back-off: at most 49 days.
    pub fn retry_after(self, pause: Duration) -> Settling {
        let mut decision = Decision::new(Verdict::Retry);
        decision.after_ms = Some(millis(pause));
        settle(&mut [self], decision)
    }

    /// Like [`Self::retry`], with a reason for the dead letter if this was the last attempt.
    pub fn fail(self, reason: impl Into<String>) -> Settling {
        settle(
            &mut [self],
            Decision::because(Verdict::Retry, &reason.into()),
        )
    }

    /// [`Self::fail`] and [`Self::retry_after`] in one: a reason for the dead letter, and a pause in place of the back-off.
    pub fn fail_and_retry_after(self, reason: impl Into<String>, pause: Duration) -> Settling {
        let mut decision = Decision::because(Verdict::Retry, &reason.into());
        decision.after_ms = Some(millis(pause));
        settle(&mut [self], decision)
    }

    /// The record is dead at once. Its dead letter has the first 512 bytes of the reason.
    pub fn reject(self, reason: impl Into<String>) -> Settling {
        settle(
            &mut [self],
            Decision::because(Verdict::Reject, &reason.into()),
        )
    }

    /// The job was not tried. The record is ready again at once, and the attempt does not count.
    pub fn give_back(self) -> Settling {
        settle(&mut [self], Decision::new(Verdict::Return))
    }

    /// The time at which [`Self::lost`] completes unless the lease is renewed again, or `None` if the lease is known to have
    /// ended. Give it as a deadline to work that would go on while this process is suspended.
    #[must_use]
    pub fn held_until(&self) -> Option<std::time::Instant> {
        let until = match &self.owner {
            Owner::Worker(worker) => worker.state.lock().held_until(&self.item),
            Owner::Probe(_) => Some(Instant::now() + RENEWED_MAX),
        };
        until.map(Instant::into_std)
    }

    /// Completes shortly before a lease ends that could not be renewed, or once a renewal finds it ended by a reset or a lost
    /// connection. Stop the work then: another worker may get the record. Until one has, a verdict may count.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn lost(&self) {
        let Owner::Worker(worker) = &self.owner else {
            return std::future::pending().await;
        };
        loop {
            let changed = worker.lost.notified();
            let until = worker.state.lock().held_until(&self.item);
            match until.filter(|until| *until > Instant::now()) {
                Some(until) => {
                    let waiting = async { timeout_at(until, changed).await };
                    let _ = worker.core.with_timers(waiting).await;
                }
                None => return,
            }
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if !self.is_settled {
            match &self.owner {
                Owner::Worker(worker) => {
                    worker.core.tally().jobs_dropped.add(1);
                    let job = format!("{self:?}");
                    worker.troubles.note(Trouble::Dropped, 1, &job);
                }
                Owner::Probe(probe) => probe.set(JobVerdict::Dropped),
            }
            // Brokers know a dropped job by this text, so it must not change.
            let decision = Decision::because(
                Verdict::Retry,
                "the worker dropped the job without a verdict",
            );
            drop(settle(std::slice::from_mut(self), decision));
        }
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition, offset) = (self.topic(), self.partition(), self.offset());
        write!(f, "Job({topic}/{partition} at {offset})")
    }
}

fn settle(jobs: &mut [Job], decision: Decision) -> Settling {
    let outcome = Outcome::new(decision, jobs.len());
    for jobs in jobs.chunk_by_mut(|a, b| a.owner.is_same_worker(&b.owner)) {
        for job in &mut *jobs {
            job.is_settled = true;
        }
        match &jobs[0].owner {
            Owner::Worker(worker) => worker.settle(jobs, &outcome),
            Owner::Probe(probe) => {
                probe.set(JobVerdict::of(&outcome.decision));
                outcome.complete(1, Ok(()));
            }
        }
    }
    Settling(outcome)
}

/// The result of a verdict, once it is committed. The verdict is sent whether or not this is awaited, and is repeated across
/// changes of leaders and outages for up to the client's request timeout, or [`JobsBuilder::retry_timeout`] if that is longer.
#[derive(Debug)]
#[must_use = "only the result tells whether the verdict counts"]
pub struct Settling(Arc<Outcome>);

impl Future for Settling {
    type Output = Result<(), QueueError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            if let (0, result) = &*self.0.progress.lock() {
                return Poll::Ready(result.clone());
            }
            ready!(self.0.changed.poll_take(cx));
        }
    }
}
