//! Lines of real text for the records.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};

/// Larger files are rarely text that a person wrote.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Enough for a demo of some minutes; the search of a whole disk would take longer than the demo.
const FILES_MAX: usize = 50_000;
/// Lines are kept in memory and reused from the first one.
const TEXT_BYTES_MAX: u64 = 16 << 20;
/// Longer lines are skipped.
const LINE_BYTES_MAX: usize = 4 << 10;
/// Every user of the machine can read the records in the demo's console, so by default they come only from files that
/// every user can read anyway. Cargo's sources are not among them: a registry may be private.
const PUBLIC_TREES: [&str; 2] = ["/usr/include", "/usr/share/doc"];

/// The files whose text is sent.
#[derive(Debug, Default)]
pub(crate) struct FileSet {
    root: PathBuf,
    files: Vec<PathBuf>,
    bytes: u64,
}

impl FileSet {
    /// The files below `root`, or else those of the first public tree on this machine, if there is one.
    pub(crate) fn find(root: Option<&Path>) -> Result<Option<FileSet>> {
        if let Some(root) = root {
            let set = FileSet::below(root)
                .with_context(|| format!("reading the directory {}", root.display()))?;
            ensure!(!set.files.is_empty(), "no text files in {}", root.display());
            return Ok(Some(set));
        }
        let trees = PUBLIC_TREES.iter();
        let mut sets = trees.filter_map(|tree| FileSet::below(Path::new(tree)).ok());
        Ok(sets.find(|set| !set.files.is_empty()))
    }

    fn below(root: &Path) -> Result<FileSet> {
        let mut set = FileSet {
            root: root.to_owned(),
            ..FileSet::default()
        };
        let mut directories = VecDeque::from([root.to_owned()]);
        while let Some(directory) = directories.pop_front() {
            let entries = match fs::read_dir(&directory) {
                Ok(entries) => entries,
                // Skips subdirectories that cannot be read.
                Err(_) if directory != root => continue,
                Err(error) => return Err(error.into()),
            };
            let mut entries: Vec<_> = entries.flatten().collect();
            entries.sort_by_key(fs::DirEntry::file_name);
            for entry in entries {
                // Links are not followed, because they can form a cycle.
                let Ok(metadata) = entry.metadata() else {
                    continue;
                };
                let path = entry.path();
                if metadata.is_dir() && !is_of_no_interest(&path) {
                    directories.push_back(path);
                } else if metadata.is_file()
                    && (1..=FILE_BYTES_MAX).contains(&metadata.len())
                    && has_text_ending(&path)
                {
                    set.bytes += metadata.len();
                    set.files.push(path);
                }
                if set.files.len() == FILES_MAX {
                    return Ok(set);
                }
            }
        }
        Ok(set)
    }

    /// The directory.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Number of files.
    pub(crate) fn len(&self) -> usize {
        self.files.len()
    }

    /// Total size.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The lines of the first files, without empty ones.
    pub(crate) fn lines(&self) -> Arc<[Vec<u8>]> {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        // Skips files that can no longer be read.
        for content in self.files.iter().filter_map(|file| fs::read(file).ok()) {
            let of_file = content.split(|&byte| byte == b'\n');
            let of_file = of_file.filter(|line| (1..=LINE_BYTES_MAX).contains(&line.len()));
            lines.extend(of_file.map(<[u8]>::to_vec));
            bytes += content.len() as u64;
            if bytes >= TEXT_BYTES_MAX {
                break;
            }
        }
        lines.into()
    }
}

/// Text for a machine without a public tree.
pub(crate) fn generated() -> Arc<[Vec<u8>]> {
    const WORDS: [&str; 7] = [
        "river", "tide", "harbour", "anchor", "current", "delta", "shore",
    ];
    let line = |number: usize| {
        let words = WORDS.iter().cycle().skip(number % WORDS.len());
        let words: Vec<_> = words.take(3 + number % 11).copied().collect();
        format!("{number}: {}", words.join(" ")).into_bytes()
    };
    (0..10_000).map(line).collect()
}

fn is_of_no_interest(directory: &Path) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    name == "target" || name.starts_with('.')
}

fn has_text_ending(path: &Path) -> bool {
    const ENDINGS: [&str; 16] = [
        "rs", "toml", "md", "txt", "c", "h", "py", "sh", "json", "yaml", "yml", "html", "conf",
        "cfg", "xml", "css",
    ];
    path.extension()
        .is_some_and(|ending| ENDINGS.iter().any(|known| ending == *known))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{FileSet, PUBLIC_TREES, generated};

    #[test]
    fn the_demo_finds_input_files_recursively_and_skips_binary_empty_and_build_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/b")).unwrap();
        fs::create_dir_all(dir.path().join("target")).unwrap();
        fs::write(dir.path().join("a/b/x.rs"), "fn x() {}\n").unwrap();
        fs::write(dir.path().join("a/y.bin"), "binary").unwrap();
        fs::write(dir.path().join("target/z.rs"), "generated").unwrap();
        fs::write(dir.path().join("empty.rs"), "").unwrap();
        let set = FileSet::find(Some(dir.path())).unwrap().unwrap();
        assert_eq!((set.len(), set.bytes()), (1, 10));
        assert_eq!(*set.lines(), [b"fn x() {}".to_vec()]);
    }

    #[test]
    fn an_empty_or_missing_input_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        assert!(FileSet::find(Some(dir.path())).is_err());
        assert!(FileSet::find(Some(&dir.path().join("missing"))).is_err());
    }

    /// The default must not send the files of the current directory, or of /etc.
    #[test]
    fn the_default_demo_input_comes_from_the_usr_directory_or_is_generated() {
        if let Some(set) = FileSet::find(None).unwrap() {
            assert!(set.root().starts_with("/usr"), "{:?}", set.root());
        }
        assert!(PUBLIC_TREES.iter().all(|tree| tree.starts_with("/usr/")));
        assert_eq!(generated()[1], b"1: tide harbour anchor current");
    }
}
