//! SyncGroup, and the classic Heartbeat and LeaveGroup.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::MemberValue;
use highwater_protocol::messages::{GroupEngine, GroupMember};

use super::{
    Classic, ClassicLeave, ClassicSender, ClassicState, ClassicSync, ClassicSynced,
    rebalance_in_progress,
};
use crate::groups::draft::Draft;
use crate::groups::effects::{Effects, MemberId, rejection};
use crate::groups::heartbeat::unknown_member;
use crate::groups::limits::{ASSIGNMENTS_BYTES_MAX, MEMBERS_MAX};
use crate::groups::live::Held;
use crate::groups::{GroupReply, Parts};
use crate::shard::{ShardError, Ticket};

/// Checks the sender of a commit. Returns whether it may commit for any partition, because only members can read the
/// assignments of a classic group.
///
/// # Errors
/// The reason why it may not commit at all.
pub(in crate::groups) fn may_commit(
    (group_id, stored, live): Parts<'_>,
    member: &GroupMember,
    instance_id: Option<&str>,
    in_transaction: bool,
    effects: &mut Effects<'_>,
) -> Result<bool, ShardError> {
    super::check_instance(stored, live, &member.member_id, instance_id)?;
    if stored.engine() != Some(GroupEngine::Classic) {
        return Ok(false);
    }
    let sender = ClassicSender {
        group_id: group_id.to_string(),
        generation: member.member_epoch,
        member_id: member.member_id.clone(),
        instance_id: None,
    };
    let mut group = Classic::new((group_id, stored, live), effects);
    group.sender(&sender)?;
    // Members commit when they have to join again, so that the next owner goes on where they have stopped. But until the
    // leader has assigned the partitions, nobody knows who owns them.
    match group.state() {
        ClassicState::Completing if !in_transaction => Err(rebalance_in_progress()),
        _ => Ok(true),
    }
}

impl Classic<'_, '_> {
    /// Gives a member its assignment, or holds the response until the leader has written it.
    ///
    /// # Errors
    /// The reason why the member has none.
    pub(in crate::groups) fn sync(
        mut self,
        ticket: Ticket,
        request: ClassicSync,
    ) -> Result<(), ShardError> {
        let member = self.sender(&request.sender)?;
        if self.is_mixed() {
            // Clients take `CoordinatorLoading` for fatal here.
            super::migration::check_partitions(member, self.effects.at.cluster)
                .map_err(|_| rebalance_in_progress())?;
            let synced = self.sync_mixed(member, request.protocol);
            self.effects
                .respond(ticket, GroupReply::SyncClassic(synced));
            return Ok(());
        }
        // Before the downgrade, each member was told the protocol that it prefers.
        if self.is_leaderless() {
            return Err(rebalance_in_progress());
        }
        let chosen = self.chosen();
        let is_other = |named: &Option<String>, known: &str| {
            named.as_ref().is_some_and(|named| *named != known)
        };
        if is_other(&request.protocol_type, self.protocol_type())
            || is_other(&request.protocol, chosen)
        {
            let message = format!("the members have agreed on protocol {chosen:?}");
            return Err(rejection(ErrorCode::InconsistentGroupProtocol, message));
        }
        match self.state() {
            ClassicState::Empty | ClassicState::Preparing => Err(rebalance_in_progress()),
            ClassicState::Stable => {
                let synced = self.synced(member.assignment.clone());
                self.effects
                    .respond(ticket, GroupReply::SyncClassic(synced));
                Ok(())
            }
            ClassicState::Completing => {
                let id: MemberId = Arc::from(request.sender.member_id.as_str());
                if self.leads(&id) {
                    return self.assign(ticket, request.assignments);
                }
                self.hold(ticket, &id);
                Ok(())
            }
        }
    }

    fn hold(&mut self, ticket: Ticket, id: &MemberId) {
        let Some(session) = self.live.sessions.get_mut(id) else {
            return;
        };
        let held = Held {
            ticket,
            until: Moment::from_millis(u64::MAX),
            is_join: false,
        };
        if let Some(earlier) = session.held.replace(held) {
            let error = GroupReply::Refused(rebalance_in_progress());
            self.effects.respond(earlier.ticket, error);
        }
        self.effects.held.push((ticket, Arc::clone(id)));
    }

