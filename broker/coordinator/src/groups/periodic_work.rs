//! What is due in a group without a request: sessions that end, responses that were held long enough, new assignments.
//! All of it follows from the stored state and the sessions, so nothing is lost when a decision is not written.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::GroupEngine;

use super::classic::{Classic, is_classic, migration};
use super::draft::Draft;
use super::effects::{Effects, GroupId, MemberId, rejection};
use super::hand_over::{advance_waiting, release, respond};
use super::live::{LiveGroup, Session};
use super::rebalances::RebalanceReason;
use super::stored::StoredGroup;
use super::{GroupReply, assignment};

/// Does what is due in a group, and finds the time of the next visit.
pub(super) fn visit(
    (group_id, stored, live): (&GroupId, &StoredGroup, &mut LiveGroup),
    effects: &mut Effects<'_>,
) {
    live.awaited.clear();
    live.users.retain(|id, _| stored.members.contains_key(id));
    if stored.engine() != Some(GroupEngine::Consumer) {
        Classic::new((group_id, stored, live), effects).visit();
        return;
    }
    if let Some(draft) = migration::downgrade(group_id, stored, effects.at.cluster) {
        draft.write(effects);
        effects.wake_at(effects.at.now);
        return;
    }
    let now = effects.at.now;
    live.rebalance = None;
    live.invited.retain(|_, until| *until > now);
    if let Some(until) = live.invited.values().min() {
        effects.wake_at(*until);
    }
    // The join of a member whose records could not be written.
    live.sessions
        .retain(|id, _| stored.members.contains_key(id));

    let mut draft = Draft::new(group_id, stored);
    let mut gone = Vec::new();
    for (id, member) in &stored.members {
        let session = live.sessions.entry(Arc::clone(id)).or_insert_with(|| {
            // Loaded from the log.
            Session::until(effects.after(member.session_timeout_ms.into()))
        });
        if is_classic(member) {
            // It can give up partitions only by joining again, so it is removed if it does not.
            if session.until <= now || session.overdue_at.is_some_and(|overdue| overdue <= now) {
                gone.push(Arc::clone(id));
            }
            continue;
        }
        session.watch_revocation(Some(member), effects);
        if session
            .overdue_at
            .take_if(|overdue| *overdue <= now)
            .is_some()
        {
            // The member has stopped by now, as far as it can. It keeps its other partitions: it may not have heard of
            // anything, and still reads them.
            release(&mut draft, id, &[]);
        }
        if session.until <= now {
            gone.push(Arc::clone(id));
        } else if let Some(held) = session.held.take_if(|held| held.until <= now) {
            effects.respond(held.ticket, respond(&draft, id, held.is_join));
        }
    }
    remove(&mut draft, live, effects, &gone);

    if std::mem::take(&mut live.topics_may_differ) && assignment::is_outdated(&draft, live, effects)
    {
        draft.raise_epoch(RebalanceReason::Topics);
    }
    let is_due = assignment::due(&draft, live, effects).is_some_and(|due| due <= effects.at.now);
    if is_due && !effects.is_full(draft.bytes) {
        assignment::assign(&mut draft, live, effects);
    }
    advance_waiting(&mut draft, live, effects);

    if let Some(due) = assignment::due(&draft, live, effects) {
        effects.wake_at(due);
    }
    for session in live.sessions.values() {
        let held = session.held.as_ref().map(|held| held.until);
        for moment in [Some(session.until), session.overdue_at, held]
            .into_iter()
            .flatten()
        {
            effects.wake_at(moment);
        }
    }
    draft.write(effects);
}

/// Removes members that were not heard for too long.
fn remove(
    draft: &mut Draft<'_>,
    live: &mut LiveGroup,
    effects: &mut Effects<'_>,
    gone: &[MemberId],
) {
    for id in gone {
        let message = "the session of the member is over: join again";
        let error = rejection(ErrorCode::UnknownMember, message);
        live.end_session(id, effects, GroupReply::Refused(error));
    }
    draft.remove_members(gone, RebalanceReason::SessionExpired, effects.at.wall);
}
