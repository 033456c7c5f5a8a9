//! The workers of queues, and the reader of their dead letters.
//!
//! A worker prefetches, so all that is known about the start of a lease is that it is after the start of the worker. Workers
//! are therefore replaced all the time.

use std::sync::Arc;
use std::time::Duration;

use highwater_client::{Client, ConnectError, Job, QueueError, ReadError, RecordRef, Start};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, timeout_at};

use super::{SETTLE_POLL, Shared, connect};
use crate::checks;
use crate::event::{JobStep, Kind, Moment, Op};
use crate::value::Seen;

/// For how long a worker takes jobs. The second worker of a queue stays twice as long, and so on.
const SHIFT: Duration = Duration::from_millis(250);

/// Pause after an error.
const PAUSE: Duration = Duration::from_millis(100);

/// The workers of all queues.
#[derive(Debug, Default)]
pub(super) struct Workers {
    tasks: JoinSet<()>,
    is_over: watch::Sender<bool>,
}

impl Workers {
    /// Starts the workers, and adds the reader of dead letters to `readers`.
    pub(super) async fn start(
        shared: &Arc<Shared>,
        seeds: &[String],
        readers: &mut JoinSet<()>,
    ) -> Result<Self, ConnectError> {
        let mut workers = Self::default();
        let Some(plan) = &shared.plan.queues else {
            return Ok(workers);
        };
        let first = shared
            .targets
            .iter()
            .take_while(|target| *target.topic != *plan.topic)
            .count() as u32;
        let new = async |process: String| {
            let (client, shared) = (
                connect(seeds, &format!("verify-{process}")).await?,
                Arc::clone(shared),
            );
            Ok::<_, ConnectError>(Arc::new(Worker {
                shared,
                client,
                process,
                first,
            }))
        };
        for queue in plan.queues() {
            for number in 1..=plan.workers {
                let worker = new(format!("worker-{}", workers.tasks.len())).await?;
                let is_over = workers.is_over.subscribe();
                workers
                    .tasks
                    .spawn(worker.run(queue.name.clone(), SHIFT * number, is_over));
            }
        }
        let (reader, topic) = (
            new("dead-letters".to_owned()).await?,
            plan.dead_letters.clone(),
        );
        readers.spawn(async move {
            while let Err(error) = reader.read_dead_letters(&topic).await {
                tracing::debug!(%error, "the dead letters are read again");
                sleep(PAUSE).await;
            }
        });
        Ok(workers)
    }

    /// Gives the workers the time of a recovery to finish all records, and stops them.
    pub(super) async fn finish(mut self, shared: &Shared) -> Result<(), JoinError> {
        let (began, limit) = (
            Instant::now(),
            Duration::from_millis(shared.plan.rules.heal_ms_max),
        );
        while !shared.recorder.look(checks::is_drained) && began.elapsed() < limit {
            sleep(SETTLE_POLL).await;
        }
        self.is_over.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        Ok(())
    }
}

struct Worker {
    shared: Arc<Shared>,
    client: Client,
    process: String,
    /// The number of the topic's first partition in the history.
    first: u32,
}

impl Worker {
    async fn run(
        self: Arc<Self>,
        queue: String,
        length: Duration,
        mut is_over: watch::Receiver<bool>,
    ) {
        let mut handling = JoinSet::new();
        loop {
            let ended = tokio::select! {
                ended = self.shift(&queue, length, &mut handling) => ended,
                _ = is_over.changed() => break,
            };
            if let Err(error) = ended {
                tracing::debug!(%error, "{} starts again", self.process);
                sleep(PAUSE).await;
            }
        }
        // The checks need every settlement that was begun.
        handling.join_all().await;
    }

    /// Works for a while. The worker leaves in the background, after its last jobs.
    async fn shift(
        self: &Arc<Self>,
        queue: &str,
        length: Duration,
        handling: &mut JoinSet<()>,
    ) -> Result<(), QueueError> {
        let began = self.shared.recorder.now();
        let mut jobs = self.client.queue(queue).build().await?;
        let end = Instant::now() + length;
        while let Ok(job) = timeout_at(end, jobs.next()).await
            && let Some(job) = job?
        {
            handling.spawn(Arc::clone(self).handle(queue.to_owned(), job, began));
        }
        while handling.try_join_next().is_some() {}
        Ok(())
    }

    /// Accepts most records. Some fail at first, and some are rejected.
    async fn handle(self: Arc<Self>, queue: String, job: Job, began: Moment) {
        let (recorder, offset) = (&self.shared.recorder, job.offset().get());
        let partition = self.first + job.partition().get();
        let value = Seen::decode(job.record().value.as_deref().unwrap_or_default());
        let note = |step, invoke, kind| {
            let (queue, value) = (queue.clone(), value.clone());
            recorder.record(
                &self.process,
                invoke,
                kind,
                Op::Job {
                    partition,
                    queue,
                    offset,
                    value,
                    step,
                },
            );
        };
        note(JobStep::Deliver, began, Kind::Ok);
        // Time for a later record of the key to overtake this one.
        sleep(Duration::from_millis(offset % 7)).await;
        let invoke = recorder.now();
        let (step, settled) = match (offset % 20, job.attempt()) {
            (3, _) => (JobStep::Reject, job.reject("rejected on purpose").await),
            (7, ..=2) => (JobStep::Retry, job.retry().await),
            (11, 1) => return,
            _ => (JobStep::Accept, job.accept().await),
        };
        let kind = match settled {
            Ok(()) => Kind::Ok,
            Err(QueueError::LeaseLost { .. }) => Kind::Fail,
            Err(_) => Kind::Info,
        };
        note(step, invoke, kind);
    }

    async fn read_dead_letters(&self, topic: &str) -> Result<(), ReadError> {
        let recorder = &self.shared.recorder;
        let reader = self.client.reader(topic).start(Start::Beginning);
        let mut reader = reader.build().await?;
        while let Some(batch) = reader.next_batch().await? {
            for letter in &batch {
                // One that does not name its original counts as missing.
                if let Some(op) = self.dead_letter(&letter?) {
                    recorder.record(&self.process, recorder.now(), Kind::Ok, op);
                }
            }
        }
        Ok(())
    }

    fn dead_letter(&self, letter: &RecordRef<'_>) -> Option<Op> {
        let header = |name: &str| str::from_utf8(letter.headers.get(name)??).ok();
        let partition = header("__dlq.errors.partition")?.parse().ok()?;
        Some(Op::Job {
            partition: self.first.checked_add(partition)?,
            queue: header("__dlq.errors.group")?.to_owned(),
            offset: header("__dlq.errors.offset")?.parse().ok()?,
            value: Seen::decode(letter.value?),
            step: JobStep::DeadLetter,
        })
    }
}
