//! One attempt at the next round: writes pieces, pages and the manifest, in this order, and commits the pointer.
//!
//! Nothing that it writes counts before the commit. What a failed attempt leaves behind can be deleted only after a later attempt
//! has committed that round.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use futures_util::future::try_join_all;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::{TierChange, TierObject};
use parking_lot::Mutex;

use super::slices::{self, Indexed, Slices};
use super::{TierTask, View, millis};
use crate::envelope::{Payload, footer, seal};
use crate::error::TierError;
use crate::host::Host;
use crate::index::{AbortedRange, Index};
use crate::load::{load_blocks, load_index};
use crate::manifest::{Entry, Manifest, Piece, place_of};
use crate::manifests::Manifests;
use crate::mutant::{Mutant, mutate};
use crate::names::{self, FIRST_PAGE, HEAD};

const PUTS_AT_ONCE: usize = 4;
/// A piece that is copied within the store has this many blocks. They pass through memory.
const COPIED_BLOCKS: usize = 8;

pub(super) struct Attempt<'a, H> {
    tier_task: &'a TierTask,
    host: &'a H,
    view: &'a View,
    epoch: LeaderEpoch,
    nonce: u64,
    pieces: AtomicU32,
    had_orphans: bool,
    /// See [`Entry::uploaded`].
    pub(super) uploaded: Timestamp,
}

/// A piece with its index.
pub(super) struct Built {
    pub(super) entry: Entry,
    pub(super) last_crc: u32,
    /// Empty once it is written.
    parts: Vec<Bytes>,
}

impl<'a, H: Host> Attempt<'a, H> {
    pub(super) fn new(
        tier_task: &'a TierTask,
        host: &'a H,
        view: &'a View,
    ) -> Result<Self, TierError> {
        let had_orphans = tier_task.state.lock().has_orphans;
        Ok(Self {
            tier_task,
            host,
            view,
            epoch: view.leads_in.ok_or_else(TierError::overtaken)?,
            nonce: mutate!(host.random(), NamesRepeat => 0),
            pieces: AtomicU32::new(HEAD + 1),
            had_orphans,
            uploaded: host.stamp(),
        })
    }

    fn object(&self, index: u32) -> TierObject {
        let (round, nonce) = (self.view.pointer.round + 1, self.nonce);
        TierObject {
            round,
            index,
            nonce,
        }
    }

    fn check_leader(&self) -> Result<(), TierError> {
        let goes_on = self.tier_task.view().term() == self.view.term() && self.host.is_owner();
        goes_on.then_some(()).ok_or_else(TierError::overtaken)
    }

    /// Checks the leadership first: a follower's log may have been truncated while the batches were taken.
    async fn put(&self, index: u32, parts: Vec<Bytes>) -> Result<(), TierError> {
        self.check_leader()?;
        self.tier_task.state.lock().has_orphans = true;
        let name = names::name(self.tier_task.partition.key(), self.object(index));
        Ok(self.host.put(&name, parts).await?)
    }

    /// Refuses what no broker could read back: records are evicted on the strength of it.
    fn seal<T: Payload>(&self, index: u32, payload: &T) -> Result<(Bytes, Piece), TierError> {
        let object = self.object(index);
        let sealed = seal(self.tier_task.partition.key(), object, payload);
        if !payload.is_valid(object) || sealed.len() > crate::envelope::BYTES_MAX as usize {
            let message =
                "its batches do not continue those in the store: let another replica lead";
            return Err(TierError::Local(message.to_owned()));
        }
        let index_bytes = sealed.len() as u32;
        Ok((
            sealed,
            Piece {
                object,
                index_bytes,
            },
        ))
    }

    pub(super) async fn take(
        &self,
        range: Range<Offset>,
        pieces_max: usize,
    ) -> Result<Vec<Slices>, TierError> {
        let (log, limits) = (
            Arc::clone(self.tier_task.partition.log()),
            self.tier_task.piece_limits(),
        );
        self.host
            .blocking(move || slices::take(&log, range, limits, pieces_max))
            .await
    }

    pub(super) async fn build(&self, mut slices: Slices, number: u32) -> Result<Built, TierError> {
        let log = Arc::clone(self.tier_task.partition.log());
        let (block_bytes, now) = (self.tier_task.limits.block_bytes, self.host.stamp());
        let (first, aborted) = (slices.first, std::mem::take(&mut slices.aborted));
        let mut indexed = self
            .host
            .blocking(move || slices.index(&log, block_bytes, now))
            .await?;
        let index = Index {
            writer: self.epoch,
            uploaded: self.uploaded,
            ages_from: indexed.ages_from.unwrap_or(now),
            blocks: indexed.blocks,
            aborted,
        };
        let (sealed, piece) = self.seal(number, &index)?;
        indexed.parts.push(sealed);
        Ok(Built {
            entry: Entry {
                first,
                ..index.entry(piece)
            },
            last_crc: indexed.last_crc,
            parts: indexed.parts,
        })
    }

    /// Writes pieces without a manifest, and returns them in order.
    pub(super) async fn upload(&self, pieces: Vec<Slices>) -> Result<Vec<Built>, TierError> {
        let queue = Mutex::new(VecDeque::from(pieces));
        let streams: [_; PUTS_AT_ONCE] = std::array::from_fn(|_| self.stream(&queue));
        let mut written: Vec<_> = try_join_all(streams).await?.into_iter().flatten().collect();
        written.sort_by_key(|built| built.entry.first);
        Ok(written)
    }

