//! The worker pools for requests that are too much work for a network thread.
//!
//! A request waits only for those of its own class, so that a slow list holds up no producer or consumer.

use super::WorkerPool;

/// The kinds of request that have a pool of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestClass {
    /// Lists and descriptions, which cost more as the cluster grows.
    Lists,
    /// Metadata and offsets, which new clients wait for.
    Metadata,
    /// Commits of offsets, and markers.
    Commits,
    Consumers,
    /// The fetches of followers, which producers wait for.
    Followers,
    Producers,
}

impl RequestClass {
    /// The number of variants.
    pub(crate) const COUNT: usize = Self::Producers as usize + 1;
}

/// A pool for each [`RequestClass`].
#[derive(Debug)]
pub(crate) struct WorkerPools([WorkerPool; RequestClass::COUNT]);

impl WorkerPools {
    pub(crate) fn new() -> Self {
        Self(std::array::from_fn(|_| WorkerPool::for_requests()))
    }

    pub(crate) const fn of(&self, class: RequestClass) -> &WorkerPool {
        &self.0[class as usize]
    }
}
