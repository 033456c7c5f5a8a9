//! Runs the handlers of a concurrent consumer.
//!
//! It takes a record from the consumer only when a handler is free and no earlier record can start. So it reads ahead only as far
//! as the order of records forces it to.

use std::collections::HashMap;
use std::error::Error;
use std::future::poll_fn;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::ids::{Offset, PartitionId, TopicName};
use highwater_protocol::messages::TopicPartition;
use tokio::task::{self, AbortHandle, JoinError, JoinSet};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout};
use tracing::warn;

use super::hand_over::COMMIT_WITHIN;
use super::schedule::{Owned, Schedule, Starting, Ticket};
use super::{Consumer, ConsumerBuilder, Delivery, Marker, OrderBy};
use crate::error::ConsumeError;
use crate::reader::ReadRecord;
use crate::runtimes::need_runtime;

/// What a record costs besides its key, value and headers.
const RECORD_BYTES: usize = 256;

/// The number of a partition's records that may wait for each handler.
const WAITING_PER_HANDLER: usize = 16;

type Failure = Box<dyn Error + Send + Sync>;
pub(super) type Handling = BoxFuture<'static, Result<(), Failure>>;
type Handler<'a> = &'a mut (dyn FnMut(ReadRecord) -> Handling + Send);

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) handlers: usize,
    pub(super) order: OrderBy,
    pub(super) buffer_bytes: usize,
    pub(super) drain_timeout: Duration,
}

/// A record whose handler runs.
struct Running {
    ticket: Ticket,
    marker: Marker,
    topic: TopicName,
    partition: PartitionId,
    offset: Offset,
    since: Instant,
    task: AbortHandle,
}

impl Running {
    fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }
}

struct Workers<'a> {
    consumer: Consumer,
    handler: Handler<'a>,
    limits: Limits,
    schedule: Schedule<Delivery>,
    key_queues: RandomState,
    tasks: JoinSet<Result<(), Failure>>,
    running: HashMap<task::Id, Running>,
    handler_timeout: Duration,
    looks: Interval,
    /// When the consumer was last seen outside of its group. A handler may wait for the cluster as long as that is away.
    cut_off_at: Instant,
    is_stopping: bool,
    /// The first failure. No record is started after it, because it might be the successor of the failed one.
    failure: Option<ConsumeError>,
}

