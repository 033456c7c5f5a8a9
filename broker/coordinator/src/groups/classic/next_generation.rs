//! The members of the generation that a rebalance is forming: those that wait for the response to their join, and those of the
//! stored generation that have not left.
//!
//! The stored members do not change while it exists, because whatever changes them also ends the rebalance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::group_record::MemberValue;

use crate::groups::effects::MemberId;
use crate::groups::limits::MEMBERS_MAX;
use crate::groups::stored::StoredGroup;
use crate::groups::totals::{Instances, Totals};
use crate::shard::Ticket;

/// The members of the next generation, as far as they are known.
#[derive(Debug)]
pub(in crate::groups) struct NextGeneration {
    /// The members that have sent a join, also if they do not wait any more.
    joined: BTreeMap<MemberId, Joining>,
    /// Members of the ending generation that have left, or were replaced.
    left: BTreeSet<MemberId>,
    /// The sender of each join that waits for its response.
    waiting: BTreeMap<Ticket, MemberId>,
    /// The static members of `joined`.
    instances: Instances,
    /// The sums over [`Self::members`].
    totals: Totals,
}

#[derive(Debug)]
struct Joining {
    /// Its request; `None` if the sender has gone.
    ticket: Option<Ticket>,
    member: MemberValue,
    /// Order of arrival.
    order: usize,
}

impl NextGeneration {
    /// Before any member has joined or left.
    pub(super) fn after(stored: &StoredGroup) -> Self {
        Self {
            joined: BTreeMap::new(),
            left: BTreeSet::new(),
            waiting: BTreeMap::new(),
            instances: Instances::default(),
            totals: stored.totals().clone(),
        }
    }

    pub(super) const fn totals(&self) -> &Totals {
        &self.totals
    }

    pub(super) const fn left(&self) -> &BTreeSet<MemberId> {
        &self.left
    }

    pub(super) fn member<'a>(
        &'a self,
        stored: &'a StoredGroup,
        id: &str,
    ) -> Option<&'a MemberValue> {
        match self.joined.get(id) {
            Some(joining) if joining.ticket.is_some() => Some(&joining.member),
            _ if self.left.contains(id) => None,
            _ => stored.members.get(id).map(|member| &**member),
        }
    }

    pub(super) fn members<'a>(
        &'a self,
        stored: &'a StoredGroup,
    ) -> BTreeMap<&'a MemberId, &'a MemberValue> {
        let ids = stored.members.keys().chain(self.joined.keys());
        ids.filter_map(|id| Some((id, self.member(stored, id)?)))
            .collect()
    }

    /// Whether the member may join again. That includes a new one whose first join no longer waits.
    pub(super) fn knows(&self, stored: &StoredGroup, id: &str) -> bool {
        self.joined.contains_key(id) || self.member(stored, id).is_some()
    }

    /// The member with this instance id.
    pub(super) fn holder<'a>(
        &'a self,
        stored: &'a StoredGroup,
        instance: &str,
    ) -> Option<&'a MemberId> {
        let staying = stored
            .holders(instance)
            .filter(|id| !self.left.contains(*id));
        self.instances.holders(instance).chain(staying).next()
    }

    /// Whether this member has joined, and still waits for the response.
    pub(super) fn is_waiting(&self, id: &str) -> bool {
        let joining = self.joined.get(id);
        joining.is_some_and(|joining| joining.ticket.is_some())
    }

    pub(in crate::groups) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn are_all_waiting(&self) -> bool {
        self.waiting.len() == self.totals.members
    }

    /// Adds a member that waits for the response. Returns its earlier join, if that still waits.
    pub(super) fn join(
        &mut self,
        stored: &StoredGroup,
        id: &MemberId,
        member: MemberValue,
        ticket: Ticket,
    ) -> Option<Ticket> {
        if self.joined.len() >= MEMBERS_MAX && self.joined.len() > self.waiting.len() {
            let gone = self
                .joined
                .extract_if(.., |_, joining| joining.ticket.is_none());
            gone.for_each(|(id, joining)| self.instances.remove(&id, &joining.member));
        }
        let joining = Joining {
            ticket: Some(ticket),
            member,
            order: self.joined.len(),
        };
        self.change(stored, id, |this| {
            let earlier = this.remove_join(id);
            this.instances.add(id, &joining.member);
            this.waiting.insert(ticket, Arc::clone(id));
            this.joined.insert(Arc::clone(id), joining);
            earlier
        })
    }

    /// Removes a member. Returns its join, if that still waits.
    pub(super) fn leave(&mut self, stored: &StoredGroup, id: &MemberId) -> Option<Ticket> {
        self.change(stored, id, |this| {
            if stored.members.contains_key(id) {
                this.left.insert(Arc::clone(id));
            }
            this.remove_join(id)
        })
    }

    /// Ends the wait of a join. Returns its place in the order of arrival, its sender, and what that has said about itself.
    pub(in crate::groups) fn take(
        &mut self,
        stored: &StoredGroup,
        ticket: Ticket,
    ) -> Option<(usize, MemberId, MemberValue)> {
        let id = self.waiting.remove(&ticket)?;
        self.change(stored, &id, |this| {
            let joining = this.joined.get_mut(&id)?;
            joining.ticket = None;
            // Their size no longer counts against the limit, and the member's next join has them again.
            let protocols = std::mem::take(&mut joining.member.protocols);
            let member = MemberValue {
                protocols,
                ..joining.member.clone()
            };
            Some((joining.order, Arc::clone(&id), member))
        })
    }

    /// Ends the wait of all joins, and returns them in the order of their arrival.
    pub(super) fn take_all(
        &mut self,
        stored: &StoredGroup,
    ) -> Vec<(MemberId, Ticket, MemberValue)> {
        let tickets: Vec<Ticket> = self.waiting.keys().copied().collect();
        let joins = tickets.into_iter().filter_map(|ticket| {
            let (order, id, member) = self.take(stored, ticket)?;
            Some(((order, Arc::clone(&id)), (id, ticket, member)))
        });
        joins.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    fn remove_join(&mut self, id: &MemberId) -> Option<Ticket> {
        let joining = self.joined.remove(id)?;
        self.instances.remove(id, &joining.member);
        joining
            .ticket
            .inspect(|ticket| drop(self.waiting.remove(ticket)))
    }

    /// Makes a change that concerns one member, and keeps the totals right.
    fn change<T>(
        &mut self,
        stored: &StoredGroup,
        id: &str,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let mut totals = std::mem::take(&mut self.totals);
        if let Some(before) = self.member(stored, id) {
            totals.subtract(id, before);
        }
        let result = change(self);
        if let Some(after) = self.member(stored, id) {
            totals.add(id, after);
        }
        self.totals = totals;
        result
    }

    /// Whether the totals are those of the members.
    pub(super) fn is_consistent(&self, stored: &StoredGroup) -> bool {
        let mut totals = Totals::default();
        for (id, member) in self.members(stored) {
            totals.add(id, member);
        }
        totals == self.totals
    }
}
