//! Consumer groups: their members, the partitions that members own, and committed offsets.
//!
//! [`Groups`] has the groups of one shard of `__offsets`. A decision about a group begins with an [`Effects`], which collects
//! its records and responses, and usually a [`Draft`](draft::Draft), the next state of the group.
//!
//! | | |
//! |---|---|
//! | `stored` | what the log has of a group; changes only when a record is applied |
//! | `live` | sessions and held requests, which are not in the log |
//! | `heartbeat`, `hand_over`, `departures` | members join, leave and exchange partitions |
//! | `assignment`, `assignor`, `subscription`, `pattern`, `sight` | which member shall have which partition |
//! | `offsets`, `transactions`, `origin`, `cuts` | committed offsets, their order, and unclean elections |
//! | `classic` | clients with Kafka's classic protocol, and the change of a group between the protocols |
//! | `periodic_work`, `deletion` | what is due without a request |
//! | `describe`, `rebalances` | what operators see |
//! | `queues` | the requests for [`Queues`], which share the names and the log of groups |
//! | `consistency` | what always holds, for tests |
//!
//! # Terms
//!
//! The coordinator speaks two protocols. In that of KIP-848, which Highwater's own clients and Kafka's newer ones use, it assigns
//! the partitions itself. Kafka's older clients use the *classic* protocol.
//!
//! - A *static member* has an instance id, which survives its restarts.
//! - The *group epoch* grows when members, subscriptions, topics or partitions change.
//! - A member's *target* is the set of partitions that the latest assignment gives it. The *target epoch* is the group epoch for
//!   which that assignment was computed, and the *member epoch* is the target epoch that a member has reached.
//! - A member *owns* a partition from the decision that assigns it until the member has given it up. The partitions that it still
//!   owns but has to give up are *revoked*. A partition that nobody owns is *free*.
//! - A member's *report* is the list of partitions that it says it owns.
//! - A member's *session* is the time for which the coordinator waits for its next heartbeat before it removes the member.
//! - A request is *held* if the coordinator delays its response.
//!
//! # One reader for each partition
//!
//! No two members read the same partition at the same time (G4), with three exceptions. In each of them, the coordinator accepts
//! only the commits of the new owner.
//!
//! - The numbers by which late heartbeats are recognized are not in the log. So a heartbeat that is delayed while the coordinator
//!   moves to another broker and back still counts, unless a later one has arrived. The overlap lasts until the member's next
//!   heartbeat. Kafka has the same gap.
//! - `JoinGroup` has no number, so a delayed copy from a classic member of a consumer group counts as a new report. The overlap
//!   lasts until that member has joined again.
//! - Classic members know a topic only by its name, so the same can happen when a topic is deleted and created again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::{
    GroupEngine, GroupIntent, GroupState, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchGroup,
};
use highwater_protocol::uptime_record::UptimeRecord;

use crate::long_ids;
use crate::queues::Queues;
use crate::shard::{
    At, Decision, Machine, Retentions, ShardError, ShardRecord, Ticket, UnreadableRecord,
};

mod assignment;
mod assignor;
pub mod classic;
mod consistency;
mod cuts;
mod deletion;
mod departures;
mod describe;
mod draft;
mod effects;
mod hand_over;
mod heartbeat;
pub mod limits;
mod live;
pub mod mutant;
mod offsets;
mod origin;
mod pattern;
mod periodic_work;
mod queues;
mod rebalances;
mod request;
mod sight;
mod stored;
mod subscription;
mod totals;
mod transactions;

use classic::Classic;
pub use consistency::Inconsistency;
pub use cuts::{Cuts, UncleanElection};
use deletion::{Deletions, Rounds};
use departures::Departures;
pub use describe::{GroupGauges, GroupUse};
use effects::{Effects, GroupId, MemberId, rejection};
use heartbeat::Client;
pub use highwater_protocol::group_record::GroupRecord;
pub use highwater_protocol::queue_record::OffsetsRecord;
use limits::{GROUPS_MAX, check_group_id};
use live::LiveGroup;
use offsets::Dialect;
use rebalances::RebalanceLog;
pub use rebalances::{RebalanceReason, Rebalances};
pub use request::{GroupReply, GroupRequest};
pub use sight::MemberUser;
use stored::StoredGroup;
pub use subscription::SubscriptionChanges;
use subscription::TopicsSeen;
use transactions::Producers;
pub use transactions::TransactionEnd;

