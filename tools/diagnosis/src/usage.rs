//! How much a broker uses of the resources that its system limits.

use std::fmt;

use highwater_client::{BrokerLoad, MetricValue};

use crate::text::bytes;

/// The use of one resource. It prints as "90 of 100".
#[derive(Debug, Clone, Copy)]
pub struct Usage<'a> {
    /// The name of the resource, such as `threads`.
    pub resource: &'a str,
    used: u64,
    limit: u64,
}

impl<'a> Usage<'a> {
    /// All resources with a limit, by name. Empty if the load has no metrics.
    #[must_use]
    pub fn all(load: &'a BrokerLoad) -> Vec<Self> {
        let usages = load.metric("resource_used").filter_map(|used| {
            let mut limits = load.metric("resource_limit");
            let limit = limits.find(|limit| limit.labels == used.labels)?;
            Some(Self {
                resource: only_label(used)?,
                used: used.number() as u64,
                limit: limit.number() as u64,
            })
        });
        let mut usages: Vec<Self> = usages.collect();
        usages.sort_by_key(|usage| usage.resource);
        usages
    }

    pub(crate) fn is_short(&self) -> bool {
        self.used >= self.limit - self.limit / 10
    }
}

impl fmt::Display for Usage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { used, limit, .. } = *self;
        match self.resource {
            "memory" | "address-space" => write!(f, "{} of {}", bytes(used), bytes(limit)),
            _ => write!(f, "{used} of {limit}"),
        }
    }
}

/// The value of the label of a series that has one.
pub(crate) fn only_label(series: &MetricValue) -> Option<&str> {
    series.labels.split('"').nth(1)
}
