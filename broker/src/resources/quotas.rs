//! Quotas: how much of this broker a user, a client or an address has used.
//!
//! Each entity with a quota has an account, which all its connections share. A rate is kept as the time until which the account
//! has used its allowance. A request that comes earlier waits (`connection/throttle.rs`), so it is slowed down and never refused.
//! A connection without quotas has no accounts, and pays one comparison for each request.
//!
//! Storage is measured by the controller (`tasks/storage_quotas.rs`), and memory is limited in `admission/quotas.rs`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::quotas::Limits;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{QuotaEntity, QuotaLimit};
use highwater_replica::api_error::ApiError;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::resources::seldom::Seldom;

/// Accounts without connections are kept while they are in debt, so that connecting again does not help; but only up to this
/// number of accounts.
const ACCOUNTS_MAX: usize = 100_000;

/// The debt of an account is cut to this time.
const DEBT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The time in which a limit allows its value. That much may be used at once after a pause.
const fn period(limit: QuotaLimit) -> Duration {
    match limit {
        QuotaLimit::NewPartitions => Duration::from_secs(60),
        _ => Duration::from_secs(1),
    }
}

/// The time in which a rate allows this amount.
fn cost(limit: QuotaLimit, amount: u64, rate: u64) -> Duration {
    let nanos = period(limit).as_nanos() * u128::from(amount) / u128::from(rate.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)).min(DEBT_MAX)
}

/// The usage of one user, client or address.
#[derive(Debug)]
pub(crate) struct Account {
    holder: (QuotaEntity, String),
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    limits: Limits,
    /// For each rate: when all that was used will have been paid for.
    paid: [Option<Instant>; QuotaLimit::ALL.len()],
    connections: u64,
}

impl State {
    /// The time until the account is within its allowance.
    fn debt(&self, limit: QuotaLimit, now: Instant) -> Duration {
        let paid = self.paid[limit as usize].unwrap_or(now);
        paid.saturating_duration_since(now + period(limit))
    }

    /// Returns the debt before. So requests wait in the order of their arrival, and one that is larger than the allowance is
    /// paid for afterwards.
    fn charge(&mut self, limit: QuotaLimit, amount: u64, now: Instant) -> Duration {
        let Some(rate) = self.limits[limit as usize] else {
            return Duration::ZERO;
        };
        let debt = self.debt(limit, now);
        let cost = cost(limit, amount, rate);
        let paid = &mut self.paid[limit as usize];
        *paid = Some((paid.map_or(now, |paid| paid.max(now)) + cost).min(now + DEBT_MAX));
        debt
    }
}

impl Account {
    /// A limit that changes forgives the debt, which was counted at the old rate.
    fn set(&self, limits: Limits) {
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut state.limits, limits);
        for limit in QuotaLimit::ALL.map(|limit| limit as usize) {
            if before[limit] != limits[limit] {
                state.paid[limit] = None;
            }
        }
    }

    /// Whether some of what was used is not paid for yet.
    fn has_unpaid(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.paid.iter().flatten().any(|paid| *paid > now)
    }

    fn exceeded(&self, what: &str) -> ApiError {
        let (entity, name) = &self.holder;
        ApiError {
            code: ErrorCode::QuotaExceeded,
            message: format!("{entity:?} {name:?} {what}; `highwater quota list` shows the quotas"),
        }
    }
}

/// The accounts of a broker.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    ledger: Mutex<Ledger>,
    /// The log line about a client that is held back.
    pub(crate) hold_line: Seldom<60>,
}

#[derive(Debug, Default)]
struct Ledger {
    accounts: HashMap<(QuotaEntity, String), Arc<Account>>,
    /// Unused accounts are removed when there are this many.
    sweep_at: usize,
}

impl Accounts {
    /// Counts a connection for an entity with these limits.
    pub(crate) fn enter(&self, holder: (QuotaEntity, String), limits: Limits) -> AccountConnection {
        let mut ledger = self.ledger.lock();
        if ledger.accounts.len() >= ledger.sweep_at {
            let (now, has_capacity) = (Instant::now(), ledger.accounts.len() < ACCOUNTS_MAX);
            ledger.accounts.retain(|_, account| {
                Arc::strong_count(account) > 1 || has_capacity && account.has_unpaid(now)
            });
            ledger.sweep_at = 2 * ledger.accounts.len() + 64;
        }
        let account = ledger.accounts.entry(holder).or_insert_with_key(|holder| {
            let (holder, state) = (holder.clone(), Mutex::default());
            Arc::new(Account { holder, state })
        });
        account.set(limits);
        account.state.lock().connections += 1;
        AccountConnection(Arc::clone(account))
    }
}

/// A connection in an account.
#[derive(Debug)]
pub(crate) struct AccountConnection(Arc<Account>);

