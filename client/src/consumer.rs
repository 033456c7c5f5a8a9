//! Reading as a member of a consumer group.
//!
//! ```text
//! Consumer      the application's calls; tells it of changes, between two batches
//!   +- group        state that is shared with the tasks
//!   +- member       what the member owns, and until when: a state machine
//!   +- heartbeats   the task that keeps the member in the group
//!   +- commits      what was handled, and the commits of it
//!   +- tails        commits past markers and aborted records
//!   +- start        where to begin in new partitions
//!   +- returns      partitions that were given up and came back
//! ```
//!
//! Records are fetched as for a [`Reader`](crate::Reader), with the same state.

mod builder;
mod commits;
mod group;
mod heartbeats;
mod member;
#[cfg(test)]
mod member_tests;
mod position;
mod rebalance;
mod returns;
mod start;
mod tails;

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::{CommitInTransaction, TopicPartition};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use self::commits::{Committing, Mark};
use self::group::{Group, Progress};
use self::member::Change;
use self::rebalance::{OnRebalance, Told};
use self::returns::Returns;
use crate::error::{ConsumeError, ReadError};
use crate::reader::{Intake, Key, ReadBatch, Step};

/// Time for the last commit of a consumer that was dropped.
const COMMIT_WITHIN: Duration = Duration::from_secs(5);

pub use builder::{Commit, ConsumerBuilder};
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
/// # Rebalances
///
/// When members come and go, the coordinator moves partitions between them. The set of partitions of a consumer changes
/// only inside of [`Consumer::next_batch`] and [`Consumer::close`]. There the function of
/// [`ConsumerBuilder::on_rebalance`] runs, and what was handled is committed, before another member gets a partition. So
/// nothing changes while the application handles a batch.
///
/// Heartbeats are sent by a task of their own and never wait for the application. But they need the runtime: an
/// application that blocks its threads for longer than the session timeout loses its partitions.
///
/// A consumer that is cut off from the coordinator stops handing out records before other members can get its partitions.
/// It cannot stop the application in the middle of a batch. The commit of such a batch fails with
/// [`ConsumeError::Lost`].
pub struct Consumer {
    group: Arc<Group>,
    intake: Intake,
    commit: Commit,
    /// The last batch, with [`Commit::Handled`].
    handed_out: Option<(Key, Mark)>,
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
        self.group.client.runtime.spawn(async move {
            // Whatever cannot be committed is handled again.
            let _ = timeout(COMMIT_WITHIN, group.commit()).await;
            group.leave();
        });
    }
}

