//! The segments of a log, in the order of their offsets.
//!
//! Invariants: each segment begins where the one before it ends, and the last one ends at the log end. The list changes only
//! under the log's lock `writer`. Readers work on a snapshot of it, which a change copies only while somebody has it.

use std::ops::Range;
use std::sync::Arc;

use highwater_protocol::ids::Offset;
use parking_lot::RwLock;

use crate::log::sealed_sum::SealedSum;
use crate::segment::Segment;
use crate::segment::seal::Seal;

/// The segments of one moment.
pub(crate) type SegmentList = Arc<Vec<Arc<Segment>>>;

#[derive(Debug)]
pub(crate) struct Segments {
    list: RwLock<SegmentList>,
    log_bytes: SealedSum,
    disk_bytes: SealedSum,
}

impl Segments {
    pub(crate) fn new(list: Vec<Arc<Segment>>) -> Self {
        Self {
            list: RwLock::new(Arc::new(list)),
            log_bytes: SealedSum::default(),
            disk_bytes: SealedSum::default(),
        }
    }

    pub(crate) fn list(&self) -> SegmentList {
        Arc::clone(&self.list.read())
    }

    /// Whether the list has not changed since this snapshot.
    pub(crate) fn is_current(&self, list: &[Arc<Segment>]) -> bool {
        std::ptr::eq(self.list.read().as_slice(), list)
    }

    pub(crate) fn len(&self) -> usize {
        self.list.read().len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.read().is_empty()
    }

    pub(crate) fn first(&self) -> Option<Arc<Segment>> {
        self.list.read().first().map(Arc::clone)
    }

    pub(crate) fn last(&self) -> Option<Arc<Segment>> {
        self.list.read().last().map(Arc::clone)
    }

    /// Whether a segment is still part of the log.
    pub(crate) fn contains(&self, segment: &Arc<Segment>) -> bool {
        index_of(&self.list(), segment.base, Arc::as_ptr(segment)).is_some()
    }

    /// Whether a segment is still part of the log, with this seal.
    pub(crate) fn contains_sealed(&self, segment: &Arc<Segment>, seal: &Seal) -> bool {
        self.contains(segment) && segment.seal() == Some(*seal)
    }

    /// The bytes of all batches in a snapshot of these segments.
    pub(crate) fn log_bytes(&self, list: &SegmentList) -> u64 {
        self.log_bytes.of(list, Segment::log_bytes)
    }

    /// The disk space of their files, in whole blocks and without space ahead.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.disk_bytes.of(&self.list(), Segment::disk_bytes)
    }

    /// Adds a segment at the end. It takes the place of an empty last one with the same base, which is returned.
    pub(crate) fn push(&self, segment: Arc<Segment>) -> Option<Arc<Segment>> {
        let mut list = self.list.write();
        let segments: &mut Vec<Arc<Segment>> = Arc::make_mut(&mut list);
        let replaced = segments.pop_if(|last| last.base == segment.base);
        segments.push(segment);
        replaced
    }

    /// Puts one segment in the place of those that begin within `offsets`.
    pub(crate) fn replace(&self, offsets: Range<Offset>, segment: Arc<Segment>) {
        let mut list = self.list.write();
        let segments: &mut Vec<Arc<Segment>> = Arc::make_mut(&mut list);
        let first = segments.partition_point(|listed| listed.base < offsets.start);
        let end = segments.partition_point(|listed| listed.base < offsets.end);
        segments.splice(first..end, [segment]);
    }

    /// Removes the segments for which `goes` holds, and returns them.
    pub(crate) fn remove(&self, goes: impl Fn(&Arc<Segment>) -> bool) -> Vec<Arc<Segment>> {
        let mut list = self.list.write();
        let (removed, kept): (Vec<_>, Vec<_>) = list.iter().map(Arc::clone).partition(goes);
        if !removed.is_empty() {
            *list = Arc::new(kept);
        }
        removed
    }

    /// Removes all segments, and returns them.
    pub(crate) fn take(&self) -> SegmentList {
        std::mem::take(&mut *self.list.write())
    }

    /// Asserts the invariants. The caller holds the lock `writer`.
    pub(crate) fn check(&self, log_end: Offset) {
        let list = self.list();
        for pair in list.windows(2) {
            assert_eq!(pair[0].end(), pair[1].base, "segments without gap");
        }
        if let Some(last) = list.last() {
            assert_eq!(last.end(), log_end, "the last segment ends at the end");
        }
    }
}

/// The index of the segment with this base and this address, if it is in the list.
pub(crate) fn index_of(
    list: &[Arc<Segment>],
    base: Offset,
    address: *const Segment,
) -> Option<usize> {
    let index = list.binary_search_by_key(&base, |one| one.base).ok()?;
    std::ptr::eq(Arc::as_ptr(&list[index]), address).then_some(index)
}
