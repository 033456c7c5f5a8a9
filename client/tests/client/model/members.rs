//! The life of one member of the group, in one of the styles in which applications consume.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use highwater_client::{
    Client, Commit, ConsumeError, Consumer, ConsumerBuilder, Delivery, OrderBy, PartitionName,
    ReadRecord, Start,
};
use highwater_protocol::random::Random;
use tokio::sync::SetOnce;
use tokio::task::JoinSet;

use super::history::{Event, History};
use super::plan::Through;
use super::readers::Fetching;
use super::timing::{CancelAfter, Work, pause};

pub const GROUP: &str = "g";

/// The shortest session that coordinators accept.
const SHORT_SESSION: Duration = Duration::from_secs(1);

/// Longer than any run that passes.
const LONG: Duration = Duration::from_secs(600);

/// A member asks for no more records while it holds so many.
const HELD_MAX: usize = 100;

#[derive(Debug, Clone, Copy)]
enum Style {
    /// `next_batch`, and one batch at a time.
    Batches,
    /// The `Stream`, with so many handlers.
    Stream(usize),
    /// `next_records`, and a task for each record.
    Records,
    Concurrent {
        order: OrderBy,
        handlers: usize,
        buffer_bytes: usize,
    },
}

#[derive(Debug, Clone, Copy)]
pub struct Membership {
    pub through: Through,
    style: Style,
    commit: Commit,
    has_short_session: bool,
    fetching: Fetching,
    work_millis_max: usize,
    /// The handling of a record fails after so many others, in the styles that can report that.
    fails_after: Option<usize>,
    /// The time to close or to drain.
    stop_within: Duration,
    /// Chooses the calls and the delays.
    seed: u64,
}

impl Membership {
    pub fn random(random: &mut Random, is_calm: bool) -> Self {
        let style = match random.below(6) {
            0 => Style::Batches,
            1 => Style::Stream(*random.one_of(&[2, 16])),
            2 => Style::Records,
            _ => Style::Concurrent {
                order: *random.one_of(&[
                    OrderBy::Partition,
                    OrderBy::Key,
                    OrderBy::Key,
                    OrderBy::Nothing,
                ]),
                handlers: *random.one_of(&[1, 3, 32]),
                buffer_bytes: *random.one_of(&[1, 4 << 10, 64 << 20]),
            },
        };
        let every =
            Commit::Every(*random.one_of(&[Duration::ZERO, Duration::from_millis(20), LONG]));
        let fails_after = random.below(60);
        Self {
            through: if is_calm {
                Through::Steady
            } else {
                Through::random(random)
            },
            style,
            commit: match style {
                Style::Stream(_) => Commit::Handled,
                _ => *random.one_of(&[Commit::Manual, every, Commit::Handled]),
            },
            has_short_session: !is_calm,
            fetching: Fetching::random(random),
            work_millis_max: *random.one_of(&[1, 4, 12]),
            fails_after: random.one_in(4).then_some(fails_after),
            stop_within: *random.one_of(&[
                Duration::ZERO,
                Duration::from_millis(10),
                LONG,
                LONG,
                LONG,
            ]),
            seed: random.bits(),
        }
    }

    /// A member that handles and commits whatever the others have left.
    pub fn last(is_calm: bool) -> Self {
        Self {
            style: Style::Concurrent {
                order: OrderBy::Key,
                handlers: 32,
                buffer_bytes: 64 << 20,
            },
            commit: Commit::Handled,
            work_millis_max: 1,
            fails_after: None,
            stop_within: LONG,
            ..Self::random(&mut Random::new(0), is_calm)
        }
    }

    pub async fn run(self, client: Client, history: History, stop: Arc<SetOnce<()>>) {
        let mut member = Member {
            plan: self,
            client,
            history,
            random: Random::new(self.seed),
            begun: 0,
            has_failed: false,
            paused: Vec::new(),
        };
        if let Style::Concurrent {
            order,
            handlers,
            buffer_bytes,
        } = self.style
        {
            return member
                .run_concurrently(order, handlers, buffer_bytes, stop)
                .await;
        }
        let mut consumer = tokio::select! {
            _ = stop.wait() => return,
            consumer = member.build() => consumer,
        };
        // These tasks go on while the consumer closes. The other handlers are dropped in the middle of their work.
        let mut tasks = JoinSet::new();
        tokio::select! {
            _ = stop.wait() => {}
            () = member.consume(&mut consumer, &mut tasks) => {}
        }
        let first = CancelAfter::random(&mut member.random);
        let closed = first.wait(consumer.close(self.stop_within)).await;
        let closed = match closed {
            Some(closed) => closed,
            None => consumer.close(self.stop_within).await,
        };
        let is_expected = matches!(closed, Ok(()) | Err(ConsumeError::ClosedUncommitted { .. }));
        assert!(is_expected, "{closed:?}");
        assert!(consumer.next_batch().await.unwrap().is_none());
        tasks.join_all().await;
    }
}

