//! Retention over both tiers, and eviction. Neither waits for a request to the store.
//!
//! The leader applies retention to the pieces and to its segments after them, and moves the pointer's start through the controller.
//! That works while the store is down, with two exceptions. A leader that has not read the manifest does not know how old the
//! evicted records are. And after a start, retention may wait for the catalog (`catalog::stale_metadata`).
//!
//! A replica evicts only records below the end of a manifest that it has read itself. So if the brokers do not really share the
//! store, a follower keeps its records. A leader evicts nothing during a conflict, or while its log has records of a piece that it
//! knows to be lost.

use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{TierChange, TierPointer};
use highwater_storage::Log;
use highwater_storage::compaction::reclaim;

use highwater_storage::log::retention::{self, Policy, SegmentInfo};
use highwater_storage::segment::times;

use super::{Conditions, Step, TierTask, View, millis};
use crate::error::TierError;
use crate::host::Host;
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;

/// What retention by size must read from the local log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Measured {
    /// The bytes after the stored records in their segment. An estimate that is too high would delete records early.
    pending_bytes: Option<u64>,
    /// Where a log that is far too large is cut within a segment.
    start: Option<Offset>,
}

impl Measured {
    /// May wait for the disk. What cannot be read is no reason to delete.
    fn of(log: &Log, pending_from: Offset, kept_bytes: u64) -> Self {
        Self {
            pending_bytes: Some(log.bytes_to_segment_end(pending_from).unwrap_or(0)),
            start: retention::start_for_size(log, kept_bytes).ok().flatten(),
        }
    }
}

fn part_of(entry: &Entry) -> SegmentInfo {
    SegmentInfo {
        base: entry.first,
        end: entry.end,
        bytes: entry.bytes,
        max_timestamp_ms: Some(entry.ages_from.millis()),
    }
}

/// Where the local records begin that count beside the pieces.
fn pending_start(view: &View) -> Offset {
    view.pointer.end.max(view.local_start)
}

impl TierTask {
    /// Applies retention and evicts. May run beside a visit.
    pub async fn tidy(&self, host: &impl Host, manifests: &Manifests, conditions: Conditions) {
        self.evict(host, conditions).await;
        if let Some((epoch, trimmed)) = self.plan_trim(host, manifests).await {
            // Urgent: a commit that waits could delete records after the retention was raised.
            match self
                .commit(host, epoch, TierChange::Trim, trimmed, true)
                .await
            {
                Ok(()) => self.evict(host, conditions).await,
                Err(error) => {
                    tracing::debug!(topic = %self.partition.topic(), %error, "retention is tried again");
                }
            }
        }
    }

    /// The leader's epoch and the pointer after retention. A segment that has lost the file with its time looks too old, so
    /// a plan counts only if the ages of the segments that it deletes were checked before it was made.
    async fn plan_trim(
        &self,
        host: &impl Host,
        manifests: &Manifests,
    ) -> Option<(LeaderEpoch, TierPointer)> {
        // Each round checks at least one more segment, and only a start adds unchecked ones.
        loop {
            let view = self.view();
            let epoch = view.leads_in?;
            let (log, from) = (Arc::clone(self.partition.log()), view.pointer.start);
            let checked_until = times::ages_checked_until(&log, from);
            let trimmed = self.measure_retained(host, manifests, &view).await?;
            if trimmed.start <= checked_until {
                return Some((epoch, trimmed));
            }
            let (offsets, now) = (from..trimmed.start, host.stamp());
            if let Err(error) = host
                .blocking(move || times::check_ages_in(&log, offsets, now))
                .await
            {
                let (topic, partition) = (self.partition.topic(), self.partition.partition());
                tracing::warn!(%topic, %partition, %error, "cannot check the age of local records; retention is tried again");
                return None;
            }
        }
    }

