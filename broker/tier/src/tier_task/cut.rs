//! Replaces a piece whose first records are deleted. They would otherwise stay in the store for as long as its last ones, which is
//! for ever in a topic without a retention.

use highwater_cluster::moment::Moment;
use highwater_config::Tiered;

use super::attempt::Attempt;
use super::{State, TierTask, View, millis};
use crate::error::TierError;
use crate::host::Host;
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;

/// The piece that has records on both sides of the pointer's start.
fn partly_deleted(manifest: &Manifest, view: &View) -> Option<Entry> {
    let start = view.pointer.start;
    let entry = *manifest.entry_at(start)?;
    (entry.first < start && entry.piece.is_some() && !entry.is_page()).then_some(entry)
}

impl TierTask {
    /// A cut waits for the sweep delay, so that a start that keeps moving does not cause a copy of every piece.
    pub(super) fn wants_cut(&self, state: &mut State, view: &View, now: Moment) -> bool {
        let manifest = state.manifest(view);
        let entry = manifest.and_then(|manifest| partly_deleted(&manifest, view));
        let Some(object) = entry.and_then(|entry| entry.object()) else {
            return false;
        };
        state.partly_deleted.take_if(|(known, _)| *known != object);
        let (_, since) = *state.partly_deleted.get_or_insert((object, now));
        now.millis_since(since) >= millis(self.limits.sweep_delay)
            && self.partition.config().tiered == Tiered::On
            && view.pointer.is_copy == self.is_copy()
            && state.lost.is_empty()
            && !self.is_locked()
    }

    pub(super) async fn cut(
        &self,
        host: &impl Host,
        manifests: &Manifests,
    ) -> Result<(), TierError> {
        let view = self.view();
        let old = self.state.lock().manifest(&view);
        let old = old.ok_or_else(TierError::overtaken)?;
        let Some(entry) = partly_deleted(&old, &view) else {
            return Ok(());
        };
        let attempt = Attempt::new(self, host, &view)?;
        let rest = attempt.copy_from(&entry, view.pointer.start).await;
        let rest = rest.inspect_err(|error| self.on_damage(error))?;
        let mut manifest = Manifest::clone(&old);
        if !old.is_copy {
            manifest.last_epoch = view.pointer.last_epoch;
        }
        manifest.trim(view.pointer.start);
        manifest.entries.splice(..1, rest);
        // The first page names the old piece, and a page is rewritten only together with the later ones.
        manifest.pages.clear();
        attempt.publish(manifests, manifest, None, false).await
    }
}
