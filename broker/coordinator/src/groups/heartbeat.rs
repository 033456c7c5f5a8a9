//! The heartbeats of members: joining, staying and leaving (KIP-848).
//!
//! - Members number their heartbeats. By that number, the coordinator recognizes one that arrives after a later one, from a
//!   connection that the client has given up. It recognizes a second copy of a join in the same way.
//! - A client that joins although it is still a member is taken to have given up all its partitions.
//! - A static member can leave temporarily, and then keeps its partitions until its session ends. A new member with the same
//!   instance id takes them over without a new assignment, and the earlier one gets `FencedInstance` from then on.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{MemberValue, TopicPartition};
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::{
    GroupEngine, GroupHeartbeatRequest, GroupHeartbeatResponse, GroupIntent,
};

use super::classic::{self, ClassicState, is_classic, migration};
use super::draft::{Draft, new_member};
use super::effects::{Effects, GroupId, MemberId, rejection};
use super::hand_over::{advance, flat, note_awaited, pass_on_freed, release, respond};
use super::limits::{check_name, check_profiles, check_timeouts, profile_bytes};
use super::live::{LiveGroup, Session};
use super::rebalances::RebalanceReason;
use super::stored::StoredGroup;
use super::subscription::subscribe;
use super::{GroupReply, assignment};
use crate::shard::{ShardError, Ticket};

/// The client that sent a heartbeat.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) name: String,
    pub(super) host: String,
}

/// The response to a member that has left.
pub(super) const fn left() -> GroupReply {
    GroupReply::Heartbeat(GroupHeartbeatResponse {
        member_epoch: GroupEpoch::ZERO,
        heartbeat_interval_ms: 0,
        assignment: None,
    })
}

pub(super) fn unknown_member() -> ShardError {
    rejection(
        ErrorCode::UnknownMember,
        "the group has no such member: join again",
    )
}

pub(super) fn instance_in_use(instance: &str) -> ShardError {
    let message = format!("the instance id {instance:?} belongs to a member that is alive");
    rejection(ErrorCode::InstanceInUse, message)
}

/// The response to a heartbeat that was overtaken by a later one of the same member.
pub(super) fn overtaken() -> ShardError {
    rejection(
        ErrorCode::RequestTimedOut,
        "a later heartbeat of this member has arrived",
    )
}

/// Carries out a heartbeat.
///
/// # Errors
/// The reason why the member cannot join or stay. Nothing has changed then.
pub(super) fn heartbeat(
    (group_id, stored, live): (&GroupId, &StoredGroup, &mut LiveGroup),
    ticket: Ticket,
    request: GroupHeartbeatRequest,
    client: &Client,
    effects: &mut Effects<'_>,
) -> Result<(), ShardError> {
    check_name("member id", &request.member_id)?;
    // At `UnknownMember`, a replaced static member would join again, and compete with its successor.
    let is_member = stored.members.contains_key(request.member_id.as_str());
    if !is_member
        && request.intent != GroupIntent::Join
        && let Some(instance) = &request.instance_id
        && classic::holder(stored, live, instance).is_some()
    {
        return Err(classic::fenced());
    }
    let mut draft = Draft::new(group_id, stored);
    let is_upgrade = stored.engine() == Some(GroupEngine::Classic)
        || classic::state(stored, live) == ClassicState::Preparing;
    if draft.member(&request.member_id).is_some_and(is_classic) {
        return Err(rejection(
            ErrorCode::InconsistentGroupProtocol,
            "the member with this id uses the classic protocol (JoinGroup)",
        ));
    }
    if is_upgrade && request.intent == GroupIntent::Join {
        migration::upgrade(&mut draft, stored, live, effects)?;
    }
    if let Some(session) = live.sessions.get_mut(request.member_id.as_str()) {
        // A second copy of a join would free the partitions that the first one has assigned.
        let is_copy = request.number == session.heartbeat && request.intent == GroupIntent::Join;
        let is_late = (request.number < session.heartbeat || is_copy) && request.number != 0;
        if is_late {
            return Err(overtaken());
        }
        session.heartbeat = session.heartbeat.max(request.number);
    }
    let is_staying = is_member && request.intent == GroupIntent::Stay;
    if effects.settings.enforces_permissions && (is_staying || request.intent == GroupIntent::Join)
    {
        note_user(stored, live, &request.member_id, effects);
    }
    match request.intent {
        GroupIntent::Join => {
            let upgraded = is_upgrade.then_some(stored);
            join(draft, upgraded, live, ticket, request, client, effects)
        }
        GroupIntent::Stay => stay(draft, live, ticket, request, effects),
        GroupIntent::Leave => {
            leave(draft, live, ticket, &request.member_id, effects);
            Ok(())
        }
        GroupIntent::LeaveForNow => leave_for_now(draft, live, ticket, &request.member_id, effects),
    }
}

