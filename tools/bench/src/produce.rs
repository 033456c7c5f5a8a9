//! `bench produce`: throughput and latency of writes.

use std::time::{Duration, Instant};

use anyhow::Result;
use highwater_client::Acks;
use highwater_rig::Cleanup;

use crate::args::WorkloadArgs;
use crate::limit::Limit;
use crate::limits::PIPELINE_BYTES;
use crate::load::{LoadOutcome, LoadPlan, run_load};
use crate::pipelines::rate;
use crate::result::{Run, WorkloadReport};
use crate::scratch::Scratch;
use crate::target::{Target, Topic};

const DURATION: Duration = Duration::from_secs(10);

/// Measures limit and workload alternately and reports the medians.
pub(crate) fn measure_produce(args: &WorkloadArgs, cleanup: &Cleanup) -> Result<WorkloadReport> {
    let scratch = Scratch::of(args, cleanup)?;
    let target = Target::open(args, &scratch, cleanup)?;
    let limit = Limit::of_produce(args);
    let mut runs = Vec::new();
    for _ in 0..args.repeat {
        let measured = limit.measure(&scratch, args, cleanup)?;
        let outcome = run_once(args, &target)?;
        runs.push(Run::new(measured, &outcome, args.size));
    }
    target.close()?;
    WorkloadReport::of("produce", limit, args, &runs)
}

/// Throughput of a single broker with the same load and acks=1, in bytes per second.
pub(crate) fn alone(scratch: &Scratch, args: &WorkloadArgs, cleanup: &Cleanup) -> Result<f64> {
    let args = &WorkloadArgs {
        // As many bytes as the replicated run, whose default depends on the replicas.
        records: Some(args.records.unwrap_or(records_default(args))),
        replicas: 1,
        acks: Acks::Leader,
        ..args.clone()
    };
    let target = Target::open(args, scratch, cleanup)?;
    let outcome = run_once(args, &target)?;
    target.close()?;
    Ok(rate(outcome.records * args.size, outcome.elapsed))
}

fn run_once(args: &WorkloadArgs, target: &Target) -> Result<LoadOutcome> {
    let topic = target.open_topic(args)?;
    let outcome = load_and_check(&plan_of(args, target, &topic), &topic)?;
    topic.close()?;
    Ok(outcome)
}

/// By default, a run ends before the kernel makes writers wait for the disk: otherwise it would
/// measure the disk, as `--durability synced` does on purpose.
fn records_default(args: &WorkloadArgs) -> u64 {
    (PIPELINE_BYTES / args.size / u64::from(args.replicas)).max(1)
}

/// The load of the producers.
pub(crate) fn plan_of(args: &WorkloadArgs, target: &Target, topic: &Topic<'_>) -> LoadPlan {
    let bounded = args.records.is_some() || args.duration.is_some();
    let latency_matters = args.rate.is_some() || args.in_flight.is_some();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads_default = if latency_matters {
        1
    } else {
        u32::try_from(cores).unwrap_or(1)
    };
    LoadPlan {
        seeds: target.seeds().to_vec(),
        topic: args.topic.clone(),
        partitions: topic.partitions,
        producers: args.producers,
        threads: args.threads.unwrap_or(threads_default),
        record_bytes: usize::try_from(args.size).unwrap_or(usize::MAX),
        acks: args.acks,
        batch_bytes: usize::try_from(args.batch).unwrap_or(usize::MAX),
        linger: args.linger,
        compression: args.compression,
        rate: args.rate,
        in_flight: args.in_flight,
        records_max: match args.records {
            None if !bounded => records_default(args),
            records => records.unwrap_or(u64::MAX),
        },
        duration_max: args.duration.or((!bounded).then_some(DURATION)),
        brokers: target.processes(),
    }
}

/// Runs the producers and checks that the topic has all acknowledged records.
pub(crate) fn load_and_check(plan: &LoadPlan, topic: &Topic<'_>) -> Result<LoadOutcome> {
    let start = Instant::now();
    let mut outcome = run_load(plan)?;
    let total = outcome.records + outcome.uncounted;
    if plan.acks == Acks::None {
        // Without acknowledgements, the last record is sent long before all records are in the
        // topic.
        let sending = start.elapsed();
        topic.wait_for_records(total)?;
        outcome.elapsed += start.elapsed().saturating_sub(sending);
    } else if plan.acks == Acks::Leader {
        // The followers may not have them yet.
        topic.wait_for_records(total)?;
    }
    topic.check_records(total)?;
    Ok(outcome)
}
