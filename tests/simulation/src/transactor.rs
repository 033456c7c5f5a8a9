//! Producers with transactional ids. Each transaction writes to some partitions and commits offsets of a group, as an
//! application does that reads, transforms and writes. Several producers have the same id and fence each other; some
//! vanish, or stand still until their transaction has timed out.
//!
//! Some have the first protocol: they add partitions themselves, and keep their identity and sequence numbers over many
//! transactions. A request that arrives after its producer has given it up could concern the next one, and nothing protects from
//! that (`broker/coordinator/src/transactions/version_one.rs`). So such a request has no effect here. A producer that does not know
//! whether its last batch was written takes another identity, like Java's (KIP-360).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups};
use highwater_coordinator::transactions::{Identity, ProducerRequest, Reply, Transactions};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::messages::{
    CommitInTransaction, OffsetCommitRequest, OffsetFetchGroup, PartitionsOfTopic,
};
use highwater_protocol::record_batch::{BatchHeader, set_transactional};
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};
use highwater_replica::key::Key;

use crate::client::{Client, Keys, client_partitions, new_batch};
use crate::cluster::Cluster;
use crate::invariants::Deed;
use crate::members::commit_topic;
use crate::message::{CLIENTS, Envelope, Message};

/// Number of transactional ids.
const IDS: usize = 3;
/// After this time the coordinator aborts a transaction, in ms.
const TIMEOUT_MS: u32 = 700;
/// A producer repeats a request without a response after this time, in ms.
const TIME_LIMIT_MS: u64 = 400;
/// A producer aborts a transaction that it could not complete in this time, in ms.
const EFFORT_MS: u64 = 2500;

/// See the module.
#[derive(Debug)]
pub(crate) struct Transactor {
    /// The transactional id, and the group.
    id: String,
    version: TransactionVersion,
    identity: Option<Identity>,
    /// With the first protocol: the number of the last transaction, and the next sequence numbers.
    number: u32,
    sequences: BTreeMap<Key, u32>,
    /// Whether a batch was sent that is not acknowledged.
    is_in_doubt: bool,
    stage: Stage,
    /// The request in flight, and when it was sent.
    call: Option<(u64, u64)>,
    rests_until: u64,
}

#[derive(Debug)]
enum Stage {
    /// It has no transaction, and may need an identity.
    Idle,
    Open(Open),
    Ends {
        result: TransactionResult,
        open: Open,
        /// Another producer had the id already when the request was sent.
        is_replaced: bool,
    },
    /// Reads the offsets of the group, or only those that no open transaction changes.
    Reads {
        /// What was known of them before.
        known: Vec<(Key, Option<u64>)>,
        stable_only: bool,
    },
}

/// A transaction.
#[derive(Debug, Clone, Default)]
struct Open {
    /// What is left to do, in reverse order.
    steps: Vec<Step>,
    /// When the first request was sent.
    began: Option<u64>,
    /// The offsets that it commits, and where.
    offsets: Option<(u64, Vec<Key>)>,
    /// Whether a partition is part of it.
    has_partition: bool,
}

impl Open {
    /// Adds every partition before the first step there. `offsets`: where the offsets are stored.
    fn add_partitions(&mut self, offsets: Key) {
        let mut added = BTreeSet::new();
        let steps = std::mem::take(&mut self.steps).into_iter().rev();
        for step in steps {
            let at = match &step {
                Step::Write(key, ..) => *key,
                Step::Add(_) | Step::Commit(..) => offsets,
            };
            if added.insert(at) {
                self.steps.push(Step::Add(at));
            }
            self.steps.push(step);
        }
        self.steps.reverse();
    }
}

#[derive(Debug, Clone)]
enum Step {
    /// Adds a partition, with the first protocol.
    Add(Key),
    Write(Key, u32, Bytes),
    Commit(u64, Vec<Key>),
}

impl Transactor {
    pub(crate) fn new(number: usize, version: TransactionVersion) -> Self {
        // Half of the older producers have no rivals, so that they come to their next transactions.
        let id = match version {
            TransactionVersion::One if number.is_multiple_of(2) => format!("y{number}"),
            _ => format!("x{}", number % IDS),
        };
        Self {
            id,
            version,
            identity: None,
            number: 0,
            sequences: BTreeMap::new(),
            is_in_doubt: false,
            stage: Stage::Idle,
            call: None,
            rests_until: 0,
        }
    }

