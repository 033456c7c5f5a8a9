//! The metrics of a broker, with one function per observation. Every broker has its own registry,
//! so that several can run in one process.
//!
//! The request path only increments atomics at fixed positions, without locks or label look-ups.
//! The state of partitions and of the storage engine is read during a scrape ([`Scrape`]).

mod access;
mod compaction;
mod coordinators;
mod families;
mod histogram;
mod http;
mod kafka;
mod logins;
pub(crate) mod process;
mod racks;
mod readings;
mod replication;
mod resources;
mod scrape;
mod stalls;
mod tls;
mod validation;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use self::access::AccessCounters;
pub(crate) use self::compaction::CompactionCounters;
pub(crate) use self::coordinators::CoordinatorMetrics;
use self::families::Families;
pub(crate) use self::histogram::BOUNDS_US;
use self::histogram::DurationHistogram;
use self::http::HttpCounters;
pub(crate) use self::kafka::FetchSessionUsage;
use self::kafka::KafkaMetrics;
use self::logins::LoginCounters;
pub(crate) use self::racks::Delivery;
use self::racks::RackCounters;
pub(crate) use self::readings::{ApiDurations, Totals};
pub(crate) use self::replication::ReplicationCounters;
use self::resources::ResourceGauges;
pub(crate) use self::scrape::{
    AwaitedScrape, ClusterScrape, CompactionScrape, ControllerScrape, CoordinatorScrape,
    DurationBuckets, GroupScrape, HealthScrape, PartitionScrape, PeerScrape, Scrape, StorageScrape,
    TierCounts, TierScrape, TransactionScrape, UnstableScrape,
};
pub(crate) use self::stalls::Stalls;
pub(crate) use self::tls::TlsMetrics;
use self::validation::ValidationCounters;
use super::request_errors::{BusyLog, RecentErrors};

/// Prefix of all names except those of the process, which all programs have.
const PREFIX: &str = "highwater";

