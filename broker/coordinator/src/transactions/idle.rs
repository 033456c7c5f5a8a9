//! Transactional ids without a transaction: which of them are removed first.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::transaction_record::{Transaction, TransactionState};

/// If a coordinator has as many transactional ids as it can have, a new one displaces an id that nobody has used for at least
/// this time. So clients that invent ids cannot lock out others until their ids expire. In milliseconds.
pub(super) const IDLE_MS_MIN: i64 = 10 * 60 * 1000;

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

    /// The ids that nobody has used for this time, in milliseconds, nor after the `horizon`.
    pub(super) fn expired(
        &self,
        now: ExpiryTime,
        for_ms: i64,
        horizon: Option<Timestamp>,
    ) -> impl Iterator<Item = &Arc<str>> {
        let expired = self.all.iter().take_while(move |(since, _)| {
            now.age_ms(*since) >= Some(for_ms) && Some(*since) <= horizon
        });
        expired.map(|(_, id)| id)
    }

    /// The id that gives way to a new one: the one that was unused for longest. A producer that has just started may wait for
    /// its first record, and one that has just committed may be restored and commit again.
    ///
    /// If most ids have had no transaction since they were initialized, a client invents them. Then only those give way, and
    /// the producers that work keep theirs.
    pub(super) fn dispensable(&self, now: ExpiryTime) -> Option<&Arc<str>> {
        let are_invented = self.initialized.len() > self.all.len() / 2;
        let ids = match are_invented {
            true => &self.initialized,
            false => &self.all,
        };
        // A full coordinator must free capacity also while nothing expires.
        unchanged(ids, now.due(), IDLE_MS_MIN).next()
    }
}
