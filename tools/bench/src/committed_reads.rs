//! What it costs to read only committed records, compared with all records of the same topic.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_client::{Client, Isolation, NewTopic, PartitionId, Start, Until};
use highwater_rig::Cluster;
use highwater_terminal::output::{Column, Rows, count, print};
use serde::Serialize;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::median::median;
use crate::one_at_a_time::connect;
use crate::payload::Payload;

const RECORD_BYTES: usize = 1024;
/// Records of each transaction.
const OF_TRANSACTION: u64 = 100;
/// One of so many transactions is aborted.
const ABORTED_EVERY: u64 = 100;
/// A reader that gets nothing for this long has missed records.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A topic, read in both ways. The figures are the medians of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct CommittedReads {
    pub(crate) topic: &'static str,
    pub(crate) records: u64,
    pub(crate) committed_per_s: f64,
    pub(crate) all_per_s: f64,
    /// Median of the ratios of the runs.
    pub(crate) ratio: f64,
}

/// Fills a topic without transactions, and another one with them, and reads both `runs` times in each way, in turn.
pub(crate) fn measure_reads(
    broker: &Cluster,
    records: u64,
    runs: u32,
) -> Result<Vec<CommittedReads>> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let client = connect(broker.seeds()).await?;
        fill_plain(&client, "plain", records).await?;
        fill_with_transactions(&client, "transactions", records).await?;
        let aborted = records / OF_TRANSACTION / ABORTED_EVERY * OF_TRANSACTION;
        let mut reports = Vec::new();
        for (topic, name, left_out) in [
            ("plain", "no transactions", 0),
            (
                "transactions",
                "transactions of 100 records, 1% aborted",
                aborted,
            ),
        ] {
            let (mut committed, mut all, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
            for _ in 0..runs {
                let rate = async |isolation, expected| {
                    let taken = read(&client, topic, isolation, expected).await?;
                    anyhow::Ok(records as f64 / taken.as_secs_f64())
                };
                let only = rate(Isolation::ReadCommitted, records - left_out).await?;
                let everything = rate(Isolation::ReadUncommitted, records).await?;
                committed.push(only);
                all.push(everything);
                ratios.push(only / everything);
            }
            reports.push(CommittedReads {
                topic: name,
                records,
                committed_per_s: median(committed.into_iter()).context("no run gave a figure")?,
                all_per_s: median(all.into_iter()).context("no run gave a figure")?,
                ratio: median(ratios.into_iter()).context("no run gave a figure")?,
            });
        }
        Ok(reports)
    })
}

async fn create(client: &Client, topic: &str) -> Result<()> {
    let topic = NewTopic::new(topic).partitions(1);
    client.admin().create_topic(topic).await?;
    Ok(())
}

async fn fill_plain(client: &Client, topic: &str, records: u64) -> Result<()> {
    create(client, topic).await?;
    let producer = client.producer().build();
    let mut payload = Payload::new(RECORD_BYTES);
    let mut sending = Vec::new();
    for _ in 0..records / OF_TRANSACTION {
        let values: Vec<_> = (0..OF_TRANSACTION).map(|_| payload.next()).collect();
        let values = values.iter().map(AsRef::as_ref);
        let sent = producer.enqueue_many(topic, Some(PartitionId::ZERO), values);
        sending.push(sent.await?);
    }
    for sent in sending {
        sent.await?;
    }
    Ok(())
}

async fn fill_with_transactions(client: &Client, topic: &str, records: u64) -> Result<()> {
    create(client, topic).await?;
    let mut producer = client.transactional("highwater-bench").build().await?;
    let mut payload = Payload::new(RECORD_BYTES);
    for number in 1..=records / OF_TRANSACTION {
        let transaction = producer.begin().await?;
        let values: Vec<_> = (0..OF_TRANSACTION).map(|_| payload.next()).collect();
        let values = values.iter().map(AsRef::as_ref);
        let sent = transaction.enqueue_many(topic, Some(PartitionId::ZERO), values);
        sent.await?.await?;
        match number % ABORTED_EVERY {
            0 => transaction.abort().await?,
            _ => transaction.commit().await?,
        }
    }
    Ok(())
}

/// Reads a topic to its end, and checks the number of records.
async fn read(
    client: &Client,
    topic: &str,
    isolation: Isolation,
    expected: u64,
) -> Result<Duration> {
    let reader = client.reader(topic).start(Start::Beginning);
    let reader = reader.until(Until::End).isolation(isolation);
    let mut reader = reader.build().await?;
    let (began, mut found) = (Instant::now(), 0);
    while let Some(batch) = timeout(STALL_TIMEOUT, reader.next_batch())
        .await
        .with_context(|| format!("nothing came after {found} records"))??
    {
        for record in &batch {
            std::hint::black_box(record?);
            found += 1;
        }
    }
    ensure!(
        found == expected,
        "{expected} records were expected, but {found} came"
    );
    Ok(began.elapsed())
}

/// Prints the results.
pub(crate) fn print_reads(reads: &[CommittedReads], runs: u32) -> Result<()> {
    let mut rows = Rows::new(&[
        Column::Text("TOPIC"),
        Column::Number("COMMITTED RECORDS/s"),
        Column::Text("LIMIT"),
        Column::Number("RECORDS/s"),
        Column::Number("RATIO"),
    ]);
    for read in reads {
        rows.push([
            read.topic.to_owned(),
            format!("{:.0}", read.committed_per_s),
            "all records".to_owned(),
            format!("{:.0}", read.all_per_s),
            format!("{:.2}", read.ratio),
        ]);
    }
    let runs = count(runs.into(), "run");
    Ok(print(format_args!(
        "{rows}\nRecords of {RECORD_BYTES} B, aborted ones included. Median of {runs}.\n"
    ))?)
}
