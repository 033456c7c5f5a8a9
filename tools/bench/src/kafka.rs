//! `bench kafka`: how fast a broker serves clients with Kafka's protocol, compared with its own protocol.
//!
//! Both get the same batches over one connection from the same simple client, so that only the protocols differ.

mod client;
pub(crate) mod http;
pub(crate) mod idle;
pub(crate) mod mirror;

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context, Result};
use bytes::Bytes;
use clap::Args;
use highwater_client::{Client, NewTopic, Timestamp};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{Offset, TopicId};
use highwater_protocol::messages::Acks;
use highwater_protocol::record_batch::Batches;
use highwater_rig::Cleanup;
use highwater_terminal::output::{Table, bytes, count};
use highwater_transport::free_loopback_addresses;
use serde::Serialize;

use self::client::{Connection, Kafka, Own, Protocol};
use crate::args::parse_bytes;
use crate::clients::{connect, local_runtime};
use crate::latency::Latencies;
use crate::median::median_by;
use crate::one_at_a_time::ComparisonArgs;
use crate::own_brokers::process;
use crate::payload::Payload;
use crate::pipelines::rate;
use crate::warm::warm_memory;

const TOPIC: &str = "highwater-bench";
/// Requests in flight with batches, as Kafka's producers have it.
const BATCHES_IN_FLIGHT: u64 = 5;
/// Requests in flight with one record each.
const RECORDS_IN_FLIGHT: u64 = 64;
const LONE_RECORD_BYTES: u64 = 100;

/// Options of `bench kafka`.
#[derive(Debug, Clone, Args)]
pub(crate) struct KafkaArgs {
    /// Bytes of values that are written and read in each measurement
    #[arg(long, default_value = "512MiB", value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) size: u64,
    /// Bytes of the value of each record in a batch
    #[arg(long, default_value = "1KiB", value_name = "BYTES", value_parser = parse_bytes)]
    pub(crate) record: u64,
    /// Hold a few GiB of free memory warm, so that a hypervisor has it ready
    #[arg(long, default_value_t = true, value_name = "BOOL", action = clap::ArgAction::Set)]
    pub(crate) warm: bool,
    /// Instead, measure the broker's CPU time for an idle consumer of N partitions, with and without a fetch session
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) idle: Option<u32>,
    #[command(flatten)]
    pub(crate) comparison: ComparisonArgs,
}

/// One JSON object of `bench kafka`. Every figure is the median of the runs.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct KafkaReport {
    runs: u32,
    record_bytes: u64,
    loads: Vec<Compared>,
}

#[derive(Debug, Clone, Serialize)]
struct Compared {
    load: &'static str,
    unit: &'static str,
    kafka: f64,
    own: f64,
    /// Median of the ratios of the runs.
    ratio: f64,
}

/// What one protocol achieved with one load in one run.
#[derive(Debug, Clone, Copy)]
struct Figure {
    load: &'static str,
    unit: &'static str,
    value: f64,
}

/// An address for a Kafka listener.
fn free_address() -> Result<SocketAddr> {
    let free = free_loopback_addresses(1).context("looking for a free port")?;
    free.into_iter().next().context("there is no free port")
}

/// The options of a broker with a Kafka listener, and the address of that.
fn with_listener(args: &KafkaArgs) -> Result<(ComparisonArgs, SocketAddr)> {
    let kafka = free_address()?;
    let mut comparison = args.comparison.clone();
    let settings = &mut comparison.brokers.settings;
    settings.push(format!("kafka.listeners={kafka}"));
    Ok((comparison, kafka))
}

/// Measures both protocols in turn.
pub(crate) fn measure_kafka(args: &KafkaArgs, cleanup: &Cleanup) -> Result<KafkaReport> {
    let (comparison, kafka) = with_listener(args)?;
    if args.warm {
        warm_memory();
    }
    let mut runs: Vec<(Vec<Figure>, Vec<Figure>)> = Vec::new();
    comparison.with_broker(cleanup, |broker| {
        let own = process(broker)?.address();
        let runtime = local_runtime()?;
        let client = runtime.block_on(connect(broker.seeds()))?;
        let run_with = |is_kafka| {
            let topic_id = runtime.block_on(new_topic(&client))?;
            let figures = match is_kafka {
                true => run(&Kafka, client::open(kafka)?, args)?,
                false => run(&Own { topic_id }, client::open_and_greet(own)?, args)?,
            };
            runtime.block_on(client.admin().delete_topic(TOPIC))?;
            anyhow::Ok(figures)
        };
        // The order alternates, because a run inherits memory and disk work from the one before.
        for number in 0..args.comparison.repeat {
            let kafka_first = number.is_multiple_of(2);
            let (first, second) = (run_with(kafka_first)?, run_with(!kafka_first)?);
            runs.push(match kafka_first {
                true => (first, second),
                false => (second, first),
            });
        }
        Ok(())
    })?;
    let loads = runs[0].0.iter().enumerate().map(|(at, figure)| {
        let middle = |of_pair: fn(f64, f64) -> f64| {
            median_by(&runs, |(kafka, own)| {
                of_pair(kafka[at].value, own[at].value)
            })
        };
        Ok(Compared {
            load: figure.load,
            unit: figure.unit,
            kafka: middle(|kafka, _| kafka)?,
            own: middle(|_, own| own)?,
            ratio: middle(|kafka, own| kafka / own)?,
        })
    });
    Ok(KafkaReport {
        runs: args.comparison.repeat,
        record_bytes: args.record,
        loads: loads.collect::<Result<_>>()?,
    })
}

