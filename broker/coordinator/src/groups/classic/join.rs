//! `JoinGroup`: a member joins the next generation.
//!
//! A join that only repeats an earlier one gets the same response again, unless it comes from the leader of a stable group. A
//! static member that has restarted can take the place of its predecessor without a rebalance.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::MemberValue;

use super::rebalance::{choose, protocol_names, supports};
use super::{
    Classic, ClassicJoin, ClassicJoined, ClassicMember, ClassicState, generation, holder,
    is_classic,
};
use crate::groups::GroupReply;
use crate::groups::draft::{Draft, new_member};
use crate::groups::effects::{MemberId, rejection};
use crate::groups::heartbeat::unknown_member;
use crate::groups::limits::{
    MEMBERS_MAX, check_members, check_name, check_profiles, check_timeouts, profile_bytes,
};
use crate::shard::{ShardError, Ticket};

/// Maximum size of the metadata of one member, in bytes.
const METADATA_BYTES_MAX: usize = 1 << 20;
/// A new member has to come back with its id within this time, in ms.
const INVITATION_MS: u64 = 10_000;

impl Classic<'_, '_> {
    /// Lets a member join. The response is held until all members have joined, unless nothing has changed.
    ///
    /// # Errors
    /// The reason why the member cannot join.
    pub(in crate::groups) fn join(
        mut self,
        ticket: Ticket,
        request: ClassicJoin,
    ) -> Result<(), ShardError> {
        check(&request)?;
        let instance = request.instance_id.as_deref();
        let holder = instance.and_then(|instance| holder(self.stored, self.live, instance));
        let holder = holder.map(Arc::clone);
        let is_new = request.member_id.is_empty();
        let id: MemberId = if !is_new {
            super::check_instance(self.stored, self.live, &request.member_id, instance)?;
            let invitation = self.live.invited.remove(request.member_id.as_str());
            let is_invited = invitation.is_some_and(|until| until > self.effects.at.now);
            if !is_invited && !self.knows(&request.member_id) {
                return Err(unknown_member());
            }
            Arc::from(request.member_id.as_str())
        } else if request.joins_twice && instance.is_none() {
            return self.invite(ticket, request.fresh_member_id);
        } else {
            Arc::from(request.fresh_member_id.as_str())
        };
        let replaced = holder.filter(|_| is_new);

        let member = member_of(&request);
        self.check_protocols(&id, replaced.as_ref(), &request.protocol_type, &member)?;
        if self.is_mixed() {
            return self.join_mixed(
                ticket,
                &id,
                replaced.as_ref(),
                member,
                &request.protocol_type,
            );
        }
        // A static member takes over the capacity of its predecessor.
        self.check_capacity(replaced.as_ref().unwrap_or(&id), &member)?;

        if let Some(replaced) = &replaced {
            if self.state() == ClassicState::Stable
                && self.take_over(&id, replaced, &member, ticket, request.may_skip_assignment)
            {
                return Ok(());
            }
            self.remove(replaced, &super::fenced());
        }
        if let Some(session) = self.live.sessions.get_mut(&id) {
            session.renew(Some(&member), self.effects);
        }
        if self.has_nothing_new(&id, &member) {
            let joined = self.joined(&id);
            self.effects
                .respond(ticket, GroupReply::JoinClassic(joined));
            return Ok(());
        }
        self.prepare(&request.protocol_type);
        let Some(rebalance) = &mut self.live.rebalance else {
            return Ok(());
        };
        self.effects.held.push((ticket, Arc::clone(&id)));
        if let Some(ticket) = rebalance.next.join(self.stored, &id, member, ticket) {
            self.effects
                .respond(ticket, GroupReply::Refused(super::rebalance_in_progress()));
        }
        self.complete_if_ready();
        Ok(())
    }

