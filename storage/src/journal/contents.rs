//! Reads the journal of an earlier session: which entries count, and whether some are lost.
//!
//! The valid header with the highest position is the *newest*. It says up to where the blocks were synced, so a bad or missing
//! one from its tail up to there is damage. The blocks after that were in flight. The first of them that is bad or missing was torn.
//! Commits are acknowledged in order, so neither its records nor those of later blocks count.
//!
//! So damage to the blocks that were last in flight looks like a torn write until another block follows them. An idle journal
//! gets an empty block for that within about 2 s.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::ids::Offset;

use super::block::{self, ENTRY_HEADER_BYTES, HEADER_BYTES, Header, JournalId, Lsn, PAGE_BYTES};
use crate::engine::LogKey;
use crate::error::IoError;
use crate::io::disk::{Disk, DiskFile};
use crate::mutant::{Mutant, mutate};
use crate::segment::tail::to_usize;

/// Bytes per read in the search for headers.
const SCAN_BYTES: u64 = 1 << 20;

/// Where the bytes of an entry are, and where they belong.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryLocation {
    /// Their position in the journal.
    pub(super) at: Lsn,
    pub(super) length: usize,
    pub(super) segment: Offset,
    pub(super) position: u64,
}

/// The journal's file, for reading.
pub(super) struct Source {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    bytes: u64,
}

/// What a journal contains.
#[derive(Default)]
pub(super) struct Contents {
    /// The entries of the valid blocks, oldest first.
    pub(super) places: BTreeMap<LogKey, Vec<EntryLocation>>,
    /// The first damage that was found.
    pub(super) damage: Option<String>,
}

impl Contents {
    fn note(&mut self, damage: String) {
        self.damage.get_or_insert(damage);
    }
}

/// The result of the search for headers.
#[derive(Default)]
struct Scanned {
    headers: BTreeMap<Lsn, Header>,
    /// Offsets of the pages that cannot be read.
    unreadable: Vec<u64>,
}