    /// Whether it has no transaction.
    pub(crate) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    fn is_older(&self) -> bool {
        self.version == TransactionVersion::One
    }

    /// The present transaction.
    fn deed(&self) -> Option<Deed> {
        let identity = self.identity?;
        Some(((identity.producer_id, identity.epoch), self.number))
    }

    fn end(&mut self, result: TransactionResult, open: Open) {
        self.stage = Stage::Ends {
            result,
            open,
            is_replaced: false,
        };
    }

    /// Gives up the transaction.
    fn abort(&mut self) {
        if let Stage::Open(open) = std::mem::replace(&mut self.stage, Stage::Idle) {
            self.end(TransactionResult::Abort, open);
        }
    }

    /// Starts anew.
    fn begin_again(&mut self, at: u64) {
        self.identity = None;
        self.sequences.clear();
        self.is_in_doubt = false;
        self.stage = Stage::Idle;
        self.call = None;
        self.rests_until = at;
    }

    fn transaction(&self, identity: Identity) -> CommitInTransaction {
        CommitInTransaction {
            transactional_id: self.id.clone(),
            producer_id: identity.producer_id,
            producer_epoch: identity.epoch,
        }
    }
}

impl Cluster {
    fn transactor(&mut self, number: usize) -> &mut Transactor {
        match &mut self.clients[number] {
            Client::Transactor(transactor) => transactor,
            other => unreachable!("{other:?} has no transactions"),
        }
    }

    /// Whether a request comes from a producer of the first protocol that no longer waits for the response.
    pub(crate) fn is_too_late(&self, from: usize, call: u64) -> bool {
        let number = from.checked_sub(CLIENTS);
        match number.and_then(|number| self.clients.get(number)) {
            Some(Client::Transactor(this)) => {
                this.is_older() && this.call.is_none_or(|(present, _)| present != call)
            }
            _ => false,
        }
    }

    /// A producer takes its next step, unless it waits for a response.
    pub(crate) fn transactor_acts(&mut self, number: usize) {
        let (now, event) = (self.now, self.dice.below(250));
        let length = 100 + self.dice.below(1500);
        let may_fail = self.is_faulty;
        let this = self.transactor(number);
        match event {
            // Nobody else knows the identity of a producer that has died.
            0 if may_fail => this.begin_again(now + length / 4),
            1 if may_fail => this.rests_until = now + length,
            _ => {}
        }
        let is_waiting = this
            .call
            .is_some_and(|(_, since)| now - since <= TIME_LIMIT_MS);
        if now >= this.rests_until && !is_waiting {
            self.transact(number);
        }
    }

    fn transact(&mut self, number: usize) {
        let is_healing = self.is_healing;
        let this = self.transactor(number);
        if matches!(this.stage, Stage::Idle) {
            if is_healing {
                return;
            }
            if this.identity.is_none() {
                let request = ProducerRequest::Initialize {
                    timeout_ms: TIMEOUT_MS,
                    present: None,
                };
                let id = this.id.clone();
                self.oracle.on_initializes(&id);
                return self.ask_transactions(number, request);
            }
            self.begin_transaction(number);
        }
        self.go_on_with_transaction(number);
    }

