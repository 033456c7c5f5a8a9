//! What the brokers use during a step, in which some may end and others may start.

use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::cpu::{
    CpuWatch, cpu_time, ended_children_cpu_time, page_tables, read_bytes, resident_anonymous,
    written_bytes,
};

const GONE: &str = "a broker has ended by itself";

/// The figures of one step.
#[derive(Debug, Default, Serialize)]
pub(super) struct Usage {
    pub(super) cpu_s: f64,
    /// Anonymous memory and page tables of the largest broker, after the step.
    pub(super) memory_bytes: u64,
    page_table_bytes: u64,
    /// `None` if the kernel does not count them.
    pub(super) read_bytes: Option<u64>,
    pub(super) written_bytes: Option<u64>,
}

/// The sums over all brokers that this process has started. The kernel adds the counts of an ended child to those of its parent.
#[derive(Debug)]
struct Totals {
    running: Vec<u32>,
    cpu: Duration,
    read: Option<u64>,
    written: Option<u64>,
}

impl Totals {
    fn of(cluster: &Cluster) -> Result<Self> {
        let running = cluster.nodes().filter_map(|node| cluster.process(node));
        let running: Vec<u32> = running.collect();
        let cpu = running.iter().copied().map(cpu_time);
        let cpu: Option<Duration> = cpu.chain([ended_children_cpu_time()]).sum();
        let all = || running.iter().copied().chain([std::process::id()]);
        let read: Option<u64> = all().map(read_bytes).sum();
        let written: Option<u64> = all().map(written_bytes).sum();
        Ok(Self {
            running,
            cpu: cpu.context(GONE)?,
            read,
            written,
        })
    }
}

/// Measures one step.
#[derive(Debug)]
pub(super) struct Meter {
    before: Totals,
    watches: Vec<CpuWatch>,
}

impl Meter {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let before = Totals::of(cluster)?;
        let watches = before.running.iter().copied().map(CpuWatch::start);
        let watches = watches.collect::<Option<Vec<_>>>().context(GONE)?;
        Ok(Self { before, watches })
    }

    pub(super) fn stop(self, cluster: &Cluster) -> Result<Usage> {
        let (before, after) = (self.before, Totals::of(cluster)?);
        // The totals count in ticks, which are too long for a short step.
        let cpu = if after.running == before.running {
            let used: Option<Duration> = self.watches.iter().map(CpuWatch::used).sum();
            used.context(GONE)?
        } else {
            after.cpu.saturating_sub(before.cpu)
        };
        let mut largest = (0_u64, 0_u64);
        for pid in after.running {
            let tables = page_tables(pid).unwrap_or(0);
            largest = largest.max((resident_anonymous(pid).context(GONE)? + tables, tables));
        }
        let grown = |from: Option<u64>, to: Option<u64>| Some(to?.saturating_sub(from?));
        Ok(Usage {
            cpu_s: cpu.as_secs_f64(),
            memory_bytes: largest.0,
            page_table_bytes: largest.1,
            read_bytes: grown(before.read, after.read),
            written_bytes: grown(before.written, after.written),
        })
    }
}
