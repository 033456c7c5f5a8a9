//! Produce in Highwater's own protocol: converts the request, calls [the service](crate::service::produce), and encodes its result.

use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    Acks, ProducePartitionResult, ProduceRequest, ProduceResponse, ProduceTopicResult,
};
use highwater_replica::api_error::ApiError;

use super::{Call, Handle, Reply, Response};
use crate::service::acknowledgement::AckError;
use crate::service::eventual::Eventual;
use crate::service::produce::{
    PartitionBatches, PartitionResult, ProduceError, ProduceParams, Produced, TransactionParams,
    produce,
};
use crate::service::topics::TopicPartitions;
use crate::service::transactions::TransactionRules;
use crate::shared::Shared;
use crate::shared::topic_ref::TopicRef;

impl Handle for ProduceRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let (is_silent, reply) = (self.acks == Acks::None, call.reply);
        let produced = produce(
            call.shared,
            call.peer.producer(),
            params(self),
            &mut call.peer.time_slice,
        );
        produced.map(call.shared, move |shared, produced| {
            if is_silent {
                Response::none()
            } else {
                respond(shared, reply, produced)
            }
        })
    }
}

fn params(request: ProduceRequest) -> ProduceParams {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|one| PartitionBatches {
            partition: one.partition,
            leader_epoch: one.leader_epoch,
            records: one.records,
        });
        TopicPartitions {
            topic: TopicRef::Id(topic.topic_id),
            partitions: partitions.collect(),
        }
    });
    let timeout = Duration::from_millis(request.timeout_ms.into());
    ProduceParams {
        transaction: request
            .transactional_id
            .map(|transactional_id| TransactionParams {
                transactional_id,
                rules: TransactionRules::default(),
            }),
        ..ProduceParams::new(request.acks, timeout, topics.collect())
    }
}

fn respond(shared: &Shared, reply: Reply<ProduceRequest>, produced: Produced) -> Response {
    let mut results = produced.topics.iter().flat_map(|topic| &topic.partitions);
    // This protocol has it as an error of the whole request.
    if results.any(|one| matches!(one.result, Err(ProduceError::TransactionWithoutAcksAll))) {
        return reply.refuse(
            shared,
            ProduceError::TransactionWithoutAcksAll.to_api_error(),
        );
    }
    let topics = produced.topics.into_iter().map(|topic| ProduceTopicResult {
        topic_id: topic.topic.into_parts().1,
        partitions: topic.partitions.iter().map(encode).collect(),
    });
    let response = ProduceResponse {
        throttle_ms: produced.throttle_ms,
        topics: topics.collect(),
    };
    reply.ok(shared, response)
}

fn encode(one: &PartitionResult) -> ProducePartitionResult {
    match &one.result {
        Ok(written) => ProducePartitionResult {
            partition: one.partition,
            error: ErrorCode::None,
            message: None,
            base_offset: Some(written.base_offset),
            log_start: Some(written.log_start),
            rejected: Vec::new(),
        },
        Err(error) => ProducePartitionResult {
            partition: one.partition,
            error: error.code(),
            message: Some(error.message().to_owned()),
            base_offset: None,
            log_start: match error {
                ProduceError::ForgottenDuplicate { log_start } => Some(*log_start),
                _ => None,
            },
            rejected: error.invalid_records().to_vec(),
        },
    }
}

/// The error in another broker's response.
///
/// The wire has one code, `NotLeader`, for batches that were appended and for those that were not, and only the message tells
/// them apart. So the messages of these two errors are part of the protocol.
pub(crate) fn decode_error(result: ProducePartitionResult) -> ProduceError {
    let error = ApiError::new(result.error, result.message.unwrap_or_default());
    let mut after_append = [AckError::LeaseExpired, AckError::Deposed].into_iter();
    match after_append.find(|known| known.message() == error.message) {
        Some(known) => ProduceError::Unacknowledged(known),
        None if result.rejected.is_empty() => ProduceError::Other(error),
        None => ProduceError::InvalidRecords {
            error,
            indexes: result.rejected,
        },
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::PartitionId;

    use super::*;

    /// Brokers of 0.4.0 send these sentences, and look for them.
    #[test]
    fn the_messages_that_mean_appended_are_those_of_the_last_release() {
        for (message, is_appended) in [
            (
                "this broker's lease has expired; the records were appended, but may be lost",
                true,
            ),
            (
                "appended, but this broker no longer leads the partition; the records may be lost",
                true,
            ),
            (
                "this broker's lease has expired; nothing was appended",
                false,
            ),
        ] {
            let error = decode_error(ProducePartitionResult {
                partition: PartitionId::ZERO,
                error: ErrorCode::NotLeader,
                message: Some(message.to_owned()),
                base_offset: None,
                log_start: None,
                rejected: Vec::new(),
            });
            assert_eq!(error.may_have_appended(), is_appended, "{message}");
            assert_eq!(
                (error.code(), error.message()),
                (ErrorCode::NotLeader, message)
            );
        }
    }
}