/// What operators can set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupSettings {
    /// `offsets.retention`: offsets of a group that nobody has used for this time can expire, in ms.
    pub offsets_retention_ms: u64,
    /// `group.assignment.interval`: minimum time between two assignments of a group, in ms.
    pub assignment_interval_ms: u64,
    /// Maximum size of all groups of a shard, in bytes. Their memory is about twice as much. Queues get half as much besides.
    pub bytes_max: usize,
    /// A shard that has loaded much raises `bytes_max` to half as much again as it has loaded, but not beyond this.
    pub raised_bytes_max: usize,
    /// Whether `security.mode` is `on`.
    pub enforces_permissions: bool,
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1000,
            assignment_interval_ms: 100,
            bytes_max: 256 << 20,
            raised_bytes_max: 0,
            enforces_permissions: false,
        }
    }
}

/// The groups of a shard.
#[derive(Debug)]
pub struct Groups {
    settings: GroupSettings,
    groups: BTreeMap<GroupId, Group>,
    /// The sum of the weights of their ids.
    weight: usize,
    /// Size of what all groups have stored, in bytes.
    stored_bytes: usize,
    queues: Queues,
    producers: Producers,
    /// The group that holds each request, and the member that has sent it.
    held: BTreeMap<Ticket, (GroupId, MemberId)>,
    /// When groups have to be looked at.
    alarms: BTreeSet<(Moment, GroupId)>,
    topics: TopicsSeen,
    rounds: Rounds,
    deletions: Deletions,
    departures: Departures,
    rebalances: RebalanceLog,
    /// The groups of the last decision and the requests that it holds, in case that it is not written.
    last_decided: Vec<GroupId>,
    last_held: Vec<Ticket>,
    /// Requests that were held when their records were refused. The next tick answers them.
    failed: Vec<Ticket>,
}

/// A group.
#[derive(Debug, Default)]
struct Group {
    stored: StoredGroup,
    live: LiveGroup,
}

/// The protocol of a commit, and what only Kafka's has: see [`GroupRequest::CommitClassic`].
#[derive(Debug)]
struct CommitKind {
    dialect: Dialect,
    removed: BTreeSet<TopicPartition>,
    /// Name of a static member.
    instance_id: Option<String>,
    verified_from: Option<Moment>,
}

impl CommitKind {
    /// Highwater's own.
    const OWN: Self = Self {
        dialect: Dialect::Own,
        removed: BTreeSet::new(),
        instance_id: None,
        verified_from: None,
    };
}

/// A group whose stored state does not change while a decision is made.
type Parts<'a> = (&'a GroupId, &'a StoredGroup, &'a mut LiveGroup);

