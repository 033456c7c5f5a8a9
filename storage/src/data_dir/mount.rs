//! Distinguishes one mount of a file system from the next. The page cache lasts only as long as the mount: a file system that
//! has shut down drops its dirty pages, and comes back with the same device and inode numbers.
//!
//! ext4, XFS, F2FS and btrfs create a directory in `/sys/fs` when they read their superblock, and remove it with their last
//! mount. Its inode number is the same in all namespaces, needs no privilege, and is not used again within a boot.
//!
//! Other file systems have only the kernel's unique mount id. Every mount namespace and bind mount has its own, so a restarted
//! container looks like a remount there, which errs on the safe side.

use std::fs::{self, File};
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxFlags};

/// `STATX_MNT_ID_UNIQUE`, since Linux 6.8. The older mount ids are used again after an unmount.
const UNIQUE_ID: u32 = 0x4000;

/// Keeps mount ids apart from inode numbers.
const ID_MARK: u64 = 1 << 63;

/// The number of the present mount of the file system that stores `dir`. `None` if the kernel has no means to tell.
pub(crate) fn number_of(dir: &Path) -> Option<NonZeroU64> {
    let entry = sysfs_entry(dir).or_else(|| sysfs_entry(Mount::of(dir)?.upper_dir()?));
    NonZeroU64::new(match entry {
        Some(entry) => fs::metadata(entry).ok()?.ino(),
        // No file outlasts a tmpfs, so any number will do.
        None if Mount::of(dir).is_some_and(|mount| mount.kind == "tmpfs") => ID_MARK,
        None => unique_id(dir)? | ID_MARK,
    })
}

fn unique_id(dir: &Path) -> Option<u64> {
    let wanted = StatxFlags::from_bits_retain(UNIQUE_ID);
    let found = rustix::fs::statx(CWD, dir, AtFlags::empty(), wanted).ok()?;
    (found.stx_mask & UNIQUE_ID != 0).then_some(found.stx_mnt_id)
}

fn sysfs_entry(dir: &Path) -> Option<PathBuf> {
    by_device(dir).or_else(|| of_btrfs(&Mount::of(dir)?))
}

/// For file systems whose entry has the name of their block device.
fn by_device(dir: &Path) -> Option<PathBuf> {
    let device = fs::metadata(dir).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let device = fs::read_link(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    let name = device.file_name()?;
    ["/sys/fs/ext4", "/sys/fs/xfs", "/sys/fs/f2fs"]
        .into_iter()
        .map(|kind| Path::new(kind).join(name))
        .find(|entry| entry.exists())
}

/// Files on btrfs have the number of no block device. The entry lists its devices.
fn of_btrfs(mount: &Mount) -> Option<PathBuf> {
    if mount.kind != "btrfs" {
        return None;
    }
    let source = mount.source.rsplit('/').next()?;
    let is_source = |device: PathBuf| {
        device.ends_with(source)
            || fs::read_to_string(device.join("dm/name")).is_ok_and(|name| name.trim() == source)
    };
    children(Path::new("/sys/fs/btrfs"))
        .into_iter()
        .find(|entry| children(&entry.join("devices")).into_iter().any(is_source))
}

fn children(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// A line of `/proc/self/mountinfo`.
#[derive(Debug)]
struct Mount {
    kind: String,
    source: String,
    options: String,
}

impl Mount {
    fn of(dir: &Path) -> Option<Self> {
        let dir = File::open(dir).ok()?;
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", dir.as_raw_fd())).ok()?;
        let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?;
        let table = fs::read("/proc/self/mountinfo").ok()?;
        Self::find(&String::from_utf8_lossy(&table), id.trim())
    }

    fn find(table: &str, id: &str) -> Option<Self> {
        let mut lines = table.lines();
        let line = lines.find(|line| line.split(' ').next() == Some(id))?;
        let mut fields = line.split_once(" - ")?.1.split(' ').map(str::to_owned);
        Some(Self {
            kind: fields.next()?,
            source: fields.next()?,
            options: fields.next()?,
        })
    }

    /// Where an overlay stores what is written. A container cannot see that directory.
    fn upper_dir(&self) -> Option<&Path> {
        let mut options = self.options.split(',');
        let upper = options.find_map(|option| option.strip_prefix("upperdir="))?;
        Some(Path::new(upper)).filter(|upper| upper.is_absolute())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mountinfo_lookup_matches_the_exact_mount_id() {
        let table = "\
            51 32 0:44 / /a\\040-\\040b rw shared:1 master:2 - btrfs /dev/mapper/data rw,subvol=/\n\
            5 32 0:45 / /c rw - overlay overlay rw,lowerdir=/l,upperdir=/u,workdir=/w\n";
        let btrfs = Mount::find(table, "51").unwrap();
        assert_eq!(btrfs.kind, "btrfs");
        assert_eq!(btrfs.source, "/dev/mapper/data");
        assert_eq!(btrfs.upper_dir(), None);
        let overlay = Mount::find(table, "5").unwrap();
        assert_eq!(overlay.upper_dir(), Some(Path::new("/u")));
        assert!(Mount::find(table, "32").is_none());
    }

    #[test]
    fn a_file_system_without_an_entry_in_sysfs_is_known_by_its_unique_mount_id() {
        let [processes, devices] = ["/proc", "/sys"].map(|dir| number_of(Path::new(dir)));
        assert_eq!(processes, number_of(Path::new("/proc/self")));
        assert_eq!(processes.is_some(), unique_id(Path::new("/")).is_some());
        assert!(processes.is_none() || processes != devices);
    }
}
