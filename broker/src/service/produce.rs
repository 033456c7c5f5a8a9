//! Produce: verifies, appends and acknowledges batches.
//!
//! ```text
//! produce -> the caller's permissions -> `inspection` and `validation` -> append -> `acknowledgement` -> Produced
//! ```
//!
//! - The batches of a connection are appended in the order of its requests. [`produce`] appends before it returns, or else its
//!   result has a barrier.
//! - All batches for a partition are appended, or none.
//! - The lease is checked before an append, and again after the acknowledgement.

mod decompression;
mod error;
pub(crate) mod gaps;
mod in_transaction;
mod inspection;
mod postponed;
pub(crate) mod preconditions;
pub(crate) mod producer_order;
mod results;
mod validation;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_config::TimestampPolicy;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, PartitionId, Timestamp, TopicId};
use highwater_protocol::messages::{Acks, AclOperation, QuotaLimit, ResourceKind};
use highwater_protocol::record_batch::{BatchHeader, Batches, set_append_time};

use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::decompression::Decompression;
pub(crate) use self::error::{Malformed, ProduceError};
use self::gaps::Gaps;
use self::in_transaction::{Transaction, Unwritten};
use self::inspection::{Inspected, Rules, inspect};
use self::postponed::Postponed;
use self::preconditions::{check_disk, check_lease, check_owner, check_storage, check_writable};
use self::producer_order::ProducerOrder;
pub(crate) use self::results::{PartitionResult, Produced};
use self::results::{Position, Results};
use super::time_slice::TimeSlice;
use crate::shared::replicas::Replicas;

use super::eventual::Eventual;
use super::topics::{RefusedTopics, TopicPartitions, authorize};
use super::transactions::TransactionRules;
use crate::access::Permissions;
use crate::auth::caller::Origin;
use crate::resources::quotas::QuotaAccounts;
use crate::resources::spawn::RequestClass;
use crate::shared::Shared;

/// Memory that a waiting request holds per partition: the result and the waiter.
const PARTITION_BYTES: usize = 256;

/// A network thread appends to so many partitions of a request itself. Each may have to begin a segment.
pub(crate) const FEW_PARTITIONS: usize = 256;

/// Who produces, and what the requests of its connection share.
#[derive(Debug, Default)]
pub(crate) struct Producer {
    pub(crate) origin: Origin,
    /// It is this broker, which appends dead letters. It needs no permission, and no schema.
    pub(crate) is_this_broker: bool,
    pub(crate) quota_accounts: QuotaAccounts,
    pub(crate) order: Arc<Mutex<ProducerOrder>>,
    /// For a client that does not itself keep its batches from overtaking a refused one.
    pub(crate) gaps: Option<Arc<Mutex<Gaps>>>,
}

/// What a producer asks for.
#[derive(Debug)]
pub(crate) struct ProduceParams {
    pub(crate) acks: Acks,
    /// The longest wait for the acknowledgement.
    pub(crate) timeout: Duration,
    /// A shorter timeout is raised to this, if the appends wait only for this broker's disk.
    pub(crate) local_timeout_min: Duration,
    /// Whether a header with impossible timestamps is corrected, and not refused.
    pub(crate) corrects_timestamps: bool,
    pub(crate) transaction: Option<TransactionParams>,
    pub(crate) topics: Vec<TopicPartitions<PartitionBatches>>,
}

/// The transaction to which all batches of a request belong.
#[derive(Debug)]
pub(crate) struct TransactionParams {
    pub(crate) transactional_id: String,
    pub(crate) rules: TransactionRules,
}

/// The batches for one partition.
#[derive(Debug, Clone)]
pub(crate) struct PartitionBatches {
    pub(crate) partition: PartitionId,
    /// If the producer names an epoch, it must be the leader's.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) records: Bytes,
}

impl ProduceParams {
    /// Parameters without a transaction.
    pub(crate) const fn new(
        acks: Acks,
        timeout: Duration,
        topics: Vec<TopicPartitions<PartitionBatches>>,
    ) -> Self {
        Self {
            acks,
            timeout,
            local_timeout_min: Duration::ZERO,
            corrects_timestamps: false,
            transaction: None,
            topics,
        }
    }

    fn partitions(&self) -> impl Iterator<Item = &PartitionBatches> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }
}

