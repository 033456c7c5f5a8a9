//! The leases and verdicts of a worker. Times are kept for each grant, not for each record.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{IncarnationId, NodeId, TopicId, TopicName};
use highwater_protocol::messages::{LeasedRange, Settlement, Verdict};
use highwater_protocol::record::Record;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::Job;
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
    pub(super) error: Option<RequestError>,
    pub(super) is_closing: bool,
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
    reason: Option<String>,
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
    pub(super) since: Instant,
    /// The number of records without a result, and the first error.
    pub(super) progress: Mutex<(u64, Result<(), QueueError>)>,
    pub(super) changed: Signal,
}

impl Outcome {
    /// The result is complete after so many records; 0 if nobody waits for it.
    pub(super) fn new(decision: Decision, records: usize) -> Arc<Self> {
        Arc::new(Self {
            decision,
            since: Instant::now(),
            progress: Mutex::new((records as u64, Ok(()))),
            changed: Signal::default(),
        })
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
    pub(super) fn finish(self, result: Result<(), QueueError>) {
        let (open, first) = &mut *self.outcome.progress.lock();
        *open = open.saturating_sub(self.lease.last.records_since(self.lease.first) + 1);
        if first.is_ok() {
            *first = result;
        }
        self.outcome.changed.give();
    }
}

impl State {
    pub(super) fn jobs(&self) -> usize {
        self.handed_out + self.buffer.len()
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
            if self.is_closing || self.held_until(&item) <= Some(now) {
                self.settle(&item, &untried);
            } else {
                self.buffer.push_back(item);
            }
        }
    }
}

impl Worker {
    pub(super) fn new(core: Arc<ClientCore>, queue: &str, prefetch: usize) -> Self {
        Self {
            core,
            queue: Coordinated::group(queue),
            member_id: IncarnationId::random().to_string(),
            prefetch,
            state: Mutex::default(),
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
        if let Some(error) = state.error.take() {
            return Err(self.error(error));
        }
        if state
            .buffer
            .iter()
            .take(max)
            .any(|item| state.held_until(item) <= Some(now))
        {
            state.sweep(now);
        }
        let count = state.buffer.len().min(max);
        state.handed_out += count;
        let job = |item| Job {
            worker: Arc::clone(self),
            item,
            is_settled: false,
        };
        let jobs = state.buffer.drain(..count).map(job).collect();
        if self.wanted(&state) > 0 {
            self.wake.notify_one();
        }
        Ok((count > 0).then_some(jobs))
    }

    pub(super) fn room(&self, state: &State) -> usize {
        match state.is_closing || state.has_suspect {
            true => 0,
            false => self.prefetch - state.jobs(),
        }
    }

    /// The number of jobs to lease now. Waiting until the buffer is half empty keeps the leases large.
    pub(super) fn wanted(&self, state: &State) -> usize {
        let room = self.room(state);
        if room < state.buffer.len() { 0 } else { room }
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

    pub(super) fn report(&self, state: &mut State, error: RequestError) {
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
