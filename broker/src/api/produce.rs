//! Produce: verifies, appends and acknowledges batches.
//!
//! - `in_transaction` batches of transactions, whose partitions the coordinator must know first
//! - `validation` batches for topics that demand their schema
//! - `postponed` requests that have to wait for that check

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_config::{ExtendedTopicConfig, Switch, TimestampPolicy, TopicConfig};
use highwater_coordination::partition_leader::AckWhen;
use highwater_protocol::api::Api;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::{
    Acks, ProducePartition, ProducePartitionResult, ProduceRequest, ProduceResponse,
    ProduceTopicResult, QuotaLimit,
};
use highwater_protocol::principal::Principal;
use highwater_protocol::producer_owner::ProducerOwner;
use highwater_protocol::record::{RecordRef, UnpackedBatch};
use highwater_protocol::record_batch::{
    BatchError, BatchHeader, Batches, ProducerStamp, set_append_time, verify_producer_batch,
};
use highwater_replica::key::Key;
use highwater_replica::partition::{Appended, Partition, PartitionAppendError};
use highwater_replica::refusal::Refusal;
use tokio::time::Instant;

use self::in_transaction::{Transaction, Unwritten};
use self::postponed::Postponed;
use self::validation::{Demand, QuickCheck};
use super::acknowledgement::{Wait, acknowledged};
use super::append_times::AppendTimes;
use super::coordinated::check_not_internal;
use super::decompression::Decompression;
use super::{Answer, Call, Handle, Peer, Reply, refusal};
use crate::access::Rights;
use crate::mutant::{Mutant, mutate};
use crate::shared::Shared;

mod in_transaction;
mod postponed;
mod validation;

/// Memory that a waiting request holds per partition: the result and the waiter.
const PARTITION_BYTES: usize = 256;

impl Handle for ProduceRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        produce(call.shared, call.peer, &self, call.reply)
    }
}

/// Records that a response names as the cause of an error.
const REJECTED_MAX: usize = 1000;

/// The timestamp of a record that has none, for Kafka's clients.
const NO_TIMESTAMP: Timestamp = Timestamp::from_millis(-1);

/// Position of a result in the response: topic, partition.
type Place = (usize, usize);

/// Why the batches of a partition are refused, and because of which records.
struct Rejection {
    refusal: Refusal,
    records: Vec<u32>,
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        Self {
            refusal,
            records: Vec::new(),
        }
    }
}

/// The response to a request, and the appends that it waits for.
struct Outcomes {
    response: ProduceResponse,
    waits: Vec<Wait<Place>>,
    has_refusal: bool,
    /// Records that the response names.
    rejected: usize,
    append_times: Option<Arc<AppendTimes>>,
}

/// A request whose batches are being appended.
struct Producing {
    acks: Acks,
    timeout: Duration,
    transaction: Option<Transaction>,
    outcomes: Outcomes,
    reply: Reply<ProduceRequest>,
}

/// A partition whose batches are verified.
struct Checked {
    partition: Arc<Partition>,
    /// The policy under which the timestamps were verified.
    timestamps: TimestampPolicy,
    /// What its topic demands, unless the batches are known to meet it.
    unproven: Option<Demand>,
}

fn produce(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    request: &ProduceRequest,
    reply: Reply<ProduceRequest>,
) -> Answer {
    let now = shared.clock.stamp();
    let transaction = match Transaction::of(shared, peer.transactions, request) {
        Ok(transaction) => transaction,
        Err(_) if request.acks == Acks::None => return Answer::Never,
        Err(refusal) => return Answer::Now(reply.refuse(shared, refusal)),
    };
    let mut decompression = Decompression::of(request);
    let mut outcomes = Outcomes::new(request, peer.append_times.take());
    outcomes.response.throttle_ms = peer.payers.throttle_ms(QuotaLimit::ProduceBytes);
    let mut producing = Producing {
        acks: request.acks,
        timeout: Duration::from_millis(request.timeout_ms.into()),
        transaction,
        outcomes,
        reply,
    };
    let mut waiting = Vec::new();
    for (topic, place) in request.topics.iter().zip(0..) {
        for (asked, place) in topic.partitions.iter().zip((0..).map(|at| (place, at))) {
            decompression.begin_partition();
            let key = (topic.topic_id, asked.partition);
            let checked = check(
                shared,
                peer,
                key,
                asked,
                now,
                producing.transaction.as_mut(),
                &mut decompression,
            );
            match checked {
                Err(refused) => producing.outcomes.refuse(shared, place, refused),
                // A request can name a partition twice, so nothing overtakes a batch that waits.
                Ok(Checked {
                    partition,
                    timestamps,
                    unproven: None,
                }) if waiting.is_empty() => {
                    let records = stored(timestamps, &asked.records, now);
                    producing.append(shared, place, partition, &records, now);
                }
                Ok(checked) => waiting.push(Postponed {
                    place,
                    checked,
                    asked: asked.clone(),
                }),
            }
        }
    }
    peer.decompressed += decompression.bytes();
    if waiting.is_empty() {
        return producing.answer(shared, peer);
    }
    postponed::answer(shared, peer, request, producing, waiting)
}

