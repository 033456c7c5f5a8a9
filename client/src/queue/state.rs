//! The leases and verdicts of a worker. Times are kept for each grant, not for each record.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{IncarnationId, NodeId, TopicId, TopicName};
use highwater_protocol::messages::{LeasedRange, Settlement, Verdict};
use highwater_protocol::record::Record;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::presence::Presence;
use super::troubles::{Trouble, Troubles};
use super::{Job, JobsBuilder, Owner};
use crate::client::ClientCore;
use crate::coordinators::Coordinated;
use crate::error::{QueueError, RequestError};
use crate::signal::Signal;

/// Brokers keep no more of a reason.
const REASON_BYTES_MAX: usize = 512;

pub(super) struct Worker {
    pub(super) core: Arc<ClientCore>,
    pub(super) queue: Coordinated,
    pub(super) member_id: String,
    pub(super) prefetch: usize,
    pub(super) retry_timeout: Duration,
    /// The runtime on which the client was connected.
    home: Presence,
    pub(super) troubles: Troubles,
    /// Dropping a [`Job`] takes this lock.
    pub(super) state: Mutex<State>,
    /// The driver has something to do.
    pub(super) wake: Notify,
    /// There are jobs or an error for the application.
    pub(super) arrived: Notify,
    /// A lease ends sooner than expected.
    pub(super) lost: Notify,
    /// Is also sent unchanged whenever a closing worker waits only for the application's jobs.
    pub(super) has_left: watch::Sender<bool>,
}

#[derive(Default)]
pub(super) struct State {
    /// The assigned topics, and their assigned partitions by leader.
    pub(super) topics: BTreeMap<TopicId, TopicName>,
    pub(super) routes: BTreeMap<NodeId, Vec<TopicPartition>>,
    /// Topics whose leaders may have changed.
    pub(super) stale: BTreeSet<TopicId>,
    /// By the number of the grant.
    pub(super) held: BTreeMap<u64, Held>,
    pub(super) buffer: VecDeque<Item>,
    pub(super) handed_out: usize,
    /// Whether a buffered or living job is suspected of crashing workers. It is the only one then.
    pub(super) has_suspect: bool,
    pub(super) outbox: Vec<Pending>,
    /// The verdicts of each request in flight, by partition. They are here, so that they outlive the worker's task.
    pub(super) in_flight: BTreeMap<u64, Vec<Vec<Pending>>>,
    pub(super) error: Option<RequestError>,
    pub(super) is_closing: bool,
    /// The runtime of the last call for jobs, if it had one.
    caller: Option<Presence>,
    /// The application's runtimes have ended, so nobody may be left to do the jobs.
    pub(super) is_deserted: bool,
    /// The worker's task is gone.
    has_ended: bool,
}

/// The leases of one response in one partition.
pub(super) struct Grant {
    pub(super) number: u64,
    pub(super) topic: TopicName,
    pub(super) at: TopicPartition,
    pub(super) token: u64,
    pub(super) is_alone: bool,
    pub(super) since: Instant,
    /// One for each record, in ascending order.
    pub(super) leases: Vec<LeasedRange>,
}

/// A grant that has neither ended nor been settled in full.
pub(super) struct Held {
    pub(super) grant: Arc<Grant>,
    /// For each lease, whether it is neither settled nor lost.
    pub(super) is_open: Vec<bool>,
    pub(super) term: Term,
    pub(super) is_renewing: bool,
    pub(super) may_renew: bool,
}

impl Held {
    /// Ends some of the open leases, and tells of them.
    pub(super) fn lose(&mut self, worker: &Worker, is_lost: impl Fn(&LeasedRange) -> bool) {
        let (mut count, mut first) = (0, None);
        for (lease, is_open) in self.grant.leases.iter().zip(&mut self.is_open) {
            if *is_open && is_lost(lease) {
                *is_open = false;
                count += 1;
                first = first.or(Some(lease.first));
            }
        }
        if let Some(offset) = first {
            worker.core.tally().leases_lost.add(count);
            let (topic, partition) = (&self.grant.topic, self.grant.at.partition);
            let job = format!("{topic}/{partition} at {offset}");
            worker.troubles.note(Trouble::Lease, count, &job);
        }
    }
}

