//! The last failure of each unfinished record, which only operators look at. No decision depends on it, so what exceeds a
//! limit is left out.
//!
//! In a page, the failures follow the runs and the byte [`FAILURES`]. Each has this form:
//!
//! ```text
//! u16, UTF-8      the worker
//! u16, UTF-8      the reason
//! u16, u16 each   the records that failed so, counted from the start of the page
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut};
use highwater_protocol::ids::Offset;

use super::{FAILURES, OFFSETS, get_text, put_text, shorten};

/// Most bytes of distinct failures in the memory of a leader, for one partition.
const BYTES_MAX: usize = 1 << 20;

/// Most stored bytes of a page. They are written again with every verdict in the page.
const PAGE_BYTES_MAX: usize = 32 << 10;

/// Stored bytes of a partition for each record that it has capacity for. So the failures shrink with the coordinator's free memory.
const BYTES_PER_RECORD: usize = 5;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LastFailure {
    /// Empty if it is not known.
    pub(crate) worker: Box<str>,
    pub(crate) reason: Box<str>,
}

impl LastFailure {
    fn text_bytes(&self) -> usize {
        self.worker.len() + self.reason.len()
    }

    fn memory(&self) -> usize {
        64 + self.text_bytes()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Failures {
    by_offset: BTreeMap<Offset, Arc<LastFailure>>,
    /// No record from this offset on has failed. Most records are accepted there, and need no look-up.
    end: u64,
    /// Records mostly fail for a few reasons, and share them.
    distinct: BTreeSet<Arc<LastFailure>>,
    bytes: usize,
    /// The stored bytes of each page that has failures, and their sum.
    stored: BTreeMap<u64, usize>,
    stored_bytes: usize,
}

impl Failures {
    pub(crate) fn get(&self, offset: Offset) -> Option<&LastFailure> {
        self.by_offset.get(&offset).map(Arc::as_ref)
    }

    pub(crate) fn insert(&mut self, offset: Offset, worker: &str, reason: &str) {
        let (worker, reason) = (shorten(worker), shorten(reason));
        if self
            .get(offset)
            .is_some_and(|last| (&*last.worker, &*last.reason) == (worker, reason))
        {
            return;
        }
        self.remove(offset);
        self.end = self.end.max(offset.get() + 1);
        let new = LastFailure {
            worker: worker.into(),
            reason: reason.into(),
        };
        let shared = match self.distinct.get(&new) {
            Some(known) => Arc::clone(known),
            None if self.bytes + new.memory() > BYTES_MAX => return,
            None => {
                self.bytes += new.memory();
                let shared = Arc::new(new);
                self.distinct.insert(Arc::clone(&shared));
                shared
            }
        };
        self.by_offset.insert(offset, shared);
    }

    #[inline]
    pub(crate) fn remove(&mut self, offset: Offset) {
        if offset.get() >= self.end {
            return;
        }
        // The two references are this one and that in `distinct`.
        if let Some(failure) = self.by_offset.remove(&offset)
            && Arc::strong_count(&failure) == 2
        {
            self.distinct.remove(&failure);
            self.bytes -= failure.memory();
        }
    }

    /// Appends the failures of a page to its runs. `room` is the most records that the partition may have.
    pub(crate) fn encode(&mut self, number: u64, room: u32, out: &mut Vec<u8>) {
        self.stored_bytes -= self.stored.remove(&number).unwrap_or(0);
        let free = (room as usize * BYTES_PER_RECORD).saturating_sub(self.stored_bytes);
        let (base, start) = (number * OFFSETS, out.len());
        let offsets = Offset::new(base)..=Offset::new(base + OFFSETS - 1);
        let mut grouped = Vec::<(&Arc<LastFailure>, Vec<u16>)>::new();
        // Equal failures have the same address, which is quicker to compare than their texts.
        let mut indexes = BTreeMap::new();
        let mut bytes = 1;
        for (offset, failure) in self.by_offset.range(offsets) {
            let index = *indexes.entry(Arc::as_ptr(failure)).or_insert(grouped.len());
            let is_new = index == grouped.len();
            bytes += 2 + usize::from(is_new) * (6 + failure.text_bytes());
            if bytes > free.min(PAGE_BYTES_MAX) {
                break;
            }
            if is_new {
                grouped.push((failure, Vec::new()));
            }
            grouped[index].1.push((offset.get() - base) as u16);
        }
        if grouped.is_empty() {
            return;
        }
        grouped.sort_unstable();
        out.put_u8(FAILURES);
        for (failure, places) in grouped {
            put_text(out, &failure.worker);
            put_text(out, &failure.reason);
            out.put_u16(places.len() as u16);
            out.extend(places.into_iter().flat_map(u16::to_be_bytes));
        }
        self.note_stored(number, out.len() - start);
    }

    /// Reads what follows the runs of a page, and keeps the failures of the records that are listed. `None`: it is malformed.
    pub(crate) fn decode(
        &mut self,
        number: u64,
        stored: &[u8],
        is_listed: impl Fn(Offset) -> bool,
    ) -> Option<()> {
        let Some(mut rest) = stored.strip_prefix(&[FAILURES]) else {
            return stored.is_empty().then_some(());
        };
        self.note_stored(number, stored.len());
        while !rest.is_empty() {
            let (worker, reason) = (get_text(&mut rest)?, get_text(&mut rest)?);
            for _ in 0..rest.try_get_u16().ok()? {
                let place = u64::from(rest.try_get_u16().ok()?);
                let offset = (place < OFFSETS).then(|| Offset::new(number * OFFSETS + place))?;
                if is_listed(offset) {
                    self.insert(offset, worker, reason);
                }
            }
        }
        Some(())
    }

    fn note_stored(&mut self, number: u64, bytes: usize) {
        self.stored.insert(number, bytes);
        self.stored_bytes += bytes;
    }
}
