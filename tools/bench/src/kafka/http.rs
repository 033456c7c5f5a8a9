//! `bench http`: how fast a broker takes records over HTTP, compared with Kafka's protocol.
//!
//! Both write the same records with `acks=all`, and have as many requests in flight: Kafka's protocol on one connection, and
//! HTTP on one connection each. The requests are made beforehand, so that the comparison measures the broker.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use clap::{Args, value_parser};
use highwater_client::Timestamp;
use highwater_objects::Http;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::messages::Acks;
use highwater_rig::Cleanup;
use highwater_terminal::output::{bytes, count};
use hyper::Request;
use hyper::header::CONTENT_TYPE;
use serde::Serialize;
use tokio::task::JoinSet;

use super::client::{self, Kafka, Protocol};
use super::{BATCHES_IN_FLIGHT, TOPIC, free_address, new_topic, produce};
use crate::args::parse_bytes;
use crate::clients::{connect, local_runtime, records_in};
use crate::figure::{Figure, Sample, figures_text};
use crate::one_at_a_time::ComparisonArgs;
use crate::pipelines::rate;
use crate::warm::warm_memory;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The values of a request must fit into one batch of Kafka's protocol.
const VALUES_BYTES_MAX: u64 = 1 << 20;
/// A value is a line of a log, whose message fills it up.
const VALUE_START: &str = r#"{"time":1714564800000,"level":"info","host":"web-7","message":""#;
const VALUE_END: &str = r#""}"#;

/// Options of `bench http`.
#[derive(Debug, Clone, Args)]
pub(crate) struct HttpArgs {
    /// Bytes of values that are written in each measurement, unless --duration ends it earlier
    #[arg(long, default_value = "512MiB", value_name = "BYTES", value_parser = parse_bytes)]
    size: u64,
    /// Bytes of the value of each record
    #[arg(long, default_value = "1KiB", value_name = "BYTES", value_parser = parse_bytes)]
    record: u64,
    /// Records in each request
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = value_parser!(u64).range(1..=10_000))]
    per_request: u64,
    /// Hold a few GiB of free memory warm, so that a hypervisor has it ready
    #[arg(long, default_value_t = true, value_name = "BOOL", action = clap::ArgAction::Set)]
    warm: bool,
    #[command(flatten)]
    comparison: ComparisonArgs,
}

/// One JSON object of `bench http`.
#[derive(Debug, Serialize)]
pub(crate) struct HttpReport {
    runs: u32,
    record_bytes: u64,
    records_per_request: u64,
    figures: Vec<Figure>,
}

/// A request that is sent again and again.
enum Prepared {
    Kafka(Vec<u8>),
    Http {
        content_type: &'static str,
        body: Bytes,
    },
}

/// When a measurement ends.
#[derive(Clone, Copy)]
struct Extent {
    requests: u64,
    until: Instant,
}

impl Extent {
    fn goes_on(self, sent: u64) -> bool {
        sent == 0 || (sent < self.requests && Instant::now() < self.until)
    }
}

pub(crate) fn measure_http(args: &HttpArgs, cleanup: &Cleanup) -> Result<HttpReport> {
    let prepared = prepare(args)?;
    let (kafka, http) = (free_address()?, free_address()?);
    let mut comparison = args.comparison.clone();
    let listeners = [
        format!("kafka.listeners={kafka}"),
        format!("http.listen={http}"),
    ];
    comparison.brokers.settings.extend(listeners);
    let url = format!("http://{http}/topics/{TOPIC}");
    if args.warm {
        warm_memory();
    }
    let mut runs: Vec<[f64; 3]> = Vec::new();
    comparison.with_broker(cleanup, |broker| {
        let runtime = local_runtime()?;
        let cluster = runtime.block_on(connect(broker.seeds()))?;
        let records_per_s = |request: &Prepared| -> Result<f64> {
            runtime.block_on(new_topic(&cluster))?;
            let began = Instant::now();
            let extent = Extent {
                requests: args.size.div_ceil(args.record * args.per_request),
                until: began + args.comparison.duration,
            };
            match request {
                Prepared::Kafka(frame) => {
                    let mut connection = client::open(kafka)?;
                    produce(&Kafka, &mut connection, frame, BATCHES_IN_FLIGHT, |sent| {
                        extent.goes_on(sent)
                    })?;
                }
                Prepared::Http { content_type, body } => {
                    runtime.block_on(post(&url, content_type, body, extent))?;
                }
            }
            let took = began.elapsed();
            let admin = cluster.admin();
            let written = runtime.block_on(records_in(&admin, TOPIC))?;
            runtime.block_on(admin.delete_topic(TOPIC))?;
            Ok(rate(written, took))
        };
        // The order rotates, because a measurement inherits memory and disk work from the one before.
        for run in 0..args.comparison.repeat as usize {
            let mut rates = [0.0; 3];
            for turn in run..run + prepared.len() {
                let at = turn % prepared.len();
                rates[at] = records_per_s(&prepared[at])?;
            }
            runs.push(rates);
        }
        Ok(())
    })?;
    let figure = |name: &'static str, at: usize| {
        Figure::of(&runs, |rates| -> Sample {
            (name, rates[at], "Kafka's protocol", rates[0])
        })
    };
    Ok(HttpReport {
        runs: args.comparison.repeat,
        record_bytes: args.record,
        records_per_request: args.per_request,
        figures: vec![figure("JSON records/s", 1)?, figure("binary records/s", 2)?],
    })
}

