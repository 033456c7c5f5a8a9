//! The counters of producers that use HTTP.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// They count at the broker that has received a request, and not at the leaders.
#[derive(Debug, Default)]
pub(crate) struct HttpCounters {
    requests: Family<[(&'static str, u16); 1], Counter>,
    records: Counter,
    failed_records: Counter,
}

impl HttpCounters {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let counters = Self::default();
        let help = "Requests to http.listen";
        registry.register("http_requests", help, counters.requests.clone());
        let help = "Records from HTTP that were acknowledged";
        registry.register("http_records", help, counters.records.clone());
        let help = "Records of valid HTTP requests that were not acknowledged";
        registry.register("http_failed_records", help, counters.failed_records.clone());
        counters
    }

    pub(crate) fn answered(&self, status: u16) {
        self.requests.get_or_create(&[("status", status)]).inc();
    }

    pub(crate) fn delivered(&self, acknowledged: usize, failed: usize) {
        self.records.inc_by(acknowledged as u64);
        self.failed_records.inc_by(failed as u64);
    }
}
