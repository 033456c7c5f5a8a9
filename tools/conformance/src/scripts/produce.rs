//! Scripts for producers.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId};

use crate::evaluation::Findings;
use crate::journal::Sent;
use crate::log::Refused;
use crate::script::{Act, Script};
use crate::stage::Stage;

use super::handover::Handover;

/// The failure starts with the first batch that has this number or a later one: the broker then
/// knows the producer, so several batches may be in flight.
pub(super) const TROUBLE_FROM: u32 = 10;

pub(super) fn refuse(code: ErrorCode) -> Act {
    Act::Refuse(Refused::new(code, "refused by the scenario"))
}

pub(super) fn numbers(sent: &Sent) -> impl Iterator<Item = u32> {
    sent.values().filter_map(|value| value.parse().ok())
}

/// Every produce request is refused for a while.
#[derive(Debug, Default)]
pub(crate) struct Busy {
    since: Option<Duration>,
}

impl Script for Busy {
    fn refuse(&mut self, stage: &mut Stage, _: NodeId, api: Api) -> Option<Refused> {
        if api != Api::Produce {
            return None;
        }
        let now = stage.journal.elapsed();
        let since = *self.since.get_or_insert(now);
        (now - since < Duration::from_millis(1500))
            .then(|| Refused::new(ErrorCode::Busy, "the broker has too much to do"))
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |_| false);
    }
}

/// The cluster is starting: it refuses Hello, then everything else, then has no leader.
#[derive(Debug, Default)]
pub(crate) struct SlowStart {
    since: Option<Duration>,
}

impl SlowStart {
    fn running_for(&mut self, stage: &Stage) -> Duration {
        let now = stage.journal.elapsed();
        now - *self.since.get_or_insert(now)
    }
}

impl Script for SlowStart {
    fn prepare(&mut self, stage: &mut Stage) {
        stage.numbers.lead.leader = None;
    }

    fn advance(&mut self, stage: &mut Stage) {
        let leader = stage.numbers.lead.leader;
        if leader.is_none() && self.running_for(stage) > Duration::from_millis(3000) {
            stage.numbers.lead.elect(Some(NodeId::new(1)));
        }
    }

    fn refuse(&mut self, stage: &mut Stage, _: NodeId, api: Api) -> Option<Refused> {
        let until = if api == Api::Hello { 1000 } else { 2000 };
        (self.running_for(stage) < Duration::from_millis(until))
            .then(|| Refused::new(ErrorCode::Busy, "the broker is starting"))
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |_| false);
    }
}

/// Another broker becomes leader. At first only the third broker knows that.
#[derive(Debug, Default)]
pub(crate) struct MovedLeader {
    handover: Handover,
}

impl MovedLeader {
    const OLD: NodeId = NodeId::new(1);
    const NEW: NodeId = NodeId::new(2);
}

impl Script for MovedLeader {
    fn advance(&mut self, stage: &mut Stage) {
        let now = stage.journal.elapsed();
        self.handover.advance(now, &mut stage.numbers.lead);
    }

    fn on_batches(&mut self, stage: &mut Stage, sent: &Sent) -> Act {
        let lead = &mut stage.numbers.lead;
        if sent.reaches(TROUBLE_FROM) {
            let now = stage.journal.elapsed();
            self.handover.begin(now, lead, Self::NEW);
        }
        match self.handover.is_refused(lead, sent.to) {
            true => refuse(ErrorCode::NotLeader),
            false => Act::Accept,
        }
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |_| false);
        self.handover.evaluate(findings);
        let mut found = false;
        let mut highest = LeaderEpoch::ZERO;
        for sent in &stage.journal.sent {
            let epoch = sent.leader_epoch.unwrap_or(highest);
            if epoch < highest || (found && sent.to == Self::OLD) {
                findings.fault(
                    "it returned to the old leader after it had found the new one: of two responses to Metadata, \
                     the one with the higher leader epoch is newer",
                );
                return;
            }
            found |= sent.to == Self::NEW;
            highest = epoch;
        }
    }
}

/// A batch is appended, and the connection is closed without a response.
#[derive(Debug, Default)]
pub(crate) struct LostResponse {
    done: bool,
}

impl Script for LostResponse {
    fn on_batches(&mut self, _: &mut Stage, sent: &Sent) -> Act {
        if !self.done && sent.reaches(TROUBLE_FROM) {
            self.done = true;
            return Act::AcceptAndHangUp;
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |_| false);
    }
}

/// The same, and the broker no longer knows which records had these sequence numbers.
#[derive(Debug, Default)]
pub(crate) struct Duplicate {
    lost: BTreeSet<u32>,
    told: bool,
    again: bool,
}

