//! Objects as the files below a directory, which the first write creates.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::PathBuf;

use bytes::Bytes;
use tempfile::NamedTempFile;

use crate::Error;

pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        let (path, depth) = (self.0.join(name), name.split('/').count());
        blocking(move || {
            let folder = path.with_file_name("");
            let missing = folder.ancestors().take_while(|one| !one.exists()).count();
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&folder)?;
            let mut file = NamedTempFile::new_in(&folder)?;
            file.write_all(&bytes)?;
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

    pub(crate) async fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Bytes, Error> {
        let (path, range) = (self.0.join(name), range.unwrap_or(0..u64::MAX));
        let read = blocking(move || {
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
            let mut bytes = vec![0_u8; length as usize];
            file.read_exact_at(&mut bytes, range.start)?;
            Ok(Some(Bytes::from(bytes)))
        });
        read.await?.ok_or(Error::TooLarge)
    }

    pub(crate) async fn list(&self, enough: usize) -> Result<BTreeSet<String>, Error> {
        let mut folders = vec![(self.0.clone(), String::new())];
        blocking(move || {
            let mut names = BTreeSet::new();
            while let Some((folder, prefix)) = folders.pop() {
                let entries = match fs::read_dir(folder) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    entries => entries?,
                };
                for entry in entries {
                    let entry = entry?;
                    let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
                    if names.len() >= enough {
                        return Ok(names);
                    } else if !entry.file_type()?.is_dir() {
                        names.insert(name);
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
        let path = self.0.join(name);
        blocking(move || fs::remove_file(path)).await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work).await;
    match done.unwrap_or_else(|error| Err(error.into())) {
        Ok(value) => Ok(value),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::NotFound),
        Err(error) => Err(Error::Failed(error.to_string())),
    }
}
