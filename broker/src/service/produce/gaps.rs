//! Keeps the batches of an idempotent producer from overtaking one that was refused.
//!
//! A partition accepts any sequence number from a producer that it does not know, and Kafka's clients send several batches
//! without waiting. If the first one is refused, say because the partition is not open yet, the second one would be appended.
//! librdkafka concludes from its acknowledgement that the first one is in the log, and reports both as delivered.
//!
//! So after an error, a connection refuses the following batches of the producer for that partition, until the sequence
//! numbers go back: clients repeat their oldest unacknowledged batch first. If a gap was filled elsewhere and the log has
//! forgotten the producer since, that costs one retry.
//!
//! A gap outlasts the producer's epoch. After a final error, Java's producer numbers its batches in flight from 0 in a new
//! epoch, and may send a later batch before it repeats them.
//!
//! A log that knows the producer checks the order itself. But while the gap is open, the client must not hear that a batch is
//! out of order: librdkafka would begin a new epoch, in which the log does not recognize the retry of a batch that has timed out.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher;

use highwater_protocol::ids::{PartitionId, ProducerEpoch, Sequence, TopicName};
use highwater_protocol::record_batch::ProducerStamp;

use crate::shared::topic_ref::TopicRef;

/// Most gaps of a connection; they take 17 KiB. With more, it is closed, which makes the client go back in all partitions.
const GAPS_MAX: usize = 896;

/// Where a batch stands among those of its producer.
#[derive(Debug, Clone, Copy)]
struct SequencePosition {
    epoch: ProducerEpoch,
    sequence: Sequence,
}

impl SequencePosition {
    fn of(batch: ProducerStamp) -> Self {
        Self {
            epoch: batch.epoch,
            sequence: batch.base_sequence.unwrap_or_default(),
        }
    }

    /// Whether this batch needs the other one in the log first. A new epoch begins at 0, and numbers wrap around at 2^31.
    fn follows(self, other: Self) -> bool {
        if self.epoch != other.epoch {
            return self.epoch > other.epoch && self.sequence != Sequence::ZERO;
        }
        let distance = self.sequence.get().wrapping_sub(other.sequence.get()) % (1 << 31);
        (1..1 << 30).contains(&distance)
    }
}

/// The gaps of one connection.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// The last refused batch, by a keyed hash of partition and producer, which is smaller than their names.
    refused: HashMap<u64, SequencePosition>,
    has_overflowed: bool,
}

impl Gaps {
    /// Whether [`Self::holds_back`] lets every batch pass.
    pub(super) fn is_empty(&self) -> bool {
        self.refused.is_empty() && !self.has_overflowed
    }

    /// Whether a gap was not recorded, so that the connection has to be closed.
    pub(crate) const fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Records an error.
    pub(super) fn open(&mut self, topic: &TopicRef, partition: PartitionId, batch: ProducerStamp) {
        let Some(key) = self.key(topic, partition, batch) else {
            return;
        };
        if self.refused.len() < GAPS_MAX || self.refused.contains_key(&key) {
            self.refused.insert(key, SequencePosition::of(batch));
        } else {
            self.has_overflowed = true;
        }
    }

    /// Whether the producer has not gone back to a refused batch yet.
    pub(super) fn is_open(
        &self,
        topic: &TopicRef,
        partition: PartitionId,
        batch: ProducerStamp,
    ) -> bool {
        let key = self.key(topic, partition, batch);
        key.is_some_and(|key| self.refused.contains_key(&key))
    }

    /// Records an acknowledgement. That of a batch before the gap, which can come late, leaves the gap open.
    pub(super) fn close(&mut self, topic: &TopicRef, partition: PartitionId, batch: ProducerStamp) {
        if !self.refused.is_empty()
            && let Some(key) = self.key(topic, partition, batch)
            && let Entry::Occupied(last) = self.refused.entry(key)
            && last.get().epoch <= batch.epoch
            && !last.get().follows(SequencePosition::of(batch))
        {
            last.remove();
        }
    }

    /// Whether a batch must be refused because it follows a gap.
    pub(super) fn holds_back(
        &mut self,
        topic: &TopicRef,
        partition: PartitionId,
        batch: ProducerStamp,
    ) -> bool {
        let Some(key) = self.key(topic, partition, batch) else {
            return false;
        };
        if self.has_overflowed {
            return true;
        }
        let position = SequencePosition::of(batch);
        match self.refused.get_mut(&key) {
            Some(last) if position.follows(*last) => {
                *last = position;
                true
            }
            _ => {
                self.refused.remove(&key);
                false
            }
        }
    }

