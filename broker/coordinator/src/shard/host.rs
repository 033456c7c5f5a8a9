//! The host of a coordinator: a machine (see [`crate::shard`]) on a partition that this broker leads.
//!
//! ```text
//! request -> decide -> append one batch -> apply -> park the response -> high watermark -> lease -> response
//! ```
//!
//! A [`Shard`] belongs to one leader epoch. It loads the map of its machine from the log, and serves until the epoch is
//! over. Its appends name the epoch, because the log may have been truncated and refilled when this broker leads again;
//! therefore a new epoch always begins with a new shard and a load.
//!
//! Everything happens under one lock, which never waits for other brokers. Locks are taken in the order shard, partition,
//! log. Nothing that a log or a partition calls may take the lock of a shard.
//!
//! - `load` reads the log, in steps
//! - `response` the errors, and the check of the lease

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::{AckWhen, PartitionLeader};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, Timestamp};
use highwater_replica::api_error::ApiError;
use highwater_replica::panics::{Panicked, contain};
use highwater_replica::partition::{Acknowledgement, Partition, PartitionAppendError};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::shard::mutant::{Mutant, mutate};
use crate::shard::{
    At, DECISION_BYTES_MAX, Decision, Expired, Machine, Retentions, ShardError, ShardRecord, Ticket,
};

mod load;
mod response;
pub mod shards;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod uptime_tests;

use load::Load;
pub use load::LoadStep;
pub use response::{check_lease, not_coordinator};
use response::{loading, not_appended, not_committed, too_large, unreadable};

/// Maximum number of responses of a shard that wait for the high watermark.
pub const PARKED_MAX: usize = 10_000;

/// Memory of these responses, in bytes, above which no further request is accepted.
const PARKED_BYTES_MAX: usize = 8 << 20;

/// After this time without a tick, in ms, the broker counts as suspended: it heard nobody, so no session may end.
const PAUSE_MS: u64 = 2000;

/// A decision that holds the lock for longer is a large one.
const SHORT_DECISION: Duration = Duration::from_millis(10);

/// Largest batch: a decision, with what is around its keys and values. The topic's `max.message.bytes` does not count, which is
/// smaller where frames are small. A decision that is refused is taken again, so its group or transaction would wait for ever.
const BATCH_BYTES_MAX: usize = DECISION_BYTES_MAX + (1 << 20);

/// Whether records may be appended: not if the disk is nearly full.
pub type MayAppend = Arc<dyn Fn() -> bool + Send + Sync>;

/// What the sender of a request gets in the end.
pub type Outcome<M> = Result<<M as Machine>::Reply, ApiError>;

/// A request that was accepted.
pub struct Accepted<M: Machine> {
    /// The outcome, as soon as everything that it rests on is committed. Before it is sent, [`check_lease`] must be asked.
    /// A sender that no longer waits drops the receiver.
    pub outcome: oneshot::Receiver<Outcome<M>>,
    /// Whether the decision used [`At::fresh_id`].
    pub took_fresh_id: bool,
    /// Memory of the reply, in bytes; 0 if the request is held.
    pub reply_bytes: usize,
}

/// A coordinator on this broker, in one leader epoch.
pub struct Shard<M: Machine> {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    settings: Arc<M::Settings>,
    may_append: MayAppend,
    /// The part of the map that is loaded. Taken before `state`.
    loading: Mutex<Option<Load<M>>>,
    state: Mutex<State<M>>,
    /// Whether a former coordinator could still answer at the last tick.
    had_rival: AtomicBool,
    /// The last result of [`Self::is_occupied`].
    was_occupied: AtomicBool,
}

enum State<M: Machine> {
    Loading,
    Serving(Serving<M>),
    /// The log has a record that this build cannot read.
    Unreadable(Arc<str>),
    /// The leader epoch is over.
    Over,
}

struct Serving<M: Machine> {
    partition: Arc<Partition>,
    /// Changed only in [`Serving::run`].
    machine: M,
    /// End of the log that the map contains.
    end: Offset,
    next_ticket: u64,
    /// Requests without a response.
    waiting: BTreeMap<Ticket, oneshot::Sender<Outcome<M>>>,
    /// Responses that rest on records which are not committed yet, in the order of the log.
    parked: VecDeque<Parked<M>>,
    parked_bytes: usize,
    /// Time of the last tick; `None`: the shard had no lease since.
    ticked: Option<Moment>,
    /// Time of the last decision.
    now: Moment,
}

