//! Transactions: records in any partitions, and offsets of consumers, that count all together or not at all.
//!
//! The records take the same way as those of an ordinary producer. What differs is in [`super::sequences`]: the epoch is that
//! of the transaction, and a batch that is given up ends it. [`session`] ends transactions.

mod builder;
mod session;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::CommitInTransaction;
use highwater_protocol::transaction_record::TransactionResult;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::session::{Contents, Ended, Session};
use super::Producer;
use super::ack::{Ack, PendingAck, PendingBatch};
use super::record::{ProducerRecord, RecordSlices};
use super::sequences::Identity;
use crate::admin::{Admin, PartitionName};
use crate::consumer::Consumer;
use crate::error::{PartlyEnqueued, SendError, TransactionError};
use crate::reader::ReadBatch;

pub use builder::TransactionalProducerBuilder;

/// Sends records in transactions: see [`Client::transactional`](crate::Client::transactional).
///
/// ```no_run
/// # async fn f(client: highwater_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use highwater_client::ProducerRecord;
///
/// let mut billing = client.transactional("billing-7").build().await?;
/// let transaction = billing.begin().await?;
/// transaction.send(ProducerRecord::new("invoices", "5 apples").key("ann")).await?;
/// transaction.send(ProducerRecord::new("payments", "3.50").key("ann")).await?;
/// // Readers of committed records will see both, or none if this fails.
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
///
/// **One producer for each transactional id.** When another one starts, in this process or elsewhere, the open transaction is
/// aborted, and this producer gets [`TransactionError::Fenced`]. So an instance of an application that was replaced cannot
/// write any more, however long it was paused or cut off.
///
/// **Exactly once.** An application that reads, processes and writes commits the offsets of its consumer in the transaction,
/// with [`Transaction::commit_offsets`]. If the transaction is aborted, [`Consumer::rewind`] goes back to the records that it
/// had processed.
pub struct TransactionalProducer {
    session: Arc<Session>,
}

impl fmt::Debug for TransactionalProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionalProducer")
            .field("transactional_id", &self.transactional_id())
            .finish_non_exhaustive()
    }
}

impl TransactionalProducer {
    /// The transactional id.
    #[must_use]
    pub fn transactional_id(&self) -> &str {
        self.session.id()
    }

    /// Begins a transaction. Waits until the last one has ended.
    ///
    /// # Errors
    /// [`TransactionError::Fenced`] if another producer has started with the transactional id;
    /// [`TransactionError::InDoubt`] if the coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future has no side effects.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        let identity = self.session.ended().await?.identity;
        self.session.begin(identity);
        Ok(Transaction {
            session: &self.session,
            identity,
            begun: Instant::now(),
            contents: Mutex::default(),
            is_ended: false,
        })
    }

    /// Waits for the result of the last transaction; `None` if there was none. This is only necessary after a future of
    /// [`Transaction::commit`] was dropped, or after [`TransactionError::InDoubt`].
    ///
    /// # Errors
    /// Like [`Self::begin`].
    ///
    /// # Cancel safety
    /// Dropping the future only stops the waiting.
    pub async fn settle(&mut self) -> Result<Option<TransactionResult>, TransactionError> {
        let last = self.session.ended().await?.last;
        Ok(last.map(|last| match last {
            Ended::Committed => TransactionResult::Commit,
            Ended::Aborted(_) => TransactionResult::Abort,
        }))
    }
}

/// An open transaction: see [`TransactionalProducer`].
///
/// If it is dropped, it is aborted in the background. After an error of one of its methods, it can only be aborted.
#[must_use = "a transaction that is dropped is aborted"]
pub struct Transaction<'a> {
    session: &'a Arc<Session>,
    identity: Identity,
    begun: Instant,
    contents: Mutex<Contents>,
    is_ended: bool,
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction")
            .field("transactional_id", &self.session.id())
            .finish_non_exhaustive()
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if !self.is_ended {
            self.end(TransactionResult::Abort);
        }
    }
}

