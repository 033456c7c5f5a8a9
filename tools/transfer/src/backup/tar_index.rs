//! Finds the files of a backup in a tar, which any program may have made: in any order, below a folder, among other files.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read as _};

use super::manifest::{MANIFEST, SEAL};

/// More files than a manifest can list.
const FILES_MAX: usize = 1 << 23;

/// The most folders with files that are named like those of a backup.
const FOLDERS_MAX: usize = 1000;

/// Of a header extension, only this much is read.
const EXTENSION_BYTES_MAX: u64 = 64 << 10;

/// The position and the size of each file of a backup, by its name.
pub(super) type Entries = HashMap<Vec<u8>, (u64, u64)>;

/// The complete backups in a tar, by their folders. One at the top hides all others. An entry that reaches beyond the end
/// of the tar is left out.
pub(super) fn backups(file: &File) -> io::Result<BTreeMap<Vec<u8>, Entries>> {
    let length = file.metadata()?.len();
    let mut folders = BTreeMap::<Vec<u8>, Entries>::new();
    let (mut long_name, mut files) = (None, 0);
    // Raw, because the library reads header extensions into memory without a limit.
    for entry in tar::Archive::new(file).entries_with_seek()?.raw(true) {
        let entry = entry?;
        let (at, size) = (entry.raw_file_position(), entry.size());
        if at.saturating_add(size) > length {
            break;
        }
        let kind = entry.header().entry_type();
        if kind.is_gnu_longname() || kind.is_pax_local_extensions() {
            let mut bytes = Vec::new();
            entry.take(EXTENSION_BYTES_MAX).read_to_end(&mut bytes)?;
            let name = match kind.is_gnu_longname() {
                true => bytes.split(|byte| *byte == 0).next(),
                false => pax_path(&bytes),
            };
            long_name = name.map(<[u8]>::to_vec).or(long_name);
            continue;
        }
        let short_name = || entry.header().path_bytes().into_owned();
        let path = long_name.take().unwrap_or_else(short_name);
        if let Some((folder, name)) = split(&path).filter(|_| kind.is_file()) {
            let earlier = folders.entry(folder).or_default().insert(name, (at, size));
            files += 1;
            if earlier.is_some() || files > FILES_MAX || folders.len() > FOLDERS_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
    }
    folders.retain(|_, entries| entries.contains_key(SEAL.as_bytes()));
    if folders.keys().any(Vec::is_empty) {
        folders.retain(|folder, _| folder.is_empty());
    }
    Ok(folders)
}

/// The path in a pax header, whose records are `LENGTH KEY=VALUE\n`. Values may contain line feeds.
fn pax_path(mut records: &[u8]) -> Option<&[u8]> {
    loop {
        let digits = records.iter().position(|byte| *byte == b' ')?;
        let length = str::from_utf8(&records[..digits]).ok()?.parse().ok()?;
        let (record, rest) = records.split_at_checked(length)?;
        if let Some(path) = record.get(digits + 1..)?.strip_prefix(b"path=") {
            return path.strip_suffix(b"\n");
        }
        records = rest;
    }
}

/// The folder of a backup and the name in it, if a backup can have such a file.
fn split(path: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let parts = path.split(|byte| *byte == b'/');
    let parts: Vec<&[u8]> = parts.filter(|part| !matches!(*part, [] | [b'.'])).collect();
    let is_number = |part: &[u8]| part.len() <= 20 && part.iter().all(u8::is_ascii_digit);
    let depth = match parts[..] {
        [.., name] if name == MANIFEST.as_bytes() || name == SEAL.as_bytes() => 1,
        [.., b"data", topic, partition, name] => {
            let numbers = [topic, partition, name.strip_suffix(b".log")?];
            numbers.into_iter().all(is_number).then_some(4)?
        }
        _ => return None,
    };
    let (folder, name) = parts.split_at(parts.len() - depth);
    Some((folder.join(&b'/'), name.join(&b'/')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_files_are_recognized_in_any_directory_of_a_tar_archive() {
        for (path, folder, name) in [
            ("manifest.json", "", "manifest.json"),
            ("./manifest.sha256", "", "manifest.sha256"),
            ("/srv/./b//manifest.json", "srv/b", "manifest.json"),
            ("data/data/0/1/007.log", "data", "data/0/1/007.log"),
        ] {
            assert_eq!(split(path.as_bytes()), Some((folder.into(), name.into())));
        }
        for other in ["b/._manifest.json", "data/0/1/._007.log", ".DS_Store", ""] {
            assert_eq!(split(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn a_pax_path_is_found_after_binary_attributes() {
        assert_eq!(pax_path(b"8 a=\n\n\0\n12 path=b/c\n"), Some(&b"b/c"[..]));
        for bad in ["", "0 path=a\n", "99 path=a\n", "x path=a\n", "6 a=b\n"] {
            assert_eq!(pax_path(bad.as_bytes()), None, "{bad}");
        }
    }
}
