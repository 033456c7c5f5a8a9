//! Copies one partition. Each response of the source becomes a transaction, which also stores how far the copy got. So a
//! copy that was interrupted continues where it stopped, and no record is missing or there twice.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_client::{
    Client, PartitionName, TransactionError, TransactionResult, TransactionalProducer,
};
use highwater_kafka::messages::fetch::PartitionData;
use highwater_protocol::aborted::Aborted;
use highwater_protocol::batch_builder::HeaderPair;
use highwater_protocol::ids::{Offset, PartitionId, ProducerId};
use highwater_protocol::messages::AbortedBatches;
use highwater_protocol::record::{BatchRecords, RecordLimits, RecordRef};
use highwater_protocol::record_batch::{Batches, verify_batch};

use super::source::{End, Source};
use crate::exit::{Exit, Failure};
use crate::interrupt::Interrupt;
use crate::output;
use crate::progress::Progress;

/// What a copy has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Copied {
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// Partitions that have not reached the end of their source yet.
    pub(super) behind: i32,
}

/// The copy of one partition.
pub(super) struct PartitionCopy<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a Source,
    pub(super) to: PartitionName,
    /// The group whose offsets are the positions in the source.
    pub(super) group: &'a str,
    /// Whether the copy goes on with new records.
    pub(super) follows: bool,
    pub(super) progress: &'a Progress,
    /// The sums over all partitions.
    pub(super) total: &'a Cell<Copied>,
    pub(super) interrupt: Interrupt,
}

impl PartitionCopy<'_> {
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let partition = i32::try_from(self.to.partition.get())
            .map_err(|_| Failure::error("the partition has no number of Kafka's"))?;
        // An earlier copy may still run. Its position is final only when it is fenced.
        let id = format!("import.{}", self.to);
        let mut producer = self.client.transactional(id).build().await?;
        let from = self
            .client
            .admin()
            .stable_group_offset(self.group, &self.to)
            .await?;
        let mut reader = self.source.partition(partition);
        let first = reader.end(End::First).await?;
        let last = reader.end(End::Last).await?;
        let mut position = match from {
            Some(from) => self.resume(from, first, last)?,
            None => {
                // Without a position, the next copy would take the records of an interrupted transaction for foreign ones.
                self.write(&mut producer, &[], first, first).await?;
                first
            }
        };
        let mut is_behind = self.follows;
        while (self.follows || position < last) && !self.interrupt.is_set() {
            let fetched = tokio::select! {
                fetched = reader.fetch(position) => fetched?,
                () = self.interrupt.wait() => break,
            };
            let Some(fetched) = fetched else {
                let first = reader.end(End::First).await?;
                let last = reader.end(End::Last).await?;
                position = self.resume(Offset::new(position.unsigned_abs()), first, last)?;
                continue;
            };
            let stable = fetched.last_stable_offset;
            let (batches, next) = committed(fetched, position)
                .map_err(|reason| self.unreadable(position, &reason))?;
            if next > position {
                let written = self.write(&mut producer, &batches, position, next).await?;
                self.total.update(|total| Copied {
                    records: total.records + written.records,
                    bytes: total.bytes + written.bytes,
                    ..total
                });
                self.progress
                    .advance(written.bytes, self.total.get().records);
            }
            // Compaction in Kafka can remove the last records, so that no batch reaches the end.
            let is_at_end = stable >= last && (next == position || next >= stable);
            if is_at_end && !self.follows {
                break;
            }
            if is_at_end && std::mem::take(&mut is_behind) {
                self.on_caught_up();
            }
            position = next;
        }
        Ok(())
    }

    fn on_caught_up(&self) {
        self.total.update(|total| Copied {
            behind: total.behind - 1,
            ..total
        });
        if self.total.get().behind == 0 {
            self.progress
                .note("caught up: new records are copied until Ctrl-C");
        }
    }

    /// Where the copy goes on, if the source has the offsets from `first` to `last`.
    fn resume(&self, from: Offset, first: i64, last: i64) -> Result<i64, Failure> {
        let from = i64::try_from(from.get()).unwrap_or(i64::MAX);
        if from > last {
            let message = format!(
                "{}: {from} offsets were copied, and the source has only {last}: its topic was created again",
                self.to
            );
            return Err(Failure::new(Exit::Error, "SourceIsShorter", message)
                .hint("--as names another topic for its copy"));
        }
        if from < first {
            output::note(format_args!(
                "{}: the source has deleted the records from offset {from} to {first} before they were copied",
                self.to
            ));
        }
        Ok(from.max(first))
    }

    fn unreadable(&self, position: i64, reason: &str) -> Failure {
        let message = format!(
            "{}: the records from offset {position} on cannot be read: {reason}",
            self.to
        );
        Failure::new(Exit::Error, "UnreadableBatch", message)
    }

    /// Writes records, and the position behind them. Repeats the transaction until it is committed.
    async fn write(
        &self,
        producer: &mut TransactionalProducer,
        batches: &[BatchRecords],
        position: i64,
        next: i64,
    ) -> Result<Copied, Failure> {
        loop {
            let error = match self.try_write(producer, batches, position, next).await {
                Ok(written) => return Ok(written),
                Err(Stopped::Unreadable(reason)) => return Err(self.unreadable(position, &reason)),
                Err(Stopped::Transaction(error)) => error,
            };
            if error.may_have_committed()
                && producer.settle().await? == Some(TransactionResult::Commit)
            {
                return Ok(Copied::default());
            }
            if !error.is_retriable() {
                return Err(error.into());
            }
        }
    }

    async fn try_write(
        &self,
        producer: &mut TransactionalProducer,
        batches: &[BatchRecords],
        position: i64,
        next: i64,
    ) -> Result<Copied, Stopped> {
        let mut written = Copied::default();
        let transaction = producer.begin().await?;
        for batch in batches {
            let records: Vec<RecordRef<'_>> = batch
                .iter()
                .collect::<Result<_, _>>()
                .map_err(|error| Stopped::Unreadable(error.to_string()))?;
            let is_wanted =
                |record: &&RecordRef<'_>| record.offset.get() >= position.unsigned_abs();
            let records: Vec<_> = records.iter().filter(is_wanted).collect();
            let headers: Vec<Vec<HeaderPair<'_>>> = records
                .iter()
                .map(|record| record.headers.iter().collect())
                .collect();
            let slices = records.iter().zip(&headers).map(|(record, headers)| {
                highwater_client::RecordSlices {
                    key: record.key,
                    value: record.value,
                    headers,
                    timestamp: Some(record.timestamp),
                }
            });
            // The end of the transaction waits for the records.
            let _pending = transaction
                .enqueue_many(&self.to.topic, Some(self.to.partition), slices)
                .await?;
            written.records += records.len() as u64;
            written.bytes += batch.data().len() as u64;
        }
        let reached = BTreeMap::from([(self.to.clone(), Offset::new(next.unsigned_abs()))]);
        transaction.commit_positions(self.group, &reached).await?;
        transaction.commit().await?;
        Ok(written)
    }
}

