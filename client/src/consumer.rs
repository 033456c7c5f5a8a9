//! Reading as a member of a consumer group.
//!
//! ```text
//! Consumer            the application's calls
//!   +- changes            tells it of changes, between two calls
//!   +- group              state that is shared with the tasks
//!   +- member             what the member owns, and until when: a state machine
//!   +- heartbeats         the task that keeps the member in the group
//!   +- attendance         stops that task when the application is gone
//!   +- commits            what was handled, and the commits of it
//!   +- tails              commits past markers and aborted records
//!   +- delivery, ledger   single records, which are finished in any order
//!   +- hand_over          the last marks and the commit before a partition is given up
//!   +- start              where to begin in new partitions
//!   +- first_positions    keeps a start at the end from skipping records
//!   +- returns            partitions that were given up and came back
//! ConcurrentConsumer  a consumer with handlers
//!   +- workers            runs them
//!   +- schedule           their order and memory
//! ```
//!
//! Records are fetched as for a [`Reader`](crate::Reader), with the same state.

mod builder;
mod changes;
mod commits;
mod concurrent;
mod delivery;
mod first_positions;
mod group;
mod hand_over;
mod heartbeats;
mod ledger;
mod member;
#[cfg(test)]
mod member_tests;
mod position;
mod rebalance;
mod returns;
mod schedule;
mod start;
mod tails;
mod watchdog;
mod workers;

use std::fmt;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use highwater_protocol::messages::{CommitInTransaction, TopicPartition};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

use self::commits::{Committing, Mark};
use self::group::{Group, Progress};
use self::hand_over::{COMMIT_WITHIN, last_wait};
use self::rebalance::{OnRebalance, Told};
use self::returns::Returns;
use crate::error::{ConsumeError, ReadError};
use crate::reader::{Cursor, Hold, Intake, Key, ReadBatch, Step};
use crate::retry::bounded;

pub use builder::{Commit, ConsumerBuilder};
pub(crate) use commits::PARTITIONS_MAX as COMMIT_PARTITIONS_MAX;
pub use concurrent::{ConcurrentConsumer, OrderBy};
pub use delivery::{Delivery, Marker};
pub use position::PartitionLag;
pub use rebalance::{AssignedPartitions, Rebalance, RevokedPartitions};
pub(crate) use start::Unstable;