impl Producing {
    /// Appends the result of [`stored`], or adds it to the transaction.
    fn append(
        &mut self,
        shared: &Shared,
        place: Place,
        partition: Arc<Partition>,
        records: &Bytes,
        now: Timestamp,
    ) {
        match &mut self.transaction {
            Some(transaction) => transaction.add(place, partition, records.clone()),
            None => {
                let appended = partition.append_as_leader(records, self.acks, now);
                self.outcomes
                    .settle(shared, place, partition, records, appended);
            }
        }
    }

    /// Writes the batches of the transaction, and responds when all appends are acknowledged.
    fn answer(self, shared: &Arc<Shared>, peer: &mut Peer) -> Answer {
        let Self {
            acks,
            timeout,
            transaction,
            mut outcomes,
            reply,
        } = self;
        let unwritten =
            transaction.and_then(|transaction| transaction.write(shared, peer, &mut outcomes));
        if acks == Acks::None {
            return Answer::Never;
        }
        // Without a lease, another broker may lead the partitions by now: then `acknowledged` decides.
        let is_done = outcomes.waits.iter().all(|wait| wait.when == AckWhen::Now)
            && (outcomes.waits.is_empty() || shared.lease.is_valid());
        if is_done && unwritten.is_none() {
            return Answer::Now(reply.ok(shared, outcomes.response));
        }
        peer.has_unappended |=
            outcomes.has_refusal || unwritten.as_ref().is_some_and(Unwritten::can_be_overtaken);
        let deadline = Instant::now() + timeout;
        let shared = Arc::clone(shared);
        let held = outcomes.waits.capacity() * PARTITION_BYTES
            + unwritten.as_ref().map_or(0, Unwritten::bytes);
        // On the heap, like its future: requests without a transaction do not need their memory.
        let unwritten = unwritten.map(Box::new);
        let answer = async move {
            if let Some(unwritten) = unwritten {
                Box::pin(unwritten.write(&shared, &mut outcomes, deadline)).await;
            }
            let Outcomes {
                mut response,
                waits,
                ..
            } = outcomes;
            for (place, refusal) in acknowledged(&shared, waits, deadline).await {
                fail(&mut response, place, refusal);
            }
            reply.ok(&shared, response)
        };
        Answer::Later(Box::pin(answer), held)
    }
}

