//! What it costs to read only committed records, compared with all records of the same topic.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_client::{Client, Isolation, NewTopic, PartitionId, Start, Until};
use highwater_rig::Cluster;
use highwater_terminal::markers;
use highwater_terminal::output::{Table, count};
use serde::Serialize;
use tokio::time::timeout;

use crate::clients::{connect, local_runtime};
use crate::median::median_by;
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
    local_runtime()?.block_on(async {
        let client = connect(broker.seeds()).await?;
        fill_plain(&client, "plain", records).await?;
        fill_with_transactions(&client, "transactions", records).await?;
        let aborted = records / OF_TRANSACTION / ABORTED_EVERY * OF_TRANSACTION;
        let mut reports = Vec::new();
        let with_aborts = "transactions of 100 records, 1% aborted";
        for (topic, name, left_out) in [
            ("plain", "no transactions", 0),
            ("transactions", with_aborts, aborted),
        ] {
            let mut rates = Vec::new();
            for _ in 0..runs {
                let rate = async |isolation, expected| {
                    let taken = read(&client, topic, isolation, expected).await?;
                    anyhow::Ok(records as f64 / taken.as_secs_f64())
                };
                let only = rate(Isolation::ReadCommitted, records - left_out).await?;
                let everything = rate(Isolation::ReadUncommitted, records).await?;
                rates.push((only, everything));
            }
            reports.push(CommittedReads {
                topic: name,
                records,
                committed_per_s: median_by(&rates, |(only, _)| *only)?,
                all_per_s: median_by(&rates, |(_, all)| *all)?,
                ratio: median_by(&rates, |(only, all)| only / all)?,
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
    let id = "highwater-bench";
    let mut producer = client.transactional(id).build().await?;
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
    markers::wait_for(&client.admin(), &[id]).await;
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

/// The results.
pub(crate) fn reads_text(reads: &[CommittedReads], runs: u32) -> String {
    let rows = Table::of(reads)
        .text("TOPIC", |read| read.topic.to_owned())
        .figure("COMMITTED RECORDS/s", 0, |read| read.committed_per_s)
        .text("LIMIT", |_| "all records".to_owned())
        .figure("RECORDS/s", 0, |read| read.all_per_s)
        .figure("RATIO", 2, |read| read.ratio);
    let runs = count(runs.into(), "run");
    format!("{rows}\nRecords of {RECORD_BYTES} B, aborted ones included. Median of {runs}.\n")
}
