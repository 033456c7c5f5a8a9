//! Produce: verifies, appends and acknowledges batches.
//!
//! - `in_transaction` batches of transactions, whose partitions the coordinator must know first
//! - `inspection` the records of every batch, and its header's agreement with them
//! - `validation` batches for topics that demand their schema
//! - `postponed` requests that have to wait for one of these checks, or that have too many partitions for a network thread
//! - `rejection` why batches are refused

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_config::{TimestampPolicy, TopicConfig};
use highwater_coordination::partition_leader::AckWhen;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Timestamp, TopicId};
use highwater_protocol::messages::{
    Acks, ProducePartition, ProducePartitionResult, ProduceRequest, ProduceResponse,
    ProduceTopicResult, QuotaLimit,
};
use highwater_protocol::principal::Principal;
use highwater_protocol::producer_owner::ProducerOwner;
use highwater_protocol::record_batch::{BatchHeader, Batches, ProducerStamp, set_append_time};
use highwater_replica::key::Key;
use highwater_replica::partition::{Appended, Partition, PartitionAppendError};
use highwater_replica::refusal::Refusal;
use tokio::time::Instant;

use self::in_transaction::{Transaction, Unwritten};
use self::inspection::{Inspected, Rules, inspect};
use self::postponed::Postponed;
pub(super) use self::rejection::Rejection;
use super::append_times::AppendTimes;
use super::decompression::Decompression;
use super::{Answer, Call, Handle, Peer, Reply};
use crate::access::Rights;
use crate::service::acknowledgement::{Wait, acknowledged};
use crate::service::coordinators::check_not_internal;
use crate::service::refusal;
use crate::shared::Shared;

mod in_transaction;
mod inspection;
mod postponed;
mod rejection;
mod validation;

/// Memory that a waiting request holds per partition: the result and the waiter.
const PARTITION_BYTES: usize = 256;

/// A network thread appends to so many partitions of a request itself. Each may have to begin a segment.
pub(super) const FEW_PARTITIONS: usize = 256;

impl Handle for ProduceRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let partitions = self.topics.iter().map(|topic| topic.partitions.len());
        if partitions.sum::<usize>() > FEW_PARTITIONS {
            return postponed::answer_aside(call.shared, call.peer, self, call.reply);
        }
        produce(call.shared, call.peer, &self, call.reply)
    }
}

/// Records that a response names as the cause of an error.
const REJECTED_MAX: usize = 1000;

/// The least time for which a request of a Kafka client waits, if it waits only for this broker's disk.
const OWN_DISK_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Position of a result in the response: topic, partition.
type Place = (usize, usize);

/// The response to a request, and the appends that it waits for.
struct Outcomes {
    response: ProduceResponse,
    waits: Vec<Wait<Place>>,
    has_refusal: bool,
    /// Records that the response names.
    rejected: usize,
    append_times: Option<Arc<AppendTimes>>,
    client: Option<SocketAddr>,
    is_of_kafka_client: bool,
}

/// A request whose batches are being appended.
struct Producing {
    acks: Acks,
    timeout: Duration,
    transaction: Option<Transaction>,
    outcomes: Outcomes,
    reply: Reply<ProduceRequest>,
}

/// A partition that takes the batches of this producer.
struct Checked {
    partition: Arc<Partition>,
    rules: Rules,
    /// `None` if the batches are too much work for a network thread.
    inspected: Option<Inspected>,
}

fn produce(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    request: &ProduceRequest,
    reply: Reply<ProduceRequest>,
) -> Answer {
    let now = shared.clock.stamp();
    let transaction = match Transaction::of(peer.transactions, request) {
        Ok(transaction) => transaction,
        Err(refusal) => return refuse_request(shared, peer, request, reply, refusal),
    };
    let mut decompression = Decompression::of(request, &shared.limits.memory);
    let mut outcomes = Outcomes::new(request, peer);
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
                    rules,
                    inspected:
                        Some(Inspected {
                            corrected,
                            unproven: None,
                        }),
                }) if waiting.is_empty() => {
                    let records = corrected.as_ref().unwrap_or(&asked.records);
                    let records = stored(rules.timestamps, records, now);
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
    peer.decompressed += decompression.on_network_thread();
    if waiting.is_empty() {
        return producing.answer(shared, peer);
    }
    postponed::answer(shared, peer, request, producing, waiting, decompression)
}

