//! Transactions of producers in a partition.
//!
//! A transaction begins with a producer's first transactional batch and ends with a marker, which the transaction
//! coordinator requests. The result of checking a marker with epoch `m`, if the producer's epoch here is `E`:
//!
//! | case | result |
//! |---|---|
//! | a later coordinator has ended a transaction of the producer | refused |
//! | unknown producer, or `m > E` | append, also if no transaction is open |
//! | `m ≤ E`, none is open | nothing is left to end |
//! | `m = E`, one is open, version 1 | append |
//! | `m = E`, one is open, version 2 | refused: it is a late marker of the transaction before |
//! | `m < E`, one is open | refused |
//!
//! If nothing is left to end, the marker is in the log already. Or another client has used the producer's id with a higher
//! epoch, before the transaction began here. Then the marker has removed the guard of the transaction, so no batch of it
//! follows, and the coordinator need not repeat the marker.
//!
//! Plain batches can have any producer id and epoch. So a transaction may begin in a lower epoch than the one that is known
//! here: the coordinator, which must add the partition first, knows the epoch in force.

use highwater_protocol::control_batch::Marker;
use highwater_protocol::ids::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
};
use highwater_protocol::record_batch::BatchHeader;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};
use thiserror::Error;

use super::{Producer, Producers, SequenceCheck};
use crate::mutant::{Mutant, mutate};

/// A leader accepts no more transactions at once: their producers cannot be forgotten. Followers record whatever the
/// leader has.
pub const OPEN_TRANSACTIONS_MAX: usize = 10_000;

/// A transaction that no marker has ended yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer.
    pub producer: ProducerId,
    /// The epoch in which it writes.
    pub epoch: ProducerEpoch,
    /// Offset of its first record.
    pub first: Offset,
    /// Offset of its last record.
    pub last: Offset,
    /// Maximal timestamp of its last batch.
    pub last_written: Timestamp,
    /// The coordinator that ended the producer's last transaction here. Markers of earlier ones are refused.
    pub coordinator_epoch: LeaderEpoch,
    /// Whether such a coordinator is known. A snapshot does not tell one of epoch 0 from none.
    pub follows_marker: bool,
    /// Sequence number of its last record.
    pub last_sequence: Option<Sequence>,
}

/// A transaction that a marker has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndedTransaction {
    /// The producer.
    pub producer: ProducerId,
    /// Offset of its first record.
    pub first: Offset,
    /// Offset of the marker.
    pub marker: Offset,
    /// Committed or aborted.
    pub result: TransactionResult,
    /// First offset of the oldest transaction that is open after the marker; without one, the offset after the marker.
    /// All transactions with records before it have ended.
    pub stable: Offset,
}

/// The result of checking a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerCheck {
    /// Append the marker.
    Append,
    /// Nothing is left to end: the transaction has ended before this offset, or has not begun here.
    Duplicate {
        /// First offset after the last batch of the producer.
        end_offset: Offset,
    },
}

/// Why a marker is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum MarkerError {
    /// A later coordinator has ended a transaction of the producer.
    #[error("coordinator epoch {found} is outdated: {current} has written already")]
    CoordinatorFenced {
        /// The epoch of the later coordinator.
        current: LeaderEpoch,
        /// The epoch of the marker's coordinator.
        found: LeaderEpoch,
    },
    /// The transaction that the marker ends has ended, and the producer has begun another one.
    #[error("the marker of epoch {found} is outdated: producer {producer} has epoch {current}")]
    Outdated {
        /// The producer.
        producer: ProducerId,
        /// Its epoch.
        current: ProducerEpoch,
        /// The epoch of the marker.
        found: ProducerEpoch,
    },
}

impl Producer {
    /// First offset of the open transaction.
    #[must_use]
    pub const fn transaction(&self) -> Option<Offset> {
        self.transaction
    }

    /// Whether the last batch has no sequence numbers, as a marker does not.
    pub(super) fn ends_with_marker(&self) -> bool {
        self.last()
            .is_none_or(|last| last.last_offset < self.last_offset)
    }

