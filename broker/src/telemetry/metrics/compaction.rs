//! The counters of compaction.

use std::sync::atomic::AtomicU64;

use highwater_storage::CompactionReport;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

/// What compaction has done; only atomics.
#[derive(Debug, Default)]
pub(crate) struct CompactionCounters {
    passes: Counter,
    failed: Counter,
    read_bytes: Counter,
    written_bytes: Counter,
    map_used_ratio: Gauge<f64, AtomicU64>,
}

impl CompactionCounters {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut prometheus_client::registry::Registry) -> Self {
        let this = Self::default();
        let help = "Completed passes over the log of a compacted partition";
        registry.register("compaction_passes", help, this.passes.clone());
        let help = "Passes that failed; the broker's log names the partition";
        registry.register("compaction_failed", help, this.failed.clone());
        let help = "Bytes that compaction has read";
        registry.register("compaction_read_bytes", help, this.read_bytes.clone());
        let help = "Bytes that compaction has written";
        registry.register("compaction_written_bytes", help, this.written_bytes.clone());
        let name = "compaction_map_used_ratio";
        let help = "Part of compaction.memory that the last pass has used";
        registry.register(name, help, this.map_used_ratio.clone());
        this
    }

    /// Counts the bytes of a step.
    pub(crate) fn worked(&self, read_bytes: u64, written_bytes: u64) {
        self.read_bytes.inc_by(read_bytes);
        self.written_bytes.inc_by(written_bytes);
    }

    /// Counts a completed pass.
    pub(crate) fn completed(&self, report: &CompactionReport) {
        self.passes.inc();
        let used = f64::from(report.map_used_percent) / 100.0;
        self.map_used_ratio.set(used);
    }

    /// Counts a log that could not be compacted.
    pub(crate) fn failed(&self) {
        self.failed.inc();
    }
}