/// The time for which leases were granted or renewed.
#[derive(Clone, Copy)]
pub(super) struct Term {
    pub(super) renew_at: Instant,
    /// Shortly before the earliest time at which the leader may end them.
    pub(super) until: Instant,
    /// The leader also ends them when this connection closes.
    pub(super) connection: u64,
}

impl Term {
    pub(super) fn new(began: Instant, lease_ms: u32, connection: u64) -> Self {
        let lease = Duration::from_millis(lease_ms.into());
        let margin = (lease / 10).min(Duration::from_secs(1));
        Self {
            renew_at: began + lease / 3,
            until: began + (lease - margin),
            connection,
        }
    }
}

pub(super) struct Item {
    pub(super) record: Record,
    pub(super) grant: Arc<Grant>,
    pub(super) index: usize,
}

impl Item {
    pub(super) fn lease(&self) -> &LeasedRange {
        &self.grant.leases[self.index]
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) verdict: Verdict,
    pub(super) after_ms: Option<u32>,
    pub(super) reason: Option<String>,
}

impl Decision {
    pub(super) const fn new(verdict: Verdict) -> Self {
        Self {
            verdict,
            after_ms: None,
            reason: None,
        }
    }

    pub(super) fn because(verdict: Verdict, reason: &str) -> Self {
        let reason = Some(reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned());
        Self {
            reason,
            ..Self::new(verdict)
        }
    }

    /// Adds it to the settlements of a request, if possible as a part of the last one.
    pub(super) fn add_to(&self, settlements: &mut Vec<Settlement>, lease: &LeasedRange) {
        if let Some(last) = settlements.last_mut()
            && (last.verdict, last.after_ms, &last.reason)
                == (self.verdict, self.after_ms, &self.reason)
            && extend(&mut last.lease, lease)
        {
            return;
        }
        settlements.push(Settlement {
            lease: lease.clone(),
            verdict: self.verdict,
            after_ms: self.after_ms,
            reason: self.reason.clone(),
        });
    }
}

fn extend(range: &mut LeasedRange, next: &LeasedRange) -> bool {
    let follows = next.first.records_since(range.last) == 1
        && (range.attempt, range.epoch) == (next.attempt, next.epoch);
    if follows {
        range.last = next.last;
    }
    follows
}

/// A decision on some records, and what has become of it.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) decision: Decision,
    /// Otherwise the worker has decided on jobs that it never handed out.
    is_by_application: bool,
    pub(super) since: Instant,
    /// The number of records without a result, and the first error.
    pub(super) progress: Mutex<(u64, Result<(), QueueError>)>,
    pub(super) changed: Signal,
}

impl Outcome {
    /// The result is complete after so many records; 0 for a decision of the worker itself.
    pub(super) fn new(decision: Decision, records: usize) -> Arc<Self> {
        Arc::new(Self {
            decision,
            is_by_application: records > 0,
            since: Instant::now(),
            progress: Mutex::new((records as u64, Ok(()))),
            changed: Signal::default(),
        })
    }

    pub(super) fn complete(&self, records: u64, result: Result<(), QueueError>) {
        let (open, first) = &mut *self.progress.lock();
        *open = open.saturating_sub(records);
        if first.is_ok() {
            *first = result;
        }
        self.changed.give();
    }
}

/// An unconfirmed verdict on consecutive records.
pub(super) struct Pending {
    pub(super) grant: Arc<Grant>,
    pub(super) lease: LeasedRange,
    pub(super) outcome: Arc<Outcome>,
    /// Why the last attempt, which may count, has failed.
    pub(super) failure: Option<RequestError>,
}

impl Pending {
    fn records(&self) -> u64 {
        self.lease.last.records_since(self.lease.first) + 1
    }

    pub(super) fn succeed(self) {
        self.outcome.complete(self.records(), Ok(()));
    }