/// The metrics of one broker.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    apis: Arc<ApiMetrics>,
    received_bytes: Counter,
    sent_bytes: Counter,
    produced_bytes: Counter,
    produced_records: Counter,
    produced_batches: Counter,
    fetched_bytes: Counter,
    connections: Gauge,
    connections_opened: Counter,
    connections_refused: Counter,
    disk_free_bytes: Gauge,
    scrubbed_bytes: Counter,
    scrubbed_segments: Counter,
    scrub_damaged_segments: Counter,
    racks: RackCounters,
    replication: Arc<ReplicationCounters>,
    coordinators: Arc<CoordinatorMetrics>,
    kafka: Arc<KafkaMetrics>,
    compaction: CompactionCounters,
    logins: LoginCounters,
    tls: Arc<TlsMetrics>,
    access: AccessCounters,
    resources: ResourceGauges,
    validation: ValidationCounters,
    http: HttpCounters,
    stalls: Arc<Stalls>,
    schema_requests: Family<[(&'static str, u16); 1], Counter>,
    errors: RecentErrors,
    busy: BusyLog,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix(PREFIX);
        let apis = Arc::new(ApiMetrics::new());
        registry.register_collector(Box::new(Arc::clone(&apis)));
        let coordinators = Arc::new(CoordinatorMetrics::default());
        registry.register_collector(Box::new(Arc::clone(&coordinators)));
        let kafka = Arc::new(KafkaMetrics::new());
        registry.register_collector(Box::new(Arc::clone(&kafka)));
        let compaction = CompactionCounters::new(&mut registry);
        let logins = LoginCounters::new(&mut registry);
        let tls = Arc::new(TlsMetrics::new(&mut registry));
        let access = AccessCounters::new(&mut registry);
        let resources = ResourceGauges::new(&mut registry);
        let validation = ValidationCounters::new(&mut registry);
        let http = HttpCounters::new(&mut registry);
        let stalls = Arc::new(Stalls::new(&mut registry));
        let schema_requests = Family::default();
        let help = "HTTP requests to the schema registry";
        registry.register("schema_requests", help, schema_requests.clone());
        let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "The broker's version", build);

        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        Self {
            received_bytes: counter("received_bytes", "Bytes received from clients"),
            sent_bytes: counter("sent_bytes", "Bytes sent to clients"),
            produced_bytes: counter("produced_bytes", "Bytes of record batches appended"),
            produced_records: counter("produced_records", "Records appended, updated every 10 s"),
            produced_batches: counter(
                "produced_batches",
                "Record batches appended, updated every 10 s",
            ),
            fetched_bytes: counter("fetched_bytes", "Bytes of record batches sent to readers"),
            connections_opened: counter("connections_opened", "Connections accepted"),
            connections_refused: counter(
                "connections_refused",
                "Connections closed at once because of a connection limit",
            ),
            scrubbed_bytes: counter(
                "scrubbed_bytes",
                "Bytes of complete segments that were scrubbed",
            ),
            scrubbed_segments: counter("scrubbed_segments", "Complete segments that were scrubbed"),
            scrub_damaged_segments: counter(
                "scrub_damaged_segments",
                "Scrubbed segments that were damaged",
            ),
            racks: RackCounters::new(&mut registry),
            replication: Arc::new(ReplicationCounters::new(&mut registry)),
            connections: gauge(&mut registry, "connections", "Open connections"),
            disk_free_bytes: gauge(
                &mut registry,
                "disk_free_bytes",
                "Free bytes of the disk that holds the data directory",
            ),
            registry,
            apis,
            coordinators,
            kafka,
            compaction,
            logins,
            tls,
            access,
            resources,
            validation,
            http,
            stalls,
            schema_requests,
            errors: RecentErrors::default(),
            busy: BusyLog::default(),
        }
    }

    /// The counters of topics that demand their schema.
    pub(crate) fn validation(&self) -> &ValidationCounters {
        &self.validation
    }

    /// The gauges of resources that can run out.
    pub(crate) fn resources(&self) -> &ResourceGauges {
        &self.resources
    }

    /// The counters of producers that use HTTP.
    pub(crate) fn http(&self) -> &HttpCounters {
        &self.http
    }

    /// The counters of work that holds up other requests.
    pub(crate) fn stalls(&self) -> &Arc<Stalls> {
        &self.stalls
    }

    /// The counters of denials.
    pub(crate) fn access(&self) -> &AccessCounters {
        &self.access
    }

    /// The replication counters.
    pub(crate) fn replication(&self) -> &Arc<ReplicationCounters> {
        &self.replication
    }

    /// The metrics of coordinators.
    pub(crate) fn coordinators(&self) -> &CoordinatorMetrics {
        &self.coordinators
    }

    /// The metrics of clients with Kafka's protocol.
    pub(crate) fn kafka(&self) -> &KafkaMetrics {
        &self.kafka
    }

    /// The counters of logins.
    pub(crate) fn logins(&self) -> &LoginCounters {
        &self.logins
    }

    /// The metrics of TLS.
    pub(crate) fn tls(&self) -> &Arc<TlsMetrics> {
        &self.tls
    }

    /// The counters of compaction.
    pub(crate) fn compaction(&self) -> &CompactionCounters {
        &self.compaction
    }

    /// Counts a response, and the time since the request was received.
    pub(crate) fn request_answered(&self, api: Api, took: Duration) {
        if let Some(api) = self.apis.of(api) {
            api.duration.observe(took);
        }
    }

    /// Counts a response of the schema registry's listener.
    pub(crate) fn schema_request(&self, status: u16) {
        let label = [("status", status)];
        self.schema_requests.get_or_create(&label).inc();
    }

    /// Counts a request that failed as a whole.
    pub(crate) fn request_failed(&self, api: Api, code: ErrorCode) {
        if let Some(api) = self.apis.of(api) {
            api.errors.add(code);
        }
    }

    /// Logs the reason if a coordinator has answered `Busy`. `about` names the kind of request.
    pub(crate) fn coordinator_refused(&self, about: &'static str, error: &ApiError) {
        if error.code == ErrorCode::Busy {
            self.busy.note(about, error);
        }
    }

    /// Counts the error for a producer's records for one partition, and logs its reason. Every protocol calls this.
    pub(crate) fn batch_refused(&self, topic: &str, client: Option<SocketAddr>, error: &ApiError) {
        self.apis.produce_refused.add(error.code);
        self.errors.note(topic, client, error);
    }

    /// Counts appended record batches.
    pub(crate) fn produced(&self, bytes: usize) {
        self.produced_bytes.inc_by(bytes as u64);
    }

    /// Counts the records and batches of a step of the load. Partitions count them, to keep shared counters off the
    /// request path.
    pub(crate) fn produced_in_step(&self, records: u64, batches: u64) {
        self.produced_records.inc_by(records);
        self.produced_batches.inc_by(batches);
    }

    /// Counts record batches that are sent to a reader.
    pub(crate) fn fetched(&self, bytes: usize) {
        self.fetched_bytes.inc_by(bytes as u64);
    }

    #[cfg(test)]
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes.get()
    }

    /// Counts the response to a consumer's fetch.
    pub(crate) fn delivered(&self, delivery: Delivery) {
        self.fetched(delivery.bytes);
        self.racks.fetched(delivery);
    }

    /// Counts bytes received from a socket.
    pub(crate) fn bytes_in(&self, bytes: usize) {
        self.received_bytes.inc_by(bytes as u64);
    }

    /// Counts bytes sent to a socket.
    pub(crate) fn bytes_out(&self, bytes: usize) {
        self.sent_bytes.inc_by(bytes as u64);
    }

    /// Counts an accepted connection.
    pub(crate) fn connection_opened(&self) {
        self.connections_opened.inc();
        self.connections.inc();
    }

    /// Counts the end of an accepted connection.
    pub(crate) fn connection_closed(&self) {
        self.connections.dec();
    }

    /// Counts a connection that was closed at once because of a connection limit.
    pub(crate) fn connection_refused(&self) {
        self.connections_refused.inc();
    }

    /// Sets the free space on the disk of the data directory.
    pub(crate) fn disk_free_bytes(&self, bytes: u64) {
        self.disk_free_bytes
            .set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Counts scrubbed bytes of a complete segment.
    pub(crate) fn scrubbed(&self, bytes: u64) {
        self.scrubbed_bytes.inc_by(bytes);
    }

    /// Counts a scrubbed segment.
    pub(crate) fn segment_scrubbed(&self) {
        self.scrubbed_segments.inc();
    }

    /// Counts a damaged segment.
    pub(crate) fn segment_damaged(&self) {
        self.scrub_damaged_segments.inc();
    }

    /// All metrics as OpenMetrics text, including the given state.
    pub(crate) fn render(&self, scrape: Scrape) -> String {
        let mut text = String::with_capacity(16 << 10);
        let mut now = Registry::with_prefix(PREFIX);
        now.register_collector(Box::new(scrape));
        let mut of_process = Registry::default();
        of_process.register_collector(Box::new(process::ProcessCollector));
        let written: fmt::Result = [&self.registry, &now, &of_process]
            .into_iter()
            .try_for_each(|registry| encode_registry(&mut text, registry))
            .and_then(|()| encode_eof(&mut text));
        written.expect("writing to a String does not fail");
        text
    }
}