impl Outcomes {
    /// The response without results.
    fn new(request: &ProduceRequest, append_times: Option<Arc<AppendTimes>>) -> Self {
        let topics = request.topics.iter().map(|topic| ProduceTopicResult {
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|asked| ProducePartitionResult {
                    partition: asked.partition,
                    error: ErrorCode::Internal,
                    message: None,
                    base_offset: None,
                    log_start: None,
                    rejected: Vec::new(),
                })
                .collect(),
        });
        let partitions = request.topics.iter().map(|topic| topic.partitions.len());
        Self {
            response: ProduceResponse {
                throttle_ms: 0,
                topics: topics.collect(),
            },
            waits: Vec::with_capacity(partitions.sum()),
            has_refusal: false,
            rejected: 0,
            append_times,
        }
    }

    #[cold]
    fn refuse(&mut self, shared: &Shared, place: Place, refused: impl Into<Rejection>) {
        let Rejection {
            refusal,
            mut records,
        } = refused.into();
        records.truncate(REJECTED_MAX - self.rejected);
        self.rejected += records.len();
        self.has_refusal = true;
        shared.metrics.produce_refused(refusal.code);
        fail(&mut self.response, place, refusal);
        self.response.topics[place.0].partitions[place.1].rejected = records;
    }

    /// Sets the result of an append of these batches.
    fn settle(
        &mut self,
        shared: &Shared,
        place: Place,
        partition: Arc<Partition>,
        records: &[u8],
        appended: Result<Appended, PartitionAppendError>,
    ) {
        let appended = match appended {
            Ok(appended) => appended,
            Err(error) => return self.refuse(shared, place, append_refusal(&partition, &error)),
        };
        if !appended.is_duplicate {
            shared.metrics.produced(records.len());
            if let (Some(times), Some(offset)) = (&self.append_times, appended.base_offset) {
                times.note(partition.key(), offset, records);
            }
        }
        let result = &mut self.response.topics[place.0].partitions[place.1];
        result.base_offset = appended.base_offset;
        result.log_start = Some(appended.log_start);
        result.error = ErrorCode::None;
        if appended.base_offset.is_none() {
            result.error = ErrorCode::DuplicateSequence;
            result.message = Some(
                "the sequence numbers were already used, but the broker no longer knows for which records"
                    .to_owned(),
            );
        }
        self.waits.push(Wait {
            partition,
            epoch: appended.epoch,
            when: appended.ack,
            place,
        });
    }
}

#[cold]
fn fail(response: &mut ProduceResponse, (topic, partition): (usize, usize), refusal: Refusal) {
    let result = &mut response.topics[topic].partitions[partition];
    result.error = refusal.code;
    result.message = Some(refusal.message);
    result.base_offset = None;
    result.log_start = None;
}

/// Checks that the batches of a partition can be appended.
fn check(
    shared: &Arc<Shared>,
    peer: &Peer,
    key: Key,
    asked: &ProducePartition,
    now: Timestamp,
    transaction: Option<&mut Transaction>,
    decompression: &mut Decompression,
) -> Result<Checked, Rejection> {
    let partition = shared.leader(key, asked.leader_epoch)?;
    check_not_internal(partition.topic())?;
    let config = partition.config();
    if config.restore_id.is_some() {
        partition.check_live(ErrorCode::Busy)?;
    }
    if mutate!(config.mirror_id.is_some(), MirrorTakesProducers => false) {
        partition.check_not_mirror()?;
    }
    check_lease(shared)?;
    let unproven = verify(
        shared,
        peer,
        (&*partition, &**config),
        &asked.records,
        now,
        transaction,
        decompression,
    )?;
    check_disk(shared)?;
    check_storage(shared, &partition)?;
    Ok(Checked {
        partition,
        timestamps: config.timestamp,
        unproven,
    })
}

/// The lease is checked again before the response. This first check avoids appending records that the next leader would not
/// have.
pub(super) fn check_lease(shared: &Shared) -> Result<(), Refusal> {
    if shared.lease.is_valid() {
        return Ok(());
    }
    let message = "this broker's lease has expired; nothing was appended";
    Err(refusal(ErrorCode::NotLeader, message))
}

pub(super) fn check_disk(shared: &Shared) -> Result<(), Refusal> {
    if !shared.is_disk_low() {
        return Ok(());
    }
    let message = format!(
        "the disk of {} has less free space than storage.min.free.bytes; \
             free space on it; appends resume automatically",
        shared.config.data_dir.display()
    );
    Err(refusal(ErrorCode::DiskFull, message))
}

pub(super) fn check_storage(shared: &Shared, partition: &Partition) -> Result<(), Refusal> {
    let image = shared.metadata.published().load();
    let Some(prefix) = image
        .security()
        .quotas()
        .full_prefix(partition.topic().as_str())
    else {
        return Ok(());
    };
    let message = format!(
        "the topics that begin with {prefix:?} have used up their storage quota; delete records or topics, or raise \
             it with `highwater quota set`"
    );
    Err(refusal(ErrorCode::QuotaExceeded, message))
}

