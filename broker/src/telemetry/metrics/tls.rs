//! The metrics of the security mode and of TLS.

use highwater_config::SecurityMode;
use highwater_security::tls::{Expiry, now};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Gauges = Family<[(&'static str, &'static str); 1], Gauge>;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct TlsMetrics {
    pub(crate) reloads: Counter,
    pub(crate) reload_failures: Counter,
    pub(crate) handshake_failures: Counter,
    pub(crate) plain_text_connections: Counter,
    pub(crate) unverified_brokers: Counter,
    mode: Gauges,
    expiry: Gauges,
}

impl TlsMetrics {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        for (name, help, counter) in [
            (
                "tls_reloads",
                "New sets of certificate files that were put in force",
                &this.reloads,
            ),
            (
                "tls_reload_failures",
                "New sets of certificate files that were refused",
                &this.reload_failures,
            ),
            (
                "tls_handshake_failures",
                "Connections that ended over a certificate, or because they did not use TLS",
                &this.handshake_failures,
            ),
            (
                "plain_text_connections",
                "Connections without TLS that only the mode permissive accepts",
                &this.plain_text_connections,
            ),
            (
                "unverified_broker_connections",
                "Connections of brokers without a certificate that only the mode permissive accepts",
                &this.unverified_brokers,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "security_mode",
            "1 for the security.mode in force",
            this.mode.clone(),
        );
        registry.register(
            "tls_certificate_expiry_seconds",
            "Time until a certificate ends, or the last authority of a trust file",
            this.expiry.clone(),
        );
        this
    }

    pub(crate) fn set_mode(&self, in_force: SecurityMode) {
        for mode in [
            SecurityMode::Off,
            SecurityMode::Permissive,
            SecurityMode::On,
        ] {
            let gauge = self.mode.get_or_create(&[("mode", mode.as_str())]);
            gauge.set((mode == in_force).into());
        }
    }

    pub(crate) fn set_expiries(&self, expiries: &[Expiry]) {
        for expiry in expiries {
            let gauge = self.expiry.get_or_create(&[("certificate", expiry.role)]);
            gauge.set(expiry.at - now());
        }
    }
}
