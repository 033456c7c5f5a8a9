//! The dead letters of a partition. A record is done only once its dead letter is committed, so a failure may repeat one.

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::batch_builder::{BatchBuilder, HeaderPair};
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{Offset, Timestamp, TopicName};
use highwater_protocol::messages::Isolation;
use highwater_protocol::queue_settings::header;
use highwater_protocol::record::{RecordLimits, RecordRef, UnpackedBatch};
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::Fetches;

use super::scan::{Stop, read, verify};
use super::served::Served;
use crate::queues::{Dead, QueuePartition};

/// Most dead letters in one batch.
const LETTERS_MAX: usize = 2000;

/// Pause after dead letters could not be read or written, in ms.
const RETRY_MS: u64 = 500;

/// A batch of dead letters.
#[derive(Debug, Default)]
pub struct DeadLetters {
    /// The batch; empty while the originals are being loaded from the tier.
    pub records: Bytes,
    /// The offsets of the originals.
    pub offsets: Vec<Offset>,
}

/// How the dead letters of a partition fare.
#[derive(Debug, Default)]
pub(super) struct Delivery {
    is_in_flight: bool,
    retry_at: Moment,
    failures: u32,
    pub(super) error: Option<String>,
}

impl Delivery {
    /// Returns the topic if an append is to begin.
    pub(super) fn begin(&mut self, machine: &mut QueuePartition, now: Moment) -> Option<TopicName> {
        if self.is_in_flight || now < self.retry_at || machine.dead().next().is_none() {
            return None;
        }
        let topic = machine.settings().dead_letters.clone();
        if topic.is_none() {
            for dead in machine.dead().collect::<Vec<_>>() {
                machine.on_dead_letter(dead.offset);
            }
        }
        self.is_in_flight = topic.is_some();
        topic
    }
}

impl Served {
    /// The partition of a dead-letter topic to append to. Each failure moves on to the next one.
    pub fn dead_letter_partition(&self, partitions: u32) -> u32 {
        self.key()
            .1
            .get()
            .wrapping_add(self.state.lock().delivery.failures)
            % partitions.max(1)
    }

    /// Whether the queue began as a share group.
    pub fn is_of_share_group(&self) -> bool {
        let mut state = self.state.lock();
        state
            .machine()
            .is_some_and(|machine| machine.settings().is_share_group)
    }

    /// The next dead letters, in a batch of at most so many bytes. Blocks while the disk works.
    ///
    /// # Errors
    /// The first original cannot be read now.
    pub fn dead_letters(
        &self,
        fetches: &Fetches<'_>,
        bytes_max: usize,
        wall: Timestamp,
    ) -> Result<DeadLetters, ApiError> {
        let pending = |machine: &mut QueuePartition| {
            (
                machine.settings().copies_dead,
                machine.dead().take(LETTERS_MAX).collect(),
            )
        };
        let (copies, all): (bool, Vec<Dead>) =
            self.state.lock().machine().map(pending).unwrap_or_default();
        let mut batch = Batch {
            served: self,
            builder: BatchBuilder::new(Compression::None, None),
            codec: Compression::None,
            bytes_max,
            wall,
        };
        'full: while let [first, ..] = &all[batch.count()..] {
            if !copies || first.loss.is_some() || first.offset < self.partition.log_start() {
                let reason = if copies {
                    "the original has expired"
                } else {
                    "dead.letters.copy is off"
                };
                if !batch.push(first, Err(reason)) {
                    break;
                }
                continue;
            }
            let found = match read(
                fetches,
                self,
                (first.offset, Isolation::ReadUncommitted),
                true,
            ) {
                Ok(found) => found.records,
                Err(Stop::Refused(error)) if batch.count() == 0 => return Err(error),
                Err(_) => break,
            };
            let Some(header) = BatchHeader::parse(&found)
                .ok()
                .filter(|header| header.last_offset() >= first.offset)
            else {
                break;
            };
            match verify(self, first.offset, &found) {
                Ok(()) => {}
                Err(error) if batch.count() == 0 => return Err(error),
                Err(_) => break,
            }
            batch.codec = header.compression;
            let opened = UnpackedBatch::open(&found, RecordLimits::default());
            let mut records = opened
                .iter()
                .flat_map(UnpackedBatch::iter)
                .map_while(Result::ok)
                .peekable();
            for dead in all[batch.count()..]
                .iter()
                .take_while(|dead| dead.offset <= header.last_offset() && dead.loss.is_none())
            {
                while records
                    .next_if(|record| record.offset < dead.offset)
                    .is_some()
                {}
                let original = records.next_if(|record| record.offset == dead.offset);
                if !batch.push(
                    dead,
                    original.ok_or("the original was compacted away, or cannot be read"),
                ) {
                    break 'full;
                }
            }
        }
        let offsets = all[..batch.count()]
            .iter()
            .map(|dead| dead.offset)
            .collect();
        Ok(DeadLetters {
            records: batch.builder.build(),
            offsets,
        })
    }

    pub(super) fn on_dead_letters(&self, result: Result<DeadLetters, ApiError>, now: Moment) {
        let mut state = self.state.lock();
        let delivery = &mut state.delivery;
        delivery.is_in_flight = false;
        delivery.failures = delivery.failures.wrapping_add(result.is_err().into());
        delivery.error = result.as_ref().err().map(|error| error.message.clone());
        let pause = if result.is_ok() {
            super::RETRY_MS
        } else {
            RETRY_MS
        };
        let offsets = result.unwrap_or_default().offsets;
        if offsets.is_empty() {
            delivery.retry_at = now.plus_millis(pause);
        }
        if let Some(machine) = state.machine() {
            for offset in offsets {
                machine.on_dead_letter(offset);
            }
        }
        self.changed(&mut state, now);
    }
}

