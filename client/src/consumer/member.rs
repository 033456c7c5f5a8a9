//! A member of a group, as it sees itself: a state machine without I/O.
//!
//! The member owns a partition from the moment at which the response that assigns it arrives, also while the application
//! does not know of it yet. It stops owning it when its next heartbeat says so. Before that, the application has returned
//! from its last use of the partition, and the offsets are committed.
//!
//! Two times limit this, and both begin when the request was sent. So they end before the coordinator's, which begin when
//! it arrived: the session, and the time to give up revoked partitions. After them the member owns nothing, whatever the
//! coordinator knows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{
    GroupHeartbeatRequest, GroupHeartbeatResponse, GroupIntent, GroupSubscription,
    PartitionsOfTopic,
};
use tokio::time::Instant;

use crate::error::RequestError;
use crate::moment::millis;
use crate::reader::Key;

/// Time for the response to a heartbeat, after the time for which the coordinator may hold it, with the default session.
const RESPONSE_WITHIN: Duration = Duration::from_secs(5);

/// The description that a member gives of itself.
#[derive(Debug, Clone, Default)]
pub(super) struct Profile {
    pub(super) group_id: String,
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) topics: Vec<TopicName>,
    pub(super) pattern: Option<String>,
    pub(super) assignor: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The coordinator does not know the member, or not any more.
    #[default]
    Joining,
    Joined,
    Leaving,
    /// The member has left, or cannot be one. It sends no more heartbeats.
    Over,
}

/// The application's view of a partition that the member owns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// It does not know of it.
    #[default]
    New,
    /// It uses it.
    InUse,
    /// It uses it, and has to give it up.
    Revoked,
    /// It is giving it up.
    Ending,
}

#[derive(Debug, Default)]
struct Owned {
    /// Identifies this ownership. The same partition may be owned again later.
    ownership_epoch: u64,
    stage: Stage,
    /// Whether its records are being fetched.
    is_read: bool,
    /// The offset at which that began.
    first: Option<Offset>,
    /// What the consumer's start stood for when it was built.
    pinned_start: Option<Offset>,
    is_paused: bool,
}

impl Owned {
    const fn is_in_use(&self) -> bool {
        matches!(self.stage, Stage::InUse | Stage::Revoked)
    }

    const fn has_to_go(&self) -> bool {
        matches!(self.stage, Stage::Revoked | Stage::Ending)
    }
}

/// A change that the application has to hear of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    /// These partitions belong to others by now.
    Lost(Vec<Key>),
    /// These partitions must be given up until this time.
    Revoked(Vec<Key>, Instant),
    /// These partitions are new.
    Assigned(Vec<Key>),
}

/// The next step after a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// The next heartbeat, after this time.
    Heartbeat(Duration),
    /// The next heartbeat, after a pause that grows with the failures.
    Retry,
    /// The member cannot be in the group.
    Fail,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    profile: Profile,
    phase: Phase,
    epoch: GroupEpoch,
    /// Number of the last heartbeat. Responses to earlier ones are ignored.
    heartbeats: u32,
    commits: u32,
    ownership_epochs: u64,
    owned: BTreeMap<Key, Owned>,
    /// Whether a partition may be new or revoked. The application asks at every call, and must not pay for a search each time.
    may_have_changes: bool,
    /// What the last heartbeat has said about owned partitions.
    sent: Vec<Key>,
    /// Whether some of these were revoked.
    has_sent_revoked: bool,
    /// What the coordinator knows of the owned partitions; `None` while a heartbeat is unanswered.
    reported: Option<Vec<Key>>,
    /// When the last heartbeat was sent.
    sent_at: Option<Instant>,
    /// When the first heartbeat since the last response was sent. The coordinator has decided nothing before that the
    /// member does not know.
    requested_since: Option<Instant>,
    /// Whether the last heartbeat has failed. Then the next one is not held: the session would end if it failed too.
    has_failed: bool,
    session_until: Option<Instant>,
    /// When the coordinator must know that the revoked partitions are given up.
    revoked_until: Option<Instant>,
    /// Partitions of which the application has to hear that they are lost.
    lost: BTreeSet<Key>,
    topics: BTreeMap<TopicId, TopicName>,
    /// The reverse of `topics`. A topic that was created again has several ids.
    ids: BTreeMap<String, BTreeSet<TopicId>>,
    /// Since when another member with the same instance id keeps this one out.
    kept_out_since: Option<Instant>,
    /// Since when the member tries to leave.
    leaving_since: Option<Instant>,
    /// Whether the last heartbeat has said so. A response may be to the one before.
    has_sent_leave: bool,
    is_closing: bool,
}

