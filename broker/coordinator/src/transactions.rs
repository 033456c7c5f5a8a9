//! The coordinator of transactions: which producer may write with a transactional id, and how its transaction ends.
//!
//! The leader of a partition of `__transactions` is the coordinator of the transactional ids that belong to it. This
//! module is its state machine (see [`crate::shard`]). Version 2 of the protocol (KIP-890); for the differences of
//! version 1 see `version_one.rs`:
//!
//! | state | `Add`, epoch e | `End`, epoch e | `Initialize` | without a request |
//! |---|---|---|---|---|
//! | Empty | e = epoch → Ongoing | e = epoch, abort: epoch + 1 → `CompleteAbort`; else refused | epoch + 1 | 7 days: removed |
//! | Complete | the same | the same; e = epoch − 1 and the same result: the same response | epoch + 1 → Empty; with epoch − 1 after a commit: the identity in force | the same |
//! | Ongoing | e = epoch: the partitions are added | e = epoch: epoch + 1 → Prepare | as the timeout, then held | timeout: epoch + 1 → `PrepareAbort` |
//! | Prepare | e = next epoch: held | e = epoch − 1 and the same result: the same response; e = next epoch: held | held | all partitions have the marker: → Complete |
//!
//! - *Every end changes the epoch.* So no request of an ended transaction can concern the next one.
//! - *Prepare is the point of no return.* The producer gets its response when this state is committed, and the markers
//!   are sent only then: they are the response to a request of their own ([`Request::Markers`]).
//! - *A transaction that timed out does not fence a version 2 producer.* It gets an abortable error and then the next
//!   epoch, and continues. Only another producer with the transactional id fences it. Kafka's clients are told otherwise
//!   ([`kafka_errors`]).
//! - *Held requests* are decided as soon as the transaction has ended, in the order of their arrival. So the producer
//!   need not ask again and again, and begins its next transaction without a delay.
//! - *Epochs end.* After the epoch [`Settings::epoch_max`] the producer gets a new producer id. The epoch after it is
//!   used for markers only.
//!
//! # Terms
//!
//! - The *transactional id* is the name of a producer, which it keeps across restarts. An *identity* is a producer id together with
//!   a producer epoch.
//! - Version 2 is the *second protocol* of the manual. Highwater's own clients and version 4 of the Java client use it.
//! - A *marker* is the batch that ends a transaction in one partition. It carries the producer's next epoch, so it also fences
//!   records that arrive late. All markers of a transaction have the time of the decision as their timestamp, by which a backup
//!   recognizes that they belong together.
//!
//! # Failures
//!
//! - **A producer vanishes.** The coordinator aborts its transaction after the timeout.
//! - **The coordinator fails.** The record of a transactional id has its complete state, so the next coordinator continues every
//!   transaction. It gives each open one at least 5 more seconds, and sends the markers of decided ones again.
//! - **The leader of a partition fails.** The next leader asks the coordinator again before a first batch, and gets the missing
//!   markers.
//! - **A partition has no leader, or too few replicas in sync.** Its marker waits, and so does the producer's next transaction. The
//!   other partitions get their markers.
//! - **A disk is nearly full, or a storage quota is reached.** The leader refuses records but accepts markers, so open transactions
//!   can end. If less than a quarter of `storage.min.free.bytes` is free, coordinators and followers wait too.
//! - **A topic is deleted.** Its partitions no longer belong to the transaction. A new topic of that name is a different one.
//! - **Records of an open transaction are deleted.** The remaining ones stay hidden until it ends. A replica that is filled after
//!   all of them were deleted does not know the transaction. As a leader it refuses further records of version 2, and the producer
//!   must abort.
//! - **A disk has lost the coordinator's log.** A partition can then have an open transaction that no coordinator knows. `highwater
//!   txn hanging` shows it, and `highwater txn abort` ends it (`broker/src/api/abort_hanging.rs`).
//!
//! # Limits
//!
//! A coordinator holds at most 100,000 transactional ids, or fewer with little memory. An id counts once for every 255 bytes of its
//! length, rounded up. All its transactions together can have 1,000,000 partitions.
//!
//! An unused id expires after `transactional.id.expiration`, towards which only the shard's uptime counts. No id expires within 10
//! minutes after the cluster's time has jumped. At the limit, a new id *displaces* one that has been unused for at least 10 minutes
//! (`idle`). If there is none, the new producer gets an error that clients retry.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use connections::LastConnection;
use held::Held;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ProducerEpoch, Timestamp};
use highwater_protocol::transaction_record::{Transaction, TransactionRecord, TransactionState};
use highwater_protocol::uptime_record::UptimeRecord;
use idle::Idle;
use mutant::{Mutant, mutate};
use round::Round;
use unmarked::Unmarked;