/// Remembers the sender. The next visit compares its permissions with the assignment, or forgets it if it has not become a member.
fn note_user(stored: &StoredGroup, live: &mut LiveGroup, id: &str, effects: &mut Effects<'_>) {
    let user = effects.user.take();
    if live.users.get(id) != Some(&user) {
        live.users.insert(Arc::from(id), user);
        live.topics_may_differ |= stored.members.get(id).is_none_or(|it| it.pattern.is_some());
        effects.wake_at(effects.at.now);
    }
}

/// `upgraded`: the classic group that the draft replaces.
fn join(
    mut draft: Draft<'_>,
    upgraded: Option<&StoredGroup>,
    live: &mut LiveGroup,
    ticket: Ticket,
    request: GroupHeartbeatRequest,
    client: &Client,
    effects: &mut Effects<'_>,
) -> Result<(), ShardError> {
    let (session_ms, rebalance_ms) = (request.session_timeout_ms, request.rebalance_timeout_ms);
    check_timeouts(session_ms, rebalance_ms)?;
    for (what, name) in [
        ("instance id", &request.instance_id),
        ("rack", &request.rack),
    ] {
        name.as_deref()
            .map_or(Ok(()), |name| check_name(what, name))?;
    }
    let Some(subscription) = request.subscription else {
        let message = "a member joins with a subscription";
        return Err(rejection(ErrorCode::InvalidRequest, message));
    };
    let id: MemberId = Arc::from(request.member_id);

    // The member's own earlier state, or that of the static member whose place it takes.
    let present = draft.member(&id).cloned();
    let mut predecessor = None;
    if let Some(instance) = &request.instance_id
        && let Some((holder, member)) = draft.other_holder(instance, &id)
    {
        // A static classic member sends no LeaveGroup, so a new member with its instance id fences it.
        if !member.is_away && !is_classic(member) {
            return Err(instance_in_use(instance));
        }
        predecessor = Some((holder, member.clone()));
    }
    let before = present
        .as_ref()
        .or(predecessor.as_ref().map(|(_, member)| member));

    let mut member = MemberValue {
        instance_id: request.instance_id,
        rack: request.rack,
        ..new_member(&client.name, &client.host, session_ms, rebalance_ms)
    };
    subscribe(&mut member, subscription, &draft.patterns_of_others(&id))?;
    check_capacity(&draft, &id, before, &member, effects)?;
    if let Some(stored) = upgraded {
        migration::interrupt(stored, live, effects);
    }

    // Whatever it had is free. If it still wants the same, it gets the same partitions again, without a new assignment.
    // One member that takes the place of two needs one.
    let is_one = present.is_none() || predecessor.is_none();
    let is_same = is_one && before.is_some_and(|before| want_the_same(before, &member));
    let last = predecessor.as_ref().map_or(&id, |(holder, _)| holder);
    let target = is_same.then(|| draft.target(last).to_vec());
    draft.put_target(&id, target);
    if let Some((holder, _)) = &predecessor {
        draft.put_member(holder, None);
        live.end_session(holder, effects, GroupReply::Refused(classic::fenced()));
    }
    let is_first = !draft.has_members();
    draft.value.engine = GroupEngine::Consumer;
    draft.value.protocol_type.clear();
    draft.value.leader.clear();
    draft.value.empty_since = None;
    if !is_same {
        draft.raise_epoch(RebalanceReason::Join);
    }
    member.epoch = draft.value.target_epoch;
    draft.put_member(&id, Some(member));
    if is_first && !is_same {
        assignment::check_capacity(&draft, live, effects)?;
        assignment::assign(&mut draft, live, effects);
    }
    let is_known = is_same || is_first;
    if is_known {
        advance(&mut draft, &id, None);
    }

    let session = live.sessions.entry(Arc::clone(&id));
    let session = session.or_insert_with(|| Session::until(effects.at.now));
    session.heartbeat = session.heartbeat.max(request.number);
    session.overdue_at = None;
    if let Some(older) = session.held.take() {
        effects.respond(older.ticket, GroupReply::Refused(overtaken()));
    }
    session.renew(draft.member(&id), effects);
    if is_known
        || !session.hold(
            (ticket, &id),
            true,
            request.wait_ms_max,
            draft.member(&id),
            effects,
        )
    {
        effects.respond(ticket, respond(&draft, &id, true));
    }
    finish(draft, live, effects);
    Ok(())
}

/// Checks that the group has capacity for a member, and the shard too.
pub(super) fn check_capacity(
    draft: &Draft<'_>,
    id: &str,
    before: Option<&MemberValue>,
    member: &MemberValue,
    effects: &Effects<'_>,
) -> Result<(), ShardError> {
    if before.is_none() {
        draft.check_members()?;
    }
    let before = before.map_or(0, |before| profile_bytes(id, before));
    let added = profile_bytes(id, member).saturating_sub(before);
    if added > 0 {
        check_profiles(draft.profiles_bytes() + added)?;
    }
    effects.check_capacity(added)
}

