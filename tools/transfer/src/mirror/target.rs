//! The copies in this cluster.

use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{Admin, AdminError, ErrorCode, Offset, PartitionId, TopicDescription};
use highwater_config::MIRROR_ID;
use highwater_kafka::messages::metadata::{MetadataResponse, MetadataResponseTopic};
use highwater_protocol::record::{RecordLimits, UnpackedBatch};
use highwater_protocol::record_batch::{BatchHeader, Batches};
use ring::digest::{SHA256, digest};

use super::cursor::{Fingerprint, Tail};
use super::{AT_ONCE, selects};
use crate::pattern::Pattern;

/// The most fillers that are passed on the way back to the last records.
const FILLERS_MAX: usize = 256;

/// A topic of this cluster.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) topic: TopicDescription,
    /// `None`: it is not a mirror.
    pub(super) mirror_id: Option<u64>,
}

/// The `mirror.id` of the copies of a topic. Offsets in one topic mean nothing in another with its name.
pub(super) fn mirror_id(cluster: &MetadataResponse, topic: &MetadataResponseTopic) -> u64 {
    let cluster_id = cluster.cluster_id.as_deref().unwrap_or_default();
    let name = topic.name.as_deref().unwrap_or_default();
    hash(&format!("{cluster_id}/{name}/{}", topic.topic_id))
}

/// A hash that may be stored.
pub(super) fn hash(text: &str) -> u64 {
    let hash = digest(&SHA256, text.as_bytes());
    let first_bytes = hash.as_ref().first_chunk::<8>().copied();
    first_bytes.map_or(0, u64::from_be_bytes)
}

/// Whether a copy with this id was made from the topic. An upgrade to Kafka 2.8 gives ids to topics that had none.
pub(super) fn is_source(
    id: u64,
    cluster: &MetadataResponse,
    topic: &MetadataResponseTopic,
) -> bool {
    let without_id = MetadataResponseTopic {
        name: topic.name.clone(),
        ..MetadataResponseTopic::default()
    };
    id == mirror_id(cluster, topic) || id == mirror_id(cluster, &without_id)
}

/// Names the cluster and the permission in a denial, which may have no message.
fn needing(right: &str, topic: &str, error: AdminError) -> AdminError {
    match error.broker_code() {
        Some(code @ ErrorCode::NotAuthorized) => AdminError::Refused {
            subject: topic.to_owned(),
            code,
            message: format!(
                "the user needs {right} on topic {topic} in the cluster that takes the copy"
            ),
        },
        _ => error,
    }
}

async fn describe(admin: &Admin, name: &str) -> Result<TopicDescription, AdminError> {
    let described = admin.describe_topic(name).await;
    described.map_err(|error| needing("Read", name, error))
}

async fn with_id(admin: &Admin, topic: TopicDescription) -> Result<Target, AdminError> {
    let found = admin
        .describe_configs(&topic.name, Some(&[MIRROR_ID]))
        .await
        .map_err(|error| needing("DescribeConfigs", &topic.name, error))?;
    let mirror_id = found.first().and_then(|id| id.value.parse().ok());
    Ok(Target { topic, mirror_id })
}

pub(super) async fn find(admin: &Admin, name: &str) -> Result<Option<Target>, AdminError> {
    let found = async { with_id(admin, describe(admin, name).await?).await };
    match found.await {
        Err(error) if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
        found => found.map(Some),
    }
}

/// The topics that the patterns select. One that is named must exist.
pub(super) async fn select(admin: &Admin, patterns: &[Pattern]) -> Result<Vec<Target>, AdminError> {
    for name in patterns.iter().filter_map(Pattern::name) {
        describe(admin, name).await?;
    }
    let mut topics = admin.list_topics().await?;
    topics.retain(|topic| selects(patterns, &topic.name));
    let targets = stream::iter(topics).map(|topic| with_id(admin, topic));
    targets.buffered(AT_ONCE).try_collect().await
}

/// The names of those topics that are not known to be mirrors.
pub(super) async fn ordinary(
    admin: &Admin,
    topics: Vec<TopicDescription>,
) -> Result<Vec<String>, AdminError> {
    let names = stream::iter(topics).map(|topic| name_if_ordinary(admin, topic));
    let names: Vec<Option<String>> = names.buffered(AT_ONCE).try_collect().await?;
    Ok(names.into_iter().flatten().collect())
}

