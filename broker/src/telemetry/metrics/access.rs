//! The counters of denials, of quotas, and of the audit log.

use std::collections::HashSet;

use highwater_protocol::principal::Principal;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// Maximum number of principals with series of their own. The others are `other`.
const PRINCIPALS_MAX: usize = 200;

/// What the rules have refused. Requests that are allowed touch none of this.
#[derive(Debug, Default)]
pub(crate) struct AccessCounters {
    refused: Family<[(&'static str, &'static str); 1], Counter>,
    would_refuse: Family<[(&'static str, String); 2], Counter>,
    principals: Mutex<HashSet<Principal>>,
    audit_dropped: Counter,
    quota_delayed: Counter,
    quota_refused: Counter,
}

impl AccessCounters {
    /// Registers the metrics with `registry`.
    pub(super) fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        let help = "Operations that the rules have refused";
        registry.register("authorization_refused", help, this.refused.clone());
        let name = "authorization_would_refuse";
        let help = "Operations that were allowed only because security.mode is permissive";
        registry.register(name, help, this.would_refuse.clone());
        let help = "Events that the audit log had no room for";
        registry.register("audit_dropped", help, this.audit_dropped.clone());
        let help = "Requests that were held back because of a quota";
        registry.register("quota_delayed_requests", help, this.quota_delayed.clone());
        let name = "quota_refused_connections";
        let help = "Connections that were closed because of a quota";
        registry.register(name, help, this.quota_refused.clone());
        this
    }

    pub(crate) fn refused(&self, api: &'static str) {
        self.refused.get_or_create(&[("api", api)]).inc();
    }

    pub(crate) fn would_refuse(&self, principal: &Principal, api: &'static str) {
        let mut known = self.principals.lock();
        let has_series = known.contains(principal)
            || known.len() < PRINCIPALS_MAX && known.insert(principal.clone());
        drop(known);
        // The encoder does not escape the values of labels.
        let is_unsafe = |c: char| c.is_control() || c == '"' || c == '\\';
        let principal = match has_series {
            true => principal.to_string().replace(is_unsafe, "_"),
            false => "other".to_owned(),
        };
        let labels = [("principal", principal), ("api", api.to_owned())];
        self.would_refuse.get_or_create(&labels).inc();
    }

    pub(crate) fn quota_delayed(&self) {
        self.quota_delayed.inc();
    }

    pub(crate) fn quota_refused(&self) {
        self.quota_refused.inc();
    }

    pub(crate) fn audit_dropped(&self) {
        self.audit_dropped.inc();
    }
}