/// No change of the model's cluster justifies an error that is final, except the loss of a partition.
fn tolerate<T>(result: Result<T, ConsumeError>) -> Option<T> {
    if let Err(error) = &result {
        let may_pass = error.is_retriable() || matches!(error, ConsumeError::Lost { .. });
        assert!(may_pass, "a consumer has failed: {error:?}");
    }
    result.ok()
}

struct Member {
    plan: Membership,
    client: Client,
    history: History,
    random: Random,
    /// The number of records for which [`Self::fails`] was asked.
    begun: usize,
    has_failed: bool,
    paused: Vec<PartitionName>,
}

impl Member {
    fn work(&mut self) -> Work {
        Work::random(&mut self.random, self.plan.work_millis_max)
    }

    /// Whether the handling of the next record fails.
    fn fails(&mut self) -> bool {
        let fails = self.plan.fails_after == Some(self.begun);
        self.begun += 1;
        self.has_failed |= fails;
        fails
    }

    fn builder(&mut self) -> ConsumerBuilder {
        let (history, work) = (self.history.clone(), self.work());
        let builder = self
            .client
            .consumer(GROUP)
            .topics(["t"])
            .start(Start::Beginning)
            .commit(self.plan.commit)
            .fetch_bytes_max(self.plan.fetching.bytes_max)
            .prefetch_bytes(self.plan.fetching.prefetch_bytes)
            .fetch_wait(self.plan.fetching.wait)
            .on_rebalance(move |change| {
                history.on_rebalance(&change);
                work.run()
            });
        if self.plan.has_short_session {
            builder.session_timeout(SHORT_SESSION)
        } else {
            builder
        }
    }

    async fn build(&mut self) -> Consumer {
        let mut wait_timeout = CancelAfter::random(&mut self.random);
        loop {
            let built = wait_timeout.wait(self.builder().build()).await;
            if let Some(consumer) = built.and_then(tolerate) {
                return consumer;
            }
            wait_timeout = CancelAfter::Full;
            pause(1).await;
        }
    }

    /// Never returns.
    async fn consume(&mut self, consumer: &mut Consumer, tasks: &mut JoinSet<()>) {
        if let Style::Stream(handlers) = self.plan.style {
            self.take_stream(consumer, handlers).await;
            panic!("the stream of an open consumer has ended");
        }
        loop {
            let wait_timeout = self.steer(consumer);
            if matches!(self.plan.style, Style::Records) {
                self.take_records(consumer, wait_timeout, tasks).await;
            } else {
                self.take_batch(consumer, wait_timeout).await;
            }
        }
    }

    /// Sometimes pauses partitions for one call. Returns the timeout for that call.
    fn steer(&mut self, consumer: &mut Consumer) -> CancelAfter {
        if !self.paused.is_empty() {
            consumer.resume(&self.paused);
            self.paused.clear();
        }
        if !self.random.one_in(10) {
            return CancelAfter::random(&mut self.random);
        }
        self.paused = consumer.partitions();
        self.paused.retain(|_| self.random.one_in(2));
        consumer.pause(&self.paused);
        CancelAfter::short(&mut self.random)
    }

    async fn take_batch(&mut self, consumer: &mut Consumer, wait_timeout: CancelAfter) {
        let taken = wait_timeout.wait(consumer.next_batch()).await;
        let Some(batch) = taken.and_then(tolerate) else {
            return pause(1).await;
        };
        let batch = batch.expect("the consumer is open");
        let places = self.history.begin_batch(&batch);
        self.work().run().await;
        self.history.finish(&places);
        if self.plan.commit == Commit::Manual && !self.random.one_in(4) {
            let wait_timeout = CancelAfter::random(&mut self.random);
            let committed = wait_timeout.wait(consumer.commit(&batch)).await;
            if committed.and_then(tolerate).is_some() {
                let end = (batch.partition().get(), batch.next_offset().get());
                self.history.note(Event::Committed(end));
            }
        } else if self.plan.commit != Commit::Handled {
            consumer.mark(&batch);
        }
    }

