//! A store for a process that outlives its credentials.

use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::location::{self, Location};
use crate::{Credentials, Error, Options, Store};

/// Inode, size and time of the last change of the credentials file.
type Stamp = Option<(u64, u64, i64, i64)>;

/// Opens a store at its first use, and again whenever its credentials file has changed.
#[derive(Debug)]
pub struct Renewing {
    url: String,
    options: Options,
    opened: Mutex<Option<(Stamp, Arc<Store>)>>,
}

impl Renewing {
    /// Checks the URL and the endpoint. Reads no file, and sends nothing.
    pub fn new(url: &str, options: Options) -> Result<Self, Error> {
        if let (Location::Bucket { .. }, Some(endpoint)) =
            (location::parse(url)?, &options.endpoint)
        {
            location::endpoint(endpoint, options.allow_http)?;
        }
        Ok(Self {
            url: url.to_owned(),
            options,
            opened: Mutex::default(),
        })
    }

    /// The store with the newest credentials that could be read: a file that is being replaced may be missing or incomplete.
    pub fn current(&self) -> Result<Arc<Store>, Error> {
        let file = match &self.options.credentials {
            Credentials::File(path) => path.metadata().ok(),
            _ => None,
        };
        let stamp = file.map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
        let mut opened = self.opened.lock();
        let store = match opened.clone() {
            Some((known, store)) if known == stamp => store,
            earlier => match Store::open(&self.url, &self.options) {
                Ok(store) => Arc::new(store),
                Err(error) => return earlier.map(|(_, store)| store).ok_or(error),
            },
        };
        *opened = Some((stamp, Arc::clone(&store)));
        Ok(store)
    }
}
