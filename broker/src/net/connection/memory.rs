//! The memory that a connection holds for its requests in flight, and for responses that its client has not read.
//!
//! The connection reads nothing while a part of that memory is not reserved.

use crate::resources::admission::{Budget, Reservation, Share, Waiter};

/// See the module.
pub(super) struct ResponseMemory {
    /// The budget from which this connection reserves memory.
    pub(super) budget: Budget,
    /// Memory held by the requests in flight.
    pub(super) in_flight_bytes: usize,
    /// Memory for the requests in flight and for responses that the client has not read.
    pub(super) reservation: Reservation,
    /// Set while memory for them is missing, or was missing for a response. Nothing is read
    /// meanwhile.
    pub(super) shortage: Option<Waiter>,
    /// A response was replaced by `Busy` since the last tick. Until the next tick nothing more is
    /// read.
    pub(super) was_refused: bool,
    /// The index in the metadata log at which the quotas for memory were looked up.
    pub(super) quotas_at: u64,
}

impl ResponseMemory {
    pub(super) fn new(budget: Budget, share: &Share) -> Self {
        Self {
            budget,
            in_flight_bytes: 0,
            reservation: Reservation::empty(share),
            shortage: None,
            was_refused: false,
            quotas_at: 0,
        }
    }

    /// Resizes the reservation without waiting. Returns whether it has this size now.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        match self.budget.resize(&mut self.reservation, bytes) {
            Ok(()) if !self.was_refused => self.shortage = None,
            Ok(()) => {}
            Err(shortage) => {
                self.shortage.get_or_insert_with(|| shortage.wait());
                return false;
            }
        }
        true
    }
}