pub(super) fn run<'a>(
    builder: ConsumerBuilder,
    limits: Limits,
    mut stop: BoxFuture<'static, ()>,
    handler: Handler<'a>,
) -> BoxFuture<'a, Result<(), ConsumeError>> {
    Box::pin(async move {
        // Before `stop` is polled, which may need a runtime too.
        need_runtime().map_err(|error| builder.cannot_join(error.into()))?;
        let consumer = tokio::select! {
            biased;
            () = &mut stop => return Ok(()),
            consumer = builder.for_handlers().build() => consumer?,
        };
        let mut workers = Workers::new(consumer, limits, handler);
        poll_fn(|cx| {
            workers.is_stopping |= stop.as_mut().poll(cx).is_ready();
            let _ = workers.poll_work(cx);
            if workers.is_stopping {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        let _ = timeout(limits.drain_timeout, poll_fn(|cx| workers.poll_work(cx))).await;
        workers.close().await
    })
}

impl<'a> Workers<'a> {
    fn new(consumer: Consumer, limits: Limits, handler: Handler<'a>) -> Self {
        let handler_timeout = consumer.group.member.lock().profile().rebalance_timeout;
        let pause = (handler_timeout / 4).clamp(Duration::from_millis(1), Duration::from_secs(1));
        let mut looks = interval(pause);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let waiting_max = limits.handlers.saturating_mul(WAITING_PER_HANDLER);
        Self {
            consumer,
            handler,
            limits,
            schedule: Schedule::new(limits.buffer_bytes as u64, waiting_max),
            key_queues: RandomState::new(),
            tasks: JoinSet::new(),
            running: HashMap::new(),
            handler_timeout,
            looks,
            cut_off_at: Instant::now(),
            is_stopping: false,
            failure: None,
        }
    }

    /// Does all that can be done now. It is ready when it is stopping and no handler runs.
    fn poll_work(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            while let Poll::Ready(Some(ended)) = self.tasks.poll_join_next_with_id(cx) {
                self.on_end(ended);
            }
            while self.looks.poll_tick(cx).is_ready() {
                self.cancel_hanging();
            }
            if self.start_handlers() {
                continue;
            }
            for ((key, ownership_epoch), is_paused) in self.schedule.take_pauses() {
                self.consumer
                    .set_paused_while_owned(key, ownership_epoch, is_paused);
            }
            if self.is_stopping && self.running.is_empty() {
                return Poll::Ready(());
            }
            let has_capacity =
                self.running.len() < self.limits.handlers && self.schedule.has_capacity();
            if has_capacity && !self.is_stopping {
                match ready!(self.poll_delivery(cx)) {
                    Ok(Some(delivery)) => self.add(delivery),
                    Ok(None) => self.is_stopping = true,
                    Err(error) => self.on_error(error),
                }
                continue;
            }
            let error = ready!(self.consumer.poll_standby(cx));
            if self.failure.is_some() {
                // The consumer may report the same error for ever.
                return Poll::Pending;
            }
            self.fail(error);
        }
    }

    fn poll_delivery(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Delivery>, ConsumeError>> {
        if !ready!(self.consumer.poll_call(cx))? {
            return Poll::Ready(Ok(None));
        }
        self.consumer.poll_record(cx, true)
    }

    fn on_error(&mut self, error: ConsumeError) {
        if self.consumer.intake.take_skipped() {
            warn!(group = self.consumer.group(), %error, "a damaged batch is skipped");
        } else {
            self.fail(error);
        }
    }

    fn fail(&mut self, error: ConsumeError) {
        self.is_stopping = true;
        if self.failure.is_some() {
            warn!(group = self.consumer.group(), %error, "a further failure while the consumer stops");
        } else {
            self.failure = Some(error);
        }
    }

    fn add(&mut self, delivery: Delivery) {
        let Some(owned) = delivery.owned() else {
            return;
        };
        // Without the ownership, so that a partition that comes back waits for its earlier handlers.
        let key_queue = match (self.limits.order, &delivery.key) {
            (OrderBy::Partition, _) => Some(self.key_queues.hash_one(owned.0)),
            (OrderBy::Key, Some(key)) => Some(self.key_queues.hash_one((owned.0, key))),
            (OrderBy::Key, None) | (OrderBy::Nothing, _) => None,
        };
        let headers = delivery.headers.iter();
        let headers = headers.map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len));
        let fields = [&delivery.key, &delivery.value].into_iter().flatten();
        let bytes = RECORD_BYTES + fields.map(bytes::Bytes::len).chain(headers).sum::<usize>();
        self.schedule.add(owned, key_queue, bytes as u64, delivery);
    }

    /// Returns whether it has started any.
    fn start_handlers(&mut self) -> bool {
        let before = self.running.len();
        let (group, is_stopping) = (&self.consumer.group, self.is_stopping);
        let starting = |(key, ownership_epoch): Owned| {
            let (mut member, now) = (group.member.lock(), Instant::now());
            if member.decide_use(key, ownership_epoch, now) && !is_stopping {
                Starting::Everything
            } else if member.owns(key, ownership_epoch) {
                Starting::Gaps
            } else {
                Starting::Nothing
            }
        };
        while self.failure.is_none()
            && self.running.len() < self.limits.handlers
            && let Some((ticket, delivery)) = self.schedule.start(starting)
        {
            let (record, marker) = delivery.into_parts();
            let (topic, partition, offset) =
                (record.topic.clone(), record.partition, record.offset);
            let task = self.tasks.spawn((self.handler)(record));
            let running = Running {
                ticket,
                marker,
                topic,
                partition,
                offset,
                since: Instant::now(),
                task,
            };
            self.running.insert(running.task.id(), running);
        }
        self.running.len() > before
    }

    fn on_end(&mut self, ended: Result<(task::Id, Result<(), Failure>), JoinError>) {
        let (id, result) = ended.unwrap_or_else(|error| (error.id(), Err(error.into())));
        let Some(running) = self.running.remove(&id) else {
            return;
        };
        // Half of the time is left for records that take longer than this one.
        let time = self.limits.drain_timeout.min(self.handler_timeout) / 2;
        let depth = time.as_micros() / running.since.elapsed().as_micros().max(1);
        let depth = usize::try_from(depth).unwrap_or(usize::MAX);
        self.schedule.set_depth(running.ticket, depth);
        self.schedule.finish(running.ticket);
        match result {
            Ok(()) => _ = running.marker.mark(),
            Err(source) => self.fail(ConsumeError::HandlerFailed {
                partition: running.partition(),
                offset: running.offset,
                source: Arc::from(source),
            }),
        }
    }

    fn cancel_hanging(&mut self) {
        let now = Instant::now();
        if !self.consumer.group.member.lock().is_in_touch() {
            self.cut_off_at = now;
        }
        let (after, cut_off_at) = (self.handler_timeout, self.cut_off_at);
        let hangs =
            |one: &mut Running| now - one.since.max(cut_off_at) > after && !one.task.is_finished();
        let hanging: Vec<_> = self.running.extract_if(|_, one| hangs(one)).collect();
        for (_, running) in hanging {
            running.task.abort();
            self.fail(ConsumeError::HandlerTimedOut {
                partition: running.partition(),
                offset: running.offset,
                after,
            });
        }
    }

    async fn close(mut self) -> Result<(), ConsumeError> {
        if !self.running.is_empty() {
            let (group, records) = (self.consumer.group.id(), self.running.len());
            self.fail(ConsumeError::ClosedUnfinished { group, records });
        }
        // The consumer would wait for the records that these hold.
        drop((self.tasks, self.running, self.schedule));
        let closed = self.consumer.close(COMMIT_WITHIN).await;
        self.failure.map_or(closed, Err)
    }
}
