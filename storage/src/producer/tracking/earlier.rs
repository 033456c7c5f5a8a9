//! The producers at an earlier offset than the log end, for a replica that resumes there.
//!
//! A tiered log has a snapshot at its start, so the state at every later offset is complete. It also keeps those from the end of
//! the tier on, so only a few headers must be read.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_protocol::ids::Offset;
use parking_lot::Mutex;

use super::rebuild::{replay, saved_state, state_of};
use crate::error::{ReadError, StorageError};
use crate::io::small_file::SmallFileError;
use crate::log::read::segment_of;
use crate::log::read_damage;
use crate::log::transactions::SavedTransactions;
use crate::log::{Log, SyncState};
use crate::producer::snapshot::{self as producer_snapshot, ProducerSnapshot};
use crate::producer::state::Producers;
use crate::producer::tracking::snapshots;
use crate::segment::Segment;

/// A state is saved if this fraction of the bytes between two snapshots was read for it: other replicas will ask, too.
const WORTH_SAVING_DIVISOR: u64 = 16;

/// The producers and open transactions of an empty log that begins at an offset; see [`Log::resume_at`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducersAt(pub(crate) ProducerSnapshot);

impl ProducersAt {
    fn new(offset: Offset, producers: Producers, has_transactions: bool) -> Self {
        Self(ProducerSnapshot {
            offset,
            segment: offset,
            position: 0,
            producers,
            transactions: has_transactions.then(|| SavedTransactions {
                complete_from: offset,
                ..SavedTransactions::default()
            }),
        })
    }

    /// No producers.
    #[must_use]
    pub fn none(offset: Offset) -> Self {
        Self::new(offset, Producers::default(), false)
    }

    pub(crate) fn is_none(&self) -> bool {
        self.0.producers.is_empty() && self.0.transactions.is_none()
    }

    /// Where the log begins.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.0.offset
    }

    /// The same producers at another offset; `None` if one of them has a batch there or later.
    #[must_use]
    pub fn moved_to(self, offset: Offset) -> Option<Self> {
        let known = self.0.producers.sorted();
        let fits = known.iter().all(|(_, one)| one.last_offset < offset);
        fits.then(|| Self::new(offset, self.0.producers, self.0.transactions.is_some()))
    }

    /// The bytes of a producer snapshot.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    /// Decodes a producer snapshot.
    ///
    /// # Errors
    /// The bytes are damaged, or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let found = ProducerSnapshot::decode(bytes)?;
        Ok(Self::new(
            found.offset,
            found.producers,
            found.transactions.is_some(),
        ))
    }
}

/// What a tiered log knows besides its snapshot files.
#[derive(Debug, Default)]
pub(crate) struct Earlier {
    tier_end: AtomicU64,
    /// The snapshot at the log start, while the disk has no space for it. Changed under the lock of syncs.
    pub(crate) unsaved: Mutex<Option<ProducerSnapshot>>,
}

/// A state that was read without the lock of syncs.
pub(crate) struct Derived {
    snapshot: ProducerSnapshot,
    scanned_bytes: u64,
    /// It is valid as long as the count of truncations has this value.
    truncations: u64,
}

/// Tells a tiered log where the tier ends, which is where replicas resume.
pub fn set_tier_end(log: &Log, end: Offset) {
    log.earlier.tier_end.store(end.get(), Ordering::Relaxed);
}

/// The producers before the batch that contains `offset`, which must not be past the high watermark. Also returns the
/// bytes of the batches whose headers were read. Blocks while the disk works.
///
/// # Errors
/// The offset is outside of the log; the log is offline; the disk fails or bytes are damaged.
pub fn producers_at(log: &Log, offset: Offset) -> Result<(ProducersAt, u64), ReadError> {
    let derived = derive_producers(log, offset);
    let Some(derived) = derived.map_err(|error| read_damage::on_failed_read(log, error))? else {
        return Ok((ProducersAt::none(offset), 0));
    };
    let Derived {
        snapshot,
        scanned_bytes,
        truncations,
    } = derived;
    if scanned_bytes > log.shared.options.producer_snapshot_bytes / WORTH_SAVING_DIVISOR {
        let _sync = log.lock_sync();
        log.check_online()?;
        if truncations == log.offsets.truncations()
            && (log.log_start()..=log.offsets.synced()).contains(&snapshot.offset)
            && let Err(error) = snapshot.write(log.shared.disk(), &log.dir)
        {
            let error = log.failed(error);
            tracing::debug!(log = %log.dir.display(), %error, "cannot save earlier producers");
        }
    }
    let has_transactions = snapshot.transactions.is_some();
    Ok((
        ProducersAt::new(offset, snapshot.producers, has_transactions),
        scanned_bytes,
    ))
}

