//! Where the aborted transactions of a log are found: those of sealed segments in their `.aborted` files, the others in
//! memory and in producer snapshots.
//!
//! The seal has length and checksum of the file. If it is lost or damaged, the entries are read from the batches again,
//! from the last producer snapshot before the segment, and the file is written again.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_protocol::ids::Offset;

use crate::disk::Disk;
use crate::error::{IoError, ReadError};
use crate::layout::SegmentFileKind;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::producer_snapshot;
use crate::producer_tracking::{Rebuilt, rebuild};
use crate::seal::Seal;
use crate::segment::Segment;
use crate::small_file;
use crate::transactions::{AbortedTransaction, Overlap};

/// Aborted transactions of a segment.
pub(crate) type Aborted = Arc<[AbortedTransaction]>;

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

impl Log {
    /// The aborted transactions with records in a range before the last stable offset, in the order of their first
    /// offsets.
    ///
    /// # Errors
    /// The log is offline, or a segment cannot be read.
    pub fn aborted_transactions(
        &self,
        range: Range<Offset>,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.check_online()?;
        loop {
            let segments = self.segment_list();
            if let Some(found) = self.aborted_listed(&segments, range.clone())? {
                return Ok(found);
            }
        }
    }

    /// The same according to the given segments; `None` if one of them was compacted or removed since the list was read.
    pub(crate) fn aborted_listed(
        &self,
        segments: &[Arc<Segment>],
        range: Range<Offset>,
    ) -> Result<Option<Vec<AbortedTransaction>>, ReadError> {
        if range.is_empty() || !self.transactions.is_used() {
            return Ok(Some(Vec::new()));
        }
        // In this order: when a segment is sealed in the meantime, its entries are here or in its file, or in both.
        let mut found = Overlap::of(range);
        self.transactions.find_aborted(&mut found);
        let first = segments.partition_point(|segment| segment.end() <= found.range.start);
        found.is_complete = false;
        for segment in &segments[first..] {
            // A segment that is not sealed is followed by none that is, except after a lost seal.
            let Some(seal) = segment.seal() else { continue };
            if seal.aborted_bytes > 0 {
                match self.load_aborted(segment, &seal) {
                    Ok(aborted) => {
                        let from = found.range.start;
                        let first = aborted.partition_point(|one| one.marker < from);
                        found.look_at(&aborted[first..]);
                        self.repair_if_needed(segment);
                    }
                    Err(_) if segment.is_gone() => return Ok(None),
                    Err(error) => return Err(self.on_failed_read(error)),
                }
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

    /// The aborted transactions of a sealed segment.
    fn load_aborted(&self, segment: &Arc<Segment>, seal: &Seal) -> Result<Aborted, ReadError> {
        if let Some(loaded) = segment.aborted() {
            return Ok(loaded);
        }
        segment.check_may_wait()?;
        let disk = self.shared.disk();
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
                let saved = producer_snapshot::list(disk, &self.dir)?;
                scan_aborted(disk, &self.dir, &self.segment_list(), &saved, segment)?.into()
            }
        };
        segment.set_aborted(Some(Arc::clone(&aborted)));
        self.shared.maps.on_mapped(segment);
        Ok(aborted)
    }

    /// The aborted transactions of any segment.
    pub(crate) fn aborted_of(&self, segment: &Arc<Segment>) -> Result<Aborted, ReadError> {
        let offsets = segment.base..segment.end();
        match segment.seal() {
            Some(seal) if seal.aborted_bytes == 0 => Ok(Aborted::default()),
            Some(seal) => self.load_aborted(segment, &seal),
            None => Ok(mutate!(
                self.transactions.aborted(offsets).into(),
                SealForgetsAborted => Aborted::default()
            )),
        }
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
