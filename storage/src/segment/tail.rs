//! The active end of a segment file: how and when its disk space is allocated.
//!
//! The file is mapped at its maximal size from the start, so it can grow under the map. Disk space is allocated in
//! steps that double, from `Sizes::allocation_min` to `Sizes::allocation_max`. Without large folios, pages are prefaulted
//! ahead of the published end, by a distance that grows with the amount written. So a log with one record takes little space, and a
//! busy log rarely waits. A background thread does both (`Tail::prepare`); an append that overtakes it allocates its own
//! space (`Tail::make_space`). Both stay within the engine's `allowance`.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::engine::preallocation::{Allowance, Share};
use crate::error::{IoError, is_disk_full};
use crate::io::disk::{Disk, DiskFile, WRITE_BYTES_MIN};
use crate::io::map::{Map, page_bytes};
use crate::io::pages::allocation_end;
use crate::mutant::{Mutant, mutate};
use crate::segment::folios;
use crate::segment::tail_file::{Descriptors, REOPEN, TailFile};

/// Pages are prefaulted in steps of this size, so that one busy log does not delay others.
const PREFAULT_STEP: u64 = 2 << 20;

/// Beyond this size the window grows slowly: prefaulted pages are dirty, and many logs may never need theirs.
const PREFAULT_EAGER_BYTES: u64 = 512 << 10;

/// A sync of fewer bytes leaves their pages mapped, because readers would pay more for the faults than it saves.
const UNMAPPED_BYTES_MIN: usize = 128 << 10;

/// A log that needs more space within this time gets [`FAST_STEPS`] steps at once.
const FAST_GROWTH: Duration = Duration::from_secs(2);
const FAST_STEPS: u64 = 6;

/// So many small appends in a row go back to the map. Mixed sizes would otherwise pay for both prefaults and writes.
const SMALL_IN_A_ROW: u8 = 4;

/// Sizes of allocations and prefaults, and the count of open segment files.
#[derive(Debug, Clone)]
pub(crate) struct Sizes {
    /// Every open file holds a clone, so the number of references counts them.
    pub(crate) _open_file: Arc<()>,
    pub(crate) descriptors: Descriptors,
    pub(crate) allowance: Arc<Allowance>,
    /// What the file may hold ahead beside its share of the allowance.
    pub(crate) reserve: u64,
    pub(crate) allocation_min: u64,
    pub(crate) allocation_max: u64,
    pub(crate) prefault_ahead: u64,
}

/// An open segment file and its map.
#[derive(Debug)]
pub(crate) struct Tail {
    pub(crate) file: TailFile,
    pub(crate) map: Arc<Map>,
    pub(crate) share: Share,
    sizes: Sizes,
    /// The log is known to be busy: allocate the maximal size at once.
    busy: bool,
    /// Counts down with the small appends after a large one. Above 0, appends use `write` and need no prefaulted pages.
    writes_left: AtomicU8,
    /// No more appends; the file was truncated to its content. Held while the file size changes.
    is_closed: Mutex<bool>,
    /// End of the allocated space. It falls only under the writer lock of the log.
    allocated: AtomicU64,
    /// When the background thread last allocated space.
    grown_at: Mutex<Option<Instant>>,
    /// End of the prefaulted pages.
    prefaulted: AtomicU64,
    /// The published end at which the background thread is to be woken.
    wake_at: AtomicU64,
    /// End of the allocated space that a sync has covered, together with the name of the file and all earlier segments. The
    /// journal takes only bytes before it.
    pub(crate) synced_space: AtomicU64,
    /// What `synced_space` becomes after the sync in progress. Held while a sync or a cut changes that.
    syncing_space: Mutex<u64>,
    /// End of the bytes that the journal has, in blocks that are synced or in flight.
    pub(crate) journaled: AtomicU64,
    /// End of the bytes for which a commit of the journal was requested. It serves only to estimate the size of the next block.
    pub(crate) requested: AtomicU64,
}