impl Consumer {
    fn new(group: Arc<Group>, commit: Commit, on_rebalance: Option<Mutex<OnRebalance>>) -> Self {
        Self {
            intake: Intake::new(Arc::clone(&group.reader)),
            group,
            commit,
            handed_out: None,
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
            match timeout(self.group.client.request_timeout, joined).await {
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

    /// The next available batch of any partition; `None` after [`Consumer::close`].
    ///
    /// # Errors
    /// [`ConsumeError`]. Temporary failures are retried with backoff, and are only reported when they last longer than the
    /// retry timeout.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing: the next call returns the same batch, and goes on with a rebalance where it was.
    pub async fn next_batch(&mut self) -> Result<Option<ReadBatch>, ConsumeError> {
        poll_fn(|cx| self.poll_batch(cx)).await
    }

    /// Everything that this waits for is kept in `self` or has a task of its own, so that the next call goes on with it.
    fn poll_batch(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ReadBatch>, ConsumeError>> {
        if let Some((key, mark)) = self.handed_out.take() {
            self.group.mark(key, mark);
        }
        loop {
            if self.is_closing {
                return Poll::Ready(Ok(None));
            }
            ready!(self.poll_changes(cx));
            let group = &self.group;
            if let Some(error) = group.failure().or_else(|| group.commit_failure()) {
                return Poll::Ready(Err(error));
            }
            if self.committing.is_some() {
                match ready!(self.poll_committed(cx))? {
                    Some(batch) => return Poll::Ready(Ok(Some(batch))),
                    None => continue,
                }
            }
            let until = match ready!(self.intake.poll_step(cx)) {
                Ok(Step::Batch(batch)) => match self.hand_out(batch) {
                    Some(batch) => return Poll::Ready(Ok(Some(batch))),
                    None => continue,
                },
                Ok(Step::Hidden {
                    key,
                    tenure,
                    next,
                    leader_epoch,
                }) => {
                    if self.commits_in_background() {
                        let mark = Mark {
                            tenure,
                            offset: next,
                            leader_epoch,
                        };
                        self.group.mark_hidden(key, mark);
                    }
                    continue;
                }
                // A consumer without partitions has read all of them.
                Ok(Step::Done) => None,
                Ok(Step::Wait(until)) => until,
                Err(ReadError::UnknownTopic { topic, .. }) => {
                    self.wait_for_topic(&topic);
                    continue;
                }
                Err(error) => return Poll::Ready(Err(error.into())),
            };
            let until = self.group.check_problems(until)?;
            ready!(self.intake.poll_news(cx, Some(until)));
        }
    }

    /// A batch that the application may use now. `None` if the partition was lost, or if the batch is committed first.
    fn hand_out(&mut self, batch: ReadBatch) -> Option<ReadBatch> {
        if self.commits_in_background() {
            let mut tails = self.group.commits.tails.lock();
            tails.on_handed_out(batch.key(), Mark::behind(&batch));
        }
        if !self.may_use(&batch) {
            return None;
        }
        match self.commit {
            Commit::BeforeHandling => {
                self.committing = Some((batch, None));
                None
            }
            Commit::Handled => {
                self.handed_out = Some((batch.key(), Mark::behind(&batch)));
                Some(batch)
            }
            Commit::Manual | Commit::Every(_) => Some(batch),
        }
    }

    const fn commits_in_background(&self) -> bool {
        matches!(self.commit, Commit::Every(_) | Commit::Handled)
    }

    fn may_use(&self, batch: &ReadBatch) -> bool {
        let member = self.group.member.lock();
        member.may_use(batch.key(), batch.tenure(), Instant::now())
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
            self.group.mark(key, Mark::behind(batch));
            self.group.commit()
        });
        let committed = ready!(Pin::new(running).poll(cx));
        *commit = None;
        committed?;
        let batch = self.committing.take().map(|(batch, _)| batch);
        let batch = batch
            .filter(|batch| !self.group.was_too_late(key, batch.tenure()) && self.may_use(batch));
        Poll::Ready(Ok(batch))
    }

    /// Tells the application of all changes, one after the other.
    fn poll_changes(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(told) = self.changing.get_mut() {
                ready!(told.as_mut().poll(cx));
                *self.changing.get_mut() = None;
            }
            let Some((change, names)) = self.group.next_change() else {
                return Poll::Ready(());
            };
            let told = self.begin(change, names);
            *self.changing.get_mut() = Some(told);
        }
    }

    fn begin(&mut self, change: Change, partitions: Vec<TopicPartition>) -> Told {
        let group = Arc::clone(&self.group);
        match change {
            Change::Lost(keys) => {
                self.forget(&keys);
                self.returns.on_given_up(&keys, Instant::now());
                self.tell(|| Rebalance::Lost(partitions))
            }
            Change::Revoked(keys, until) => {
                self.forget(&keys);
                self.returns.on_given_up(&keys, Instant::now());
                let told = self.tell(|| {
                    Rebalance::Revoking(RevokedPartitions {
                        partitions,
                        until,
                        group: Arc::clone(&group),
                    })
                });
                Box::pin(async move {
                    told.await;
                    if !matches!(timeout_at(until, group.commit()).await, Ok(Ok(()))) {
                        // The next owner handles those records again.
                        let given_up = &group.given_up_uncommitted;
                        given_up.fetch_add(group.uncommitted(), Ordering::Relaxed);
                    }
                    group.release(&keys);
                })
            }
            Change::Assigned(keys) => {
                self.returns.on_assigned(&keys);
                let starts = Arc::new(Mutex::new(BTreeMap::new()));
                let told = self.tell(|| {
                    Rebalance::Assigned(AssignedPartitions {
                        partitions,
                        keys: keys.clone(),
                        starts: Arc::clone(&starts),
                    })
                });
                Box::pin(async move {
                    told.await;
                    let starts = std::mem::take(&mut *starts.lock());
                    group.start(&keys, starts);
                })
            }
        }
    }

    fn tell(&mut self, change: impl FnOnce() -> Rebalance) -> Told {
        match &mut self.on_rebalance {
            Some(function) => function.get_mut()(change()),
            None => Box::pin(std::future::ready(())),
        }
    }

    /// Hands out nothing more of these partitions.
    fn forget(&mut self, partitions: &[Key]) {
        self.intake.remove(partitions);
        self.committing
            .take_if(|(batch, _)| partitions.contains(&batch.key()));
    }

    /// A broker does not know the topic. If it was deleted, the coordinator takes its partitions away. Until then they are
    /// looked for in the background.
    fn wait_for_topic(&mut self, topic: &TopicName) {
        let mut positions = self.group.reader.positions();
        let of_topic = self.group.in_use().into_iter();
        let of_topic = of_topic.filter(|(name, _)| name.topic == topic.as_str());
        let keys: Vec<Key> = of_topic.map(|(_, (key, _))| key).collect();
        positions.retain(|key, _| keys.contains(key));
        self.forget(&keys);
        let mut member = self.group.member.lock();
        keys.iter().for_each(|key| member.stop_reading(*key));
        drop(member);
        self.group.start(&keys, positions);
    }

    /// Says that a batch was handled. It is committed with [`Commit::Every`] at the next interval, and otherwise with the
    /// next commit. Returns whether the partition is still owned.
    pub fn mark(&self, batch: &ReadBatch) -> bool {
        self.group.mark(batch.key(), Mark::behind(batch))
    }

    /// Commits the position after a batch, and everything that was marked before. To commit a part of a batch, use
    /// [`ReadBatch::up_to`].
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
        if self.group.was_too_late(batch.key(), batch.tenure()) {
            return Err(self.lost(batch));
        }
        Ok(())
    }

    /// Commits the position after a batch as a part of a transaction.
    pub(crate) async fn commit_in(
        &self,
        transaction: &CommitInTransaction,
        begun: Instant,
        batch: &ReadBatch,
    ) -> Result<(), ConsumeError> {
        if self.commit != Commit::Manual {
            let group = self.group.id();
            return Err(ConsumeError::CommitsByItself { group });
        }
        let (key, mark) = (batch.key(), Mark::behind(batch));
        if !self.returns.has_returned_since(key, begun)
            && self.group.commit_in(transaction, key, mark).await?
        {
            return Ok(());
        }
        Err(self.lost(batch))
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
        let deadline = Instant::now() + within;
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
        let holds = Arc::clone(&self.group.client.brokers.holds);
        let mark = holds.mark();
        let changes = poll_fn(|cx| self.poll_changes(cx));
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
impl Stream for Consumer {
    type Item = Result<ReadBatch, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_batch(cx).map(Result::transpose)
    }
}
