//! Objects as the files below a directory, which the first write creates.
//!
//! An object appears whole or not at all: it is written under a temporary name, synced and renamed, and then its folders are
//! synced.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tempfile::NamedTempFile;
use tokio::sync::Semaphore;

use crate::Error;
use crate::buffer::{Buffer, Expected, MAPPED_BYTES_MIN};

/// A mount that hangs holds no more threads than this.
const THREADS_MAX: usize = 64;

/// Begins the name of a file that is being written. Listings skip it, and delete it once it has been abandoned.
const UNFINISHED: &str = ".highwater-unfinished-";
const ABANDONED_AFTER: Duration = Duration::from_secs(86_400);

pub(crate) struct Directory {
    root: PathBuf,
    threads: Arc<Semaphore>,
}

impl Directory {
    pub(crate) fn new(root: PathBuf) -> Self {
        let threads = Arc::new(Semaphore::new(THREADS_MAX));
        Self { root, threads }
    }

    pub(crate) async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), Error> {
        let (path, depth) = (self.root.join(name), name.split('/').count());
        self.blocking(move || {
            let folder = path.with_file_name("");
            let missing = folder.ancestors().take_while(|one| !one.exists()).count();
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&folder)?;
            let mut file = NamedTempFile::with_prefix_in(UNFINISHED, &folder)?;
            parts.iter().try_for_each(|part| file.write_all(part))?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            // Also the store's folders that existed: another write may have made them, and not synced them yet.
            for changed in folder.ancestors().take(depth.max(missing + 1)) {
                File::open(changed)?.sync_all()?;
            }
            Ok(())
        })
        .await
    }

    /// Whether the object has exactly these bytes.
    pub(crate) async fn has(&self, name: &str, mut expected: Expected) -> Result<bool, Error> {
        let path = self.root.join(name);
        self.blocking(move || {
            let (mut file, mut buffer) = (File::open(path)?, vec![0_u8; 64 << 10]);
            loop {
                match file.read(&mut buffer)? {
                    0 => return Ok(expected.is_empty()),
                    length if expected.take(&buffer[..length]) => {}
                    _ => return Ok(false),
                }
            }
        })
        .await
    }

    pub(crate) async fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Bytes, Error> {
        let (path, range) = (self.root.join(name), range.unwrap_or(0..u64::MAX));
        let read = self.blocking(move || {
            // A pipe would block, and a link is not ours.
            if !path.symlink_metadata()?.is_file() {
                return Err(ErrorKind::NotFound.into());
            }
            let file = File::open(path)?;
            let end = range.end.min(file.metadata()?.len());
            let length = end.saturating_sub(range.start);
            if length > bytes_max {
                return Ok(None);
            }
            if length >= MAPPED_BYTES_MIN {
                let mut buffer = Buffer::take(length)?;
                file.read_exact_at(buffer.as_mut(), range.start)?;
                return Ok(Some(Bytes::from_owner(buffer)));
            }
            let mut bytes = vec![0_u8; length as usize];
            file.read_exact_at(&mut bytes, range.start)?;
            Ok(Some(Bytes::from(bytes)))
        });
        read.await?.ok_or(Error::TooLarge)
    }

    pub(crate) async fn list(
        &self,
        below: &str,
        enough: usize,
    ) -> Result<BTreeMap<String, u64>, Error> {
        let mut folders = vec![(self.root.join(below), below.to_owned())];
        self.blocking(move || {
            let mut names = BTreeMap::new();
            while let Some((folder, prefix)) = folders.pop() {
                let entries = match fs::read_dir(folder) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    entries => entries?,
                };
                for entry in entries {
                    let entry = entry?;
                    let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
                    let file = match entry.metadata() {
                        Err(error) if error.kind() == ErrorKind::NotFound => continue,
                        file => file?,
                    };
                    if names.len() >= enough {
                        return Ok(names);
                    } else if name[prefix.len()..].starts_with(UNFINISHED) {
                        if file
                            .modified()?
                            .elapsed()
                            .is_ok_and(|age| age > ABANDONED_AFTER)
                        {
                            // A reader may lack the permission.
                            let _ = fs::remove_file(entry.path());
                        }
                    } else if !file.is_dir() {
                        names.insert(name, file.len());
                    } else if name != "lost+found" {
                        folders.push((entry.path(), name + "/"));
                    }
                }
            }
            Ok(names)
        })
        .await
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        let path = self.root.join(name);
        self.blocking(move || fs::remove_file(path)).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let turn = Arc::clone(&self.threads).acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        match done.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(value) => Ok(value),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::NotFound),
            Err(error) => Err(Error::Failed(error.to_string())),
        }
    }
}
