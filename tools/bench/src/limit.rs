//! The machine limit to which a workload is compared, and its measurement.

use std::time::Duration;

use anyhow::Result;
use highwater_rig::Cleanup;
use serde::Serialize;

use crate::args::{DurabilityArg, WorkloadArgs};
use crate::latency::{Latencies, Percentiles};
use crate::limits::PIPELINE_BYTES;
use crate::pipelines::{Method, Pipeline};
use crate::scratch::Scratch;
use crate::{disk, echo, pipelines, produce};

/// With fewer bytes, the run ends before a connection reaches its full speed.
const PIPELINE_BYTES_MIN: u64 = 128 << 20;
/// Larger syncs are no faster per byte.
const SYNCED_BYTES_MAX: u64 = 16 << 20;
/// With more bytes in flight, the producers are a stream, and the way back of an echo would flatter them.
const EXCHANGE_BYTES_MAX: u64 = 64 << 10;
const DURATION: Duration = Duration::from_secs(1);

/// A bound for a workload on this machine, or another reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Limit {
    /// One loopback stream received into a fresh file.
    Sink,
    /// A cached file sent over one loopback stream.
    Source,
    /// Sequential writes with one `fdatasync` per MiB.
    SeqWriteSync,
    /// One exchange over loopback for all records that may be in flight, one at a time.
    Echo,
    /// One `fdatasync` for all records that may be in flight, one at a time: the bound of group commit.
    Fdatasync,
    /// The same load on a single broker with acks=1: the reference for the cost of replication.
    Alone,
}

/// A measured limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MeasuredLimit {
    pub(crate) bytes_per_s: f64,
    /// The faster method of `sink` or `source`.
    pub(crate) method: Option<Method>,
    pub(crate) latency: Option<Percentiles>,
    /// Beside `sink` with TLS: [`pipelines::checked_sink`].
    pub(crate) checked_bytes_per_s: Option<f64>,
    /// The rate at which a plain file was written right afterwards. It shows whether the memory is warm.
    pub(crate) plain_write_bytes_per_s: f64,
}

impl Limit {
    /// The limit of a produce workload.
    pub(crate) fn of_produce(args: &WorkloadArgs) -> Limit {
        if args.replicas > 1 && args.bootstrap.is_empty() && args.in_flight.is_none() {
            return Limit::Alone;
        }
        match (args.durability, args.in_flight) {
            (DurabilityArg::Synced, Some(_)) => Limit::Fdatasync,
            (DurabilityArg::Synced, None) => Limit::SeqWriteSync,
            (DurabilityArg::Replicated, Some(_)) if bytes_in_flight(args) <= EXCHANGE_BYTES_MAX => {
                Limit::Echo
            }
            (DurabilityArg::Replicated, _) => Limit::Sink,
        }
    }

    /// Measures it once, for records of the workload's size.
    pub(crate) fn measure(
        self,
        scratch: &Scratch,
        args: &WorkloadArgs,
        cleanup: &Cleanup,
    ) -> Result<MeasuredLimit> {
        let bytes = comparable_bytes(args);
        let mut method = None;
        let mut pipeline = |fastest: Pipeline| {
            method = Some(fastest.method);
            throughput(fastest.bytes_per_s)
        };
        let (bytes_per_s, latency) = match self {
            Limit::Sink => pipeline(pipelines::sink(scratch, bytes)?),
            Limit::Source => pipeline(pipelines::source(scratch, bytes)?),
            Limit::SeqWriteSync => {
                let synced = disk::sequential_write_synced(scratch, PIPELINE_BYTES, DURATION)?;
                throughput(synced)
            }
            Limit::Echo => {
                let bytes = usize::try_from(bytes_in_flight(args))?;
                one_at_a_time(&echo::echo(scratch, bytes, DURATION)?, bytes)
            }
            Limit::Fdatasync => {
                let bytes = usize::try_from(bytes_in_flight(args).min(SYNCED_BYTES_MAX))?;
                one_at_a_time(&disk::fdatasync(scratch, bytes, DURATION)?, bytes)
            }
            Limit::Alone => throughput(produce::alone(scratch, args, cleanup)?),
        };
        let checked =
            (self == Limit::Sink && args.tls).then(|| pipelines::checked_sink(scratch, bytes));
        Ok(MeasuredLimit {
            bytes_per_s,
            method,
            latency,
            checked_bytes_per_s: checked.transpose()?,
            plain_write_bytes_per_s: disk::sequential_write(scratch, PIPELINE_BYTES_MIN)?,
        })
    }
}

/// Bytes of the records that the producers may have in flight together.
fn bytes_in_flight(args: &WorkloadArgs) -> u64 {
    let records = u64::from(args.producers) * u64::from(args.in_flight.unwrap_or(1));
    args.size.saturating_mul(records)
}

/// Bytes that a pipeline moves: as many as the workload, within bounds.
pub(super) fn comparable_bytes(args: &WorkloadArgs) -> u64 {
    args.records.map_or(PIPELINE_BYTES, |records| {
        let bytes = records.saturating_mul(args.size);
        bytes.clamp(PIPELINE_BYTES_MIN, PIPELINE_BYTES)
    })
}

fn throughput(bytes_per_s: f64) -> (f64, Option<Percentiles>) {
    (bytes_per_s, None)
}

#[allow(clippy::cast_precision_loss)] // the size of a record
pub(crate) fn one_at_a_time(latencies: &Latencies, bytes: usize) -> (f64, Option<Percentiles>) {
    let latency = latencies.percentiles();
    (bytes as f64 / (latency.mean / 1e6), Some(latency))
}
