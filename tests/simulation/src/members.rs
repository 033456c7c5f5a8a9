//! Members of consumer groups, which follow the rules for clients in `docs/reference/PROTOCOL.md`. They exchange partitions, commit
//! offsets and read them again. Some leave, vanish, or stand still for longer than their session.

use std::collections::{BTreeMap, BTreeSet};

use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, Offset, PartitionId, TopicName};
use highwater_protocol::messages::{
    GroupHeartbeatRequest, GroupHeartbeatResponse, GroupIntent, GroupMember, GroupSubscription,
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic, OffsetFetchGroup,
    PartitionsOfTopic,
};
use highwater_replica::by_topic;
use highwater_replica::key::Key;

use crate::client::Client;
use crate::cluster::{Cluster, topic_name};
use crate::message::{CLIENTS, Envelope, Message, Name};
use crate::schedule::Event;

/// Number of groups.
const GROUPS: usize = 2;
/// Session and rebalance timeout, in ms: the shortest ones that a coordinator accepts.
const TIMEOUT_MS: u64 = 1000;
/// A member gives up a request after this time, in ms.
const TIME_LIMIT_MS: u64 = 400;

/// A member of a group, as a client library implements it.
#[derive(Debug, Default)]
pub(crate) struct Member {
    pub(crate) group: String,
    id: String,
    topics: Vec<TopicName>,
    epoch: u32,
    /// The partitions that it reads, and its position there as soon as it knows the committed offset.
    owned: BTreeMap<Key, Option<u64>>,
    /// Partitions that it has to give up until this time.
    revoked: BTreeSet<Key>,
    revoked_until: u64,
    /// What the coordinator knows of `owned`; `None` after a heartbeat without a response.
    reported: Option<BTreeSet<Key>>,
    heartbeats: u32,
    commits: u32,
    /// The last heartbeat, and when it was sent.
    heartbeat: Option<(u64, u64)>,
    /// When the first heartbeat was sent that has no response.
    unanswered_since: Option<u64>,
    /// When the last heartbeat with a response was sent.
    heard_at: u64,
    /// Time after which the member gives up what others may own. It is shorter than the timeouts, because the clocks of
    /// the simulation differ far more than real ones.
    limit_ms: u64,
    other: Option<Call>,
    stands_still_until: u64,
}

/// Another request of a member.
#[derive(Debug)]
struct Call {
    number: u64,
    since: u64,
    purpose: Purpose,
}

#[derive(Debug, Clone, Copy)]
enum Purpose {
    /// Commits an offset.
    Commit(Key, u64),
    /// Reads the committed offset. The number is what was known of it before.
    Fetch(Key, Option<u64>),
    Describe,
}

impl Member {
    fn new(number: usize, life: u64, topics: Vec<TopicName>, drift: u64) -> Self {
        Self {
            group: format!("g{}", number % GROUPS),
            id: format!("m{number}-{life}"),
            topics,
            limit_ms: TIMEOUT_MS * (1000 - 2 * drift) / 1000,
            ..Self::default()
        }
    }

    /// Whether the member may read a partition now.
    fn may_read(&self, key: Key, now: u64) -> bool {
        self.owned.contains_key(&key)
            && now < self.heard_at + self.limit_ms
            && (!self.revoked.contains(&key) || now < self.revoked_until)
    }

    /// Stops in time what others may do from now on.
    fn keep_deadlines(&mut self, now: u64) {
        if now >= self.revoked_until {
            self.give_up_revoked();
        }
        if self.epoch != 0 && now >= self.heard_at + self.limit_ms {
            self.drop_all();
        }
    }

    fn give_up_revoked(&mut self) {
        for key in std::mem::take(&mut self.revoked) {
            self.owned.remove(&key);
        }
    }

    fn drop_all(&mut self) {
        self.epoch = 0;
        self.owned.clear();
        self.revoked.clear();
        self.reported = None;
        self.heartbeat = None;
    }