impl Groups {
    fn group(&mut self, group_id: &str) -> Option<Parts<'_>> {
        let this = (Bound::Included(group_id), Bound::Included(group_id));
        let (id, group) = self.groups.range_mut::<str, _>(this).next()?;
        Some((id, &group.stored, &mut group.live))
    }

    const fn effects<'a>(&self, at: &'a At<'a>) -> Effects<'a> {
        Effects::new(at, self.settings, self.topics.hash, self.stored_bytes)
    }

    /// Whether a request may add a group.
    fn creates_group(&self, request: &GroupRequest) -> bool {
        let adds = match request {
            GroupRequest::OfUser(_, heartbeat) => return self.creates_group(heartbeat),
            GroupRequest::Heartbeat { request, .. }
            | GroupRequest::HeartbeatWithChanges { request, .. } => {
                request.intent == GroupIntent::Join
            }
            GroupRequest::Commit(_)
            | GroupRequest::CommitClassic { .. }
            | GroupRequest::JoinClassic(_)
            | GroupRequest::JoinClassicOnly(_) => true,
            _ => false,
        };
        let is_new = |id: &str| !self.groups.contains_key(id);
        adds && request.group_id().is_some_and(is_new)
    }

    /// A new group is forgotten after the decision, unless somebody joins it.
    fn group_or_new(&mut self, group_id: &str) -> Parts<'_> {
        if !self.groups.contains_key(group_id) {
            self.weight += long_ids::weight(group_id);
            self.groups.insert(Arc::from(group_id), Group::default());
        }
        self.group(group_id).expect("it has just been added")
    }

    /// Carries out a request. `None`: it was answered already, or is held.
    fn carry_out(
        &mut self,
        ticket: Ticket,
        request: GroupRequest,
        effects: &mut Effects<'_>,
    ) -> Result<Option<GroupReply>, ShardError> {
        if self.creates_group(&request)
            && request.group_id().is_some_and(|id| self.queues.exists(id))
        {
            return Err(rejection(
                ErrorCode::InconsistentGroupProtocol,
                "a queue has this name",
            ));
        }
        Ok(Some(match request {
            GroupRequest::Queue(request) => {
                GroupReply::Queue(Box::new(self.ask_queues(*request, effects)?))
            }
            GroupRequest::Delete(name) if self.queues.exists(&name) => {
                self.delete_queue(name, effects)?
            }
            GroupRequest::Heartbeat {
                request,
                client_name,
                client_host,
            } => {
                check_group_id(&request.group_id)?;
                match request.intent {
                    GroupIntent::Join if self.departures.is_late(&request, effects.at.now) => {
                        return Err(heartbeat::overtaken());
                    }
                    GroupIntent::Join => {
                        self.group_or_new(&request.group_id);
                    }
                    GroupIntent::Leave | GroupIntent::LeaveForNow => {
                        self.departures.note(&request, effects.at.now);
                    }
                    GroupIntent::Stay => {}
                }
                let client = Client {
                    name: client_name,
                    host: client_host,
                };
                let Some(group) = self.group(&request.group_id) else {
                    return match request.intent {
                        GroupIntent::Leave | GroupIntent::LeaveForNow => {
                            Ok(Some(heartbeat::left()))
                        }
                        GroupIntent::Join | GroupIntent::Stay => Err(heartbeat::unknown_member()),
                    };
                };
                heartbeat::heartbeat(group, ticket, request, &client, effects)?;
                return Ok(None);
            }
            GroupRequest::HeartbeatWithChanges {
                mut request,
                changes,
                client_name,
                client_host,
            } => {
                let group = self.groups.get(request.group_id.as_str());
                let member = group
                    .filter(|_| request.intent != GroupIntent::Join)
                    .and_then(|group| group.stored.members.get(request.member_id.as_str()));
                request.subscription = changes.apply(member.map(|member| &**member));
                let request = GroupRequest::Heartbeat {
                    request,
                    client_name,
                    client_host,
                };
                return self.carry_out(ticket, request, effects);
            }
            GroupRequest::OfUser(user, heartbeat) => {
                effects.user = Some(user);
                return self.carry_out(ticket, *heartbeat, effects);
            }
            GroupRequest::Commit(mut request) => {
                let group = self.groups.get(request.group_id.as_str());
                offsets::resolve_advance(&mut request, group.map(|group| &group.stored));
                GroupReply::Commit(self.commit(request, &CommitKind::OWN, effects)?)
            }
            GroupRequest::CommitClassic {
                request,
                removed,
                instance_id,
                verified_from,
            } => {
                let kind = CommitKind {
                    dialect: Dialect::Kafka,
                    removed,
                    instance_id,
                    verified_from,
                };
                GroupReply::Commit(self.commit(request, &kind, effects)?)
            }
            GroupRequest::Fetch { group, stable_only } => {
                self.fetch(group, stable_only, Dialect::Own)
            }
            GroupRequest::FetchClassic { group, stable_only } => {
                self.fetch(group, stable_only, Dialect::Kafka)
            }
            GroupRequest::Describe(group_id) => {
                let group = self.group(&group_id);
                GroupReply::Describe(describe::describe(group_id, group, effects))
            }
            GroupRequest::List { states } => {
                GroupReply::List(describe::list(&self.groups, &states))
            }
            GroupRequest::Delete(group_id) => {
                self.deletions.add(ticket, Arc::from(group_id));
                self.deletions.go_on(&self.groups, effects);
                return Ok(None);
            }
            GroupRequest::DeleteOffsets(request) => {
                let group = self.group(&request.group_id);
                GroupReply::DeleteOffsets(offsets::delete(group, &request, Dialect::Own, effects)?)
            }
            GroupRequest::DeleteOffsetsClassic(request) => {
                let group = self.group(&request.group_id);
                GroupReply::DeleteOffsets(offsets::delete(
                    group,
                    &request,
                    Dialect::Kafka,
                    effects,
                )?)
            }
            GroupRequest::Lower(all) => GroupReply::Lower(cuts::lower(&self.groups, &all, effects)),
            GroupRequest::EndTransaction(end) => {
                let stored =
                    |group_id: &GroupId| self.groups.get(group_id).map(|group| &group.stored);
                self.producers.end(end, stored, effects)?;
                GroupReply::EndTransaction
            }
            GroupRequest::JoinClassic(request) => {
                check_group_id(&request.group_id)?;
                let group = self.group_or_new(&request.group_id);
                Classic::new(group, effects).join(ticket, request)?;
                return Ok(None);
            }
            GroupRequest::JoinClassicOnly(request) => {
                let group = self.groups.get(request.group_id.as_str());
                if group.is_some_and(|group| group.stored.engine() == Some(GroupEngine::Consumer)) {
                    let message = "the member may not describe a topic of its subscription";
                    return Err(rejection(ErrorCode::NotAuthorized, message));
                }
                return self.carry_out(ticket, GroupRequest::JoinClassic(request), effects);
            }
            GroupRequest::ClassicMembers(group_id) => {
                let group = self.groups.get(group_id.as_str());
                let members = group
                    .into_iter()
                    .flat_map(|group| group.stored.all_members());
                let members = members.filter(|(_, member)| classic::is_classic(member));
                GroupReply::ClassicMembers(members.map(|(id, _)| id.to_string()).collect())
            }
            GroupRequest::SyncClassic(request) => {
                let group = self.group(&request.sender.group_id);
                let group = group.ok_or_else(heartbeat::unknown_member)?;
                Classic::new(group, effects).sync(ticket, request)?;
                return Ok(None);
            }
            GroupRequest::HeartbeatClassic(sender) => {
                let group = self.group(&sender.group_id);
                let group = group.ok_or_else(heartbeat::unknown_member)?;
                Classic::new(group, effects).heartbeat(&sender)?
            }
            GroupRequest::LeaveClassic(request) => {
                let group = self.group(&request.group_id);
                let group = group.ok_or_else(heartbeat::unknown_member)?;
                Classic::new(group, effects).leave(&request)
            }
            GroupRequest::DescribeClassic(group_id) => {
                let group = self.group(&group_id).ok_or_else(offsets::group_not_found)?;
                GroupReply::DescribeClassic(Classic::new(group, effects).describe()?)
            }
        }))
    }

    fn fetch(&self, request: OffsetFetchGroup, stable_only: bool, dialect: Dialect) -> GroupReply {
        let group = self.groups.get(request.group_id.as_str());
        let stored = group.map(|group| &group.stored);
        GroupReply::Fetch(offsets::fetch(stored, request, stable_only, dialect))
    }

    fn commit(
        &mut self,
        request: OffsetCommitRequest,
        kind: &CommitKind,
        effects: &mut Effects<'_>,
    ) -> Result<OffsetCommitResponse, ShardError> {
        let (dialect, instance_id) = (kind.dialect, kind.instance_id.as_deref());
        // Old consumers of Kafka commit for the empty id by default, and a restore has to bring those offsets back.
        if !request.group_id.is_empty() || request.transaction.is_some() {
            check_group_id(&request.group_id)?;
        }
        let transaction = request.transaction.clone();
        let is_allowed = match (&request.member, self.group(&request.group_id)) {
            // Older clients do not name a member in a transaction.
            (None, _) => dialect == Dialect::Kafka && transaction.is_some(),
            (Some(member), Some(group)) => {
                classic::may_commit(group, member, instance_id, transaction.is_some(), effects)?
            }
            (Some(_), None) => false,
        };
        let group = self
            .group(&request.group_id)
            .map(|(_, stored, live)| (stored, live));
        let response =
            offsets::commit(group, request, &kind.removed, is_allowed, dialect, effects)?;
        if let Some(transaction) = &transaction {
            let stored = |group_id: &GroupId| self.groups.get(group_id).map(|group| &group.stored);
            let checked = self.producers.check(
                transaction,
                kind.verified_from,
                effects.records.iter(),
                stored,
            );
            if let Err(error) = checked {
                effects.records.clear();
                return Err(error);
            }
        }
        Ok(response)
    }

    /// Looks at a group at this time, or earlier.
    fn set_alarm(&mut self, group_id: &str, moment: Moment) {
        let this = (Bound::Included(group_id), Bound::Included(group_id));
        let Some((id, group)) = self.groups.range_mut::<str, _>(this).next() else {
            return;
        };
        if let Some(alarm) = group.live.alarm {
            if alarm <= moment {
                return;
            }
            self.alarms.remove(&(alarm, Arc::clone(id)));
        }
        group.live.alarm = Some(moment);
        self.alarms.insert((moment, Arc::clone(id)));
    }

    /// Forgets a group of which nothing is left.
    fn drop_if_empty(&mut self, group_id: &str) {
        let is_empty = |group: &Group| group.stored.is_empty() && group.live.is_empty();
        if self.groups.get(group_id).is_some_and(is_empty)
            && let Some((id, group)) = self.groups.remove_entry(group_id)
        {
            self.weight -= long_ids::weight(group_id);
            if let Some(alarm) = group.live.alarm {
                self.alarms.remove(&(alarm, id));
            }
        }
    }

    /// Notes which requests the decision holds and answers.
    fn conclude(&mut self, effects: Effects<'_>, group_id: Option<&str>) -> Decision<Self> {
        if let Some((id, _)) = group_id.and_then(|id| self.groups.get_key_value(id)) {
            for (ticket, member_id) in &effects.held {
                self.held
                    .insert(*ticket, (Arc::clone(id), Arc::clone(member_id)));
            }
        }
        self.last_held = effects.held.iter().map(|(ticket, _)| *ticket).collect();
        self.rebalances.decide(effects.rebalances, effects.at.now);
        for (ticket, _) in &effects.replies {
            self.held.remove(ticket);
        }
        if let Some(group_id) = group_id {
            if let Some(wake) = effects.wake {
                self.set_alarm(group_id, wake);
            }
            self.drop_if_empty(group_id);
        }
        let of_groups = effects.records.into_iter().map(OffsetsRecord::Group);
        let of_queues = effects.queue_records.into_iter().map(OffsetsRecord::Queue);
        Decision {
            records: of_groups.chain(of_queues).collect(),
            replies: effects.replies,
            expired: effects.expired,
            uptime: effects.uptime,
            ..Decision::default()
        }
    }
}

