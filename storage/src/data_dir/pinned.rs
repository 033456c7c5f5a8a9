//! Keeps the paths in a data directory leading to the directory that was locked.
//!
//! A path is looked up anew at each use. If a volume is mounted over a running broker's directory, or another directory
//! takes its name, the broker would write its files among those of a directory that it has never read. So a data
//! directory is *pinned*: the process keeps it open, and [`reach`] turns each path in it into one that begins at that
//! descriptor. Every file operation in a data directory goes through [`reach`]. Messages show the original path.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;
use tracing::warn;

/// The oldest first. A process can have several brokers.
static PINNED: RwLock<Vec<Weak<Pin>>> = RwLock::new(Vec::new());

#[derive(Debug)]
struct Pin {
    /// As the paths in the directory begin.
    path: PathBuf,
    /// The absolute form of `path`. A relative path does not see a mount over the working directory.
    watched: PathBuf,
    /// Leads to `dir`, whatever happens to `path`.
    by_descriptor: PathBuf,
    dir: File,
}

impl Pin {
    /// The rest of a path that is in this directory.
    fn rest_of<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        let rest = path.strip_prefix(&self.path);
        rest.or_else(|_| path.strip_prefix(&self.watched)).ok()
    }
}

/// A directory that is pinned until all clones, its locks and all results of [`reach`] in it are dropped.
#[derive(Debug, Clone)]
pub struct PinnedDir(Arc<Pin>);

impl PinnedDir {
    /// Pins the directory to which `path` leads now, in the place of an earlier one at that path.
    ///
    /// # Errors
    /// The directory cannot be opened.
    pub fn open(path: &Path) -> io::Result<Self> {
        let dir = File::open(path)?;
        let own = place(&dir.metadata()?);
        let leads_here = |other: &PathBuf| fs::metadata(other).is_ok_and(|one| place(&one) == own);
        let watched = std::path::absolute(path).ok().filter(leads_here);
        let mut by_descriptor = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
        if !leads_here(&by_descriptor) {
            warn!(dir = %path.display(), "/proc is not mounted, so the files of the data directory are opened by its path");
            by_descriptor = path.to_owned();
        }
        let pin = Arc::new(Pin {
            path: path.to_owned(),
            watched: watched.unwrap_or_else(|| path.to_owned()),
            by_descriptor,
            dir,
        });
        let mut pinned = PINNED.write();
        pinned.retain(|other| other.strong_count() > 0);
        pinned.push(Arc::downgrade(&pin));
        Ok(Self(pin))
    }

    /// The pinned directory that `path` is in, or names.
    pub(crate) fn around(path: &Path) -> Option<Self> {
        let pinned = PINNED.read();
        let mut pins = pinned.iter().rev().filter_map(Weak::upgrade);
        pins.find(|pin| pin.rest_of(path).is_some()).map(Self)
    }

    /// Whether its path leads to another directory now, or to none. The error of a failing disk proves neither. This blocks.
    #[must_use]
    pub fn is_displaced(&self) -> bool {
        match (fs::metadata(&self.0.watched), self.0.dir.metadata()) {
            (Ok(there), Ok(own)) => place(&there) != place(&own),
            (Ok(_), Err(_)) => false,
            (Err(error), _) => {
                matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
            }
        }
    }
}

fn place(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// A path for system calls. It, and any path that is made from it, is valid only as long as this value lives.
#[derive(Debug)]
pub struct Reached {
    path: PathBuf,
    /// Keeps the descriptor's number from going to another file.
    _pinned: Option<PinnedDir>,
}

impl Deref for Reached {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

impl AsRef<Path> for Reached {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

/// The path by which a system call reaches `path` in its pinned directory. Any other path stays as it is.
#[must_use]
pub fn reach(path: impl AsRef<Path>) -> Reached {
    let path = path.as_ref();
    let pinned = PinnedDir::around(path);
    let pin = pinned.as_ref().map(|dir| &dir.0);
    let inside = pin.and_then(|pin| Some(pin.by_descriptor.join(pin.rest_of(path)?)));
    Reached {
        path: inside.unwrap_or_else(|| path.to_owned()),
        _pinned: pinned,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DirectoryLock;
    use crate::io::disk::{Disk, FsDisk};

    #[test]
    fn a_pinned_directory_is_reached_after_another_one_has_taken_its_path() {
        let top = tempfile::tempdir().unwrap();
        let [dir, moved, neighbour] = ["data", "moved", "data2"].map(|name| top.path().join(name));
        fs::create_dir(&dir).unwrap();
        let pinned = PinnedDir::open(&dir).unwrap();
        assert!(!pinned.is_displaced());
        assert_eq!(&*reach(&neighbour), neighbour.as_path());

        fs::rename(&dir, &moved).unwrap();
        assert!(pinned.is_displaced());
        fs::create_dir(&dir).unwrap();
        assert!(pinned.is_displaced());
        fs::write(reach(dir.join("file")), "own").unwrap();
        assert!(moved.join("file").exists() && !dir.join("file").exists());

        drop(pinned);
        assert!(!reach(dir.join("file")).exists());
    }

    #[test]
    fn a_lock_pins_its_directory() {
        let top = tempfile::tempdir().unwrap();
        let [dir, moved] = ["data", "moved"].map(|name| top.path().join(name));
        fs::create_dir(&dir).unwrap();
        let _lock = DirectoryLock::take(&dir).unwrap();
        fs::rename(&dir, &moved).unwrap();
        fs::create_dir(&dir).unwrap();

        let (draft, file) = (dir.join("log/draft"), dir.join("log/file"));
        FsDisk.create_dir_all(&dir.join("log")).unwrap();
        FsDisk.create(&draft).unwrap().set_len(3).unwrap();
        FsDisk.rename(&draft, &file).unwrap();
        FsDisk.sync_dir(&dir.join("log")).unwrap();
        assert_eq!(FsDisk.file_bytes(&file).unwrap(), 3);
        assert_eq!(FsDisk.list(&dir).unwrap().len(), 2);
        assert!(moved.join("log/file").exists());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    }
}