/// Reads topics together with the other members of a consumer group. Each partition belongs to one member at a time, and
/// the group's offsets are stored in the cluster.
///
/// ```no_run
/// # async fn f() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use highwater_client::{Client, Start};
///
/// let client = Client::connect("127.0.0.1:7171").await?;
/// let mut orders =
///     client.consumer("billing").topics(["orders"]).start(Start::Beginning).build().await?;
/// while let Some(batch) = orders.next_batch().await? {
///     for record in &batch {
///         println!("{:?}", record?.value);
///     }
///     orders.commit(&batch).await?;
/// }
/// orders.close(Duration::from_secs(5)).await?;
/// # Ok(()) }
/// ```
///
/// # Guarantees
///
/// | Records are handled | with |
/// |---|---|
/// | at least once | [`Commit::Manual`], [`Commit::Every`] or [`Commit::Handled`] |
/// | at most once | [`Commit::BeforeHandling`] |
/// | exactly once, if handling them means to write other records | [`Commit::Manual`] and [`Transaction::commit_offsets`](crate::Transaction::commit_offsets) |
///
/// If handling fails, [`Consumer::rewind`] goes back to the committed offsets.
///
/// A commit of a batch includes all earlier ones of its partition. So to handle records concurrently, use
/// [`ConsumerBuilder::concurrently`], or [`Consumer::next_records`], whose records can be marked in any order.
///
/// # Rebalances
///
/// When members come and go, the coordinator moves partitions between them. The set of partitions of a consumer changes
/// only inside of [`Consumer::next_batch`] and [`Consumer::close`]. There the function of
/// [`ConsumerBuilder::on_rebalance`] runs, and what was handled is committed, before another member gets a partition. So
/// nothing changes while the application handles a batch.
///
/// Heartbeats and commits in the background run on [the client's own thread](crate::ClientBuilder::own_thread), so a handler may
/// block. [`ConsumerBuilder::rebalance_timeout`] says what happens when it hangs.
///
/// A consumer that is cut off from the coordinator stops handing out records before other members can get its partitions.
/// It cannot stop the application in the middle of a batch. The commit of such a batch fails with
/// [`ConsumeError::Lost`].
pub struct Consumer {
    group: Arc<Group>,
    intake: Intake,
    /// The last batch, with [`Commit::Handled`].
    handed_out: Option<HandedOut>,
    /// Whether the application was told that such a batch was committed while it still held it.
    has_warned: bool,
    /// Whether the last batch was taken from the `Stream`.
    is_stream: bool,
    /// The batches whose records [`Consumer::next_records`] is returning, at most one of each partition.
    cursors: Vec<Cursor>,
    /// An error that came after the first records of a call.
    deferred: Option<ConsumeError>,
    /// The tasks that give up partitions when the application has finished their records.
    draining: Arc<Mutex<Vec<JoinHandle<()>>>>,
    /// A batch that is handed out when its commit is acknowledged, with [`Commit::BeforeHandling`]. `None` instead of the
    /// commit: it has to be sent again.
    committing: Option<(ReadBatch, Option<Committing>)>,
    returns: Returns,
    /// The change that the application is hearing of.
    // In a mutex only because futures need not be `Sync`.
    changing: Mutex<Option<Told>>,
    on_rebalance: Option<Mutex<OnRebalance>>,
    /// Whether [`Consumer::close`] was called.
    is_closing: bool,
    /// Whether the consumer has left the group.
    is_closed: bool,
}

/// A batch that counts as handled at the next call.
struct HandedOut {
    key: Key,
    end: Mark,
    hold: Weak<Hold>,
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("group", &self.group())
            .field("positions", &self.positions())
            .finish_non_exhaustive()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        if self.is_closed {
            return;
        }
        let group = Arc::clone(&self.group);
        self.group.keeper.runtime.spawn(async move {
            // Whatever cannot be committed is handled again.
            let _ = timeout(COMMIT_WITHIN, group.commit()).await;
            group.leave();
        });
    }
}

impl Consumer {
    fn new(group: Arc<Group>, on_rebalance: Option<Mutex<OnRebalance>>) -> Self {
        Self {
            intake: Intake::new(Arc::clone(&group.reader)),
            group,
            handed_out: None,
            has_warned: false,
            is_stream: false,
            cursors: Vec::new(),
            deferred: None,
            draining: Arc::default(),
            committing: None,
            returns: Returns::default(),
            changing: Mutex::new(None),
            on_rebalance,
            is_closing: false,
            is_closed: false,
        }
    }

    /// Waits until the coordinator has accepted the member.
    async fn joined(&mut self) -> Result<(), ConsumeError> {
        let mut progress = self.group.progress.subscribe();
        loop {
            let joined = progress.wait_for(|progress| *progress != Progress::Joining);
            match timeout(self.group.wait_timeout(), joined).await {
                Ok(_) => return self.group.failure().map_or(Ok(()), Err),
                // After a crash, the session of the earlier process has to end first. The heartbeats give up in time.
                Err(_) if self.group.is_kept_out() => {}
                Err(_) => return Err(self.group.cannot_join()),
            }
        }
    }