    async fn stream(&self, queue: &Mutex<VecDeque<Slices>>) -> Result<Vec<Built>, TierError> {
        let mut written = Vec::new();
        loop {
            let Some(slices) = queue.lock().pop_front() else {
                return Ok(written);
            };
            let number = self.pieces.fetch_add(1, Ordering::Relaxed);
            let mut built = self.build(slices, number).await?;
            let mut parts = std::mem::take(&mut built.parts);
            parts.push(footer(last_length(&parts), 0));
            self.put(number, parts).await?;
            written.push(built);
        }
    }

    /// Writes the batches of a stored piece again, from the one with `start` on, and returns the new pieces in order.
    pub(super) async fn copy_from(
        &self,
        entry: &Entry,
        start: Offset,
    ) -> Result<Vec<Entry>, TierError> {
        let (key, block_bytes) = (
            self.tier_task.partition.key(),
            self.tier_task.limits.block_bytes,
        );
        let old = load_index(self.host, key, entry).await?;
        let kept = old.block_at(start).ok_or_else(TierError::overtaken)?;
        let mut entries = Vec::new();
        for blocks in old.blocks[kept..].chunks(COPIED_BLOCKS) {
            let (first, end) = (blocks[0].first.max(start), blocks[blocks.len() - 1].end);
            let batches = load_blocks(self.host, key, entry, blocks).await?;
            let indexed = move || Indexed::of_stored(&batches, first, block_bytes);
            let mut indexed = self.host.blocking(indexed).await?;
            let overlaps = |one: &AbortedRange| one.first < end && one.marker >= first;
            let index = Index {
                writer: self.epoch,
                uploaded: entry.uploaded,
                ages_from: entry.ages_from,
                blocks: indexed.blocks,
                aborted: old.aborted.iter().copied().filter(overlaps).collect(),
            };
            let number = self.pieces.fetch_add(1, Ordering::Relaxed);
            let (sealed, piece) = self.seal(number, &index)?;
            indexed.parts.extend([sealed, footer(piece.index_bytes, 0)]);
            self.put(number, indexed.parts).await?;
            entries.push(Entry {
                first,
                ..index.entry(piece)
            });
        }
        Ok(entries)
    }

    /// Writes the pages that are full or lost. The newest entry stays in the manifest.
    async fn write_pages(&self, manifest: &mut Manifest) -> Result<(), TierError> {
        let lost = self.tier_task.state.lock().lost.clone();
        let is_lost = |page: &Entry| page.object().is_some_and(|object| lost.contains(&object));
        let intact = manifest.pages.iter().position(is_lost);
        manifest.pages.truncate(intact.unwrap_or(usize::MAX));
        let count = self.tier_task.limits.page_entries;
        while manifest.unpaged().len() > count {
            let entries = manifest.unpaged()[..count].to_vec();
            let number = FIRST_PAGE + manifest.pages.len() as u32;
            let (sealed, piece) = self.seal(number, &entries)?;
            self.put(number, vec![sealed]).await?;
            manifest.pages.push(Entry::of_page(&entries, piece));
        }
        Ok(())
    }

    /// Writes the manifest, in one object with the `last` piece if that is not written yet, and commits it.
    pub(super) async fn publish(
        &self,
        manifests: &Manifests,
        mut manifest: Manifest,
        last: Option<Built>,
        is_urgent: bool,
    ) -> Result<(), TierError> {
        let tier_task = self.tier_task;
        manifest.writer = self.epoch;
        self.write_pages(&mut manifest).await?;
        let head = Manifest {
            pages: manifest.pages.clone(),
            entries: manifest.unpaged().to_vec(),
            ..manifest
        };
        let (sealed, _) = self.seal(HEAD, &head)?;
        let mut parts = last.map(|last| last.parts).unwrap_or_default();
        let position: usize = parts.iter().map(Bytes::len).sum();
        let place = place_of(self.object(HEAD), position as u64, &sealed);
        let footer = footer(last_length(&parts), place.length);
        parts.extend([sealed, footer]);
        // After an outage of the store, a recovery may have taken it over.
        self.host.confirm_owner().await?;
        self.put(HEAD, parts).await?;
        self.host.confirm_owner().await?;
        self.check_leader()?;
        let pointer = manifest.pointer(place.clone());
        tier_task
            .commit(self.host, self.epoch, TierChange::Round, pointer, is_urgent)
            .await?;

        let after = tier_task.view();
        if after.head() != Some(place.object) {
            return Err(TierError::overtaken());
        }
        let manifest = manifests.insert(tier_task.partition.key(), place, manifest);
        let (live, now) = (after.live(&manifest), self.host.moment());
        let mut state = tier_task.state.lock();
        state.lost.retain(|object| live.contains(object));
        // After the repair of a lost manifest, only an audit can tell what is dead.
        let Some(before) = state.manifest(self.view) else {
            return Ok(());
        };
        let replaced = self.view.live(&before);
        state
            .dead
            .extend(replaced.difference(&live).map(|object| (*object, now)));
        state.audited = Some(((self.epoch, after.pointer.round), manifest));
        state.has_orphans = false;
        if self.had_orphans {
            let soon = now.plus_millis(millis(tier_task.limits.sweep_delay));
            state.audit_at = state.audit_at.min(Some(soon));
        }
        Ok(())
    }
}

fn last_length(parts: &[Bytes]) -> u32 {
    parts.last().map_or(0, |index| index.len() as u32)
}
