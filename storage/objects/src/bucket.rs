//! The objects below a prefix of a bucket.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher as _;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use object_store::list::{PaginatedListOptions, PaginatedListResult};
use object_store::path::Path;
use object_store::{GetOptions, GetResult, ObjectStoreExt as _, PutOptions, PutPayload};

use crate::Error;
use crate::buffer::Expected;
use crate::dialects::Dialects;
use crate::http::{BytesMax, Comparison};
use crate::location::NAME_BYTES_MAX;
use crate::response::{BEYOND_THE_END, RequestKind};

/// Pages without a new name are legal, but must not go on for ever. This many pass over 100 million delete markers.
const EMPTY_PAGES_MAX: usize = 100_000;

pub(crate) struct Bucket {
    pub(crate) dialects: Dialects,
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
        let payload: PutPayload = parts.iter().cloned().collect();
        let mut options = PutOptions::default();
        options.extensions.insert(RequestKind::Upload);
        let mut attempt = self.dialects.attempt();
        loop {
            let outcome = attempt
                .client()
                .put_opts(&path, payload.clone(), options.clone())
                .await;
            if let Some(result) = attempt.conclude(outcome) {
                return result.map(drop).map_err(Error::without_object);
            }
        }
    }

    async fn fetch(&self, path: &Path, options: &GetOptions) -> Result<GetResult, Error> {
        let mut attempt = self.dialects.attempt();
        loop {
            let outcome = attempt.client().get_opts(path, options.clone()).await;
            if let Some(result) = attempt.conclude(outcome) {
                return result;
            }
        }
    }

    /// Whether the object has exactly these bytes.
    pub(crate) async fn has(&self, name: &str, expected: Expected) -> Result<bool, Error> {
        let (path, is_same) = (self.path(name)?, Arc::new(AtomicBool::new(false)));
        let mut options = GetOptions::default();
        options.extensions.insert(Comparison {
            expected,
            is_same: Arc::clone(&is_same),
        });
        options.extensions.insert(RequestKind::ReadBack);
        self.fetch(&path, &options).await?;
        Ok(is_same.load(Ordering::Relaxed))
    }

    pub(crate) async fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
    ) -> Result<Bytes, Error> {
        let (path, is_part) = (self.path(name)?, range.is_some());
        let requested = range
            .as_ref()
            .map_or(RequestKind::Object, |range| RequestKind::Range {
                start: range.start,
            });
        let mut options = GetOptions::default().with_range(range);
        options.extensions.insert(requested);
        options.extensions.insert(BytesMax(bytes_max));
        let found = match self.fetch(&path, &options).await {
            Err(Error::Refused { status: 416, code }) if is_part && code == BEYOND_THE_END => {
                return Ok(Bytes::new());
            }
            found => found?,
        };
        found
            .bytes()
            .await
            .map_err(|error| Error::of_library(&error))
    }

    async fn page(
        &self,
        below: &str,
        page_token: Option<String>,
    ) -> Result<PaginatedListResult, Error> {
        let prefix = (!below.is_empty()).then_some(below);
        let mut options = PaginatedListOptions::default();
        options.extensions.insert(RequestKind::Page);
        options.page_token = page_token;
        let mut attempt = self.dialects.attempt();
        loop {
            let outcome = attempt
                .client()
                .list_paginated(prefix, options.clone())
                .await;
            if let Some(result) = attempt.conclude(outcome) {
                return result.map_err(Error::without_object);
            }
        }
    }

    /// The sizes of the objects, by name.
    pub(crate) async fn list(
        &self,
        folder: &str,
        enough: usize,
    ) -> Result<BTreeMap<String, u64>, Error> {
        let below = format!("{}{folder}", self.prefix);
        let (mut found, mut empty_pages) = (BTreeMap::new(), 0);
        let mut token_hashes = HashSet::<u64>::new();
        let mut next = None;
        while empty_pages < EMPTY_PAGES_MAX {
            let page = self.page(&below, next).await?;
            let before = found.len();
            for object in page.result.objects {
                let path: &str = object.location.as_ref();
                if path.len() > NAME_BYTES_MAX {
                    return Err(Error::bad_response());
                }
                // This skips the object with which web consoles mark the folder itself.
                if let Some(rest) = path.strip_prefix(below.as_str()) {
                    found.insert(format!("{folder}{rest}"), object.size);
                }
            }
            let token = page.page_token.unwrap_or_default();
            if token.is_empty() || found.len() >= enough {
                return Ok(found);
            }
            let hash = token_hashes.hasher().hash_one(token.as_str());
            if token.len() > 8 * NAME_BYTES_MAX || !token_hashes.insert(hash) {
                return Err(Error::senseless(
                    "a continuation token is repeated or too long",
                ));
            }
            empty_pages += usize::from(found.len() == before);
            next = Some(token);
        }
        Err(Error::Failed(format!(
            "a listing has {EMPTY_PAGES_MAX} empty pages; let a lifecycle rule remove the bucket's delete markers"
        )))
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        let path = self.path(name)?;
        let mut attempt = self.dialects.attempt();
        loop {
            let outcome = attempt.client().delete(&path).await;
            if let Some(result) = attempt.conclude(outcome) {
                return result;
            }
        }
    }
}