impl Tail {
    /// Creates an empty file with its first allocation.
    pub(crate) fn create(
        disk: &dyn Disk,
        path: &Path,
        capacity: u64,
        first_bytes: u64,
        sizes: Sizes,
        busy: bool,
    ) -> Result<Self, IoError> {
        let file = disk.create_file(path)?;
        let tail = Self::over(file, path, capacity, 0, sizes, busy)
            .and_then(|tail| tail.make_space(path, first_bytes).map(|()| tail));
        if tail.is_err() {
            // Otherwise every attempt would leave another file behind.
            let _ = disk.remove_file(path);
        }
        tail
    }

    /// Continues an existing file after its first `published` bytes.
    pub(crate) fn resume(
        disk: &dyn Disk,
        path: &Path,
        capacity: u64,
        published: u64,
        sizes: Sizes,
    ) -> Result<Self, IoError> {
        let file = disk.open_to_write(path)?;
        Self::over(file, path, capacity, published, sizes, false)
    }

    fn over(
        file: Arc<dyn DiskFile>,
        path: &Path,
        capacity: u64,
        published: u64,
        sizes: Sizes,
        busy: bool,
    ) -> Result<Self, IoError> {
        let map = file.map(to_usize(capacity), to_usize(published));
        let map = map.map_err(IoError::on("map", path))?;
        Ok(Self {
            file: TailFile::new(file, &map, &sizes.descriptors),
            map,
            share: Share::new(&sizes.allowance),
            sizes,
            busy,
            writes_left: AtomicU8::new(0),
            is_closed: Mutex::new(false),
            allocated: AtomicU64::new(published),
            grown_at: Mutex::new(None),
            prefaulted: AtomicU64::new(published),
            wake_at: AtomicU64::new(published),
            synced_space: AtomicU64::new(0),
            syncing_space: Mutex::new(0),
            journaled: AtomicU64::new(0),
            requested: AtomicU64::new(0),
        })
    }

    /// How far beyond `position` to allocate space.
    fn allocation_ahead(&self, position: u64) -> u64 {
        let most = self.sizes.allocation_max.max(self.sizes.allocation_min);
        let wanted = if self.busy {
            most
        } else {
            position.clamp(self.sizes.allocation_min, most)
        };
        wanted.min(self.allowed(self.share.most()))
    }

    /// What the file may hold ahead with this share, in whole pages.
    fn allowed(&self, share: u64) -> u64 {
        (share - share % page_bytes() as u64).saturating_add(self.sizes.reserve)
    }

    /// Counts the space from the page after `used` to `end` against the allowance.
    fn count_ahead(&self, used: u64, end: u64) {
        let uncounted = allocation_end(used, page_bytes()) + self.sizes.reserve;
        self.share.set(end.saturating_sub(uncounted));
    }

    /// The size of an allocation in the background. Each costs a sync of the file, so a fast log takes larger ones.
    fn next_step(&self, ahead: u64, now: Instant) -> u64 {
        let last = self.grown_at.lock().replace(now);
        if last.is_some_and(|last| now - last < FAST_GROWTH) {
            (FAST_STEPS * ahead)
                .min(self.sizes.allocation_max)
                .min(self.allowed(self.share.most()))
                .max(ahead)
        } else {
            ahead
        }
    }

    /// How far beyond `position` to prefault pages.
    fn prefault_window(&self, position: u64) -> u64 {
        if !self.needs_prefaults() {
            return 0;
        }
        let most = self.sizes.prefault_ahead;
        if self.busy {
            most
        } else {
            position
                .min(PREFAULT_EAGER_BYTES)
                .max(position / 8)
                .min(most)
        }
    }

    /// Size of the mapped address space, which is the maximal size of the segment.
    pub(crate) fn capacity(&self) -> u64 {
        self.map.length() as u64
    }

    /// End of the allocated space.
    pub(crate) fn allocated(&self) -> u64 {
        self.allocated.load(Ordering::Acquire)
    }

    /// Whether space is allocated up to `end`.
    pub(crate) fn has_space(&self, end: u64) -> bool {
        // The load must acquire: another thread may have grown the file, and the caller relies on the map being writable that far.
        end <= self.allocated()
    }