impl AccountConnection {
    pub(crate) fn is_in_same_account(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Refuses a new connection above the number, or returns the time for which it has to wait.
    pub(crate) fn admit(&self, now: Instant) -> Result<Duration, ApiError> {
        let mut state = self.0.state.lock();
        match state.limits[QuotaLimit::Connections as usize] {
            Some(most) if state.connections > most => Err(self
                .0
                .exceeded(&format!("may have {most} connections to a broker"))),
            _ => Ok(state.charge(QuotaLimit::NewConnections, 1, now)),
        }
    }
}

impl Drop for AccountConnection {
    fn drop(&mut self) {
        self.0.state.lock().connections -= 1;
    }
}

/// The accounts that pay for the requests of a connection. The strictest decides.
#[derive(Debug, Clone, Default)]
pub(crate) struct QuotaAccounts(Option<Arc<[Arc<Account>]>>);

impl QuotaAccounts {
    pub(crate) fn of(seats: &[AccountConnection]) -> Self {
        Self((!seats.is_empty()).then(|| seats.iter().map(|seat| Arc::clone(&seat.0)).collect()))
    }

    fn accounts(&self) -> &[Arc<Account>] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Counts what a request uses, and returns the time for which it has to wait.
    pub(crate) fn charge(&self, limit: QuotaLimit, amount: usize) -> Duration {
        let debts = self.accounts().iter().map(|account| {
            let mut state = account.state.lock();
            state.charge(limit, amount as u64, Instant::now())
        });
        debts.max().unwrap_or_default()
    }

    /// The lowest value of a limit.
    pub(crate) fn lowest(&self, limit: QuotaLimit) -> Option<u64> {
        let accounts = self.accounts().iter();
        accounts
            .filter_map(|account| account.state.lock().limits[limit as usize])
            .min()
    }

    /// Takes a charge back.
    pub(crate) fn refund(&self, limit: QuotaLimit, amount: usize) {
        for account in self.accounts() {
            let mut state = account.state.lock();
            let charged = state.paid[limit as usize].zip(state.limits[limit as usize]);
            state.paid[limit as usize] =
                charged.and_then(|(paid, rate)| paid.checked_sub(cost(limit, amount as u64, rate)));
        }
    }

    /// The time for which the next request would wait, for a response.
    pub(crate) fn throttle_ms(&self, limit: QuotaLimit) -> u32 {
        let debts = self.accounts().iter().map(|account| {
            let (state, now) = (account.state.lock(), Instant::now());
            let of_requests = state.debt(QuotaLimit::Requests, now);
            state.debt(limit, now).max(of_requests)
        });
        // Cannot truncate: at most DEBT_MAX.
        debts.max().unwrap_or_default().as_millis() as u32
    }

    /// Counts new partitions. Such a request is refused instead of held, because it would have to wait for minutes.
    pub(crate) fn charge_partitions(&self, count: impl FnOnce() -> usize) -> Result<(), ApiError> {
        if self.accounts().is_empty() {
            return Ok(());
        }
        let (limit, count) = (QuotaLimit::NewPartitions, count());
        for account in self.accounts().iter().filter(|_| count > 0) {
            let debt = account.state.lock().debt(limit, Instant::now());
            if !debt.is_zero() {
                let seconds = debt.as_secs() + 1;
                let what = format!("has created too many partitions: try again in {seconds} s");
                return Err(account.exceeded(&what));
            }
        }
        self.charge(limit, count);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seat(accounts: &Accounts, name: &str, rate: u64) -> AccountConnection {
        let mut limits = Limits::default();
        limits[QuotaLimit::ProduceBytes as usize] = Some(rate);
        accounts.enter((QuotaEntity::User, name.to_owned()), limits)
    }

    #[tokio::test(start_paused = true)]
    async fn reconnecting_does_not_let_a_client_exceed_its_rate_quota() {
        let (accounts, start) = (Accounts::default(), Instant::now());
        for number in 0..1000 {
            let wait = QuotaAccounts::of(&[seat(&accounts, "alice", 1000)])
                .charge(QuotaLimit::ProduceBytes, 100);
            // Others come and go, and their accounts are removed.
            seat(&accounts, &number.to_string(), 1);
            tokio::time::sleep(wait).await;
        }
        // The first second is allowed at once, and the last request is paid for afterwards.
        assert_eq!(start.elapsed().as_millis(), 100_000 - 1000 - 100);
        assert!(accounts.ledger.lock().accounts.len() < 100);

        let quota_accounts = QuotaAccounts::of(&[seat(&accounts, "alice", 1000)]);
        quota_accounts.charge(QuotaLimit::ProduceBytes, 4900);
        assert_eq!(quota_accounts.throttle_ms(QuotaLimit::ProduceBytes), 5000);
        seat(&accounts, "alice", 2000);
        assert_eq!(quota_accounts.throttle_ms(QuotaLimit::ProduceBytes), 0);
    }
}
