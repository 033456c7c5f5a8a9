//! Symbolic links in a data directory.
//!
//! The data directory itself may be a link, and so may the directories of the metadata quorum, whose files are always
//! synced. The directory of a partition may not: what is trusted after a crash (`session`) and the reserve of disk space
//! both assume that all partitions are on the file system of the data directory.
//!
//! A link whose target is missing usually means that a disk is not mounted. It never counts as a missing file. Removing
//! a link never removes its target.

use std::path::Path;
use std::{fs, io};

use highwater_protocol::ids::TopicId;

use crate::data_dir::layout;
use crate::data_dir::pinned::reach;
use crate::error::{IoError, OpenError};

/// Refuses a data directory with links that cannot be used. Changes nothing. The logs of `metadata_topic` may be links.
///
/// # Errors
/// Names the link, its target and the remedy.
pub fn check(data_dir: &Path, metadata_topic: TopicId) -> Result<(), OpenError> {
    // Without a trailing slash, which would make the kernel follow the link.
    let data_dir = data_dir.components().as_path();
    data_dir.ancestors().try_for_each(refuse_dangling)?;
    // A new directory has no links, and opening the directory reports other errors.
    for entry in fs::read_dir(data_dir).into_iter().flatten().flatten() {
        if !entry.file_type().is_ok_and(|kind| kind.is_symlink()) {
            continue;
        }
        let (path, name) = (entry.path(), entry.file_name());
        let name = name.to_string_lossy();
        let topic = layout::parse_partition_dir_name(&name).map(|(topic, _)| topic);
        if topic.is_some() || is_needed_to_start(&name) {
            refuse_dangling(&path)?;
        }
        if topic.is_some_and(|topic| topic != metadata_topic) {
            let target = fs::read_link(&path).map_err(IoError::on("read", &path))?;
            let reason = format!(
                "it is a symbolic link to {}, and all partitions must be on the file system of the data directory; \
                 replace the link by that directory, or move the whole data directory",
                target.display()
            );
            return Err(IoError::other("use", &path, &reason).into());
        }
    }
    Ok(())
}

/// Without one of these a broker would take the directory for a new one, or its votes for lost. Other names may be
/// anyone's: an editor's lock is a dangling link.
fn is_needed_to_start(name: &str) -> bool {
    let is_of_later_quorum = name
        .strip_prefix("raft-")
        .is_some_and(|generation| generation.starts_with(|first: char| first.is_ascii_digit()));
    is_of_later_quorum || matches!(name, "raft" | "identity" | layout::IDENTITY | layout::LOCK)
}

fn refuse_dangling(path: &Path) -> Result<(), IoError> {
    dangling(path).map_or(Ok(()), |error| Err(IoError::on("use", path)(error)))
}

/// The error of a link whose target cannot be reached; `None` for any other path. Its kind is never `NotFound`.
fn dangling(path: &Path) -> Option<io::Error> {
    let target = fs::read_link(path).ok()?;
    let cause = fs::metadata(path).err()?;
    Some(io::Error::other(format!(
        "it is a symbolic link to {}, which cannot be reached: {cause}; check that its disk is mounted",
        target.display()
    )))
}

