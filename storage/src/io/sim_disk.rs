//! A simulated disk, in memory, that can lose power, fail a sync, and be full. For tests.
//!
//! It distinguishes what programs see from what would be left after a power loss. A crash ([`SimDisk::crash`]) leaves,
//! at random:
//! - of each file, any subset of the pages that were not synced, and its old or new size;
//! - of the changes of names that were not synced, any prefix.
//!
//! If a file was truncated and grew again, the new bytes after the truncation survive only if the truncation does:
//! journals keep that order, and recovery relies on it.
//!
//! Operations are numbered. [`SimDisk::lose_power_at`] makes all operations from a given number on fail, so that a test
//! can crash a run at each of its steps.

mod dice;
mod inode;
mod names;

use std::collections::HashSet;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;

use crate::io::disk::{DirEntry, Disk, DiskFile};
use crate::io::map::Map;

pub use self::dice::Dice;
use self::inode::{Inode, resize};
use self::names::{NameOp, Names, Node};

/// The unit of atomic writes.
pub const PAGE_BYTES: usize = 4096;

type InodeId = u64;

#[derive(Debug, Default)]
struct Sim {
    inodes: Vec<Inode>,
    names: Names,
    durable_names: Names,
    journal: Vec<NameOp>,
    locks: HashSet<PathBuf>,
    generation: u64,
    power_losses: u64,
    remounts: u64,
    /// Tells a copy that is mounted beside its original from the original.
    file_system: u64,
    operations: u64,
    syncs: u64,
    read_bytes: u64,
    power_off_at: Option<u64>,
    capacity_bytes: Option<u64>,
    failing_syncs: Option<u64>,
    /// All syncs after the first failing one fail as well.
    is_dying: bool,
    /// Files whose names begin with this cannot be created.
    refused: Option<String>,
    before_removal: Option<Interruption>,
    before_sync: Option<Interruption>,
    is_out_of_descriptors: bool,
    /// The numbers of the operations that get no descriptor.
    without_descriptors: Range<u64>,
    /// The sync of a directory makes no names of other directories durable.
    has_no_journal: bool,
}

/// Runs in the middle of an operation.
struct Interruption(Box<dyn FnOnce() + Send>);

impl fmt::Debug for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Interruption")
    }
}

impl Sim {
    /// Counts an operation, unless the power is off.
    fn step(&mut self) -> io::Result<()> {
        if self.power_off_at.is_some_and(|at| self.operations >= at) {
            return Err(io::Error::other("simulated power loss"));
        }
        self.operations += 1;
        Ok(())
    }

    /// A new process runs, or the power has returned: open files, locks and the simulated failures are gone.
    fn come_back(&mut self) {
        self.locks.clear();
        self.generation += 1;
        self.power_off_at = None;
        self.failing_syncs = None;
        self.is_dying = false;
        self.refused = None;
        self.is_out_of_descriptors = false;
    }

    /// Like [`Self::step`], for an operation that opens a file.
    fn step_to_open(&mut self) -> io::Result<()> {
        self.step()?;
        if self.is_out_of_descriptors || self.without_descriptors.contains(&self.operations) {
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        Ok(())
    }

    fn name(&mut self, op: NameOp) {
        op.apply(&mut self.names);
        self.journal.push(op);
    }

    fn file(&self, path: &Path) -> io::Result<InodeId> {
        match self.names.get(path) {
            Some(Node::File(inode)) => Ok(inode),
            Some(Node::Dir) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn inode(&mut self, id: InodeId) -> &mut Inode {
        &mut self.inodes[id as usize]
    }

    /// A file with all that its map has published.
    fn refreshed(&mut self, id: InodeId) -> &mut Inode {
        let inode = self.inode(id);
        inode.refresh();
        inode
    }

    fn used_bytes(&self) -> u64 {
        let files = self.names.files();
        let sizes = files.map(|(_, id)| self.inodes[id as usize].cached.len() as u64);
        sizes.sum()
    }

    fn grow(&mut self, id: InodeId, to: usize) -> io::Result<()> {
        let now = self.inode(id).cached.len();
        if to <= now {
            return Ok(());
        }
        let is_exceeded = |max: u64| self.used_bytes() + (to - now) as u64 > max;
        if self.capacity_bytes.is_some_and(is_exceeded) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        resize(&mut self.inode(id).cached, to);
        Ok(())
    }

    fn sync(&mut self, id: InodeId, range: Range<usize>) -> io::Result<()> {
        self.syncs += 1;
        if let Some(left) = &mut self.failing_syncs {
            if *left == 0 {
                if !self.is_dying {
                    self.failing_syncs = None;
                }
                let pages = range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES);
                self.refreshed(id).lost.extend(pages);
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
            *left -= 1;
        }
        self.inode(id).sync(range);
        Ok(())
    }
}

/// See the module documentation. Clones share the disk.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<Sim>>);

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimDisk")
    }
}

impl SimDisk {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Loses power and restarts: of the unsynced data, only a part is left. Open files and locks are gone.
    pub fn crash(&self, dice: &mut Dice) {
        self.lose_cache(dice);
        self.0.lock().power_losses += 1;
    }

