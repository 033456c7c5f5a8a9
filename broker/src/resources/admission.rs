//! Bounds the memory that connections hold.
//!
//! A connection reserves memory for its receive buffer, for its requests in flight and for the
//! responses that the client has not read yet, each beyond a small free allowance. All connections
//! together reserve at most `network.in.flight.bytes.max`. A connection that cannot reserve memory
//! waits; memory that is no longer needed is released.
//!
//! The memory of a whole frame is reserved when more than the free allowance of it arrives, so an
//! incomplete frame that waits for memory holds none. But a connection may hold memory for responses
//! that its client reads only after it has sent the next frame. One connection at a time may therefore
//! continue without a reservation (the overdraft). The memory in use is then bounded by the budget and
//! one more frame, and at least one connection always makes progress.
//!
//! One IP address can reserve only a share of the budget, so a single client host cannot starve the
//! others. The brokers of the cluster have a budget of their own: clients that exhaust theirs must
//! not stop replication, heartbeats and the metadata quorum.
//!
//! A quota for memory is a further share (`quotas.rs`), from which a connection reserves first. Each quota has its own
//! overdraft: a user that exhausts its quota must not take the one that the others rely on.

mod quotas;
mod shortage;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) use self::quotas::QuotaShare;
use self::quotas::{Allowance, QuotaShares};
pub(crate) use self::shortage::{Shortage, Waiter};

/// Receive buffers up to this size need no reservation. That is enough for small requests, and
/// little enough for thousands of connections.
pub(crate) const FREE_BYTES: usize = 64 << 10;

/// Requests in flight and responses that take up to this size together need no reservation. Less
/// than [`FREE_BYTES`], because a request of a few bytes can cause a large response, whereas the
/// client itself has to fill a receive buffer.
pub(crate) const FREE_RESPONSE_BYTES: usize = 16 << 10;

/// Permits are counted in blocks, because a semaphore counts in `u32`.
const BLOCK_BYTES: usize = 4 << 10;

/// The budget of the brokers is this fraction of the clients' budget, in addition to it.
const BROKERS_PART: u64 = 8;

/// One address can reserve this fraction of the clients' budget.
const SHARE_PART: usize = 2;

/// The memory budgets for requests and responses.
#[derive(Debug)]
pub(crate) struct Budgets {
    pub(crate) clients: Budget,
    pub(crate) brokers: Budget,
    /// The parts of the clients' budget that quotas allow.
    pub(crate) quotas: QuotaShares,
}

impl Budgets {
    /// `bytes`: for all clients together.
    pub(crate) fn new(bytes: u64) -> Self {
        Self {
            clients: Budget::new(bytes, SHARE_PART),
            brokers: Budget::new(bytes / BROKERS_PART, 1),
            quotas: QuotaShares::default(),
        }
    }

    /// Connections that wait because a budget is exhausted.
    pub(crate) fn waiting(&self) -> usize {
        self.clients.shortage.waiting() + self.brokers.shortage.waiting()
    }
}

/// A memory budget for requests and responses.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    blocks: Arc<Semaphore>,
    blocks_total: usize,
    /// The blocks that one address can reserve.
    share_total: usize,
    overdraft: Arc<Semaphore>,
    shortage: Arc<Shortage>,
}

/// The part of a [`Budget`] that one address can reserve. A connection that waits for it waits for connections of
/// the same address only.
#[derive(Debug, Clone)]
pub(crate) struct Share {
    blocks: Arc<Semaphore>,
    shortage: Arc<Shortage>,
}

/// The memory that one connection has reserved.
pub(crate) struct Reservation {
    share: Share,
    /// One for each quota of the connection.
    allowances: Vec<Allowance>,
    /// Permission to exceed the quotas. It covers all of them, so that its holder waits for no other overdraft of a quota.
    quota_overdraft: Option<OwnedSemaphorePermit>,
    permits: Option<Permits>,
    /// Permission to exceed the budget.
    overdraft: Option<OwnedSemaphorePermit>,
    /// The position in the queue for memory. It is kept while the connection does something else.
    queued: Option<Queued>,
}

type Queued = Pin<Box<dyn Future<Output = Granted> + Send>>;