struct Parked<M: Machine> {
    /// The response is valid once the high watermark has reached this offset.
    end: Offset,
    /// Whether the request changed the map.
    is_change: bool,
    reply: M::Reply,
    bytes: usize,
    to: oneshot::Sender<Outcome<M>>,
}

/// Numbers for operators.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShardGauges {
    /// Responses that wait for the high watermark.
    pub parked: usize,
    /// Whether the shard is reading its log.
    pub is_loading: bool,
    /// Whether the log has a record that this build cannot read.
    pub is_unreadable: bool,
}

impl<M: Machine> Shard<M> {
    /// A shard that begins to load, on a partition that this broker leads in `epoch`.
    pub fn new(
        partition: Arc<Partition>,
        epoch: LeaderEpoch,
        settings: Arc<M::Settings>,
        may_append: MayAppend,
    ) -> Self {
        let load = Load::new(&partition, &*settings);
        Self {
            partition,
            epoch,
            settings,
            may_append,
            loading: Mutex::new(Some(load)),
            state: Mutex::new(State::Loading),
            had_rival: AtomicBool::new(false),
            was_occupied: AtomicBool::new(false),
        }
    }

    /// The leader epoch that the shard belongs to, which is the epoch of the coordinator.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The partition of the internal topic.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The number of the shard.
    pub fn index(&self) -> PartitionId {
        self.partition.partition()
    }

    /// Whether the leader epoch is over.
    pub fn is_over(&self) -> bool {
        matches!(*self.state.lock(), State::Over)
    }

    /// Whether a request would have to wait for a large decision. The first caller waits briefly to find that out.
    #[doc(hidden)]
    pub fn is_occupied(&self) -> bool {
        let was_occupied = self.was_occupied.load(Ordering::Relaxed);
        let is_occupied = self.state.is_locked()
            && (was_occupied || self.state.try_lock_for(SHORT_DECISION).is_none());
        if is_occupied != was_occupied {
            self.was_occupied.store(is_occupied, Ordering::Relaxed);
        }
        is_occupied
    }

    /// Numbers for operators.
    pub fn gauges(&self) -> ShardGauges {
        let mut gauges = ShardGauges::default();
        match &*self.state.lock() {
            State::Serving(serving) => gauges.parked = serving.parked.len(),
            State::Loading => gauges.is_loading = true,
            State::Unreadable(_) => gauges.is_unreadable = true,
            State::Over => {}
        }
        gauges
    }

    /// Looks at the machine. What it shows is only known to be committed once this shard has answered a later request.
    /// `None` if the shard does not serve.
    pub fn look<T>(&self, look: impl FnOnce(&M) -> T) -> Option<T> {
        match &*self.state.lock() {
            State::Serving(serving) => contain(|| look(&serving.machine)).ok(),
            State::Loading | State::Unreadable(_) | State::Over => None,
        }
    }

    /// Reads or changes what the machine has besides its map, such as counts for operators. `None` if the shard does not
    /// serve.
    pub fn take<T>(&self, take: impl FnOnce(&mut M) -> T) -> Option<T> {
        match &mut *self.state.lock() {
            State::Serving(serving) => contain(|| take(&mut serving.machine)).ok(),
            State::Loading | State::Unreadable(_) | State::Over => None,
        }
    }

    /// See [`Machine::set_retentions`]. Must be called before each tick, because a machine is loaded with its broker's own.
    /// Returns whether the shard serves.
    pub fn set_retentions(&self, retentions: Retentions) -> bool {
        let set = self.take(|machine| machine.set_retentions(retentions));
        set.is_some()
    }

    /// Decides on a request. The caller has checked the lease.
    ///
    /// # Errors
    /// The shard does not serve, or too many responses wait for the high watermark. Nothing was done.
    pub fn request(&self, request: M::Request, at: &At<'_>) -> Result<Accepted<M>, ApiError> {
        let at = self.at(at);
        let mut state = self.state.lock();
        let serving = match &mut *state {
            State::Serving(serving) => serving,
            State::Loading => return Err(loading()),
            State::Unreadable(reason) => return Err(unreadable(reason)),
            State::Over => return Err(not_coordinator()),
        };
        if serving.parked.len() >= PARKED_MAX || serving.parked_bytes >= PARKED_BYTES_MAX {
            return Err(response::busy());
        }
        let at = serving.in_order(&at);
        let ticket = Ticket(serving.next_ticket);
        serving.next_ticket += 1;
        let (to, outcome) = oneshot::channel();
        serving.waiting.insert(ticket, to);
        let decision = serving
            .wake(&at)
            .and_then(|()| serving.run(|machine| machine.decide(ticket, request, &at)));
        let Ok(decision) = decision else {
            end(&mut state);
            return Err(not_coordinator());
        };
        let took_fresh_id = decision.took_fresh_id;
        let own = decision.replies.iter().filter(|(to, _)| *to == ticket);
        let reply_bytes: usize = own.map(|(_, reply)| M::reply_bytes(reply)).sum();
        if self.carry_out(serving, decision, &at).is_err() {
            end(&mut state);
        }
        Ok(Accepted {
            outcome,
            took_fresh_id,
            reply_bytes,
        })
    }

