//! A decision in progress.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_protocol::transaction_record::{Transaction, TransactionRecord};

use super::rules::Circumstances;
use super::{Reply, Settings, Transactions};
use crate::shard::{At, Decision, Ticket};

/// A decision contains no more records once they have this size, in bytes; what is left is due at the next tick.
const RECORDS_BYTES: usize = 4 << 20;

/// A decision in progress. It changes each transactional id at most once, because all changes are computed from the map.
pub(super) struct Round<'a> {
    pub(super) at: &'a At<'a>,
    pub(super) circumstances: Circumstances<'a>,
    pub(super) decision: Decision<Transactions>,
    changed: BTreeSet<Arc<str>>,
    bytes: usize,
}

impl<'a> Round<'a> {
    pub(super) fn new(at: &'a At<'a>, settings: &Settings) -> Self {
        Self {
            at,
            circumstances: Circumstances {
                wall: at.wall,
                cluster: at.cluster,
                fresh_id: at.fresh_id,
                epoch_max: settings.epoch_max,
            },
            decision: Decision::default(),
            changed: BTreeSet::new(),
            bytes: 0,
        }
    }

    /// Whether a transactional id can still be changed in this decision.
    pub(super) fn can_change(&self, id: &str) -> bool {
        self.bytes < RECORDS_BYTES && !self.changed.contains(id)
    }

    pub(super) fn change(&mut self, id: &Arc<str>, transaction: Option<Transaction>) {
        let topics = transaction.as_ref().map_or(0, |now| now.topics.len());
        let partitions = transaction.as_ref().map_or(0, Transaction::partition_count);
        self.bytes += 128 + id.len() + 24 * topics + 4 * partitions;
        self.changed.insert(Arc::clone(id));
        self.decision.records.push(TransactionRecord {
            transactional_id: id.to_string(),
            transaction,
        });
    }

    pub(super) fn reply(&mut self, ticket: Ticket, reply: Reply) {
        self.decision.replies.push((ticket, reply));
    }
}
