//! DeleteRecords: deletes the records at the start of partitions.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use highwater_replica::key::Key;
use highwater_replica::partitions::not_leader;
use highwater_replica::refusal::Refusal;
use highwater_replica::storage_error;
use tokio::sync::Mutex;

use super::coordinated::check_not_internal;
use super::{Answer, Call, Handle, disk_turns};
use crate::shared::Shared;

/// A partition and its new log start; `None` means the high watermark.
type Trim = (Key, Option<Offset>);

impl Handle for DeleteRecordsRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let (shared, own) = (Arc::clone(call.shared), Arc::clone(&call.peer.disk_turn));
        call.later(delete(shared, own, self))
    }
}

async fn delete(
    shared: Arc<Shared>,
    own: Arc<Mutex<()>>,
    request: DeleteRecordsRequest,
) -> Result<DeleteRecordsResponse, Refusal> {
    let trims = request.topics.iter().flat_map(|topic| {
        let of_topic = |asked: &DeleteRecordsPartition| -> Trim {
            ((topic.topic_id, asked.partition), asked.before)
        };
        topic.partitions.iter().map(of_topic)
    });
    let results = disk_turns::run_all(&shared, &own, trims, one).await?;
    let mut results = results.into_iter();
    let topics = request.topics.iter().map(|topic| DeleteRecordsTopicResult {
        topic_id: topic.topic_id,
        partitions: results.by_ref().take(topic.partitions.len()).collect(),
    });
    Ok(DeleteRecordsResponse {
        topics: topics.collect(),
    })
}

fn one(shared: &Shared, (key, before): &Trim) -> DeleteRecordsPartitionResult {
    match trim(shared, *key, *before) {
        Ok(log_start) => DeleteRecordsPartitionResult {
            partition: key.1,
            error: ErrorCode::None,
            message: None,
            log_start: Some(log_start),
        },
        Err(refusal) => DeleteRecordsPartitionResult {
            partition: key.1,
            error: refusal.code,
            message: Some(refusal.message),
            log_start: None,
        },
    }
}

fn trim(shared: &Shared, key: Key, before: Option<Offset>) -> Result<Offset, Refusal> {
    let partition = shared.leader(key, None)?;
    check_not_internal(partition.topic())?;
    let config = partition.config();
    // A restore sets the log start, which a compacted topic may have from an earlier policy.
    if !config.cleanup_policy.deletes() && config.restore_id.is_none() {
        let topic = partition.topic();
        return Err(Refusal {
            code: ErrorCode::PreconditionFailed,
            message: format!(
                "topic {topic} is compacted, so the newest record of each key stays: delete keys with tombstones, or \
                 allow the deletion of old records (`highwater topic config {topic} set cleanup.policy=delete,compact`)"
            ),
        });
    }
    // Only committed records may be deleted.
    let high_watermark = partition.high_watermark();
    if !shared.lease.is_valid() {
        return Err(not_leader(&partition));
    }
    let wanted = before;
    let before = wanted.unwrap_or(high_watermark);
    if !partition.high_watermark_is_known() && (wanted.is_none() || before > high_watermark) {
        return Err(Refusal {
            code: ErrorCode::OffsetNotAvailable,
            message: "the new leader does not know the high watermark yet; try again".to_owned(),
        });
    }
    if before > high_watermark {
        return Err(Refusal {
            code: ErrorCode::OffsetOutOfRange,
            message: format!(
                "cannot delete records up to offset {before}: the high watermark of partition {} of topic {} is {high_watermark}",
                key.1,
                partition.topic()
            ),
        });
    }
    partition
        .log()
        .trim_prefix(before)
        .map_err(|error| storage_error::storage_refusal(&partition, &error))
}
