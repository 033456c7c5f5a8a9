//! Compares the store with the pointer. After `quorum recover`, or from a restored directory, the pointer may be older
//! than the store; rounds and sweeps on it would destroy the only copy of later records.
//!
//! A leader audits before its first round or sweep, again after `tier.sweep.delay`, and then every 24 such delays.
//!
//! The pointer is *stale* if the store has a manifest two or more rounds ahead of it. A manifest that is one round ahead normally
//! comes from a failed attempt. The pointer is then stale only if a catalog shows that round as committed, or if the manifest is
//! not that of a compacted topic's copy and one of the following holds:
//!
//! - The local log has been evicted into the range that only this manifest covers.
//! - Objects that the pointer leads to are missing.
//! - The manifest has other records than the log, and was not written in an earlier leader epoch.
//!
//! A leader with a stale pointer adopts the newest manifest that verifies, if its own log has that manifest's last batch or starts
//! after it. Otherwise the partition is in *conflict*: nothing is uploaded or deleted until an operator chooses a side.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_config::Tiered;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{TierChange, TierObject};
use highwater_protocol::record_batch::BatchHeader;
use highwater_storage::log::cold_read;
use highwater_storage::{ReadError, Work};

use super::{Term, TierTask, View, millis};
use crate::envelope::FOOTER_BYTES;
use crate::error::TierError;
use crate::host::Host;
use crate::listing::Listing;
use crate::load::unless_lost;
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;
use crate::mutant::{Mutant, mutate};

impl View {
    /// Fails unless the object with the manifest exists in its full length.
    pub(super) async fn confirm_head(
        &self,
        host: &impl Host,
        listing: &Listing,
    ) -> Result<(), TierError> {
        let Some(place) = &self.pointer.manifest else {
            return Ok(());
        };
        let bytes = place
            .position
            .saturating_add(u64::from(place.length) + FOOTER_BYTES);
        listing.confirm(host, place.object, bytes).await
    }
}

impl TierTask {
    /// A recovery adopts the pointers of a locked topic itself, and fills compacted logs from their copies. A restore needs
    /// uploads, because its topic may be larger than the disk.
    pub(super) fn may_audit(&self, view: &View) -> bool {
        let is_used = self.partition.config().tiered != Tiered::Off || view.pointer.round > 0;
        let is_restoring =
            !self.is_copy() && self.upload_bound() > view.pointer.end.max(view.local_start);
        let is_open = !self.is_locked() || is_restoring;
        view.leads_in.is_some() && is_used && is_open
    }

    pub(super) async fn audit(
        &self,
        host: &impl Host,
        manifests: &Manifests,
    ) -> Result<(), TierError> {
        let key = self.partition.key();
        let listing = Listing::of(host, key).await?;
        self.state.lock().highest_round_seen = listing.highest_round();
        loop {
            let view = self.view();
            let term = view.term().ok_or_else(TierError::overtaken)?;
            let mut lost = BTreeSet::new();
            let head = view.confirm_head(host, &listing).await;
            if unless_lost(head.clone())?.is_none() {
                lost.extend(view.head());
            }
            let loaded = manifests.load(host, key, &view.pointer).await;
            let loaded = loaded.map_err(|error| head.err().unwrap_or(error));
            match unless_lost(loaded.clone())? {
                None => lost.extend(view.head()),
                Some(manifest) => {
                    let needed = [
                        &manifest.pages[..],
                        manifest.entries_from(view.pointer.start),
                    ]
                    .concat();
                    let lacking = listing.lacks(host, &needed).await?;
                    lost.extend(lacking.iter().filter_map(Entry::object));
                }
            }
            if self
                .adopt(host, &listing, &view, term, !lost.is_empty())
                .await?
            {
                continue;
            }
            self.state.lock().conflict = None;
            // The log has all that a copy has, so the next round replaces a lost one.
            let manifest = if view.pointer.is_copy {
                loaded.unwrap_or_default()
            } else {
                loaded?
            };
            self.accept(host, &listing, &view, (term, manifest), lost);
            return Ok(());
        }
    }

    fn accept(
        &self,
        host: &impl Host,
        listing: &Listing,
        view: &View,
        audited: (Term, Arc<Manifest>),
        lost: BTreeSet<TierObject>,
    ) {
        let (live, round, now) = (view.live(&audited.1), view.pointer.round, host.moment());
        let mut state = self.state.lock();
        let is_new = state.manifest(view).is_none();
        let known = std::mem::take(&mut state.dead);
        for object in listing.sizes.keys().filter(|object| !live.contains(object)) {
            if mutate!(object.round <= round, SweepRunningRound => true) {
                state
                    .dead
                    .insert(*object, known.get(object).copied().unwrap_or(now));
            }
        }
        state.lost.extend(lost);
        state.lost.retain(|object| live.contains(object));
        state.has_orphans = listing.sizes.keys().any(|object| object.round == round + 1);
        // The PUTs of a former leader may still be on their way.
        let pause = if is_new {
            millis(self.limits.sweep_delay)
        } else {
            self.day_ms()
        };
        state.audit_at = Some(now.plus_millis(pause));
        if is_new {
            state.waits_since = state
                .backlog
                .oldest(view.pointer.end)
                .map(|mark| mark.moment);
        }
        state.audited = Some(audited);
    }

