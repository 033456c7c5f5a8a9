//! Enqueues many records with one call. The lock is taken once per chunk, and records are encoded
//! directly into the batch.

use std::sync::Arc;

use highwater_protocol::ids::{PartitionId, Timestamp};

use super::ack::{PendingBatch, Segment};
use super::core::ProducerCore;
use super::record::RecordSlices;
use super::topic::{Partition, ProducerTopic};
use super::{Producer, SendError};
use crate::error::PartlyEnqueued;
use crate::moment::now;

/// Buffer space that is reserved at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// The records to enqueue, with the next one taken out.
struct Source<'r, I> {
    next: Option<RecordSlices<'r>>,
    rest: I,
}

/// The destination of the records of a call.
struct Target<'a> {
    core: &'a Arc<ProducerCore>,
    topic: &'a Arc<ProducerTopic>,
    requested: Option<PartitionId>,
}

/// Reserved buffer space, which is returned at the end of the call.
struct BufferReservation<'a> {
    core: &'a ProducerCore,
    bytes: usize,
}

impl Drop for BufferReservation<'_> {
    fn drop(&mut self) {
        self.core.give_back(self.bytes);
    }
}

impl Target<'_> {
    fn choose(&self, record: &RecordSlices<'_>) -> Result<Arc<Partition>, SendError> {
        self.topic.choose(self.requested, record.key, self.core)
    }

    /// Enqueues records while they belong to this partition, there is space, and the batch is not
    /// full. Returns whether the batch was completed.
    fn fill<'r>(
        &self,
        partition: &Partition,
        source: &mut Source<'r, impl Iterator<Item = RecordSlices<'r>>>,
        capacity: &mut usize,
        segments: &mut Vec<Segment>,
        time: Timestamp,
    ) -> Result<bool, SendError> {
        let core = self.core;
        let (count, partitioner) = (self.topic.count(), &*core.partitioner);
        // If only one partition is possible, there is no need to call the partitioner for every
        // record.
        let fixed = self.requested.is_some() || count == 1;
        let stays = |record: &RecordSlices<'_>| {
            fixed
                || self
                    .topic
                    .pick(self.requested, record.key, count, partitioner)
                    == partition.id
        };
        let with = (&core.options, &core.builders);
        let Source { next, rest } = source;
        let mut queue = partition.queue.lock();
        // Under the lock, so that `close` finds every record that was accepted.
        core.check_open()?;
        let run = queue.push_run(next, rest, capacity, time, with, stays);
        drop(queue);
        segments.extend(run.segment);
        Ok(run.full)
    }
}

impl Producer {
    /// Enqueues many records of one topic, and waits for buffer space as necessary. This is the
    /// fastest way: a few ns per record, in addition to copying its bytes.
    ///
    /// Each record is any type that converts to [`RecordSlices`]: a value, or a pair of key and
    /// value. Without a partition, the partitioner chooses one for each record.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = highwater_broker::EmbeddedBroker::start().await?;
    /// # let client = highwater_client::Client::connect(broker.address().to_string()).await?;
    /// # client.admin().create_topic(highwater_client::NewTopic::new("lines").partitions(1)).await?;
    /// # let producer = client.producer().build();
    /// let text = "one\ntwo\nthree";
    /// let pending = producer.enqueue_many("lines", None, text.lines()).await?;
    /// let ack = pending.await?;
    /// assert_eq!(ack.records(), 3);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`PartlyEnqueued`] if a record cannot be enqueued. It contains the acknowledgements of the
    /// records before it.
    ///
    /// # Cancel safety
    /// Not cancel safe: records that were enqueued before the future was dropped are delivered, the
    /// others are not, and the caller cannot distinguish them. Buffer space is never lost.
    #[expect(clippy::result_large_err, reason = "programs use the error's fields")]
    pub async fn enqueue_many<'r, I>(
        &self,
        topic: &str,
        partition: Option<PartitionId>,
        records: I,
    ) -> Result<PendingBatch, PartlyEnqueued>
    where
        I: IntoIterator,
        I::Item: Into<RecordSlices<'r>>,
    {
        let core = &self.core;
        let mut segments = Vec::new();
        let found = match core.check_open() {
            Ok(()) => core.topic(topic).await,
            Err(error) => Err(error),
        };
        let topic = found.map_err(|error| PartlyEnqueued {
            enqueued: None,
            error,
        })?;
        let target = Target {
            core,
            topic: &topic,
            requested: partition,
        };
        let mut rest = records.into_iter().map(Into::into);
        let next = rest.next();
        let source = Source { next, rest };
        match fill_all(&target, source, &mut segments).await {
            Ok(()) => Ok(PendingBatch::new(topic.name.clone(), segments)),
            Err(error) => {
                let some = !segments.is_empty();
                let enqueued = some.then(|| PendingBatch::new(topic.name.clone(), segments));
                Err(PartlyEnqueued { enqueued, error })
            }
        }
    }
}

async fn fill_all<'r, I: Iterator<Item = RecordSlices<'r>>>(
    target: &Target<'_>,
    mut source: Source<'r, I>,
    segments: &mut Vec<Segment>,
) -> Result<(), SendError> {
    let core = target.core;
    let time = now();
    let mut capacity = BufferReservation { core, bytes: 0 };
    // At least two chunks must fit into one partition's share of the buffer.
    let chunk_bytes = CHUNK_BYTES.min(core.share_bytes() / 2);
    let share = core.bulk_share_bytes();
    let mut looked_again = false;
    while let Some(record) = &source.next {
        let charge = record.charge();
        core.check_size(charge)?;
        let partition = match target.choose(record) {
            Ok(partition) => partition,
            Err(SendError::UnknownPartition { partition, .. }) if !looked_again => {
                // The partition may have been added since the last metadata.
                looked_again = true;
                let name = target.topic.name.as_str();
                core.look_up(name, Some(partition)).await?;
                continue;
            }
            Err(error) => return Err(error),
        };
        if capacity.bytes < charge {
            let wanted = charge.max(chunk_bytes);
            if !core.try_reserve(&partition, wanted - capacity.bytes, share) {
                // Callers that kept their rests while they wait could hold the whole buffer between them.
                core.give_back(std::mem::take(&mut capacity.bytes));
                core.reserve(&partition, wanted, share).await?;
            }
            capacity.bytes = wanted;
            // Otherwise the task would never yield while the buffer has space.
            tokio::task::consume_budget().await;
        }
        let closed_one =
            target.fill(&partition, &mut source, &mut capacity.bytes, segments, time)?;
        if closed_one {
            target.topic.move_on(partition.id);
        }
        let readiness = core.readiness(&partition.queue.lock());
        core.act_on(&partition, readiness);
    }
    Ok(())
}