#[cold]
fn refuse_request(
    shared: &Shared,
    peer: &Peer,
    request: &ProduceRequest,
    reply: Reply<ProduceRequest>,
    refusal: Refusal,
) -> Answer {
    // Kafka's listener counts the partitions of a request that is refused as a whole.
    if peer.kafka_listener.is_none() {
        for topic in &request.topics {
            let name = topic_name(shared, topic.topic_id);
            for _ in &topic.partitions {
                shared.metrics.batch_refused(&name, peer.remote, &refusal);
            }
        }
    }
    if request.acks == Acks::None {
        return Answer::Never;
    }
    Answer::Now(reply.refuse(shared, refusal))
}

/// The name of a topic for the log, or its id if it does not exist.
fn topic_name(shared: &Shared, id: TopicId) -> String {
    let image = shared.metadata.image();
    let topic = image.topic_by_id(id);
    topic.map_or_else(|| id.to_string(), |topic| topic.name.as_str().to_owned())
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
        let deadline = Instant::now() + outcomes.patience(acks, timeout);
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
    fn new(request: &ProduceRequest, peer: &mut Peer) -> Self {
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
            append_times: peer.append_times.take(),
            client: peer.remote,
            is_of_kafka_client: peer.kafka_listener.is_some(),
        }
    }

    #[cold]
    fn refuse(&mut self, shared: &Shared, place: Place, refused: impl Into<Rejection>) {
        let Rejection {
            mut refusal,
            mut records,
            for_kafka,
        } = refused.into();
        records.truncate(REJECTED_MAX - self.rejected);
        self.rejected += records.len();
        self.has_refusal = true;
        let topic = topic_name(shared, self.response.topics[place.0].topic_id);
        shared.metrics.batch_refused(&topic, self.client, &refusal);
        if let Some(code) = for_kafka.filter(|_| self.is_of_kafka_client) {
            refusal.code = code;
        }
        fail(&mut self.response, place, refusal);
        self.response.topics[place.0].partitions[place.1].rejected = records;
    }

    /// The time for which the appends may wait. Kafka's timeout bounds only the wait for followers, so it may be 0.
    fn patience(&self, acks: Acks, timeout: Duration) -> Duration {
        let is_alone = |wait: &Wait<Place>| wait.partition.follower_lags().is_empty();
        if timeout < OWN_DISK_TIMEOUT_MIN
            && self.is_of_kafka_client
            && (acks == Acks::Leader || self.waits.iter().all(is_alone))
        {
            OWN_DISK_TIMEOUT_MIN
        } else {
            timeout
        }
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
        }
        if let (Some(times), Some(offset)) = (&self.append_times, appended.base_offset) {
            times.note(&partition, offset, records, appended.is_duplicate);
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
    mut transaction: Option<&mut Transaction>,
    decompression: &mut Decompression,
) -> Result<Checked, Rejection> {
    let partition = shared.leader(key, asked.leader_epoch)?;
    check_not_internal(partition.topic())?;
    let config = partition.config();
    if config.restore_id.is_some() {
        partition.check_live(ErrorCode::Busy)?;
    }
    if config.mirror_id.is_some() {
        partition.check_not_mirror()?;
    }
    check_lease(shared)?;
    let rules = Rules::of(shared, peer, &config, now);
    let quick_check = rules.quick_check(shared, &partition);
    let open = |header: &BatchHeader, batch| {
        let opened = decompression.open_if_small(header, batch, rules.decompression_base);
        opened.ok_or(None::<Rejection>)
    };
    let inspected = match inspect(&partition, &rules, &asked.records, quick_check, open) {
        Ok(inspected) => Some(inspected),
        Err(None) => None,
        Err(Some(rejection)) => return Err(rejection),
    };
    for (header, _) in Batches::new(&asked.records).map_while(Result::ok) {
        in_transaction::check(transaction.as_deref_mut(), &header)?;
        check_owner(shared, peer, &header)?;
    }
    check_disk(shared)?;
    check_storage(shared, &partition)?;
    Ok(Checked {
        partition,
        rules,
        inspected,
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
    if !id.has_owner() || header.is_transactional || is_own() {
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

#[cold]
pub(super) fn append_refusal(partition: &Partition, error: &PartitionAppendError) -> Refusal {
    let message = format!(
        "topic {} partition {}: {error}",
        partition.topic(),
        partition.partition()
    );
    refusal(error.code(), message)
}