enum Granted {
    /// With the blocks of each quota, or the overdraft of one.
    Permits(
        Permits,
        Vec<OwnedSemaphorePermit>,
        Option<OwnedSemaphorePermit>,
    ),
    Overdraft(OwnedSemaphorePermit),
}

/// Blocks are always taken from the address's share and from the budget.
#[derive(Debug)]
struct Permits {
    of_share: OwnedSemaphorePermit,
    of_budget: OwnedSemaphorePermit,
}

impl Reservation {
    pub(crate) fn empty(share: &Share) -> Self {
        Self {
            share: share.clone(),
            allowances: Vec::new(),
            quota_overdraft: None,
            permits: None,
            overdraft: None,
            queued: None,
        }
    }

    /// Reserves from these quotas, too, from now on. Memory that is reserved already counts for a new quota when the
    /// reservation is next adjusted.
    pub(crate) fn limit_by(&mut self, quotas: &[Arc<QuotaShare>]) {
        if !Allowance::are_of(&self.allowances, quotas) {
            self.allowances = quotas.iter().map(Allowance::new).collect();
            self.queued = None;
        }
    }

    /// Releases all memory.
    pub(crate) fn release(&mut self) {
        self.allowances.iter_mut().for_each(|one| one.shrink(0));
        self.permits = None;
        self.overdraft = None;
        self.quota_overdraft = None;
        self.queued = None;
    }

    /// Whether the connection waits for memory.
    pub(crate) fn is_queued(&self) -> bool {
        self.queued.is_some()
    }

    /// Stops waiting for memory.
    pub(crate) fn leave_queue(&mut self) {
        self.queued = None;
    }

    /// Whether this connection holds an overdraft, for which others may be waiting.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.overdraft.is_some() || self.quota_overdraft.is_some()
    }

    /// Whether this reservation alone is larger than one of its quotas. It must not grow by further requests.
    pub(crate) fn exceeds_quota(&self) -> bool {
        let blocks = self.blocks();
        self.allowances.iter().any(|one| one.is_less_than(blocks))
    }

    /// The quotas from which further memory must be taken.
    fn binding(&self) -> &[Allowance] {
        match self.quota_overdraft {
            Some(_) => &[],
            None => &self.allowances,
        }
    }

    /// The reserved bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.blocks() * BLOCK_BYTES
    }

    fn blocks(&self) -> usize {
        let permits = self.permits.as_ref();
        permits.map_or(0, |permits| permits.of_budget.num_permits())
    }

    /// The shortages that this reservation may cause, except that of the whole budget.
    fn shortages(&self) -> impl Iterator<Item = &Arc<Shortage>> {
        let allowances = self.allowances.iter();
        let of_quotas = allowances.map(|one| &one.quota().share.shortage);
        of_quotas.chain([&self.share.shortage])
    }

    fn add(&mut self, more: Permits, of_quotas: Vec<OwnedSemaphorePermit>) {
        for (allowance, more) in self.allowances.iter_mut().zip(of_quotas) {
            allowance.add(more);
        }
        match &mut self.permits {
            Some(permits) => {
                permits.of_share.merge(more.of_share);
                permits.of_budget.merge(more.of_budget);
            }
            none => *none = Some(more),
        }
    }

    fn release_blocks(&mut self, surplus: usize) {
        if let Some(permits) = &mut self.permits {
            drop(permits.of_share.split(surplus));
            drop(permits.of_budget.split(surplus));
        }
    }
}

impl Budget {
    /// `share_part`: the fraction (1/n) that one address can reserve.
    fn new(bytes: u64, share_part: usize) -> Self {
        let blocks = usize::try_from(bytes).unwrap_or(usize::MAX) / BLOCK_BYTES;
        let blocks_total = blocks.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Self {
            blocks: Arc::new(Semaphore::new(blocks_total)),
            blocks_total,
            share_total: (blocks_total / share_part).max(1),
            overdraft: Arc::new(Semaphore::new(1)),
            shortage: Arc::default(),
        }
    }

    /// The same memory with a separate overdraft, for requests that must not take the one that the others rely on.
    pub(crate) fn with_own_overdraft(&self) -> Self {
        Self {
            overdraft: Arc::new(Semaphore::new(1)),
            ..self.clone()
        }
    }

