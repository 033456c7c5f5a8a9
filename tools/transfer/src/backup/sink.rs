//! Writes the files of a backup to a directory, a tar file, stdout or a store.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use highwater_objects::Store;

use super::manifest::{MANIFEST, MANIFEST_BYTES_MAX, Manifest, SEAL, seal, sha256};
use super::upload::Upload;
use crate::exit::{Exit, Failure};
use crate::moment;
use crate::output;
use crate::packing::Packing;

/// A backup that is being written. The readers of all partitions share it.
pub(super) enum Sink {
    Local(RefCell<Local>),
    Store(Upload),
}

impl Sink {
    /// `store` is that of the path, if it is a URL.
    pub(super) fn create(path: &Path, store: Option<Store>) -> Result<Self, Failure> {
        Ok(match store {
            Some(store) => Self::Store(Upload::new(store)),
            None => Self::Local(RefCell::new(Local::create(path)?)),
        })
    }

    /// The part of the creation that may wait, and so may be interrupted.
    pub(super) async fn begin(&self) -> Result<(), Failure> {
        match self {
            Self::Local(_) => Ok(()),
            Self::Store(upload) => upload.begin().await,
        }
    }

    pub(super) fn is_stdout(&self) -> bool {
        matches!(self, Self::Local(local) if matches!(local.borrow().target, Target::Stdout(_)))
    }

    pub(super) async fn add(&self, name: &str, bytes: Vec<u8>) -> Result<(), Failure> {
        match self {
            Self::Local(local) => local.borrow_mut().add(name, &bytes),
            Self::Store(upload) => upload.add(name, bytes).await,
        }
    }

    pub(super) async fn discard(&self, name: &str) -> Result<(), Failure> {
        match self {
            Self::Local(local) => local.borrow().discard(name)?,
            Self::Store(upload) => upload.discard(name).await,
        }
        Ok(())
    }

    /// Completes the backup, durably. Returns the checksum of the manifest.
    pub(super) async fn finish(&self, manifest: &Manifest) -> Result<String, Failure> {
        let unreadable = |problem| Failure::error(format!("cannot back this up: {problem}"));
        manifest.check().map_err(unreadable)?;
        let text = serde_json::to_vec_pretty(manifest).map_err(|e| unreadable(e.to_string()))?;
        if text.len() as u64 > MANIFEST_BYTES_MAX {
            return Err(unreadable("the manifest is too large".to_owned()).hint("use --topic"));
        }
        let checksum = sha256(&text);
        match self {
            Self::Local(local) => local.borrow_mut().finish(&text, &seal(&checksum))?,
            Self::Store(upload) => upload.finish(text, seal(&checksum)).await?,
        }
        Ok(checksum)
    }

    /// Removes the files of a backup that has failed.
    pub(super) async fn abandon(self) {
        if let Self::Store(upload) = self {
            upload.abandon().await;
        }
    }
}

/// A backup on this machine. If it is dropped before [`Local::finish`], its files are removed.
pub(super) struct Local {
    path: PathBuf,
    target: Target,
    is_complete: bool,
}

enum Target {
    /// With the directories whose entries are not synced yet.
    Directory(BTreeSet<PathBuf>),
    Tar(tar::Builder<File>),
    Gzip(Box<tar::Builder<GzEncoder<File>>>),
    Stdout(tar::Builder<File>),
}

impl Local {
    /// Begins a backup. An existing file is never replaced, and a directory must be empty.
    fn create(path: &Path) -> Result<Self, Failure> {
        let target = if path == Path::new("-") {
            if io::stdout().is_terminal() {
                return Err(
                    Failure::usage("stdout is a terminal").hint("redirect it, or name a file")
                );
            }
            output::close_to_others();
            let stdout = io::stdout().as_fd().try_clone_to_owned();
            stdout.map(|stdout| Target::Stdout(tar::Builder::new(stdout.into())))
        } else {
            let extension = file_extension(path).unwrap_or_default();
            match Packing::of_extension(&extension) {
                // The fastest level, because the readers of the partitions wait meanwhile.
                Some(Packing::Gzip) => new_file(path)
                    .map(|file| GzEncoder::new(file, Compression::fast()))
                    .map(|file| Target::Gzip(Box::new(tar::Builder::new(file)))),
                Some(other) => return Err(unsupported(other)),
                None if extension == "tar" => {
                    new_file(path).map(|file| Target::Tar(tar::Builder::new(file)))
                }
                None => claim_directory(path).map(|()| Target::Directory(BTreeSet::new())),
            }
        };
        match target {
            Ok(target) => Ok(Self {
                path: path.to_owned(),
                target,
                is_complete: false,
            }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let message = format!("{} exists, and a backup replaces nothing", path.display());
                Err(Failure::new(Exit::Error, "BackupExists", message)
                    .hint("name a new tar file, or a new or empty directory"))
            }
            Err(error) => Err(unwritable(path, &error)),
        }
    }

