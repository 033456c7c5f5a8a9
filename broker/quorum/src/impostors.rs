//! Remembers the connections whose leader has turned out to have another history.
//!
//! Raft takes entries with the same leader, term and index for equal. A copy of the cluster breaks that rule, because it may
//! elect the same node in the same term as its original. From then on no single message tells the two leaders apart, but their
//! connections do.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{RaftBallot, RaftProbeRequest};
use highwater_replica::api_error::ApiError;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::incoming::{InvalidMessage, Known};
use super::timers;
use super::{Quorum, invalid, reject_invalid, wire};

/// Beyond this number, the oldest sender is forgotten.
const SENDERS_MAX: usize = 64;

/// A leader, as it appears on one connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sender {
    /// `None`: nothing is remembered.
    pub(super) connection: Option<u64>,
    pub(super) ballot: RaftBallot,
}

#[derive(Debug, Clone, Copy)]
enum Evidence {
    /// Its node has denied the term at this time. A new leader may do that for a moment.
    Doubted(Instant),
    /// Its node has gone on denying the term.
    Denied,
    /// Its entry with this index contradicts a committed one.
    Contradicts(u64),
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Impostors(Mutex<VecDeque<(Sender, Evidence)>>);

impl Impostors {
    fn against(&self, sender: &Sender) -> Option<Evidence> {
        let all = self.0.lock();
        let found = all.iter().find(|(known, _)| known == sender);
        found.map(|(_, evidence)| *evidence)
    }

    fn note(&self, sender: &Sender, evidence: Evidence) {
        if sender.connection.is_none() {
            return;
        }
        let mut all = self.0.lock();
        all.retain(|(known, _)| known != sender);
        all.push_front((sender.clone(), evidence));
        all.truncate(SENDERS_MAX);
    }

    fn note_denial(&self, sender: &Sender, time_limit: Duration) {
        match self.against(sender) {
            None => self.note(sender, Evidence::Doubted(Instant::now())),
            Some(Evidence::Doubted(since)) if since.elapsed() >= time_limit => {
                self.note(sender, Evidence::Denied);
            }
            Some(_) => {}
        }
    }
}

impl Quorum {
    /// Decides whether a leader's message may reach openraft. `checked` is the result of its validation.
    pub(super) async fn admit(
        &self,
        known: &Known,
        sender: &Sender,
        checked: Result<(), InvalidMessage>,
    ) -> Result<(), ApiError> {
        let checked = match self.impostors.against(sender) {
            Some(Evidence::Denied) => return Err(unconfirmed(&sender.ballot)),
            Some(Evidence::Contradicts(index)) => Err(InvalidMessage::NotAsCommitted { index }),
            Some(Evidence::Doubted(_)) | None => checked,
        };
        if let Err(InvalidMessage::NotAsCommitted { index }) = &checked {
            self.impostors.note(sender, Evidence::Contradicts(*index));
        }
        self.reject_entries(sender, checked)?;
        self.check_claim(known, sender).await
    }

    /// While there is a leader, a leader of a newer term must confirm its term at its own address.
    /// Otherwise an attacker could depose the leader with messages in the name of another voter.
    /// Without a leader the new one is accepted at once, so that a node which others cannot connect
    /// to may still lead.
    async fn check_claim(&self, known: &Known, sender: &Sender) -> Result<(), ApiError> {
        let ballot = &sender.ballot;
        let is_led =
            self.leads_in_contact() || self.leader_contact.within(self.election_timeout).is_some();
        let is_newer = wire::ballot_in(ballot).leader_id > known.vote.leader_id;
        if !is_newer || !is_led {
            return Ok(());
        }
        let request = RaftProbeRequest {
            target: ballot.node,
            from: self.me,
        };
        let timeout = timers::round_trip_max(self.election_timeout);
        match self.peers.call(ballot.node, &request, timeout).await {
            Ok(response)
                if response.term >= ballot.term
                    && (ballot.term > known.vote.leader_id.term
                        || response.leader == Some(ballot.node)) =>
            {
                Ok(())
            }
            response => {
                warn!(node = %ballot.node, term = ballot.term, ?response, "rejected a leader that does not confirm its term");
                if response.is_ok_and(|response| response.term < ballot.term) {
                    self.impostors.note_denial(sender, self.election_timeout);
                }
                Err(unconfirmed(ballot))
            }
        }
    }

    /// Like [`reject_invalid`], but logs a divergence from the leader once, with its remedy. While this node leads, the
    /// sender is the one that is wrong.
    fn reject_entries(
        &self,
        sender: &Sender,
        checked: Result<(), InvalidMessage>,
    ) -> Result<(), ApiError> {
        if let Err(error @ InvalidMessage::NotAsCommitted { index }) = &checked
            && !self.leads_in_contact()
        {
            if self.divergence.note(sender.ballot.node, *index)
                && let Some(report) = self.divergence.report()
            {
                tracing::error!("{report}");
            }
            return Err(invalid(error));
        }
        reject_invalid(checked)
    }
}

fn unconfirmed(ballot: &RaftBallot) -> ApiError {
    ApiError {
        code: ErrorCode::NodeRefused,
        message: format!(
            "there is a leader, and node {} does not confirm that it is in term {}",
            ballot.node, ballot.term
        ),
    }
}