/// For `map_err`: keeps a dangling link from being reported as a missing file.
pub(crate) fn explain(path: &Path) -> impl FnOnce(io::Error) -> io::Error + '_ {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => dangling(&reach(path)).unwrap_or(error),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    use highwater_protocol::ids::LeaderEpoch;
    use tempfile::TempDir;

    use super::*;
    use crate::testing::{TOPIC, create, meta, ms, one_record, open_only_log, start_in};

    const OTHER_TOPIC: TopicId = TopicId::from_bytes([2; 16]);

    /// What editors and file managers leave in a directory.
    const LITTER: [&str; 6] = [
        ".DS_Store",
        "._00000000000000000000.log",
        "partition.toml~",
        ".partition.toml.swp",
        "#partition.toml#",
        "Thumbs.db",
    ];

    /// A closed data directory whose only log has one record, and a place on "another disk".
    struct Dirs {
        _root: TempDir,
        data: PathBuf,
        log: PathBuf,
        elsewhere: PathBuf,
    }

    impl Dirs {
        fn new() -> Self {
            let root = TempDir::new().unwrap();
            let data = root.path().join("data");
            let engine = start_in(&data);
            let batch = one_record(1, None, Some(b"value"));
            let log = create(&engine, meta());
            log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
            engine.close().unwrap();
            Self {
                log: data.join(meta().dir_name()),
                elsewhere: root.path().join("elsewhere"),
                data,
                _root: root,
            }
        }

        fn move_and_link(&self, path: &Path) {
            fs::rename(path, &self.elsewhere).unwrap();
            symlink(&self.elsewhere, path).unwrap();
        }

        fn assert_intact(&self) {
            let engine = start_in(&self.data);
            let (log, report) = open_only_log(&engine).unwrap();
            assert_eq!((log.end().get(), report.clean), (1, true));
            engine.close().unwrap();
        }

        fn assert_names(&self, error: &OpenError, link: &Path) {
            let (link, target) = (link.display(), self.elsewhere.display());
            let expected = format!("{link}: it is a symbolic link to {target}");
            assert!(error.to_string().contains(&expected), "{error}");
        }

        /// Deletes the log. Returns what is left of it in the data directory.
        fn delete_log(&self) -> Vec<String> {
            let engine = start_in(&self.data);
            engine.delete_log(&meta()).unwrap();
            engine.run_pending();
            let mut left = names(&self.data);
            left.retain(|name| name.starts_with(&meta().dir_name()));
            left
        }
    }

    fn names(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn a_symlinked_data_directory_is_accepted_unless_the_target_is_missing() {
        let dirs = Dirs::new();
        dirs.move_and_link(&dirs.data);
        check(&dirs.data, OTHER_TOPIC).unwrap();
        dirs.assert_intact();
        fs::remove_dir_all(&dirs.elsewhere).unwrap();
        for path in [dirs.data.clone(), dirs.data.join(""), dirs.data.join("a/b")] {
            dirs.assert_names(&check(&path, OTHER_TOPIC).unwrap_err(), &dirs.data);
        }
        check(&dirs.elsewhere, OTHER_TOPIC).unwrap();
    }

    #[test]
    fn a_symlinked_log_directory_is_refused_except_for_the_metadata_log() {
        let dirs = Dirs::new();
        dirs.move_and_link(&dirs.log);
        dirs.assert_names(&check(&dirs.data, OTHER_TOPIC).unwrap_err(), &dirs.log);
        check(&dirs.data, TOPIC).unwrap();
        dirs.assert_intact();
        fs::remove_dir_all(&dirs.elsewhere).unwrap();
        dirs.assert_names(&check(&dirs.data, TOPIC).unwrap_err(), &dirs.log);
    }

    #[test]
    fn a_dangling_symlink_is_an_error_instead_of_counting_as_a_missing_file() {
        let dirs = Dirs::new();
        for name in ["raft", "raft-1-abcd", "identity"] {
            let link = dirs.data.join(name);
            symlink(&dirs.elsewhere, &link).unwrap();
            dirs.assert_names(&check(&dirs.data, TOPIC).unwrap_err(), &link);
            fs::remove_file(link).unwrap();
        }
        for name in ["00000000000000000000.log", layout::PARTITION_META] {
            let link = dirs.log.join(name);
            fs::remove_file(&link).unwrap();
            symlink(&dirs.elsewhere, &link).unwrap();
            dirs.assert_names(&open_only_log(&start_in(&dirs.data)).unwrap_err(), &link);
        }
    }

    #[test]
    fn stray_files_from_the_os_do_not_prevent_opening_or_deleting_a_log() {
        let dirs = Dirs::new();
        for dir in [&dirs.data, &dirs.log] {
            for name in LITTER {
                fs::write(dir.join(name), "litter").unwrap();
            }
            symlink("user@host.1", dir.join(".#identity")).unwrap();
        }
        let kept = ["lost+found", "notes.deleted"].map(|name| dirs.data.join(name).join("a.tmp"));
        for file in &kept {
            fs::create_dir(file.parent().unwrap()).unwrap();
            fs::write(file, "kept").unwrap();
        }
        check(&dirs.data, OTHER_TOPIC).unwrap();
        let engine = start_in(&dirs.data);
        assert_eq!(open_only_log(&engine).unwrap().0.end().get(), 1);
        engine.run_pending();
        drop(engine);
        assert!(dirs.delete_log().is_empty());
        assert!(kept.iter().all(|file| file.exists()));
    }

    #[test]
    fn deleting_a_log_keeps_unrecognized_files_and_symlink_targets() {
        let dirs = Dirs::new();
        fs::write(dirs.log.join("notes.txt"), "kept").unwrap();
        fs::create_dir(dirs.log.join("lost+found")).unwrap();
        let segment = dirs.log.join("00000000000000000000.log");
        dirs.move_and_link(&segment);
        let left = dirs.delete_log();
        assert_eq!(
            names(&dirs.data.join(&left[0])),
            ["lost+found", "notes.txt"]
        );
        assert!(dirs.elsewhere.exists());
    }

    #[test]
    fn deleting_a_symlinked_log_directory_keeps_the_files_of_the_link_target() {
        let dirs = Dirs::new();
        dirs.move_and_link(&dirs.log);
        let before = names(&dirs.elsewhere);
        assert!(dirs.delete_log().is_empty());
        assert_eq!(names(&dirs.elsewhere), before);
    }
}
