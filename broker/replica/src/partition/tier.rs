//! A replica whose older records are in the tier: its pointer, its log start, and eviction.
//!
//! Each replica's local log begins at an offset of its own, but clients and followers see the pointer's start as the log start.
//! Retention moves that start, and no replica applies `retention.*` by itself. For a compacted topic the tier holds only a copy,
//! and none of this applies.
//!
//! *Eviction* removes local segments that the tier has. It stays below the replica's own high watermark, and below the end of a
//! manifest that this broker has read itself. A follower also waits until its present leader has agreed with its log, because
//! eviction removes the epochs that would show a divergence.
//!
//! A transaction's marker may come after the end of the tier. In a log that begins after its first record, the transaction stays
//! open, and holds the last stable offset at the local start until the marker is committed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use highwater_cluster::replication::leader::continues_tier;
use highwater_config::Tiered;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::TierPointer;
use highwater_storage::StorageError;
use highwater_storage::log::retention;
use highwater_storage::log::retention::Policy;
use highwater_storage::producer::tracking::earlier;
use parking_lot::RwLock;

use super::{Lead, Partition, Role};
use crate::mutant::{Mutant, mutate};

/// When the disk runs low, the last segment is finished if the tier has this much of it.
const ROLL_BYTES_MIN: u64 = 1 << 20;

/// What a replica knows about the tier.
#[derive(Debug, Default)]
pub(super) struct Tier {
    pub(super) pointer: ArcSwapOption<TierPointer>,
    /// This broker has read a manifest that reaches this offset.
    verified: AtomicU64,
    /// A resume waits until `verified` reaches this offset.
    pub(super) wanted: AtomicU64,
    /// Held for writing by an eviction or a resume, from before it reads the settings. Taken after `transition`.
    pub(super) removal: RwLock<()>,
}

impl Partition {
    /// The partition's pointer into the tier.
    pub fn tier(&self) -> Option<Arc<TierPointer>> {
        self.tier.pointer.load_full()
    }

    /// Applies the pointer of the metadata, before the role in the same image.
    pub fn set_tier(&self, pointer: Option<Arc<TierPointer>>) {
        let old = self.tier();
        if old == pointer {
            return;
        }
        let [old_end, end] = [&old, &pointer].map(|one| {
            let one = one
                .as_ref()
                .filter(|one| !one.is_copy && one.manifest.is_some());
            one.map_or(Offset::ZERO, |one| one.end)
        });
        if end < old_end {
            // What was verified is no longer what the pointer leads to.
            self.tier.verified.store(0, Ordering::Release);
        }
        let before = self.log_start();
        self.tier.pointer.store(pointer);
        earlier::set_tier_end(&self.log, self.tier_end());
        self.note_change();
        let start = self.log_start();
        if start < before
            && let Role::Leader(leader) = &mut self.state.lock().role
        {
            leader.on_start_restored(start);
        }
        if start != before {
            self.announce_log_start();
        }
    }

    /// The records before this offset are in the tier, or deleted.
    pub(super) fn tier_end(&self) -> Offset {
        let pointer = self.tier().filter(|pointer| !pointer.is_copy);
        pointer.map_or(Offset::ZERO, |pointer| pointer.end)
    }

    /// The first offset of the partition in either tier, as clients and followers see it.
    pub fn log_start(&self) -> Offset {
        // Read first: the pointer that has allowed an eviction is older than the eviction.
        let local = self.log.log_start();
        match &*self.tier.pointer.load() {
            Some(pointer) if pointer.has_records() => pointer.start,
            Some(pointer) if !pointer.is_copy => pointer.start.max(local),
            _ => local,
        }
    }

    /// Whether only the tier has this offset.
    pub(crate) fn is_evicted(&self, offset: Offset) -> bool {
        offset < self.log.log_start() && offset >= self.log_start()
    }

    /// Whether records move to the tier, so that only the pointer deletes any.
    pub fn uses_tier(&self) -> bool {
        let config = self.config();
        config.tiered != Tiered::Off && !config.cleanup_policy.compacts()
    }

    /// This broker has read a manifest that reaches `end`, so it shares the leader's store.
    pub fn on_tier_verified(&self, end: Offset) {
        self.tier
            .verified
            .fetch_max(end.min(self.tier_end()).get(), Ordering::AcqRel);
    }

    /// See [`Self::on_tier_verified`].
    pub fn tier_verified_end(&self) -> Offset {
        Offset::new(self.tier.verified.load(Ordering::Acquire)).min(self.tier_end())
    }

    /// Whether a resume waits for [`Self::on_tier_verified`].
    pub fn wants_tier_verified(&self) -> bool {
        self.tier.wanted.load(Ordering::Acquire) > self.tier_verified_end().get()
    }

    /// The setting in force, and the start of the local log. Once this says paused, that start passes no other replica's.
    pub fn tier_state(&self) -> (Tiered, Offset) {
        let tiered = match self.config().tiered {
            Tiered::Paused if self.tier.removal.try_read().is_none() => Tiered::On,
            tiered => tiered,
        };
        (tiered, self.log.log_start())
    }

    /// The local bytes that the tier lacks, which a new replica has to copy.
    pub fn unuploaded_bytes(&self) -> u64 {
        match self.uses_tier() {
            true => retention::bytes_from(&self.log, self.tier_end()),
            false => self.log.size_bytes(),
        }
    }

