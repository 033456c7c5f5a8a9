//! Connections that a server has accepted from strangers, until a request shows whether they may stay.
//!
//! Their number is limited. When it is reached, a new connection closes an older one: of the address that has the
//! most, the oldest at the [`ConnectionStage`] that has the most. A flood therefore closes only connections of its own address.
//! Where a proxy gives all peers one address, it closes only those that are at the stage where it stalls.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// All pending connections.
#[derive(Debug)]
pub struct PendingConnections {
    max: usize,
    list: Mutex<List>,
}

#[derive(Debug, Default)]
struct List {
    next_id: u64,
    /// By age.
    connections: BTreeMap<u64, Entry>,
}

#[derive(Debug)]
struct Entry {
    origin: IpAddr,
    stage: ConnectionStage,
    state: State,
}

/// How far a pending connection has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConnectionStage {
    /// It has sent nothing.
    Silent,
    /// It has sent plain text.
    Plain,
    /// It has begun a TLS handshake.
    Handshake,
    /// It has completed its TLS handshake.
    Encrypted,
}

#[derive(Debug)]
enum State {
    /// The connection must end when this is cancelled.
    Pending(CancellationToken),
    Kept,
    /// Another connection has replaced it, but its socket is not closed yet.
    Closing,
}

/// One of the connections, until this is dropped.
#[derive(Debug)]
pub struct Pending {
    all: Arc<PendingConnections>,
    id: u64,
    close: CancellationToken,
}

impl PendingConnections {
    /// At most `max` connections, and as many that are being closed.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            list: Mutex::default(),
        })
    }

    /// Registers a new connection, and closes another if necessary. Returns `None` if all others are kept, or if
    /// too many are still being closed.
    pub fn register(self: &Arc<Self>, origin: IpAddr) -> Option<Pending> {
        let mut list = self.list.lock();
        if list.connections.len() >= 2 * self.max {
            return None;
        }
        let is_closing = |entry: &&Entry| matches!(entry.state, State::Closing);
        let closing = list.connections.values().filter(is_closing).count();
        if list.connections.len() - closing >= self.max {
            list.close_one()?;
        }
        let (id, close) = (list.next_id, CancellationToken::new());
        list.next_id += 1;
        let entry = Entry {
            origin,
            stage: ConnectionStage::Silent,
            state: State::Pending(close.clone()),
        };
        list.connections.insert(id, entry);
        drop(list);
        let all = Arc::clone(self);
        Some(Pending { all, id, close })
    }
}

impl List {
    /// Returns `None` if all connections are kept.
    fn close_one(&mut self) -> Option<()> {
        let all = self.connections.iter();
        let pending = all.filter(|(_, entry)| matches!(entry.state, State::Pending(_)));
        let (origin, _) = most_common(pending.clone().map(|(id, entry)| (entry.origin, *id)))?;
        let of_origin = pending.filter(|(_, entry)| entry.origin == origin);
        let (_, oldest) = most_common(of_origin.map(|(id, entry)| (entry.stage, *id)))?;
        let closed = self.connections.get_mut(&oldest)?;
        if let State::Pending(close) = std::mem::replace(&mut closed.state, State::Closing) {
            close.cancel();
        }
        Some(())
    }
}

/// The key of most connections, which come by age, and the oldest connection with it. The older wins a tie.
fn most_common<K: Eq + Hash>(connections: impl Iterator<Item = (K, u64)>) -> Option<(K, u64)> {
    let mut groups: HashMap<K, (usize, u64)> = HashMap::new();
    for (key, id) in connections {
        groups.entry(key).or_insert((0, id)).0 += 1;
    }
    groups
        .into_iter()
        .max_by_key(|(_, (count, oldest))| (*count, Reverse(*oldest)))
        .map(|(key, (_, oldest))| (key, oldest))
}

impl Pending {
    /// The connection has come this far.
    pub fn reach(&self, stage: ConnectionStage) {
        if let Some(entry) = self.all.list.lock().connections.get_mut(&self.id) {
            entry.stage = stage;
        }
    }

    /// The connection may stay: no other closes it from now on. It still counts towards the maximum.
    pub fn keep(&self) {
        if let Some(entry) = self.all.list.lock().connections.get_mut(&self.id)
            && matches!(entry.state, State::Pending(_))
        {
            entry.state = State::Kept;
        }
    }

    /// The connection has proved that it is a broker's: it may stay, and no longer counts.
    pub fn release(&self) {
        self.all.list.lock().connections.remove(&self.id);
    }

    /// Cancelled when the connection must end.
    pub fn close(&self) -> CancellationToken {
        self.close.clone()
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn a_connection_flood_evicts_only_connections_from_the_flooding_address() {
        let all = PendingConnections::new(4);
        let honest = all.register(address(1)).unwrap();
        let mut flood = Vec::new();
        for _ in 0..100 {
            flood.push(all.register(address(2)).unwrap());
            flood.retain(|one| !one.close.is_cancelled());
            assert!(flood.len() <= 3);
        }
        assert!(!honest.close.is_cancelled());
        let open: Vec<_> = (0..100).map_while(|_| all.register(address(2))).collect();
        assert_eq!(open.len(), 4, "closing connections have sockets");
    }

    #[test]
    fn a_flood_from_the_same_address_evicts_only_connections_at_its_own_stage() {
        use ConnectionStage::{Encrypted, Handshake, Plain, Silent};
        let stages = [Silent, Plain, Handshake, Encrypted];
        for stalled in stages {
            for passing in stages.into_iter().filter(|stage| *stage != stalled) {
                let all = PendingConnections::new(4);
                let honest = all.register(address(1)).unwrap();
                honest.reach(passing);
                let mut flood = Vec::new();
                for _ in 0..100 {
                    let one = all.register(address(1)).unwrap();
                    one.reach(stalled);
                    flood.push(one);
                    flood.retain(|one| !one.close.is_cancelled());
                }
                assert!(!honest.close.is_cancelled(), "{passing:?}, {stalled:?}");
                assert_eq!(flood.len(), 3);
            }
        }
    }

    #[test]
    fn a_protected_connection_is_not_evicted_at_the_connection_limit() {
        let all = PendingConnections::new(2);
        let first = all.register(address(1)).unwrap();
        let second = all.register(address(1)).unwrap();
        first.keep();
        let third = all.register(address(2)).unwrap();
        assert!(!first.close.is_cancelled() && second.close.is_cancelled());
        third.keep();
        assert!(all.register(address(3)).is_none());
        drop((first, second));
        assert!(all.register(address(3)).is_some());
    }
}
