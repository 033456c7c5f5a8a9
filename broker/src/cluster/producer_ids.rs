//! Producer ids, for idempotent and for transactional producers.
//!
//! The controller allocates them in blocks, through the metadata, and never twice. A broker
//! requests a block for its first producer, and whenever a block is used up. The rest of a block is
//! lost at a shutdown, because its position is only in memory.
//!
//! Coordinators of transactions decide without waiting, so ids are lent to them from those at hand.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::ProducerId;
use highwater_replica::api_error::ApiError;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::debug;

/// Pause after the controller did not allocate a block.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A block of ids that only this broker uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerIdBlock {
    pub(crate) first: ProducerId,
    pub(crate) count: u32,
}

/// Requests a block. The future must complete within a limited time.
pub(crate) type BlockSource =
    Box<dyn Fn() -> BoxFuture<'static, Result<ProducerIdBlock, ApiError>> + Send + Sync>;

/// A broker that coordinates transactions requests the next block when fewer ids than this are left.
const LEFT_MIN: u64 = 100;

/// Assigns producer ids.
pub(crate) struct ProducerIds {
    /// Ids that were not assigned yet.
    left: Mutex<VecDeque<Range<u64>>>,
    /// Notified when few are left.
    few_left: Notify,
    /// Held while a block is requested.
    requesting: tokio::sync::Mutex<()>,
    source: BlockSource,
}

impl fmt::Debug for ProducerIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProducerIds")
            .field("left", &self.left)
            .finish_non_exhaustive()
    }
}

impl ProducerIds {
    pub(crate) fn new(source: BlockSource) -> Self {
        Self {
            left: Mutex::default(),
            few_left: Notify::new(),
            requesting: tokio::sync::Mutex::default(),
            source,
        }
    }

    /// Returns the next id. All callers wait for the same pending block.
    pub(crate) async fn next(&self) -> Result<ProducerId, ApiError> {
        loop {
            if let Some(id) = self.take() {
                return Ok(id);
            }
            self.request(1).await?;
        }
    }

    /// Lends an id to a decision that may need one, and must not wait. `decide` returns whether it took the id; otherwise
    /// another decision gets it.
    pub(crate) fn lend<T>(&self, decide: impl FnOnce(Option<ProducerId>) -> (T, bool)) -> T {
        let id = self.take();
        let (result, was_taken) = decide(id);
        if let Some(id) = id.filter(|_| !was_taken) {
            self.left.lock().push_front(id.get()..id.get() + 1);
        }
        if self.count() < LEFT_MIN {
            self.few_left.notify_one();
        }
        result
    }

    /// Requests blocks before the ids are used up, for as long as this broker lends ids.
    pub(crate) async fn keep_some(&self) {
        loop {
            self.few_left.notified().await;
            while let Err(error) = self.request(LEFT_MIN).await {
                debug!(code = %error.code, message = error.message, "no producer ids for transactions; trying again");
                sleep(RETRY_AFTER).await;
            }
        }
    }

    fn take(&self) -> Option<ProducerId> {
        let mut left = self.left.lock();
        let first = left.front_mut()?;
        let id = first.start;
        first.start += 1;
        if first.is_empty() {
            left.pop_front();
        }
        Some(ProducerId::new(id))
    }

    fn count(&self) -> u64 {
        let left = self.left.lock();
        left.iter().map(|ids| ids.end - ids.start).sum()
    }

    /// Requests a block, unless this many ids are left.
    async fn request(&self, enough: u64) -> Result<(), ApiError> {
        let _requesting = self.requesting.lock().await;
        if self.count() < enough {
            let block = ids((self.source)().await?)?;
            self.left.lock().push_back(block);
        }
        Ok(())
    }
}

fn ids(block: ProducerIdBlock) -> Result<Range<u64>, ApiError> {
    let first = block.first.get();
    match first.checked_add(block.count.into()) {
        Some(end) if first < end && i64::try_from(end).is_ok() => Ok(first..end),
        _ => Err(ApiError {
            code: ErrorCode::Internal,
            message: format!("there is no producer id in {block:?}"),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use crate::access::tests::eventually;

    fn source(calls: &Arc<AtomicU64>, count: u32, fail_at: u64) -> BlockSource {
        let calls = Arc::clone(calls);
        Box::new(move || {
            let call = calls.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                tokio::task::yield_now().await;
                if call == fail_at {
                    let (code, message) = (ErrorCode::Busy, "not now".to_owned());
                    return Err(ApiError { code, message });
                }
                let first = ProducerId::new(call * 100);
                Ok(ProducerIdBlock { first, count })
            })
        })
    }

    #[tokio::test]
    async fn concurrent_callers_get_unique_producer_ids_and_each_id_block_is_requested_once() {
        let calls = Arc::new(AtomicU64::new(0));
        let ids = Arc::new(ProducerIds::new(source(&calls, 10, u64::MAX)));
        let tasks: Vec<_> = (0..35)
            .map(|_| {
                let ids = Arc::clone(&ids);
                tokio::spawn(async move { ids.next().await.unwrap().get() })
            })
            .collect();
        let mut given = BTreeSet::new();
        for task in tasks {
            assert!(given.insert(task.await.unwrap()));
        }
        assert_eq!(calls.load(Ordering::Relaxed), 4);
        let expected = (0..3u64).flat_map(|block| block * 100..block * 100 + 10);
        assert!(expected.chain(300..305).eq(given));
    }

    #[tokio::test]
    async fn a_failed_request_for_a_producer_id_block_is_retried_on_the_next_call() {
        let calls = Arc::new(AtomicU64::new(0));
        let ids = ProducerIds::new(source(&calls, 1, 1));
        assert_eq!(ids.next().await.unwrap().get(), 0);
        assert_eq!(ids.next().await.unwrap_err().code, ErrorCode::Busy);
        assert_eq!(ids.next().await.unwrap().get(), 200);
        let empty = ProducerIds::new(source(&calls, 0, u64::MAX));
        assert_eq!(empty.next().await.unwrap_err().code, ErrorCode::Internal);
    }
    #[tokio::test]
    async fn a_producer_id_that_was_offered_but_not_used_is_offered_to_the_next_caller() {
        let calls = Arc::new(AtomicU64::new(0));
        let ids = Arc::new(ProducerIds::new(source(&calls, 100, 0)));
        let kept = Arc::clone(&ids);
        let keeping = tokio::spawn(async move { kept.keep_some().await });
        let lend = |takes| ids.lend(|id| (id.map(ProducerId::get), takes));
        assert_eq!(lend(true), None, "and requests a block");
        // The first request fails, and is repeated.
        eventually("a block comes", async || ids.count() > 0).await;
        let lent = [false, false, true, true].map(lend);
        assert_eq!(lent, [100, 100, 100, 101].map(Some));
        keeping.abort();
    }
}
