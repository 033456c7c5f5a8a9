//! Membership in the cluster: its creation, and joining, draining and removing nodes.

use std::collections::BTreeSet;

use highwater_protocol::ids::{ClusterId, DirectoryId, NodeId};
use highwater_protocol::messages::{
    DrainNodeRequest, DrainNodeResponse, JoinClusterRequest, JoinClusterResponse,
    RemoveNodeRequest, RemoveNodeResponse,
};
use highwater_protocol::metadata_record::MetadataRecord;

use super::listeners::check_listeners;
use super::metadata_version::check_build;
use super::moves::{difference, replicas_without_move};
use super::{ControllerError, Decision, changes_of, protection};
use crate::metadata::image::{ClusterImage, PartitionImage, TopicImage};
use crate::placement::healing::replicas_left;
use crate::replication::partition_change::{PartitionChange, Standings};

/// Maximum number of nodes that have joined but never registered. An attacker who can reach a
/// broker can join nodes that do not exist, and the leader of the quorum spends time on trying to
/// reach each of them.
pub const NEWCOMERS_MAX: usize = 16;

/// Nodes that have joined but never registered.
pub fn newcomers(image: &ClusterImage) -> impl Iterator<Item = NodeId> + '_ {
    image
        .brokers()
        .filter(|(_, broker)| broker.registration.is_none())
        .map(|(node, _)| node)
}

/// Creates a cluster of one node, and returns the same as [`join_cluster`]. The caller chooses the
/// cluster id at random. The cluster uses the newest formats that the build of its first node
/// supports.
///
/// # Errors
/// [`ControllerError::ClusterExists`], or the reason why the node is refused.
pub fn create_cluster(
    image: &ClusterImage,
    cluster_id: ClusterId,
    first: &JoinClusterRequest,
) -> Result<Decision<JoinClusterResponse>, ControllerError> {
    if image.cluster_id().is_some() {
        return Err(ControllerError::ClusterExists);
    }
    let mut joined = joined(image, cluster_id, first)?;
    let version = first.metadata_versions.highest;
    joined.records.splice(
        0..0,
        [
            MetadataRecord::ClusterCreated { cluster_id },
            MetadataRecord::MetadataVersionRaised { version },
        ],
    );
    Ok(joined)
}

/// Decides about a node that wants to join. A directory that has joined before gets its id again, so that a
/// retry succeeds.
///
/// # Errors
/// [`ControllerError::NoCluster`]; or the requested id belongs to another directory, was removed, or differs
/// from the id that this directory has.
pub fn join_cluster(
    image: &ClusterImage,
    request: &JoinClusterRequest,
) -> Result<Decision<JoinClusterResponse>, ControllerError> {
    let cluster_id = image.cluster_id().ok_or(ControllerError::NoCluster)?;
    joined(image, cluster_id, request)
}

/// Refuses a node that wants to join and votes in the metadata quorum. A node joins when its data directory does not
/// say that it has joined: then the votes that it has cast and the entries that it has acknowledged are missing, too.
///
/// # Errors
/// [`ControllerError::VotesForgotten`]
pub fn check_no_voter(
    image: &ClusterImage,
    directory: DirectoryId,
    voters: &BTreeSet<NodeId>,
) -> Result<(), ControllerError> {
    let mut known = image.brokers();
    match known.find(|(node, broker)| broker.directory == directory && voters.contains(node)) {
        Some((node_id, _)) => Err(ControllerError::VotesForgotten { node_id }),
        None => Ok(()),
    }
}

fn joined(
    image: &ClusterImage,
    cluster_id: ClusterId,
    request: &JoinClusterRequest,
) -> Result<Decision<JoinClusterResponse>, ControllerError> {
    let directory = request.directory;
    let reply = |node_id| JoinClusterResponse {
        cluster_id,
        node_id,
        replaces: false,
    };
    let known = image
        .brokers()
        .find(|(_, broker)| broker.directory == directory)
        .map(|(id, _)| id);
    if let Some(node_id) = known {
        return match request.node_id {
            Some(wanted) if wanted != node_id => Err(ControllerError::DirectoryHasId {
                directory,
                node_id,
                wanted,
            }),
            _ => Ok(Decision::nothing(reply(node_id))),
        };
    }
    if newcomers(image).count() >= NEWCOMERS_MAX {
        return Err(ControllerError::TooManyNewcomers);
    }
    let node_id = request.node_id.unwrap_or_else(|| image.node_id_next());
    if image.was_removed(node_id) {
        return Err(ControllerError::NodeWasRemoved { node_id });
    }
    if let Some(other) = image.broker(node_id) {
        return Err(ControllerError::NodeIdTaken {
            node_id,
            directory: other.directory,
        });
    }
    check_build(image, &request.metadata_versions)?;
    check_listeners(&request.listeners)?;
    let joined = MetadataRecord::NodeJoined {
        node_id,
        directory,
        listeners: request.listeners.clone(),
        metadata_versions: request.metadata_versions.clone(),
    };
    Ok(Decision::one(joined, reply(node_id)))
}

/// Number of replicas on a node, including those that a move is adding or removing.
#[must_use]
pub fn replicas_on(image: &ClusterImage, node: NodeId) -> u32 {
    replicas_left(image, node)
}

