//! The result of a call that may have to wait, and what its connection must respect meanwhile.
//!
//! A call has its effects before it returns, so the requests of a connection take effect in their order. A call that cannot do
//! that returns a [`Barrier`], and the connection begins no other request until the barrier opens.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join};
use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::Outlook;
use tokio::sync::oneshot;

use crate::resources::spawn::{RequestClass, is_on_worker_pool};
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// A result that is there, or will be.
pub(crate) enum Eventual<T> {
    Ready(T),
    Pending(Pending<T>),
}

/// Work that ends with a result.
pub(crate) struct Pending<T> {
    work: BoxFuture<'static, T>,
    /// The memory that the request holds until then.
    pub(crate) held_bytes: usize,
    pub(crate) barrier: Option<Barrier>,
    /// It waits for records that may never come, and not for the disk, the tier or a session.
    pub(crate) is_long_poll: bool,
    /// It is applied last, so that whatever is made of the result is made on the pool too.
    offload: Option<Box<Offload>>,
}

/// The worker pool that polls some work.
struct Offload {
    shared: Arc<Shared>,
    class: RequestClass,
    /// With this, the work stays on its thread until the fetch session has many partitions to read.
    outlook: Option<Outlook>,
}

/// A future that completes when the next request of the connection may begin.
#[derive(Debug)]
pub(crate) struct Barrier {
    opened: oneshot::Receiver<Infallible>,
    /// It opens only with the result, for which the client can set any timeout.
    pub(crate) awaits_result: bool,
}

impl Barrier {
    /// A barrier, and the guard that opens it when it is dropped.
    fn new() -> (Self, impl Send) {
        let (guard, opened) = oneshot::channel();
        (
            Self {
                opened,
                awaits_result: false,
            },
            guard,
        )
    }
}

impl Future for Barrier {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.opened.poll_unpin(context).map(|_| ())
    }
}

