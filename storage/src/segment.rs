//! A segment: a file of batches, its metadata, and how batches are found and read.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, BatchHeader};
use parking_lot::{Mutex, RwLock};

use self::offset_index::IndexEntry;
use self::seal::Seal;
use self::tail::{Tail, to_usize};
use self::time_index::IndexBuilder;
use crate::data_dir::layout::SegmentFileKind::{self, Index, TimeIndex};
use crate::data_dir::layout::{SegmentName, segment_path};
use crate::error::{Damage, DamageKind, IoError, ReadError};
use crate::io::disk::Disk;
use crate::io::map::Map;
use crate::io::pages::BLOCK_BYTES;
use crate::io::scheduler::PIECE_BYTES;
use crate::log::aborted_index::Aborted;

pub(crate) mod file_range;
pub(crate) mod folios;
mod loads;
pub(crate) mod offset_index;
mod read_ends;
pub(crate) mod scan;
pub(crate) mod seal;
pub(crate) mod tail;
pub(crate) mod tail_file;
pub(crate) mod time_index;
pub mod times;
mod unverified;
pub(crate) mod waits;

use loads::FreshMark;
use read_ends::ReadEnds;
use times::Times;
pub use times::is_untimed;
pub(crate) use times::{KnownTimes, Origin, SavedTime};
use unverified::Unverified;

/// No record so far.
const NO_TIMESTAMP: i64 = i64::MIN;

/// The state with which a segment is opened.
#[derive(Debug, Clone)]
pub(crate) struct SegmentState {
    pub(crate) end_offset: Offset,
    pub(crate) log_bytes: u64,
    pub(crate) max_timestamp_ms: Option<i64>,
    /// Time of the first append, if known.
    pub(crate) first_append: Option<Timestamp>,
    pub(crate) last_epoch: Option<LeaderEpoch>,
    pub(crate) synced_bytes: u64,
    pub(crate) index: SegmentIndex,
}

impl SegmentState {
    pub(crate) fn sealed(seal: &Seal) -> Self {
        Self {
            end_offset: seal.end_offset,
            log_bytes: seal.log_bytes,
            max_timestamp_ms: seal.max_timestamp_ms,
            first_append: seal.first_append_ms.map(Timestamp::from_millis),
            last_epoch: Some(seal.last_epoch),
            synced_bytes: seal.log_bytes,
            index: SegmentIndex::Sealed(*seal, None),
        }
    }
}

/// Location of a segment's index.
#[derive(Debug, Clone)]
pub(crate) enum SegmentIndex {
    /// In memory: the segment is active or not sealed yet.
    Memory(IndexBuilder),
    /// In files that match this seal; loaded on demand.
    Sealed(Seal, Option<Arc<MappedIndex>>),
}

/// Index files of a sealed segment.
#[derive(Debug)]
pub(crate) enum MappedIndex {
    /// The files.
    Files {
        offsets: Option<Arc<Map>>,
        times: Option<Arc<Map>>,
    },
    /// The files were damaged, so the index was rebuilt from the batches.
    Rebuilt(IndexBuilder),
}

impl MappedIndex {
    /// The offset index and the time index.
    fn bytes(&self) -> (&[u8], &[u8]) {
        match self {
            Self::Files { offsets, times } => (whole(offsets.as_ref()), whole(times.as_ref())),
            Self::Rebuilt(builder) => (&builder.offsets, &builder.times),
        }
    }

    /// Its memory beside the page cache, in bytes.
    fn memory(&self) -> usize {
        match self {
            Self::Files { offsets, times } => {
                let maps = offsets.iter().chain(times);
                maps.map(|map| map.kernel_bytes()).sum()
            }
            Self::Rebuilt(builder) => builder.offsets.len() + builder.times.len(),
        }
    }
}

fn whole(map: Option<&Arc<Map>>) -> &[u8] {
    map.map_or(&[], |map| map.bytes(0..map.length()))
}

fn has_readers(map: &Arc<Map>) -> bool {
    Arc::strong_count(map) > 1
}