/// The same records for Kafka's protocol, as JSON, and in base64.
fn prepare(args: &HttpArgs) -> Result<[Prepared; 3]> {
    let least = (VALUE_START.len() + VALUE_END.len()) as u64;
    ensure!(
        args.record >= least,
        "--record must be at least {least} bytes, because each value is a JSON object"
    );
    ensure!(
        args.record.saturating_mul(args.per_request) <= VALUES_BYTES_MAX,
        "--record times --per-request must be at most {}",
        bytes(VALUES_BYTES_MAX)
    );
    let letters = "the quick brown fox jumps over the lazy dog "
        .chars()
        .cycle();
    let message: String = letters.take((args.record - least) as usize).collect();
    let value = format!("{VALUE_START}{message}{VALUE_END}");
    let mut batch = BatchBuilder::new(Compression::None, None);
    for _ in 0..args.per_request {
        batch.push(Timestamp::from_millis(1), None, Some(value.as_bytes()), &[]);
    }
    let over_http = |content_type: &'static str, json: &str| {
        let records = vec![format!(r#"{{"value":{json}}}"#); args.per_request as usize];
        let body = format!(r#"{{"records":[{}]}}"#, records.join(",")).into();
        Prepared::Http { content_type, body }
    };
    let encoded = format!("\"{}\"", BASE64_STANDARD.encode(&value));
    Ok([
        Prepared::Kafka(Kafka.produce(&batch.build(), Acks::All).concat()),
        over_http("application/vnd.kafka.json.v2+json", &value),
        over_http("application/vnd.kafka.binary.v2+json", &encoded),
    ])
}

/// Repeats a request on several connections.
async fn post(url: &str, content_type: &str, body: &Bytes, extent: Extent) -> Result<()> {
    let request = Request::post(url)
        .header(CONTENT_TYPE, content_type)
        .body(body.clone())?;
    let of_each = Extent {
        requests: extent.requests.div_ceil(BATCHES_IN_FLIGHT),
        ..extent
    };
    let mut connections = JoinSet::new();
    for _ in 0..BATCHES_IN_FLIGHT {
        connections.spawn(repeat(request.clone(), of_each));
    }
    connections.join_all().await.into_iter().collect()
}

async fn repeat(request: Request<Bytes>, extent: Extent) -> Result<()> {
    let http = Http::with_tls(None, TIMEOUT);
    let mut sent = 0;
    while extent.goes_on(sent) {
        let response = http.send(request.clone()).await;
        let (status, text) = response.map_err(|error| anyhow!("producing over HTTP: {error}"))?;
        ensure!(
            status == 200,
            "the broker answers {status}: {}",
            String::from_utf8_lossy(&text)
        );
        sent += 1;
    }
    Ok(())
}

pub(crate) fn http_text(report: &HttpReport) -> String {
    format!(
        "{}A request has {} of {}, and {BATCHES_IN_FLIGHT} requests are in flight.\n",
        figures_text(&report.figures, report.runs),
        count(report.records_per_request, "record"),
        bytes(report.record_bytes),
    )
}
