//! Configuration of a producer.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::compression::Compression;
use highwater_protocol::limits::{BATCH_BYTES_MAX_LIMIT, PRODUCER_BATCH_BYTES_DEFAULT};
use highwater_protocol::messages::Acks;
use tokio::sync::Semaphore;

use super::Producer;
use super::partitioner::{KeyHashPartitioner, Partitioner};
use super::transactional::TransactionalProducerBuilder;
use crate::client::ClientCore;
use crate::retry::Backoff;

/// Configures a [`Producer`]: see [`Client::producer`](crate::Client::producer).
#[derive(Debug, Clone)]
#[must_use]
pub struct ProducerBuilder {
    pub(super) client: Arc<ClientCore>,
    pub(super) transactional_id: Option<Arc<str>>,
    pub(super) acks: Acks,
    pub(super) linger: Duration,
    pub(super) batch_bytes: usize,
    pub(super) batch_records: u32,
    pub(super) compression: Compression,
    pub(super) compression_level: Option<i32>,
    pub(super) buffer_bytes: usize,
    pub(super) delivery_timeout: Duration,
    pub(super) idempotent: bool,
    pub(super) retry_in_doubt: bool,
    pub(super) max_in_flight: usize,
    pub(super) partitioner: Arc<dyn Partitioner>,
    pub(super) backoff: Backoff,
}

impl ProducerBuilder {
    pub(crate) fn new(client: Arc<ClientCore>) -> Self {
        Self {
            backoff: client.backoff,
            client,
            transactional_id: None,
            acks: Acks::All,
            linger: Duration::ZERO,
            batch_bytes: PRODUCER_BATCH_BYTES_DEFAULT as usize,
            batch_records: 1_000_000,
            compression: Compression::None,
            compression_level: None,
            buffer_bytes: 32 << 20,
            delivery_timeout: Duration::from_secs(120),
            idempotent: true,
            retry_in_doubt: true,
            max_in_flight: 5,
            partitioner: Arc::new(KeyHashPartitioner),
        }
    }

    /// The condition for an acknowledgement. Default: [`Acks::All`].
    pub fn acks(mut self, acks: Acks) -> Self {
        self.acks = acks;
        self
    }

    /// The time for which a record waits for others to share a batch. The first record of an idle
    /// partition is sent at once, and none waits for more than half of the delivery timeout. Default:
    /// zero; records are then only collected while an earlier request of their partition is unanswered.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Maximum size of a batch before compression, in bytes. If the broker refuses a batch as
    /// larger than the topic's `max.message.bytes`, the producer divides it and makes the next ones
    /// smaller. With [`Acks::None`] it learns of no error, and such a batch is lost. Default: 1 MiB.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.batch_bytes = bytes.clamp(1, BATCH_BYTES_MAX_LIMIT as usize);
        self
    }

    /// Maximum number of records in a batch. Default: 1,000,000.
    pub fn batch_records(mut self, records: u32) -> Self {
        self.batch_records = records.max(1);
        self
    }

    /// Compression of the batches. It runs in the task that fills a batch, or else in that of the
    /// connection. Default: none.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Compression level of gzip (0 to 9) and zstd (-7 to 22). Other values count as the nearest of
    /// these. Default: that of the codec.
    pub fn compression_level(mut self, level: i32) -> Self {
        self.compression_level = Some(level);
        self
    }

    /// Maximum size of unacknowledged records. When it is reached, sending waits. One partition
    /// uses at most half of it, so that a partition without a leader does not block all others.
    /// Default: 32 MiB.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        let bytes_max = Semaphore::MAX_PERMITS.min(u32::MAX as usize);
        self.buffer_bytes = bytes.clamp(1 << 10, bytes_max);
        self
    }

    /// Maximum time from batching a record to its acknowledgement, including all retries. Before
    /// that, the first record of a topic waits at most as long for the topic's metadata. With
    /// `Duration::MAX` the producer outlasts any outage. Default: 2 minutes.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.delivery_timeout = timeout;
        self
    }

    /// Whether the brokers append every record only once and in order, however often it is sent.
    /// Batches then have a producer id from the cluster and sequence numbers. This has no effect
    /// with [`Acks::None`], which has no retries. If the cluster assigns no producer id, an
    /// idempotent producer fails; it never continues without one. Default: yes.
    pub fn idempotent(mut self, idempotent: bool) -> Self {
        self.idempotent = idempotent;
        self
    }

    /// Whether to retry when the outcome of an attempt is unknown, for example after a lost
    /// connection. With yes, records can be stored twice unless the producer is
    /// [idempotent](Self::idempotent). With no, the caller gets an error whose `may_have_committed`
    /// is true, while later records are still sent. Default: yes.
    pub fn retry_in_doubt(mut self, retry: bool) -> Self {
        self.retry_in_doubt = retry;
        self
    }

    /// Maximum number of requests in flight to one broker. An idempotent producer also has at most
    /// 5 batches of each partition in flight. Without [`Self::idempotent`], and with more than one
    /// request in flight, a batch that the broker rejects temporarily can be overtaken by a later
    /// one. It then fails with [`SendError::Overtaken`](crate::SendError::Overtaken) instead of
    /// changing the order. This cannot happen with one request, but then the connection is idle
    /// while the producer waits. Default: 5.
    pub fn max_in_flight(mut self, requests: usize) -> Self {
        self.max_in_flight = requests.max(1);
        self
    }

    /// Chooses the partition of records without one. Default: [`KeyHashPartitioner`].
    pub fn partitioner(mut self, partitioner: impl Partitioner) -> Self {
        self.partitioner = Arc::new(partitioner);
        self
    }

    /// Pauses between retries. Default: those of the client.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Makes the producer transactional, with this transactional id:
    /// see [`Client::transactional`](crate::Client::transactional). [`Self::acks`] and [`Self::idempotent`] then have no
    /// effect: every record is acknowledged by all in-sync replicas, and appended once.
    pub fn transactional(
        self,
        transactional_id: impl Into<String>,
    ) -> TransactionalProducerBuilder {
        TransactionalProducerBuilder::new(self, transactional_id.into())
    }

    /// Creates the producer.
    #[must_use]
    pub fn build(self) -> Producer {
        Producer::start(self)
    }
}