/// A segment. Only the last one of a log may be active; all others are finished.
pub(crate) struct Segment {
    pub(crate) base: Offset,
    /// 0, or which compaction wrote the segment.
    pub(crate) generation: u32,
    dir: Arc<Path>,
    /// End of the published batches, exclusive.
    end: AtomicU64,
    /// Bytes of the published batches. After a truncation, a map may contain more.
    log_bytes: AtomicU64,
    /// Bytes covered by a sync.
    pub(crate) synced_bytes: AtomicU64,
    max_timestamp_ms: AtomicI64,
    first_append: AtomicI64,
    times: Times,
    pub(crate) last_epoch: AtomicU32,
    index: RwLock<SegmentIndex>,
    /// The checksums that the index files had when they were last loaded, if those were the right ones.
    checked_index: Mutex<Option<(u32, u32)>>,
    content: RwLock<Option<Arc<Map>>>,
    /// Present while the file is open for writing.
    tail: Mutex<Option<Arc<Tail>>>,
    /// Whether `tail` is present, readable without a lock.
    has_tail: AtomicBool,
    /// Bytes before this position were on disk when the segment was opened: they may not be in memory.
    cold_bytes: AtomicU64,
    fresh: FreshMark,
    pub(crate) read_ends: ReadEnds,
    /// The bytes that must be verified before a reader gets them.
    pub(crate) unverified: Unverified,
    /// A file that follows from the batches was found damaged or missing, and no repair is queued yet.
    pub(crate) needs_repair: AtomicBool,
    /// The aborted transactions, once they were read from their file.
    aborted: RwLock<Option<Aborted>>,
    /// Whether the segment was used since the map cache last checked.
    pub(crate) touched: AtomicBool,
    /// How many sweeps of the map cache in a row have found it unused.
    pub(crate) unused_sweeps: AtomicU32,
    /// The segment is no longer part of its log: its files are being removed, or their names have other content.
    is_gone: AtomicBool,
    /// The file may have readers that `content` does not show: sockets ([`crate::FileRange::open`]), or an evicted map.
    has_lent_pages: AtomicBool,
}

impl fmt::Debug for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Segment")
            .field("base", &self.base)
            .field("generation", &self.generation)
            .field("end", &self.end())
            .field("log_bytes", &self.log_bytes())
            .finish_non_exhaustive()
    }
}

/// The position of a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchPlace {
    pub(crate) position: u64,
    pub(crate) header: BatchHeader,
}

/// The largest timestamp of a batch's records, in milliseconds.
pub(crate) fn newest_ms(header: &BatchHeader) -> Option<i64> {
    header.newest_timestamp().map(Timestamp::millis)
}

impl BatchPlace {
    pub(crate) fn end_position(&self) -> u64 {
        self.position + u64::from(self.header.batch_bytes)
    }

    pub(crate) fn range(&self) -> std::ops::Range<u64> {
        self.position..self.end_position()
    }
}

impl Segment {
    pub(crate) fn new(
        dir: Arc<Path>,
        name: impl Into<SegmentName>,
        state: SegmentState,
    ) -> Arc<Self> {
        let SegmentName { base, generation } = name.into();
        let first_append = state.first_append.map_or(NO_TIMESTAMP, Timestamp::millis);
        Arc::new(Self {
            base,
            generation,
            dir,
            end: AtomicU64::new(state.end_offset.get()),
            log_bytes: AtomicU64::new(state.log_bytes),
            synced_bytes: AtomicU64::new(state.synced_bytes),
            max_timestamp_ms: AtomicI64::new(state.max_timestamp_ms.unwrap_or(NO_TIMESTAMP)),
            first_append: AtomicI64::new(first_append),
            times: Times::default(),
            last_epoch: AtomicU32::new(state.last_epoch.map_or(0, LeaderEpoch::get)),
            index: RwLock::new(state.index),
            checked_index: Mutex::new(None),
            content: RwLock::new(None),
            tail: Mutex::new(None),
            has_tail: AtomicBool::new(false),
            cold_bytes: AtomicU64::new(state.log_bytes),
            fresh: FreshMark::new(state.log_bytes),
            read_ends: ReadEnds::default(),
            unverified: Unverified::new(state.log_bytes),
            needs_repair: AtomicBool::new(false),
            aborted: RwLock::new(None),
            touched: AtomicBool::new(false),
            unused_sweeps: AtomicU32::new(0),
            is_gone: AtomicBool::new(false),
            has_lent_pages: AtomicBool::new(false),
        })
    }

