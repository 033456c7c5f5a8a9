//! A memory-mapped file: written after its published end, read before it. Contains the only `unsafe` code.
//!
//! ```text
//! 0            published                writable                    length
//! |------------|------------------------|---------------------------|
//!  immutable:   one writer, no reader     address space without a
//!  any reader                             file behind it: never touched
//! ```
//!
//! Invariants on which every `unsafe` block below relies:
//!
//! - **M1** Bytes before `published` never change while the map lives. `published` only grows ([`MapWriter::publish`]),
//!   and only the owner of the map's single [`MapWriter`] writes at or after it: through the map, or through the file
//!   while it holds no slice of the map.
//! - **M2** `published <= writable <= length`, checked wherever one of them is set.
//! - **M3** The file behind the map is never made shorter than `published` while the map lives, and nothing else writes
//!   to it: the directory lock excludes other broker processes, and the segment truncates a file only after its
//!   published end. The map's shared lock keeps `shrink` away. A foreign process that shrinks the file turns a read into
//!   `SIGBUS`; that ends the process, it does not corrupt memory.
//! - **M4** `writable` is raised only after the file system has allocated the space, so that a store never meets a hole
//!   on a full disk. It is lowered before that space is given back, and never during a store.
//! - **M5** A store may be refused nevertheless, with `SIGBUS`: a block that is shared with a snapshot or a reflink copy
//!   needs new space. So every store into the map of a file goes through [`MapWriter::try_store`], which survives that.

#![allow(unsafe_code)]

use std::fs::File;
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize, Ordering, compiler_fence};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use memmap2::{Advice, MmapOptions, MmapRaw, UncheckedAdvice};

use crate::io::{pages, shrink};

mod loaded;

use loaded::Loaded;

/// Larger ranges are synced in pieces. Whatever else needs the disk waits for one piece: other syncs, and the allocation of
/// space, which blocks appends meanwhile.
const SYNC_BYTES_MAX: usize = 8 << 20;

/// The kernel's default for its read-ahead, and the size of a request that nearly all devices take.
const REQUEST_BYTES_MIN: usize = 128 << 10;

/// A mapped file: see the module documentation.
pub struct Map {
    raw: MmapRaw,
    length: usize,
    published: AtomicUsize,
    writable: AtomicUsize,
    has_writer: AtomicBool,
    /// Whether stores into the map are in use and have never been refused.
    takes_stores: AtomicBool,
    /// The numbers of the file system and of the file. No other file gets them while the map lives.
    file: Option<(u64, u64)>,
    loaded: Loaded,
}

impl Map {
    /// Maps the first `length` bytes of a file for reading and writing. The file may be shorter: it grows under the
    /// map. Its first `published` bytes are readable at once.
    ///
    /// # Errors
    /// The error of the system call.
    pub fn of_file(file: &File, length: usize, published: usize) -> io::Result<Arc<Self>> {
        install_handler();
        shrink::keep_whole(file)?;
        let raw = MmapOptions::new().len(length).map_raw(file)?;
        let map = Self::over(raw, Some(file), length, published);
        // Appends and reads at the tail touch its pages without loading them.
        map.loaded.note(&(0..length));
        Ok(map)
    }

    /// Maps the first `length` bytes of a file that no longer changes.
    ///
    /// # Errors
    /// The error of the system call.
    pub fn of_finished_file(file: &File, length: usize) -> io::Result<Arc<Self>> {
        shrink::keep_whole(file)?;
        let raw = MmapOptions::new().len(length).map_raw_read_only(file)?;
        let map = Self::over(raw, Some(file), length, length);
        map.has_writer.store(true, Ordering::Relaxed);
        Ok(map)
    }

    /// Memory without a file, for simulated disks; `content` is published.
    ///
    /// # Errors
    /// The error of the system call.
    #[cfg(feature = "testing")]
    pub fn anonymous(length: usize, content: &[u8]) -> io::Result<Arc<Self>> {
        assert!(content.len() <= length, "the content fits the map");
        let raw = MmapOptions::new()
            .len(length.max(1))
            .no_reserve_swap()
            .map_anon()?;
        let map = Self::over(MmapRaw::from(raw), None, length, 0);
        map.set_writable(content.len());
        let mut writer = MapWriter::claim(&map).expect("a new map has no writer");
        writer.tail(content.len()).copy_from_slice(content);
        writer.publish(content.len());
        map.has_writer.store(false, Ordering::Relaxed);
        Ok(map)
    }

