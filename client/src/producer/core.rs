//! State that the handles of a producer, its background task and its request callbacks share.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use highwater_protocol::ids::{NodeId, TopicName};
use highwater_protocol::limits::FRAME_BYTES_MAX_LIMIT;
use highwater_protocol::messages::Acks;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::ack::PendingAck;
use super::batch::Builders;
use super::builder::ProducerBuilder;
use super::dispatch::BrokerQueue;
use super::identity::IdentityCell;
use super::look_ups::LookUps;
use super::losses::{LossLog, Losses};
use super::partitioner::Partitioner;
use super::periodic_work::PeriodicWork;
use super::queue::{Finished, PartitionQueue, QueueOptions, Readiness};
use super::record::RecordSlices;
use super::sequences::Numbering;
use super::topic::{Partition, ProducerTopic};
use crate::client::ClientCore;
use crate::error::SendError;
use crate::metadata::{LookupError, Topic};
use crate::moment::now;
use crate::retry::bounded;

/// While it exists, open batches are sent without the linger time.
#[derive(Debug)]
pub(super) struct Hurry<'a>(&'a ProducerCore);

impl<'a> Hurry<'a> {
    pub(super) fn begin(core: &'a ProducerCore) -> Self {
        core.hurry.fetch_add(1, Ordering::AcqRel);
        core.periodic_work.wake();
        Self(core)
    }
}

