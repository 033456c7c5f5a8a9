//! How records are fetched and opened: the settings that readers and consumers share.

use std::time::Duration;

use highwater_protocol::messages::{Isolation, OffsetSpec};
use highwater_protocol::record::RecordLimits;

/// The reaction to a position that is not in the log, because the records were deleted, it is
/// beyond the end, or the log has [lost the records before it](crate::ReadError::LogRewritten).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutOfRange {
    /// Report [`ReadError::OffsetOutOfRange`](crate::ReadError::OffsetOutOfRange).
    Fail,
    /// Continue at the first available record.
    Beginning,
    /// Continue at the end.
    End,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ReaderOptions {
    pub(crate) isolation: Isolation,
    pub(crate) out_of_range: OutOfRange,
    pub(crate) fetch_bytes_max: u32,
    pub(crate) fetch_bytes_min: u32,
    pub(crate) fetch_wait: Duration,
    pub(crate) prefetch_bytes: usize,
    pub(crate) check_crcs: bool,
    pub(crate) skip_damaged: bool,
    pub(crate) retry_timeout: Duration,
    /// Whether the application has chosen `retry_timeout`.
    pub(crate) has_retry_timeout: bool,
    pub(crate) limits: RecordLimits,
}

impl ReaderOptions {
    pub(crate) fn new(retry_timeout: Duration) -> Self {
        Self {
            isolation: Isolation::ReadCommitted,
            out_of_range: OutOfRange::Fail,
            fetch_bytes_max: 1 << 20,
            fetch_bytes_min: 1,
            fetch_wait: Duration::from_millis(500),
            prefetch_bytes: 2 << 20,
            check_crcs: true,
            skip_damaged: false,
            retry_timeout,
            has_retry_timeout: false,
            limits: RecordLimits::default(),
        }
    }

    /// The end of a partition for this reader.
    pub(crate) const fn end(&self) -> OffsetSpec {
        match self.isolation {
            Isolation::ReadUncommitted => OffsetSpec::Latest,
            Isolation::ReadCommitted => OffsetSpec::LastStable,
        }
    }
}

/// The methods of a builder that change its `options`.
macro_rules! reading_options {
    () => {
        /// Whether to return only records that are committed, or also those of open and aborted
        /// transactions. Default: [`Isolation::ReadCommitted`](crate::Isolation::ReadCommitted). The
        /// oldest open transaction of a partition then holds back all later records.
        pub fn isolation(mut self, isolation: crate::Isolation) -> Self {
            self.options.isolation = isolation;
            self
        }

        /// The reaction to a position that is not in the log. Default: [`OutOfRange::Fail`], because
        /// records should not be skipped or repeated silently. A consumer that commits in the
        /// background also commits the new position.
        pub fn on_out_of_range(mut self, policy: OutOfRange) -> Self {
            self.options.out_of_range = policy;
            self
        }

        /// Approximate maximum size of a fetch. The first batch is always complete. Default: 1 MiB,
        /// which stays in the processor's caches until it is decoded.
        pub fn fetch_bytes_max(mut self, bytes: u32) -> Self {
            self.options.fetch_bytes_max = bytes.max(1);
            self
        }

        /// Minimum number of bytes for a response before [`Self::fetch_wait`] is over. Default: 1.
        pub fn fetch_bytes_min(mut self, bytes: u32) -> Self {
            self.options.fetch_bytes_min = bytes;
            self
        }

        /// Maximum time for which the broker waits for records. Default: 500 ms.
        pub fn fetch_wait(mut self, wait: Duration) -> Self {
            self.options.fetch_wait = crate::retry::bounded(wait);
            self
        }

        /// Prefetch while fewer bytes than this are waiting for the caller. Default: 2 MiB.
        pub fn prefetch_bytes(mut self, bytes: usize) -> Self {
            self.options.prefetch_bytes = bytes.max(1);
            self
        }

        /// Whether to verify the checksum of every batch. Default: yes.
        pub fn check_crcs(mut self, check: bool) -> Self {
            self.options.check_crcs = check;
            self
        }

        /// Whether to skip damaged batches. Each is reported once, as
        /// [`ReadError::CorruptBatch`](crate::ReadError::CorruptBatch) or
        /// [`ReadError::UnreadableBatch`](crate::ReadError::UnreadableBatch), and the next call
        /// continues after it; its records are lost to the caller. Default: no; the error is then
        /// reported until the caller seeks.
        pub fn skip_damaged(mut self, skip: bool) -> Self {
            self.options.skip_damaged = skip;
            self
        }

        /// Time for which temporary failures are retried before they are reported. Default: the
        /// client's request timeout. [`Self::build`] also keeps trying for this time, if it is longer than
        /// that. `Duration::MAX` outlasts any outage.
        pub fn retry_timeout(mut self, timeout: Duration) -> Self {
            self.options.retry_timeout = crate::retry::bounded(timeout);
            self.options.has_retry_timeout = true;
            self
        }

        /// Maximum size to which one compressed batch may decompress. Default: 128 MiB.
        pub fn decompressed_bytes_max(mut self, bytes: usize) -> Self {
            self.options.limits.decompressed_bytes_max = bytes;
            self
        }
    };
}
pub(crate) use reading_options;
