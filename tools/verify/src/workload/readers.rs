//! Readers that follow all partitions from their start, as an application would: one long-lived
//! reader with prefetching, through all failures.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_client::{
    Client, LeaderEpoch, Offset, PartitionName, ReadBatch, ReadError, Reader, RecordRef, Start,
};

use super::producers::VALUE_HEADER;
use super::{Shared, Target};
use crate::checks::READER_IN_RACK;
use crate::event::{Kind, Moment, Op, Purpose, TopicKind};
use crate::value::Seen;

/// Pause after an error.
const PAUSE: Duration = Duration::from_millis(50);

/// Follows a topic until it is aborted.
pub(super) async fn follow(
    shared: Arc<Shared>,
    client: Client,
    targets: Vec<Target>,
    number: usize,
    rack: Option<String>,
) {
    let process = match &rack {
        Some(rack) => format!("{READER_IN_RACK}{rack}"),
        None => format!("reader-{number}"),
    };
    let (topic, first) = (&*targets[0].topic, targets[0].number);
    let mut reader = loop {
        let partitions = targets.iter().map(|target| target.id);
        let mut builder = client.reader(topic).partitions(partitions);
        if let Some(rack) = &rack {
            builder = builder.rack(rack);
        }
        match builder.start(Start::Beginning).build().await {
            Ok(reader) => break reader,
            Err(error) => {
                tracing::debug!(%error, "{process} cannot start");
                tokio::time::sleep(PAUSE).await;
            }
        }
    };
    let starts = reader.positions().into_iter();
    let mut places: BTreeMap<u32, ReaderPosition> = starts
        .map(|(at, start)| (at.partition.get(), ReaderPosition::chosen(start.get())))
        .collect();
    loop {
        let invoke = shared.recorder.now();
        match reader.next_batch().await {
            Ok(Some(batch)) => {
                let partition = batch.partition().get();
                let place = places.entry(partition).or_default();
                let records = u64::from(batch.header().record_count);
                let read = match targets[0].kind {
                    TopicKind::Copy => &shared.copied,
                    TopicKind::Stream | TopicKind::Table | TopicKind::Accounts => &shared.read,
                };
                read.fetch_add(records, Ordering::Relaxed);
                if batch.is_from_follower() {
                    shared
                        .read_from_followers
                        .fetch_add(records, Ordering::Relaxed);
                }
                match poll_of(first + partition, &batch, place, Purpose::Follow) {
                    Ok(op) => shared.recorder.record(&process, invoke, Kind::Ok, op),
                    Err(error) => note_error(&shared, &process, first, invoke, &error),
                }
            }
            Ok(None) => return,
            Err(error) => {
                note_error(&shared, &process, first, invoke, &error);
                go_on(&mut reader, &error, &mut places);
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Position of a reader in a partition.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ReaderPosition {
    position: u64,
    /// Whether the reader set the position itself.
    seek: bool,
}

impl ReaderPosition {
    pub(super) fn chosen(position: u64) -> Self {
        Self {
            position,
            seek: true,
        }
    }

    pub(super) fn position(self) -> u64 {
        self.position
    }

    /// The event of a poll that ended at `next`; advances the position.
    pub(super) fn poll(
        &mut self,
        partition: u32,
        purpose: Purpose,
        next: u64,
        records: Vec<(u64, Seen)>,
    ) -> Op {
        let Self { position, seek } = *self;
        (self.position, self.seek) = (next, false);
        Op::poll(partition, purpose, position..next, records).with_seek(seek)
    }
}

/// The value of a record. In a table it must belong to the key; a deletion has it in a header.
fn seen(record: &RecordRef<'_>) -> Seen {
    let Some(key) = record.key else {
        return Seen::decode(record.value.unwrap_or_default());
    };
    let in_header = || record.headers.get(VALUE_HEADER).flatten();
    let bytes = record.value.or_else(in_header).unwrap_or_default();
    match Seen::decode(bytes) {
        Seen::Value(value) if value.encode_text(key) != bytes => Seen::damaged(bytes),
        seen => seen,
    }
}

/// The event of a batch; advances the position.
pub(super) fn poll_of(
    partition: u32,
    batch: &ReadBatch,
    place: &mut ReaderPosition,
    purpose: Purpose,
) -> Result<Op, ReadError> {
    let mut found = Vec::with_capacity(batch.header().record_count as usize);
    for record in batch {
        let record = record?;
        found.push((record.offset.get(), seen(&record)));
    }
    let op = place.poll(partition, purpose, batch.next_offset().get(), found);
    let epoch = batch.header().leader_epoch.map(LeaderEpoch::get);
    Ok(op.with_response(Some(batch.high_watermark().get()), epoch))
}

/// Records an error of a reader. An offset out of range is a response: the position was in the log
/// before, so records have vanished.
fn note_error(shared: &Shared, process: &str, first: u32, invoke: Moment, error: &ReadError) {
    tracing::debug!(%error, "{process} got an error");
    let (kind, partition, position, next) = match error {
        ReadError::OffsetOutOfRange {
            partition,
            requested,
            end,
            ..
        } => {
            let partition = first + partition.get();
            (Kind::Ok, partition, requested.get(), end.get())
        }
        _ => (Kind::Info, first, 0, 0),
    };
    let op = Op::poll(partition, Purpose::Follow, position..next, Vec::new()).with_seek(true);
    shared.recorder.record(process, invoke, kind, op);
}

/// Continues after an error that would be reported until the reader gets a new position.
fn go_on(reader: &mut Reader, error: &ReadError, places: &mut BTreeMap<u32, ReaderPosition>) {
    let (ReadError::OffsetOutOfRange {
        topic, partition, ..
    }
    | ReadError::CorruptBatch {
        topic, partition, ..
    }
    | ReadError::UnreadableBatch {
        topic, partition, ..
    }) = error
    else {
        return;
    };
    let place = places.entry(partition.get()).or_default();
    place.seek = true;
    let partition = PartitionName::new(topic.as_str(), *partition);
    if let Err(error) = reader.seek(&partition, Offset::new(place.position)) {
        tracing::debug!(%error, "the reader cannot continue");
    }
}
