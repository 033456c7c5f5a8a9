//! Workers and their assignments. Partitions are shared, so nothing is handed over, and no assignment is stored.
//!
//! A member that names its topics is stored, so that it outlasts its coordinator. That covers share consumers, some of which
//! drop their acknowledgements when they have to join again, and a redrive, whose list is empty and whose membership keeps a second
//! one out. Highwater's own workers serve all topics: they join a new coordinator again, and keep their leases meanwhile.
//!
//! # Assignments
//!
//! Every worker gets all partitions of its topics, as long as there are at most 256 partitions, or at most 65,536 pairs of a worker
//! and a partition. Workers with different subscriptions are counted apart.
//!
//! Beyond that, each worker gets its share of those pairs, but no less than about 256 partitions, and the workers together cover
//! all partitions. Each moves on to the following partitions every 30 seconds, or every two heartbeats if that is longer, and keeps
//! its leases. Workers move at their own heartbeats, so a partition can be without a worker for up to one `heartbeat.interval`.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, PartitionId, TopicName};
use highwater_protocol::messages::{
    AlterQueueRequest, ConfigChange, PartitionsOfTopic, QueueAction, QueueHeartbeatRequest,
    QueueHeartbeatResponse, QueueKind, QueueMember,
};
use highwater_protocol::queue_record::{QueueMemberKey, QueueMemberValue, QueueRecord};
use highwater_protocol::queue_settings::share_group_dead_letters;

use super::alter::{TOPICS_MAX, is_compacted};
use super::{Effects, Queue, Queues, TOPIC_BYTES, not_found};
use crate::groups::limits::{ID_BYTES_MAX, MEMBERS_MAX, check_name, shorten};
use crate::queues::rejection;
use crate::shard::ShardError;

const DEAD_LETTERS: &str = "dead.letters";

/// The workers of a subscription share so many pairs of a worker and a partition. Each pair costs a leader memory and time.
const PAIRS_MAX: usize = 65_536;

/// A worker may have so many partitions, however many workers there are.
const ASSIGNED_MIN: usize = 256;

/// Least time for which a worker keeps a part of the partitions, in ms. Leaders remember it in its former ones for a minute.
const ROUND_MS_MIN: u64 = 30_000;

/// What a member counts against the budget without its topics, in bytes, and what its stored copy adds.
const MEMBER_BYTES: usize = 1024;
const STORED_BYTES: usize = 512;

#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) shown: QueueMember,
    /// It serves whatever topics the queue has.
    serves_all: bool,
    /// It joined an earlier coordinator, so it may have any epoch. This lasts, because the first heartbeat may be a late one.
    is_restored: bool,
    /// The hash of its topics.
    subscription: u64,
    pub(super) until: Moment,
}