impl Machine for Groups {
    type Settings = GroupSettings;
    type Request = GroupRequest;
    type Reply = GroupReply;
    type Record = OffsetsRecord;

    fn new(settings: &GroupSettings) -> Self {
        Self {
            settings: *settings,
            groups: BTreeMap::new(),
            weight: 0,
            stored_bytes: 0,
            queues: Queues::new(settings.bytes_max / 2),
            producers: Producers::default(),
            held: BTreeMap::new(),
            alarms: BTreeSet::new(),
            topics: TopicsSeen::default(),
            rounds: Rounds::default(),
            deletions: Deletions::default(),
            departures: Departures::default(),
            rebalances: RebalanceLog::default(),
            last_decided: Vec::new(),
            last_held: Vec::new(),
            failed: Vec::new(),
        }
    }

    fn set_retentions(&mut self, retentions: Retentions) {
        self.settings.offsets_retention_ms = retentions.offsets_ms;
    }

    fn decide(&mut self, ticket: Ticket, request: GroupRequest, at: &At<'_>) -> Decision<Self> {
        self.topics.look(at);
        let mut effects = self.effects(at);
        let group_id = request.group_id().map(str::to_owned);
        let groups_max = match request {
            // Anybody can commit for groups that do not exist. Members can always form new ones.
            GroupRequest::Commit(_) | GroupRequest::CommitClassic { .. } => GROUPS_MAX / 2,
            _ => GROUPS_MAX,
        };
        if self.weight >= groups_max && self.creates_group(&request) {
            let message = "the coordinator has too many groups; delete those that are not used";
            let refused = GroupReply::Refused(rejection(ErrorCode::Busy, message));
            effects.respond(ticket, refused);
            return self.conclude(effects, None);
        }
        let timestamp = match &request {
            GroupRequest::EndTransaction(end) => end.decided,
            _ => None,
        };
        match self.carry_out(ticket, request, &mut effects) {
            Ok(Some(reply)) => effects.respond(ticket, reply),
            Ok(None) => {}
            Err(error) => effects.respond(ticket, GroupReply::Refused(error)),
        }
        self.last_decided = group_id.iter().map(|id| Arc::from(id.as_str())).collect();
        Decision {
            timestamp,
            ..self.conclude(effects, group_id.as_deref())
        }
    }