/// Appends batches. With [`Acks::None`], the result does not wait for any acknowledgement. What the calling thread
/// decompresses is charged to `time_slice`.
pub(crate) fn produce(
    shared: &Arc<Shared>,
    producer: Producer,
    params: ProduceParams,
    time_slice: &mut TimeSlice,
) -> Eventual<Produced> {
    let size = Size::of(&params);
    if size.partitions <= FEW_PARTITIONS {
        return begin(shared, producer, params, size, time_slice);
    }
    let call = move |shared: &Arc<Shared>| {
        let _gathering = shared.replicas.engine.gather();
        begin(shared, producer, params, size, &mut TimeSlice::default())
    };
    Eventual::offloaded(shared, RequestClass::Producers, size.held_bytes(), call)
}

/// The size of a request.
#[derive(Debug, Clone, Copy)]
struct Size {
    partitions: usize,
    record_bytes: usize,
    /// The memory of the topics and their names.
    topic_bytes: usize,
}

impl Size {
    fn of(params: &ProduceParams) -> Self {
        Self {
            partitions: params.partitions().count(),
            topic_bytes: params
                .topics
                .iter()
                .map(|one| size_of_val(one) + one.topic.name_bytes())
                .sum(),
            record_bytes: params.partitions().map(|one| one.records.len()).sum(),
        }
    }

    /// The memory of a request whose batches wait. One batch keeps the whole frame.
    const fn held_bytes(self) -> usize {
        self.record_bytes + self.result_bytes()
    }

    /// The memory of a request that waits only for its acknowledgement.
    const fn result_bytes(self) -> usize {
        self.topic_bytes + self.partitions * PARTITION_BYTES
    }
}

/// A request whose batches are being appended.
struct Producing {
    producer: Producer,
    acks: Acks,
    timeout: Duration,
    local_timeout_min: Duration,
    corrects_timestamps: bool,
    transaction: Option<Transaction>,
    results: Results,
}

/// A partition that takes the batches of this producer.
struct Checked {
    partition: Arc<Partition>,
    rules: Rules,
    /// `None` if the batches are too much work for a network thread.
    inspected: Option<Inspected>,
}

fn begin(
    shared: &Arc<Shared>,
    producer: Producer,
    params: ProduceParams,
    size: Size,
    time_slice: &mut TimeSlice,
) -> Eventual<Produced> {
    let now = shared.clock.stamp();
    let mut decompression =
        Decompression::of_bytes(size.record_bytes, &shared.resources.limits.memory);
    let origin = producer.origin.clone();
    let permissions =
        (!producer.is_this_broker).then(|| Permissions::of(shared, &origin, Api::Produce.name()));
    let transaction_permission = match (&permissions, &params.transaction) {
        (Some(permissions), Some(transaction)) => {
            let resource = (
                ResourceKind::TransactionalId,
                transaction.transactional_id.as_str(),
            );
            permissions.check(AclOperation::Write, resource)
        }
        _ => Ok(()),
    };
    let throttle_ms = producer
        .quota_accounts
        .throttle_ms(QuotaLimit::ProduceBytes);
    let mut producing = Producing {
        results: Results::new(&producer, params.topics.len(), size, throttle_ms),
        producer,
        acks: params.acks,
        timeout: params.timeout,
        local_timeout_min: params.local_timeout_min,
        corrects_timestamps: params.corrects_timestamps,
        transaction: params.transaction.map(Transaction::new),
    };
    let (mut waiting, mut refused) = (Vec::new(), RefusedTopics::default());
    for TopicPartitions { topic, partitions } in params.topics {
        let topic_id = match (&transaction_permission, &permissions) {
            (Err(error), _) => Err(ProduceError::TransactionalIdNotAuthorized(Arc::new(
                refused.add(error.clone()),
            ))),
            (Ok(()), Some(permissions)) => {
                authorize(&shared.cluster, permissions, AclOperation::Write, &topic)
                    .map_err(|error| ProduceError::Topic(Arc::new(refused.add(error))))
            }
            (Ok(()), None) => Ok(topic.clone().into_parts().1),
        };
        producing.results.add_topic(topic, partitions.len());
        for batches in partitions {
            let position = producing.results.add_partition(&batches);
            decompression.begin_partition();
            match producing.check(
                shared,
                position,
                &topic_id,
                &batches,
                now,
                &mut decompression,
            ) {
                Err(error) => {
                    producing.results.refuse(shared, position, error);
                }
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
                    let records = corrected.as_ref().unwrap_or(&batches.records);
                    let records = stored(rules.timestamps, records, now);
                    producing.append(shared, position, partition, &records, now);
                }
                Ok(checked) => waiting.push(Postponed {
                    position,
                    checked,
                    batches,
                }),
            }
        }
    }
    time_slice.charge(decompression.on_network_thread());
    if waiting.is_empty() {
        producing.finish(shared)
    } else {
        postponed::append(shared, producing, waiting, decompression, size)
    }
}