    /// Lets the machine do what is due. To be called several times a second while the broker has a lease. Returns whether the
    /// decision used [`At::fresh_id`].
    pub fn tick(&self, at: &At<'_>) -> bool {
        // A former coordinator may still answer those who seem silent here: their sessions begin when it has stopped.
        let has_rival =
            |leader: Option<&PartitionLeader>| leader.is_some_and(PartitionLeader::may_have_rival);
        let has_rival = self.partition.with_leader(has_rival);
        let had_rival = self.had_rival.swap(has_rival, Ordering::Relaxed);
        if has_rival {
            self.pause();
            return false;
        }
        let at = self.at(at);
        let mut state = self.state.lock();
        let State::Serving(serving) = &mut *state else {
            return false;
        };
        // A request may have started the sessions before the rival was gone. Decided changes are still answered when they
        // commit: the retry of a deletion would fail with `GroupNotFound`.
        if had_rival {
            if serving.restart_timeouts(&not_coordinator()).is_err() {
                end(&mut state);
            }
            return false;
        }
        let at = serving.in_order(&at);
        let Ok(decision) = serving.tick(&at) else {
            end(&mut state);
            return false;
        };
        let took_fresh_id = decision.took_fresh_id;
        if self.carry_out(serving, decision, &at).is_err() {
            end(&mut state);
        }
        took_fresh_id
    }

    /// The broker has no lease: another one may already be the coordinator. Everybody who waits is told to look for it. The
    /// map stays, because it is valid if this broker goes on leading in the same epoch.
    pub fn pause(&self) {
        let mut state = self.state.lock();
        if let State::Serving(serving) = &mut *state
            && serving.pause(&not_coordinator()).is_err()
        {
            end(&mut state);
        }
    }

    /// Sends the responses that are committed by now. To be called when the partition makes progress.
    pub fn deliver(&self) {
        let mut state = self.state.lock();
        if let State::Serving(serving) = &mut *state
            && self.release(serving).is_err()
        {
            end(&mut state);
        }
    }

    /// This broker no longer leads the partition in the epoch of the shard.
    pub fn end(&self) {
        end(&mut self.state.lock());
        // A step of the load may hold this lock for long; it notices by itself.
        if let Some(mut loading) = self.loading.try_lock() {
            *loading = None;
        }
    }

