//! Following a topic: its records as they are committed.
//!
//! A follower shows the present. If the receiver or the console is slower than the topic, the follower jumps to the end and
//! reports how many records it has left out. Nothing is queued. Waiting for a new leader is never a reason to jump.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_client::moment::now;
use highwater_client::range::{OffsetRange, Place};
use highwater_client::{
    Client, Offset, PartitionDescription, PartitionId, PartitionName, ReadBatch, ReadError, Reader,
    Start, Timestamp, TopicName,
};
use tokio::time::{Instant, sleep, timeout};

use super::apart::{Cancel, apart};
use super::cursor::{Cursor, PARTITIONS_MAX};
use super::filter::FilterResult;
use super::lines::{End, Note, Output, Progress, write_record};
use super::plan::{self, Plan};
use super::query::Query;
use super::reading::{self, Pace, Round};
use crate::shares::Share;

const BYTES_PER_SECOND: u32 = 16 << 20;
/// Records are collected for this time, so that a busy topic does not cause a write for each.
const PAUSE: Duration = Duration::from_millis(50);
/// The follower checks at this interval whether it keeps up, and whether the topic has new partitions.
const PERIOD: Duration = Duration::from_secs(3);
/// Time limit of the requests for those checks.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// One round adds at most this much to the output; further hits are left out. A small compressed batch can have millions.
const ROUND_OUTPUT_BYTES_MAX: usize = 8 << 20;

/// One response that follows a topic.
pub(super) struct Follower {
    client: Client,
    threads: Share,
    query: Arc<Query>,
    output: Output,
    cursor: Cursor,
    progress: Progress,
    /// A partition that is down at first is read from this time when it returns.
    began: Timestamp,
    /// The receiver has been told that the topic has outgrown the cursor.
    is_outgrown: bool,
    pace: Pace,
}

/// The result of examining a round.
#[derive(Debug, Default)]
struct Examined {
    lines: Vec<u8>,
    records: u64,
    hits: u64,
    not_json: u64,
    skipped: u64,
    errors: Vec<Note>,
}

impl Follower {
    pub(super) fn new(
        client: Client,
        threads: Share,
        mut query: Query,
        plan: Plan,
        mut output: Output,
    ) -> Self {
        for note in &plan.notes {
            output.note(note);
        }
        let mut cursor = plan.cursor;
        query.times = cursor.times;
        for range in cursor.ranges.values_mut() {
            range.end = range.start;
        }
        Self {
            client,
            threads,
            query: Arc::new(query),
            output,
            cursor,
            progress: Progress::default(),
            began: now(),
            is_outgrown: false,
            pace: Pace::new(BYTES_PER_SECOND),
        }
    }

    /// Follows until the topic cannot be read any more.
    pub(super) async fn run(mut self) {
        self.report().await;
        let error = loop {
            if let Err(error) = self.follow_known_partitions().await {
                if !error.is_retriable() {
                    break error;
                }
                self.note_error(&error);
                self.report().await;
                sleep(PERIOD).await;
            }
        };
        self.note_error(&error);
        self.progress.end = Some(End::Error);
        self.report().await;
    }

    /// Returns when the cursor has further partitions.
    async fn follow_known_partitions(&mut self) -> Result<(), ReadError> {
        let mut builder = reading::reader(&self.client, &self.query.topic)
            .partitions(self.cursor.ranges.keys().copied())
            .fetch_wait(PERIOD);
        for (partition, range) in &self.cursor.ranges {
            let start = Start::Offset(Offset::new(range.start));
            builder = builder.start_at(self.name(*partition), start);
        }
        let mut reader = builder.build().await?;
        loop {
            self.query.decoding.lock().spent = Default::default();
            let ends = reader.high_watermarks();
            let busy = self.follow_for_a_period(&mut reader).await?;
            let admin = self.client.admin();
            let describing = admin.describe_topic(&self.query.topic);
            let Ok(Ok(topic)) = timeout(LOOKUP_TIMEOUT, describing).await else {
                continue;
            };
            if topic.topic_id != self.cursor.topic {
                let topic = TopicName::new(&topic.name)?;
                return Err(ReadError::UnknownTopic {
                    topic,
                    was_there: true,
                });
            }
            if busy > PERIOD / 2 {
                self.jump(&mut reader, &topic.partitions, &ends).await?;
            }
            let has_grown = self.add_partitions(topic.partitions).await;
            self.report().await;
            if has_grown {
                return Ok(());
            }
        }
    }

