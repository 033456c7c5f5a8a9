//! Counts the connections of producers, so that one address cannot take all slots of the listener.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_security::failures::origin;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// All connections, including those that wait for a slot.
pub(crate) struct Crowd {
    slots: usize,
    slots_per_address: usize,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    connections: usize,
    by_address: HashMap<IpAddr, OfAddress>,
}

struct OfAddress {
    connections: usize,
    permits: Arc<Semaphore>,
}

/// Counts one connection until it is dropped.
pub(super) struct Member {
    crowd: Arc<Crowd>,
    address: IpAddr,
    permits: Arc<Semaphore>,
    turn: OnceCell<OwnedSemaphorePermit>,
}

impl Crowd {
    /// One address gets three fifths of the slots at most.
    pub(crate) fn new(slots: usize, per_address_max: usize) -> Self {
        Self {
            slots,
            slots_per_address: per_address_max.min(slots * 3 / 5),
            open: Mutex::default(),
        }
    }

    pub(super) fn join(self: &Arc<Self>, address: IpAddr) -> Member {
        let address = origin(address);
        let mut open = self.open.lock();
        open.connections += 1;
        let own = open.by_address.entry(address).or_insert_with(|| OfAddress {
            connections: 0,
            permits: Arc::new(Semaphore::new(self.slots_per_address)),
        });
        own.connections += 1;
        Member {
            crowd: Arc::clone(self),
            address,
            permits: Arc::clone(&own.permits),
            turn: OnceCell::new(),
        }
    }
}

impl Member {
    /// Waits until the address may use a slot for this connection. Returns whether it may.
    pub(super) async fn take_turn(&self, within: Duration) -> bool {
        if self.turn.initialized() {
            return true;
        }
        match timeout(within, Arc::clone(&self.permits).acquire_owned()).await {
            Ok(Ok(turn)) => self.turn.set(turn).is_ok(),
            _ => false,
        }
    }

    /// Whether other connections may be waiting for this one to end.
    pub(super) fn is_crowded(&self) -> bool {
        let open = self.crowd.open.lock();
        let own = open.by_address.get(&self.address);
        open.connections > self.crowd.slots
            || own.is_some_and(|own| own.connections > self.crowd.slots_per_address)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let mut open = self.crowd.open.lock();
        open.connections -= 1;
        if let Some(own) = open.by_address.get_mut(&self.address) {
            own.connections -= 1;
            if own.connections == 0 {
                open.by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_that_has_used_up_its_slots_delays_only_its_own_connections() {
        let crowd = Arc::new(Crowd::new(5, 1000));
        let mut busy = Vec::new();
        for has_turn in [true, true, true, false] {
            let member = crowd.join(IpAddr::from([127, 0, 0, 1]));
            assert_eq!(member.take_turn(Duration::ZERO).await, has_turn);
            busy.push(member);
        }
        let other = crowd.join(IpAddr::from([127, 0, 0, 2]));
        assert!(other.take_turn(Duration::ZERO).await);
        assert!(busy[0].is_crowded() && !other.is_crowded());
        drop((busy, other));
        assert!(crowd.open.lock().by_address.is_empty());
    }
}