enum Stopped {
    Transaction(TransactionError),
    Unreadable(String),
}

impl From<TransactionError> for Stopped {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(error)
    }
}

/// The batches of a response that readers of committed records get, and the offset behind them.
fn committed(fetched: PartitionData, position: i64) -> Result<(Vec<BatchRecords>, i64), String> {
    let records: Bytes = fetched.records.unwrap_or_default();
    let aborted = fetched.aborted_transactions.unwrap_or_default().into_iter();
    let mut aborted = Aborted::new(
        aborted
            .map(|one| AbortedBatches {
                producer_id: ProducerId::new(one.producer_id.unsigned_abs()),
                first_offset: Offset::new(one.first_offset.unsigned_abs()),
            })
            .collect(),
    );
    let mut batches = Vec::new();
    let mut next = position;
    let mut walk = Batches::new(&records);
    loop {
        let at = walk.position();
        let (header, batch) = match walk.next() {
            Some(Ok(found)) => found,
            // The last batch of a response is often cut off. The next request begins with it.
            Some(Err(_)) if next > position => break,
            Some(Err(error)) => return Err(error.to_string()),
            None => break,
        };
        verify_batch(batch).map_err(|error| error.to_string())?;
        let is_aborted = aborted.contains(&header, batch);
        next = next.max(i64::try_from(header.next_offset().get()).unwrap_or(i64::MAX));
        if !is_aborted && !header.is_control && header.record_count > 0 {
            let batch = records.slice(at..at + batch.len());
            let opened = BatchRecords::open(batch, RecordLimits::default());
            batches.push(opened.map_err(|error| error.to_string())?);
        }
    }
    Ok((batches, next))
}

/// The partition with this number of a topic.
pub(super) fn partition_of(topic: &str, number: i32) -> PartitionName {
    PartitionName::new(topic, PartitionId::new(number.unsigned_abs()))
}