    /// Draws the next transaction.
    fn begin_transaction(&mut self, number: usize) {
        let keys = client_partitions(self.quorum.image());
        if keys.is_empty() {
            return;
        }
        let this = self.transactor(number);
        this.number += u32::from(this.is_older());
        let (id, is_older) = (this.id.clone(), this.is_older());
        let known = keys.iter().map(|key| this.sequences.get(key).copied());
        let mut sequences: Vec<_> = known.map(Option::unwrap_or_default).collect();
        let Some(deed) = this.deed() else {
            return;
        };
        let mut open = Open::default();
        for _ in 0..1 + self.dice.below(4) {
            let at = self.dice.below(keys.len() as u64) as usize;
            let records = 1 + self.dice.below(3);
            let bytes = 10 + self.dice.below(300);
            let keys_of_records = match self.has_keys(keys[at]) {
                // Some batches stay for long, with their markers.
                true if self.dice.one_in(4) => Keys::Mixed,
                true => Keys::Shared,
                false => Keys::Nothing,
            };
            // The milliseconds of the timestamp have the number of the transaction.
            let second_ms = self.true_time().millis() / 1000 * 1000;
            let timestamp = Timestamp::from_millis(second_ms + 1 + i64::from(deed.1));
            let keys_and_time = (keys_of_records, timestamp);
            let batch = new_batch(deed.0, sequences[at], records, bytes, keys_and_time);
            let mut batch = batch.to_vec();
            set_transactional(&mut batch);
            let write = Step::Write(keys[at], sequences[at], batch.into());
            sequences[at] += records as u32;
            open.steps.push(write);
        }
        open.steps.reverse();
        if self.dice.one_in(2) {
            let mut both = vec![keys[0], keys[keys.len() - 1]];
            both.dedup();
            let offset = self.oracle.next_offset(&id, deed, &both);
            let at = self.dice.below(open.steps.len() as u64 + 1) as usize;
            open.steps.insert(at, Step::Commit(offset, both.clone()));
            open.offsets = Some((offset, both));
        }
        if let Some(offsets) = self.coordinator_of::<Groups>(&id).filter(|_| is_older) {
            open.add_partitions(offsets);
        }
        self.transactor(number).stage = Stage::Open(open);
    }

    /// Sends the next request of the present transaction.
    fn go_on_with_transaction(&mut self, number: usize) {
        let (now, wants_abort) = (self.now, self.dice.one_in(4));
        let image = self.image();
        let this = self.transactor(number);
        let (Some(identity), id) = (this.identity, this.id.clone()) else {
            return;
        };
        let (transaction, version) = (this.transaction(identity), this.version);
        if let Stage::Open(open) = &mut this.stage {
            let began = *open.began.get_or_insert(now);
            let step = open.steps.last().cloned();
            match step {
                _ if now - began > EFFORT_MS => this.abort(),
                None => {
                    let open = open.clone();
                    let result = match wants_abort {
                        true => TransactionResult::Abort,
                        false => TransactionResult::Commit,
                    };
                    this.end(result, open);
                }
                // The topic was deleted.
                Some(Step::Write(key, ..) | Step::Add(key))
                    if image.topic_by_id(key.0).is_none() =>
                {
                    this.abort();
                }
                Some(Step::Add(key)) => {
                    let add = ProducerRequest::Add {
                        identity,
                        version,
                        partitions: vec![key],
                    };
                    return self.ask_transactions(number, add);
                }
                Some(Step::Write(key, _, batch)) => {
                    this.is_in_doubt = true;
                    let write = Message::ProduceInTransaction(key, transaction, version, batch);
                    return self.call(number, Some(key), write);
                }
                Some(Step::Commit(offset, keys)) => {
                    let commit = commit(&id, transaction, offset, &keys);
                    let key = self.coordinator_of::<Groups>(&id);
                    let request = match version {
                        TransactionVersion::One => GroupRequest::CommitClassic {
                            request: commit,
                            removed: BTreeSet::new(),
                            instance_id: None,
                            verified_from: None,
                        },
                        TransactionVersion::Two => GroupRequest::Commit(commit),
                    };
                    let request = Box::new(request);
                    return self.call(number, key, Message::Group { group: id, request });
                }
            }
        }
        let is_replaced_now = self.oracle.is_replaced(&id, identity);
        let this = self.transactor(number);
        match &mut this.stage {
            Stage::Ends {
                result,
                is_replaced,
                ..
            } => {
                *is_replaced = is_replaced_now;
                let request = ProducerRequest::End {
                    identity,
                    version,
                    result: *result,
                };
                self.ask_transactions(number, request);
            }
            Stage::Reads { known, stable_only } => {
                let topics = known.iter().map(|(key, _)| PartitionsOfTopic {
                    topic_id: key.0,
                    partitions: vec![key.1],
                });
                let group = OffsetFetchGroup {
                    group_id: id.clone(),
                    topics: Some(topics.collect()),
                };
                let stable_only = *stable_only;
                let request = Box::new(GroupRequest::Fetch { group, stable_only });
                let key = self.coordinator_of::<Groups>(&id);
                self.call(number, key, Message::Group { group: id, request });
            }
            Stage::Idle | Stage::Open(_) => {}
        }
    }

