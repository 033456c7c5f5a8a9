//! What a broker keeps for the schema registry, besides its coordinator.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use highwater_protocol::messages::CallRegistryResponse;
use parking_lot::RwLock;
use tokio::sync::Semaphore;

/// Size in bytes at which the cache is cleared.
const CACHE_BYTES_MAX: usize = 8 << 20;

type Cached = (Instant, CallRegistryResponse);

#[derive(Debug)]
pub(crate) struct Registry {
    /// Look-ups by id with the time of their response, and the size of all.
    cache: RwLock<(HashMap<String, Cached>, usize)>,
    /// Threads for reading, parsing and comparing: slow work must not hold up quicker work.
    pub(crate) turns: [Arc<Semaphore>; 3],
}

impl Registry {
    pub(crate) fn new() -> Self {
        Self {
            cache: RwLock::default(),
            turns: [2, 1, 2].map(|count| Arc::new(Semaphore::new(count))),
        }
    }

    pub(crate) fn cached(&self, target: &str) -> Option<Cached> {
        self.cache.read().0.get(target).cloned()
    }

    pub(crate) fn remember(&self, target: &str, response: &CallRegistryResponse) {
        // The body may be a slice of a large receive buffer.
        let body = response.body.to_vec().into();
        let entry = (
            Instant::now(),
            CallRegistryResponse {
                body,
                ..response.clone()
            },
        );
        let mut cache = self.cache.write();
        if cache.1 > CACHE_BYTES_MAX {
            *cache = Default::default();
        }
        if cache.0.insert(target.to_owned(), entry).is_none() {
            cache.1 += target.len() + response.body.len() + 512;
        }
    }

    pub(crate) fn forget(&self) {
        *self.cache.write() = Default::default();
    }
}