    /// `None` for a name that no topic can have. Hashing it for each partition of a request would take seconds.
    fn key(&self, topic: &TopicRef, partition: PartitionId, batch: ProducerStamp) -> Option<u64> {
        let parts = (topic, partition, batch.id);
        (topic.name_bytes() <= TopicName::LENGTH_MAX).then(|| self.refused.hasher().hash_one(parts))
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::ProducerId;

    use super::*;

    fn batch(sequence: u32) -> ProducerStamp {
        ProducerStamp {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::ZERO,
            base_sequence: Some(Sequence::new(sequence)),
        }
    }

    #[test]
    fn later_batches_cannot_overtake_a_rejected_batch_of_an_idempotent_producer() {
        let (mut gaps, topic) = (Gaps::default(), &TopicRef::Name("a".to_owned()));
        let first = batch((1 << 31) - 1);
        for _ in 0..2 {
            gaps.open(topic, PartitionId::ZERO, first);
            assert!(!gaps.holds_back(topic, PartitionId::new(1), batch(0)));
            assert!(gaps.holds_back(topic, PartitionId::ZERO, batch(0)));
            assert!(gaps.holds_back(topic, PartitionId::ZERO, batch(5)));
            assert!(!gaps.holds_back(topic, PartitionId::ZERO, first));
        }
        assert!(gaps.is_empty());
    }

    #[test]
    fn batches_that_follow_a_refused_idempotent_batch_are_refused_only_on_their_first_attempt() {
        let (mut gaps, topic) = (Gaps::default(), &TopicRef::Name("a".to_owned()));
        gaps.open(topic, PartitionId::ZERO, batch(0));
        let held = [70, 80, 70, 80]
            .map(|sequence| gaps.holds_back(topic, PartitionId::ZERO, batch(sequence)));
        assert_eq!(held, [true, true, false, false]);
    }

    #[test]
    fn batches_after_a_rejected_batch_stay_blocked_when_an_earlier_batch_is_acknowledged() {
        let (mut gaps, topic) = (Gaps::default(), &TopicRef::Name("a".to_owned()));
        gaps.open(topic, PartitionId::ZERO, batch(5));
        gaps.close(topic, PartitionId::ZERO, batch(4));
        assert!(gaps.is_open(topic, PartitionId::ZERO, batch(6)));
        gaps.close(topic, PartitionId::ZERO, batch(6));
        assert!(gaps.is_empty());
    }

    #[test]
    fn a_gap_stays_open_until_the_first_batch_of_a_new_epoch() {
        let (mut gaps, topic) = (Gaps::default(), &TopicRef::Name("a".to_owned()));
        let renumbered = |sequence| ProducerStamp {
            epoch: ProducerEpoch::new(1),
            ..batch(sequence)
        };
        gaps.open(topic, PartitionId::ZERO, batch(5));
        assert!(gaps.holds_back(topic, PartitionId::ZERO, renumbered(2)));
        gaps.close(topic, PartitionId::ZERO, batch(4));
        assert!(gaps.holds_back(topic, PartitionId::ZERO, renumbered(3)));
        assert!(!gaps.holds_back(topic, PartitionId::ZERO, renumbered(0)));
        gaps.open(topic, PartitionId::ZERO, batch(0));
        assert!(!gaps.holds_back(topic, PartitionId::ZERO, renumbered(0)));
        assert!(gaps.is_empty());
    }

    #[test]
    fn refused_batches_are_not_tracked_if_their_topic_name_is_too_long() {
        let mut gaps = Gaps::default();
        gaps.open(
            &TopicRef::Name("a".repeat(250)),
            PartitionId::ZERO,
            batch(0),
        );
        assert!(gaps.is_empty());
    }

    #[test]
    fn a_batch_cannot_overtake_a_rejected_one_even_if_there_are_too_many_rejections_to_track() {
        let (mut gaps, topic) = (Gaps::default(), &TopicRef::Name("a".to_owned()));
        for partition in 0..10_000 {
            gaps.open(topic, PartitionId::new(partition), batch(0));
        }
        assert_eq!(gaps.refused.len(), GAPS_MAX);
        assert!(gaps.has_overflowed() && gaps.holds_back(topic, PartitionId::new(9999), batch(1)));
    }
}
