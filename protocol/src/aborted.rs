//! Finds the batches of aborted transactions, which readers of committed records leave out.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::control_batch::Control;
use crate::ids::ProducerId;
use crate::messages::AbortedBatches;
use crate::record_batch::BatchHeader;
use crate::transaction_record::TransactionResult;

/// The aborted transactions of one response.
///
/// From the first offset of a transaction on, all transactional batches of its producer belong to it, up to the abort
/// marker. The next response has its own list: this one says nothing about later records.
#[derive(Debug, Default)]
pub struct Aborted {
    /// Transactions that begin after the batches seen so far, the next one last.
    ahead: Vec<AbortedBatches>,
    /// The producers whose transaction has begun, and not ended.
    producers: BTreeSet<ProducerId>,
}

impl Aborted {
    /// The aborted transactions that a response names, in any order.
    #[must_use]
    pub fn new(mut transactions: Vec<AbortedBatches>) -> Self {
        transactions.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        Self {
            ahead: transactions,
            producers: BTreeSet::new(),
        }
    }

    /// Whether a batch belongs to one of them. The batches of the response must be passed in their order, all of them.
    pub fn contains(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        let last_offset = header.last_offset();
        while let Some(begun) = self.ahead.pop_if(|next| next.first_offset <= last_offset) {
            self.producers.insert(begun.producer_id);
        }
        let Some(producer) = header.producer.filter(|_| header.is_transactional) else {
            return false;
        };
        if !self.producers.contains(&producer.id) {
            return false;
        }
        if !header.is_control {
            return true;
        }
        // The marker of a committed transaction ends an earlier one.
        if let Ok(Control::Marker(marker)) = Control::parse(batch)
            && marker.result == TransactionResult::Abort
        {
            self.producers.remove(&producer.id);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch_builder::BatchBuilder;
    use crate::compression::Compression;
    use crate::control_batch::Marker;
    use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, Sequence, Timestamp};
    use crate::record_batch::{ProducerStamp, set_transactional, stamp};

    const EPOCH: LeaderEpoch = LeaderEpoch::ZERO;

    /// A batch with one record, or a marker.
    fn batch(offset: u64, producer: u64, ends: Option<TransactionResult>) -> Vec<u8> {
        let (id, time) = (ProducerId::new(producer), Timestamp::from_millis(1));
        let mut bytes = match ends {
            Some(result) => Marker {
                producer: id,
                epoch: ProducerEpoch::ZERO,
                result,
                coordinator_epoch: EPOCH,
            }
            .to_batch(time),
            None => {
                let mut builder = BatchBuilder::new(Compression::None, None);
                builder.set_producer(Some(ProducerStamp {
                    id,
                    epoch: ProducerEpoch::ZERO,
                    base_sequence: Some(Sequence::ZERO),
                }));
                builder.push(time, None, Some(b"x"), &[]);
                let mut bytes = builder.build().to_vec();
                set_transactional(&mut bytes);
                bytes
            }
        };
        stamp(&mut bytes, Offset::new(offset), EPOCH);
        bytes
    }

    fn aborted(transactions: &[(u64, u64)]) -> Aborted {
        let transactions = transactions.iter().map(|(producer, first)| AbortedBatches {
            producer_id: ProducerId::new(*producer),
            first_offset: Offset::new(*first),
        });
        Aborted::new(transactions.collect())
    }

    #[test]
    fn an_aborted_transaction_is_filtered_out_from_its_first_offset_to_its_abort_marker() {
        use TransactionResult::{Abort, Commit};
        // Producer 1 aborts, commits and aborts; producer 2 commits; both at the same time.
        let log = [
            (1, None, true),
            (2, None, false),
            (1, None, true),
            (1, Some(Abort), false),
            (1, None, false),
            (2, Some(Commit), false),
            (1, Some(Commit), false),
            (1, None, true),
            (1, Some(Abort), false),
            (1, None, false),
        ];
        // The order of the list does not matter.
        let mut aborted = aborted(&[(1, 7), (1, 0)]);
        for (offset, (producer, ends, is_aborted)) in log.into_iter().enumerate() {
            let bytes = batch(offset as u64, producer, ends);
            let header = BatchHeader::parse(&bytes).unwrap();
            assert_eq!(aborted.contains(&header, &bytes), is_aborted, "{offset}");
        }
    }

    #[test]
    fn filtering_of_an_aborted_transaction_ends_at_an_abort_marker_not_a_commit_marker() {
        // Compaction can leave the first batch empty, so that its offsets are those of a larger one.
        let mut aborted = aborted(&[(1, 5)]);
        let mut is_aborted = |offset, ends| {
            let bytes = batch(offset, 1, ends);
            aborted.contains(&BatchHeader::parse(&bytes).unwrap(), &bytes)
        };
        assert!(!is_aborted(4, Some(TransactionResult::Commit)));
        assert!(is_aborted(6, None));
        assert!(!is_aborted(7, Some(TransactionResult::Commit)));
        assert!(is_aborted(8, None));
        assert!(!is_aborted(9, Some(TransactionResult::Abort)));
        assert!(!is_aborted(10, None));
    }
}
