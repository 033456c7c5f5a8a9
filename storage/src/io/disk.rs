//! The interface to the file system, narrow enough to be simulated (`sim_disk`).
//!
//! Guarantees on which the crate relies, and which the simulated disk tests:
//! - bytes are durable when a sync of them has returned; before that, any subset of their pages may be;
//! - changes of names are durable when the directory was synced; before that, any *prefix* of them may be (journals
//!   keep the order);
//! - after a failed sync nothing is known about the bytes.

use std::fmt;
use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use libc::{
    SYNC_FILE_RANGE_WAIT_AFTER as WAIT_AFTER, SYNC_FILE_RANGE_WAIT_BEFORE as WAIT_BEFORE,
    SYNC_FILE_RANGE_WRITE as WRITE,
};
use rustix::fs::{FallocateFlags, FsWord};

use crate::data_dir::layout::{SegmentFileKind, SegmentName, parse_segment_name};
use crate::data_dir::links::explain;
use crate::data_dir::modes;
use crate::data_dir::pinned::{PinnedDir, reach};
use crate::error::IoError;
use crate::io::map::{Map, MapWriter, sync_file_range};
use crate::io::scheduler::PIECE_BYTES;
use crate::segment::folios::{self, FOLIO_BYTES};

/// Appends of at least this size use `write` instead of copying into the map. A write of whole pages needs no zeroed
/// pages, uses large folios and leaves no dirty mapped pages for a sync to clean, so it needs less CPU than faulting
/// and copying, or than several smaller writes. Below this size the system call and the partial pages cost more than a
/// copy into the map.
pub(crate) const WRITE_BYTES_MIN: usize = 4 << 10;

static ZEROS: [u8; FOLIO_BYTES] = [0; FOLIO_BYTES];

/// Linux's `IOV_MAX`.
const PIECES_MAX: usize = 1024;

/// File systems, by their number in `statfs`.
const EXT4: FsWord = 0xEF53;
const XFS: FsWord = 0x5846_5342;
const TMPFS: FsWord = 0x0102_1994;

/// The file systems that overwrite allocated blocks in place. Only there do appends store into the map. btrfs and ZFS need
/// new space whenever a page is written again, and an overlay may be on either.
const IN_PLACE: [FsWord; 3] = [EXT4, XFS, TMPFS];

/// Completes the copy of the bytes of an append, before they are published.
pub type Finish<'a> = Option<&'a dyn Fn(&mut [u8])>;

/// A directory entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The name without its directory.
    pub name: String,
    /// Whether it is a directory, or a symbolic link to one.
    pub is_dir: bool,
}

/// How many files and directories a file system can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inodes {
    /// How many more.
    pub free: u64,
    /// How many in all.
    pub total: u64,
}

/// XFS and ZFS make inodes from free space. With less than this, they lack space and not inodes.
const FULL_DISK_BYTES: u64 = 4 << 20;

/// The locks of a directory, held until the value is dropped.
#[derive(Debug)]
pub struct Lock {
    pub(crate) _held: Box<dyn fmt::Debug + Send + Sync>,
    /// No earlier holder can still be running. Otherwise one may hold the lock of a file that was removed since.
    pub(crate) is_conclusive: bool,
}

/// Closing a file does not release its lock while another thread starts a program, because the child has a copy of every
/// descriptor until its `exec`. An embedded broker that restarts at that moment would find its directory locked.
#[derive(Debug)]
struct LockedFile(File);

impl Drop for LockedFile {
    fn drop(&mut self) {
        // If this fails, the last close releases the lock.
        let _ = self.0.unlock();
    }
}

