//! What the next round uploads, and when it is due.
//!
//! A round takes the batches up to the last stable offset, or up to the durable end of the log if that is lower. All transactions
//! in them have ended, so the list of aborted ones is final. If the local log starts after the stored records, the round records a
//! gap.
//!
//! A partition with little traffic would collect many small pieces. So a new piece *absorbs* small pieces before it, by uploading
//! their records again while they are still local. Evicted records expire only in whole pieces, so the retention limits both the
//! size of a piece and the span of its segments' ages.
//!
//! # Copies of compacted topics
//!
//! Every replica of a compacted topic must compact its whole log, so it can evict nothing. The store holds only a *copy* of the
//! log, for recovery. Normally a round appends to it. A single round replaces the whole copy in these cases:
//!
//! - The settled end of compaction has passed the copy's end, so a tombstone may be gone that the copy would never get.
//! - The log lacks the copy's last offset in the same leader epoch, as after an unclean election or a recovery.
//! - The copy is more than twice as large as the log, or it is a day old and compaction has removed something since.
//! - One of the copy's objects is lost.
//!
//! After an unclean election, even an empty log replaces the copy. Otherwise no later write could be stored, and a recovery would
//! bring back keys that have been deleted since. A copy is not changed while a restore or a recovery has locked the topic.

use highwater_config::Tiered;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_storage::compaction::cleaned;
use highwater_storage::log::retention;

use super::attempt::Attempt;
use super::slices::PieceLimits;
use super::{Conditions, State, Step, TierTask, View, millis};
use crate::error::TierError;
use crate::host::Host;
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;
use crate::mutant::{Mutant, mutate};
use crate::names::{FIRST_PAGE, HEAD};

/// A round commits after this many pieces, unless it replaces a copy.
const PIECES_MAX: usize = 16;
/// A round with little to do waits this many intervals: requests cost more than the bytes that they store.
const SLOW_INTERVALS: u64 = 12;

#[derive(Debug, Clone, Copy)]
struct Plan {
    /// The start of the new manifest.
    start: Offset,
    /// Whether it continues the entries of the old one.
    continues: bool,
    /// The offsets to upload.
    from: Offset,
    bound: Offset,
    /// The local log starts after the old entries end.
    has_gap: bool,
}

pub(super) fn age_ms(of: Timestamp, now: Timestamp) -> u64 {
    u64::try_from(now.millis().saturating_sub(of.millis())).unwrap_or(0)
}

impl TierTask {
    /// Retention removes whole pieces, so they are smaller where it keeps little.
    pub(super) fn piece_bytes(&self) -> u64 {
        let config = self.partition.config();
        let least = config.segment_bytes.min(self.limits.small_bytes);
        let fitting = config.retention_bytes.map(|kept| least.max(kept / 4));
        self.limits.piece_bytes.min(fitting.unwrap_or(u64::MAX))
    }

    /// A piece expires with the newest of its segments. It spans no more than one slow round needs to make a single PUT, also
    /// without a retention, which may be set later.
    pub(super) fn piece_limits(&self) -> PieceLimits {
        let config = self.partition.config();
        let slow_round_ms = millis(config.tier_upload_interval).saturating_mul(SLOW_INTERVALS);
        let fitting = config.retention_ms.map(|kept| millis(kept) / 4);
        let span_ms = slow_round_ms
            .min(millis(config.segment_age()))
            .min(fitting.unwrap_or(u64::MAX));
        let may_expire = !self.is_copy() || config.cleanup_policy.deletes();
        PieceLimits {
            bytes: self.piece_bytes(),
            span_ms: may_expire.then_some(span_ms),
        }
    }

    /// Every transaction with records before this offset has ended, and no crash takes them from this log.
    pub(super) fn upload_bound(&self) -> Offset {
        let stable = mutate!(
            self.partition.last_stable(),
            UploadBeyondStable => self.partition.high_watermark()
        );
        stable.min(self.partition.log().durable_end())
    }

    /// Compaction may have removed tombstones before this offset, so a copy cannot be continued from there.
    fn settled_end(&self) -> Offset {
        let log = self.partition.log();
        match mutate!(self.is_copy(), CopyAppendedPastSettled => false) {
            true => cleaned::settled_end(log).min(log.end()),
            false => Offset::ZERO,
        }
    }

