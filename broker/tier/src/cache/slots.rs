//! A slot is the subject of one load: wanted, in flight, or in memory.
//!
//! A load takes its memory before it starts. Loads that readers wait for start in turns by connection, and none overtakes
//! one that lacks memory. A loaded slot is evicted only when its readers have moved on or have had their time. Otherwise
//! more readers than the cache has blocks would drop each other's blocks unread.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::TierObject;
use highwater_replica::fetch::JUMPS;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;

use super::{CacheLimits, Charge, Lent, Load, Miss, Reader};
use crate::error::TierError;
use crate::index::Index;
use crate::manifest::Entry;

pub(super) mod waits;

/// How long a reader's wish for a slot counts, and how long after its load a slot is kept at the cost of others.
const CLAIM_MS: u64 = 5_000;
/// The time for a reader that got a part of a slot to come back for more.
const RETURN_MS: u64 = 500;
/// An unused slot gives its memory back after this time.
const UNUSED_MS: u64 = 60_000;
/// Waiting readers are woken this often, so that they renew their claims and learn of a time-out.
const REVIEW_MS: u64 = 250;
/// The pause after a failure doubles within this range.
const PAUSE_MS: Range<u64> = 50..2_000;
/// After this time without memory for a load, clients that do not read their responses are in the way.
const STARVED_MS: u64 = 1_000;
/// Each load is charged at least this fraction of the cache, which bounds the number of loaded slots.
const LOADED_MAX: u64 = 1 << 13;
/// With those that wait.
const SLOTS_MAX: usize = 1 << 15;

/// A partition's manifest; with an object, its index; with an offset too, its blocks from there on.
pub(super) type Spot = (Key, Option<TierObject>, Option<Offset>);

#[derive(Debug, Clone)]
pub(super) enum Work {
    Manifest,
    Index(Entry),
    Blocks(Entry, Arc<Index>, Range<usize>),
}

impl Work {
    /// The memory of its result. Blocks keep their index, so that they can be served without another slot.
    fn bytes(&self) -> u64 {
        let of_index = |entry: &Entry| entry.piece.map_or(0, |piece| u64::from(piece.index_bytes));
        match self {
            Self::Manifest => 0,
            Self::Index(entry) => of_index(entry),
            Self::Blocks(entry, index, blocks) => of_index(entry) + span(index, blocks),
        }
    }
}

fn span(index: &Index, blocks: &Range<usize>) -> u64 {
    index.blocks[blocks.end - 1].end_position() - index.blocks[blocks.start].position
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// A reader waits.
    Now,
    Ahead,
}

#[derive(Debug, Clone)]
pub(super) struct Loaded {
    pub(super) index: Arc<Index>,
    pub(super) bytes: Bytes,
    pub(super) charge: Arc<Charge>,
    pub(super) at: Moment,
}

#[derive(Debug)]
enum Stage {
    /// May start from this time on.
    Wanted(Moment),
    Running,
    Loaded(Loaded),
}

#[derive(Debug)]
struct Slot {
    /// Weak, so that the cache keeps no deleted log open.
    partition: Weak<Partition>,
    work: Work,
    stage: Stage,
    /// Lower ones start first.
    turn: (Need, u64),
    /// When it got its turn.
    since: Moment,
    used: Moment,
    /// Its readers, and until when each of them needs it.
    claims: BTreeMap<u64, Moment>,
    /// The last error, and the pause after it.
    failure: Option<(String, u64)>,
}

impl Slot {
    fn is_claimed(&self, now: Moment) -> bool {
        self.claims.values().any(|until| now < *until)
    }

    /// Dropping it would free nothing, because a response holds its bytes.
    fn is_lent(&self) -> bool {
        matches!(&self.stage, Stage::Loaded(loaded) if Arc::strong_count(&loaded.charge) > 1)
    }

    fn is_spare(&self, now: Moment) -> bool {
        let Stage::Loaded(loaded) = &self.stage else {
            return false;
        };
        let is_kept = self.is_claimed(now) && now.millis_since(loaded.at) < CLAIM_MS;
        !self.is_lent() && !is_kept
    }
}

#[derive(Debug)]
pub(super) struct Slots {
    limits: CacheLimits,
    /// The blocks of an object's slots do not overlap.
    all: BTreeMap<Spot, Slot>,
    running: usize,
    /// The latest turn that has started, and that given to each connection.
    turn: u64,
    turns: BTreeMap<u64, u64>,
    reviewed: Moment,
    starved_since: Option<Moment>,
    /// Another load may be able to start.
    pub(super) has_news: bool,
    pub(super) is_idle: bool,
}