/// Verifies every batch before the first is appended, so that all are appended or none. Returns [`Checked::unproven`].
fn verify(
    shared: &Arc<Shared>,
    peer: &Peer,
    (partition, config): (&Partition, &ExtendedTopicConfig),
    records: &Bytes,
    now: Timestamp,
    mut transaction: Option<&mut Transaction>,
    decompression: &mut Decompression,
) -> Result<Option<Demand>, Rejection> {
    let batch_bytes_max = batch_bytes_max(shared, config);
    let mut rest = &records[..];
    if rest.is_empty() {
        let message = "the request has no records for this partition".to_owned();
        let code = ErrorCode::InvalidBatch;
        return Err(Refusal { code, message }.into());
    }
    let age_max = age_max(config);
    // Where two clocks differ, a timestamp is too new by the later one, and too old by the earlier one.
    let earliest = age_max.map_or(now, |_| shared.clock.expiry().due());
    // The header has only the first and the newest timestamp. Kafka's clients rely on the limit for every record.
    let (batch_age_max, record_age_max) = match peer.kafka_listener {
        Some(_) => (None, age_max),
        None => (age_max, None),
    };
    let (mut keyless, mut too_old) = (AtFault::default(), AtFault::default());
    // A dead letter has the schema of its job, or none, and its queue could not go on if it were refused.
    let demand = Demand::of(config).filter(|_| !peer.is_this_broker);
    let mut quick_check = demand.and_then(|demand| QuickCheck::begin(shared, partition, demand));
    while !rest.is_empty() {
        let header = verify_producer_batch(rest, batch_bytes_max)
            .map_err(|error| batch_refusal(partition, &error))?;
        in_transaction::check(transaction.as_deref_mut(), &header)?;
        check_owner(shared, peer, &header)?;
        check_timestamps(config, &header, (earliest, now), batch_age_max)?;
        let (batch, behind) = rest.split_at(header.batch_bytes as usize);
        let needs_keys = config.cleanup_policy.compacts();
        let is_verified = config.verify_compressed == Switch::On;
        let needs_records = needs_keys || record_age_max.is_some() || quick_check.is_some();
        if needs_records || is_verified && header.compression != Compression::None {
            let opened = decompression
                .open(&header, batch, batch_bytes_max)
                .map_err(|refusal| Refusal {
                    message: format!("topic {}: {}", partition.topic(), refusal.message),
                    ..refusal
                })?;
            quick_check = quick_check.filter(|check| check.passes(&opened));
            if needs_keys {
                keyless.look_at(&opened, |record| record.key.is_none());
            }
            if let Some(limit) = record_age_max {
                too_old.look_at(&opened, |record| {
                    record.timestamp != NO_TIMESTAMP && is_older(record.timestamp, earliest, limit)
                });
            }
        }
        rest = behind;
    }
    too_old.refuse_as_too_old(earliest)?;
    keyless.refuse_as_keyless(partition)?;
    Ok(demand.filter(|_| quick_check.is_none()))
}

/// A batch that does not fit into a response could never be fetched, whatever the topic allows.
fn batch_bytes_max(shared: &Shared, config: &TopicConfig) -> u32 {
    let of_frame = shared.config.network.batch_bytes_max();
    of_frame.min(config.max_message_bytes)
}

/// Refuses a batch with the producer id of another user or of a transactional id: it could fence that producer, or take its
/// sequence numbers. The coordinator checks the batches of transactions (`in_transaction.rs`).
fn check_owner(shared: &Shared, peer: &Peer, header: &BatchHeader) -> Result<(), Refusal> {
    let Some(ProducerStamp { id, .. }) = header.producer else {
        return Ok(());
    };
    let is_own = || matches!(&peer.caller.principal, Principal::User(name) if id.belongs_to(ProducerOwner::User(name)));
    if !id.has_owner() || header.is_transactional || mutate!(is_own(), ProducerIdsShared => true) {
        return Ok(());
    }
    Rights::of(shared, &peer.origin(), Api::Produce.name()).refuse_foreign_producer()
}