    /// The next heartbeat, if one is due. It does not wait for the response to the last one if it has news.
    fn beat(&mut self, now: u64) -> Option<GroupRequest> {
        let owned: BTreeSet<Key> = self.owned.keys().copied().collect();
        let has_news = self
            .reported
            .as_ref()
            .is_some_and(|reported| *reported != owned);
        let is_waiting = self
            .heartbeat
            .is_some_and(|(_, since)| now - since <= TIME_LIMIT_MS);
        if is_waiting && !has_news {
            return None;
        }
        let is_join = self.epoch == 0;
        let intent = match is_join {
            true => GroupIntent::Join,
            false => GroupIntent::Stay,
        };
        let is_told = !is_join && self.reported.as_ref() != Some(&owned);
        self.unanswered_since.get_or_insert(now);
        self.reported = None;
        Some(self.heartbeat_with(intent, is_told.then(|| by_topic::partitions(owned))))
    }

    fn heartbeat_with(
        &mut self,
        intent: GroupIntent,
        owned: Option<Vec<PartitionsOfTopic>>,
    ) -> GroupRequest {
        self.heartbeats += 1;
        let subscription = GroupSubscription {
            topics: self.topics.clone(),
            pattern: None,
            assignor: None,
        };
        let request = GroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            number: self.heartbeats,
            intent,
            member_epoch: GroupEpoch::new(self.epoch),
            instance_id: None,
            rack: None,
            session_timeout_ms: TIMEOUT_MS as u32,
            rebalance_timeout_ms: TIMEOUT_MS as u32,
            subscription: (intent == GroupIntent::Join).then_some(subscription),
            owned,
            wait_ms_max: TIMEOUT_MS as u32,
        };
        GroupRequest::Heartbeat {
            request,
            client_name: "simulated".to_owned(),
            client_host: "host".to_owned(),
        }
    }

    /// Takes in the response to the last heartbeat, which was sent at `sent`.
    fn on_heartbeat(&mut self, response: &GroupHeartbeatResponse, sent: u64) {
        self.epoch = response.member_epoch.get();
        // The coordinator may have revoked partitions in response to any heartbeat without a response.
        let since = self.unanswered_since.take().unwrap_or(sent);
        self.heard_at = sent;
        self.reported = Some(self.owned.keys().copied().collect());
        let Some(assignment) = &response.assignment else {
            return;
        };
        let assigned = flat(assignment);
        if self.revoked.is_empty() {
            self.revoked_until = since + self.limit_ms;
        }
        let owned = self.owned.keys().filter(|key| !assigned.contains(key));
        self.revoked = owned.copied().collect();
        for key in assigned {
            self.owned.entry(key).or_default();
        }
    }
}

impl Client {
    fn member(&mut self) -> &mut Member {
        match self {
            Self::Member(member) => member,
            other => unreachable!("{other:?} is no member of a group"),
        }
    }
}

impl Cluster {
    pub(crate) fn new_member(&mut self, number: usize) -> Box<Member> {
        let life = self.next_call();
        let topics = self.plan.topics.len();
        // Some do not read every topic.
        let left_out = self.dice.below(2 * topics as u64 + 1) as usize;
        let topics = (0..topics).filter(|topic| *topic != left_out || topics == 1);
        let topics = topics.filter_map(|topic| TopicName::new(&topic_name(topic)).ok());
        let drift = self.plan.faults.drift;
        Box::new(Member::new(number, life, topics.collect(), drift))
    }

    /// A member takes its next step.
    pub(crate) fn member_acts(&mut self, number: usize) {
        let now = self.now;
        let may_fail = self.is_faulty;
        let (event, choice) = (self.dice.below(200), self.dice.below(8));
        let member = self.clients[number].member();
        if now < member.stands_still_until {
            return;
        }
        member.keep_deadlines(now);
        match event {
            0 | 1 if may_fail => {
                if event == 0 {
                    let leave = member.heartbeat_with(GroupIntent::Leave, None);
                    self.ask_coordinator(number, leave);
                }
                self.clients[number] = Client::Member(self.new_member(number));
                return;
            }
            2 if may_fail => {
                member.stands_still_until = now + 250 * choice;
                return;
            }
            _ => {}
        }
        if choice < 4 {
            member.give_up_revoked();
        }
        if let Some(heartbeat) = member.beat(now) {
            let call = self.ask_coordinator(number, heartbeat);
            self.clients[number].member().heartbeat = call.map(|call| (call, now));
        }
        self.use_offsets(number, choice);
    }