/// Operations on file names.
pub trait Disk: fmt::Debug + Send + Sync {
    /// Creates an empty file for reading and writing; an existing one is truncated to zero.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file for reading.
    fn open_read_only(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Like [`Disk::open`], but bypasses the page cache if the file system can. Buffers, positions and lengths must be
    /// multiples of 4096.
    fn open_direct(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path)
    }
    /// Whether a journal helps in a directory: syncs take time there, and overwriting allocated blocks needs no space.
    fn suits_journal(&self, _dir: &Path) -> bool {
        true
    }
    /// Opens a file that is about to be removed, if its space can then be freed in steps.
    fn open_to_shrink(&self, _path: &Path) -> Option<File> {
        None
    }
    /// The inodes of a directory's file system. `None` if it has no such limit, or if it is full anyway.
    fn inodes(&self, _dir: &Path) -> Option<Inodes> {
        None
    }
    /// Size of a file.
    fn file_bytes(&self, path: &Path) -> io::Result<u64>;
    /// Renames; an existing target is replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file name. Open files and maps remain usable.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its missing parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Lists a directory, in no particular order.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Takes the exclusive locks on a file, which is created if missing, and on its directory.
    /// [`io::ErrorKind::WouldBlock`] if another process holds one of them.
    fn lock(&self, path: &Path) -> io::Result<Lock>;
    /// The target of a symbolic link; `None` for anything else.
    fn link_target(&self, _path: &Path) -> Option<PathBuf> {
        None
    }
    /// Id of the current boot of the operating system; the page cache lasts no longer. `None` if unknown.
    fn boot(&self) -> Option<[u8; 16]> {
        None
    }
    /// Identifies a directory by the number of its file system and its own number. A copy has others. `None` if
    /// unknown.
    fn place(&self, _dir: &Path) -> Option<(u64, u64)> {
        None
    }
    /// Changes within a boot when the file system of a directory is unmounted and mounted again, which empties its page
    /// cache. `None` if unknown.
    fn mount(&self, _dir: &Path) -> Option<NonZeroU64> {
        None
    }
}

/// Frequent operations, with errors that name the action and the path.
impl dyn Disk + '_ {
    pub(crate) fn open_to_write(&self, path: &Path) -> Result<Arc<dyn DiskFile>, IoError> {
        self.open(path).map_err(IoError::on("open", path))
    }

    pub(crate) fn open_to_read(&self, path: &Path) -> Result<Arc<dyn DiskFile>, IoError> {
        self.open_read_only(path).map_err(IoError::on("open", path))
    }

    pub(crate) fn create_file(&self, path: &Path) -> Result<Arc<dyn DiskFile>, IoError> {
        self.create(path).map_err(IoError::on("create", path))
    }

    /// Opens a file for writing, and creates it empty if it is missing. The caller names the action.
    pub(crate) fn open_or_create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        match self.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.create(path),
            opened => opened,
        }
    }

    /// The names in a directory, in no particular order.
    pub(crate) fn names_in(&self, dir: &Path) -> Result<Vec<String>, IoError> {
        let entries = self.list(dir).map_err(IoError::on("list", dir))?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    /// The segments whose batches are in a directory, in no particular order.
    pub(crate) fn segments_in(&self, dir: &Path) -> Result<Vec<SegmentName>, IoError> {
        let names = self.names_in(dir)?;
        let files = names.iter().filter_map(|name| parse_segment_name(name));
        let logs = files.filter(|(_, kind)| *kind == SegmentFileKind::Log);
        Ok(logs.map(|(name, _)| name).collect())
    }

    /// Makes the names in a directory durable.
    pub(crate) fn sync_names(&self, dir: &Path) -> Result<(), IoError> {
        self.sync_dir(dir).map_err(IoError::on("sync", dir))
    }
}

