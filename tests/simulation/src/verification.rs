//! Leaders let the coordinator of a transaction add their partition before the first records or offsets are written there,
//! with the steps of `broker/src/service/produce/in_transaction.rs`, `broker/src/api/coordinated.rs` and
//! `broker/src/service/transactions.rs` in the same order.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use highwater_coordinator::groups::{GroupRequest, Groups};
use highwater_coordinator::shard::host::Shard;
use highwater_coordinator::transactions::{Identity, ProducerRequest, Reply, Transactions};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{Acks, CommitInTransaction, OffsetCommitRequest};
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::key::Key;
use highwater_replica::partition::TransactionalWrite;

use crate::cluster::Cluster;
use crate::message::{Message, Sender};
use crate::schedule::Timer;

/// The coordinator is asked until this time has passed, in ms.
const VERIFY_MS: u64 = 300;
/// Time limit for a response, and the pause before another attempt, in ms.
const RESPONSE_MS: u64 = 100;
const RETRY_MS: u64 = 20;
/// How often the coordinator adds the partition of a write.
const ATTEMPTS_MAX: u32 = 3;

/// A request that waits until a partition is part of its transaction.
#[derive(Debug)]
pub(crate) struct Unverified {
    from: Sender,
    transaction: CommitInTransaction,
    version: TransactionVersion,
    until: u64,
    work: Work,
}

#[derive(Debug)]
enum Work {
    Write {
        write: TransactionalWrite,
        attempts: u32,
    },
    /// The shard that decides is the one that was there before: it has seen every marker since.
    Commit(Arc<Shard<Groups>>, Box<GroupRequest>),
}

impl Work {
    fn partition(&self) -> Key {
        match self {
            Self::Write { write, .. } => write.partition.key(),
            Self::Commit(shard, _) => shard.partition().key(),
        }
    }

    fn rejection(&self, code: ErrorCode) -> Message {
        match self {
            Self::Write { .. } => Message::Produced(Err(code)),
            Self::Commit(..) => Message::Grouped(Err(code)),
        }
    }
}

impl Cluster {
    pub(crate) fn on_produce_in_transaction(
        &mut self,
        node: usize,
        from: Sender,
        key: Key,
        transaction: CommitInTransaction,
        version: TransactionVersion,
        batch: Bytes,
    ) {
        let process = self.nodes[node].running();
        let leaders = process.replicas.fetches(&self.plan, node).leaders;
        let partition = leaders.find(key, None);
        match partition {
            Ok(partition) => {
                let write = TransactionalWrite::new(partition, batch, version);
                let work = Work::Write { write, attempts: 0 };
                self.go_on(node, self.unverified(from, transaction, version, work));
            }
            Err(error) => self.respond(node, from, Message::Produced(Err(error.code))),
        }
    }

    pub(crate) fn on_commit_in_transaction(
        &mut self,
        node: usize,
        from: Sender,
        request: &OffsetCommitRequest,
        version: TransactionVersion,
    ) {
        let now = self.moment(node);
        let Some(transaction) = request.transaction.clone() else {
            return;
        };
        let process = self.nodes[node].running();
        let shards = &process.groups.shards;
        let shard = shards.of_id(&request.group_id, &process.image);
        let request = match version {
            TransactionVersion::One => GroupRequest::CommitClassic {
                request: request.clone(),
                removed: BTreeSet::new(),
                instance_id: None,
                verified_from: Some(now),
            },
            TransactionVersion::Two => GroupRequest::Commit(request.clone()),
        };
        match shard {
            Ok(shard) => {
                let work = Work::Commit(shard, Box::new(request));
                self.verify(node, self.unverified(from, transaction, version, work));
            }
            Err(error) => self.respond(node, from, Message::Grouped(Err(error.code))),
        }
    }

    fn unverified(
        &self,
        from: Sender,
        transaction: CommitInTransaction,
        version: TransactionVersion,
        work: Work,
    ) -> Unverified {
        Unverified {
            from,
            transaction,
            version,
            until: self.now + VERIFY_MS,
            work,
        }
    }