impl Transaction<'_> {
    /// Sends a record and waits until it is acknowledged. It counts when the transaction is committed.
    ///
    /// # Errors
    /// [`TransactionError::Undelivered`]
    ///
    /// # Cancel safety
    /// Like [`Producer::send`].
    pub async fn send(&self, record: ProducerRecord) -> Result<Ack, TransactionError> {
        let acknowledged = self.enqueue(record).await?.await;
        acknowledged.map_err(|error| self.session.undelivered(error))
    }

    /// Enqueues a record, and waits for buffer space if necessary. The acknowledgement is a separate future, which need not be
    /// awaited: [`Self::commit`] waits for all records.
    ///
    /// # Errors
    /// [`TransactionError::Undelivered`] if the record cannot be enqueued.
    ///
    /// # Cancel safety
    /// If the future is dropped, the record is not sent. Buffer space is never lost.
    pub async fn enqueue(&self, record: ProducerRecord) -> Result<PendingAck, TransactionError> {
        let enqueued = self.session.producer().enqueue(record).await;
        enqueued.map_err(|error| self.refused(error))
    }

    /// Enqueues many records of one topic, like [`Producer::enqueue_many`].
    ///
    /// # Errors
    /// [`TransactionError::Undelivered`] if one of them cannot be enqueued.
    ///
    /// # Cancel safety
    /// Like [`Producer::enqueue_many`].
    pub async fn enqueue_many<'r, I>(
        &self,
        topic: &str,
        partition: Option<PartitionId>,
        records: I,
    ) -> Result<PendingBatch, TransactionError>
    where
        I: IntoIterator,
        I::Item: Into<RecordSlices<'r>>,
    {
        let producer = self.session.producer();
        let enqueued = producer.enqueue_many(topic, partition, records).await;
        enqueued.map_err(|PartlyEnqueued { error, .. }| self.refused(error))
    }

    /// The producer of the transaction, for other tasks: its clones can be moved. Records that they send after the end of
    /// the transaction fail. If a record cannot be enqueued, the caller has to abort the transaction.
    #[must_use]
    pub fn producer(&self) -> &Producer {
        self.session.producer()
    }

    fn refused(&self, error: SendError) -> TransactionError {
        let error = self.session.undelivered(error);
        self.contents.lock().fail(&error);
        error
    }

    /// Commits the position of a consumer after a batch, as a part of the transaction: the group continues there if the
    /// transaction is committed. The consumer must not commit by itself, so it needs
    /// [`Commit::Manual`](crate::Commit::Manual).
    ///
    /// The last batch of each partition is enough, unless the transaction has several that were read before it began: pass
    /// each of those, because the partition may have changed hands between them.
    ///
    /// # Errors
    /// [`TransactionError::Offsets`], for example because the partition belongs to another member by now, or because the consumer
    /// gave it up and got it back while the transaction was open.
    ///
    /// # Cancel safety
    /// If the future is dropped, the transaction can only be aborted.
    pub async fn commit_offsets(
        &self,
        consumer: &Consumer,
        batch: &ReadBatch,
    ) -> Result<(), TransactionError> {
        let transaction = self.begin_offsets();
        let committed = consumer.commit_in(&transaction, self.begun, batch).await;
        self.end_offsets(committed.map_err(|source| TransactionError::Offsets {
            transactional_id: self.session.shared_id(),
            source: Box::new(source),
        }))
    }

    /// Commits offsets of a group as a part of the transaction. The group must have no members. This is for applications
    /// that do not read with a [`Consumer`]: those that copy records from another system store here how far they got.
    ///
    /// # Errors
    /// [`TransactionError::Positions`]
    ///
    /// # Cancel safety
    /// Like [`Self::commit_offsets`].
    pub async fn commit_positions(
        &self,
        group: &str,
        offsets: &BTreeMap<PartitionName, Offset>,
    ) -> Result<(), TransactionError> {
        let offsets = offsets.iter();
        let offsets = offsets.map(|(at, offset)| (at.clone(), (*offset, None)));
        let offsets: BTreeMap<_, _> = offsets.collect();
        self.commit_positions_with_metadata(group, &offsets).await
    }

    /// Like [`Self::commit_positions`], with a text for each offset, which [`Admin::group_offsets`] returns.
    ///
    /// # Errors
    /// [`TransactionError::Positions`]
    ///
    /// # Cancel safety
    /// Like [`Self::commit_offsets`].
    pub async fn commit_positions_with_metadata(
        &self,
        group: &str,
        offsets: &BTreeMap<PartitionName, (Offset, Option<String>)>,
    ) -> Result<(), TransactionError> {
        let transaction = self.begin_offsets();
        let admin = Admin::new(self.session.producer().client());
        let committed = admin.commit_positions(group, offsets, &transaction);
        let committed = committed.await;
        self.end_offsets(committed.map_err(|source| TransactionError::Positions {
            transactional_id: self.session.shared_id(),
            source: Box::new(source),
        }))
    }

    fn begin_offsets(&self) -> CommitInTransaction {
        self.contents.lock().begin_offsets();
        CommitInTransaction {
            transactional_id: self.session.id().to_owned(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
        }
    }

    fn end_offsets(&self, committed: Result<(), TransactionError>) -> Result<(), TransactionError> {
        let mut contents = self.contents.lock();
        match &committed {
            Ok(()) => contents.end_offsets(),
            Err(error) => contents.fail(error),
        }
        committed
    }

    /// Waits until all records are acknowledged, and commits the transaction. If one of them was not delivered, the
    /// transaction is aborted. Readers see the records a moment after this returns, when the result has reached the partitions.
    ///
    /// # Errors
    /// [`TransactionError`] if the transaction was aborted, or if its result is not known within the client's request timeout.
    ///
    /// # Cancel safety
    /// After the future was dropped, the transaction is still being committed. [`TransactionalProducer::settle`] returns the
    /// result, and the next [`TransactionalProducer::begin`] waits for it.
    pub async fn commit(mut self) -> Result<(), TransactionError> {
        self.end(TransactionResult::Commit);
        match self.session.ended().await?.last {
            Some(Ended::Aborted(Some(reason))) => Err(reason),
            _ => Ok(()),
        }
    }

    /// Aborts the transaction: its records and offsets never count. Records that are not acknowledged yet are not sent any
    /// more.
    ///
    /// # Errors
    /// [`TransactionError::Fenced`] if another producer has started with the transactional id, and other reasons why this
    /// producer cannot begin the next transaction.
    ///
    /// # Cancel safety
    /// After the future was dropped, the transaction is still being aborted.
    pub async fn abort(mut self) -> Result<(), TransactionError> {
        self.end(TransactionResult::Abort);
        self.session.ended().await?;
        Ok(())
    }

    fn end(&mut self, result: TransactionResult) {
        self.is_ended = true;
        let contents = std::mem::take(self.contents.get_mut());
        self.session.end(self.identity, result, contents);
    }
}
