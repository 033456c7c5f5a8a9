//! Disk space that is held back for the moment when another program has taken all the rest.
//!
//! On ext4 and tmpfs, files that were allocated ahead are enough for a start and for changes of the metadata. But a full
//! XFS creates no file, and a full btrfs overwrites no block. The broker could then neither start nor delete a topic.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::{FallocateFlags, FsWord};
use tracing::{debug, warn};

use crate::data_dir::pinned::reach;

const FILE: &str = "ballast";
const BYTES: u64 = 16 << 20;

/// The ballast is taken only from this much free space, so that it is not taken back right after its release.
const FREE_BYTES_MIN: u64 = 4 * BYTES;

/// The file systems that need no ballast, by their number in `statfs`: ext4 and tmpfs.
const NEED_NONE: [FsWord; 2] = [0xEF53, 0x0102_1994];

/// The free bytes of a file system that needs ballast.
fn free_bytes(data_dir: &Path) -> Option<u64> {
    if NEED_NONE.contains(&rustix::fs::statfs(&*reach(data_dir)).ok()?.f_type) {
        return None;
    }
    let space = rustix::fs::statvfs(&*reach(data_dir)).ok()?;
    Some(space.f_bavail.saturating_mul(space.f_frsize))
}

/// Creates the ballast if it is missing and there is space for it.
pub fn keep(data_dir: &Path) {
    if free_bytes(data_dir).is_none_or(|free| free < FREE_BYTES_MIN) {
        return;
    }
    let path = data_dir.join(FILE);
    if fs::metadata(reach(&path)).is_ok_and(|file| file.len() == BYTES) {
        return;
    }
    let allocated = File::create(reach(&path)).and_then(|file| {
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, BYTES).map_err(io::Error::from)
    });
    if let Err(error) = allocated {
        debug!(%error, "cannot hold disk space back");
    }
}

/// Frees the ballast if the disk is nearly full.
pub fn release_if_full(data_dir: &Path) {
    let is_full = free_bytes(data_dir).is_some_and(|free| free < BYTES);
    if is_full && fs::remove_file(reach(data_dir.join(FILE))).is_ok() {
        warn!(
            bytes = BYTES,
            "the disk is full: released the space that was held back for the metadata and for a start"
        );
        // btrfs hands the space out only after a commit. Without this one, the next is at most 30 s away.
        let _ = File::open(reach(data_dir)).map(rustix::fs::syncfs);
    }
}
