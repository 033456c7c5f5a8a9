//! Which records and batches a pass removes.
//!
//! Besides the newest record of each key, a pass keeps:
//!
//! - Records without a key, which were written before the topic was compacted.
//! - Batches whose records cannot be read, or are too many. All tombstones after such a batch stay too, because it may hold a
//!   value of any key.
//! - The last record of the finished segments, even if it is a tombstone.
//! - The last five batches of each producer, if need be without their records, so that a replica that is rebuilt from this log
//!   recognizes the same retries (`known_batches`).
//!
//! A batch keeps its first and last offset, its leader epoch, its producer and its sequence numbers, however many records it
//! loses. Where whole batches go, a *filler* covers their offsets. That is an empty batch without a producer, and each leader
//! epoch gets its own. So every check for contiguous offsets holds for compacted logs as well.

use std::collections::HashSet;

use highwater_protocol::compacted_batch::{EmptyBatch, Remains, emptied, thin};
use highwater_protocol::ids::Offset;
use highwater_protocol::record::{RecordLimits, RecordRef, UnpackedBatch};
use highwater_protocol::record_batch::BatchHeader;

use super::key_map::{GROUP_KEYS, KeyHashes, KeyMap};
use super::outcomes::Outcomes;
use crate::mutant::{Mutant, mutate};

/// Most records of a batch whose keys are noted. They take 64 MiB, whatever memory is configured. The number is the same
/// in every pass: if a later one could read a batch that an earlier one could not, it would remove a tombstone whose value
/// is in that batch.
pub(super) const BATCH_RECORDS_MAX: u32 = 3_000_000;

/// Opens a batch. `None`: its records cannot be read, or are too many.
fn open<'a>(header: &BatchHeader, batch: &'a [u8]) -> Option<UnpackedBatch<'a>> {
    if header.record_count > BATCH_RECORDS_MAX {
        return None;
    }
    UnpackedBatch::open(batch, RecordLimits::default()).ok()
}

/// What becomes of a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It stays as it is.
    Stay,
    /// This batch takes its place: it has fewer records.
    Thin(Vec<u8>),
    /// It stays without records, because it reveals retries of its producer.
    Empty(EmptyBatch),
    /// It goes. `is_news`: it had records until now.
    Go { is_news: bool },
}

/// Counts of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Counts {
    pub(super) removed: u64,
    pub(super) without_key: u64,
    pub(super) unreadable_batches: u64,
    /// The first tombstone that stays and could go later.
    pub(super) first_tombstone: Option<Offset>,
}

/// The rules of a pass.
#[derive(Debug)]
pub(super) struct Rules {
    /// All batches before `end` go: they are before the log start.
    pub(super) is_reclaim: bool,
    /// The newest offset of each key in the part of the log that this pass compacts.
    pub(super) keys: KeyMap,
    /// Batches from here on stay as they are.
    pub(super) end: Offset,
    /// The last offset of the segments that may be compacted. Its record stays: the log may end there.
    pub(super) last_record: Offset,
    /// Tombstones before this offset go.
    pub(super) tombstones_end: Offset,
    /// Base offsets of the batches by which retries of producers are recognized.
    pub(super) known_batches: HashSet<Offset>,
    pub(super) outcomes: Outcomes,
    pub(super) counts: Counts,
    /// Bytes that were decompressed since a step last counted them. A few stored bytes can be seconds of work.
    pub(super) unfolded_bytes: u64,
}