    pub(super) fn fail(self, worker: &Worker, error: QueueError) {
        let records = self.records();
        self.fail_in_part(worker, records, error);
    }

    /// The verdict has failed for so many records, and counts for the others.
    pub(super) fn fail_in_part(self, worker: &Worker, records: u64, error: QueueError) {
        if self.outcome.is_by_application {
            worker.core.tally().verdicts_failed.add(records);
            worker.troubles.note(Trouble::Verdict, records, &error);
        } else if !matches!(error, QueueError::LeaseLost { .. }) {
            worker.troubles.note(Trouble::GivingBack, records, &error);
        }
        self.outcome.complete(self.records(), Err(error));
    }
}

impl State {
    pub(super) fn jobs(&self) -> usize {
        self.handed_out + self.buffer.len()
    }

    fn note_caller(&mut self) {
        let caller = Handle::try_current().ok();
        if caller.as_ref().map(Handle::id) != self.caller.as_ref().map(|known| known.runtime) {
            self.caller = caller.as_ref().map(Presence::on);
        }
        self.is_deserted = false;
    }

    pub(super) fn held_until(&self, item: &Item) -> Option<Instant> {
        let held = self.held.get(&item.grant.number)?;
        held.is_open[item.index].then_some(held.term.until)
    }

    /// Gives the verdict on a job that was buffered or handed out.
    pub(super) fn settle(&mut self, item: &Item, outcome: &Arc<Outcome>) {
        self.has_suspect &= !item.grant.is_alone;
        if let Some(held) = self.held.get_mut(&item.grant.number) {
            held.is_open[item.index] = false;
        }
        self.post(&item.grant, item.lease(), outcome);
    }

    pub(super) fn post(&mut self, grant: &Arc<Grant>, lease: &LeasedRange, outcome: &Arc<Outcome>) {
        if let Some(last) = self.outbox.last_mut()
            && Arc::ptr_eq(&last.grant, grant)
            && Arc::ptr_eq(&last.outcome, outcome)
            && extend(&mut last.lease, lease)
        {
            return;
        }
        self.outbox.push(Pending {
            grant: Arc::clone(grant),
            lease: lease.clone(),
            outcome: Arc::clone(outcome),
            failure: None,
        });
    }

    /// Gives back the buffered jobs that must not be handed out any more.
    pub(super) fn sweep(&mut self, now: Instant) {
        let untried = Outcome::new(Decision::new(Verdict::Return), 0);
        for item in std::mem::take(&mut self.buffer) {
            if self.is_closing || self.is_deserted || self.held_until(&item) <= Some(now) {
                self.settle(&item, &untried);
            } else {
                self.buffer.push_back(item);
            }
        }
    }
}

impl Worker {
    /// A worker whose task is to run on the runtime of `core`.
    pub(super) fn new(core: Arc<ClientCore>, builder: &JobsBuilder) -> Self {
        let (queue, mut state) = (Coordinated::group(&builder.queue), State::default());
        state.note_caller();
        Self {
            core,
            troubles: Troubles::new(Arc::clone(queue.id())),
            queue,
            member_id: IncarnationId::random().to_string(),
            prefetch: builder.prefetch,
            retry_timeout: builder.retry_timeout,
            home: Presence::on(&builder.core.runtime),
            state: Mutex::new(state),
            wake: Notify::new(),
            arrived: Notify::new(),
            lost: Notify::new(),
            has_left: watch::Sender::new(false),
        }
    }

