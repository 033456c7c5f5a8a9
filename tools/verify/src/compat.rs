//! What exists only for programs of earlier releases.

use crate::{FinalRead, PartitionHistory, Progress, Workload};

impl PartitionHistory {
    /// Whether a final read has returned the record at an offset.
    #[deprecated(since = "0.2.0", note = "use `has_read`")]
    #[must_use]
    pub fn final_saw(&self, read: &FinalRead, offset: u64) -> bool {
        self.has_read(read.process, offset)
    }
}

impl Workload {
    /// Progress so far.
    #[deprecated(since = "0.2.0", note = "use `monitor().state()`")]
    #[must_use]
    pub fn state(&self) -> Progress {
        self.monitor().state()
    }

    /// Records acknowledged in a partition so far; 0 if the workload does not write to it.
    #[deprecated(since = "0.2.0", note = "use `monitor().acked_in()`")]
    #[must_use]
    pub fn acked_in(&self, partition: u32) -> u64 {
        self.monitor().acked_in(partition)
    }
}
