//! Ties the leases of workers to their connection, or to their share session if they are Kafka's clients.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use highwater_coordinator::queues::host::LedQueue;
use parking_lot::Mutex;

use super::Shared;
use crate::cluster::lease;

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// The queues that a connection or a share session has used. Dropping it tells them that its workers are disconnected.
#[derive(Debug, Default)]
pub(crate) struct UsedQueues(Mutex<Option<Used>>);

#[derive(Debug)]
struct Used {
    shared: Weak<Shared>,
    number: u64,
    queues: Vec<Weak<LedQueue>>,
}

impl UsedQueues {
    /// Notes the use of a queue, and returns the number by which queues know the connection or the session.
    pub(crate) fn note(&self, shared: &Arc<Shared>, queue: &Arc<LedQueue>) -> u64 {
        let mut used = self.0.lock();
        let used = used.get_or_insert_with(|| Used {
            shared: Arc::downgrade(shared),
            number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
            queues: Vec::new(),
        });
        let is_same = |known: &Weak<LedQueue>| known.as_ptr() == Arc::as_ptr(queue);
        if !used.queues.iter().any(is_same) {
            used.queues.retain(|known| known.strong_count() > 0);
            used.queues.push(Arc::downgrade(queue));
        }
        used.number
    }

    /// Whether one of its workers holds a lease.
    pub(crate) fn has_leases(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|used| {
            let mut queues = used.queues.iter().filter_map(Weak::upgrade);
            queues.any(|queue| queue.has_leases_on(used.number))
        })
    }
}

impl Drop for Used {
    fn drop(&mut self) {
        // The workers of a broker that stops have not failed.
        if self
            .shared
            .upgrade()
            .is_some_and(|shared| !shared.draining.is_cancelled())
        {
            for queue in self.queues.iter().filter_map(Weak::upgrade) {
                queue.disconnect(self.number, lease::now());
            }
        }
    }
}
