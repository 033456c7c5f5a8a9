//! Batches of transactions.
//!
//! The coordinator must know every partition with records of a transaction, or nobody would end it there. So the first batch
//! in a partition waits until the coordinator has added the partition to the transaction:
//!
//! ```text
//! append -> refused, with a guard -> the coordinator adds the partitions of the request -> append with the guard
//! ```
//!
//! A marker removes the guard. So a batch whose transaction has ended in the meantime is never appended. Later batches of the
//! producer wait behind the first one, because sequence numbers must arrive in order.
//!
//! A partition does not know transactional ids, and the rules check only the one that the request names. So with
//! `security.mode = on`, the coordinator first confirms, once for each connection, that the producer id belongs to that
//! transactional id. Otherwise a user with any transactional id could write into the open transaction of another.

use std::sync::Arc;

use bytes::Bytes;
use highwater_config::SecurityMode;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::CommitInTransaction;
use highwater_protocol::record_batch::BatchHeader;
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::{Partition, TransactionalWrite};
use tokio::time::{Instant, timeout_at};

use super::preconditions::{check_disk, check_lease};
use super::producer_order::{Fingerprint, OrderTicket};
use super::results::{Position, Results};
use super::{Producer, TransactionParams};
use crate::service::transactions::{TransactionRules, check_partitions};
use crate::shared::Shared;

/// How often the coordinator is asked for the partitions of a request. Once is enough, unless a guard was removed.
const ATTEMPTS_MAX: usize = 3;

/// The batches of a request that belong to a transaction.
pub(super) struct Transaction {
    transactional_id: String,
    rules: TransactionRules,
    /// The producer, as soon as a batch was verified.
    producer: Option<CommitInTransaction>,
    writes: Vec<(Position, TransactionalWrite)>,
}

/// Batches that could not be appended at once.
pub(super) struct Unwritten {
    producer: CommitInTransaction,
    rules: TransactionRules,
    ticket: OrderTicket,
    /// The transactional id, if the coordinator must confirm that the producer id belongs to it.
    claimed: Option<Fingerprint>,
    writes: Vec<(Position, TransactionalWrite)>,
}

/// Checks that a batch belongs to the transaction of its request, or to none.
pub(super) fn check(
    transaction: Option<&mut Transaction>,
    header: &BatchHeader,
) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidBatch, message));
    match transaction {
        None if header.is_transactional => {
            invalid("the batch is part of a transaction, but the request names no transactional id")
        }
        None => Ok(()),
        Some(transaction) => {
            let Some(stamp) = header.producer.filter(|_| header.is_transactional) else {
                return invalid(
                    "the request names a transactional id, but the batch is not part of a transaction",
                );
            };
            let producer = transaction
                .producer
                .get_or_insert_with(|| CommitInTransaction {
                    transactional_id: transaction.transactional_id.clone(),
                    producer_id: stamp.id,
                    producer_epoch: stamp.epoch,
                });
            if (producer.producer_id, producer.producer_epoch) != (stamp.id, stamp.epoch) {
                return invalid("the request has batches of several producers");
            }
            Ok(())
        }
    }
}

impl Transaction {
    pub(super) fn new(params: TransactionParams) -> Self {
        Self {
            transactional_id: params.transactional_id,
            rules: params.rules,
            producer: None,
            writes: Vec::new(),
        }
    }

    /// Adds verified batches.
    pub(super) fn add(&mut self, position: Position, partition: Arc<Partition>, records: Bytes) {
        let write = TransactionalWrite::new(partition, records, self.rules.version);
        self.writes.push((position, write));
    }

    /// Appends the batches, unless they have to wait.
    pub(super) fn write(
        self,
        shared: &Shared,
        client: &Producer,
        results: &mut Results,
    ) -> Option<Unwritten> {
        let producer = self.producer.filter(|_| !self.writes.is_empty())?;
        let is_checked = shared.security.mode == SecurityMode::On;
        let mut order = client.order.lock();
        let mut unwritten = Unwritten {
            claimed: is_checked.then(|| order.fingerprint(&self.transactional_id)),
            ticket: order.enter(producer.producer_id),
            producer,
            rules: self.rules,
            writes: self.writes,
        };
        drop(order);
        if unwritten.may_append() {
            unwritten.append(shared, results);
        }
        (!unwritten.writes.is_empty()).then_some(unwritten)
    }
}

impl Unwritten {
    /// Memory of the batches, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let bytes = self.writes.iter().map(|(_, write)| write.records.len());
        bytes.sum::<usize>() + self.writes.len() * size_of::<(Position, TransactionalWrite)>()
    }

    /// Whether a partition would accept the producer's next batch if this one were refused. With version 2 it demands
    /// sequence number 0.
    pub(super) fn can_be_overtaken(&self) -> bool {
        let is_ordered = |(_, write): &(Position, TransactionalWrite)| {
            write.partition.log().notices_gap_before(&write.records)
        };
        self.rules.version == TransactionVersion::One && !self.writes.iter().all(is_ordered)
    }

    /// Whether its turn has come, and the producer is the one that the request names.
    fn may_append(&self) -> bool {
        let is_confirmed = |claimed| self.ticket.is_confirmed(claimed);
        self.ticket.has_come() && self.claimed.is_none_or(is_confirmed)
    }

    async fn ask_coordinator(
        &mut self,
        shared: &Arc<Shared>,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let partitions = self.writes.iter().map(|(_, write)| write.partition.key());
        let partitions: Vec<_> = partitions.collect();
        check_partitions(shared, &self.producer, self.rules, partitions, deadline).await?;
        if let Some(claimed) = self.claimed {
            self.ticket.confirm(claimed);
        }
        Ok(())
    }

    /// Appends what the partitions accept. What they do not accept without the coordinator stays, with a guard.
    fn append(&mut self, shared: &Shared, results: &mut Results) {
        let now = shared.clock.stamp();
        for (position, mut write) in std::mem::take(&mut self.writes) {
            if let Err(error) = check_lease(&shared.cluster)
                .and_then(|()| check_disk(&shared.config, &shared.replicas))
            {
                results.refuse(shared, position, error);
                continue;
            }
            match write.append(now) {
                None => self.writes.push((position, write)),
                Some(appended) => {
                    results.settle(shared, position, write.partition, &write.records, appended);
                }
            }
        }
    }

    /// Appends the batches when it is their turn and the coordinator has added their partitions.
    pub(super) async fn write(
        mut self,
        shared: &Arc<Shared>,
        results: &mut Results,
        deadline: Instant,
    ) {
        if !self.may_append() {
            if timeout_at(deadline, self.ticket.come()).await.is_err() {
                let message =
                    "nothing was appended, because earlier batches of the producer still wait";
                return self.refuse(shared, results, ErrorCode::Busy, message);
            }
            if !self.may_append()
                && let Err(error) = self.ask_coordinator(shared, deadline).await
            {
                return self.refuse(shared, results, error.code, &error.message);
            }
            self.append(shared, results);
        }
        for _ in 0..ATTEMPTS_MAX {
            if self.writes.is_empty() {
                return;
            }
            if let Err(error) = self.ask_coordinator(shared, deadline).await {
                return self.refuse(shared, results, error.code, &error.message);
            }
            self.append(shared, results);
        }
        let message = "nothing was appended, because the producer has an earlier transaction that is open here";
        self.refuse(shared, results, ErrorCode::ConcurrentTransactions, message);
    }

    fn refuse(self, shared: &Shared, results: &mut Results, code: ErrorCode, message: &str) {
        for (position, _) in self.writes {
            let message = message.to_owned();
            results.refuse(shared, position, ApiError { code, message });
        }
    }
}
