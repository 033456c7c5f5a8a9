//! Transactions in a log that is compacted: which batches were aborted, and how long a marker stays.
//!
//! A marker outlives all batches of its transaction, also those without records: a replica that is filled from this log
//! would wait for the end of the transaction for ever. When the last batch has gone, the marker gets a *delete horizon*,
//! because another replica may have that batch already, and must be able to fetch the marker. For the same reason the marker
//! waits until all replicas have compacted as far as this one had at that time: then none has the batch any more.
//!
//! A pass covers only segments below the last stable offset, so it knows the result of each transaction. Aborted records replace
//! no others, and are removed. A marker goes in the same step as its entry in `.aborted`.
//!
//! One case remains. Replicas forget silent producers at different times, so one may keep an empty batch of a transaction for
//! longer than the others keep the marker. A new replica can then get the batch without the marker. It notices that when it
//! reaches the high watermark: the transaction is open in its log, but has ended in the leader's. If the transaction began below
//! the settled end, the replica empties its log and is filled anew. Until then, it is not in sync.

use std::collections::HashMap;

use highwater_protocol::compacted_batch::with_delete_horizon;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, ProducerId, Timestamp};
use highwater_protocol::record_batch::BatchHeader;

use super::fate::Fate;
use crate::log::transactions::AbortedTransaction;
use crate::mutant::{Mutant, mutate};

/// What a pass leaves of a producer's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Left {
    /// Some batches.
    Batches,
    /// None: this pass removes the last one.
    Nothing,
}

/// The transactions of the batches that a pass has read, but not their markers.
pub(super) type Unfinished = HashMap<ProducerId, Left>;

/// See the module.
#[derive(Debug)]
pub(super) struct Outcomes {
    pub(super) now: ExpiryTime,
    /// Markers stay for this time after the last batch.
    pub(super) retention_ms: i64,
    /// Markers from here on stay.
    pub(super) markers_end: Offset,
    /// Markers whose delete horizon is not before this time stay.
    pub(super) horizons_end: Option<Timestamp>,
    /// The aborted transactions of the segment that is being read, by producer and first offset.
    aborted: Vec<AbortedTransaction>,
    pub(super) unfinished: Unfinished,
}

impl Outcomes {
    pub(super) fn new(
        now: ExpiryTime,
        retention_ms: i64,
        (markers_end, horizons_end): (Offset, Option<Timestamp>),
    ) -> Self {
        Self {
            now,
            retention_ms,
            markers_end,
            horizons_end,
            aborted: Vec::new(),
            unfinished: Unfinished::new(),
        }
    }

    /// Another segment is read, with these aborted transactions.
    pub(super) fn begin_segment(&mut self, mut aborted: Vec<AbortedTransaction>) {
        aborted.sort_unstable_by_key(|one| (one.producer, one.first));
        self.aborted = aborted;
    }

    /// Whether a batch belongs to an aborted transaction.
    pub(super) fn is_aborted(&self, header: &BatchHeader) -> bool {
        let Some(stamp) = header.producer.filter(|_| header.is_transactional) else {
            return false;
        };
        let at = (stamp.id, header.base_offset);
        let has_begun = |one: &AbortedTransaction| (one.producer, one.first) <= at;
        let last = self.aborted[..self.aborted.partition_point(has_begun)].last();
        last.is_some_and(|last| last.producer == stamp.id && header.base_offset < last.marker)
    }

    /// Follows what becomes of a batch.
    pub(super) fn on_batch(&mut self, header: &BatchHeader, stays: bool) {
        let Some(stamp) = header.producer.filter(|_| header.is_transactional) else {
            return;
        };
        if header.is_control {
            self.unfinished.remove(&stamp.id);
        } else if stays {
            self.unfinished.insert(stamp.id, Left::Batches);
        } else {
            self.unfinished.entry(stamp.id).or_insert(Left::Nothing);
        }
    }

    /// Evaluates a control batch.
    pub(super) fn evaluate(&self, header: &BatchHeader, batch: &[u8]) -> Fate {
        let Some(stamp) = header.producer.filter(|_| header.is_transactional) else {
            return Fate::Stay;
        };
        let horizon = match self.unfinished.get(&stamp.id) {
            Some(Left::Batches) => mutate!(
                return Fate::Stay,
                MarkerGoesFirst => header.delete_horizon()
            ),
            Some(Left::Nothing) => None,
            _ => header.delete_horizon(),
        };
        match horizon {
            Some(at) if self.is_over(at) && header.base_offset < self.markers_end => {
                Fate::Go { is_news: true }
            }
            Some(_) => Fate::Stay,
            None => {
                let at = self.now.stamp().millis().saturating_add(self.retention_ms);
                let marker = with_delete_horizon(batch, Timestamp::from_millis(at));
                marker.map_or(Fate::Stay, Fate::Thin)
            }
        }
    }

    /// Whether no replica needs a marker with this delete horizon.
    fn is_over(&self, horizon: Timestamp) -> bool {
        let is_settled = Some(horizon) < self.horizons_end;
        self.now.age_ms(horizon) >= Some(0) && is_settled
    }
}
