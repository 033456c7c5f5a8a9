//! What a lost cluster gets back from its store: pointers, the batches of compacted logs, the offsets of groups, and queues.
//! Nothing here writes to the store.
//!
//! Each partition gets its newest manifest that verifies. Passing over a damaged one loses the records that were new in it, so that
//! needs `--give-up`. So do listings that omit a manifest which can be read, or that have pieces two rounds after the newest
//! manifest. A recovery cannot notice that both listings omit only the manifests written since the last catalog.
//!
//! Groups get their offsets from the newest catalog whose high watermarks are all covered by the store. That makes them repeat the
//! work whose results were lost. No offset is set beyond the stored records. Queues get their unfinished records in the same way,
//! but keep their newest settings.
//!
//! Compacted topics are filled from their copies, without aborted records. All other logs start empty at the end of the stored
//! records. `tools/transfer/src/tier/recover.rs` takes the store over and runs the steps.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol::aborted::Aborted;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, Timestamp};
use highwater_protocol::messages::{HandledLetters, TierPointer};
use highwater_protocol::record_batch::{Batches, clear_producer};
use highwater_protocol::restored_batch::RESTORED_END_MAX;
use highwater_replica::key::Key;

use crate::catalog::{Catalog, CatalogPartition, CatalogTopic};
use crate::error::TierError;
use crate::host::Host;
use crate::index::Index;
use crate::listing::Listing;
use crate::load::{load_blocks, load_index, load_manifest, unless_lost};
use crate::manifest::{Entry, Manifest};
use crate::queues::SavedQueue;

/// What the store has of a partition.
#[derive(Debug, Default)]
pub struct Found {
    /// The pointer to begin with. Round zero stands for none.
    pub pointer: TierPointer,
    /// The highest leader epoch that is known.
    pub leader_epoch: LeaderEpoch,
    /// The manifest; empty if there is none.
    pub manifest: Manifest,
    /// Newer manifests cannot be used, and a sweep would delete the pieces that only they name.
    pub gives_up: bool,
    /// What is lacking.
    pub warnings: Vec<String>,
}

impl CatalogTopic {
    /// The topic's own value of a setting.
    #[must_use]
    pub fn setting(&self, key: &str) -> Option<&str> {
        let entry = self.configs.iter().find(|entry| entry.key == key);
        entry.map(|entry| entry.value.as_str())
    }

    /// Whether `tiered` is `on` or `paused`.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.setting("tiered").is_some_and(|value| value != "off")
    }

    /// Its partitions with their keys.
    pub fn keyed(&self) -> impl Iterator<Item = (Key, &CatalogPartition)> {
        (0..)
            .map(|number| (self.id, PartitionId::new(number)))
            .zip(&self.partitions)
    }
}