impl<T: Send + 'static> Eventual<T> {
    /// The result of work whose effects are over, or need no order.
    pub(crate) fn pending(
        work: impl Future<Output = T> + Send + 'static,
        held_bytes: usize,
    ) -> Self {
        Self::Pending(Pending::new(work, held_bytes))
    }

    /// The same for a wait for new records.
    pub(crate) fn long_poll(
        work: impl Future<Output = T> + Send + 'static,
        held_bytes: usize,
    ) -> Self {
        Self::Pending(Pending {
            is_long_poll: true,
            ..Pending::new(work, held_bytes)
        })
    }

    /// The result of work that the next request of the connection must not overlap.
    pub(crate) fn exclusive(
        work: impl Future<Output = T> + Send + 'static,
        held_bytes: usize,
    ) -> Self {
        let (mut barrier, guard) = Barrier::new();
        barrier.awaits_result = true;
        Self::Pending(Pending {
            barrier: Some(barrier),
            ..Pending::new(work.inspect(move |_| drop(guard)), held_bytes)
        })
    }

    /// The result of a call that has to wait before it has its effects. The barrier opens when it has had them.
    pub(crate) fn delayed(
        call: impl Future<Output = Self> + Send + 'static,
        held_bytes: usize,
    ) -> Self {
        let (barrier, guard) = Barrier::new();
        let work = async move {
            // Some work takes its place in a queue only at its first poll, and the next request must not overtake it there.
            let rest = match call.await.polled_once() {
                Self::Ready(result) => return result,
                Self::Pending(rest) => rest,
            };
            debug_assert!(rest.offload.is_none(), "only a whole call is offloaded");
            let pass_on = async move {
                if let Some(barrier) = rest.barrier {
                    barrier.await;
                }
                drop(guard);
            };
            join(rest.work, pass_on).await.0
        };
        Self::Pending(Pending {
            barrier: Some(barrier),
            ..Pending::new(work, held_bytes)
        })
    }

    /// Makes a call on a worker pool, because it is too much work for a network thread.
    pub(crate) fn offloaded(
        shared: &Arc<Shared>,
        class: RequestClass,
        held_bytes: usize,
        call: impl FnOnce(&Arc<Shared>) -> Self + Send + 'static,
    ) -> Self {
        let own = Arc::clone(shared);
        Self::delayed(async move { call(&own) }, held_bytes).on_pool(shared, class, None)
    }

    /// Makes a call that reads in a fetch session. It stays on the network thread, where it is answered sooner, unless and
    /// until the session has many partitions to read. `outlook` is `None` for a small session.
    pub(crate) fn in_session(
        shared: &Arc<Shared>,
        class: RequestClass,
        outlook: Option<Outlook>,
        call: impl FnOnce(&Arc<Shared>) -> Self + Send + 'static,
    ) -> Self {
        let Some(mut outlook) = outlook.filter(|_| !is_on_worker_pool()) else {
            return call(shared);
        };
        if is_busy(&shared.cluster, &mut outlook) {
            let held_bytes = outlook.partitions() * super::fetch::PARTITION_BYTES;
            return Self::offloaded(shared, class, held_bytes, call);
        }
        call(shared).on_pool(shared, class, Some(outlook))
    }

    /// Moves the work that is left to a worker pool.
    pub(crate) fn continued_on_pool(self, shared: &Arc<Shared>, class: RequestClass) -> Self {
        self.on_pool(shared, class, None)
    }

    /// Work on a pool stays there. If it waited for a second thread while it kept its first, the pool could deadlock.
    fn on_pool(
        mut self,
        shared: &Arc<Shared>,
        class: RequestClass,
        outlook: Option<Outlook>,
    ) -> Self {
        if let Self::Pending(pending) = &mut self
            && !is_on_worker_pool()
        {
            let shared = Arc::clone(shared);
            pending.offload = Some(Box::new(Offload {
                shared,
                class,
                outlook,
            }));
        }
        self
    }

    /// Polls the future once, with a no-op waker. No wake-up is lost, because the task that awaits the result polls it again.
    pub(crate) fn polled_once(mut self) -> Self {
        if let Self::Pending(pending) = &mut self
            && pending.offload.is_none()
            && let Some(result) = pending.work.as_mut().now_or_never()
        {
            return Self::Ready(result);
        }
        self
    }

    /// Turns the result into another one, as soon as it is there and on the same thread.
    pub(crate) fn map<U: Send + 'static>(
        self,
        shared: &Arc<Shared>,
        convert: impl FnOnce(&Shared, T) -> U + Send + 'static,
    ) -> Eventual<U> {
        match self {
            Self::Ready(result) => Eventual::Ready(convert(shared, result)),
            Self::Pending(pending) => {
                let shared = Arc::clone(shared);
                Eventual::Pending(pending.map(move |result| convert(&shared, result)))
            }
        }
    }

    /// The same result, for a request that holds so many more bytes while it waits.
    pub(crate) fn holding(mut self, bytes: usize) -> Self {
        if let Self::Pending(pending) = &mut self {
            pending.held_bytes += bytes;
        }
        self
    }

    /// The future of the result, for a caller that respects the barrier, or sends no other request meanwhile. `failed` gives
    /// the result if the work panics on its pool, or the runtime ends.
    pub(crate) fn into_work(self, failed: fn() -> T) -> BoxFuture<'static, T> {
        match self {
            Self::Ready(result) => Box::pin(ready(result)),
            Self::Pending(Pending {
                work,
                offload: None,
                ..
            }) => work,
            Self::Pending(Pending {
                work,
                offload: Some(offload),
                ..
            }) => Box::pin(
                offload
                    .drive(work)
                    .map(move |result| result.unwrap_or_else(failed)),
            ),
        }
    }

    /// Waits for the result, for a caller that sends no other request meanwhile.
    ///
    /// # Errors
    /// `Internal` if the work has failed on its pool.
    pub(crate) async fn wait(self) -> Result<T, ApiError> {
        match self {
            Self::Ready(result) => Ok(result),
            Self::Pending(pending) => {
                let failed = || {
                    Err(ApiError::new(
                        ErrorCode::Internal,
                        "the request has failed on its worker pool",
                    ))
                };
                Eventual::Pending(pending.map(Ok)).into_work(failed).await
            }
        }
    }
}

