//! Copies one partition. Each response of the source becomes a transaction, which also stores how far the copy got. So a
//! copy that was interrupted continues where it stopped, and no record is missing or there twice.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{
    Client, Compression, ConfigSource, ErrorCode, PartitionName, RecordSlices, TopicDescription,
    TransactionError, TransactionResult, TransactionalProducer,
};
use highwater_kafka::messages::fetch::PartitionData;
use highwater_protocol::batch_builder::HeaderPair;
use highwater_protocol::ids::Offset;
use highwater_protocol::record::{BatchRecords, RecordLimits, RecordRef};
use highwater_protocol::record_batch::BatchHeader;
use tokio::time::{Instant, sleep, sleep_until};

use super::landmark::Landmark;
use super::reader::{Fetched, PartitionReader, Source};
use super::transactional_id;
use crate::client_failure::if_allowed;
use crate::exit::{Exit, Failure};
use crate::interrupt::Interrupt;
use crate::output;
use crate::progress::Progress;
use crate::source::batches::whole_batches;
use crate::source::stall::{Ends, Obstacle, Stall};
use crate::source::{End, FETCH_WAIT, RETRY_AFTER};

const FUTURE_LIMIT: &str = "message.timestamp.after.max.ms";

/// Delay before the notice that an open transaction blocks the copy.
const NOTE_AFTER: Duration = Duration::from_secs(1);

/// What a copy has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Copied {
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// Partitions that have not reached the end of their source yet.
    pub(super) behind: i32,
    /// Partitions that were given up at an open transaction.
    pub(super) held: u64,
    /// Offsets that the source deleted before they were copied.
    pub(super) missed: u64,
    /// Whether a quota of the source has slowed the copy down.
    pub(super) is_throttled: bool,
}

/// The copy of one partition.
pub(super) struct PartitionCopy<'a> {
    pub(super) client: &'a Client,
    pub(super) source: &'a Source,
    pub(super) to: PartitionName,
    /// The topic of that partition.
    pub(super) target: &'a TopicDescription,
    /// The group whose offsets are the positions in the source.
    pub(super) group: &'a str,
    /// Whether the copy goes on with new records.
    pub(super) follows: bool,
    /// Time limit for an open transaction of the source, unless the copy follows it.
    pub(super) transaction_wait: Duration,
    pub(super) progress: &'a Progress,
    /// The sums over all partitions.
    pub(super) total: &'a RefCell<Copied>,
    pub(super) interrupt: Interrupt,
    /// That of the stored position.
    pub(super) landmark: Cell<Option<Landmark>>,
}

