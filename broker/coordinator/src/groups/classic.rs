//! The classic protocol of Kafka (JoinGroup, SyncGroup): a member assigns the partitions, and the coordinator passes on bytes
//! that only members read.
//!
//! The stored state of a group is always a complete generation: its members, and their assignments once the leader has
//! written them. That members are joining the next generation is not stored. After a change of the coordinator they join
//! again.
//!
//! | state | the coordinator | it ends |
//! |---|---|---|
//! | Empty | has no members | with a join |
//! | Preparing | holds each `JoinGroup` | when all members have joined, or without the rest after the longest rebalance timeout |
//! | Completing | holds each `SyncGroup`, and refuses commits | when the leader's `SyncGroup` brings all assignments |
//! | Stable | returns the stored assignments | when a member leaves, the leader joins again, or a join has something new |
//!
//! A static member stays until its session ends, even if it misses a rebalance. After a restart it gets its old assignment, and its
//! predecessor is fenced.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{ClassicProtocol, GroupValue, MemberValue};
use highwater_protocol::ids::{GroupEpoch, TopicId};
use highwater_protocol::messages::{GroupEngine, GroupState};

use super::draft::{Draft, new_group};
use super::effects::{Effects, GroupId, MemberId, rejection};
use super::heartbeat::unknown_member;
use super::live::{LiveGroup, Session};
use super::offsets::group_not_found;
use super::stored::StoredGroup;
use crate::shard::ShardError;

pub mod consumer_protocol;
mod join;
pub(super) mod migration;
mod mixed;
mod next_generation;
mod rebalance;
mod sync;

use next_generation::NextGeneration;
pub(super) use sync::may_commit;

/// A member joins, or joins again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicJoin {
    /// The group.
    pub group_id: String,
    /// The member; empty if it has no id yet.
    pub member_id: String,
    /// An id that nobody has, for a member without one.
    pub fresh_member_id: String,
    /// Name of a static member.
    pub instance_id: Option<String>,
    /// The session timeout, in ms.
    pub session_timeout_ms: u32,
    /// Time in which all members have to join a new generation, in ms.
    pub rebalance_timeout_ms: u32,
    /// The type of the protocols.
    pub protocol_type: String,
    /// The protocols, the preferred one first.
    pub protocols: Vec<ClassicProtocol>,
    /// Name of the client.
    pub client_name: String,
    /// Address of the client.
    pub client_host: String,
    /// The client joins a second time with the id that it gets (from version 4 of JoinGroup on).
    pub joins_twice: bool,
    /// The client understands [`ClassicJoined::skip_assignment`] (from version 9 on).
    pub may_skip_assignment: bool,
}

/// The generation that a member has joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicJoined {
    /// The generation.
    pub generation: GroupEpoch,
    /// The type of the protocols.
    pub protocol_type: String,
    /// The protocol that all members support.
    pub protocol: String,
    /// The member that assigns the partitions.
    pub leader: String,
    /// The leader need not assign anything: the assignments are still good.
    pub skip_assignment: bool,
    /// The id of the member.
    pub member_id: String,
    /// For the leader: all members.
    pub members: Vec<ClassicMember>,
}

impl ClassicJoined {
    /// The response to a member of the generation in a draft.
    fn of(draft: &Draft<'_>, id: &str) -> Self {
        let value = &draft.value;
        Self {
            generation: value.epoch,
            protocol_type: value.protocol_type.clone(),
            protocol: value.assignor.clone(),
            leader: value.leader.clone(),
            skip_assignment: false,
            member_id: id.to_owned(),
            members: match value.leader == id {
                true => join::as_leader_sees(draft.members(), &value.assignor),
                false => Vec::new(),
            },
        }
    }
}

/// A member, as the leader of its group sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMember {
    /// The member.
    pub member_id: String,
    /// Name of a static member.
    pub instance_id: Option<String>,
    /// Its part of the chosen protocol.
    pub metadata: Bytes,
}

/// A member asks for its assignment. The leader brings all assignments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicSync {
    /// The member.
    pub sender: ClassicSender,
    /// The type of the protocols, if the client names it.
    pub protocol_type: Option<String>,
    /// The chosen protocol, if the client names it.
    pub protocol: Option<String>,
    /// The assignments by member id; empty unless the sender is the leader.
    pub assignments: Vec<(String, Bytes)>,
}

/// The assignment of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicSynced {
    /// The type of the protocols.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The assignment.
    pub assignment: Bytes,
}

