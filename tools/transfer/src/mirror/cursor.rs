//! Turns the batches of the source into those of the copy, and notices if the source has changed under it. No I/O.
//!
//! A cursor begins at the copy's last batch with records. It appends nothing until it has seen that the source still has that
//! batch, and no records between it and the end of the copy. If compaction may explain why that is not so, it reports a [`Discrepancy`].

mod fingerprint;

use highwater_protocol::compacted_batch::{Remains, filler, thin};
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::record::{RecordError, RecordLimits, UnpackedBatch};
use highwater_protocol::record_batch::{BatchHeader, clear_verified_producer};
use highwater_protocol::restored_batch::RESTORED_END_MAX;

pub(super) use self::fingerprint::{Fingerprint, hash_of};
use crate::source::batches::Batch;

/// The most offsets that one filler covers.
const FILLER_OFFSETS_MAX: u64 = 1 << 31;

/// The last part of a copy.
#[derive(Debug, Default)]
pub(super) struct Tail {
    /// From here on, the copy has no records but those of `last`.
    pub(super) from: u64,
    /// The last batch with records, if one was found.
    pub(super) last: Option<Fingerprint>,
    /// The committed log end.
    pub(super) end: u64,
}

/// What to append for one response.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    /// Contiguous batches; none if the copy is up to date.
    pub(super) batches: Vec<u8>,
    pub(super) records: u64,
    /// The log end after the append.
    pub(super) end: u64,
    /// The source's leader epoch of the last batch.
    pub(super) epoch: Option<LeaderEpoch>,
    /// The log start of the source, if the chunk covers offsets before it.
    pub(super) start: Option<u64>,
    /// Whether compaction has removed records at these offsets.
    pub(super) has_gaps: bool,
}

/// The source differs from the tail of the copy in a way that both compaction and a loss of records can cause.
#[derive(Debug, Clone, Copy)]
pub(super) struct Discrepancy {
    /// Of the copy, before any chunk of this cursor.
    pub(super) end: u64,
    /// Whether the source sends nothing for its last offsets.
    pub(super) ends_in_gap: bool,
}

/// Why a copy cannot continue.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CursorError {
    /// The source has other records than the copy, at this offset or before.
    Differs(u64),
    Unreadable(String),
}

impl From<RecordError> for CursorError {
    fn from(error: RecordError) -> Self {
        Self::Unreadable(error.to_string())
    }
}

#[derive(Debug)]
pub(super) struct Cursor {
    /// The next offset to fetch.
    position: u64,
    /// The end of the copy after all chunks so far.
    end: u64,
    /// The batch of the copy that the source has yet to show.
    expected: Option<Fingerprint>,
    /// Whether the source has shown a record of that batch.
    is_confirmed: bool,
    discrepancy: Option<Discrepancy>,
    /// The log start of the source.
    start: u64,
    is_compacted: bool,
}

impl Cursor {
    pub(super) fn new(tail: &Tail, start: u64, is_compacted: bool) -> Self {
        Self {
            position: tail.from.max(start),
            end: tail.end,
            expected: tail
                .last
                .clone()
                .filter(|last| last.header.next_offset().get() > start),
            is_confirmed: false,
            discrepancy: None,
            start,
            is_compacted,
        }
    }

    pub(super) const fn position(&self) -> u64 {
        self.position
    }

    /// Whether nothing was copied yet.
    pub(super) const fn is_empty(&self) -> bool {
        self.end == 0
    }

    /// It comes with the first chunk, which must not be appended until the discrepancy is resolved.
    pub(super) fn take_discrepancy(&mut self) -> Option<Discrepancy> {
        let has_chunk = self.position >= self.end;
        self.discrepancy.take_if(|_| has_chunk)
    }

