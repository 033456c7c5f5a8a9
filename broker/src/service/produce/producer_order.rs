//! The order of transactional producers' requests. If a batch has to wait for the coordinator, the later requests of its
//! producer on the same connection wait, too, in their order.
//!
//! An [`OrderTicket`] also carries the transactional id that the coordinator has confirmed for the producer id.

use std::collections::HashMap;
use std::fmt;
use std::hash::BuildHasher;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::FutureExt;
use highwater_protocol::ids::ProducerId;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::unconstrained;

/// Producers without a waiting request are forgotten when a connection has this many.
const PRODUCERS_KEPT: usize = 256;

/// A hash of a transactional id, with a secret key of the connection. The id itself would take more memory.
pub(super) type Fingerprint = u64;

type Held = OwnedMutexGuard<Option<Fingerprint>>;

/// The producers of a connection.
#[derive(Debug, Default)]
pub(crate) struct ProducerOrder {
    /// Held by the request whose turn it is. The lock is fair.
    producers: HashMap<ProducerId, Arc<Mutex<Option<Fingerprint>>>>,
}

/// The place of a request in the queue of its producer. Dropping it lets the next one go on.
pub(super) enum OrderTicket {
    Come(Held),
    Waiting(Pin<Box<dyn Future<Output = Held> + Send>>),
}

impl ProducerOrder {
    pub(super) fn fingerprint(&self, transactional_id: &str) -> Fingerprint {
        self.producers.hasher().hash_one(transactional_id)
    }

    /// Takes the next place in the queue of a producer.
    pub(super) fn enter(&mut self, producer: ProducerId) -> OrderTicket {
        if self.producers.len() >= PRODUCERS_KEPT && !self.producers.contains_key(&producer) {
            self.producers.retain(|_, turn| Arc::strong_count(turn) > 1);
        }
        let turn = Arc::clone(self.producers.entry(producer).or_default());
        if let Ok(held) = Arc::clone(&turn).try_lock_owned() {
            return OrderTicket::Come(held);
        }
        // The first poll takes the place. It must not fail because the task has used up its budget.
        let mut waiting = Box::pin(unconstrained(turn.lock_owned()));
        match waiting.as_mut().now_or_never() {
            Some(held) => OrderTicket::Come(held),
            None => OrderTicket::Waiting(waiting),
        }
    }
}

impl OrderTicket {
    /// Whether no earlier request waits.
    pub(super) const fn has_come(&self) -> bool {
        matches!(self, Self::Come(_))
    }

    /// Whether the turn has come, and the producer id is known to belong to this transactional id.
    pub(super) fn is_confirmed(&self, transactional_id: Fingerprint) -> bool {
        matches!(self, Self::Come(held) if **held == Some(transactional_id))
    }

    /// Remembers the coordinator's confirmation. A producer id never moves to another transactional id.
    pub(super) fn confirm(&mut self, transactional_id: Fingerprint) {
        if let Self::Come(held) = self {
            **held = Some(transactional_id);
        }
    }

    /// Waits for the earlier requests.
    pub(super) async fn come(&mut self) {
        if let Self::Waiting(waiting) = self {
            let held = waiting.await;
            *self = Self::Come(held);
        }
    }
}

impl fmt::Debug for OrderTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.has_come() { "Come" } else { "Waiting" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_of_the_same_producer_run_one_at_a_time_in_arrival_order() {
        let mut order = ProducerOrder::default();
        let [one, two] = [1, 2].map(ProducerId::new);
        let first = order.enter(one);
        let (mut second, gone, mut third) = (order.enter(one), order.enter(one), order.enter(one));
        assert!(first.has_come() && order.enter(two).has_come());
        assert!(second.come().now_or_never().is_none());
        drop((first, gone));
        assert!(
            third.come().now_or_never().is_none(),
            "the second comes first"
        );
        second.come().await;
        assert!(third.come().now_or_never().is_none());
        drop(second);
        third.come().await;
        drop(third);
        for id in 0..10 * PRODUCERS_KEPT as u64 {
            assert!(order.enter(ProducerId::new(id)).has_come());
        }
        assert!(order.producers.len() <= PRODUCERS_KEPT);
    }
}
