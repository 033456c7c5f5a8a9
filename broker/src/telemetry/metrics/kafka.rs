//! The requests of clients with Kafka's protocol.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use highwater_kafka::api::ApiKey;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};

use super::families::Families;
use super::histogram::DurationHistogram;

/// One counter for each API and version; only atomics. An old version tells of an old client, which may use an expensive
/// way without saying so.
#[derive(Debug)]
pub(crate) struct KafkaMetrics {
    /// In the order of [`ApiKey::ALL`], which is that of the variants.
    apis: Vec<KafkaApi>,
    /// Connections by the name of the client's software.
    software: Mutex<BTreeMap<String, u64>>,
    fetch_sessions: Mutex<FetchSessionUsage>,
    shared_fetches: Counter,
}

/// What the fetch sessions of Kafka's clients hold together.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FetchSessionUsage {
    pub(crate) sessions: u64,
    pub(crate) partitions: u64,
    pub(crate) bytes: u64,
}

/// Maximum number of names of software. Clients choose them, so the others are counted together.
const SOFTWARE_MAX: usize = 20;
const SOFTWARE_BYTES_MAX: usize = 64;
const OTHER_SOFTWARE: &str = "other";

#[derive(Debug)]
struct KafkaApi {
    key: ApiKey,
    /// From version 0 on.
    versions: Vec<Counter>,
    duration: DurationHistogram,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VersionLabels {
    api: &'static str,
    version: u32,
}

impl KafkaMetrics {
    pub(super) fn new() -> Self {
        let apis = ApiKey::ALL.iter().map(|key| KafkaApi {
            key: *key,
            versions: (0..=*key.versions().end())
                .map(|_| Counter::default())
                .collect(),
            duration: DurationHistogram::default(),
        });
        Self {
            apis: apis.collect(),
            software: Mutex::default(),
            fetch_sessions: Mutex::default(),
            shared_fetches: Counter::default(),
        }
    }

    pub(crate) fn set_fetch_sessions(&self, usage: FetchSessionUsage) {
        *self.fetch_sessions.lock() = usage;
    }

    /// Counts a fetch that got a copy of the response to an identical one.
    pub(crate) fn fetch_shared(&self) {
        self.shared_fetches.inc();
    }

    /// Counts a connection on which the client has named its software.
    pub(crate) fn connected(&self, software: &str) {
        // What Kafka allows as well.
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
        let is_name =
            (1..=SOFTWARE_BYTES_MAX).contains(&software.len()) && software.bytes().all(allowed);
        let mut counts = self.software.lock();
        let is_known = counts.contains_key(software) || counts.len() < SOFTWARE_MAX;
        let name = match is_name && is_known {
            true => software,
            false => OTHER_SOFTWARE,
        };
        *counts.entry(name.to_owned()).or_default() += 1;
    }

    /// The name of each API, and the durations of its requests.
    pub(super) fn durations(&self) -> impl Iterator<Item = (&'static str, &DurationHistogram)> {
        self.apis.iter().map(|api| (api.key.name(), &api.duration))
    }

    /// Counts a response, and the time since the request was received.
    pub(crate) fn answered(&self, key: ApiKey, version: i16, took: Duration) {
        if let Some(api) = self.apis.get(key as usize) {
            api.duration.observe(took);
            let version = usize::try_from(version).ok();
            if let Some(counter) = version.and_then(|version| api.versions.get(version)) {
                counter.inc();
            }
        }
    }
}

impl Collector for KafkaMetrics {
    /// Only what clients have used: most never use most APIs.
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let usage = *self.fetch_sessions.lock();
        let help = "Fetch sessions of consumers with either protocol";
        encoder.gauge("kafka_fetch_sessions", help, usage.sessions)?;
        let help = "Partitions in the fetch sessions of consumers with either protocol";
        encoder.gauge("kafka_fetch_session_partitions", help, usage.partitions)?;
        let help = "Memory of the fetch sessions of consumers with either protocol";
        encoder.gauge("kafka_fetch_session_bytes", help, usage.bytes)?;
        let help =
            "Fetches with Kafka's protocol that got a copy of the response to an identical fetch";
        ConstCounter::new(self.shared_fetches.get())
            .encode(encoder.counters("kafka_shared_fetches", help)?)?;
        let help = "Requests of clients with Kafka's protocol";
        let mut family = encoder.counters("kafka_requests", help)?;
        for api in &self.apis {
            for (counter, version) in api.versions.iter().zip(0..) {
                if counter.get() > 0 {
                    let labels = VersionLabels {
                        api: api.key.name(),
                        version,
                    };
                    ConstCounter::new(counter.get()).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        let help = "Connections of clients with Kafka's protocol by their software, as far as they name it";
        let mut family = encoder.counters("kafka_client_connections", help)?;
        let counts = self.software.lock().clone();
        for (software, connections) in counts {
            let label = [("software", software)];
            ConstCounter::new(connections).encode(family.encode_family(&label)?)?;
        }
        let help = "Time from the arrival of a request with Kafka's protocol to its response, including requested waits";
        let mut family = encoder.histograms("kafka_request_duration_seconds", help)?;
        for api in &self.apis {
            if api.versions.iter().any(|counter| counter.get() > 0) {
                let label = [("api", api.key.name())];
                api.duration.encode(family.encode_family(&label)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_client_software_labels_is_limited() {
        let metrics = KafkaMetrics::new();
        metrics.connected("librdkafka");
        for number in 0..1000 {
            metrics.connected(&format!("tool-{number}"));
        }
        for name in ["librdkafka", "a b", "", &"x".repeat(65)] {
            metrics.connected(name);
        }
        let counts = metrics.software.lock();
        assert_eq!(counts["librdkafka"], 2);
        assert_eq!(counts.len(), SOFTWARE_MAX + 1);
        assert_eq!(counts.values().sum::<u64>(), 1005);
    }
}
