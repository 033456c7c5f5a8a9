//! Refuses a marker of version 1 that arrives after its repetition: it would end the next transaction of the producer.
//!
//! | the repetition went to | the first marker is refused because |
//! |---|---|
//! | a later leader epoch | it names its own, and is written in no other |
//! | the same leader epoch, and so the same process | a request that was sent later has arrived from its coordinator |
//!
//! If a later coordinator has sent the repetition, the leader knows of that coordinator, and `write` refuses the markers of the
//! earlier one.
//!
//! A broker that starts again leads in a later epoch, as a leader and as a coordinator. So nothing here is stored, and only
//! readings of one clock are compared.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::MarkerFence;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use parking_lot::Mutex;

use crate::shard::mutant::{Mutant, mutate};

/// The epoch of a coordinator, and the time at which it sent a request.
type Sent = (LeaderEpoch, u64);

/// The newest request of each coordinator that has arrived at this broker.
#[derive(Debug, Default)]
pub struct Arrivals(Mutex<BTreeMap<Key, Arc<Mutex<Sent>>>>);

impl Arrivals {
    /// The entry for a partition of `__transactions`. It stays locked from the check of a marker until its append.
    pub(super) fn of(&self, coordinator: Key) -> Arc<Mutex<Sent>> {
        let mut all = self.0.lock();
        let newest = all.entry(coordinator);
        Arc::clone(newest.or_insert_with(|| Arc::new(Mutex::new((LeaderEpoch::ZERO, 0)))))
    }
}

/// The fence of one request.
pub(super) struct Fence {
    sent_ms: u64,
    epochs: BTreeMap<Key, LeaderEpoch>,
}

impl Fence {
    pub(super) fn of(fence: &MarkerFence) -> Self {
        let partitions = fence.partitions.iter();
        let epochs = partitions.map(|one| ((one.topic_id, one.partition), one.leader_epoch));
        Self {
            sent_ms: fence.sent_ms,
            epochs: epochs.collect(),
        }
    }

    /// Records the arrival of a marker. Returns the leader epoch in which alone it may be written.
    pub(super) fn admit(
        &self,
        newest: &mut Sent,
        coordinator_epoch: LeaderEpoch,
        key: Key,
    ) -> Result<LeaderEpoch, ApiError> {
        let Some(epoch) = self.epochs.get(&key) else {
            let message = "the fence names no leader epoch for the partition";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        };
        let sent = (coordinator_epoch, self.sent_ms);
        if mutate!(sent < *newest, OvertakenMarkerWritten => false) {
            let message = "a later request of the coordinator has arrived";
            return Err(ApiError::new(ErrorCode::CoordinatorFenced, message));
        }
        *newest = sent;
        Ok(*epoch)
    }
}
