//! Configuration of a consumer that runs a handler for many records at a time.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::ConsumerBuilder;
use super::workers::{self, Limits};
use crate::error::ConsumeError;
use crate::reader::ReadRecord;
use crate::retry::bounded;

/// Which records a [`ConcurrentConsumer`] handles one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OrderBy {
    /// Those of one partition. So at most as many handlers run as the consumer has partitions.
    Partition,
    /// Those of one partition that have the same key. Records without a key are in no order.
    Key,
    /// None of them.
    Nothing,
}

/// A member of a group that runs a handler for many records at a time: see [`ConsumerBuilder::concurrently`].
///
/// ```no_run
/// # async fn f(client: highwater_client::Client) -> Result<(), highwater_client::ConsumeError> {
/// use highwater_client::{OrderBy, ReadRecord, Start};
///
/// async fn bill(order: ReadRecord) -> std::io::Result<()> {
///     println!("{:?}", order.text());
///     Ok(())
/// }
///
/// let orders = client.consumer("billing").topics(["orders"]).start(Start::Beginning);
/// orders.concurrently(64, OrderBy::Key).stop_on(tokio::signal::ctrl_c()).run(bill).await
/// # }
/// ```
///
/// - **Each record is handled at least once.** The group's offset passes a record only when its handler and those of all
///   earlier records of its partition have returned `Ok`. It is committed every second, or as [`Commit::Every`] or
///   [`Commit::Handled`] says.
/// - **It drains.** Before it gives up a partition, and before it stops, it finishes every record up to the last one that it has
///   started, and commits. So only a failure makes the group handle a record twice.
/// - **It outlasts outages**, also one at its start, unless [`ConsumerBuilder::retry_timeout`] sets a limit.
/// - **A handler that fails, panics or hangs stops it**, and the group's offset stays before that record. A handler hangs when
///   it takes longer than [`ConsumerBuilder::rebalance_timeout`] while the group's coordinator can be reached. So retry inside of the
///   handler, and return `Ok` for a record that you set aside.
///
/// The function of [`ConsumerBuilder::on_rebalance`] is called before the draining, while handlers may still run.
///
/// [`Commit::Every`]: crate::Commit::Every
/// [`Commit::Handled`]: crate::Commit::Handled
#[must_use]
pub struct ConcurrentConsumer {
    consumer: ConsumerBuilder,
    limits: Limits,
    stop: BoxFuture<'static, ()>,
}

impl fmt::Debug for ConcurrentConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConcurrentConsumer")
            .field("consumer", &self.consumer)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

impl ConsumerBuilder {
    /// Makes a consumer that runs up to so many handlers at a time, at least one, each as a task of its own.
    pub fn concurrently(self, handlers: usize, order: OrderBy) -> ConcurrentConsumer {
        ConcurrentConsumer {
            consumer: self,
            limits: Limits {
                handlers: handlers.max(1),
                order,
                buffer_bytes: 64 << 20,
                drain_timeout: Duration::from_secs(20),
            },
            stop: Box::pin(std::future::pending()),
        }
    }
}

impl ConcurrentConsumer {
    /// Makes [`Self::run`] drain and return when this future completes. Default: it runs until something fails.
    pub fn stop_on(mut self, stop: impl Future + Send + 'static) -> Self {
        self.stop = Box::pin(async move { drop(stop.await) });
        self
    }

    /// The time for which it waits for handlers when it stops. Then it cancels them, and takes up to 5 s more to commit and to
    /// leave the group. So that this suffices, a partition waits while one of its keys has more records than it can handle in
    /// half of this time, and more than 16. Default: 20 s.
    pub fn drain_timeout(mut self, timeout: Duration) -> Self {
        self.limits.drain_timeout = bounded(timeout);
        self
    }

    /// How far it reads beyond the first unfinished record of each partition, in bytes for all partitions together. One
    /// partition gets at most half. Besides that, it keeps one batch for each partition that it is working on, and what it
    /// has [prefetched](ConsumerBuilder::prefetch_bytes). Default: 64 MiB.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.limits.buffer_bytes = bytes.max(1);
        self
    }

    /// Joins the group, and handles records until it is [told to stop](Self::stop_on) or something fails. In both cases it
    /// waits for the running handlers, commits what is finished, and leaves the group.
    ///
    /// # Errors
    /// [`ConsumeError::HandlerFailed`], [`ConsumeError::HandlerTimedOut`], [`ConsumeError::ClosedUnfinished`], and the errors of
    /// [`ConsumerBuilder::build`], [`Consumer::next_records`](crate::Consumer::next_records) and
    /// [`Consumer::close`](crate::Consumer::close).
    ///
    /// # Cancel safety
    /// Dropping the future cancels the running handlers. What is finished is committed in the background, and the rest is
    /// handled again.
    pub async fn run<H, F, E>(self, mut handler: H) -> Result<(), ConsumeError>
    where
        H: FnMut(ReadRecord) -> F + Send,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let mut handler = move |record| -> workers::Handling {
            let handling = handler(record);
            Box::pin(async move { handling.await.map_err(Into::into) })
        };
        workers::run(self.consumer, self.limits, self.stop, &mut handler).await
    }
}
