//! Another data directory takes over a node id: a new disk, or an old one that comes back after it was replaced.
//!
//! It must be at the address at which the brokers reach the node, so a second broker that has the id by mistake replaces
//! nobody. And the node's present directory must not be needed any more: it may only have failed to mount.
//!
//! A directory that returns may have the last copy of records itself, so it does not wait for the other replicas of a partition. Its
//! logs count as incomplete, and can win only an unclean election.
//!
//! The replacement is committed before the directory takes part in the quorum. So every later majority has a voter that knows of
//! it, and that sends no Raft message to the replaced directory.

use highwater_protocol::ids::{BrokerEpoch, IncarnationId, NodeId, StartNumber};
use highwater_protocol::messages::{
    JoinClusterRequest, JoinClusterResponse, Listener, ListenerSecurity,
};
use highwater_protocol::metadata_record::MetadataRecord;

use super::listeners::check_listeners;
use super::metadata_version::check_build;
use super::{ControllerError, Decision, changes_of};
use crate::metadata::image::{ClusterImage, PartitionImage};
use crate::placement::reassignment::{origin_of, partitions_of};
use crate::replication::partition_change::{PartitionChange, Standings};

/// An error names this many partitions.
const NAMED_MAX: usize = 3;

/// Decides about a joining directory that may replace that of a registered node. The reply is `None`, and nothing changes, if it
/// is at the place of no node. Otherwise the node is registered with this directory, without a process, and none of its replicas
/// counts as complete. A repeated request has the same effect.
///
/// `new_epoch` must be larger than every earlier broker epoch.
///
/// # Errors
/// The node cannot be replaced yet, or not by this broker.
pub fn replace_directory(
    image: &ClusterImage,
    request: &JoinClusterRequest,
    new_epoch: BrokerEpoch,
    has_session: &dyn Fn(NodeId) -> bool,
) -> Result<Decision<Option<JoinClusterResponse>>, ControllerError> {
    let Some((cluster_id, node_id)) = image.cluster_id().zip(former_self(image, request)) else {
        return Ok(Decision::nothing(None));
    };
    let broker = image.broker(node_id);
    let Some((broker, life)) = broker.and_then(|one| Some((one, one.registration.as_ref()?)))
    else {
        return Ok(Decision::nothing(None));
    };
    check_build(image, &request.metadata_versions)?;
    check_listeners(&request.listeners)?;
    if !broker.fenced || has_session(node_id) {
        return Err(ControllerError::FormerDirectoryActive { node_id });
    }
    check_dispensable(image, node_id, request.returns)?;
    let mut records = vec![MetadataRecord::BrokerRegistered {
        node_id,
        broker_epoch: new_epoch,
        directory: request.directory,
        // No process has this incarnation, and every start follows this one.
        incarnation: IncarnationId::from_bytes(request.directory.into_bytes()),
        start: StartNumber::new(0),
        listeners: request.listeners.clone(),
        rack: life.rack.clone(),
        version: life.version.clone(),
        metadata_versions: request.metadata_versions.clone(),
    }];
    let standings = Standings::of(image).without(node_id);
    records.extend(changes_of(image, |topic, _, partition| {
        if !partition.isr.contains(&node_id) && !partition.elr.contains(&node_id) {
            return None;
        }
        let change = PartitionChange::new(partition, topic.isr_min, &standings);
        change.out_of_sync(node_id).lost(node_id).build()
    }));
    let reply = JoinClusterResponse {
        cluster_id,
        node_id,
        replaces: false,
    };
    Ok(Decision::new(records, Some(reply)))
}

/// The node that has this directory already, or else the only one at its address.
fn former_self(image: &ClusterImage, request: &JoinClusterRequest) -> Option<NodeId> {
    let is_wanted = |node: &NodeId| request.node_id.is_none_or(|wanted| wanted == *node);
    let mut brokers = image.brokers();
    if let Some((node, _)) = brokers.find(|(_, broker)| broker.directory == request.directory) {
        return Some(node).filter(is_wanted);
    }
    let address = peer_address(&request.listeners);
    let mut there = image
        .brokers()
        .filter(|(node, broker)| is_wanted(node) && peer_address(broker.listeners()) == address);
    let (node, _) = there.next()?;
    there.next().is_none().then_some(node)
}