    /// Like [`Self::retained`], and reads the log only if estimates say that there is something to delete.
    async fn measure_retained(
        &self,
        host: &impl Host,
        manifests: &Manifests,
        view: &View,
    ) -> Option<TierPointer> {
        let estimated = self.retained(host, manifests, view, Measured::default());
        let Some(kept) = self.partition.config().retention_bytes else {
            return estimated;
        };
        let log = Arc::clone(self.partition.log());
        let is_far_too_large = self.partition.uses_tier()
            && reclaim::is_worth_a_copy(&log, log.size_bytes().saturating_sub(kept));
        if estimated.is_none() && !is_far_too_large {
            return None;
        }
        let from = view.pointer.end.max(view.local_start);
        let measured = host.blocking(move || Measured::of(&log, from, kept)).await;
        if self.view().pointer != view.pointer
            || self.partition.config().retention_bytes != Some(kept)
        {
            return None;
        }
        self.retained(host, manifests, view, measured)
    }

    /// The pointer after retention, if its start moves.
    fn retained(
        &self,
        host: &impl Host,
        manifests: &Manifests,
        view: &View,
        measured: Measured,
    ) -> Option<TierPointer> {
        let (config, pointer) = (self.partition.config(), &view.pointer);
        let policy = Policy {
            retention_ms: config
                .retention_ms
                .map(|kept| i64::try_from(millis(kept)).unwrap_or(i64::MAX)),
            retention_bytes: config.retention_bytes,
        };
        let deletes = self.partition.uses_tier()
            && config.cleanup_policy.deletes()
            && !self.is_locked()
            && host.may_expire(self.partition.topic_id());
        let state = self.state.lock();
        // An audit comes first, unless the store does not answer.
        let has_looked = state.manifest(view).is_some()
            || state.failures.contains_key(&Step::Audit)
            || !host.is_owner();
        if !deletes || policy == Policy::default() || !has_looked || state.conflict(view).is_some()
        {
            return None;
        }
        drop(state);
        let manifest = manifests.of(self.partition.key(), pointer);
        let (now, bound) = (host.expiry(), self.partition.high_watermark());
        let is_estimate = measured == Measured::default();
        if is_estimate && !self.may_expire(view, manifest.as_deref(), &policy, now, bound) {
            return None;
        }
        let parts = self.both_tiers(view, manifest.as_deref(), measured);
        let age_bound = self.partition.age_bound().min(bound);
        let plan = |parts: &[SegmentInfo], policy: &Policy| {
            let by_size = Policy {
                retention_ms: None,
                ..*policy
            };
            let by_size = retention::plan(parts, &by_size, now, bound);
            retention::plan(parts, policy, now, age_bound).max(by_size)
        };
        let by_pieces = plan(&parts, &policy);
        // Records that are still local go when their segment would, even from the middle of a piece.
        let from = by_pieces.unwrap_or(pointer.start);
        let segments = retention::segments_from(self.partition.log(), from.max(view.local_start));
        let is_all_local = segments.first().is_some_and(|first| first.base == from);
        let local_policy = Policy {
            // The age of a segment says nothing about the evicted records before it.
            retention_ms: policy.retention_ms.filter(|_| is_all_local),
            ..policy
        };
        let by_segments = plan(&segments, &local_policy);
        let start = by_pieces.max(by_segments).max(measured.start)?.min(bound);
        let unknown = if start < pointer.end {
            pointer.bytes
        } else {
            0
        };
        (start > pointer.start).then(|| TierPointer {
            start,
            end: pointer.end.max(start),
            bytes: manifest.map_or(unknown, |manifest| manifest.bytes_from(start)),
            ..TierPointer::clone(pointer)
        })
    }

    /// Whether retention may find anything by estimates. Only the oldest piece and the oldest segment decide that, so the cost does
    /// not grow with what is stored.
    fn may_expire(
        &self,
        view: &View,
        manifest: Option<&Manifest>,
        policy: &Policy,
        now: ExpiryTime,
        bound: Offset,
    ) -> bool {
        let (log, pointer) = (self.partition.log(), &view.pointer);
        let may_go = |oldest: &Entry| {
            // The pointer's bytes are too many after a trim without the manifest, but never too few.
            let stored = pointer.bytes.saturating_sub(oldest.bytes);
            let pending = policy
                .retention_bytes
                .map_or(0, |_| retention::bytes_from(log, pending_start(view)));
            policy.may_select(&part_of(oldest), stored.saturating_add(pending), now, bound)
        };
        let oldest = manifest.and_then(|manifest| manifest.entries_from(pointer.start).first());
        (pointer.has_records() && oldest.is_none_or(may_go))
            || retention::may_expire_from(
                log,
                pointer.start.max(view.local_start),
                policy,
                now,
                bound,
            )
    }