    /// Whether a recent append was large, so that appends use `write` instead of copying into the map.
    pub(crate) fn has_large_appends(&self) -> bool {
        self.writes_left.load(Ordering::Relaxed) > 0
    }

    fn uses_map(&self) -> bool {
        !self.has_large_appends() && self.map.takes_stores()
    }

    fn needs_prefaults(&self) -> bool {
        self.uses_map() && self.sizes.prefault_ahead > 0
    }

    /// Records the size of an append. Going back to the map wakes the background thread, so that the next appends find
    /// prefaulted pages.
    pub(crate) fn note_append(&self, bytes: u64) {
        if bytes >= WRITE_BYTES_MIN as u64 {
            self.writes_left.store(SMALL_IN_A_ROW, Ordering::Relaxed);
        } else if self.has_large_appends()
            && self.writes_left.fetch_sub(1, Ordering::Relaxed) == 1
            && self.needs_prefaults()
        {
            self.wake_at.store(0, Ordering::Relaxed);
        }
    }

    /// Whether to wake the background thread now that the published end is `end`. True at most once until the thread
    /// has run.
    pub(crate) fn wants_preparation(&self, end: u64) -> bool {
        end >= self.wake_at.load(Ordering::Relaxed)
            && self.wake_at.swap(u64::MAX, Ordering::Relaxed) != u64::MAX
    }

    /// Allocates space up to `end`, and beyond it unless the disk is nearly full.
    pub(crate) fn make_space(&self, path: &Path, end: u64) -> Result<(), IoError> {
        self.grow(
            path,
            end,
            end,
            end.saturating_add(self.allocation_ahead(end)),
        )
    }

    /// Allocates space up to `wanted`, or else up to `least`. Batches need it up to `used`.
    fn grow(&self, path: &Path, used: u64, least: u64, wanted: u64) -> Result<(), IoError> {
        let is_closed = self.is_closed.lock();
        let allocated = self.allocated.load(Ordering::Relaxed);
        if least <= allocated || *is_closed {
            return Ok(());
        }
        let round = |end: u64| allocation_end(end, page_bytes()).min(self.capacity());
        let (least, wanted) = (round(least), round(wanted).max(round(least)));
        let file = self.file.open(path, &self.map)?;
        let allocate = |end: u64| {
            self.count_ahead(used, end);
            file.allocate(allocated..end)
                .map(|()| end)
                .inspect_err(|_| {
                    self.count_ahead(self.map.published() as u64, allocated);
                    // ext4 and XFS keep what a failed call has got, which may be all that was free.
                    let _ = file.set_len(allocated);
                })
        };
        let end = match allocate(wanted) {
            Err(error) if is_disk_full(&error) && least < wanted => allocate(least),
            outcome => outcome,
        };
        let end = end.map_err(IoError::on("allocate", path))?;
        self.map.set_writable(to_usize(end));
        self.allocated.store(end, Ordering::Release);
        Ok(())
    }

    /// Background task: allocates space and prefaults pages ahead of the published end. A full disk is not an error
    /// here; the append that needs the space reports it. The caller also wants to be woken at `next_segment_at`.
    pub(crate) fn prepare(&self, path: &Path, next_segment_at: Option<u64>) -> Result<(), IoError> {
        loop {
            let published = self.map.published() as u64;
            let ahead = self.allocation_ahead(published);
            if self.allocated.load(Ordering::Relaxed) < published + ahead / 2 {
                let step = self.next_step(ahead, Instant::now());
                match self.grow(path, published, published + ahead / 2, published + step) {
                    Ok(()) => {}
                    // The file cannot be opened if its segment has left the log meanwhile.
                    Err(error) if error.is_transient() || error.action == REOPEN => {}
                    Err(error) => return Err(error),
                }
            }
            if self.prefault_step(path, published)? {
                continue;
            }
            let next = self.next_wake(published, next_segment_at);
            self.wake_at.store(next, Ordering::SeqCst);
            if (self.map.published() as u64) < next {
                return Ok(());
            }
        }
    }

