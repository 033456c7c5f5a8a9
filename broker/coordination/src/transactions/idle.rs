//! Transactional ids without a transaction: which of them are removed first.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_protocol::ids::Timestamp;
use highwater_protocol::transaction_record::{Transaction, TransactionState};

/// If a coordinator has as many transactional ids as it can have, a new one displaces an id whose last transaction ended at
/// least this long ago. So clients that invent ids cannot lock out others until their ids expire. In milliseconds.
pub(super) const IDLE_MS_MIN: i64 = 10 * 60 * 1000;
/// An id that was initialized and has had no transaction since is displaced after this time already: it costs a client one
/// request. In milliseconds.
pub(super) const INITIALIZED_MS_MIN: i64 = 10 * 1000;

type ByChange = BTreeSet<(Timestamp, Arc<str>)>;

/// Transactional ids without a transaction, by the time of their last change.
#[derive(Debug, Default)]
pub(super) struct Idle {
    all: ByChange,
    /// Those without a transaction since their producer was initialized.
    initialized: ByChange,
}

/// Since when a transactional id has no transaction.
fn idle_since(transaction: &Transaction) -> Option<Timestamp> {
    let is_idle =
        transaction.state != TransactionState::Ongoing && !transaction.state.is_prepared();
    is_idle.then_some(transaction.changed)
}

/// The ids without a change for this time, in milliseconds. The one that was unused for longest is the first.
fn unchanged(ids: &ByChange, now: Timestamp, for_ms: i64) -> impl Iterator<Item = &Arc<str>> {
    let unchanged = ids
        .iter()
        .take_while(move |(since, _)| now.millis().saturating_sub(since.millis()) >= for_ms);
    unchanged.map(|(_, id)| id)
}

impl Idle {
    /// Follows a change of an id.
    pub(super) fn on_applied(
        &mut self,
        id: &Arc<str>,
        before: Option<&Transaction>,
        after: Option<&Transaction>,
    ) {
        if let Some(since) = before.and_then(idle_since) {
            let key = (since, Arc::clone(id));
            self.all.remove(&key);
            self.initialized.remove(&key);
        }
        if let Some((after, since)) = after.and_then(|after| Some((after, idle_since(after)?))) {
            let key = (since, Arc::clone(id));
            if after.state == TransactionState::Empty {
                self.initialized.insert(key.clone());
            }
            self.all.insert(key);
        }
    }

    /// The ids that nobody has used for this time, in milliseconds.
    pub(super) fn expired(&self, now: Timestamp, for_ms: i64) -> impl Iterator<Item = &Arc<str>> {
        unchanged(&self.all, now, for_ms)
    }

    /// The id that gives way to a new one. Of the initialized ones it is the newest: a client that invents ids displaces its
    /// own, and not those of producers that wait for their first record.
    pub(super) fn dispensable(&self, now: Timestamp) -> Option<&Arc<str>> {
        let limit = now.millis().saturating_sub(INITIALIZED_MS_MIN);
        let after = (
            Timestamp::from_millis(limit.saturating_add(1)),
            Arc::from(""),
        );
        let initialized = self.initialized.range(..after).next_back();
        initialized
            .map(|(_, id)| id)
            .or_else(|| unchanged(&self.all, now, IDLE_MS_MIN).next())
    }
}