/// Verified records as the log gets them: with the time of the append, if the topic wants that. A repetition of the batch is
/// recognized all the same, because only the records themselves are compared.
fn stored(timestamps: TimestampPolicy, records: &Bytes, now: Timestamp) -> Cow<'_, Bytes> {
    match timestamps {
        TimestampPolicy::Create => return Cow::Borrowed(records),
        TimestampPolicy::LogAppend => {}
    }
    let mut stored = BytesMut::from(&records[..]);
    let mut at = 0;
    for (_, batch) in Batches::new(records).map_while(Result::ok) {
        let end = at + batch.len();
        set_append_time(&mut stored[at..end], now);
        at = end;
    }
    Cow::Owned(stored.freeze())
}

/// The records for a partition that break one rule.
#[derive(Default)]
struct AtFault {
    seen: u32,
    indexes: Vec<u32>,
}

impl AtFault {
    fn look_at(&mut self, batch: &UnpackedBatch<'_>, is_at_fault: impl Fn(&RecordRef<'_>) -> bool) {
        for record in batch.iter().map_while(Result::ok) {
            if is_at_fault(&record) && self.indexes.len() < REJECTED_MAX {
                self.indexes.push(self.seen);
            }
            self.seen += 1;
        }
    }

    fn refuse_as_too_old(self, now: Timestamp) -> Result<(), Rejection> {
        if self.indexes.is_empty() {
            return Ok(());
        }
        let message = format!(
            "a record's timestamp precedes the broker's time {now} by more than message.timestamp.before.max.ms"
        );
        let code = ErrorCode::InvalidTimestamp;
        Err(Rejection {
            refusal: Refusal { code, message },
            records: self.indexes,
        })
    }

    /// In a compacted topic, records without a key would stay for ever.
    fn refuse_as_keyless(self, partition: &Partition) -> Result<(), Rejection> {
        if mutate!(self.indexes.is_empty(), KeylessAccepted => true) {
            return Ok(());
        }
        let topic = partition.topic();
        let message = format!(
            "topic {topic} is compacted, and a record has no key: send each record with a key, or turn compaction \
             off (`highwater topic config {topic} set cleanup.policy=delete`)"
        );
        let code = ErrorCode::KeyRequired;
        Err(Rejection {
            refusal: Refusal { code, message },
            records: self.indexes,
        })
    }
}

/// `message.timestamp.before.max.ms`, if the topic keeps the timestamps of producers.
fn age_max(config: &TopicConfig) -> Option<Duration> {
    match config.timestamp {
        TimestampPolicy::Create => config.timestamp_before_max,
        TimestampPolicy::LogAppend => None,
    }
}

/// Whether `time` precedes `later` by more than the limit.
fn is_older(time: Timestamp, later: Timestamp, limit: Duration) -> bool {
    let limit = i64::try_from(limit.as_millis()).unwrap_or(i64::MAX);
    later.millis().saturating_sub(time.millis()) > limit
}

fn check_timestamps(
    config: &TopicConfig,
    header: &BatchHeader,
    (earliest, now): (Timestamp, Timestamp),
    age_max: Option<Duration>,
) -> Result<(), Refusal> {
    if config.timestamp == TimestampPolicy::LogAppend {
        return Ok(());
    }
    let refused = |key: &str, time: Timestamp| {
        let message = format!(
            "a record's timestamp {time} differs from the broker's time {now} by more than {key}"
        );
        Err(refusal(ErrorCode::InvalidTimestamp, message))
    };
    if let Some(limit) = config.timestamp_after_max
        && is_older(now, header.max_timestamp, limit)
    {
        return refused("message.timestamp.after.max.ms", header.max_timestamp);
    }
    if let Some(limit) = age_max
        && is_older(header.base_timestamp, earliest, limit)
    {
        return refused("message.timestamp.before.max.ms", header.base_timestamp);
    }
    Ok(())
}

#[cold]
fn batch_refusal(partition: &Partition, error: &BatchError) -> Refusal {
    let code = error.code();
    let limit = match code {
        ErrorCode::BatchTooLarge => {
            " (max.message.bytes of the topic; network.frame.bytes.max less 64KiB)"
        }
        _ => "",
    };
    let message = format!("topic {}: {error}{limit}", partition.topic());
    Refusal { code, message }
}

#[cold]
pub(super) fn append_refusal(partition: &Partition, error: &PartitionAppendError) -> Refusal {
    let message = format!(
        "topic {} partition {}: {error}",
        partition.topic(),
        partition.partition()
    );
    refusal(error.code(), message)
}