impl Script for Duplicate {
    fn on_batches(&mut self, _: &mut Stage, sent: &Sent) -> Act {
        if self.lost.is_empty() && sent.reaches(TROUBLE_FROM) {
            self.lost = numbers(sent).collect();
            return Act::AcceptAndHangUp;
        }
        if numbers(sent).any(|number| self.lost.contains(&number)) {
            self.again |= self.told;
            self.told = true;
            return refuse(ErrorCode::DuplicateSequence);
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        // The client cannot know that they are stored. The same holds for the following batches in
        // flight: this broker has not read them, but the client cannot know that.
        let first = self.lost.first().copied();
        findings.evaluate_delivery(stage, |number| first.is_some_and(|first| number >= first));
        if self.again {
            findings.fault(
                "it sent records again after `DuplicateSequence`: they may be stored, and would be there twice",
            );
        }
    }
}

/// One batch is refused temporarily, so the sequence numbers of those in flight after it no longer
/// follow.
#[derive(Debug, Default)]
pub(crate) struct LostBatch {
    refused: BTreeSet<u32>,
    /// Others arrived before it was sent again.
    had_company: bool,
    resent: bool,
}

impl Script for LostBatch {
    fn on_batches(&mut self, _: &mut Stage, sent: &Sent) -> Act {
        if self.refused.is_empty() && sent.reaches(TROUBLE_FROM) {
            self.refused = numbers(sent).collect();
            return refuse(ErrorCode::NotEnoughReplicas);
        }
        let is_it = numbers(sent).any(|number| self.refused.contains(&number));
        self.had_company |= !self.refused.is_empty() && !self.resent && !is_it;
        self.resent |= is_it;
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |_| false);
        if !self.had_company {
            findings.note(
                "nothing was in flight after the refused batch, so the order was not put to the test: let \
                 batches be small and do not wait between the numbers",
            );
        }
    }
}

/// The producer's first batch is refused temporarily. The broker does not know the producer yet, so it accepts any
/// later batch, and the first one would never follow.
#[derive(Debug, Default)]
pub(crate) struct LostFirstBatch {
    is_refused: bool,
}

impl Script for LostFirstBatch {
    fn on_batches(&mut self, _: &mut Stage, _: &Sent) -> Act {
        match std::mem::replace(&mut self.is_refused, true) {
            true => Act::Accept,
            false => refuse(ErrorCode::NotEnoughReplicas),
        }
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |_| false);
    }
}

/// One batch is refused permanently, with an unknown error code.
#[derive(Debug, Default)]
pub(crate) struct RefusedForGood {
    refused: BTreeSet<u32>,
    again: bool,
}

impl Script for RefusedForGood {
    fn on_batches(&mut self, _: &mut Stage, sent: &Sent) -> Act {
        if self.refused.is_empty() && sent.reaches(TROUBLE_FROM) {
            self.refused = numbers(sent).collect();
        } else if !numbers(sent).any(|number| self.refused.contains(&number)) {
            return Act::Accept;
        } else {
            self.again = true;
        }
        refuse(ErrorCode::from_code(999))
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |number| self.refused.contains(&number));
        if self.again {
            findings.fault(
                "it sent a batch again that was refused with a code that it cannot know: such a code is not \
                 worth a retry",
            );
        }
    }
}

/// The leader is suspended with open connections; a second later, another broker becomes leader.
#[derive(Debug, Default)]
pub(crate) struct HungLeader {
    hung: Option<Duration>,
    went_on: Option<Duration>,
}

impl Script for HungLeader {
    fn advance(&mut self, stage: &mut Stage) {
        let is_over = stage.has_passed(Duration::from_secs(1), self.hung);
        if is_over && stage.numbers.lead.leader == stage.hung {
            stage.numbers.lead.elect(Some(NodeId::new(2)));
        }
    }

    fn on_batches(&mut self, stage: &mut Stage, sent: &Sent) -> Act {
        let now = stage.journal.elapsed();
        if self.hung.is_none() && sent.reaches(TROUBLE_FROM) {
            self.hung = Some(now);
            stage.hung = stage.numbers.lead.leader;
            return Act::Ignore;
        }
        if let Some(hung) = self.hung {
            self.went_on.get_or_insert(now - hung);
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_delivery(stage, |_| false);
        if let Some(after) = self.went_on {
            findings.note(format!(
                "it found the new leader {:.1} s after the old one stood still; there was one after 1 s",
                after.as_secs_f64()
            ));
        }
    }
}

/// A batch is appended, and before the response the topic is deleted and created again.
#[derive(Debug, Default)]
pub(crate) struct Recreated {
    stored: BTreeSet<u32>,
}

impl Script for Recreated {
    fn on_batches(&mut self, stage: &mut Stage, sent: &Sent) -> Act {
        if self.stored.is_empty() && sent.reaches(TROUBLE_FROM) {
            self.stored = numbers(sent).collect();
            return Act::AcceptAndHangUp;
        }
        if !self.stored.is_empty() && stage.deleted.is_empty() {
            stage.recreate();
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        // More batches were in flight when the connection was closed, and the client cannot rule
        // out that they are stored.
        findings.evaluate_delivery(stage, |_| true);
        let values = stage.numbers.log.values();
        if values.is_empty() {
            findings.note("nothing was left for the new topic: let batches be small");
        }
        let mut both = values.iter().filter_map(|value| value.parse().ok());
        if both.any(|number| self.stored.contains(&number)) {
            findings.fault(
                "it stored records in the new topic that may have been stored in the deleted one: report them as \
                 failed",
            );
        }
    }
}

/// Frames may have no more than three or four records. A batch of five does not fit.
#[derive(Debug, Default)]
pub(crate) struct SmallFrames;

impl Script for SmallFrames {
    fn prepare(&mut self, stage: &mut Stage) {
        stage.frame_bytes_max = 150;
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        // A client that cannot split a batch reports that.
        findings.evaluate_delivery(stage, |_| true);
        if stage.numbers.log.values().is_empty() {
            findings.note(
                "nothing was delivered, although single records fit into a frame: the client does not split batches",
            );
        }
    }
}
