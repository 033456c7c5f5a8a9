//! CPU time, page faults, writes and memory that a run took, of brokers and client apart.

use std::iter::Sum;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cpu::{CpuWatch, minor_faults, own_cpu_time, resident_anonymous, written_bytes};

/// Counting since the start of a run.
#[derive(Debug)]
pub(crate) struct Meter {
    brokers: Vec<u32>,
    watches: Option<Vec<CpuWatch>>,
    faults_before: Option<u64>,
    written_before: Option<u64>,
    client_before: Duration,
    memory_max: Option<u64>,
}

/// What a run took.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    /// Of all brokers together; `None` with brokers that are not ours.
    pub(crate) broker_cpu: Option<Duration>,
    /// Minor page faults, likewise.
    pub(crate) broker_faults: Option<u64>,
    /// Bytes written to disks, likewise.
    pub(crate) broker_written: Option<u64>,
    pub(crate) client_cpu: Duration,
    /// Most memory that a broker was seen to have besides its mapped files.
    pub(crate) broker_memory: Option<u64>,
}

impl Meter {
    /// Begins to count.
    pub(crate) fn start(brokers: &[u32]) -> Result<Meter> {
        Ok(Meter {
            brokers: brokers.to_vec(),
            watches: brokers.iter().copied().map(CpuWatch::start).collect(),
            faults_before: sum_of(brokers, minor_faults),
            written_before: sum_of(brokers, written_bytes),
            client_before: own()?,
            memory_max: None,
        })
    }

    /// Looks at the brokers' memory; to be called now and then.
    pub(crate) fn sample(&mut self) {
        let now = self.brokers.iter().copied().filter_map(resident_anonymous);
        self.memory_max = self.memory_max.max(now.max());
    }

    /// What was taken since.
    pub(crate) fn stop(mut self) -> Result<Usage> {
        self.sample();
        let watches = self.watches.as_ref().filter(|all| !all.is_empty());
        let broker_cpu: Option<Duration> =
            watches.and_then(|all| all.iter().map(CpuWatch::used).sum());
        let broker_faults = sum_of(&self.brokers, minor_faults)
            .zip(self.faults_before)
            .map(|(after, before)| after.saturating_sub(before));
        let broker_written = sum_of(&self.brokers, written_bytes)
            .zip(self.written_before)
            .map(|(after, before)| after.saturating_sub(before));
        Ok(Usage {
            broker_cpu,
            broker_faults,
            broker_written,
            client_cpu: own()?.saturating_sub(self.client_before),
            broker_memory: self.memory_max,
        })
    }
}

/// `None` without any, and when one is gone.
fn sum_of<T: Sum>(brokers: &[u32], figure: fn(u32) -> Option<T>) -> Option<T> {
    if brokers.is_empty() {
        return None;
    }
    brokers.iter().copied().map(figure).sum()
}

fn own() -> Result<Duration> {
    own_cpu_time().context("reading the CPU time of this process from /proc")
}
