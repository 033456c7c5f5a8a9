//! Connection slots of the admin endpoint.
//!
//! A connection needs a slot as soon as it sends a request other than a health check. If no slot is
//! free, it waits. Until it has a slot it is pending (`PendingConnections`): it has sent nothing yet, has only
//! sent health checks, or is waiting. A health check waits for its peer only before its first byte and in
//! its TLS handshake, and connections that stall elsewhere do not close it there. Clients that occupy all
//! slots, or that open hundreds of connections with half a request, therefore cannot block the health
//! checks of an orchestrator.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_transport::{ConnectionStage, Pending, PendingConnections};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Maximum number of pending connections, unless half the number of slots is more.
const PENDING_MAX: usize = 64;

/// All slots, and the pending connections.
#[derive(Debug)]
pub(super) struct Slots {
    free: Arc<Semaphore>,
    pending: Arc<PendingConnections>,
}

/// The slot of a connection, once it has one.
#[derive(Debug)]
pub(super) struct Slot {
    taken: tokio::sync::Mutex<Option<OwnedSemaphorePermit>>,
    pending: Mutex<Option<Pending>>,
}

impl Slot {
    /// The connection has come this far, which matters while it is pending.
    pub(super) fn reach(&self, stage: ConnectionStage) {
        if let Some(pending) = &*self.pending.lock() {
            pending.reach(stage);
        }
    }
}

impl Slots {
    pub(super) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self {
            free: Arc::new(Semaphore::new(count)),
            pending: PendingConnections::new(PENDING_MAX.max(count / 2)),
        })
    }

    /// Registers a new connection as pending. The connection must end when the token is cancelled.
    pub(super) fn register(&self, address: IpAddr) -> Option<(Arc<Slot>, CancellationToken)> {
        let pending = self.pending.register(address)?;
        let close = pending.close();
        let slot = Slot {
            taken: tokio::sync::Mutex::default(),
            pending: Mutex::new(Some(pending)),
        };
        Some((Arc::new(slot), close))
    }

    /// Waits for a slot unless the connection has one. Returns whether it has one.
    pub(super) async fn take(&self, slot: &Slot, within: Duration) -> bool {
        let mut taken = slot.taken.lock().await;
        if taken.is_none() {
            let free = Arc::clone(&self.free).acquire_owned();
            let waited = tokio::time::timeout(within, free).await;
            *taken = waited.ok().and_then(Result::ok);
        }
        if taken.is_some() {
            *slot.pending.lock() = None;
        }
        taken.is_some()
    }
}
