//! Setting and removing throttles of moves.

use highwater_protocol::messages::{AlterThrottlesRequest, AlterThrottlesResponse};
use highwater_protocol::metadata_record::MetadataRecord;

use super::acls::{CHANGED_MAX, invalid};
use super::{ControllerError, Decision};
use crate::metadata::image::{BrokerImage, ClusterImage};

/// Sets and removes throttles, all or none. Removing one that is not set succeeds for every node:
/// Kafka's tools remove all of them after each move.
///
/// # Errors
/// [`ControllerError::InvalidRule`], [`ControllerError::UnknownNode`].
pub fn alter_throttles(
    image: &ClusterImage,
    request: &AlterThrottlesRequest,
) -> Result<Decision<AlterThrottlesResponse>, ControllerError> {
    if request.throttles.len() > CHANGED_MAX {
        return Err(invalid(format!(
            "more than {CHANGED_MAX} throttles: send several requests"
        )));
    }
    let mut throttles = image.throttles().clone();
    let mut records = Vec::new();
    for throttle in &request.throttles {
        if throttles.stored(throttle.node_id, throttle.kind) == throttle.bytes_per_second {
            continue;
        }
        // The id of a node that has never registered may go to another one.
        if let Some(node_id) = throttle.node_id
            && image.broker(node_id).and_then(BrokerImage::epoch).is_none()
        {
            return Err(ControllerError::UnknownNode { node_id });
        }
        throttles.set(throttle);
        let throttle = throttle.clone();
        records.push(MetadataRecord::ThrottleChanged { throttle });
    }
    // Cannot truncate: at most CHANGED_MAX.
    let reply = AlterThrottlesResponse {
        changed: records.len() as u32,
    };
    if request.validate_only {
        records.clear();
    }
    Ok(Decision { records, reply })
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::MoveThrottle;
    use highwater_protocol::messages::ThrottleKind::{self, Follower, Leader};

    use super::super::test_cluster::{TestCluster, node, replay};
    use super::*;
    use crate::metadata::throttles::MoveRates;

    fn change(id: Option<u32>, kind: ThrottleKind, rate: Option<u64>) -> AlterThrottlesRequest {
        AlterThrottlesRequest {
            throttles: vec![MoveThrottle {
                node_id: id.map(node),
                kind,
                bytes_per_second: rate,
            }],
            validate_only: false,
        }
    }

    fn alter(cluster: &mut TestCluster, request: &AlterThrottlesRequest) -> u32 {
        let decision = alter_throttles(&cluster.image, request);
        cluster.apply(decision).changed
    }

    #[test]
    fn a_reassignment_throttle_persists_until_it_is_deleted_or_its_broker_is_removed() {
        let mut cluster = TestCluster::of(3);
        let total =
            |cluster: &TestCluster, id| MoveRates::of(&cluster.image, node(id), node(1)).total;
        let mut own = change(Some(3), Follower, Some(10));
        own.validate_only = true;
        assert_eq!(alter(&mut cluster, &own), 1);
        assert_eq!(total(&cluster, 3), None);
        own.validate_only = false;
        assert_eq!(alter(&mut cluster, &own), 1);
        assert_eq!(alter(&mut cluster, &own), 0);
        alter(&mut cluster, &change(None, Follower, Some(5)));
        assert_eq!([2, 3].map(|id| total(&cluster, id)), [Some(5), Some(10)]);
        let restored = replay(&cluster.image.snapshot());
        assert_eq!(restored.throttles(), cluster.image.throttles());

        alter(&mut cluster, &change(None, Follower, None));
        let throttle = own.throttles.remove(0);
        cluster.apply_records(vec![
            MetadataRecord::NodeRemoved { node_id: node(3) },
            MetadataRecord::ThrottleChanged { throttle },
        ]);
        assert_eq!(cluster.image.throttles().all().count(), 0);
    }

    #[test]
    fn removing_a_reassignment_throttle_is_a_no_op_for_an_unknown_node() {
        let cluster = TestCluster::of(1);
        let image = &cluster.image;
        assert!(alter_throttles(image, &change(Some(9), Leader, Some(1))).is_err());
        let removed = alter_throttles(image, &change(Some(9), Leader, None));
        assert!(removed.unwrap().records.is_empty());
    }

    #[test]
    fn a_leader_throttle_is_split_among_the_brokers_that_are_catching_up() {
        let mut cluster = TestCluster::of(3).with_topic("t", &[1], 1);
        alter(&mut cluster, &change(Some(1), Leader, Some(1000)));
        let share = |cluster: &TestCluster, leader| {
            MoveRates::of(&cluster.image, node(3), node(leader)).from_leader
        };
        cluster.move_to("t", &[1, 2, 3]);
        assert_eq!([1, 2].map(|id| share(&cluster, id)), [Some(500), None]);
        cluster.alter("t", &[1, 2]);
        assert_eq!(share(&cluster, 1), Some(1000));
    }
}