impl Source {
    /// `None`: the file is missing.
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, IoError> {
        let file = match disk.open_to_read(path) {
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let bytes = file.size().map_err(IoError::on("stat", path))?;
        let path = path.to_owned();
        Ok(Some(Self { path, file, bytes }))
    }

    /// Reads bytes at a position, around the end of the file.
    pub(super) fn read(&self, at: Lsn, length: usize) -> Result<Vec<u8>, IoError> {
        let mut bytes = vec![0; length];
        let offset = at % self.bytes;
        let (first, rest) = bytes.split_at_mut(length.min(to_usize(self.bytes - offset)));
        for (part, offset) in [(first, offset), (rest, 0)] {
            if part.is_empty() {
                continue;
            }
            let filled = self.file.read_at(part, offset);
            if filled.map_err(IoError::on("read", &self.path))? < part.len() {
                return Err(IoError::on("read", &self.path)(
                    io::ErrorKind::UnexpectedEof.into(),
                ));
            }
        }
        Ok(bytes)
    }

    /// Like [`Source::read`]; `None` if the disk cannot read the bytes.
    fn try_read(&self, at: Lsn, length: u64) -> Result<Option<Vec<u8>>, IoError> {
        match self.read(at, to_usize(length)) {
            Err(error) if !error.is_transient() => Ok(None),
            read => read.map(Some),
        }
    }

    fn scan(&self, id: &JournalId) -> Result<Scanned, IoError> {
        let mut scanned = Scanned::default();
        let whole_pages = self.bytes / PAGE_BYTES * PAGE_BYTES;
        for start in (0..whole_pages).step_by(to_usize(SCAN_BYTES)) {
            let end = whole_pages.min(start + SCAN_BYTES);
            let step = self.try_read(start, end - start)?;
            for offset in (start..end).step_by(to_usize(PAGE_BYTES)) {
                let header = if let Some(step) = &step {
                    Header::decode(&step[to_usize(offset - start)..])
                } else if let Some(page) = self.try_read(offset, PAGE_BYTES)? {
                    Header::decode(&page)
                } else {
                    scanned.unreadable.push(offset);
                    continue;
                };
                if let Ok(header) = header
                    && header.counts(id, self.bytes, offset)
                {
                    scanned.headers.insert(header.position, header);
                }
            }
        }
        Ok(scanned)
    }

    /// Verifies the blocks of journal `id`. Fails only for lack of memory.
    pub(super) fn contents(&self, id: &JournalId) -> Result<Contents, IoError> {
        let scanned = self.scan(id)?;
        let mut contents = Contents::default();
        let Some(newest) = scanned.headers.values().next_back() else {
            contents.note("it has no valid block".to_owned());
            return Ok(contents);
        };
        // The page after the newest block may have a newer header.
        let from_tail = |offset: u64| (offset + self.bytes - newest.tail % self.bytes) % self.bytes;
        let mut unreadable = scanned.unreadable.iter().copied();
        if let Some(offset) =
            unreadable.find(|offset| from_tail(*offset) <= newest.end() - newest.tail)
        {
            contents.note(format!("the page at byte {offset} cannot be read"));
        }
        let mut expected = newest.tail;
        for (_, header) in scanned.headers.range(newest.tail..) {
            let may_be_torn = |at: Lsn| at >= newest.synced_to;
            if header.position > expected && may_be_torn(expected) {
                mutate!(break, BlockAfterTornCounts => ());
            } else if header.position != expected {
                contents.note(format!(
                    "the block at byte {} is missing",
                    expected % self.bytes
                ));
            }
            if header.position >= expected {
                if self.take_block(header, may_be_torn(header.position), &mut contents)? {
                    mutate!(break, BlockAfterTornCounts => ());
                }
                expected = header.end();
            }
        }
        Ok(contents)
    }

    /// Adds the entries of a block, or notes its damage. Returns whether it was torn instead.
    fn take_block(
        &self,
        header: &Header,
        may_be_torn: bool,
        contents: &mut Contents,
    ) -> Result<bool, IoError> {
        let damage =
            |what: &str| format!("the block at byte {} {what}", header.position % self.bytes);
        let mut at = header.position + HEADER_BYTES as u64;
        let Some(bytes) = self.try_read(at, header.entries_bytes.into())? else {
            contents.note(damage("cannot be read"));
            return Ok(false);
        };
        if crc32fast::hash(&bytes) != header.entries_crc {
            if !may_be_torn {
                contents.note(damage("does not match its checksum"));
            }
            return Ok(may_be_torn);
        }
        let Ok(entries) = block::entries(&bytes) else {
            contents.note(damage("has an invalid entry"));
            return Ok(false);
        };
        for entry in entries {
            at += ENTRY_HEADER_BYTES as u64;
            contents
                .places
                .entry(entry.log)
                .or_default()
                .push(EntryLocation {
                    at,
                    length: entry.bytes.len(),
                    segment: entry.segment,
                    position: entry.position.into(),
                });
            at += entry.bytes.len() as u64;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use highwater_protocol::ids::PartitionId;

    use super::block::{Block, Entry, RING_BYTES_MIN};
    use super::*;
    use crate::io::map::Map;
    use crate::testing::TOPIC;

    const ID: JournalId = [7; 16];

    /// A file that can only be read, except for one page.
    #[derive(Debug)]
    struct BadSector {
        content: Vec<u8>,
        at: usize,
    }

    impl DiskFile for BadSector {
        fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
            let range = to_usize(position)..to_usize(position) + buffer.len();
            if range.start < self.at + 4096 && self.at < range.end {
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
            buffer.copy_from_slice(&self.content[range]);
            Ok(buffer.len())
        }
        fn size(&self) -> io::Result<u64> {
            unreachable!()
        }
        fn allocate(&self, _: Range<u64>) -> io::Result<()> {
            unreachable!()
        }
        fn map(&self, _: usize, _: usize) -> io::Result<Arc<Map>> {
            unreachable!()
        }
        fn map_finished(&self, _: usize) -> io::Result<Arc<Map>> {
            unreachable!()
        }
        fn sync_mapped(&self, _: &Map, _: Range<usize>) -> io::Result<()> {
            unreachable!()
        }
        fn sync_data(&self) -> io::Result<()> {
            unreachable!()
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }
        fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
            unreachable!()
        }
        fn drop_cache(&self) -> io::Result<()> {
            unreachable!()
        }
    }

    #[test]
    fn an_unreadable_page_of_the_write_ahead_journal_is_ignored_unless_recovery_may_need_it() {
        // Blocks in the pages 5, 6, 7 and 0. The last two have their tail in page 6.
        let mut content = vec![0; to_usize(RING_BYTES_MIN)];
        for (page, tail) in [(5u64, 5u64), (6, 5), (7, 6), (8, 6)] {
            let mut block = Block::new(RING_BYTES_MIN);
            block.push(&Entry {
                log: (TOPIC, PartitionId::new(0)),
                segment: Offset::ZERO,
                position: 1,
                bytes: b"batch",
            });
            let bytes = block.finish(ID, page * PAGE_BYTES, tail * PAGE_BYTES);
            content[to_usize(page % 8 * PAGE_BYTES)..][..bytes.len()].copy_from_slice(bytes);
        }
        let found = [0, 1, 2, 3, 4, 5, 6, 7].map(|page: usize| {
            let source = Source {
                path: PathBuf::new(),
                file: Arc::new(BadSector {
                    content: content.clone(),
                    at: page * 4096,
                }),
                bytes: RING_BYTES_MIN,
            };
            let contents = source.contents(&ID).unwrap();
            (
                contents.damage.is_some(),
                contents.places.values().flatten().count(),
            )
        });
        let (whole, short) = ((false, 3), (true, 2));
        assert_eq!(
            found,
            [short, (true, 3), whole, whole, whole, whole, short, short]
        );
    }
}