/// Finds the newest state of a partition. The catalog has deletions that no manifest shows yet, and manifests have rounds
/// that no catalog shows.
///
/// # Errors
/// The store fails. Lost objects are only warnings.
pub async fn find(
    host: &impl Host,
    topic: &CatalogTopic,
    key: Key,
    known: &CatalogPartition,
) -> Result<Found, TierError> {
    let old = known.pointer.clone().unwrap_or_default();
    let mut found = Found {
        pointer: TierPointer::empty(old.round, Offset::ZERO),
        leader_epoch: known.leader_epoch,
        ..Found::default()
    };
    if !topic.is_tiered() {
        return Ok(found);
    }
    let is_copy = topic
        .setting("cleanup.policy")
        .is_some_and(|policy| policy.to_lowercase().contains("compact"));
    let listing = Listing::thorough(host, key).await?;
    let mut newest = listing
        .newest(host, old.round.saturating_add(1)..u64::MAX)
        .await?;
    if let (None, Some(place)) = (&newest, &old.manifest) {
        newest = unless_lost(load_manifest(host, key, place).await)?
            .map(|manifest| (old.clone(), manifest));
        if newest.is_none() && is_copy {
            found
                .warnings
                .push("has lost its manifest; an older one is used if there is any".to_owned());
            newest = listing.newest(host, 0..old.round).await?;
        } else if newest.is_none() {
            found.warnings.push(
                "has lost its manifest; reads and uploads wait for `highwater tier repair`"
                    .to_owned(),
            );
        }
    }
    match newest.filter(|(pointer, _)| pointer.is_copy == is_copy) {
        Some(newest) => (found.pointer, found.manifest) = newest,
        None if is_copy => {}
        None => found.pointer = old.clone(),
    }
    let (pointer, manifest) = (&mut found.pointer, &found.manifest);
    if !is_copy && old.start > pointer.start {
        (pointer.start, pointer.end) = (old.start, pointer.end.max(old.start));
        pointer.bytes = manifest.bytes_from(old.start);
    }
    found.gives_up = listing.highest_round() > pointer.round;
    if found.gives_up {
        found
            .warnings
            .push("has newer manifests that cannot be used; their records are given up".to_owned());
    }
    if let Some(warning) = doubt(&listing, pointer, manifest, old.round) {
        found.gives_up = true;
        found.warnings.push(warning.to_owned());
    }
    // A sweep would delete a copy that is only out of reach.
    found.gives_up |=
        is_copy && old.is_copy && old.manifest.is_some() && pointer.manifest.is_none();
    // Otherwise the first audit would take those for a conflict.
    pointer.round = pointer.round.max(old.round).max(listing.highest_round());
    found.leader_epoch = known.leader_epoch.max(manifest.writer);

    let entries = manifest.entries_from(pointer.start).iter().copied();
    let (mut lost, pieces): (Vec<_>, Vec<_>) =
        entries.partition(|entry| entry.is_page() || entry.piece.is_none());
    lost.extend(listing.lacks(host, &pieces).await?);
    if let Some(first) = lost.iter().map(|entry| entry.first).min() {
        let count: u64 = lost
            .iter()
            .map(|entry| entry.end.records_since(entry.first))
            .sum();
        let remedy = if is_copy {
            ""
        } else {
            "; see `highwater tier check`"
        };
        found.warnings.push(format!(
            "lacks the objects of {count} offsets, the first at {first}{remedy}"
        ));
    }
    if let Some(end) = known.end.filter(|end| *end > pointer.end) {
        found.warnings.push(format!(
            "ends at offset {}, and had reached at least {end}",
            pointer.end
        ));
    }
    Ok(found)
}

/// Why the store may have later rounds than the chosen one, although it lists no manifest of them.
fn doubt(
    listing: &Listing,
    chosen: &TierPointer,
    manifest: &Manifest,
    catalog_round: u64,
) -> Option<&'static str> {
    let was_read = *manifest != Manifest::default();
    let head = chosen.manifest.as_ref().filter(|_| was_read);
    if head.is_some_and(|head| !listing.sizes.contains_key(&head.object)) {
        return Some(
            "has a manifest that the store does not list, so newer ones may be hidden too",
        );
    }
    // A round begins only after the one before was committed.
    let known = catalog_round.max(listing.highest_round());
    let (last, _) = listing.sizes.last_key_value()?;
    (last.round > known.saturating_add(1))
        .then_some("has pieces of later rounds without a manifest; their records are given up")
}

/// Reads a copy as batches for a new log: at their offsets, without producers, markers and aborted records.
#[derive(Debug)]
pub struct Refill<'a> {
    key: Key,
    copy: &'a Manifest,
    /// That of the last entry that was read, by the entry's end.
    index: Option<(Offset, Index)>,
    /// The number of offsets whose objects were missing or damaged.
    pub lost: u64,
}

impl<'a> Refill<'a> {
    /// Reads this copy.
    #[must_use]
    pub fn new(key: Key, copy: &'a Manifest) -> Self {
        Self {
            key,
            copy,
            index: None,
            lost: 0,
        }
    }

    /// The batches of about one block for a log that ends at `next`; none if it is complete.
    ///
    /// # Errors
    /// The store fails.
    pub async fn after(&mut self, host: &impl Host, mut next: Offset) -> Result<Bytes, TierError> {
        if self.copy.end > RESTORED_END_MAX {
            let (name, reason) = (
                crate::names::prefix(self.key),
                "its offsets are too high for a new log",
            );
            return Err(TierError::Damaged { name, reason });
        }
        let from = next.max(self.copy.start);
        let (mut out, mut end) = (Vec::new(), self.copy.end);
        if let Some(entry) = self.copy.entry_at(from) {
            end = entry.end;
            if self.index.as_ref().is_none_or(|(of, _)| *of != entry.end) {
                self.index =
                    unless_lost(load_index(host, self.key, entry).await)?.map(|index| (end, index));
            }
            let (mut batches, mut aborted) = (None, Aborted::default());
            if let Some((_, index)) = &self.index
                && let Some(block) = index.block_at(from).map(|at| index.blocks[at])
            {
                end = block.end;
                batches = unless_lost(load_blocks(host, self.key, entry, &[block]).await)?;
                aborted = Aborted::new(index.aborted_in(block.first..block.end));
            }
            self.lost += if batches.is_none() {
                end.records_since(from)
            } else {
                0
            };
            for (header, batch) in Batches::new(&batches.unwrap_or_default()).flatten() {
                let is_aborted = aborted.contains(&header, batch);
                let is_new = header.base_offset >= next && header.next_offset() > from;
                if is_new && header.record_count > 0 && !header.is_control && !is_aborted {
                    fill(&mut out, next, header.base_offset);
                    let at = out.len();
                    out.extend_from_slice(batch);
                    clear_producer(&mut out[at..]);
                    next = header.next_offset();
                }
            }
        }
        fill(&mut out, next, end);
        Ok(out.into())
    }
}

