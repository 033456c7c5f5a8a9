//! The counters of logins.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

/// The outcomes of logins; only atomics.
#[derive(Debug, Default)]
pub(crate) struct LoginCounters {
    pub(crate) succeeded: Counter,
    pub(crate) failed: Counter,
    pub(crate) deferred: Counter,
    pub(crate) key_failures: Counter,
}

impl LoginCounters {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        let help = "Logins with SASL";
        registry.register("logins_succeeded", help, this.succeeded.clone());
        let help = "Logins with wrong credentials; the broker's log has the reasons";
        registry.register("logins_failed", help, this.failed.clone());
        let help = "Logins that were not judged, because too many from their address had failed or keys were missing";
        registry.register("logins_deferred", help, this.deferred.clone());
        let help = "Regular readings of the identity provider's keys that failed";
        registry.register("oidc_key_failures", help, this.key_failures.clone());
        this
    }
}
