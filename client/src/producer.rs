//! Sending records.

mod ack;
mod batch;
mod builder;
mod core;
mod dispatch;
mod identity;
mod look_ups;
mod losses;
mod many;
mod partitioner;
mod periodic_work;
mod queue;
mod record;
mod sequences;
mod topic;
mod transactional;

use std::collections::HashMap;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_protocol::ids::TopicName;
use tokio::time::Instant;

use self::core::{Hurry, ProducerCore};
use crate::client::ClientCore;
use crate::error::{CloseError, Rejected, SendError};
use crate::retry::bounded;

pub use ack::{Ack, AckRange, BatchAck, PendingAck, PendingBatch, Settled};
pub use builder::ProducerBuilder;
pub use partitioner::{KeyHashPartitioner, Partitioner};
pub use record::{ProducerRecord, RecordSlices};
pub use transactional::{Transaction, TransactionalProducer, TransactionalProducerBuilder};

/// Sends records. Clones share the buffer and the order.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = highwater_broker::EmbeddedBroker::start().await?;
/// use std::time::Duration;
/// use highwater_client::{Client, NewTopic, ProducerRecord};
///
/// let client = Client::connect(broker.address().to_string()).await?;
/// client.admin().create_topic(NewTopic::new("orders").partitions(1)).await?;
/// let producer = client.producer().build();
///
/// // One at a time, waiting for each acknowledgement:
/// let ack = producer.send(ProducerRecord::new("orders", "first").key("k")).await?;
/// assert_eq!(ack.offset.map(|offset| offset.get()), Some(0));
///
/// // Many at a time: the acknowledgements are futures.
/// let mut pending = Vec::new();
/// for n in 0..100 {
///     pending.push(producer.enqueue(ProducerRecord::new("orders", n.to_string())).await?);
/// }
/// for ack in pending {
///     ack.await?;
/// }
/// producer.close(Duration::from_secs(5)).await?;
/// # Ok(()) }
/// ```
///
/// **Batching.** The records of a partition are batched by size, number and linger time. A record
/// for an idle partition is written to the socket at once. While a request is in flight, further
/// records are collected and sent after the response.
///
/// **Order.** The records of a partition are appended in the order in which they were enqueued, and
/// only once, even after failed attempts: see [`ProducerBuilder::idempotent`]. If the error of a
/// record says that it may be in the log, it may still be appended while one of its requests is in
/// flight.
///
/// **Retries.** A failed attempt is repeated with exponential backoff until the delivery timeout.
/// Then the acknowledgements resolve with an error, which says whether the records may be in the
/// log.
///
/// **Losses.** Records that are given up are logged through `tracing` and
/// [counted](crate::Client::counters). If nobody awaits their acknowledgements, [`Producer::close`]
/// reports them.
///
/// **End.** Dropping the last clone does not drop records: a task of the producer delivers the
/// enqueued records as long as the runtime exists, and then ends. [`Producer::close`] waits for
/// that. A producer that outlives its runtime, for example in a static, goes on working on
/// [the client's own thread](crate::ClientBuilder::own_thread).
pub struct Producer {
    core: Arc<ProducerCore>,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("buffered_bytes", &self.buffered_bytes())
            .finish_non_exhaustive()
    }
}

impl Clone for Producer {
    fn clone(&self) -> Self {
        self.core.handles.fetch_add(1, Ordering::AcqRel);
        let core = Arc::clone(&self.core);
        Self { core }
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        if self.core.handles.fetch_sub(1, Ordering::AcqRel) == 1 {
            // No further records will come to share a batch.
            self.core.hurry.fetch_add(1, Ordering::AcqRel);
            self.core.periodic_work.wake();
        }
    }
}

impl Producer {
    fn start(builder: ProducerBuilder) -> Self {
        let core = Arc::new(ProducerCore::new(builder));
        periodic_work::start(&core);
        Self { core }
    }

    pub(crate) fn client(&self) -> Arc<ClientCore> {
        Arc::clone(&self.core.client)
    }

    /// Sends a record and waits until it is acknowledged.
    ///
    /// # Errors
    /// [`SendError`]; its `may_have_committed` says whether the record may be in the log.
    ///
    /// # Cancel safety
    /// If the future is dropped while it waits for buffer space, the record is not sent. If it is
    /// dropped later, the record is delivered, but its outcome is not reported. Buffer space is
    /// never lost.
    pub async fn send(&self, record: ProducerRecord) -> Result<Ack, SendError> {
        self.enqueue(record).await?.await
    }

    /// Sends records and waits until all of them are acknowledged. The results are in the same
    /// order.
    ///
    /// # Cancel safety
    /// Not cancel safe: records that were enqueued before the future was dropped are delivered, the
    /// others are not. Buffer space is never lost.
    pub async fn send_all(
        &self,
        records: impl IntoIterator<Item = ProducerRecord>,
    ) -> Vec<Result<Ack, SendError>> {
        let mut pending = Vec::new();
        // During an outage, each record of a new topic would wait for another delivery timeout.
        let mut not_found: HashMap<TopicName, SendError> = HashMap::new();
        for record in records {
            if let Some(error) = not_found.get(record.topic()) {
                pending.push(Err(error.clone()));
                continue;
            }
            let enqueued = self.enqueue(record).await;
            if let Err(error) = &enqueued
                && let SendError::Metadata { topic, .. } | SendError::UnknownTopic { topic } = error
            {
                not_found.insert(topic.clone(), error.clone());
            }
            pending.push(enqueued);
        }
        let mut results = Vec::with_capacity(pending.len());
        for ack in pending {
            results.push(match ack {
                Ok(ack) => ack.await,
                Err(error) => Err(error),
            });
        }
        results
    }

