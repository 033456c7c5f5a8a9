//! Fetches of offsets that only the tier has: consumers get its records, and followers an offer to resume.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{AbortedBatches, FetchPartitionResult};
use highwater_protocol::record_batch::Batches;

use super::Fetches;
use super::look::{Bounds, Found, without_records};
use crate::partition::Partition;
use crate::storage_error::read_error;

/// Most offers in a response, and most bytes of logs that are scanned for them. The follower syncs several files for each,
/// while its other partitions wait.
const OFFERS_MAX: usize = 256;
const SCANNED_BYTES_MAX: u64 = 256 << 20;

/// Reads records of the tier from memory.
pub trait TierReads: Debug + Send + Sync {
    /// Whole batches from the one that contains `offset`: about `bytes_max` bytes, and at least one. Never waits. `reader`
    /// identifies the connection.
    fn read(
        &self,
        partition: &Arc<Partition>,
        offset: Offset,
        bytes_max: usize,
        reader: u64,
    ) -> TierRead;
}

/// The result of [`TierReads::read`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TierRead {
    /// The batches are in memory.
    Records {
        /// Whole batches.
        records: Bytes,
        /// The offset after the last one.
        next: Offset,
        /// The offset after the batches without records at the start, if there are any.
        empty_until: Option<Offset>,
        /// The aborted transactions with records among them.
        aborted: Vec<AbortedBatches>,
    },
    /// They are being loaded; [`Partition::wake_readers`] follows.
    Loading,
    /// They cannot be loaded now, for this reason.
    Unavailable(String),
}

/// An offer that is still to be made.
#[derive(Debug)]
pub(super) struct Offer {
    partition: Arc<Partition>,
    /// Its place in [`Found::topics`].
    place: (usize, usize),
}

impl Found {
    /// Reads for a consumer. Returns where to read instead if the first batches are to be skipped.
    pub(super) fn read_tier(
        &mut self,
        fetches: &Fetches<'_>,
        partition: &Arc<Partition>,
        bounds: Bounds,
        result: &mut FetchPartitionResult,
    ) -> Option<Bounds> {
        if bounds.offset >= bounds.end {
            return None;
        }
        let reader = fetches.reader;
        let read = match fetches.tier {
            Some(tier) => tier.read(partition, bounds.offset, bounds.capacity(), reader),
            None => TierRead::Unavailable(
                "the records are in the tier, and this broker has no store; set tier.store"
                    .to_owned(),
            ),
        };
        match read {
            TierRead::Loading => self.is_loading = true,
            TierRead::Unavailable(reason) => {
                let (topic, partition) = (partition.topic(), partition.partition());
                let message = format!("topic {topic} partition {partition}: {reason}");
                // The fetch still waits, because Kafka's clients repeat it without a pause.
                (result.error, result.message) = (ErrorCode::TierUnavailable, Some(message));
            }
            TierRead::Records {
                mut records,
                next,
                empty_until,
                mut aborted,
            } => {
                if let Some(after) = bounds.skipping(empty_until) {
                    return Some(after);
                }
                if next > bounds.end {
                    // The last stable offset of a new leader may be before the end of the tier.
                    let batches = Batches::new(&records).map_while(Result::ok);
                    let before = batches.take_while(|(header, _)| header.base_offset < bounds.end);
                    let bytes = before.map(|(_, batch)| batch.len()).sum();
                    records.truncate(bytes);
                }
                if !self.admits(&bounds, records.len()) {
                    return None;
                }
                aborted.retain(|one| bounds.is_committed && one.first_offset < bounds.end);
                self.bytes += records.len() + aborted.len() * size_of::<AbortedBatches>();
                self.is_final |= next < bounds.end;
                (result.records, result.aborted) = (records, aborted);
            }
        }
        None
    }

    /// The result for a follower that must resume. Without a `place` it wants no records, and gets no offer.
    pub(super) fn tell_to_resume(
        &mut self,
        partition: Arc<Partition>,
        place: Option<(usize, usize)>,
    ) -> FetchPartitionResult {
        let mut result = without_records(
            partition.partition(),
            Offset::ZERO,
            Offset::ZERO,
            partition.log_start(),
        );
        result.error = ErrorCode::OffsetTiered;
        self.is_final = true;
        if let Some(place) = place.filter(|_| self.offers.len() < OFFERS_MAX) {
            self.offers.push(Offer { partition, place });
        }
        result
    }

    /// Makes offers while the response has capacity. The first is always made, so that busy partitions starve none.
    pub(super) fn make_offers(&mut self, bytes_max: usize) {
        let mut scanned = 0;
        for Offer { partition, place } in std::mem::take(&mut self.offers) {
            let result = &mut self.topics[place.0].partitions[place.1];
            match partition.offer() {
                Ok((offer, bytes)) => {
                    scanned += bytes;
                    self.bytes += offer.len();
                    result.records = offer;
                }
                Err(error) => {
                    let rejection = read_error(&partition, &error);
                    (result.error, result.message) = (rejection.code, Some(rejection.message));
                }
            }
            if self.bytes >= bytes_max || scanned >= SCANNED_BYTES_MAX {
                break;
            }
        }
    }
}
