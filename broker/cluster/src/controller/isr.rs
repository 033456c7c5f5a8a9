//! Decisions about the in-sync replicas that leaders propose (KIP-497, KIP-903).
//!
//! A proposal is accepted only from the leader, in the present leader epoch and partition epoch. Every member must have its present
//! broker epoch. Unlike in Kafka, no value skips that check.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AlterPartitionTopicResult, IsrDecision,
    IsrProposal,
};

use super::{ControllerError, Decision, registered_broker};
use crate::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use crate::mutant::{Mutant, mutate};
use crate::replication::partition_change::{PartitionChange, Standings};

/// Decides about the proposals of one leader: a single decision for all of them, with a response for each.
///
/// A proposal is accepted only if it is based on the current state of the partition, and only if each member
/// is still the incarnation that proved its progress. If the proposal completes a move, the same change ends
/// the move, or hands the leadership over to a replica that stays. The response has the state afterwards; with an error it has
/// the current state, so that the leader learns what it missed.
///
/// A leader that is shutting down and could not hand over may still add replicas to the ISR: the first of
/// them takes over at once.
///
/// # Errors
/// [`ControllerError::UnknownNode`], [`ControllerError::StaleBrokerEpoch`]: none of the proposals was
/// examined.
pub fn alter_partition(
    image: &ClusterImage,
    request: &AlterPartitionRequest,
) -> Result<Decision<AlterPartitionResponse>, ControllerError> {
    registered_broker(image, request.node_id, request.broker_epoch)?;
    let standings = Standings::of(image);
    let mut changed: BTreeMap<(TopicId, PartitionId), PartitionImage> = BTreeMap::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for requested in &request.topics {
        let topic = image.topic_by_id(requested.topic_id);
        let mut decisions = Vec::with_capacity(requested.partitions.len());
        for proposal in &requested.partitions {
            let key = (requested.topic_id, proposal.partition);
            let Some(topic) = topic else {
                decisions.push(unknown(proposal, ErrorCode::UnknownTopicId));
                continue;
            };
            let now = changed
                .get(&key)
                .or_else(|| topic.partition(proposal.partition));
            let Some(now) = now else {
                decisions.push(unknown(proposal, ErrorCode::UnknownTopicOrPartition));
                continue;
            };
            match decide(image, topic, now, request.node_id, proposal, &standings) {
                Ok(Some(after)) => {
                    decisions.push(isr_decision(proposal, ErrorCode::None, &after));
                    changed.insert(key, after);
                }
                Ok(None) => decisions.push(isr_decision(proposal, ErrorCode::None, now)),
                Err(error) => decisions.push(isr_decision(proposal, error, now)),
            }
        }
        topics.push(AlterPartitionTopicResult {
            topic_id: requested.topic_id,
            partitions: decisions,
        });
    }
    Ok(Decision {
        records: changed
            .iter()
            .map(|((topic, index), after)| after.record(*topic, *index))
            .collect(),
        reply: AlterPartitionResponse { topics },
    })
}

/// The order of the checks determines the error, and the error determines what the leader does next. A leader
/// that is ahead of this controller must not be told that it is wrong, and one that is behind must not be
/// told to retry.
fn decide(
    image: &ClusterImage,
    topic: &TopicImage,
    now: &PartitionImage,
    proposer: NodeId,
    proposal: &IsrProposal,
    standings: &Standings,
) -> Result<Option<PartitionImage>, ErrorCode> {
    if proposal.leader_epoch > now.leader_epoch || proposal.partition_epoch > now.partition_epoch {
        return Err(ErrorCode::NotController);
    }
    if proposal.leader_epoch < now.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if now.leader != Some(proposer) {
        return Err(ErrorCode::InvalidRequest);
    }
    if proposal.partition_epoch < now.partition_epoch {
        return Err(ErrorCode::StalePartitionEpoch);
    }
    let isr: BTreeSet<NodeId> = proposal.isr.iter().map(|member| member.node_id).collect();
    if isr.len() != proposal.isr.len()
        || !isr.contains(&proposer)
        || isr.iter().any(|node| !now.replicas.contains(node))
    {
        return Err(ErrorCode::InvalidRequest);
    }
    // Recovery ends once and for all: a proposal can end it, but not begin it again.
    let is_recovering = now.recovering && !proposal.recovered;
    if is_recovering && isr.len() > 1 {
        return Err(ErrorCode::InvalidRequest);
    }
    for member in &proposal.isr {
        let node = member.node_id;
        let is_same_incarnation = mutate!(
            image.broker(node).and_then(BrokerImage::epoch) == Some(member.broker_epoch),
            BrokerEpochIgnored => true
        );
        let may = standings.is_active(node) || (node == proposer && standings.is_up(node));
        if !is_same_incarnation || !may {
            return Err(ErrorCode::IneligibleReplica);
        }
    }
    // By proposing the current state, a leader makes sure that no older proposal is accepted any more.
    let is_present = isr.len() == now.isr.len() && now.isr.iter().all(|node| isr.contains(node));
    let change = PartitionChange::new(now, topic.isr_min, standings)
        .isr(isr)
        .confirmed();
    let change = if is_present { change.forced() } else { change };
    let change = if proposal.recovered {
        change.recovered()
    } else {
        change
    };
    Ok(change.build())
}

fn unknown(proposal: &IsrProposal, error: ErrorCode) -> IsrDecision {
    isr_decision(proposal, error, &PartitionImage::default())
}

fn isr_decision(proposal: &IsrProposal, error: ErrorCode, state: &PartitionImage) -> IsrDecision {
    IsrDecision {
        partition: proposal.partition,
        error,
        leader: state.leader,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: state.isr.clone(),
    }
}

#[cfg(test)]
#[path = "isr_tests.rs"]
mod tests;
