//! `bench consume`: how fast records are read from the page cache and decoded.

use std::collections::HashMap;
use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_client::Start;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_rig::Cleanup;
use tokio::time::timeout;

use crate::args::WorkloadArgs;
use crate::clients::{connect, local_runtime};
use crate::latency::Latencies;
use crate::limit::Limit;
use crate::load::LoadOutcome;
use crate::meter::Meter;
use crate::produce::{load_and_check, plan_of};
use crate::result::{Run, WorkloadReport};
use crate::scratch::Scratch;
use crate::target::Target;

/// A reader that gets nothing for this long has missed records.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval of the measurements of the broker's memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Fills the topic once, then alternates between limit and reader.
pub(crate) fn measure_consume(args: &WorkloadArgs, cleanup: &Cleanup) -> Result<WorkloadReport> {
    let scratch = Scratch::of(args, cleanup)?;
    let target = Target::open(args, &scratch, cleanup)?;
    let topic = target.open_topic(args)?;
    let filled = load_and_check(&plan_of(args, &target, &topic), &topic)?;
    let records = filled.records + filled.uncounted;
    let mut runs = Vec::new();
    for _ in 0..args.repeat {
        let measured = Limit::Source.measure(&scratch, args, cleanup)?;
        let outcome = read_all(args, &target, records)?;
        runs.push(Run::new(measured, &outcome, args.size));
    }
    topic.close()?;
    target.close()?;
    WorkloadReport::of("consume", Limit::Source, args, &runs)
}

/// Reads `expected` records from the start and checks them.
fn read_all(args: &WorkloadArgs, target: &Target, expected: u64) -> Result<LoadOutcome> {
    local_runtime()?.block_on(async {
        let client = connect(target.seeds()).await?;
        let reader = client.reader(args.topic.as_str());
        let mut reader = reader.start(Start::Beginning).build().await?;
        let mut check = Check::new(args.size);
        let mut latencies = Latencies::new();
        let mut meter = Meter::start(&target.processes())?;
        let start = Instant::now();
        let mut sampled = start;
        while check.records < expected {
            let requested = Instant::now();
            let batch = timeout(STALL_TIMEOUT, reader.next_batch())
                .await
                .with_context(|| format!("nothing came after {} records", check.records))??
                .context("the reader ended before all records were read")?;
            let records_before = check.records;
            for record in &batch {
                let record = record?;
                check.take(batch.partition(), record.offset, record.value)?;
            }
            latencies.record_many(requested.elapsed(), check.records - records_before);
            if sampled.elapsed() > SAMPLE_INTERVAL {
                meter.sample();
                sampled = Instant::now();
            }
        }
        let elapsed = start.elapsed();
        let usage = meter.stop()?;
        ensure!(
            check.records == expected,
            "{expected} records were sent, but {} came back",
            check.records
        );
        Ok(LoadOutcome {
            records: check.records,
            uncounted: 0,
            elapsed,
            latencies,
            usage,
        })
    })
}

/// Counts records and checks their offsets and sizes.
#[derive(Debug, Default)]
struct Check {
    record_bytes: u64,
    records: u64,
    next: HashMap<PartitionId, Offset>,
}

impl Check {
    fn new(record_bytes: u64) -> Check {
        Check {
            record_bytes,
            ..Check::default()
        }
    }

    fn take(&mut self, partition: PartitionId, offset: Offset, value: Option<&[u8]>) -> Result<()> {
        let next = self.next.entry(partition).or_insert(offset);
        ensure!(
            *next == offset,
            "partition {partition}: offset {offset} came where {next} was due"
        );
        *next = offset.checked_add(1).context("offsets have an end")?;
        let value = value.context("a record came back without its value")?;
        ensure!(
            value.len() as u64 == self.record_bytes,
            "a record of {} bytes came back with {}",
            self.record_bytes,
            value.len()
        );
        black_box(value);
        self.records += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{Offset, PartitionId};

    use super::Check;

    #[test]
    fn the_consumer_detects_skipped_offsets_duplicates_and_wrong_value_sizes() {
        let (partition, value) = (PartitionId::new(0), Some(&b"abcd"[..]));
        let mut check = Check::new(4);
        check.take(partition, Offset::new(7), value).unwrap();
        check.take(partition, Offset::new(8), value).unwrap();
        assert!(check.take(partition, Offset::new(10), value).is_err());
        assert!(check.take(partition, Offset::new(8), value).is_err());
        assert!(check.take(partition, Offset::new(9), Some(b"abc")).is_err());
        let other = PartitionId::new(1);
        assert!(check.take(other, Offset::new(0), None).is_err());
    }
}
