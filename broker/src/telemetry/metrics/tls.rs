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
    pub(crate) files_refused: Gauge,
    mode: Gauges,
    expiry: Gauges,
    host_missing: Family<[(&'static str, String); 1], Gauge>,
}

impl TlsMetrics {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        let mut add =
            |name, help, counter: &Counter| registry.register(name, help, counter.clone());
        let help = "New sets of certificate files that were put in force";
        add("tls_reloads", help, &this.reloads);
        let help = "New sets of certificate files that were refused";
        add("tls_reload_failures", help, &this.reload_failures);
        let help = "Connections that ended over a certificate, or because they did not use TLS";
        add("tls_handshake_failures", help, &this.handshake_failures);
        let help = "Connections without TLS that only the mode permissive accepts";
        add("plain_text_connections", help, &this.plain_text_connections);
        let name = "unverified_broker_connections";
        let help =
            "Connections of brokers without a certificate that only the mode permissive accepts";
        add(name, help, &this.unverified_brokers);
        let help = "Whether the certificate files on disk are refused";
        registry.register("tls_files_refused", help, this.files_refused.clone());
        let help = "1 for the security.mode in force";
        registry.register("security_mode", help, this.mode.clone());
        let help = "Time until a certificate ends, or the last authority of a trust file";
        registry.register("tls_certificate_expiry_seconds", help, this.expiry.clone());
        let help = "Whether the certificate for clients lacks an advertised host";
        registry.register("tls_host_missing", help, this.host_missing.clone());
        this
    }

    pub(crate) fn set_mode(&self, in_force: SecurityMode) {
        use SecurityMode::{Off, On, Permissive};
        for mode in [Off, Permissive, On] {
            let gauge = self.mode.get_or_create(&[("mode", mode.as_str())]);
            gauge.set((mode == in_force).into());
        }
    }

    pub(crate) fn set_host_missing(&self, host: &str, is_missing: bool) {
        let label = [("host", host.to_owned())];
        self.host_missing
            .get_or_create(&label)
            .set(is_missing.into());
    }

    pub(crate) fn set_expiries(&self, expiries: &[Expiry]) {
        for expiry in expiries {
            let gauge = self.expiry.get_or_create(&[("certificate", expiry.role)]);
            gauge.set(expiry.at - now());
        }
    }
}
