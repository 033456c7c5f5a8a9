//! Frees the space of deleted records in the first segment, whatever the policy of the log.
//!
//! A trim or `retention.bytes` may leave the log start in the middle of a segment that is most of the log. Then a pass
//! copies the rest of that segment, with fillers in place of the batches before the log start.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use super::fate::{Counts, Rules};
use super::key_map::KeyMap;
use super::outcomes::Outcomes;
use super::{Compaction, CompactionReport, Dirt, Phase};
use crate::background::FlushReason;
use crate::error::StorageError;
use crate::identity::COMPACTION_FORMAT;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::producer_snapshot;
use crate::segment::{BatchPlace, Segment};

impl Log {
    /// The bytes that [`Self::begin_reclaim`] would copy; `None` if there is nothing to gain.
    #[must_use]
    pub fn reclaimable(&self) -> Option<Dirt> {
        let (segment, kept) = self.first_kept_batch()?;
        let bytes = segment.log_bytes() - kept.position;
        Some(Dirt {
            dirty_bytes: bytes,
            bytes,
            is_due: true,
            is_overdue: false,
        })
    }

    /// The batch at the log start, if the batches before it are worth a copy of its segment.
    fn first_kept_batch(&self) -> Option<(Arc<Segment>, BatchPlace)> {
        let first = self.large_trimmed_segment()?;
        if self.shared.format() < COMPACTION_FORMAT || self.check_online().is_err() {
            return None;
        }
        // Readers and the scrubber report a segment that cannot be read.
        let map = self.map_of(&first).ok()?;
        let kept = self.find_batch(&first, &map, self.log_start(), first.log_bytes());
        let kept = kept.ok()??;
        self.is_worth_a_copy(kept.position).then_some((first, kept))
    }

    /// The first segment, if the log starts within it and it is large enough for a copy. Reads no file.
    pub(crate) fn large_trimmed_segment(&self) -> Option<Arc<Segment>> {
        // The compactor asks this of every log, so one that was never trimmed answers without a lock.
        if self.log_start() == Offset::ZERO {
            return None;
        }
        let first = self.segments.read().first().map(Arc::clone)?;
        let is_trimmed = first.base < self.log_start();
        (is_trimmed && self.is_worth_a_copy(first.log_bytes())).then_some(first)
    }

    /// Whether to copy the rest of a segment to free so many bytes: they are at least half of the log. So a log of several
    /// segments is never copied, and no copy writes more than it frees.
    #[must_use]
    pub fn is_worth_a_copy(&self, freed_bytes: u64) -> bool {
        let left = self.size_bytes().saturating_sub(freed_bytes);
        freed_bytes >= left.max(self.shared.options.allocation_bytes_min)
    }

    /// Begins a pass that frees the space before the log start; `None` if there is nothing to gain. One pass at a time may
    /// work on a log, of this kind or the other.
    ///
    /// # Errors
    /// The log is offline; the disk is full or failing.
    pub fn begin_reclaim(&self, now: Timestamp) -> Result<Option<Compaction>, StorageError> {
        // Under this lock the log start is not one that a failing trim takes back.
        let mut sync = self.lock_sync();
        let (Some(log), Some((segment, kept))) = (self.me.upgrade(), self.first_kept_batch())
        else {
            return Ok(None);
        };
        let end = kept.header.base_offset;
        if self.segment_count() == 1 {
            self.roll()?;
        }
        // After a kill, the log start may be in the page cache alone.
        self.sync_locked(&mut sync, FlushReason::Checkpoint)?;
        self.seal_locked(&mut sync)?;
        // As before segments are deleted: no start may rebuild the producers from batches that are gone.
        mutate!(
            self.save_producers_before_trim(&mut sync, segment.end())?,
            ReclaimForgetsProducers => ()
        );
        mutate!(
            producer_snapshot::remove(self.shared.disk(), &self.dir, |at| at < end)?,
            ReclaimForgetsProducers => ()
        );
        self.dated_segments(now);
        Ok(Some(Compaction {
            log,
            tombstone_retention_ms: 0,
            history: self.history.load(Ordering::Acquire),
            tombstones_end: Offset::ZERO,
            markers_known_to: Offset::ZERO,
            rules: Rules {
                is_reclaim: true,
                keys: KeyMap::new(end, 0, 0),
                end,
                last_record: Offset::MAX,
                tombstones_end: Offset::ZERO,
                known_batches: HashSet::new(),
                outcomes: Outcomes::new(ExpiryTime::suspended(now), 0, (Offset::ZERO, None)),
                counts: Counts::default(),
                unfolded_bytes: 0,
            },
            phase: Phase::Copying(Offset::ZERO, None),
            report: CompactionReport::default(),
        }))
    }
}
