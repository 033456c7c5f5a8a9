//! Changes of a group that a decision is about to make. They lie on top of the stored state, which changes only when the
//! records have been appended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::group_record::{
    GroupRecord, GroupValue, MemberValue, TargetValue, TopicPartition,
};
use highwater_protocol::ids::{GroupEpoch, Timestamp};
use highwater_protocol::messages::GroupEngine;

use super::effects::{Effects, GroupId, MemberId};
use super::limits::{
    ID_BYTES_MAX, check_members, excess_bytes, member_bytes, shorten, target_bytes,
};
use super::rebalances::RebalanceReason;
use super::stored::{StoredGroup, owned_by};
use super::subscription::TopicSizes;
use crate::shard::ShardError;

/// The next state of a group.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    group_id: &'a GroupId,
    stored: &'a StoredGroup,
    pub(super) value: GroupValue,
    members: BTreeMap<MemberId, Option<Box<MemberValue>>>,
    targets: BTreeMap<MemberId, Option<Vec<TopicPartition>>>,
    owners: BTreeMap<TopicPartition, Option<MemberId>>,
    /// Why a new assignment is due, if it was not before.
    pub(super) rebalance: Option<RebalanceReason>,
    /// Size of the changes, in bytes; never too low.
    pub(super) bytes: usize,
}

/// A group before its first member.
pub(super) const fn new_group() -> GroupValue {
    GroupValue {
        engine: GroupEngine::Consumer,
        epoch: GroupEpoch::ZERO,
        target_epoch: GroupEpoch::ZERO,
        assignor: String::new(),
        topics_hash: 0,
        empty_since: None,
        protocol_type: String::new(),
        leader: String::new(),
    }
}

/// A member that has just joined, before it says what it wants.
pub(super) fn new_member(
    client_name: &str,
    client_host: &str,
    session_timeout_ms: u32,
    rebalance_timeout_ms: u32,
) -> MemberValue {
    MemberValue {
        instance_id: None,
        rack: None,
        client_name: shorten(client_name, ID_BYTES_MAX),
        client_host: shorten(client_host, ID_BYTES_MAX),
        session_timeout_ms,
        rebalance_timeout_ms,
        epoch: GroupEpoch::ZERO,
        previous_epoch: GroupEpoch::ZERO,
        is_away: false,
        topics: Vec::new(),
        pattern: None,
        assignor: None,
        assigned: Vec::new(),
        revoking: Vec::new(),
        protocols: Vec::new(),
        assignment: bytes::Bytes::new(),
    }
}

impl<'a> Draft<'a> {
    pub(super) fn new(group_id: &'a GroupId, stored: &'a StoredGroup) -> Self {
        Self {
            group_id,
            stored,
            value: stored.value.clone().unwrap_or_else(new_group),
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            owners: BTreeMap::new(),
            rebalance: None,
            bytes: 0,
        }
    }

    pub(super) fn member(&self, id: &str) -> Option<&MemberValue> {
        match self.members.get(id) {
            Some(changed) => changed.as_deref(),
            None => self.stored.members.get(id).map(|member| &**member),
        }
    }

    /// All members, in no particular order.
    pub(super) fn members(&self) -> impl Iterator<Item = (&MemberId, &MemberValue)> {
        let stored = self.stored.all_members();
        let unchanged = stored.filter(|(id, _)| !self.members.contains_key(*id));
        let changed = self.members.iter();
        unchanged.chain(changed.filter_map(|(id, member)| Some((id, member.as_deref()?))))
    }

    pub(super) fn has_members(&self) -> bool {
        self.members().next().is_some()
    }

    /// Checks that the group may have one more member.
    pub(super) fn check_members(&self) -> Result<(), ShardError> {
        let changed = self.members.iter();
        let replaced = changed.filter(|(id, _)| self.stored.members.contains_key(*id));
        let unchanged = self.stored.members.len() - replaced.count();
        let written = self.members.values().flatten().count();
        check_members(self.group_id, unchanged + written)
    }

    /// The member other than `id` that has this instance id. A draft gives no member an instance id before it asks this.
    pub(super) fn other_holder(
        &self,
        instance: &str,
        id: &str,
    ) -> Option<(MemberId, &MemberValue)> {
        let mut others = self
            .stored
            .holders(instance)
            .filter(|other| ***other != *id);
        others.find_map(|other| Some((Arc::clone(other), self.member(other)?)))
    }