    fn over(raw: MmapRaw, file: Option<&File>, length: usize, published: usize) -> Arc<Self> {
        assert!(published <= length, "M2: published within the map");
        Arc::new(Self {
            raw,
            length,
            published: AtomicUsize::new(published),
            writable: AtomicUsize::new(published),
            has_writer: AtomicBool::new(false),
            takes_stores: AtomicBool::new(true),
            file: file.and_then(numbers_of),
            loaded: Loaded::nothing(),
        })
    }

    /// Whether this is a map of that file.
    #[must_use]
    pub fn is_of(&self, file: &File) -> bool {
        self.file.is_some() && self.file == numbers_of(file)
    }

    /// End of the readable bytes.
    #[must_use]
    pub fn published(&self) -> usize {
        self.published.load(Ordering::Acquire)
    }

    /// Size of the address range.
    #[must_use]
    pub const fn length(&self) -> usize {
        self.length
    }

    /// Whether appends may store into the map. Otherwise they write to the file.
    #[must_use]
    pub fn takes_stores(&self) -> bool {
        self.takes_stores.load(Ordering::SeqCst)
    }

    /// From now on, appends write to the file.
    pub fn end_stores(&self) {
        self.takes_stores.store(false, Ordering::SeqCst);
    }

    /// Declares that the file has space up to `end`, so that it may be written.
    pub fn set_writable(&self, end: usize) {
        assert!(end <= self.length, "M2: writable within the map");
        self.writable.fetch_max(end, Ordering::AcqRel);
    }

    /// Declares that the file is about to be cut at `end`. The caller excludes the map's writer meanwhile (M4).
    pub(crate) fn lower_writable(&self, end: usize) {
        assert!(self.published() <= end, "M2: published within the file");
        self.writable.fetch_min(end, Ordering::AcqRel);
    }

    /// Published bytes, borrowed.
    ///
    /// # Panics
    /// If the range is not published.
    #[must_use]
    pub fn bytes(&self, range: Range<usize>) -> &[u8] {
        assert!(
            range.start <= range.end && range.end <= self.published(),
            "{range:?} is published (end {})",
            self.published()
        );
        // SAFETY: the range lies in the mapping (M2) and before the published end, where bytes are
        // initialised and never change while the map lives (M1, M3); the borrow keeps it alive.
        unsafe {
            std::slice::from_raw_parts(self.raw.as_ptr().add(range.start), range.end - range.start)
        }
    }

    /// Published bytes that keep the map alive.
    ///
    /// # Panics
    /// If the range is not published.
    #[must_use]
    pub fn slice(self: &Arc<Self>, range: Range<usize>) -> Bytes {
        if range.is_empty() {
            return Bytes::new();
        }
        assert!(range.end <= self.published(), "{range:?} is published");
        Bytes::from_owner(MapSlice {
            map: Arc::clone(self),
            range,
        })
    }

