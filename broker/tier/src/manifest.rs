//! The manifest: which pieces have the records of a partition. Its older entries are in pages, which never change.
//!
//! The entries follow each other without overlap. An entry without an object is a *gap*: its records are lost, and readers get an
//! empty batch for it. The pointer has the manifest's location and its SHA-256.

use bytes::Bytes;
use highwater_protocol::compacted_batch::filler;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::{ManifestPlace, TierObject, TierPointer};
use ring::digest::{SHA256, digest};

use crate::envelope::{self, Payload, stored};
use crate::index::PIECE_BYTES_MAX;
use crate::names::{FIRST_PAGE, HEAD};

/// Bounds the memory for the pages of one manifest: three million pieces, or 200 TiB in one partition.
const PAGES_BYTES_MAX: u64 = 256 << 20;

stored! {
    /// The object of an entry.
    #[derive(Copy)]
    pub struct Piece {
        /// Its name.
        pub object: TierObject,
        /// The size of its index; for a page, that of the page.
        pub index_bytes: u32,
    }
}

stored! {
    /// A range of offsets: a piece, or a gap whose records are lost. An entry also sums up a page.
    #[derive(Copy)]
    pub struct Entry {
        /// The first offset. The piece may begin before it.
        pub first: Offset,
        /// The offset after the last batch.
        pub end: Offset,
        /// The size of the batches.
        pub bytes: u64,
        /// The newest timestamp; `None` without records.
        pub newest: Option<Timestamp>,
        /// Retention counts from here: the newest timestamp, or a time since their arrival if records were late or lack one.
        pub ages_from: Timestamp,
        /// When its oldest records were first uploaded.
        pub uploaded: Timestamp,
        /// The leader epoch of the last batch. A gap has that of the entry before it.
        pub last_epoch: LeaderEpoch,
        /// `None` for a gap.
        pub piece: Option<Piece>,
    }
}

stored! {
    /// What the store has of a partition after a round. The pointer's `start` may have moved on since.
    #[derive(Default)]
    pub struct Manifest {
        /// The epoch of the leader that wrote it.
        pub writer: LeaderEpoch,
        /// The log start. It lies within the first entry.
        pub start: Offset,
        /// The end of the last entry; `start` without entries.
        pub end: Offset,
        /// The leader epoch of the last batch.
        pub last_epoch: Option<LeaderEpoch>,
        /// The checksum of the last batch. Epochs can repeat after a directory was restored.
        pub last_crc: u32,
        /// Whether it is the copy of a compacted log.
        pub is_copy: bool,
        /// Every record that was committed before this time is below `end`. Zero if no such time is known.
        pub complete_until: Timestamp,
        /// The pages, which have the first entries.
        pub pages: Vec<Entry>,
        /// In order, each beginning where the one before ends. In the store, only those after the pages.
        pub entries: Vec<Entry>,
    }
}

/// Whether a batch can have this epoch.
pub(crate) fn is_epoch(epoch: LeaderEpoch) -> bool {
    i32::try_from(epoch.get()).is_ok()
}

pub(crate) fn place_of(object: TierObject, position: u64, sealed: &[u8]) -> ManifestPlace {
    ManifestPlace {
        object,
        position,
        length: sealed.len() as u32,
        sha256: Bytes::copy_from_slice(digest(&SHA256, sealed).as_ref()),
    }
}

impl Entry {
    pub(crate) fn gap(first: Offset, end: Offset, before: Option<&Self>) -> Self {
        Self {
            first,
            end,
            bytes: 0,
            newest: None,
            ages_from: Timestamp::default(),
            uploaded: Timestamp::default(),
            last_epoch: before.map_or(LeaderEpoch::ZERO, |entry| entry.last_epoch),
            piece: None,
        }
    }

    /// What a reader gets at an offset of a gap: a batch without records, and the offset after it.
    #[must_use]
    pub fn filler(&self, from: Offset) -> (Bytes, Offset) {
        let from = from.min(Offset::new(self.end.get() - 1));
        let next = Offset::new(self.end.get().min(from.get() + i32::MAX as u64));
        (
            Bytes::copy_from_slice(&filler(from, next, self.last_epoch)),
            next,
        )
    }

    /// Its object; `None` for a gap.
    #[must_use]
    pub fn object(&self) -> Option<TierObject> {
        self.piece.map(|piece| piece.object)
    }

    pub(crate) fn is_page(&self) -> bool {
        self.object()
            .is_some_and(|object| object.index >= FIRST_PAGE)
    }

