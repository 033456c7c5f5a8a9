//! The blocks of the store that a broker has in memory, for readers below the local log start.
//!
//! A read never waits. It notes what is missing, and the caller runs the loads that [`Cache::take_loads`] hands out.
//! A load belongs to no request: all readers of its blocks share it, and it wakes them when it ends.
//!
//! The first evicted record takes two GETs: one for the index of its piece, and one for its block. A new leader first loads the
//! manifest, with one GET for the head and one for each page, one after the other. A sequential reader gets up to 96 MiB of
//! read-ahead. The read-ahead of all readers shares half of `tier.cache.bytes`, so one reader needs a cache of 192 MiB for its full
//! speed.
//!
//! - `slots` what is in memory or wanted, whose turn it is, and what is evicted
//! - `streams` how far to read ahead

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::record_batch::Batches;
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::TierRead;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::TierError;
use crate::host::Host;
use crate::index::Index;
use crate::load::{load_blocks, load_index};
use crate::lookup::Searches;
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;
use crate::mutant::{Mutant, mutate};

mod slots;
mod streams;
#[cfg(test)]
mod tests;

pub use slots::waits::Waits;
use slots::{Loaded, Need, Slots, Spot, Work};
use streams::Streams;

/// The read-ahead of one reader grows to this many full loads. Only some are in flight: loads end out of order, and those that
/// have ended wait for the reader.
const LOADS_AHEAD_MAX: u64 = 12;

/// A short read-ahead is divided into this many loads, so that they overlap.
const LOADS_AHEAD_MIN: u64 = 5;

/// Most pieces and loads that one read looks ahead. Pieces of slow partitions are small.
const STEPS_AHEAD: usize = 32;

/// The limits of a [`Cache`].
#[derive(Debug, Clone, Copy)]
pub struct CacheLimits {
    /// Memory for blocks and indexes, with the loads in flight and the blocks that responses hold. A larger block is
    /// loaded when the cache holds nothing else.
    pub bytes: u64,
    /// Most bytes of one load with several blocks.
    pub load_bytes: u64,
    /// Most loads in flight.
    pub loads_max: usize,
    /// How long a load may wait, hang or fail before its readers get an error.
    pub timeout: Duration,
}

/// The read-ahead of one read.
#[derive(Debug, Clone, Copy)]
struct Window {
    bytes: u64,
    /// Most bytes of one load with several blocks.
    load_bytes: u64,
    /// Whether it asks for the index of the piece after it. Otherwise no load starts for a round trip when it gets there.
    wants_next_index: bool,
}

impl Window {
    fn new(allowed_bytes: u64, limits: CacheLimits) -> Self {
        let load_bytes = limits.load_bytes.min(allowed_bytes / LOADS_AHEAD_MIN);
        Self {
            bytes: allowed_bytes.min(LOADS_AHEAD_MAX * limits.load_bytes),
            load_bytes,
            wants_next_index: load_bytes == limits.load_bytes,
        }
    }
}

/// The cache of one broker.
#[derive(Debug)]
pub struct Cache {
    limits: CacheLimits,
    /// The sum of all [`Charge`]s.
    used: Arc<AtomicU64>,
    slots: Mutex<Slots>,
    streams: Mutex<Streams>,
    pub(crate) searches: Mutex<Searches>,
    wanted: Notify,
}

/// Who reads which partition, and when.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The partition.
    pub partition: &'a Arc<Partition>,
    /// The connection. Connections take turns at loading.
    pub id: u64,
    /// The time.
    pub now: Moment,
}

/// Why there is no result yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Miss {
    /// Ask again after the next load.
    Loading,
    /// The same, but the client has waited long enough to be told why.
    Unavailable(String),
}

impl From<Miss> for ApiError {
    fn from(miss: Miss) -> Self {
        let message = match miss {
            Miss::Loading => "the records have not arrived from the store yet: try again, or see `highwater tier status`".to_owned(),
            Miss::Unavailable(message) => message,
        };
        let code = ErrorCode::TierUnavailable;
        Self { code, message }
    }
}

/// A request to the store, with its memory. It must be passed to [`Cache::load`].
#[derive(Debug)]
pub struct Load {
    partition: Arc<Partition>,
    spot: Spot,
    work: Work,
    charge: Charge,
}

impl Load {
    /// Its partition.
    #[must_use]
    pub fn key(&self) -> Key {
        self.partition.key()
    }
}

