//! How fast the replicas that moves add may be copied.
//!
//! Followers enforce both kinds of throttle, because they decide what to fetch. The rate of a leader is divided evenly among
//! the brokers that copy from it.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{MoveThrottle, ThrottleKind};
use highwater_protocol::metadata_record::MetadataRecord;

use crate::metadata::image::{BrokerImage, ClusterImage};

/// The throttles that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Throttles {
    /// By node and kind.
    all: BTreeMap<(Option<NodeId>, u8), MoveThrottle>,
}

impl Throttles {
    /// Those for every broker first, then by node.
    pub fn all(&self) -> impl Iterator<Item = &MoveThrottle> {
        self.all.values()
    }

    /// The rate that is set for exactly this node, or with `None` for every broker.
    #[must_use]
    pub fn stored(&self, node_id: Option<NodeId>, kind: ThrottleKind) -> Option<u64> {
        self.all.get(&(node_id, kind as u8))?.bytes_per_second
    }

    fn in_force(&self, node_id: NodeId, kind: ThrottleKind) -> Option<u64> {
        let own = self.stored(Some(node_id), kind);
        own.or_else(|| self.stored(None, kind))
    }

    pub(crate) fn set(&mut self, throttle: &MoveThrottle) {
        let key = (throttle.node_id, throttle.kind as u8);
        match throttle.bytes_per_second {
            Some(_) => self.all.insert(key, throttle.clone()),
            None => self.all.remove(&key),
        };
    }

    pub(crate) fn forget(&mut self, node_id: NodeId) {
        self.all.retain(|(of, _), _| *of != Some(node_id));
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let all = self.all().cloned();
        all.map(|throttle| MetadataRecord::ThrottleChanged { throttle })
    }
}

/// The bytes per second that a follower may fetch for moves; `None`: no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MoveRates {
    /// From all leaders together.
    pub total: Option<u64>,
    /// From one leader.
    pub from_leader: Option<u64>,
}

impl MoveRates {
    /// The rates of a follower at a leader. Looks at every partition if the leader has a throttle.
    #[must_use]
    pub fn of(image: &ClusterImage, follower: NodeId, leader: NodeId) -> Self {
        let throttles = image.throttles();
        let of_leader = throttles.in_force(leader, ThrottleKind::Leader);
        Self {
            total: throttles.in_force(follower, ThrottleKind::Follower),
            from_leader: of_leader.map(|rate| rate.div_ceil(copying_from(image, leader).max(1))),
        }
    }
}

/// The number of active brokers that copy new replicas from this leader.
fn copying_from(image: &ClusterImage, leader: NodeId) -> u64 {
    let mut copying = BTreeSet::new();
    for partition in image.all_partitions() {
        if partition.leader == Some(leader) {
            let adding = partition.adding.iter().copied();
            copying.extend(adding.filter(|node| !partition.isr.contains(node)));
        }
    }
    copying.retain(|node: &NodeId| image.broker(*node).is_some_and(BrokerImage::is_active));
    copying.len() as u64
}
