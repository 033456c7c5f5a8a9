//! Limits the guesses from an address: by default ten at once, then one a second.
//!
//! Accounts are never locked, because strangers could then lock them. For the same reason, a user who has logged in from
//! an address has an allowance of its own there: a neighbour behind the same gateway cannot use it up with other names.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Failures that are allowed at once.
const BURST: u32 = 10;

/// The time after which one failure is forgiven.
const INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of entries in each table.
const ENTRIES_MAX: usize = 10_000;

/// An address, and the hash of a user who has logged in from it.
type Key = (IpAddr, Option<u64>);

/// The recent failures of logins.
#[derive(Debug)]
pub struct Failures {
    burst: u32,
    interval: Duration,
    names: RandomState,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// When all failures will be forgiven.
    forgiven: HashMap<Key, Instant>,
    regulars: HashSet<Key>,
}

impl Default for Failures {
    fn default() -> Self {
        Self::new(BURST, INTERVAL)
    }
}

impl Failures {
    /// Allows `burst` failures at once, at least 1, and then one for each `interval`.
    #[must_use]
    pub fn new(burst: u32, interval: Duration) -> Self {
        Self {
            burst,
            interval,
            names: RandomState::new(),
            state: Mutex::default(),
        }
    }

    /// Whether a login may be checked now.
    pub fn allows(&self, address: IpAddr, user: &str, now: Instant) -> bool {
        let state = self.state.lock();
        let forgiven = state.forgiven.get(&self.key(&state, address, user));
        forgiven.is_none_or(|at| *at <= now + self.interval * (self.burst - 1))
    }

    /// Counts a wrong guess.
    pub fn failed(&self, address: IpAddr, user: &str, now: Instant) {
        let mut state = self.state.lock();
        let key = self.key(&state, address, user);
        if state.forgiven.len() >= ENTRIES_MAX {
            // An attacker with this many addresses gains little if half of them are forgotten.
            let mut capacity = 0..ENTRIES_MAX / 2;
            let forgiven = &mut state.forgiven;
            forgiven.retain(|_, at| *at > now && capacity.next().is_some());
        }
        let at = state.forgiven.entry(key).or_insert(now);
        *at = now.max(*at) + self.interval;
    }

    /// Gives the user an allowance of its own at this address.
    pub fn succeeded(&self, address: IpAddr, user: &str) {
        let key = (origin(address), Some(self.names.hash_one(user)));
        let regulars = &mut self.state.lock().regulars;
        if regulars.len() >= ENTRIES_MAX && !regulars.contains(&key) {
            regulars.clear();
        }
        regulars.insert(key);
    }

    fn key(&self, state: &State, address: IpAddr, user: &str) -> Key {
        let own = (origin(address), Some(self.names.hash_one(user)));
        if state.regulars.contains(&own) {
            own
        } else {
            (own.0, None)
        }
    }
}

/// The address for which a connection counts. With IPv6 that is the network of 64 bits: a single machine can use
/// all of its addresses.
#[must_use]
pub fn origin(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let network = u128::from(address) >> 64 << 64;
            IpAddr::V6(Ipv6Addr::from(network))
        }
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of guesses that are checked at one moment.
    fn guesses(failures: &Failures, address: &str, user: &str, now: Instant) -> usize {
        let address = address.parse().unwrap();
        let evaluated = (0..100).take_while(|_| failures.allows(address, user, now));
        evaluated
            .map(|_| failures.failed(address, user, now))
            .count()
    }

    #[test]
    fn an_address_may_fail_ten_logins_at_once_and_then_one_per_second() {
        let (failures, now) = (Failures::default(), Instant::now());
        assert_eq!(guesses(&failures, "2001:db8::1", "a", now), 10);
        assert_eq!(guesses(&failures, "2001:db8::2", "b", now), 0);
        assert_eq!(guesses(&failures, "2001:db9::1", "a", now), 10);
        assert_eq!(guesses(&failures, "2001:db8::1", "a", now + INTERVAL), 1);
        let later = now + INTERVAL * 1000;
        assert_eq!(guesses(&failures, "2001:db8::1", "a", later), 10);
    }

    #[test]
    fn failed_logins_of_others_at_the_same_address_do_not_lock_out_a_returning_user() {
        let (failures, now) = (Failures::default(), Instant::now());
        failures.succeeded("10.0.0.1".parse().unwrap(), "alice");
        assert_eq!(guesses(&failures, "10.0.0.1", "admin", now), 10);
        failures.succeeded("10.0.0.1".parse().unwrap(), "alice");
        assert_eq!(guesses(&failures, "10.0.0.1", "admin", now), 0);
        assert_eq!(guesses(&failures, "10.0.0.1", "alice", now), 10);
    }

    #[test]
    fn the_tables_of_failed_and_successful_logins_are_bounded() {
        let (failures, now) = (Failures::default(), Instant::now());
        for number in 0..3 * ENTRIES_MAX as u32 {
            let address = IpAddr::from(number.to_be_bytes());
            failures.failed(address, "a", now);
            failures.succeeded(address, "b");
        }
        let state = failures.state.lock();
        assert!(state.forgiven.len().max(state.regulars.len()) <= ENTRIES_MAX);
    }
}
