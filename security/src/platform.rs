//! Everything that differs between operating systems: the permissions of files, and syncing a directory.
//!
//! Windows has no modes. A new file inherits the access list of its directory there, and no file counts as open to all.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::path::Path;

/// The circumstances of a file to which every user of the machine has access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(unix), allow(dead_code))]
pub(crate) enum Exposure {
    /// This process may change its mode.
    Own,
    /// It has another owner, so `chmod` alone would lock out this process, whose user id is given.
    Foreign(u32),
    /// Its file system is read-only or has no modes.
    Unchangeable,
}

/// `None` unless all users may read or write the file. A group may: that is how containers get their secrets.
#[cfg(unix)]
pub(crate) fn exposure(file: &File) -> io::Result<Option<Exposure>> {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

    use rustix::fs::{StatVfsMountFlags, fstatvfs};

    let metadata = file.metadata()?;
    // The mode of a terminal or a socket says nothing about what is read from it.
    let has_content = metadata.is_file() || metadata.file_type().is_fifo();
    if !has_content || metadata.mode() & 0o006 == 0 {
        return Ok(None);
    }
    let mount = fstatvfs(file);
    let is_read_only = mount.is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY));
    let user = rustix::process::geteuid().as_raw();
    Ok(Some(if is_read_only || lacks_modes(file) {
        Exposure::Unchangeable
    } else if user == 0 || user == metadata.uid() {
        Exposure::Own
    } else {
        Exposure::Foreign(user)
    }))
}

#[cfg(not(unix))]
pub(crate) fn exposure(_: &File) -> io::Result<Option<Exposure>> {
    Ok(None)
}

/// Whether the file system usually takes the modes of all files from the options of its mount.
#[cfg(target_os = "linux")]
fn lacks_modes(file: &File) -> bool {
    const TYPES: [u32; 6] = [
        0x0000_4d44, // FAT
        0x2011_bab0, // exFAT
        0x0102_1997, // 9P: the drives of Windows in WSL and Docker Desktop
        0xff53_4d42, // CIFS
        0xfe53_4d42, // SMB 2
        0x786f_4256, // the shared folders of VirtualBox
    ];
    rustix::fs::fstatfs(file).is_ok_and(|system| TYPES.contains(&(system.f_type as u32)))
}

#[cfg(all(unix, not(target_os = "linux")))]
fn lacks_modes(_: &File) -> bool {
    false
}

/// Creates a file that only its owner can read. It must not exist.
pub(crate) fn create_private_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Creates a directory, and those above it, that only the owner can enter.
#[cfg_attr(not(feature = "x509"), allow(dead_code))]
pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

/// Makes the names in a directory durable. Windows cannot open a directory as a file.
pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    if cfg!(unix) {
        File::open(path)?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Command;

    use crate::Secret;

    #[test]
    fn a_world_readable_secret_file_is_refused_until_the_suggested_chmod_is_run() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["password", "Bob's password (1).txt"] {
            let path = dir.path().join(name);
            Secret::from("hunter2").write(&path).unwrap();
            assert_eq!(Secret::read(&path).unwrap().expose(), "hunter2");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
            let error = Secret::read(&path).unwrap_err().to_string();
            let remedy = error.split('`').nth(1).unwrap();
            assert!(remedy.starts_with("chmod o-rwx"), "{error}");
            let status = Command::new("sh").args(["-c", remedy]).status();
            assert!(status.unwrap().success(), "{remedy}");
            assert_eq!(Secret::read(&path).unwrap().expose(), "hunter2");
        }
    }

    #[test]
    fn a_device_given_as_a_secret_file_gets_a_size_error_not_a_permissions_error() {
        for device in ["/dev/null", "/dev/zero"] {
            let error = Secret::read(std::path::Path::new(device))
                .unwrap_err()
                .to_string();
            assert!(error.contains("larger than the limit of 64KiB"), "{error}");
        }
    }
}