    /// Loads the pages of a range for reading. Reports a disk error as an error, where a plain load would cause a
    /// `SIGBUS`.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn populate_read(&self, range: Range<usize>) -> io::Result<()> {
        self.loaded.note(&range);
        self.advise(Advice::PopulateRead, range)
    }

    /// About how much memory the kernel keeps until the map is dropped, mostly for page tables.
    pub(crate) fn kernel_bytes(&self) -> usize {
        self.loaded.kernel_bytes(self.published(), page_bytes())
    }

    /// Prefaults the pages of a range for writing, so that appends do not wait for them.
    ///
    /// # Errors
    /// The disk is full or failing.
    pub fn populate_write(&self, range: Range<usize>) -> io::Result<()> {
        self.advise(Advice::PopulateWrite, range)
    }

    /// Like [`Map::populate_read`], but the disk reads only this range.
    ///
    /// # Errors
    /// The error of the disk.
    pub(crate) fn load(&self, range: Range<usize>) -> io::Result<()> {
        if self.needs_disk(range.clone()) {
            self.will_need(range.clone());
        }
        self.populate_read(range)
    }

    /// Requests the pages of a range without waiting. An access to them then starts no read-ahead of the kernel.
    pub fn will_need(&self, range: Range<usize>) {
        // Each call reads as much as the device takes in one request, at least, and ignores the rest of its range.
        for start in range.clone().step_by(REQUEST_BYTES_MIN) {
            // Only a hint: without it the range is read on first access.
            let _ = self.advise(Advice::WillNeed, start..range.end);
        }
    }

    fn advise(&self, advice: Advice, range: Range<usize>) -> io::Result<()> {
        let end = range.end.min(self.length);
        if range.start >= end {
            return Ok(());
        }
        let length = end - range.start;
        match self.raw.advise_range(advice, range.start, length) {
            // Kernels before 5.14 do not support the populate calls: pages are loaded on first access.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
            outcome => outcome,
        }
    }

    /// Whether all pages of a range are in memory right now. They may be evicted at any time.
    #[must_use]
    pub fn is_resident(&self, range: Range<usize>) -> bool {
        let mut states = [0u8; 1024];
        let range = range.start..range.end.min(self.length);
        pages::pieces(range, states.len(), page_bytes()).all(|(piece, count)| {
            // SAFETY: the piece is page aligned, like the mapping, and lies in it. `states` has a byte for each page of
            // the piece. The call only writes to `states`.
            let outcome = unsafe {
                libc::mincore(
                    self.raw
                        .as_mut_ptr()
                        .add(piece.start)
                        .cast::<libc::c_void>(),
                    piece.len(),
                    states.as_mut_ptr(),
                )
            };
            outcome == 0 && states[..count].iter().all(|state| state & 1 == 1)
        })
    }

    /// Whether a file is behind the map, unlike that of a simulated disk.
    pub(crate) const fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Whether an access to a range would read from the disk right now.
    pub(crate) fn needs_disk(&self, range: Range<usize>) -> bool {
        self.has_file() && !self.is_resident(range)
    }

    /// Removes the whole pages of a range from the page table; the page cache keeps them, dirty or not. A sync
    /// would otherwise write-protect them one by one, and interrupt the other cores for each.
    pub(crate) fn unmap_pages(&self, range: Range<usize>) {
        let page = page_bytes();
        let start = range.start.next_multiple_of(page);
        let end = range.end.min(self.length) / page * page;
        if self.file.is_some() && start < end {
            // SAFETY: the next access maps the same bytes of the file again. Only a diverted store has private pages: their
            // published bytes equal the file's, and the others are discarded anyway.
            let _ = unsafe {
                self.raw
                    .unchecked_advise_range(UncheckedAdvice::DontNeed, start, end - start)
            };
        }
    }

    /// Makes a range durable, including the metadata that the file system needs to find it. This counts only if the map
    /// still [takes stores](Self::takes_stores) afterwards: the call skips pages while a refused store has diverted them.
    ///
    /// # Errors
    /// The error of the disk. After an error nothing may be assumed about the range.
    pub fn sync_range(&self, range: Range<usize>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let page = page_bytes();
        pages::pieces(range, SYNC_BYTES_MAX / page, page)
            .try_for_each(|(piece, _)| self.raw.flush_range(piece.start, piece.len()))
    }
}

/// The size of a page: 4 KiB on x86; 4, 16 or 64 KiB on Arm.
#[must_use]
pub fn page_bytes() -> usize {
    // SAFETY: the call has no preconditions.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    bytes.unsigned_abs() as usize
}

/// Writes the dirty pages of a range of a file, or waits for such writes, as the flags say. They are not durable before a sync.
///
/// # Errors
/// The error of the disk, which a later sync through this descriptor does not report again.
pub(crate) fn sync_file_range(file: &File, range: Range<u64>, flags: u32) -> io::Result<()> {
    let (start, length) = (range.start as i64, (range.end - range.start) as i64);
    // SAFETY: the call touches no memory of this process.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), start, length, flags) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        // A sandbox without the call has written nothing, and leaves it all to the sync.
        Some(libc::ENOSYS | libc::EPERM) => Ok(()),
        _ => Err(error),
    }
}