    fn apply(&mut self, record: OffsetsRecord) {
        let record = match record {
            OffsetsRecord::Group(record) => record,
            OffsetsRecord::Queue(record) => return self.queues.apply(record),
        };
        self.rebalances.written();
        self.rounds.on_change();
        let group_id = match self.groups.get_key_value(record.group_id()) {
            Some((group_id, _)) => Arc::clone(group_id),
            None => {
                self.weight += long_ids::weight(record.group_id());
                Arc::from(record.group_id())
            }
        };
        let group = self.groups.entry(Arc::clone(&group_id)).or_default();
        let bytes_before = group.stored.bytes();
        match &record {
            GroupRecord::PendingOffset { producer_id, .. } => {
                let producer_id = *producer_id;
                group.stored.apply(record);
                self.producers.note(&group_id, &group.stored, producer_id);
            }
            GroupRecord::Member {
                member_id,
                value: None,
                ..
            } => {
                group.live.sessions.remove(member_id.as_str());
                group.stored.apply(record);
                if group.stored.members.is_empty() {
                    group.live.assigned = None;
                }
            }
            _ => group.stored.apply(record),
        }
        group.live.rebalance.take_if(|it| it.is_over(&group.stored));
        self.stored_bytes = self.stored_bytes - bytes_before + group.stored.bytes();
        self.drop_if_empty(&group_id);
    }