    /// Commits an offset, or reads one.
    fn use_offsets(&mut self, number: usize, choice: u64) {
        let now = self.now;
        let drawn = self.dice.below(1000) as usize;
        let member = self.clients[number].member();
        let is_waiting = |call: &Call| now - call.since <= TIME_LIMIT_MS;
        if member.other.as_ref().is_some_and(is_waiting) {
            return;
        }
        let group_id = member.group.clone();
        let mut readable = member.owned.clone();
        readable.retain(|key, _| member.may_read(*key, now));
        let chosen = readable.into_iter().nth(drawn % member.owned.len().max(1));
        let (purpose, request) = match (chosen, choice) {
            (_, 7) => (Purpose::Describe, GroupRequest::Describe(group_id)),
            (None, _) => return,
            (Some((key, Some(_))), 0..5) if !self.is_healing => {
                // An owner may commit any offset. These grow with time, so a lower one is an earlier commit.
                let offset = now;
                member.owned.insert(key, Some(offset));
                member.commits += 1;
                let commit = member_commit(member, key, offset);
                (Purpose::Commit(key, offset), GroupRequest::Commit(commit))
            }
            (Some((key, _)), _) => {
                let known = self.oracle.known_offset(&group_id, key);
                let group = OffsetFetchGroup {
                    group_id,
                    topics: Some(by_topic::partitions([key])),
                };
                let fetch = GroupRequest::Fetch {
                    group,
                    stable_only: false,
                };
                (Purpose::Fetch(key, known), fetch)
            }
        };
        let call = self.ask_coordinator(number, request);
        self.clients[number].member().other = call.map(|number| Call {
            number,
            since: now,
            purpose,
        });
    }

    /// Sends a request to the broker that seems to be the coordinator.
    fn ask_coordinator(&mut self, number: usize, request: GroupRequest) -> Option<u64> {
        let group = self.clients[number].member().group.clone();
        let key = self.coordinator_of::<Groups>(&group)?;
        let request = Box::new(request);
        self.ask_leader(number, key, Message::Group { group, request })
    }

    pub(crate) fn on_grouped(&mut self, envelope: Envelope) {
        let (number, now) = (envelope.to - CLIENTS, self.now);
        let member = self.clients[number].member();
        if now < member.stands_still_until {
            let until = member.stands_still_until;
            self.schedule.at(until, Event::Deliver(Box::new(envelope)));
            return;
        }
        let Message::Grouped(received) = envelope.body else {
            return;
        };
        let group = member.group.clone();
        let is_call = |(call, _): &mut (u64, u64)| *call == envelope.call;
        if let Some((_, sent)) = member.heartbeat.take_if(is_call) {
            let before = member.epoch;
            let wrong = match received.as_deref() {
                Ok(GroupReply::Heartbeat(response)) => {
                    member.on_heartbeat(response, sent);
                    (member.epoch < before).then(|| format!("{before} becomes {response:?}"))
                }
                Ok(GroupReply::Refused(error)) => match error.code {
                    ErrorCode::UnknownMember | ErrorCode::FencedMemberEpoch => {
                        member.drop_all();
                        None
                    }
                    ErrorCode::CoordinatorUnavailable | ErrorCode::RequestTimedOut => None,
                    _ => Some(format!("{error:?}")),
                },
                Ok(other) => Some(format!("{other:?}")),
                // It goes to the coordinator again.
                Err(_) => None,
            };
            member.keep_deadlines(now);
            if let Some(wrong) = wrong {
                self.oracle.broken("G3", format!("{group}: {wrong}"));
            }
            self.check_readers(number);
            return;
        }
        let Some(call) = member.other.take_if(|call| call.number == envelope.call) else {
            return;
        };
        let Ok(reply) = received else { return };
        if self.is_unclean_group(&group) {
            return;
        }
        match (call.purpose, *reply) {
            (Purpose::Commit(key, offset), GroupReply::Commit(response)) => {
                let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
                if results.all(|result| result.error == ErrorCode::None) {
                    self.oracle.on_offset(&group, key, None, Some(offset));
                }
            }
            (Purpose::Fetch(key, known), GroupReply::Fetch(found)) => {
                let mut partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
                let offset = partitions.next().and_then(|one| one.committed.as_ref());
                let offset = offset.map(|committed| committed.offset.get());
                // The offsets of deleted topics are deleted.
                if self.quorum.image().topic_by_id(key.0).is_some() {
                    self.oracle.on_offset(&group, key, known, offset);
                }
                if let Some(position) = self.clients[number].member().owned.get_mut(&key)
                    && position.is_none()
                {
                    *position = Some(offset.unwrap_or(0));
                }
            }
            (Purpose::Describe, GroupReply::Describe(described)) => {
                let members = described.members.iter();
                let members = members.map(|member| (&member.member_id, flat(&member.assigned)));
                self.oracle.on_described(&group, members);
            }
            _ => {}
        }
    }