use crate::long_ids;
use crate::shard::grace::Grace;
use crate::shard::uptime::Uptime;
use crate::shard::{
    At, Decision, Expired, Machine, Retentions, ShardError, ShardRecord, Ticket, UnreadableRecord,
};

mod connections;
mod held;
mod idle;
pub mod kafka_errors;
pub mod markers;
#[cfg(test)]
mod model_tests;
pub mod mutant;
pub mod request;
mod round;
mod rules;
#[cfg(test)]
mod tests;
mod unmarked;
mod version_one;

pub use connections::OUTDATED_CONNECTION;
pub use request::{
    Identity, Listed, Markers, MarkersWritten, ProducerRequest, Reply, Request, TopicPartition,
    takes_markers,
};
pub use rules::{PARTITIONS_MAX as PARTITIONS_OF_TRANSACTION_MAX, is_foreign};

/// The most transactional ids of a shard; long ones count as several. Every id needs memory until it expires.
pub const IDS_MAX: usize = 100_000;
/// The most partitions of all transactions of a shard that have not ended.
const PARTITIONS_MAX: usize = 1_000_000;
/// How many unused transactional ids a tick removes.
const EXPIRED_AT_ONCE: usize = 100;
/// A transaction stays open for at least this time after a change of the coordinator, so that its producer can still
/// commit it. In milliseconds.
const GRACE_MS: u64 = 5_000;

/// What operators can set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The longest timeout that a producer may choose, in milliseconds.
    pub timeout_ms_max: u32,
    /// A transactional id without a change for this time is removed, in milliseconds.
    pub expiration_ms: i64,
    /// The part of [`IDS_MAX`] that fits into the broker's memory.
    pub ids_max: usize,
    /// The last epoch of a producer id. Only tests choose another value.
    pub epoch_max: ProducerEpoch,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            timeout_ms_max: 15 * 60 * 1000,
            expiration_ms: 7 * 24 * 3600 * 1000,
            ids_max: IDS_MAX,
            epoch_max: ProducerEpoch::new(i16::MAX as u16 - 1),
        }
    }
}

#[derive(Debug)]
struct Entry {
    transaction: Transaction,
    /// When an open transaction is aborted; `None` until the next tick.
    deadline: Option<Moment>,
    connection: LastConnection,
}

/// Numbers for operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransactionGauges {
    /// Transactional ids by state. States without one are missing.
    pub states: Vec<(TransactionState, usize)>,
    /// When the oldest transaction began that has not ended.
    pub oldest: Option<Timestamp>,
}

/// The coordinator of the transactional ids of one shard.
#[derive(Debug)]
pub struct Transactions {
    settings: Settings,
    map: BTreeMap<Arc<str>, Entry>,
    /// The sum of the weights of all ids.
    weight: usize,
    /// The number of partitions of all transactions.
    partitions: usize,
    /// Open transactions without a deadline.
    undated: BTreeSet<Arc<str>>,
    deadlines: BTreeSet<(Moment, Arc<str>)>,
    unmarked: Unmarked,
    held: Held,
    /// The request that waits for markers.
    poll: Option<Ticket>,
    /// The last one that was answered.
    polled: Option<Ticket>,
    idle: Idle,
    grace: Grace,
    uptime: Uptime,
}

impl ShardRecord for TransactionRecord {
    fn key(&self) -> bytes::Bytes {
        Self::key(self)
    }

    fn value(&self) -> Option<bytes::Bytes> {
        Self::value(self)
    }

