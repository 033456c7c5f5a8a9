//! The offsets that bound a log. Readers load them without a lock.
//!
//! Invariants: `start <= end` and `synced <= durable <= end`. The end moves only under the log's lock `writer`, and the start
//! only under `sync`.

use std::sync::atomic::{AtomicU64, Ordering};

use highwater_protocol::ids::Offset;

use crate::log::checkpoint::Checkpoint;

#[derive(Debug)]
pub(crate) struct Offsets {
    start: AtomicU64,
    end: AtomicU64,
    durable: AtomicU64,
    synced: AtomicU64,
    high_watermark: AtomicU64,
    truncations: AtomicU64,
}

impl Offsets {
    pub(crate) const fn new(checkpoint: &Checkpoint, end: Offset) -> Self {
        let synced = checkpoint.recovery_point.offset.get();
        Self {
            start: AtomicU64::new(checkpoint.log_start.get()),
            end: AtomicU64::new(end.get()),
            durable: AtomicU64::new(synced),
            synced: AtomicU64::new(synced),
            high_watermark: AtomicU64::new(checkpoint.high_watermark.get()),
            truncations: AtomicU64::new(0),
        }
    }

    pub(crate) fn start(&self) -> Offset {
        Offset::new(self.start.load(Ordering::Acquire))
    }

    pub(crate) fn end(&self) -> Offset {
        Offset::new(self.end.load(Ordering::Acquire))
    }

    /// Everything before it survives a power loss.
    pub(crate) fn durable(&self) -> Offset {
        Offset::new(self.durable.load(Ordering::Acquire))
    }

    /// Everything before it is durable in the segments, without the journal.
    pub(crate) fn synced(&self) -> Offset {
        Offset::new(self.synced.load(Ordering::Acquire))
    }

    /// The high watermark for the next checkpoint, never past the log end.
    pub(crate) fn high_watermark(&self) -> Offset {
        Offset::new(self.high_watermark.load(Ordering::Acquire)).min(self.end())
    }

    /// Counts truncations and restarts. Work that runs without a lock compares it, to learn that its records were replaced.
    pub(crate) fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    pub(crate) fn count_truncation(&self) {
        self.truncations.fetch_add(1, Ordering::AcqRel);
    }

    /// Publishes the log end. A lower one must be followed by [`Self::limit_to_end`].
    pub(crate) fn set_end(&self, end: Offset) {
        self.end.store(end.get(), Ordering::Release);
    }

    /// Lowers the offsets that a truncation has left past the log end.
    pub(crate) fn limit_to_end(&self) {
        let end = self.end().get();
        self.synced.fetch_min(end, Ordering::AcqRel);
        self.durable.fetch_min(end, Ordering::AcqRel);
        self.high_watermark.fetch_min(end, Ordering::AcqRel);
    }

    /// Returns the previous log start.
    pub(crate) fn advance_start(&self, to: Offset) -> Offset {
        Offset::new(self.start.fetch_max(to.get(), Ordering::AcqRel))
    }

    /// Takes back a log start that could not be made durable.
    pub(crate) fn revert_start(&self, to: Offset) {
        self.start.store(to.get(), Ordering::Release);
    }

    /// The journal has the records before `to`. Returns whether the durable end has moved.
    pub(crate) fn advance_durable(&self, to: Offset) -> bool {
        self.durable.fetch_max(to.get(), Ordering::AcqRel) < to.get()
    }

    /// The segments are synced up to `to`. Returns whether the durable end has moved.
    pub(crate) fn advance_synced(&self, to: Offset) -> bool {
        let has_moved = self.advance_durable(to);
        self.synced.fetch_max(to.get(), Ordering::AcqRel);
        has_moved
    }

    pub(crate) fn set_high_watermark(&self, to: Offset) {
        self.high_watermark.store(to.get(), Ordering::Release);
    }

    pub(crate) fn advance_high_watermark(&self, to: Offset) {
        self.high_watermark.fetch_max(to.get(), Ordering::AcqRel);
    }

    /// Makes these the offsets of an empty log that begins at `to`.
    pub(crate) fn restart_at(&self, to: Offset) {
        // In this order, log start and durable end are never visible past the log end.
        let to = to.get();
        self.synced.fetch_min(to, Ordering::AcqRel);
        self.durable.fetch_min(to, Ordering::AcqRel);
        self.start.fetch_min(to, Ordering::AcqRel);
        self.end.store(to, Ordering::Release);
        self.durable.store(to, Ordering::Release);
        self.synced.store(to, Ordering::Release);
        self.start.store(to, Ordering::Release);
        self.high_watermark.store(to, Ordering::Release);
    }

    /// Asserts the invariants. The caller holds the lock `writer`.
    pub(crate) fn check(&self) {
        // Read first, because a concurrent sync advances it last.
        let synced = self.synced();
        let (start, end, durable) = (self.start(), self.end(), self.durable());
        assert!(start <= end, "start {start} <= end {end}");
        assert!(synced <= durable, "synced {synced} <= durable {durable}");
        assert!(durable <= end, "durable {durable} <= end {end}");
    }
}