    /// Creates a segment without content that begins at `base`.
    pub(crate) fn empty(dir: Arc<Path>, base: Offset) -> Arc<Self> {
        let state = SegmentState {
            end_offset: base,
            log_bytes: 0,
            max_timestamp_ms: None,
            first_append: None,
            last_epoch: None,
            synced_bytes: 0,
            index: SegmentIndex::Memory(IndexBuilder::default()),
        };
        Self::new(dir, base, state)
    }

    pub(crate) const fn name(&self) -> SegmentName {
        SegmentName {
            base: self.base,
            generation: self.generation,
        }
    }

    pub(crate) fn path(&self, kind: SegmentFileKind) -> PathBuf {
        segment_path(&self.dir, self.name(), kind)
    }

    /// Called when the segment leaves the list of its log, before its files are removed. Readers keep the map that they
    /// have, but open no file any more.
    pub(crate) fn leave(&self) {
        self.is_gone.store(true, Ordering::Release);
    }

    /// Whether the segment has left its log. A reader with an older list then looks at the new one.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Acquire)
    }

    pub(crate) fn end(&self) -> Offset {
        #[cfg(test)]
        crate::testing::count_look();
        Offset::new(self.end.load(Ordering::Acquire))
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        #[cfg(test)]
        crate::testing::count_look();
        self.log_bytes.load(Ordering::Acquire)
    }

    /// The blocks of its files, in bytes. The seal and the snapshot of the producers count as one block each.
    pub(crate) fn disk_bytes(&self) -> u64 {
        let (offsets, times) = self.index_counts();
        let files = [
            self.log_bytes(),
            u64::from(offsets) * offset_index::ENTRY_BYTES as u64,
            u64::from(times) * time_index::ENTRY_BYTES as u64,
            self.seal().map_or(0, |seal| u64::from(seal.aborted_bytes)),
            2 * BLOCK_BYTES,
        ];
        files
            .iter()
            .map(|bytes| bytes.next_multiple_of(BLOCK_BYTES))
            .sum()
    }

    pub(crate) fn max_timestamp_ms(&self) -> Option<i64> {
        let newest = self.max_timestamp_ms.load(Ordering::Relaxed);
        (newest != NO_TIMESTAMP).then_some(newest)
    }

    pub(crate) fn first_append(&self) -> Option<Timestamp> {
        let first = self.first_append.load(Ordering::Relaxed);
        (first != NO_TIMESTAMP).then(|| Timestamp::from_millis(first))
    }

    /// Whether the seal is on disk.
    pub(crate) fn is_sealed(&self) -> bool {
        #[cfg(test)]
        crate::testing::count_look();
        matches!(*self.index.read(), SegmentIndex::Sealed(..))
    }

    /// The seal, if it is on disk.
    pub(crate) fn seal(&self) -> Option<Seal> {
        #[cfg(test)]
        crate::testing::count_look();
        match &*self.index.read() {
            SegmentIndex::Sealed(seal, _) => Some(*seal),
            SegmentIndex::Memory(_) => None,
        }
    }

    // ---- appends ----

    pub(crate) fn attach_tail(&self, tail: Arc<Tail>) {
        // Held across both changes, or `unmap` could drop the new map.
        let mut attached = self.tail.lock();
        let replaced = self.content.write().replace(Arc::clone(&tail.map));
        if replaced.as_ref().is_some_and(has_readers) {
            self.lend_pages();
        }
        *attached = Some(tail);
        self.has_tail.store(true, Ordering::Release);
    }

    pub(crate) fn tail(&self) -> Option<Arc<Tail>> {
        self.tail.lock().clone()
    }

    pub(crate) fn detach_tail(&self) {
        self.has_tail.store(false, Ordering::Release);
        *self.tail.lock() = None;
    }

    /// Adds index entries for new batches, then publishes the end of the batches.
    pub(crate) fn publish(
        &self,
        batches: &[BatchPlace],
        index_interval: u32,
        log_bytes: u64,
        end: Offset,
    ) {
        let mut newest = self.max_timestamp_ms();
        if let SegmentIndex::Memory(builder) = &mut *self.index.write() {
            for place in batches {
                builder.on_batch(index_interval, self.entry(place), newest);
                newest = newest.max(newest_ms(&place.header));
            }
        }
        if let Some(last) = batches.last() {
            let epoch = last.header.leader_epoch.map_or(0, LeaderEpoch::get);
            self.last_epoch.store(epoch, Ordering::Relaxed);
        }
        self.max_timestamp_ms
            .store(newest.unwrap_or(NO_TIMESTAMP), Ordering::Relaxed);
        self.log_bytes.store(log_bytes, Ordering::Release);
        self.end.store(end.get(), Ordering::Release);
    }

    pub(crate) fn entry(&self, place: &BatchPlace) -> Option<IndexEntry> {
        IndexEntry::of(self.base, place.header.base_offset, place.position)
    }

    /// The number of index entries while the index is in memory.
    pub(crate) fn index_counts(&self) -> (u32, u32) {
        match &*self.index.read() {
            SegmentIndex::Memory(builder) => builder.counts(),
            SegmentIndex::Sealed(seal, _) => (
                seal.index_bytes / offset_index::ENTRY_BYTES as u32,
                seal.time_index_bytes / time_index::ENTRY_BYTES as u32,
            ),
        }
    }

    /// The index while it is in memory, starting at the given byte positions.
    pub(crate) fn index_since(&self, offsets: usize, times: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        match &*self.index.read() {
            SegmentIndex::Memory(builder) => Some((
                builder.offsets.get(offsets..).unwrap_or(&[]).to_vec(),
                builder.times.get(times..).unwrap_or(&[]).to_vec(),
            )),
            SegmentIndex::Sealed(..) => None,
        }
    }

    /// Replaces the index after a truncation, or after it was written to its files.
    pub(crate) fn set_index(&self, index: SegmentIndex) {
        *self.index.write() = index;
    }

    /// Shortens the segment after a truncation. Readers keep what they have.
    pub(crate) fn cut(&self, state: SegmentState) {
        self.set_index(state.index);
        self.read_ends.clear();
        self.end.store(state.end_offset.get(), Ordering::Release);
        self.log_bytes.store(state.log_bytes, Ordering::Release);
        self.synced_bytes
            .fetch_min(state.log_bytes, Ordering::AcqRel);
        let newest = state.max_timestamp_ms.unwrap_or(NO_TIMESTAMP);
        self.max_timestamp_ms.store(newest, Ordering::Relaxed);
        let epoch = state.last_epoch.map_or(0, LeaderEpoch::get);
        self.last_epoch.store(epoch, Ordering::Relaxed);
    }

    // ---- reads ----

    /// Returns the map, and creates it if necessary; then `opened` is called.
    pub(crate) fn map(
        self: &Arc<Self>,
        disk: &dyn Disk,
        opened: impl FnOnce(&Arc<Self>),
    ) -> Result<Arc<Map>, ReadError> {
        if !self.touched.load(Ordering::Relaxed) {
            self.touched.store(true, Ordering::Relaxed);
        }
        if let Some(map) = &*self.content.read() {
            return Ok(Arc::clone(map));
        }
        self.check_may_wait()?;
        let map = {
            let mut content = self.content.write();
            if let Some(map) = &*content {
                return Ok(Arc::clone(map));
            }
            let path = self.path(SegmentFileKind::Log);
            let file = disk.open_to_read(&path)?;
            if self.is_gone() {
                // The file may be another segment's that has the same name by now.
                let gone = std::io::ErrorKind::NotFound.into();
                return Err(IoError::on("open", &path)(gone).into());
            }
            let found = file.size().map_err(IoError::on("stat", &path))?;
            let expected = self.log_bytes();
            if found < expected {
                let kind = DamageKind::FileTooShort { expected, found };
                return Err(self.damage(found, self.base, kind).into());
            }
            let map = file.map_finished(to_usize(expected));
            let map = map.map_err(IoError::on("map", &path))?;
            *content = Some(Arc::clone(&map));
            map
        };
        opened(self);
        Ok(map)
    }

    /// The aborted transactions, if they were read from their file.
    pub(crate) fn aborted(&self) -> Option<Aborted> {
        self.touched.store(true, Ordering::Relaxed);
        self.aborted.read().clone()
    }

    pub(crate) fn set_aborted(&self, aborted: Option<Aborted>) {
        *self.aborted.write() = aborted;
    }

    /// About how much memory [`Segment::unmap`] would free, in bytes. The page cache does not count.
    pub(crate) fn mapped_memory(&self) -> u64 {
        if self.has_tail.load(Ordering::Acquire) {
            return 0;
        }
        let content = self.content.read().as_deref().map_or(0, Map::kernel_bytes);
        let aborted = self.aborted.read().as_deref().map_or(0, size_of_val);
        let index = match &*self.index.read() {
            SegmentIndex::Sealed(_, Some(loaded)) => loaded.memory(),
            SegmentIndex::Sealed(_, None) | SegmentIndex::Memory(_) => 0,
        };
        (content + aborted + index) as u64
    }

    /// Drops the map and the indexes, unless the segment is being written.
    pub(crate) fn unmap(&self) {
        let tail = self.tail.lock();
        if tail.is_some() {
            return;
        }
        let mut content = self.content.write();
        // Dropped last, so that no reader waits for the kernel to free its page tables.
        let map = content.take();
        if map.as_ref().is_some_and(has_readers) {
            self.lend_pages();
        }
        drop((content, tail));
        self.set_aborted(None);
        self.unverified.shrink();
        if let SegmentIndex::Sealed(_, loaded) = &mut *self.index.write() {
            *loaded = None;
        }
        drop(map);
    }

    /// Notes that the file must not be shortened any more, because its readers cannot be counted.
    pub(crate) fn lend_pages(&self) {
        self.has_lent_pages.store(true, Ordering::SeqCst);
    }

    /// Drops the map if there are no other users. Returns whether the file has no readers any more; a map that is created
    /// later covers only the present length.
    pub(crate) fn release_map(&self) -> bool {
        let mut content = self.content.write();
        if content.as_ref().is_some_and(has_readers) {
            return false;
        }
        *content = None;
        !self.has_lent_pages.load(Ordering::SeqCst)
    }

    /// Whether this process wrote the range and it is near the end, so that it is probably in memory.
    pub(crate) fn is_hot(&self, range: std::ops::Range<u64>) -> bool {
        const RECENT: u64 = 64 << 20;
        range.start >= self.cold_bytes.load(Ordering::Relaxed)
            && range.start + RECENT >= self.log_bytes()
            && self.has_tail.load(Ordering::Acquire)
    }

    /// Calls a function with the index of the segment.
    pub(crate) fn with_index<T>(
        self: &Arc<Self>,
        disk: &dyn Disk,
        map: &Arc<Map>,
        use_it: impl FnOnce(&[u8], &[u8]) -> T,
    ) -> Result<T, ReadError> {
        let seal = match &*self.index.read() {
            SegmentIndex::Memory(builder) => return Ok(use_it(&builder.offsets, &builder.times)),
            SegmentIndex::Sealed(_, Some(loaded)) => {
                let (offsets, times) = loaded.bytes();
                return Ok(use_it(offsets, times));
            }
            SegmentIndex::Sealed(seal, None) => *seal,
        };
        self.check_may_wait()?;
        let loaded = Arc::new(self.load_index(disk, map, &seal)?);
        // If the segment was unmapped meanwhile, nothing would drop the index again.
        if let SegmentIndex::Sealed(_, slot) = &mut *self.index.write()
            && self.content.read().is_some()
        {
            *slot = Some(Arc::clone(&loaded));
        }
        let (offsets, times) = loaded.bytes();
        Ok(use_it(offsets, times))
    }

    /// About how many bytes the batches from an offset on have. Opens no file: without the index, records count as equally large.
    pub(crate) fn bytes_from(&self, from: Offset) -> u64 {
        let (end, bytes) = (self.end(), self.log_bytes());
        if from <= self.base || from >= end {
            return if from < end { bytes } else { 0 };
        }
        let relative = u32::try_from(from.records_since(self.base)).unwrap_or(u32::MAX);
        let floor =
            |offsets: &[u8]| crate::segment::offset_index::floor_of_offset(offsets, relative);
        let floor = match &*self.index.read() {
            SegmentIndex::Memory(builder) => floor(&builder.offsets),
            SegmentIndex::Sealed(_, Some(loaded)) => floor(loaded.bytes().0),
            SegmentIndex::Sealed(_, None) => floor(&[]),
        };
        let records = end
            .records_since(self.base)
            .saturating_sub(floor.relative_offset.into());
        let bytes = bytes.saturating_sub(floor.position.into());
        bytes
            .saturating_mul(end.records_since(from))
            .div_ceil(records.max(1))
    }

    fn load_index(
        self: &Arc<Self>,
        disk: &dyn Disk,
        map: &Arc<Map>,
        seal: &Seal,
    ) -> Result<MappedIndex, ReadError> {
        // Held during the load, or another reader could take the pages that it brings in for checked ones.
        let mut checked = self.checked_index.lock();
        let crcs = (seal.index_crc, seal.time_index_crc);
        let was_checked = checked.take() == Some(crcs);
        let load = |kind, bytes: u32, crc: u32| {
            if bytes == 0 {
                return Some(None);
            }
            let file = disk.open_read_only(&self.path(kind)).ok()?;
            let length = u64::from(bytes);
            if file.size().ok()? < length {
                return None;
            }
            let index = file.map_finished(to_usize(length)).ok()?;
            // Like batches, an index is checked again only if it comes from the disk. One fetch may map thousands.
            if was_checked && index.has_file() && index.is_resident(0..to_usize(length)) {
                return Some(Some(index));
            }
            index.populate_read(0..to_usize(length)).ok()?;
            (crc32fast::hash(index.bytes(0..to_usize(length))) == crc).then_some(Some(index))
        };
        let offsets = load(Index, seal.index_bytes, seal.index_crc);
        let times = load(TimeIndex, seal.time_index_bytes, seal.time_index_crc);
        if let (Some(offsets), Some(times)) = (offsets, times) {
            *checked = Some(crcs);
            return Ok(MappedIndex::Files { offsets, times });
        }
        drop(checked);
        let path = self.path(Index);
        tracing::warn!(path = %path.display(), "index does not fit its seal; rebuilding it");
        self.needs_repair.store(true, Ordering::Relaxed);
        self.rebuild_index(map, seal.log_bytes, seal.index_interval_bytes)
            .map(MappedIndex::Rebuilt)
    }

    /// Rebuilds the index from the batch headers.
    pub(crate) fn rebuild_index(
        &self,
        map: &Map,
        log_bytes: u64,
        interval: u32,
    ) -> Result<IndexBuilder, ReadError> {
        let mut builder = IndexBuilder::default();
        let mut newest = None;
        let mut walk = Walk::new(self, map, 0, log_bytes);
        while let Some(place) = walk.next()? {
            builder.on_batch(interval, self.entry(&place), newest);
            newest = newest.max(newest_ms(&place.header));
        }
        Ok(builder)
    }

    /// Describes a failed read of the batches.
    pub(crate) fn read_failed(&self, source: std::io::Error) -> IoError {
        IoError::on("read", &self.path(SegmentFileKind::Log))(source)
    }

    /// Describes damage at a position in this segment.
    pub(crate) fn damage(&self, position: u64, offset: Offset, kind: DamageKind) -> Damage {
        Damage {
            file: self.path(SegmentFileKind::Log),
            position,
            offset,
            recovery_point: self.end(),
            kind,
        }
    }
}