    /// The pieces, and the segments after them.
    fn both_tiers(
        &self,
        view: &View,
        manifest: Option<&Manifest>,
        measured: Measured,
    ) -> Vec<SegmentInfo> {
        let (log, pointer) = (self.partition.log(), &view.pointer);
        if !pointer.has_records() || (manifest.is_none() && view.local_start <= pointer.start) {
            return retention::segments_from(log, pointer.start.max(view.local_start));
        }
        let mut parts = match manifest {
            Some(manifest) => {
                let entries = manifest.entries_from(pointer.start);
                entries.iter().map(part_of).collect()
            }
            // Of unknown age, and never skipped as empty.
            None => vec![SegmentInfo {
                base: pointer.start,
                end: pointer.end,
                bytes: pointer.bytes.max(1),
                max_timestamp_ms: None,
            }],
        };
        let mut pending = retention::segments_from(log, pending_start(view));
        if let Some(first) = pending.first_mut()
            && let Some(bytes) = measured.pending_bytes
            && first.base == pointer.end
            && first.bytes > 0
        {
            // Never skipped as empty.
            first.bytes = bytes.max(1);
        }
        parts.extend(pending);
        parts
    }

    /// A replica reads one manifest at once, so that a store that is not shared shows early. Later ones only as needed.
    pub(super) fn wants_verification(
        &self,
        view: &View,
        now: ExpiryTime,
        conditions: Conditions,
    ) -> bool {
        let verified = self.partition.tier_verified_end();
        view.pointer.has_records()
            && verified < view.pointer.end
            && (verified == Offset::ZERO
                || view.leads_in.is_some()
                || self.partition.wants_tier_verified()
                || self.partition.evictable(now, conditions.is_disk_low) > Some(verified))
    }

    pub(super) async fn verify(
        &self,
        host: &impl Host,
        manifests: &Manifests,
    ) -> Result<(), TierError> {
        let pointer = self.view().pointer;
        manifests.load(host, self.partition.key(), &pointer).await?;
        if pointer.has_records() && self.view().pointer.has_records() {
            self.partition.on_tier_verified(pointer.end);
        }
        Ok(())
    }

    /// Whether the log may be all that is left of some stored records.
    fn must_keep(&self, view: &View) -> bool {
        let state = self.state.lock();
        if state.lost.is_empty() {
            return state.conflict(view).is_some();
        }
        state
            .manifest(view)
            .map_or(view.leads_in.is_some(), |manifest| {
                let mut local = manifest.entries_from(view.local_start).iter();
                local.any(|entry| {
                    entry
                        .object()
                        .is_some_and(|object| state.lost.contains(&object))
                })
            })
    }

    async fn evict(&self, host: &impl Host, conditions: Conditions) {
        let (view, now, is_disk_low) = (self.view(), host.expiry(), conditions.is_disk_low);
        let evicts = self.partition.tier_verified_end() > view.local_start
            && self.partition.evictable(now, is_disk_low).is_some()
            && host.is_owner()
            && !self.must_keep(&view);
        let trims = !view.pointer.is_copy && view.local_start < view.pointer.start;
        if self.partition.is_offline() || !(evicts || trims) {
            return;
        }
        let partition = Arc::clone(&self.partition);
        let work = move || match evicts {
            true => partition.evict(now, is_disk_low).map(drop),
            false => partition.trim_to_tier().map(drop),
        };
        if let Err(error) = host.blocking(work).await {
            let (topic, partition) = (self.partition.topic(), self.partition.partition());
            tracing::warn!(%topic, %partition, %error, "cannot remove local records; trying again later");
        }
    }
}