impl Member {
    pub(super) fn new(profile: Profile) -> Self {
        Self {
            profile,
            ..Self::default()
        }
    }

    /// The heartbeat to send now; `None` when the membership is over.
    pub(super) fn heartbeat(&mut self, now: Instant) -> Option<GroupHeartbeatRequest> {
        self.expire(now);
        let intent = match self.phase {
            Phase::Joining => GroupIntent::Join,
            Phase::Joined => GroupIntent::Stay,
            Phase::Leaving if self.profile.instance_id.is_some() => GroupIntent::LeaveForNow,
            Phase::Leaving => GroupIntent::Leave,
            Phase::Over => return None,
        };
        self.has_sent_leave = self.phase == Phase::Leaving;
        self.heartbeats += 1;
        self.sent_at = Some(now);
        self.requested_since.get_or_insert(now);
        self.sent = self.owned.keys().copied().collect();
        self.has_sent_revoked = self.owned.values().any(Owned::has_to_go);
        let reported = self.reported.take();
        let is_news = intent == GroupIntent::Stay && reported.as_ref() != Some(&self.sent);
        let is_join = intent == GroupIntent::Join;
        let profile = &self.profile;
        Some(GroupHeartbeatRequest {
            group_id: profile.group_id.clone(),
            member_id: profile.member_id.clone(),
            number: self.heartbeats,
            intent,
            member_epoch: self.epoch,
            instance_id: profile.instance_id.clone(),
            rack: profile.rack.clone(),
            session_timeout_ms: millis(profile.session_timeout),
            rebalance_timeout_ms: millis(profile.rebalance_timeout),
            subscription: is_join.then(|| GroupSubscription {
                topics: profile.topics.clone(),
                pattern: profile.pattern.clone(),
                assignor: profile.assignor.clone(),
            }),
            owned: is_news.then(|| by_topic(&self.sent)),
            wait_ms_max: millis(self.wait_max()),
        })
    }

    /// Maximum time for which the coordinator may hold the next heartbeat.
    fn wait_max(&self) -> Duration {
        match self.has_failed {
            true => Duration::ZERO,
            false => self.profile.session_timeout / 3,
        }
    }

    /// Maximum time for the response to the next heartbeat.
    pub(super) fn wait_timeout(&self) -> Duration {
        let session = self.profile.session_timeout;
        self.wait_max() + RESPONSE_WITHIN.clamp(session / 9, session / 6)
    }

