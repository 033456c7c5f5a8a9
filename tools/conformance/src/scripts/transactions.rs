//! Scripts for transactional producers.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{EndTransactionRequest, ProducerIdentity};
use highwater_protocol::transaction_record::TransactionResult;

use crate::evaluation::{Findings, NUMBERS_COUNT};
use crate::journal::Sent;
use crate::log::Refused;
use crate::script::{Act, Script};
use crate::stage::Stage;
use crate::transactions::{identity, marker};

use super::handover::Handover;
use super::produce::{TROUBLE_FROM, numbers, refuse};

/// The numbers of the transaction in which the failure happens.
const TROUBLED: std::ops::Range<u32> = TROUBLE_FROM..TROUBLE_FROM + 5;

/// Whether the transaction in which the failure happens is being committed.
fn commits_troubled(stage: &Stage, request: &EndTransactionRequest) -> bool {
    let last = stage.journal.sent.last();
    request.result == TransactionResult::Commit
        && last.is_some_and(|sent| numbers(sent).any(|number| TROUBLED.contains(&number)))
}

/// The markers of each transaction are late, also those of an earlier producer.
#[derive(Debug, Default)]
pub(crate) struct LateMarkers {
    /// Whether the client has asked for its identity.
    has_asked: bool,
    /// Since when the present marker is due.
    since: Option<Duration>,
}

impl LateMarkers {
    const DELAY: Duration = Duration::from_millis(250);
}

impl Script for LateMarkers {
    fn prepare(&mut self, stage: &mut Stage) {
        stage.transactions.are_markers_late = true;
        stage.transactions.unwritten = Some(marker(1, 1, TransactionResult::Abort));
    }

    fn advance(&mut self, stage: &mut Stage) {
        let now = stage.journal.elapsed();
        if stage.transactions.unwritten.is_none() || !self.has_asked {
            self.since = None;
        } else if now - *self.since.get_or_insert(now) > Self::DELAY {
            stage.write_marker();
        }
    }

    fn refuse(&mut self, _: &mut Stage, _: NodeId, api: Api) -> Option<Refused> {
        self.has_asked |= api == Api::InitTransactions;
        None
    }

    fn on_end(&mut self, stage: &mut Stage, _: &EndTransactionRequest) -> Act {
        // The client is evaluated right after its last transaction.
        let last = stage.journal.sent.last();
        let is_last = last.is_some_and(|sent| sent.reaches(NUMBERS_COUNT - 1));
        stage.transactions.are_markers_late = !is_last;
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_transactions(stage, |_| false);
    }
}

/// A batch of a transaction is refused permanently.
#[derive(Debug, Default)]
pub(crate) struct RefusedRecords {
    refused: BTreeSet<u32>,
    /// The transaction of the batch.
    identity: Option<ProducerIdentity>,
    is_committed: bool,
}

impl Script for RefusedRecords {
    fn on_batches(&mut self, _: &mut Stage, sent: &Sent) -> Act {
        let is_new = self.refused.is_empty() && sent.reaches(TROUBLE_FROM);
        if is_new {
            self.refused = numbers(sent).collect();
            let producer = sent.batches.first().and_then(|batch| batch.producer);
            self.identity = producer.map(|producer| identity(producer.id, producer.epoch));
        }
        if is_new || numbers(sent).any(|number| self.refused.contains(&number)) {
            return refuse(ErrorCode::from_code(999));
        }
        Act::Accept
    }

    fn on_end(&mut self, _: &mut Stage, request: &EndTransactionRequest) -> Act {
        let is_commit = request.result == TransactionResult::Commit;
        self.is_committed |= is_commit && self.identity.as_ref() == Some(&request.identity);
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_transactions(stage, |number| TROUBLED.contains(&number));
        if self.is_committed {
            findings.fault(
                "it asked to commit a transaction whose records were refused permanently: abort it",
            );
        }
    }
}

/// The first attempts to send a batch time out: one batch is lost, another one is appended.
#[derive(Debug, Default)]
pub(crate) struct TimedOutBatches {
    is_lost: bool,
    is_appended: bool,
}

