//! The counters of consumers that name their rack.

use highwater_cluster::metadata::locality::Locality;
use highwater_replica::fetch::FetchOutput;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

#[derive(Debug)]
pub(crate) struct RackCounters {
    follower_bytes: Counter,
    same_rack_bytes: Counter,
    other_rack_bytes: Counter,
    redirects: Counter,
}

impl RackCounters {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        Self {
            follower_bytes: counter(
                "follower_fetched_bytes",
                "Bytes of record batches sent to readers as a follower",
            ),
            same_rack_bytes: counter(
                "same_rack_fetched_bytes",
                "Bytes of record batches sent to readers that name this broker's rack",
            ),
            other_rack_bytes: counter(
                "other_rack_fetched_bytes",
                "Bytes of record batches sent to readers that name another rack",
            ),
            redirects: counter(
                "fetch_redirects",
                "Times that a reader of a partition was sent to a follower in its rack",
            ),
        }
    }

    /// Counts a response that is sent.
    pub(super) fn fetched(&self, delivery: Delivery) {
        match delivery.is_same_rack {
            None => {}
            Some(true) => {
                self.same_rack_bytes.inc_by(delivery.bytes as u64);
                self.follower_bytes.inc_by(delivery.follower_bytes as u64);
            }
            Some(false) => {
                self.other_rack_bytes.inc_by(delivery.bytes as u64);
                self.redirects.inc_by(delivery.redirects as u64);
            }
        }
    }
}

/// What is counted of a [`FetchOutput`] for a consumer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delivery {
    pub(super) bytes: usize,
    follower_bytes: usize,
    redirects: usize,
    /// `None` if the consumer names no rack.
    is_same_rack: Option<bool>,
}

impl Delivery {
    pub(crate) fn of(output: &FetchOutput) -> Self {
        Self {
            bytes: output.bytes,
            follower_bytes: output.follower_bytes,
            redirects: output.redirects.len(),
            is_same_rack: match output.locality {
                Locality::Unknown => None,
                Locality::SameRack => Some(true),
                Locality::OtherRack(_) => Some(false),
            },
        }
    }
}
