//! Deletes dead objects, `tier.sweep.delay` after the leader has found them dead. An object is *dead* if its round has been
//! committed and the pointer does not lead to it. A round knows which ones it has replaced, so only orphans need the listing of an
//! audit.
//!
//! A manifest names only objects of its predecessor and of its own round. So dead objects stay dead, and the sweep of a former
//! leader does no harm.

use highwater_cluster::moment::Moment;
use highwater_protocol::messages::TierObject;
use highwater_replica::key::Key;

use super::{State, TierTask, View, millis};
use crate::error::TierError;
use crate::host::Host;
use crate::listing::delete;

/// A round waits for at most this many deletions.
const OBJECTS_MAX: usize = 128;

impl TierTask {
    /// The objects to delete now, by round. While one that is needed is lost, a dead one may have its records.
    pub(super) fn ripe(&self, state: &State, view: &View, now: Moment) -> Vec<(Key, TierObject)> {
        if state.manifest(view).is_none() || !state.lost.is_empty() || self.is_locked() {
            return Vec::new();
        }
        let delay = millis(self.limits.sweep_delay);
        let ripe = state
            .dead
            .iter()
            .filter(|(_, since)| now.millis_since(**since) >= delay);
        ripe.take(OBJECTS_MAX)
            .map(|(object, _)| (self.partition.key(), *object))
            .collect()
    }

    pub(super) async fn sweep(&self, host: &impl Host) -> Result<(), TierError> {
        let view = self.view();
        let ripe = self.ripe(&self.state.lock(), &view, host.moment());
        delete(host, &ripe).await?;
        let mut state = self.state.lock();
        for (_, object) in &ripe {
            state.dead.remove(object);
        }
        Ok(())
    }
}
