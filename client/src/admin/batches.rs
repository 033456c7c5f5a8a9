//! Stored batches, as backups need them: read unchanged, and restored at their offsets.

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages as m;

use super::offsets::topic_name;
use super::{Admin, TopicDescription, check, only};
use crate::error::AdminError;
use crate::moment::millis;

/// Bytes that one read asks for.
const READ_BYTES: u32 = 4 << 20;

/// Time for which a read at the last stable offset waits for records.
const READ_WAIT: Duration = Duration::from_millis(250);

impl Admin {
    /// Stored batches below the last stable offset, from the one that contains `offset`, with the aborted transactions among
    /// them. The topic is identified by its id, so a new topic with its name is never read. Checksums are not verified.
    ///
    /// # Errors
    /// [`AdminError`]; `OffsetOutOfRange` if the partition does not have the offset.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn read_batches(
        &self,
        topic: &TopicDescription,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<m::FetchPartitionResult, AdminError> {
        self.fetch_batches(topic, partition, offset, m::Isolation::ReadCommitted)
            .await
    }

    /// Like [`Self::read_batches`], but up to the high watermark, so with the batches of open transactions.
    ///
    /// # Errors
    /// [`AdminError`]; `OffsetOutOfRange` if the partition does not have the offset.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn read_uncommitted_batches(
        &self,
        topic: &TopicDescription,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<m::FetchPartitionResult, AdminError> {
        self.fetch_batches(topic, partition, offset, m::Isolation::ReadUncommitted)
            .await
    }

    async fn fetch_batches(
        &self,
        topic: &TopicDescription,
        partition: PartitionId,
        offset: Offset,
        isolation: m::Isolation,
    ) -> Result<m::FetchPartitionResult, AdminError> {
        let partitions = vec![m::FetchPartition {
            partition,
            leader_epoch: None,
            offset,
            last_epoch: None,
            durable_end: None,
            log_start: None,
            bytes_max: READ_BYTES,
            clean_end: None,
        }];
        let request = m::FetchRequest {
            replica: None,
            wait_ms_max: millis(READ_WAIT.min(self.core().request_timeout / 4)),
            bytes_min: 1,
            bytes_max: READ_BYTES,
            isolation,
            topics: vec![m::FetchTopic {
                topic_id: topic.topic_id,
                partitions,
            }],
            ..m::FetchRequest::default()
        };
        let subject = format!("{}/{partition}", topic.name);
        let result = |response: m::FetchResponse| {
            let mut result = only(only(response.topics, &subject)?.partitions, &subject)?;
            check(&subject, result.error, result.message.take())?;
            // Callers take an empty result for the end of what can be read.
            if result.records.is_empty() && offset < result.last_stable {
                let message = "the leader is still loading the records from tiered storage";
                check(
                    &subject,
                    ErrorCode::TierUnavailable,
                    Some(message.to_owned()),
                )?;
            }
            Ok(result)
        };
        let (name, at) = (topic_name(&topic.name)?, (topic.topic_id, partition));
        self.core().ask_leader(&name, at, &request, result).await
    }

    /// Appends batches to a topic that was created with the setting `restore.id` or `mirror.id`, if they begin at the log end.
    /// Returns the committed log end in either case. With `read_back`, the leader also verifies the batches from that offset on.
    ///
    /// # Errors
    /// [`AdminError`]; `PreconditionFailed` if neither setting of the topic is `restore_id`.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the batches may be appended nevertheless.
    pub async fn restore_batches(
        &self,
        topic: &TopicDescription,
        partition: PartitionId,
        restore_id: u64,
        records: Bytes,
        read_back: Option<Offset>,
    ) -> Result<m::RestoreBatchesResponse, AdminError> {
        let request = m::RestoreBatchesRequest {
            topic_id: topic.topic_id,
            partition,
            restore_id,
            timeout_ms: millis(self.core().request_timeout / 2),
            records,
            read_back,
        };
        let (name, at) = (topic_name(&topic.name)?, (topic.topic_id, partition));
        self.core().ask_leader(&name, at, &request, Ok).await
    }
}