/// `None`: the log knows no producers.
fn derive_producers(log: &Log, offset: Offset) -> Result<Option<Derived>, ReadError> {
    loop {
        log.check_online()?;
        let truncations = log.offsets.truncations();
        let end = log.end();
        let segments = log.segments.list();
        let start = log.log_start();
        if offset < start || offset > end {
            return Err(ReadError::OutOfRange {
                requested: offset,
                start,
                end,
            });
        }
        if !snapshots::may_have_producers(log) {
            return Ok(None);
        }
        let derived = derive_listed(log, &segments, offset, truncations);
        // A trim may have removed the snapshot that the state had to begin with.
        if start == log.log_start()
            && truncations == log.offsets.truncations()
            && !segments.iter().any(|segment| segment.is_gone())
        {
            return derived.map(Some);
        }
    }
}

fn derive_listed(
    log: &Log,
    segments: &[Arc<Segment>],
    mut offset: Offset,
    truncations: u64,
) -> Result<Derived, ReadError> {
    let (mut base, mut position) = (offset, 0);
    if let Some(segment) = segment_of(segments, offset).filter(|one| one.base < offset) {
        (base, position) = (segment.base, segment.log_bytes());
        if let Some(batch) = log.find_batch(segment, &log.map_of(segment)?, offset, position)? {
            (offset, position) = (batch.header.base_offset, batch.position);
        }
    }
    let disk = log.shared.disk();
    // Before the listing, which has it once it is gone from here.
    let unsaved = log.earlier.unsaved.lock().clone();
    let saved = producer_snapshot::list(disk, &log.dir)?;
    let mut from = saved_state(disk, &log.dir, segments, &saved, offset)?;
    if let Some(unsaved) =
        unsaved.filter(|one| one.offset <= offset && from.0.snapshot < Some(one.offset))
    {
        from = state_of(unsaved);
    }
    let mut rebuilt = match from {
        (rebuilt, point) if point.offset == offset => rebuilt,
        from => replay(disk, segments, from, offset)?,
    };
    if let Some(transactions) = &mut rebuilt.transactions {
        // The markers before the offset are committed, and sealed segments have their own lists.
        transactions.decided.clear();
        let unsealed = segments.iter().find(|segment| !segment.is_sealed());
        let unsealed = unsealed.map_or(offset, |first| first.base.min(offset));
        transactions.aborted.retain(|one| one.marker >= unsealed);
        transactions.complete_from = transactions.complete_from.max(unsealed);
    }
    let snapshot = ProducerSnapshot {
        offset,
        segment: base,
        position,
        producers: rebuilt.producers,
        transactions: rebuilt.transactions,
    };
    Ok(Derived {
        snapshot,
        scanned_bytes: rebuilt.scanned_bytes,
        truncations,
    })
}

/// The snapshot that a tiered log lacks for starting at `to`. That may take long, so syncs must not wait for it.
pub(crate) fn producers_for_start(log: &Log, to: Offset) -> Result<Option<Derived>, StorageError> {
    let is_tiered = log.writer.lock().options.is_tiered;
    if !is_tiered || to <= log.log_start() {
        return Ok(None);
    }
    match derive_producers(log, to) {
        Ok(derived) => Ok(derived.filter(|derived| derived.scanned_bytes > 0)),
        // The trim itself deals with these.
        Err(ReadError::OutOfRange { .. } | ReadError::Offline(_)) => Ok(None),
        Err(ReadError::Io(error)) if error.is_transient() => Err(error.into()),
        // Damage among the records that are about to go must not cost the others.
        Err(error) => {
            tracing::warn!(log = %log.dir.display(), %error, "cannot read the producers at the new log start");
            Ok(None)
        }
    }
}

/// Writes the snapshot at the log start: a new one, whose batches are synced, or one that found no space before.
pub(crate) fn save_start_producers(
    log: &Log,
    _sync: &SyncState,
    new: Option<Derived>,
) -> Result<(), StorageError> {
    let mut unsaved = log.earlier.unsaved.lock();
    if let Some(new) = new.filter(|new| new.truncations == log.offsets.truncations()) {
        *unsaved = Some(new.snapshot);
    }
    match unsaved
        .as_ref()
        .map(|one| one.write(log.shared.disk(), &log.dir))
    {
        // Trimming frees space, so it must not need any.
        Some(Err(error)) if error.is_transient() => {}
        Some(Err(error)) => return Err(log.failed(error)),
        Some(Ok(())) | None => *unsaved = None,
    }
    Ok(())
}

/// Which of these sorted snapshots stay although there are newer ones. Eviction ends at the base of a segment.
pub(super) fn kept_snapshots(log: &Log, saved: &[Offset]) -> impl Fn(Offset) -> bool + use<> {
    let is_tiered = log.writer.lock().options.is_tiered;
    let floor = |offset: Offset| saved.iter().copied().rfind(|at| *at <= offset);
    let of_start = floor(log.log_start());
    let of_tier = floor(Offset::new(log.earlier.tier_end.load(Ordering::Relaxed)));
    let segments = log.segments.list();
    move |at| {
        let is_base = || segment_of(&segments, at).is_some_and(|segment| segment.base == at);
        is_tiered && (Some(at) == of_start || Some(at) >= of_tier || is_base())
    }
}