    /// Readers need this much of its object, but not the footer.
    pub(crate) fn object_bytes(&self) -> u64 {
        let rest = if self.is_page() { 0 } else { self.bytes };
        self.piece
            .map_or(0, |piece| u64::from(piece.index_bytes) + rest)
    }

    /// Sums up the entries of a page, of which there is at least one.
    pub(crate) fn of_page(entries: &[Self], piece: Piece) -> Self {
        let first = Self {
            piece: Some(piece),
            ..entries[0]
        };
        entries[1..].iter().fold(first, |sum, entry| Self {
            end: entry.end,
            bytes: sum.bytes + entry.bytes,
            newest: sum.newest.max(entry.newest),
            ages_from: sum.ages_from.max(entry.ages_from),
            last_epoch: entry.last_epoch,
            ..sum
        })
    }
}

/// Whether entries follow each other, are all pages or none, and name no object of a later round.
fn are_valid(entries: &[Entry], are_pages: bool, round: u64) -> bool {
    let bytes_max = PIECE_BYTES_MAX << if are_pages { 12 } else { 0 };
    let is_valid = |entry: &Entry| {
        let fits =
            |piece: Piece| piece.object.round <= round && piece.index_bytes <= envelope::BYTES_MAX;
        entry.first < entry.end
            && entry.is_page() == are_pages
            && entry.bytes <= bytes_max
            && is_epoch(entry.last_epoch)
            && entry.piece.is_none_or(fits)
    };
    entries.iter().all(is_valid) && entries.is_sorted_by(|a, b| a.end == b.first)
}

/// A page.
impl Payload for Vec<Entry> {
    const KIND: [u8; 4] = *b"HWtp";

    fn is_valid(&self, object: TierObject) -> bool {
        !self.is_empty() && are_valid(self, false, object.round)
    }
}

impl Payload for Manifest {
    const KIND: [u8; 4] = *b"HWtf";

    fn is_valid(&self, object: TierObject) -> bool {
        let (pages, entries) = (&self.pages, &self.entries);
        let first = pages.first().or(entries.first());
        let last = entries.last().or(pages.last());
        let seam = pages.last().zip(entries.first());
        object.index == HEAD
            && are_valid(pages, true, object.round)
            && are_valid(entries, false, object.round)
            && seam.is_none_or(|(page, entry)| page.end == entry.first)
            && first.is_none_or(|first| (first.first..first.end).contains(&self.start))
            && last.map_or(self.start, |last| last.end) == self.end
            && pages.iter().map(Entry::object_bytes).sum::<u64>() <= PAGES_BYTES_MAX
            && is_epoch(self.writer)
            && self.last_epoch.is_none_or(is_epoch)
    }
}

impl Manifest {
    /// The entries that end after an offset.
    #[must_use]
    pub fn entries_from(&self, offset: Offset) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.end <= offset)..]
    }

    /// The entry that has an offset.
    #[must_use]
    pub fn entry_at(&self, offset: Offset) -> Option<&Entry> {
        self.entries_from(offset)
            .first()
            .filter(|entry| entry.first <= offset)
    }

    /// The `bytes` of a pointer with this start.
    #[must_use]
    pub fn bytes_from(&self, start: Offset) -> u64 {
        self.entries_from(start)
            .iter()
            .map(|entry| entry.bytes)
            .sum()
    }

    /// The pieces and pages that it names.
    pub fn objects(&self) -> impl Iterator<Item = TierObject> + '_ {
        self.pages
            .iter()
            .chain(&self.entries)
            .filter_map(Entry::object)
    }

    /// The entries that are in no page.
    pub(crate) fn unpaged(&self) -> &[Entry] {
        self.entries_from(self.pages.last().map_or(Offset::ZERO, |page| page.end))
    }

    /// Moves the start, and drops the entries and pages before it.
    pub(crate) fn trim(&mut self, start: Offset) {
        self.start = start;
        self.pages.retain(|page| page.end > start);
        self.entries.retain(|entry| entry.end > start);
        self.end = self.entries.last().map_or(start, |last| last.end);
    }

    pub(crate) fn pointer(&self, place: ManifestPlace) -> TierPointer {
        TierPointer {
            round: place.object.round,
            start: self.start,
            end: self.end,
            last_epoch: self.last_epoch,
            bytes: self.bytes_from(self.start),
            is_copy: self.is_copy,
            manifest: Some(place),
        }
    }
}
