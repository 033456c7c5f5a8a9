//! What the store has of a partition, whatever its pointer says.
//!
//! A decision that gives up what is not listed takes two listings. A head is chosen only after the batches in it were read, because
//! an attempt whose read-back has failed leaves its head in the store. No object is deleted whose name no broker would write.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::future::try_join_all;
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{ManifestPlace, TierObject, TierPointer};
use highwater_replica::key::Key;

use crate::error::TierError;
use crate::host::{Host, StoreError};
use crate::load::{Trailer, discover, resolve, unless_lost, verified, verify_piece};
use crate::manifest::{Entry, Manifest};
use crate::names::{self, HEAD};

pub(crate) mod proof;

const DELETES_AT_ONCE: usize = 16;

#[derive(Debug)]
pub(crate) struct Listing {
    key: Key,
    pub(crate) sizes: BTreeMap<TierObject, u64>,
    /// Names that no broker writes, in order.
    pub(crate) unknown: Vec<String>,
}

impl Listing {
    pub(crate) async fn of(host: &impl Host, key: Key) -> Result<Self, TierError> {
        Ok(Self::parse(key, host.list(&names::prefix(key)).await?))
    }

    /// For a decision that gives up what is not listed.
    pub(crate) async fn thorough(host: &impl Host, key: Key) -> Result<Self, TierError> {
        let listed = proof::list_twice(host, &names::prefix(key)).await?;
        Ok(Self::parse(key, listed))
    }

    fn parse(key: Key, listed: Vec<(String, u64)>) -> Self {
        let (mut sizes, mut unknown) = (BTreeMap::new(), Vec::new());
        for (name, size) in listed {
            if let Some(object) = names::parse(key, &name) {
                sizes.insert(object, size);
            } else {
                unknown.push(name);
            }
        }
        unknown.sort();
        Self {
            key,
            sizes,
            unknown,
        }
    }

    /// The highest round that has a manifest, or zero.
    pub(crate) fn highest_round(&self) -> u64 {
        let head = self.sizes.keys().rfind(|object| object.index == HEAD);
        head.map_or(0, |head| head.round)
    }

    /// Fails unless an object exists and has at least this size. A listing may lag, so it alone proves no loss.
    pub(crate) async fn confirm(
        &self,
        host: &impl Host,
        object: TierObject,
        bytes: u64,
    ) -> Result<(), TierError> {
        if self.sizes.get(&object).is_some_and(|size| *size >= bytes) {
            return Ok(());
        }
        let name = names::name(self.key, object);
        verified(host, &name, bytes.saturating_sub(1)..bytes, |_| Ok(())).await
    }

    /// The entries whose objects are missing or too short.
    pub(crate) async fn lacks(
        &self,
        host: &impl Host,
        entries: &[Entry],
    ) -> Result<Vec<Entry>, TierError> {
        let (mut lost, mut denied) = (Vec::new(), Vec::new());
        for entry in entries {
            let Some(object) = entry.object() else {
                continue;
            };
            if self.sizes.contains_key(&object) {
                if unless_lost(self.confirm(host, object, entry.object_bytes()).await)?.is_none() {
                    lost.push(*entry);
                }
                continue;
            }
            match host.get(&names::name(self.key, object), 0..1).await {
                Ok(_) => {}
                Err(StoreError::NotFound) => {
                    denied.push(object);
                    lost.push(*entry);
                }
                Err(error) => return Err(error.into()),
            }
        }
        // A lifecycle rule may have deleted thousands, so one listing is the proof for all.
        if !denied.is_empty() {
            let later = Self::of(host, self.key).await?;
            if let Some(object) = denied.iter().find(|one| later.sizes.contains_key(*one)) {
                return Err(proof::contradiction(&names::name(self.key, *object)));
            }
        }
        Ok(lost)
    }