impl PartitionCopy<'_> {
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let partition = i32::try_from(self.to.partition.get())
            .map_err(|_| Failure::error("the partition has no number of Kafka's"))?;
        let mut codec = Compression::None;
        let (mut producer, from) = self.take_over(codec).await?;
        let mut reader = self.source.partition(partition);
        let first = reader.end(End::First).await?;
        let last = reader.end(End::Last).await?;
        let mut position = match from {
            Some(from) => {
                let from = i64::try_from(from.get()).unwrap_or(i64::MAX);
                self.resume(&mut producer, from, first, last).await?
            }
            None => {
                // Without a position, the next copy would take the records of an interrupted transaction for foreign ones.
                self.write(&mut producer, &[], first, first).await?;
                first
            }
        };
        self.confirm(&mut reader, None, position).await?;
        // Ahead of the position if compaction has removed the records between them.
        let mut reached = position;
        let (mut is_behind, mut stall) = (true, Stall::default());
        while (self.follows || reached < last) && !self.interrupt.is_set() {
            let (requested, before) = (Instant::now(), position);
            let fetched = tokio::select! {
                fetched = reader.fetch(position) => fetched?,
                () = self.interrupt.wait() => break,
            };
            let ends = match fetched {
                Fetched::Records(fetched) => {
                    let ends = Ends {
                        stable: fetched.last_stable_offset,
                        high_watermark: fetched.high_watermark,
                    };
                    self.confirm(&mut reader, Some(&fetched), position).await?;
                    if self.interrupt.is_set() {
                        break;
                    }
                    position = self
                        .copy(&mut producer, &mut codec, &fetched, position)
                        .await?;
                    ends
                }
                Fetched::OutOfRange => {
                    let first = reader.end(End::First).await?;
                    let last = reader.end(End::Last).await?;
                    position = self.resume(&mut producer, position, first, last).await?;
                    Ends {
                        stable: position,
                        high_watermark: position,
                    }
                }
                Fetched::Throttled => {
                    self.on_throttled();
                    continue;
                }
            };
            reached = reached.max(position);
            if self.follows && is_behind && reached >= last.max(ends.stable) {
                is_behind = false;
                self.on_caught_up();
            }
            if position > before {
                stall = Stall::default();
                continue;
            }
            let obstacle = ends.obstacle(reached, last);
            let waited = stall.add(obstacle, FETCH_WAIT);
            match obstacle {
                Some(Obstacle::NoRecords) if waited >= self.source.cluster.retry_timeout => {
                    if reached >= ends.stable || !reader.may_end_in_gap().await {
                        return Err(self.no_records(position, last.max(ends.stable)));
                    }
                    reached = ends.stable;
                }
                Some(Obstacle::OpenTransaction) => {
                    // One transaction can hold many partitions, which need not all wait for it in turn.
                    let is_late = waited >= self.transaction_wait || self.total.borrow().held > 0;
                    if is_late && !self.follows {
                        self.on_held(ends.stable, last);
                        break;
                    }
                    if !stall.is_noted && (is_late || is_behind && waited >= NOTE_AFTER) {
                        stall.is_noted = true;
                        self.progress.note(&format!(
                            "{}: waiting for a transaction that is open at offset {} of the source",
                            self.to, ends.stable
                        ));
                    }
                }
                Some(Obstacle::NoRecords) | None => {}
            }
            sleep_until(requested + FETCH_WAIT).await;
        }
        Ok(())
    }

    /// Starts a producer, and reads the position. An earlier copy may still run, so that is final only when it is fenced.
    async fn take_over(
        &self,
        codec: Compression,
    ) -> Result<(TransactionalProducer, Option<Offset>), Failure> {
        let id = transactional_id(&self.to.topic, self.to.partition.get());
        let producer = self.client.producer().compression(codec);
        let producer = producer.transactional(id).build().await?;
        let admin = self.client.admin();
        let stored =
            admin.stable_group_offset_with_metadata(self.group, self.target, self.to.partition);
        let (from, text) = stored.await?.unzip();
        let text = text.flatten();
        self.landmark.set(text.as_deref().and_then(Landmark::parse));
        Ok((producer, from))
    }

    /// Checks that the source still has the log that was copied, if it may have changed: after a new connection, or if the response
    /// is from another leader epoch.
    async fn confirm(
        &self,
        reader: &mut PartitionReader<'_>,
        fetched: Option<&PartitionData>,
        position: i64,
    ) -> Result<(), Failure> {
        let has_connected = reader.take_connected();
        let Some(landmark) = self.landmark.get() else {
            return Ok(());
        };
        let first = fetched.and_then(|one| BatchHeader::parse(one.records.as_deref()?).ok());
        if !has_connected && first.is_none_or(|first| first.leader_epoch == landmark.epoch) {
            return Ok(());
        }
        if Box::pin(self.is_kept(reader, landmark, position)).await? {
            return Ok(());
        }
        let message = format!(
            "{}: the source has other records before offset {position} than those that were copied: it was truncated, or created again",
            self.to
        );
        Err(Failure::new(Exit::Error, "SourceTruncated", message)
            .hint("--as names another topic for its copy"))
    }

    async fn is_kept(
        &self,
        reader: &mut PartitionReader<'_>,
        landmark: Landmark,
        position: i64,
    ) -> Result<bool, Failure> {
        if let Some(epoch) = landmark.epoch
            && let Some(end) = reader.end_of(epoch).await?
            && end <= landmark.offset
        {
            return Ok(false);
        }
        let at = landmark.offset.cast_signed();
        while !self.interrupt.is_set() {
            match reader.fetch(at).await? {
                Fetched::Records(fetched) => {
                    let found = committed(&fetched, at);
                    let (batches, _) = found.map_err(|reason| self.unreadable(at, &reason))?;
                    return Ok(!landmark.is_contradicted_by(&batches, position.unsigned_abs()));
                }
                Fetched::OutOfRange => break,
                Fetched::Throttled => self.on_throttled(),
            }
        }
        Ok(true)
    }

    /// Writes the committed records of a response, and returns the position after them. `codec` is that of the producer.
    async fn copy(
        &self,
        producer: &mut TransactionalProducer,
        codec: &mut Compression,
        fetched: &PartitionData,
        position: i64,
    ) -> Result<i64, Failure> {
        let (batches, next) =
            committed(fetched, position).map_err(|reason| self.unreadable(position, &reason))?;
        if let Some(wanted) = codec_of(&batches).filter(|wanted| *wanted != *codec) {
            let (successor, from) = self.take_over(wanted).await?;
            if from != Some(Offset::new(position.unsigned_abs())) {
                let message = format!("{}: another import is copying the partition", self.to);
                return Err(Failure::new(Exit::Error, "ProducerFenced", message));
            }
            (*producer, *codec) = (successor, wanted);
        }
        if next > position {
            let written = self.write(producer, &batches, position, next).await?;
            let mut total = self.total.borrow_mut();
            total.records += written.records;
            total.bytes += written.bytes;
            self.progress.advance(written.bytes, total.records);
        }
        Ok(next)
    }

    fn on_caught_up(&self) {
        self.total.borrow_mut().behind -= 1;
        if self.total.borrow().behind == 0 {
            self.progress
                .note("caught up: new records are copied until Ctrl-C");
        }
    }

    fn on_throttled(&self) {
        if !std::mem::replace(&mut self.total.borrow_mut().is_throttled, true) {
            self.progress
                .note("a quota of the Kafka cluster slows the copy down");
        }
    }

    fn on_held(&self, stable: i64, last: i64) {
        self.total.borrow_mut().held += 1;
        self.progress.note(&format!(
            "{}: the offsets from {stable} to {last} are not copied, because a transaction is still open there",
            self.to
        ));
    }

    /// Where the copy goes on, if the source has the offsets from `first` to `last`.
    async fn resume(
        &self,
        producer: &mut TransactionalProducer,
        from: i64,
        first: i64,
        last: i64,
    ) -> Result<i64, Failure> {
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
            let missed = self.total.borrow().missed;
            self.total.borrow_mut().missed = missed.saturating_add(first.abs_diff(from));
            // So that only this run reports them.
            self.write(producer, &[], first, first).await?;
        }
        Ok(from.max(first))
    }

    fn no_records(&self, position: i64, end: i64) -> Failure {
        let message = format!(
            "{}: the source has offsets up to {end}, but has sent no records from offset {position} on for {}",
            self.to,
            output::short_duration(self.source.cluster.retry_timeout)
        );
        Failure::new(Exit::Timeout, "SourceStalled", message).hint(
            "the same command continues from here; slow tiered storage needs a larger --timeout, \
             and a compacted topic the permission DescribeConfigs there",
        )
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
        let began = Instant::now();
        // After a failure, the copy of the partition ends.
        self.landmark
            .set(Landmark::of_last(batches).or(self.landmark.get()));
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
            if error.broker_code() == Some(ErrorCode::InvalidTimestamp) {
                // The leader may learn of the new limit a little later.
                if began.elapsed() < self.source.cluster.retry_timeout
                    && self.allow_future(&error).await?
                {
                    sleep(RETRY_AFTER).await;
                    continue;
                }
                let hint = format!(
                    "`highwater topic config {} set KEY=unlimited` lifts the limit; the same command then continues",
                    self.to.topic
                );
                return Err(Failure::from(error).hint(hint));
            }
            if !error.is_retriable() {
                return Err(error.into());
            }
        }
    }

    /// Lifts the limit for future timestamps if that caused the error, unless the topic has its own. Returns whether it is lifted.
    async fn allow_future(&self, error: &TransactionError) -> Result<bool, Failure> {
        if !error.to_string().contains(FUTURE_LIMIT) {
            return Ok(false);
        }
        let (admin, topic) = (self.client.admin(), &self.to.topic);
        let found = if_allowed(admin.describe_configs(topic, Some(&[FUTURE_LIMIT])).await)?;
        let Some(limit) = found.into_iter().flatten().next() else {
            return Ok(false);
        };
        if limit.source == ConfigSource::Topic {
            return Ok(limit.value == "unlimited");
        }
        let lifted = admin.alter_configs(topic, [(FUTURE_LIMIT, Some("unlimited"))]);
        let is_lifted = if_allowed(lifted.await)?.is_some();
        if is_lifted {
            self.progress.note(&format!(
                "the source has timestamps in the future, so topic {topic} gets {FUTURE_LIMIT}=unlimited"
            ));
        }
        Ok(is_lifted)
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
            let records: Result<Vec<RecordRef<'_>>, _> = batch.iter().collect();
            let mut records = records.map_err(|error| Stopped::Unreadable(error.to_string()))?;
            records.retain(|record| record.offset.get() >= position.unsigned_abs());
            let headers = records.iter().map(|record| record.headers.iter().collect());
            let headers: Vec<Vec<HeaderPair<'_>>> = headers.collect();
            let pairs = records.iter().zip(&headers);
            let slices = pairs.map(|(record, headers)| RecordSlices {
                key: record.key,
                value: record.value,
                headers,
                timestamp: Some(record.timestamp),
            });
            // The end of the transaction waits for the records.
            let _pending = transaction
                .enqueue_many(&self.to.topic, Some(self.to.partition), slices)
                .await?;
            written.records += records.len() as u64;
            written.bytes += batch.data().len() as u64;
        }
        let landmark = self.landmark.get().map(|landmark| landmark.to_string());
        let reached = (Offset::new(next.unsigned_abs()), landmark);
        let reached = BTreeMap::from([(self.to.clone(), reached)]);
        transaction
            .commit_positions_with_metadata(self.group, &reached)
            .await?;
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
fn committed(fetched: &PartitionData, position: i64) -> Result<(Vec<BatchRecords>, i64), String> {
    let (mut batches, mut next) = (Vec::new(), position);
    for batch in whole_batches(fetched).map_err(|error| error.to_string())? {
        next = next.max(i64::try_from(batch.header.next_offset().get()).unwrap_or(i64::MAX));
        if batch.is_visible {
            let opened = BatchRecords::open(batch.bytes, RecordLimits::default());
            batches.push(opened.map_err(|error| error.to_string())?);
        }
    }
    Ok((batches, next))
}

/// The codec for a transaction: that of the compressed batch with the most records by size, which may fit only with it.
fn codec_of(batches: &[BatchRecords]) -> Option<Compression> {
    let largest = batches.iter().max_by_key(|batch| {
        let is_compressed = batch.header().compression != Compression::None;
        (is_compressed, batch.data().len())
    });
    largest.map(|batch| batch.header().compression)
}