impl Slots {
    pub(super) fn new(limits: CacheLimits) -> Self {
        Self {
            limits,
            all: BTreeMap::new(),
            running: 0,
            turn: 0,
            turns: BTreeMap::new(),
            reviewed: Moment::default(),
            starved_since: None,
            has_news: false,
            is_idle: true,
        }
    }

    /// Claims a slot, which is created if need be.
    fn want(
        &mut self,
        reader: Reader<'_>,
        spot: Spot,
        work: Work,
        need: Need,
    ) -> Result<Loaded, Miss> {
        if self.all.len() >= SLOTS_MAX && !self.all.contains_key(&spot) {
            return Err(Miss::Unavailable(
                "too many reads wait for the store; try again".to_owned(),
            ));
        }
        let now = reader.now;
        let slot = self.all.entry(spot).or_insert_with(|| Slot {
            partition: Weak::new(),
            work,
            stage: Stage::Wanted(now),
            turn: (Need::Ahead, now.millis()),
            since: now,
            used: now,
            claims: BTreeMap::new(),
            failure: None,
        });
        // The replica may have been opened anew.
        (slot.partition, slot.used) = (Arc::downgrade(reader.partition), now);
        let claim = slot.claims.entry(reader.id).or_default();
        if let Stage::Loaded(loaded) = &slot.stage {
            *claim = now.plus_millis(match (&slot.work, need) {
                _ if reader.id >= JUMPS => 0,
                (Work::Blocks(..), Need::Now) => RETURN_MS,
                (Work::Blocks(..), Need::Ahead) => CLAIM_MS,
                _ => 0,
            });
            return Ok(loaded.clone());
        }
        self.has_news |= std::mem::replace(claim, now.plus_millis(CLAIM_MS)) <= now;
        if need < slot.turn.0 {
            let turn = self.turns.entry(reader.id).or_default();
            *turn = self.turn.max(*turn) + 1;
            (slot.turn, slot.since, self.has_news) = ((need, *turn), now, true);
        }
        let timeout = self.limits.timeout;
        let waited_ms = u128::from(now.millis_since(slot.since));
        if waited_ms < timeout.as_millis() {
            return Err(Miss::Loading);
        }
        Err(Miss::Unavailable(match (&slot.failure, &slot.stage) {
            (Some((error, _)), _) => error.clone(),
            (None, Stage::Running) => {
                format!("the store has not answered for {timeout:?}: see `highwater tier status`")
            }
            (None, _) => format!(
                "other reads from the store have kept this one waiting for {timeout:?}: see `highwater tier status`, or raise `tier.cache.bytes`"
            ),
        }))
    }

    pub(super) fn want_manifest(&mut self, reader: Reader<'_>) -> Miss {
        let spot = (reader.partition.key(), None, None);
        self.want(reader, spot, Work::Manifest, Need::Now)
            .err()
            .unwrap_or(Miss::Loading)
    }

    /// The slot whose blocks have an offset.
    fn covering(
        &self,
        reader: Reader<'_>,
        entry: &Entry,
        offset: Offset,
    ) -> Option<(Spot, Range<usize>)> {
        let at = |offset| (reader.partition.key(), entry.object(), Some(offset));
        let (spot, slot) = self.all.range(at(Offset::ZERO)..=at(offset)).next_back()?;
        match &slot.work {
            Work::Blocks(_, index, blocks) if offset < index.blocks[blocks.end - 1].end => {
                Some((*spot, blocks.clone()))
            }
            _ => None,
        }
    }

    pub(super) fn index(
        &mut self,
        reader: Reader<'_>,
        entry: &Entry,
        offset: Offset,
        need: Need,
    ) -> Result<Arc<Index>, Miss> {
        let spot = (reader.partition.key(), entry.object(), None);
        let mut of_object = self.all.range(spot..=(spot.0, spot.1, Some(offset)));
        if let Some((
            _,
            Slot {
                work: Work::Blocks(_, index, _),
                ..
            },
        )) = of_object.next_back()
        {
            let index = Arc::clone(index);
            if let Some(slot) = self.all.get_mut(&spot) {
                slot.claims.remove(&reader.id);
            }
            return Ok(index);
        }
        Ok(self.want(reader, spot, Work::Index(*entry), need)?.index)
    }

