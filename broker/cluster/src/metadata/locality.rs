//! Where a consumer is, as the broker that it asks sees it (KIP-392).

use highwater_protocol::ids::NodeId;

use crate::metadata::image::{BrokerImage, ClusterImage};

/// The rack of a consumer, compared with those of the brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Locality {
    /// The consumer names no rack, and reads from leaders.
    Unknown,
    /// It is in the rack of this broker, which also serves it as a follower.
    SameRack,
    /// It is in another rack, and may be sent to these brokers there.
    OtherRack(Vec<NodeId>),
}

impl Locality {
    /// The locality of a consumer that asks the broker `node`. `may_serve` selects the brokers that it may be sent to.
    #[must_use]
    pub fn of(
        image: &ClusterImage,
        node: NodeId,
        rack: &str,
        may_serve: impl Fn(&BrokerImage) -> bool,
    ) -> Self {
        if rack.is_empty() {
            return Self::Unknown;
        }
        let is_in_rack = |broker: &BrokerImage| broker.rack() == Some(rack);
        if image.broker(node).is_some_and(is_in_rack) {
            return Self::SameRack;
        }
        let brokers = image.brokers();
        let nearby = brokers.filter(|(_, broker)| is_in_rack(broker) && may_serve(broker));
        Self::OtherRack(nearby.map(|(id, _)| id).collect())
    }
}
