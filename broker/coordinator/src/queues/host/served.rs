//! One queue in one partition, for one load: its workers, and the requests that wait for it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{
    Isolation, LoadQueueRequest, LoadQueueResponse, LostRange, PeekedPartition, QueueHolder,
    QueuePeek, QueueWrite, SettlePartition, Verdict,
};
use highwater_protocol::queue_settings::QueueSettings;
use highwater_replica::api_error::ApiError;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::fetch::Fetches;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::not_leader;
use highwater_replica::progress::Watch;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::dead_letters::Delivery;
use super::poll::at;
use super::{LedQueue, PendingRpc, RETRY_MS, Worker, epochs};
use crate::groups::limits::MEMBERS_MAX;
use crate::queues::{Holder, QueuePartition, Serial, Time};

mod freshness;
#[cfg(test)]
mod tests;

use freshness::Freshness;
pub use freshness::SETTINGS_VALID_MS;

/// Workers on a broker, counted once for each of their partitions, above which idle ones are forgotten early.
const WORKERS_MAX: usize = 250_000;

/// A state or a worker that is unused for this time is forgotten, in ms.
const IDLE_MS: u64 = 60_000;

/// A load that nobody has waited for in this time is given up, in ms.
const UNWANTED_MS: u64 = 10_000;

/// Most holders in a report.
const HOLDERS_MAX: usize = 100;

/// The result of a worker's verdicts in one partition.
#[derive(Debug)]
pub struct Settled {
    /// Records whose verdict was ignored.
    pub lost: Vec<LostRange>,
    /// Duration of renewed leases, in ms.
    pub lease_ms: u32,
}

/// Yields the result once it is committed. Before it is sent, the broker's lease must be checked.
pub type Settling = oneshot::Receiver<Result<Settled, ApiError>>;

type Responder = oneshot::Sender<Result<Settled, ApiError>>;

/// One queue in one partition.
#[derive(Debug)]
pub struct Served {
    pub(super) queue: Arc<str>,
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    pub(super) state: Mutex<State>,
    marks: Arc<DirtyKeys>,
    /// Marks the partition's progress, and counts against the limit of the broker.
    _held: (Watch, Arc<()>),
}

#[derive(Debug)]
pub(super) enum Phase {
    /// The load may begin at this time; `None` while it is in flight. With the reason why the last one failed.
    Loading(Option<Moment>, Option<ApiError>),
    Serving(Box<QueuePartition>),
    /// For this reason; `None` if it only has to be loaded again.
    Over(Option<ApiError>),
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) phase: Phase,
    /// Each with a clone of `counter`, which all partitions share.
    workers: BTreeMap<Arc<str>, (Known, Arc<()>)>,
    counter: Arc<()>,
    last_holder: NonZeroU32,
    /// The polls that wait, in the order of their turns.
    pub(super) polls: VecDeque<(Known, Arc<DirtyKeys>)>,
    /// Verdicts that wait for the load, and results that wait for their write.
    early: Vec<(Worker, SettlePartition, Responder)>,
    unconfirmed: VecDeque<(Serial, Settled, Responder)>,
    /// Until then, the record at `next` is too young for a fixed delay.
    pub(super) young_until: Moment,
    /// The offsets of the last batch in which no record has asked for a delay. Its further leases need not open it.
    pub(super) undated: Range<Offset>,
    pub(super) freshness: Freshness,
    pub(super) delivery: Delivery,
    used_at: Moment,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Known {
    pub(super) holder: Holder,
    /// A new worker waits for this write, so that it sees a reset or a setting that was made before it started.
    pub(super) current_from: Serial,
    connection: u64,
    heard_at: Moment,
}

