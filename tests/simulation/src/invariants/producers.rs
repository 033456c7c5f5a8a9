//! Retries of idempotent producers.
//!
//! - P1: in one log, the sequence numbers of a producer have no gaps. They start at any number in its first epoch, and
//!   at 0 in each later one. P3: no batch of an earlier producer epoch follows one of a later epoch.
//! - P2: the outcome for a batch follows from the batches in the log. It is a duplicate with its offset if it is one of
//!   the last five of its producer, is appended if it is the next one, and is rejected otherwise.
//! - P4: a batch that is acknowledged twice has the same offset both times.
//! - P5: the order of sequence numbers is the order of offsets.
//! - P6: no batch is acknowledged with `acks=all` before the high watermark has passed it.
//!
//! Where old records were deleted, a replica that was created later may know fewer batches, and P2 is not checked. The
//! same applies to the batches of a compacted topic before the last five of a producer.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, ProducerEpoch};
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::key::Key;
use highwater_replica::partition::Appended;

use super::{Fact, Oracle, Shadow, Writer};
use crate::node::Waiting;

/// The correct outcome for a batch, according to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExpectedCheck {
    Append,
    Duplicate(u64),
    OldDuplicate,
    Refuse,
}

/// Number of batches per producer whose offsets are remembered.
const REMEMBERED: usize = 5;

impl Oracle {
    /// The leader epoch from which replicas know the batches of producers; `None` if some were deleted. An unclean
    /// election may choose a replica that was being filled from a compacted log, and lacks earlier batches.
    fn producers_known_from(&self, key: Key) -> Option<u32> {
        match self.truths.get(&key) {
            Some(truth) if truth.is_trimmed => None,
            // The elected log may have been restarted at the end of the tier.
            Some(truth) if truth.is_unclean && truth.stored.reached > 0 => None,
            Some(truth) if truth.is_compacted => Some(truth.unclean_epoch),
            _ => Some(0),
        }
    }

