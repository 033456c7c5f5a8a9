//! Elections on request: of preferred leaders, of a given leader, and unclean ones.
//!
//! An unclean election may lose committed records. So an operator must name its partitions, which must have no leader and no
//! protected records. It elects the longest log, and does not take place while an active replica has not reported its log.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    PartitionsOfTopic, ReplicaLogsResponse, TopicPartition, TopicResult,
};

use super::{ControllerError, Decision, changes_of, partition_of, protection, topic};
use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::replication::partition_change::{Election, PartitionChange, Standings};

/// The leader to elect.
#[derive(Debug, Clone, Copy)]
pub enum Elect<'a> {
    /// The first replica, if it is in sync.
    Preferred,
    /// This node, if it is in sync.
    Node(NodeId),
    /// Where no complete replica can lead: the replicas with the longest logs, found by [`choose_winners`].
    /// Committed records may be lost.
    Unclean(&'a BTreeMap<(TopicId, PartitionId), LongestLog>),
}

/// Which replica of a partition has the longest log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LongestLog {
    /// This one.
    Of(NodeId),
    /// This active replica has not reported its log, which may be longer than all others.
    Unknown(NodeId),
}

/// Decides about elections. The reply has one result for each requested partition, in the same order.
/// `partitions: None` means all partitions; the reply then has only those whose leader changes.
///
/// # Errors
/// [`ControllerError::UncleanNeedsPartitions`]. An error that concerns a single partition is in its result.
pub fn elect_leaders(
    image: &ClusterImage,
    elect: Elect<'_>,
    partitions: Option<&[TopicPartition]>,
) -> Result<Decision<Vec<TopicResult>>, ControllerError> {
    let standings = Standings::of(image);
    let mut records = Vec::new();
    let mut results = Vec::new();
    let Some(partitions) = partitions else {
        if matches!(elect, Elect::Unclean(_)) {
            return Err(ControllerError::UncleanNeedsPartitions);
        }
        records = changes_of(image, |topic, index, partition| {
            let after = elected(topic, index, partition, elect, &standings).ok()??;
            results.push(result(topic.name.as_str(), index, None));
            Some(after)
        });
        return Ok(Decision::new(records, results));
    };
    let mut seen = std::collections::BTreeSet::new();
    for requested in partitions {
        let index = requested.partition;
        let outcome = topic(image, &requested.topic).and_then(|topic| {
            let partition = partition_of(topic, index)?;
            if !seen.insert((topic.id, index)) {
                return Ok(None);
            }
            let after = elected(topic, index, partition, elect, &standings)?;
            Ok(after.map(|after| after.record(topic.id, index)))
        });
        let error = outcome.map(|record| records.extend(record)).err();
        results.push(result(&requested.topic, index, error));
    }
    Ok(Decision::new(records, results))
}

/// Gives partitions the leaders that balancing chose. The reply is the number of partitions whose leader
/// changes. Partitions that no longer exist, or whose chosen leader cannot lead now, are skipped.
#[must_use]
pub fn elect_nodes(
    image: &ClusterImage,
    chosen: &BTreeMap<(TopicId, PartitionId), NodeId>,
) -> Decision<usize> {
    let standings = Standings::of(image);
    let mut records = Vec::new();
    for ((topic_id, index), node) in chosen {
        if let Some(topic) = image.topic_by_id(*topic_id)
            && let Some(now) = topic.partition(*index)
            && let Ok(Some(after)) = elected(topic, *index, now, Elect::Node(*node), &standings)
        {
            records.push(after.record(*topic_id, *index));
        }
    }
    let reply = records.len();
    Decision { records, reply }
}

fn elected(
    topic: &TopicImage,
    index: PartitionId,
    partition: &PartitionImage,
    elect: Elect<'_>,
    standings: &Standings,
) -> Result<Option<PartitionImage>, ControllerError> {
    let change = PartitionChange::new(partition, topic.isr_min, standings);
    let (wanted, election) = match elect {
        Elect::Preferred => (partition.replicas.first().copied(), Election::Preferred),
        Elect::Node(node) => (Some(node), Election::Node(node)),
        Elect::Unclean(winners) => {
            if partition.leader.is_some() || !partition.isr.is_empty() {
                return Err(ControllerError::CleanLeader);
            }
            protection::check_records(topic, "an unclean election")?;
            let winner = winners.get(&(topic.id, index));
            let winner = match *winner.ok_or(ControllerError::NoCandidate)? {
                LongestLog::Of(node) => node,
                LongestLog::Unknown(node_id) => {
                    return Err(ControllerError::LogNotReported { node_id });
                }
            };
            let after = change.election(Election::Unclean(winner)).build();
            return match after {
                Some(after) if after.leader.is_some() => Ok(Some(after)),
                _ => Err(ControllerError::NoCandidate),
            };
        }
    };
    let wanted = wanted.ok_or(ControllerError::NoCandidate)?;
    if partition.leader == Some(wanted) {
        return Ok(None);
    }
    change
        .election(election)
        .build()
        .filter(|after| after.leader == Some(wanted))
        .map(Some)
        .ok_or(ControllerError::CannotLead { node_id: wanted })
}

