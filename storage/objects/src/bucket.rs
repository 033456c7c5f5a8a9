//! The objects below a prefix of a bucket.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt as _};

use crate::Error;
use crate::buffer::Expected;
use crate::http::{BytesMax, Comparison, Page};
use crate::location::NAME_BYTES_MAX;
use crate::providers::Client;

/// Pages without a new name are legal, but must not go on for ever.
const EMPTY_PAGES_MAX: usize = 100;

pub(crate) struct Bucket {
    pub(crate) client: Box<dyn Client>,
    /// Empty, or with a slash at its end.
    pub(crate) prefix: String,
}

impl Bucket {
    fn path(&self, name: &str) -> Result<Path, Error> {
        let path = Path::parse(format!("{}{name}", self.prefix));
        path.map_err(|error| Error::Invalid(error.to_string()))
    }

    pub(crate) async fn put(&self, name: &str, parts: &[Bytes]) -> Result<(), Error> {
        let path = self.path(name)?;
        let payload = parts.iter().cloned().collect();
        of_bucket(self.client.put(&path, payload).await).map(drop)
    }

    /// Whether the object has exactly these bytes.
    pub(crate) async fn has(&self, name: &str, expected: Expected) -> Result<bool, Error> {
        let (path, is_same) = (self.path(name)?, Arc::new(AtomicBool::new(false)));
        let mut options = GetOptions::default();
        options.extensions.insert(Comparison {
            expected,
            is_same: Arc::clone(&is_same),
        });
        ours(self.client.get_opts(&path, options).await)?;
        Ok(is_same.load(Ordering::Relaxed))
    }

    pub(crate) async fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Bytes, Error> {
        let (path, is_part) = (self.path(name)?, range.is_some());
        let mut options = GetOptions::default().with_range(range);
        options.extensions.insert(BytesMax(bytes_max));
        let found = match ours(self.client.get_opts(&path, options).await) {
            // The object ends before the range.
            Err(Error::Refused { status: 416, .. }) if is_part => return Ok(Bytes::new()),
            found => found?,
        };
        ours(found.bytes().await)
    }

    pub(crate) async fn list(
        &self,
        folder: &str,
        enough: usize,
    ) -> Result<BTreeMap<String, u64>, Error> {
        let below = format!("{}{folder}", self.prefix);
        let prefix = Some(below.as_str()).filter(|prefix| !prefix.is_empty());
        let (mut names, mut empty_pages) = (BTreeMap::new(), 0);
        let mut options = PaginatedListOptions::default();
        options.extensions.insert(Page);
        while empty_pages < EMPTY_PAGES_MAX {
            let page = of_bucket(self.client.list_paginated(prefix, options.clone()).await)?;
            let before = names.len();
            for object in page.result.objects {
                let path: &str = object.location.as_ref();
                if path.len() > NAME_BYTES_MAX {
                    return Err(Error::bad_answer());
                }
                // This skips the object with which web consoles mark the folder itself.
                if let Some(rest) = path.strip_prefix(below.as_str()) {
                    names.insert(format!("{folder}{rest}"), object.size);
                }
            }
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            match &options.page_token {
                Some(token) if token.len() > 8 * NAME_BYTES_MAX => break,
                Some(_) if names.len() < enough => {
                    empty_pages += usize::from(names.len() == before);
                }
                _ => return Ok(names),
            }
        }
        Err(Error::bad_answer())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        let path = self.path(name)?;
        ours(self.client.delete(&path).await)
    }
}

fn ours<T>(result: object_store::Result<T>) -> Result<T, Error> {
    result.map_err(|error| Error::of_library(&error))
}

/// For a request that needs no object to exist.
fn of_bucket<T>(result: object_store::Result<T>) -> Result<T, Error> {
    ours(result).map_err(|error| match error {
        Error::NotFound => Error::Refused {
            status: 404,
            code: "Not Found".to_owned(),
        },
        other => other,
    })
}
