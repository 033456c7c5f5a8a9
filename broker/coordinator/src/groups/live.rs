//! The state of a group that is not in the log: sessions, and requests that wait for their response. A new coordinator starts
//! without this state, so the session timeout of every member starts again.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::group_record::{MemberValue, TopicPartition};

use super::GroupReply;
use super::classic::Rebalance;
use super::effects::{Effects, MemberId};
use super::sight::MemberUser;
use super::stored::StoredGroup;
use super::subscription::{Matches, TopicSizes};
use crate::shard::Ticket;

/// The state of a group that is not in the log.
#[derive(Debug, Default)]
pub(super) struct LiveGroup {
    pub(super) sessions: BTreeMap<MemberId, Session>,
    /// The next assignment is not computed before.
    pub(super) assign_from: Moment,
    /// When the group is looked at again.
    pub(super) alarm: Option<Moment>,
    /// Topics may have changed since they were compared with the assignment.
    pub(super) topics_may_differ: bool,
    /// The topics of the last assignment. After a change of the coordinator, they are those of the targets.
    pub(super) assigned: Option<TopicSizes>,
    /// The sender of each member's last heartbeat, where permissions are enforced.
    pub(super) users: BTreeMap<MemberId, Option<MemberUser>>,
    /// The topics that match each pattern.
    pub(super) matches: Matches,
    /// The member whose long-poll heartbeat waits for each partition that it does not own yet. The periodic work rebuilds this index.
    pub(super) awaited: BTreeMap<TopicPartition, MemberId>,
    /// The members of a classic group are joining the next generation.
    pub(super) rebalance: Option<Rebalance>,
    /// Ids that were given to clients which are about to join a classic group, and until when they are good.
    pub(super) invited: BTreeMap<MemberId, Moment>,
}

/// The session of a member.
#[derive(Debug)]
pub(super) struct Session {
    /// When it ends, unless the member is heard before.
    pub(super) until: Moment,
    /// Number of the last heartbeat.
    pub(super) heartbeat: u32,
    /// When the partitions that the member has to give up are free in any case.
    pub(super) overdue_at: Option<Moment>,
    /// The heartbeat or classic request that waits for its response.
    pub(super) held: Option<Held>,
}

/// A request that waits for its response.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) ticket: Ticket,
    /// When it is answered although nothing has changed.
    pub(super) until: Moment,
    /// The response has the assignment in any case: the member does not know it yet.
    pub(super) is_join: bool,
}

impl Session {
    pub(super) const fn until(until: Moment) -> Self {
        Self {
            until,
            heartbeat: 0,
            overdue_at: None,
            held: None,
        }
    }

    /// The session begins again, after a time in which nobody could be heard.
    pub(super) fn restart(&mut self, until: Moment) {
        self.until = until;
        self.overdue_at = None;
        self.held = None;
    }

    /// The member was heard.
    pub(super) fn renew(&mut self, member: Option<&MemberValue>, effects: &mut Effects<'_>) {
        let timeout = member.map_or(0, |member| member.session_timeout_ms);
        self.until = effects.after(timeout.into());
        effects.wake_at(self.until);
    }

    /// Holds a request until there is something to say, for a third of the session at most. Returns whether the member
    /// wants to wait.
    pub(super) fn hold(
        &mut self,
        (ticket, id): (Ticket, &MemberId),
        is_join: bool,
        wait_ms_max: u32,
        member: Option<&MemberValue>,
        effects: &mut Effects<'_>,
    ) -> bool {
        let session = member.map_or(0, |member| member.session_timeout_ms);
        let wait = wait_ms_max.min(session / 3);
        if wait == 0 {
            return false;
        }
        let until = effects.after(wait.into());
        self.held = Some(Held {
            ticket,
            until,
            is_join,
        });
        effects.held.push((ticket, Arc::clone(id)));
        effects.wake_at(until);
        true
    }

    /// Starts or ends the time in which a member has to give up revoked partitions.
    pub(super) fn watch_revocation(
        &mut self,
        member: Option<&MemberValue>,
        effects: &mut Effects<'_>,
    ) {
        let revokes = member.filter(|member| !member.revoking.is_empty());
        self.overdue_at = revokes.map(|member| {
            let timeout = u64::from(member.rebalance_timeout_ms);
            self.overdue_at.unwrap_or_else(|| effects.after(timeout))
        });
        if let Some(overdue) = self.overdue_at {
            effects.wake_at(overdue);
        }
    }
}

impl LiveGroup {
    /// Whether nothing would be lost with this state.
    pub(super) fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.rebalance.is_none() && self.invited.is_empty()
    }

    /// Whether the group has members, or clients that are about to become members.
    pub(super) fn has_members(&self, stored: &StoredGroup) -> bool {
        let is_joining = self
            .rebalance
            .as_ref()
            .is_some_and(|rebalance| rebalance.next.has_waiting());
        !stored.members.is_empty() || is_joining
    }

    /// The sender of a request does not wait any more.
    pub(super) fn forget(&mut self, stored: &StoredGroup, id: &str, ticket: Ticket) {
        if let Some(session) = self.sessions.get_mut(id) {
            session.held.take_if(|held| held.ticket == ticket);
        }
        if let Some(rebalance) = &mut self.rebalance {
            rebalance.next.take(stored, ticket);
        }
    }

    /// Ends the session of a member. The member is told why when it is heard the next time, or now if it waits.
    pub(super) fn end_session(
        &mut self,
        id: &MemberId,
        effects: &mut Effects<'_>,
        reply: GroupReply,
    ) {
        if let Some(session) = self.sessions.get_mut(id)
            && let Some(held) = session.held.take()
        {
            effects.respond(held.ticket, reply);
        }
    }
}
