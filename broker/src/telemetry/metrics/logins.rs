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
        for (name, help, counter) in [
            ("logins_succeeded", "Logins with SASL", &this.succeeded),
            (
                "logins_failed",
                "Logins with wrong credentials; the broker's log has the reasons",
                &this.failed,
            ),
            (
                "logins_deferred",
                "Logins that were not judged, because too many from their address had failed or keys were missing",
                &this.deferred,
            ),
            (
                "oidc_key_failures",
                "Regular readings of the identity provider's keys that failed",
                &this.key_failures,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        this
    }
}