    fn ask_transactions(&mut self, number: usize, request: ProducerRequest) {
        let id = self.transactor(number).id.clone();
        let key = self.coordinator_of::<Transactions>(&id);
        let request = Box::new(request);
        self.call(number, key, Message::Transact { id, request });
    }

    /// Sends a request to the leader of a partition.
    fn call(&mut self, number: usize, key: Option<Key>, message: Message) {
        if let Some(call) = key.and_then(|key| self.ask_leader(number, key, message)) {
            self.transactor(number).call = Some((call, self.now));
        }
    }

    pub(crate) fn transactor_hears(&mut self, envelope: Envelope) {
        let (number, now) = (envelope.to - CLIENTS, self.now);
        let this = self.transactor(number);
        let is_call = |(call, _): &mut (u64, u64)| *call == envelope.call;
        if this.call.take_if(is_call).is_none() {
            return;
        }
        let is_refused = match envelope.body {
            Message::Produced(response) => self.on_written(number, response),
            Message::Grouped(response) => self.on_offsets(number, response),
            Message::Transacted(response) => self.on_transacted(number, response),
            _ => return,
        };
        // After an error, the next attempt waits for the next event of the client.
        if !is_refused && now >= self.transactor(number).rests_until {
            self.transact(number);
        }
    }

    /// Takes in the response to a write. Returns whether it was refused.
    fn on_written(&mut self, number: usize, response: Result<Option<Offset>, ErrorCode>) -> bool {
        let this = self.transactor(number);
        let (Stage::Open(open), Some(identity)) = (&mut this.stage, this.identity) else {
            return true;
        };
        match response {
            Ok(offset) => {
                open.has_partition = true;
                this.is_in_doubt = false;
                if let Some(Step::Write(key, sequence, batch)) = open.steps.pop() {
                    let header = BatchHeader::parse(&batch);
                    let records = header.map_or(0, |header| header.record_count);
                    this.sequences.insert(key, sequence + records);
                    let writer = (identity.producer_id, identity.epoch);
                    self.oracle.on_acknowledged(key, writer, sequence, offset);
                }
                false
            }
            Err(code) => {
                if !code.is_retriable() {
                    this.abort();
                }
                true
            }
        }
    }

    /// Takes in a response of the coordinator of groups. Returns whether it was refused.
    fn on_offsets(&mut self, number: usize, received: Result<Box<GroupReply>, ErrorCode>) -> bool {
        let image = self.image();
        let this = self.transactor(number);
        let id = this.id.clone();
        let code = match (&mut this.stage, received.map(|reply| *reply)) {
            (Stage::Open(open), Ok(GroupReply::Commit(response))) => {
                let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
                match results.find(|result| result.error != ErrorCode::None) {
                    Some(result) => result.error,
                    None => {
                        open.has_partition = true;
                        open.steps.pop();
                        return false;
                    }
                }
            }
            (Stage::Reads { known, .. }, Ok(GroupReply::Fetch(found))) => {
                let known = std::mem::take(known);
                this.stage = Stage::Idle;
                let topics = found.topics.iter().flat_map(|topic| {
                    let partitions = topic.partitions.iter();
                    partitions.map(|one| ((topic.topic_id, one.partition), one))
                });
                // The offsets of deleted topics are deleted.
                let stable = topics.filter(|((topic, _), one)| {
                    one.error == ErrorCode::None && image.topic_by_id(*topic).is_some()
                });
                let offsets = stable.map(|(key, one)| {
                    let offset = one.committed.as_ref();
                    (key, offset.map(|committed| committed.offset.get()))
                });
                self.oracle.on_offsets(&id, &known, &offsets.collect());
                return false;
            }
            (_, Ok(GroupReply::Refused(error))) => error.code,
            (_, Ok(_)) => ErrorCode::Internal,
            (_, Err(code)) => code,
        };
        if !code.is_retriable() {
            this.abort();
        }
        true
    }