/// Where other brokers connect.
fn peer_address(listeners: &[Listener]) -> Option<(&str, u16)> {
    let mut all = listeners.iter();
    let secured = all.find(|one| one.security == ListenerSecurity::MutualTls);
    let at = secured.or_else(|| listeners.iter().find(|one| one.name == Listener::CLIENTS))?;
    Some((&at.host, at.port))
}

/// Checks that the other brokers have all that a fenced node has acknowledged.
fn check_dispensable(
    image: &ClusterImage,
    node_id: NodeId,
    returns: bool,
) -> Result<(), ControllerError> {
    let mut needed = partitions_of(image).filter(|(_, _, one)| needs(one, node_id, returns));
    let first = needed.by_ref().take(NAMED_MAX);
    let first: Vec<String> = first
        .map(|(topic, index, _)| format!("{}/{index}", topic.name))
        .collect();
    if first.is_empty() {
        return Ok(());
    }
    let partitions = match needed.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    };
    Err(ControllerError::FormerDirectoryNeeded {
        node_id,
        partitions,
    })
}

/// A leader has every committed record. Another eligible replica is not enough, because its disk may be lost, too. An only
/// replica leads again without an election, so not even a directory that returns may take its place.
fn needs(partition: &PartitionImage, node: NodeId, returns: bool) -> bool {
    let complete = [&partition.isr, &partition.elr, &partition.last_known_elr];
    let was_complete = complete.into_iter().any(|nodes| nodes.contains(&node));
    partition.leader.is_none() && ((was_complete && !returns) || origin_of(partition).eq([node]))
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::messages::{RegisterBrokerRequest, SessionEnd};

    use super::super::test_cluster::{TestCluster, directory, join, node};
    use super::*;

    type Decided = Result<Decision<Option<JoinClusterResponse>>, ControllerError>;

    /// A new directory at the address of broker `place`.
    fn new_at(place: u32, wanted: Option<u32>) -> JoinClusterRequest {
        JoinClusterRequest {
            directory: directory(77),
            ..join(place, wanted)
        }
    }

    fn decide(cluster: &mut TestCluster, request: &JoinClusterRequest) -> Decided {
        let epoch = cluster.new_epoch();
        replace_directory(&cluster.image, request, epoch, &|_| false)
    }

    fn replace(cluster: &mut TestCluster, request: &JoinClusterRequest) {
        let decided = decide(cluster, request);
        let replaced = cluster.apply(decided).unwrap().node_id;
        let broker = cluster.image.broker(replaced).unwrap();
        assert_eq!(broker.directory, request.directory);
    }

    fn reason_to_wait(cluster: &mut TestCluster) -> String {
        let refused = decide(cluster, &new_at(1, Some(1))).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::Busy);
        refused.to_string()
    }

    #[test]
    fn a_new_directory_replaces_a_node_only_at_the_address_of_that_node() {
        let mut cluster = TestCluster::of(3);
        cluster.fence(1);
        let mut replaced = |request| {
            let reply = decide(&mut cluster, &request).unwrap().reply;
            reply.map(|reply| reply.node_id)
        };
        assert_eq!(replaced(new_at(1, Some(1))), Some(node(1)));
        assert_eq!(replaced(new_at(1, None)), Some(node(1)));
        assert_eq!(replaced(new_at(9, Some(1))), None, "another address");
        assert_eq!(replaced(new_at(1, Some(4))), None, "another node id");
        let of_another_node = JoinClusterRequest {
            directory: directory(2),
            ..join(1, Some(1))
        };
        assert_eq!(replaced(of_another_node), None);
    }

    #[test]
    fn a_new_directory_waits_until_the_old_one_is_fenced_and_has_no_session() {
        let mut cluster = TestCluster::of(3);
        assert!(reason_to_wait(&mut cluster).contains("still active"));
        cluster.fence(1);
        let epoch = cluster.new_epoch();
        let decided = replace_directory(&cluster.image, &new_at(1, None), epoch, &|_| true);
        assert!(decided.unwrap_err().to_string().contains("still active"));
    }

    #[test]
    fn a_new_directory_waits_while_the_old_one_may_have_the_last_copy_of_a_record() {
        let mut cluster = TestCluster::of(3).with_topic("pair", &[1, 2], 1);
        cluster.fence(2);
        cluster.fence(1);
        cluster.start(2, SessionEnd::Clean);
        assert!(reason_to_wait(&mut cluster).contains("records of pair/0:"));
        cluster.unfence(1);
        for name in ["a", "b", "c", "d"] {
            cluster.topic(name, &[1], 1);
        }
        cluster.fence(1);
        assert!(reason_to_wait(&mut cluster).contains(" and 2 more:"));
    }

    #[test]
    fn a_directory_that_returns_waits_only_for_sole_replicas_and_leads_only_after_an_unclean_election()
     {
        let mut request = join(1, Some(1));
        request.returns = true;
        let come_back = |cluster: &mut TestCluster| {
            let epoch = cluster.new_epoch();
            replace_directory(&cluster.image, &request, epoch, &|_| false)
        };
        let mut cluster = TestCluster::of(3).with_topic("pair", &[1, 2], 1);
        cluster.fence(2);
        cluster.fence(1);
        assert!(reason_to_wait(&mut cluster).contains("records of pair/0:"));
        let decided = come_back(&mut cluster);
        cluster.apply(decided);
        cluster.start(1, SessionEnd::Unclean);
        assert_eq!(cluster.partition("pair").leader, None);
        cluster.elect_unclean("pair", 1);
        assert_eq!(cluster.partition("pair").leader, Some(node(1)));

        cluster.topic("single", &[1], 1);
        cluster.fence(1);
        let refused = come_back(&mut cluster).unwrap_err().to_string();
        assert!(refused.contains("records of single/0:"), "{refused}");
    }

    #[test]
    fn a_partition_without_a_leader_does_not_hold_up_the_replacement_of_a_replica_that_was_behind()
    {
        let mut cluster = TestCluster::of(3).with_topic("pair", &[1, 2], 1);
        cluster.fence(1);
        cluster.fence(2);
        replace(&mut cluster, &new_at(1, None));
    }

    #[test]
    fn no_replica_of_a_directory_that_takes_over_is_eligible_before_it_has_caught_up() {
        let mut cluster = TestCluster::of(3).with_topic("synced", &[1, 2], 2);
        let is_eligible = |cluster: &TestCluster| {
            let partition = cluster.partition("synced");
            partition.isr.contains(&node(1)) || partition.elr.contains(&node(1))
        };
        let old = cluster.register_request(1, SessionEnd::Clean, &[]);
        cluster.fence(1);
        assert!(is_eligible(&cluster));
        let new = new_at(1, Some(1));
        for _ in 0..2 {
            replace(&mut cluster, &new);
            assert!(!is_eligible(&cluster));
        }
        let first_start = RegisterBrokerRequest {
            directory: new.directory,
            start: StartNumber::FIRST,
            last_broker_epoch: None,
            ..cluster.register_request(1, SessionEnd::Unclean, &[])
        };
        cluster.register_with(&first_start);
        cluster.unfence(1);
        cluster.alter("synced", &[2, 1]);
        cluster.fence(1);
        assert!(is_eligible(&cluster));

        // The old disk comes back, with the proof of an orderly stop.
        let epoch = cluster.new_epoch();
        let refused = cluster.registration(&old, epoch).unwrap_err();
        assert!(matches!(refused, ControllerError::WrongDirectory { .. }));
        replace(&mut cluster, &join(1, Some(1)));
        cluster.register_with(&old);
        assert!(!is_eligible(&cluster));
    }
}