    /// A share for an address that has no connection yet.
    pub(crate) fn share(&self) -> Share {
        Share {
            blocks: Arc::new(Semaphore::new(self.share_total)),
            shortage: Arc::default(),
        }
    }

    /// Reserves memory for a buffer of `capacity` bytes. Waits until other connections release
    /// memory or the overdraft is free, and keeps the existing reservation meanwhile, because the
    /// buffer still exists. Never reserves more than the whole share, so that a frame larger than
    /// the share can still arrive.
    ///
    /// Cancel safety: a cancelled call leaves the reservation unchanged, and the next call keeps its position in the
    /// queue.
    pub(crate) async fn reserve(&self, reservation: &mut Reservation, capacity: usize) {
        while reservation.overdraft.is_none() && !self.try_reserve(reservation, capacity) {
            let wanted = self.blocks_for(capacity);
            let missing = wanted.saturating_sub(reservation.blocks()) as u32;
            let quotas = reservation.binding().iter();
            let quotas = quotas.map(|one| (Arc::clone(one.quota()), one.missing(wanted)));
            let (quotas, share) = (quotas.collect(), &reservation.share);
            let queued = reservation.queued.get_or_insert_with(|| {
                Box::pin(self.clone().queue(quotas, share.clone(), missing))
            });
            let granted = queued.await;
            reservation.queued = None;
            match granted {
                Granted::Permits(more, of_quotas, overdraft) => {
                    reservation.add(more, of_quotas);
                    reservation.quota_overdraft = overdraft.or(reservation.quota_overdraft.take());
                }
                Granted::Overdraft(overdraft) => reservation.overdraft = Some(overdraft),
            }
        }
        reservation.queued = None;
    }

    /// Waits for the narrowest limit first, so that a connection over its quota holds nothing that others need.
    async fn queue(
        self,
        quotas: Vec<(Arc<QuotaShare>, u32)>,
        share: Share,
        blocks: u32,
    ) -> Granted {
        // Waiting for an overdraft is not counted: every connection that does also waits for memory.
        let uncounted = Arc::default();
        let (mut of_quotas, mut quota_overdraft) = (Vec::new(), None);
        for (quota, blocks) in &quotas {
            tokio::select! {
                biased;
                more = acquire(&quota.share.blocks, &quota.share.shortage, *blocks) => of_quotas.push(more),
                overdraft = acquire(&quota.overdraft, &uncounted, 1) => {
                    quota_overdraft = Some(overdraft);
                    break;
                }
            }
        }
        let all = async {
            let permits = Permits {
                of_share: acquire(&share.blocks, &share.shortage, blocks).await,
                of_budget: acquire(&self.blocks, &self.shortage, blocks).await,
            };
            Granted::Permits(permits, of_quotas, quota_overdraft)
        };
        tokio::select! {
            biased;
            granted = all => granted,
            overdraft = acquire(&self.overdraft, &uncounted, 1) => Granted::Overdraft(overdraft),
        }
    }

    /// Reserves memory for a receive buffer of `bytes` and returns true, if that is possible
    /// without waiting.
    pub(crate) fn try_reserve(&self, reservation: &mut Reservation, bytes: usize) -> bool {
        self.try_take(reservation, self.blocks_for(bytes)).is_ok()
    }

    /// Adjusts the reservation to exactly `bytes` of requests in flight and responses.
    ///
    /// # Errors
    /// The shortage that prevents it. The old reservation is kept.
    pub(crate) fn resize(
        &self,
        reservation: &mut Reservation,
        bytes: usize,
    ) -> Result<(), Arc<Shortage>> {
        let wanted = if bytes <= FREE_RESPONSE_BYTES {
            0
        } else {
            bytes.div_ceil(BLOCK_BYTES).min(self.share_total)
        };
        let have = reservation.blocks();
        if wanted < have {
            reservation.release_blocks(have - wanted);
        }
        for allowance in &mut reservation.allowances {
            allowance.shrink(wanted);
        }
        self.try_take(reservation, wanted)
    }

