//! A partition, as far as transactions are concerned: the rules that its leader applies to batches and markers.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId};
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use crate::transactions::{Identity, Markers};

/// A batch of a producer: `tag` names its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) identity: Identity,
    pub(super) version: TransactionVersion,
    pub(super) sequence: u32,
    pub(super) tag: u32,
}

#[derive(Debug, Clone, Copy)]
struct Known {
    epoch: ProducerEpoch,
    sequence_next: u32,
    is_open: bool,
    coordinator_epoch: LeaderEpoch,
}

/// What happens to a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Appended,
    /// It is the first one of its transaction here: the coordinator must add the partition. Then the batch comes again
    /// with the guard.
    Unverified(u64),
    Refused(ErrorCode),
}

#[derive(Debug, Default)]
pub(super) struct Partition {
    known: BTreeMap<ProducerId, Known>,
    /// Present while the coordinator is asked. A marker of a later epoch removes it, so that a batch is not appended after
    /// the end of its transaction.
    guards: BTreeMap<ProducerId, (ProducerEpoch, u64)>,
    guards_made: u64,
    /// Tags of batches whose transaction is open.
    open: BTreeMap<ProducerId, Vec<u32>>,
    /// Tags of batches with their final result.
    pub(super) ended: Vec<(u32, TransactionResult)>,
    /// Markers that ended a transaction.
    pub(super) markers: Vec<Identity>,
}

impl Partition {
    pub(super) fn produce(&mut self, batch: &Batch, guard: Option<u64>) -> Fate {
        let Identity { producer_id, epoch } = batch.identity;
        let known = self.known.get(&producer_id).copied();
        let begins = match known {
            Some(known) if known.epoch > epoch && known.is_open => {
                return Fate::Refused(ErrorCode::InvalidProducerEpoch);
            }
            Some(known) if known.epoch == epoch => {
                if batch.sequence < known.sequence_next {
                    return Fate::Appended;
                }
                if batch.sequence > known.sequence_next {
                    return Fate::Refused(ErrorCode::OutOfOrderSequence);
                }
                !known.is_open
            }
            _ => true,
        };
        if begins && guard.is_none() {
            self.guards_made += 1;
            let made = (epoch, self.guards_made);
            let guard = self.guards.entry(producer_id).or_insert(made);
            if guard.0 != epoch {
                *guard = made;
            }
            return Fate::Unverified(guard.1);
        }
        if begins {
            if self.guards.get(&producer_id).map(|guard| guard.1) != guard {
                return Fate::Refused(ErrorCode::InvalidTransactionState);
            }
            if batch.version == TransactionVersion::Two && batch.sequence != 0 {
                return Fate::Refused(ErrorCode::OutOfOrderSequence);
            }
            let lower = self
                .open
                .get(&producer_id)
                .is_some_and(|open| !open.is_empty());
            assert!(
                !lower,
                "{batch:?} is appended over an open transaction of an earlier epoch"
            );
        }
        let known = self.known.entry(producer_id).or_insert(Known {
            epoch,
            sequence_next: 0,
            is_open: false,
            coordinator_epoch: LeaderEpoch::ZERO,
        });
        known.epoch = epoch;
        known.sequence_next = batch.sequence + 1;
        known.is_open = true;
        self.open.entry(producer_id).or_default().push(batch.tag);
        Fate::Appended
    }

    pub(super) fn write_marker(&mut self, marker: &Markers) -> Result<(), ErrorCode> {
        let Identity { producer_id, epoch } = marker.identity;
        if let Some(known) = self.known.get(&producer_id) {
            if marker.coordinator_epoch < known.coordinator_epoch {
                return Err(ErrorCode::CoordinatorFenced);
            }
            if epoch < known.epoch && !known.is_open {
                // Nothing is left to end.
                let is_next = |of| of >= epoch && marker.version == TransactionVersion::Two;
                self.guards
                    .retain(|id, guard| *id != producer_id || is_next(guard.0));
                return Ok(());
            }
            if epoch < known.epoch {
                return Err(ErrorCode::InvalidProducerEpoch);
            }
            if epoch == known.epoch {
                if !known.is_open {
                    return Ok(());
                }
                // It belongs to the previous transaction, and was written then.
                if marker.version == TransactionVersion::Two {
                    return Err(ErrorCode::InvalidProducerEpoch);
                }
            }
        }
        let begins_anew = marker.version == TransactionVersion::Two;
        let known = self
            .known
            .get(&producer_id)
            .filter(|known| known.epoch == epoch);
        let known = Known {
            epoch,
            sequence_next: known.map_or(0, |known| known.sequence_next),
            is_open: false,
            coordinator_epoch: marker.coordinator_epoch,
        };
        self.known.insert(producer_id, known);
        let guard = self.guards.get(&producer_id);
        if guard.is_some_and(|guard| guard.0 < epoch || !begins_anew) {
            self.guards.remove(&producer_id);
        }
        let tags = self.open.remove(&producer_id).unwrap_or_default();
        if !tags.is_empty() {
            self.markers.push(marker.identity);
        }
        self.ended
            .extend(tags.into_iter().map(|tag| (tag, marker.result)));
        Ok(())
    }

    /// Another client writes plain batches with the ids of the producers, in the last epoch.
    pub(super) fn invent_epochs(&mut self) {
        for known in self.known.values_mut().filter(|known| !known.is_open) {
            known.epoch = ProducerEpoch::new(i16::MAX as u16);
            known.sequence_next = 1;
        }
    }

    /// Forgets producers without an open transaction, as after a long silence.
    pub(super) fn forget_idle(&mut self) {
        self.known.retain(|_, known| known.is_open);
    }

    /// The producers with an open transaction.
    pub(super) fn open(&self) -> Vec<ProducerId> {
        self.open.keys().copied().collect()
    }
}