    /// Asks the coordinator to add the partition. A producer of the first protocol has added it itself, so it is only looked
    /// up.
    fn verify(&mut self, node: usize, waiting: Unverified) {
        let process = self.nodes[node].running();
        let id = waiting.transaction.transactional_id.clone();
        let coordinator = self
            .coordinator_of::<Transactions>(&id)
            .and_then(|key| Self::leader_in(&process.image, key));
        let identity = Identity {
            producer_id: waiting.transaction.producer_id,
            epoch: waiting.transaction.producer_epoch,
        };
        let partitions = vec![waiting.work.partition()];
        let request = match waiting.version {
            TransactionVersion::One => ProducerRequest::Verify {
                identity,
                partitions,
            },
            TransactionVersion::Two => ProducerRequest::Add {
                identity,
                version: TransactionVersion::Two,
                partitions,
            },
        };
        let request = Box::new(request);
        let number = match coordinator {
            Some(to) => self.ask(node, to, Message::Transact { id, request }, RESPONSE_MS),
            None => self.verify_later(node),
        };
        let unverified = &mut self.nodes[node].running_mut().unverified;
        unverified.insert(number, waiting);
    }

    fn verify_later(&mut self, node: usize) -> u64 {
        let number = self.next_call();
        self.plan_timer(node, RETRY_MS, Timer::Verify(number));
        number
    }

    fn take_unverified(&mut self, node: usize, number: u64) -> Option<Unverified> {
        self.nodes[node].running_mut().unverified.remove(&number)
    }

    pub(crate) fn verify_again(&mut self, node: usize, number: u64) {
        if let Some(waiting) = self.take_unverified(node, number) {
            self.verify(node, waiting);
        }
    }

    /// The coordinator has answered.
    pub(crate) fn on_verified(
        &mut self,
        node: usize,
        call: u64,
        response: Result<&Reply, ErrorCode>,
    ) {
        let Some(waiting) = self.take_unverified(node, call) else {
            return;
        };
        let code = match response {
            Ok(Reply::Done) => return self.go_on(node, waiting),
            Ok(Reply::Refused(error)) => error.code,
            Ok(_) => ErrorCode::Internal,
            Err(code) => code,
        };
        if !code.is_retriable() {
            let error = waiting.work.rejection(code);
            self.respond(node, waiting.from, error);
        } else if self.now >= waiting.until {
            let error = waiting.work.rejection(ErrorCode::Busy);
            self.respond(node, waiting.from, error);
        } else {
            let number = self.verify_later(node);
            let unverified = &mut self.nodes[node].running_mut().unverified;
            unverified.insert(number, waiting);
        }
    }

    /// Whether a call was one to a coordinator. It has timed out.
    pub(crate) fn on_verification_overdue(&mut self, node: usize, call: u64) -> bool {
        let is_waiting = self.nodes[node].running().unverified.contains_key(&call);
        if is_waiting {
            self.on_verified(node, call, Err(ErrorCode::Busy));
        }
        is_waiting
    }

    /// Appends the records, or lets the coordinator of the group decide.
    fn go_on(&mut self, node: usize, mut waiting: Unverified) {
        let now = self.wall(node);
        let (client, _, call) = waiting.from;
        if self.is_too_late(client, call) {
            return;
        }
        if !self.has_lease(node) {
            let rejection = waiting.work.rejection(ErrorCode::NotLeader);
            return self.respond(node, waiting.from, rejection);
        }
        let (write, attempts) = match &mut waiting.work {
            Work::Write { write, attempts } => (write, attempts),
            Work::Commit(shard, request) => {
                let (shard, request) = (Arc::clone(shard), request.clone());
                return self.let_decide(node, &shard, *request, waiting.from);
            }
        };
        let (partition, records) = (Arc::clone(&write.partition), write.records.clone());
        let appended = write.append(now);
        *attempts += 1;
        let is_last = *attempts > ATTEMPTS_MAX;
        self.touched.push((node, partition.key()));
        let appended = match appended {
            None if is_last => Err(ErrorCode::ConcurrentTransactions),
            None => return self.verify(node, waiting),
            Some(appended) => appended.map_err(|error| error.code()),
        };
        match appended {
            Err(code) => self.respond(node, waiting.from, Message::Produced(Err(code))),
            Ok(appended) => {
                self.await_ack(node, waiting.from, partition, appended, &records, Acks::All);
            }
        }
    }
}
