//! `bench groups`: how fast the coordinator of a consumer group commits offsets, compared with producers that write as
//! many records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use highwater_client::{Consumer, NewTopic, PartitionId, ProducerRecord, ReadBatch, Start};
use highwater_rig::Cleanup;
use highwater_terminal::output::{Table, count};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::clients::{connect, local_runtime};
use crate::group_load::{LoadReport, measure_load};
use crate::latency::Latencies;
use crate::one_at_a_time::{Comparison, ComparisonArgs, Load, comparisons_text};
use crate::rebalances::{RebalanceReport, measure_rebalances};

/// Time limit for all consumers to have their partition.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which a consumer looks whether all others are ready.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Options of `bench groups`.
#[derive(Debug, Clone, Args)]
pub(crate) struct GroupsArgs {
    /// Consumers that commit, each with one commit in flight. Compared with as many producers
    #[arg(long, default_value_t = 64, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) consumers: u32,
    /// Measure rebalances instead: this many consumers join at once, then one leaves
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=5000))]
    pub(crate) members: Option<u32>,
    /// Partitions that these members share [default: one for each]
    #[arg(long, value_name = "N", requires = "members",
          value_parser = clap::value_parser!(u32).range(2..=10_000))]
    pub(crate) partitions: Option<u32>,
    /// Measure instead how long a new coordinator needs to load so many committed offsets
    #[arg(long, value_name = "N", conflicts_with = "members",
          value_parser = clap::value_parser!(u32).range(1..=5_000_000))]
    pub(crate) offsets: Option<u32>,
    #[command(flatten)]
    pub(crate) comparison: ComparisonArgs,
}

/// One JSON object of `bench groups`.
#[derive(Debug, Clone, Serialize)]
#[serde(untagged)]
pub(crate) enum GroupsReport {
    Commits { runs: u32, loads: Vec<Comparison> },
    Rebalances(RebalanceReport),
    Load(LoadReport),
}

/// Measures commits, or rebalances.
pub(crate) fn measure_groups(args: &GroupsArgs, cleanup: &Cleanup) -> Result<GroupsReport> {
    let comparison = &args.comparison;
    let runs = comparison.repeat;
    if let Some(offsets) = args.offsets {
        let mut comparison = comparison.clone();
        // All offsets belong to one coordinator.
        let one = ["groups.partitions=1", "transactions.partitions=1"];
        comparison.brokers = comparison.brokers.with(&one);
        return comparison.with_broker(cleanup, |broker| {
            Ok(GroupsReport::Load(measure_load(broker, offsets)?))
        });
    }
    comparison.with_broker(cleanup, |broker| {
        let seeds = broker.seeds();
        let Some(members) = args.members else {
            let loads = comparison.compare(broker, args.consumers, |consumers, number| {
                // The topic and the group of the run.
                let name = format!("highwater-bench-{consumers}-{number}");
                prepare(seeds, &name, consumers)?;
                commit(seeds, &name, consumers, comparison.duration)
            })?;
            return Ok(GroupsReport::Commits { runs, loads });
        };
        let partitions = args.partitions.unwrap_or(members);
        ensure!(
            partitions >= members,
            "--partitions must not be smaller than --members: some members would have nothing to wait for"
        );
        let rebalances = measure_rebalances(seeds, members, partitions, runs)?;
        Ok(GroupsReport::Rebalances(rebalances))
    })
}

/// Creates the topic of the consumers, with a record in each partition.
pub(super) fn prepare(seeds: &[String], topic: &str, partitions: u32) -> Result<()> {
    local_runtime()?.block_on(async {
        let client = connect(seeds).await?;
        let new = NewTopic::new(topic).partitions(partitions);
        client.admin().create_topic(new).await?;
        let records = (0..partitions).map(PartitionId::new);
        let records = records.map(|partition| ProducerRecord::new(topic, "x").partition(partition));
        let producer = client.producer().build();
        for sent in producer.send_all(records).await {
            sent?;
        }
        Ok(())
    })
}