/// A member that sends a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicSender {
    /// The group.
    pub group_id: String,
    /// Its generation.
    pub generation: GroupEpoch,
    /// The member.
    pub member_id: String,
    /// Name of a static member.
    pub instance_id: Option<String>,
}

/// Members leave, or an administrator removes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicLeave {
    /// The group.
    pub group_id: String,
    /// Member ids with instance ids. The member id may be empty if there is an instance id.
    pub members: Vec<(String, Option<String>)>,
}

/// A classic group with what only its members can read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicDescription {
    /// The group.
    pub value: GroupValue,
    /// Its state.
    pub state: ClassicState,
    /// The members, with those that are joining and without those that have left.
    pub members: Vec<(String, MemberValue)>,
}

/// The state of a classic group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClassicState {
    /// No members.
    Empty,
    /// Members are joining the next generation.
    Preparing,
    /// The leader is assigning the partitions.
    Completing,
    /// Every member can have its assignment.
    Stable,
}

impl From<ClassicState> for GroupState {
    fn from(state: ClassicState) -> Self {
        match state {
            ClassicState::Empty => Self::Empty,
            ClassicState::Preparing | ClassicState::Completing => Self::Assigning,
            ClassicState::Stable => Self::Stable,
        }
    }
}

/// Members are joining the next generation.
#[derive(Debug)]
pub(super) struct Rebalance {
    /// The generation that ends. When another one is stored, the rebalance is over.
    of: GroupEpoch,
    protocol_type: String,
    /// It does not end before: the first members of a group wait for others.
    ready_at: Moment,
    /// The latest `ready_at`.
    ready_until: Moment,
    /// Whoever has not joined by then is removed.
    until: Moment,
    pub(super) next: NextGeneration,
}

impl Rebalance {
    /// Whether another generation is stored than the one that it ends.
    pub(super) fn is_over(&self, stored: &StoredGroup) -> bool {
        self.of != generation(stored)
    }

    /// Whether what it has summed up about the members is right.
    pub(super) fn is_consistent(&self, stored: &StoredGroup) -> bool {
        self.next.is_consistent(stored)
    }
}

/// A classic group in a decision.
#[derive(Debug)]
pub(super) struct Classic<'a, 't> {
    group_id: &'a GroupId,
    stored: &'a StoredGroup,
    live: &'a mut LiveGroup,
    effects: &'a mut Effects<'t>,
}

impl<'a, 't> Classic<'a, 't> {
    pub(super) fn new(
        (group_id, stored, live): (&'a GroupId, &'a StoredGroup, &'a mut LiveGroup),
        effects: &'a mut Effects<'t>,
    ) -> Self {
        let mut group = Self {
            group_id,
            stored,
            live,
            effects,
        };
        if group.is_leaderless() {
            group.prepare(consumer_protocol::PROTOCOL_TYPE);
        }
        group
    }

    /// Whether the group is a consumer group, which classic members can be part of.
    fn is_mixed(&self) -> bool {
        self.stored.engine() == Some(GroupEngine::Consumer)
    }

    /// Whether the generation is that of a downgrade. Nobody would assign new partitions, so its members have to join again.
    fn is_leaderless(&self) -> bool {
        self.stored.engine() == Some(GroupEngine::Classic) && self.leads("")
    }

    pub(super) fn state(&self) -> ClassicState {
        state(self.stored, self.live)
    }

    /// The protocol of the stored generation.
    fn chosen(&self) -> &'a str {
        let value = self.stored.value.as_ref();
        value.map_or("", |value| &value.assignor)
    }

    /// Whether a member leads the stored generation.
    fn leads(&self, id: &str) -> bool {
        let value = self.stored.value.as_ref();
        value.is_some_and(|value| value.leader == id)
    }

    /// The topics to which members subscribe, also those that are joining. `None` if a subscription cannot be read.
    ///
    /// # Errors
    /// `GroupNotEmpty` if the members are not consumers.
    pub(super) fn subscribed(&self) -> Result<Option<BTreeSet<TopicId>>, ShardError> {
        if self.protocol_type() != consumer_protocol::PROTOCOL_TYPE {
            return Err(rejection(
                ErrorCode::GroupNotEmpty,
                "the group has members that are not consumers: stop them first",
            ));
        }
        let mut subscribed = BTreeSet::new();
        for (_, member) in self.next_members() {
            for protocol in &member.protocols {
                match consumer_protocol::subscribed(&protocol.metadata, self.effects.at.cluster) {
                    Some(topics) => subscribed.extend(topics),
                    None => return Ok(None),
                }
            }
        }
        Ok(Some(subscribed))
    }

