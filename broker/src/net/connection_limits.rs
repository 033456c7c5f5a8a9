//! Limits the number of connections, in total and from one address.
//!
//! A connection takes a slot before it has said Hello. If all slots are taken, a few more connections are accepted as
//! pending (`PendingConnections`): a broker of the cluster may stay, the operator's tools may stay until newer connections
//! need their places, and other clients are refused. So clients lock out neither other brokers nor the operator.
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
use tracing::warn;

use crate::net::connection::Dialect;
use crate::resources::admission::Share;
use crate::resources::seldom::Seldom;
use crate::shared::Resources;
use crate::shared::Shared;

/// Maximum number of TLS handshakes of one address that are in progress. Further ones wait.
const HANDSHAKES_MAX: usize = 32;

/// The connection slots of a broker.
#[derive(Debug)]
pub(crate) struct Slots {
    shared: Arc<Shared>,
    taken: Mutex<Taken>,
    pending: Arc<PendingConnections>,
    /// For the clients' port of a closed cluster, whose connections must not displace those of brokers.
    pending_clients: Arc<PendingConnections>,
    search_for_busiest: Seldom<1>,
    warning: Seldom<60>,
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
            pending: PendingConnections::new(shared.resources.limits.connections_beyond_max),
            pending_clients: PendingConnections::new(
                shared.resources.limits.connections_beyond_max.div_ceil(4),
            ),
            search_for_busiest: Seldom::default(),
            warning: Seldom::default(),
        })
    }

    /// Takes a slot for a connection from this address. Returns `None` if the connection must be closed.
    pub(crate) fn take(self: &Arc<Self>, address: IpAddr, dialect: &Dialect) -> Option<Slot> {
        let (shared, origin) = (&self.shared, origin(address));
        let is_closed = shared.security.mode == SecurityMode::On;
        let (taken, beyond) = match dialect {
            Dialect::Brokers => (None, Some(&self.pending)),
            Dialect::Native if is_closed => {
                (self.take_or_report(origin), Some(&self.pending_clients))
            }
            Dialect::Native => (self.take_or_report(origin), Some(&self.pending)),
            Dialect::Kafka(_) => (self.take_or_report(origin), None),
        };
        let (share, handshakes, pending) = match taken {
            Some((share, handshakes)) => (share, Some(handshakes), None),
            None => {
                let pending = beyond?.register(origin)?;
                (
                    self.share_beyond_limits(origin, dialect),
                    None,
                    Some(pending),
                )
            }
        };
        shared.resources.connections.fetch_add(1, Ordering::AcqRel);
        shared.metrics.connection_opened();
        Some(Slot {
            slots: Arc::clone(self),
            origin,
            share,
            handshakes,
            pending,
        })
    }

    /// Connections beyond the limits give an address no more memory.
    fn share_beyond_limits(&self, origin: IpAddr, dialect: &Dialect) -> Share {
        match (dialect, self.taken.lock().by_origin.get(&origin)) {
            (Dialect::Native, Some(known)) => known.share.clone(),
            _ => self.shared.resources.budgets.clients.share(),
        }
    }

    /// Like [`Taken::take`]. At a limit, it names the address with the most connections, which need not be the refused one.
    fn take_or_report(&self, origin: IpAddr) -> Option<(Share, Arc<Semaphore>)> {
        let mut taken = self.taken.lock();
        let slot = taken.take(&self.shared.resources, origin);
        if slot.is_some() || !self.search_for_busiest.is_due() {
            return slot;
        }
        let all = taken.by_origin.iter();
        let (connections, address) = all.map(|(address, of)| (of.connections, *address)).max()?;
        drop(taken);
        let resources = self.shared.metrics.resources();
        resources.set_busiest_address(address, connections);
        if self.warning.is_due() {
            let limits = &self.shared.resources.limits;
            warn!(
                limit_per_address = limits.connections_per_ip_max,
                limit = limits.connections_max,
                "connections are refused: {address} has {connections} open"
            );
        }
        None
    }
}

impl Taken {
    /// Returns the address's share and its permits for handshakes, or `None` if the limits allow no further connection.
    fn take(&mut self, resources: &Resources, origin: IpAddr) -> Option<(Share, Arc<Semaphore>)> {
        if self.total >= resources.limits.connections_max {
            return None;
        }
        let of_origin = self.by_origin.entry(origin).or_insert_with(|| Origin {
            connections: 0,
            share: resources.budgets.clients.share(),
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
        });
        if of_origin.connections >= resources.limits.connections_per_ip_max {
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
    pub(crate) async fn handshake_permit(&self) -> Option<SemaphorePermit<'_>> {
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
        shared.resources.connections.fetch_sub(1, Ordering::AcqRel);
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
