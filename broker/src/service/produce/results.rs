//! Collects the result of each partition of a produce request.
//!
//! Every batch that is not appended is counted here, once. The gaps of the connection are updated when the results are final.

use std::net::SocketAddr;
use std::sync::Arc;

use highwater_cluster::replication::leader::AckWhen;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, ProducerStamp, TimestampType};
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::{Appended, Partition, PartitionAppendError};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::REJECTED_MAX;
use super::gaps::Gaps;
use super::preconditions::append_error;
use super::{PartitionBatches, ProduceError, Producer, Size};
use crate::service::acknowledgement::{Wait, acknowledged};
use crate::service::topics::TopicPartitions;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::topic_ref::TopicRef;

/// The result of a produce request.
#[derive(Debug)]
pub(crate) struct Produced {
    /// In the order of the request.
    pub(crate) topics: Vec<TopicPartitions<PartitionResult>>,
    /// The time for which the producer's quota holds its next request back.
    pub(crate) throttle_ms: u32,
}

/// The result of the batches for one partition.
#[derive(Debug)]
pub(crate) struct PartitionResult {
    pub(crate) partition: PartitionId,
    pub(crate) result: Result<Written, ProduceError>,
    /// The idempotent producer of the first batch, if its connection has gaps to keep.
    stamp: Option<ProducerStamp>,
}

/// Batches that are in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Written {
    pub(crate) base_offset: Offset,
    pub(crate) log_start: Offset,
    /// The time that the leader has given to the records, with `message.timestamp.type=log-append`.
    pub(crate) append_time: Option<Timestamp>,
}

/// The index of a topic in the request, and that of a partition in the topic.
pub(super) type Position = (usize, usize);

/// The results so far, and the appends that they wait for.
pub(super) struct Results {
    produced: Produced,
    waits: Vec<Wait<Position>>,
    /// The memory of all this, with the messages of errors.
    held_bytes: usize,
    has_error: bool,
    /// The number of records that errors name.
    rejected: usize,
    client: Option<SocketAddr>,
    gaps: Option<Arc<Mutex<Gaps>>>,
}

impl Results {
    pub(super) fn new(producer: &Producer, topics: usize, size: Size, throttle_ms: u32) -> Self {
        Self {
            produced: Produced {
                topics: Vec::with_capacity(topics),
                throttle_ms,
            },
            waits: Vec::with_capacity(size.partitions),
            held_bytes: size.result_bytes(),
            has_error: false,
            rejected: 0,
            client: producer.origin.address,
            gaps: producer.gaps.clone(),
        }
    }

    pub(super) fn add_topic(&mut self, topic: TopicRef, partitions: usize) {
        let partitions = Vec::with_capacity(partitions);
        self.produced
            .topics
            .push(TopicPartitions { topic, partitions });
    }

    /// Adds a partition to the last topic. It has an internal error until it gets its result.
    pub(super) fn add_partition(&mut self, batches: &PartitionBatches) -> Position {
        let stamp = |_| BatchHeader::parse(&batches.records).ok()?.producer;
        let topic = self.produced.topics.len() - 1;
        let partitions = &mut self.produced.topics[topic].partitions;
        partitions.push(PartitionResult {
            partition: batches.partition,
            result: Err(ApiError::new(ErrorCode::Internal, String::new()).into()),
            stamp: self.gaps.as_ref().and_then(stamp),
        });
        (topic, partitions.len() - 1)
    }

    /// Whether the batches follow a gap of their producer. See [`Gaps::holds_back`].
    pub(super) fn is_held_back(&self, (topic, partition): Position) -> bool {
        let of_topic = &self.produced.topics[topic];
        let result = &of_topic.partitions[partition];
        self.gaps
            .as_ref()
            .zip(result.stamp)
            .is_some_and(|(gaps, stamp)| {
                let mut gaps = gaps.lock();
                !gaps.is_empty() && gaps.holds_back(&of_topic.topic, result.partition, stamp)
            })
    }

    fn set(&mut self, (topic, partition): Position, result: Result<Written, ProduceError>) {
        self.produced.topics[topic].partitions[partition].result = result;
    }