impl TimedOutBatches {
    /// The second failure starts with this number.
    const APPENDED_FROM: u32 = 30;
}

impl Script for TimedOutBatches {
    fn on_batches(&mut self, _: &mut Stage, sent: &Sent) -> Act {
        let message = "the replicas have not acknowledged the records in time";
        let refused = Refused::new(ErrorCode::RequestTimedOut, message);
        if !self.is_lost && sent.reaches(TROUBLE_FROM) {
            self.is_lost = true;
            return Act::Refuse(refused);
        }
        if !self.is_appended && sent.reaches(Self::APPENDED_FROM) {
            self.is_appended = true;
            return Act::AcceptAndReport(refused);
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_transactions(stage, |_| false);
    }
}

/// A transaction is committed, and the connection is closed without a response.
#[derive(Debug, Default)]
pub(crate) struct LostCommit {
    is_done: bool,
}

impl Script for LostCommit {
    fn on_end(&mut self, stage: &mut Stage, request: &EndTransactionRequest) -> Act {
        if !self.is_done && commits_troubled(stage, request) {
            self.is_done = true;
            return Act::AcceptAndHangUp;
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_transactions(stage, |_| false);
    }
}

/// The coordinator decides to commit, and another broker takes over before the response.
#[derive(Debug, Default)]
pub(crate) struct MovedDuringCommit {
    handover: Handover,
}

impl MovedDuringCommit {
    const NEW: NodeId = NodeId::new(1);
}

fn not_coordinator() -> Refused {
    let message = "the broker is not the coordinator, or does not know it yet";
    Refused::new(ErrorCode::NotCoordinator, message)
}

impl Script for MovedDuringCommit {
    fn advance(&mut self, stage: &mut Stage) {
        let now = stage.journal.elapsed();
        self.handover.advance(now, &mut stage.coordinator);
    }

    fn refuse(&mut self, stage: &mut Stage, node: NodeId, api: Api) -> Option<Refused> {
        let is_for_coordinator = matches!(api, Api::InitTransactions | Api::EndTransaction);
        (is_for_coordinator && self.handover.is_refused(&mut stage.coordinator, node))
            .then(not_coordinator)
    }

    fn on_end(&mut self, stage: &mut Stage, request: &EndTransactionRequest) -> Act {
        if self.handover.has_begun() || !commits_troubled(stage, request) {
            return Act::Accept;
        }
        let now = stage.journal.elapsed();
        self.handover.begin(now, &mut stage.coordinator, Self::NEW);
        Act::AcceptAndReport(not_coordinator())
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_transactions(stage, |_| false);
        self.handover.evaluate(findings);
    }
}

/// A transaction is aborted after its timeout, before the producer commits it.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    is_done: bool,
}

impl Script for Expired {
    fn on_end(&mut self, stage: &mut Stage, request: &EndTransactionRequest) -> Act {
        if !self.is_done && commits_troubled(stage, request) {
            self.is_done = true;
            stage.transactions.decide(TransactionResult::Abort);
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_transactions(stage, |number| TROUBLED.contains(&number));
    }
}

/// Another producer starts with the same transactional id.
#[derive(Debug, Default)]
pub(crate) struct Replaced {
    is_done: bool,
}

impl Script for Replaced {
    fn on_batches(&mut self, stage: &mut Stage, sent: &Sent) -> Act {
        if !self.is_done && sent.reaches(TROUBLE_FROM) {
            self.is_done = true;
            let fresh = stage.fresh_producer();
            stage.transactions.replace(fresh);
            stage.write_marker();
        }
        Act::Accept
    }

    fn evaluate(&self, stage: &Stage, findings: &mut Findings) {
        findings.evaluate_transactions(stage, |number| number >= TROUBLE_FROM);
        if stage.transactions.starts > 1 {
            findings.fault(
                "it started again after another producer had taken over the transactional id: that stops the other \
                 one, which is the newer instance of the application",
            );
        }
    }
}
