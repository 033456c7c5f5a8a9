//! ListOffsets, OffsetForLeaderEpoch and DeleteRecords: offsets in the logs of partitions.

use std::sync::Arc;

use highwater_kafka::error::codes::NONE;
use highwater_kafka::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use highwater_kafka::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use highwater_kafka::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp, TopicId};
use highwater_protocol::messages as m;

use super::partitions::{Topic, Use, by_topic};
use super::{HandleKafka, KafkaCall, epoch_number, known, offset_number};
use crate::api::Response;
use crate::api::delete_records::delete_live_records;
use crate::api::list_offsets::list_final_offsets;
use crate::service::eventual::Eventual;
use crate::shared::replicas::Replicas;

/// In place of a time: the first offset on the leader's disk, and the last one in the store.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// The offset that a client wants, by the number that stands in place of a time. `None`: there is no such offset here.
const fn spec(timestamp: i64, is_committed: bool) -> Option<m::OffsetSpec> {
    match timestamp {
        -1 if is_committed => Some(m::OffsetSpec::LastStable),
        -1 => Some(m::OffsetSpec::Latest),
        -2 | EARLIEST_LOCAL => Some(m::OffsetSpec::Earliest),
        -3 => Some(m::OffsetSpec::MaxTimestamp),
        0.. => Some(m::OffsetSpec::At(Timestamp::from_millis(timestamp))),
        _ => None,
    }
}

struct Lookup {
    timestamp: i64,
    leader_epoch: Option<LeaderEpoch>,
    spec: Option<m::OffsetSpec>,
    /// Whether the time, or the number in its place, has a meaning in the version of the request.
    is_supported: bool,
    /// Version 0 asks for a list of offsets. It gets at most one: Kafka's further ones are the starts of its segments.
    wants_list: bool,
}

/// The result of a look-up, and its topic.
type Found = (TopicId, m::ListOffsetsPartitionResult);

impl Lookup {
    fn response(
        &self,
        replicas: &Replicas,
        partition_index: i32,
        (topic_id, found): &Found,
    ) -> ListOffsetsPartitionResponse {
        let here = replicas.partitions.online_one((*topic_id, found.partition));
        let pointer = here.as_ref().and_then(|here| here.tier());
        let pointer = pointer.filter(|pointer| pointer.has_records());
        let offset = match self.timestamp {
            EARLIEST_LOCAL => found.offset.max(here.map(|here| here.log().log_start())),
            LATEST_TIERED => pointer
                .as_ref()
                .map(|pointer| Offset::new(pointer.end.get() - 1)),
            _ => found.offset.filter(|_| self.spec.is_some()),
        };
        let leader_epoch = offset.and_then(|offset| match self.spec {
            // The end has no record yet.
            Some(m::OffsetSpec::Latest | m::OffsetSpec::LastStable) => Some(found.leader_epoch),
            None => pointer?.last_epoch,
            // In a later epoch, the offset may be that of another record.
            _ => {
                let led = replicas.leader((*topic_id, found.partition), Some(found.leader_epoch));
                let led = led.ok()?;
                // The log start must be known while the store is down, so nothing is loaded for its epoch. Without one, clients
                // take it from the first batch that they fetch.
                let stored = || replicas.tier.manifests.cached(&led)?.epoch_at(offset);
                led.log().epoch_at(offset).or_else(stored)
            }
        });
        let offset = offset.map(offset_number);
        ListOffsetsPartitionResponse {
            partition_index,
            error_code: NONE,
            old_style_offsets: offset.filter(|_| self.wants_list).into_iter().collect(),
            timestamp: found.timestamp.map_or(-1, Timestamp::millis),
            offset: offset.unwrap_or(-1),
            leader_epoch: leader_epoch.map_or(-1, epoch_number),
        }
    }
}

/// Adds a look-up of the last stable offset for each look-up, behind all of them.
fn with_last_stable(mut lookups: Vec<m::ListOffsetsPartition>) -> Vec<m::ListOffsetsPartition> {
    let count = lookups.len();
    lookups.extend_from_within(..);
    for bound in &mut lookups[count..] {
        bound.spec = m::OffsetSpec::LastStable;
    }
    lookups
}

/// The results for [`with_last_stable`], without the records that readers of committed records do not get yet.
fn below_last_stable(
    mut results: Vec<m::ListOffsetsPartitionResult>,
) -> Vec<m::ListOffsetsPartitionResult> {
    let bounds = results.split_off(results.len() / 2);
    let pairs = results.iter_mut().zip(bounds);
    for (found, bound) in pairs.filter(|(found, _)| found.timestamp.is_some()) {
        if bound.error != ErrorCode::None {
            *found = bound;
        } else if found.offset >= bound.offset {
            (found.offset, found.timestamp) = (None, None);
        }
    }
    results
}