fn stay(
    mut draft: Draft<'_>,
    live: &mut LiveGroup,
    ticket: Ticket,
    request: GroupHeartbeatRequest,
    effects: &mut Effects<'_>,
) -> Result<(), ShardError> {
    let id: MemberId = Arc::from(request.member_id);
    let member = draft.member(&id).ok_or_else(unknown_member)?;
    let owned = request.owned.as_deref().map(flat);
    let is_present = request.member_epoch == member.epoch;
    let has_missed_response = request.member_epoch == member.previous_epoch
        && owned.as_ref().is_none_or(|owned| owns_all(member, owned));
    if member.is_away {
        let message = "the member has left for now: it joins again";
        return Err(rejection(ErrorCode::FencedMemberEpoch, message));
    }
    if request.member_epoch == GroupEpoch::ZERO || !(is_present || has_missed_response) {
        let message = format!(
            "the member is in epoch {}, not in {}: it gives up its partitions and joins again",
            member.epoch, request.member_epoch
        );
        return Err(rejection(ErrorCode::FencedMemberEpoch, message));
    }

    if let Some(subscription) = request.subscription {
        let mut next = member.clone();
        subscribe(&mut next, subscription, &draft.patterns_of_others(&id))?;
        check_capacity(&draft, &id, Some(member), &next, effects)?;
        if !want_the_same(member, &next) {
            draft.put_member(&id, Some(next));
            draft.raise_epoch(RebalanceReason::Subscription);
        }
    }

    let session = live.sessions.entry(Arc::clone(&id));
    let session = session.or_insert_with(|| Session::until(effects.at.now));
    session.renew(draft.member(&id), effects);
    if let Some(older) = session.held.take() {
        effects.respond(older.ticket, GroupReply::Refused(overtaken()));
    }
    if let Some(owned) = &owned {
        release(&mut draft, &id, owned);
        session.watch_revocation(draft.member(&id), effects);
    }
    // A member that has missed a response hears of its present epoch before it gets another one.
    let has_changed = is_present && advance(&mut draft, &id, owned.as_deref());
    session.watch_revocation(draft.member(&id), effects);
    let is_different = owned.is_some_and(|owned| !owns_exactly(&draft, &id, &owned));
    let tell = has_changed || !is_present || is_different;
    if tell
        || !session.hold(
            (ticket, &id),
            false,
            request.wait_ms_max,
            draft.member(&id),
            effects,
        )
    {
        effects.respond(ticket, respond(&draft, &id, tell));
    } else {
        note_awaited(&draft, &id, &mut live.awaited);
    }
    finish(draft, live, effects);
    Ok(())
}

/// Leaving a group that the member is not in is no error: the first response may have been lost.
fn leave(
    mut draft: Draft<'_>,
    live: &mut LiveGroup,
    ticket: Ticket,
    member_id: &str,
    effects: &mut Effects<'_>,
) {
    if draft.member(member_id).is_some() {
        let id: MemberId = Arc::from(member_id);
        live.end_session(&id, effects, left());
        draft.remove_members(&[id], RebalanceReason::Leave, effects.at.wall);
    }
    effects.respond(ticket, left());
    finish(draft, live, effects);
}

fn leave_for_now(
    mut draft: Draft<'_>,
    live: &mut LiveGroup,
    ticket: Ticket,
    member_id: &str,
    effects: &mut Effects<'_>,
) -> Result<(), ShardError> {
    let Some(member) = draft.member(member_id) else {
        effects.respond(ticket, left());
        return Ok(());
    };
    if member.instance_id.is_none() {
        return Err(rejection(
            ErrorCode::InvalidRequest,
            "only members with an instance id can leave for now",
        ));
    }
    let id: MemberId = Arc::from(member_id);
    let mut next = member.clone();
    next.is_away = true;
    // It has stopped, so it owns nothing that it had to give up.
    next.revoking.clear();
    draft.put_member(&id, Some(next));
    live.end_session(&id, effects, left());
    if let Some(session) = live.sessions.get_mut(&id) {
        session.renew(draft.member(&id), effects);
        session.overdue_at = None;
    }
    effects.respond(ticket, left());
    finish(draft, live, effects);
    Ok(())
}

/// Partitions that are free now go to the members that wait for them, and everything is written.
pub(super) fn finish(mut draft: Draft<'_>, live: &mut LiveGroup, effects: &mut Effects<'_>) {
    pass_on_freed(&mut draft, live, effects);
    if let Some(due) = assignment::due(&draft, live, effects) {
        effects.wake_at(due);
    }
    draft.write(effects);
}

/// Whether two members want the same.
pub(super) fn want_the_same(a: &MemberValue, b: &MemberValue) -> bool {
    a.topics == b.topics && a.pattern == b.pattern && a.assignor == b.assignor
}

/// Whether all of these partitions belong to the member.
fn owns_all(member: &MemberValue, owned: &[TopicPartition]) -> bool {
    let is_assigned = |at: &TopicPartition| super::stored::find(&member.assigned, *at).is_some();
    owned.iter().all(is_assigned)
}

/// Whether the member owns what it shall own, and nothing else.
fn owns_exactly(draft: &Draft<'_>, id: &str, owned: &[TopicPartition]) -> bool {
    draft
        .member(id)
        .is_some_and(|member| member.assigned.len() == owned.len() && owns_all(member, owned))
}