    /// Enqueues a record, and waits for buffer space if necessary. The acknowledgement is a
    /// separate future. The first record of a topic also waits for the topic's metadata, for at most
    /// the delivery timeout.
    ///
    /// # Errors
    /// [`SendError`] if the record cannot be enqueued; it is not sent then.
    ///
    /// # Cancel safety
    /// If the future is dropped, the record is not sent. Buffer space is never lost.
    pub async fn enqueue(&self, record: ProducerRecord) -> Result<PendingAck, SendError> {
        let core = &self.core;
        core.check_open()?;
        let topic = core.topic(&record.topic).await?;
        let key = record.key.as_deref();
        let partition = match topic.choose(record.partition, key, core) {
            Ok(partition) => partition,
            Err(SendError::UnknownPartition { partition, .. }) => {
                // The partition may have been added since the last metadata.
                core.look_up(&record.topic, Some(partition)).await?;
                topic.choose(record.partition, key, core)?
            }
            Err(error) => return Err(error),
        };
        let headers = record.header_pairs();
        let slices = record.slices(&headers);
        let charge = slices.charge();
        core.check_size(charge)?;
        if !core.try_reserve(&partition, charge, core.share_bytes()) {
            core.reserve(&partition, charge, core.share_bytes()).await?;
        }
        core.push(&partition, &topic, &slices, charge)
    }

    /// Like [`Self::enqueue`], but without waiting.
    ///
    /// # Errors
    /// [`Rejected`] returns the record, with one of these errors: `BufferFull`; `MetadataPending`,
    /// while the metadata of a new topic is being requested; or the reason why the record cannot be
    /// sent. `UnknownTopic` and `UnknownPartition` are the last response of the cluster. The call has
    /// it asked again, so a later call finds what was created meanwhile.
    pub fn try_enqueue(&self, record: ProducerRecord) -> Result<PendingAck, Rejected> {
        self.try_enqueue_ref(&record).map_err(|error| Rejected {
            record: Box::new(record),
            error,
        })
    }

    fn try_enqueue_ref(&self, record: &ProducerRecord) -> Result<PendingAck, SendError> {
        let core = &self.core;
        core.check_open()?;
        let Some(topic) = core.known_topic(&record.topic) else {
            let topic = TopicName::new(&record.topic)?;
            let rejection = core.look_up_meanwhile(&topic);
            return Err(rejection.unwrap_or(SendError::MetadataPending { topic }));
        };
        let key = record.key.as_deref();
        let partition = match topic.choose(record.partition, key, core) {
            Ok(partition) => partition,
            // The partition may have been added since the last metadata.
            Err(error @ SendError::UnknownPartition { .. }) => {
                return Err(core.look_up_meanwhile(&topic.name).unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        let headers = record.header_pairs();
        let slices = record.slices(&headers);
        let charge = slices.charge();
        core.check_size(charge)?;
        if !core.try_reserve(&partition, charge, core.share_bytes()) {
            let buffer_bytes = core.buffer_bytes;
            return Err(SendError::BufferFull { buffer_bytes });
        }
        core.push(&partition, &topic, &slices, charge)
    }

    /// Bytes of enqueued records that are not acknowledged yet.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.core.buffered_bytes()
    }

    /// Waits until the outcome of every enqueued record is known. Batches are sent at once, without
    /// the linger time.
    ///
    /// # Errors
    /// [`CloseError`] contains the records of this producer and its clones that were not delivered,
    /// unless an acknowledgement has returned their error. Later calls and [`Self::close`] report them
    /// again, so that no task takes a loss for a success because another has seen it first. The
    /// records of a transaction are reported by its commit instead.
    ///
    /// # Cancel safety
    /// Dropping the future only stops the waiting.
    pub async fn flush(&self) -> Result<(), CloseError> {
        self.until_resolved().await;
        CloseError::of(self.core.losses.list())
    }

    /// Sends all batches at once, and waits until the outcome of every enqueued record is known.
    async fn until_resolved(&self) {
        let _hurry = Hurry::begin(&self.core);
        let mut unresolved = Vec::new();
        for partition in self.core.all_partitions() {
            let readiness = {
                let queue = partition.queue.lock();
                unresolved.extend(queue.unresolved());
                queue.readiness(&self.core.options, true)
            };
            self.core.act_on(&partition, readiness);
        }
        for state in unresolved {
            ack::resolved(state).await;
        }
    }

    /// Rejects new records, waits for the enqueued ones, and gives up those that are not
    /// acknowledged in time. This applies to all clones.
    ///
    /// # Errors
    /// [`CloseError`] contains the records that were not delivered: those for which it waited, and
    /// those that failed earlier without an acknowledgement having returned their error. So a
    /// program need not await acknowledgements to learn of a loss. After one call has returned,
    /// later ones succeed.
    ///
    /// # Cancel safety
    /// After the future was dropped, the producer stays closed, and enqueued records are still
    /// delivered.
    pub async fn close(&self, within: Duration) -> Result<(), CloseError> {
        self.core.client.with_timers(self.closing(within)).await
    }

    async fn closing(&self, within: Duration) -> Result<(), CloseError> {
        let core = &self.core;
        core.stop_accepting();
        if !core.losses.begin_closing() {
            return Ok(());
        }
        let holds = &core.options.holds;
        let (deadline, mark) = (Instant::now() + bounded(within), holds.mark());
        let flushed = holds
            .timeout_at(deadline, mark, pin!(self.until_resolved()))
            .await;
        if flushed.is_ok() {
            let read = pin!(core.until_read());
            let _ = holds.timeout_at(deadline, mark, read).await;
        }
        core.abandon_all();
        CloseError::of(core.losses.report())
    }
}
