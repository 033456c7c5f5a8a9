//! Requests that wait until a transaction has ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::request::ProducerRequest;
use crate::shard::Ticket;

/// The most requests that wait for one transactional id, and for all of them together.
const FOR_ONE_MAX: usize = 16;
const FOR_ALL_MAX: usize = 10_000;

/// Held requests, for each transactional id in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Held {
    queues: BTreeMap<Arc<str>, Vec<(Ticket, ProducerRequest)>>,
    ids: BTreeMap<Ticket, Arc<str>>,
}

impl Held {
    /// Adds a request. `false`: too many are held.
    pub(super) fn push(&mut self, id: &Arc<str>, ticket: Ticket, request: ProducerRequest) -> bool {
        let queue = self.queues.entry(Arc::clone(id)).or_default();
        let has_capacity = queue.len() < FOR_ONE_MAX && self.ids.len() < FOR_ALL_MAX;
        if has_capacity {
            queue.push((ticket, request));
            self.ids.insert(ticket, Arc::clone(id));
        } else if queue.is_empty() {
            self.queues.remove(id);
        }
        has_capacity
    }

    /// Removes and returns the requests for a transactional id.
    pub(super) fn take(&mut self, id: &str) -> Vec<(Ticket, ProducerRequest)> {
        let queue = self.queues.remove(id).unwrap_or_default();
        for (ticket, _) in &queue {
            self.ids.remove(ticket);
        }
        queue
    }

    /// Removes a request, if it is held.
    pub(super) fn forget(&mut self, ticket: Ticket) {
        let Some(id) = self.ids.remove(&ticket) else {
            return;
        };
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.retain(|(held, _)| *held != ticket);
            if queue.is_empty() {
                self.queues.remove(&id);
            }
        }
    }

    /// Transactional ids with held requests.
    pub(super) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.queues.keys()
    }
}