impl HandleKafka for ListOffsetsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let is_committed = self.isolation_level == 1;
        let mut requested = self.topics.iter().flat_map(|topic| &topic.partitions);
        let is_bounded =
            is_committed && requested.any(|requested| matches!(requested.timestamp, -3 | 0..));
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(move |requested| {
                let lookup = Lookup {
                    timestamp: requested.timestamp,
                    leader_epoch: known(requested.current_leader_epoch).map(LeaderEpoch::new),
                    spec: spec(requested.timestamp, is_committed),
                    is_supported: match to.version {
                        0 => requested.timestamp >= -2,
                        1..9 => requested.timestamp >= EARLIEST_LOCAL,
                        _ => requested.timestamp >= LATEST_TIERED,
                    },
                    wants_list: to.version == 0 && requested.max_num_offsets > 0,
                };
                (requested.partition_index, lookup)
            });
            (Topic::named(topic.name), partitions)
        });
        let plan = call.plan(Use::Translated(m::AclOperation::Describe), topics);
        let request = m::ListOffsetsRequest {
            topics: plan.request(
                |partition, requested| m::ListOffsetsPartition {
                    partition,
                    leader_epoch: requested.leader_epoch,
                    // The result is not used, except for the error if the partition is elsewhere.
                    spec: requested.spec.unwrap_or(m::OffsetSpec::Earliest),
                },
                |topic_id, partitions| m::ListOffsetsTopic {
                    topic_id,
                    partitions: if is_bounded {
                        with_last_stable(partitions)
                    } else {
                        partitions
                    },
                },
            ),
        };
        let shared = Arc::clone(call.shared);
        call.translated_with::<Self, _>(list_final_offsets, request, move |result| {
            let results = by_topic(result.map(|found| found.topics), |topic| {
                let results = match is_bounded {
                    true => below_last_stable(topic.partitions),
                    false => topic.partitions,
                };
                let results = results.into_iter().map(|found| (topic.topic_id, found));
                results.collect::<Vec<Found>>()
            });
            let topics = plan.respond(
                results,
                |partition_index, requested, found: Result<Found, _>| {
                    let error = match found {
                        Ok((_, found)) if found.error != ErrorCode::None => found.error,
                        Ok(_) if !requested.is_supported => ErrorCode::UnsupportedVersion,
                        Ok(found) => {
                            return requested.response(&shared.replicas, partition_index, &found);
                        }
                        Err(error) => error,
                    };
                    ListOffsetsPartitionResponse {
                        partition_index,
                        error_code: to.code::<Self>(error),
                        ..ListOffsetsPartitionResponse::default()
                    }
                },
                |topic, partitions| ListOffsetsTopicResponse {
                    name: topic.name,
                    partitions,
                },
            );
            ListOffsetsResponse {
                topics,
                ..ListOffsetsResponse::default()
            }
        })
    }
}

impl HandleKafka for OffsetForLeaderEpochRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|requested| {
                let current = known(requested.current_leader_epoch).map(LeaderEpoch::new);
                let epoch = known(requested.leader_epoch).map(LeaderEpoch::new);
                (requested.partition, (current, epoch))
            });
            (Topic::named(topic.topic), partitions)
        });
        let plan = call.plan(Use::Translated(m::AclOperation::Describe), topics);
        let request = m::EndOfEpochRequest {
            topics: plan.request(
                |partition, (leader_epoch, epoch)| m::EndOfEpochPartition {
                    partition,
                    leader_epoch: *leader_epoch,
                    epoch: epoch.unwrap_or_default(),
                },
                |topic_id, partitions| m::EndOfEpochTopic {
                    topic_id,
                    partitions,
                },
            ),
        };
        call.translated::<Self, _>(request, move |result| {
            let results = by_topic(result.map(|found| found.topics), |topic| topic.partitions);
            let topics = plan.respond(
                results,
                |partition, (_, epoch), found: Result<m::EndOfEpochPartitionResult, _>| match found
                {
                    Ok(found) if found.error == ErrorCode::None => {
                        let end = found.end.as_ref().filter(|_| epoch.is_some());
                        EpochEndOffset {
                            error_code: NONE,
                            partition,
                            leader_epoch: end.map_or(-1, |end| epoch_number(end.epoch)),
                            end_offset: end.map_or(-1, |end| offset_number(end.end)),
                        }
                    }
                    Ok(m::EndOfEpochPartitionResult { error, .. }) | Err(error) => EpochEndOffset {
                        error_code: to.code::<Self>(error),
                        partition,
                        ..EpochEndOffset::default()
                    },
                },
                |topic, partitions| OffsetForLeaderTopicResult {
                    topic: topic.name,
                    partitions,
                },
            );
            OffsetForLeaderEpochResponse {
                topics,
                ..OffsetForLeaderEpochResponse::default()
            }
        })
    }
}

impl HandleKafka for DeleteRecordsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter();
            let partitions =
                partitions.map(|requested| (requested.partition_index, requested.offset));
            (Topic::named(topic.name), partitions)
        });
        let plan = call.plan(Use::Translated(m::AclOperation::Delete), topics);
        let request = m::DeleteRecordsRequest {
            topics: plan.request(
                |partition, before| m::DeleteRecordsPartition {
                    partition,
                    before: match *before {
                        // The high watermark.
                        -1 => None,
                        // No log has other negative offsets, nor the largest one.
                        before => Some(known(before).map_or(Offset::MAX, Offset::new)),
                    },
                },
                |topic_id, partitions| m::DeleteRecordsTopic {
                    topic_id,
                    partitions,
                },
            ),
        };
        call.translated_with::<Self, _>(delete_live_records, request, move |result| {
            let results = by_topic(result.map(|found| found.topics), |topic| topic.partitions);
            let topics = plan.respond(
                results,
                |partition_index, _, found: Result<m::DeleteRecordsPartitionResult, _>| {
                    let (error, log_start) = match found {
                        Ok(found) => (found.error, found.log_start),
                        Err(error) => (error, None),
                    };
                    DeleteRecordsPartitionResult {
                        partition_index,
                        low_watermark: log_start.map_or(-1, offset_number),
                        error_code: to.code::<Self>(error),
                    }
                },
                |topic, partitions| DeleteRecordsTopicResult {
                    name: topic.name,
                    partitions,
                },
            );
            DeleteRecordsResponse {
                topics,
                ..DeleteRecordsResponse::default()
            }
        })
    }
}