/// Memory that counts against the limit until this is dropped.
#[derive(Debug)]
struct Charge {
    used: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Loaded blocks, on loan to a response. Any slice of them keeps all of their memory.
struct Lent {
    bytes: Bytes,
    _charge: Arc<Charge>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Cache {
    /// An empty cache.
    #[must_use]
    pub fn new(limits: CacheLimits) -> Self {
        Self {
            limits,
            used: Arc::default(),
            slots: Mutex::new(Slots::new(limits)),
            streams: Mutex::default(),
            searches: Mutex::default(),
            wanted: Notify::new(),
        }
    }

    /// The memory in use.
    pub fn bytes(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Whole batches from the one that contains `offset`: at least one, and otherwise up to `bytes_max`.
    pub fn read(
        &self,
        manifests: &Manifests,
        partition: &Arc<Partition>,
        offset: Offset,
        bytes_max: usize,
        reader: u64,
        now: Moment,
    ) -> TierRead {
        let reader = Reader {
            partition,
            id: reader,
            now,
        };
        match self.try_read(manifests, reader, offset, bytes_max) {
            Ok(records) => records,
            Err(Miss::Loading) => TierRead::Loading,
            Err(Miss::Unavailable(message)) => TierRead::Unavailable(message),
        }
    }

    fn try_read(
        &self,
        manifests: &Manifests,
        reader: Reader<'_>,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<TierRead, Miss> {
        let manifest = self.manifest(manifests, reader)?;
        let entry = entry_at(&manifest, offset)?;
        if entry.piece.is_none() {
            let (records, next) = entry.filler(offset);
            return Ok(TierRead::Records {
                records,
                next,
                empty_until: Some(next),
                aborted: Vec::new(),
            });
        }
        // The other half is for the blocks that readers wait for, and those in responses.
        let (before, ahead) = self
            .streams
            .lock()
            .arrive(reader, offset, self.limits.bytes / 2);
        let window = Window::new(ahead, self.limits);
        let (index, bytes) = self.with_slots(|slots| {
            if let Some(before) = before
                && let Ok(entry) = entry_at(&manifest, before)
            {
                slots.release(reader, entry, before);
            }
            let found = slots.blocks(reader, entry, offset, window.load_bytes);
            read_ahead(slots, reader, &manifest, offset, window);
            found
        })?;
        let (range, next, empty_until) = cut(&bytes, offset, bytes_max);
        self.streams
            .lock()
            .serve(reader, offset..next, range.len() as u64);
        let aborted = mutate!(index.aborted_in(offset..next), TierHidesAborted => Vec::new());
        Ok(TierRead::Records {
            records: bytes.slice(range),
            next,
            empty_until,
            aborted,
        })
    }

    pub(crate) fn manifest(
        &self,
        manifests: &Manifests,
        reader: Reader<'_>,
    ) -> Result<Arc<Manifest>, Miss> {
        let cached = manifests.cached(reader.partition);
        cached.ok_or_else(|| self.with_slots(|slots| slots.want_manifest(reader)))
    }

    /// The index of the piece that has an offset.
    pub(crate) fn index(
        &self,
        reader: Reader<'_>,
        entry: &Entry,
        offset: Offset,
    ) -> Result<Arc<Index>, Miss> {
        self.with_slots(|slots| slots.index(reader, entry, offset, Need::Now))
    }

    /// The index, and the batches in memory from the block that has an offset. The reader does not come back for more.
    pub(crate) fn glance(
        &self,
        reader: Reader<'_>,
        entry: &Entry,
        offset: Offset,
    ) -> Result<(Arc<Index>, Bytes), Miss> {
        self.with_slots(|slots| {
            let found = slots.blocks(reader, entry, offset, 0)?;
            slots.release(reader, entry, offset);
            Ok(found)
        })
    }

    fn with_slots<T>(&self, work: impl FnOnce(&mut Slots) -> T) -> T {
        let mut slots = self.slots.lock();
        let result = work(&mut slots);
        if std::mem::take(&mut slots.has_news) {
            self.wanted.notify_one();
        }
        result
    }

    /// Waits until a read may have made a load possible.
    ///
    /// Cancel safety: no read is missed.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Whether no load is wanted or in flight, as of the last [`Self::take_loads`].
    pub fn is_idle(&self) -> bool {
        self.slots.lock().is_idle
    }

    /// Whether loads have waited for memory for a while, and responses to this reader may hold some of it.
    pub fn is_held_up_by(&self, reader: u64, now: Moment) -> bool {
        self.bytes() > 0 && self.slots.lock().is_held_up_by(reader, now)
    }

    /// The loads to start now. Call it after [`Self::wanted`], after each load, and as time passes.
    pub fn take_loads(&self, now: Moment) -> Vec<Load> {
        let mut slots = self.slots.lock();
        let waiting = slots.review(now);
        let loads = slots.start(&self.used, now);
        drop(slots);
        if let Some(waiting) = waiting {
            self.streams.lock().expire(now);
            self.searches.lock().expire(now);
            for partition in waiting {
                partition.wake_readers();
            }
        }
        loads
    }

    /// Runs a load, and wakes its readers.
    ///
    /// # Errors
    /// The store fails, or an object is lost. The load is repeated for as long as readers ask for it.
    pub async fn load(
        &self,
        host: &impl Host,
        manifests: &Manifests,
        load: Load,
    ) -> Result<(), TierError> {
        let key = load.key();
        let loaded = match &load.work {
            Work::Manifest => manifests.get(host, &load.partition).await.map(|_| None),
            Work::Index(entry) => {
                let index = load_index(host, key, entry).await;
                index.map(|index| Some((Arc::new(index), Bytes::new())))
            }
            Work::Blocks(entry, index, blocks) => {
                let bytes = load_blocks(host, key, entry, &index.blocks[blocks.clone()]).await;
                bytes.map(|bytes| Some((Arc::clone(index), bytes)))
            }
        };
        // A piece that was merged or trimmed meanwhile may have been swept. That is not damage.
        let loaded = loaded.map_err(|error| match &load.work {
            Work::Index(entry) | Work::Blocks(entry, ..)
                if !is_current(manifests, &load.partition, entry) =>
            {
                TierError::overtaken()
            }
            _ => error,
        });
        let outcome = loaded.as_ref().map(|_| ()).map_err(TierError::clone);
        let (charge, at) = (Arc::new(load.charge), host.moment());
        let loaded = loaded.map(|loaded| {
            loaded.map(|(index, bytes)| Loaded {
                index,
                bytes,
                charge,
                at,
            })
        });
        self.slots.lock().finish(&load.spot, loaded, at);
        load.partition.wake_readers();
        outcome
    }
}

fn is_current(manifests: &Manifests, partition: &Partition, entry: &Entry) -> bool {
    let has_it =
        |manifest: Arc<Manifest>| manifest.entries.iter().any(|one| one.piece == entry.piece);
    partition.log_start() < entry.end && manifests.cached(partition).is_some_and(has_it)
}

pub(crate) fn entry_at(manifest: &Manifest, offset: Offset) -> Result<&Entry, Miss> {
    let entry = manifest.entries_from(offset).first();
    entry.filter(|entry| entry.first <= offset).ok_or_else(|| {
        Miss::Unavailable(format!("the manifest in the store lacks offset {offset}: if this lasts, run `highwater tier status`"))
    })
}

/// Asks for the evicted blocks in a window from an offset on.
fn read_ahead(
    slots: &mut Slots,
    reader: Reader<'_>,
    manifest: &Manifest,
    mut offset: Offset,
    window: Window,
) {
    let local_start = reader.partition.log().log_start();
    let evicted_piece = |offset: Offset| {
        let entry = manifest.entry_at(offset);
        entry.filter(|entry| entry.piece.is_some() && offset < local_start)
    };
    let (mut left, mut piece_end) = (window.bytes, offset);
    for _ in 0..STEPS_AHEAD {
        let Some(entry) = evicted_piece(offset).filter(|_| left > 0) else {
            break;
        };
        let (next, taken) = slots.ahead(reader, entry, offset, window.load_bytes, left);
        (offset, left) = (next, left.saturating_sub(taken));
        piece_end = entry.end;
    }
    if window.wants_next_index
        && let Some(entry) = evicted_piece(piece_end)
    {
        let _ = slots.index(reader, entry, piece_end, Need::Ahead);
    }
}

/// The part of verified batches that a read returns, the offset after it, and that after its leading empty batches.
fn cut(bytes: &[u8], offset: Offset, bytes_max: usize) -> (Range<usize>, Offset, Option<Offset>) {
    let (mut range, mut next, mut empty_until) = (0..0, offset, None);
    let mut has_records = false;
    for (header, batch) in Batches::new(bytes).flatten() {
        if !range.is_empty() && range.len() + batch.len() > bytes_max {
            break;
        }
        range.end += batch.len();
        if header.next_offset() <= offset {
            range.start = range.end;
            continue;
        }
        next = header.next_offset();
        has_records |= header.record_count > 0;
        if !has_records {
            empty_until = Some(next);
        }
    }
    (range, next, empty_until)
}