    fn decode(key: &bytes::Bytes, value: Option<&bytes::Bytes>) -> Result<Self, UnreadableRecord> {
        Self::decode(key, value)
    }
}

fn refused(code: ErrorCode, message: impl Into<String>) -> Reply {
    let message = message.into();
    Reply::Refused(ShardError { code, message })
}

impl Transactions {
    /// Numbers for operators.
    pub fn gauges(&self) -> TransactionGauges {
        let mut gauges = TransactionGauges::default();
        for Entry { transaction, .. } in self.map.values() {
            let mut states = gauges.states.iter_mut();
            match states.find(|(state, _)| *state == transaction.state) {
                Some((_, count)) => *count += 1,
                None => gauges.states.push((transaction.state, 1)),
            }
            let oldest = gauges.oldest.into_iter().chain(transaction.begun);
            gauges.oldest = oldest.min();
        }
        gauges
    }

    fn state(&self, id: &str) -> Option<&Transaction> {
        self.map.get(id).map(|entry| &entry.transaction)
    }

    fn has_capacity_for(&self, id: &str) -> bool {
        self.weight + long_ids::weight(id) <= self.settings.ids_max
    }

    /// Checks what does not depend on the state.
    fn check(&self, id: &str, request: &ProducerRequest, at: &At<'_>) -> Option<Reply> {
        let timeout_ms = match request {
            ProducerRequest::Initialize { timeout_ms, .. } => timeout_ms,
            ProducerRequest::Add { partitions, .. }
                if self.partitions.saturating_add(partitions.len()) > PARTITIONS_MAX =>
            {
                let message = format!(
                    "the open transactions of the coordinator have {PARTITIONS_MAX} partitions"
                );
                return Some(refused(ErrorCode::Busy, message));
            }
            _ => return None,
        };
        if let Err(message) = long_ids::check("transactional id", id) {
            return Some(refused(ErrorCode::InvalidRequest, message));
        }
        if !(1..=self.settings.timeout_ms_max).contains(timeout_ms) {
            let message = format!(
                "the transaction timeout is {timeout_ms} ms; allowed are 1 to {} ms (transaction.max.timeout)",
                self.settings.timeout_ms_max
            );
            return Some(refused(ErrorCode::InvalidTransactionTimeout, message));
        }
        let displaced = self.idle.dispensable(at.expiry);
        let has_capacity = self.has_capacity_for(id)
            || displaced.is_some_and(|other| long_ids::weight(other) >= long_ids::weight(id));
        if !has_capacity && !self.map.contains_key(id) {
            let message = format!(
                "the coordinator has {} transactional ids (long ones count as several), and none can be displaced yet",
                self.settings.ids_max
            );
            return Some(refused(ErrorCode::Busy, message));
        }
        None
    }

    /// Decides on a request that has just arrived.
    fn on_request(
        &mut self,
        ticket: Ticket,
        transactional_id: String,
        request: ProducerRequest,
        round: &mut Round<'_>,
    ) {
        if let Some(reply) = self.check(&transactional_id, &request, round.at) {
            round.reply(ticket, reply);
        } else {
            let known = self.map.get_key_value(transactional_id.as_str());
            let is_full = known.is_none() && !self.has_capacity_for(&transactional_id);
            let id = known.map_or_else(|| transactional_id.into(), |(id, _)| Arc::clone(id));
            self.decide_on(&id, vec![(ticket, request)], false, round);
            let is_added = !round.decision.records.is_empty();
            let displaced = self.idle.dispensable(round.at.expiry);
            if let Some(displaced) = displaced.filter(|_| is_full && is_added) {
                round.change(displaced, None);
            }
        }
    }