    /// Takes the batches of a response. `None` while the source has not confirmed the end of the copy. After an error, the cursor
    /// is useless.
    pub(super) fn take(
        &mut self,
        batches: &[Batch],
        high_watermark: u64,
    ) -> Result<Option<Chunk>, CursorError> {
        let (requested, copied) = (self.position, self.end);
        let mut chunk = Chunk::default();
        let bytes = batches.iter().map(|batch| batch.bytes.len());
        chunk.batches.reserve(bytes.sum());
        for batch in batches {
            let header = &batch.header;
            let (base, next) = (header.base_offset.get(), header.next_offset().get());
            if next <= self.position {
                continue;
            }
            self.compare(batch)?;
            if next > self.end {
                let is_thinned = !header.is_control && !header.has_every_offset();
                chunk.has_gaps |= is_thinned || base > self.position;
                if batch.is_visible {
                    self.push(batch, &mut chunk)?;
                }
            }
            (self.position, chunk.epoch) = (next, header.leader_epoch);
        }
        // The log start, at which a copy begins, may be inside of a batch, unless the source is empty.
        let is_between_batches = self.position > requested || self.position == high_watermark;
        if is_between_batches {
            self.fill(self.position, &mut chunk)?;
        }
        chunk.end = self.end;
        chunk.start = (copied < self.start && copied < self.end).then_some(self.start);
        Ok((self.position >= self.end).then_some(chunk))
    }

    /// Takes the offsets up to `stable`, which must be after the position, as removed by compaction.
    pub(super) fn pass_gap(&mut self, stable: u64) -> Result<Option<Chunk>, CursorError> {
        let mut chunk = Chunk {
            has_gaps: stable > self.end,
            ..Chunk::default()
        };
        self.position = stable;
        self.pass_expected(stable);
        if let Some(discrepancy) = &mut self.discrepancy {
            discrepancy.ends_in_gap = true;
        }
        self.fill(stable, &mut chunk)?;
        chunk.end = self.end;
        Ok((self.position >= self.end).then_some(chunk))
    }

    /// Checks a batch against the tail of the copy.
    ///
    /// The source may lack the copy's last batch, or have it without records, whatever its policy is at present: only compaction
    /// leaves offsets unused, whereas a truncated log uses them again.
    fn compare(&mut self, batch: &Batch) -> Result<(), CursorError> {
        let (base, next) = (batch.header.base_offset, batch.header.next_offset());
        // A cleaner also empties markers, but never turns records into one.
        let is_emptied = batch.header.record_count == 0 && !batch.header.is_control;
        let agrees = match &self.expected {
            Some(last) if base < last.header.next_offset() => {
                let found = original_of(last, batch);
                self.is_confirmed |= found.as_ref().is_some_and(|one| last.shares_record(one));
                is_emptied || found.is_some()
            }
            // The copy has fillers here. It may have been made from a replica whose cleaner was further ahead.
            _ if batch.is_visible && base.get() < self.end => {
                self.raise_doubt();
                self.is_compacted && next.get() <= self.end
            }
            _ => true,
        };
        self.pass_expected(next.get());
        match agrees {
            true => Ok(()),
            false => Err(CursorError::Differs(
                next.get().min(self.end).saturating_sub(1),
            )),
        }
    }

    /// The source has shown all that it has before `next`.
    fn pass_expected(&mut self, next: u64) {
        let passed = self
            .expected
            .take_if(|last| last.header.next_offset().get() <= next);
        if passed.is_some() && !self.is_confirmed {
            self.raise_doubt();
        }
    }

    const fn raise_doubt(&mut self) {
        self.discrepancy = Some(Discrepancy {
            end: self.end,
            ends_in_gap: false,
        });
    }