/// An open file.
pub trait DiskFile: fmt::Debug + Send + Sync {
    /// Its size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Allocates disk space for a range, and extends the file to the end of the range if it is shorter. New bytes are
    /// zero.
    fn allocate(&self, range: Range<u64>) -> io::Result<()>;
    /// Maps `length` bytes of address space for writing; the first `published` are readable.
    fn map(&self, length: usize, published: usize) -> io::Result<Arc<Map>>;
    /// Maps the first `length` bytes of a file that no longer changes.
    fn map_finished(&self, length: usize) -> io::Result<Arc<Map>>;
    /// Writes bytes after the published end of a map of this file, where space is allocated. They are invisible until
    /// they are published. After an error, a part of them may be there.
    fn store(&self, writer: &mut MapWriter, bytes: &[u8], finish: Finish<'_>) -> io::Result<()> {
        let copy = writer.stage(bytes);
        if let Some(finish) = finish {
            finish(copy);
        }
        Ok(())
    }
    /// Like [`DiskFile::store`], for bytes in several pieces, and without touching the map.
    fn write_pieces(&self, writer: &mut MapWriter, pieces: &mut [IoSlice<'_>]) -> io::Result<()> {
        let pieces: Vec<&[u8]> = pieces.iter().map(|piece| &**piece).collect();
        self.store(writer, &pieces.concat(), None)
    }
    /// Makes a range of a map of this file durable.
    fn sync_mapped(&self, map: &Map, range: Range<usize>) -> io::Result<()>;
    /// Makes all bytes and the size of the file durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Sends the changed bytes of a range to the disk and waits for that, so that a sync has less to write. After an error,
    /// nothing is known about them, as after a failed sync.
    fn write_out(&self, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Begins to write the changed bytes of a range, as the kernel may at any time. A failure reaches the next sync or wait.
    fn start_write_out(&self, _range: Range<u64>) {}
    /// Like [`DiskFile::write_out`], but may leave out the bytes whose write has not begun.
    fn await_write_out(&self, range: Range<u64>) -> io::Result<()> {
        self.write_out(range)
    }
    /// From now on, a read takes from the disk only what it asks for.
    fn end_read_ahead(&self) {}
    /// Truncates the file, or extends it by a hole of zeros.
    fn set_len(&self, bytes: u64) -> io::Result<()>;
    /// Reads up to the size of the buffer; returns less only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all bytes.
    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;
    /// Drops clean cached pages, so that the next read goes to the disk.
    fn drop_cache(&self) -> io::Result<()>;
}

/// The real file system. A path in a pinned directory stays in that directory (`pinned`).
#[derive(Debug, Clone, Copy, Default)]
pub struct FsDisk;

#[derive(Debug)]
struct FsFile {
    file: File,
    /// The end of the bytes that a failed append has left after the published end; 0 if there are none.
    leftover_end: AtomicU64,
    /// The end of the zeros that were written for stores into the map.
    zeroed_end: AtomicUsize,
    /// The start of the range that was last synced through the map.
    sync_start: AtomicUsize,
}

/// Opens a file for reading and writing, and creates it if it is missing.
fn create_file(path: &Path, truncate: bool) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(modes::FILE);
    options.create(true).truncate(truncate).open(reach(path))
}

/// Opens the file of a map again for writing.
pub(crate) fn reopen(path: &Path, map: &Map) -> io::Result<Arc<dyn DiskFile>> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(reach(path))?;
    if !map.is_of(&file) {
        let reason = "another file has taken its name";
        return Err(io::Error::new(io::ErrorKind::NotFound, reason));
    }
    Ok(FsFile::shared(file))
}

/// Whether a file is on ext4 or XFS. There a lock is advisory, and a map keeps it after the file is closed.
pub(crate) fn is_local(file: &File) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|found| [EXT4, XFS].contains(&found.f_type))
}

