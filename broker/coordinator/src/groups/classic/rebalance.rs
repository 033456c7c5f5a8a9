//! The way from one generation to the next: all members join, or are removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::group_record::MemberValue;
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::GroupEngine;

use super::consumer_protocol::PROTOCOL_TYPE;
use super::next_generation::NextGeneration;
use super::{Classic, ClassicJoined, ClassicState, Rebalance, generation, rebalance_in_progress};
use crate::groups::GroupReply;
use crate::groups::draft::Draft;
use crate::groups::effects::MemberId;
use crate::groups::heartbeat::unknown_member;
use crate::groups::live::Session;
use crate::groups::rebalances::RebalanceReason;
use crate::groups::totals::Totals;
use crate::shard::ShardError;

/// The first members of a group wait this long for others, in ms. Each new one prolongs it.
const FIRST_WAIT_MS: u64 = 500;
/// But not beyond this time, in ms.
const FIRST_WAIT_MS_MAX: u64 = 3_000;

impl<'a> Classic<'a, '_> {
    /// Does what is due without a request.
    pub(in crate::groups) fn visit(mut self) {
        let now = self.effects.at.now;
        self.live.invited.retain(|_, until| *until > now);
        let stored = self.stored;
        self.live
            .sessions
            .retain(|id, _| stored.members.contains_key(id));
        let mut gone = Vec::new();
        for (id, member) in &stored.members {
            let next = self.next_generation();
            let is_joining =
                next.is_some_and(|next| next.left().contains(id) || next.is_waiting(id));
            let is_completing = self.state() == ClassicState::Completing;
            let session = self.live.sessions.entry(Arc::clone(id)).or_insert_with(|| {
                Session::until(self.effects.after(member.session_timeout_ms.into()))
            });
            // A member that waits for a response is alive, and cannot send heartbeats. If its request ends without success,
            // it needs a part of its session to come back.
            if is_joining || session.held.is_some() {
                session.renew(Some(member), self.effects);
                self.effects
                    .wake_at(self.effects.after(u64::from(member.session_timeout_ms) / 2));
                continue;
            }
            let timeout = member.rebalance_timeout_ms.into();
            let overdue = session.overdue_at.unwrap_or(self.effects.after(timeout));
            let overdue = is_completing.then_some(overdue);
            session.overdue_at = overdue;
            if session.until <= now || overdue.is_some_and(|overdue| overdue <= now) {
                gone.push(Arc::clone(id));
            } else {
                self.effects.wake_at(session.until);
                if let Some(overdue) = overdue {
                    self.effects.wake_at(overdue);
                }
            }
        }
        for id in &gone {
            self.remove(id, &unknown_member());
        }
        if let Some(until) = self.live.invited.values().min() {
            self.effects.wake_at(*until);
        }
        self.complete_if_ready();
    }

    fn next_generation(&self) -> Option<&NextGeneration> {
        self.live.rebalance.as_ref().map(|it| &it.next)
    }

    /// The members of the next generation, as far as they are known.
    pub(super) fn next_members(&self) -> BTreeMap<&MemberId, &MemberValue> {
        match self.next_generation() {
            Some(next) => next.members(self.stored),
            None => self.stored.all_members().collect(),
        }
    }

    /// One of [`Self::next_members`].
    pub(super) fn next_member(&self, id: &str) -> Option<&MemberValue> {
        match self.next_generation() {
            Some(next) => next.member(self.stored, id),
            None => self.stored.members.get(id).map(|member| &**member),
        }
    }

    /// The sums over [`Self::next_members`].
    pub(super) fn next_totals(&self) -> &Totals {
        let next = self.next_generation();
        next.map_or(self.stored.totals(), NextGeneration::totals)
    }

    pub(super) fn protocol_type(&self) -> &str {
        match (&self.live.rebalance, &self.stored.value) {
            _ if self.is_mixed() => PROTOCOL_TYPE,
            (Some(next), _) => &next.protocol_type,
            (None, Some(present)) => &present.protocol_type,
            (None, None) => "",
        }
    }

    /// All members have to join the next generation.
    pub(super) fn prepare(&mut self, protocol_type: &str) {
        let now = self.effects.at.now;
        if let Some(rebalance) = &mut self.live.rebalance {
            if self.stored.members.is_empty() {
                rebalance.ready_at = self.effects.after(FIRST_WAIT_MS).min(rebalance.ready_until);
            }
            return;
        }
        for (id, session) in &mut self.live.sessions {
            session.overdue_at = None;
            if let Some(held) = session.held.take() {
                session.renew(
                    self.stored.members.get(id).map(|member| &**member),
                    self.effects,
                );
                let error = GroupReply::Refused(rebalance_in_progress());
                self.effects.respond(held.ticket, error);
            }
        }
        let is_first = self.stored.members.is_empty();
        let members = self.stored.members.values();
        let timeout = members.map(|member| member.rebalance_timeout_ms).max();
        self.live.rebalance = Some(Rebalance {
            of: generation(self.stored),
            protocol_type: protocol_type.to_owned(),
            ready_at: if is_first {
                self.effects.after(FIRST_WAIT_MS)
            } else {
                now
            },
            ready_until: self.effects.after(FIRST_WAIT_MS_MAX),
            until: self.effects.after(timeout.unwrap_or_default().into()),
            next: NextGeneration::after(self.stored),
        });
    }

    /// Removes a member, which begins a rebalance.
    pub(super) fn remove(&mut self, id: &MemberId, why: &ShardError) {
        let protocol_type = self.protocol_type().to_owned();
        self.live
            .end_session(id, self.effects, GroupReply::Refused(why.clone()));
        self.prepare(&protocol_type);
        let Some(rebalance) = &mut self.live.rebalance else {
            return;
        };
        if let Some(ticket) = rebalance.next.leave(self.stored, id) {
            self.effects
                .respond(ticket, GroupReply::Refused(why.clone()));
        }
    }

    /// Begins the next generation when all members have joined, or when the time is over.
    pub(super) fn complete_if_ready(&mut self) {
        let now = self.effects.at.now;
        let Some(rebalance) = &mut self.live.rebalance else {
            return;
        };
        let next = &rebalance.next;
        if self.stored.members.is_empty() && !next.has_waiting() {
            self.live.rebalance = None;
            return;
        }
        let due = match next.are_all_waiting() {
            true => rebalance.ready_at,
            false => rebalance.until.max(rebalance.ready_at),
        };
        if now < due {
            self.effects.wake_at(due);
            return;
        }
        let members = self.stored.all_members();
        let missing = members.filter(|(id, _)| !next.left().contains(*id) && !next.is_waiting(id));
        // Static members stay until their sessions end: they may be restarting.
        let (away, gone): (Vec<_>, Vec<_>) =
            missing.partition(|(_, member)| member.instance_id.is_some());
        if !next.has_waiting() && !away.is_empty() {
            // Nobody could assign anything.
            rebalance.until = self.effects.after(FIRST_WAIT_MS_MAX);
            self.effects.wake_at(rebalance.until);
            return;
        }
        let mut removed: Vec<MemberId> = next.left().iter().map(Arc::clone).collect();
        removed.extend(gone.into_iter().map(|(id, _)| Arc::clone(id)));
        self.complete(&removed);
    }

    /// Writes the next generation, and answers all members that have joined it.
    fn complete(&mut self, removed: &[MemberId]) {
        let Some(rebalance) = &mut self.live.rebalance else {
            return;
        };
        let mut draft = Draft::new(self.group_id, self.stored);
        for id in removed {
            draft.put_member(id, None);
        }
        // The tickets go with the responses. If those are not written, the members join again.
        let joined = rebalance.next.take_all(self.stored);
        // They need time for that, also if the time of the rebalance is over.
        let timeouts = joined
            .iter()
            .map(|(.., member)| member.rebalance_timeout_ms);
        rebalance.until = self
            .effects
            .after(timeouts.max().unwrap_or_default().into());
        for (id, _, member) in &joined {
            let mut member = member.clone();
            if let Some(present) = self.stored.members.get(id) {
                member.assignment = present.assignment.clone();
            }
            draft.put_member(id, Some(member));
        }

        let value = &mut draft.value;
        value.engine = GroupEngine::Classic;
        value.epoch = GroupEpoch::new(value.epoch.get().saturating_add(1));
        value.protocol_type.clone_from(&rebalance.protocol_type);
        let leads = |(id, ..): &&(MemberId, _, _)| **id == *value.leader;
        let leader = joined.iter().find(leads).or(joined.first());
        value.leader = leader.map(|(id, ..)| id.to_string()).unwrap_or_default();
        value.empty_since = None;
        if joined.is_empty() {
            value.target_epoch = value.epoch;
            value.empty_since = Some(self.effects.at.wall);
        } else {
            draft.rebalance = Some(match removed {
                [] => RebalanceReason::Join,
                [..] => RebalanceReason::Leave,
            });
        }
        draft.value.assignor = choose(draft.members().map(|(_, member)| member));

        for (id, ticket, member) in joined {
            let session = self.live.sessions.entry(Arc::clone(&id));
            let session = session.or_insert_with(|| Session::until(self.effects.at.now));
            session.renew(Some(&member), self.effects);
            session.overdue_at = None;
            let joined = ClassicJoined::of(&draft, &id);
            self.effects
                .respond(ticket, GroupReply::JoinClassic(joined));
        }
        self.effects.wake_at(self.effects.at.now);
        draft.write(self.effects);
    }
}

/// The names of a member's protocols, the preferred one first.
pub(super) fn protocol_names(member: &MemberValue) -> impl Iterator<Item = &str> {
    member.protocols.iter().map(|known| known.name.as_str())
}

pub(super) fn supports(member: &MemberValue, protocol: &str) -> bool {
    protocol_names(member).any(|name| name == protocol)
}

/// The protocol that all members support and most prefer; among equals the first by name.
pub(super) fn choose<'a>(members: impl Iterator<Item = &'a MemberValue>) -> String {
    let members: Vec<&MemberValue> = members.collect();
    let Some(first) = members.first() else {
        return String::new();
    };
    let common =
        protocol_names(first).filter(|name| members.iter().all(|member| supports(member, name)));
    let mut votes: BTreeMap<&str, usize> = common.map(|name| (name, 0)).collect();
    for member in &members {
        if let Some(name) = protocol_names(member).find(|name| votes.contains_key(name)) {
            *votes.entry(name).or_default() += 1;
        }
    }
    let mut chosen = ("", 0);
    for (name, count) in votes {
        if count > chosen.1 {
            chosen = (name, count);
        }
    }
    chosen.0.to_owned()
}
