//! Counts of the appends to a replica, from which the broker computes rates.

/// The appends to a replica since it was opened. They are counted under the lock that an append holds anyway.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes that it has appended as the leader.
    pub produced_bytes: u64,
    /// Records among them, including the markers of transactions.
    pub produced_records: u64,
    /// Its appends as the leader. Producers send one batch for each partition in a request.
    pub produced_batches: u64,
    /// Bytes that it has appended as a follower.
    pub replicated_bytes: u64,
}

impl Traffic {
    /// The appends since an earlier count; none if the replica was opened again in between and has counted less.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        let grown = |read: fn(&Self) -> u64| read(&self).saturating_sub(read(&earlier));
        Self {
            produced_bytes: grown(|count| count.produced_bytes),
            produced_records: grown(|count| count.produced_records),
            produced_batches: grown(|count| count.produced_batches),
            replicated_bytes: grown(|count| count.replicated_bytes),
        }
    }

    pub(super) fn on_produced(&mut self, appended: &highwater_storage::Appended) {
        self.produced_bytes += appended.bytes;
        self.produced_records += appended.end_offset.records_since(appended.base_offset);
        self.produced_batches += 1;
    }
}