    /// The file system shuts down and is mounted again: like [`Self::crash`], but in the same boot.
    pub fn remount(&self, dice: &mut Dice) {
        self.lose_cache(dice);
        self.0.lock().remounts += 1;
    }

    fn lose_cache(&self, dice: &mut Dice) {
        let mut sim = self.0.lock();
        let surviving = dice.below(sim.journal.len() as u64 + 1) as usize;
        let journal: Vec<_> = sim.journal.drain(..).take(surviving).collect();
        for op in journal {
            op.apply(&mut sim.durable_names);
        }
        sim.names = sim.durable_names.clone();
        for inode in &mut sim.inodes {
            inode.crash(dice);
        }
        sim.come_back();
    }

    /// The process ends and another one starts: the page cache is unchanged.
    pub fn restart(&self) {
        let mut sim = self.0.lock();
        for inode in &mut sim.inodes {
            inode.refresh();
            inode.map = None;
            inode.map_seen = 0;
            inode.finished.clear();
        }
        sim.come_back();
    }

    /// Another disk with the same content, durable or not. No process uses it yet.
    #[must_use]
    pub fn copy(&self) -> Self {
        let mut sim = self.0.lock();
        Self(Arc::new(Mutex::new(Sim {
            inodes: sim.inodes.iter_mut().map(Inode::copy).collect(),
            names: sim.names.clone(),
            durable_names: sim.durable_names.clone(),
            journal: sim.journal.clone(),
            power_losses: sim.power_losses,
            remounts: sim.remounts,
            file_system: sim.file_system,
            operations: sim.operations,
            capacity_bytes: sim.capacity_bytes,
            ..Sim::default()
        })))
    }

    /// Mounts the disk as another file system, in the same boot.
    pub fn mount_elsewhere(&self) {
        self.0.lock().file_system += 1;
    }

    /// Simulates the kernel writing back some pages.
    pub fn write_back_some(&self, dice: &mut Dice) {
        let mut sim = self.0.lock();
        for inode in &mut sim.inodes {
            inode.refresh();
            if inode.cut_to.is_some() {
                continue;
            }
            for page in 0..inode.cached.len().div_ceil(PAGE_BYTES) {
                if dice.one_in(3) {
                    inode.write_back(page);
                }
            }
        }
    }

    /// The number of operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// The number of syncs so far, of files and of directories.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// Bytes that were read from files so far, except through maps.
    #[must_use]
    pub fn read_bytes(&self) -> u64 {
        self.0.lock().read_bytes
    }

    /// Makes all operations from the given number on fail.
    pub fn lose_power_at(&self, operation: u64) {
        self.0.lock().power_off_at = Some(operation);
    }

    /// Makes the sync after the next `after` ones fail, once.
    pub fn fail_sync_after(&self, after: u64) {
        self.0.lock().failing_syncs = Some(after);
    }

    /// Makes all syncs fail until the next start.
    pub fn fail_all_syncs(&self) {
        let mut sim = self.0.lock();
        sim.failing_syncs = Some(0);
        sim.is_dying = true;
    }

    /// Until the next start, there is no space for new files whose name begins with `prefix`.
    pub fn refuse_files(&self, prefix: &str) {
        self.0.lock().refused = Some(prefix.to_owned());
    }