fn fill(out: &mut Vec<u8>, mut next: Offset, end: Offset) {
    while next < end {
        let (filler, after) = Entry::gap(next, end, None).filler(next);
        out.extend_from_slice(&filler);
        next = after;
    }
}

/// The offset of a group in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// Within the recovered partition.
    pub offset: Offset,
    /// What the group has committed with it.
    pub metadata: Option<String>,
    /// The time of the catalog that it is from.
    pub written: Timestamp,
    /// Whether all records of that time were stored. If not, the group may skip work whose results are lost.
    pub is_covered: bool,
}

/// Collects the offsets of groups and the state of queues from catalogs, newest first.
#[derive(Debug, Default)]
pub struct Positions {
    /// By group and partition.
    pub all: BTreeMap<(String, Key), Position>,
    /// By name, each with what [`Position::is_covered`] says of a group.
    pub queues: BTreeMap<String, (SavedQueue, bool)>,
    /// The handled dead letters of each queue, from the same catalog as its state. A newer one may have letters that were
    /// redriven since, whose jobs that state does not list.
    pub handled: BTreeMap<String, Vec<HandledLetters>>,
    /// A catalog had all groups, so those that only older ones have were deleted.
    pub has_all_groups: bool,
}

impl Positions {
    /// Goes back to the next older catalog. Returns whether that is far enough.
    pub fn rewind(&mut self, catalog: &Catalog, found: &BTreeMap<Key, Found>) -> bool {
        let uploading = catalog
            .topics
            .iter()
            .filter(|topic| topic.setting("tiered") == Some("on"));
        let is_covered = uploading.flat_map(CatalogTopic::keyed).all(|(key, then)| {
            found.get(&key).is_none_or(|now| match then.end {
                Some(end) => end <= now.pointer.end,
                None => catalog.written <= now.manifest.complete_until,
            })
        });
        for group in &catalog.groups {
            for topic in &group.topics {
                for one in &topic.partitions {
                    let place = (group.group_id.clone(), (topic.topic_id, one.partition));
                    let is_open = self
                        .all
                        .get(&place)
                        .map_or(!self.has_all_groups, |newer| !newer.is_covered);
                    if is_open
                        && let Some((committed, now)) =
                            one.committed.as_ref().zip(found.get(&place.1))
                    {
                        // A group may have been reset to an earlier offset. Before the start, a consumer might jump to the end.
                        let newer = self
                            .all
                            .get(&place)
                            .map_or(now.pointer.end, |newer| newer.offset);
                        let position = Position {
                            offset: committed.offset.min(newer).max(now.pointer.start),
                            metadata: committed.metadata.clone(),
                            written: catalog.written,
                            is_covered,
                        };
                        self.all.insert(place, position);
                    }
                }
            }
        }
        let handled = catalog.handled.iter().map(|one| (&one.queue, &one.pages));
        let handled: BTreeMap<_, _> = handled.collect();
        for queue in &catalog.queues {
            match self.queues.get_mut(&queue.name) {
                Some((newer, covered)) if !*covered => *covered = newer.rewind(queue) && is_covered,
                None if !self.has_all_groups => {
                    let is_covered = is_covered || queue.positions.is_empty();
                    self.queues
                        .insert(queue.name.clone(), (queue.clone(), is_covered));
                }
                _ => continue,
            }
            let pages = handled.get(&queue.name).copied().cloned();
            self.handled
                .insert(queue.name.clone(), pages.unwrap_or_default());
        }
        self.has_all_groups |= catalog.is_complete;
        catalog.is_complete && (is_covered || self.all.is_empty() && self.queues.is_empty())
    }
}