/// Bytes per step that are loaded when headers are read in sequence.
const WALK_STEP: u64 = 16 << 10;

/// Iterates over batches by their headers. The checksum of a batch does not cover its offset, so each must follow from the last.
pub(crate) struct Walk<'a> {
    segment: &'a Segment,
    map: &'a Map,
    position: u64,
    end: u64,
    /// Everything before this position is presumably in memory.
    present_to: u64,
    /// What the last load from the disk has requested.
    requested: std::ops::Range<u64>,
    /// The offset of the next batch, if it is known.
    expected: Option<Offset>,
}

impl<'a> Walk<'a> {
    /// Starts at `position`, which must be the start of a batch. Ends with the map at the latest: the first append after a
    /// start makes a new map, so the segment may have grown beyond the one that a reader has.
    pub(crate) fn new(segment: &'a Segment, map: &'a Map, position: u64, end: u64) -> Self {
        Self {
            segment,
            map,
            position,
            end: end.min(map.published() as u64),
            present_to: position,
            requested: 0..0,
            expected: if position == 0 {
                Some(segment.base)
            } else {
                None
            },
        }
    }

    /// The same for a walk that starts at this entry of the index.
    pub(crate) fn at_entry(self, entry: IndexEntry) -> Self {
        let offset = self.segment.base.get() + u64::from(entry.relative_offset);
        Self {
            expected: Some(Offset::new(offset)),
            ..self
        }
    }