/// The entry about a partition in a reply.
pub(super) fn result(
    topic: &str,
    partition: PartitionId,
    error: Option<ControllerError>,
) -> TopicResult {
    TopicResult {
        name: format!("{topic}/{partition}"),
        error: error
            .as_ref()
            .map_or(ErrorCode::None, ControllerError::code),
        message: error.map(|error| error.to_string()),
    }
}

/// The brokers whose logs must be compared before an unclean election of these partitions: all active
/// replicas of those that have no leader. Partitions that do not exist are left out.
#[must_use]
pub fn replicas_to_ask(
    image: &ClusterImage,
    partitions: &[TopicPartition],
) -> BTreeMap<NodeId, Vec<PartitionsOfTopic>> {
    let standings = Standings::of(image);
    let mut requested: BTreeMap<NodeId, BTreeMap<TopicId, Vec<PartitionId>>> = BTreeMap::new();
    for wanted in partitions {
        let Some(topic) = image.topic(&wanted.topic) else {
            continue;
        };
        let Some(partition) = topic.partition(wanted.partition) else {
            continue;
        };
        if partition.leader.is_some() {
            continue;
        }
        for node in &partition.replicas {
            if standings.is_active(*node) {
                let list = requested
                    .entry(*node)
                    .or_default()
                    .entry(topic.id)
                    .or_default();
                if !list.contains(&wanted.partition) {
                    list.push(wanted.partition);
                }
            }
        }
    }
    requested
        .into_iter()
        .map(|(node, topics)| {
            let topics = topics
                .into_iter()
                .map(|(topic_id, partitions)| PartitionsOfTopic {
                    topic_id,
                    partitions,
                })
                .collect();
            (node, topics)
        })
        .collect()
}

/// For each of these partitions, the replica with the longest log: the highest epoch of the last batch, then the
/// highest log end. Of equal logs it is the first in replica order, but suspect ones come last. All active replicas must have
/// reported their logs, because records that only the missing one has would be lost. A report of an earlier incarnation of a
/// broker does not count. Partitions without an active replica whose log is usable are left out.
#[must_use]
pub fn choose_winners(
    image: &ClusterImage,
    partitions: &[TopicPartition],
    responses: &BTreeMap<NodeId, ReplicaLogsResponse>,
) -> BTreeMap<(TopicId, PartitionId), LongestLog> {
    type Length = (Option<LeaderEpoch>, Offset, bool);
    // `None`: the replica has no usable log.
    let mut logs: BTreeMap<(TopicId, PartitionId, NodeId), Option<Length>> = BTreeMap::new();
    for (node, response) in responses {
        if image.broker(*node).and_then(BrokerImage::epoch) != Some(response.broker_epoch) {
            continue;
        }
        for log in &response.logs {
            // A suspect log knows no high watermark. As the leader it would pass its wrong start on to the intact logs.
            let length = (log.last_epoch, log.end, log.high_watermark > Offset::ZERO);
            let length = (log.error == ErrorCode::None).then_some(length);
            logs.insert((log.topic_id, log.partition, *node), length);
        }
    }
    let standings = Standings::of(image);
    let mut winners = BTreeMap::new();
    for requested in partitions {
        let Some(topic) = image.topic(&requested.topic) else {
            continue;
        };
        let Some(partition) = topic.partition(requested.partition) else {
            continue;
        };
        let mut longest: Option<(Length, NodeId)> = None;
        let mut silent = None;
        for node in &partition.replicas {
            match logs.get(&(topic.id, requested.partition, *node)) {
                // The first of equal logs stays.
                Some(Some(length)) if longest.is_none_or(|(known, _)| *length > known) => {
                    longest = Some((*length, *node));
                }
                Some(_) => {}
                None if standings.is_active(*node) => silent = silent.or(Some(*node)),
                None => {}
            }
        }
        let found = silent
            .map(LongestLog::Unknown)
            .or(longest.map(|(_, node)| LongestLog::Of(node)));
        if let Some(found) = found {
            winners.insert((topic.id, requested.partition), found);
        }
    }
    winners
}

#[cfg(test)]
#[path = "election_tests.rs"]
mod tests;
