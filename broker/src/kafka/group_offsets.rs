//! Offsets of groups, for both kinds of groups, and those in transactions.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use highwater_coordinator::groups::{GroupReply, GroupRequest};
use highwater_kafka::api::Request as KafkaRequest;
use highwater_kafka::error::codes::{
    INVALID_GROUP_ID, NONE, OFFSET_METADATA_TOO_LARGE, TOPIC_AUTHORIZATION_FAILED,
    UNKNOWN_TOPIC_OR_PARTITION,
};
use highwater_kafka::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use highwater_kafka::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};
use highwater_kafka::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{GroupEpoch, LeaderEpoch, Offset};
use highwater_protocol::messages as m;

use super::consumer_groups::indexes;
use super::groups::{GROUPS_MAX, RESPONSE_BYTES_MAX, WRONG_REPLY};
use super::partitions::{Plan, Topic, Use, by_topic};
use super::{Deferred, HandleKafka, Handlers, KafkaCall, epoch_number, known, uuid};
use crate::api::Response;
use crate::api::groups::{delete_offsets_classic, fetch_offsets_classic};
use crate::cluster::lease;
use crate::service::eventual::Eventual;
use crate::service::transactions::{TransactionRules, ask_one_in_transaction};
use crate::shared::coordinators::Coordinators;

/// Longest text beside a committed offset, in bytes.
const METADATA_BYTES_MAX: usize = 4096;

/// A committed offset as the client sends it.
pub(super) struct Committed {
    /// Negative if the client has no position: KafkaJS commits that when its position is out of range.
    pub(super) offset: i64,
    pub(super) leader_epoch: i32,
    pub(super) metadata: Option<String>,
}

/// Takes the offsets that cannot be stored out of the plan, so that the others are stored. Returns the position of the topic,
/// the partition and the error code of each.
pub(super) fn remove_invalid(
    handlers: &Handlers,
    plan: &mut Plan<Committed>,
) -> Vec<(usize, i32, i16)> {
    let image = handlers.shared.cluster.metadata.image();
    let missing = plan.remove_missing(&image).into_iter();
    let missing = missing.map(|(topic, index)| (topic, index, UNKNOWN_TOPIC_OR_PARTITION));
    let too_large = plan.remove(|topic, _, committed| {
        let bytes = committed.metadata.as_ref().map_or(0, String::len);
        bytes > METADATA_BYTES_MAX && topic.find(&image).is_ok()
    });
    let too_large = too_large.into_iter();
    let too_large = too_large.map(|(topic, index)| (topic, index, OFFSET_METADATA_TOO_LARGE));
    missing.chain(too_large).collect()
}

/// A member of a group that commits, as the client names it: without an id it is none.
pub(super) struct Committer {
    pub(super) member_id: String,
    /// Generation or member epoch; -1 if the client is no member.
    pub(super) epoch: i32,
    pub(super) instance_id: Option<String>,
}

/// Commits offsets. Returns the results of each topic, in the order of the plan.
pub(super) async fn commit(
    handlers: &Handlers,
    group_id: String,
    committer: Committer,
    transaction: Option<(m::CommitInTransaction, TransactionRules)>,
    plan: &Plan<Committed>,
) -> Result<Vec<Vec<m::GroupPartitionResult>>, ErrorCode> {
    let removed = plan.request(
        |partition, committed| (committed.offset < 0).then_some(partition),
        |topic_id, partitions| {
            let removed = partitions.into_iter().flatten();
            removed.map(move |partition| TopicPartition {
                topic_id,
                partition,
            })
        },
    );
    let removed: BTreeSet<_> = removed.into_iter().flatten().collect();
    let topics = plan.request(
        |partition, committed| m::OffsetCommitPartition {
            partition,
            offset: Offset::new(committed.offset.cast_unsigned()),
            leader_epoch: known(committed.leader_epoch).map(LeaderEpoch::new),
            metadata: committed.metadata.clone(),
        },
        |topic_id, partitions| m::OffsetCommitTopic {
            topic_id,
            partitions,
        },
    );
    if topics.is_empty() && plan.has_refused() {
        return Ok(Vec::new());
    }
    let member = known(committer.epoch).map(|epoch| m::GroupMember {
        member_id: committer.member_id,
        member_epoch: GroupEpoch::new(epoch),
        number: 0,
    });
    let request = m::OffsetCommitRequest {
        group_id: group_id.clone(),
        member,
        transaction: transaction.as_ref().map(|(named, _)| named.clone()),
        topics,
    };
    let request = GroupRequest::CommitClassic {
        request,
        removed,
        instance_id: committer.instance_id,
        verified_from: transaction.as_ref().map(|_| lease::now()),
    };
    let committed = match &transaction {
        Some((transaction, rules)) => {
            let shared = &handlers.shared;
            let groups = Coordinators::groups;
            ask_one_in_transaction(shared, groups, &group_id, request, transaction, *rules).await
        }
        None => handlers.ask_group(&group_id, request, Duration::ZERO).await,
    };
    let mut response = match committed.map_err(|error| error.code)? {
        GroupReply::Commit(response) => response,
        GroupReply::Refused(error) => return Err(error.code),
        _ => return Err(WRONG_REPLY),
    };
    // All offsets are stored, or none. A client that hears of success for some of them would not send these again.
    let results = || response.topics.iter().flat_map(|topic| &topic.partitions);
    let failed = results().find(|result| result.error != ErrorCode::None);
    if let Some(error) = failed.map(|result| result.error) {
        let topics = response.topics.iter_mut();
        for result in topics.flat_map(|topic| &mut topic.partitions) {
            if result.error == ErrorCode::None {
                result.error = error;
            }
        }
    }
    let topics = response.topics.into_iter();
    Ok(topics.map(|topic| topic.partitions).collect())
}