    fn recall(&mut self, uptime: UptimeRecord) {
        self.rounds.uptime.recall(uptime);
    }

    fn tick(&mut self, at: &At<'_>) -> Decision<Self> {
        self.topics.look(at);
        if std::mem::take(&mut self.topics.are_new) {
            self.rounds.hurry();
        }
        let groups = &self.groups;
        self.rebalances.end(at.now, |group_id| {
            let group = groups.get(group_id);
            let state = group.map(|group| describe::state_of(&group.stored, &group.live));
            matches!(state, None | Some(GroupState::Stable | GroupState::Empty))
        });
        let mut effects = self.effects(at);
        self.deletions.go_on(&self.groups, &mut effects);
        for group_id in self.rounds.go_on(&self.groups, &mut effects) {
            if let Some((_, _, live)) = self.group(&group_id) {
                live.topics_may_differ = true;
            }
            self.set_alarm(&group_id, at.now);
        }
        let size = (self.weight, self.stored_bytes);
        self.rounds.free_capacity(&self.groups, size, &mut effects);
        self.producers.forget_old(at.now);
        for ticket in std::mem::take(&mut self.failed) {
            effects.respond(ticket, GroupReply::Refused(not_written()));
        }

        let later = (Moment::from_millis(at.now.millis() + 1), Arc::from(""));
        let later = self.alarms.split_off(&later);
        let due = std::mem::replace(&mut self.alarms, later);
        self.last_decided.clear();
        for (moment, group_id) in due {
            if effects.is_full(0) || effects.is_long() {
                self.alarms.insert((moment, group_id));
                continue;
            }
            let Some(group) = self.groups.get_mut(&group_id) else {
                continue;
            };
            group.live.alarm = None;
            periodic_work::visit((&group_id, &group.stored, &mut group.live), &mut effects);
            if let Some(wake) = effects.wake.take() {
                self.set_alarm(&group_id, wake);
            }
            self.drop_if_empty(&group_id);
            self.last_decided.push(group_id);
        }
        // Only a decision that is not full has capacity for their tombstones.
        if !effects.is_full(0) {
            effects.queue_records = self.queues.tick(at);
        }
        self.conclude(effects, None)
    }

