//! Quotas for memory: the part of the clients' budget that the connections of a user, a client or an address can reserve together.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use highwater_protocol::messages::QuotaEntity;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{BLOCK_BYTES, Share};

/// The memory of one user, client or address.
#[derive(Debug)]
pub(crate) struct QuotaShare {
    pub(super) share: Share,
    /// Lets one connection at a time exceed the quota by a frame.
    pub(super) overdraft: Arc<Semaphore>,
    blocks_total: usize,
}

/// The shares that open connections use.
#[derive(Debug, Default)]
pub(crate) struct QuotaShares(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    shares: HashMap<(QuotaEntity, String), Weak<QuotaShare>>,
    /// Entries without connections are removed when the table has this many.
    sweep_at: usize,
}

impl QuotaShares {
    /// The share of an entity with a quota of `bytes`. A changed quota is a new share; the old one ends with its last connection.
    pub(crate) fn of(&self, holder: (QuotaEntity, String), bytes: u64) -> Arc<QuotaShare> {
        let blocks = usize::try_from(bytes).unwrap_or(usize::MAX) / BLOCK_BYTES;
        let blocks_total = blocks.clamp(1, Semaphore::MAX_PERMITS);
        let mut table = self.0.lock();
        if table.shares.len() >= table.sweep_at {
            table.shares.retain(|_, share| share.strong_count() > 0);
            table.sweep_at = 2 * table.shares.len() + 64;
        }
        let entry = table.shares.entry(holder).or_default();
        let present = entry.upgrade();
        let present = present.filter(|share| share.blocks_total == blocks_total);
        present.unwrap_or_else(|| {
            let share = Arc::new(QuotaShare {
                share: Share {
                    blocks: Arc::new(Semaphore::new(blocks_total)),
                    shortage: Arc::default(),
                },
                overdraft: Arc::new(Semaphore::new(1)),
                blocks_total,
            });
            *entry = Arc::downgrade(&share);
            share
        })
    }
}

/// The blocks that one reservation holds of a quota.
#[derive(Debug)]
pub(super) struct Allowance {
    quota: Arc<QuotaShare>,
    held: Option<OwnedSemaphorePermit>,
}

impl Allowance {
    pub(super) fn new(quota: &Arc<QuotaShare>) -> Self {
        let quota = Arc::clone(quota);
        Self { quota, held: None }
    }

    /// Whether the allowances belong to exactly these quotas.
    pub(super) fn are_of(allowances: &[Self], quotas: &[Arc<QuotaShare>]) -> bool {
        let own = allowances.iter().map(|one| Arc::as_ptr(&one.quota));
        own.eq(quotas.iter().map(Arc::as_ptr))
    }

    pub(super) fn quota(&self) -> &Arc<QuotaShare> {
        &self.quota
    }

    /// Whether the whole quota is less than this many blocks.
    pub(super) fn is_less_than(&self, blocks: usize) -> bool {
        self.quota.blocks_total < blocks
    }

    fn blocks(&self) -> usize {
        let held = self.held.as_ref();
        held.map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// The blocks that a reservation of `wanted` blocks still needs. One that is larger than the quota needs all of the quota,
    /// so the largest request is always possible.
    pub(super) fn missing(&self, wanted: usize) -> u32 {
        let wanted = wanted.min(self.quota.blocks_total);
        // Cannot truncate: a budget has at most u32::MAX blocks.
        wanted.saturating_sub(self.blocks()) as u32
    }

    pub(super) fn add(&mut self, more: OwnedSemaphorePermit) {
        match &mut self.held {
            Some(held) => held.merge(more),
            none => *none = Some(more),
        }
    }

    /// Releases the blocks beyond `wanted`.
    pub(super) fn shrink(&mut self, wanted: usize) {
        let surplus = self.blocks().saturating_sub(wanted);
        if let Some(held) = self.held.as_mut().filter(|_| surplus > 0) {
            drop(held.split(surplus));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::super::{Budgets, Reservation};
    use super::*;

    /// A connection of a user, from an address of its own.
    fn connection(budgets: &Budgets, user: &str, quota: u64) -> Reservation {
        let mut reservation = Reservation::empty(&budgets.clients.share());
        let holder = (QuotaEntity::User, user.to_owned());
        reservation.limit_by(&[budgets.quotas.of(holder, quota)]);
        reservation
    }

    #[tokio::test]
    async fn a_user_that_exceeds_its_memory_quota_waits_without_delaying_other_users() {
        let budgets = Budgets::new(16 << 20);
        let budget = &budgets.clients;
        let [mut first, mut second, mut third, mut other] =
            ["a", "a", "a", "b"].map(|user| connection(&budgets, user, 1 << 20));
        budget.resize(&mut first, 700 << 10).unwrap();
        budget.resize(&mut second, 400 << 10).unwrap_err();
        assert_eq!(budget.used_bytes(), 700 << 10);
        budget.resize(&mut first, 600 << 10).unwrap();
        budget.resize(&mut second, 400 << 10).unwrap();

        budget.reserve(&mut second, 3 << 20).await;
        assert!(second.is_overdrawn());
        assert!(budget.reserve(&mut third, 3 << 20).now_or_never().is_none());
        assert!(budget.is_contended(&first) && !budget.is_contended(&other));
        assert!(!first.exceeds_quota());
        budget.resize(&mut other, 3 << 20).unwrap();
        assert!(other.exceeds_quota());
        // Neither the overdraft of the budget nor that of another user is taken.
        assert_eq!(budget.overdraft.available_permits(), 1);
        let mut fourth = connection(&budgets, "b", 1 << 20);
        let at_once = budget.reserve(&mut fourth, 3 << 20).now_or_never();
        assert!(at_once.is_some());

        drop((first, other, fourth));
        budget.resize(&mut second, 0).unwrap();
        budget.reserve(&mut third, 3 << 20).await;
        assert!(!third.is_overdrawn());
        third.release();
        assert_eq!(budget.used_bytes(), 0);
        budget.resize(&mut second, 1 << 20).unwrap();
    }

    #[tokio::test]
    async fn connections_reading_large_requests_do_not_deadlock_on_shared_memory_quotas() {
        let budgets = &Budgets::new(2 << 20);
        let connections = (0..30).map(|number| async move {
            let mut reservation = Reservation::empty(&budgets.clients.share());
            let of = |entity, count, bytes| {
                let holder = (entity, format!("{}", number % count));
                budgets.quotas.of(holder, bytes)
            };
            reservation.limit_by(&[
                of(QuotaEntity::User, 3, 500 << 10),
                of(QuotaEntity::Address, 2, 1),
            ]);
            for kib in [100, 300, 900, 3000] {
                budgets.clients.reserve(&mut reservation, kib << 10).await;
                tokio::task::yield_now().await;
            }
        });
        futures_util::future::join_all(connections).await;
        assert_eq!(budgets.clients.used_bytes(), 0);
    }

    #[test]
    fn memory_quota_entries_of_disconnected_users_are_evicted() {
        let budgets = Budgets::new(1 << 20);
        for user in 0..1000 {
            connection(&budgets, &user.to_string(), 1);
        }
        assert!(budgets.quotas.0.lock().shares.len() < 100);
    }
}