    /// The blocks of the slot for an offset. A new slot has one block, or up to `bytes`.
    fn plan(
        &self,
        reader: Reader<'_>,
        entry: &Entry,
        index: &Index,
        offset: Offset,
        bytes: u64,
    ) -> (Spot, Range<usize>) {
        if let Some(covering) = self.covering(reader, entry, offset) {
            return covering;
        }
        let at = |block: usize| {
            (
                reader.partition.key(),
                entry.object(),
                Some(index.blocks[block].first),
            )
        };
        let first = index.block_at(offset).unwrap_or(0);
        let stops = |next: &usize| {
            span(index, &(first..next + 1)) > bytes || self.all.contains_key(&at(*next))
        };
        let end = (first + 1..index.blocks.len()).find(stops);
        (at(first), first..end.unwrap_or(index.blocks.len()))
    }

    /// The index, and the batches in memory from the block that has an offset.
    pub(super) fn blocks(
        &mut self,
        reader: Reader<'_>,
        entry: &Entry,
        offset: Offset,
        load_bytes: u64,
    ) -> Result<(Arc<Index>, Bytes), Miss> {
        let index = self.index(reader, entry, offset, Need::Now)?;
        let (spot, blocks) = self.plan(reader, entry, &index, offset, load_bytes);
        let before = index.blocks[blocks.clone()]
            .iter()
            .take_while(|block| block.end <= offset);
        let skipped: usize = before.map(|block| block.length as usize).sum();
        let loaded = self.want(reader, spot, Work::Blocks(*entry, index, blocks), Need::Now)?;
        let lent = Lent {
            bytes: loaded.bytes.slice(skipped..),
            _charge: loaded.charge,
        };
        Ok((loaded.index, Bytes::from_owner(lent)))
    }

    /// Asks for the slot at an offset, if it has at most `left` bytes. Returns its end and its size.
    pub(super) fn ahead(
        &mut self,
        reader: Reader<'_>,
        entry: &Entry,
        offset: Offset,
        load_bytes: u64,
        left: u64,
    ) -> (Offset, u64) {
        let Ok(index) = self.index(reader, entry, offset, Need::Ahead) else {
            return (entry.end, entry.bytes);
        };
        let (spot, blocks) = self.plan(reader, entry, &index, offset, load_bytes);
        let (end, bytes) = (index.blocks[blocks.end - 1].end, span(&index, &blocks));
        let claim = self
            .all
            .get(&spot)
            .and_then(|slot| slot.claims.get(&reader.id));
        if bytes <= left && claim.is_none_or(|until| *until <= reader.now) {
            let _ = self.want(
                reader,
                spot,
                Work::Blocks(*entry, index, blocks),
                Need::Ahead,
            );
        }
        (end, bytes)
    }

    /// The reader has moved on from an offset.
    pub(super) fn release(&mut self, reader: Reader<'_>, entry: &Entry, offset: Offset) {
        if let Some((spot, ..)) = self.covering(reader, entry, offset)
            && let Some(slot) = self.all.get_mut(&spot)
        {
            slot.claims.insert(reader.id, Moment::default());
            self.has_news |= !self.is_idle;
        }
    }

    pub(super) fn is_held_up_by(&self, reader: u64, now: Moment) -> bool {
        self.starved_since
            .is_some_and(|since| now.millis_since(since) >= STARVED_MS)
            && self
                .all
                .values()
                .any(|slot| slot.is_lent() && slot.claims.contains_key(&reader))
    }

    /// If it is time, forgets what nobody asks for, and returns the partitions whose readers wait.
    pub(super) fn review(&mut self, now: Moment) -> Option<Vec<Arc<Partition>>> {
        if now.millis_since(self.reviewed) < REVIEW_MS {
            return None;
        }
        self.reviewed = now;
        self.turns.retain(|_, turn| *turn > self.turn);
        let mut waiting = Vec::new();
        self.all.retain(|_, slot| {
            if slot.is_lent() {
                return true;
            }
            slot.claims.retain(|_, until| now < *until);
            let (is_claimed, unused_ms) = (slot.is_claimed(now), now.millis_since(slot.used));
            if is_claimed && slot.turn.0 == Need::Now && !matches!(slot.stage, Stage::Loaded(_)) {
                waiting.extend(slot.partition.upgrade());
            }
            match slot.stage {
                // A reader that asks rarely must learn of a failure, too.
                Stage::Wanted(_) => {
                    is_claimed
                        || slot.failure.is_some()
                            && u128::from(unused_ms) < self.limits.timeout.as_millis()
                }
                Stage::Running => true,
                Stage::Loaded(_) => unused_ms < UNUSED_MS,
            }
        });
        waiting.dedup_by(|a, b| Arc::ptr_eq(a, b));
        Some(waiting)
    }

