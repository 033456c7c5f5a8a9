//! Chooses between the generations of a log's segments.
//!
//! Compaction writes the new generation of adjacent segments beside them, then its seal, and removes the old ones last.
//! So a crash can leave both. From the seal on, the new generation counts. A compacted segment without a valid seal was
//! not finished, or its seal was damaged later: it counts only where nothing else covers its offsets. Offsets before the
//! log start need no cover: a trim may have removed some of the old segments beside an unfinished new one.
//!
//! Only what is covered twice is removed. That is no evidence of a power loss: a kill leaves the same.

use highwater_protocol::ids::Offset;

use super::{Found, Recovery};
use crate::data_dir::layout::SegmentFileKind;
use crate::error::OpenError;
use crate::segment::scan::{ScanStart, scan};

impl Found {
    /// Whether this is a compacted segment that was finished.
    fn is_finished(&self) -> bool {
        let seal = self.seal.as_ref();
        seal.is_some_and(|seal| self.file_bytes >= seal.log_bytes)
    }

    fn end(&self) -> Option<Offset> {
        self.seal.map(|seal| seal.end_offset)
    }
}

impl Recovery<'_> {
    /// The segments that are part of the log, in offset order. Removes the files of the others. Everything before
    /// `trimmed_to` was deleted.
    pub(super) fn choose_generations(
        &self,
        mut found: Vec<Found>,
        trimmed_to: Offset,
    ) -> Result<Vec<Found>, OpenError> {
        if found.iter().all(|segment| segment.name.generation == 0) {
            return Ok(found);
        }
        found.sort_by_key(|segment| std::cmp::Reverse(segment.name.generation));
        let (mut chosen, mut unfinished) = (Vec::<Found>::new(), Vec::new());
        for segment in found {
            let base = segment.name.base;
            let is_covered = |by: &Found| {
                by.name.generation > segment.name.generation
                    && by.name.base <= base
                    && by.end().is_some_and(|end| base < end)
            };
            if chosen.iter().any(is_covered) {
                self.remove_segment(segment.name)?;
            } else if segment.name.generation == 0 || segment.is_finished() {
                chosen.push(segment);
            } else {
                unfinished.push(segment);
            }
        }
        chosen.sort_by_key(|segment| segment.name);
        for segment in unfinished {
            self.evaluate_unfinished(segment, &mut chosen, trimmed_to)?;
        }
        Ok(chosen)
    }

    /// Uses a compacted segment without a valid seal if its offsets are not covered otherwise.
    fn evaluate_unfinished(
        &self,
        found: Found,
        chosen: &mut Vec<Found>,
        trimmed_to: Offset,
    ) -> Result<(), OpenError> {
        let base = found.name.base;
        let first = chosen.partition_point(|other| other.name.base < base);
        let mut expected = base;
        let mut gap = None;
        for other in &chosen[first..] {
            let is_trimmed = other.name.base <= trimmed_to;
            if other.name.base != expected && !is_trimmed {
                gap = Some(other.name.base);
                break;
            }
            // Sources are sealed. Without a seal, the next segment shows where this one ends.
            let Some(end) = other.end() else { break };
            expected = end;
        }
        let is_covered = gap.is_none() && chosen.get(first).is_some();
        if is_covered {
            return self.remove_segment(found.name);
        }
        let path = self.path(found.name, SegmentFileKind::Log);
        let file = self.disk().open_to_read(&path)?;
        let start = ScanStart::of_segment(base, found.file_bytes);
        let scanned = scan(&*file, start, |_, _| {});
        (self.on_scanned)(scanned.scanned_bytes);
        let is_whole = scanned.position == found.file_bytes;
        if gap.is_none() && is_whole && scanned.offset <= trimmed_to {
            // All segments that it was copied from were trimmed.
            return self.remove_segment(found.name);
        }
        let end = chosen.partition_point(|other| other.name.base < scanned.offset);
        let covered = first..end.max(first);
        let next = chosen.get(covered.end).map(|next| next.name.base);
        let last = chosen[covered.clone()].last();
        let covers_last = last.is_none_or(|last| {
            let end = last.end().or(next);
            end.is_some_and(|end| end <= scanned.offset)
        });
        let fills_gap = gap.is_none_or(|gap| scanned.offset >= gap) && covers_last;
        // Without its last part, it lacks offsets that its seal had, or it never had a seal.
        let is_valid = is_whole && scanned.stopped_by.is_none() && scanned.position > 0;
        if !is_valid || !fills_gap {
            // Damage is reported where the log lacks the offsets. The files stay for an operator. Those of a copy that was
            // not finished are removed by a later start, when other segments follow.
            tracing::warn!(path = %path.display(), "a compacted segment is damaged, or was not finished");
            return Ok(());
        }
        tracing::warn!(path = %path.display(), "the seal of a compacted segment is lost; its batches are valid");
        for covered in chosen.drain(covered) {
            self.remove_segment(covered.name)?;
        }
        chosen.insert(first, found);
        Ok(())
    }
}
