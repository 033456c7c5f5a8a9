//! Nodes that joined and never registered: an attacker who reaches a broker can join nodes that do not exist.
//!
//! Such a node gets no registration before it has stored metadata, so it neither serves nor counts as missing.
//! There are at most [`NEWCOMERS_MAX`] of them, they are removed after a while, and they do not keep other nodes
//! out of the cluster. A real node that needed longer to open its logs joins again under its node id.

use highwater_protocol::ids::{DirectoryId, NodeId};
use highwater_protocol::metadata_record::MetadataRecord;

use super::{ActiveController, Event, Situation};
use crate::controller::nodes::NEWCOMERS_MAX;
use crate::controller::{ControllerError, Decision, newcomers, remove_newcomer};

/// A node that has not registered for this long after joining is removed, in ms. The next round of periodic work of the
/// members removes it from the metadata quorum.
const REMOVED_AFTER_MS: u64 = 10 * 60 * 1000;

impl ActiveController {
    /// Removes a newcomer that has stored nothing for a whole broker session if there is no room for the node
    /// that wants to join. In a turn. A real node stores its first metadata sooner, so an attacker cannot have
    /// it removed by joining more nodes. The reply is the removed node.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`].
    pub fn decide_room_for(
        &mut self,
        now: &Situation<'_>,
        directory: DirectoryId,
        has_stored: impl Fn(NodeId) -> bool,
    ) -> Result<Decision<Option<NodeId>>, ControllerError> {
        self.take_turn(now)?;
        let mut brokers = now.image.brokers();
        let has_joined = brokers.any(|(_, broker)| broker.directory == directory);
        if has_joined || newcomers(now.image).count() < NEWCOMERS_MAX {
            return Ok(Decision::nothing(None));
        }
        let longest_known = newcomers(now.image)
            .filter(|node| !has_stored(*node))
            .filter_map(|node| Some((*self.memory.newcomer_since.get(&node)?, node)))
            .min();
        match longest_known {
            Some((since, node)) if now.now_ms.saturating_sub(since) >= self.settings.session_ms => {
                Ok(remove_newcomer(now.image, node).map(|_| Some(node)))
            }
            _ => Ok(Decision::nothing(None)),
        }
    }

    /// Removes nodes that joined long ago, as far as this controller knows, and never registered.
    pub(super) fn remove_old_newcomers(
        &mut self,
        now: &Situation<'_>,
        events: &mut Vec<Event>,
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        let since = &mut self.memory.newcomer_since;
        since.retain(|node, _| newcomers(now.image).any(|newcomer| newcomer == *node));
        let mut records = Vec::new();
        for node in newcomers(now.image) {
            let since = *since.entry(node).or_insert(now.now_ms);
            if now.now_ms.saturating_sub(since) >= REMOVED_AFTER_MS {
                records.extend(remove_newcomer(now.image, node).records);
                events.push(Event::NewcomerRemoved { node });
            }
        }
        Ok(records)
    }
}