/// The topics of the response to `R`, with the error codes of [`commit`] and of [`remove_invalid`].
pub(super) fn commit_response<R: KafkaRequest, K, T>(
    handlers: &Handlers,
    plan: Plan<Committed>,
    results: Result<Vec<Vec<m::GroupPartitionResult>>, ErrorCode>,
    invalid: &[(usize, i32, i16)],
    partition: impl Fn(i32, i16) -> K,
    topic: impl Fn(Topic, Vec<K>) -> T,
) -> Vec<T> {
    let mut topics = plan.respond(
        results,
        |index, _, result| partition(index, handlers.to.code::<R>(error_of(result))),
        |named, partitions| (named, partitions),
    );
    for &(position, index, code) in invalid {
        topics[position].1.push(partition(index, code));
    }
    let topics = topics.into_iter();
    topics
        .map(|(named, partitions)| topic(named, partitions))
        .collect()
}

impl Deferred for OffsetCommitRequest {
    const BEGINS_AT_DISPATCH: bool = true;

    async fn respond(self, handlers: &Handlers) -> OffsetCommitResponse {
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                let committed = Committed {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata,
                };
                (partition.partition_index, committed)
            });
            (Topic::new(topic.name, topic.topic_id), partitions)
        });
        let mut plan = handlers.plan(Use::Direct(m::AclOperation::Read), topics);
        let invalid = remove_invalid(handlers, &mut plan);
        let committer = Committer {
            member_id: self.member_id,
            epoch: self.generation_id_or_member_epoch,
            instance_id: self.group_instance_id,
        };
        let results = commit(handlers, self.group_id, committer, None, &plan).await;
        let topics = commit_response::<Self, _, _>(
            handlers,
            plan,
            results,
            &invalid,
            |partition_index, error_code| OffsetCommitResponsePartition {
                partition_index,
                error_code,
            },
            |topic, partitions| OffsetCommitResponseTopic {
                name: topic.name,
                topic_id: topic.id,
                partitions,
            },
        );
        OffsetCommitResponse {
            topics,
            ..OffsetCommitResponse::default()
        }
    }
}

/// The error of one offset.
fn error_of(result: Result<m::GroupPartitionResult, ErrorCode>) -> ErrorCode {
    result.map_or_else(|error| error, |result| result.error)
}

/// The offset of a partition without one.
const NO_OFFSET: i64 = -1;