    fn at<'a>(&self, at: &At<'a>) -> At<'a> {
        At {
            epoch: self.epoch,
            ..*at
        }
    }

    fn carry_out(
        &self,
        serving: &mut Serving<M>,
        decision: Decision<M>,
        at: &At<'_>,
    ) -> Result<(), Ended> {
        let is_change = !decision.records.is_empty();
        if is_change {
            let timestamp = decision.timestamp.unwrap_or(at.wall);
            match self.append(&decision.records, serving.end, timestamp, at.wall) {
                Ok(end) => serving.end = end,
                Err(Failure::Refused(error)) => {
                    let tickets = decision.replies.iter().map(|(ticket, _)| *ticket);
                    let tickets: Vec<_> = tickets.collect();
                    for to in tickets.iter().filter_map(|t| serving.waiting.remove(t)) {
                        let _ = to.send(Err(error.clone()));
                    }
                    return serving.run(|machine| machine.refused(&tickets, at));
                }
                Err(Failure::Ended) => return Err(Ended),
            }
            serving.run(|machine| {
                for record in decision.records {
                    machine.apply(record);
                }
            })?;
            decision.expired.iter().for_each(log_expiry);
        }
        for (ticket, reply) in decision.replies {
            // The sender may be gone.
            if let Some(to) = serving.waiting.remove(&ticket) {
                serving.park(is_change, reply, to);
            }
        }
        if let Some(uptime) = decision.uptime {
            match self.append(&[uptime], serving.end, at.wall, at.wall) {
                Ok(end) => serving.end = end,
                // The next record has these spans too.
                Err(Failure::Refused(_)) => {}
                Err(Failure::Ended) => return Err(Ended),
            }
        }
        self.release(serving)
    }

    /// Appends the records of a decision in one batch. Returns the log end after them.
    fn append(
        &self,
        records: &[impl ShardRecord],
        expected: Offset,
        timestamp: Timestamp,
        wall: Timestamp,
    ) -> Result<Offset, Failure> {
        if !(self.may_append)() {
            let reason = "the disk is nearly full";
            return Err(Failure::Refused(not_appended(&reason)));
        }
        let mut batch = BatchBuilder::new(Compression::None, None);
        for record in records {
            let (key, value) = (record.key(), record.value());
            let value = value.as_deref();
            let bytes = batch.len_with(timestamp, Some(&key), value, &[]);
            if bytes > BATCH_BYTES_MAX {
                return Err(Failure::Refused(too_large(BATCH_BYTES_MAX)));
            }
            batch.push(timestamp, Some(&key), value, &[]);
        }
        let batch = batch.build();
        let appended = self.partition.append_in_epoch(self.epoch, &batch, wall);
        let appended = appended.map_err(|error| match error {
            PartitionAppendError::NotLeader => Failure::Ended,
            error => Failure::Refused(not_appended(&error)),
        })?;
        if appended.base_offset != Some(expected) {
            tracing::error!(
                topic = %self.partition.topic(), partition = %self.index(), %expected, found = ?appended.base_offset,
                "the log of a coordinator has records that the coordinator has not written: it loads the log again"
            );
            return Err(Failure::Ended);
        }
        Ok(Offset::new(expected.get() + records.len() as u64))
    }

    /// Sends every response whose records are committed.
    fn release(&self, serving: &mut Serving<M>) -> Result<(), Ended> {
        while let Some(first) = serving.parked.front() {
            let when = AckWhen::Committed(first.end);
            let acknowledged = self.partition.acknowledgement(self.epoch, when);
            // A shard ends with its epoch, even if the leader stays.
            let acknowledged = if self.partition.leads_in() == Some(self.epoch) {
                mutate!(
                    acknowledged,
                    RespondedBeforeWatermark => wrong::done_if(first.is_change, acknowledged),
                    ReadNotParked => wrong::done_if(!first.is_change, acknowledged)
                )
            } else {
                Acknowledgement::NotLeader
            };
            let error = match acknowledged {
                // The controller replaces the leader of an offline log at once, whatever its lease says.
                _ if self.partition.is_offline() => Some(not_coordinator()),
                Acknowledgement::Waiting => return Ok(()),
                Acknowledgement::Done => None,
                Acknowledgement::NotEnoughReplicas => Some(not_committed(first.is_change)),
                Acknowledgement::NotLeader => return Err(Ended),
            };
            if let Some(first) = serving.parked.pop_front() {
                serving.parked_bytes -= first.bytes;
                // The sender may be gone.
                let _ = first.to.send(error.map_or(Ok(first.reply), Err));
            }
        }
        Ok(())
    }
}

fn log_expiry(expired: &Expired) {
    match expired {
        Expired::Offsets(group) => tracing::info!(
            ?group,
            "committed offsets expired: the group had no member and no commit for offsets.retention, and the records at its offsets are deleted"
        ),
        Expired::Displaced(group) => tracing::warn!(
            ?group,
            "committed offsets expired: the coordinator needs room, and this group has been unused for longest"
        ),
        Expired::TransactionalId(transactional_id) => tracing::info!(
            ?transactional_id,
            "transactional id expired: no producer used it for transactional.id.expiration"
        ),
    }
}

/// The leader epoch is over, or the machine has panicked.
struct Ended;

/// Why a decision was not appended.
enum Failure {
    /// The shard goes on.
    Refused(ApiError),
    Ended,
}

/// Ends a shard, and tells everybody who waits.
fn end<M: Machine>(state: &mut State<M>) {
    if let State::Serving(mut serving) = std::mem::replace(state, State::Over) {
        serving.refuse_parked(&not_coordinator());
        serving.refuse_waiting(&not_coordinator());
    }
}