    /// Takes in the response to the last heartbeat.
    pub(super) fn on_response(&mut self, response: GroupHeartbeatResponse, now: Instant) -> Next {
        self.has_failed = false;
        if let Phase::Leaving | Phase::Over = self.phase {
            return self.on_response_while_leaving();
        }
        let sent_at = self.sent_at.unwrap_or(now);
        let requested_since = self.requested_since.take().unwrap_or(sent_at);
        self.reported = Some(std::mem::take(&mut self.sent));
        self.session_until = Some(sent_at + self.profile.session_timeout);
        if !self.has_sent_revoked {
            self.revoked_until = None;
        }
        self.kept_out_since = None;
        let mut is_news = self.phase == Phase::Joining || self.epoch != response.member_epoch;
        self.phase = Phase::Joined;
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            is_news = true;
            self.assign(&flat(&assignment), requested_since);
        }
        let interval = Duration::from_millis(response.heartbeat_interval_ms.into());
        let pause = (sent_at + interval).saturating_duration_since(now);
        Next::Heartbeat(if is_news { Duration::ZERO } else { pause })
    }

    /// Only the response to the leave itself ends the membership.
    fn on_response_while_leaving(&mut self) -> Next {
        if self.has_sent_leave {
            self.phase = Phase::Over;
        }
        Next::Heartbeat(Duration::ZERO)
    }

    fn assign(&mut self, assigned: &BTreeSet<Key>, requested_since: Instant) {
        self.may_have_changes = true;
        self.owned.retain(|key, owned| {
            owned.stage = match (owned.stage, assigned.contains(key)) {
                // The application has never used it.
                (Stage::New, false) => return false,
                (Stage::InUse, false) => Stage::Revoked,
                (Stage::Revoked, true) if !self.is_closing => Stage::InUse,
                (stage, _) => stage,
            };
            true
        });
        for key in assigned {
            if !self.is_closing && !self.owned.contains_key(key) {
                self.ownership_epochs += 1;
                self.owned.entry(*key).or_default().ownership_epoch = self.ownership_epochs;
            }
        }
        if self.owned.values().any(Owned::has_to_go) {
            let until = requested_since + self.profile.rebalance_timeout;
            self.revoked_until.get_or_insert(until);
        }
        let used: BTreeSet<TopicId> = self.owned.keys().chain(&self.lost).map(|k| k.0).collect();
        self.topics.retain(|id, _| used.contains(id));
        self.ids.retain(|_, ids| {
            ids.retain(|id| used.contains(id));
            !ids.is_empty()
        });
    }

    /// Takes in a failure of the last heartbeat.
    pub(super) fn on_error(&mut self, error: &RequestError, now: Instant) -> Next {
        self.has_failed = true;
        match error.broker_code() {
            Some(ErrorCode::UnknownMember | ErrorCode::FencedMemberEpoch) => match self.phase {
                Phase::Joined => {
                    self.lose_all();
                    Next::Heartbeat(Duration::ZERO)
                }
                Phase::Joining => Next::Retry,
                Phase::Leaving | Phase::Over => self.on_response_while_leaving(),
            },
            // The successor may join before a repeated leave arrives. For a member that stays, the error is final.
            Some(ErrorCode::FencedInstance) if self.phase == Phase::Leaving => {
                self.on_response_while_leaving()
            }
            // After a crash, the session of the earlier process has to end first.
            _ if self.has_tried_to_leave(now) => {
                self.phase = Phase::Over;
                Next::Heartbeat(Duration::ZERO)
            }
            Some(ErrorCode::InstanceInUse)
                if now - *self.kept_out_since.get_or_insert(now)
                    < self.profile.session_timeout * 2 =>
            {
                Next::Retry
            }
            _ if error.is_retriable() => Next::Retry,
            _ => {
                self.lose_all();
                self.phase = Phase::Over;
                Next::Fail
            }
        }
    }

    /// Whether the member has tried to leave for so long that its session is over anyway.
    fn has_tried_to_leave(&self, now: Instant) -> bool {
        self.leaving_since
            .is_some_and(|since| now - since >= self.profile.session_timeout)
    }

    /// The member owns nothing any more, and has to join again. What the application is giving up already is not lost.
    fn lose_all(&mut self) {
        for (key, owned) in std::mem::take(&mut self.owned) {
            if owned.is_in_use() {
                self.lost.insert(key);
            }
        }
        self.epoch = GroupEpoch::ZERO;
        self.reported = None;
        self.session_until = None;
        self.revoked_until = None;
        if self.phase == Phase::Joined {
            self.phase = Phase::Joining;
        }
    }

    /// When the member loses its partitions, unless something happens before.
    pub(super) fn expires_at(&self) -> Option<Instant> {
        let limits = [self.session_until, self.revoked_until];
        limits.into_iter().flatten().min()
    }

    /// Gives up everything if the session is over, or if revoked partitions were kept for too long. Returns whether it
    /// was so.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let is_over = self.phase == Phase::Joined && self.expires_at().is_some_and(|at| at <= now);
        if is_over {
            self.lose_all();
        }
        is_over
    }

    /// The next change that the application has to hear of.
    pub(super) fn next_change(&mut self, now: Instant) -> Option<Change> {
        self.expire(now);
        if !self.lost.is_empty() {
            let lost = std::mem::take(&mut self.lost);
            return Some(Change::Lost(lost.into_iter().collect()));
        }
        if !self.may_have_changes {
            return None;
        }
        let revoked = self.move_on(Stage::Revoked, Stage::Ending);
        if !revoked.is_empty() {
            let until = self.revoked_until;
            let until = until.unwrap_or(now + self.profile.rebalance_timeout);
            return Some(Change::Revoked(revoked, until));
        }
        let assigned = self.move_on(Stage::New, Stage::InUse);
        self.may_have_changes = false;
        (!assigned.is_empty()).then_some(Change::Assigned(assigned))
    }

    /// Moves all partitions from one stage to another, except those whose topic has no name yet.
    fn move_on(&mut self, from: Stage, to: Stage) -> Vec<Key> {
        let topics = &self.topics;
        let owned = self.owned.iter_mut();
        let due = owned.filter(|(key, owned)| owned.stage == from && topics.contains_key(&key.0));
        due.map(|(key, owned)| {
            owned.stage = to;
            *key
        })
        .collect()
    }

    /// The application has given up these partitions. Returns whether the coordinator has to hear of it.
    pub(super) fn release(&mut self, partitions: &[Key]) -> bool {
        let before = self.owned.len();
        for key in partitions {
            if self.owned.get(key).map(|owned| owned.stage) == Some(Stage::Ending) {
                self.owned.remove(key);
            }
        }
        self.owned.len() < before
    }

    /// Takes no more partitions. The application has to give up those that it uses.
    pub(super) fn close(&mut self) {
        self.is_closing = true;
        self.may_have_changes = true;
        self.owned.retain(|_, owned| owned.stage != Stage::New);
        for owned in self.owned.values_mut() {
            if owned.stage == Stage::InUse {
                owned.stage = Stage::Revoked;
            }
        }
    }

    /// Leaves the group with the next heartbeat.
    pub(super) fn leave(&mut self, now: Instant) {
        self.is_closing = true;
        self.leaving_since.get_or_insert(now);
        self.lose_all();
        self.lost.clear();
        if self.phase != Phase::Over {
            self.phase = Phase::Leaving;
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.phase == Phase::Over
    }

    pub(super) fn is_joined(&self) -> bool {
        self.phase == Phase::Joined
    }

    /// Whether the member is in the group, and its last heartbeat has not failed.
    pub(super) fn is_in_touch(&self) -> bool {
        self.is_joined() && !self.has_failed
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving | Phase::Over)
    }

    /// Topics whose names are not known yet.
    pub(super) fn unnamed(&self) -> BTreeSet<TopicId> {
        let topics = self.owned.keys().map(|key| key.0);
        topics.filter(|id| !self.topics.contains_key(id)).collect()
    }

    pub(super) fn name(&mut self, id: TopicId, name: TopicName) {
        let first = self.owned.range((id, PartitionId::new(0))..).next();
        if first.is_some_and(|(key, _)| key.0 == id) {
            self.ids.entry(name.to_string()).or_default().insert(id);
            self.topics.insert(id, name);
            self.may_have_changes = true;
        }
    }

    pub(super) fn topic(&self, id: TopicId) -> Option<&TopicName> {
        self.topics.get(&id)
    }

    /// The partitions that the application uses, with their ownerships.
    pub(super) fn in_use(&self) -> impl Iterator<Item = (Key, u64)> + '_ {
        let in_use = self.owned.iter().filter(|(_, owned)| owned.is_in_use());
        in_use.map(|(key, owned)| (*key, owned.ownership_epoch))
    }

    /// The ownership of a partition, if the application uses it.
    pub(super) fn ownership_epoch_in_use(&self, key: Key) -> Option<u64> {
        let owned = self.owned.get(&key)?;
        owned.is_in_use().then_some(owned.ownership_epoch)
    }

    /// A partition that the application uses, with its ownership.
    pub(super) fn find(&self, topic: &str, partition: PartitionId) -> Option<(Key, u64)> {
        let mut keys = self.ids.get(topic)?.iter().rev().map(|id| (*id, partition));
        keys.find_map(|key| Some((key, self.ownership_epoch_in_use(key)?)))
    }

    /// Whether records of a partition may be handed out. `ownership_epoch` is the epoch in which they were fetched.
    pub(super) fn may_use(&self, key: Key, ownership_epoch: u64, now: Instant) -> bool {
        self.expires_at().is_none_or(|at| now < at)
            && self.ownership_epoch_in_use(key) == Some(ownership_epoch)
    }

    /// Like [`Self::may_use`], but a result of `false` is final. If a late response could revive the ownership, the refused records would
    /// be skipped.
    pub(super) fn decide_use(&mut self, key: Key, ownership_epoch: u64, now: Instant) -> bool {
        self.expire(now);
        self.may_use(key, ownership_epoch, now)
    }

    /// Whether offsets of a partition may be committed. A process that was suspended may ask before anybody has found that
    /// its session is over.
    pub(super) fn may_commit(&self, key: Key, ownership_epoch: u64, now: Instant) -> bool {
        self.expires_at().is_none_or(|at| now < at) && self.owns(key, ownership_epoch)
    }

    /// The present ownership of a partition.
    pub(super) fn ownership_epoch(&self, key: Key) -> Option<u64> {
        self.owned.get(&key).map(|owned| owned.ownership_epoch)
    }

    pub(super) fn is_paused(&self, key: Key) -> bool {
        self.owned.get(&key).is_some_and(|owned| owned.is_paused)
    }

    /// Whether a partition is still owned as it was.
    pub(super) fn owns(&self, key: Key, ownership_epoch: u64) -> bool {
        self.owned
            .get(&key)
            .is_some_and(|o| o.ownership_epoch == ownership_epoch)
    }

    /// Marks a partition as being read from an offset on. Returns whether it is paused; `None` if it was read already, or if
    /// the ownership has ended.
    pub(super) fn begin_to_read(
        &mut self,
        key: Key,
        ownership_epoch: u64,
        from: Offset,
    ) -> Option<bool> {
        let owned = self.owned.get_mut(&key)?;
        let is_new = owned.ownership_epoch == ownership_epoch
            && owned.stage != Stage::Ending
            && !owned.is_read;
        if is_new {
            owned.first.get_or_insert(from);
        }
        owned.is_read |= is_new;
        is_new.then_some(owned.is_paused)
    }

    /// The offset at which the member began to read a partition.
    pub(super) fn first_offset(&self, key: Key) -> Option<Offset> {
        self.owned.get(&key)?.first
    }

    /// All partitions that it owns, whether or not the application knows of them.
    pub(super) fn partitions(&self) -> Vec<Key> {
        self.owned.keys().copied().collect()
    }

    pub(super) fn pin_start(&mut self, key: Key, start: Offset) {
        if let Some(owned) = self.owned.get_mut(&key) {
            owned.pinned_start = Some(start);
        }
    }

    pub(super) fn pinned_start(&self, key: Key) -> Option<Offset> {
        self.owned.get(&key)?.pinned_start
    }

    /// The records of a partition are no longer fetched, although it is owned.
    pub(super) fn stop_reading(&mut self, key: Key) {
        if let Some(owned) = self.owned.get_mut(&key) {
            owned.is_read = false;
        }
    }

    pub(super) fn set_paused(&mut self, key: Key, is_paused: bool) {
        if let Some(owned) = self.owned.get_mut(&key) {
            owned.is_paused = is_paused;
        }
    }

    /// The epoch of the group that the member knows; 0 if it owns nothing.
    pub(super) const fn epoch(&self) -> GroupEpoch {
        self.epoch
    }

    /// The number of the next commit.
    pub(super) const fn next_commit(&mut self) -> u32 {
        self.commits += 1;
        self.commits
    }

    pub(super) const fn profile(&self) -> &Profile {
        &self.profile
    }
}

/// Sorted partitions, as messages have them.
pub(super) fn by_topic(partitions: &[Key]) -> Vec<PartitionsOfTopic> {
    let topics = partitions.chunk_by(|a, b| a.0 == b.0);
    let topics = topics.map(|of_topic| PartitionsOfTopic {
        topic_id: of_topic[0].0,
        partitions: of_topic.iter().map(|key| key.1).collect(),
    });
    topics.collect()
}

fn flat(topics: &[PartitionsOfTopic]) -> BTreeSet<Key> {
    let partitions = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |partition| (topic.topic_id, *partition))
    });
    partitions.collect()
}