impl State {
    fn new(counter: Arc<()>, now: Moment) -> Self {
        Self {
            phase: Phase::Loading(Some(now), None),
            workers: BTreeMap::new(),
            counter,
            last_holder: NonZeroU32::MIN,
            polls: VecDeque::new(),
            early: Vec::new(),
            unconfirmed: VecDeque::new(),
            young_until: now,
            undated: Offset::ZERO..Offset::ZERO,
            freshness: Freshness::default(),
            delivery: Delivery::default(),
            used_at: now,
        }
    }

    pub(super) fn machine(&mut self) -> Option<&mut QueuePartition> {
        match &mut self.phase {
            Phase::Serving(machine) => Some(machine),
            Phase::Loading(..) | Phase::Over(_) => None,
        }
    }

    /// Notes a request of a worker.
    pub(super) fn hear(&mut self, worker: &Worker, now: Moment) -> Known {
        self.used_at = now;
        if let Some((known, _)) = self.workers.get_mut(&worker.member_id) {
            (known.connection, known.heard_at) = (worker.connection, now);
            return *known;
        }
        if self.workers.len() >= 2 * MEMBERS_MAX || Arc::strong_count(&self.counter) > WORKERS_MAX {
            self.forget_idle();
        }
        self.last_holder = self.last_holder.checked_add(1).unwrap_or(NonZeroU32::MIN);
        let known = Known {
            holder: Holder(self.last_holder),
            current_from: self.machine().map(QueuePartition::sync).unwrap_or_default(),
            connection: worker.connection,
            heard_at: now,
        };
        let counted = (known, Arc::clone(&self.counter));
        self.workers.insert(Arc::clone(&worker.member_id), counted);
        known
    }

    /// Forgets the workers without a lease or a poll, if they are the majority. Leases and polls have their own limits.
    fn forget_idle(&mut self) {
        let holders = self.machine().map_or(0, |machine| machine.leases().len());
        if self.workers.len() > 16 + 2 * (holders + self.polls.len()) {
            let mut busy = BTreeSet::from_iter(self.polls.iter().map(|(known, _)| known.holder));
            busy.extend(self.machine().iter().flat_map(|one| one.leases().keys()));
            self.workers
                .retain(|_, (one, _)| busy.contains(&one.holder));
        }
    }

    /// A worker that has left or was forgotten comes back as another holder.
    pub(super) fn holder(&self, member_id: &str) -> Option<Holder> {
        Some(self.workers.get(member_id)?.0.holder)
    }
}

impl Served {
    pub(super) fn new(
        queue: &LedQueue,
        partition: Arc<Partition>,
        counted: Arc<()>,
        now: Moment,
    ) -> Self {
        Self {
            queue: Arc::clone(&queue.name),
            epoch: partition.leader_epoch(),
            marks: Arc::clone(&queue.marks),
            _held: (partition.mark_progress(&queue.marks), counted),
            partition,
            state: Mutex::new(State::new(Arc::clone(&queue.workers), now)),
        }
    }

    /// The partition.
    pub fn key(&self) -> Key {
        self.partition.key()
    }

    /// Whether the leader epoch lasts. What was read from the log before is valid then.
    pub(super) fn leads(&self) -> bool {
        self.partition.leads_in() == Some(self.epoch) && !self.partition.is_offline()
    }

    /// Whether requests may use it. Ends it if its leader epoch is over.
    pub(super) fn is_current(&self) -> bool {
        let leads = self.leads();
        let mut state = self.state.lock();
        if !leads {
            self.end(&mut state, None);
        }
        !matches!(state.phase, Phase::Over(_))
    }

    fn end(&self, state: &mut State, reason: Option<ApiError>) {
        let unknown = || {
            ApiError::new(
                ErrorCode::NotLeader,
                "the queue is being loaded again; the verdict may count all the same",
            )
        };
        let early = state.early.drain(..).map(|(.., to)| to);
        for to in early.chain(state.unconfirmed.drain(..).map(|(.., to)| to)) {
            let _ = to.send(Err(reason.clone().unwrap_or_else(unknown)));
        }
        for (_, marks) in state.polls.drain(..) {
            marks.mark(self.key());
        }
        state.phase = Phase::Over(reason);
    }