    fn push(&mut self, batch: &Batch, chunk: &mut Chunk) -> Result<(), CursorError> {
        let header = &batch.header;
        let mut records = u64::from(header.record_count);
        let mut remains = Remains::Everything;
        if header.base_offset.get() < self.start {
            // The source has deleted the first records of the batch.
            let unpacked = UnpackedBatch::open(&batch.bytes, RecordLimits::default())?;
            remains = thin(&batch.bytes, &unpacked, |record| {
                let is_kept = record.offset.get() >= self.start;
                records = records.saturating_sub(u64::from(!is_kept));
                is_kept
            })?;
        }
        let bytes: &[u8] = match &remains {
            Remains::Everything => &batch.bytes,
            Remains::Some(thinned) => thinned,
            Remains::Nothing => return Ok(()),
        };
        self.fill(header.base_offset.get(), chunk)?;
        let at = chunk.batches.len();
        chunk.batches.extend_from_slice(bytes);
        strip(header, &mut chunk.batches[at..]);
        chunk.records += records;
        self.end = header.next_offset().get();
        Ok(())
    }

    /// Covers the offsets up to `end` with fillers.
    fn fill(&mut self, end: u64, chunk: &mut Chunk) -> Result<(), CursorError> {
        if end > RESTORED_END_MAX.get() {
            let reason = format!("offset {end} is beyond 2^44, the highest of a mirror");
            return Err(CursorError::Unreadable(reason));
        }
        while self.end < end {
            let next = end.min(self.end + FILLER_OFFSETS_MAX);
            let batch = filler(Offset::new(self.end), Offset::new(next), LeaderEpoch::ZERO);
            chunk.batches.extend_from_slice(&batch);
            self.end = next;
        }
        Ok(())
    }
}

/// Removes the producer, whose id has a meaning only in the source.
fn strip(header: &BatchHeader, batch: &mut [u8]) {
    if header.producer.is_some() || header.is_transactional {
        clear_verified_producer(batch);
    }
}