    /// Takes in a response of the coordinator of transactions. Returns whether it was refused.
    fn on_transacted(&mut self, number: usize, response: Result<Box<Reply>, ErrorCode>) -> bool {
        let (now, length) = (self.now, 300 + self.dice.below(1700));
        let (reads_offsets, stable_only) = (self.dice.one_in(2), self.dice.one_in(2));
        let drift = self.plan.faults.drift;
        let has_duplicates = self.plan.faults.duplicates > 0;
        let this = self.transactor(number);
        let (id, before) = (this.id.clone(), this.deed());
        if before.is_none() {
            let identity = match response.as_deref() {
                Ok(Reply::Identity(identity)) => Some(*identity),
                _ => None,
            };
            this.identity = identity;
            if let Some(identity) = identity {
                self.oracle.on_initialized(&id, identity);
            }
            return identity.is_none();
        }
        let code = match response.map(|reply| *reply) {
            Ok(Reply::Done) => {
                if let Stage::Open(open) = &mut this.stage {
                    open.has_partition = true;
                    open.steps.pop();
                }
                return false;
            }
            Ok(Reply::Identity(next)) => {
                let needs_another = this.is_older() && this.is_in_doubt;
                let reads_offsets = reads_offsets && !needs_another;
                this.identity = (!needs_another).then_some(next);
                if !this.is_older() || needs_another {
                    this.sequences.clear();
                }
                this.is_in_doubt = false;
                if let Stage::Ends {
                    result,
                    open,
                    is_replaced,
                } = std::mem::replace(&mut this.stage, Stage::Idle)
                    && let Some(deed) = before
                {
                    self.oracle.on_ended(&id, deed, result, is_replaced);
                    if is_replaced && (next.producer_id, next.epoch) != deed.0 {
                        self.oracle.on_next_identity(&id, next);
                    }
                    let Some((offset, keys)) = open.offsets else {
                        return false;
                    };
                    if result == TransactionResult::Commit {
                        self.oracle.on_offsets_committed(&id, offset, &keys);
                    }
                    let known = keys.into_iter().map(|key| {
                        let known = self.oracle.known_offset(&id, key);
                        (key, known.filter(|_| stable_only))
                    });
                    let known = known.collect();
                    if reads_offsets {
                        self.transactor(number).stage = Stage::Reads { known, stable_only };
                    }
                }
                return false;
            }
            Ok(Reply::Refused(error)) => error.code,
            Ok(_) => ErrorCode::Internal,
            Err(code) => code,
        };
        if code.is_retriable() {
            return true;
        }
        let Stage::Ends { result, open, .. } = &this.stage else {
            this.abort();
            return true;
        };
        let (result, open) = (*result, open.clone());
        // Clocks may differ, and the timeout begins when the coordinator hears of the transaction.
        let least = u64::from(TIMEOUT_MS) * (1000 - 2 * drift) / 1000;
        let is_early = open.began.is_some_and(|began| now - began < least);
        let early = this.identity.filter(|_| is_early && !has_duplicates);
        match code {
            ErrorCode::TransactionAbortable if result == TransactionResult::Commit => {
                this.end(TransactionResult::Abort, open);
                if let Some(identity) = early {
                    self.oracle.on_aborted_early(&id, identity);
                }
            }
            // With the first protocol, a timeout ends the producer.
            ErrorCode::ProducerFenced if this.is_older() && open.has_partition => {
                this.begin_again(now + length);
                if let Some(identity) = early {
                    self.oracle.on_aborted_early(&id, identity);
                }
            }
            ErrorCode::InvalidTransactionState if open.has_partition => {
                // If the coordinator has lost the transaction in an unclean election, a repetition gets the same response.
                this.begin_again(now + length);
                self.oracle.on_unknown_transaction(&id, result);
            }
            _ => this.begin_again(now + length),
        }
        true
    }
}

fn commit(
    id: &str,
    transaction: CommitInTransaction,
    offset: u64,
    keys: &[Key],
) -> OffsetCommitRequest {
    let topics = keys.iter().map(|key| commit_topic(*key, offset));
    OffsetCommitRequest {
        group_id: id.to_owned(),
        member: None,
        transaction: Some(transaction),
        topics: topics.collect(),
    }
}