    /// Writes the assignments of all members together, and answers whoever waits for one.
    fn assign(
        &mut self,
        ticket: Ticket,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<(), ShardError> {
        let bytes: usize = assignments.iter().map(|(_, bytes)| bytes.len()).sum();
        if bytes > ASSIGNMENTS_BYTES_MAX {
            let message =
                format!("the assignments have {bytes} bytes; the limit is {ASSIGNMENTS_BYTES_MAX}");
            return Err(rejection(ErrorCode::InvalidRequest, message));
        }
        let members = self.stored.members.values();
        let present: usize = members.map(|member| member.assignment.len()).sum();
        self.effects.check_capacity(bytes.saturating_sub(present))?;
        let mut assignments: BTreeMap<String, Bytes> = assignments.into_iter().collect();
        let mut draft = Draft::new(self.group_id, self.stored);
        draft.value.target_epoch = draft.value.epoch;
        for (id, member) in &self.stored.members {
            let assignment = assignments.remove(&**id).unwrap_or_default();
            let leads = *draft.value.leader == **id;
            if let Some(session) = self.live.sessions.get_mut(id) {
                session.overdue_at = None;
                let held = session.held.take().map(|held| held.ticket);
                for ticket in held.into_iter().chain(leads.then_some(ticket)) {
                    session.renew(Some(member), self.effects);
                    let synced = ClassicSynced {
                        protocol_type: draft.value.protocol_type.clone(),
                        protocol: draft.value.assignor.clone(),
                        assignment: assignment.clone(),
                    };
                    self.effects
                        .respond(ticket, GroupReply::SyncClassic(synced));
                }
            }
            let next = MemberValue {
                assignment,
                ..(**member).clone()
            };
            draft.put_member(id, Some(next));
        }
        draft.write(self.effects);
        Ok(())
    }

    fn synced(&self, assignment: Bytes) -> ClassicSynced {
        ClassicSynced {
            protocol_type: self.protocol_type().to_owned(),
            protocol: self.chosen().to_owned(),
            assignment,
        }
    }

    /// Notes that a member is alive.
    ///
    /// # Errors
    /// `RebalanceInProgress` if it has to join the next generation, or the reason why it is no member.
    pub(in crate::groups) fn heartbeat(
        mut self,
        sender: &ClassicSender,
    ) -> Result<GroupReply, ShardError> {
        let member = self.sender(sender)?;
        if self.is_mixed() {
            return self.heartbeat_mixed(&sender.member_id, member);
        }
        match self.state() {
            ClassicState::Empty | ClassicState::Preparing => Err(rebalance_in_progress()),
            ClassicState::Completing | ClassicState::Stable => Ok(GroupReply::HeartbeatClassic),
        }
    }

    /// Removes members.
    pub(in crate::groups) fn leave(mut self, request: &ClassicLeave) -> GroupReply {
        if request.members.len() > MEMBERS_MAX {
            let message = format!("a request removes at most {MEMBERS_MAX} members");
            return GroupReply::Refused(rejection(ErrorCode::InvalidRequest, message));
        }
        if self.is_mixed() {
            return self.leave_mixed(request);
        }
        let results = request.members.iter().map(|(member_id, instance_id)| {
            // The invitation expires instead of going, so a group that has nothing else is empty for now, and not dead.
            let now = self.effects.at.now;
            let invitation = self.live.invited.get_mut(member_id.as_str());
            if let Some(until) = invitation.filter(|until| **until > now) {
                *until = now;
                return ErrorCode::None;
            }
            let id = self.leaving(member_id, instance_id.as_deref());
            match id {
                Ok(id) => {
                    self.remove(&id, &unknown_member());
                    ErrorCode::None
                }
                Err(error) => error.code,
            }
        });
        let results = results.collect();
        self.complete_if_ready();
        GroupReply::LeaveClassic(results)
    }

    pub(super) fn leaving(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<MemberId, ShardError> {
        if member_id.is_empty() {
            let holder = instance_id.and_then(|id| super::holder(self.stored, self.live, id));
            return holder.map(Arc::clone).ok_or_else(unknown_member);
        }
        super::check_instance(self.stored, self.live, member_id, instance_id)?;
        match self.knows(member_id) {
            true => Ok(Arc::from(member_id)),
            false => Err(unknown_member()),
        }
    }
}
