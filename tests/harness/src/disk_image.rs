//! A real file system in an image file, which can lose power or fill up. Needs root, `e2fsprogs`, `xfsprogs` and
//! `btrfs-progs`.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::FallocateFlags;
use tempfile::NamedTempFile;

/// The smallest XFS has 300 MB. The image is sparse.
const IMAGE_BYTES: u64 = 320 << 20;

/// The file that [`DiskImage::fill`] writes.
const FILLER: &str = "filler";

/// A mounted image. It is unmounted and removed when dropped. Failures panic.
#[derive(Debug)]
pub struct DiskImage {
    image: NamedTempFile,
    path: PathBuf,
    device: PathBuf,
    /// Keeps the loop device attached while it is not mounted, so that a remount has the same device number.
    _attached: File,
}

impl DiskImage {
    /// Creates a file system of a `kind` that `mkfs` knows, and mounts it on a directory.
    ///
    /// # Panics
    /// Without root, or without the tools.
    #[must_use]
    pub fn mount(kind: &str, path: &Path) -> Self {
        let image = NamedTempFile::with_prefix("highwater-image-").expect("a file");
        image.as_file().set_len(IMAGE_BYTES).expect("it grows");
        let mkfs = format!("mkfs.{kind}");
        run(Command::new(mkfs).arg("-q").arg(image.path()));
        let paths = [image.path(), path];
        run(Command::new("mount").args(["-o", "loop"]).args(paths));
        let device = device_at(path);
        Self {
            image,
            path: path.to_owned(),
            _attached: File::open(&device).expect("the loop device opens"),
            device,
        }
    }

    /// Panics unless the directory is the mount point of this image: no other file system may be stopped or filled.
    fn assert_is_ours(&self) {
        assert_eq!(device_at(&self.path), self.device);
        let name = self.device.file_name().expect("a device has a name");
        let backing = Path::new("/sys/block").join(name).join("loop/backing_file");
        let backing = fs::read_to_string(backing).expect("it is a loop device");
        let image = self.image.path().canonicalize().expect("the image exists");
        assert_eq!(Path::new(backing.trim_end()), image);
    }

    /// Shuts an ext4 or XFS down without writing its dirty pages or its journal, and mounts it again. No process may use it.
    ///
    /// # Panics
    /// When a step fails.
    pub fn lose_power(&self) {
        self.assert_is_ours();
        let shutdown = ["-x", "-c", "shutdown"];
        run(Command::new("xfs_io").args(shutdown).arg(&self.path));
        let written = fs::write(self.path.join("probe"), b"x");
        assert!(written.is_err(), "the file system has shut down");
        self.remount();
    }

    /// Unmounts the file system and mounts it again.
    ///
    /// # Panics
    /// When a step fails.
    pub fn remount(&self) {
        self.assert_is_ours();
        run(Command::new("umount").arg(&self.path));
        run(Command::new("mount").args([&self.device, &self.path]));
    }

    /// Uses up all free space, as another program might.
    ///
    /// # Panics
    /// When the filler cannot be created.
    pub fn fill(&self) {
        self.assert_is_ours();
        let filler = self.path.join(FILLER);
        let file = OpenOptions::new().create(true).append(true).open(filler);
        let mut file = file.expect("the filler can be created");
        // A sync gives back space that was reserved for dirty pages.
        for _ in 0..2 {
            for bytes in [16 << 20, 1 << 20, 64 << 10] {
                let end = || file.metadata().expect("it has a size").len();
                while rustix::fs::fallocate(&file, FallocateFlags::empty(), end(), bytes).is_ok() {}
            }
            while file.write_all(&[1; 4096]).is_ok() {}
            // It may report the full disk.
            let _ = rustix::fs::syncfs(&file);
        }
    }

    /// Frees the space that [`Self::fill`] has taken.
    ///
    /// # Panics
    /// When the disk was not filled.
    pub fn make_space(&self) {
        fs::remove_file(self.path.join(FILLER)).expect("the filler can be removed");
        run(Command::new("sync").arg("-f").arg(&self.path));
    }
}

impl Drop for DiskImage {
    fn drop(&mut self) {
        // Lazily, because a broker may still use it. The loop device goes with its last user.
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }
}

fn device_at(mount_point: &Path) -> PathBuf {
    let options = ["--noheadings", "--output", "SOURCE", "--mountpoint"];
    let source = run(Command::new("findmnt").args(options).arg(mount_point));
    PathBuf::from(source.trim())
}

/// Runs a tool and returns its output.
///
/// # Panics
/// When it fails.
pub fn run(command: &mut Command) -> String {
    match command.output() {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).into_owned()
        }
        failed => panic!(
            "{command:?} failed (these tests need root, e2fsprogs, xfsprogs and btrfs-progs): {failed:?}"
        ),
    }
}
