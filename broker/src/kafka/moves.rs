//! Leaders are elected, and replicas moved.

use std::collections::HashSet;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_kafka::error::codes::{
    ELECTION_NOT_NEEDED, ELIGIBLE_LEADERS_NOT_AVAILABLE, INVALID_REPLICA_ASSIGNMENT,
    INVALID_REPLICATION_FACTOR, INVALID_REQUEST, NO_REASSIGNMENT_IN_PROGRESS, NONE,
    PREFERRED_LEADER_NOT_AVAILABLE, UNKNOWN_SERVER_ERROR,
};
use highwater_kafka::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use highwater_kafka::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use highwater_kafka::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId};
use highwater_protocol::messages as m;

use super::cluster::{node_ids, node_number};
use super::{HandleKafka, KafkaCall, known};
use crate::api::Response;
use crate::service::eventual::Eventual;

/// Most bytes of topic names in a translated request, which repeats the name for each partition.
const NAMES_BYTES_MAX: usize = 2 << 20;

fn named(topic: &str, index: i32) -> m::TopicPartition {
    // A negative number becomes one that no partition has.
    let partition = known(index).unwrap_or(u32::MAX);
    m::TopicPartition::new(topic, PartitionId::new(partition))
}

/// Whether a partition has the leader that an election would give it: the preferred one, or any for an unclean election.
fn is_settled(image: &ClusterImage, at: &m::TopicPartition, is_preferred: bool) -> bool {
    let topic = image.topic(&at.topic);
    let Some(partition) = topic.and_then(|topic| topic.partition(at.partition)) else {
        return false;
    };
    let is_wanted = |leader: NodeId| !is_preferred || partition.replicas.first() == Some(&leader);
    partition.leader.is_some_and(is_wanted)
}

/// Kafka's code for an election that was not needed or not possible, which the controller's result does not tell by itself.
const fn election_code(error: ErrorCode, is_preferred: bool, was_settled: bool) -> Option<i16> {
    match error {
        ErrorCode::None if is_preferred && was_settled => Some(ELECTION_NOT_NEEDED),
        ErrorCode::PreconditionFailed if is_preferred => Some(PREFERRED_LEADER_NOT_AVAILABLE),
        ErrorCode::PreconditionFailed if was_settled => Some(ELECTION_NOT_NEEDED),
        ErrorCode::PreconditionFailed => Some(ELIGIBLE_LEADERS_NOT_AVAILABLE),
        _ => None,
    }
}

/// The response to a request that fails as a whole. Version 0 has only the errors of partitions.
fn no_election(request: &ElectLeadersRequest, error_code: i16) -> ElectLeadersResponse {
    let topics = request.topic_partitions.iter().flatten().map(|topic| {
        let results = topic.partitions.iter().map(|index| PartitionResult {
            partition_id: *index,
            error_code,
            error_message: None,
        });
        ReplicaElectionResult {
            topic: topic.topic.clone(),
            partition_result: results.collect(),
        }
    });
    ElectLeadersResponse {
        error_code,
        replica_election_results: topics.collect(),
        ..ElectLeadersResponse::default()
    }
}