    /// Decides on requests about a transactional id, one after the other. `is_done`: its transaction has all markers, so
    /// it ends first.
    fn decide_on(
        &mut self,
        id: &Arc<str>,
        requests: Vec<(Ticket, ProducerRequest)>,
        is_done: bool,
        round: &mut Round<'_>,
    ) {
        let before = self.state(id);
        let mut state = before.cloned();
        if let Some(transaction) = state.as_mut().filter(|_| is_done) {
            rules::complete(transaction, round.at.wall);
        }
        let mut held = Vec::new();
        for (ticket, request) in requests {
            match rules::decide(&mut state, &request, &mut round.circumstances) {
                Ok(Some(reply)) => round.reply(ticket, reply),
                Ok(None) => held.push((ticket, request)),
                Err(error) => round.reply(ticket, Reply::Refused(error)),
            }
        }
        if state.as_ref() != before {
            round.change(id, state);
        }
        for (ticket, request) in held {
            if !self.held.push(id, ticket, request) {
                let message = "too many requests wait for the end of the transaction";
                round.reply(ticket, refused(ErrorCode::ConcurrentTransactions, message));
            }
        }
    }

    /// Ends transactions whose partitions all have the marker, and decides on the requests that waited for it.
    fn complete(&mut self, ids: Vec<Arc<str>>, round: &mut Round<'_>) {
        for id in ids {
            if round.can_change(&id) {
                let waiting = self.held.take(&id);
                self.decide_on(&id, waiting, true, round);
            }
        }
    }

    /// Aborts transactions that are open for too long.
    fn expire_open(&mut self, round: &mut Round<'_>) {
        let expired = self
            .deadlines
            .iter()
            .take_while(|(deadline, _)| *deadline <= round.at.now);
        let expired: Vec<_> = expired.map(|(_, id)| Arc::clone(id)).collect();
        for id in expired {
            if !round.can_change(&id) {
                continue;
            }
            let Some(state) = self.state(&id) else {
                continue;
            };
            let identity = rules::identity(state);
            let request = ProducerRequest::Abort { identity };
            let mut after = Some(state.clone());
            // Without a producer id for the next transaction it remains due.
            if rules::decide(&mut after, &request, &mut round.circumstances).is_ok() {
                round.change(&id, after);
            }
        }
    }

    /// Removes transactional ids that nobody has used for a long time; some at each tick.
    fn expire_unused(&mut self, round: &mut Round<'_>) {
        let expiration_ms = self.settings.expiration_ms;
        round.decision.uptime = self.uptime.tick(round.at, expiration_ms.unsigned_abs());
        if !self.grace.is_over(round.at.now) {
            return;
        }
        let horizon = self.uptime.horizon(expiration_ms.unsigned_abs());
        let unused = self.idle.expired(round.at.expiry, expiration_ms, horizon);
        for id in unused.take(EXPIRED_AT_ONCE) {
            if round.can_change(id) {
                round.change(id, None);
                let expired = Expired::TransactionalId(id.to_string());
                round.decision.expired.push(expired);
            }
        }
    }

    /// Gives open transactions without a deadline one, if possible the time that was left before a change of the
    /// coordinator.
    fn date(&mut self, at: &At<'_>, is_new: bool) {
        for id in std::mem::take(&mut self.undated) {
            let Some(entry) = self.map.get_mut(&id) else {
                continue;
            };
            let timeout_ms = u64::from(entry.transaction.timeout_ms);
            let begun = entry.transaction.begun.unwrap_or(at.wall);
            let open_ms =
                u64::try_from(at.expiry.due().millis().saturating_sub(begun.millis())).unwrap_or(0);
            let left_ms = if is_new {
                timeout_ms
            } else {
                timeout_ms
                    .saturating_sub(open_ms)
                    .max(GRACE_MS.min(timeout_ms))
            };
            let deadline = Moment::from_millis(at.now.millis().saturating_add(left_ms));
            entry.deadline = Some(deadline);
            self.deadlines.insert((deadline, id));
        }
    }

    /// Answers the request that waits for markers, if there are any.
    fn send_markers(&mut self, mut round: Round<'_>) -> Decision<Self> {
        round.decision.took_fresh_id = round.at.fresh_id != round.circumstances.fresh_id;
        let Some(ticket) = self.poll else {
            return round.decision;
        };
        let map = &self.map;
        let state = |id: &str| map.get(id).map(|entry| &entry.transaction);
        let markers = self
            .unmarked
            .take(&round.decision.records, state, round.at.epoch);
        if !markers.is_empty() {
            self.polled = self.poll.take();
            round.reply(ticket, Reply::Markers(markers));
        }
        round.decision
    }

