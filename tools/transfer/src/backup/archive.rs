//! Reads the files of a backup, which may be damaged or hostile.
//!
//! A tar is indexed and read in place, never unpacked. Every file is compared with its checksum each time that it is read.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use highwater_objects::{Error as StoreError, Store};
use highwater_protocol::text;
use ring::digest::{Context, SHA256};
use serde::Deserialize;

use super::bucket;
use super::manifest::{self, FORMAT, MANIFEST, MANIFEST_BYTES_MAX, Manifest, PartitionIndex, SEAL};
use super::spool::{SpoolError, seekable};
use super::tar_index::{self, Entries};
use crate::exit::{Exit, Failure};
use crate::output::printable;
use crate::packing::Packing;

/// The codes of failures that show a fault of the backup itself.
pub(super) const BACKUP_FAULT_CODES: [&str; 2] = ["BackupDamaged", "BackupIncomplete"];

/// A larger manifest on this machine is read into memory only after it has matched its checksum.
const SMALL_MANIFEST_BYTES: u64 = 16 << 20;

const NOT_TAR: &str = "it is not a valid tar file";

/// A complete backup whose manifest is intact.
pub(super) struct Archive {
    pub(super) manifest: Manifest,
    /// SHA-256 of the manifest, which identifies the whole backup.
    pub(super) checksum: String,
    files: Files,
}

struct Files {
    path: PathBuf,
    source: Source,
}

enum Source {
    Directory,
    Tar(File, Entries),
    Store(Store),
}

impl Archive {
    /// Opens a directory, a tar file, or with `-` a tar on stdin. A tar may be gzipped. `store` is that of the path, if it is a URL.
    pub(super) async fn open(path: &Path, store: Option<Store>) -> Result<Self, Failure> {
        if let Some(meant) = meant_directory(path) {
            let message = format!("{} is not the directory of a backup", path.display());
            return Err(Failure::new(Exit::NotFound, "NoBackup", message)
                .hint(format!("did you mean {}?", meant.display())));
        }
        let files = Files::open(path, store)?;
        let (checksum, text) = files.confirming(|| files.sealed_manifest()).await?;
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let invalid = |problem: &dyn Display| files.damaged(format_args!("{MANIFEST}: {problem}"));
        let Versioned { format } = serde_json::from_str(&text).map_err(|e| invalid(&e))?;
        if !(1..=FORMAT).contains(&format) {
            let message =
                format!("the backup has format {format}, and this build reads 1 to {FORMAT}");
            return Err(Failure::new(Exit::Error, "BackupTooNew", message)
                .hint("use the version of highwater that has made it, or a later one"));
        }
        let manifest: Manifest = serde_json::from_str(&text).map_err(|e| invalid(&e))?;
        manifest.check().map_err(|problem| invalid(&problem))?;
        Ok(Self {
            manifest,
            checksum,
            files,
        })
    }

    /// The verified content of a data file.
    pub(super) async fn read(
        &self,
        place: PartitionIndex,
        file: &manifest::File,
    ) -> Result<Vec<u8>, Failure> {
        let name = manifest::file_name(place, file.base);
        let read = || async {
            let bytes = self.files.require(&name, file.bytes).await?;
            if bytes.len() as u64 != file.bytes || manifest::sha256(&bytes) != file.sha256 {
                return Err(self.damaged(place, format_args!("{name} does not match its checksum")));
            }
            Ok(bytes)
        };
        self.files.confirming(read).await
    }

    /// The failure for damage in a partition.
    pub(super) fn damaged(
        &self,
        (topic, partition): PartitionIndex,
        problem: impl Display,
    ) -> Failure {
        let topic = &self.manifest.topics[topic].name;
        self.files
            .damaged(format_args!("{topic}/{partition}: {problem}"))
            .hint("`highwater backup restore --topic` can still restore the other topics")
    }
}

impl Files {
    fn open(path: &Path, store: Option<Store>) -> Result<Self, Failure> {
        let mut files = Self {
            path: path.to_owned(),
            source: store.map_or(Source::Directory, Source::Store),
        };
        let file = match path == Path::new("-") {
            true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
            false if path.is_dir() || matches!(files.source, Source::Store(_)) => return Ok(files),
            false => File::open(path),
        };
        let file = file.map_err(|error| files.unreadable(&error))?;
        let file = seekable(file).map_err(|error| files.no_tar(error))?;
        let mut backups =
            tar_index::backups(&file).map_err(|error| match error.raw_os_error() {
                Some(_) => files.unreadable(&error),
                None => files.damaged(NOT_TAR),
            })?;
        let (folder, entries) = backups.pop_first().unwrap_or_default();
        if let Some((other, _)) = backups.pop_first() {
            let message = format!(
                "{} has several backups, such as {} and {}",
                path.display(),
                String::from_utf8_lossy(&folder),
                String::from_utf8_lossy(&other)
            );
            return Err(Failure::error(message).hint("unpack it, and name one of the directories"));
        }
        files.source = Source::Tar(file, entries);
        Ok(files)
    }