impl HandleKafka for ElectLeadersRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let topics = self.topic_partitions.iter().flatten();
        let names = topics.map(|topic| topic.topic.len() * topic.partitions.len());
        // An unknown type must not be taken for an unclean election, which can lose records.
        if names.sum::<usize>() > NAMES_BYTES_MAX || !matches!(self.election_type, 0 | 1) {
            return call.now::<Self>(&no_election(&self, INVALID_REQUEST));
        }
        let requested = self.topic_partitions.as_ref().map(|topics| {
            let partitions = topics.iter().flat_map(|topic| {
                let indexes = topic.partitions.iter();
                indexes.map(|index| named(&topic.topic, *index))
            });
            partitions.collect::<Vec<_>>()
        });
        let is_preferred = self.election_type == 0;
        let applied = call.shared.cluster.quorum.applied();
        // In the order of the results. A request for all partitions has results only for those whose leader changes.
        let settled = requested.iter().flatten();
        let settled = settled.map(|at| is_settled(&applied.image, at, is_preferred));
        let settled: Vec<bool> = settled.collect();
        let request = m::ElectLeadersRequest {
            kind: match is_preferred {
                true => m::ElectionKind::Preferred,
                false => m::ElectionKind::Unclean,
            },
            node_id: None,
            partitions: requested,
        };
        call.translated::<Self, _>(request, move |result| {
            let results = match result {
                Ok(response) => response.results,
                Err(error) => return no_election(&self, to.code::<Self>(error.code)),
            };
            let mut topics: Vec<ReplicaElectionResult> = Vec::new();
            for (place, result) in results.into_iter().enumerate() {
                let Ok(at) = result.name.parse::<m::TopicPartition>() else {
                    continue;
                };
                let was_settled = settled.get(place) == Some(&true);
                let error_code = election_code(result.error, is_preferred, was_settled)
                    .unwrap_or_else(|| to.code::<Self>(result.error));
                let result = PartitionResult {
                    partition_id: i32::try_from(at.partition.get()).unwrap_or(-1),
                    error_code,
                    error_message: result.message,
                };
                match topics.last_mut().filter(|last| last.topic == at.topic) {
                    Some(topic) => topic.partition_result.push(result),
                    None => topics.push(ReplicaElectionResult {
                        topic: at.topic,
                        partition_result: vec![result],
                    }),
                }
            }
            ElectLeadersResponse {
                error_code: NONE,
                replica_election_results: topics,
                ..ElectLeadersResponse::default()
            }
        })
    }
}

/// Whether a list of replicas is empty, or has a broker twice.
fn is_malformed(replicas: &[i32]) -> bool {
    let mut seen = HashSet::new();
    replicas.is_empty() || !node_ids(replicas).into_iter().all(|node| seen.insert(node))
}

impl HandleKafka for AlterPartitionReassignmentsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let names = self
            .topics
            .iter()
            .map(|topic| topic.name.len() * topic.partitions.len());
        if names.sum::<usize>() > NAMES_BYTES_MAX {
            return call.now::<Self>(&AlterPartitionReassignmentsResponse {
                error_code: INVALID_REQUEST,
                error_message: Some("too many partitions: send several requests".to_owned()),
                ..AlterPartitionReassignmentsResponse::default()
            });
        }
        let moves = self.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|requested| {
                let replicas = requested.replicas.as_deref().map(node_ids);
                m::ReplicaMove {
                    topic: topic.name.clone(),
                    partition: named("", requested.partition_index).partition,
                    replicas,
                }
            })
        });
        let image = call.shared.cluster.metadata.image();
        let changes_count = |wanted: &m::ReplicaMove| {
            let now = image.topic(&wanted.topic)?.partition(wanted.partition)?;
            Some(wanted.replicas.as_ref()?.len() != now.target().len())
        };
        let mut forbidden = Vec::new();
        let moves = moves.filter(|wanted| {
            let is_forbidden =
                !self.allow_replication_factor_change && changes_count(wanted) == Some(true);
            forbidden.push(is_forbidden);
            !is_forbidden
        });
        let moves = moves.collect();
        call.translated::<Self, _>(m::MoveReplicasRequest { moves }, move |result| {
            let (mut results, error) = match result {
                Ok(response) => (response.results.into_iter(), ErrorCode::None),
                Err(error) => (Vec::new().into_iter(), error.code),
            };
            let mut forbidden = forbidden.into_iter();
            let responses = self.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.into_iter().map(|requested| {
                    if forbidden.next() == Some(true) && error == ErrorCode::None {
                        let message = "the request does not allow another number of replicas";
                        return ReassignablePartitionResponse {
                            partition_index: requested.partition_index,
                            error_code: INVALID_REPLICATION_FACTOR,
                            error_message: Some(message.to_owned()),
                        };
                    }
                    let result = results.next();
                    let failed = result.as_ref().map_or(error, |result| result.error);
                    // A move that was there when the request came may have been cancelled by an earlier attempt.
                    let index = named("", requested.partition_index).partition;
                    let before = image
                        .topic(&topic.name)
                        .and_then(|one| one.partition(index));
                    let had_no_move = before.is_none_or(|one| !one.is_moving())
                        && result.as_ref().is_some_and(|one| one.message.is_some());
                    let is_cancelled = requested.replicas.is_none();
                    ReassignablePartitionResponse {
                        partition_index: requested.partition_index,
                        error_code: match failed {
                            ErrorCode::None if is_cancelled && had_no_move => {
                                NO_REASSIGNMENT_IN_PROGRESS
                            }
                            ErrorCode::PreconditionFailed if is_cancelled => {
                                NO_REASSIGNMENT_IN_PROGRESS
                            }
                            ErrorCode::UnknownNode => INVALID_REPLICA_ASSIGNMENT,
                            ErrorCode::InvalidRequest | ErrorCode::InvalidReplicationFactor
                                if requested.replicas.as_deref().is_some_and(is_malformed) =>
                            {
                                INVALID_REPLICA_ASSIGNMENT
                            }
                            error => to.code::<Self>(error),
                        },
                        error_message: result.and_then(|result| result.message),
                    }
                });
                ReassignableTopicResponse {
                    partitions: partitions.collect(),
                    name: topic.name,
                }
            });
            AlterPartitionReassignmentsResponse {
                allow_replication_factor_change: self.allow_replication_factor_change,
                error_code: to.code::<Self>(error),
                responses: responses.collect(),
                ..AlterPartitionReassignmentsResponse::default()
            }
        })
    }
}