    /// Whether a connection waits for memory that this reservation may hold, so that unused buffers should be
    /// released at once.
    pub(crate) fn is_contended(&self, reservation: &Reservation) -> bool {
        self.waiting(reservation) > 0
    }

    /// Whether more than `own` connections wait for memory that this reservation may hold, and the shortage is not a
    /// short one.
    pub(crate) fn is_short_for_others(
        &self,
        reservation: &Reservation,
        own: usize,
        now: Instant,
    ) -> bool {
        let mut shortages = reservation.shortages().chain([&self.shortage]);
        self.waiting(reservation) > own && shortages.any(|shortage| shortage.lasts(now))
    }

    fn waiting(&self, reservation: &Reservation) -> usize {
        let shortages = reservation.shortages().chain([&self.shortage]);
        shortages.map(|shortage| shortage.waiting()).sum()
    }

    /// Bytes that are reserved now.
    pub(crate) fn used_bytes(&self) -> u64 {
        ((self.blocks_total - self.blocks.available_permits()) * BLOCK_BYTES) as u64
    }

    fn try_take(&self, reservation: &mut Reservation, wanted: usize) -> Result<(), Arc<Shortage>> {
        let missing = wanted.saturating_sub(reservation.blocks()) as u32;
        let allowances = reservation.binding();
        if missing == 0 && allowances.iter().all(|one| one.missing(wanted) == 0) {
            return Ok(());
        }
        let take = |blocks: &Arc<Semaphore>, shortage: &Arc<Shortage>, count| {
            let permits = Arc::clone(blocks).try_acquire_many_owned(count);
            permits.map_err(|_| Arc::clone(shortage))
        };
        let of_quotas = allowances.iter().map(|one| {
            let quota = &one.quota().share;
            take(&quota.blocks, &quota.shortage, one.missing(wanted))
        });
        let of_quotas = of_quotas.collect::<Result<_, _>>()?;
        let share = &reservation.share;
        let more = Permits {
            of_share: take(&share.blocks, &share.shortage, missing)?,
            of_budget: take(&self.blocks, &self.shortage, missing)?,
        };
        reservation.add(more, of_quotas);
        Ok(())
    }

    fn blocks_for(&self, capacity: usize) -> usize {
        let beyond_free = capacity.saturating_sub(FREE_BYTES);
        beyond_free.div_ceil(BLOCK_BYTES).min(self.share_total)
    }
}