    /// Reads from a store a second time before it reports damage, because the network may have changed the bytes.
    async fn confirming<T, F>(&self, read: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        match (read().await, &self.source) {
            (Err(failure), Source::Store(_)) if failure.code != bucket::STORE_FAILED => {
                read().await
            }
            (outcome, _) => outcome,
        }
    }

    /// The checksum and the text of the manifest.
    async fn sealed_manifest(&self) -> Result<(String, String), Failure> {
        let Some(seal) = self.read(SEAL, 1024).await? else {
            self.check_exists().await?;
            return Err(self.incomplete(format_args!("it has no {SEAL}")));
        };
        let seal = text::decode(&seal).map_err(|e| self.damaged(format_args!("{SEAL}: {e}")))?;
        let checksum = manifest::sealed_checksum(&seal).unwrap_or_default();
        let checksum = checksum.to_ascii_lowercase();
        let text = self.manifest(&checksum).await?;
        Ok((checksum, text))
    }

    /// A prefix without objects is like a directory that does not exist.
    async fn check_exists(&self) -> Result<(), Failure> {
        if let Source::Store(store) = &self.source
            && store.list(1).await.is_ok_and(|names| names.is_empty())
        {
            let message = format!("there is no backup at {store}");
            return Err(Failure::new(Exit::NotFound, "NoBackup", message));
        }
        Ok(())
    }

    fn no_tar(&self, error: SpoolError) -> Failure {
        match error {
            SpoolError::Io(error) => self.unreadable(&error),
            SpoolError::NotTar => self.damaged(NOT_TAR),
            SpoolError::Gzip(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.incomplete("its gzip stream is cut off")
            }
            SpoolError::Gzip(error) => self.damaged(format_args!("gzip: {error}")),
            SpoolError::Packed(packing) => {
                let path = self.path.display();
                let message = format!(
                    "{path} is compressed with {packing}, and a backup is a tar or a gzipped tar"
                );
                let hint = match packing {
                    Packing::Zip => "unzip it, and name the directory".to_owned(),
                    _ => format!(
                        "put `{} |` before the command, and name the backup `-`",
                        packing.unpacker()
                    ),
                };
                Failure::new(Exit::Error, "BackupCompressed", message).hint(hint)
            }
        }
    }

    /// The text of the manifest, which must have this checksum.
    async fn manifest(&self, checksum: &str) -> Result<String, Failure> {
        let mismatch = || self.damaged(format_args!("{MANIFEST} does not match {SEAL}"));
        if let Some((file, at, size)) = self.find(MANIFEST)?
            && (SMALL_MANIFEST_BYTES..=MANIFEST_BYTES_MAX).contains(&size)
            && !is_object_with(checksum, &file, at, size).map_err(|e| self.unreadable(&e))?
        {
            return Err(mismatch());
        }
        let bytes = self.require(MANIFEST, MANIFEST_BYTES_MAX).await?;
        let text =
            text::decode(&bytes).map_err(|e| self.damaged(format_args!("{MANIFEST}: {e}")))?;
        // A copy as text may have changed the line ends and the encoding, and added a last line feed.
        let forms = [bytes.as_slice(), text.trim_end().as_bytes()];
        match forms.iter().any(|form| manifest::sha256(form) == checksum) {
            true => Ok(text),
            false => Err(mismatch()),
        }
    }

