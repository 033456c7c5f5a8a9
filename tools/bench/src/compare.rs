//! `bench compare`: one workload with two programs, or with two sets of options.
//!
//! The speed of a machine changes within seconds. So the two sides run in turn (old, new, new, old, ...), and the result is the
//! median of the ratios of the pairs.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use highwater_terminal::output::{Table, count, note};
use serde::Serialize;
use serde_json::Value;

use crate::median::median;
use crate::warm::warm_memory;

/// The name of each figure, its place in the JSON of a workload, its unit there, and the digits that are shown.
const FIGURES: [(&str, &str, f64, usize); 20] = [
    ("records/s", "/records_per_s", 1.0, 0),
    ("MB/s", "/bytes_per_s", 1e6, 0),
    ("p50 µs", "/latency_us/p50", 1.0, 1),
    ("p99 µs", "/latency_us/p99", 1.0, 1),
    ("brokers CPU s/GB", "/broker_cpu_s_per_gb", 1.0, 2),
    ("brokers faults/MB", "/broker_faults_per_mb", 1.0, 1),
    ("client CPU s/GB", "/client_cpu_s_per_gb", 1.0, 2),
    ("limit MB/s", "/limit_bytes_per_s", 1e6, 0),
    ("of the limit", "/ratio", 1.0, 2),
    ("p99.9 µs", "/latency_us/p999", 1.0, 1),
    (
        "brokers CPU µs/request",
        "/broker_cpu_us_per_request",
        1.0,
        1,
    ),
    ("broker memory MB", "/broker_memory_bytes", 1e6, 0),
    ("written/stored", "/written_per_stored", 1.0, 2),
    ("CPU over the bare server", "/cpu_over_bare", 1.0, 2),
    ("p50 µs without readers", "/without_readers_p50_us", 1.0, 1),
    (
        "p50 over that without readers",
        "/p50_over_without_readers",
        1.0,
        2,
    ),
    ("requests/s", "/requests_per_s", 1.0, 0),
    ("disk operations/s", "/disk_operations_per_s", 1.0, 0),
    ("disk flushes/s", "/disk_flushes_per_s", 1.0, 0),
    ("disk written/stored", "/disk_written_per_stored", 1.0, 2),
];

/// Arguments of `bench compare`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater bench compare ./highwater-0.1 ./highwater -- produce --records 1000000
  highwater bench compare --old-with=--bootstrap=kafka-1:9092 -- suite small-batches lone
  highwater bench compare --new-with=--tls -- consume --records 1000000")]
pub(crate) struct CompareArgs {
    /// The first program [default: this one]
    old: Option<PathBuf>,
    /// The second program [default: this one]
    new: Option<PathBuf>,
    /// An option of the workload that only the first program gets
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true)]
    old_with: Vec<String>,
    /// An option of the workload that only the second program gets
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true)]
    new_with: Vec<String>,
    /// Pairs of runs
    #[arg(long, default_value_t = 15, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pairs: u32,
    /// Hold memory warm during all runs
    #[arg(long, default_value_t = true, value_name = "BOOL", action = clap::ArgAction::Set)]
    warm: bool,
    /// `suite`, `produce`, `consume` or `e2e`, with its options
    #[arg(last = true, required = true)]
    workload: Vec<String>,
}

/// The JSON object of `bench compare`.
#[derive(Debug, Serialize)]
pub(crate) struct Comparison {
    pairs: u32,
    figures: Vec<Figure>,
}

/// The medians of both sides, and the ratios new / old of the pairs.
#[derive(Debug, PartialEq, Serialize)]
struct Figure {
    /// With `suite`: the workload that the figure belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    workload: Option<String>,
    name: &'static str,
    old: f64,
    new: f64,
    ratio: f64,
    ratio_lowest: f64,
    ratio_highest: f64,
    #[serde(skip)]
    digits: usize,
}

/// Runs the pairs.
pub(crate) fn measure_comparison(args: &CompareArgs) -> Result<Comparison> {
    if args.warm {
        warm_memory();
    }
    let old = || run(args.old.as_ref(), &args.workload, &args.old_with);
    let new = || run(args.new.as_ref(), &args.workload, &args.new_with);
    let mut pairs = Vec::new();
    for number in 1..=args.pairs {
        note(format!("pair {number} of {}", args.pairs));
        pairs.push(if number % 2 == 1 {
            (old()?, new()?)
        } else {
            let first = new()?;
            (old()?, first)
        });
    }
    let figures = all_figures(&pairs);
    ensure!(
        !figures.is_empty(),
        "the workload has no figures to compare: use suite, produce, consume or e2e"
    );
    Ok(Comparison {
        pairs: args.pairs,
        figures,
    })
}

