//! Logs clients that this broker cannot serve, mostly because they use another protocol than their port has, or an older
//! version of it. Such a client shows its user no more than a lost connection. One message for each client is enough, because it
//! connects again and again.

use std::collections::HashMap;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::warn;

/// Interval of the warnings about clients from one address.
const QUIET: Duration = Duration::from_secs(10 * 60);

/// Maximum number of addresses with a warning in this time. Clients from others are only counted.
const ADDRESSES_MAX: usize = 50;

/// Logs a warning for each client, and counts the others.
#[derive(Debug, Default)]
pub(crate) struct ForeignPeers {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    warned: HashMap<IpAddr, Instant>,
    suppressed: u64,
}

impl State {
    /// Whether to warn about a client from this address: then the number of those since the last warning.
    fn note(&mut self, address: IpAddr, now: Instant) -> Option<u64> {
        let is_recent = |at: &Instant| now.duration_since(*at) < QUIET;
        let is_known = self.warned.get(&address).is_some_and(is_recent);
        if !is_known && self.warned.len() >= ADDRESSES_MAX {
            self.warned.retain(|_, at| is_recent(at));
        }
        if is_known || self.warned.len() >= ADDRESSES_MAX {
            self.suppressed += 1;
            return None;
        }
        self.warned.insert(address, now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

impl ForeignPeers {
    /// Records a client whose connection is closed. `reason` says what to do about it.
    pub(crate) fn note(&self, address: SocketAddr, reason: &impl Display) {
        let noted = self.state.lock().note(address.ip(), Instant::now());
        if let Some(suppressed) = noted {
            warn!(%address, suppressed, "closed the connection of a client: {reason}");
        }
    }
}

#[cfg(test)]
#[path = "foreign_tests.rs"]
mod tests;