impl Deferred for OffsetFetchRequest {
    async fn respond(self, handlers: &Handlers) -> OffsetFetchResponse {
        if handlers.to.version >= 8 {
            let mut groups = Vec::new();
            let mut named = HashSet::new();
            let mut bytes = 0;
            for group in self.groups {
                if !named.insert(group.group_id.clone()) {
                    continue;
                }
                if bytes > RESPONSE_BYTES_MAX || named.len() > GROUPS_MAX {
                    groups.push(OffsetFetchResponseGroup {
                        group_id: group.group_id,
                        error_code: handlers.to.code::<Self>(ErrorCode::InvalidRequest),
                        ..OffsetFetchResponseGroup::default()
                    });
                    continue;
                }
                let group = fetch(handlers, group, self.require_stable).await;
                let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
                let text = partitions.map(|one| one.metadata.as_ref().map_or(0, String::len));
                bytes += text.map(|text| text + 100).sum::<usize>();
                groups.push(group);
            }
            return OffsetFetchResponse {
                groups,
                ..OffsetFetchResponse::default()
            };
        }
        let topics = self.topics.map(|topics| {
            let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
                name: topic.name,
                partition_indexes: topic.partition_indexes,
                ..OffsetFetchRequestTopics::default()
            });
            topics.collect()
        });
        let group = OffsetFetchRequestGroup {
            group_id: self.group_id,
            topics,
            ..OffsetFetchRequestGroup::default()
        };
        of_one_group(fetch(handlers, group, self.require_stable).await)
    }
}

/// The response of the versions before 8, which ask for one group.
fn of_one_group(group: OffsetFetchResponseGroup) -> OffsetFetchResponse {
    let error_code = group.error_code;
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|partition| OffsetFetchResponsePartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            metadata: partition.metadata,
            // Version 1 has no error of the whole group.
            error_code: match partition.error_code {
                NONE => error_code,
                code => code,
            },
        });
        OffsetFetchResponseTopic {
            name: topic.name,
            partitions: partitions.collect(),
        }
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code,
        ..OffsetFetchResponse::default()
    }
}

async fn fetch(
    handlers: &Handlers,
    group: OffsetFetchRequestGroup,
    stable_only: bool,
) -> OffsetFetchResponseGroup {
    let image = handlers.shared.cluster.metadata.image();
    let plan = group.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.into_iter();
            (
                Topic::new(topic.name, topic.topic_id),
                partitions.map(|index| (index, ())),
            )
        });
        let used = Use::Translated(m::AclOperation::Describe);
        Plan::new(&image, (&handlers.permissions(), used), topics).once()
    });
    let wanted = plan.as_ref().map(Plan::partitions);
    let requested = m::OffsetFetchGroup {
        group_id: group.group_id.clone(),
        topics: wanted.clone(),
    };
    let request = m::OffsetFetchRequest {
        groups: vec![requested],
        stable_only,
    };
    let found = match handlers.ask_with(fetch_offsets_classic, request).await {
        Ok(mut found) => found.groups.pop().ok_or(ErrorCode::Internal),
        Err(error) => Err(error.code),
    };
    let found = found.and_then(|group| match group.error {
        // A group without offsets need not exist.
        ErrorCode::None | ErrorCode::GroupNotFound => Ok(group.topics),
        error => Err(error),
    });
    let code = |error| handlers.to.code::<OffsetFetchRequest>(error);
    let error_code = found.as_ref().map_or_else(|error| code(*error), |_| NONE);
    let partition = |partition_index: i32, found: Result<m::OffsetFetchPartition, ErrorCode>| {
        let (error, committed) = match found {
            Ok(found) => (found.error, found.committed),
            // Java's consumer would give up, although the topic may be new to this broker only.
            Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::Internal) => {
                (ErrorCode::None, None)
            }
            Err(error) => (error, None),
        };
        let committed = committed.as_ref();
        let leader_epoch = committed.and_then(|found| found.leader_epoch);
        let metadata = committed.and_then(|found| found.metadata.clone());
        OffsetFetchResponsePartitions {
            partition_index,
            committed_offset: committed.map_or(NO_OFFSET, |found| found.offset.get().cast_signed()),
            committed_leader_epoch: leader_epoch.map_or(-1, epoch_number),
            metadata: Some(metadata.unwrap_or_default()),
            error_code: match error {
                ErrorCode::NotAuthorized if error_code == NONE => TOPIC_AUTHORIZATION_FAILED,
                error => code(error),
            },
        }
    };
    let named = |topic: Topic, partitions| OffsetFetchResponseTopics {
        name: topic.name,
        topic_id: topic.id,
        partitions,
    };
    let topics = match plan {
        // From version 2 on, the error of the group stands alone.
        _ if error_code != NONE && handlers.to.version >= 2 => Vec::new(),
        Some(plan) => {
            let results = found.map(|found| in_order(&wanted.unwrap_or_default(), found));
            plan.respond(results, |index, (), found| partition(index, found), named)
        }
        None => {
            let topics = found.unwrap_or_default().into_iter().filter_map(|topic| {
                let partitions = topic.partitions.into_iter().map(|found| {
                    let index = indexes(&[found.partition])[0];
                    partition(index, Ok(found))
                });
                let name = image.topic_by_id(topic.topic_id)?.name.as_str().to_owned();
                let topic = Topic::new(name, uuid(topic.topic_id));
                Some(named(topic, partitions.collect()))
            });
            topics.collect()
        }
    };
    OffsetFetchResponseGroup {
        group_id: group.group_id,
        topics,
        error_code,
    }
}