    /// Returns the time that was spent on the records, as opposed to waiting for them.
    async fn follow_for_a_period(&mut self, reader: &mut Reader) -> Result<Duration, ReadError> {
        let (end, mut busy) = (Instant::now() + PERIOD, Duration::ZERO);
        while Instant::now() < end {
            let round = Round::take(reader, end.saturating_duration_since(Instant::now())).await;
            let (taken, is_full) = (Instant::now(), round.is_full());
            let (batches, bytes) = (round.batches, round.bytes);
            if !batches.is_empty() {
                let query = Arc::clone(&self.query);
                let work = move |cancel: &Cancel| examine(&query, &batches, cancel);
                let examined = apart(&self.threads, work).await;
                self.add(examined, bytes);
            }
            self.take_positions(reader);
            if let Some(Err(error)) = round.outcome {
                self.recover(reader, error)?;
            }
            if !self.output.buffer.is_empty() || bytes > 0 {
                self.report().await;
            }
            self.pace.spend(bytes).await;
            busy += taken.elapsed();
            if !is_full {
                sleep(PAUSE).await;
            }
        }
        Ok(busy)
    }

    fn add(&mut self, examined: Examined, bytes: u64) {
        self.output.buffer.extend(examined.lines);
        self.progress.read += examined.records;
        self.progress.hits += examined.hits;
        self.progress.not_json += examined.not_json;
        self.progress.bytes += bytes;
        self.note_skipped(examined.skipped);
        for error in &examined.errors {
            self.output.note(error);
        }
    }

    fn take_positions(&mut self, reader: &Reader) {
        for (name, offset) in reader.positions() {
            let at = offset.get();
            self.cursor.ranges.insert(name.partition, at..at);
        }
    }

    /// Reports an error and continues, unless it affects the whole topic for good.
    fn recover(&mut self, reader: &mut Reader, error: ReadError) -> Result<(), ReadError> {
        match error {
            ReadError::OffsetOutOfRange {
                partition,
                requested,
                start,
                end,
                ..
            } => {
                reader.seek(self.name(partition), requested.clamp(start, end.max(start)))?;
                let truncated = format!("the log was truncated to offset {end}");
                self.output.note(&match start.records_since(requested) {
                    0 => Note::failed(partition, truncated),
                    gone => Note::gone(partition, gone),
                });
            }
            ReadError::CorruptBatch { partition, .. }
            | ReadError::UnreadableBatch { partition, .. } => {
                reader.pause([&self.name(partition)]);
                self.output.note(&Note::failed(partition, error));
            }
            error if error.is_retriable() => self.note_error(&error),
            error => return Err(error),
        }
        self.take_positions(reader);
        Ok(())
    }

    /// Moves to the end in those partitions that have not reached `earlier_ends`.
    async fn jump(
        &mut self,
        reader: &mut Reader,
        partitions: &[PartitionDescription],
        earlier_ends: &BTreeMap<PartitionName, Offset>,
    ) -> Result<(), ReadError> {
        let position = |partition| {
            let range = self.cursor.ranges.get(&partition);
            range.map_or(u64::MAX, |at| at.start)
        };
        let mut behind = partitions.to_vec();
        behind.retain(|partition| {
            let end = earlier_ends.get(&self.name(partition.partition));
            end.is_some_and(|end| position(partition.partition) < end.get())
        });
        let mut skipped = 0;
        for (partition, end) in self.offsets(&behind, Place::End).await {
            if end > position(partition) {
                skipped += end - position(partition);
                reader.seek(self.name(partition), Offset::new(end))?;
            }
        }
        self.take_positions(reader);
        self.note_skipped(skipped);
        Ok(())
    }