/// Asks for time slices of this length for the calling thread and those that it starts. Since Linux 6.12, a thread with
/// shorter slices runs sooner after it wakes up, but gets no more time. Policy, priority and other settings stay.
///
/// # Errors
/// The system call is not allowed.
pub fn request_time_slice(slice: Duration) -> io::Result<()> {
    let mut attributes = scheduling()?;
    if attributes.sched_policy != libc::SCHED_OTHER.unsigned_abs() {
        return Ok(());
    }
    attributes.sched_runtime = slice.subsec_nanos().into();
    // SAFETY: the call only reads the struct, whose size the kernel has filled in.
    match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Gives glibc's allocator at most `arenas` heaps, and makes it return freed blocks of `large_bytes` or more to the system.
#[cfg(target_env = "gnu")]
pub fn limit_allocator(arenas: u16, large_bytes: i32) {
    // SAFETY: the calls take only integers, and the allocator ignores values that it cannot use.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, arenas.into());
        libc::mallopt(libc::M_MMAP_THRESHOLD, large_bytes);
        libc::mallopt(libc::M_TRIM_THRESHOLD, large_bytes.saturating_mul(2));
    }
}

fn scheduling() -> io::Result<libc::sched_attr> {
    // SAFETY: the struct has only integers, and the call writes at most the size that it is given.
    unsafe {
        let mut attributes: libc::sched_attr = std::mem::zeroed();
        let size = size_of_val(&attributes);
        match libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) {
            0 => Ok(attributes),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

fn numbers_of(file: &File) -> Option<(u64, u64)> {
    let metadata = file.metadata().ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// Loads the pages of bytes that may be part of a map, immediately before this process reads them. A page that the kernel
/// has dropped and cannot read again is an error here, and would be a `SIGBUS` there.
///
/// # Errors
/// The error of the disk; the bytes must not be accessed then.
pub fn load_pages(bytes: &[u8]) -> io::Result<()> {
    let address = bytes.as_ptr().addr();
    let range = pages::from_page_start(&(address..address + bytes.len()), page_bytes());
    let start = bytes.as_ptr().with_addr(range.start).cast_mut().cast();
    // SAFETY: this advice changes neither memory nor mappings, whatever the range is.
    if unsafe { libc::madvise(start, range.len(), libc::MADV_POPULATE_READ) } == 0 {
        return Ok(());
    }
    match io::Error::last_os_error() {
        // Kernels before 5.14.
        error if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
        error => Err(error),
    }
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map")
            .field("length", &self.length)
            .field("published", &self.published())
            .field("writable", &self.writable.load(Ordering::Relaxed))
            .finish_non_exhaustive()
    }
}

/// The owner of a [`Bytes`] that is a slice of a map.
struct MapSlice {
    map: Arc<Map>,
    range: Range<usize>,
}

impl AsRef<[u8]> for MapSlice {
    fn as_ref(&self) -> &[u8] {
        self.map.bytes(self.range.clone())
    }
}

/// The exclusive right to write to a map.
pub struct MapWriter {
    map: Arc<Map>,
    /// No write may be larger than a piece of the scheduler. The disk gets whole folios, which are as large as the writes.
    pub(crate) writes_in_pieces: bool,
}

impl MapWriter {
    /// Takes the right to write, unless it is taken or the map is read-only.
    #[must_use]
    pub fn claim(map: &Arc<Map>) -> Option<Self> {
        (!map.has_writer.swap(true, Ordering::AcqRel)).then(|| Self {
            map: Arc::clone(map),
            writes_in_pieces: false,
        })
    }

    /// The published end: the position of the next byte.
    #[must_use]
    pub fn position(&self) -> usize {
        self.map.published.load(Ordering::Relaxed)
    }

    /// The end of the allocated space.
    pub(crate) fn writable(&self) -> usize {
        self.map.writable.load(Ordering::Acquire)
    }

    /// See [`Map::takes_stores`].
    #[must_use]
    pub fn takes_stores(&self) -> bool {
        self.map.takes_stores()
    }

    /// The next `length` bytes after the published end, to be filled.
    ///
    /// # Panics
    /// If the file has no space there yet.
    fn tail(&mut self, length: usize) -> &mut [u8] {
        let start = self.map.published.load(Ordering::Relaxed);
        let writable = self.writable();
        let space = writable.checked_sub(start);
        assert!(
            space.is_some_and(|space| length <= space),
            "M2: {length} bytes after {start} are writable (end {writable})"
        );
        // SAFETY: the range is in the mapping (M2) and after the published end, where no reader has access (M1); `&mut
        // self` of the only writer excludes other writers; the file has space there (M4). File pages are initialised
        // memory.
        unsafe { std::slice::from_raw_parts_mut(self.map.raw.as_mut_ptr().add(start), length) }
    }

    /// Copies bytes to the position after the published end of a map without a file (M5). They are not readable until they
    /// are published.
    ///
    /// # Panics
    /// If the file has no space there yet.
    pub fn stage(&mut self, bytes: &[u8]) -> &mut [u8] {
        let tail = self.tail(bytes.len());
        tail.copy_from_slice(bytes);
        tail
    }

    /// Lets `fill` change the next `length` bytes after the published end; `file` is the file of the map. Returns `false`
    /// if the file system refused that: any part of the change may be in the file, and the map takes no more stores.
    ///
    /// # Errors
    /// The map could not be repaired after a refused store. Its published bytes stay readable, but no more may be published.
    ///
    /// # Panics
    /// If the file has no space there yet.
    pub fn try_store(
        &mut self,
        file: &File,
        length: usize,
        fill: impl FnOnce(&mut [u8]),
    ) -> io::Result<bool> {
        let start = self.position();
        let store = Store {
            base: self.map.raw.as_mut_ptr(),
            range: start..start + length,
            file: file.as_raw_fd(),
            takes_stores: &raw const self.map.takes_stores,
            is_diverted: AtomicBool::new(false),
        };
        let announced = Announced::new(&store);
        fill(self.tail(length));
        drop(announced);
        if !store.is_diverted.load(Ordering::Relaxed) {
            return Ok(true);
        }
        if store.remap(libc::MAP_SHARED) {
            Ok(false)
        } else {
            Err(io::Error::last_os_error())
        }
    }

    /// Makes everything before `end` readable.
    ///
    /// # Panics
    /// If the end would move back, or past the space of the file.
    pub fn publish(&mut self, end: usize) {
        assert!(
            end >= self.map.published.load(Ordering::Relaxed)
                && end <= self.map.writable.load(Ordering::Relaxed),
            "M1, M2: the published end only grows, within the space of the file"
        );
        self.map.published.store(end, Ordering::Release);
    }
}

impl fmt::Debug for MapWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MapWriter").field(&self.map).finish()
    }
}