impl<M: Machine> Serving<M> {
    fn new(partition: &Arc<Partition>, machine: M, end: Offset, now: Moment) -> Self {
        Self {
            partition: Arc::clone(partition),
            machine,
            end,
            next_ticket: 0,
            waiting: BTreeMap::new(),
            parked: VecDeque::new(),
            parked_bytes: 0,
            ticked: Some(now),
            now,
        }
    }

    /// Time never goes back, although a tick may have looked at the clock before a request that got the lock first.
    /// Otherwise the tick could answer that request, and begin a timeout earlier than the sender of the request does: a
    /// revoked partition would get a new owner before the old one stops.
    fn in_order<'a>(&mut self, at: &At<'a>) -> At<'a> {
        self.now = self.now.max(at.now);
        At {
            now: self.now,
            ..*at
        }
    }

    /// Lets the machine work. A panic may have changed its map by half: then the shard ends, and another one loads the log.
    fn run<T>(&mut self, work: impl FnOnce(&mut M) -> T) -> Result<T, Ended> {
        contain(|| work(&mut self.machine)).map_err(|Panicked| {
            tracing::error!(
                topic = %self.partition.topic(), partition = %self.partition.partition(),
                "a coordinator panicked; it loads its log again"
            );
            Ended
        })
    }

    /// Goes on after a pause.
    fn wake(&mut self, at: &At<'_>) -> Result<(), Ended> {
        if self.ticked.is_none() {
            self.run(|machine| machine.resumed(at))?;
            self.ticked = Some(at.now);
        }
        Ok(())
    }

    fn tick(&mut self, at: &At<'_>) -> Result<Decision<M>, Ended> {
        if self
            .ticked
            .is_some_and(|last| at.now.millis_since(last) > PAUSE_MS)
        {
            self.pause(&response::suspended())?;
        }
        self.wake(at)?;
        self.ticked = Some(at.now);
        self.forget_gone()?;
        self.run(|machine| machine.tick(at))
    }

    fn pause(&mut self, error: &ApiError) -> Result<(), Ended> {
        self.refuse_parked(error);
        self.restart_timeouts(error)
    }

    /// Refuses the requests that the machine holds. Its timeouts begin again at the next decision.
    fn restart_timeouts(&mut self, error: &ApiError) -> Result<(), Ended> {
        let tickets = self.refuse_waiting(error);
        self.ticked = None;
        self.forget(tickets)
    }

    fn forget(&mut self, tickets: Vec<Ticket>) -> Result<(), Ended> {
        self.run(|machine| {
            for ticket in tickets {
                machine.forget(ticket);
            }
        })
    }

    /// Refuses the requests whose responses wait for a commit.
    fn refuse_parked(&mut self, error: &ApiError) {
        self.parked_bytes = 0;
        for parked in self.parked.drain(..) {
            let _ = parked.to.send(Err(error.clone()));
        }
    }

    /// Refuses the requests without a response, and returns their tickets.
    fn refuse_waiting(&mut self, error: &ApiError) -> Vec<Ticket> {
        let waiting = std::mem::take(&mut self.waiting);
        let tickets = waiting.keys().copied().collect();
        for to in waiting.into_values() {
            let _ = to.send(Err(error.clone()));
        }
        tickets
    }

    /// Forgets the requests whose senders no longer wait.
    fn forget_gone(&mut self) -> Result<(), Ended> {
        let gone = self.waiting.extract_if(.., |_, to| to.is_closed());
        let gone = gone.map(|(ticket, _)| ticket).collect();
        self.forget(gone)
    }

    fn park(&mut self, is_change: bool, reply: M::Reply, to: oneshot::Sender<Outcome<M>>) {
        let bytes = M::reply_bytes(&reply);
        self.parked_bytes += bytes;
        self.parked.push_back(Parked {
            end: self.end,
            is_change,
            reply,
            bytes,
            to,
        });
    }
}

impl<M: Machine> fmt::Debug for Accepted<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accepted").finish_non_exhaustive()
    }
}

impl<M: Machine> fmt::Debug for Shard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard")
            .field("partition", &self.index())
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

impl From<ShardError> for ApiError {
    fn from(ShardError { code, message }: ShardError) -> Self {
        Self { code, message }
    }
}

/// What mutants do in place of the code above.
mod wrong {
    use super::Acknowledgement::{self, Done, NotEnoughReplicas, Waiting};

    pub(super) fn done_if(is_sent_early: bool, acknowledged: Acknowledgement) -> Acknowledgement {
        match acknowledged {
            Waiting | NotEnoughReplicas if is_sent_early => Done,
            other => other,
        }
    }
}