    /// The published end at which there is work again.
    fn next_wake(&self, published: u64, next_segment_at: Option<u64>) -> u64 {
        let allocated = self.allocated.load(Ordering::Relaxed);
        let prefaulted = self.prefaulted.load(Ordering::Relaxed);
        let mut next = next_segment_at.unwrap_or(u64::MAX);
        if allocated < self.capacity() {
            next = next.min(allocated.saturating_sub(self.allocation_ahead(published) / 2));
        }
        if prefaulted < allocated && self.needs_prefaults() {
            next = next.min(prefaulted.saturating_sub(self.prefault_window(published) / 2));
        }
        // At least one page further, so that appends to a full disk do not each wake the thread.
        next.max(published + page_bytes() as u64)
    }

    /// Prefaults the next part of the window. Returns `false` when the whole window is present.
    fn prefault_step(&self, path: &Path, published: u64) -> Result<bool, IoError> {
        let window_end = (published + self.prefault_window(published))
            .min(self.allocated.load(Ordering::Relaxed));
        let from = self.prefaulted.load(Ordering::Relaxed).max(published);
        if from >= window_end {
            return Ok(false);
        }
        let to = window_end.min(from + PREFAULT_STEP);
        {
            // A file that was closed or cut may end before the range.
            let is_closed = self.is_closed.lock();
            if *is_closed || !self.has_space(to) {
                return Ok(false);
            }
            match self.map.populate_write(to_usize(from)..to_usize(to)) {
                Ok(()) => {}
                // A store would be refused. A `write` tells why: the disk may only be full.
                Err(error) if error.raw_os_error() == Some(libc::EFAULT) => {
                    self.map.end_stores();
                    return Ok(false);
                }
                Err(error) if is_harmless(&error) => return Ok(false),
                Err(error) => return Err(IoError::on("prefault", path)(error)),
            }
        }
        self.prefaulted.fetch_max(to, Ordering::Relaxed);
        Ok(true)
    }

    /// Makes a published range durable.
    pub(crate) fn sync(&self, range: Range<usize>) -> io::Result<()> {
        self.unmap_for_write(&range);
        self.file.sync(&self.map, range)
    }

    /// See [`DiskFile::write_out`]. Does nothing without a descriptor that is kept.
    pub(crate) fn write_out(&self, range: Range<usize>) -> io::Result<()> {
        self.unmap_for_write(&range);
        let range = range.start as u64..range.end as u64;
        let file = self.file.kept();
        file.map_or(Ok(()), |file| file.write_out(range))
    }

    /// See [`DiskFile::start_write_out`]. Does nothing without a descriptor that is kept.
    pub(crate) fn start_write_out(&self, range: &Range<usize>) {
        self.unmap_for_write(range);
        if let Some(file) = self.file.kept() {
            file.start_write_out(range.start as u64..range.end as u64);
        }
    }

    /// See [`DiskFile::await_write_out`].
    pub(crate) fn await_write_out(&self, range: Range<usize>) -> io::Result<()> {
        let range = range.start as u64..range.end as u64;
        let file = self.file.kept();
        file.map_or(Ok(()), |file| file.await_write_out(range))
    }

    fn unmap_for_write(&self, range: &Range<usize>) {
        if self.uses_map() && range.len() >= UNMAPPED_BYTES_MIN {
            self.map.unmap_pages(folios::around(range));
        }
    }

    /// A sync of the file begins. The caller holds the log's writer lock.
    pub(crate) fn before_space_sync(&self) {
        *self.syncing_space.lock() = self.allocated();
    }

    /// That sync has succeeded.
    pub(crate) fn on_space_synced(&self) {
        let space = self.syncing_space.lock();
        self.synced_space.store(*space, Ordering::Release);
    }

    /// Frees the space ahead that exceeds this share. The caller holds the log's writer lock.
    pub(crate) fn give_back(&self, path: &Path, share: u64) -> Result<(), IoError> {
        let is_closed = self.is_closed.lock();
        if *is_closed {
            return Ok(());
        }
        self.cut_ahead(path, self.allowed(share))
    }

