//! The transactional ids that this broker coordinates.

use std::fmt;

use highwater_protocol::transaction_record::TransactionState;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use crate::telemetry::metrics::families::Families;

/// The transactional ids that this broker coordinates.
#[derive(Debug, Clone, Default)]
pub(crate) struct TransactionScrape {
    /// Numbers of transactional ids; a state may be there several times.
    pub(crate) states: Vec<(TransactionState, usize)>,
    /// Age of the oldest transaction that has not ended.
    pub(crate) oldest_seconds: f64,
}

const STATES: [(TransactionState, &str); 6] = [
    (TransactionState::Empty, "empty"),
    (TransactionState::Ongoing, "ongoing"),
    (TransactionState::PrepareCommit, "prepare_commit"),
    (TransactionState::PrepareAbort, "prepare_abort"),
    (TransactionState::CompleteCommit, "complete_commit"),
    (TransactionState::CompleteAbort, "complete_abort"),
];

impl TransactionScrape {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Transactional ids that this broker coordinates";
        let mut family = encoder.gauges("transactional_ids", help)?;
        for (state, name) in STATES {
            let counts = self.states.iter().filter(|(of, _)| *of == state);
            let count: usize = counts.map(|(_, count)| count).sum();
            let label = [("state", name)];
            ConstGauge::new(count as u64).encode(family.encode_family(&label)?)?;
        }
        let help =
            "Age of the oldest transaction that this broker coordinates and that has not ended";
        encoder.gauge("transaction_oldest_seconds", help, self.oldest_seconds)
    }
}
