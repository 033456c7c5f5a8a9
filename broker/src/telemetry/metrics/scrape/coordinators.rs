//! The state of the coordinators on this broker.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use crate::telemetry::metrics::families::Families;

/// The coordinators of one kind on this broker.
#[derive(Debug, Clone, Default)]
pub(crate) struct CoordinatorScrape {
    /// `group`, `transaction` or `schema`.
    pub(crate) kind: &'static str,
    /// Coordinators that read their log.
    pub(crate) loading: u64,
    /// Coordinators whose log has a record that this build cannot read.
    pub(crate) unavailable: u64,
    /// The others.
    pub(crate) loaded: u64,
    /// Responses that wait until the records that they rest on are committed.
    pub(crate) parked: u64,
}

pub(super) fn encode(
    coordinators: &[CoordinatorScrape],
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let help = "Coordinators on this broker";
    let mut family = encoder.gauges("coordinators", help)?;
    for of_kind in coordinators {
        for (state, count) in [
            ("loaded", of_kind.loaded),
            ("loading", of_kind.loading),
            ("unavailable", of_kind.unavailable),
        ] {
            let labels = [("kind", of_kind.kind), ("state", state)];
            ConstGauge::new(count).encode(family.encode_family(&labels)?)?;
        }
    }
    let help =
        "Responses of coordinators that wait until the records that they rest on are committed";
    let mut family = encoder.gauges("coordinator_answers_parked", help)?;
    for of_kind in coordinators {
        let label = [("kind", of_kind.kind)];
        ConstGauge::new(of_kind.parked).encode(family.encode_family(&label)?)?;
    }
    Ok(())
}
