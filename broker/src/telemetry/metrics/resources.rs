//! The gauges of resources that can run out or be lost.

use std::net::IpAddr;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type ByResource = Family<[(&'static str, &'static str); 1], Gauge>;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ResourceGauges {
    used: ByResource,
    limit: ByResource,
    replicas_waiting: Gauge,
    directory_replaced: Gauge,
    directories_unexpected: Gauge,
    /// Has at most one series, so that clients cannot make it grow.
    busiest_address: Family<[(&'static str, String); 1], Gauge>,
}

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

impl ResourceGauges {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        let help = "Use of a resource that the system limits";
        registry.register("resource_used", help, this.used.clone());
        let help = "The system's limit of a resource";
        registry.register("resource_limit", help, this.limit.clone());
        let help = "New replicas whose logs cannot be created for lack of a resource";
        registry.register("replicas_waiting", help, this.replicas_waiting.clone());
        let help = "Whether this broker has started on an empty data directory in the last day, and replaced its former one";
        registry.register("directory_replaced", help, this.directory_replaced.clone());
        let name = "directories_unexpected";
        let help = "Without a controller: other brokers that run on another data directory than this one knows them with";
        registry.register(name, help, this.directories_unexpected.clone());
        let name = "busiest_address_connections";
        let help = "Connections of the address that had the most when a limit was last reached";
        registry.register(name, help, this.busiest_address.clone());
        this
    }

    /// Sets the use and the limit of a resource, or removes them.
    pub(crate) fn set_usage(&self, resource: &'static str, usage: Option<(u64, u64)>) {
        let label = [("resource", resource)];
        if let Some((used, limit)) = usage {
            self.limit.get_or_create(&label).set(signed(limit));
            self.used.get_or_create(&label).set(signed(used));
        } else {
            self.used.remove(&label);
            self.limit.remove(&label);
        }
    }

    pub(crate) fn set_replicas_waiting(&self, replicas: usize) {
        self.replicas_waiting.set(signed(replicas));
    }

    pub(crate) fn set_directory_replaced(&self, is_recent: bool) {
        self.directory_replaced.set(is_recent.into());
    }

    pub(crate) fn set_directories_unexpected(&self, brokers: usize) {
        self.directories_unexpected.set(signed(brokers));
    }

    pub(crate) fn set_busiest_address(&self, address: IpAddr, connections: usize) {
        let (family, label) = (&self.busiest_address, [("address", address.to_string())]);
        family.clear();
        family.get_or_create(&label).set(signed(connections));
    }
}
