//! Failure domains: which nodes are likely to fail together.

use std::collections::BTreeMap;

use highwater_protocol::ids::NodeId;

use crate::metadata::image::ClusterImage;

/// The nodes of a rack are one failure domain. A node without a rack is a domain of its own.
#[derive(Debug, Clone)]
pub(crate) struct FailureDomains {
    of: BTreeMap<NodeId, usize>,
    count: usize,
}

impl FailureDomains {
    pub(crate) fn of(image: &ClusterImage) -> Self {
        let mut racks: BTreeMap<&str, usize> = BTreeMap::new();
        let mut of = BTreeMap::new();
        let mut count = 0;
        for (id, broker) in image.brokers() {
            let domain = match broker.rack() {
                Some(rack) => *racks.entry(rack).or_insert(count),
                None => count,
            };
            count = count.max(domain + 1);
            of.insert(id, domain);
        }
        Self { of, count }
    }

    /// Number of domains. They are numbered from 0.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The domain of a node; `None` if the node is not in the cluster.
    pub(crate) fn domain(&self, node: NodeId) -> Option<usize> {
        self.of.get(&node).copied()
    }

    /// How many of `nodes` are in the domain.
    pub(crate) fn inside(&self, domain: usize, nodes: &[NodeId]) -> usize {
        nodes
            .iter()
            .filter(|node| self.domain(**node) == Some(domain))
            .count()
    }
}