struct Batch<'a> {
    served: &'a Served,
    builder: BatchBuilder,
    /// That of the batch with the present original.
    codec: Compression,
    bytes_max: usize,
    /// The timestamp of dead letters, from which their retention counts.
    wall: Timestamp,
}

impl Batch<'_> {
    const fn count(&self) -> usize {
        self.builder.count() as usize
    }

    /// Adds the dead letter of a record, given the original or why it is missing. Returns `false` if it needs a new batch.
    fn push(&mut self, dead: &Dead, original: Result<RecordRef<'_>, &str>) -> bool {
        let partition = &self.served.partition;
        let reason = dead.reason.as_deref().unwrap_or("no reason was kept");
        let mut own = vec![
            (header::TOPIC, partition.topic().to_string()),
            (header::PARTITION, partition.partition().to_string()),
            (header::OFFSET, dead.offset.to_string()),
            (header::GROUP, self.served.queue.to_string()),
            (header::DELIVERY_COUNT, dead.attempts.to_string()),
            (header::MESSAGE, reason.to_owned()),
            (header::TOPIC_ID, partition.topic_id().to_string()),
        ];
        own.extend(
            original.map(|record| (header::TIMESTAMP, record.timestamp.millis().to_string())),
        );
        own.extend(
            dead.loss
                .map(|loss| (header::EXPIRED, loss.offsets().to_string())),
        );
        let forms = match original {
            Ok(record) => vec![
                (Some(record), None),
                (
                    Some(RecordRef {
                        value: None,
                        ..record
                    }),
                    Some("the value is too large for this topic"),
                ),
                (None, Some("the record is too large for this topic")),
            ],
            Err(reason) => vec![(None, Some(reason))],
        };
        for (record, omitted) in forms {
            // A producer must not be able to forge the headers that a redrive goes by.
            let kept = record
                .iter()
                .flat_map(|record| record.headers)
                .filter(|(name, _)| !header::is_of_dead_letter(name));
            let added = own
                .iter()
                .map(|(name, text)| (*name, text.as_str()))
                .chain(omitted.map(|text| (header::OMITTED, text)));
            let headers: Vec<HeaderPair<'_>> = kept
                .chain(added.map(|(name, text)| (name, Some(text.as_bytes()))))
                .collect();
            let (key, value) = record
                .map(|record| (record.key, record.value))
                .unwrap_or_default();
            if self.builder.len_with(self.wall, key, value, &headers) <= self.bytes_max
                || self.count() == 0 && record.is_none()
            {
                self.builder.push(self.wall, key, value, &headers);
                return true;
            }
            if self.count() > 0 {
                break;
            }
            // The original may have fitted its topic only because it was compressed.
            let compressed = || {
                let mut builder = BatchBuilder::new(self.codec, None);
                builder.push(self.wall, key, value, &headers);
                builder
            };
            if self.codec != Compression::None && compressed().build().len() <= self.bytes_max {
                self.builder = compressed();
                return true;
            }
        }
        false
    }
}
