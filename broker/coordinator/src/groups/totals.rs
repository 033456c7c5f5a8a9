//! Sums and indexes over the members of a group. With them, no request passes over all members, so the cost of a rebalance grows
//! with the size of the group and not with its square.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::group_record::MemberValue;

use super::effects::MemberId;
use super::limits::profile_bytes;

/// Sums over a set of members.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) members: usize,
    pub(super) classic_members: usize,
    /// Size of what the members say about themselves, in bytes.
    pub(super) profiles_bytes: usize,
    /// The number of members that support each classic protocol.
    protocols: BTreeMap<String, usize>,
    /// The number of members that subscribe to each pattern.
    patterns: BTreeMap<String, usize>,
}

impl Totals {
    pub(super) fn add(&mut self, id: &str, member: &MemberValue) {
        self.count(id, member, |sum, part| sum + part);
    }

    /// Takes away what [`Self::add`] has added for the same arguments.
    pub(super) fn subtract(&mut self, id: &str, member: &MemberValue) {
        self.count(id, member, |sum, part| sum - part);
    }

    fn count(&mut self, id: &str, member: &MemberValue, combine: fn(usize, usize) -> usize) {
        self.members = combine(self.members, 1);
        let is_classic = !member.protocols.is_empty();
        self.classic_members = combine(self.classic_members, is_classic.into());
        self.profiles_bytes = combine(self.profiles_bytes, profile_bytes(id, member));
        let count_name = |counts: &mut BTreeMap<String, usize>, name: &str| {
            let entry = counts.remove_entry(name);
            let (name, count) = entry.unwrap_or_else(|| (name.to_owned(), 0));
            if let count @ 1.. = combine(count, 1) {
                counts.insert(name, count);
            }
        };
        // A member may name a protocol twice.
        let names = member.protocols.iter().map(|protocol| &*protocol.name);
        for name in names.collect::<BTreeSet<_>>() {
            count_name(&mut self.protocols, name);
        }
        if let Some(pattern) = &member.pattern {
            count_name(&mut self.patterns, pattern);
        }
    }

    /// The number of members that support a classic protocol.
    pub(super) fn supporters(&self, protocol: &str) -> usize {
        self.protocols.get(protocol).copied().unwrap_or(0)
    }

    /// The different patterns of all members but one, whose pattern is `own`.
    pub(super) fn patterns_of_others(&self, own: Option<&str>) -> BTreeSet<&str> {
        let patterns = self.patterns.iter();
        let patterns = patterns.filter(|(pattern, count)| **count > 1 || own != Some(pattern));
        patterns.map(|(pattern, _)| pattern.as_str()).collect()
    }
}

/// Static members by their instance ids. An id can have two members for a moment, because the record of its new member may
/// precede the tombstone of its earlier one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Instances(BTreeSet<(String, MemberId)>);

impl Instances {
    pub(super) fn add(&mut self, id: &MemberId, member: &MemberValue) {
        if let Some(instance) = &member.instance_id {
            self.0.insert((instance.clone(), Arc::clone(id)));
        }
    }

    pub(super) fn remove(&mut self, id: &MemberId, member: &MemberValue) {
        if let Some(instance) = &member.instance_id {
            self.0.remove(&(instance.clone(), Arc::clone(id)));
        }
    }

    /// The members with this instance id.
    pub(super) fn holders(&self, instance: &str) -> impl Iterator<Item = &MemberId> {
        let from = self.0.range((instance.to_owned(), MemberId::default())..);
        from.map_while(move |(known, id)| (known == instance).then_some(id))
    }
}
