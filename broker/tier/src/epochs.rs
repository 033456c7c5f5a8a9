//! The leader epochs of evicted records, which the local log has forgotten.
//!
//! Epochs never fall, and every piece and block has that of its last batch. So the end of an epoch takes one index and one block.

use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::record_batch::Batches;
use highwater_storage::EpochEnd;

use crate::cache::{Cache, Miss, Reader};
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;

impl Manifest {
    /// The epoch of a stored record, if the manifest proves that its whole piece has one epoch.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let entry = self.entry_at(offset)?;
        let offset_before = entry.first.get().checked_sub(1).map(Offset::new);
        let before = offset_before.and_then(|at| self.entry_at(at));
        let lowest = before.map_or(LeaderEpoch::ZERO, |before| before.last_epoch);
        (lowest == entry.last_epoch).then_some(lowest)
    }
}

impl Cache {
    /// Where an epoch ends, as a log would answer that had evicted nothing.
    ///
    /// # Errors
    /// Something must be loaded first.
    pub fn end_of_epoch(
        &self,
        manifests: &Manifests,
        reader: Reader<'_>,
        requested: LeaderEpoch,
    ) -> Result<Option<EpochEnd>, Miss> {
        let log = reader.partition.log();
        // Read first, so that an eviction in between leads to the store.
        let local = log.end_offset_for(requested);
        let (start, local_start) = (reader.partition.log_start(), log.log_start());
        let is_local = log
            .epoch_at(local_start)
            .is_some_and(|first| first <= requested);
        if local.is_none() || is_local || start >= local_start {
            return Ok(local);
        }
        let manifest = self.manifest(manifests, reader)?;
        let entries = manifest.entries_from(start);
        let (earlier, later) =
            entries.split_at(entries.partition_point(|entry| entry.last_epoch <= requested));
        // A gap may have had records of the very epoch.
        let before = earlier.last().filter(|entry| entry.piece.is_some());
        let mut found = EpochEnd {
            epoch: before.map_or(requested, |entry| entry.last_epoch),
            end_offset: local_start,
        };
        if let Some(entry) = later.first().filter(|entry| entry.first < local_start) {
            found.end_offset = entry.first.max(start);
            if entry.piece.is_some() {
                found = self.pass_epoch(reader, entry, requested, found)?;
            }
        }
        Ok(Some(found))
    }

    /// Moves `found` over the batches of a piece whose epoch is at most `requested`.
    fn pass_epoch(
        &self,
        reader: Reader<'_>,
        entry: &Entry,
        requested: LeaderEpoch,
        mut found: EpochEnd,
    ) -> Result<EpochEnd, Miss> {
        let index = self.index(reader, entry, found.end_offset)?;
        let passed = index
            .blocks
            .iter()
            .rfind(|block| block.last_epoch <= requested);
        if let Some(block) = passed.filter(|block| block.end > found.end_offset) {
            found = EpochEnd {
                epoch: block.last_epoch,
                end_offset: block.end,
            };
        }
        if found.end_offset >= entry.end {
            return Ok(found);
        }
        let (_, bytes) = self.glance(reader, entry, found.end_offset)?;
        for (header, _) in Batches::new(&bytes).flatten() {
            let Some(epoch) = header.leader_epoch.filter(|epoch| *epoch <= requested) else {
                break;
            };
            let end_offset = header.next_offset();
            if end_offset > found.end_offset {
                found = EpochEnd { epoch, end_offset };
            }
        }
        Ok(found)
    }
}