    /// Runs a function before the next removal of a file, as a concurrent thread might.
    pub fn before_removal(&self, run: impl FnOnce() + Send + 'static) {
        self.0.lock().before_removal = Some(Interruption(Box::new(run)));
    }

    /// Runs a function before the next sync of a file.
    pub fn before_sync(&self, run: impl FnOnce() + Send + 'static) {
        self.0.lock().before_sync = Some(Interruption(Box::new(run)));
    }

    /// Sets whether the process has run out of file descriptors: then it can open neither files nor directories.
    pub fn set_out_of_descriptors(&self, is_out: bool) {
        self.0.lock().is_out_of_descriptors = is_out;
    }

    /// Lets the operations with these numbers open no file.
    pub fn lack_descriptors_during(&self, operations: Range<u64>) {
        self.0.lock().without_descriptors = operations;
    }

    /// From now on, the sync of a directory makes only its own names durable, which is all that POSIX promises.
    pub fn sync_directories_separately(&self) {
        self.0.lock().has_no_journal = true;
    }

    /// Sets the size of the disk; `None`: unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.lock().capacity_bytes = bytes;
    }

    /// Total size of all files.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.0.lock().used_bytes()
    }

    /// Content of a file as programs see it.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn content(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut sim = self.0.lock();
        let id = sim.file(path)?;
        Ok(sim.refreshed(id).cached.clone())
    }

    /// Changes bytes of a file on the disk itself, like a failing medium.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn corrupt(&self, path: &Path, position: usize, flip: u8) -> io::Result<()> {
        let mut sim = self.0.lock();
        let id = sim.file(path)?;
        let inode = sim.refreshed(id);
        for bytes in [&mut inode.cached, &mut inode.durable] {
            if let Some(byte) = bytes.get_mut(position) {
                *byte ^= flip;
            }
        }
        Ok(())
    }

    /// Writes a file to the disk, durably, and replaces an existing one.
    pub fn plant(&self, path: &Path, content: &[u8]) {
        let sim = &mut *self.0.lock();
        let id = sim.inodes.len() as InodeId;
        sim.inodes.push(Inode {
            cached: content.to_vec(),
            durable: content.to_vec(),
            ..Inode::default()
        });
        for names in [&mut sim.names, &mut sim.durable_names] {
            for dir in path.ancestors().skip(1) {
                names.insert(dir, Node::Dir);
            }
            names.insert(path, Node::File(id));
        }
    }

    /// Removes a file from the disk, durably.
    pub fn lose_file(&self, path: &Path) {
        let mut sim = self.0.lock();
        sim.names.remove(path);
        sim.durable_names.remove(path);
    }

    /// All files, by path.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        let sim = self.0.lock();
        let files = sim.names.files();
        files.map(|(path, _)| path.to_owned()).collect()
    }

    fn handle(&self, sim: &Sim, inode: InodeId) -> Arc<dyn DiskFile> {
        Arc::new(SimFile {
            disk: self.clone(),
            inode,
            generation: sim.generation,
        })
    }
}

#[derive(Debug)]
struct SimLock(SimDisk, PathBuf, u64);

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut sim = self.0.0.lock();
        if sim.generation == self.2 {
            sim.locks.remove(&self.1);
        }
    }
}

