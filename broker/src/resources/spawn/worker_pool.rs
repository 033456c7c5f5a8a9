//! Runs work beside a thread that others wait for.
//!
//! The work runs on the blocking threads of the caller's runtime. So it can use that runtime's timers and connections, and ends
//! with it.

use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use highwater_config::machine_scale;
use tokio::sync::Notify;

use super::blocking;
use super::permits::Permits;
use crate::resources::machine::Machine;

/// Offloaded requests that a broker works on at once, to be multiplied by [`machine_scale`].
const THREADS: usize = 2;

thread_local! {
    static IS_ON_POOL: Cell<bool> = const { Cell::new(false) };
}

/// Whether the calling thread runs the work of a pool. Such work may block.
pub(crate) fn is_on_worker_pool() -> bool {
    IS_ON_POOL.get()
}

/// Marks its thread until it is dropped, also by a panic: the runtime uses the thread for other work afterwards.
struct OnPool;

impl OnPool {
    fn enter() -> Self {
        IS_ON_POOL.set(true);
        Self
    }
}

impl Drop for OnPool {
    fn drop(&mut self) {
        IS_ON_POOL.set(false);
    }
}

/// Limits how much of such work runs at once, because it builds large responses. The rest waits for a permit.
#[derive(Debug)]
pub(crate) struct WorkerPool {
    permits: Permits,
}

/// Keeps a wake-up that comes while the work is being polled.
#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl WorkerPool {
    pub(crate) fn new(permits: usize) -> Self {
        Self {
            permits: Permits::new(permits),
        }
    }

    /// For the lists and descriptions that clients ask for.
    pub(crate) fn for_requests() -> Self {
        Self::new(THREADS * Machine::take().scale_within_memory(machine_scale()))
    }

    /// The most threads that one pool from [`Self::for_requests`] takes.
    pub(crate) fn threads_max() -> usize {
        THREADS * machine_scale()
    }

    #[cfg(test)]
    pub(crate) fn free_permits(&self) -> usize {
        self.permits.free()
    }

    /// Runs a function. `None` if it panics, or the runtime ends.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let permit = self.permits.take().await?;
        let done = blocking(move || {
            let _running = (permit, OnPool::enter());
            work()
        });
        done.await.ok()
    }

    /// Like [`Self::run`], for each poll of a future. While the future waits, it has neither a permit nor a thread.
    ///
    /// Cancel safety: the future is dropped after its present poll.
    pub(crate) async fn drive<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> Option<T> {
        let mut work = Polled {
            work,
            woken: Arc::default(),
        };
        loop {
            let (rest, polled) = self.run(move || work.once()).await?;
            if let Poll::Ready(output) = polled {
                return Some(output);
            }
            work = rest;
            let woken = Arc::clone(&work.woken);
            woken.0.notified().await;
        }
    }
}

/// A future that moves to another thread for each poll.
struct Polled<T> {
    work: BoxFuture<'static, T>,
    woken: Arc<Woken>,
}

impl<T> Polled<T> {
    fn once(mut self) -> (Self, Poll<T>) {
        let waker = Waker::from(Arc::clone(&self.woken));
        let polled = self.work.as_mut().poll(&mut Context::from_waker(&waker));
        (self, polled)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use futures_util::future::join;
    use tokio::sync::oneshot;

    use super::*;

    const TIME_LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn the_thread_of_the_caller_goes_on_while_the_work_blocks() {
        let worker_pool = WorkerPool::new(1);
        let (begin, has_begun) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let work = worker_pool.run(move || {
            begin.send(()).unwrap();
            released.recv_timeout(TIME_LIMIT)
        });
        let bystander = async move {
            has_begun.await.unwrap();
            release.send(()).unwrap();
        };
        let (outcome, ()) = join(work, bystander).await;
        assert_eq!(outcome, Some(Ok(())));
    }

    #[tokio::test]
    async fn a_future_is_always_polled_aside_and_has_no_permit_while_it_waits() {
        let worker_pool = WorkerPool::new(1);
        let (begin, has_begun) = oneshot::channel::<()>();
        let (release, released) = oneshot::channel::<()>();
        let work = async move {
            let first = thread::current().id();
            begin.send(()).unwrap();
            released.await.unwrap();
            tokio::task::yield_now().await;
            tokio::time::sleep(Duration::from_millis(1)).await;
            [first, thread::current().id()]
        };
        let other = async {
            has_begun.await.unwrap();
            worker_pool.run(move || release.send(()).unwrap()).await
        };
        let both = join(worker_pool.drive(Box::pin(work)), other);
        let (threads, other) = tokio::time::timeout(TIME_LIMIT, both).await.unwrap();
        assert_eq!(other, Some(()));
        assert!(!threads.unwrap().contains(&thread::current().id()));
    }
}
