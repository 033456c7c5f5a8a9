//! Transactional ids, as their coordinators describe them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::{TopicNames, named, texts};
use crate::ids::{NodeId, ProducerEpoch, ProducerId, Timestamp};
use crate::messages::{self as m, TopicPartition};
use crate::transaction_record::TransactionState;

/// Collects the pages of all brokers' lists.
#[derive(Debug, Default)]
pub struct TransactionPages {
    /// By transactional id, because one that moves between two responses is in both.
    pub transactions: BTreeMap<String, m::ListedTransaction>,
    /// Coordinators that are reading their log. Their transactional ids are missing.
    pub loading: u32,
}

impl TransactionPages {
    /// Adds a page. If the broker has another one, changes the request to ask for it, and returns true.
    pub fn add(
        &mut self,
        request: &mut m::ListTransactionsRequest,
        page: m::ListTransactionsResponse,
    ) -> bool {
        let last = page.transactions.last();
        let last = last.map(|last| last.transactional_id.clone());
        let listed = page.transactions.into_iter();
        self.transactions
            .extend(listed.map(|one| (one.transactional_id.clone(), one)));
        if !page.has_more || last <= request.after {
            self.loading += page.unavailable;
            return false;
        }
        request.after = last;
        true
    }
}

/// A transactional id, with its open transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The transactional id.
    pub transactional_id: String,
    /// The broker that coordinates it.
    pub coordinator: Option<NodeId>,
    /// The id of its producer.
    pub producer_id: ProducerId,
    /// The epoch of its producer.
    pub producer_epoch: ProducerEpoch,
    /// Its state.
    pub state: TransactionState,
    /// The coordinator aborts a transaction that has not ended after this time.
    pub timeout: Duration,
    /// When the transaction began; `None` if there is none.
    pub begun: Option<Timestamp>,
    /// The partitions of the transaction, except those of deleted topics. The topic `__offsets` has the committed offsets of
    /// groups.
    pub partitions: Vec<TopicPartition>,
}

impl TransactionDescription {
    /// From the response of its coordinator.
    #[doc(hidden)]
    pub fn new(
        found: m::TransactionDescription,
        coordinator: Option<NodeId>,
        names: TopicNames<'_>,
    ) -> Self {
        let topics = found.topics.iter();
        Self {
            partitions: named(topics.map(|one| (one.topic_id, &one.partitions)), names),
            transactional_id: found.transactional_id,
            coordinator,
            producer_id: found.identity.producer_id,
            producer_epoch: found.identity.producer_epoch,
            state: found.state,
            timeout: Duration::from_millis(found.timeout_ms.into()),
            begun: found.begun,
        }
    }
}

/// A transaction in a list.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TransactionSummary {
    /// The transactional id.
    pub transactional_id: String,
    /// Its state.
    pub state: TransactionState,
    /// Its producer.
    pub producer_id: ProducerId,
    /// When the transaction began, in ms since 1970.
    pub begun_at: Option<i64>,
    /// For how long it has been open.
    pub open_seconds: Option<f64>,
}

impl TransactionSummary {
    /// The transaction as it is at `now`.
    #[must_use]
    pub fn new(listed: m::ListedTransaction, now: Timestamp) -> Self {
        let begun_at = listed.begun.map(Timestamp::millis);
        Self {
            transactional_id: listed.transactional_id,
            state: listed.state,
            producer_id: listed.producer_id,
            begun_at,
            open_seconds: begun_at
                .map(|begun| now.millis().saturating_sub(begun).max(0) as f64 / 1000.0),
        }
    }
}

/// A transactional id, with its open transaction.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TransactionView {
    /// What a list has.
    #[serde(flatten)]
    pub summary: TransactionSummary,
    /// The epoch of its producer.
    pub producer_epoch: ProducerEpoch,
    /// The broker that coordinates it.
    pub coordinator: Option<NodeId>,
    /// The coordinator aborts a transaction that has not ended after this time.
    pub timeout_seconds: f64,
    /// The partitions of the transaction, as `topic/number`.
    pub partitions: Vec<String>,
}

impl TransactionView {
    /// The transactional id as it is at `now`.
    #[must_use]
    pub fn new(found: TransactionDescription, now: Timestamp) -> Self {
        let listed = m::ListedTransaction {
            transactional_id: found.transactional_id,
            producer_id: found.producer_id,
            state: found.state,
            begun: found.begun,
        };
        Self {
            summary: TransactionSummary::new(listed, now),
            producer_epoch: found.producer_epoch,
            coordinator: found.coordinator,
            timeout_seconds: found.timeout.as_millis() as f64 / 1000.0,
            partitions: texts(&found.partitions),
        }
    }
}