    /// The same for a walk that starts right after this batch.
    pub(crate) const fn after(self, batch: &BatchPlace) -> Self {
        Self {
            expected: Some(batch.header.next_offset()),
            ..self
        }
    }

    /// Like [`Walk::new`], for bytes that are in memory.
    pub(crate) fn hot(segment: &'a Segment, map: &'a Map, position: u64, end: u64) -> Self {
        Self {
            present_to: end,
            ..Self::new(segment, map, position, end)
        }
    }

    /// Requests the next step from the disk, without the kernel's read-ahead. Among small batches the requests grow to a piece.
    fn request_pages(&mut self) {
        let last = &self.requested;
        let bytes = if self.position <= last.end + WALK_STEP {
            (2 * (last.end - last.start)).clamp(WALK_STEP, PIECE_BYTES)
        } else {
            WALK_STEP
        };
        self.requested = self.position..self.end.min(self.position + bytes);
        let range = to_usize(self.requested.start)..to_usize(self.requested.end);
        self.map.will_need(range);
    }

    /// Returns the current batch and advances to the next.
    pub(crate) fn next(&mut self) -> Result<Option<BatchPlace>, ReadError> {
        if self.position >= self.end {
            return Ok(None);
        }
        let from = to_usize(self.position);
        let header_end = (self.position + BATCH_HEADER_BYTES as u64).min(self.end);
        if header_end > self.present_to {
            let to = (self.position + WALK_STEP).min(self.end);
            let step = self.position..to;
            let needs_disk = self.segment.note_load(self.map, &step);
            if needs_disk {
                self.segment.check_may_wait()?;
                self.request_pages();
            }
            if needs_disk || !self.segment.is_hot(step) {
                let loaded = self.map.populate_read(from..to_usize(to));
                loaded.map_err(|source| self.segment.read_failed(source))?;
            }
            self.present_to = to;
        }
        let bytes = self.map.bytes(from..to_usize(header_end));
        let offset = self.expected.unwrap_or(self.segment.base);
        let damaged = |kind| self.segment.damage(self.position, offset, kind);
        let header = BatchHeader::parse(bytes)
            .map_err(|error| ReadError::Damaged(damaged(DamageKind::Batch(error))))?;
        let position = self.position;
        let place = BatchPlace { position, header };
        if place.end_position() > self.end {
            let (expected, found) = (place.end_position(), self.end);
            let kind = DamageKind::FileTooShort { expected, found };
            return Err(ReadError::Damaged(damaged(kind)));
        }
        let found = header.base_offset;
        if let Some(expected) = self.expected.filter(|expected| *expected != found) {
            let kind = DamageKind::OffsetGap { expected, found };
            return Err(ReadError::Damaged(damaged(kind)));
        }
        self.position = place.end_position();
        self.expected = Some(header.next_offset());
        Ok(Some(place))
    }
}