async fn name_if_ordinary(
    admin: &Admin,
    topic: TopicDescription,
) -> Result<Option<String>, AdminError> {
    let name = topic.name.clone();
    match with_id(admin, topic).await {
        Ok(target) => Ok(target.mirror_id.is_none().then_some(name)),
        Err(error) => match error.broker_code() {
            Some(ErrorCode::NotAuthorized) => Ok(Some(name)),
            Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            _ => Err(error),
        },
    }
}

/// Appends batches if they begin at the log end, and returns the committed end. `PreconditionFailed` after a promotion.
pub(super) async fn append(
    admin: &Admin,
    (topic, mirror_id): (&TopicDescription, u64),
    partition: PartitionId,
    batches: Bytes,
) -> Result<u64, AdminError> {
    let appended = admin.restore_batches(topic, partition, mirror_id, batches, None);
    Ok(appended.await?.end.get())
}

/// Reads a copy backwards from its end to its last records.
pub(super) async fn tail(
    admin: &Admin,
    copy: (&TopicDescription, u64),
    partition: PartitionId,
) -> Result<Tail, AdminError> {
    let end = append(admin, copy, partition, Bytes::new()).await?;
    let (mut from, mut last) = (end, None);
    for _ in 0..FILLERS_MAX {
        if from == 0 || last.is_some() {
            break;
        }
        let before = Offset::new(from - 1);
        let read = match admin.read_batches(copy.0, partition, before).await {
            Err(error) if error.broker_code() == Some(ErrorCode::OffsetOutOfRange) => break,
            read => read?,
        };
        let header = BatchHeader::parse(&read.records)
            .map_err(|_| not_readable(copy.0, partition, before))?;
        from = header.base_offset.get();
        last = (header.record_count > 0).then(|| Fingerprint::new(header, &read.records));
    }
    Ok(Tail { from, last, end })
}

/// Whether a copy has a record at one of these offsets, all of which must be committed.
pub(super) async fn has_records(
    admin: &Admin,
    topic: &TopicDescription,
    partition: PartitionId,
    offsets: Range<Offset>,
) -> Result<bool, AdminError> {
    // Records that cannot be read may be at any offset of their batch.
    let has_some = |batch: &[u8]| {
        !UnpackedBatch::open(batch, RecordLimits::default())
            .is_ok_and(|records| records.all(|record| !offsets.contains(&record.offset)))
    };
    any_batch(admin, topic, partition, offsets.clone(), has_some).await
}

/// Whether a batch of a copy at these offsets, all of which must be committed, meets the condition.
pub(super) async fn any_batch(
    admin: &Admin,
    topic: &TopicDescription,
    partition: PartitionId,
    offsets: Range<Offset>,
    mut condition: impl FnMut(&[u8]) -> bool,
) -> Result<bool, AdminError> {
    let mut next = offsets.start;
    while next < offsets.end {
        let from = next;
        let read = match admin.read_batches(topic, partition, from).await {
            Err(error) if error.broker_code() == Some(ErrorCode::OffsetOutOfRange) => {
                return Err(not_readable(topic, partition, from));
            }
            read => read?,
        };
        for (header, batch) in Batches::new(&read.records).map_while(Result::ok) {
            if header.base_offset >= offsets.end {
                return Ok(false);
            }
            if condition(batch) {
                return Ok(true);
            }
            next = header.next_offset();
        }
        if next <= from {
            return Err(not_readable(topic, partition, from));
        }
    }
    Ok(false)
}

/// An error that is worth another attempt: a new leader may not know yet what is committed, and retention moves the log start.
fn not_readable(topic: &TopicDescription, partition: PartitionId, offset: Offset) -> AdminError {
    AdminError::Refused {
        subject: format!("{}/{partition}", topic.name),
        code: ErrorCode::OffsetNotAvailable,
        message: format!("offset {offset} of the copy cannot be read yet"),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_mirror_detects_a_recreated_source_topic_only_if_a_known_topic_id_changes() {
        let cluster = MetadataResponse::default();
        let topic = |id| MetadataResponseTopic {
            name: Some("t".to_owned()),
            topic_id: Uuid::from_u128(id),
            ..MetadataResponseTopic::default()
        };
        let is_same =
            |then, now| is_source(mirror_id(&cluster, &topic(then)), &cluster, &topic(now));
        assert!(is_same(0, 7) && is_same(7, 7) && !is_same(7, 8));
    }
}