impl Disk for SimDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut sim = self.0.lock();
        sim.step_to_open()?;
        if let Ok(id) = sim.file(path) {
            sim.inode(id).set_len(0);
            return Ok(self.handle(&sim, id));
        }
        if path.parent().and_then(|dir| sim.names.get(dir)) != Some(Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let refused = sim.refused.as_ref();
        if refused.is_some_and(|prefix| name.starts_with(prefix)) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let id = sim.inodes.len() as InodeId;
        sim.inodes.push(Inode::default());
        sim.name(NameOp::Put(path.to_owned(), Node::File(id)));
        Ok(self.handle(&sim, id))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut sim = self.0.lock();
        sim.step_to_open()?;
        let id = sim.file(path)?;
        Ok(self.handle(&sim, id))
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path)
    }

    fn file_bytes(&self, path: &Path) -> io::Result<u64> {
        let mut sim = self.0.lock();
        sim.step()?;
        let id = sim.file(path)?;
        Ok(sim.inode(id).cached.len() as u64)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut sim = self.0.lock();
        sim.step()?;
        if sim.names.get(from).is_none() {
            return Err(io::ErrorKind::NotFound.into());
        }
        sim.name(NameOp::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let before = self.0.lock().before_removal.take();
        if let Some(Interruption(run)) = before {
            run();
        }
        let mut sim = self.0.lock();
        sim.step()?;
        sim.file(path)?;
        sim.name(NameOp::Remove(path.to_owned()));
        Ok(())
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut sim = self.0.lock();
        sim.step()?;
        let mut dirs: Vec<_> = path.ancestors().map(Path::to_owned).collect();
        dirs.reverse();
        for dir in dirs {
            if sim.names.get(&dir).is_none() {
                sim.name(NameOp::Put(dir, Node::Dir));
            }
        }
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let mut sim = self.0.lock();
        sim.step()?;
        if sim.names.children(path).next().is_some() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        sim.name(NameOp::Remove(path.to_owned()));
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut sim = self.0.lock();
        sim.step()?;
        if sim.names.get(path) != Some(Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let entries = sim.names.children(path).filter_map(|(name, node)| {
            let (name, is_dir) = (name.to_str()?.to_owned(), node == Node::Dir);
            Some(DirEntry { name, is_dir })
        });
        Ok(entries.collect())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut sim = self.0.lock();
        sim.step_to_open()?;
        sim.syncs += 1;
        if sim.is_dying {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        let synced: Vec<_> = if sim.has_no_journal {
            sim.journal.extract_if(.., |op| op.touches(path)).collect()
        } else {
            let last = sim.journal.iter().rposition(|op| op.touches(path));
            let count = last.map_or(0, |last| last + 1);
            sim.journal.drain(..count).collect()
        };
        for op in synced {
            op.apply(&mut sim.durable_names);
        }
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<crate::io::disk::Lock> {
        let mut sim = self.0.lock();
        sim.step()?;
        if !sim.locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let generation = sim.generation;
        Ok(crate::io::disk::Lock {
            _held: Box::new(SimLock(self.clone(), path.to_owned(), generation)),
            is_conclusive: true,
        })
    }

    fn boot(&self) -> Option<[u8; 16]> {
        let boots = u128::from(self.0.lock().power_losses) + 1;
        Some(boots.to_be_bytes())
    }

    fn place(&self, _dir: &Path) -> Option<(u64, u64)> {
        Some((1 + self.0.lock().file_system, 1))
    }

    fn mount(&self, _dir: &Path) -> Option<NonZeroU64> {
        NonZeroU64::new(1 + self.0.lock().remounts)
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    inode: InodeId,
    generation: u64,
}

impl SimFile {
    fn with<T>(&self, run: impl FnOnce(&mut Sim) -> io::Result<T>) -> io::Result<T> {
        let mut sim = self.disk.0.lock();
        sim.step()?;
        if sim.generation != self.generation {
            return Err(io::Error::other("a file of a process that is gone"));
        }
        run(&mut sim)
    }

    fn interrupt_sync(&self) {
        let before = self.disk.0.lock().before_sync.take();
        if let Some(Interruption(run)) = before {
            run();
        }
    }
}

impl DiskFile for SimFile {
    fn size(&self) -> io::Result<u64> {
        self.with(|sim| Ok(sim.inode(self.inode).cached.len() as u64))
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.with(|sim| sim.grow(self.inode, range.end as usize))
    }

    fn map(&self, length: usize, published: usize) -> io::Result<Arc<Map>> {
        self.with(|sim| {
            let inode = sim.refreshed(self.inode);
            let map = Map::anonymous(length, &inode.cached[..published])?;
            inode.map = Some(Arc::clone(&map));
            inode.map_seen = published;
            Ok(map)
        })
    }

    fn map_finished(&self, length: usize) -> io::Result<Arc<Map>> {
        self.with(|sim| {
            let inode = sim.refreshed(self.inode);
            let map = Map::anonymous(length, &inode.cached[..length])?;
            inode.finished.push(Arc::downgrade(&map));
            Ok(map)
        })
    }

    fn sync_mapped(&self, _map: &Map, range: Range<usize>) -> io::Result<()> {
        self.interrupt_sync();
        self.with(|sim| sim.sync(self.inode, range))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.interrupt_sync();
        self.with(|sim| {
            let end = sim.refreshed(self.inode).cached.len();
            sim.sync(self.inode, 0..end)
        })
    }

    /// Makes nothing durable, but takes the failure of the next sync.
    fn write_out(&self, range: Range<u64>) -> io::Result<()> {
        let mut sim = self.disk.0.lock();
        if sim.failing_syncs == Some(0) {
            return sim.sync(self.inode, range.start as usize..range.end as usize);
        }
        Ok(())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.with(|sim| {
            sim.grow(self.inode, bytes as usize)?;
            sim.inode(self.inode).set_len(bytes as usize);
            Ok(())
        })
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.with(|sim| {
            let inode = sim.refreshed(self.inode);
            let from = (position as usize).min(inode.cached.len());
            let to = (from + buffer.len()).min(inode.cached.len());
            buffer[..to - from].copy_from_slice(&inode.cached[from..to]);
            sim.read_bytes += (to - from) as u64;
            Ok(to - from)
        })
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.with(|sim| {
            let (from, to) = (position as usize, position as usize + bytes.len());
            sim.grow(self.inode, to)?;
            let inode = sim.inode(self.inode);
            inode.cached[from..to].copy_from_slice(bytes);
            for page in from / PAGE_BYTES..to.div_ceil(PAGE_BYTES) {
                // Dirty again.
                inode.lost.remove(&page);
            }
            Ok(())
        })
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.with(|sim| {
            let inode = sim.refreshed(self.inode);
            for page in std::mem::take(&mut inode.lost) {
                let start = page * PAGE_BYTES;
                let end = (start + PAGE_BYTES).min(inode.cached.len());
                for at in start..end {
                    inode.cached[at] = inode.durable.get(at).copied().unwrap_or(0);
                }
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_what_was_synced_and_any_part_of_the_rest() {
        let (mut lost, mut kept) = (0, 0);
        for seed in 0..50 {
            let disk = SimDisk::new();
            let dir = Path::new("/d");
            disk.create_dir_all(dir).unwrap();
            let synced = disk.create(&dir.join("synced")).unwrap();
            synced.write_all_at(&[1; 10_000], 0).unwrap();
            synced.sync_data().unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            disk.sync_dir(dir).unwrap();
            synced.write_all_at(&[2; 10_000], 10_000).unwrap();
            disk.create(&dir.join("unsynced")).unwrap();
            disk.crash(&mut Dice::new(seed));
            let content = disk.content(&dir.join("synced")).unwrap();
            assert_eq!(content[..10_000], [1; 10_000]);
            if disk.content(&dir.join("unsynced")).is_ok() {
                kept += 1;
            } else {
                lost += 1;
            }
            assert!(synced.size().is_err(), "an open file does not survive");
        }
        assert!(lost > 0 && kept > 0);
    }

    #[test]
    fn after_a_failed_sync_the_data_is_in_the_page_cache_but_never_reaches_the_disk() {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/d")).unwrap();
        let file = disk.create(Path::new("/d/f")).unwrap();
        file.write_all_at(&[1; 100], 0).unwrap();
        disk.fail_sync_after(0);
        assert!(file.sync_data().is_err());
        file.sync_data().unwrap();
        assert_eq!(disk.content(Path::new("/d/f")).unwrap(), [1; 100]);
        file.drop_cache().unwrap();
        assert_eq!(disk.content(Path::new("/d/f")).unwrap(), [0; 100]);
    }

    #[test]
    #[should_panic(expected = "SIGBUS")]
    fn the_simulated_disk_panics_if_mapped_bytes_are_truncated() {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/d")).unwrap();
        let file = disk.create(Path::new("/d/f")).unwrap();
        file.allocate(0..8192).unwrap();
        let map = file.map(1 << 20, 5000).unwrap();
        file.set_len(4999).unwrap();
        drop(map);
    }
}