    /// The end of what the queue may deliver.
    pub(super) fn readable_end(&self, settings: &QueueSettings) -> Offset {
        match settings.isolation {
            Isolation::ReadCommitted => self.partition.last_stable(),
            Isolation::ReadUncommitted => self.partition.high_watermark(),
        }
    }

    /// After a change: asks for a write if one is due, and wakes the next poll that may get a record. Only one is woken, and
    /// passes the turn on when it ends.
    pub(super) fn changed(&self, state: &mut State, now: Moment) {
        if state
            .machine()
            .is_some_and(|machine| machine.wants_write(now))
        {
            self.marks.mark(self.key());
        }
        self.wake(state, now);
    }

    fn wake(&self, state: &mut State, now: Moment) {
        let (Phase::Serving(machine), false) = (&mut state.phase, state.polls.is_empty()) else {
            return;
        };
        if !state.freshness.is_valid(now) {
            return;
        }
        let has_new = now >= state.young_until
            && machine.capacity_left() > 0
            && machine.next() < self.readable_end(machine.settings());
        if !has_new && machine.first_ready(Offset::ZERO).is_none() {
            return;
        }
        let may_lease = |known: &Known| {
            machine.is_confirmed(known.current_from) && machine.leasable(known.holder) > 0
        };
        let index = state.polls.iter().position(|(known, _)| may_lease(known));
        if let Some(poll) = index.and_then(|index| state.polls.remove(index)) {
            poll.1.mark(self.key());
            state.polls.push_back(poll);
        }
    }

    pub(super) fn expire_settings(&self) {
        let mut state = self.state.lock();
        state.freshness.expire();
        if let Some(machine) = state.machine() {
            machine.sync();
        }
        self.marks.mark(self.key());
    }

    /// Why its last load has failed.
    pub(super) fn failure(&self) -> Option<ApiError> {
        match &self.state.lock().phase {
            Phase::Loading(_, reason) | Phase::Over(reason) => reason.clone(),
            Phase::Serving(_) => None,
        }
    }

    pub(super) fn peek(&self, requested: &QueuePeek, now: Moment) -> Option<PeekedPartition> {
        let mut state = self.state.lock();
        state.used_at = now;
        // With settings that have expired, the queue may have been reset.
        let is_fresh = state.freshness.is_valid(now);
        let machine = state.machine().filter(|_| is_fresh)?;
        machine.on_tick(self.partition.log_start(), now);
        Some(machine.peek(requested, self.readable_end(machine.settings()), now))
    }

    pub(super) fn settle(
        &self,
        worker: &Worker,
        requested: SettlePartition,
        now: Moment,
    ) -> Settling {
        let (to, settling) = oneshot::channel();
        let mut state = self.state.lock();
        self.apply(&mut state, (worker.clone(), requested, to), now);
        self.changed(&mut state, now);
        settling
    }

    fn apply(
        &self,
        state: &mut State,
        (worker, mut requested, to): (Worker, SettlePartition, Responder),
        now: Moment,
    ) {
        let result = match (state.hear(&worker, now), &mut state.phase) {
            (_, Phase::Loading(..)) => return state.early.push((worker, requested, to)),
            (_, Phase::Over(reason)) => Err(reason
                .clone()
                .unwrap_or_else(|| not_leader(&self.partition))),
            (known, Phase::Serving(machine)) => {
                let mut lost = self.take_gone(&mut requested, machine.token());
                machine.name_worker(known.holder, &worker.member_id);
                match machine.settle(known.holder, requested.token, &requested.settlements, now) {
                    Ok(others) => {
                        lost.extend(others);
                        lost.sort_by_key(|range| range.first);
                        let settled = Settled {
                            lost,
                            lease_ms: machine.settings().lease_ms,
                        };
                        let is_change = requested
                            .settlements
                            .iter()
                            .any(|one| !matches!(one.verdict, Verdict::Renew | Verdict::Return));
                        let serial = if is_change {
                            machine.sync()
                        } else {
                            Serial::default()
                        };
                        if !machine.is_confirmed(serial) {
                            return state.unconfirmed.push_back((serial, settled, to));
                        }
                        Ok(settled)
                    }
                    Err(error) => Err(error.into()),
                }
            }
        };
        let _ = to.send(result);
    }