    fn list(&self, request: &Request) -> Reply {
        let Request::List {
            after,
            producer_id,
            open_since,
            limit,
        } = request
        else {
            return Reply::Listed(Vec::new());
        };
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let listed = self
            .map
            .range::<str, _>((from, Bound::Unbounded))
            .map(|(id, entry)| (id, &entry.transaction));
        let is_old = |begun: Option<Timestamp>, since| begun.is_some_and(|begun| begun <= since);
        let fits = |(_, transaction): &(_, &Transaction)| {
            producer_id.is_none_or(|id| id == transaction.producer_id)
                && open_since.is_none_or(|since| is_old(transaction.begun, since))
        };
        let listed = listed.filter(fits).take(*limit);
        let listed = listed.map(|(id, transaction)| Listed {
            transactional_id: id.to_string(),
            producer_id: transaction.producer_id,
            state: transaction.state,
            begun: transaction.begun,
        });
        Reply::Listed(listed.collect())
    }
}

impl Machine for Transactions {
    type Settings = Settings;
    type Request = Request;
    type Reply = Reply;
    type Record = TransactionRecord;

    const NEEDS_IDS: bool = true;

    fn new(settings: &Settings) -> Self {
        Self {
            settings: *settings,
            map: BTreeMap::new(),
            weight: 0,
            partitions: 0,
            undated: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            unmarked: Unmarked::default(),
            held: Held::default(),
            poll: None,
            polled: None,
            idle: Idle::default(),
            grace: Grace::default(),
            uptime: Uptime::default(),
        }
    }

    fn set_retentions(&mut self, retentions: Retentions) {
        let expiration_ms = i64::try_from(retentions.transactional_ids_ms);
        self.settings.expiration_ms = expiration_ms.unwrap_or(i64::MAX);
    }

    fn decide(&mut self, ticket: Ticket, request: Request, at: &At<'_>) -> Decision<Self> {
        self.unmarked.on_decision(at.cluster_index);
        let mut round = Round::new(at, &self.settings);
        match request {
            Request::Of {
                transactional_id,
                request,
            } => self.on_request(ticket, transactional_id, request, &mut round),
            Request::OnConnection {
                transactional_id,
                connection,
                request,
            } => {
                let entry = self.map.get_mut(transactional_id.as_str());
                let admitted = entry.map_or(Ok(()), |entry| {
                    entry
                        .connection
                        .admit(&entry.transaction, connection, &request)
                });
                match admitted {
                    Ok(()) => self.on_request(ticket, transactional_id, request, &mut round),
                    Err(error) => round.reply(ticket, Reply::Refused(error)),
                }
            }
            Request::Markers { again } => {
                if again {
                    self.unmarked.send_again();
                }
                if let Some(replaced) = self.poll.replace(ticket) {
                    round.reply(replaced, Reply::Markers(Vec::new()));
                }
            }
            Request::MarkersWritten(written) => {
                for written in &written {
                    self.unmarked.on_written(written);
                }
                let ids = written
                    .iter()
                    .map(|written| written.transactional_id.as_str());
                let done = ids.filter(|id| self.unmarked.is_done(id));
                let done = done.filter_map(|id| self.map.get_key_value(id));
                let done = done.map(|(id, _)| Arc::clone(id)).collect();
                self.complete(done, &mut round);
                round.reply(ticket, Reply::Done);
            }
            Request::Describe(ids) => {
                let described = ids.into_iter().map(|id| {
                    let state = self.state(&id).cloned();
                    (id, state)
                });
                round.reply(ticket, Reply::Described(described.collect()));
            }
            list @ Request::List { .. } => round.reply(ticket, self.list(&list)),
        }
        self.send_markers(round)
    }