    /// Starts loads in their turns, as far as there is memory.
    pub(super) fn start(&mut self, used: &Arc<AtomicU64>, now: Moment) -> Vec<Load> {
        let (mut loads, mut due, mut spare) = (Vec::new(), Vec::new(), None);
        let starved_since = self.starved_since.take();
        if self.running >= self.limits.loads_max {
            return loads;
        }
        self.is_idle = self.running == 0;
        for (spot, slot) in &self.all {
            if let Stage::Wanted(from) = slot.stage
                && slot.is_claimed(now)
                && (slot.turn.0 == Need::Now || slot.failure.is_none())
            {
                self.is_idle = false;
                due.extend((from <= now).then(|| (slot.turn, *spot, slot.work.bytes())));
            }
        }
        due.sort_unstable();
        for ((need, turn), spot, bytes) in due {
            // Read-ahead leaves capacity for the first load of another reader.
            let reserved = if need == Need::Ahead {
                self.limits.loads_max / 4
            } else {
                0
            };
            if self.running + reserved >= self.limits.loads_max {
                break;
            }
            let bytes = bytes.max(self.limits.bytes / LOADED_MAX);
            while used.load(Ordering::Relaxed) > self.limits.bytes.saturating_sub(bytes) {
                let Some((_, oldest)) = spare.get_or_insert_with(|| self.spare(now)).pop() else {
                    let since = starved_since.filter(|_| loads.is_empty());
                    self.starved_since = (need == Need::Now).then_some(since.unwrap_or(now));
                    return loads;
                };
                self.all.remove(&oldest);
            }
            let Some(slot) = self.all.get_mut(&spot) else {
                continue;
            };
            let Some(partition) = slot.partition.upgrade() else {
                continue;
            };
            slot.stage = Stage::Running;
            self.running += 1;
            if need == Need::Now {
                self.turn = self.turn.max(turn);
            }
            used.fetch_add(bytes, Ordering::Relaxed);
            let charge = Charge {
                used: Arc::clone(used),
                bytes,
            };
            loads.push(Load {
                partition,
                spot,
                work: slot.work.clone(),
                charge,
            });
        }
        loads
    }

    /// The slots that may be evicted, the least recently used last.
    fn spare(&self, now: Moment) -> Vec<(Reverse<Moment>, Spot)> {
        let spare = self.all.iter().filter(|(_, slot)| slot.is_spare(now));
        let mut spare: Vec<_> = spare
            .map(|(spot, slot)| (Reverse(slot.used), *spot))
            .collect();
        spare.sort_unstable();
        spare
    }

    /// Ends a load. That of a manifest leaves nothing here.
    pub(super) fn finish(
        &mut self,
        spot: &Spot,
        loaded: Result<Option<Loaded>, TierError>,
        now: Moment,
    ) {
        self.running -= 1;
        let Some(slot) = self.all.get_mut(spot) else {
            return;
        };
        match loaded {
            Ok(None) => drop(self.all.remove(spot)),
            Ok(Some(loaded)) => {
                slot.stage = Stage::Loaded(loaded);
                // A reader that jumps may never come, and would then wait for its own claims to end.
                let kept_ms = RETURN_MS * u64::from(slot.turn.0 == Need::Now);
                for (_, until) in slot.claims.range_mut(JUMPS..) {
                    *until = now.plus_millis(kept_ms);
                }
            }
            Err(error) => {
                let pause = slot
                    .failure
                    .as_ref()
                    .map_or(PAUSE_MS.start, |(_, pause)| PAUSE_MS.end.min(2 * pause));
                slot.failure = Some((error.to_string(), pause));
                slot.stage = Stage::Wanted(now.plus_millis(pause));
                // Loads that fail slowly must not keep the first turns.
                if slot.turn.0 == Need::Now {
                    slot.turn.1 = self.turn + 2;
                }
                // A damaged block must not make those before it unreadable.
                if let Work::Blocks(_, _, blocks) = &mut slot.work {
                    blocks.end = blocks.start + 1;
                }
            }
        }
    }
}
