//! The place of a slice in its segment file, for sending it with `sendfile`.
//!
//! No descriptor is kept: a sender opens the file for each burst of calls, which takes a few µs. So slow readers cannot
//! use up descriptors.
//!
//! Two rules make `sendfile` send the same bytes as the map has. The file is used only if it is the one that is mapped, and a
//! truncation does not shorten a file from which anything was sent. The next start frees that space. So a socket that outlives
//! the process may deliver zeros in place of truncated records, which the client detects by the checksum of the batch.

use std::fs::File;
use std::ops::Range;
use std::sync::{Arc, Weak};

use rustix::fs::{Mode, OFlags};

use crate::data_dir::layout::SegmentFileKind;
use crate::data_dir::pinned::reach;
use crate::io::map::Map;
use crate::segment::Segment;

/// Published bytes of a segment. Keeps their map alive, so they can always be sent from there instead.
#[derive(Debug, Clone)]
pub struct FileRange {
    /// A response that is not read must not keep the descriptor and the index of a removed segment.
    pub(crate) segment: Weak<Segment>,
    pub(crate) map: Arc<Map>,
    pub(crate) range: Range<usize>,
}

impl FileRange {
    /// The bytes in the map. Access may wait for the disk.
    #[must_use]
    pub fn mapped(&self) -> &[u8] {
        self.map.bytes(self.range.clone())
    }

    /// The position in the file after the last byte.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.range.end as u64
    }

    /// The positions of the bytes in the file.
    pub(crate) const fn positions(&self) -> Range<u64> {
        self.range.start as u64..self.end()
    }

    /// Opens the file for `sendfile`. `None` if that fails, for example because the segment was removed, or if its name
    /// belongs to another file by now.
    ///
    /// A socket refers to the file's pages until the peer has received them, and nothing tells when that is. Shortening a
    /// file zeroes the rest of its last page, so from now on a truncation of the log leaves the file as long as it is.
    #[must_use]
    pub fn open(&self) -> Option<File> {
        let segment = self.segment.upgrade()?;
        // Updating the time of the last access could wait for the file system's journal.
        let flags = OFlags::RDONLY | OFlags::NOATIME | OFlags::CLOEXEC;
        let reached = reach(segment.path(SegmentFileKind::Log));
        let file = File::from(rustix::fs::open(&*reached, flags, Mode::empty()).ok()?);
        segment.lend_pages();
        self.map.is_of(&file).then_some(file)
    }
}
