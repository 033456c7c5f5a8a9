//! The use of the disk, by kind of work.

use std::fmt;

use highwater_storage::{DiskStats, Work, WorkStats};
use prometheus_client::encoding::{DescriptorEncoder, EncodeCounterValue, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;

use crate::telemetry::metrics::families::Families;

pub(super) fn encode(stats: &DiskStats, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Bytes that a kind of work has read from the disk or written to it";
    by_work(stats, encoder, "disk_work_bytes", help, |work| work.bytes)?;
    let help = "Reads, writes and syncs of a kind of work";
    by_work(stats, encoder, "disk_work_turns", help, |work| work.turns)?;
    let help = "Time for which a kind of work has waited for its turns at the disk";
    let waited = |work: &WorkStats| work.turn_wait.as_secs_f64();
    by_work(stats, encoder, "disk_work_wait_seconds", help, waited)?;
    let help = "Time that the disk has taken for the turns of a kind of work";
    let taken = |work: &WorkStats| work.disk_time.as_secs_f64();
    by_work(stats, encoder, "disk_work_seconds", help, taken)?;
    let help = "Bytes that work which is not urgent may have in flight at the disk";
    encoder.gauge("disk_window_bytes", help, stats.window_bytes)?;
    let help = "Duration of the quickest recent commit, or 0 before the first";
    let least = stats.least_latency.unwrap_or_default();
    encoder.gauge("disk_least_latency_seconds", help, least.as_secs_f64())
}

fn by_work<N: EncodeCounterValue>(
    stats: &DiskStats,
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    read: impl Fn(&WorkStats) -> N,
) -> fmt::Result {
    let mut family = encoder.counters(name, help)?;
    for work in Work::ALL {
        let label = [("work", work.name())];
        ConstCounter::new(read(stats.of(work))).encode(family.encode_family(&label)?)?;
    }
    Ok(())
}
