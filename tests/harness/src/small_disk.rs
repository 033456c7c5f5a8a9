//! A small disk that fills up quickly.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A small file system, which is unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Like [`Self::mount`], for a test that can check nothing without the disk.
    ///
    /// # Panics
    /// If this user may not mount.
    #[must_use]
    #[track_caller]
    pub fn require(path: &Path, mib: u32) -> Self {
        Self::mount(path, mib).expect("this test needs root, to mount a tmpfs")
    }

    /// Mounts a tmpfs of `mib` MiB on a directory. Returns `None`, with a note, if this user may
    /// not mount. Then use a limit of the file size ([`crate::broker_process::file_limit`]).
    #[must_use]
    pub fn mount(path: &Path, mib: u32) -> Option<Self> {
        let size = format!("size={mib}m");
        let options = ["-t", "tmpfs", "-o", &size, "highwater-test"];
        let output = Command::new("mount").args(options).arg(path).output();
        let mounted = output.is_ok_and(|output| output.status.success());
        if !mounted {
            eprintln!(
                "NOTE: mounting a small tmpfs was refused; a limit on the size of files \
                 (RLIMIT_FSIZE) stands in for the full disk"
            );
        }
        mounted.then(|| Self {
            path: path.to_owned(),
        })
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily, because the broker's maps may exist for another moment.
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }
}