/// The fingerprint of a batch of the source, if the batch of the copy was made from it.
fn original_of(copied: &Fingerprint, batch: &Batch) -> Option<Fingerprint> {
    if !batch.is_visible {
        return None;
    }
    let mut bytes = batch.bytes.to_vec();
    strip(&batch.header, &mut bytes);
    let found = Fingerprint::new(BatchHeader::parse(&bytes).ok()?, &bytes);
    // Old messages have no leader epoch, and get none when they are converted.
    let is_old = batch.header.leader_epoch.is_none();
    (copied.matches(&found) || (is_old && copied.matches_regrouped(&found))).then_some(found)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compacted_batch::{emptied, with_delete_horizon};
    use highwater_protocol::compression::Compression;
    use highwater_protocol::ids::Timestamp;
    use highwater_protocol::record_batch::{Batches, set_transactional, stamp};

    use super::*;

    /// A batch with one record for each byte.
    fn batch(base: u64, values: &[u8]) -> Batch {
        compressed(Compression::None, base, values)
    }

    fn compressed(codec: Compression, base: u64, values: &[u8]) -> Batch {
        let mut builder = BatchBuilder::new(codec, None);
        for value in values.chunks(1) {
            builder.push(Timestamp::from_millis(1), None, Some(value), &[]);
        }
        let mut bytes = builder.build().to_vec();
        stamp(&mut bytes, Offset::new(base), LeaderEpoch::ZERO);
        stored(bytes)
    }

    fn stored(bytes: Vec<u8>) -> Batch {
        let header = BatchHeader::parse(&bytes).unwrap();
        Batch {
            header,
            bytes: bytes.into(),
            is_visible: header.record_count > 0,
        }
    }

    fn without(offset: u64, batch: &Batch) -> Batch {
        let unpacked = UnpackedBatch::open(&batch.bytes, RecordLimits::default()).unwrap();
        match thin(&batch.bytes, &unpacked, |one| one.offset.get() != offset).unwrap() {
            Remains::Some(bytes) => stored(bytes),
            other => panic!("{other:?}"),
        }
    }

    /// Whether a copy that ends with one batch continues with a source that has the other.
    fn continues(copied: &Batch, found: Batch) -> bool {
        let tail = Tail {
            from: copied.header.base_offset.get(),
            last: Some(Fingerprint::new(copied.header, &copied.bytes)),
            end: copied.header.next_offset().get(),
        };
        Cursor::new(&tail, 0, true).take(&[found], tail.end).is_ok()
    }

    fn aborted(base: u64, values: &[u8]) -> Batch {
        Batch {
            is_visible: false,
            ..batch(base, values)
        }
    }

    /// The first offset and the number of records of each batch.
    fn shape(chunk: &Chunk) -> Vec<(u64, u32)> {
        let headers = Batches::new(&chunk.batches).map(|found| found.unwrap().0);
        let shape = headers.map(|header| (header.base_offset.get(), header.record_count));
        shape.collect()
    }

    /// The copy has `ab` at offset 2, and fillers up to offset 6.
    fn resumed(is_compacted: bool) -> Cursor {
        let last = batch(2, b"ab");
        let tail = Tail {
            from: 2,
            last: Some(Fingerprint::new(last.header, &last.bytes)),
            end: 6,
        };
        Cursor::new(&tail, 0, is_compacted)
    }

    #[test]
    fn empty_batches_replace_aborted_records_and_offset_gaps() {
        let mut cursor = Cursor::new(&Tail::default(), 0, true);
        let batches = [
            batch(0, b"a"),
            aborted(1, b"b"),
            batch(5, b"cd"),
            aborted(7, b"e"),
        ];
        let chunk = cursor.take(&batches, 8).unwrap().unwrap();
        assert_eq!(shape(&chunk), [(0, 1), (1, 0), (5, 2), (7, 0)]);
        assert_eq!((chunk.end, chunk.records, chunk.has_gaps), (8, 3, true));
    }

    #[test]
    fn a_new_mirror_starts_at_the_log_start_offset_of_the_source() {
        let mut cursor = Cursor::new(&Tail::default(), 11, false);
        assert_eq!(cursor.take(&[], 13).unwrap().unwrap().end, 0);
        let chunk = cursor.take(&[batch(10, b"abc")], 13).unwrap().unwrap();
        assert_eq!(shape(&chunk), [(0, 0), (10, 2)]);
        assert_eq!((chunk.records, chunk.start), (2, Some(11)));

        let empty = |end| Cursor::new(&Tail::default(), end, false).take(&[], end);
        assert_eq!(empty(1 << 33).unwrap().unwrap().end, 1 << 33);
        assert!(matches!(empty(1 << 62), Err(CursorError::Unreadable(_))));
    }

    #[test]
    fn a_resumed_mirror_does_not_append_batches_that_it_has_already_copied() {
        let mut cursor = resumed(false);
        assert!(cursor.take(&[batch(2, b"ab")], 7).unwrap().is_none());
        let chunk = cursor.take(&[aborted(4, b"xx"), batch(6, b"c")], 7);
        assert_eq!(shape(&chunk.unwrap().unwrap()), [(6, 1)]);
    }

    #[test]
    fn a_resumed_mirror_detects_a_source_log_that_was_truncated_and_rewritten() {
        for (batches, may_be_compaction) in [
            (vec![batch(2, b"xy")], false),
            (vec![batch(2, b"a")], false),
            (vec![batch(1, b"xab")], false),
            (vec![batch(2, b"ab"), batch(5, b"xy")], false),
            (vec![batch(2, b"ab"), batch(4, b"x")], true),
            (vec![aborted(2, b"ab")], false),
            (vec![aborted(2, b"a")], false),
            (vec![without(2, &batch(2, b"ay"))], false),
        ] {
            let differs = |is_compacted| {
                let taken = resumed(is_compacted).take(&batches, 9);
                matches!(taken, Err(CursorError::Differs(_)))
            };
            assert!(differs(false), "{batches:?}");
            assert_eq!(differs(true), !may_be_compaction, "{batches:?}");
        }
    }

    #[test]
    fn a_resumed_mirror_accepts_what_a_cleaner_has_left_also_after_a_change_of_policy() {
        for is_compacted in [false, true] {
            let copied = batch(2, b"ab");
            for left in [
                vec![],
                vec![stored(emptied(&copied.bytes).to_vec())],
                vec![without(3, &copied)],
            ] {
                let mut cursor = resumed(is_compacted);
                assert!(cursor.take(&left, 7).unwrap().is_none());
                let chunk = cursor.take(&[batch(6, b"c")], 7).unwrap().unwrap();
                assert_eq!(shape(&chunk), [(6, 1)]);
            }
        }
    }

    #[test]
    fn a_resumed_mirror_is_in_doubt_unless_the_source_shows_its_last_record_and_no_later_one() {
        let copied = || batch(2, b"ab");
        for (left, is_in_doubt) in [
            (vec![copied()], false),
            (vec![without(3, &copied())], false),
            (vec![], true),
            (vec![stored(emptied(&copied().bytes).to_vec())], true),
            (vec![copied(), batch(4, b"x")], true),
        ] {
            let mut cursor = resumed(true);
            cursor.take(&left, 7).unwrap();
            assert!(cursor.take_discrepancy().is_none());
            cursor.take(&[batch(6, b"c")], 7).unwrap();
            let end = cursor.take_discrepancy().map(|discrepancy| discrepancy.end);
            assert_eq!(end, is_in_doubt.then_some(6), "{left:?}");
        }
    }

    #[test]
    fn an_emptied_marker_in_place_of_the_last_batch_shows_a_truncation() {
        let copied = batch(2, b"a");
        let mut marker = stored(emptied(&copied.bytes).to_vec());
        marker.header.is_control = true;
        assert!(!continues(&copied, marker));
    }

    #[test]
    fn old_messages_are_recognized_whether_or_not_a_cleaner_has_joined_them() {
        let old = |base: u64, values: &[u8]| {
            let mut found = batch(base, values);
            found.header.leader_epoch = None;
            found
        };
        let (single, joined) = (batch(4, b"c"), batch(2, b"abc"));
        assert!(continues(&single, old(2, b"abc")));
        assert!(continues(&joined, old(3, b"b")));
        assert!(!continues(&single, old(2, b"abx")));
        assert!(!continues(&single, old(2, b"abcd")));
        assert!(!continues(&joined, old(3, b"x")));
        assert!(!continues(&single, joined));
    }

    #[test]
    fn batches_with_different_delete_horizons_are_compared_by_their_records() {
        let cleaned = |value: &[u8], millis: i64| {
            let horizon = Timestamp::from_millis(millis);
            stored(with_delete_horizon(&batch(2, value).bytes, horizon).unwrap())
        };
        for copied in [batch(2, b"a"), cleaned(b"a", 500)] {
            assert!(continues(&copied, batch(2, b"a")));
            assert!(continues(&copied, cleaned(b"a", 90_000)));
            assert!(!continues(&copied, cleaned(b"x", 90_000)));
        }
    }

    #[test]
    fn recompressed_and_thinned_batches_are_compared_by_their_records() {
        let mut values = vec![b'a'; 2000];
        let copied = compressed(Compression::Gzip, 0, &values);
        assert!(continues(
            &copied,
            compressed(Compression::Zstd, 0, &values)
        ));
        assert!(continues(&without(1999, &copied), without(1998, &copied)));
        values[0] = b'x';
        assert!(!continues(&copied, batch(0, &values)));
    }

    #[test]
    fn a_batch_has_the_right_checksum_after_it_is_taken_out_of_its_transaction() {
        for count in [1, 7, 3000] {
            let plain = batch(0, &b"a".repeat(count));
            let mut bytes = plain.bytes.to_vec();
            set_transactional(&mut bytes);
            let taken = Cursor::new(&Tail::default(), 0, false).take(&[stored(bytes)], 3000);
            assert_eq!(taken.unwrap().unwrap().batches, plain.bytes);
        }
    }
}
