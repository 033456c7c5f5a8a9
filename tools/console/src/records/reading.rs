//! Reading within the console's budget: bounded memory and a bounded rate.

use std::ops::Range;
use std::time::Duration;

use futures_util::FutureExt as _;
use highwater_client::{
    Client, Offset, PartitionId, ReadBatch, ReadError, Reader, ReaderBuilder, Start, Until,
};
use tokio::time::{Instant, sleep_until, timeout};

/// Batches are examined in rounds of about this size.
const ROUND_BYTES: u64 = 1 << 20;
/// A compressed batch that is larger after decompression is an error.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// Time after which a partition that does not answer is reported. An election takes less.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why a partition cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("the leader has not sent offset {0} in time")]
    Silent(u64),
    #[error("the partition has no leader")]
    NoLeader,
}

/// A reader of committed records.
pub(super) fn reader(client: &Client, topic: &str) -> ReaderBuilder {
    client
        .reader(topic)
        .decompressed_bytes_max(DECOMPRESSED_BYTES_MAX)
        .retry_timeout(WAIT_TIMEOUT)
}

/// A reader of some offsets of one partition.
pub(super) fn reader_of(
    client: &Client,
    topic: &str,
    partition: PartitionId,
    offsets: &Range<u64>,
) -> ReaderBuilder {
    // A broker does not know where the reader stops, and fills every fetch.
    let guess = (offsets.end - offsets.start).saturating_mul(512);
    reader(client, topic)
        .partitions([partition])
        .start(Start::Offset(Offset::new(offsets.start)))
        .until(Until::Offset(Offset::new(offsets.end)))
        .fetch_bytes_max(guess.clamp(16 << 10, ROUND_BYTES) as u32)
}

/// The batch whose only requested record is the one at this offset; `None` if no committed record has the offset.
pub(super) async fn batch_at(
    client: &Client,
    topic: &str,
    partition: PartitionId,
    offset: u64,
) -> Result<Option<ReadBatch>, Failure> {
    let mut reader = reader_of(client, topic, partition, &(offset..offset + 1))
        .build()
        .await?;
    match timeout(2 * WAIT_TIMEOUT, reader.next_batch()).await {
        Ok(Err(ReadError::OffsetOutOfRange { .. })) => Ok(None),
        Ok(result) => Ok(result?),
        Err(_) => Err(Failure::Silent(offset)),
    }
}

/// The batches that a reader had ready.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) batches: Vec<ReadBatch>,
    /// Their size after decompression.
    pub(super) bytes: u64,
    /// The reader's end or error, which follows the batches.
    pub(super) outcome: Option<Result<(), ReadError>>,
}

impl Round {
    /// Waits at most `wait` for one batch, and adds those that need no waiting.
    pub(super) async fn take(reader: &mut Reader, wait: Duration) -> Self {
        let mut round = Self::default();
        let mut next = timeout(wait, reader.next_batch()).await.ok();
        while let Some(result) = next.take() {
            match result {
                Ok(Some(batch)) => {
                    round.bytes += batch.unpacked_bytes() as u64;
                    round.batches.push(batch);
                    if !round.is_full() {
                        next = reader.next_batch().now_or_never();
                    }
                }
                Ok(None) => round.outcome = Some(Ok(())),
                Err(error) => round.outcome = Some(Err(error)),
            }
        }
        round
    }

    /// Whether more batches may be ready.
    pub(super) const fn is_full(&self) -> bool {
        self.bytes >= ROUND_BYTES
    }
}

/// Limits the rate of reading.
#[derive(Debug)]
pub(super) struct Pace {
    bytes_per_second: u32,
    due: Instant,
}

impl Pace {
    /// Time that was not used is saved up to this length.
    const BURST: Duration = Duration::from_millis(250);

    pub(super) fn new(bytes_per_second: u32) -> Self {
        let now = Instant::now();
        Self {
            bytes_per_second,
            due: now.checked_sub(Self::BURST).unwrap_or(now),
        }
    }

    /// Waits until these bytes are within the rate.
    pub(super) async fn spend(&mut self, bytes: u64) {
        let now = Instant::now();
        let cost = Duration::from_secs(bytes) / self.bytes_per_second;
        self.due = self.due.max(now.checked_sub(Self::BURST).unwrap_or(now)) + cost;
        if self.due > now {
            sleep_until(self.due).await;
        }
    }
}
