//! The transactional id of the client under test, as its coordinator sees it. Its transactions have one partition, that of
//! `numbers`.

use highwater_protocol::control_batch::Marker;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId};
use highwater_protocol::messages::ProducerIdentity;
use highwater_protocol::transaction_record::TransactionResult;

use super::log::Refused;

/// The transactional id.
pub(super) const TRANSACTIONAL_ID: &str = "writer";

#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The identity that may write.
    present: Option<ProducerIdentity>,
    /// The identity of the last transaction, and its result.
    last: Option<(ProducerIdentity, TransactionResult)>,
    is_open: bool,
    /// The marker of the last transaction, whose result is decided.
    pub(super) unwritten: Option<Marker>,
    /// Whether the script writes the markers. Otherwise each follows the decision at once.
    pub(super) are_markers_late: bool,
    /// Number of producers that were started.
    pub(super) starts: usize,
}

pub(super) fn identity(producer_id: ProducerId, producer_epoch: ProducerEpoch) -> ProducerIdentity {
    ProducerIdentity {
        producer_id,
        producer_epoch,
    }
}

fn next(last: &ProducerIdentity) -> ProducerIdentity {
    let epoch = ProducerEpoch::new(last.producer_epoch.get() + 1);
    identity(last.producer_id, epoch)
}

/// The end of a transaction. Its epoch is that of the next one.
pub(super) fn marker(producer: u64, epoch: u16, result: TransactionResult) -> Marker {
    Marker {
        producer: ProducerId::new(producer),
        epoch: ProducerEpoch::new(epoch),
        result,
        coordinator_epoch: LeaderEpoch::new(1),
    }
}

impl Transactions {
    /// Starts a producer. `fresh` is a producer id that was never used.
    pub(super) fn start(
        &mut self,
        requested: Option<&ProducerIdentity>,
        fresh: ProducerId,
    ) -> Result<ProducerIdentity, Refused> {
        if self.unwritten.is_some() {
            let message = "the transaction of an earlier producer has not ended yet";
            return Err(Refused::new(ErrorCode::CoordinatorUnavailable, message));
        }
        let last = self.last.as_ref().map(|(identity, _)| identity);
        if let Some(requested) =
            requested.filter(|requested| Some(*requested) != self.present.as_ref())
            && Some(requested) != last
        {
            return Err(self.not_in_force(requested));
        }
        self.starts += 1;
        Ok(self.replace(fresh))
    }

    /// Gives the transactional id to a new producer. An open transaction is aborted.
    pub(super) fn replace(&mut self, fresh: ProducerId) -> ProducerIdentity {
        if self.is_open {
            self.decide(TransactionResult::Abort);
        }
        self.last = None;
        let first = identity(fresh, ProducerEpoch::ZERO);
        let identity = self.present.as_ref().map_or(first, next);
        self.present = Some(identity.clone());
        identity
    }

    /// A producer writes its first batch of a transaction.
    pub(super) fn begin(&mut self, requested: &ProducerIdentity) -> Result<(), Refused> {
        if self.present.as_ref() != Some(requested) {
            return Err(self.not_in_force(requested));
        }
        if self.unwritten.is_some() {
            let message = "the last transaction has not ended yet";
            return Err(Refused::new(ErrorCode::ConcurrentTransactions, message));
        }
        self.is_open = true;
        Ok(())
    }

    /// A producer ends its transaction.
    pub(super) fn end(
        &mut self,
        requested: &ProducerIdentity,
        result: TransactionResult,
    ) -> Result<ProducerIdentity, Refused> {
        let present = self.present.clone();
        let present = present.ok_or_else(|| self.not_in_force(requested))?;
        // The response to an earlier attempt was lost.
        if self.last == Some((requested.clone(), result)) {
            return Ok(present);
        }
        if *requested != present {
            return Err(self.not_in_force(requested));
        }
        if !self.is_open && result == TransactionResult::Commit {
            let message = "the producer has no open transaction";
            return Err(Refused::new(ErrorCode::InvalidTransactionState, message));
        }
        Ok(self.decide(result))
    }

    /// Decides the result of the present transaction. Returns the identity for the next one.
    pub(super) fn decide(&mut self, result: TransactionResult) -> ProducerIdentity {
        let none = identity(ProducerId::ZERO, ProducerEpoch::ZERO);
        let ended = self.present.take().unwrap_or(none);
        let identity = next(&ended);
        if std::mem::take(&mut self.is_open) {
            let (id, epoch) = (identity.producer_id.get(), identity.producer_epoch.get());
            self.unwritten = Some(marker(id, epoch, result));
        }
        self.last = Some((ended, result));
        self.present = Some(identity.clone());
        identity
    }

    /// The reason for refusing an identity that is not in force.
    fn not_in_force(&self, requested: &ProducerIdentity) -> Refused {
        let last = self.last.as_ref().filter(|(last, _)| last == requested);
        let (code, message) = match last {
            Some((_, TransactionResult::Abort)) => (
                ErrorCode::TransactionAbortable,
                "the transaction was aborted after its timeout: abort it to begin the next one",
            ),
            Some((_, TransactionResult::Commit)) => (
                ErrorCode::InvalidTransactionState,
                "the transaction was committed already",
            ),
            None => (
                ErrorCode::ProducerFenced,
                "another producer was started with this transactional id",
            ),
        };
        Refused::new(code, message)
    }
}
