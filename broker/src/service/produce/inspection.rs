//! Reads every batch of a producer to its last record, because deletion and look-ups rely on its header.
//!
//! | field of the header | what the leader does |
//! |---|---|
//! | length, checksum, record count, last offset delta | refuses the batch if they contradict its records |
//! | control flag | refuses the batch |
//! | largest timestamp, timestamp type | sets them from the records and the topic |
//! | base offset, leader epoch | overwrites them in the append |
//! | delete horizon | keeps the flag, which counts only in control batches |
//!
//! A correct batch is not copied. Unless a rule of its topic needs keys or values, its records are read once.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_config::{Switch, TimestampPolicy, TopicConfig};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::record::{RecordError, RecordRef, UnpackedBatch};
use highwater_protocol::record_batch::{
    BatchHeader, TimestampType, check_producer_times, inspect_producer_batch, set_create_time,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::Partition;

use super::error::REJECTED_MAX;
use super::preconditions::batch_bytes_max;
use super::validation::{Demand, QuickCheck};
use super::{ProduceError, Producing};
use crate::service::produce::decompression::{MESSAGE_BYTES_FOR_ANY_BATCH, Opened};
use crate::shared::Shared;

/// The timestamp of a record that has none.
const NO_TIMESTAMP: Timestamp = Timestamp::from_millis(-1);

/// What the batches for a partition are checked against, as of the arrival of their request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub(super) timestamps: TimestampPolicy,
    /// The `max.message.bytes` from which the limits of decompression follow.
    pub(super) decompression_base: u32,
    /// Whether the batches share these limits with those for the other partitions of their request.
    pub(super) is_strict: bool,
    batch_bytes_max: u32,
    /// The oldest and the newest timestamp that a record may have.
    oldest: Timestamp,
    newest: Timestamp,
    needs_keys: bool,
    demand: Option<Demand>,
    corrects_timestamps: bool,
}

/// The result for batches that are valid.
pub(super) struct Inspected {
    /// The batches with true headers, if one was wrong.
    pub(super) corrected: Option<Bytes>,
    /// What their topic demands, unless they are known to meet it.
    pub(super) unproven: Option<Demand>,
}

impl Rules {
    pub(super) fn of(
        shared: &Shared,
        request: &Producing,
        config: &TopicConfig,
        now: Timestamp,
    ) -> Self {
        let millis = |limit: Option<Duration>| {
            let limit = limit.filter(|_| config.timestamp == TimestampPolicy::Create)?;
            i64::try_from(limit.as_millis()).ok()
        };
        // Where two clocks differ, a timestamp is too new by the later one, and too old by the earlier one.
        let oldest = millis(config.timestamp_before_max).map_or(i64::MIN, |limit| {
            shared.clock.expiry().due().millis().saturating_sub(limit)
        });
        let newest = millis(config.timestamp_after_max)
            .map_or(i64::MAX, |limit| now.millis().saturating_add(limit));
        // A dead letter has the schema of its job, or none, and its queue could not go on if it were refused.
        let demand = Demand::of(config).filter(|_| !request.producer.is_this_broker);
        let needs_keys = config.cleanup_policy.compacts();
        let batch_bytes_max = batch_bytes_max(shared, config);
        let is_strict = needs_keys || demand.is_some() || config.verify_compressed == Switch::On;
        Self {
            timestamps: config.timestamp,
            decompression_base: if is_strict {
                batch_bytes_max
            } else {
                batch_bytes_max.max(MESSAGE_BYTES_FOR_ANY_BATCH)
            },
            is_strict,
            batch_bytes_max,
            oldest: Timestamp::from_millis(oldest),
            newest: Timestamp::from_millis(newest),
            needs_keys,
            demand,
            corrects_timestamps: request.corrects_timestamps,
        }
    }

    pub(super) fn quick_check(
        &self,
        shared: &Arc<Shared>,
        partition: &Partition,
    ) -> Option<QuickCheck> {
        QuickCheck::begin(shared, partition, self.demand?)
    }

    /// Whether the timestamps of a batch are known, and all are allowed.
    fn covers(&self, times: Option<&RangeInclusive<Timestamp>>) -> bool {
        times.is_some_and(|times| self.oldest <= *times.start() && *times.end() <= self.newest)
    }

    fn is_untimely(&self, time: Timestamp) -> bool {
        time != NO_TIMESTAMP && !(self.oldest..=self.newest).contains(&time)
    }

    /// Whether the header would hide the largest timestamp of its records. An append time replaces that anyway.
    fn is_misleading(&self, header: &BatchHeader, newest: Timestamp) -> bool {
        self.timestamps == TimestampPolicy::Create
            && (header.max_timestamp != newest || header.timestamp_type != TimestampType::Create)
    }
}