impl Member {
    /// A stored member, which gets its assignment with its next heartbeat.
    fn restored(member_id: String, stored: QueueMemberValue) -> Self {
        Self {
            subscription: hash_of(&stored.topics),
            shown: QueueMember {
                member_id,
                rack: stored.rack,
                client_name: stored.client_name,
                client_host: stored.client_host,
                epoch: GroupEpoch::new(1),
                topics: stored.topics,
                assigned: Vec::new(),
            },
            serves_all: false,
            is_restored: true,
            until: Moment::default(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let assigned = self
            .shown
            .assigned
            .iter()
            .map(|topic| size_of_val(&topic.partitions[..]));
        let stored = match self.serves_all {
            true => 0,
            false => STORED_BYTES + size_of_val(&self.shown.topics[..]),
        };
        MEMBER_BYTES + stored + self.shown.topics.len() * TOPIC_BYTES + assigned.sum::<usize>()
    }
}

impl Queue {
    fn find_rank(&self, subscription: u64, id: &str) -> Result<usize, usize> {
        let key = (subscription, id);
        self.ranks
            .binary_search_by(|rank| (rank.0, rank.1.as_str()).cmp(&key))
    }

    fn insert_member(&mut self, id: String, member: Member) {
        if self.find_rank(member.subscription, &id).is_err() {
            self.remove_member(&id);
            let (Ok(at) | Err(at)) = self.find_rank(member.subscription, &id);
            self.ranks.insert(at, (member.subscription, id.clone()));
        }
        self.members.insert(id, member);
    }

    pub(super) fn remove_member(&mut self, id: &str) {
        if let Some(member) = self.members.remove(id)
            && let Ok(at) = self.find_rank(member.subscription, id)
        {
            self.ranks.remove(at);
        }
    }

    /// The record that the log lacks of a member. Comparing with the log also makes up for a write that was refused, and for a
    /// join before the upgrade.
    fn unstored(&self, name: &str, member: &Member) -> Option<QueueRecord> {
        if member.serves_all {
            return None;
        }
        let (id, value) = (
            &member.shown.member_id,
            QueueMemberValue::from(&member.shown),
        );
        (self.stored_members.get(id) != Some(&value)).then(|| record(name, id, Some(value)))
    }

    pub(super) fn member_tombstones(
        &self,
        name: &str,
        is_gone: impl Fn(&Member) -> bool,
    ) -> impl Iterator<Item = QueueRecord> {
        self.stored_members
            .keys()
            .filter(move |id| self.members.get(*id).is_none_or(&is_gone))
            .map(move |id| record(name, id, None))
    }

    /// Forgets the silent members that need no tombstone.
    pub(super) fn expire_members(&mut self, now: Moment) {
        self.members
            .retain(|id, member| member.until > now || self.stored_members.contains_key(id));
        if self.ranks.len() > self.members.len() {
            self.ranks.retain(|(_, id)| self.members.contains_key(id));
        }
    }
}

impl Queues {
    /// Restores the stored members, and gives every member a whole session: none could be heard during a load or a pause.
    pub fn begin_sessions(&mut self, now: Moment) {
        self.settled_at = None;
        self.member_bytes = 0;
        for queue in self.queues.values_mut() {
            for (id, stored) in queue.stored_members.clone() {
                if !queue.members.contains_key(&id) {
                    queue.insert_member(id.clone(), Member::restored(id, stored));
                }
            }
            let value = queue.value.as_ref();
            let settings = value.and_then(|value| value.definition.parse().ok());
            let session_ms = settings.map_or(0, |settings| settings.session_ms);
            for member in queue.members.values_mut() {
                member.until = now.plus_millis(session_ms.into());
                self.member_bytes += member.bytes();
            }
        }
    }

    /// The topics that a worker has subscribed to by name.
    #[must_use]
    pub fn subscription(&self, name: &str, member_id: &str) -> Option<&[TopicName]> {
        let member = self.queues.get(name)?.members.get(member_id)?;
        (!member.serves_all).then_some(&member.shown.topics[..])
    }

    /// The dead-letter topic that a heartbeat with this subscription gives to a share group which has no such setting. `.dead`
    /// is repeated while the topic could not take the letters.
    #[must_use]
    pub fn missing_dead_letters(
        &self,
        name: &str,
        subscribed: &[TopicName],
        cluster: &ClusterImage,
    ) -> Option<TopicName> {
        let value = self.value(name);
        if let Some(definition) = value.map(|value| &value.definition)
            && (definition.kind == QueueKind::Created
                || definition
                    .settings
                    .iter()
                    .any(|one| one.key == DEAD_LETTERS))
        {
            return None;
        }
        let is_fit = |topic: &TopicName| {
            !subscribed.contains(topic)
                && value.is_none_or(|value| value.topic(topic).is_none())
                && !is_compacted(topic, cluster)
        };
        let first = TopicName::new(&share_group_dead_letters(name)).ok();
        let next = |topic: &TopicName| TopicName::new(&format!("{topic}.dead")).ok();
        std::iter::successors(first, next).find(is_fit)
    }

    pub(super) fn heartbeat(
        &mut self,
        request: QueueHeartbeatRequest,
        client: (String, String),
        effects: &mut Effects<'_>,
    ) -> Result<QueueHeartbeatResponse, ShardError> {
        let (name, id) = (request.queue.clone(), request.member_id.clone());
        check_name("member id", &id)?;
        if request.is_leaving {
            match self.queues.get_mut(&name) {
                Some(queue) if queue.stored_members.contains_key(&id) => {
                    effects.records.push(record(&name, &id, None));
                }
                Some(queue) => queue.remove_member(&id),
                None => {}
            }
            return Ok(QueueHeartbeatResponse {
                epoch: GroupEpoch::ZERO,
                interval_ms: 0,
                topics: Vec::new(),
                assigned: Vec::new(),
            });
        }
        let mut member = self.member(request, client)?;
        let cluster = effects.at.cluster;
        let stored = self.value(&name).filter(|_| self.exists(&name));
        if member.serves_all {
            let topics = stored.ok_or_else(not_found)?.topics.iter();
            member.shown.topics = topics.map(|topic| topic.name.clone()).collect();
        }
        let topics: Vec<&TopicImage> = member
            .shown
            .topics
            .iter()
            .filter_map(|name| Some(&**cluster.topic(name.as_str())?))
            .collect();
        let is_new = |name: &TopicName| stored.is_none_or(|value| value.topic(name).is_none());
        let add_topics: Vec<_> = topics
            .iter()
            .map(|topic| topic.name.clone())
            .filter(is_new)
            .collect();
        let dead_letters = self.missing_dead_letters(&name, &member.shown.topics, cluster);
        let dead_letters = dead_letters.map(|topic| ConfigChange {
            key: DEAD_LETTERS.to_owned(),
            value: Some(topic.to_string()),
        });
        let settings = match (stored, add_topics.first(), &dead_letters) {
            (Some(value), None, None) => value.definition.parse()?,
            _ => {
                let change = AlterQueueRequest {
                    settings: Vec::from_iter(dead_letters),
                    add_topics,
                    ..AlterQueueRequest::new(&name, QueueAction::Share)
                };
                self.alter(change, effects)?.definition.parse()?
            }
        };
        let queue = self.queues.entry(name.clone()).or_default();
        // A round lasts for at least two heartbeats, so that no worker skips it.
        let round =
            effects.at.now.millis() / ROUND_MS_MIN.max(2 * u64::from(settings.heartbeat_ms));
        let assigned = assign(queue, &mut member, &topics, round as usize);
        if assigned != member.shown.assigned || member.shown.epoch == GroupEpoch::ZERO {
            member.shown.epoch = GroupEpoch::new(member.shown.epoch.get().saturating_add(1));
            member.shown.assigned.clone_from(&assigned);
        }
        let growth = member
            .bytes()
            .saturating_sub(queue.members.get(&id).map_or(0, Member::bytes));
        if growth > 0 && self.member_bytes + growth > self.bytes_max / 4 {
            return Err(rejection(
                ErrorCode::GroupFull,
                "the workers of all queues use their share of the coordinator's memory",
            ));
        }
        self.member_bytes += growth;
        member.until = effects.at.now.plus_millis(settings.session_ms.into());
        let epoch = member.shown.epoch;
        effects.records.extend(queue.unstored(&name, &member));
        queue.insert_member(id, member);
        let topics = topics.iter().map(|topic| topic.name.clone()).collect();
        Ok(QueueHeartbeatResponse {
            epoch,
            interval_ms: settings.heartbeat_ms,
            topics,
            assigned,
        })
    }

    /// The sender of a heartbeat, with its new subscription.
    fn member(
        &self,
        request: QueueHeartbeatRequest,
        (client_name, client_host): (String, String),
    ) -> Result<Member, ShardError> {
        let members = self.queues.get(&request.queue).map(|queue| &queue.members);
        let mut member = match members.and_then(|members| members.get(&request.member_id)) {
            Some(member) if member.is_restored || request.epoch <= member.shown.epoch => {
                member.clone()
            }
            Some(_) => {
                return Err(rejection(
                    ErrorCode::FencedMemberEpoch,
                    "the worker never had this epoch: join again",
                ));
            }
            None if request.epoch != GroupEpoch::ZERO => {
                return Err(rejection(
                    ErrorCode::UnknownMember,
                    "the coordinator does not know the worker: join again",
                ));
            }
            None if members.is_some_and(|members| members.len() >= MEMBERS_MAX) => {
                return Err(rejection(
                    ErrorCode::GroupFull,
                    format!("the queue has {MEMBERS_MAX} workers, which is the limit"),
                ));
            }
            None => Member {
                shown: QueueMember {
                    member_id: request.member_id,
                    rack: None,
                    client_name: shorten(&client_name, ID_BYTES_MAX),
                    client_host: shorten(&client_host, ID_BYTES_MAX),
                    epoch: GroupEpoch::ZERO,
                    topics: Vec::new(),
                    assigned: Vec::new(),
                },
                serves_all: true,
                is_restored: false,
                subscription: 0,
                until: Moment::default(),
            },
        };
        member.shown.epoch = member.shown.epoch.max(request.epoch);
        if let Some(rack) = request.rack {
            check_name("rack", &rack)?;
            member.shown.rack = Some(rack);
        }
        if let Some(mut topics) = request.topics {
            if topics.len() > TOPICS_MAX {
                return Err(rejection(
                    ErrorCode::InvalidRequest,
                    format!("a worker can subscribe to at most {TOPICS_MAX} topics"),
                ));
            }
            topics.sort_unstable();
            topics.dedup();
            (member.shown.topics, member.serves_all) = (topics, false);
        }
        Ok(member)
    }
}

fn record(name: &str, id: &str, value: Option<QueueMemberValue>) -> QueueRecord {
    let (queue, member_id) = (name.to_owned(), id.to_owned());
    QueueRecord::Member(QueueMemberKey { queue, member_id }, value)
}

fn hash_of(topics: &[TopicName]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(topics)
}

/// Workers with the same subscription begin at evenly spaced partitions, and each goes on at least to where the next one begins.
/// One that cannot have all partitions moves on to the following ones in each round, because their workers may all be busy.
fn assign(
    queue: &Queue,
    member: &mut Member,
    topics: &[&TopicImage],
    round: usize,
) -> Vec<PartitionsOfTopic> {
    member.subscription = hash_of(&member.shown.topics);
    let total: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let own = member.subscription;
    let first = queue.ranks.partition_point(|rank| rank.0 < own);
    let known = queue.ranks.partition_point(|rank| rank.0 <= own) - first;
    let (rank, subscribers) = match queue.find_rank(own, &member.shown.member_id) {
        Ok(at) => (at - first, known),
        Err(at) => (at - first, known + 1),
    };
    let allowed = (PAIRS_MAX / subscribers).max(ASSIGNED_MIN);
    let share = |topic: &&TopicImage| {
        let count = topic.partitions.len();
        let length = count
            .div_ceil(subscribers)
            .max(count * allowed / total)
            .min(count);
        let start = rank * count / subscribers + round * length;
        let indexes = (start..).take(length);
        let mut partitions: Vec<_> = indexes
            .map(|index| PartitionId::new((index % count) as u32))
            .collect();
        partitions.sort_unstable();
        PartitionsOfTopic {
            topic_id: topic.id,
            partitions,
        }
    };
    topics.iter().map(share).collect()
}
