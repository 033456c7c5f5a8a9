//! What the steps of tiered storage need from the broker that runs them.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Timestamp, TopicId};
use highwater_protocol::messages::TierCommit;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;

/// Why a request to the store has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store has answered that there is no such object.
    #[error("the object does not exist")]
    NotFound,
    /// Anything else. The request may still take effect.
    #[error("{0}")]
    Failed(String),
}

/// The store, the controller, the clock and randomness. Every request ends in a bounded time.
pub trait Host: Send + Sync {
    /// Writes the concatenation of `parts`, within the upload rate. Succeeds only after it has read the object back.
    fn put(
        &self,
        name: &str,
        parts: Vec<Bytes>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Reads a part of an object. The bytes may be wrong, or too few.
    fn get(
        &self,
        name: &str,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Bytes, StoreError>> + Send;

    /// The full names and sizes of all objects at any depth below a prefix that ends with `/`, in any order.
    fn list(
        &self,
        prefix: &str,
    ) -> impl Future<Output = Result<Vec<(String, u64)>, StoreError>> + Send;

    /// Deletes an object.
    fn delete(&self, name: &str) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Changes a pointer. Succeeds once the partition shows the change; after an error it may still take effect. A commit
    /// that is not urgent may wait for others.
    fn commit(
        &self,
        commit: TierCommit,
        is_urgent: bool,
    ) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Runs work that may wait for the disk.
    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send;

    /// Succeeds if a recent look at the store has shown that this cluster owns it.
    fn confirm_owner(&self) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Whether this cluster owns the store, as far as is known.
    fn is_owner(&self) -> bool;

    /// Whether the topic's retention may be applied. A restored setting must not delete what a later one keeps.
    fn may_expire(&self, _: TopicId) -> bool {
        true
    }

    /// A round that a catalog shows to be committed, or zero. `None` until the catalog has been read.
    fn proven_round(&self, _: Key) -> Option<u64> {
        Some(0)
    }

    /// The time to write down.
    fn stamp(&self) -> Timestamp;

    /// The time by which records and catalogs expire.
    fn expiry(&self) -> ExpiryTime;

    /// The monotonic clock.
    fn moment(&self) -> Moment;

    /// A number that does not repeat, on any broker or after a restart.
    fn random(&self) -> u64;
}

/// Sizes and times of uploads and sweeps. No format depends on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The size of a full piece. A piece below an eighth of it may be absorbed by the next one.
    pub piece_bytes: u64,
    /// The size of a block, which is the least that a reader loads.
    pub block_bytes: u64,
    /// While less than this is pending, a round waits twelve intervals.
    pub small_bytes: u64,
    /// This many entries of a manifest become a page.
    pub page_entries: usize,
    /// How long a dead object is kept. Daily work is done after 24 times as long.
    pub sweep_delay: Duration,
    /// The longest pause after a failure.
    pub backoff_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            piece_bytes: 64 << 20,
            block_bytes: 1 << 20,
            small_bytes: 1 << 20,
            page_entries: 256,
            sweep_delay: Duration::from_secs(3600),
            backoff_max: Duration::from_secs(30),
        }
    }
}