async fn acquire(
    blocks: &Arc<Semaphore>,
    shortage: &Arc<Shortage>,
    count: u32,
) -> OwnedSemaphorePermit {
    if let Ok(permits) = Arc::clone(blocks).try_acquire_many_owned(count) {
        return permits;
    }
    let _waiter = shortage.wait();
    match Arc::clone(blocks).acquire_many_owned(count).await {
        Ok(permits) => permits,
        // The semaphores are never closed.
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A budget of which one address can reserve everything.
    fn budget(bytes: u64) -> Budget {
        Budget::new(bytes, 1)
    }

    #[tokio::test]
    async fn a_connection_over_the_shared_memory_budget_waits_until_another_releases_memory() {
        let budget = budget(1 << 20);
        let mut first = Reservation::empty(&budget.share());
        budget.reserve(&mut first, FREE_BYTES).await;
        assert_eq!(budget.used_bytes(), 0);
        budget.reserve(&mut first, 600 << 10).await;
        budget.reserve(&mut first, 300 << 10).await;
        assert_eq!(budget.used_bytes(), (600 - 64) << 10);

        // The overdraft lets one connection continue.
        let mut second = Reservation::empty(&budget.share());
        budget.reserve(&mut second, 200 << 10).await;
        budget.reserve(&mut second, 900 << 10).await;
        assert!(second.is_overdrawn());
        assert_eq!(budget.used_bytes(), (600 - 64 + 200 - 64) << 10);
        assert!(!budget.try_reserve(&mut Reservation::empty(&budget.share()), 700 << 10));

        let waiter = {
            let budget = budget.clone();
            tokio::spawn(async move {
                let mut third = Reservation::empty(&budget.share());
                budget.reserve(&mut third, 128 << 10).await;
                budget.reserve(&mut third, 700 << 10).await;
                (budget.used_bytes(), third.is_overdrawn())
            })
        };
        while budget.shortage.waiting() == 0 {
            tokio::task::yield_now().await;
        }
        // The waiting connection keeps its reservation.
        assert!(budget.used_bytes() >= (600 - 64 + 200 - 64 + 128 - 64) << 10);
        drop(first);
        assert_eq!(waiter.await.unwrap(), ((200 - 64 + 700 - 64) << 10, false));
        drop(second);
        assert_eq!(budget.used_bytes(), 0);
    }

    /// Partial frames never deadlock, however many there are.
    #[tokio::test]
    async fn connections_with_partly_received_requests_do_not_deadlock_on_the_memory_budget() {
        let budget = budget(1 << 20);
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..20 {
            let budget = budget.clone();
            tasks.spawn(async move {
                let mut reservation = Reservation::empty(&budget.share());
                for kib in [100, 300, 700, 900] {
                    budget.reserve(&mut reservation, kib << 10).await;
                    tokio::task::yield_now().await;
                }
            });
        }
        tasks.join_all().await;
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test]
    async fn a_request_larger_than_the_memory_budget_reserves_the_whole_budget() {
        let budget = budget(1 << 20);
        let mut reservation = Reservation::empty(&budget.share());
        budget.reserve(&mut reservation, 100 << 20).await;
        assert_eq!(budget.used_bytes(), 1 << 20);
    }

    #[test]
    fn a_large_response_reserves_exactly_its_size_from_the_memory_budget() {
        let budget = budget(1 << 20);
        let mut reservation = Reservation::empty(&budget.share());
        assert!(budget.resize(&mut reservation, FREE_RESPONSE_BYTES).is_ok());
        assert_eq!(budget.used_bytes(), 0);
        assert!(budget.resize(&mut reservation, 800 << 10).is_ok());
        assert_eq!(budget.used_bytes(), 800 << 10);
        let mut other = Reservation::empty(&budget.share());
        assert!(budget.resize(&mut other, 300 << 10).is_err());
        assert_eq!(budget.used_bytes(), 800 << 10);
        assert!(budget.resize(&mut reservation, 700 << 10).is_ok());
        assert!(budget.resize(&mut other, 300 << 10).is_ok());
        assert!(budget.resize(&mut reservation, 0).is_ok());
        assert_eq!(budget.used_bytes(), 300 << 10);
    }

    #[tokio::test]
    async fn one_client_address_cannot_reserve_the_whole_memory_budget_for_requests() {
        let budget = Budget::new(1 << 20, SHARE_PART);
        let (greedy, modest) = (budget.share(), budget.share());
        let modest_reserves = || budget.resize(&mut Reservation::empty(&modest), 400 << 10);
        let mut first = Reservation::empty(&greedy);
        assert!(budget.resize(&mut first, 500 << 10).is_ok());
        let mut second = Reservation::empty(&greedy);
        assert!(budget.resize(&mut second, 100 << 10).is_err());
        assert!(modest_reserves().is_ok());
        // A connection that waits for its own share takes nothing from other addresses.
        let _overdraft = Arc::clone(&budget.overdraft).acquire_owned().await;
        let waits = budget.reserve(&mut second, 400 << 10);
        tokio::select! {
            () = waits => panic!("the share is used up"),
            () = tokio::task::yield_now() => {}
        }
        assert!(modest_reserves().is_ok());
        drop(first);
        assert!(budget.resize(&mut second, 100 << 10).is_ok());
    }

    #[test]
    fn client_requests_and_inter_broker_requests_use_separate_memory_budgets() {
        let budgets = Budgets::new(2 << 20);
        let mut client = Reservation::empty(&budgets.clients.share());
        assert!(budgets.clients.resize(&mut client, 1 << 20).is_ok());
        let mut broker = Reservation::empty(&budgets.brokers.share());
        assert!(budgets.brokers.resize(&mut broker, 100 << 10).is_ok());
        assert_eq!(budgets.clients.used_bytes(), 1 << 20);
        assert_eq!(budgets.brokers.used_bytes(), 100 << 10);
    }
}
