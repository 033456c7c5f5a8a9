//! Commits what the application has handled.
//!
//! The application marks positions, and a commit sends all marks. One commit runs at a time, so that a later position
//! never meets an earlier one on its way.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, LeaderEpoch, Offset};
use highwater_protocol::messages::{
    CommitInTransaction, GroupMember, GroupTopicResult, OffsetCommitPartition, OffsetCommitRequest,
    OffsetCommitResponse, OffsetCommitTopic,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use super::group::{Group, Progress};
use super::tails::Tails;
use crate::error::{ConsumeError, RequestError};
use crate::outages::Reminder;
use crate::reader::{Key, ReadBatch};

/// Maximum number of partitions in a request.
pub(crate) const PARTITIONS_MAX: usize = 10_000;

/// A coordinator may not know a new topic yet. After so many errors the topic was deleted.
const UNKNOWN_TOPIC_MAX: u32 = 5;

/// A position in front of which everything is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    /// The ownership of the partition in which the records were handed out.
    pub(super) ownership_epoch: u64,
    /// The [era](ReadBatch::era) of those records; 0 for a first position.
    pub(super) era: u64,
    pub(super) offset: Offset,
    pub(super) leader_epoch: Option<LeaderEpoch>,
}

impl Mark {
    /// The position after a batch.
    pub(super) fn after(batch: &ReadBatch) -> Self {
        Self {
            ownership_epoch: batch.ownership_epoch(),
            era: batch.era(),
            offset: batch.next_offset(),
            leader_epoch: batch.header().leader_epoch,
        }
    }

    /// The position at which an ownership began to read.
    pub(super) const fn first(ownership_epoch: u64, offset: Offset) -> Self {
        Self {
            ownership_epoch,
            era: 0,
            offset,
            leader_epoch: None,
        }
    }

    /// Another position in the same batch.
    pub(super) const fn at(self, offset: Offset) -> Self {
        Self { offset, ..self }
    }

    fn is_before(&self, other: &Self) -> bool {
        (self.ownership_epoch, self.era, self.offset)
            < (other.ownership_epoch, other.era, other.offset)
    }
}

/// A commit in a task of its own. It ends although nobody polls this future, so that the next commit can start.
#[derive(Debug)]
pub(super) struct Committing {
    group: Arc<str>,
    task: JoinHandle<Result<(), ConsumeError>>,
}

impl Future for Committing {
    type Output = Result<(), ConsumeError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = ready!(Pin::new(&mut self.task).poll(cx));
        Poll::Ready(ended.unwrap_or_else(|error| {
            let source = RequestError::ConnectionLost {
                address: Arc::from("the coordinator"),
                reason: Arc::from(format!("the commit was aborted: {error}")),
                sent: true,
            };
            let group = Arc::clone(&self.group);
            Err(ConsumeError::Coordinator { group, source })
        }))
    }
}

type Marks = BTreeMap<Key, Mark>;

#[derive(Debug, Default)]
pub(super) struct Commits {
    /// What is not committed yet.
    marks: Mutex<Marks>,
    /// The furthest mark of each partition since its position was set. An earlier one comes from a task that was overtaken.
    furthest: Mutex<Marks>,
    /// How far a mark reaches beyond its batch.
    pub(super) tails: Mutex<Tails>,
    /// Notified when there is a new mark.
    marked: Notify,
    /// Locked during a commit.
    turn: tokio::sync::Mutex<()>,
    /// The last ownership of each partition that ended before all of its marks were committed. Changes only during a
    /// commit.
    lost: Mutex<BTreeMap<Key, u64>>,
    /// Why a commit in the background failed permanently.
    failure: Mutex<Option<ConsumeError>>,
    failures: Mutex<Reminder>,
}

impl Group {
    /// Marks a position as handled. Returns whether the partition is still owned as it was then.
    pub(super) fn mark(&self, key: Key, mark: Mark) -> bool {
        self.mark_first_positions();
        let mark = self.commits.tails.lock().on_marked(key, mark);
        self.set_mark(key, mark)
    }

    /// Marks the position after a hidden batch, as soon as the records before it are handled.
    pub(super) fn mark_hidden(&self, key: Key, mark: Mark) {
        if self.commits.tails.lock().on_hidden(key, mark) {
            self.set_mark(key, mark);
        }
    }

    pub(super) fn set_mark(&self, key: Key, mark: Mark) -> bool {
        let now = Instant::now();
        self.on_sign_of_life(now);
        if !self
            .member
            .lock()
            .may_commit(key, mark.ownership_epoch, now)
        {
            return false;
        }
        let mut furthest = self.commits.furthest.lock();
        if furthest
            .get(&key)
            .is_none_or(|furthest| !mark.is_before(furthest))
        {
            furthest.insert(key, mark);
            self.commits.marks.lock().insert(key, mark);
            self.commits.marked.notify_one();
        }
        true
    }

    /// Drops the marks of a partition, whose position was set anew.
    pub(super) fn unmark(&self, key: Key) {
        self.forget_progress(&[key]);
        self.commits.tails.lock().on_seek(key);
        self.commits.marks.lock().remove(&key);
    }

