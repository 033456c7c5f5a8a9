//! The producer id, epoch and sequence numbers of a producer in one partition. With them the broker
//! recognizes repeated batches, and rejects batches that arrive too early.
//!
//! A batch keeps its producer id, epoch and sequence numbers, and has the same bytes in every
//! attempt, unless it is split. A batch that is given up leaves a gap in the sequence, and the broker rejects all later
//! batches. The producer then starts a new sequence from 0 with the next epoch of the same id. The
//! broker accepts that, and rejects late batches of the older epoch from then on.
//!
//! The epoch of a transactional producer is that of its transaction, the same in all partitions. There, a batch that is
//! given up ends the transaction: it can only be aborted.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_protocol::record_batch::{self, ProducerStamp};
use tokio::time::Instant;

use super::batch::Batch;
use crate::error::SendError;

/// Maximum number of batches of a partition in flight, which is the number that the broker
/// recognizes as repetitions.
const IN_FLIGHT_MAX: u64 = 5;

/// Sequence numbers are below this value, and wrap to 0.
const SEQUENCES: u64 = 1 << 31;

/// The last epoch of a producer id.
const EPOCH_MAX: u16 = i16::MAX as u16;

/// After an acknowledgement the broker is assumed to know the producer for this long. A broker that
/// does not know it accepts any sequence number, even after it has rejected the batch before.
const PROOF_LASTS: Duration = Duration::from_secs(60);

/// How the batches of a producer are numbered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbering {
    /// They are not.
    None,
    /// Each partition raises the epoch itself when it has to begin again.
    Idempotent,
    /// The epoch is that of the transaction.
    Transactional,
}

impl Numbering {
    /// The sequence of a new partition.
    pub(super) fn sequences(self) -> Option<Sequences> {
        match self {
            Self::None => None,
            Self::Idempotent => Some(Sequences::default()),
            Self::Transactional => Some(Sequences {
                part: Some(Part::default()),
                ..Sequences::default()
            }),
        }
    }
}

/// The part of a transaction in one partition.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// Whether a batch was sent. The coordinator may know of the transaction then.
    pub(super) was_sent: bool,
    /// Why records were given up. The transaction can only be aborted then.
    pub(super) failure: Option<SendError>,
}

/// The identity of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
}

/// Numbered batches that were given up.
#[derive(Debug, Clone, Copy)]
struct Hole {
    /// The last such batch.
    batch: u64,
    /// Whether one of them may be in the log.
    doubtful: bool,
}

/// The sequence of one partition.
#[derive(Debug, Default)]
pub(super) struct Sequences {
    identity: Option<Identity>,
    /// The next sequence number.
    next: u32,
    /// Time of the broker's last acknowledgement for this identity.
    proven: Option<Instant>,
    hole: Option<Hole>,
    /// The broker rejected the first batch that it does not have, so it lacks the batches before
    /// it.
    refused: bool,
    /// A producer id that must no longer be used.
    used_up: Option<ProducerId>,
    /// For transactional producers.
    part: Option<Part>,
}

impl Sequences {
    /// The sequence in a new transaction.
    pub(super) fn in_transaction(identity: Identity) -> Self {
        Self {
            identity: Some(identity),
            part: Some(Part::default()),
            ..Self::default()
        }
    }

    /// The part of the transaction, for transactional producers.
    pub(super) const fn part(&self) -> Option<&Part> {
        self.part.as_ref()
    }

    pub(super) const fn part_mut(&mut self) -> Option<&mut Part> {
        self.part.as_mut()
    }

    /// Whether nothing can be sent because there is no producer id.
    pub(super) fn lack_identity(&self) -> bool {
        self.identity.is_none()
    }

    /// The producer id that can no longer be used, if there is one.
    pub(super) fn used_up(&self) -> Option<ProducerId> {
        self.used_up
    }

    /// Starts with a new producer id.
    pub(super) fn adopt(&mut self, identity: Identity) {
        self.identity = Some(identity);
        self.begin();
    }

    /// Starts with a log that does not know this producer.
    pub(super) fn begin(&mut self) {
        self.next = 0;
        self.proven = None;
        self.hole = None;
        self.refused = false;
    }

    /// Earlier acknowledgements no longer prove that the broker knows this producer. The next
    /// broker may be another one, or may lack batches that only its predecessor had acknowledged.
    pub(super) fn doubt_proof(&mut self) {
        self.proven = None;
    }

    /// Maximum number of batches in flight, counted from the oldest one.
    pub(super) fn in_flight_max(&self) -> u64 {
        let known = self.proven.is_some_and(|at| at.elapsed() < PROOF_LASTS);
        if known { IN_FLIGHT_MAX } else { 1 }
    }