    /// The bytes of both tiers, with each record counted once.
    pub fn retained_bytes(&self) -> u64 {
        match self.tier().filter(|pointer| pointer.has_records()) {
            Some(pointer) => pointer
                .bytes
                .saturating_add(retention::bytes_from(&self.log, pointer.end)),
            None => self.unuploaded_bytes(),
        }
    }

    /// Records of the tier have been loaded, or cannot be: wakes the waiting fetches.
    pub fn wake_readers(&self) {
        self.progress.moved();
    }

    fn local_retention(&self, is_disk_low: bool) -> Policy {
        let config = self.config();
        let millis = config.local_retention_ms.map(|kept| kept.as_millis());
        Policy {
            retention_ms: millis.map(|millis| i64::try_from(millis).unwrap_or(i64::MAX)),
            retention_bytes: if is_disk_low {
                Some(0)
            } else {
                config.local_retention_bytes
            },
        }
    }

    /// Finishes an old last segment, so that a trickle of records does not keep it from being evicted.
    pub(super) fn age(&self, now: ExpiryTime) -> Result<(), StorageError> {
        let limits = [
            self.local_retention(false).retention_ms,
            self.log.options().retention_ms,
        ];
        retention::age(&self.log, now, limits.into_iter().flatten().min())
    }

    /// How far this replica may evict if the records before `stored` are safe.
    fn eviction_bound(&self, stored: Offset) -> Option<Offset> {
        let is_evicting =
            self.config().tiered == Tiered::On && self.uses_tier() && self.tier()?.has_records();
        let agrees = match &self.state.lock().role {
            Role::Leader(_) => true,
            // Eviction would remove the epochs that show where a log diverges.
            Role::Follower(follower) => follower.has_agreed(),
            Role::Idle => false,
        };
        (is_evicting && agrees)
            .then(|| mutate!(stored, EvictedBeforeCommit => Offset::MAX).min(self.high_watermark()))
    }

    /// Whether much could be evicted if the last segment did not keep growing past `bound`.
    fn is_worth_a_roll(&self, bound: Offset) -> bool {
        self.log.segment_count() == 1
            && self
                .log
                .size_bytes()
                .saturating_sub(retention::bytes_from(&self.log, bound))
                >= ROLL_BYTES_MIN
    }

    /// Where the local log would start after [`Self::evict`] if the whole tier were verified; `None` if there is nothing to do.
    pub fn evictable(&self, now: ExpiryTime, is_disk_low: bool) -> Option<Offset> {
        let bound = self.eviction_bound(self.tier_end())?;
        let to = retention::evictable(&self.log, &self.local_retention(is_disk_low), now, bound);
        to.or_else(|| (is_disk_low && self.is_worth_a_roll(bound)).then(|| self.log.log_start()))
    }

    /// Removes deleted records, and segments that the tier has: those past the local retention, or all if the disk is low.
    /// Returns about how many bytes that frees. Blocks while the disk works.
    ///
    /// # Errors
    /// [`StorageError`]
    pub fn evict(&self, now: ExpiryTime, is_disk_low: bool) -> Result<u64, StorageError> {
        let _removal = self.tier.removal.write();
        let mut freed = self.trim_to_tier()?;
        let Some(bound) = self.eviction_bound(self.tier_verified_end()) else {
            return Ok(freed);
        };
        if let Some(to) =
            retention::evictable(&self.log, &self.local_retention(is_disk_low), now, bound)
        {
            freed += self.trim(to)?;
        } else if is_disk_low && self.is_worth_a_roll(self.tier_end()) {
            self.log.roll()?;
        }
        Ok(freed)
    }

    /// The part of [`Self::evict`] that removes deleted records.
    ///
    /// # Errors
    /// [`StorageError`]
    pub fn trim_to_tier(&self) -> Result<u64, StorageError> {
        let pointer = self.tier().filter(|pointer| !pointer.is_copy);
        pointer.map_or(Ok(0), |pointer| {
            self.trim(pointer.start.min(self.high_watermark()))
        })
    }

    fn trim(&self, to: Offset) -> Result<u64, StorageError> {
        let before = self.log.size_bytes();
        if to > self.log.log_start() {
            self.log.trim_prefix(to)?;
        }
        Ok(before.saturating_sub(self.log.size_bytes()))
    }

    /// Whether the log may be led as it is.
    pub(super) fn continues_tier(&self, is_unclean: bool) -> bool {
        let pointer = mutate!(self.tier(), TakeOverIgnoresTier => None);
        pointer.is_none_or(|pointer| {
            let own = self.log.position();
            continues_tier(&pointer, own.start..own.end, is_unclean, |at| {
                self.log.epoch_at(at)
            })
        })
    }

    /// Whether leading would give up the records of this log, which must then be set aside first. They may have been committed.
    pub(crate) fn is_displaced_by_tier(&self, lead: &Lead) -> bool {
        let is_new = self.leads_in() != Some(lead.epoch);
        !self.continues_tier(is_new && lead.view.recovering)
            && self.log.log_start() < self.log.end()
            && lead.epoch >= self.state.lock().epoch
            && !self.is_offline()
    }

    /// Restarts a log that does not continue the tier. The caller holds `transition`, and the replica has no role.
    pub(super) fn restart_after_tier(&self) -> Result<(), StorageError> {
        let at = self.tier_end();
        let _removal = self.tier.removal.write();
        self.log.restart_at(at)?;
        self.publish(at);
        Ok(())
    }
}
