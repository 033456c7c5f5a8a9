//! The durable state of a group: the part of the shard's map that belongs to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::group_record::{
    GroupRecord, GroupValue, MemberValue, OffsetValue, OwnedPartition, PendingOffsetValue,
    TargetValue, TopicPartition,
};
use highwater_protocol::ids::{ProducerId, Timestamp};
use highwater_protocol::messages::{GroupEngine, GroupState};

use super::effects::MemberId;
use super::limits::stored_bytes;
use super::mutant::{Mutant, mutate};
use super::totals::{Instances, Totals};

/// The durable state of a group. It changes only in [`StoredGroup::apply`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StoredGroup {
    pub(super) value: Option<GroupValue>,
    pub(super) members: BTreeMap<MemberId, Box<MemberValue>>,
    /// The partitions that each member shall own.
    pub(super) targets: BTreeMap<MemberId, Vec<TopicPartition>>,
    pub(super) offsets: BTreeMap<TopicPartition, OffsetValue>,
    /// Offsets in open transactions.
    pub(super) pending: BTreeMap<(ProducerId, TopicPartition), PendingOffsetValue>,
    /// The owner of every partition that has one. It follows from the members.
    owners: BTreeMap<TopicPartition, MemberId>,
    /// These two follow from the members, too.
    totals: Totals,
    instances: Instances,
    /// Size of everything above. It follows from the records.
    bytes: usize,
}

/// Replaces the value of a key; `None` removes it. Returns the value before.
fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

impl StoredGroup {
    /// Whether nothing is stored.
    pub(super) fn is_empty(&self) -> bool {
        self.value.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
            && self.offsets.is_empty()
            && self.pending.is_empty()
    }

    /// Applies a record of this group. Only the state of its key changes, and what follows from it.
    pub(super) fn apply(&mut self, mut record: GroupRecord) {
        self.bytes += stored_bytes(&record);
        // The record gets the value that was there before.
        match &mut record {
            GroupRecord::Group { value, .. } => std::mem::swap(&mut self.value, value),
            GroupRecord::Member {
                member_id, value, ..
            } => *value = self.apply_member(member_id, value.take()),
            GroupRecord::Target {
                member_id, value, ..
            } => {
                let id = self.member_id(member_id);
                let next = value.take().map(|value| value.partitions);
                let before = replace(&mut self.targets, id, next);
                *value = before.map(|partitions| TargetValue { partitions });
            }
            GroupRecord::Offset { at, value, .. } => {
                *value = replace(&mut self.offsets, *at, value.take());
            }
            GroupRecord::PendingOffset {
                producer_id,
                at,
                value,
                ..
            } => *value = replace(&mut self.pending, (*producer_id, *at), value.take()),
        }
        self.bytes -= stored_bytes(&record);
    }

    fn apply_member(
        &mut self,
        member_id: &str,
        value: Option<Box<MemberValue>>,
    ) -> Option<Box<MemberValue>> {
        let id = self.member_id(member_id);
        let before = self.members.remove(&id);
        if let Some(old) = &before {
            self.totals.subtract(&id, old);
            self.instances.remove(&id, old);
            for owned in owned_by(old) {
                // The new owner's record may be the earlier one.
                let is_owner = mutate!(
                    self.owners.get(&owned.at) == Some(&id),
                    OwnerLostWhenReassigned => true
                );
                if is_owner {
                    self.owners.remove(&owned.at);
                }
            }
        }
        if let Some(new) = value {
            self.totals.add(&id, &new);
            self.instances.add(&id, &new);
            for owned in owned_by(&new) {
                self.owners.insert(owned.at, Arc::clone(&id));
            }
            self.members.insert(id, new);
        }
        before
    }

    /// The id in the form that the maps share.
    fn member_id(&self, member_id: &str) -> MemberId {
        let known = self.members.get_key_value(member_id).map(|(id, _)| id);
        let known = known.or_else(|| self.targets.get_key_value(member_id).map(|(id, _)| id));
        known.map_or_else(|| Arc::from(member_id), Arc::clone)
    }

    /// All members, by id.
    pub(super) fn all_members(&self) -> impl Iterator<Item = (&MemberId, &MemberValue)> {
        self.members.iter().map(|(id, member)| (id, &**member))
    }

    /// The owner of a partition.
    pub(super) fn owner(&self, at: TopicPartition) -> Option<&MemberId> {
        self.owners.get(&at)
    }

    /// The number of partitions with an owner.
    pub(super) fn owner_count(&self) -> usize {
        self.owners.len()
    }

    /// The sums over all members.
    pub(super) const fn totals(&self) -> &Totals {
        &self.totals
    }

    /// The members with this instance id.
    pub(super) fn holders(&self, instance: &str) -> impl Iterator<Item = &MemberId> {
        self.instances.holders(instance)
    }

    /// Size of the group's records, in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The later of the last commit and the time when the last member left; `None` without committed offsets.
    pub(super) fn last_use(&self) -> Option<Timestamp> {
        let commits = self.offsets.values().map(|offset| offset.committed_at);
        let last_commit = commits.max()?;
        let emptied = self.value.as_ref().and_then(|value| value.empty_since);
        Some(emptied.map_or(last_commit, |emptied| emptied.max(last_commit)))
    }

    /// The group's engine, while it has members.
    pub(super) fn engine(&self) -> Option<GroupEngine> {
        let value = self.value.as_ref()?;
        (!self.members.is_empty()).then_some(value.engine)
    }

    /// The state of a group with members that exchange partitions.
    pub(super) fn state(&self) -> GroupState {
        let Some(value) = self.value.as_ref().filter(|_| !self.members.is_empty()) else {
            return GroupState::Empty;
        };
        let is_settled = |(id, member): (&MemberId, &MemberValue)| {
            let shall_own = self.targets.get(id).map_or(0, Vec::len);
            member.epoch == value.target_epoch
                && member.revoking.is_empty()
                && member.assigned.len() == shall_own
        };
        if value.target_epoch < value.epoch {
            GroupState::Assigning
        } else if self.all_members().all(is_settled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Whether an offset of this partition is part of an open transaction.
    pub(super) fn is_pending(&self, at: TopicPartition) -> bool {
        self.pending.keys().any(|(_, pending)| *pending == at)
    }
}

/// All partitions that a member owns, also those that it has to give up.
pub(super) fn owned_by(member: &MemberValue) -> impl Iterator<Item = &OwnedPartition> {
    member.assigned.iter().chain(&member.revoking)
}

/// The place of a partition in a sorted list of owned ones.
pub(super) fn find(owned: &[OwnedPartition], at: TopicPartition) -> Option<&OwnedPartition> {
    let place = owned.binary_search_by_key(&at, |owned| owned.at).ok()?;
    Some(&owned[place])
}