    /// Sets the result of batches that are not appended.
    #[cold]
    pub(super) fn refuse(
        &mut self,
        shared: &Shared,
        position: Position,
        error: impl Into<ProduceError>,
    ) {
        let mut error = error.into();
        if let ProduceError::InvalidRecords { indexes, .. } = &mut error {
            indexes.truncate(REJECTED_MAX - self.rejected);
            self.rejected += indexes.len();
        }
        let (topic, rejection) = (
            &self.produced.topics[position.0].topic,
            error.to_api_error(),
        );
        let image = shared.cluster.metadata.image();
        match (topic, topic.find(&image)) {
            (_, Some(found)) => {
                shared
                    .metrics
                    .batch_refused(found.name.as_str(), self.client, &rejection);
            }
            (TopicRef::Name(name), None) => {
                shared.metrics.batch_refused(name, self.client, &rejection);
            }
            (TopicRef::Id(id), None) => {
                shared
                    .metrics
                    .batch_refused(&id.to_string(), self.client, &rejection);
            }
        }
        self.held_bytes += rejection.message.len();
        self.has_error = true;
        self.set(position, Err(error));
    }

    /// Sets the result of an append of these batches.
    pub(super) fn settle(
        &mut self,
        shared: &Shared,
        position: Position,
        partition: Arc<Partition>,
        records: &[u8],
        appended: Result<Appended, PartitionAppendError>,
    ) {
        let appended = match appended {
            Ok(appended) => appended,
            Err(error) => {
                return self.refuse(shared, position, append_error(&partition, &error));
            }
        };
        if !appended.is_duplicate {
            shared.metrics.produced(records.len());
        }
        let log_start = appended.log_start;
        let written = appended.base_offset.map(|base_offset| Written {
            base_offset,
            log_start,
            append_time: append_time(&partition, base_offset, records, appended.is_duplicate),
        });
        self.set(
            position,
            written.ok_or(ProduceError::ForgottenDuplicate { log_start }),
        );
        self.waits.push(Wait {
            partition,
            epoch: appended.epoch,
            when: appended.ack,
            place: position,
        });
    }

    pub(super) const fn has_error(&self) -> bool {
        self.has_error
    }

    pub(super) const fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Whether the appends wait only for this broker's disk.
    pub(super) fn has_no_followers(&self) -> bool {
        self.waits
            .iter()
            .all(|wait| wait.partition.follower_lags().is_empty())
    }

    /// Whether no append has to wait. Without a lease, another broker may lead the partitions by now.
    pub(super) fn is_acknowledged(&self, cluster: &Cluster) -> bool {
        self.waits.iter().all(|wait| wait.when == AckWhen::Now)
            && (self.waits.is_empty() || cluster.lease.is_valid())
    }

    pub(super) async fn await_acknowledgements(&mut self, cluster: &Cluster, deadline: Instant) {
        let waits = std::mem::take(&mut self.waits);
        for (position, error) in acknowledged(cluster, waits, deadline).await {
            self.set(position, Err(ProduceError::Unacknowledged(error)));
        }
    }

    /// The final results. Errors open gaps, and acknowledgements close them.
    pub(super) fn into_produced(mut self) -> Produced {
        if let Some(gaps) = &self.gaps {
            let mut gaps = gaps.lock();
            for TopicPartitions { topic, partitions } in &mut self.produced.topics {
                for result in partitions {
                    result.update_gaps(topic, &mut gaps);
                }
            }
        }
        self.produced
    }
}

impl PartitionResult {
    fn update_gaps(&mut self, topic: &TopicRef, gaps: &mut Gaps) {
        let Some(stamp) = self.stamp else {
            return;
        };
        match &mut self.result {
            Ok(_) => gaps.close(topic, self.partition, stamp),
            // The first is part of a gap already. After the second, the producer ends.
            Err(ProduceError::AfterGap | ProduceError::TransactionalIdNotAuthorized(_)) => {}
            Err(error) => {
                let is_out_of_order = matches!(
                    error.code(),
                    ErrorCode::OutOfOrderSequence | ErrorCode::DuplicateSequence
                );
                if is_out_of_order && gaps.is_open(topic, self.partition, stamp) {
                    *error = ProduceError::AfterGap;
                }
                gaps.open(topic, self.partition, stamp);
            }
        }
    }
}

/// The time of batches that were appended at `offset`, if it is the leader's. They all have the same. A duplicate has the time of
/// its first append.
fn append_time(
    partition: &Partition,
    offset: Offset,
    records: &[u8],
    is_duplicate: bool,
) -> Option<Timestamp> {
    let header = BatchHeader::parse(records).ok()?;
    match header.timestamp_type {
        TimestampType::Create => None,
        TimestampType::LogAppend if is_duplicate => {
            let producer = partition.log().producer(header.producer?.id)?;
            let mut batches = producer.batches().iter();
            let first = batches.find(|known| known.first_offset == offset)?;
            Some(first.timestamp)
        }
        TimestampType::LogAppend => Some(header.max_timestamp),
    }
}
