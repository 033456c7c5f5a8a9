//! Keeps the other users of the machine out of a data directory, whatever the umask. The group's permissions are the operator's choice.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::data_dir::layout;
use crate::data_dir::pinned::reach;

/// The modes of new files and directories, before the umask.
pub(crate) const FILE: u32 = 0o660;
pub(crate) const DIR: u32 = 0o770;

const OTHERS: u32 = 0o007;
const STICKY: u32 = 0o1000;

/// Takes all permissions on a data directory from other users. If it has another owner, or is shared like `/tmp` or
/// `/var/lib`, its logs and its journal are closed instead.
///
/// # Errors
/// Some of them cannot be closed either.
pub fn close_to_others(data_dir: &Path) -> io::Result<()> {
    let reached = reach(data_dir);
    let dir = fs::metadata(&reached)?;
    // Such a user would lose the way to its own files.
    let has_other_users = fs::read_dir(&reached)?
        .filter_map(|entry| entry.ok()?.metadata().ok())
        .any(|entry| entry.uid() != 0 && entry.uid() != dir.uid());
    if dir.mode() & STICKY == 0 && !has_other_users && close(data_dir, dir.mode()).is_ok() {
        return Ok(());
    }
    let mut closed = Ok(());
    for entry in fs::read_dir(&reached)? {
        let entry = entry?;
        let name = entry.file_name();
        // Logs that are set aside or deleted have an ending.
        let stem = name.to_str().and_then(|name| name.split('.').next());
        let has_records = stem.is_some_and(|stem| {
            stem == layout::JOURNAL || layout::parse_partition_dir_name(stem).is_some()
        });
        if has_records && !entry.file_type()?.is_symlink() {
            closed = closed.and(close(&data_dir.join(&name), entry.metadata()?.mode()));
        }
    }
    closed
}

fn close(path: &Path, mode: u32) -> io::Result<()> {
    if mode & OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(reach(path), Permissions::from_mode(mode & 0o7777 & !OTHERS))
}