    /// Adopts the newest manifest if the pointer is stale, and returns whether it did. Fails in a conflict.
    async fn adopt(
        &self,
        host: &impl Host,
        listing: &Listing,
        view: &View,
        term: Term,
        has_lost: bool,
    ) -> Result<bool, TierError> {
        let ((epoch, round), highest) = (term, listing.highest_round());
        if highest <= round {
            return Ok(false);
        }
        let proven = host.proven_round(self.partition.key());
        // A round begins only after the one before was committed.
        let mut is_stale = highest > round + 1 || proven.ok_or_else(TierError::overtaken)? > round;
        let mut why = "none of the newer manifests verifies";
        let mut remedy = "restore the `.head` objects of the later rounds, or remove them if no broker wrote them";
        if let Some((pointer, newer)) = listing.newest(host, round + 1..u64::MAX).await? {
            let agrees = self.agrees_with(host, view, &newer).await?;
            // The next round may be a failed attempt, unless eviction or a sweep has acted on it, or it has records that
            // no earlier leader can have written.
            let local_start = view.local_start;
            let was_evicted =
                view.pointer.end.max(newer.start) < local_start && local_start <= newer.end;
            let is_foreign = newer.writer >= epoch && newer.end > view.pointer.end && !agrees;
            is_stale |= !newer.is_copy && (was_evicted || has_lost || is_foreign);
            let is_off = self.partition.config().tiered == Tiered::Off;
            if is_off || newer.is_copy != self.is_copy() {
                why = "the topic had other settings then";
                remedy = "set `tiered` and `cleanup.policy` as they were";
            } else if is_stale && agrees {
                self.commit(host, epoch, TierChange::Adopt, pointer, true)
                    .await?;
                return match self.view().pointer.round > round {
                    true => Ok(true),
                    false => Err(TierError::overtaken()),
                };
            } else {
                why = "the local log lacks its last records";
                remedy = match newer.is_copy {
                    true => "run `highwater tier recover --topic TOPIC --as NEW`",
                    false => {
                        "run `highwater tier repair --use-store`, which discards the local log"
                    }
                };
            }
        }
        if !is_stale {
            return Ok(false);
        }
        let message = format!(
            "the store is at round {highest} and the metadata at round {round}, and {why}. To keep the stored records, \
             {remedy}; to keep only the local ones, run `highwater tier drop`. If a copy of this cluster wrote the later \
             rounds, move their objects away instead"
        );
        let error = TierError::refused(ErrorCode::TierUnavailable, &message);
        let mut state = self.state.lock();
        (state.audited, state.conflict) = (None, Some((term, message)));
        Err(error)
    }

    /// Whether the local log continues a manifest.
    async fn agrees_with(
        &self,
        host: &impl Host,
        view: &View,
        newer: &Manifest,
    ) -> Result<bool, TierError> {
        let (log, end) = (Arc::clone(self.partition.log()), newer.end);
        if end > log.end() {
            return Ok(false);
        }
        if end <= view.local_start || newer.last_epoch.is_none() {
            return Ok(true);
        }
        if newer.is_copy {
            return Ok(self.has_end_of(newer));
        }
        let last = host.blocking(move || {
            let slice = log.read(Offset::new(end.get() - 1), end, 1)?;
            cold_read::bring_in_for(&log, Work::Upload, &slice)?;
            Ok::<_, ReadError>(BatchHeader::parse(&slice.records).ok())
        });
        let last = last
            .await?
            .map(|last| (last.next_offset(), last.leader_epoch, last.crc));
        Ok(last == Some((end, newer.last_epoch, newer.last_crc)))
    }

    /// Ends a conflict in favour of the store.
    pub(super) async fn use_store(
        &self,
        host: &impl Host,
        (epoch, round): Term,
    ) -> Result<bool, TierError> {
        let listing = Listing::thorough(host, self.partition.key()).await?;
        let newest = listing.newest(host, round + 1..u64::MAX).await?;
        let Some((pointer, _)) = newest.filter(|(pointer, _)| !pointer.is_copy) else {
            return Ok(false);
        };
        self.commit(host, epoch, TierChange::Override, pointer, true)
            .await?;
        Ok(true)
    }
}