    /// The different patterns that the members other than `id` had before this decision.
    pub(super) fn patterns_of_others(&self, id: &str) -> BTreeSet<&'a str> {
        let own = self.stored.members.get(id);
        let own = own.and_then(|member| member.pattern.as_deref());
        self.stored.totals().patterns_of_others(own)
    }

    /// Size of what the members said about themselves before this decision, in bytes.
    pub(super) const fn profiles_bytes(&self) -> usize {
        self.stored.totals().profiles_bytes
    }

    /// The partitions that a member shall own.
    pub(super) fn target(&self, id: &str) -> &[TopicPartition] {
        match self.targets.get(id) {
            Some(changed) => changed.as_deref().unwrap_or_default(),
            None => self.stored.targets.get(id).map_or(&[], |target| target),
        }
    }

    /// The topics of all members' targets before this decision.
    pub(super) fn last_assigned(&self) -> TopicSizes {
        let mut sizes = BTreeMap::new();
        for at in self.stored.targets.values().flatten() {
            let size = sizes.entry(at.topic_id).or_insert(0);
            *size = (at.partition.get() as usize + 1).max(*size);
        }
        sizes.into_iter().collect()
    }

    pub(super) fn owner(&self, at: TopicPartition) -> Option<&MemberId> {
        match self.owners.get(&at) {
            Some(changed) => changed.as_ref(),
            None => self.stored.owner(at),
        }
    }

    /// The partitions that lose their owner.
    pub(super) fn freed(&self) -> impl Iterator<Item = TopicPartition> {
        let owners = self.owners.iter();
        owners.filter_map(|(at, owner)| owner.is_none().then_some(*at))
    }

    /// Adds or replaces a member, or removes it, with its target.
    pub(super) fn put_member(&mut self, id: &MemberId, member: Option<MemberValue>) {
        let changed = self.members.remove(id);
        let old = match &changed {
            Some(changed) => changed.as_deref(),
            None => self.stored.members.get(id).map(|member| &**member),
        };
        for owned in old.into_iter().flat_map(owned_by) {
            if self.owner(owned.at) == Some(id) {
                self.owners.insert(owned.at, None);
            }
        }
        for owned in member.iter().flat_map(owned_by) {
            self.owners.insert(owned.at, Some(Arc::clone(id)));
        }
        self.bytes += excess_bytes(self.group_id);
        match &member {
            Some(member) => self.bytes += member_bytes(id, member),
            None => self.put_target(id, None),
        }
        self.members.insert(Arc::clone(id), member.map(Box::new));
    }

    pub(super) fn put_target(&mut self, id: &MemberId, target: Option<Vec<TopicPartition>>) {
        self.bytes += excess_bytes(self.group_id);
        self.bytes += target_bytes(id, target.as_ref().map_or(0, Vec::len));
        self.targets.insert(Arc::clone(id), target);
    }

    /// Removes members. Their partitions are free at once.
    pub(super) fn remove_members(
        &mut self,
        ids: &[MemberId],
        reason: RebalanceReason,
        wall: Timestamp,
    ) {
        if ids.is_empty() {
            return;
        }
        for id in ids {
            self.put_member(id, None);
        }
        if self.has_members() {
            self.raise_epoch(reason);
        } else {
            self.value.target_epoch = self.value.epoch;
            self.value.empty_since = Some(wall);
        }
    }

    /// The group has changed: a new assignment is due. Further changes before the assignment need no epoch of their own, so
    /// that no client can use up the epochs.
    pub(super) fn raise_epoch(&mut self, reason: RebalanceReason) {
        if self.value.epoch == self.value.target_epoch {
            self.rebalance = Some(reason);
            self.value.epoch = GroupEpoch::new(self.value.epoch.get().saturating_add(1));
        }
    }

    /// Writes what has changed.
    pub(super) fn write(self, effects: &mut Effects<'_>) {
        let Self {
            group_id,
            stored,
            value,
            members,
            targets,
            rebalance,
            ..
        } = self;
        let rebalance = rebalance.map(|reason| (Arc::clone(group_id), reason));
        effects.rebalances.extend(rebalance);
        let group_id = || group_id.to_string();
        if stored.value.as_ref() != Some(&value) && (stored.value.is_some() || !members.is_empty())
        {
            effects.write(GroupRecord::Group {
                group_id: group_id(),
                value: Some(value),
            });
        }
        for (id, member) in members {
            if stored.members.get(&id) != member.as_ref() {
                effects.write(GroupRecord::Member {
                    group_id: group_id(),
                    member_id: id.to_string(),
                    value: member,
                });
            }
        }
        for (id, target) in targets {
            if stored.targets.get(&id) != target.as_ref() {
                effects.write(GroupRecord::Target {
                    group_id: group_id(),
                    member_id: id.to_string(),
                    value: target.map(|partitions| TargetValue { partitions }),
                });
            }
        }
    }
}