    /// Adds the partitions that are new, or were down so far. Returns whether there are any.
    async fn add_partitions(&mut self, mut partitions: Vec<PartitionDescription>) -> bool {
        let before = self.cursor.ranges.len();
        partitions.retain(|p| {
            self.query.wants(p.partition) && !self.cursor.ranges.contains_key(&p.partition)
        });
        if let Some(first) = partitions.get(PARTITIONS_MAX - before)
            && !self.is_outgrown
        {
            self.is_outgrown = true;
            let text = format!(
                "at most {PARTITIONS_MAX} partitions are followed, so this and later ones are not"
            );
            self.output.note(&Note::failed(first.partition, text));
        }
        partitions.truncate(PARTITIONS_MAX - before);
        let is_new =
            |partition: &PartitionDescription| partition.partition.get() >= self.cursor.partitions;
        let (new, old): (Vec<_>, Vec<_>) = partitions.into_iter().partition(is_new);
        let new = new.iter().map(|partition| (partition.partition, 0));
        let old = self.offsets(&old, Place::Time(self.began)).await;
        let added = new.chain(old).map(|(partition, at)| (partition, at..at));
        self.cursor.ranges.extend(added);
        self.cursor.ranges.len() > before
    }

    /// The offset of a position in each partition that answers in time.
    async fn offsets(
        &self,
        partitions: &[PartitionDescription],
        place: Place,
    ) -> Vec<(PartitionId, u64)> {
        let (admin, mut notes) = (self.client.admin(), Vec::new());
        let range = OffsetRange {
            from: place,
            until: None,
        };
        let found = plan::resolve(&admin, &self.query.topic, partitions, range, &mut notes);
        let found = timeout(LOOKUP_TIMEOUT, found).await.unwrap_or_default();
        let starts = found.into_iter().map(|(id, range)| (id, range.start));
        starts.collect()
    }

    fn name(&self, partition: PartitionId) -> PartitionName {
        PartitionName::new(&*self.query.topic, partition)
    }

    fn note_skipped(&mut self, skipped: u64) {
        if skipped > 0 {
            self.output.note(&Note::Skipped { skipped });
        }
    }

    fn note_error(&mut self, error: &ReadError) {
        let note = Note::refused(error).unwrap_or_else(|| Note::of_topic(error.to_string()));
        self.output.note(&note);
    }

    async fn report(&mut self) {
        self.progress.next = Some(self.cursor.to_string());
        self.progress.undecoded = self.query.decoding.lock().failure.take();
        self.output.note(&Note::Progress(self.progress.clone()));
        self.output.flush().await;
    }
}

fn examine(query: &Query, batches: &[ReadBatch], cancel: &Cancel) -> Examined {
    let mut examined = Examined::default();
    for batch in batches {
        for record in batch.records().take_while(|_| !cancel.is_set()) {
            let record = match record {
                Ok(record) => record,
                Err(error) => {
                    examined.errors.push(Note::failed(batch.partition(), error));
                    break;
                }
            };
            examined.records += 1;
            if !query.times.contains(record.timestamp) {
                continue;
            }
            let decoded = query.decoding.lock().decode(&record);
            let numeric = move || query.decoding.lock().value_with_numeric_times(&record);
            let record = super::decoding::replaced(record, &decoded);
            match query.filter.check_with_times(&record, &numeric, cancel) {
                FilterResult::Miss => {}
                FilterResult::NotJson => examined.not_json += 1,
                FilterResult::Hit if examined.lines.len() > ROUND_OUTPUT_BYTES_MAX => {
                    examined.skipped += 1;
                }
                FilterResult::Hit => {
                    examined.hits += 1;
                    write_record(query, batch.partition(), &record, &mut examined.lines);
                }
            }
        }
    }
    examined
}