    /// Takes out the verdicts on records that the log no longer has.
    fn take_gone(&self, requested: &mut SettlePartition, token: u64) -> Vec<LostRange> {
        let is_older = requested.token.is_some_and(|own| own < token);
        let gone = requested
            .settlements
            .extract_if(.., |one| match one.verdict {
                Verdict::Redrive => one.lease.first < self.partition.log_start(),
                _ => is_older && !epochs::has_records_of(&self.partition, &one.lease),
            });
        gone.map(|one| LostRange {
            first: one.lease.first,
            last: one.lease.last,
        })
        .collect()
    }

    pub(super) fn leave(&self, member_id: &str, verdict: Verdict, now: Moment) {
        let mut state = self.state.lock();
        let Some((Known { holder, .. }, _)) = state.workers.remove(member_id) else {
            return;
        };
        for (_, marks) in state
            .polls
            .iter()
            .filter(|(known, _)| known.holder == holder)
        {
            marks.mark(self.key());
        }
        if let Some(machine) = state.machine() {
            machine.release(holder, Some(verdict), now);
            machine.sync();
        }
        self.changed(&mut state, now);
    }

    pub(super) fn disconnect(&self, connection: u64, now: Moment) {
        let state = &mut *self.state.lock();
        if let Phase::Serving(machine) = &mut state.phase {
            for (known, _) in state
                .workers
                .values()
                .filter(|(known, _)| known.connection == connection)
            {
                machine.release(known.holder, None, now);
            }
        }
        self.changed(state, now);
    }

    pub(super) fn has_leases_on(&self, connection: u64) -> bool {
        let state = self.state.lock();
        let Phase::Serving(machine) = &state.phase else {
            return false;
        };
        state.workers.values().any(|(known, _)| {
            known.connection == connection && machine.leases().contains_key(&known.holder)
        })
    }

    /// Lets time pass. Returns whether a write is due.
    pub(super) fn periodic_work(&self, now: Moment) -> bool {
        let state = &mut *self.state.lock();
        state.early.retain(|(.., to)| !to.is_closed());
        state.unconfirmed.retain(|(.., to)| !to.is_closed());
        if !state.polls.is_empty() {
            state.used_at = now;
        }
        let Phase::Serving(machine) = &mut state.phase else {
            if state.early.is_empty() && now.millis_since(state.used_at) >= UNWANTED_MS {
                self.end(state, None);
            }
            return false;
        };
        machine.on_tick(self.partition.log_start(), now);
        let wants_write = machine.wants_write(now);
        self.wake(state, now);
        wants_write
    }

    /// Begins the load, or an append of dead letters, if it is due.
    pub(super) fn pending_rpc(self: &Arc<Self>, now: Moment) -> Option<PendingRpc> {
        let state = &mut *self.state.lock();
        match &mut state.phase {
            Phase::Loading(due, _) => {
                // The previous leader may have looked further than this one's high watermark, or may still be leasing.
                let is_alone = self.partition.with_leader(|leader| {
                    leader.is_some_and(|leader| {
                        leader.high_watermark_is_known() && !leader.may_have_rival()
                    })
                });
                due.take_if(|due| is_alone && *due <= now)?;
                state.freshness.on_request(now);
                let request = LoadQueueRequest {
                    queue: self.queue.to_string(),
                    at: at(self.key()),
                    leader_epoch: self.epoch,
                    earliest: self.partition.log_start(),
                    latest: self.partition.last_stable(),
                    by_time: None,
                };
                Some(PendingRpc::Load(Arc::clone(self), request))
            }
            Phase::Serving(machine) => Some(PendingRpc::DeadLetters(
                Arc::clone(self),
                state.delivery.begin(machine, now)?,
            )),
            Phase::Over(_) => None,
        }
    }