    fn loaded(&mut self, at: &At<'_>) {
        // The groups may come from a coordinator with a larger budget, and their members must still be able to join. Taking the
        // ceiling keeps a later call, after a pause, from raising the limit again.
        let ceiling = std::mem::take(&mut self.settings.raised_bytes_max);
        let raised = ceiling.min(self.stored_bytes + self.stored_bytes / 2);
        self.settings.bytes_max = self.settings.bytes_max.max(raised);
        self.rounds.uptime.skip_pause();
        self.queues.begin_sessions(at.now);
        self.queues.raise_budget(ceiling / 2);
        let mut with_members = Vec::new();
        for (group_id, group) in &mut self.groups {
            let Group { stored, live } = group;
            live.topics_may_differ = true;
            live.rebalance = None;
            // Numbers of heartbeats stay: late requests are the most likely after a pause.
            for (id, session) in &mut live.sessions {
                let timeout = stored
                    .members
                    .get(id)
                    .map_or(0, |member| member.session_timeout_ms);
                let until = at.now.millis().saturating_add(timeout.into());
                session.restart(Moment::from_millis(until));
            }
            if !stored.members.is_empty() {
                with_members.push(Arc::clone(group_id));
            }
        }
        self.held.clear();
        self.failed.clear();
        self.deletions = Deletions::default();
        for group_id in with_members {
            self.set_alarm(&group_id, at.now);
        }
    }

    fn forget(&mut self, ticket: Ticket) {
        self.deletions.forget(ticket);
        self.failed.retain(|failed| *failed != ticket);
        if let Some((group_id, member_id)) = self.held.remove(&ticket)
            && let Some((_, stored, live)) = self.group(&group_id)
        {
            live.forget(stored, &member_id, ticket);
        }
    }

    fn refused(&mut self, _: &[Ticket], at: &At<'_>) {
        self.rebalances.refused();
        for ticket in std::mem::take(&mut self.last_held) {
            if self.held.contains_key(&ticket) {
                self.forget(ticket);
                self.failed.push(ticket);
            }
        }
        // Sessions and the stored state tell what is due. Only the comparison with the topics has to be repeated.
        for group_id in std::mem::take(&mut self.last_decided) {
            if let Some((_, _, live)) = self.group(&group_id) {
                live.topics_may_differ = true;
                live.assigned = None;
            }
            self.set_alarm(&group_id, at.now);
        }
    }

    fn reply_bytes(reply: &GroupReply) -> usize {
        reply.bytes()
    }
}

fn not_written() -> ShardError {
    rejection(
        ErrorCode::CoordinatorUnavailable,
        "the coordinator cannot write at the moment",
    )
}

impl ShardRecord for OffsetsRecord {
    fn key(&self) -> Bytes {
        Self::key(self)
    }

    fn value(&self) -> Option<Bytes> {
        Self::value(self)
    }

    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        Self::decode(key, value)
    }
}

#[cfg(test)]
mod tests;