    /// The batches of a replica and the stored ones before them, newest first.
    fn both_tiers<'a>(
        &'a self,
        key: Key,
        shadow: &'a Shadow,
    ) -> impl Iterator<Item = &'a Fact> + Clone {
        let stored = self
            .truths
            .get(&key)
            .into_iter()
            .flat_map(|truth| truth.stored.batches.range(..shadow.start));
        stored.map(|(_, fact)| fact).chain(&shadow.batches).rev()
    }

    /// A batch was appended to a log.
    pub(super) fn check_sequence(&mut self, node: usize, key: Key, fact: Fact) {
        let Some(((id, epoch), sequence, _)) = fact.producer else {
            return;
        };
        let shadow = self.shadows.get(&(node, key));
        let Some((from, shadow)) = self.producers_known_from(key).zip(shadow) else {
            return;
        };
        let others = self.both_tiers(key, shadow).skip(1);
        let others = others.take_while(|fact| fact.epoch >= from);
        let mut own = others.filter(|fact| fact.producer.is_some_and(|((of, _), ..)| of == id));
        let Some(((_, last_epoch), ..)) = own.clone().find_map(|fact| fact.producer) else {
            return;
        };
        // A marker has no sequence numbers. It begins an epoch, or is in the middle of one.
        let last = own
            .find(|fact| !fact.is_marker())
            .and_then(|fact| fact.producer);
        drop(own);
        let last = last.filter(|((_, of), ..)| *of == epoch);
        // An unclean election may have lost the batches before or after a marker, which says nothing about their numbers.
        if last.is_none() && epoch == last_epoch && self.is_unclean(key) {
            return;
        }
        let (first, count) = last.map_or((0, 0), |(_, first, count)| (first, count));
        let next = first + count;
        let what = || {
            format!(
                "broker {node} has sequence {sequence} of {id} in epoch {epoch} after {first} and {count} records in \
                 epoch {last_epoch}"
            )
        };
        if epoch < last_epoch {
            self.broken("P3", what());
        } else if sequence != next && !fact.is_marker() {
            self.broken("P1", what());
        }
    }

    /// The correct outcome for a batch, according to the log of a replica. `None` if it is unknown.
    pub(crate) fn verdict(&self, node: usize, key: Key, batch: &[u8]) -> Option<ExpectedCheck> {
        let from = self.producers_known_from(key)?;
        let ((id, epoch), sequence, count) =
            Fact::of(&BatchHeader::parse(batch).ok()?, batch).producer?;
        let Some(shadow) = self.shadows.get(&(node, key)) else {
            return Some(ExpectedCheck::Append);
        };
        let batches = self.both_tiers(key, shadow);
        let own = batches
            .take_while(|fact| fact.epoch >= from)
            .filter_map(|fact| {
                let ((of, epoch), first, count) = fact.producer?;
                (of == id).then_some((epoch, (first, count, fact.base)))
            });
        let own: Vec<_> = own.collect();
        if own.is_empty() && from > 0 {
            return None;
        }
        let known = own.first().map_or(epoch, |(newest, _)| *newest);
        if epoch != known {
            let begins = epoch > known && sequence == 0;
            return Some(if begins {
                ExpectedCheck::Append
            } else {
                ExpectedCheck::Refuse
            });
        }
        let own = own.into_iter().filter(|(of, _)| *of == epoch);
        let own: Vec<_> = own.map(|(_, batch)| batch).collect();
        let (Some((first, last_count, _)), Some((oldest, ..))) =
            (own.first().copied(), own.last().copied())
        else {
            return Some(ExpectedCheck::Append);
        };
        let mut remembered = own.iter().take(REMEMBERED);
        if let Some((.., base)) = remembered.find(|one| (one.0, one.1) == (sequence, count)) {
            return Some(ExpectedCheck::Duplicate(*base));
        }
        let next = first + last_count;
        if self.is_compacted(key) && sequence < next {
            return None;
        }
        Some(match sequence {
            _ if sequence == next => ExpectedCheck::Append,
            _ if sequence >= oldest && sequence + count <= next => ExpectedCheck::OldDuplicate,
            _ => ExpectedCheck::Refuse,
        })
    }

    /// Compares the actual outcome for a batch with the correct one, `known`.
    pub(crate) fn on_verdict(
        &mut self,
        key: Key,
        batch: &[u8],
        known: Option<ExpectedCheck>,
        found: Result<Appended, ErrorCode>,
    ) {
        let Some(known) = known else { return };
        let is_about_sequence = |code| {
            matches!(
                code,
                ErrorCode::OutOfOrderSequence
                    | ErrorCode::InvalidBatch
                    | ErrorCode::InvalidProducerEpoch
            )
        };
        let fits = match (known, found) {
            (ExpectedCheck::Refuse, Err(code)) if is_about_sequence(code) => true,
            (ExpectedCheck::Append, Ok(appended)) => !appended.is_duplicate,
            (ExpectedCheck::Duplicate(base), Ok(appended)) => {
                appended.is_duplicate && appended.base_offset == Some(Offset::new(base))
            }
            (ExpectedCheck::OldDuplicate, Ok(appended)) => appended.is_duplicate,
            (_, Err(code)) => !is_about_sequence(code),
            _ => false,
        };
        if !fits {
            let header = BatchHeader::parse(batch);
            let what = format!("{key:?}: {header:?} is {known:?} and was {found:?}");
            self.broken("P2", what);
        }
    }

    /// A leader acknowledges a batch with `acks=all`.
    pub(crate) fn on_ack(&mut self, key: Key, waiting: &Waiting, high_watermark: Offset) {
        let end = waiting
            .base_offset
            .map_or(0, |base| base.get() + waiting.records);
        if high_watermark.get() < end {
            let what =
                format!("{key:?}: {waiting:?} is acknowledged at high watermark {high_watermark}");
            self.broken("P6", what);
        }
    }

    /// A producer receives an acknowledgement.
    pub(crate) fn on_acknowledged(
        &mut self,
        key: Key,
        writer: Writer,
        sequence: u32,
        offset: Option<Offset>,
    ) {
        let (id, epoch) = writer;
        let is_unclean = self.is_unclean(key);
        let truth = self.truth(key);
        let known = truth.acknowledged.get(&(writer, sequence));
        let known = known.copied().flatten();
        // A leader whose log began after a deletion does not know the producer, and appends the retry of a deleted batch again.
        let is_second_copy = |offset: &Offset| {
            let mut earlier = truth.committed.range(..offset.get());
            earlier.any(|(_, fact)| {
                let is_same =
                    |(by, first, records)| (by, first) == (writer, sequence) && records > 0;
                fact.next <= truth.trimmed_to && fact.producer.is_some_and(is_same)
            })
        };
        let offset = offset.filter(|offset| known.is_some() || !is_second_copy(offset));
        truth
            .acknowledged
            .insert((writer, sequence), offset.or(known));
        let Some(offset) = offset.filter(|_| !is_unclean) else {
            return;
        };
        let is_other = known.is_some_and(|known| known != offset);
        let before = truth
            .acknowledged
            .range(((id, ProducerEpoch::ZERO), 0)..(writer, sequence))
            .next_back();
        let after = truth
            .acknowledged
            .range((writer, sequence + 1)..((id, ProducerEpoch::new(u16::MAX)), 0))
            .next();
        let is_unordered = before.is_some_and(|(_, one)| one.is_some_and(|one| one >= offset))
            || after.is_some_and(|(_, one)| one.is_some_and(|one| one <= offset));
        if is_other {
            let what = format!(
                "sequence {sequence} of {id} in epoch {epoch} is at {known:?} and at {offset}"
            );
            self.broken("P4", what);
        } else if is_unordered {
            let what =
                format!("sequence {sequence} of {id} in epoch {epoch} is out of order at {offset}");
            self.broken("P5", what);
        }
    }
}
