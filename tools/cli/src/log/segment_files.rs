//! Finds the segment files for a path.

use std::io;
use std::path::{Path, PathBuf};

use highwater_storage::data_dir::layout::{SegmentFileKind, parse_segment_name};

use crate::exit::{Exit, Failure};

/// Depth of the search: data directory, partition, and one more for a copy in a folder.
const DEPTH_MAX: u32 = 8;

/// The segment files for the paths: a file itself, or all segment files below a directory, sorted.
pub(crate) fn find(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut found = Vec::new();
    for path in paths {
        let metadata = std::fs::metadata(path).map_err(|error| failure(path, &error))?;
        if metadata.is_dir() {
            let before = found.len();
            collect(path, 0, &mut found).map_err(|(path, error)| failure(&path, &error))?;
            found[before..].sort();
            if found.len() == before {
                let message = format!("there is no segment file in {}", path.display());
                return Err(Failure::new(Exit::NotFound, "no_segments", message).hint(
                    "segment files are called <offset>.log; a topic without records has none",
                ));
            }
        } else {
            found.push(path.clone());
        }
    }
    Ok(found)
}

fn collect(dir: &Path, depth: u32, found: &mut Vec<PathBuf>) -> Result<(), (PathBuf, io::Error)> {
    let failed = |error| (dir.to_owned(), error);
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        // Links are followed: one may lead to the directory of a partition on another disk.
        let kind = match std::fs::metadata(&path) {
            Ok(kind) => kind,
            // A running broker has deleted it.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => continue,
            Err(error) => return Err((path, error)),
        };
        if kind.is_dir() && depth == DEPTH_MAX {
            let error = io::Error::other("the directories are nested too deeply");
            return Err((path, error));
        } else if kind.is_dir() {
            collect(&path, depth + 1, found)?;
        } else if kind.is_file() && is_segment(&path) {
            found.push(path);
        }
    }
    Ok(())
}

fn is_segment(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.and_then(parse_segment_name)
        .is_some_and(|(_, kind)| kind == SegmentFileKind::Log)
}

/// A file or directory that cannot be read.
pub(crate) fn failure(path: &Path, error: &io::Error) -> Failure {
    Failure::unreadable("unreadable_file", path, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symlinks_are_followed_and_cyclic_or_dangling_ones_are_errors() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (name, link) = (format!("{:020}.log", 0), dir.path().join("partition"));
        std::fs::write(other.path().join(&name), "").unwrap();
        std::os::unix::fs::symlink(other.path(), &link).unwrap();
        let paths = [dir.path().to_owned()];
        assert_eq!(find(&paths).unwrap(), [link.join(name)]);
        std::os::unix::fs::symlink(dir.path(), other.path().join("circle")).unwrap();
        assert!(find(&paths).unwrap_err().message.contains("too deeply"));
        drop(other);
        assert_eq!(find(&paths).unwrap_err().code, "unreadable_file");
    }

    #[test]
    fn searching_a_directory_returns_only_segment_files_in_offset_order() {
        let dir = tempfile::tempdir().unwrap();
        let partition = dir.path().join("some-partition");
        std::fs::create_dir(&partition).unwrap();
        let segment = |base: u64| partition.join(format!("{base:020}.log"));
        let odd = dir.path().join("x.log");
        let checkpoint = partition.join("checkpoint");
        for path in [&segment(100), &segment(7), &checkpoint, &odd] {
            std::fs::write(path, "").unwrap();
        }
        let find_in = |path: &Path| find(&[path.to_owned()]);
        assert_eq!(find_in(dir.path()).unwrap(), [segment(7), segment(100)]);
        // A file that is named explicitly is read, whatever its name.
        assert_eq!(find_in(&odd).unwrap(), [odd]);
        let empty = tempfile::tempdir().unwrap();
        for path in [empty.path(), &dir.path().join("no")] {
            assert_eq!(find_in(path).unwrap_err().exit, Exit::NotFound);
        }
    }
}