    /// Hands out buffered jobs; `None` if the caller has to wait.
    pub(super) fn take(self: &Arc<Self>, max: usize) -> Result<Option<Vec<Job>>, QueueError> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        if state.is_closing {
            return Ok(Some(Vec::new()));
        }
        if state.has_ended {
            return Err(self.runtime_ended());
        }
        state.note_caller();
        if let Some(error) = state.error.take() {
            return Err(self.error(error));
        }
        if state
            .buffer
            .iter()
            .take(max)
            .any(|item| state.held_until(item) <= Some(now))
        {
            self.forget_lost(&mut state, now);
            state.sweep(now);
        }
        let count = state.buffer.len().min(max);
        state.handed_out += count;
        self.core.tally().jobs_received.add(count as u64);
        let job = |item| Job {
            owner: Owner::Worker(Arc::clone(self)),
            item,
            is_settled: false,
        };
        let jobs = state.buffer.drain(..count).map(job).collect();
        if self.wanted(&state) > 0 {
            self.wake.notify_one();
        }
        Ok((count > 0).then_some(jobs))
    }

    /// Takes the verdict on jobs that were handed out.
    pub(super) fn settle(&self, jobs: &[Job], outcome: &Arc<Outcome>) {
        let mut state = self.state.lock();
        state.handed_out -= jobs.len();
        for job in jobs {
            state.settle(&job.item, outcome);
        }
        if state.has_ended {
            self.fail_verdicts(&mut state);
        }
        drop(state);
        self.wake.notify_one();
    }

    /// Forgets the grants that have run out, or whose topic is gone.
    pub(super) fn forget_lost(&self, state: &mut State, now: Instant) {
        let (topics, before) = (&state.topics, state.held.len());
        state.held.retain(|_, held| {
            let is_valid = held.term.until > now && topics.contains_key(&held.grant.at.topic_id);
            if !is_valid {
                held.lose(self, |_| true);
            }
            is_valid
        });
        if state.held.len() < before {
            state.sweep(now);
            self.lost.notify_waiters();
        }
    }

    /// A worker that has outlived its application must not keep jobs from the others.
    pub(super) fn check_desertion(&self, state: &mut State, now: Instant) {
        let has_no_caller = state.caller.as_ref().is_some_and(Presence::has_ended);
        if !state.is_deserted && has_no_caller && self.home.has_ended() {
            state.is_deserted = true;
            state.sweep(now);
            // A call that waits may have moved to another runtime.
            self.arrived.notify_waiters();
        }
    }

    /// The worker's task is gone, in order or with its runtime. Nobody may wait for it from now on.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.has_ended = true;
        state.buffer.clear();
        for mut held in std::mem::take(&mut state.held).into_values() {
            held.lose(self, |_| true);
        }
        self.fail_verdicts(&mut state);
        drop(state);
        self.arrived.notify_waiters();
        self.lost.notify_waiters();
        self.has_left.send_replace(true);
    }

    fn fail_verdicts(&self, state: &mut State) {
        let sent = std::mem::take(&mut state.in_flight).into_values();
        for pending in sent.flatten().flatten().chain(state.outbox.drain(..)) {
            pending.fail(self, self.runtime_ended());
        }
        self.troubles.log_all();
    }

    pub(super) fn capacity(&self, state: &State) -> usize {
        if state.is_closing || state.is_deserted || state.has_suspect {
            0
        } else {
            self.prefetch - state.jobs()
        }
    }

    /// The number of jobs to lease now. Waiting until the buffer is half empty keeps the leases large.
    pub(super) fn wanted(&self, state: &State) -> usize {
        let capacity = self.capacity(state);
        if capacity < state.buffer.len() {
            0
        } else {
            capacity
        }
    }

    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closing = true;
        state.sweep(Instant::now());
        self.wake.notify_one();
    }

    pub(super) fn error(&self, source: RequestError) -> QueueError {
        let queue = Arc::clone(self.queue.id());
        QueueError::Request { queue, source }
    }

    pub(super) fn runtime_ended(&self) -> QueueError {
        let queue = Arc::clone(self.queue.id());
        QueueError::RuntimeEnded { queue }
    }

    pub(super) fn report(&self, state: &mut State, error: RequestError) {
        self.troubles.note(Trouble::Outage, 1, &error);
        state.error = Some(error);
        self.arrived.notify_waiters();
    }

    pub(super) fn leader(&self, topic: &TopicName, at: TopicPartition) -> Option<NodeId> {
        let topic = self.core.metadata.topic(topic.as_str())?;
        topic
            .leader(at.partition)
            .filter(|_| topic.id == at.topic_id)?
            .node
    }
}