    /// Gives a new member its id. It joins with it, so that a client whose first request was lost does not become a member
    /// twice.
    fn invite(&mut self, ticket: Ticket, member_id: String) -> Result<(), ShardError> {
        let now = self.effects.at.now;
        if self.live.invited.len() >= MEMBERS_MAX {
            self.live.invited.retain(|_, until| *until > now);
        }
        if self.live.invited.len() >= MEMBERS_MAX {
            return Err(rejection(
                ErrorCode::GroupFull,
                "too many clients are joining the group",
            ));
        }
        let until = self.effects.after(INVITATION_MS);
        self.live
            .invited
            .insert(Arc::from(member_id.as_str()), until);
        self.effects.wake_at(until);
        self.effects
            .respond(ticket, GroupReply::MemberIdRequired(member_id));
        Ok(())
    }

    /// Whether the member belongs to the present generation or is joining the next.
    pub(super) fn knows(&self, id: &str) -> bool {
        match &self.live.rebalance {
            Some(rebalance) => rebalance.next.knows(self.stored, id),
            None => self.stored.members.contains_key(id),
        }
    }

    /// All members but one need a protocol in common with it.
    fn check_protocols(
        &self,
        id: &MemberId,
        replaced: Option<&MemberId>,
        protocol_type: &str,
        member: &MemberValue,
    ) -> Result<(), ShardError> {
        let totals = self.next_totals();
        let superseded = [Some(id), replaced.filter(|replaced| *replaced != id)];
        let superseded = superseded.map(|id| self.next_member(id?));
        let superseded = || superseded.into_iter().flatten();
        let others = totals.classic_members - superseded().filter(|it| is_classic(it)).count();
        let known_type = self.protocol_type();
        if others > 0 && known_type != protocol_type {
            let message = format!("the group has protocols of type {known_type:?}");
            return Err(rejection(ErrorCode::InconsistentGroupProtocol, message));
        }
        let is_common = |name| {
            totals.supporters(name) - superseded().filter(|it| supports(it, name)).count() == others
        };
        match protocol_names(member).any(is_common) {
            true => Ok(()),
            false => Err(rejection(
                ErrorCode::InconsistentGroupProtocol,
                "the member has no protocol in common with the others",
            )),
        }
    }

    fn check_capacity(&self, id: &MemberId, member: &MemberValue) -> Result<(), ShardError> {
        let (totals, before) = (self.next_totals(), self.next_member(id));
        check_members(
            self.group_id,
            totals.members - usize::from(before.is_some()),
        )?;
        let added = profile_bytes(id, member);
        let before = before.map_or(0, |before| profile_bytes(id, before));
        check_profiles(totals.profiles_bytes - before + added)?;
        let present = self.stored.members.get(id);
        let present = present.map_or(0, |present| profile_bytes(id, present));
        self.effects.check_capacity(added.saturating_sub(present))
    }

    /// A static member has restarted, and everybody else can go on: it gets the assignment of its predecessor. Returns
    /// whether that is possible.
    fn take_over(
        &mut self,
        id: &MemberId,
        replaced: &MemberId,
        member: &MemberValue,
        ticket: Ticket,
        may_skip_assignment: bool,
    ) -> bool {
        let Some(old) = self.stored.members.get(replaced) else {
            return false;
        };
        let mut draft = Draft::new(self.group_id, self.stored);
        let mut next = member.clone();
        next.assignment = old.assignment.clone();
        next.epoch = old.epoch;
        draft.put_member(replaced, None);
        draft.put_member(id, Some(next));
        let members = || draft.members().map(|(_, member)| member);
        let has_same_vote = protocol_names(member).eq(protocol_names(old));
        if !has_same_vote && choose(members()) != draft.value.assignor {
            return false;
        }
        let led = *draft.value.leader == **replaced;
        if led {
            draft.value.leader = id.to_string();
        }
        let mut joined = ClassicJoined::of(&draft, id);
        joined.skip_assignment = led && may_skip_assignment;
        if !joined.skip_assignment {
            joined.members = Vec::new();
        }
        // A client that cannot skip the assignment must not take itself for the leader: it would assign partitions,
        // and nobody would ask for them.
        if led && !may_skip_assignment {
            joined.leader = replaced.to_string();
        }
        draft.write(self.effects);
        let fenced = super::fenced();
        self.live
            .end_session(replaced, self.effects, GroupReply::Refused(fenced));
        let mut session = crate::groups::live::Session::until(self.effects.at.now);
        session.renew(Some(member), self.effects);
        self.live.sessions.insert(Arc::clone(id), session);
        self.effects
            .respond(ticket, GroupReply::JoinClassic(joined));
        true
    }