    /// Forgets which records of these partitions were handed out, and how far they were marked.
    pub(super) fn forget_progress(&self, partitions: &[Key]) {
        let mut ledger = self.ledger.lock();
        let mut furthest = self.commits.furthest.lock();
        for key in partitions {
            ledger.forget(*key);
            furthest.remove(key);
        }
    }

    /// Number of marks that can still be committed.
    pub(super) fn uncommitted(&self) -> usize {
        let member = self.member.lock();
        let marks = self.commits.marks.lock();
        let is_owned = |(key, mark): &(&Key, &Mark)| member.owns(**key, mark.ownership_epoch);
        marks.iter().filter(is_owned).count()
    }

    /// Whether a commit came too late for this ownership of a partition.
    pub(super) fn was_too_late(&self, key: Key, ownership_epoch: u64) -> bool {
        let lost = self.commits.lost.lock();
        lost.get(&key).is_some_and(|lost| *lost >= ownership_epoch)
    }

    /// Drops a mark that cannot be committed any more. One of a later ownership stays.
    fn lose(&self, key: Key, mark: &Mark) {
        self.commits.lost.lock().insert(key, mark.ownership_epoch);
        let mut marks = self.commits.marks.lock();
        if marks
            .get(&key)
            .is_some_and(|now| now.ownership_epoch == mark.ownership_epoch)
        {
            marks.remove(&key);
        }
    }

    /// The marks of partitions that are still owned, with the epoch in which they are. The others are dropped.
    fn take_stock(&self) -> (GroupEpoch, Marks) {
        let member = self.member.lock();
        let epoch = member.epoch();
        let marks = self.commits.marks.lock().clone();
        let is_owned = |(key, mark): &(Key, Mark)| member.owns(*key, mark.ownership_epoch);
        let (owned, lost): (Marks, Marks) = marks.into_iter().partition(is_owned);
        drop(member);
        for (key, mark) in &lost {
            self.lose(*key, mark);
        }
        (epoch, owned)
    }

    /// Commits all marks, except those of partitions that belong to others by now: see [`Self::was_too_late`].
    pub(super) fn commit(self: &Arc<Self>) -> Committing {
        let group = Arc::clone(self);
        let commit = async move { group.commit_marks().await };
        Committing {
            group: self.id(),
            task: self.client.callers_runtime().spawn(commit),
        }
    }

    async fn commit_marks(&self) -> Result<(), ConsumeError> {
        let _turn = self.commits.turn.lock().await;
        // Each partition is committed once. A busy application would otherwise keep one commit going for ever.
        let mut last = None;
        loop {
            let (epoch, marks) = self.take_stock();
            let marks = marks.into_iter().filter(|(key, _)| Some(*key) > last);
            let marks: Marks = marks.take(PARTITIONS_MAX).collect();
            if marks.is_empty() {
                return Ok(());
            }
            let refused = self.send(epoch, &marks, None).await?;
            if refused.is_empty() {
                self.forget(&marks);
                if marks.len() < PARTITIONS_MAX {
                    return Ok(());
                }
                last = marks.keys().next_back().copied();
                continue;
            }
            // Nothing was stored. Try again without the partitions that are lost.
            for (key, error) in refused {
                if !is_gone(&error) {
                    return Err(self.coordinator_failed(error));
                }
                if let Some(mark) = marks.get(&key) {
                    self.lose(key, mark);
                }
            }
        }
    }

    /// Commits one mark as a part of a transaction. Returns `false` if the partition belongs to another member by now.
    pub(super) async fn commit_in(
        self: &Arc<Self>,
        transaction: &CommitInTransaction,
        key: Key,
        mark: Mark,
    ) -> Result<bool, ConsumeError> {
        // A first position that was committed later would undo the transaction's offset.
        self.mark_first_positions();
        if self.commits.marks.lock().values().any(|mark| mark.era == 0) {
            self.commit().await?;
        }
        let _turn = self.commits.turn.lock().await;
        let epoch = {
            let member = self.member.lock();
            if !member.owns(key, mark.ownership_epoch) {
                return Ok(false);
            }
            member.epoch()
        };
        let marks = Marks::from([(key, mark)]);
        match self.send(epoch, &marks, Some(transaction)).await?.pop() {
            None => Ok(true),
            Some((_, error)) if is_gone(&error) => Ok(false),
            Some((_, error)) => Err(self.coordinator_failed(error)),
        }
    }

    /// Sends a commit, and retries while that can help. Returns the refused partitions: if there are any, nothing was stored.
    ///
    /// All attempts have the epoch in which the member has owned the partitions. With a later one, the coordinator would
    /// accept an old position for a partition that has come back from another member, and was committed by it.
    async fn send(
        &self,
        epoch: GroupEpoch,
        marks: &Marks,
        transaction: Option<&CommitInTransaction>,
    ) -> Result<Vec<(Key, RequestError)>, ConsumeError> {
        let request = || self.commit_request(epoch, marks, transaction);
        let mut unknown = 0;
        let rejection = |response: &OffsetCommitResponse| {
            let code = first_error(response)?;
            unknown += u32::from(is_unknown_partition(code));
            (unknown < UNKNOWN_TOPIC_MAX).then_some(code)
        };
        let client = self.nearest();
        let response = client
            .ask_coordinator(&self.subject, request, rejection)
            .await;
        if response
            .as_ref()
            .is_ok_and(|response| first_error(response).is_none())
        {
            client.tally().commits.add(1);
        } else {
            client.tally().commits_failed.add(1);
        }
        match response {
            Ok(response) => Ok(rejections(response)),
            Err(error) if has_lost_membership(&error) => {
                // The next heartbeat finds out, too.
                self.hurry.notify_one();
                Ok(marks.keys().map(|key| (*key, error.clone())).collect())
            }
            Err(error) => Err(self.coordinator_failed(error)),
        }
    }