    async fn take_stream(&mut self, consumer: &mut Consumer, handlers: usize) {
        let handling = consumer.for_each_concurrent(handlers, |taken| {
            let (history, work) = (self.history.clone(), self.work());
            let batch = tolerate(taken);
            let places = batch.as_ref().map(|batch| history.begin_batch(batch));
            async move {
                work.run().await;
                history.finish(&places.unwrap_or_default());
                drop(batch);
            }
        });
        handling.await;
    }

    async fn take_records(
        &mut self,
        consumer: &mut Consumer,
        wait_timeout: CancelAfter,
        tasks: &mut JoinSet<()>,
    ) {
        join_down_to(tasks, HELD_MAX).await;
        if self.plan.commit == Commit::Manual && self.random.one_in(3) {
            let committed = wait_timeout.wait(consumer.commit_marks()).await;
            committed.and_then(tolerate);
        }
        let max = *self.random.one_of(&[1, 4, 50]);
        let taken = wait_timeout.wait(consumer.next_records(max)).await;
        if self.has_failed && matches!(taken, Some(Err(ConsumeError::Unmarked { .. }))) {
            join_down_to(tasks, 0).await;
            while tolerate(consumer.rewind().await).is_none() {
                pause(1).await;
            }
            return self.history.note(Event::Rewound);
        }
        let Some(deliveries) = taken.and_then(tolerate) else {
            return pause(1).await;
        };
        let count = deliveries.len();
        assert!((1..=max).contains(&count), "{count} of {max} records");
        for delivery in deliveries {
            self.spawn_handler(delivery, tasks);
        }
    }

    fn spawn_handler(&mut self, delivery: Delivery, tasks: &mut JoinSet<()>) {
        let (history, work) = (self.history.clone(), self.work());
        let place = history.begin_record(&delivery);
        let does_drop_count = self.plan.commit == Commit::Handled;
        let fails = !does_drop_count && self.fails();
        let marks = !does_drop_count || self.random.one_in(2);
        tasks.spawn(async move {
            work.run().await;
            if fails {
                return history.note(Event::Failed(place));
            }
            history.note(Event::Finished(place));
            if marks {
                delivery.mark();
            }
        });
    }

    async fn run_concurrently(
        &mut self,
        order: OrderBy,
        handlers: usize,
        buffer_bytes: usize,
        stop: Arc<SetOnce<()>>,
    ) {
        self.history.note(Event::Concurrent(order, handlers));
        let consumer = self
            .builder()
            .concurrently(handlers, order)
            .buffer_bytes(buffer_bytes)
            .drain_timeout(self.plan.stop_within)
            .stop_on(async move { *stop.wait().await });
        let running = consumer.run(|record: ReadRecord| {
            let (history, work, fails) = (self.history.clone(), self.work(), self.fails());
            let place = history.begin_record(&record);
            async move {
                work.run().await;
                if fails {
                    history.note(Event::Failed(place));
                    return Err(io::Error::other("the model lets this handler fail"));
                }
                history.note(Event::Finished(place));
                Ok(())
            }
        });
        let outcome = running.await;
        match outcome {
            Ok(()) => {
                assert!(
                    !self.has_failed,
                    "the failure of a handler was not reported"
                );
                self.history.note(Event::Drained);
            }
            Err(ConsumeError::HandlerFailed { .. }) if self.has_failed => {}
            Err(ConsumeError::ClosedUnfinished { .. }) if self.plan.stop_within < LONG => {}
            Err(ConsumeError::ClosedUncommitted { .. }) => {}
            Err(error) => panic!("a concurrent consumer has failed: {error:?}"),
        }
    }
}

/// Waits until so many tasks are left at most.
async fn join_down_to(tasks: &mut JoinSet<()>, count: usize) {
    while tasks.len() > count {
        tasks.join_next().await.unwrap().unwrap();
    }
}