impl Rules {
    /// Like [`open`], and counts the work. A batch that cannot be read may have reached the limit first.
    pub(super) fn open<'a>(
        &mut self,
        header: &BatchHeader,
        batch: &'a [u8],
    ) -> Option<UnpackedBatch<'a>> {
        let opened = open(header, batch);
        let limit = RecordLimits::default().decompressed_bytes_max;
        self.unfolded_bytes += opened.as_ref().map_or(limit, UnpackedBatch::unfolded_bytes) as u64;
        opened
    }

    /// Whether the keys of a batch count: not those of control batches, and not those of aborted transactions, or a
    /// record that never counted would replace one that does.
    pub(super) fn has_keys(&self, header: &BatchHeader) -> bool {
        let is_aborted = mutate!(self.outcomes.is_aborted(header), AbortedKeyCounts => false);
        header.record_count > 0 && !header.is_control && !is_aborted
    }

    /// Evaluates a batch. A pass calls this in the order of the offsets.
    pub(super) fn evaluate(&mut self, header: &BatchHeader, batch: &[u8]) -> Fate {
        if header.base_offset >= self.end {
            return Fate::Stay;
        }
        if self.is_reclaim {
            return Fate::Go { is_news: true };
        }
        if self.is_last(header.last_offset()) && !self.has_keys(header) {
            return Fate::Stay;
        }
        if header.is_control {
            return self.outcomes.evaluate(header, batch);
        }
        let is_known = self.known_batches.contains(&header.base_offset);
        if header.record_count == 0 {
            return if is_known {
                Fate::Stay
            } else {
                Fate::Go { is_news: false }
            };
        }
        let without_records = || {
            if is_known {
                Fate::Empty(emptied(batch))
            } else {
                Fate::Go { is_news: true }
            }
        };
        if self.outcomes.is_aborted(header) {
            self.counts.removed += u64::from(header.record_count);
            return without_records();
        }
        let Some(unpacked) = self.open(header, batch) else {
            return self.keep_unread(header);
        };
        let mut counts = self.counts;
        let mut fates = self.fates(&unpacked).into_iter();
        let remains = thin(batch, &unpacked, |record| {
            let stays = fates.next().unwrap_or(true);
            counts.removed += u64::from(!stays);
            counts.without_key += u64::from(record.key.is_none());
            let is_tombstone = record.key.is_some() && record.value.is_none();
            if stays && is_tombstone && !self.is_last(record.offset) {
                counts.first_tombstone.get_or_insert(record.offset);
            }
            stays
        });
        let fate = match remains {
            Ok(Remains::Everything) => Fate::Stay,
            Ok(Remains::Some(thinned)) => Fate::Thin(thinned),
            Ok(Remains::Nothing) => without_records(),
            Err(_) => return self.keep_unread(header),
        };
        self.counts = counts;
        fate
    }

    /// A batch whose records are not known may have older values of any key: no tombstone behind it may go.
    fn keep_unread(&mut self, header: &BatchHeader) -> Fate {
        self.tombstones_end = self.tombstones_end.min(header.base_offset);
        self.counts.unreadable_batches += 1;
        Fate::Stay
    }

    /// Whether each record of a batch stays, up to the first one that cannot be read.
    fn fates(&self, batch: &UnpackedBatch<'_>) -> Vec<bool> {
        let mut fates = Vec::with_capacity(batch.header().record_count as usize);
        let mut group = Vec::with_capacity(GROUP_KEYS);
        let mut records = batch.iter().map_while(Result::ok).peekable();
        while records.peek().is_some() {
            group.extend(records.by_ref().take(GROUP_KEYS).map(|record| {
                let key = record.key.map(|key| self.keys.place(key));
                (key, record)
            }));
            self.keys.load(group.iter().filter_map(|(key, _)| *key));
            let drained = group.drain(..);
            fates.extend(drained.map(|(key, record)| self.stays(key, &record)));
        }
        fates
    }

    fn stays(&self, key: Option<KeyHashes>, record: &RecordRef<'_>) -> bool {
        // Records without a key are older than the policy.
        let Some(key) = key else { return true };
        let is_replaced = self.keys.newest(key) > Some(record.offset);
        let is_expired = record.value.is_none() && record.offset < self.tombstones_end;
        !is_replaced && (!is_expired || self.is_last(record.offset))
    }

    fn is_last(&self, offset: Offset) -> bool {
        mutate!(offset == self.last_record, LastRecordGoes => false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compaction::key_map::ENTRY_BYTES;
    use crate::testing::one_record;

    #[test]
    fn the_compaction_key_map_needs_at_most_64_mib_for_a_single_batch() {
        let mut keys = KeyMap::new(Offset::ZERO, 0, 0);
        keys.grow_for(BATCH_RECORDS_MAX as usize);
        assert!(keys.has_capacity(BATCH_RECORDS_MAX as usize));
        assert!(keys.entries() * ENTRY_BYTES <= 64 << 20);

        let batch = one_record(0, Some(b"key"), None);
        let mut header = BatchHeader::parse(&batch).unwrap();
        assert!(open(&header, &batch).is_some());
        header.record_count = BATCH_RECORDS_MAX + 1;
        assert!(open(&header, &batch).is_none());
    }
}