    pub(super) fn on_loaded(
        &self,
        fetches: &Fetches<'_>,
        result: Result<(Arc<QueueSettings>, LoadQueueResponse), ApiError>,
        time: Time,
    ) {
        let machine = result.and_then(|(settings, loaded)| {
            let end = epochs::common_end(fetches, self, &loaded.progress)?;
            Ok(QueuePartition::load(&loaded, settings, end, time)?)
        });
        if !self.is_current() {
            return;
        }
        let mut state = self.state.lock();
        match machine {
            Ok(mut machine) => {
                state.freshness.on_response();
                if !state.freshness.is_valid(time.now) {
                    machine.sync();
                }
                state.phase = Phase::Serving(Box::new(machine));
            }
            Err(ApiError { code, message })
                if code.is_retriable()
                    && !matches!(
                        code,
                        ErrorCode::NotLeader | ErrorCode::UnknownTopicOrPartition
                    ) =>
            {
                let code = if code == ErrorCode::QueueFull {
                    code
                } else {
                    ErrorCode::CoordinatorUnavailable
                };
                let reason = ApiError::new(code, format!("the queue cannot be loaded: {message}"));
                state.phase = Phase::Loading(Some(time.now.plus_millis(RETRY_MS)), Some(reason));
                return;
            }
            Err(error) => self.end(&mut state, Some(error)),
        }
        for early in std::mem::take(&mut state.early) {
            self.apply(&mut state, early, time.now);
        }
        self.marks.mark(self.key());
    }

    /// Begins a write, if one is due. That of an idle state is its last.
    pub(super) fn write(&self, time: Time) -> Option<QueueWrite> {
        let state = &mut *self.state.lock();
        let Phase::Serving(machine) = &mut state.phase else {
            return None;
        };
        let epochs = epochs::before(self, machine.next());
        if !machine.wants_write(time.now) || !self.leads() {
            return None;
        }
        state.freshness.on_request(time.now);
        let is_last = time.now.millis_since(state.used_at) >= IDLE_MS && machine.is_idle();
        let mut write = machine.write(at(self.key()), epochs, is_last, time);
        write.report.dead_letter_error = state
            .delivery
            .error
            .clone()
            .filter(|_| write.report.dead > 0);
        state.workers.retain(|id, (known, _)| {
            let leased = machine.leases().get(&known.holder).copied();
            if let Some(leased) = leased.filter(|_| write.report.holders.len() < HOLDERS_MAX) {
                write.report.holders.push(QueueHolder {
                    member_id: id.to_string(),
                    leased,
                });
            }
            leased.is_some() || time.now.millis_since(known.heard_at) < IDLE_MS
        });
        if is_last {
            self.end(state, None);
        }
        Some(write)
    }

    pub(super) fn on_stored(&self, settings: Arc<QueueSettings>, room: u32, now: Moment) {
        let state = &mut *self.state.lock();
        let Phase::Serving(machine) = &mut state.phase else {
            return;
        };
        // The delay may have changed, or the wall clock.
        state.young_until = now;
        state.freshness.on_response();
        machine.on_stored(settings, room, now);
        let confirmed = state
            .unconfirmed
            .partition_point(|(serial, ..)| machine.is_confirmed(*serial));
        for (_, settled, to) in state.unconfirmed.drain(..confirmed) {
            let _ = to.send(Ok(settled));
        }
    }

    pub(super) fn on_fenced(&self) {
        self.end(&mut self.state.lock(), None);
    }
}