impl Drop for MapWriter {
    fn drop(&mut self) {
        self.map.has_writer.store(false, Ordering::Release);
    }
}

/// A store that is under way, for the handler of `SIGBUS`.
///
/// The handler cannot cancel the instruction, so it diverts it: it maps the same part of the file privately, which needs
/// no disk space and shows readers the same published bytes. [`MapWriter::try_store`] then restores the shared mapping.
struct Store {
    /// The start of the map, which outlives the store.
    base: *mut u8,
    range: Range<usize>,
    file: RawFd,
    takes_stores: *const AtomicBool,
    is_diverted: AtomicBool,
}

thread_local! {
    /// The store of this thread, or null. Constant and without a destructor, so that a signal handler may read it.
    static STORE: AtomicPtr<Store> = const { AtomicPtr::new(std::ptr::null_mut()) };
}

/// What `SIGBUS` did before the handler was installed.
static PREVIOUS_ACTION: OnceLock<libc::sigaction> = OnceLock::new();

/// Shows a store to the handler until it is dropped.
struct Announced;

impl Announced {
    #[inline]
    fn new(store: &Store) -> Self {
        compiler_fence(Ordering::SeqCst);
        STORE.with(|slot| slot.store(std::ptr::from_ref(store).cast_mut(), Ordering::Relaxed));
        compiler_fence(Ordering::SeqCst);
        Self
    }
}