impl Producing {
    /// Checks that the batches of a partition can be appended.
    fn check(
        &mut self,
        shared: &Arc<Shared>,
        position: Position,
        topic_id: &Result<TopicId, ProduceError>,
        batches: &PartitionBatches,
        now: Timestamp,
        decompression: &mut Decompression,
    ) -> Result<Checked, ProduceError> {
        let key = topic_id.clone().map(|id| (id, batches.partition));
        // Any other error than the missing permission would tell that the topic exists.
        let is_allowed = key
            .as_ref()
            .err()
            .is_none_or(|error| error.code() != ErrorCode::NotAuthorized);
        if is_allowed
            && self.follows_gap(
                &shared.replicas,
                position,
                key.as_ref().ok(),
                &batches.records,
            )
        {
            return Err(ProduceError::AfterGap);
        }
        let key = key?;
        // The result of a transaction must hold for all of its records.
        if self.transaction.is_some() && self.acks != Acks::All {
            return Err(ProduceError::TransactionWithoutAcksAll);
        }
        let partition = shared.replicas.leader(key, batches.leader_epoch)?;
        let config = partition.config();
        check_writable(&partition, &config)?;
        check_lease(&shared.cluster)?;
        let rules = Rules::of(shared, self, &config, now);
        let quick_check = rules.quick_check(shared, &partition);
        let open = |header: &BatchHeader, batch| {
            let opened = decompression.open_if_small(header, batch, rules.decompression_base);
            opened.ok_or(None::<ProduceError>)
        };
        let inspected = match inspect(&partition, &rules, &batches.records, quick_check, open) {
            Ok(inspected) => Some(inspected),
            Err(None) => None,
            Err(Some(error)) => return Err(error),
        };
        for (header, _) in Batches::new(&batches.records).map_while(Result::ok) {
            in_transaction::check(self.transaction.as_mut(), &header)?;
            check_owner(shared, &self.producer.origin, &header)?;
        }
        check_disk(&shared.config, &shared.replicas)?;
        check_storage(&shared.cluster, &partition)?;
        Ok(Checked {
            partition,
            rules,
            inspected,
        })
    }

    /// Whether the batches would overtake a refused one, and their log would not notice.
    fn follows_gap(
        &self,
        replicas: &Replicas,
        position: Position,
        key: Option<&Key>,
        records: &[u8],
    ) -> bool {
        let log_notices = || {
            let partition = key.and_then(|key| replicas.leader(*key, None).ok());
            partition.is_some_and(|partition| partition.log().notices_gap_before(records))
        };
        self.results.is_held_back(position) && !log_notices()
    }

    /// Appends the result of [`stored`], or adds it to the transaction.
    fn append(
        &mut self,
        shared: &Shared,
        position: Position,
        partition: Arc<Partition>,
        records: &Bytes,
        now: Timestamp,
    ) {
        match &mut self.transaction {
            Some(transaction) => transaction.add(position, partition, records.clone()),
            None => {
                let appended = partition.append_as_leader(records, self.acks, now);
                self.results
                    .settle(shared, position, partition, records, appended);
            }
        }
    }

    /// Writes the batches of the transaction. The result is there when all appends are acknowledged.
    fn finish(self, shared: &Arc<Shared>) -> Eventual<Produced> {
        let mut results = self.results;
        let unwritten = self
            .transaction
            .and_then(|transaction| transaction.write(shared, &self.producer, &mut results));
        if self.acks == Acks::None
            || unwritten.is_none() && results.is_acknowledged(&shared.cluster)
        {
            return Eventual::Ready(results.into_produced());
        }
        // Gaps are recorded with the result, and the next request must see them.
        let may_leave_gap = self.producer.gaps.is_some()
            && (results.has_error() || unwritten.as_ref().is_some_and(Unwritten::can_be_overtaken));
        let is_raised = self.timeout < self.local_timeout_min
            && (self.acks == Acks::Leader || results.has_no_followers());
        let deadline = Instant::now()
            + if is_raised {
                self.local_timeout_min
            } else {
                self.timeout
            };
        let shared = Arc::clone(shared);
        let held_bytes = results.held_bytes() + unwritten.as_ref().map_or(0, Unwritten::bytes);
        // On the heap, like its future: requests without a transaction do not need their memory.
        let unwritten = unwritten.map(Box::new);
        let work = async move {
            if let Some(unwritten) = unwritten {
                Box::pin(unwritten.write(&shared, &mut results, deadline)).await;
            }
            results
                .await_acknowledgements(&shared.cluster, deadline)
                .await;
            results.into_produced()
        };
        match may_leave_gap {
            true => Eventual::exclusive(work, held_bytes),
            false => Eventual::pending(work, held_bytes),
        }
    }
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