    /// Whether an operator gave up records of the coordinator of a group.
    fn is_unclean_group(&self, group: &str) -> bool {
        let key = self.coordinator_of::<Groups>(group);
        key.is_some_and(|key| self.oracle.is_unclean(key))
    }

    /// G4, after a member has heard of its partitions.
    fn check_readers(&mut self, number: usize) {
        let Client::Member(one) = &self.clients[number] else {
            return;
        };
        let is_unclean = self.is_unclean_group(&one.group);
        let others = self.clients.iter().filter_map(|client| match client {
            Client::Member(other) if other.id != one.id && other.group == one.group => Some(other),
            _ => None,
        });
        let mut shared = others.flat_map(|other| {
            let both = one
                .owned
                .keys()
                .filter(|key| one.may_read(**key, self.now) && other.may_read(**key, self.now));
            both.map(|key| (*key, other.id.clone()))
        });
        let found = shared.next().filter(|_| !is_unclean);
        if let Some((key, other)) = found {
            let name = Name(key);
            let what = format!("{name} is read by {} and {other}", one.id);
            self.oracle.broken("G4", what);
        }
    }

    /// G7: whether every partition has a reader in every group that wants it.
    pub(crate) fn have_all_readers(&self) -> bool {
        let members = self.clients.iter().filter_map(|client| match client {
            Client::Member(member) => Some(&**member),
            _ => None,
        });
        let members: Vec<&Member> = members.collect();
        members.iter().all(|one| {
            let topics = one.topics.iter();
            let existing = topics.filter_map(|topic| self.quorum.image().topic(topic.as_str()));
            let mut wanted = existing.flat_map(|topic| {
                let indexes = 0..topic.partitions.len() as u32;
                indexes.map(|index| (topic.id, PartitionId::new(index)))
            });
            wanted.all(|key| {
                let is_reader = |member: &&&Member| {
                    member.group == one.group
                        && member.may_read(key, self.now)
                        && member.revoked.is_empty()
                };
                members.iter().filter(is_reader).count() == 1
            })
        })
    }
}

fn member_commit(member: &Member, key: Key, offset: u64) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: member.group.clone(),
        member: Some(GroupMember {
            member_id: member.id.clone(),
            member_epoch: GroupEpoch::new(member.epoch),
            number: member.commits,
        }),
        transaction: None,
        topics: vec![commit_topic(key, offset)],
    }
}

/// The part of a request that commits the offset of one partition.
pub(crate) fn commit_topic(key: Key, offset: u64) -> OffsetCommitTopic {
    OffsetCommitTopic {
        topic_id: key.0,
        partitions: vec![OffsetCommitPartition {
            partition: key.1,
            offset: Offset::new(offset),
            leader_epoch: None,
            metadata: None,
        }],
    }
}

fn flat(topics: &[PartitionsOfTopic]) -> BTreeSet<Key> {
    let keys = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| (topic.topic_id, *partition))
    });
    keys.collect()
}
