//! `bench scale`: what each stated limit costs, compared with a tenth of it.
//!
//! `dimensions` is the table of the limits and their steps. A step works on a `site`, and `usage` measures it.

mod brokers;
mod catalogs;
mod dimensions;
mod groups;
mod records;
mod site;
mod transactions;
mod usage;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use highwater_config::units::parse_duration;
use highwater_rig::Cleanup;
use highwater_terminal::output::{Table, bytes, note};
use serde::Serialize;

use self::dimensions::{DIMENSIONS, Dimension, Step};
use self::site::Site;
use self::usage::{Meter, Usage};
use crate::beside::bystander::Bystander;
use crate::cluster::ClusterArgs;
use crate::suite::descriptors::raise_limit;

/// Few, because the brokers' figures include their cost.
const BYSTANDER_RECORDS_PER_S: u64 = 50;
const BYSTANDER_WARM_UP: Duration = Duration::from_millis(200);
/// A rebalance needs a member that leaves and one that stays.
const SIZE_MIN: u32 = 2;

/// Options of `bench scale`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ScaleArgs {
    /// The limits to reach [default: all]
    #[arg(value_name = "DIMENSION",
          value_parser = PossibleValuesParser::new(DIMENSIONS.iter().map(|one| one.name)))]
    dimensions: Vec<String>,
    /// Go only to this part of each limit, and to a tenth of that
    #[arg(long, default_value = "1", value_name = "PART", value_parser = parse_fraction)]
    fraction: f64,
    /// Duration of the measurement of the idle cluster
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_duration)]
    idle: Duration,
    /// A step fails if it waits for longer than this
    #[arg(long, default_value = "30m", value_name = "TIME", value_parser = parse_duration)]
    patience: Duration,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn parse_fraction(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(fraction) if fraction > 0.0 && fraction <= 1.0 => Ok(fraction),
        _ => Err("must be a number above 0 and at most 1, such as 0.1".to_owned()),
    }
}

/// One JSON object of `bench scale`.
#[derive(Debug, Serialize)]
pub(crate) struct ScaleReport {
    fraction: f64,
    steps: Vec<Row>,
    failures: Vec<FailedStep>,
}

/// One step at one size.
#[derive(Debug, Serialize)]
struct Row {
    dimension: &'static str,
    size: u32,
    step: &'static str,
    seconds: f64,
    #[serde(flatten)]
    usage: Usage,
    longest_wait_ms: f64,
    /// The CPU time over that of the same step at the smaller size.
    cpu_ratio: Option<f64>,
}

#[derive(Debug, Serialize)]
struct FailedStep {
    dimension: &'static str,
    size: u32,
    step: &'static str,
    error: String,
}

impl FailedStep {
    fn name(&self) -> String {
        format!("`{}` of {} at {}", self.step, self.dimension, self.size)
    }
}

impl ScaleReport {
    /// Fails if a step has failed.
    pub(crate) fn check(&self) -> Result<()> {
        let failed: Vec<String> = self.failures.iter().map(FailedStep::name).collect();
        ensure!(
            failed.is_empty(),
            "these steps failed: {}",
            failed.join("; ")
        );
        Ok(())
    }
}

/// Measures each dimension at both sizes, each time with new brokers. A failure ends only the steps of its own size.
pub(crate) fn measure_scale(args: &ScaleArgs, cleanup: &Cleanup) -> ScaleReport {
    raise_limit();
    let (mut steps, mut failures) = (Vec::new(), Vec::new());
    for dimension in DIMENSIONS {
        let is_named = args.dimensions.iter().any(|name| name == dimension.name);
        if !is_named && !args.dimensions.is_empty() {
            continue;
        }
        let sizes = sizes_of((dimension.limit)(), args.fraction);
        // The same number at both sizes, so that only the size differs.
        let brokers = (dimension.shape)(sizes[1]).brokers();
        let [small, mut large] = sizes.map(|size| {
            let mut rows = Vec::new();
            if let Err((step, error)) = run(dimension, size, brokers, args, cleanup, &mut rows) {
                let failed = FailedStep {
                    dimension: dimension.name,
                    size,
                    step,
                    error: format!("{error:#}"),
                };
                note(format!("{} failed: {}", failed.name(), failed.error));
                failures.push(failed);
            }
            rows
        });
        for (row, tenth) in large.iter_mut().zip(&small) {
            row.cpu_ratio = (tenth.usage.cpu_s > 0.0).then(|| row.usage.cpu_s / tenth.usage.cpu_s);
        }
        steps.extend(small.into_iter().chain(large));
    }
    ScaleReport {
        fraction: args.fraction,
        steps,
        failures,
    }
}