    async fn require(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, Failure> {
        self.read(name, bytes_max)
            .await?
            .ok_or_else(|| self.damaged(format_args!("{name} is missing")))
    }

    /// The file, position and size of a content. `None` if this machine has no regular file of this name.
    fn find(&self, name: &str) -> Result<Option<(File, u64, u64)>, Failure> {
        let (file, at, size) = match &self.source {
            Source::Store(_) => return Ok(None),
            Source::Tar(file, entries) => match entries.get(name.as_bytes()) {
                Some((at, size)) => (file.try_clone(), *at, *size),
                None => return Ok(None),
            },
            Source::Directory => {
                let path = self.path.join(name);
                match path.symlink_metadata() {
                    Ok(metadata) if metadata.is_file() => (File::open(path), 0, metadata.len()),
                    Err(e) if e.kind() != io::ErrorKind::NotFound => {
                        return Err(self.unreadable(&e));
                    }
                    _ => return Ok(None),
                }
            }
        };
        let file = file.map_err(|error| self.unreadable(&error))?;
        Ok(Some((file, at, size)))
    }

    /// `None` if there is no regular file of this name.
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, Failure> {
        let too_large = || self.damaged(format_args!("{name} has more than {bytes_max} bytes"));
        if let Source::Store(store) = &self.source {
            return match store.get(name, bytes_max).await {
                Ok(bytes) => Ok(Some(bytes.into())),
                Err(StoreError::NotFound) => Ok(None),
                Err(StoreError::TooLarge) => Err(too_large()),
                Err(error) => Err(bucket::failure(format_args!("read {store}"), &error)),
            };
        }
        let Some((file, at, size)) = self.find(name)? else {
            return Ok(None);
        };
        if size > bytes_max {
            return Err(too_large());
        }
        let mut bytes = vec![0; size as usize];
        match file.read_exact_at(&mut bytes, at) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(self.damaged(format_args!("{name} is cut off")))
            }
            Err(error) => Err(self.unreadable(&error)),
        }
    }

    fn incomplete(&self, problem: impl Display) -> Failure {
        let path = self.path.display();
        let message = format!("{path} is not a complete backup: {problem}");
        Failure::new(Exit::Error, BACKUP_FAULT_CODES[1], message)
            .hint("its creation or its transfer was interrupted; use another backup")
    }

    fn damaged(&self, problem: impl Display) -> Failure {
        let problem = printable(&problem.to_string());
        let message = format!("the backup {} is damaged: {problem}", self.path.display());
        Failure::new(Exit::Error, BACKUP_FAULT_CODES[0], message)
    }

    fn unreadable(&self, error: &io::Error) -> Failure {
        let message = format!("cannot read the backup {}: {error}", self.path.display());
        match error.kind() {
            io::ErrorKind::NotFound => Failure::new(Exit::NotFound, "NoBackup", message),
            _ => Failure::error(message),
        }
    }
}

/// The backup that was probably meant, if the path is its manifest or the directory above it.
fn meant_directory(path: &Path) -> Option<PathBuf> {
    let is_backup = |dir: &PathBuf| dir.join(SEAL).is_file();
    if path.is_file() && (path.ends_with(MANIFEST) || path.ends_with(SEAL)) {
        let dir = std::path::absolute(path).ok()?.parent()?.to_owned();
        return Some(dir).filter(is_backup);
    }
    if path == Path::new("-") || path.join(SEAL).exists() || path.join(MANIFEST).exists() {
        return None;
    }
    let entries = path.read_dir().ok()?.flatten();
    entries.map(|entry| entry.path()).filter(is_backup).max()
}

/// Whether a part of a file is a JSON object with this checksum. It needs little memory, and little time for most other files.
fn is_object_with(checksum: &str, file: &File, at: u64, size: u64) -> io::Result<bool> {
    let mut buffer = vec![0; 1 << 20];
    let end = at + size;
    file.read_exact_at(&mut buffer[..1], at)?;
    file.read_exact_at(&mut buffer[1..2], end - 1)?;
    if !buffer.starts_with(b"{}") {
        return Ok(false);
    }
    let mut hash = Context::new(&SHA256);
    for position in (at..end).step_by(buffer.len()) {
        let length = (end - position).min(buffer.len() as u64) as usize;
        file.read_exact_at(&mut buffer[..length], position)?;
        hash.update(&buffer[..length]);
    }
    Ok(manifest::hex(&hash.finish()) == checksum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn opening_the_parent_or_the_manifest_of_a_backup_suggests_the_backup_directory() {
        let outer = tempfile::tempdir().unwrap();
        let backup = outer.path().join("b");
        std::fs::create_dir(&backup).unwrap();
        assert_eq!(meant_directory(outer.path()), None);
        for name in [MANIFEST, SEAL] {
            std::fs::write(backup.join(name), "").unwrap();
        }
        assert_eq!(meant_directory(&backup), None);
        for path in [outer.path().to_owned(), backup.join(MANIFEST)] {
            let failure = Archive::open(&path, None).await.err().unwrap();
            let hint = format!("did you mean {}?", backup.display());
            assert_eq!((failure.exit, failure.hint), (Exit::NotFound, Some(hint)));
        }
    }
}