impl Drop for Hurry<'_> {
    fn drop(&mut self) {
        self.0.hurry.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Number of batches by which a bulk caller may be ahead of those in flight.
const BULK_BATCHES_AHEAD: usize = 2;

/// Maximum size of a record, whatever the buffer. No topic accepts that much, and a batch of twice as much cannot be encoded.
const RECORD_BYTES_MAX: usize = FRAME_BYTES_MAX_LIMIT as usize / 2;

#[derive(Debug)]
pub(super) struct ProducerCore {
    pub(super) client: Arc<ClientCore>,
    pub(super) acks: Acks,
    pub(super) transactional_id: Option<Arc<str>>,
    pub(super) max_in_flight: usize,
    pub(super) request_timeout: Duration,
    pub(super) options: QueueOptions,
    pub(super) partitioner: Arc<dyn Partitioner>,
    pub(super) builders: Builders,
    pub(super) topics: RwLock<HashMap<TopicName, Arc<ProducerTopic>>>,
    pub(super) look_ups: LookUps,
    pub(super) losses: Arc<Losses>,
    pub(super) loss_log: LossLog,
    pub(super) broker_queues: Mutex<HashMap<NodeId, Arc<BrokerQueue>>>,
    pub(super) periodic_work: PeriodicWork,
    pub(super) identity: IdentityCell,
    /// Number of flushes in progress. While there are any, the linger time is ignored.
    pub(super) hurry: AtomicUsize,
    closed: AtomicBool,
    /// Whether it is closed because its task has no runtime any more.
    is_stranded: AtomicBool,
    /// Free bytes of the buffer.
    buffer: Semaphore,
    pub(super) buffer_bytes: usize,
    /// Number of existing handles.
    pub(super) handles: AtomicUsize,
}

impl ProducerCore {
    pub(super) fn new(builder: ProducerBuilder) -> Self {
        // A batch larger than one partition's share of the buffer would never become full.
        let batch_bytes = builder.batch_bytes.min(builder.buffer_bytes / 2);
        let numbering = match &builder.transactional_id {
            Some(_) => Numbering::Transactional,
            // Without responses there are no retries.
            None if builder.idempotent && builder.acks != Acks::None => Numbering::Idempotent,
            None => Numbering::None,
        };
        let delivery_timeout = bounded(builder.delivery_timeout);
        let losses_bytes = (numbering != Numbering::Transactional).then_some(builder.buffer_bytes);
        let options = QueueOptions {
            limits: super::batch::BatchLimits {
                bytes: batch_bytes,
                records: builder.batch_records,
            },
            // A record must not spend all its time waiting for others.
            linger: builder.linger.min(delivery_timeout / 2),
            delivery_timeout,
            holds: Arc::clone(&builder.client.brokers.holds),
            numbering,
            acks_all: builder.acks == Acks::All,
            retry_in_doubt: builder.retry_in_doubt,
            backoff: builder.backoff,
        };
        let level = builder.compression_level;
        let kept = builder.max_in_flight.saturating_add(BULK_BATCHES_AHEAD + 1);
        Self {
            request_timeout: builder.client.request_timeout,
            client: builder.client,
            acks: builder.acks,
            transactional_id: builder.transactional_id,
            max_in_flight: builder.max_in_flight,
            options,
            partitioner: builder.partitioner,
            builders: Builders::new(builder.compression, level, batch_bytes, kept.min(64)),
            topics: RwLock::default(),
            look_ups: LookUps::default(),
            losses: Arc::new(Losses::new(losses_bytes)),
            loss_log: LossLog::default(),
            broker_queues: Mutex::default(),
            periodic_work: PeriodicWork::default(),
            identity: IdentityCell::default(),
            hurry: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            is_stranded: AtomicBool::new(false),
            buffer: Semaphore::new(builder.buffer_bytes),
            buffer_bytes: builder.buffer_bytes,
            handles: AtomicUsize::new(1),
        }
    }

    pub(super) fn check_open(&self) -> Result<(), SendError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(self.why_closed());
        }
        Ok(())
    }

    #[cold]
    fn why_closed(&self) -> SendError {
        if self.is_stranded.load(Ordering::Acquire) {
            SendError::RuntimeEnded
        } else {
            SendError::Closed
        }
    }

    pub(super) fn hurries(&self) -> bool {
        self.hurry.load(Ordering::Acquire) > 0
    }

    #[inline]
    pub(super) fn readiness(&self, queue: &PartitionQueue) -> Readiness {
        queue.readiness(&self.options, self.hurries())
    }

    pub(super) fn known_topic(&self, name: &str) -> Option<Arc<ProducerTopic>> {
        let topic = self.topics.read().get(name).cloned()?;
        topic.keep_up_with(&self.client.metadata);
        Some(topic)
    }

    /// The topic, from a broker if it is new to this producer.
    pub(super) async fn topic(
        self: &Arc<Self>,
        name: &str,
    ) -> Result<Arc<ProducerTopic>, SendError> {
        match self.known_topic(name) {
            Some(topic) => Ok(topic),
            None => self.look_up(name, None).await,
        }
    }

    /// Makes a topic known to the producer.
    pub(super) fn adopt(&self, found: &Topic) -> Arc<ProducerTopic> {
        let new = || {
            let (name, count) = (found.name.clone(), found.partition_count());
            Arc::new(ProducerTopic::new(name, count))
        };
        let mut topics = self.topics.write();
        let topic = Arc::clone(topics.entry(found.name.clone()).or_insert_with(new));
        drop(topics);
        topic.keep_up_with(&self.client.metadata);
        topic
    }

    /// Maximum part of the buffer that one partition may use.
    pub(super) fn share_bytes(&self) -> usize {
        self.buffer_bytes / 2
    }

    /// Maximum part of the buffer that one partition uses for bulk callers: slightly more than the
    /// records in flight. A longer backlog would not be sent faster, but read from slower memory.
    pub(super) fn bulk_share_bytes(&self) -> usize {
        let batches = self.max_in_flight.saturating_add(BULK_BATCHES_AHEAD);
        self.share_bytes()
            .min(self.options.limits.bytes.saturating_mul(batches))
    }

    /// Rejects a record that would never fit, instead of waiting forever.
    pub(super) fn check_size(&self, bytes: usize) -> Result<(), SendError> {
        let bytes_max = self.share_bytes().min(RECORD_BYTES_MAX);
        if bytes > bytes_max {
            return Err(SendError::RecordTooLarge { bytes, bytes_max });
        }
        Ok(())
    }

    /// Takes buffer space if there is enough and the partition uses less than its share.
    pub(super) fn try_reserve(&self, partition: &Partition, bytes: usize, share: usize) -> bool {
        let is_within_share = partition.queue.lock().charged() < share;
        is_within_share && self.try_take_buffer(bytes)
    }

    fn try_take_buffer(&self, bytes: usize) -> bool {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let capacity = self.buffer.try_acquire_many(permits);
        capacity.map(SemaphorePermit::forget).is_ok()
    }

    /// Waits for buffer space. The caller owns it until a record is enqueued with it.
    ///
    /// Cancel safe: granted space is returned.
    pub(super) async fn reserve(
        &self,
        partition: &Partition,
        bytes: usize,
        share: usize,
    ) -> Result<(), SendError> {
        // Only sending the batches in the buffer makes space for the waiting caller.
        let _hurry = Hurry::begin(self);
        loop {
            let mut given_back = std::pin::pin!(partition.capacity.notified());
            given_back.as_mut().enable();
            self.check_open()?;
            if partition.queue.lock().charged() < share {
                break;
            }
            given_back.await;
        }
        if self.try_take_buffer(bytes) {
            return Ok(());
        }
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let capacity = self.buffer.acquire_many(permits).await;
        let capacity = capacity.map_err(|_| self.why_closed())?;
        self.check_open()?;
        capacity.forget();
        Ok(())
    }

    /// Returns unused space.
    pub(super) fn give_back(&self, bytes: usize) {
        if bytes > 0 {
            self.buffer.add_permits(bytes);
        }
    }

    /// Rejects new records, also those whose callers wait for space or for a topic.
    pub(super) fn stop_accepting(&self) {
        self.closed.store(true, Ordering::Release);
        self.buffer.close();
        self.look_ups.end_all(&self.why_closed());
        for partition in self.all_partitions() {
            partition.capacity.notify_waiters();
        }
    }

    /// Gives up all records, also those in flight.
    pub(super) fn abandon_all(&self) {
        // One line of the log is enough for all partitions.
        for partition in self.all_partitions() {
            let finished = partition.queue.lock().abandon();
            self.note_losses(&finished);
            self.finish_quietly(&partition, finished);
        }
        self.loss_log.write();
    }

    /// Ends a producer that has no task any more.
    pub(super) fn end(&self) {
        if !self.closed.load(Ordering::Acquire) {
            self.is_stranded.store(true, Ordering::Release);
        }
        self.stop_accepting();
        self.abandon_all();
    }

    /// Appends a record to the partition's batch, and sends what is due. The space must be
    /// reserved, and is returned if the producer was closed meanwhile.
    pub(super) fn push(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        topic: &ProducerTopic,
        record: &RecordSlices<'_>,
        charge: usize,
    ) -> Result<PendingAck, SendError> {
        let timestamp = record.timestamp.unwrap_or_else(now);
        let (ack, closed_one, readiness) = {
            let mut queue = partition.queue.lock();
            // Under the lock, so that `close` finds every record that was accepted.
            if let Err(error) = self.check_open() {
                drop(queue);
                self.give_back(charge);
                return Err(error);
            }
            let placed = queue.push(record, timestamp, charge, &self.options, &self.builders);
            let state = queue.open_state().expect("a push leaves a batch open");
            let ack = PendingAck::new(Arc::clone(state), placed.index, timestamp);
            (ack, placed.closed_one, self.readiness(&queue))
        };
        if closed_one {
            topic.move_on(partition.id);
        }
        self.act_on(partition, readiness);
        Ok(ack)
    }

    /// A batch of this partition is complete: records without a key continue with the next
    /// partition.
    pub(super) fn move_on(&self, partition: &Partition) {
        if let Some(topic) = self.known_topic(partition.topic.as_str()) {
            topic.move_on(partition.id);
        }
    }

    /// Carries out what the state of a partition requires.
    pub(super) fn act_on(self: &Arc<Self>, partition: &Arc<Partition>, readiness: Readiness) {
        match readiness {
            Readiness::Now => self.schedule(partition),
            Readiness::At(due) => self.periodic_work.linger(partition, due),
            Readiness::Blocked => self.periodic_work.trouble(partition),
            Readiness::Later => {}
        }
    }

    /// Reports the outcomes of batches, and returns their buffer space. Must not be called under a
    /// partition's lock.
    pub(super) fn finish(&self, partition: &Partition, finished: Vec<Finished>) {
        if self.note_losses(&finished) && self.loss_log.write_if_due().is_some() {
            // The task logs them later.
            self.periodic_work.wake();
        }
        self.finish_quietly(partition, finished);
    }

    /// Notes the failed batches for the log. Returns whether there are any.
    fn note_losses(&self, finished: &[Finished]) -> bool {
        let mut has_any = false;
        for (batch, outcome) in finished {
            if let Err(error) = outcome {
                self.loss_log.note(batch.records.into(), error);
                has_any = true;
            }
        }
        has_any
    }

    /// Like [`Self::finish`], but logs nothing.
    pub(super) fn finish_quietly(&self, partition: &Partition, finished: Vec<Finished>) {
        if finished.is_empty() {
            return;
        }
        // Return the space first, so that it is available to a caller that sees the
        // acknowledgement.
        self.give_back(finished.iter().map(|(batch, _)| batch.charged).sum());
        let tally = self.client.tally();
        for (mut batch, outcome) in finished {
            if outcome.is_ok() {
                tally.records_delivered.add(batch.records.into());
            } else {
                tally.records_undelivered.add(batch.records.into());
            }
            batch.ticket.resolve(outcome);
            drop(batch.bytes);
            self.builders.give_back(batch.builder, batch.charged);
        }
        partition.capacity.notify_waiters();
        if self.handles.load(Ordering::Acquire) == 0 {
            self.periodic_work.wake();
        }
    }

    /// Whether the outcome of any record is still unknown.
    pub(super) fn has_unresolved(&self) -> bool {
        self.buffer.available_permits() < self.buffer_bytes
    }

    /// Bytes of records that are not acknowledged yet.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffer_bytes
            .saturating_sub(self.buffer.available_permits())
    }

    pub(super) fn all_partitions(&self) -> Vec<Arc<Partition>> {
        let topics: Vec<_> = self.topics.read().values().cloned().collect();
        topics.iter().flat_map(|topic| topic.partitions()).collect()
    }
}

pub(super) fn lookup_failed(name: &TopicName, error: LookupError) -> SendError {
    let topic = name.clone();
    match error {
        LookupError::Unknown => SendError::UnknownTopic { topic },
        LookupError::Request(source) => SendError::Metadata { topic, source },
    }
}
