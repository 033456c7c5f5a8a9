//! The counters of a broker at one moment, and the period between two such moments.

use std::collections::HashMap;
use std::time::Instant;

use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::{ApiLoad, Latency, LoadPeriod, MetricValue};
use highwater_storage::SYNC_LATENCY_BOUNDS_US;

use super::Sources;
use super::replicas::Census;
use crate::telemetry::metrics::{ApiDurations, BOUNDS_US, Metrics, Totals, process};

/// Counters since the start, and gauges.
#[derive(Debug, Clone)]
pub(super) struct Reading {
    pub(super) at: Instant,
    totals: Totals,
    produced_records: u64,
    produced_batches: u64,
    syncs: [u64; SYNC_LATENCY_BOUNDS_US.len() + 1],
    cpu_ms: u64,
    disk_free_bytes: u64,
    pub(super) log_bytes: u64,
}

impl Reading {
    /// A broker that has done nothing yet.
    pub(super) fn start() -> Self {
        Self {
            at: Instant::now(),
            totals: Totals::default(),
            produced_records: 0,
            produced_batches: 0,
            syncs: Default::default(),
            cpu_ms: process::cpu_ms().unwrap_or(0),
            disk_free_bytes: 0,
            log_bytes: 0,
        }
    }

    /// Reads the counters. `census` counts from the moment of `last`.
    pub(super) fn take(sources: Sources<'_>, last: &Self, census: &Census) -> Self {
        Self {
            at: Instant::now(),
            totals: sources.metrics.totals(),
            produced_records: last.produced_records + census.produced_records,
            produced_batches: last.produced_batches + census.produced_batches,
            syncs: sources.engine.stats().sync_latency_buckets,
            cpu_ms: process::cpu_ms().unwrap_or(last.cpu_ms),
            disk_free_bytes: sources.disk.free_bytes(),
            log_bytes: census.log_bytes,
        }
    }

    pub(super) fn millis_since(&self, earlier: &Self) -> u64 {
        u64::try_from(self.at.duration_since(earlier.at).as_millis()).unwrap_or(u64::MAX)
    }

    /// The period from `earlier` to this reading, which the wall clock calls `end`.
    pub(super) fn since(&self, earlier: &Self, end: Timestamp) -> LoadPeriod {
        let grown = |read: fn(&Self) -> u64| read(self).saturating_sub(read(earlier));
        LoadPeriod {
            end,
            duration_ms: self.millis_since(earlier),
            produced_bytes: grown(|at| at.totals.produced_bytes),
            produced_records: grown(|at| at.produced_records),
            produced_batches: grown(|at| at.produced_batches),
            fetched_bytes: grown(|at| at.totals.fetched_bytes),
            replication_received_bytes: grown(|at| at.totals.replication_received_bytes),
            replication_sent_bytes: grown(|at| at.totals.replication_sent_bytes),
            requests: grown(|at| at.totals.requests),
            cpu_ms: grown(|at| at.cpu_ms),
            produce: latency(&BOUNDS_US, &self.totals.produce, &earlier.totals.produce),
            sync: latency(&SYNC_LATENCY_BOUNDS_US, &self.syncs, &earlier.syncs),
            connections: self.totals.connections,
            disk_free_bytes: self.disk_free_bytes,
            log_bytes: self.log_bytes,
        }
    }
}

/// A reading with the details that are too large to keep for every step.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) reading: Reading,
    apis: Vec<ApiDurations>,
    /// The counters that are not zero, by name and labels.
    counters: HashMap<(String, String), u64>,
}

impl Snapshot {
    pub(super) fn empty(reading: Reading) -> Self {
        Self {
            reading,
            apis: Vec::new(),
            counters: HashMap::new(),
        }
    }

    /// `values` are those of [`Metrics::values`].
    pub(super) fn take(metrics: &Metrics, reading: Reading, values: Vec<MetricValue>) -> Self {
        let counters = values.into_iter().filter_map(|value| {
            let count = value.growth.filter(|count| *count > 0)?;
            Some(((value.name, value.labels), count))
        });
        Self {
            reading,
            apis: metrics.api_durations(),
            counters: counters.collect(),
        }
    }

    /// Turns the growth since the start into the growth since this snapshot.
    pub(super) fn with_growth(&self, mut values: Vec<MetricValue>) -> Vec<MetricValue> {
        for value in &mut values {
            if let Some(growth) = &mut value.growth {
                let then = (value.name.clone(), value.labels.clone());
                *growth = growth.saturating_sub(self.counters.get(&then).copied().unwrap_or(0));
            }
        }
        values
    }

    /// The APIs with requests since this snapshot.
    pub(super) fn apis_since(&self, metrics: &Metrics) -> Vec<ApiLoad> {
        let apis = metrics.api_durations().into_iter().map(|now| {
            let mut then = self.apis.iter();
            let then = then.find(|then| (then.api, then.is_kafka) == (now.api, now.is_kafka));
            let then = then.map(|then| then.counts).unwrap_or_default();
            ApiLoad {
                api: now.api.to_owned(),
                is_kafka: now.is_kafka,
                latency: latency(&BOUNDS_US, &now.counts, &then),
            }
        });
        apis.filter(|api| api.latency.count > 0).collect()
    }
}

/// The operations between two states of a histogram, which has one bucket more than `bounds_us` for the rest.
fn latency(bounds_us: &[u64], now: &[u64], earlier: &[u64]) -> Latency {
    let counts = now.iter().zip(earlier);
    let counts = counts.map(|(now, earlier)| now.saturating_sub(*earlier));
    let count: u64 = counts.clone().sum();
    // Linear within the bucket, as Prometheus' `histogram_quantile`, which also reports the last bound for the rest.
    let quantile = |share: f64| {
        let (mut rank, mut lower) = (count as f64 * share, 0);
        for (in_bucket, upper) in counts.clone().zip(bounds_us) {
            if rank <= in_bucket as f64 {
                let part = rank / in_bucket.max(1) as f64;
                return lower + ((upper - lower) as f64 * part).ceil() as u64;
            }
            (rank, lower) = (rank - in_bucket as f64, *upper);
        }
        lower
    };
    Latency {
        count,
        p50_us: quantile(0.5),
        p99_us: quantile(0.99),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_quantiles_cover_only_the_operations_between_two_readings() {
        let of = |now: [u64; 4], earlier: [u64; 4]| {
            let latency = latency(&[100, 200, 400], &now, &earlier);
            (latency.count, latency.p50_us, latency.p99_us)
        };
        assert_eq!(of([7, 7, 7, 7], [7, 7, 7, 7]), (0, 0, 0));
        assert_eq!(of([900, 100, 0, 5], [900, 0, 0, 5]), (100, 150, 199));
        assert_eq!(of([98, 0, 2, 0], [0; 4]), (100, 52, 300));
        assert_eq!(of([0, 0, 0, 3], [0; 4]), (3, 400, 400));
    }
}