    /// The name of the group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.group.subject.id()
    }

    /// The id of this member of the group. Administrators see it in the description of the group.
    #[must_use]
    pub fn member_id(&self) -> String {
        self.group.member.lock().profile().member_id.clone()
    }

    /// The next available batch of any partition; `None` after [`Consumer::close`]. A batch has as many records as its producer
    /// put into it. [`Consumer::next_records`] lets you choose the number.
    ///
    /// # Errors
    /// [`ConsumeError`]. Temporary failures are retried with backoff, and are only reported when they last longer than the
    /// retry timeout.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing: the next call returns the same batch, and goes on with a rebalance where it was.
    pub async fn next_batch(&mut self) -> Result<Option<ReadBatch>, ConsumeError> {
        poll_fn(|cx| self.poll_batch(cx, false)).await
    }

    /// Everything that this waits for is kept in `self` or has a task of its own, so that the next call goes on with it.
    fn poll_batch(
        &mut self,
        cx: &mut Context<'_>,
        is_stream: bool,
    ) -> Poll<Result<Option<ReadBatch>, ConsumeError>> {
        if !ready!(self.poll_call(cx))? {
            return Poll::Ready(Ok(None));
        }
        self.is_stream = is_stream;
        loop {
            let batch = if self.committing.is_some() {
                ready!(self.poll_committed(cx))?
            } else if let Some(place) = self.usable_cursor() {
                self.cursors
                    .remove(place)
                    .into_rest()
                    .and_then(|rest| self.hand_out(rest))
            } else {
                ready!(self.poll_intake(cx))?.and_then(|batch| self.hand_out(batch))
            };
            if batch.is_some() {
                return Poll::Ready(Ok(batch));
            }
            ready!(self.poll_group(cx))?;
        }
    }

    /// What every call for records begins with. `false` after [`Consumer::close`].
    fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, ConsumeError>> {
        if self.is_closing {
            return Poll::Ready(Ok(false));
        }
        let now = Instant::now();
        self.group.on_call(now);
        if let Some(last) = self.handed_out.take() {
            self.group.mark(last.key, last.end);
            if last.hold.strong_count() > 0 && !std::mem::replace(&mut self.has_warned, true) {
                warn!(
                    group = self.group(),
                    "`Commit::Handled` commits a batch that the application still holds; if it is not handled yet, use `next_records` or `concurrently`"
                );
            }
        }
        self.settle_dropped()?;
        if let Some(error) = self.deferred.take() {
            return Poll::Ready(Err(error));
        }
        ready!(self.intake.poll_yield(cx, now));
        self.poll_group(cx).map_ok(|()| true)
    }

    /// Tells the application of changes, and reports the failures of the tasks.
    fn poll_group(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ConsumeError>> {
        // A batch that is dropped while the application waits counts at once.
        self.settle_dropped()?;
        ready!(self.poll_changes(cx));
        let failure = self.group.failure().or_else(|| self.group.commit_failure());
        Poll::Ready(failure.map_or(Ok(()), Err))
    }

    /// Takes part in rebalances without taking records, until something fails.
    fn poll_standby(&mut self, cx: &mut Context<'_>) -> Poll<ConsumeError> {
        self.group.on_call(Instant::now());
        loop {
            ready!(self.poll_changes(cx));
            if let Some(error) = self.group.failure().or_else(|| self.group.commit_failure()) {
                return Poll::Ready(error);
            }
            ready!(self.intake.poll_news(cx, None));
        }
    }

    /// The next batch of a partition that is owned; `None` if something else has happened.
    fn poll_intake(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ReadBatch>, ConsumeError>> {
        let until = match ready!(self.intake.poll_step(cx)) {
            Ok(Step::Batch(batch)) => {
                if self.commits_in_background() {
                    let mut tails = self.group.commits.tails.lock();
                    tails.on_handed_out(batch.key(), Mark::after(&batch));
                }
                return Poll::Ready(Ok(Some(batch).filter(|batch| self.may_use(batch))));
            }
            Ok(Step::Hidden {
                key,
                ownership_epoch,
                era,
                next: offset,
                leader_epoch,
            }) => {
                if self.commits_in_background() {
                    let mark = Mark {
                        ownership_epoch,
                        era,
                        offset,
                        leader_epoch,
                    };
                    self.group.mark_hidden(key, mark);
                }
                return Poll::Ready(Ok(None));
            }
            // A consumer without partitions has read all of them.
            Ok(Step::Done) => None,
            Ok(Step::Wait(until)) => until,
            Err(ReadError::UnknownTopic { topic, .. }) => {
                self.wait_for_topic(&topic);
                return Poll::Ready(Ok(None));
            }
            Err(error) => return Poll::Ready(Err(error.into())),
        };
        let until = self.group.check_problems(until)?;
        self.intake.poll_news(cx, Some(until)).map(|()| Ok(None))
    }

    /// A batch that the application may use now. `None` if it is committed first.
    fn hand_out(&mut self, batch: ReadBatch) -> Option<ReadBatch> {
        let (key, end) = (batch.key(), Mark::after(&batch));
        match self.group.commit_mode {
            Commit::BeforeHandling => {
                self.committing = Some((batch, None));
                None
            }
            Commit::Handled if self.is_stream => {
                let marker = Marker::open(&self.group, key, end.at(batch.from()), end);
                Some(batch.holding(Arc::new(AssertUnwindSafe(marker))))
            }
            Commit::Handled => {
                let held: Arc<Hold> = Arc::new(());
                let hold = Arc::downgrade(&held);
                self.handed_out = Some(HandedOut { key, end, hold });
                Some(batch.holding(held))
            }
            Commit::Manual | Commit::Every(_) => Some(batch),
        }
    }

    fn commits_in_background(&self) -> bool {
        matches!(self.group.commit_mode, Commit::Every(_) | Commit::Handled)
    }

    fn may_use(&self, batch: &ReadBatch) -> bool {
        let mut member = self.group.member.lock();
        member.decide_use(batch.key(), batch.ownership_epoch(), Instant::now())
    }

    /// The batch that is committed before it is handed out. `None` if its partition was lost meanwhile.
    fn poll_committed(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ReadBatch>, ConsumeError>> {
        let Some((batch, commit)) = &mut self.committing else {
            return Poll::Ready(Ok(None));
        };
        let key = batch.key();
        let running = commit.get_or_insert_with(|| {
            self.group.mark(key, Mark::after(batch));
            self.group.commit()
        });
        let committed = ready!(Pin::new(running).poll(cx));
        *commit = None;
        committed?;
        let batch = self.committing.take().map(|(batch, _)| batch);
        let batch = batch.filter(|batch| {
            !self.group.was_too_late(key, batch.ownership_epoch()) && self.may_use(batch)
        });
        Poll::Ready(Ok(batch))
    }

    /// Says that a batch was handled. It is committed with [`Commit::Every`] at the next interval, and otherwise with the
    /// next commit. Returns whether the partition is still owned.
    pub fn mark(&self, batch: &ReadBatch) -> bool {
        self.group.mark(batch.key(), Mark::after(batch))
    }

    /// Commits the position after a batch, and everything that was marked before. To commit a part of a batch, use
    /// [`ReadBatch::up_to`]. The position never goes back, except after a [`seek`](Consumer::seek).
    ///
    /// # Errors
    /// [`ConsumeError::Lost`] if the partition belongs to another member by now, and other reasons why the coordinator did
    /// not commit.
    ///
    /// # Cancel safety
    /// After the future was dropped, the offsets may be committed or not. A later commit includes them.
    pub async fn commit(&self, batch: &ReadBatch) -> Result<(), ConsumeError> {
        if !self.mark(batch) {
            return Err(self.lost(batch));
        }
        self.group.commit().await?;
        if self
            .group
            .was_too_late(batch.key(), batch.ownership_epoch())
        {
            return Err(self.lost(batch));
        }
        Ok(())
    }

    /// Commits everything that was marked. The marks of partitions that belong to other members by now are left out.
    ///
    /// # Errors
    /// [`ConsumeError`] if the coordinator did not commit.
    ///
    /// # Cancel safety
    /// After the future was dropped, the offsets may be committed or not. A later commit includes them.
    pub async fn commit_marks(&self) -> Result<(), ConsumeError> {
        self.group.commit().await
    }

    /// Commits the position after a batch as a part of a transaction.
    pub(crate) async fn commit_in(
        &self,
        transaction: &CommitInTransaction,
        begun: Instant,
        batch: &ReadBatch,
    ) -> Result<(), ConsumeError> {
        if self.group.commit_mode != Commit::Manual {
            let group = self.group.id();
            return Err(ConsumeError::CommitsByItself { group });
        }
        let (key, mark) = (batch.key(), Mark::after(batch));
        if !self.returns.has_returned_since(key, begun)
            && self.group.commit_in(transaction, key, mark).await?
        {
            return Ok(());
        }
        Err(self.lost(batch))
    }

    /// Waits until all partitions are given up.
    fn poll_given_up(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.poll_changes(cx));
        let mut draining = self.draining.lock();
        draining.retain_mut(|task| Pin::new(task).poll(cx).is_pending());
        if draining.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    fn lost(&self, batch: &ReadBatch) -> ConsumeError {
        ConsumeError::Lost {
            group: self.group.id(),
            partition: TopicPartition::new(batch.topic().as_str(), batch.partition()),
        }
    }

    /// Gives up all partitions, commits what was handled, and leaves the group, so that other members get the partitions at
    /// once. With [`Commit::Handled`], the last batch counts as handled only if it was marked or committed.
    ///
    /// # Errors
    /// [`ConsumeError::ClosedUncommitted`] if not everything was committed in time.
    ///
    /// # Cancel safety
    /// After the future was dropped, calling again goes on with it. If the consumer is dropped instead, it leaves the group
    /// in the background.
    pub async fn close(&mut self, within: Duration) -> Result<(), ConsumeError> {
        let client = Arc::clone(&self.group.client);
        client.with_timers(self.closing(within)).await
    }

    async fn closing(&mut self, within: Duration) -> Result<(), ConsumeError> {
        let deadline = Instant::now() + bounded(within);
        if self.is_closed {
            return Ok(());
        }
        if !self.is_closing {
            self.is_closing = true;
            self.handed_out = None;
            let given_up = &self.group.given_up_uncommitted;
            given_up.store(0, Ordering::Relaxed);
            self.group.member.lock().close();
        }
        *self.group.drain_until.lock() = Some(last_wait(deadline));
        let holds = Arc::clone(&self.group.client.brokers.holds);
        let mark = holds.mark();
        let changes = poll_fn(|cx| self.poll_given_up(cx));
        let _ = holds.timeout_at(deadline, mark, pin!(changes)).await;
        let uncommitted = self.group.uncommitted();
        let uncommitted = uncommitted + self.group.given_up_uncommitted.load(Ordering::Relaxed);
        self.is_closed = true;
        self.group.leave();
        let mut progress = self.group.progress.subscribe();
        let left = progress.wait_for(|progress| *progress == Progress::Over);
        // If the coordinator does not respond, the session ends by itself.
        let _ = timeout_at(deadline + holds.since(mark), left).await;
        match uncommitted {
            0 => Ok(()),
            partitions => Err(ConsumeError::ClosedUncommitted {
                group: self.group.id(),
                partitions,
            }),
        }
    }
}

/// The batches of [`Consumer::next_batch`]. The stream ends when the consumer is closed, and not after an error.
///
/// With [`Commit::Handled`], a batch counts as handled when the application has dropped it and asks for another one. So
/// `try_for_each_concurrent` skips nothing, if each handler keeps its batch to its end. Combinators such as `buffered` may ask
/// for a batch before they report that a handler has failed, which commits its batch. Prefer [`ConsumerBuilder::concurrently`].
impl Stream for Consumer {
    type Item = Result<ReadBatch, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_batch(cx, true).map(Result::transpose)
    }
}