    /// Forgets what was committed, unless it was marked anew since.
    fn forget(&self, committed: &Marks) {
        let mut marks = self.commits.marks.lock();
        marks.retain(|key, mark| committed.get(key) != Some(mark));
    }

    fn commit_request(
        &self,
        member_epoch: GroupEpoch,
        marks: &Marks,
        transaction: Option<&CommitInTransaction>,
    ) -> OffsetCommitRequest {
        let member = {
            let mut member = self.member.lock();
            GroupMember {
                member_id: member.profile().member_id.clone(),
                member_epoch,
                number: member.next_commit(),
            }
        };
        let marks: Vec<_> = marks.iter().collect();
        let topics = marks.chunk_by(|(a, _), (b, _)| a.0 == b.0).map(|of_topic| {
            let ((topic_id, _), _) = of_topic[0];
            let partitions = of_topic.iter().map(|(key, mark)| OffsetCommitPartition {
                partition: key.1,
                offset: mark.offset,
                leader_epoch: mark.leader_epoch,
                metadata: None,
            });
            OffsetCommitTopic {
                topic_id: *topic_id,
                partitions: partitions.collect(),
            }
        });
        OffsetCommitRequest {
            group_id: self.subject.id().to_string(),
            member: Some(member),
            transaction: transaction.cloned(),
            topics: topics.collect(),
        }
    }

    /// Why a commit in the background has failed, once.
    pub(super) fn commit_failure(&self) -> Option<ConsumeError> {
        self.commits.failure.lock().take()
    }

    /// Commits in the background until the membership is over: as soon as something is marked, but at most once in an interval.
    pub(super) async fn commit_in_background(self: Arc<Self>, interval: Duration) {
        let mut progress = self.progress.subscribe();
        let mut failures = 0;
        let mut last = Instant::now();
        loop {
            let due = async {
                if failures > 0 {
                    return sleep(self.client.backoff.wait(failures)).await;
                }
                self.commits.marked.notified().await;
                if !interval.is_zero() {
                    sleep_until(last + interval).await;
                }
            };
            tokio::select! {
                () = due => {}
                _ = progress.wait_for(|progress| *progress == Progress::Over) => return,
            }
            last = Instant::now();
            match self.commit_marks().await {
                Ok(()) => failures = 0,
                Err(error) if error.is_retriable() => {
                    failures += 1;
                    if self.commits.failures.lock().is_due(Instant::now()) {
                        warn!(%error, "a commit in the background has failed, and is tried again");
                    }
                }
                Err(error) => {
                    // The marks stay, and are tried again with the next one.
                    failures = 0;
                    *self.commits.failure.lock() = Some(error);
                    self.tell_application();
                }
            }
        }
    }
}

/// Whether the coordinator does not accept the sender as a member.
fn has_lost_membership(error: &RequestError) -> bool {
    use ErrorCode::{FencedMemberEpoch, UnknownMember};
    matches!(error.broker_code(), Some(UnknownMember | FencedMemberEpoch))
}

/// Whether a commit is refused because the member has lost the partition, or because the topic was deleted.
fn is_gone(error: &RequestError) -> bool {
    let is_stale =
        |code: ErrorCode| code == ErrorCode::StaleMemberEpoch || is_unknown_partition(code);
    has_lost_membership(error) || error.broker_code().is_some_and(is_stale)
}

fn is_unknown_partition(code: ErrorCode) -> bool {
    code == ErrorCode::UnknownTopicId || code == ErrorCode::UnknownTopicOrPartition
}

/// The first refused partition, for retries.
fn first_error(response: &OffsetCommitResponse) -> Option<ErrorCode> {
    let results = response.topics.iter().flat_map(|topic| &topic.partitions);
    let mut errors = results.map(|result| result.error);
    errors.find(|error| *error != ErrorCode::None)
}

fn rejections(response: OffsetCommitResponse) -> Vec<(Key, RequestError)> {
    let of_topic = |topic: GroupTopicResult| {
        let topic_id = topic.topic_id;
        let partitions = topic.partitions.into_iter();
        let refused = partitions.filter(|result| result.error != ErrorCode::None);
        refused.map(move |result| {
            let code = result.error;
            let message = result.message.unwrap_or_else(|| code.name().to_owned());
            let key = (topic_id, result.partition);
            (key, RequestError::Refused { code, message })
        })
    };
    response.topics.into_iter().flat_map(of_topic).collect()
}