/// Starts or ends the draining of a node. This only sets a flag: no new replicas are placed on a node with
/// the flag, and its replicas are moved away one by one.
///
/// # Errors
/// [`ControllerError::UnknownNode`].
pub fn drain_node(
    image: &ClusterImage,
    request: &DrainNodeRequest,
) -> Result<Decision<DrainNodeResponse>, ControllerError> {
    let node_id = request.node_id;
    let broker = image
        .broker(node_id)
        .ok_or(ControllerError::UnknownNode { node_id })?;
    let reply = DrainNodeResponse {
        replicas_left: replicas_on(image, node_id),
    };
    if broker.draining == request.drain {
        return Ok(Decision::nothing(reply));
    }
    let changed = broker.changed(node_id, |flags| flags.draining = request.drain);
    Ok(Decision::one(changed, reply))
}

/// Removes a node from the cluster. `is_alive`: the node has a session. An unfenced node counts as running,
/// too. Neither matters for a node without replicas that shuts down: it serves nothing, and cannot become active again
/// without a new registration.
///
/// With `force`, a node that still holds replicas loses them: it is removed from the replica lists of all
/// partitions that have other replicas, and a move that would add a replica on it is given up. If it has the
/// only replica of a partition, it stays in the list; that partition is lost and can only be deleted. It also
/// stays in the list of a partition with more replicas than the topic's stored replication factor, until healing
/// replaces it: nothing else records their number. The caller removes the node from the metadata quorum.
///
/// # Errors
/// [`ControllerError`] if the node is unknown, still runs, holds replicas and `force` is not set, or may have the only
/// copy of protected records.
pub fn remove_node(
    image: &ClusterImage,
    request: &RemoveNodeRequest,
    is_alive: bool,
) -> Result<Decision<RemoveNodeResponse>, ControllerError> {
    let node_id = request.node_id;
    if image.was_removed(node_id) {
        return Ok(Decision::nothing(RemoveNodeResponse { replicas_lost: 0 }));
    }
    let broker = image
        .broker(node_id)
        .ok_or(ControllerError::UnknownNode { node_id })?;
    let replicas = replicas_on(image, node_id);
    let has_left = broker.shutting_down && replicas == 0;
    if (is_alive || !broker.fenced) && !has_left {
        return Err(ControllerError::NodeRuns { node_id });
    }
    if replicas > 0 && !request.force {
        return Err(ControllerError::NodeHoldsReplicas { node_id, replicas });
    }
    protection::check_removal(image, node_id)?;
    let standings = Standings::of(image).without(node_id);
    let mut records = changes_of(image, |topic, _, partition| {
        without_replica(topic, partition, &standings, node_id)
    });
    records.push(MetadataRecord::NodeRemoved { node_id });
    Ok(Decision {
        records,
        reply: RemoveNodeResponse {
            replicas_lost: replicas,
        },
    })
}

/// Removes a node that joined and never registered. It has neither voted nor held replicas, so its id stays free: a
/// stranger who joins nodes that do not exist must not use up ids, and the node may join again.
#[must_use]
pub fn remove_newcomer(image: &ClusterImage, node_id: NodeId) -> Decision<bool> {
    match image.broker(node_id) {
        Some(broker) if broker.registration.is_none() => {
            let directory = broker.directory;
            Decision::one(MetadataRecord::NewcomerRemoved { node_id, directory }, true)
        }
        _ => Decision::nothing(false),
    }
}

fn without_replica(
    topic: &TopicImage,
    partition: &PartitionImage,
    standings: &Standings,
    node: NodeId,
) -> Option<PartitionImage> {
    let others = |list: &[NodeId]| difference(list, &[node]);
    if !partition.replicas.contains(&node) || others(&partition.replicas).is_empty() {
        return None;
    }
    let isr_min = topic.isr_min;
    let change = PartitionChange::new(partition, isr_min, standings);
    let has_extra = partition.lasting_replicas() > usize::from(topic.replicas);
    if has_extra && !partition.adding.contains(&node) && !partition.removing.contains(&node) {
        return change.lost(node).build();
    }
    let (replicas, adding, removing) = if partition.removing.contains(&node) {
        // The move would have removed this replica anyway, so the move goes on.
        (
            others(&partition.replicas),
            others(&partition.adding),
            others(&partition.removing),
        )
    } else if let Some(stay) = replicas_without_move(partition, isr_min) {
        // Go back to the replicas before the move: a move that ended with fewer replicas than wanted would be
        // worse than one that has to start again.
        let stay = others(&stay);
        if stay.is_empty() {
            (
                others(&partition.replicas),
                others(&partition.adding),
                partition.removing.clone(),
            )
        } else {
            (stay, Vec::new(), Vec::new())
        }
    } else {
        // The added replicas are needed. One old replica stays in place of the node, and the move goes on: with all
        // of them the partition would seem to have a higher replication factor.
        let mut removing = partition.removing.clone();
        removing.sort_by_key(|old| (partition.isr.contains(old), partition.elr.contains(old)));
        removing.pop();
        let adding = if removing.is_empty() {
            Vec::new()
        } else {
            others(&partition.adding)
        };
        let in_order = partition.removing.iter().copied();
        let removing = in_order.filter(|old| removing.contains(old)).collect();
        (others(&partition.replicas), adding, removing)
    };
    change.replicas(replicas, adding, removing).build()
}

#[cfg(test)]
#[path = "nodes_tests.rs"]
mod tests;