    fn apply(&mut self, record: TransactionRecord) {
        let known = self.map.get_key_value(record.transactional_id.as_str());
        let id = known.map_or_else(|| record.transactional_id.into(), |(id, _)| Arc::clone(id));
        self.unmarked.on_applied(&id, record.transaction.as_ref());
        let before = self.map.remove(&id);
        let state_before = before.as_ref().map(|before| &before.transaction);
        let count = |state: Option<&Transaction>| state.map_or(0, Transaction::partition_count);
        self.weight -= state_before.map_or(0, |_| long_ids::weight(&id));
        self.partitions -= count(state_before);
        self.partitions += count(record.transaction.as_ref());
        self.idle
            .on_applied(&id, state_before, record.transaction.as_ref());
        let connection = before.as_ref().map(|before| before.connection);
        let past = before.and_then(|before| before.deadline);
        let is_open = |now: &Transaction| now.state == TransactionState::Ongoing;
        // A transaction is prepared before the next one begins, so an open one remains the same.
        let deadline = past.filter(|_| record.transaction.as_ref().is_some_and(is_open));
        if let (Some(past), None) = (past, deadline) {
            self.deadlines.remove(&(past, Arc::clone(&id)));
        }
        if deadline.is_none() && record.transaction.as_ref().is_some_and(is_open) {
            self.undated.insert(Arc::clone(&id));
        } else {
            self.undated.remove(&id);
        }
        if let Some(transaction) = record.transaction {
            self.weight += long_ids::weight(&id);
            self.map.insert(
                id,
                Entry {
                    transaction,
                    deadline,
                    connection: connection.unwrap_or_default(),
                },
            );
        }
    }

    fn recall(&mut self, uptime: UptimeRecord) {
        self.uptime.recall(uptime);
    }

    fn tick(&mut self, at: &At<'_>) -> Decision<Self> {
        self.unmarked.on_decision(at.cluster_index);
        let mut round = Round::new(at, &self.settings);
        self.date(at, true);
        self.expire_open(&mut round);
        self.unmarked.on_cluster(at.cluster_index, at.cluster);
        self.complete(self.unmarked.done(), &mut round);
        // Requests wait for a transaction whose end was refused by the log: it is still due.
        let waiting = self.held.ids().filter(|id| {
            let state = self.state(id);
            !state.is_some_and(|now| now.state.is_prepared()) && round.can_change(id)
        });
        for id in waiting.cloned().collect::<Vec<_>>() {
            let waiting = self.held.take(&id);
            self.decide_on(&id, waiting, false, &mut round);
        }
        self.expire_unused(&mut round);
        self.send_markers(round)
    }

    fn loaded(&mut self, at: &At<'_>) {
        self.uptime.skip_pause();
        self.deadlines.clear();
        for (id, entry) in &mut self.map {
            entry.deadline = None;
            if entry.transaction.state == TransactionState::Ongoing {
                self.undated.insert(Arc::clone(id));
            }
        }
        mutate!(TimeoutForgotten => self.undated.clear());
        self.date(at, false);
        self.unmarked.on_decision(at.cluster_index);
        self.unmarked.start(at.epoch);
        mutate!(MarkersForgotten => self.unmarked = Unmarked::default());
        self.held = Held::default();
        self.poll = None;
    }

    fn forget(&mut self, ticket: Ticket) {
        self.held.forget(ticket);
        if self.poll == Some(ticket) {
            self.poll = None;
        }
        if self.polled == Some(ticket) {
            self.unmarked.send_again();
        }
    }

    fn refused(&mut self, tickets: &[Ticket], _: &At<'_>) {
        if self.polled.is_some_and(|polled| tickets.contains(&polled)) {
            self.unmarked.send_again();
        }
    }

    fn reply_bytes(reply: &Reply) -> usize {
        const TOPIC_PARTITION: usize = size_of::<TopicPartition>();
        match reply {
            Reply::Identity(_) | Reply::Done => 0,
            Reply::Markers(all) => all
                .iter()
                .map(|one| {
                    size_of::<Markers>()
                        + one.transactional_id.len()
                        + one.partitions.len() * TOPIC_PARTITION
                })
                .sum(),
            Reply::Described(all) => all
                .iter()
                .map(|(id, state)| {
                    let partitions = state.as_ref().map_or(0, Transaction::partition_count);
                    size_of::<Transaction>() + id.len() + partitions * TOPIC_PARTITION
                })
                .sum(),
            Reply::Listed(all) => all
                .iter()
                .map(|one| size_of::<Listed>() + one.transactional_id.len())
                .sum(),
            Reply::Refused(error) => error.message.len(),
        }
    }
}
