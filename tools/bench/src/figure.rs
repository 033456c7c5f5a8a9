//! A figure beside what it is compared with.

use anyhow::{Context, Result};
use highwater_terminal::output::{Table, count};
use serde::Serialize;

use crate::median::median_by;

/// The medians of a figure, of what it is compared with, and of their ratios.
#[derive(Debug, Serialize)]
pub(crate) struct Figure {
    name: &'static str,
    value: f64,
    compared_with: &'static str,
    limit: f64,
    ratio: f64,
}

/// Name and value of a figure in one run, and of what it is compared with.
pub(crate) type Sample = (&'static str, f64, &'static str, f64);

impl Figure {
    /// Summarizes one sample of each run.
    pub(crate) fn of<T>(runs: &[T], sample: impl Fn(&T) -> Sample) -> Result<Self> {
        let runs: Vec<Sample> = runs.iter().map(sample).collect();
        let (name, _, compared_with, _) = runs.first().context("no run gave a figure")?;
        Ok(Self {
            name,
            value: median_by(&runs, |run| run.1)?,
            compared_with,
            limit: median_by(&runs, |run| run.3)?,
            ratio: median_by(&runs, |run| run.1 / run.3)?,
        })
    }
}

/// The figures as a table.
pub(crate) fn figures_text(figures: &[Figure], runs: u32) -> String {
    let rows = Table::of(figures)
        .text("FIGURE", |one| one.name.to_owned())
        .figure("VALUE", 0, |one| one.value)
        .text("COMPARED WITH", |one| one.compared_with.to_owned())
        .figure("ITS VALUE", 0, |one| one.limit)
        .figure("RATIO", 2, |one| one.ratio);
    format!("{rows}\nMedian of {}.\n", count(runs.into(), "run"))
}
