//! The manifests that a broker has in memory. It has read each of them from the store, if only after writing it.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::messages::{ManifestPlace, TierPointer};
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use parking_lot::Mutex;

use crate::error::TierError;
use crate::host::Host;
use crate::load::{load_head, resolve};
use crate::manifest::Manifest;

/// The latest known manifest of each partition, with the entries of its pages.
#[derive(Debug, Default)]
pub struct Manifests(Mutex<BTreeMap<Key, (ManifestPlace, Arc<Manifest>)>>);

impl Manifests {
    /// The manifest that the partition's pointer leads to; an empty one if it leads to none.
    ///
    /// # Errors
    /// The store fails, or the manifest or one of its pages is lost.
    pub async fn get(
        &self,
        host: &impl Host,
        partition: &Partition,
    ) -> Result<Arc<Manifest>, TierError> {
        loop {
            let pointer = partition.tier().unwrap_or_default();
            let loaded = self.load(host, partition.key(), &pointer).await;
            // What an earlier round led to may have been swept.
            if loaded.is_ok() || partition.tier().unwrap_or_default().round == pointer.round {
                return loaded;
            }
        }
    }

    /// The same if it is in memory.
    pub fn cached(&self, partition: &Partition) -> Option<Arc<Manifest>> {
        self.of(partition.key(), &partition.tier().unwrap_or_default())
    }

    /// Frees the memory for a partition.
    pub fn forget(&self, key: Key) {
        self.0.lock().remove(&key);
    }

    pub(crate) fn of(&self, key: Key, pointer: &TierPointer) -> Option<Arc<Manifest>> {
        let Some(wanted) = &pointer.manifest else {
            return Some(Arc::default());
        };
        let known = self.0.lock();
        let (place, manifest) = known.get(&key)?;
        (place == wanted).then(|| Arc::clone(manifest))
    }

    pub(crate) async fn load(
        &self,
        host: &impl Host,
        key: Key,
        pointer: &TierPointer,
    ) -> Result<Arc<Manifest>, TierError> {
        let cached = self.of(key, pointer);
        let (None, Some(place)) = (&cached, &pointer.manifest) else {
            return Ok(cached.unwrap_or_default());
        };
        let earlier = self.0.lock().get(&key).map(|known| Arc::clone(&known.1));
        let mut manifest = load_head(host, key, place).await?;
        match resolve(host, key, &mut manifest, earlier.as_deref())
            .await?
            .pop()
        {
            Some(lost) => Err(lost),
            None => Ok(self.insert(key, place.clone(), manifest)),
        }
    }

    pub(crate) fn insert(
        &self,
        key: Key,
        place: ManifestPlace,
        manifest: Manifest,
    ) -> Arc<Manifest> {
        let manifest = Arc::new(manifest);
        self.0.lock().insert(key, (place, Arc::clone(&manifest)));
        manifest
    }
}
