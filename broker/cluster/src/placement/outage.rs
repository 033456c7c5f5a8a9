//! Distinguishes the loss of a few nodes from an outage, in which moving data would make things worse.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::NodeId;

use crate::metadata::image::ClusterImage;

/// Why the absence of these nodes looks like an outage; `None` if it does not.
///
/// If every node has a rack and there are several racks, the limit is one lost node per rack, and fewer than
/// half of all nodes. Otherwise it is a third of the nodes, but at least one.
pub(crate) fn outage(image: &ClusterImage, lost: &BTreeSet<NodeId>) -> Option<String> {
    let mut nodes = 0;
    let mut racks: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    for (id, broker) in image.brokers() {
        if broker.registration.is_none() {
            continue;
        }
        nodes += 1;
        *racks.entry(broker.rack()).or_default() += usize::from(lost.contains(&id));
    }
    if lost.len() <= 1 {
        return None;
    }
    if racks.len() > 1 && !racks.contains_key(&None) {
        let worst = racks.iter().max_by_key(|(_, count)| **count);
        if let Some((Some(rack), count)) = worst
            && *count > 1
        {
            return Some(format!(
                "{count} nodes of rack {rack} are gone: an outage, not a loss; nothing is rebuilt"
            ));
        }
        if lost.len() * 2 < nodes {
            return None;
        }
    } else if lost.len() <= nodes / 3 {
        return None;
    }
    Some(format!(
        "{} of {nodes} nodes are gone: an outage, not a loss; nothing is rebuilt",
        lost.len()
    ))
}