/// Consumers that do nothing but commit.
pub(super) fn commit(
    seeds: &[String],
    name: &str,
    consumers: u32,
    duration: Duration,
) -> Result<Load> {
    local_runtime()?.block_on(async {
        let ready = Arc::new(AtomicU32::new(0));
        let mut joining = JoinSet::new();
        for _ in 0..consumers {
            let (client, ready) = (connect(seeds).await?, Arc::clone(&ready));
            let consumer = client.consumer(name).topics([name]);
            let consumer = consumer.start(Start::Beginning);
            joining.spawn(async move {
                let joined = join(consumer.build().await?, &ready, consumers);
                timeout(JOIN_TIMEOUT, joined)
                    .await
                    .context("a consumer got no partition in time")?
            });
        }
        let mut members = Vec::new();
        while let Some(joined) = joining.join_next().await {
            members.push(joined.context("a consumer panicked")??);
        }
        let began = Instant::now();
        let mut committing = JoinSet::new();
        for (consumer, batch) in members {
            committing.spawn(async move {
                let mut latencies = Latencies::new();
                while began.elapsed() < duration {
                    let sent = Instant::now();
                    consumer.commit(&batch).await?;
                    latencies.record(sent.elapsed());
                }
                anyhow::Ok((consumer, latencies))
            });
        }
        let (mut latencies, mut elapsed) = (Latencies::new(), duration);
        let mut closing = JoinSet::new();
        while let Some(done) = committing.join_next().await {
            let (mut consumer, of_one) = done.context("a consumer panicked")??;
            elapsed = elapsed.max(began.elapsed());
            latencies.merge(&of_one);
            closing.spawn(async move { consumer.close(JOIN_TIMEOUT).await });
        }
        while let Some(closed) = closing.join_next().await {
            closed.context("a consumer panicked")??;
        }
        Ok(Load::of(&latencies, elapsed))
    })
}

/// Waits until each consumer has one partition, and the batch in it.
async fn join(
    mut consumer: Consumer,
    ready: &AtomicU32,
    consumers: u32,
) -> Result<(Consumer, ReadBatch)> {
    let mut batches = BTreeMap::new();
    let mut own = None;
    loop {
        if let Ok(batch) = timeout(LOOK_INTERVAL, consumer.next_batch()).await {
            let batch = batch?.context("the consumer was closed")?;
            batches.insert(batch.partition(), batch);
        }
        // With as many partitions as consumers, each consumer keeps its partition.
        if own.is_none()
            && let [only] = &consumer.partitions()[..]
            && let Some(batch) = batches.remove(&only.partition)
        {
            own = Some(batch);
            ready.fetch_add(1, Ordering::Relaxed);
        }
        if ready.load(Ordering::Relaxed) == consumers
            && let Some(own) = own.take()
        {
            return Ok((consumer, own));
        }
    }
}

/// The results.
pub(crate) fn groups_text(report: &GroupsReport) -> String {
    match report {
        GroupsReport::Commits { runs, loads } => comparisons_text("COMMITS/s", loads, *runs),
        GroupsReport::Load(report) => format!(
            "{} loaded in {:.3} s; {:.0} bytes of memory each\n",
            count(report.offsets.into(), "offset"),
            report.seconds,
            report.bytes_per_offset,
        ),
        GroupsReport::Rebalances(report) => {
            let steps = [
                ("all join: every partition is assigned", report.joined_s),
                ("one leaves: its partitions are assigned", report.left_s),
            ];
            let rows = Table::of(&steps)
                .text("STEP", |(step, _)| (*step).to_owned())
                .figure("SECONDS", 3, |(_, seconds)| *seconds);
            format!(
                "{rows}\n{}, {}. Median of {}.\n",
                count(report.members.into(), "member"),
                count(report.partitions.into(), "partition"),
                count(report.runs.into(), "run"),
            )
        }
    }
}
