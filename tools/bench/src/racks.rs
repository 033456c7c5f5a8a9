//! `bench racks`: how much a reader with a rack reads in that rack, and how much later it gets a record from a follower.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use highwater_client::{
    Client, NewTopic, NodeId, PartitionId, ProducerRecord, ReadBatch, Reader, Start,
};
use highwater_rig::{Cleanup, Observer, node_of, number_of};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use crate::clients::{connect, local_runtime};
use crate::figure::{Figure, figures_text};
use crate::median::median;
use crate::one_at_a_time::ComparisonArgs;
use crate::own_brokers;
use crate::payload::Payload;
use crate::scratch::Scratch;

/// Each rack has one broker, which has a replica of every partition.
const RACKS: u16 = 3;
const PARTITIONS: u32 = 6;
const RECORD_BYTES: usize = 1024;
const BATCH_RECORDS: usize = 100;

/// Time before a lone record, in which all fetches begin to wait again.
const LONE_PAUSE: Duration = Duration::from_millis(5);

/// Time limit of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `bench racks`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RacksArgs {
    /// Batches of 100 records of 1 KiB that the reader in each rack reads in each run
    #[arg(long, default_value_t = 600, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    batches: u32,
    #[command(flatten)]
    comparison: ComparisonArgs,
}

/// One JSON object of `bench racks`.
#[derive(Debug, Serialize)]
pub(crate) struct RacksReport {
    runs: u32,
    figures: Vec<Figure>,
}

/// Starts three brokers, and measures both figures.
pub(crate) fn measure_racks(args: &RacksArgs, cleanup: &Cleanup) -> Result<RacksReport> {
    let options = &args.comparison.brokers;
    let scratch = Scratch::create(options.data_dir.as_deref(), cleanup)?;
    let mut settings = vec!["follower.reads=on".to_owned()];
    settings.extend_from_slice(&options.settings);
    let mut brokers = own_brokers::start_in_racks(RACKS, number_of, &settings, &scratch, cleanup)?;
    let figures = local_runtime()?.block_on(measure(args, brokers.seeds()))?;
    brokers.stop_all()?;
    let runs = args.comparison.repeat;
    Ok(RacksReport { runs, figures })
}

async fn measure(args: &RacksArgs, seeds: &[String]) -> Result<Vec<Figure>> {
    let client = connect(seeds).await?;
    create(&client, "stream", PARTITIONS).await?;
    // The leader's reader has a topic of its own, whose commits no follower has to be told at once.
    let leader = create(&client, "at-leader", 1).await?;
    let other_leader = create(&client, "at-follower", 1).await?;
    let follower = node_of((number_of(other_leader) + 1) % usize::from(RACKS));
    let duration = args.comparison.duration;
    let (mut shares, mut delays) = (Vec::new(), Vec::new());
    for _ in 0..args.comparison.repeat {
        shares.push(stream(seeds, "stream", args.batches).await?);
        let at_leader = lone_micros(seeds, "at-leader", leader, duration).await?;
        let at_follower = lone_micros(seeds, "at-follower", follower, duration).await?;
        delays.push((at_follower, at_leader));
    }
    Ok(vec![
        Figure::of(&shares, |(own, all)| {
            ("bytes from the reader's rack", *own, "all bytes read", *all)
        })?,
        Figure::of(&delays, |(follower, leader)| {
            let name = "lone record to a follower's reader, us";
            (name, *follower, "to a leader's reader", *leader)
        })?,
    ])
}

/// Creates a topic, and returns the leader of its first partition.
async fn create(client: &Client, name: &str, partitions: u32) -> Result<NodeId> {
    let observer = Observer::new(client.admin(), WAIT_TIMEOUT);
    observer.voters(RACKS.into()).await?;
    let topic = NewTopic::new(name).partitions(partitions).replicas(RACKS);
    client.admin().create_topic(topic).await?;
    let whole = observer.whole(name, RACKS.into()).await?;
    let leader = whole.partitions.first().and_then(|first| first.leader);
    leader.with_context(|| format!("{name} has no leader"))
}

/// A reader of new records in the rack of a broker, with connections of its own.
async fn reader_beside(seeds: &[String], topic: &str, broker: NodeId) -> Result<Reader> {
    let reader = connect(seeds).await?.reader(topic).start(Start::End);
    let rack = format!("zone-{}", number_of(broker));
    Ok(reader.rack(rack).build().await?)
}

async fn next_batch(reader: &mut Reader) -> Result<ReadBatch> {
    let batch = timeout(WAIT_TIMEOUT, reader.next_batch()).await;
    let batch = batch.context("a reader did not get an acknowledged record")??;
    batch.context("a reader has ended early")
}

/// Writes while a reader in each rack follows. Returns the bytes that the readers got in their own racks, and all of theirs.
async fn stream(seeds: &[String], topic: &str, batches: u32) -> Result<(f64, f64)> {
    let mut readers = Vec::new();
    for broker in (0..usize::from(RACKS)).map(node_of) {
        let reader = reader_beside(seeds, topic, broker).await?;
        let records = batches as usize * BATCH_RECORDS;
        readers.push(tokio::spawn(count_bytes(reader, broker, records)));
    }
    let producer = connect(seeds).await?.producer().build();
    let mut payload = Payload::new(RECORD_BYTES);
    let mut sending = Vec::new();
    for number in 0..batches {
        let partition = Some(PartitionId::new(number % PARTITIONS));
        let values = payload.next_many(BATCH_RECORDS);
        sending.push(producer.enqueue_many(topic, partition, values).await?);
    }
    for sent in sending {
        sent.await?;
    }
    let (mut own, mut all) = (0, 0);
    for reader in readers {
        let (its_own, its_all) = reader.await.context("a reader panicked")??;
        own += its_own;
        all += its_all;
    }
    Ok((own as f64, all as f64))
}

/// Reads so many records. Returns the bytes that came from `broker`, and all bytes.
async fn count_bytes(mut reader: Reader, broker: NodeId, records: usize) -> Result<(usize, usize)> {
    let (mut own, mut all, mut found) = (0, 0, 0);
    while found < records {
        let batch = next_batch(&mut reader).await?;
        found += batch.header().record_count as usize;
        all += batch.raw().len();
        if batch.broker() == broker {
            own += batch.raw().len();
        }
    }
    Ok((own, all))
}

/// The median time from sending a lone record until a reader has it from `broker`.
async fn lone_micros(
    seeds: &[String],
    topic: &str,
    broker: NodeId,
    duration: Duration,
) -> Result<f64> {
    let mut reader = reader_beside(seeds, topic, broker).await?;
    let producer = connect(seeds).await?.producer().build();
    let mut payload = Payload::new(RECORD_BYTES);
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || began.elapsed() < duration {
        ensure!(
            !times.is_empty() || began.elapsed() < WAIT_TIMEOUT,
            "broker {broker} does not serve the reader in its rack; is follower.reads off?"
        );
        sleep(LONE_PAUSE).await;
        let record = ProducerRecord::new(topic, payload.next());
        let sent_at = Instant::now();
        let sent = producer.enqueue(record).await?;
        if next_batch(&mut reader).await?.broker() == broker {
            times.push(sent_at.elapsed().as_secs_f64() * 1e6);
        }
        sent.await?;
    }
    median(times.into_iter()).context("no record was timed")
}

/// The results.
pub(crate) fn racks_text(report: &RacksReport) -> String {
    figures_text(&report.figures, report.runs)
}