    /// Adds a file.
    fn add(&mut self, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        let written = match &mut self.target {
            Target::Directory(unsynced) => {
                let path = self.path.join(name);
                let inner = path.ancestors().skip(1).take(name.split('/').count());
                unsynced.extend(inner.map(Path::to_owned));
                write_file(&path, bytes)
            }
            Target::Tar(tar) | Target::Stdout(tar) => append(tar, name, bytes),
            Target::Gzip(tar) => append(tar.as_mut(), name, bytes),
        };
        written.map_err(|error| unwritable(&self.path, &error))
    }

    /// Removes a file that the manifest will not list. In a tar it stays, and readers ignore it.
    fn discard(&self, name: &str) -> Result<(), Failure> {
        match self.target {
            Target::Directory(_) => fs::remove_file(self.path.join(name)),
            Target::Tar(_) | Target::Gzip(_) | Target::Stdout(_) => Ok(()),
        }
        .map_err(|error| unwritable(&self.path, &error))
    }

    fn finish(&mut self, manifest: &[u8], seal: &str) -> Result<(), Failure> {
        self.add(MANIFEST, manifest)?;
        // After a power loss, a seal must not exist without the files to which it attests.
        self.sync()?;
        self.add(SEAL, seal.as_bytes())?;
        let finished = match &mut self.target {
            Target::Directory(_) => Ok(()),
            Target::Tar(tar) | Target::Stdout(tar) => tar.finish(),
            Target::Gzip(tar) => tar.finish().and_then(|()| tar.get_mut().try_finish()),
        };
        finished.map_err(|error| unwritable(&self.path, &error))?;
        self.sync()?;
        self.is_complete = true;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Failure> {
        let sync = |path: &Path| File::open(path)?.sync_all();
        let synced = match &mut self.target {
            Target::Directory(unsynced) => std::mem::take(unsynced)
                .iter()
                .try_for_each(|dir| sync(dir)),
            Target::Tar(tar) => tar.get_ref().sync_all(),
            // What the encoder still holds is covered by the checksum at the end of the stream.
            Target::Gzip(tar) => tar.get_ref().get_ref().sync_all(),
            Target::Stdout(_) => return Ok(()),
        };
        let parent = self.path.parent().filter(|dir| *dir != Path::new(""));
        synced
            .and_then(|()| sync(parent.unwrap_or(Path::new("."))))
            .map_err(|error| unwritable(&self.path, &error))
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        // Files that cannot be removed do no harm, because they have no seal.
        let _ = match self.target {
            _ if self.is_complete => Ok(()),
            Target::Directory(_) => {
                for name in [SEAL, MANIFEST] {
                    let _ = fs::remove_file(self.path.join(name));
                }
                fs::remove_dir_all(self.path.join("data"))
            }
            Target::Tar(_) | Target::Gzip(_) => fs::remove_file(&self.path),
            Target::Stdout(_) => Ok(()),
        };
    }
}

/// The extension in lower case, unless the path names a directory: one that exists, or with a slash at its end.
pub(super) fn file_extension(path: &Path) -> Option<String> {
    let is_directory = path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
    let extension = path.extension().filter(|_| !is_directory)?;
    Some(extension.to_str()?.to_ascii_lowercase())
}

fn unsupported(packing: Packing) -> Failure {
    let hint = match packing {
        Packing::Zip => "name a .tar.gz file".to_owned(),
        _ => format!(
            "name a .tar.gz file, or use a pipe: highwater backup create - | {packing} > FILE"
        ),
    };
    Failure::usage(format!("a backup cannot be compressed with {packing}")).hint(hint)
}

fn append(tar: &mut tar::Builder<impl Write>, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_size(bytes.len() as u64);
    header.set_mode(0o600);
    header.set_mtime(moment::now().millis().unsigned_abs() / 1000);
    tar.append_data(&mut header, name, bytes)
}

/// Of two backups that begin in the same directory, only one can create `data`.
fn claim_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let mut entries = fs::read_dir(path)?.flatten();
    if entries.any(|entry| entry.file_name() != "lost+found") {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    DirBuilder::new().mode(0o700).create(path.join("data"))
}

fn new_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600).open(path)
}

fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    let mut file = new_file(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    Failure::error(format!("cannot write the backup to {path}: {error}"))
}