impl Drop for Announced {
    #[inline]
    fn drop(&mut self) {
        compiler_fence(Ordering::SeqCst);
        STORE.with(|slot| slot.store(std::ptr::null_mut(), Ordering::Relaxed));
        compiler_fence(Ordering::SeqCst);
    }
}

impl Store {
    /// Returns whether the fault is the first of this store, and the instruction can be repeated. A second one means that
    /// the page cannot even be read.
    fn divert(&self, address: usize) -> bool {
        let position = address.wrapping_sub(self.base.addr());
        // Arm may report an address a little before the first byte of a wide store, but in the same page.
        let is_own = pages::from_page_start(&self.range, page_bytes()).contains(&position);
        if !is_own || self.is_diverted.swap(true, Ordering::Relaxed) {
            return false;
        }
        // SAFETY: the writer that is storing keeps the map alive.
        let takes_stores = unsafe { &*self.takes_stores };
        // First, so that a concurrent sync which skips the private pages learns of it.
        takes_stores.store(false, Ordering::SeqCst);
        self.remap(libc::MAP_PRIVATE)
    }

    /// Maps the pages of the store again, at the same address. Returns whether that succeeded.
    fn remap(&self, sharing: libc::c_int) -> bool {
        let Range { start, end } = pages::from_page_start(&self.range, page_bytes());
        // SAFETY: the pages belong to the map (M2), which starts at the start of the same file. The kernel replaces them
        // atomically, with the same bytes before the published end (M1).
        let mapped = unsafe {
            libc::mmap(
                self.base.wrapping_add(start).cast(),
                end - start,
                libc::PROT_READ | libc::PROT_WRITE,
                sharing | libc::MAP_FIXED,
                self.file,
                start as libc::off_t,
            )
        };
        mapped != libc::MAP_FAILED
    }
}

type Handler = extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void);

fn install_handler() {
    PREVIOUS_ACTION.get_or_init(|| {
        let handler: Handler = on_bus_error;
        // SAFETY: zeros are a valid `sigaction`: the default action, without flags. The handler has the signature that
        // `SA_SIGINFO` demands, takes no lock and allocates nothing.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            let mut previous: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handler as libc::sighandler_t;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigaction(libc::SIGBUS, &raw const action, &raw mut previous);
            previous
        }
    });
}

