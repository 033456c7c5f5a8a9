//! `bench transactions`: how fast producers commit transactions of one record, compared with producers without
//! transactions.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use highwater_client::ProducerRecord;
use highwater_rig::Cleanup;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::clients::{connect, local_runtime};
use crate::committed_reads::{CommittedReads, measure_reads, reads_text};
use crate::latency::Latencies;
use crate::one_at_a_time::{
    Comparison, ComparisonArgs, Load, comparisons_text, create_synced_topic,
};
use crate::payload::Payload;

const TOPIC: &str = "highwater-bench-transactions";
const RECORD_BYTES: usize = 100;

/// Options of `bench transactions`.
#[derive(Debug, Clone, Args)]
pub(crate) struct TransactionsArgs {
    /// Producers, each with one transaction at a time. Compared with as many without transactions
    #[arg(long, default_value_t = 64, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) producers: u32,
    /// Measure instead how fast committed records are read, from topics with so many records
    #[arg(long, value_name = "RECORDS", conflicts_with = "producers",
          value_parser = clap::value_parser!(u64).range(10_000..=100_000_000))]
    pub(crate) read: Option<u64>,
    #[command(flatten)]
    pub(crate) comparison: ComparisonArgs,
}

/// One JSON object of `bench transactions`.
#[derive(Debug, Clone, Serialize)]
#[serde(untagged)]
pub(crate) enum TransactionsReport {
    Commits {
        runs: u32,
        loads: Vec<Comparison>,
    },
    Reads {
        runs: u32,
        reads: Vec<CommittedReads>,
    },
}

/// Measures one producer, and then all of them; or readers.
pub(crate) fn measure_transactions(
    args: &TransactionsArgs,
    cleanup: &Cleanup,
) -> Result<TransactionsReport> {
    let comparison = &args.comparison;
    let runs = comparison.repeat;
    if let Some(records) = args.read {
        let reads =
            comparison.with_broker(cleanup, |broker| measure_reads(broker, records, runs))?;
        return Ok(TransactionsReport::Reads { runs, reads });
    }
    let loads = comparison.with_broker(cleanup, |broker| {
        comparison.compare(broker, args.producers, |producers, _| {
            commit(broker.seeds(), producers, comparison.duration)
        })
    })?;
    Ok(TransactionsReport::Commits { runs, loads })
}

fn commit(seeds: &[String], producers: u32, duration: Duration) -> Result<Load> {
    local_runtime()?.block_on(async {
        create_synced_topic(seeds, TOPIC).await?;
        let mut ready = Vec::new();
        for number in 0..producers {
            let client = connect(seeds).await?;
            let producer = client.transactional(format!("bench-{number}"));
            ready.push(producer.build().await?);
        }
        let began = Instant::now();
        let mut committing = JoinSet::new();
        for mut producer in ready {
            committing.spawn(async move {
                let mut latencies = Latencies::new();
                let mut payload = Payload::new(RECORD_BYTES);
                while began.elapsed() < duration {
                    let begun = Instant::now();
                    let transaction = producer.begin().await?;
                    // The commit waits for the acknowledgement.
                    let record = ProducerRecord::new(TOPIC, payload.next());
                    drop(transaction.enqueue(record).await?);
                    transaction.commit().await?;
                    latencies.record(begun.elapsed());
                }
                anyhow::Ok(latencies)
            });
        }
        let mut latencies = Latencies::new();
        while let Some(done) = committing.join_next().await {
            latencies.merge(&done.context("a producer panicked")??);
        }
        Ok(Load::of(&latencies, began.elapsed()))
    })
}

/// The results.
pub(crate) fn transactions_text(report: &TransactionsReport) -> String {
    match report {
        TransactionsReport::Commits { runs, loads } => {
            comparisons_text("TRANSACTIONS/s", loads, *runs)
        }
        TransactionsReport::Reads { runs, reads } => reads_text(reads, *runs),
    }
}