    /// Describes the group with what only its members can read. A group that never had members is a classic one as well.
    ///
    /// # Errors
    /// `GroupNotFound` if its members use the other protocol, or its last ones did.
    pub(super) fn describe(&self) -> Result<ClassicDescription, ShardError> {
        let (stored, state) = (self.stored.value.as_ref(), self.state());
        let was_other = stored.is_some_and(|value| value.engine != GroupEngine::Classic);
        if self.is_mixed() || (was_other && state == ClassicState::Empty) {
            return Err(group_not_found());
        }
        let members = self.next_members().into_iter().map(|(id, member)| {
            let mut member = member.clone();
            if let Some(present) = self.stored.members.get(id) {
                member.assignment = present.assignment.clone();
            }
            (id.to_string(), member)
        });
        Ok(ClassicDescription {
            value: GroupValue {
                engine: GroupEngine::Classic,
                protocol_type: self.protocol_type().to_owned(),
                ..stored.cloned().unwrap_or_else(new_group)
            },
            state,
            members: members.collect(),
        })
    }

    /// The member that sends a request. Its session begins again.
    fn sender(&mut self, sender: &ClassicSender) -> Result<&'a MemberValue, ShardError> {
        let id = sender.member_id.as_str();
        check_instance(self.stored, self.live, id, sender.instance_id.as_deref())?;
        let member = self.stored.members.get(id);
        if !self.knows(id) || member.is_some_and(|member| !is_classic(member)) {
            return Err(unknown_member());
        }
        let generation = match member {
            Some(member) if self.is_mixed() => member.epoch,
            _ => generation(self.stored),
        };
        if sender.generation != generation {
            let message = format!(
                "the group is in generation {generation}, not in {}",
                sender.generation
            );
            return Err(rejection(ErrorCode::IllegalGeneration, message));
        }
        // A new member waits for its first generation.
        let member = member.ok_or_else(rebalance_in_progress)?;
        let session = self.live.sessions.entry(Arc::from(id));
        let session = session.or_insert_with(|| Session::until(self.effects.at.now));
        session.renew(Some(member), self.effects);
        Ok(member)
    }
}

/// Whether a member uses the classic protocol, whichever its group has.
pub(super) fn is_classic(member: &MemberValue) -> bool {
    !member.protocols.is_empty()
}

/// The generation of a group.
fn generation(stored: &StoredGroup) -> GroupEpoch {
    stored
        .value
        .as_ref()
        .map_or(GroupEpoch::ZERO, |value| value.epoch)
}

pub(super) fn rebalance_in_progress() -> ShardError {
    rejection(
        ErrorCode::RebalanceInProgress,
        "the members are joining a new generation: join it",
    )
}

pub(super) fn fenced() -> ShardError {
    rejection(
        ErrorCode::FencedInstance,
        "another member has taken over the instance id",
    )
}

/// The state of a classic group.
pub(super) fn state(stored: &StoredGroup, live: &LiveGroup) -> ClassicState {
    if live.rebalance.is_some() {
        return ClassicState::Preparing;
    }
    match &stored.value {
        Some(value) if !stored.members.is_empty() => {
            // The stored assignments may be those of an earlier generation.
            if value.target_epoch < value.epoch {
                ClassicState::Completing
            } else {
                ClassicState::Stable
            }
        }
        _ => ClassicState::Empty,
    }
}

/// Checks that the instance id of a static member still belongs to it.
///
/// # Errors
/// `FencedInstance` if it belongs to another member, and `UnknownMember` if to none.
pub(super) fn check_instance(
    stored: &StoredGroup,
    live: &LiveGroup,
    member_id: &str,
    instance_id: Option<&str>,
) -> Result<(), ShardError> {
    let Some(instance_id) = instance_id else {
        return Ok(());
    };
    match holder(stored, live, instance_id) {
        Some(holder) if **holder != *member_id => Err(fenced()),
        Some(_) => Ok(()),
        None => Err(unknown_member()),
    }
}

/// The member with this instance id.
pub(super) fn holder<'a>(
    stored: &'a StoredGroup,
    live: &'a LiveGroup,
    instance: &str,
) -> Option<&'a MemberId> {
    match &live.rebalance {
        Some(rebalance) => rebalance.next.holder(stored, instance),
        None => stored.holders(instance).next(),
    }
}