    /// The newest manifest of these rounds that verifies. Of several attempts at a round, that of the latest leader counts.
    /// A head with damaged batches counts only if neither its round nor the one before has a better one.
    pub(crate) async fn newest(
        &self,
        host: &impl Host,
        rounds: Range<u64>,
    ) -> Result<Option<(TierPointer, Manifest)>, TierError> {
        let mut found = Vec::new();
        let mut lowest = rounds.start;
        for (&object, &size) in self.sizes.iter().rev() {
            if object.index != HEAD || !(lowest..rounds.end).contains(&object.round) {
                continue;
            }
            let head = discover::<Manifest>(host, self.key, (object, size), Trailer::Manifest);
            let Some((mut manifest, place)) = head.await? else {
                continue;
            };
            // A head whose read-back has failed stays in the store, and may have absorbed intact pieces.
            let own = manifest
                .entries
                .last()
                .filter(|last| last.object() == Some(object));
            let mut is_intact = true;
            if let Some(own) = own {
                is_intact = unless_lost(verify_piece(host, self.key, own).await)?.is_some();
            }
            if is_intact {
                lowest = object.round;
            } else if found.is_empty() {
                lowest = object.round.saturating_sub(1);
            }
            // The pages of a failed attempt may name pieces that the committed one has dropped, and that are swept.
            resolve(host, self.key, &mut manifest, None).await?;
            let is_whole = manifest
                .objects()
                .all(|object| self.sizes.contains_key(&object));
            let is_older = found
                .first()
                .is_some_and(|(_, _, first): &(_, _, ManifestPlace)| {
                    first.object.round > object.round
                });
            let is_good = is_intact && (is_whole || !is_older);
            let rank = (
                is_good,
                object.round,
                manifest.writer,
                is_whole,
                manifest.end,
                manifest.start,
            );
            found.push((rank, manifest, place));
        }
        found.sort_by_key(|(rank, ..)| *rank);
        let Some((_, manifest, place)) = found
            .pop()
            .filter(|(.., place)| place.object.round >= rounds.start)
        else {
            return Ok(None);
        };
        Ok(Some((manifest.pointer(place), manifest)))
    }
}

/// The newest manifest of a partition that verifies, with its pointer, and those of its entries whose objects are lost.
/// `None`: the store has no manifest of the partition.
///
/// # Errors
/// The store fails, or it has manifests and all are damaged.
pub async fn newest_manifest(
    host: &impl Host,
    key: Key,
) -> Result<Option<(TierPointer, Manifest, Vec<Entry>)>, TierError> {
    let listing = Listing::of(host, key).await?;
    let Some((pointer, manifest)) = listing.newest(host, 0..u64::MAX).await? else {
        let (name, reason) = (names::prefix(key), "none of its manifests verifies");
        return match listing.highest_round() {
            0 => Ok(None),
            _ => Err(TierError::Damaged { name, reason }),
        };
    };
    let (mut lost, pieces): (Vec<_>, Vec<_>) =
        manifest.entries.iter().copied().partition(Entry::is_page);
    lost.extend(listing.lacks(host, &pieces).await?);
    lost.sort_by_key(|entry| entry.first);
    Ok(Some((pointer, manifest, lost)))
}

async fn delete_one(host: &impl Host, name: String) -> Result<(), StoreError> {
    match host.delete(&name).await {
        Err(StoreError::NotFound) => Ok(()),
        other => other,
    }
}

/// Deletes objects while this cluster owns the store. Manifests go first, so that none outlasts its pieces.
pub(crate) async fn delete(
    host: &impl Host,
    objects: &[(Key, TierObject)],
) -> Result<(), TierError> {
    let (heads, others): (Vec<_>, Vec<_>) = objects
        .iter()
        .copied()
        .partition(|(_, object)| object.index == HEAD);
    for objects in [heads, others] {
        for some in objects.chunks(DELETES_AT_ONCE) {
            host.confirm_owner().await?;
            let mut requests = Vec::new();
            for &(key, object) in some {
                requests.push(delete_one(host, names::name(key, object)));
            }
            try_join_all(requests).await?;
        }
    }
    Ok(())
}

/// Deletes the objects of a deleted topic, and returns how many there were. Names that no broker writes are kept.
///
/// # Errors
/// The store fails, or belongs to another cluster.
pub async fn purge(host: &impl Host, topic: TopicId) -> Result<usize, TierError> {
    host.confirm_owner().await?;
    let listed = host.list(&format!("{topic}/")).await?;
    let mut objects: Vec<_> = listed
        .iter()
        .filter_map(|(name, _)| {
            let key: Key = (topic, name.split('/').nth(1)?.parse().ok()?);
            Some((key, names::parse(key, name)?))
        })
        .collect();
    objects.sort_unstable();
    delete(host, &objects).await?;
    Ok(objects.len())
}
