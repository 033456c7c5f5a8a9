//! The state of a partition's idempotent producers, and the deduplication of their batches.
//!
//! Pure: no files, no clock. The state is a function of the batches in the log, in their order, so it is the same on
//! every replica and after every restart. The only exception: producers are forgotten after a day of silence, or
//! sooner if capacity is short (`budget.rs`), which makes a broker accept more, never less.
//!
//! This module is in this crate, and not with the other decision logic in `highwater-cluster`, because the result of a check is valid
//! only in the critical section of the append that follows it, because truncation reverts the state together with the
//! batches, and because recovery rebuilds it from their headers. Rules in one crate and data in another would be two
//! versions of the same thing.
//!
//! The result of checking a batch with epoch `e` and sequence numbers `f..=l`, from a producer with known epoch `E` and last
//! sequence number `L` (KIP-98, KIP-360; Kafka keeps the same number of batches):
//!
//! | case | result |
//! |---|---|
//! | unknown | append, whatever `f` |
//! | `e < E` | invalid epoch |
//! | `e > E`, `f` is 0 | append; what the old epoch did is forgotten |
//! | `e > E` otherwise | out of order |
//! | `e = E`, transactional, and the batches before were not | append |
//! | `e = E`, one of the last five batches has exactly `f..=l` and the same records | duplicate, with its offsets |
//! | `e = E`, one of them has exactly `f..=l` and other records | numbers taken |
//! | `e = E`, `f` follows `L` | append |
//! | `e = E`, all of `f..=l` was accepted earlier | duplicate, offsets and records not known any more |
//! | `e = E` otherwise | out of order |
//!
//! A transactional batch that would be appended begins a transaction here, unless the producer has an open one of the same
//! epoch. So does one with an epoch `e < E`, if the producer has no open transaction. The rules of transactions are in
//! `state/transactions.rs`.
//!
//! Producer ids and epochs are not secret either: another client can write plain batches with those of a transactional
//! producer. Its transactional batches are not compared with them, or they would be taken for duplicates, and lost.
//!
//! Records are compared by their checksum. Another client can use up a producer's next sequence numbers. The producer's own
//! batch must then not be taken for a duplicate.
//!
//! Sequence numbers wrap around from 2^31 - 1 to 0. "Earlier" covers at most half of that range, so that a gap is never
//! taken for the distant past.

use highwater_protocol::ids::{LeaderEpoch, Offset, ProducerEpoch, Sequence, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, ProducerStamp};

#[cfg(test)]
mod churn_tests;
mod sequence_check;
mod steady_clock;
mod table;
mod transactions;

pub use sequence_check::{BatchesCheck, SequenceCheck, SequenceError};
pub use table::{IDLE_MS_MAX, PRODUCERS_MAX, Producers};
pub use transactions::{
    EndedTransaction, MarkerCheck, MarkerError, OPEN_TRANSACTIONS_MAX, OpenTransaction,
};

/// Batches whose offsets are kept for each producer: the most that a producer has in flight.
pub const BATCHES_KEPT: usize = 5;

/// The number of sequence numbers: 0 to 2^31 - 1.
const SEQUENCES: u64 = 1 << 31;

/// The sequence number `count` after the given one, with wrap-around.
fn after(sequence: Sequence, count: u64) -> Sequence {
    Sequence::new(((u64::from(sequence.get()) + count) % SEQUENCES) as u32)
}

/// The distance from sequence number `earlier` to `later`, with wrap-around.
fn distance(earlier: Sequence, later: Sequence) -> u64 {
    (u64::from(later.get()) + SEQUENCES - u64::from(earlier.get())) % SEQUENCES
}

/// A producer's batch that is in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KnownBatch {
    /// Sequence number of the first record.
    pub first_sequence: Sequence,
    /// Sequence number of the last record.
    pub last_sequence: Sequence,
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// Maximal timestamp of the batch.
    pub timestamp: Timestamp,
    /// Checksum of the records; `None` once compaction has removed some of them, so that nothing can be compared.
    pub records_crc: Option<u32>,
}

impl KnownBatch {
    fn of(header: &BatchHeader, first_sequence: Sequence) -> Self {
        Self {
            first_sequence,
            last_sequence: after(first_sequence, u64::from(header.last_offset_delta)),
            first_offset: header.base_offset,
            last_offset: header.last_offset(),
            timestamp: header.max_timestamp,
            records_crc: records_crc(header),
        }
    }
}

/// The checksum of a batch's records, if it still has all of them.
fn records_crc(header: &BatchHeader) -> Option<u32> {
    header.has_every_offset().then(|| header.records_crc())
}

/// The state of one producer in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Producer {
    pub(crate) epoch: ProducerEpoch,
    /// Oldest first; only the first `kept` are valid.
    pub(crate) batches: [KnownBatch; BATCHES_KEPT],
    pub(crate) kept: u8,
    /// Number of records accepted in this epoch without a gap. The next sequence number minus this is the first one
    /// accepted.
    pub(crate) accepted: u64,
    /// Whether the sequence numbers are those of transactional batches.
    pub(crate) is_transactional: bool,
    /// Offset of the last batch, including batches without sequence numbers.
    pub(crate) last_offset: Offset,
    /// First offset of its open transaction.
    pub(crate) transaction: Option<Offset>,
    /// The epoch of the coordinator that ended its last transaction.
    pub(crate) coordinator_epoch: LeaderEpoch,
}

