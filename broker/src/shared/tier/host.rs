//! The broker as the host of the steps of tiered storage.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Timestamp, TopicId};
use highwater_protocol::messages::TierCommit;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_tier::{Host, StoreError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;

use super::commits::Commits;
use super::owner::Owner;
use super::store::{TierStore, is_of_cluster};
use crate::cluster::lease;
use crate::resources::clock::Clock;
use crate::resources::spawn;

const BLOCKING_AT_ONCE: usize = 16;

tokio::task_local! {
    static SLOT: Cell<Option<OwnedSemaphorePermit>>;
}

/// Runs work in one of the slots, in the order of arrival. A commit gives the slot back: thousands may wait for one batch.
pub(crate) async fn with_slot<T>(slots: &Arc<Semaphore>, work: impl Future<Output = T>) -> T {
    let slot = Arc::clone(slots).acquire_owned().await.ok();
    SLOT.scope(Cell::new(slot), work).await
}

#[derive(Debug)]
pub(crate) struct BrokerHost {
    pub(crate) store: TierStore,
    pub(crate) commits: Commits,
    owner: Arc<Owner>,
    clock: Arc<Clock>,
    blocking: Semaphore,
}

impl BrokerHost {
    pub(super) fn new(
        store: TierStore,
        commits: Commits,
        owner: Arc<Owner>,
        clock: Arc<Clock>,
    ) -> Self {
        Self {
            store,
            commits,
            owner,
            clock,
            blocking: Semaphore::new(BLOCKING_AT_ONCE),
        }
    }
}

impl Host for BrokerHost {
    async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        if !self.store.is_directory() || is_of_cluster(name) {
            return self.store.put(name, parts).await;
        }
        self.confirm_owner().await?;
        self.store.put(name, parts).await?;
        self.confirm_owner().await
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.store.get(name, range).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        self.store.list(prefix).await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.store.delete(name).await
    }

    async fn commit(&self, commit: TierCommit, is_urgent: bool) -> Result<(), ApiError> {
        drop(SLOT.try_with(Cell::take));
        self.commits.commit(commit, is_urgent).await
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _turn = self.blocking.acquire().await;
        match spawn::blocking(work)
            .await
            .map_err(JoinError::try_into_panic)
        {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is stopping, and drops this task next.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    async fn confirm_owner(&self) -> Result<(), StoreError> {
        self.owner.confirm(self).await.map(drop)
    }

    fn is_owner(&self) -> bool {
        self.store.url.is_some() && self.owner.is_owner()
    }

    fn may_expire(&self, topic: TopicId) -> bool {
        let suspect_marks = self.owner.suspect_marks.lock();
        self.store.url.is_none()
            || suspect_marks
                .as_ref()
                .is_some_and(|all| all.may_expire(topic))
    }

    fn proven_round(&self, key: Key) -> Option<u64> {
        self.owner.suspect_marks.lock().as_ref()?.proven_round(key)
    }

    fn stamp(&self) -> Timestamp {
        self.clock.stamp()
    }

    fn expiry(&self) -> ExpiryTime {
        self.clock.expiry()
    }

    fn moment(&self) -> Moment {
        lease::now()
    }

    fn random(&self) -> u64 {
        // The fixed bits of the two halves are in different places.
        let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
        high ^ low
    }
}