async fn new_topic(client: &Client) -> Result<TopicId> {
    let admin = client.admin();
    let topic = NewTopic::new(TOPIC)
        .partitions(1)
        .config("durability", "replicated")
        // The records have a fixed time long ago.
        .config("retention.ms", "unlimited");
    admin.create_topic(topic).await?;
    Ok(admin.describe_topic(TOPIC).await?.topic_id)
}

/// A batch with records of one size.
fn batch(record_bytes: u64, records: u64) -> Result<Bytes> {
    let mut payload = Payload::new(usize::try_from(record_bytes)?);
    let mut builder = BatchBuilder::new(Compression::None, None);
    for value in payload.next_many(usize::try_from(records)?) {
        builder.push(Timestamp::from_millis(1), None, Some(value), &[]);
    }
    Ok(builder.build())
}

/// Runs every load with one protocol.
fn run(
    protocol: &impl Protocol,
    mut connection: Connection,
    args: &KafkaArgs,
) -> Result<Vec<Figure>> {
    let connection = &mut connection;
    let mut figures = Vec::new();
    let mut add = |load, unit, value| figures.push(Figure { load, unit, value });
    for (load, batch_bytes, acks) in [
        ("produce, 1 MiB batches", 1 << 20, Acks::Leader),
        ("produce, 1 MiB batches, acks=all", 1 << 20, Acks::All),
        ("produce, 16 KiB batches", 16 << 10, Acks::Leader),
    ] {
        let records = batch(args.record, (batch_bytes / args.record.max(1)).max(1))?;
        let request = protocol.produce(&records, acks).concat();
        let requests = args.size.div_ceil(records.len() as u64);
        let per_s = produce(protocol, connection, &request, BATCHES_IN_FLIGHT, |sent| {
            sent < requests
        })?;
        add(load, "MB/s", per_s * records.len() as f64 / 1e6);
    }
    let fetched = consume(protocol, connection, args.size)?;
    add("fetch, 1 MiB responses", "MB/s", fetched / 1e6);

    let lone = batch(LONE_RECORD_BYTES, 1)?;
    let lone = protocol.produce(&lone, Acks::Leader).concat();
    let until = Instant::now() + args.comparison.duration;
    let per_s = produce(protocol, connection, &lone, RECORDS_IN_FLIGHT, |_| {
        Instant::now() < until
    })?;
    add("lone records, 64 in flight", "1/s", per_s);

    let mut latencies = Latencies::new();
    let began = Instant::now();
    while began.elapsed() < args.comparison.duration {
        let sent = Instant::now();
        connection.write(&lone)?;
        protocol.appended(connection.frame()?)?;
        latencies.record(sent.elapsed());
    }
    let latency = latencies.percentiles();
    add("lone records, one at a time, p50", "µs", latency.p50);
    add("lone records, one at a time, p99", "µs", latency.p99);
    Ok(figures)
}

/// Repeats a request while `goes_on` holds for the number of those sent. Returns requests per second.
fn produce(
    protocol: &impl Protocol,
    connection: &mut Connection,
    request: &[u8],
    in_flight: u64,
    goes_on: impl Fn(u64) -> bool,
) -> Result<f64> {
    let (began, mut sent) = (Instant::now(), 0);
    while goes_on(sent) {
        if sent >= in_flight {
            protocol.appended(connection.frame()?)?;
        }
        connection.write(request)?;
        sent += 1;
    }
    for _ in 0..sent.min(in_flight) {
        protocol.appended(connection.frame()?)?;
    }
    Ok(rate(sent, began.elapsed()))
}

/// Reads so many bytes from the start of the partition. Returns bytes per second.
fn consume(protocol: &impl Protocol, connection: &mut Connection, size: u64) -> Result<f64> {
    let began = Instant::now();
    let (mut next, mut read) = (Offset::ZERO, 0);
    while read < size {
        connection.write(&protocol.fetch(next).concat())?;
        let records = protocol.records(connection.frame()?)?;
        let last = Batches::new(&records).filter_map(Result::ok).last();
        let (header, _) = last.context("records are missing")?;
        next = header.next_offset();
        read += records.len() as u64;
    }
    Ok(rate(read, began.elapsed()))
}

/// The comparison.
pub(crate) fn kafka_text(report: &KafkaReport) -> String {
    let rows = Table::of(&report.loads)
        .text("LOAD", |load| load.load.to_owned())
        .text("", |load| load.unit.to_owned())
        .figure("KAFKA", 0, |load| load.kafka)
        .figure("OWN", 0, |load| load.own)
        .figure("RATIO", 2, |load| load.ratio);
    format!(
        "{rows}\nBatches have records of {}, lone records {LONE_RECORD_BYTES} B. One connection. Median of {}.\n",
        bytes(report.record_bytes),
        count(report.runs.into(), "run"),
    )
}