    /// Leaves at most `kept` bytes after the last published page. The caller holds `is_closed`, and no append runs.
    fn cut_ahead(&self, path: &Path, kept: u64) -> Result<(), IoError> {
        let (published, allocated) = (self.map.published() as u64, self.allocated());
        let end = allocation_end(published + kept, page_bytes()).min(allocated);
        if end == allocated {
            self.count_ahead(published, end);
            return Ok(());
        }
        let file = self.file.open(path, &self.map)?;
        // Before the cut, because one that fails may have freed the space all the same.
        self.count_ahead(published, end);
        self.map.lower_writable(to_usize(end));
        self.allocated.store(end, Ordering::Release);
        self.prefaulted.fetch_min(end, Ordering::Relaxed);
        self.wake_at.store(0, Ordering::Relaxed);
        mutate!(self.lower_synced_space(end), SyncedSpaceOutlastsCut => ());
        file.set_len(end).map_err(IoError::on("cut", path))
    }

    fn lower_synced_space(&self, end: u64) {
        let mut space = self.syncing_space.lock();
        *space = end.min(*space);
        self.synced_space.fetch_min(end, Ordering::AcqRel);
    }

    /// Ends appends to the file and frees the space after `length`.
    pub(crate) fn close(&self, path: &Path, length: u64) -> Result<(), IoError> {
        let mut is_closed = self.is_closed.lock();
        if *is_closed {
            return Ok(());
        }
        if (self.map.published() as u64) > length {
            // A suffix was truncated, and readers may still use it. What is not freed here, the next start frees.
            *is_closed = true;
            let _ = self.cut_ahead(path, 0);
            return Ok(());
        }
        let file = self.file.open(path, &self.map)?;
        *is_closed = true;
        self.share.set(0);
        file.set_len(length).map_err(IoError::on("cut", path))
    }
}

/// Whether a failed prefault can be ignored: memory is short or a signal arrived, and pages are loaded on first access.
fn is_harmless(error: &io::Error) -> bool {
    let code = error.raw_os_error();
    matches!(code, Some(libc::EINTR | libc::EAGAIN | libc::ENOMEM))
}

/// File positions fit into the address space: segments have at most a few GiB, and machines have 64 bits.
pub(crate) fn to_usize(position: u64) -> usize {
    usize::try_from(position).expect("positions in a segment fit the address space")
}

/// An allocated, empty file that is ready to become the next segment.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) path: PathBuf,
    pub(crate) tail: Tail,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::sim_disk::SimDisk;
    use crate::testing;

    #[test]
    fn pages_of_the_active_segment_are_prefaulted_only_if_prefaulting_is_enabled() {
        let dir = tempfile::tempdir().unwrap();
        for prefault_ahead in [0, 8192] {
            let (path, disk) = (dir.path().join("tail"), crate::io::disk::FsDisk);
            let sizes = Sizes {
                prefault_ahead,
                ..testing::start(&SimDisk::new()).shared.sizes()
            };
            let tail = Tail::create(&disk, &path, 1 << 16, 1 << 16, sizes, true).unwrap();
            tail.prepare(&path, None).unwrap();
            let expected = prefault_ahead * u64::from(tail.map.takes_stores());
            assert_eq!(tail.prefaulted.load(Ordering::Relaxed), expected);
        }
    }

    #[test]
    fn the_preallocation_step_increases_only_while_the_log_grows_fast() {
        let disk = SimDisk::new();
        let sizes = testing::start(&disk).shared.sizes();
        let (most, now) = (sizes.allocation_max, Instant::now());
        let tail = Tail::create(&disk, Path::new("/data/tail"), 4096, 1, sizes, false).unwrap();
        assert_eq!(tail.next_step(10, now), 10);
        assert_eq!(tail.next_step(10, now), 10 * FAST_STEPS);
        assert_eq!(tail.next_step(most / 2, now), most);
        assert_eq!(tail.next_step(10, now + FAST_GROWTH), 10);
    }
}