impl Producer {
    pub(crate) fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            batches: [KnownBatch::default(); BATCHES_KEPT],
            kept: 0,
            accepted: 0,
            is_transactional: false,
            last_offset: Offset::ZERO,
            transaction: None,
            coordinator_epoch: LeaderEpoch::ZERO,
        }
    }

    /// The producer epoch.
    #[must_use]
    pub const fn epoch(&self) -> ProducerEpoch {
        self.epoch
    }

    /// The last batches, oldest first.
    #[must_use]
    pub fn batches(&self) -> &[KnownBatch] {
        &self.batches[..usize::from(self.kept).min(BATCHES_KEPT)]
    }

    fn last(&self) -> Option<&KnownBatch> {
        self.batches().last()
    }

    /// Whether the sequence numbers of a batch are compared with those of earlier ones.
    pub(crate) fn orders(&self, header: &BatchHeader) -> bool {
        let epoch = header.producer.map(|stamp| stamp.epoch);
        epoch == Some(self.epoch)
            && self.last().is_some()
            && header.is_transactional == self.is_transactional
    }

    /// Begins another epoch. What was in the old one is forgotten, except an open transaction: only a marker ends it.
    fn begin_epoch(&mut self, epoch: ProducerEpoch) {
        if epoch != self.epoch {
            *self = Self {
                transaction: self.transaction,
                coordinator_epoch: self.coordinator_epoch,
                last_offset: self.last_offset,
                ..Self::new(epoch)
            };
        }
    }

    /// The result that follows from the sequence numbers.
    fn check_sequence(&self, stamp: &ProducerStamp, header: &BatchHeader) -> SequenceCheck {
        if stamp.epoch < self.epoch {
            let current = self.epoch;
            return SequenceCheck::InvalidEpoch { current };
        }
        let Some(first) = stamp.base_sequence else {
            return SequenceCheck::Append;
        };
        let out_of_order = |expected| SequenceCheck::OutOfOrder {
            expected,
            found: first,
        };
        if stamp.epoch > self.epoch {
            return if first == Sequence::ZERO {
                SequenceCheck::Append
            } else {
                out_of_order(Sequence::ZERO)
            };
        }
        let Some(last) = self.last() else {
            return SequenceCheck::Append;
        };
        if header.is_transactional && !self.is_transactional {
            return SequenceCheck::Append;
        }
        let last_asked = after(first, u64::from(header.last_offset_delta));
        let has_numbers = |known: &&KnownBatch| {
            (known.first_sequence, known.last_sequence) == (first, last_asked)
        };
        let mut same_numbers = self.batches().iter().filter(has_numbers).peekable();
        if same_numbers.peek().is_some() {
            // Computed only here, because nearly every batch is new.
            let requested = records_crc(header);
            let is_same = |known: &&KnownBatch| {
                let both = known.records_crc.zip(requested);
                both.is_none_or(|(known, requested)| known == requested)
            };
            let Some(known) = same_numbers.find(is_same) else {
                return SequenceCheck::NumbersTaken { first };
            };
            return SequenceCheck::Duplicate {
                first_offset: known.first_offset,
                last_offset: known.last_offset,
            };
        }
        let expected = after(last.last_sequence, 1);
        if first == expected {
            return SequenceCheck::Append;
        }
        let back_to_first = distance(first, last.last_sequence);
        let back_to_last = distance(last_asked, last.last_sequence);
        if back_to_last <= back_to_first && back_to_first < self.accepted.min(SEQUENCES / 2) {
            return SequenceCheck::DuplicateUnknownOffset;
        }
        out_of_order(expected)
    }

    /// Records a batch that is in the log.
    fn record(&mut self, stamp: &ProducerStamp, header: &BatchHeader) {
        self.begin_epoch(stamp.epoch);
        self.last_offset = header.last_offset();
        if header.is_transactional {
            self.transaction.get_or_insert(header.base_offset);
        }
        let Some(first) = stamp.base_sequence else {
            return;
        };
        if self.is_transactional != header.is_transactional {
            self.is_transactional = header.is_transactional;
            self.batches = [KnownBatch::default(); BATCHES_KEPT];
            self.kept = 0;
        }
        let batch = KnownBatch::of(header, first);
        let records = u64::from(header.last_offset_delta) + 1;
        let follows = self.last().map(|last| after(last.last_sequence, 1)) == Some(first);
        self.accepted = if follows {
            self.accepted.saturating_add(records)
        } else {
            // What was accepted before the gap is no longer known, except for the batches kept.
            records
        };
        if usize::from(self.kept) == BATCHES_KEPT {
            self.batches.copy_within(1.., 0);
            self.batches[BATCHES_KEPT - 1] = batch;
        } else {
            self.batches[usize::from(self.kept)] = batch;
            self.kept += 1;
        }
    }
}

#[cfg(test)]
#[path = "state_tests.rs"]
mod tests;
