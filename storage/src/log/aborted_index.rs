//! Where the aborted transactions of a log are found: those of sealed segments in their `.aborted` files, the others in
//! memory and in producer snapshots.
//!
//! The seal has length and checksum of the file. If it is lost or damaged, the entries are read from the batches again,
//! from the last producer snapshot before the segment, and the file is written again.

use crate::log::read_damage;
use crate::log::segments::index_of;
use crate::recovery::repair;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use highwater_protocol::ids::Offset;

use crate::data_dir::layout::SegmentFileKind;
use crate::error::{IoError, ReadError};
use crate::io::disk::Disk;
use crate::io::small_file;
use crate::log::Log;
use crate::log::transactions::{AbortedTransaction, Overlap};
use crate::mutant::{Mutant, mutate};
use crate::producer::snapshot as producer_snapshot;
use crate::producer::tracking::{Rebuilt, rebuild};
use crate::segment::Segment;
use crate::segment::seal::Seal;

/// Aborted transactions of a segment.
pub(crate) type Aborted = Arc<[AbortedTransaction]>;

/// Which sealed segments of a log may have aborted transactions. Where these are rare, each read would otherwise look at all later
/// segments.
///
/// It has offsets and not segments, so that it outlasts a compaction, which never adds a marker.
#[derive(Debug, Default)]
pub(crate) struct AbortedPlaces {
    /// The offsets of the segments before `next` that had any, in order.
    offsets: Vec<Range<Offset>>,
    /// The first segment that is not covered, and its base. The offsets hold for as long as it is listed, because a truncation
    /// before it removes it.
    next: (Offset, Weak<Segment>),
}

impl AbortedPlaces {
    /// Covers the sealed segments before the last one. Returns the index of the first other one.
    fn extend(&mut self, list: &[Arc<Segment>]) -> usize {
        let known = index_of(list, self.next.0, self.next.1.as_ptr());
        if known.is_none() {
            self.offsets.clear();
        }
        let mut next = known.unwrap_or(0);
        while next + 1 < list.len()
            && let Some(seal) = list[next].seal()
        {
            if seal.aborted_bytes > 0 {
                self.offsets.push(seal.base_offset..seal.end_offset);
            }
            next += 1;
        }
        self.next = (list[next].base, Arc::downgrade(&list[next]));
        let trimmed = self.offsets.partition_point(|one| one.end <= list[0].base);
        self.offsets.drain(..trimmed);
        next
    }
}

/// Reads the aborted transactions of a segment from the batches; `saved` has the offsets of all producer snapshots.
fn scan_aborted(
    disk: &dyn Disk,
    dir: &Path,
    segments: &[Arc<Segment>],
    saved: &[Offset],
    segment: &Segment,
) -> Result<Vec<AbortedTransaction>, ReadError> {
    let older = saved.partition_point(|at| *at <= segment.base);
    let rebuilt = rebuild(disk, dir, segments, &saved[..older], segment.end())?;
    let mut aborted = rebuilt.transactions.unwrap_or_default().aborted;
    aborted.retain(|one| one.marker >= segment.base);
    Ok(aborted)
}

/// Keeps the aborted transactions whose markers are in segments without a seal. If the snapshot on which the state is
/// based lacks some, because a segment has lost its seal since, they are read again.
pub(crate) fn keep_unsealed(
    disk: &dyn Disk,
    dir: &Path,
    segments: &[Arc<Segment>],
    saved: &[Offset],
    rebuilt: &mut Rebuilt,
) -> Result<(), ReadError> {
    let Some(transactions) = &mut rebuilt.transactions else {
        return Ok(());
    };
    let found = std::mem::take(&mut transactions.aborted);
    for segment in segments.iter().filter(|segment| !segment.is_sealed()) {
        // The snapshot may have transactions whose markers were compacted away since.
        if segment.base < transactions.complete_from || segment.generation > 0 {
            let aborted = scan_aborted(disk, dir, segments, saved, segment)?;
            transactions.aborted.extend(aborted);
        } else {
            let range = segment.base..segment.end();
            let is_here = |one: &&AbortedTransaction| range.contains(&one.marker);
            transactions.aborted.extend(found.iter().filter(is_here));
        }
    }
    Ok(())
}

/// The aborted transactions with records in a range before the last stable offset, in the order of their first
/// offsets.
///
/// # Errors
/// The log is offline, or a segment cannot be read.
pub fn aborted_transactions(
    log: &Log,
    range: Range<Offset>,
) -> Result<Vec<AbortedTransaction>, ReadError> {
    log.check_online()?;
    loop {
        let segments = log.segments.list();
        if let Some(found) = aborted_listed(log, &segments, range.clone())? {
            return Ok(found);
        }
    }
}