impl<T: Send + 'static> Pending<T> {
    fn new(work: impl Future<Output = T> + Send + 'static, held_bytes: usize) -> Self {
        Self {
            work: Box::pin(work),
            held_bytes,
            barrier: None,
            is_long_poll: false,
            offload: None,
        }
    }

    fn map<U: 'static>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Pending<U> {
        Pending {
            work: Box::pin(self.work.map(convert)),
            held_bytes: self.held_bytes,
            barrier: self.barrier,
            is_long_poll: self.is_long_poll,
            offload: self.offload,
        }
    }
}

impl Offload {
    async fn drive<T: Send + 'static>(self, mut work: BoxFuture<'static, T>) -> Option<T> {
        if let Some(mut outlook) = self.outlook {
            let while_quiet =
                poll_fn(
                    |context| match is_busy(&self.shared.cluster, &mut outlook) {
                        true => Poll::Ready(None),
                        false => work.as_mut().poll(context).map(Some),
                    },
                );
            if let Some(result) = while_quiet.await {
                return Some(result);
            }
        }
        self.shared
            .resources
            .worker_pools
            .of(self.class)
            .drive(work)
            .await
    }
}

/// Without the lease, each partition of a consumer gets an error.
fn is_busy(cluster: &Cluster, outlook: &mut Outlook) -> bool {
    outlook.is_busy() || !cluster.lease.is_valid()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use highwater_protocol::ids::{PartitionId, TopicId};
    use highwater_replica::dirty_keys::DirtyKeys;

    use super::*;
    use crate::EmbeddedBroker;

    fn pending<T>(eventual: &mut Eventual<T>) -> &mut Pending<T> {
        match eventual {
            Eventual::Ready(_) => panic!("the result is there already"),
            Eventual::Pending(pending) => pending,
        }
    }

    #[tokio::test]
    async fn a_barrier_opens_after_the_effects_of_its_call_and_before_the_result() {
        let [(begin, begun), (append, appended), (commit, committed)] =
            [(); 3].map(|()| oneshot::channel::<()>());
        let append_later = async {
            appended.await.unwrap();
            Eventual::pending(committed.map(Result::unwrap), 0)
        };
        let call = async {
            begun.await.unwrap();
            Eventual::delayed(append_later, 0)
        };
        let mut request = Eventual::delayed(call, 0);
        let mut barrier = pending(&mut request).barrier.take().unwrap();
        let mut work = request.into_work(|| unreachable!());
        for step in [begin, append] {
            assert!(work.as_mut().now_or_never().is_none());
            assert!((&mut barrier).now_or_never().is_none());
            step.send(()).unwrap();
        }
        tokio::select! {
            () = &mut work => panic!("nothing is committed"),
            () = barrier => commit.send(()).unwrap(),
        }
        work.await;
    }

    #[tokio::test]
    async fn the_long_poll_of_a_large_session_moves_to_a_pool_when_many_partitions_progress() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        for (marked, stays) in [(Outlook::FEW, true), (Outlook::FEW + 1, false)] {
            let marks = Arc::<DirtyKeys>::default();
            let outlook = Outlook::of(2 * Outlook::FEW, &marks, || 0);
            let long_poll =
                |_: &Arc<Shared>| Eventual::pending(async { thread::current().id() }, 0);
            let read = Eventual::in_session(shared, RequestClass::Consumers, outlook, long_poll);
            let mut encoded = read.map(shared, |_, reader| [reader, thread::current().id()]);
            assert!(pending(&mut encoded).barrier.is_none());
            for number in 0..marked as u32 {
                marks.mark((TopicId::from_bytes([1; 16]), PartitionId::new(number)));
            }
            let threads = encoded.into_work(|| unreachable!()).await;
            assert_eq!(threads.map(|one| one == thread::current().id()), [stays; 2]);
        }
        broker.shutdown().await.unwrap();
    }
}
