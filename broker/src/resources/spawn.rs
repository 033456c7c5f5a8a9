//! Starts the tasks that no record passes through.
//!
//! tokio compiles its code for a task again for each type of future or closure. These functions box the work and its result,
//! so that all callers share one copy.

mod permits;
mod request_class;
mod worker_pool;

use std::any::Any;
use std::io;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use highwater_transport::build_runtime;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinError, JoinHandle};

pub(crate) use self::request_class::{RequestClass, WorkerPools};
pub(crate) use self::worker_pool::{WorkerPool, is_on_worker_pool};

/// The threads of each network thread for blocking work: reads of cold data and topic changes. Offloaded requests have more on top.
pub(crate) const NETWORK_BLOCKING_THREADS: usize = 16;

/// A result that passes through code which is not generic.
pub(crate) type Erased = Box<dyn Any + Send>;

pub(crate) fn erase<T: Send + 'static>(value: T) -> Erased {
    Box::new(value)
}

/// # Panics
/// If the value has another type.
pub(crate) fn restore<T: 'static>(value: Erased) -> T {
    *value.downcast().expect("the type that was erased")
}

/// Starts a task on the current runtime.
pub(crate) fn here(work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    on(&Handle::current(), work)
}

/// Starts a task on this runtime.
pub(crate) fn on(
    runtime: &Handle,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let work: BoxFuture<'static, ()> = Box::pin(work);
    runtime.spawn(work)
}

/// Starts a task with a result on this runtime. It goes on if the returned future is dropped.
pub(crate) fn returning<T, F>(
    runtime: &Handle,
    work: F,
) -> impl Future<Output = Result<T, JoinError>> + use<T, F>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let work: BoxFuture<'static, Erased> = Box::pin(async move { erase(work.await) });
    runtime.spawn(work).map_ok(restore)
}

/// Starts blocking work on a thread of the current runtime. It goes on if the returned future is dropped.
pub(crate) fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let work: Box<dyn FnOnce() -> Erased + Send> = Box::new(move || erase(work()));
    tokio::task::spawn_blocking(work).map_ok(restore)
}

/// A runtime that a task of another runtime may stop or drop.
#[derive(Debug)]
pub(crate) struct Threads {
    /// `None` after the stop.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl Threads {
    pub(crate) fn start(name: &str, workers: usize, blocking_max: usize) -> io::Result<Self> {
        Self::start_nice(name, workers, blocking_max, 0)
    }

    /// The same, with `nice` added to the nice value of the caller. On Linux each thread has its own.
    pub(crate) fn start_nice(
        name: &str,
        workers: usize,
        blocking_max: usize,
        nice: i32,
    ) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        if nice != 0
            && let Ok(own) = rustix::process::getpriority_process(None)
        {
            // If it is refused, the thread keeps its priority.
            builder.on_thread_start(move || {
                _ = rustix::process::setpriority_process(None, own + nice);
            });
        }
        builder
            .worker_threads(workers)
            .max_blocking_threads(blocking_max)
            .enable_all()
            .thread_name(name);
        let runtime = build_runtime(&mut builder, workers)?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Ends all tasks, and waits for blocking work within the time limit.
    pub(crate) async fn stop(mut self, within: Duration) -> Result<(), JoinError> {
        match self.runtime.take() {
            Some(runtime) => blocking(move || runtime.shutdown_timeout(within)).await,
            None => Ok(()),
        }
    }

    /// As [`Self::stop`], on a thread that may block.
    pub(crate) fn stop_blocking(mut self, within: Duration) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(within);
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // A runtime must not block a thread of another runtime.
            runtime.shutdown_background();
        }
    }
}