    /// The result of checking a batch of a producer; `None` if the producer is unknown.
    pub(super) fn check(known: Option<&Self>, header: &BatchHeader) -> SequenceCheck {
        let Some(stamp) = &header.producer else {
            return SequenceCheck::Append;
        };
        let check = known.map_or(SequenceCheck::Append, |known| {
            known.check_sequence(stamp, header)
        });
        let open = known.filter(|known| known.transaction.is_some());
        match check {
            SequenceCheck::InvalidEpoch { .. } if header.is_transactional && open.is_none() => {
                SequenceCheck::Begins
            }
            // A transaction of an earlier epoch is another one, whose marker is still to come.
            SequenceCheck::Append if header.is_transactional => {
                let is_same = mutate!(
                    open.is_some_and(|open| open.epoch == stamp.epoch),
                    EpochOfTransactionIgnored => open.is_some()
                );
                if is_same {
                    SequenceCheck::Append
                } else {
                    SequenceCheck::Begins
                }
            }
            SequenceCheck::Append if open.is_some() => SequenceCheck::InTransaction,
            check => check,
        }
    }
}

impl Producers {
    /// Whether a producer has an open transaction.
    pub(crate) fn has_transaction(&self, id: ProducerId) -> bool {
        self.get(id)
            .is_some_and(|known| known.transaction.is_some())
    }

    /// Whether another transaction may begin here, as far as the broker's budget is concerned.
    pub(crate) fn may_open_transaction(&self) -> bool {
        let share = self.share.as_ref();
        share.is_none_or(|share| share.may_open_transaction(self.open.len()))
    }

    /// Open transactions with their first offsets, oldest first.
    pub fn open_transactions(&self) -> impl ExactSizeIterator<Item = (Offset, ProducerId)> + '_ {
        self.open.keys().copied()
    }

    /// When the oldest open transaction began, by this broker's clock. `None` if there is none, or if it was read from the
    /// log a moment ago.
    pub(crate) fn oldest_began(&self) -> Option<Timestamp> {
        self.open.values().next()?.time
    }

    /// Describes the open transactions, oldest first.
    pub(crate) fn describe_open(&self) -> impl Iterator<Item = OpenTransaction> + '_ {
        self.open.iter().filter_map(|(&(first, producer), began)| {
            let known = self.get(producer)?;
            let last_written = known.last().map(|last| last.timestamp);
            Some(OpenTransaction {
                producer,
                epoch: known.epoch,
                first,
                last: known.last_offset,
                last_written: last_written.unwrap_or_default(),
                coordinator_epoch: known.coordinator_epoch,
                follows_marker: began.follows_marker || known.coordinator_epoch > LeaderEpoch::ZERO,
                last_sequence: known.last().map(|last| last.last_sequence),
            })
        })
    }

    /// The result of checking a marker for a transaction with this version of the protocol.
    ///
    /// # Errors
    /// [`MarkerError`] if the marker is outdated.
    pub fn check_marker(
        &self,
        marker: &Marker,
        version: TransactionVersion,
    ) -> Result<MarkerCheck, MarkerError> {
        let Some(known) = self.get(marker.producer) else {
            return Ok(MarkerCheck::Append);
        };
        if marker.coordinator_epoch < known.coordinator_epoch {
            return Err(MarkerError::CoordinatorFenced {
                current: known.coordinator_epoch,
                found: marker.coordinator_epoch,
            });
        }
        // With version 1, a later transaction has the same epoch, and a leader that was replaced lacks its batches. Only the
        // commit of a new marker proves that this log is the current one.
        let may_be_of_later = marker.epoch == known.epoch
            && mutate!(version == TransactionVersion::One, MarkerNotRepeated => false);
        if marker.epoch <= known.epoch && known.transaction.is_none() && !may_be_of_later {
            let end_offset = known.last_offset.next();
            return Ok(MarkerCheck::Duplicate { end_offset });
        }
        let is_of_transaction_before =
            marker.epoch == known.epoch && version == TransactionVersion::Two;
        if marker.epoch < known.epoch || is_of_transaction_before {
            return Err(MarkerError::Outdated {
                producer: marker.producer,
                current: known.epoch,
                found: marker.epoch,
            });
        }
        Ok(MarkerCheck::Append)
    }

    /// Records a marker that is in the log. Returns the transaction that it ends; `None` if the producer wrote nothing.
    pub fn end_transaction(
        &mut self,
        marker: &Marker,
        offset: Offset,
        now: Option<Timestamp>,
    ) -> Option<EndedTransaction> {
        let producer = self.entry(marker.producer, marker.epoch, now);
        producer.begin_epoch(marker.epoch);
        producer.last_offset = offset;
        producer.coordinator_epoch = marker.coordinator_epoch;
        let first = producer.transaction.take()?;
        self.open.remove(&(first, marker.producer));
        let stable = self.open.keys().next().map(|(first, _)| *first);
        Some(EndedTransaction {
            producer: marker.producer,
            first,
            marker: offset,
            result: marker.result,
            stable: stable.unwrap_or(offset.next()),
        })
    }
}