    /// Whether new batches must wait, because their numbers would follow a gap.
    pub(super) fn are_broken(&self) -> bool {
        self.hole.is_some() || self.refused
    }

    /// Whether the broker certainly lacks a batch before the first one.
    pub(super) fn are_refused(&self) -> bool {
        self.refused
    }

    /// Whether a numbered batch was given up.
    pub(super) fn have_gap(&self) -> bool {
        self.hole.is_some()
    }

    /// Whether a batch that was given up may be in the log.
    pub(super) fn have_doubt(&self) -> bool {
        self.hole.is_some_and(|hole| hole.doubtful)
    }

    /// The expected stamp of a batch that is completed now, after `last`.
    pub(super) fn plan(&self, last: Option<&Batch>) -> Option<ProducerStamp> {
        let next = match last {
            Some(last) => after(last.stamp?.base_sequence?.get(), last.records),
            None => self.next,
        };
        self.stamp(next)
    }

    fn stamp(&self, sequence: u32) -> Option<ProducerStamp> {
        let identity = self.identity?;
        Some(ProducerStamp {
            id: identity.id,
            epoch: identity.epoch,
            base_sequence: Some(Sequence::new(sequence)),
        })
    }

    /// Assigns the batch its permanent sequence numbers, unless it has them.
    pub(super) fn number(&mut self, batch: &mut Batch) {
        if batch.numbered {
            return;
        }
        let stamp = self.stamp(self.next);
        if batch.stamp != stamp {
            let mut bytes = BytesMut::from(std::mem::take(&mut batch.bytes));
            record_batch::set_producer(&mut bytes, stamp);
            batch.bytes = Bytes::from(bytes);
            batch.stamp = stamp;
        }
        batch.numbered = true;
        if let Some(part) = &mut self.part {
            part.was_sent = true;
        }
        self.next = after(self.next, batch.records);
    }

    /// The broker has the batch, and therefore all batches before it.
    pub(super) fn appended(&mut self, batch: u64, now: Instant) {
        self.proven = Some(now);
        self.hole.take_if(|hole| hole.batch < batch);
    }

    /// A numbered batch was given up.
    pub(super) fn gave_up(&mut self, batch: u64, doubtful: bool) {
        let before = self.hole.unwrap_or(Hole { batch, doubtful });
        self.hole = Some(Hole {
            batch: before.batch.max(batch),
            doubtful: before.doubtful || doubtful,
        });
    }

    /// The broker rejected the first batch that it does not have.
    pub(super) fn refuse(&mut self) {
        self.refused = true;
    }

    /// The broker knows a newer epoch of this id, so another producer uses it: the id cannot be
    /// used any more.
    pub(super) fn fence(&mut self) {
        self.refused = true;
        self.used_up = self.identity.map(|identity| identity.id);
    }

    /// Starts a new sequence with the next epoch, or without an id if that was the last epoch.
    /// Nothing may be in flight.
    pub(super) fn restart(&mut self) {
        debug_assert!(self.part.is_none(), "the coordinator raises the epoch");
        self.begin();
        let Some(identity) = &mut self.identity else {
            return;
        };
        if identity.epoch.get() >= EPOCH_MAX || self.used_up == Some(identity.id) {
            self.used_up = Some(identity.id);
            self.identity = None;
        } else {
            identity.epoch = ProducerEpoch::new(identity.epoch.get() + 1);
        }
    }
}

/// The stamp of the batch that follows so many records with this one.
pub(super) fn stamp_after(stamp: ProducerStamp, records: u32) -> ProducerStamp {
    let next = |base: Sequence| Sequence::new(after(base.get(), records));
    ProducerStamp {
        base_sequence: stamp.base_sequence.map(next),
        ..stamp
    }
}

/// The sequence number after `records` numbers from `sequence` on.
fn after(sequence: u32, records: u32) -> u32 {
    ((u64::from(sequence) + u64::from(records)) % SEQUENCES) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_wrap_to_zero_after_i32_max() {
        assert_eq!(after(0, 3), 3);
        assert_eq!(after(i32::MAX as u32, 1), 0);
        assert_eq!(after(i32::MAX as u32 - 1, 5), 3);
    }

    #[test]
    fn a_new_producer_id_is_needed_when_the_epochs_are_exhausted() {
        let mut sequences = Sequences::default();
        sequences.adopt(Identity {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::new(EPOCH_MAX - 1),
        });
        sequences.restart();
        assert!(!sequences.lack_identity());
        sequences.restart();
        assert!(sequences.lack_identity());
        assert_eq!(sequences.used_up(), Some(ProducerId::new(7)));
    }
}