    /// Whether the log has the last offset of a copy, from the same leader. Compaction keeps the epochs.
    pub(super) fn has_end_of(&self, copy: &Manifest) -> bool {
        let (log, last) = (
            self.partition.log(),
            Offset::new(copy.end.get().saturating_sub(1)),
        );
        copy.end <= log.end() && log.epoch_at(last) == copy.last_epoch
    }

    /// `None` if a round would change nothing, or must wait.
    fn plan(&self, state: &State, view: &View, old: &Manifest, now: Timestamp) -> Option<Plan> {
        let (pointer, local_start) = (&view.pointer, view.local_start);
        let tiered = self.partition.config().tiered;
        if tiered == Tiered::Off || !self.may_audit(view) {
            return None;
        }
        let (start, continues) = if self.is_copy() {
            let overlaps = !old.entries.is_empty() && local_start < old.end;
            let continues =
                overlaps && (tiered != Tiered::On || self.continues_copy(state, view, old, now));
            // A replacement from a leader that is not sure of its log would lack keys.
            let is_ready = self.partition.high_watermark_is_known()
                && self.upload_bound() >= self.settled_end();
            if !continues && !is_ready {
                return None;
            }
            (
                if continues {
                    local_start.max(old.start)
                } else {
                    local_start
                },
                continues,
            )
        } else if pointer.has_records() {
            (pointer.start, true)
        } else {
            (pointer.start.max(local_start), false)
        };
        let from = if continues {
            old.end.max(local_start)
        } else {
            start
        };
        let bound = if tiered == Tiered::On {
            self.upload_bound().max(from)
        } else {
            from
        };
        let has_gap = continues && from > old.end;
        let drops = start > old.start || (!continues && !old.entries.is_empty());
        // The manifest in memory replaces a lost one. Only a later round makes orphans dead.
        let heals = state
            .lost
            .iter()
            .any(|lost| lost.index >= FIRST_PAGE || Some(*lost) == view.head());
        let buries = state.has_orphans && self.partition.log().end() > Offset::ZERO;
        let is_needed =
            bound > from || has_gap || heals || buries || mutate!(drops, TrimMakesNoRound => false);
        is_needed.then_some(Plan {
            start,
            continues,
            from,
            bound,
            has_gap,
        })
    }

    fn continues_copy(&self, state: &State, view: &View, copy: &Manifest, now: Timestamp) -> bool {
        let log = self.partition.log();
        if !self.has_end_of(copy) || self.settled_end() > copy.end || !state.lost.is_empty() {
            return false;
        }
        // The pointer has the sum of the entries, unless it was trimmed since its round.
        let stored = if view.pointer.start == copy.start {
            view.pointer.bytes
        } else {
            copy.bytes_from(copy.start)
        };
        let local = log.size_bytes();
        let made = copy.entries[0].uploaded;
        let is_old =
            age_ms(made, now) >= self.day_ms() && cleaned::last_compacted(log) >= Some(made);
        let is_outdated = stored > 2 * local
            || (is_old && stored > local.saturating_sub(retention::bytes_from(log, copy.end)));
        !is_outdated || self.upload_bound() < copy.end
    }

    fn bytes_of(&self, plan: &Plan) -> u64 {
        let log = self.partition.log();
        match plan.from < plan.bound {
            true => retention::bytes_from(log, plan.from)
                .saturating_sub(retention::bytes_from(log, plan.bound)),
            false => 0,
        }
    }

    pub(super) fn wants_round(
        &self,
        state: &mut State,
        view: &View,
        host: &impl Host,
        conditions: Conditions,
    ) -> bool {
        state.has_served_move &= conditions.is_moving;
        let Some(old) = state.manifest(view) else {
            return false;
        };
        let Some(plan) = self.plan(state, view, &old, host.stamp()) else {
            state.waits_since = None;
            return false;
        };
        let now = host.moment();
        let waited = now.millis_since(*state.waits_since.get_or_insert(now));
        let interval = millis(self.partition.config().tier_upload_interval);
        let bytes = self.bytes_of(&plan);
        let is_small = bytes < self.limits.small_bytes;
        // A copy frees no disk and spares a new replica nothing.
        let helps = plan.from < plan.bound && !self.is_copy();
        let replaces = self.is_copy() && !plan.continues;
        // Deleted records stay in the store until a round has dropped their piece.
        let oldest = old.entries.first();
        let may_wait = is_small && oldest.is_none_or(|oldest| oldest.end > plan.start);
        waited >= interval.saturating_mul(if may_wait { SLOW_INTERVALS } else { 1 })
            || plan.has_gap
            || (bytes >= self.limits.piece_bytes && !replaces)
            || (helps && conditions.is_moving && !state.has_served_move)
            || (helps && conditions.is_disk_low && !is_small)
    }