/// Creates a gauge that is registered with a name and a help text.
fn gauge(registry: &mut Registry, name: &str, help: &str) -> Gauge {
    let gauge = Gauge::default();
    registry.register(name, help, gauge.clone());
    gauge
}

/// The content type of [`Metrics::render`].
pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The metrics of one API.
#[derive(Debug)]
struct ApiMetric {
    api: Api,
    duration: DurationHistogram,
    errors: Codes,
}

/// The metrics of all APIs, indexed by API key.
#[derive(Debug)]
struct ApiMetrics {
    by_code: Vec<Option<ApiMetric>>,
    produce_refused: Codes,
}

impl ApiMetrics {
    fn new() -> Self {
        let mut by_code = Vec::new();
        for api in Api::ALL {
            let place = usize::from(api.code());
            if by_code.len() <= place {
                by_code.resize_with(place + 1, || None);
            }
            by_code[place] = Some(ApiMetric {
                api: *api,
                duration: DurationHistogram::default(),
                errors: Codes::new(),
            });
        }
        Self {
            by_code,
            produce_refused: Codes::new(),
        }
    }

    fn of(&self, api: Api) -> Option<&ApiMetric> {
        self.by_code.get(usize::from(api.code()))?.as_ref()
    }

    fn all(&self) -> impl Iterator<Item = &ApiMetric> {
        self.by_code.iter().flatten()
    }
}

/// A counter for each error code, indexed by code. The last one is for unknown codes.
#[derive(Debug)]
struct Codes(Box<[AtomicU64]>);

impl Codes {
    fn new() -> Self {
        let highest = ErrorCode::ALL.iter().map(|code| code.code()).max();
        let length = usize::from(highest.unwrap_or(0)) + 2;
        Self((0..length).map(|_| AtomicU64::new(0)).collect())
    }

    fn add(&self, code: ErrorCode) {
        let place = usize::from(code.code()).min(self.0.len() - 1);
        self.0[place].fetch_add(1, Ordering::Relaxed);
    }

    /// The names and counts of the codes that have occurred.
    fn occurred(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.0.iter().enumerate().filter_map(|(code, counter)| {
            let count = counter.load(Ordering::Relaxed);
            let code = ErrorCode::from_code(u16::try_from(code).unwrap_or(u16::MAX));
            (count > 0).then(|| (code.name(), count))
        })
    }
}

impl Collector for ApiMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Requests answered";
        let mut requests = encoder.counters("requests", help)?;
        for metric in self.all() {
            let label = [("api", metric.api.name())];
            let count = ConstCounter::new(metric.duration.count());
            count.encode(requests.encode_family(&label)?)?;
        }

        let help = "Requests that failed as a whole";
        let mut errors = encoder.counters("request_errors", help)?;
        for metric in self.all() {
            for (code, count) in metric.errors.occurred() {
                let labels = [("api", metric.api.name()), ("code", code)];
                ConstCounter::new(count).encode(errors.encode_family(&labels)?)?;
            }
        }

        let help = "Rejected partitions of produce requests";
        let mut refused = encoder.counters("produce_refused", help)?;
        for (code, count) in self.produce_refused.occurred() {
            ConstCounter::new(count).encode(refused.encode_family(&[("code", code)])?)?;
        }

        let help = "Time from the arrival of a request to its response, including requested waits";
        let mut durations = encoder.histograms("request_duration_seconds", help)?;
        for metric in self.all() {
            let label = [("api", metric.api.name())];
            metric.duration.encode(durations.encode_family(&label)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