impl HandleKafka for ListPartitionReassignmentsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let names = self.topics.as_ref().map(|topics| {
            let topics = topics.iter();
            topics.map(|topic| topic.name.clone()).collect()
        });
        call.translated::<Self, _>(m::MetadataRequest { topics: names }, move |result| {
            let Ok(metadata) = result else {
                return ListPartitionReassignmentsResponse {
                    error_code: UNKNOWN_SERVER_ERROR,
                    ..ListPartitionReassignmentsResponse::default()
                };
            };
            let is_requested = |topic: &str, partition: i32| match &self.topics {
                None => true,
                Some(topics) => topics.iter().any(|requested| {
                    requested.name == topic && requested.partition_indexes.contains(&partition)
                }),
            };
            let numbers = |nodes: &[NodeId]| nodes.iter().copied().map(node_number).collect();
            let topics = metadata.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.iter().filter_map(|partition| {
                    let partition_index = i32::try_from(partition.partition.get()).ok()?;
                    let is_wanted =
                        partition.is_moving() && is_requested(&topic.name, partition_index);
                    is_wanted.then(|| OngoingPartitionReassignment {
                        partition_index,
                        replicas: numbers(&partition.replicas),
                        adding_replicas: numbers(&partition.adding),
                        removing_replicas: numbers(&partition.removing),
                    })
                });
                OngoingTopicReassignment {
                    partitions: partitions.collect(),
                    name: topic.name,
                }
            });
            ListPartitionReassignmentsResponse {
                topics: topics
                    .filter(|topic| !topic.partitions.is_empty())
                    .collect(),
                ..ListPartitionReassignmentsResponse::default()
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elect_leaders_returns_different_errors_for_no_available_leader_and_election_not_needed() {
        let failed = ErrorCode::PreconditionFailed;
        for (error, is_preferred, was_settled, expected) in [
            (ErrorCode::None, true, false, None),
            (ErrorCode::None, true, true, Some(ELECTION_NOT_NEEDED)),
            (failed, true, false, Some(PREFERRED_LEADER_NOT_AVAILABLE)),
            (ErrorCode::None, false, false, None),
            (failed, false, true, Some(ELECTION_NOT_NEEDED)),
            (failed, false, false, Some(ELIGIBLE_LEADERS_NOT_AVAILABLE)),
        ] {
            let code = election_code(error, is_preferred, was_settled);
            assert_eq!(code, expected, "{error} {is_preferred} {was_settled}");
        }
    }
}
