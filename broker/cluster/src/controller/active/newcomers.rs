//! Nodes that joined and never registered: an attacker who reaches a broker can join nodes that do not exist.
//!
//! Such a node gets no registration before it has stored metadata, so it neither serves nor counts as missing.
//! There are at most [`NEWCOMERS_MAX`] of them, they are removed after a while, and they do not keep other nodes
//! out of the cluster. A real node that needed longer to open its logs joins again under its node id.

use std::collections::BTreeMap;

use highwater_protocol::ids::{DirectoryId, NodeId};
use highwater_protocol::metadata_record::MetadataRecord;

use super::{Event, Situation};
use crate::controller::nodes::NEWCOMERS_MAX;
use crate::controller::{Decision, newcomers, remove_newcomer};

/// A node that has not registered for this long after joining is removed, in ms. The next round of periodic work of the
/// members removes it from the metadata quorum.
const REMOVED_AFTER_MS: u64 = 10 * 60 * 1000;

/// When this controller first saw each newcomer, in ms.
#[derive(Debug, Clone, Default)]
pub(super) struct Newcomers(BTreeMap<NodeId, u64>);

impl Newcomers {
    /// Removes a newcomer that has stored nothing for `session_ms`, if that lets the node with this directory join. A real node
    /// stores its first metadata sooner, so an attacker cannot have it removed by joining more nodes.
    pub(super) fn displace(
        &self,
        now: &Situation<'_>,
        session_ms: u64,
        directory: DirectoryId,
        has_stored: impl Fn(NodeId) -> bool,
    ) -> Decision<Option<NodeId>> {
        let mut brokers = now.image.brokers();
        let has_joined = brokers.any(|(_, broker)| broker.directory == directory);
        if has_joined || newcomers(now.image).count() < NEWCOMERS_MAX {
            return Decision::nothing(None);
        }
        let longest_known = newcomers(now.image)
            .filter(|node| !has_stored(*node))
            .filter_map(|node| Some((*self.0.get(&node)?, node)))
            .min();
        match longest_known {
            Some((since, node)) if now.now_ms.saturating_sub(since) >= session_ms => {
                remove_newcomer(now.image, node).map(|_| Some(node))
            }
            _ => Decision::nothing(None),
        }
    }

    /// Removes nodes that joined long ago, as far as this controller knows, and never registered.
    pub(super) fn remove_old(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Vec<MetadataRecord> {
        let since = &mut self.0;
        since.retain(|node, _| newcomers(now.image).any(|newcomer| newcomer == *node));
        let mut records = Vec::new();
        for node in newcomers(now.image) {
            let since = *since.entry(node).or_insert(now.now_ms);
            if now.now_ms.saturating_sub(since) >= REMOVED_AFTER_MS {
                records.extend(remove_newcomer(now.image, node).records);
                events.push(Event::NewcomerRemoved { node });
            }
        }
        records
    }
}