/// The same according to the given segments; `None` if one of them was compacted or removed since the list was read.
pub(crate) fn aborted_listed(
    log: &Log,
    segments: &[Arc<Segment>],
    range: Range<Offset>,
) -> Result<Option<Vec<AbortedTransaction>>, ReadError> {
    if range.is_empty() || !log.transactions.is_used() {
        return Ok(Some(Vec::new()));
    }
    // In this order: when a segment is sealed in the meantime, its entries are here or in its file, or in both.
    let mut found = Overlap::of(range);
    log.transactions.find_aborted(&mut found);
    let mut next = segments.partition_point(|segment| segment.end() <= found.range.start);
    found.is_complete = false;
    while let Some(segment) = segments.get(next) {
        next += 1;
        // A segment that is not sealed is followed by none that is, except after a lost seal.
        let Some(seal) = segment.seal() else { continue };
        if seal.aborted_bytes == 0 {
            next = skip_without_aborted(log, segments, next);
            continue;
        }
        match load_aborted(log, segment, &seal) {
            Ok(aborted) => {
                let from = found.range.start;
                let first = aborted.partition_point(|one| one.marker < from);
                found.look_at(&aborted[first..]);
                repair::queue_if_needed(log, segment);
            }
            Err(_) if segment.is_gone() => return Ok(None),
            Err(error) => return Err(read_damage::on_failed_read(log, error)),
        }
        if found.is_complete {
            break;
        }
    }
    let mut found = found.found;
    found.sort_unstable_by_key(|one| (one.first, one.marker));
    found.dedup();
    Ok(Some(found))
}

/// The index of the first segment from `from` on that may have aborted transactions.
fn skip_without_aborted(log: &Log, segments: &[Arc<Segment>], from: usize) -> usize {
    if from + 1 >= segments.len() {
        return from;
    }
    let mut places = log.aborted_places.lock();
    // The places may be those of a newer list, which lacks markers whose records this one still has.
    if !log.segments.is_current(segments) {
        return from;
    }
    let uncovered = places.extend(segments);
    let offsets = &places.offsets;
    let place = offsets.get(offsets.partition_point(|one| one.end <= segments[from].base));
    let found = place.map_or(uncovered, |place| {
        segments.partition_point(|segment| segment.end() <= place.start)
    });
    found.max(from)
}

/// The aborted transactions of a sealed segment.
fn load_aborted(log: &Log, segment: &Arc<Segment>, seal: &Seal) -> Result<Aborted, ReadError> {
    if let Some(loaded) = segment.aborted() {
        return Ok(loaded);
    }
    segment.check_may_wait()?;
    let disk = log.shared.disk();
    let path = segment.path(SegmentFileKind::Aborted);
    let bytes = match small_file::read_all(disk, &path) {
        Err(error) if error.is_transient() => return Err(error.into()),
        read => read.ok().flatten().unwrap_or_default(),
    };
    let is_whole = fits_seal(&bytes, seal);
    let aborted: Aborted = match AbortedTransaction::decode(&bytes).filter(|_| is_whole) {
        Some(entries) => entries.into(),
        None if segment.is_gone() => {
            return Err(IoError::on("open", &path)(std::io::ErrorKind::NotFound.into()).into());
        }
        None => {
            tracing::warn!(path = %path.display(), "the list of aborted transactions does not fit its seal; reading the batches");
            segment.needs_repair.store(true, Ordering::Relaxed);
            let saved = producer_snapshot::list(disk, &log.dir)?;
            scan_aborted(disk, &log.dir, &log.segments.list(), &saved, segment)?.into()
        }
    };
    segment.set_aborted(Some(Arc::clone(&aborted)));
    log.shared.maps.on_mapped(segment);
    Ok(aborted)
}

/// The aborted transactions of any segment.
pub(crate) fn aborted_of(log: &Log, segment: &Arc<Segment>) -> Result<Aborted, ReadError> {
    let offsets = segment.base..segment.end();
    match segment.seal() {
        Some(seal) if seal.aborted_bytes == 0 => Ok(Aborted::default()),
        Some(seal) => load_aborted(log, segment, &seal),
        None => Ok(mutate!(
            log.transactions.aborted(offsets).into(),
            SealForgetsAborted => Aborted::default()
        )),
    }
}

/// Whether these are the bytes of the list that a seal describes.
pub(crate) fn fits_seal(bytes: &[u8], seal: &Seal) -> bool {
    bytes.len() == seal.aborted_bytes as usize && crc32fast::hash(bytes) == seal.aborted_crc
}

/// Writes the aborted transactions of a segment that is about to be sealed. Returns length and checksum for the seal.
pub(crate) fn write_aborted(
    disk: &dyn Disk,
    path: &Path,
    aborted: &[AbortedTransaction],
) -> Result<(u32, u32), IoError> {
    if aborted.is_empty() {
        return Ok((0, 0));
    }
    let bytes = AbortedTransaction::encode(aborted);
    small_file::replace_unsynced_name(disk, path, &bytes)?;
    let length =
        u32::try_from(bytes.len()).expect("a segment has a bounded number of transactions");
    Ok((length, crc32fast::hash(&bytes)))
}