extern "C" fn on_bus_error(signal: libc::c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    let store = STORE.with(|slot| slot.load(Ordering::Relaxed));
    // SAFETY: the kernel passes a valid `info`. The slot is null, or points to the store that this thread has announced
    // and is executing.
    let (address, store) = unsafe { ((*info).si_addr().addr(), store.as_ref()) };
    if store.is_some_and(|store| store.divert(address)) {
        return;
    }
    // Not ours. The instruction is repeated and faults again, with the previous action.
    // SAFETY: both calls are allowed in a signal handler, and the action came from the kernel.
    unsafe {
        if let Some(previous) = PREVIOUS_ACTION.get() {
            libc::sigaction(signal, previous, std::ptr::null_mut());
        } else {
            libc::signal(signal, libc::SIG_DFL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_threads_inherit_the_requested_scheduler_time_slice_and_keep_the_nice_value() {
        let on_own_thread = std::thread::spawn(|| {
            // SAFETY: the call has no preconditions, and affects only this thread.
            let nice = unsafe { libc::nice(1) };
            let is_supported = scheduling().unwrap().sched_runtime > 0;
            request_time_slice(Duration::from_micros(250)).unwrap();
            let inherited = std::thread::spawn(scheduling).join().unwrap().unwrap();
            assert_eq!(inherited.sched_nice, nice);
            let is_usual = inherited.sched_policy == libc::SCHED_OTHER.unsigned_abs();
            assert_eq!(inherited.sched_runtime == 250_000, is_supported && is_usual);
        });
        on_own_thread.join().unwrap();
    }

    #[test]
    fn slices_of_an_mmap_stay_valid_after_its_handle_is_dropped() {
        let map = Map::anonymous(1 << 20, b"abc").unwrap();
        let before = map.slice(0..3);
        map.set_writable(4096);
        let mut writer = MapWriter::claim(&map).unwrap();
        assert!(MapWriter::claim(&map).is_none(), "only one writer");
        writer.stage(b"defg");
        assert_eq!(map.published(), 3);
        writer.publish(7);
        assert_eq!(&map.slice(3..7)[..], b"defg");
        drop(writer);
        let after = map.slice(0..7);
        drop(map);
        assert_eq!(&before[..], b"abc");
        assert_eq!(&after[..], b"abcdefg");
    }

    #[test]
    #[should_panic(expected = "is published")]
    fn reading_an_mmap_beyond_the_length_published_by_the_writer_panics() {
        let map = Map::anonymous(4096, b"abc").unwrap();
        map.set_writable(4096);
        let mut writer = MapWriter::claim(&map).unwrap();
        writer.stage(b"x");
        let _ = map.bytes(3..4);
    }

    #[test]
    #[should_panic(expected = "M2")]
    fn a_write_beyond_the_writable_length_panics() {
        let map = Map::anonymous(4096, b"").unwrap();
        map.set_writable(10);
        MapWriter::claim(&map).unwrap().stage(&[0; 11]);
    }

    #[test]
    fn the_mmap_of_a_completely_written_file_is_read_only() {
        let mut file = tempfile::tempfile().unwrap();
        std::io::Write::write_all(&mut file, &[7; 5000]).unwrap();
        let map = Map::of_finished_file(&file, 5000).unwrap();
        assert!(MapWriter::claim(&map).is_none());
        assert_eq!(map.bytes(4990..5000), [7; 10]);
        map.populate_read(0..5000).unwrap();
        assert!(map.is_resident(0..5000));
    }

    #[test]
    fn the_sigbus_handler_ignores_a_fault_outside_the_current_mmap_write() {
        let takes_stores = AtomicBool::new(true);
        let page = page_bytes();
        let store = Store {
            base: std::ptr::null_mut(),
            range: page..2 * page,
            file: -1,
            takes_stores: &raw const takes_stores,
            is_diverted: AtomicBool::new(false),
        };
        assert!(!store.divert(page - 1) && !store.divert(2 * page));
        assert!(takes_stores.load(Ordering::SeqCst));
    }

    #[test]
    fn an_mmap_write_that_faults_changes_neither_the_file_nor_what_readers_see() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(8192).unwrap();
        let map = Map::of_file(&file, 1 << 20, 0).unwrap();
        map.set_writable(8192);
        let mut writer = MapWriter::claim(&map).unwrap();
        assert!(writer.try_store(&file, 3, |copy| copy.fill(1)).unwrap());
        writer.publish(3);
        let refused = writer.try_store(&file, 5000, |copy| {
            let store = STORE.with(|slot| slot.load(Ordering::Relaxed));
            // SAFETY: the store is announced while this runs.
            let store = unsafe { &*store };
            assert!(store.divert(copy.as_ptr().addr()));
            copy.fill(2);
            assert_eq!(map.bytes(0..3), [1; 3]);
        });
        assert!(!refused.unwrap() && !map.takes_stores());
        std::os::unix::fs::FileExt::write_all_at(&file, &[3], 3).unwrap();
        writer.publish(5);
        assert_eq!(map.bytes(0..5), [1, 1, 1, 3, 0]);
    }

    #[test]
    fn a_file_that_is_extended_after_mapping_is_writable_through_the_map() {
        let file = tempfile::tempfile().unwrap();
        let map = Map::of_file(&file, 1 << 20, 0).unwrap();
        file.set_len(8192).unwrap();
        map.set_writable(8192);
        map.populate_write(0..8192).unwrap();
        let mut writer = MapWriter::claim(&map).unwrap();
        writer.stage(&[1; 8192]);
        writer.publish(8192);
        map.sync_range(100..8192).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 8192);
        assert_eq!(map.bytes(8191..8192), [1]);
    }
}
