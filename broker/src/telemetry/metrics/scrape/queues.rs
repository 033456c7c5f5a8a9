//! The queues that this broker coordinates.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::telemetry::lag::QueueBacklog;
use crate::telemetry::metrics::families::Families;

/// Values that need a response from every leader are left out without it, because they would be too low.
pub(super) fn encode(queues: &[QueueBacklog], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let all: Vec<_> = queues.iter().collect();
    let measured: Vec<_> = queues.iter().filter(|q| q.counts.is_measured).collect();
    let mut family = encoder.gauges("queue_records", "Records that are not done")?;
    for QueueBacklog { name, counts, .. } in &measured {
        for (state, count) in [
            ("ready", counts.ready),
            ("leased", counts.leased),
            ("waiting", counts.waiting),
            ("blocked", counts.blocked),
            ("dead", counts.dead),
        ] {
            let labels = [("queue", name.as_str()), ("state", state)];
            ConstGauge::new(count).encode(family.encode_family(&labels)?)?;
        }
    }
    let mut gauges = |name, help, of: &[&QueueBacklog], read: fn(&QueueBacklog) -> f64| {
        let mut family = encoder.gauges(name, help)?;
        of.iter().try_for_each(|one| {
            ConstGauge::new(read(one)).encode(family.encode_family(&[("queue", &*one.name)])?)
        })
    };
    let (name, help) = ("queue_oldest_seconds", "Age of the first record not done");
    gauges(name, help, &measured, |q| q.counts.oldest_seconds)?;
    let name = "queue_retention_used_ratio";
    let help = "Largest share of retention.ms that an unfinished record has used";
    gauges(name, help, &measured, |q| q.retention_used)?;
    let help = "Workers of a queue";
    gauges("queue_workers", help, &all, |q| q.workers as f64)?;
    let help = "Whether a queue is paused";
    gauges("queue_paused", help, &all, |q| q.is_paused.into())?;
    let name = "queue_partitions_full";
    let help = "Partitions at the limit of unfinished records";
    gauges(name, help, &all, |q| q.partitions_full as f64)?;
    let help = "Whether dead letters cannot be written";
    gauges("queue_dead_letters_failing", help, &all, |q| {
        q.counts.dead_letter_error.is_some().into()
    })?;
    let mut counters = |name, help, of: &[&QueueBacklog], read: fn(&QueueBacklog) -> u64| {
        let mut family = encoder.counters(name, help)?;
        of.iter().try_for_each(|one| {
            ConstCounter::new(read(one)).encode(family.encode_family(&[("queue", &*one.name)])?)
        })
    };
    let help = "Records that were rejected or have used up their attempts";
    counters("queue_dead", help, &all, |q| q.counts.dead_total)?;
    let help = "Records that were deleted before they were done";
    counters("queue_expired", help, &measured, |q| q.counts.expired_total)
}
