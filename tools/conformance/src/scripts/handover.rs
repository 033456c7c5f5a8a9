//! A change of leaders, of which only one broker knows at first.

use std::time::Duration;

use highwater_protocol::ids::NodeId;

use crate::evaluation::Findings;
use crate::stage::Leadership;

/// The old and the new leader do not know of the change for a while. Both refuse requests, and name the old leader.
#[derive(Debug, Default)]
pub(super) struct Handover {
    begun: Option<(Duration, NodeId)>,
    /// The client has found the new leader, so it knows the new leader epoch.
    is_found: bool,
    /// After that it was told the old leader.
    is_tempted: bool,
}

impl Handover {
    /// Shortest time during which the others know only the old leader.
    const BEHIND_MIN: Duration = Duration::from_secs(1);
    /// Time limit for clients that never ask the brokers that are behind, or no others.
    const BEHIND_MAX: Duration = Duration::from_secs(4);

    /// Makes another broker the leader, once.
    pub(super) fn begin(&mut self, now: Duration, lead: &mut Leadership, to: NodeId) {
        if self.begun.is_none() {
            self.begun = Some((now, to));
            let behind: Vec<NodeId> = lead.leader.into_iter().chain([to]).collect();
            lead.elect_without_telling(to, &behind);
        }
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.begun.is_some()
    }

    pub(super) fn advance(&mut self, now: Duration, lead: &mut Leadership) {
        let (Some((begun, _)), Some(behind)) = (self.begun, &lead.behind) else {
            return;
        };
        self.is_tempted |= self.is_found && behind.responses > 0;
        let elapsed = now - begun;
        if elapsed > Self::BEHIND_MAX || (self.is_tempted && elapsed > Self::BEHIND_MIN) {
            lead.behind = None;
        }
    }

    /// Whether the new leader refuses this request, because it does not know yet that it leads.
    pub(super) fn is_refused(&mut self, lead: &mut Leadership, to: NodeId) -> bool {
        let is_new = self.begun.is_some_and(|(_, new)| new == to);
        let Some(behind) = lead.behind.as_mut().filter(|_| is_new) else {
            return false;
        };
        if !self.is_found {
            self.is_found = true;
            behind.responses = 0;
        }
        true
    }

    /// Whether the client was told the old leader after it had found the new one.
    pub(super) const fn is_tempted(&self) -> bool {
        self.is_tempted
    }

    pub(super) fn evaluate(&self, findings: &mut Findings) {
        if !self.is_tempted {
            findings.note(
                "it was never told the old leader after it had found the new one, so it was not tested whether it \
                 ignores that",
            );
        }
    }
}