fn run(program: Option<&PathBuf>, workload: &[String], options: &[String]) -> Result<Value> {
    let this = std::env::current_exe().context("finding this executable")?;
    let measured = program.unwrap_or(&this);
    // The suite runs only the brokers with the other program: both sides get the same client, and older builds have no suite.
    let is_suite = workload.first().is_some_and(|word| word == "suite");
    let mut command = Command::new(if is_suite { &this } else { measured });
    command.arg("bench").args(workload).args(options);
    if !is_suite {
        command.args(["--repeat", "1"]);
    } else if let Some(program) = program {
        command.arg("--binary").arg(program);
    }
    let name = measured.display();
    let output = command
        .args(["--warm=false", "-o", "json"])
        .output()
        .with_context(|| format!("running {name}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name} failed: {}", errors.trim());
    serde_json::from_slice(&output.stdout).with_context(|| format!("reading the result of {name}"))
}

/// The figures of a single workload, or of each workload of a suite.
fn all_figures(pairs: &[(Value, Value)]) -> Vec<Figure> {
    let first = pairs.first().map(|(old, _)| &old["workloads"]);
    let Some(rows) = first.and_then(Value::as_array) else {
        return figures(None, pairs);
    };
    let mut all = Vec::new();
    for name in rows.iter().map(|row| &row["workload"]) {
        let row_of = |run: &Value| {
            let mut rows = run["workloads"].as_array().into_iter().flatten();
            let row = rows.find(|row| row["workload"] == *name);
            row.cloned().unwrap_or_default()
        };
        let rows = pairs.iter().map(|(old, new)| (row_of(old), row_of(new)));
        all.extend(figures(name.as_str(), &rows.collect::<Vec<_>>()));
    }
    all
}

/// Leaves out the figures that a run lacks.
fn figures(workload: Option<&str>, pairs: &[(Value, Value)]) -> Vec<Figure> {
    let figure = |(name, pointer, unit, digits): (&'static str, &str, f64, usize)| {
        let value = |run: &Value| Some(run.pointer(pointer)?.as_f64()? / unit);
        let values = pairs.iter().map(|(old, new)| value(old).zip(value(new)));
        let values: Vec<_> = values.collect::<Option<_>>()?;
        let ratios = || values.iter().map(|(old, new)| new / old);
        Some(Figure {
            workload: workload.map(str::to_owned),
            name,
            old: median(values.iter().map(|pair| pair.0))?,
            new: median(values.iter().map(|pair| pair.1))?,
            ratio: median(ratios())?,
            ratio_lowest: ratios().reduce(f64::min)?,
            ratio_highest: ratios().reduce(f64::max)?,
            digits,
        })
    };
    FIGURES.into_iter().filter_map(figure).collect()
}

/// The result.
pub(crate) fn comparison_text(comparison: &Comparison) -> String {
    let rows = Table::of(&comparison.figures)
        .text("FIGURE", |figure| match &figure.workload {
            Some(workload) => format!("{workload}: {}", figure.name),
            None => figure.name.to_owned(),
        })
        .number("OLD", |figure| format!("{:.*}", figure.digits, figure.old))
        .number("NEW", |figure| format!("{:.*}", figure.digits, figure.new))
        .figure("NEW/OLD", 2, |figure| figure.ratio)
        .figure("LOWEST", 2, |figure| figure.ratio_lowest)
        .figure("HIGHEST", 2, |figure| figure.ratio_highest);
    let pairs = count(comparison.pairs.into(), "pair");
    format!("{rows}\nMedians of {pairs}.\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn comparing_two_benchmarks_reports_the_median_ratio_of_their_paired_runs() {
        let run = |rate: u32| json!({ "records_per_s": rate });
        let pairs = [(10, 20), (100, 200), (40, 10)].map(|(old, new)| (run(old), run(new)));
        let expected = Figure {
            workload: None,
            name: "records/s",
            old: 40.0,
            new: 20.0,
            ratio: 2.0,
            ratio_lowest: 0.25,
            ratio_highest: 2.0,
            digits: 0,
        };
        assert_eq!(all_figures(&pairs), [expected]);
    }

    #[test]
    fn the_workloads_of_a_suite_are_paired_by_name() {
        let row = |name: &str, rate: u32| json!({ "workload": name, "records_per_s": rate });
        let old = json!({ "workloads": [row("lone-r3", 1), row("sustained", 10)] });
        let new = json!({ "workloads": [row("sustained", 30)] });
        let figures = all_figures(&[(old, new)]);
        assert_eq!(figures.len(), 1);
        let found = (figures[0].workload.as_deref(), figures[0].ratio);
        assert_eq!(found, (Some("sustained"), 3.0));
    }
}