    /// Removes the last entries as far as they are small and local, and returns the first of them: the next piece has their
    /// records as well. A record's piece grows by half each time, so it is uploaded only a few times.
    fn absorb(
        &self,
        manifest: &mut Manifest,
        view: &View,
        mut bytes: u64,
        now: Timestamp,
    ) -> Option<Entry> {
        let (lowest, limits) = (
            view.local_start.max(self.settled_end()),
            self.piece_limits(),
        );
        let segments = retention::segments_from(self.partition.log(), lowest);
        let closing_ms = millis(self.partition.config().closing_age());
        let mut first = None;
        while let Some(&last) = manifest.unpaged().last()
            && last.piece.is_some()
            && last.first >= lowest.max(manifest.start)
            && last.bytes <= (limits.bytes / 8).min(2 * bytes)
            && last.bytes + bytes < limits.bytes
            && age_ms(last.uploaded, now) < closing_ms
            && limits.span_end(&segments, last.first) > manifest.end
        {
            bytes += last.bytes;
            first = manifest.entries.pop();
        }
        first
    }

    pub(super) async fn round(
        &self,
        host: &impl Host,
        manifests: &Manifests,
        conditions: Conditions,
    ) -> Result<(), TierError> {
        self.observe(host, true);
        let (view, now, began) = (self.view(), host.stamp(), host.moment());
        let (old, plan, has_failed) = {
            let state = self.state.lock();
            let old = state.manifest(&view).ok_or_else(TierError::overtaken)?;
            let Some(plan) = self.plan(&state, &view, &old, now) else {
                return Ok(());
            };
            (old, plan, state.failures.contains_key(&Step::Round))
        };
        let mut attempt = Attempt::new(self, host, &view)?;
        let mut manifest = Manifest::default();
        if plan.continues {
            manifest = Manifest::clone(&old);
            if !old.is_copy {
                manifest.last_epoch = view.pointer.last_epoch;
            }
        }
        manifest.is_copy = self.is_copy();
        manifest.trim(plan.start);
        if plan.has_gap {
            manifest
                .entries
                .push(Entry::gap(old.end, plan.from, old.entries.last()));
            manifest.last_epoch = None;
        }
        let (mut from, bytes) = (plan.from, self.bytes_of(&plan));
        if let Some(absorbed) = self.absorb(&mut manifest, &view, bytes, now) {
            (from, attempt.uploaded) = (absorbed.first, absorbed.uploaded);
        }
        // Half a copy would lack keys. Otherwise, a store that often fails gets rounds that can succeed.
        let pieces_max = match (manifest.is_copy && !plan.continues, has_failed) {
            (true, _) => usize::MAX,
            (false, true) => 1,
            (false, false) => PIECES_MAX,
        };
        let clean_end = self.partition.clean_end();
        let mut pieces = attempt.take(from..plan.bound, pieces_max).await?;
        // A tombstone goes in a later pass than the records that it deletes. Slices from both passes would revive them.
        let is_torn = self.partition.clean_end() != clean_end
            || (plan.continues && self.settled_end() > from);
        // An append may have changed the age of a segment, so that the pieces end before those that they absorb.
        if pieces
            .last()
            .is_some_and(|last| is_torn || last.end < plan.from)
        {
            return Err(TierError::overtaken());
        }
        let mut built = match pieces.len() {
            1 => vec![attempt.build(pieces.remove(0), HEAD).await?],
            _ => attempt.upload(pieces).await?,
        };
        for piece in &built {
            manifest.entries.push(piece.entry);
            (manifest.last_epoch, manifest.last_crc) =
                (Some(piece.entry.last_epoch), piece.last_crc);
        }
        manifest.trim(plan.start);
        let complete_until = self.state.lock().backlog.complete_until(manifest.end);
        manifest.complete_until = manifest.complete_until.max(complete_until);
        let end = manifest.end;
        let is_urgent =
            bytes >= self.piece_bytes() || plan.has_gap || conditions != Conditions::default();
        attempt
            .publish(manifests, manifest, built.pop(), is_urgent)
            .await?;
        if end >= plan.bound {
            let mut state = self.state.lock();
            state.waits_since = (self.upload_bound() > end).then_some(began);
            state.has_served_move = conditions.is_moving;
        }
        Ok(())
    }
}