    /// Whether a member of the present generation only repeats its join, because the response was lost.
    fn has_nothing_new(&self, id: &MemberId, member: &MemberValue) -> bool {
        let Some(present) = self.stored.members.get(id) else {
            return false;
        };
        let is_same = present.protocols == member.protocols;
        match self.state() {
            ClassicState::Completing => is_same,
            // A leader that joins again wants to assign the partitions anew.
            ClassicState::Stable => is_same && !self.leads(id),
            ClassicState::Empty | ClassicState::Preparing => false,
        }
    }

    /// The response for a member of the stored generation.
    fn joined(&self, id: &MemberId) -> ClassicJoined {
        let value = self.stored.value.as_ref();
        let leader = value.map(|value| value.leader.clone()).unwrap_or_default();
        let protocol = self.chosen().to_owned();
        ClassicJoined {
            generation: generation(self.stored),
            protocol_type: self.protocol_type().to_owned(),
            skip_assignment: false,
            member_id: id.to_string(),
            members: match *leader == **id {
                true => as_leader_sees(self.stored.all_members(), &protocol),
                false => Vec::new(),
            },
            protocol,
            leader,
        }
    }
}

/// All members with their metadata for the chosen protocol.
pub(super) fn as_leader_sees<'a>(
    members: impl Iterator<Item = (&'a MemberId, &'a MemberValue)>,
    protocol: &str,
) -> Vec<ClassicMember> {
    let members = members.map(|(id, member)| {
        let chosen = member.protocols.iter().find(|known| known.name == protocol);
        ClassicMember {
            member_id: id.to_string(),
            instance_id: member.instance_id.clone(),
            metadata: chosen
                .map(|chosen| chosen.metadata.clone())
                .unwrap_or_default(),
        }
    });
    members.collect()
}

/// Most protocols of a member. Clients have fewer than ten.
const PROTOCOLS_MAX: usize = 100;

fn check(request: &ClassicJoin) -> Result<(), ShardError> {
    check_timeouts(request.session_timeout_ms, request.rebalance_timeout_ms)?;
    check_name("new member id", &request.fresh_member_id)?;
    if request.protocol_type.is_empty() {
        let message = "a member needs a protocol type";
        return Err(rejection(ErrorCode::InconsistentGroupProtocol, message));
    }
    check_name("protocol type", &request.protocol_type)?;
    if let Some(instance) = &request.instance_id {
        check_name("instance id", instance)?;
    }
    if request.protocols.is_empty() {
        return Err(rejection(
            ErrorCode::InconsistentGroupProtocol,
            "a member needs at least one protocol",
        ));
    }
    if request.protocols.len() > PROTOCOLS_MAX {
        let message = format!("a member has at most {PROTOCOLS_MAX} protocols");
        return Err(rejection(ErrorCode::InvalidRequest, message));
    }
    let mut bytes = 0;
    for protocol in &request.protocols {
        if !protocol.name.is_empty() {
            check_name("name of a protocol", &protocol.name)?;
        }
        bytes += protocol.metadata.len();
    }
    if bytes > METADATA_BYTES_MAX {
        let message = format!("the metadata has {bytes} bytes; the limit is {METADATA_BYTES_MAX}");
        return Err(rejection(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

fn member_of(request: &ClassicJoin) -> MemberValue {
    let (name, host) = (&request.client_name, &request.client_host);
    let (session_ms, rebalance_ms) = (request.session_timeout_ms, request.rebalance_timeout_ms);
    MemberValue {
        instance_id: request.instance_id.clone(),
        protocols: request.protocols.clone(),
        ..new_member(name, host, session_ms, rebalance_ms)
    }
}
