//! Reads the files of a backup, which may be damaged or hostile.
//!
//! A tar is indexed and read in place, never unpacked. Every file is compared with its checksum each time that it is read.

use std::collections::HashMap;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::manifest::{self, FORMAT, MANIFEST, MANIFEST_BYTES_MAX, Manifest, Place, SEAL};
use crate::exit::{Exit, Failure};
use crate::output::printable;

/// The codes of failures that are a verdict on the backup.
pub(super) const VERDICTS: [&str; 2] = ["BackupDamaged", "BackupIncomplete"];

/// A complete backup whose manifest is intact.
pub(super) struct Archive {
    pub(super) manifest: Manifest,
    /// SHA-256 of the manifest, which identifies the whole backup.
    pub(super) checksum: String,
    files: Files,
}

struct Files {
    path: PathBuf,
    /// `None` for a directory.
    tar: Option<(File, Entries)>,
}

/// The position and the size of each file in a tar, by its name.
type Entries = HashMap<Vec<u8>, (u64, u64)>;

impl Archive {
    /// Opens a directory, a tar file, or with `-` a tar on stdin.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let files = Files::open(path)?;
        let Some(seal) = files.read(SEAL, 1024)? else {
            let path = path.display();
            let message = format!("{path} is not a complete backup: it has no {SEAL}");
            return Err(Failure::new(Exit::Error, VERDICTS[1], message)
                .hint("its creation or its transfer was interrupted; use another backup"));
        };
        let text = files.require(MANIFEST, MANIFEST_BYTES_MAX)?;
        let checksum = manifest::sha256(&text);
        if seal != manifest::seal(&checksum).as_bytes() {
            return Err(files.damaged(format_args!("{MANIFEST} does not match {SEAL}")));
        }
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let invalid = |problem: &dyn Display| files.damaged(format_args!("{MANIFEST}: {problem}"));
        let Versioned { format } = serde_json::from_slice(&text).map_err(|e| invalid(&e))?;
        if format != FORMAT {
            let message = format!("the backup has format {format}, and this build reads {FORMAT}");
            return Err(Failure::new(Exit::Error, "BackupTooNew", message)
                .hint("use the version of highwater that has made it, or a later one"));
        }
        let manifest: Manifest = serde_json::from_slice(&text).map_err(|e| invalid(&e))?;
        manifest.check().map_err(|problem| invalid(&problem))?;
        Ok(Self {
            manifest,
            checksum,
            files,
        })
    }

    /// The verified content of a data file.
    pub(super) fn read(&self, place: Place, file: &manifest::File) -> Result<Vec<u8>, Failure> {
        let name = manifest::file_name(place, file.base);
        let bytes = self.files.require(&name, file.bytes)?;
        if bytes.len() as u64 != file.bytes || manifest::sha256(&bytes) != file.sha256 {
            return Err(self.damaged(place, format_args!("{name} does not match its checksum")));
        }
        Ok(bytes)
    }

    /// The failure for damage in a partition.
    pub(super) fn damaged(&self, (topic, partition): Place, problem: impl Display) -> Failure {
        let topic = &self.manifest.topics[topic].name;
        self.files
            .damaged(format_args!("{topic}/{partition}: {problem}"))
            .hint("`highwater backup restore --topic` can still restore the other topics")
    }
}

impl Files {
    fn open(path: &Path) -> Result<Self, Failure> {
        let mut files = Self {
            path: path.to_owned(),
            tar: None,
        };
        let file = match path == Path::new("-") {
            true => spool(io::stdin().lock()),
            false if path.is_dir() => return Ok(files),
            // A pipe, such as that of `<(zstdcat FILE)`.
            false if !path.is_file() => File::open(path).and_then(spool),
            false => File::open(path),
        };
        let file = file.map_err(|error| files.unreadable(&error))?;
        let entries = index(&file).map_err(|error| match error.raw_os_error() {
            Some(_) => files.unreadable(&error),
            None => files.damaged("it is not a valid tar file").hint(
                "a compressed backup goes to stdin: zstdcat FILE | highwater backup verify -",
            ),
        })?;
        files.tar = Some((file, entries));
        Ok(files)
    }

    fn require(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, Failure> {
        self.read(name, bytes_max)?
            .ok_or_else(|| self.damaged(format_args!("{name} is missing")))
    }

    /// `None` if there is no regular file of this name.
    fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, Failure> {
        let opened;
        let (file, at, size) = match &self.tar {
            Some((file, entries)) => match entries.get(name.as_bytes()) {
                Some((at, size)) => (file, *at, *size),
                None => return Ok(None),
            },
            None => {
                let path = self.path.join(name);
                let size = match path.symlink_metadata() {
                    Ok(metadata) if metadata.is_file() => metadata.len(),
                    Err(e) if e.kind() != io::ErrorKind::NotFound => {
                        return Err(self.unreadable(&e));
                    }
                    _ => return Ok(None),
                };
                opened = File::open(path).map_err(|error| self.unreadable(&error))?;
                (&opened, 0, size)
            }
        };
        if size > bytes_max {
            return Err(self.damaged(format_args!("{name} has more than {bytes_max} bytes")));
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

    fn damaged(&self, problem: impl Display) -> Failure {
        let problem = printable(&problem.to_string());
        let message = format!("the backup {} is damaged: {problem}", self.path.display());
        Failure::new(Exit::Error, VERDICTS[0], message)
    }

    fn unreadable(&self, error: &io::Error) -> Failure {
        let message = format!("cannot read the backup {}: {error}", self.path.display());
        match error.kind() {
            io::ErrorKind::NotFound => Failure::new(Exit::NotFound, "NoBackup", message),
            _ => Failure::error(message),
        }
    }
}

/// Copies a stream to a temporary file without a name: a backup is verified before it is used, so it is read twice.
fn spool(mut stream: impl io::Read) -> io::Result<File> {
    let copied = tempfile::tempfile().and_then(|mut file| {
        io::copy(&mut stream, &mut file)?;
        file.rewind()?;
        Ok(file)
    });
    copied.map_err(|error| io::Error::other(format!("cannot copy it to TMPDIR: {error}")))
}

/// The regular files of a tar. An entry that reaches beyond the end of the tar is left out.
fn index(file: &File) -> io::Result<Entries> {
    let length = file.metadata()?.len();
    let mut entries = HashMap::new();
    // Raw, because the extensions for long names are read into memory without a limit.
    for entry in tar::Archive::new(file).entries_with_seek()?.raw(true) {
        let entry = entry?;
        let (at, size) = (entry.raw_file_position(), entry.size());
        if at.saturating_add(size) > length {
            break;
        }
        let path = entry.header().path_bytes();
        let name = path.strip_prefix(b"./").unwrap_or(&path).to_vec();
        if entry.header().entry_type().is_file() && entries.insert(name, (at, size)).is_some() {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    Ok(entries)
}
