//! Limits the number of connections, in total and from one address.
//!
//! A connection takes a slot before it has said Hello. If all slots are taken, a few more connections are accepted as
//! pending (`PendingConnections`): a broker of the cluster may stay, a client is refused. So clients cannot lock other
//! brokers out.
//!
//! Connections to the listener for brokers take no slot. They are pending until they have shown the certificate of a node.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_config::SecurityMode;
pub(crate) use highwater_security::failures::origin;
use highwater_transport::{Pending, PendingConnections};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::net::connection::Dialect;
use crate::resources::admission::Share;
use crate::shared::Shared;

/// Maximum number of TLS handshakes of one address that are in progress. Further ones wait.
const HANDSHAKES_MAX: usize = 32;

/// The connection slots of a broker.
#[derive(Debug)]
pub(crate) struct Slots {
    shared: Arc<Shared>,
    taken: Mutex<Taken>,
    pending: Arc<PendingConnections>,
}

/// The slots that are taken. Connections beyond the limits have none.
#[derive(Debug, Default)]
struct Taken {
    total: usize,
    by_origin: HashMap<IpAddr, Origin>,
}

/// The connections of one address.
#[derive(Debug)]
struct Origin {
    connections: usize,
    /// The part of the clients' memory budget that the address can reserve.
    share: Share,
    handshakes: Arc<Semaphore>,
}

/// Counts one open connection until it is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Arc<Slots>,
    origin: IpAddr,
    share: Share,
    /// `None` for a pending connection, of which there are few.
    handshakes: Option<Arc<Semaphore>>,
    pending: Option<Pending>,
}

impl Slots {
    pub(crate) fn new(shared: &Arc<Shared>) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::clone(shared),
            taken: Mutex::default(),
            pending: PendingConnections::new(shared.limits.connections_beyond_max),
        })
    }

    /// Takes a slot for a connection from this address. Returns `None` if the connection must be closed.
    pub(crate) fn take(self: &Arc<Self>, address: IpAddr, dialect: &Dialect) -> Option<Slot> {
        let (shared, origin) = (&self.shared, origin(address));
        let (taken, may_be_broker) = match dialect {
            Dialect::Brokers => (None, true),
            Dialect::Native => (
                self.taken.lock().take(shared, origin),
                shared.config.security_mode() != SecurityMode::On,
            ),
            Dialect::Kafka(_) => (self.taken.lock().take(shared, origin), false),
        };
        let (share, handshakes, pending) = match taken {
            Some((share, handshakes)) => (share, Some(handshakes), None),
            None if !may_be_broker => return None,
            None => {
                let pending = self.pending.register(origin)?;
                (shared.budgets.clients.share(), None, Some(pending))
            }
        };
        shared.connections.fetch_add(1, Ordering::AcqRel);
        shared.metrics.connection_opened();
        Some(Slot {
            slots: Arc::clone(self),
            origin,
            share,
            handshakes,
            pending,
        })
    }
}

impl Taken {
    /// Returns the address's share and its turns for handshakes, or `None` if the limits allow no further connection.
    fn take(&mut self, shared: &Shared, origin: IpAddr) -> Option<(Share, Arc<Semaphore>)> {
        if self.total >= shared.limits.connections_max {
            return None;
        }
        let of_origin = self.by_origin.entry(origin).or_insert_with(|| Origin {
            connections: 0,
            share: shared.budgets.clients.share(),
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
        });
        if of_origin.connections >= shared.limits.connections_per_ip_max {
            return None;
        }
        of_origin.connections += 1;
        self.total += 1;
        Some((of_origin.share.clone(), Arc::clone(&of_origin.handshakes)))
    }

    fn release(&mut self, origin: IpAddr) {
        self.total -= 1;
        if let Some(of_origin) = self.by_origin.get_mut(&origin) {
            of_origin.connections -= 1;
            if of_origin.connections == 0 {
                self.by_origin.remove(&origin);
            }
        }
    }
}

impl Slot {
    /// The part of the clients' memory budget that this connection's address can reserve.
    pub(crate) fn share(&self) -> &Share {
        &self.share
    }

    /// Waits until this connection's address may begin another TLS handshake.
    pub(crate) async fn handshake_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.handshakes.as_ref()?.acquire().await.ok()
    }

    /// Set if the connection exceeds the limits.
    pub(crate) fn pending(&self) -> Option<&Pending> {
        self.pending.as_ref()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if self.pending.is_none() {
            self.slots.taken.lock().release(self.origin);
        }
        let shared = &self.slots.shared;
        shared.connections.fetch_sub(1, Ordering::AcqRel);
        shared.metrics.connection_closed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_addresses_with_the_same_64_bit_prefix_count_as_one_client_address() {
        let of = |text: &str| origin(text.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:1:2:3"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
        assert_ne!(of("10.0.0.1"), of("10.0.0.2"));
    }
}