/// Verifies every batch before the first is appended, so that all are appended or none.
///
/// # Errors
/// The [`ProduceError`] of the batches, or the error of `open`.
pub(super) fn inspect<'a, E: From<ProduceError>>(
    partition: &Partition,
    rules: &Rules,
    records: &'a [u8],
    mut quick_check: Option<QuickCheck>,
    mut open: impl FnMut(&BatchHeader, &'a [u8]) -> Result<Opened<'a>, E>,
) -> Result<Inspected, E> {
    if records.is_empty() {
        let message = "the request has no records for this partition";
        return Err(ProduceError::from(ApiError::new(ErrorCode::InvalidBatch, message)).into());
    }
    let malformed = |error| ProduceError::of_batch(error, false).in_topic(partition);
    let (mut keyless, mut untimely) = (AtFault::default(), AtFault::default());
    let mut corrected: Option<BytesMut> = None;
    let (mut at, mut first_index) = (0, 0_u32);
    while at < records.len() {
        let (header, mut times) =
            inspect_producer_batch(&records[at..], rules.batch_bytes_max).map_err(malformed)?;
        if !rules.corrects_timestamps {
            check_producer_times(&header).map_err(|error| malformed(RecordError::Batch(error)))?;
        }
        let end = at + header.batch_bytes as usize;
        if !rules.covers(times.as_ref()) || rules.needs_keys || quick_check.is_some() {
            let (opened, of_compressed) = open(&header, &records[at..end])?;
            times = times.or(of_compressed);
            quick_check = quick_check.filter(|check| check.passes(&opened));
            if rules.needs_keys {
                keyless.look_at(&opened, first_index, |record| record.key.is_none());
            }
            if !rules.covers(times.as_ref()) {
                untimely.look_at(&opened, first_index, |record| {
                    rules.is_untimely(record.timestamp)
                });
            }
        }
        if let Some(newest) = times.map(|times| *times.end())
            && rules.is_misleading(&header, newest)
        {
            let whole = corrected.get_or_insert_with(|| BytesMut::from(records));
            set_create_time(&mut whole[at..end], newest);
        }
        (at, first_index) = (end, first_index.saturating_add(header.record_count));
    }
    untimely.refuse_as_untimely(rules)?;
    keyless.refuse_as_keyless(partition)?;
    Ok(Inspected {
        corrected: corrected.map(BytesMut::freeze),
        unproven: rules.demand.filter(|_| quick_check.is_none()),
    })
}

/// The records for a partition that break one rule.
#[derive(Default)]
struct AtFault {
    indexes: Vec<u32>,
    /// The timestamp of the first one.
    time: Option<Timestamp>,
}

impl AtFault {
    fn look_at(
        &mut self,
        batch: &UnpackedBatch<'_>,
        first_index: u32,
        is_at_fault: impl Fn(&RecordRef<'_>) -> bool,
    ) {
        for (record, index) in batch.iter().map_while(Result::ok).zip(0..) {
            if is_at_fault(&record) && self.indexes.len() < REJECTED_MAX {
                self.indexes.push(first_index.saturating_add(index));
                self.time.get_or_insert(record.timestamp);
            }
        }
    }

    fn refuse_as_untimely(self, rules: &Rules) -> Result<(), ProduceError> {
        let Some(time) = self.time else {
            return Ok(());
        };
        let (side, bound) = if time < rules.oldest {
            ("before", rules.oldest)
        } else {
            ("after", rules.newest)
        };
        let message = format!(
            "a record's timestamp {time} is {side} {bound}, so it differs from the broker's time by more than \
             message.timestamp.{side}.max.ms"
        );
        Err(ProduceError::InvalidRecords {
            error: ApiError::new(ErrorCode::InvalidTimestamp, message),
            indexes: self.indexes,
        })
    }

    /// In a compacted topic, records without a key would stay for ever.
    fn refuse_as_keyless(self, partition: &Partition) -> Result<(), ProduceError> {
        if self.indexes.is_empty() {
            return Ok(());
        }
        let topic = partition.topic();
        let message = format!(
            "topic {topic} is compacted, and a record has no key: send each record with a key, or turn compaction \
             off (`highwater topic config {topic} set cleanup.policy=delete`)"
        );
        Err(ProduceError::InvalidRecords {
            error: ApiError::new(ErrorCode::KeyRequired, message),
            indexes: self.indexes,
        })
    }
}

#[cfg(test)]
mod tests;
