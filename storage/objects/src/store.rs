//! The operations, and the rules that hold for every kind of store.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;

use crate::bucket::Bucket;
use crate::directory::Directory;
use crate::location::{self, Location, check_name};
use crate::{Error, Options, providers};

/// How often an object is written while it comes back changed.
const WRITES_MAX: usize = 3;

/// A larger object is read back in parts, so that it is not in memory twice.
const READ_BACK_BYTES: usize = 32 << 20;

/// The objects below a URL. Their names are relative paths, such as `data/0.log`. It prints as its URL.
pub struct Store {
    url: String,
    backend: Backend,
}

enum Backend {
    Bucket(Bucket),
    Directory(Directory),
}

impl Store {
    /// Opens `s3://BUCKET/PREFIX`, the same with `gs` or `az`, or `file:///DIRECTORY`. It reads the credentials and the trust
    /// file, and sends nothing.
    pub fn open(url: &str, options: &Options) -> Result<Self, Error> {
        let backend = match location::parse(url)? {
            Location::Directory(path) => Backend::Directory(Directory(path.to_owned())),
            Location::Bucket {
                provider,
                name,
                prefix,
            } => {
                let client = providers::client(provider, name, options)?;
                Backend::Bucket(Bucket { client, prefix })
            }
        };
        let url = url.to_owned();
        Ok(Self { url, backend })
    }

    /// Writes an object and reads it back, because some servers accept a body that contradicts its checksum. After an error, the
    /// name may have any content.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        check_name(name)?;
        for _ in 1..WRITES_MAX {
            match self.put_once(name, &bytes).await {
                // Servers that notice a changed body say so with 400.
                Err(Error::Differs | Error::Refused { status: 400, .. }) => {}
                outcome => return outcome,
            }
        }
        self.put_once(name, &bytes).await
    }

    async fn put_once(&self, name: &str, bytes: &Bytes) -> Result<(), Error> {
        match &self.backend {
            Backend::Bucket(bucket) => bucket.put(name, bytes.clone()).await?,
            Backend::Directory(directory) => directory.put(name, bytes.clone()).await?,
        }
        match self.compare(name, bytes).await {
            Err(Error::NotFound | Error::TooLarge) => Err(Error::Differs),
            outcome => outcome,
        }
    }

    async fn compare(&self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        // The last range reaches beyond the end, and so finds appended bytes.
        for start in (0..=bytes.len()).step_by(READ_BACK_BYTES) {
            let end = start + READ_BACK_BYTES;
            let stored = match bytes.len() < READ_BACK_BYTES {
                true => self.get(name, bytes.len() as u64).await?,
                false => self.get_range(name, start as u64..end as u64).await?,
            };
            if stored[..] != bytes[start..end.min(bytes.len())] {
                return Err(Error::Differs);
            }
        }
        Ok(())
    }

    /// A whole object of at most `bytes_max`. The caller must check its content.
    pub async fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes, Error> {
        self.read(name, None, bytes_max).await
    }

    /// A part of an object. It is shorter than the range, or empty, if the object ends earlier.
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        match range.end.saturating_sub(range.start) {
            0 => Ok(Bytes::new()),
            length => self.read(name, Some(range), length).await,
        }
    }

    async fn read(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Bytes, Error> {
        check_name(name)?;
        match &self.backend {
            Backend::Bucket(bucket) => bucket.get(name, range, bytes_max).await,
            Backend::Directory(directory) => directory.get(name, range, bytes_max).await,
        }
    }

    /// Up to `names_max` names, sorted. If the store has more, these need not be its first.
    pub async fn list(&self, names_max: usize) -> Result<Vec<String>, Error> {
        let names = match &self.backend {
            Backend::Bucket(bucket) => bucket.list(names_max).await?,
            Backend::Directory(directory) => directory.list(names_max).await?,
        };
        Ok(names.into_iter().take(names_max).collect())
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        check_name(name)?;
        let deleted = match &self.backend {
            Backend::Bucket(bucket) => bucket.delete(name).await,
            Backend::Directory(directory) => directory.delete(name).await,
        };
        match deleted {
            Err(Error::NotFound) => Ok(()),
            deleted => deleted,
        }
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

/// Without the library's client, which holds the credentials.
impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.url).finish()
    }
}
