//! The store, read through the brokers unless it is not theirs.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_client::{Admin, AdminError, ErrorCode, Timestamp};
use highwater_cluster::moment::Moment;
use highwater_objects::Store;
use highwater_protocol::codec::Reserved;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::messages::{
    RECOVERY_READ_BYTES_MAX, RecoverTierRequest, RecoverTierResponse, RecoveryStep, TierCommit,
};
use highwater_tier::{ApiError, Host, StoreError};

const READS_ONLY: &str = "a recovery only reads the store";
/// Bounds the memory for the listing of a partition.
const NAMES_MAX: usize = 4_000_000;

pub(crate) struct Remote {
    pub(super) admin: Admin,
    pub(super) retry_timeout: Duration,
    /// Another store than the cluster's. Brokers never open a URL that a client names.
    pub(super) other_store: Option<Store>,
    began: Instant,
}

impl Remote {
    pub(crate) fn new(session: &super::Session) -> Self {
        Self {
            admin: session.admin(),
            retry_timeout: session.timeout,
            other_store: None,
            began: Instant::now(),
        }
    }

    pub(super) async fn ask(
        &self,
        step: RecoveryStep,
        name: &str,
        range: Range<u64>,
    ) -> Result<RecoverTierResponse, AdminError> {
        let request = RecoverTierRequest {
            step,
            name: name.to_owned(),
            position: range.start,
            length: (range.end - range.start) as u32,
            reserved: Reserved,
        };
        let began = Instant::now();
        loop {
            match self.admin.ask_any_broker(&request).await {
                Err(error) if error.is_retriable() && began.elapsed() < self.retry_timeout => {}
                result => return result,
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

fn failed(error: impl std::fmt::Display) -> StoreError {
    StoreError::Failed(error.to_string())
}

impl Host for Remote {
    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        if let Some(store) = &self.other_store {
            return match store.get_range(name, range).await {
                Err(highwater_objects::Error::NotFound) => Err(StoreError::NotFound),
                read => read.map_err(failed),
            };
        }
        let mut bytes = Vec::new();
        for from in range.clone().step_by(RECOVERY_READ_BYTES_MAX as usize) {
            let to = range
                .end
                .min(from.saturating_add(RECOVERY_READ_BYTES_MAX.into()));
            let part = self
                .ask(RecoveryStep::Read, name, from..to)
                .await
                .map_err(failed)?;
            bytes.extend_from_slice(&part.bytes.ok_or(StoreError::NotFound)?);
        }
        Ok(bytes.into())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, StoreError> {
        if let Some(store) = &self.other_store {
            return store.list_below(prefix, NAMES_MAX).await.map_err(failed);
        }
        let listed = self
            .ask(RecoveryStep::List, prefix, 0..0)
            .await
            .map_err(failed)?;
        Ok(listed
            .objects
            .into_iter()
            .map(|one| (one.name, one.bytes))
            .collect())
    }

    async fn put(&self, _: &str, _: Vec<Bytes>) -> Result<(), StoreError> {
        Err(failed(READS_ONLY))
    }

    async fn delete(&self, _: &str) -> Result<(), StoreError> {
        Err(failed(READS_ONLY))
    }

    async fn commit(&self, _: TierCommit, _: bool) -> Result<(), ApiError> {
        Err(ApiError {
            code: ErrorCode::InvalidRequest,
            message: READS_ONLY.to_owned(),
        })
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    async fn confirm_owner(&self) -> Result<(), StoreError> {
        Err(failed(READS_ONLY))
    }

    fn is_owner(&self) -> bool {
        false
    }

    fn stamp(&self) -> Timestamp {
        crate::moment::now()
    }

    fn expiry(&self) -> ExpiryTime {
        // A recovery deletes nothing because of its age.
        ExpiryTime::suspended(self.stamp())
    }

    fn moment(&self) -> Moment {
        Moment::from_millis(self.began.elapsed().as_millis() as u64)
    }

    fn random(&self) -> u64 {
        uuid::Uuid::new_v4().as_u64_pair().1
    }
}
