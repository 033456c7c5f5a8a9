//! The operations, and the rules that hold for every kind of store.
//!
//! A write succeeds only after the object was read back. Every name is checked first, and every read and listing has a limit.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::bucket::Bucket;
use crate::buffer::Expected;
use crate::directory::Directory;
use crate::location::{self, Location, check_name};
use crate::{Error, Http, Options, Renewing, providers};

/// How often an object is written while it comes back changed.
const WRITES_MAX: usize = 3;

/// The objects below a URL. Their names are relative paths, such as `data/0.log`. It prints as its URL.
pub struct Store {
    url: String,
    source: Source,
}

enum Source {
    Fixed(Arc<Backend>),
    Renewed {
        stores: Box<Renewing>,
        report: fn(&str),
        reported: Mutex<Vec<String>>,
    },
}

enum Backend {
    Bucket(Bucket),
    Directory(Directory),
}

impl Store {
    /// Opens `s3://BUCKET/PREFIX`, the same with `gs` or `az`, or `file:///DIRECTORY`. It reads the credentials and the trust
    /// file, and sends nothing.
    pub fn open(url: &str, options: &Options) -> Result<Self, Error> {
        Self::open_with(url, options, || {
            Http::new(options.trust_file.as_deref(), options.bounded_time_limit())
        })
    }

    /// [`Self::open`] for a command that may outlast its credentials. Files are read again as by [`Renewing`], and each error goes
    /// to `report` once.
    pub fn open_renewing(url: &str, options: Options, report: fn(&str)) -> Result<Self, Error> {
        let stores = Box::new(Renewing::new(url, options)?);
        stores.current()?;
        Ok(Self {
            url: url.to_owned(),
            source: Source::Renewed {
                stores,
                report,
                reported: Mutex::default(),
            },
        })
    }

    pub(crate) fn open_with(
        url: &str,
        options: &Options,
        http: impl FnOnce() -> Result<Http, Error>,
    ) -> Result<Self, Error> {
        let backend = match location::parse(url)? {
            Location::Directory(path) => Backend::Directory(Directory::new(path.to_owned())),
            Location::Bucket {
                provider,
                name,
                prefix,
            } => {
                let dialects = providers::clients(provider, name, options, http()?)?;
                Backend::Bucket(Bucket { dialects, prefix })
            }
        };
        let url = url.to_owned();
        Ok(Self {
            url,
            source: Source::Fixed(Arc::new(backend)),
        })
    }

    fn backend(&self) -> Result<Arc<Backend>, Error> {
        match &self.source {
            Source::Fixed(backend) => Ok(Arc::clone(backend)),
            Source::Renewed {
                stores,
                report,
                reported,
            } => {
                let mut reported = reported.lock();
                let problems = stores.problems();
                for problem in &problems {
                    if !reported.contains(problem) {
                        report(problem);
                    }
                }
                *reported = problems;
                stores.current()?.backend()
            }
        }
    }

    /// Writes an object and reads it back, because some servers accept a body that contradicts its checksum. After an error, the
    /// name may have any content.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        self.put_parts(name, &[bytes]).await
    }

    /// [`Self::put`] of the concatenation. The parts are not copied, and the object is compared as it comes back.
    pub async fn put_parts(&self, name: &str, parts: &[Bytes]) -> Result<(), Error> {
        check_name(name)?;
        for _ in 1..WRITES_MAX {
            match self.put_once(name, parts).await {
                // Servers that notice a changed body say so with 400.
                Err(Error::Differs | Error::Refused { status: 400, .. }) => {}
                outcome => return outcome,
            }
        }
        self.put_once(name, parts).await
    }

    async fn put_once(&self, name: &str, parts: &[Bytes]) -> Result<(), Error> {
        let expected = Expected::new(parts);
        let is_same = match &*self.backend()? {
            Backend::Bucket(bucket) => {
                bucket.put(name, parts).await?;
                bucket.has(name, expected).await
            }
            Backend::Directory(directory) => {
                directory.put(name, parts.to_vec()).await?;
                directory.has(name, expected).await
            }
        };
        match is_same {
            Ok(false) | Err(Error::NotFound) => Err(Error::Differs),
            outcome => outcome.map(drop),
        }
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
        match &*self.backend()? {
            Backend::Bucket(bucket) => bucket.get(name, range, bytes_max).await,
            Backend::Directory(directory) => directory.get(name, range, bytes_max).await,
        }
    }

    /// Up to `names_max` names, sorted. If the store has more, these need not be its first.
    pub async fn list(&self, names_max: usize) -> Result<Vec<String>, Error> {
        let found = self.find("", names_max).await?;
        Ok(found.into_keys().take(names_max).collect())
    }

    /// The full names and sizes of all objects below `folder`, which is empty or ends with a slash; sorted. More than `names_max`
    /// are an error.
    pub async fn list_below(
        &self,
        folder: &str,
        names_max: usize,
    ) -> Result<Vec<(String, u64)>, Error> {
        if !folder.is_empty() {
            check_name(folder.strip_suffix('/').unwrap_or_default())?;
        }
        let found = self.find(folder, names_max.saturating_add(1)).await?;
        if found.len() > names_max {
            return Err(Error::Failed(format!(
                "the store has more than {names_max} objects below {folder}"
            )));
        }
        Ok(found.into_iter().collect())
    }

    async fn find(&self, folder: &str, enough: usize) -> Result<BTreeMap<String, u64>, Error> {
        match &*self.backend()? {
            Backend::Bucket(bucket) => bucket.list(folder, enough).await,
            Backend::Directory(directory) => directory.list(folder, enough).await,
        }
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        check_name(name)?;
        let deleted = match &*self.backend()? {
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
