//! Classic requests to a consumer group. The coordinator assigns the partitions, and a classic member goes to its target like
//! any other: JoinGroup is its report, SyncGroup tells it what it owns, and Heartbeat tells it when to join again.
//!
//! Its partitions change only when it joins, so they are never taken from it on the strength of an old report.
//!
//! A classic member sees its member epoch as the generation. A static member takes over the partitions of its predecessor,
//! whichever protocol each uses. A classic predecessor is fenced, but one that uses KIP-848 must have left, or the join gets
//! `InstanceInUse`.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{MemberValue, TopicPartition};

use super::consumer_protocol::{PROTOCOL_TYPE, Subscription, encode_assignment};
use super::rebalance::protocol_names;
use super::{
    Classic, ClassicJoined, ClassicLeave, ClassicSynced, is_classic, migration,
    rebalance_in_progress,
};
use crate::groups::draft::Draft;
use crate::groups::effects::{MemberId, rejection};
use crate::groups::hand_over::{advance, advance_waiting, by_topic, release};
use crate::groups::heartbeat::{
    check_capacity, finish, instance_in_use, unknown_member, want_the_same,
};
use crate::groups::live::Session;
use crate::groups::rebalances::RebalanceReason;
use crate::groups::{GroupReply, assignment};
use crate::shard::{ShardError, Ticket};

impl Classic<'_, '_> {
    /// Lets a member join, possibly in the place of a static one. The response is never held.
    pub(super) fn join_mixed(
        self,
        ticket: Ticket,
        id: &MemberId,
        replaced: Option<&MemberId>,
        mut member: MemberValue,
        protocol_type: &str,
    ) -> Result<(), ShardError> {
        let Self {
            group_id,
            stored,
            live,
            effects,
        } = self;
        let preferred = member.protocols.first();
        let preferred = preferred.filter(|_| protocol_type == PROTOCOL_TYPE);
        let subscription =
            preferred.and_then(|one| Subscription::read(&one.metadata, effects.at.cluster));
        let Some(Subscription {
            topics,
            owned,
            rack,
            ..
        }) = subscription
        else {
            let message = "the group has consumers, and the member has no consumer's subscription";
            return Err(rejection(ErrorCode::InconsistentGroupProtocol, message));
        };
        (member.topics, member.rack) = (topics, rack);
        let before = stored.members.get(replaced.unwrap_or(id));
        let before = before.map(|before| &**before);
        if let Some(other) = before.filter(|before| !is_classic(before)) {
            if replaced.is_none() {
                return Err(unknown_member());
            }
            if !other.is_away {
                return Err(instance_in_use(
                    other.instance_id.as_deref().unwrap_or_default(),
                ));
            }
        }
        if let Some(before) = before {
            migration::check_partitions(before, effects.at.cluster)?;
        }
        let mut draft = Draft::new(group_id, stored);
        check_capacity(&draft, id, before, &member, effects)?;

        let is_same = before.is_some_and(|before| want_the_same(before, &member));
        member.epoch = draft.value.target_epoch;
        let mut reason = RebalanceReason::Join;
        if let Some(replaced) = replaced {
            let target = is_same.then(|| draft.target(replaced).to_vec());
            draft.put_target(id, target);
            draft.put_member(replaced, None);
        } else if let Some(before) = before {
            (member.epoch, member.previous_epoch) = (before.epoch, before.previous_epoch);
            member.assigned.clone_from(&before.assigned);
            member.revoking.clone_from(&before.revoking);
            reason = RebalanceReason::Subscription;
        }
        if !is_same {
            draft.raise_epoch(reason);
        }
        let protocol = protocol_names(&member)
            .next()
            .unwrap_or_default()
            .to_owned();
        let session = live.sessions.entry(Arc::clone(id));
        let session = session.or_insert_with(|| Session::until(effects.at.now));
        session.renew(Some(&member), effects);
        session.overdue_at = None;
        draft.put_member(id, Some(member));

        // Without the new assignment, the member would have to join a second time.
        if assignment::due(&draft, live, effects).is_some_and(|due| due <= effects.at.now) {
            assignment::assign(&mut draft, live, effects);
            advance_waiting(&mut draft, live, effects);
        }
        let owned: Vec<TopicPartition> = owned.into_iter().collect();
        release(&mut draft, id, &owned);
        advance(&mut draft, id, Some(&owned));
        let joined = ClassicJoined {
            generation: draft
                .member(id)
                .map_or(draft.value.target_epoch, |member| member.epoch),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocol,
            leader: String::new(),
            skip_assignment: false,
            member_id: id.to_string(),
            members: Vec::new(),
        };
        effects.respond(ticket, GroupReply::JoinClassic(joined));
        // The group may be ready for its downgrade.
        effects.wake_at(effects.at.now);
        finish(draft, live, effects);
        Ok(())
    }

    /// The assignment of a member, in the protocol that it names.
    pub(super) fn sync_mixed(
        &self,
        member: &MemberValue,
        protocol: Option<String>,
    ) -> ClassicSynced {
        let assigned = by_topic(member.assigned.iter().map(|owned| owned.at));
        let preferred = protocol_names(member).next().unwrap_or_default();
        ClassicSynced {
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocol: protocol.unwrap_or_else(|| preferred.to_owned()),
            assignment: encode_assignment(&assigned, self.effects.at.cluster),
        }
    }

    /// Tells a member to join again if that brings it closer to its target. It has its rebalance timeout for that.
    pub(super) fn heartbeat_mixed(
        self,
        id: &str,
        member: &MemberValue,
    ) -> Result<GroupReply, ShardError> {
        let stored = self.stored;
        let is_behind = stored
            .value
            .as_ref()
            .is_some_and(|value| member.epoch < value.target_epoch);
        let mut target = stored.targets.get(id).into_iter().flatten();
        let can_take = target.any(|at| stored.owner(*at).is_none());
        if !is_behind && !can_take && member.revoking.is_empty() {
            return Ok(GroupReply::HeartbeatClassic);
        }
        if let Some(session) = self.live.sessions.get_mut(id) {
            let overdue = self.effects.after(member.rebalance_timeout_ms.into());
            self.effects
                .wake_at(*session.overdue_at.get_or_insert(overdue));
        }
        Err(rebalance_in_progress())
    }

    /// Removes members of either protocol: administrators use this request for both.
    pub(super) fn leave_mixed(self, request: &ClassicLeave) -> GroupReply {
        let mut gone = BTreeSet::new();
        let mut results = Vec::new();
        for (member_id, instance_id) in &request.members {
            let leaving = self.leaving(member_id, instance_id.as_deref());
            results.push(
                leaving
                    .as_ref()
                    .map_or_else(|error| error.code, |_| ErrorCode::None),
            );
            gone.extend(leaving.ok());
        }
        let gone: Vec<MemberId> = gone.into_iter().collect();
        for id in &gone {
            self.live
                .end_session(id, self.effects, GroupReply::Refused(unknown_member()));
        }
        let mut draft = Draft::new(self.group_id, self.stored);
        draft.remove_members(&gone, RebalanceReason::Leave, self.effects.at.wall);
        finish(draft, self.live, self.effects);
        GroupReply::LeaveClassic(results)
    }
}