/// The results in the order of the request.
fn in_order(
    wanted: &[m::PartitionsOfTopic],
    found: Vec<m::OffsetFetchTopic>,
) -> Vec<Vec<m::OffsetFetchPartition>> {
    let found = found.into_iter().flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.map(move |found| ((topic.topic_id, found.partition), found))
    });
    let found: HashMap<_, _> = found.collect();
    let topics = wanted.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let found = found.get(&(topic.topic_id, *partition)).cloned();
            found.unwrap_or(m::OffsetFetchPartition {
                partition: *partition,
                error: ErrorCode::None,
                committed: None,
            })
        });
        partitions.collect()
    });
    topics.collect()
}

impl HandleKafka for OffsetDeleteRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        if self.group_id.is_empty() {
            return call.now::<Self>(&OffsetDeleteResponse {
                error_code: INVALID_GROUP_ID,
                ..OffsetDeleteResponse::default()
            });
        }
        let to = call.to;
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter();
            let partitions = partitions.map(|partition| (partition.partition_index, ()));
            (Topic::named(topic.name), partitions)
        });
        let mut plan = call.plan(Use::Translated(m::AclOperation::Read), topics);
        let missing = plan.remove_missing(&call.shared.cluster.metadata.image());
        let request = m::OffsetDeleteRequest {
            group_id: self.group_id,
            topics: plan.partitions(),
        };
        call.translated_with::<Self, _>(delete_offsets_classic, request, move |result| {
            let results = by_topic(result.map(|found| found.topics), |topic| topic.partitions);
            if let Err(error) = results {
                return OffsetDeleteResponse {
                    error_code: to.code::<Self>(error),
                    ..OffsetDeleteResponse::default()
                };
            }
            let mut topics = plan.respond(
                results,
                |partition_index, (), result| OffsetDeleteResponsePartition {
                    partition_index,
                    error_code: to.code::<Self>(error_of(result)),
                },
                |topic, partitions| OffsetDeleteResponseTopic {
                    name: topic.name,
                    partitions,
                },
            );
            for (topic, partition_index) in missing {
                let refused = OffsetDeleteResponsePartition {
                    partition_index,
                    error_code: UNKNOWN_TOPIC_OR_PARTITION,
                };
                topics[topic].partitions.push(refused);
            }
            OffsetDeleteResponse {
                topics,
                ..OffsetDeleteResponse::default()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use highwater_config::SecurityMode;
    use highwater_kafka::api::read_response;
    use highwater_kafka::messages::offset_commit::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };

    use super::*;
    use crate::access::tests::{World, administrator, peer};
    use crate::kafka::test_client::{frame_in, send_frame};

    #[tokio::test]
    async fn an_offset_commit_is_appended_within_the_gathering_of_its_connection() {
        const VERSION: i16 = 8;
        let world = World::start(SecurityMode::Off, |_| {}).await;
        let request = OffsetCommitRequest {
            group_id: "present-group".to_owned(),
            topics: vec![OffsetCommitRequestTopic {
                name: "present-topic".to_owned(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset: 7,
                    ..OffsetCommitRequestPartition::default()
                }],
                ..OffsetCommitRequestTopic::default()
            }],
            ..OffsetCommitRequest::default()
        };
        let before = world.state();
        let reply = {
            let gathering = world.shared().replicas.engine.gather();
            gathering.allow_commit_delay();
            let sender = peer(administrator(), None);
            let reply = send_frame(world.shared(), sender, frame_in(VERSION, &request));
            assert_ne!(world.state(), before, "the dispatch appends the offset");
            reply
        };
        let response = tokio::time::timeout(Duration::from_secs(60), reply)
            .await
            .unwrap();
        let frame = Bytes::from(response.into_slices().concat()).slice(4..);
        let (_, response) = read_response::<OffsetCommitRequest>(frame, VERSION, 100).unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, NONE);
    }
}