impl Disk for FsDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(FsFile::shared(create_file(path, true)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(reach(path));
        Ok(FsFile::shared(file.map_err(explain(path))?))
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(FsFile::shared(
            File::open(reach(path)).map_err(explain(path))?,
        ))
    }

    fn open_direct(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(libc::O_DIRECT);
        match options.open(reach(path)) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => self.open(path),
            opened => Ok(FsFile::shared(opened.map_err(explain(path))?)),
        }
    }

    fn suits_journal(&self, dir: &Path) -> bool {
        rustix::fs::statfs(&*reach(dir)).is_ok_and(|found| [EXT4, XFS].contains(&found.f_type))
    }

    fn open_to_shrink(&self, path: &Path) -> Option<File> {
        let file = OpenOptions::new().write(true).open(reach(path)).ok()?;
        is_local(&file).then_some(file)
    }

    fn inodes(&self, dir: &Path) -> Option<Inodes> {
        let found = rustix::fs::statvfs(&*reach(dir)).ok()?;
        let has_space = found.f_bavail.saturating_mul(found.f_frsize) >= FULL_DISK_BYTES;
        let (free, total) = (found.f_ffree, found.f_files);
        (total > 0 && has_space).then_some(Inodes { free, total })
    }

    fn file_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(std::fs::metadata(reach(path)).map_err(explain(path))?.len())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(reach(from), reach(to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let target = self.link_target(path).filter(|_| reach(path).exists());
        std::fs::remove_file(reach(path))?;
        if let Some(kept) = target {
            tracing::warn!(link = %path.display(), kept = %kept.display(), "removed a symbolic link; its target is kept");
        }
        Ok(())
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(modes::DIR).create(reach(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir(reach(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        let reached = reach(path);
        for entry in std::fs::read_dir(&reached).map_err(explain(path))? {
            let entry = entry?;
            // The engine creates no names that are not valid text.
            if let Ok(name) = entry.file_name().into_string() {
                let kind = entry.file_type()?;
                let is_dir = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
                entries.push(DirEntry { name, is_dir });
            }
        }
        Ok(entries)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(reach(path))?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Lock> {
        // The file can be removed while it is locked; the directory cannot be replaced without changing its place.
        // Some file systems cannot lock directories, and older builds lock only the file.
        let dir =
            File::open(reach(crate::io::small_file::parent(path))).map_err(TryLockError::Error);
        let dir = match dir.and_then(|dir| dir.try_lock().map(|()| LockedFile(dir))) {
            Ok(dir) => Some(dir),
            Err(TryLockError::WouldBlock) => return Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(_)) => None,
        };
        let existed = reach(path).exists();
        let file = create_file(path, false)?;
        match file.try_lock() {
            Ok(()) => Ok(Lock {
                is_conclusive: existed && dir.is_some(),
                _held: Box::new((LockedFile(file), dir, PinnedDir::around(path))),
            }),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn link_target(&self, path: &Path) -> Option<PathBuf> {
        std::fs::read_link(reach(path)).ok()
    }

    fn boot(&self) -> Option<[u8; 16]> {
        let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let boot = uuid::Uuid::parse_str(text.trim()).ok()?;
        (!boot.is_nil()).then(|| boot.into_bytes())
    }

    fn place(&self, dir: &Path) -> Option<(u64, u64)> {
        let metadata = std::fs::metadata(reach(dir)).ok()?;
        Some((metadata.dev(), metadata.ino()))
    }

    fn mount(&self, dir: &Path) -> Option<NonZeroU64> {
        crate::data_dir::mount::number_of(&reach(dir))
    }
}

impl FsFile {
    fn shared(file: File) -> Arc<dyn DiskFile> {
        Arc::new(Self {
            file,
            leftover_end: AtomicU64::new(0),
            sync_start: AtomicUsize::new(0),
            zeroed_end: AtomicUsize::new(0),
        })
    }

    /// Writes the bytes of an append, and notes how far it got if it fails. File and map share the page cache: the map
    /// shows what is written to the file. What the pieces have beyond the `append` is padding, and may be left out.
    fn write_tail(&self, mut pieces: &mut [IoSlice<'_>], append: Range<usize>) -> io::Result<()> {
        let mut at = append.start as u64;
        while at < append.end as u64 {
            let some = &pieces[..pieces.len().min(PIECES_MAX)];
            let error = match rustix::io::pwritev(&self.file, some, at).map_err(io::Error::from) {
                Ok(0) => io::ErrorKind::WriteZero.into(),
                Ok(written) => {
                    IoSlice::advance_slices(&mut pieces, written);
                    at += written as u64;
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => error,
            };
            self.leftover_end.fetch_max(at, Ordering::Relaxed);
            return Err(error);
        }
        Ok(())
    }

    /// See [`MapWriter::writes_in_pieces`].
    fn write_in_pieces(&self, mut bytes: &[u8], mut position: usize) -> io::Result<()> {
        while !bytes.is_empty() {
            let end = (position + 1).next_multiple_of(PIECE_BYTES as usize);
            let (piece, rest) = bytes.split_at(bytes.len().min(end - position));
            self.write_tail(&mut [IoSlice::new(piece)], position..position + piece.len())?;
            (bytes, position) = (rest, end);
        }
        Ok(())
    }

    /// Overwrites what a failed append has left. Otherwise its batches could follow a shorter append, and recovery would
    /// take them for part of the log.
    fn clear_leftover(&self, position: u64) -> io::Result<()> {
        let end = self.leftover_end.load(Ordering::Relaxed);
        if end != 0 {
            self.write_zeros(position..end)?;
            self.leftover_end.store(0, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Appends through the map. Returns `false` if the file system refused that.
    fn store_mapped(
        &self,
        writer: &mut MapWriter,
        bytes: &[u8],
        finish: Finish<'_>,
    ) -> io::Result<bool> {
        let position = writer.position() as u64;
        if *folios::ARE_LARGE && self.create_folio(writer, bytes.len()).is_err() {
            return Ok(false);
        }
        let is_stored = writer.try_store(&self.file, bytes.len(), |copy| {
            copy.copy_from_slice(bytes);
            if let Some(finish) = finish {
                finish(copy);
            }
        })?;
        if !is_stored {
            let end = position + bytes.len() as u64;
            self.leftover_end.store(end, Ordering::Relaxed);
        }
        Ok(is_stored)
    }

    /// Puts the pages of the next store into the page cache, so that its fault reads nothing ahead.
    fn create_folio(&self, writer: &MapWriter, length: usize) -> io::Result<()> {
        let store = writer.position()..writer.position() + length;
        let zeroed = self.zeroed_end.load(Ordering::Relaxed);
        if store.end > zeroed {
            let end = folios::end_for_pace(&store, self.sync_start.load(Ordering::Relaxed));
            let zeros = folios::zeros_for_store(&store, zeroed, end.min(writer.writable()));
            self.write_zeros(zeros.start as u64..zeros.end as u64)?;
            self.zeroed_end.store(zeros.end, Ordering::Relaxed);
        }
        Ok(())
    }

    fn write_zeros(&self, range: Range<u64>) -> io::Result<()> {
        let mut position = range.start;
        while position < range.end {
            let step = (range.end - position).min(ZEROS.len() as u64);
            self.file.write_all_at(&ZEROS[..step as usize], position)?;
            position += step;
        }
        Ok(())
    }
}

impl DiskFile for FsFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        loop {
            let length = range.end - range.start;
            match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), range.start, length) {
                Ok(()) => return Ok(()),
                Err(rustix::io::Errno::INTR) => {}
                // Writing zeros allocates the space as well.
                Err(rustix::io::Errno::OPNOTSUPP) => {
                    return self.write_zeros(range.start.max(self.size()?)..range.end);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn map(&self, length: usize, published: usize) -> io::Result<Arc<Map>> {
        let map = Map::of_file(&self.file, length, published)?;
        if !rustix::fs::fstatfs(&self.file).is_ok_and(|found| IN_PLACE.contains(&found.f_type)) {
            map.end_stores();
        }
        Ok(map)
    }

    fn map_finished(&self, length: usize) -> io::Result<Arc<Map>> {
        Map::of_finished_file(&self.file, length)
    }

    fn store(&self, writer: &mut MapWriter, bytes: &[u8], finish: Finish<'_>) -> io::Result<()> {
        let position = writer.position();
        self.clear_leftover(position as u64)?;
        if writer.takes_stores() && self.store_mapped(writer, bytes, finish)? {
            return Ok(());
        }
        let mut copy = bytes.to_vec();
        if let Some(finish) = finish {
            finish(&mut copy);
        }
        self.write_tail(&mut [IoSlice::new(&copy)], position..position + copy.len())?;
        // This has overwritten whatever a refused store had left.
        self.leftover_end.store(0, Ordering::Relaxed);
        Ok(())
    }

    fn write_pieces(&self, writer: &mut MapWriter, pieces: &mut [IoSlice<'_>]) -> io::Result<()> {
        let position = writer.position();
        self.clear_leftover(position as u64)?;
        let append = position..position + pieces.iter().map(|piece| piece.len()).sum::<usize>();
        if writer.writes_in_pieces
            && append.len() > PIECE_BYTES as usize
            && let [bytes] = pieces
        {
            return self.write_in_pieces(bytes, position);
        }
        let sync_start = self.sync_start.load(Ordering::Relaxed);
        let padding = folios::padding(&append, sync_start, writer.writable());
        // A file that takes no stores would need new space for the zeros.
        if padding > 0 && *folios::ARE_LARGE && writer.takes_stores() {
            let zeros = [IoSlice::new(&ZEROS[..padding])];
            return self.write_tail(&mut [&*pieces, &zeros].concat(), append);
        }
        self.write_tail(pieces, append)
    }

    fn sync_mapped(&self, map: &Map, range: Range<usize>) -> io::Result<()> {
        self.sync_start.store(range.start, Ordering::Relaxed);
        if map.takes_stores() {
            map.sync_range(range)?;
        }
        // A store may have been refused meanwhile.
        if map.takes_stores() {
            Ok(())
        } else {
            self.file.sync_data()
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write_out(&self, range: Range<u64>) -> io::Result<()> {
        sync_file_range(&self.file, range, WAIT_BEFORE | WRITE | WAIT_AFTER)
    }

    fn start_write_out(&self, range: Range<u64>) {
        // Pages whose write could not begin stay dirty.
        let _ = sync_file_range(&self.file, range, WRITE);
    }

    fn await_write_out(&self, range: Range<u64>) -> io::Result<()> {
        sync_file_range(&self.file, range, WAIT_BEFORE)
    }

    fn end_read_ahead(&self) {
        // Only a hint.
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::Random);
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.zeroed_end.fetch_min(bytes as usize, Ordering::Relaxed);
        self.file.set_len(bytes)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let at = position + filled as u64;
            match self.file.read_at(&mut buffer[filled..], at) {
                Ok(0) => break,
                Ok(bytes) => filled += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, position)
    }

    fn drop_cache(&self) -> io::Result<()> {
        rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_a_locked_file_unlocks_it_even_if_its_descriptor_was_duplicated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let locked = LockedFile(file.reopen().unwrap());
        locked.0.try_lock().unwrap();
        let _of_a_child = locked.0.try_clone().unwrap();
        drop(locked);
        file.as_file().try_lock().unwrap();
    }

    #[test]
    fn leftover_bytes_of_a_failed_append_are_zeroed_by_the_next_append() {
        let file = FsFile {
            zeroed_end: AtomicUsize::new(0),
            file: tempfile::tempfile().unwrap(),
            leftover_end: AtomicU64::new(8),
            sync_start: AtomicUsize::new(0),
        };
        file.allocate(0..4096).unwrap();
        file.write_all_at(b"keptleft", 0).unwrap();
        let map = file.map(4096, 4).unwrap();
        map.set_writable(4096);
        map.end_stores();
        let mut writer = MapWriter::claim(&map).unwrap();
        let finish = |copy: &mut [u8]| copy.make_ascii_uppercase();
        file.store(&mut writer, b"ab", Some(&finish)).unwrap();
        writer.publish(8);
        assert_eq!(map.bytes(0..8), b"keptAB\0\0");
        file.write_all_at(b"left", 8).unwrap();
        file.leftover_end.store(12, Ordering::Relaxed);
        let mut pieces = [IoSlice::new(b"c"), IoSlice::new(b"d")];
        file.write_pieces(&mut writer, &mut pieces).unwrap();
        writer.publish(12);
        assert_eq!(map.bytes(8..12), b"cd\0\0");
    }
}
