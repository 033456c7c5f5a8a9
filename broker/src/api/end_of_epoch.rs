//! EndOfEpoch: where a leader epoch ends in the log of a partition.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    EndOfEpochPartition, EndOfEpochPartitionResult, EndOfEpochRequest, EndOfEpochResponse,
    EndOfEpochTopicResult, EpochEnd,
};
use highwater_replica::key::Key;
use highwater_replica::partitions::not_leader;
use highwater_replica::refusal::Refusal;

use super::{Answer, Call, Handle};
use crate::shared::Shared;

impl Handle for EndOfEpochRequest {
    fn handle(self, call: Call<'_, Self>) -> Answer {
        let shared = call.shared;
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter();
            EndOfEpochTopicResult {
                topic_id: topic.topic_id,
                partitions: partitions
                    .map(|asked| one(shared, (topic.topic_id, asked.partition), asked))
                    .collect(),
            }
        });
        let topics = topics.collect();
        call.now(EndOfEpochResponse { topics })
    }
}

fn one(shared: &Shared, key: Key, asked: &EndOfEpochPartition) -> EndOfEpochPartitionResult {
    let (error, message, end) = match find(shared, key, asked) {
        Ok(end) => (ErrorCode::None, None, end),
        Err(refusal) => (refusal.code, Some(refusal.message), None),
    };
    EndOfEpochPartitionResult {
        partition: asked.partition,
        error,
        message,
        end,
    }
}

fn find(
    shared: &Shared,
    key: Key,
    asked: &EndOfEpochPartition,
) -> Result<Option<EpochEnd>, Refusal> {
    let partition = shared.leader(key, asked.leader_epoch)?;
    // An evicted epoch is reported to end at the local log start. That is never before its real end, so consumers detect
    // no false truncation.
    let end = partition.log().end_offset_for(asked.epoch);
    // Checked after the look-up, so that a broker that was paused in between returns nothing stale.
    if !shared.lease.is_valid() {
        return Err(not_leader(&partition));
    }
    Ok(end.map(|found| EpochEnd {
        epoch: found.epoch,
        end: found.end_offset,
    }))
}
