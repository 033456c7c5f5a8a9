//! A store for a process that outlives its credentials. It reads the files of credentials and trust again when they change. While a
//! file is refused, its last good content stays in use.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::location::{self, Location};
use crate::{Error, Http, Options, Store, providers};

/// What tells one version of a file from the next. A change of its permissions counts.
#[derive(Debug, PartialEq)]
struct Stamp {
    inode: u64,
    size: u64,
    mode: u32,
    changed_seconds: i64,
    changed_nanos: i64,
}

impl Stamp {
    fn of(path: &Path) -> Option<Self> {
        // A pipe cannot be read again.
        let file = path.metadata().ok().filter(Metadata::is_file)?;
        Some(Self {
            inode: file.ino(),
            size: file.size(),
            mode: file.mode(),
            changed_seconds: file.ctime(),
            changed_nanos: file.ctime_nsec(),
        })
    }
}

/// The last good content of a file. A file that is being replaced may be missing or incomplete.
#[derive(Debug)]
struct Kept<T> {
    stamp: Option<Stamp>,
    content: Option<T>,
    error: Option<Error>,
}

impl<T: Clone> Kept<T> {
    const UNREAD: Self = Self {
        stamp: None,
        content: None,
        error: None,
    };

    /// A refused file is tried each time, because the cause may lie outside it.
    fn renew(&mut self, path: Option<&Path>, read: impl FnOnce() -> Result<T, Error>) {
        let stamp = path.and_then(Stamp::of);
        if self.content.is_some() && self.error.is_none() && self.stamp == stamp {
            return;
        }
        self.stamp = stamp;
        self.error = read().map(|content| self.content = Some(content)).err();
    }

    fn get(&self) -> Result<T, Error> {
        let error = || {
            self.error
                .clone()
                .unwrap_or_else(|| Error::invalid("the store is not open"))
        };
        self.content.clone().ok_or_else(error)
    }

    fn problem(&self, what: &str, path: Option<&Path>) -> Option<String> {
        let (error, path) = (self.error.as_ref()?, path?);
        Some(match self.content {
            Some(_) => format!(
                "the {what} {} is refused, and its earlier content stays in use: {error}",
                path.display()
            ),
            // A path that was never read may be the secret itself by mistake.
            None => format!("the {what} is refused: {error}"),
        })
    }
}

/// Each file is renewed by itself, so that a refused one does not hold back the other.
#[derive(Debug)]
struct Opened {
    trust: Kept<Http>,
    credentials: Kept<Arc<Store>>,
}

/// Opens a store at its first use, and reads its files of credentials and trust again whenever they have changed.
#[derive(Debug)]
pub struct Renewing {
    url: String,
    options: Options,
    credentials_file: Option<PathBuf>,
    opened: Mutex<Opened>,
}

impl Renewing {
    /// Checks the URL and the options. Reads no file, and sends nothing.
    pub fn new(url: &str, mut options: Options) -> Result<Self, Error> {
        let credentials_file = match location::parse(url)? {
            Location::Bucket { provider, name, .. } => {
                providers::check(provider, name, &options)?;
                options.credentials.file(provider)
            }
            Location::Directory(_) => {
                options.trust_file = None;
                None
            }
        };
        Ok(Self {
            url: url.to_owned(),
            options,
            credentials_file,
            opened: Mutex::new(Opened {
                trust: Kept::UNREAD,
                credentials: Kept::UNREAD,
            }),
        })
    }

    /// The store with the newest credentials and authorities that could be read.
    pub fn current(&self) -> Result<Arc<Store>, Error> {
        let mut opened = self.opened.lock();
        let (earlier, trust_file) = (
            opened.trust.content.clone(),
            self.options.trust_file.as_deref(),
        );
        opened.trust.renew(trust_file, || match earlier {
            Some(http) => http.trust(trust_file).map(|()| http),
            None => Http::new(trust_file, self.options.bounded_time_limit()),
        });
        let http = opened.trust.get()?;
        opened
            .credentials
            .renew(self.credentials_file.as_deref(), || {
                Store::open_with(&self.url, &self.options, || Ok(http)).map(Arc::new)
            });
        opened.credentials.get()
    }

    /// Looks at the files of credentials and trust, and returns a sentence for each that is refused. Sends nothing.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        // Its failure is kept as the reason why a file is refused.
        let _ = self.current();
        let opened = self.opened.lock();
        let trust = opened
            .trust
            .problem("trust file", self.options.trust_file.as_deref());
        let credentials = opened
            .credentials
            .problem("credentials file", self.credentials_file.as_deref());
        trust.into_iter().chain(credentials).collect()
    }
}
