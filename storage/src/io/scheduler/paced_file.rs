//! A file whose reads, writes and syncs wait for I/O permits.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::{Scheduler, Work};
use crate::io::disk::DiskFile;
use crate::io::map::Map;
use crate::segment::tail::to_usize;

#[derive(Debug)]
struct PacedFile {
    file: Arc<dyn DiskFile>,
    scheduler: Arc<Scheduler>,
    work: Work,
}

impl Scheduler {
    /// The same file for one kind of work. The kernel reads nothing ahead for it, and a write returns only when the disk has taken
    /// it, so all its traffic is covered by the permits. An error of a write may be the only notice that a sync would fail.
    pub(crate) fn paced(
        self: &Arc<Self>,
        file: Arc<dyn DiskFile>,
        work: Work,
    ) -> Arc<dyn DiskFile> {
        file.end_read_ahead();
        Arc::new(PacedFile {
            file,
            scheduler: Arc::clone(self),
            work,
        })
    }
}

impl DiskFile for PacedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let left = (buffer.len() - filled) as u64;
            let permit = self.scheduler.transfer(self.work, left);
            let piece = &mut buffer[filled..][..to_usize(permit.bytes)];
            let found = self.file.read_at(piece, position + filled as u64)?;
            filled += found;
            if found < piece.len() {
                break;
            }
        }
        Ok(filled)
    }

    fn write_all_at(&self, mut bytes: &[u8], mut position: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            let permit = self.scheduler.transfer(self.work, bytes.len() as u64);
            let (piece, rest) = bytes.split_at(to_usize(permit.bytes));
            self.file.write_all_at(piece, position)?;
            self.file.write_out(position..position + permit.bytes)?;
            (bytes, position) = (rest, position + permit.bytes);
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let _turn = self.scheduler.sync(self.work, 0);
        self.file.sync_data()
    }

    fn sync_mapped(&self, map: &Map, range: Range<usize>) -> io::Result<()> {
        let _turn = self.scheduler.sync(self.work, range.len() as u64);
        self.file.sync_mapped(map, range)
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        self.file.allocate(range)
    }

    fn map(&self, length: usize, published: usize) -> io::Result<Arc<Map>> {
        self.file.map(length, published)
    }

    fn map_finished(&self, length: usize) -> io::Result<Arc<Map>> {
        self.file.map_finished(length)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.file.drop_cache()
    }
}
