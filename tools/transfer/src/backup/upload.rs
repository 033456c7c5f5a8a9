//! Writes the files of a backup to a store, each as one object.

use std::cell::RefCell;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_objects::{Error, Store};
use uuid::Uuid;

use super::manifest::{MANIFEST, SEAL};
use super::{AT_ONCE, bucket};
use crate::exit::{Exit, Failure};
use crate::output;

pub(super) struct Upload {
    store: Store,
    /// The name of the object that keeps other backups out of the prefix.
    claim: String,
    /// In the order in which their writes began. One that has failed may exist all the same.
    names: RefCell<Vec<String>>,
}

impl Upload {
    pub(super) fn new(store: Store) -> Self {
        Self {
            store,
            claim: format!("claim-{}", Uuid::new_v4()),
            names: RefCell::default(),
        }
    }

    /// Of two backups that begin at once, at least one sees the other's claim. That needs no conditional write.
    pub(super) async fn begin(&self) -> Result<(), Failure> {
        self.check_alone().await?;
        self.add(&self.claim, b"A backup has begun here.\n".to_vec())
            .await?;
        self.check_alone().await
    }

    async fn check_alone(&self) -> Result<(), Failure> {
        let names = self.store.list(2).await.map_err(|e| self.unwritable(&e))?;
        if names.iter().all(|name| *name == self.claim) {
            return Ok(());
        }
        let message = format!("{} is not empty, and a backup replaces nothing", self.store);
        Err(Failure::new(Exit::Error, "BackupExists", message).hint("name a new prefix"))
    }

    pub(super) async fn add(&self, name: &str, bytes: Vec<u8>) -> Result<(), Failure> {
        self.names.borrow_mut().push(name.to_owned());
        let written = self.store.put(name, bytes.into()).await;
        written.map_err(|error| self.unwritable(&error))
    }

    /// Readers ignore an object that stays, so a backup needs no permission to delete.
    pub(super) async fn discard(&self, name: &str) {
        let _ = self.store.delete(name).await;
    }

    pub(super) async fn finish(&self, manifest: Vec<u8>, seal: String) -> Result<(), Failure> {
        self.add(MANIFEST, manifest).await?;
        self.add(SEAL, seal.into_bytes()).await?;
        self.discard(&self.claim).await;
        Ok(())
    }

    pub(super) async fn abandon(&self) {
        if let Err(error) = self.delete_all().await {
            output::note(format_args!(
                "objects may be left in {}: {error}",
                self.store
            ));
        }
    }

    async fn delete_all(&self) -> Result<(), Error> {
        let names = self.names.take();
        let Some((claim, files)) = names.split_first() else {
            return Ok(());
        };
        // A seal must not outlast its files, and no file the claim.
        if files.last().is_some_and(|name| name == SEAL) {
            self.store.delete(SEAL).await?;
        }
        let deletions = stream::iter(files).map(|name| self.store.delete(name));
        deletions
            .buffer_unordered(AT_ONCE)
            .try_collect::<()>()
            .await?;
        self.store.delete(claim).await
    }

    fn unwritable(&self, error: &Error) -> Failure {
        bucket::failure(format_args!("write the backup to {}", self.store), error)
    }
}