/// The smaller and the larger size.
fn sizes_of(limit: usize, fraction: f64) -> [u32; 2] {
    let large = (limit as f64 * fraction).round() as u32;
    [large / 10, large].map(|size| size.max(SIZE_MIN))
}

/// Adds a row for each step, until one fails. The error has the name of that step.
fn run(
    dimension: &Dimension,
    size: u32,
    brokers: usize,
    args: &ScaleArgs,
    cleanup: &Cleanup,
    rows: &mut Vec<Row>,
) -> Result<(), (&'static str, anyhow::Error)> {
    let site = Site::start(dimension, size, brokers, args, cleanup);
    let mut site = site.map_err(|error| ("start", error))?;
    for step in dimension.steps() {
        note(format!("{} at {size}: {}", dimension.name, step.0));
        let row = measure(dimension.name, step, &mut site);
        rows.push(row.map_err(|error| (step.0, error))?);
    }
    Ok(())
}

fn measure(dimension: &'static str, (step, work): Step, site: &mut Site) -> Result<Row> {
    let bystander = Bystander {
        seeds: site.cluster.seeds().to_vec(),
        per_second: BYSTANDER_RECORDS_PER_S,
        warm_up: BYSTANDER_WARM_UP,
    };
    let mut usage = Usage::default();
    let (latency_us, took) = bystander.measure(|_| {
        let meter = Meter::start(&site.cluster)?;
        work(site)?;
        usage = meter.stop(&site.cluster)?;
        Ok(())
    })?;
    Ok(Row {
        dimension,
        size: site.size,
        step,
        seconds: took.as_secs_f64(),
        usage,
        longest_wait_ms: latency_us.max / 1e3,
        cpu_ratio: None,
    })
}

/// The results.
pub(crate) fn scale_text(report: &ScaleReport) -> String {
    let if_known = |count: Option<u64>| count.map_or_else(|| "?".to_owned(), bytes);
    let rows = Table::of(&report.steps)
        .text("DIMENSION", |row| row.dimension.to_owned())
        .number("SIZE", |row| row.size.to_string())
        .text("STEP", |row| row.step.to_owned())
        .figure("SECONDS", 2, |row| row.seconds)
        .figure("CPU s", 3, |row| row.usage.cpu_s)
        .number("MEMORY", |row| bytes(row.usage.memory_bytes))
        .number("READ", |row| if_known(row.usage.read_bytes))
        .number("WRITTEN", |row| if_known(row.usage.written_bytes))
        .figure("LONGEST WAIT ms", 0, |row| row.longest_wait_ms)
        .number("CPU RATIO", |row| {
            row.cpu_ratio
                .map_or_else(String::new, |ratio| format!("{ratio:.1}"))
        });
    let mut text = format!(
        "{rows}\nMemory is that of the largest broker after the step, with its page tables. CPU and bytes are those of all brokers.\n"
    );
    for failed in &report.failures {
        text += &format!("{} failed: {}\n", failed.name(), failed.error);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{parse_fraction, sizes_of};

    #[test]
    fn the_sizes_are_a_part_of_the_limit_and_a_tenth_of_that_part() {
        assert_eq!(sizes_of(100_000, 1.0), [10_000, 100_000]);
        assert_eq!(sizes_of(100_000, 0.01), [100, 1000]);
        assert_eq!(sizes_of(5000, 0.000_01), [2, 2]);
        assert_eq!(parse_fraction("0.25"), Ok(0.25));
        for text in ["0", "-1", "1.5", "NaN", "half"] {
            assert!(parse_fraction(text).is_err(), "{text}");
        }
    }
}
