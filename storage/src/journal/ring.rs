//! The journal's file while the engine runs: commits, and the pins that decide which space may be reused.
//!
//! Invariant: a block never reaches the tail of the newest *synced* block, because that block is the newest one if this one is
//! torn. Blocks with entries leave one more page free, so that an empty block can always move the tail.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use highwater_protocol::ids::Offset;

use super::Journal;
use super::block::{self, Block, Entry, JournalId, Lsn, PAGE_BYTES};
use super::fence::Fence;
use crate::background::Shared;
use crate::disk::DiskFile;
use crate::engine::{LogKey, key};
use crate::error::IoError;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::small_file;
use crate::stats::count;
use crate::tail::{Tail, to_usize};

/// The most old pins whose logs are asked to sync at once. More would delay the commits.
const PINS_ASKED: usize = 8;
/// Every pin has its turn within this part of the ring. The rest is for the commits until its sync has ended.
const WRITE_BACK_SIXTEENTHS: u64 = 13;
/// How long a commit waits for an append before it leaves that log to a direct sync. All other logs wait with it.
const WRITER_WAIT: Duration = Duration::from_millis(1);
/// Beside a longer commit, the wake-ups that [`super::Gathering::commit`] saves do not matter.
const QUICK_COMMIT: Duration = Duration::from_millis(1);

/// The space that is zeroed at once. One commit waits for that, so it is no more than the default ring's largest block.
/// Smaller steps would delay so many commits that a lone writer's rate and p99 latency suffer.
const ZEROED_BYTES: u64 = 1 << 20;
/// For larger blocks, the zeros would take longer than the changes of metadata that they save.
const SMALL_BLOCK_BYTES: u64 = 8 << 10;

/// Keeps the blocks from `at` on, until a later sync of the log has succeeded.
struct Pin {
    at: Lsn,
    log: Arc<Log>,
    syncs_begun: u64,
    is_asked: bool,
}

impl Pin {
    fn ask(&mut self) {
        if !std::mem::replace(&mut self.is_asked, true)
            && !self.log.has_synced_since(self.syncs_begun)
        {
            self.log.request_flush();
        }
    }
}

/// A log that has an entry in the block in flight.
struct Taken<'a> {
    log: &'a Log,
    /// Of the segment with the entry, which need not be the active one when the block is synced.
    tail: Arc<Tail>,
    to: u64,
    end: Offset,
}

impl Taken<'_> {
    /// Records that the block is synced. Returns whether the durable end of the log has moved.
    fn advance_durable_end(&self) -> bool {
        if self.log.offline.get().is_some() {
            return false;
        }
        self.tail.journaled.store(self.to, Ordering::Release);
        self.log.durable.fetch_max(self.end.get(), Ordering::AcqRel) < self.end.get()
    }
}

/// A journal that is running or stopped.
pub(super) struct Ring {
    path: PathBuf,
    id: JournalId,
    bytes: u64,
    /// `None`: stopped.
    file: Option<Arc<dyn DiskFile>>,
    block: Block,
    /// The position of the next block.
    head: Lsn,
    /// The tail in the newest synced block.
    tail: Lsn,
    /// The end of the newest block with entries.
    data_end: Lsn,
    /// The end of the zeros that were written ahead of the head.
    zeroed_to: u64,
    /// Oldest first.
    pins: VecDeque<Pin>,
    /// The position from which the next step of the write-back counts.
    paced_to: Lsn,
    /// The largest number of pins, and the head at that time. It sets the pace until those pins are released.
    peak: (usize, Lsn),
    /// The newest block of each log that has entries anywhere in the file. Also before the tail: if the newest header is
    /// damaged, replay begins at an older tail.
    last_entry: BTreeMap<LogKey, Lsn>,
    /// The logs whose entries could not be replayed, with the reason.
    pub(super) refused: BTreeMap<LogKey, String>,
    /// Whether the last commit took longer than [`QUICK_COMMIT`].
    pub(super) is_slow: bool,
    has_warned: bool,
}

impl Ring {
    /// A stopped journal whose file has one empty block.
    pub(super) fn new(path: PathBuf, id: JournalId, bytes: u64) -> Self {
        Self {
            path,
            id,
            bytes,
            file: None,
            block: Block::new(bytes),
            head: PAGE_BYTES,
            tail: 0,
            data_end: 0,
            zeroed_to: PAGE_BYTES,
            pins: VecDeque::new(),
            paced_to: 0,
            peak: (0, 0),
            last_entry: BTreeMap::new(),
            refused: BTreeMap::new(),
            is_slow: false,
            has_warned: false,
        }
    }

    /// The journal of an earlier session, kept for these logs. It never runs again, and a fence voids all of it.
    pub(super) fn kept(path: PathBuf, id: JournalId, refused: BTreeMap<LogKey, String>) -> Self {
        Self {
            head: Lsn::MAX,
            last_entry: refused.keys().map(|log| (*log, 0)).collect(),
            refused,
            ..Self::new(path, id, block::RING_BYTES_MIN)
        }
    }

    pub(super) fn run(&mut self, journal: &Journal, file: Arc<dyn DiskFile>) {
        self.file = Some(file);
        journal.bytes.store(self.bytes, Ordering::Relaxed);
        let entry_bytes_max = block::entry_bytes_max(self.bytes);
        journal
            .entry_bytes_max
            .store(entry_bytes_max, Ordering::Relaxed);
        journal.is_running.store(true, Ordering::Release);
    }

    pub(super) fn stop(&mut self, journal: &Journal) {
        self.file = None;
        journal.is_running.store(false, Ordering::Release);
    }

    /// Whether the journal is stopped, and no log needs its entries.
    pub(super) fn may_end(&mut self) -> bool {
        self.drop_released_pins();
        self.file.is_none() && self.pins.is_empty() && self.refused.is_empty()
    }

    /// The fence that voids all entries of a log; `None` if it has none.
    pub(super) fn fence_for(&self, log: &LogKey) -> Option<Fence> {
        let has_entries = mutate!(
            self.last_entry.contains_key(log),
            EntriesForgottenAtTail => *self.last_entry.get(log)? >= self.tail
        );
        has_entries.then_some(Fence {
            id: self.id,
            position: self.head,
        })
    }

    /// See [`Journal::forget`]. `last_entry` stays, because a successor needs a fence.
    pub(super) fn forget(&mut self, logs: &BTreeSet<LogKey>) {
        self.refused.retain(|log, _| !logs.contains(log));
        self.pins.retain(|pin| {
            // Another thread may have created a successor already.
            let is_old = mutate!(pin.log.offline.get().is_some(), UnpinnedBeforeRename => true);
            let goes = is_old && logs.contains(&key(pin.log.meta()));
            if goes {
                pin.log.writer.lock().pinned_at = None;
            }
            !goes
        });
    }

    /// The logs that have pins, some of them more than once.
    pub(super) fn pinned(&self) -> Vec<Arc<Log>> {
        self.pins.iter().map(|pin| Arc::clone(&pin.log)).collect()
    }

    /// See [`Journal::abandon`].
    pub(super) fn drop_pins(&mut self) {
        self.pins.clear();
    }

    /// Periodic work: leaves an idle journal with nothing to replay, and hurries the end of a stopped one.
    pub(super) fn tidy(&mut self, shared: &Shared) {
        let Some(file) = self.file.clone() else {
            self.drop_released_pins();
            self.pins.iter_mut().for_each(Pin::ask);
            return;
        };
        self.review_pins();
        // Only here: while the journal runs, every block before the head was written.
        let overwritten_to = self.head.saturating_sub(self.bytes);
        self.last_entry.retain(|_, at| *at >= overwritten_to);
        if self.tail < self.data_end
            && let Err(error) = self.move_tail(shared, &*file)
        {
            self.fail(shared, &error);
        }
    }

    /// Makes the logs durable, or passes them on. Returns `false` if the journal does not run, or has just failed: then all of
    /// them need a direct sync.
    pub(super) fn commit(&mut self, shared: &Shared, logs: &[Arc<Log>]) -> bool {
        let Some(file) = self.file.clone() else {
            return false;
        };
        let committed = self.try_commit(shared, &*file, logs);
        committed
            .inspect_err(|error| self.fail(shared, error))
            .is_ok()
    }

    fn try_commit(
        &mut self,
        shared: &Shared,
        file: &dyn DiskFile,
        logs: &[Arc<Log>],
    ) -> Result<(), IoError> {
        self.review_pins();
        // An empty block takes a page itself.
        let gains_room = self.next_tail() > self.tail + PAGE_BYTES;
        if mutate!(gains_room, RoomFromUnsyncedTail => false)
            && self.room() < block::block_bytes_max(self.bytes)
        {
            self.move_tail(shared, file)?;
        }
        let mut taken: Vec<Taken<'_>> = Vec::with_capacity(logs.len());
        taken.extend(logs.iter().filter_map(|log| self.take(log)));
        if taken.is_empty() {
            return Ok(());
        }
        let (position, began) = (self.head, Instant::now());
        self.write(shared, file)?;
        self.data_end = self.head;
        let took = began.elapsed();
        // A run that can be replayed has no clock.
        self.is_slow = took > QUICK_COMMIT && shared.has_threads();
        shared.counters.on_sync(self.head - position, took);
        count(&shared.counters.journal_commits);
        taken.retain(Taken::advance_durable_end);
        // After all ends have moved, so that a request over many logs wakes up once.
        for moved in taken {
            moved.log.notify_durable();
        }
        Ok(())
    }

    /// Adds the new bytes of a log to the block, or passes the log on.
    fn take<'a>(&mut self, log: &'a Arc<Log>) -> Option<Taken<'a>> {
        let writer = log.writer.try_lock_for(WRITER_WAIT);
        let ranged =
            writer.and_then(|writer| log.journal_range(&writer).map(|range| (range, writer)));
        let Some((range, mut writer)) = ranged else {
            log.request_flush();
            return None;
        };
        if range.is_empty() {
            return None;
        }
        let block_bytes = self.block.bytes_with(range.end - range.start);
        if block_bytes > block::block_bytes_max(self.bytes) {
            log.queue_commit(range.end - range.start);
            return None;
        }
        if block_bytes > self.room() {
            drop(writer);
            self.overflow(log);
            return None;
        }
        let active = writer.active.as_ref()?;
        let (tail, segment, end) = (Arc::clone(&active.tail), active.segment.base, log.end());
        let syncs_begun = writer.syncs_begun;
        if writer.pinned_at.replace(syncs_begun) != Some(syncs_begun) {
            self.pins.push_back(Pin {
                at: self.head,
                log: Arc::clone(log),
                syncs_begun,
                is_asked: false,
            });
            // The sync of the append's timer may have begun already.
            log.arm_timer(log.sync_limits(&writer).after_ms);
        }
        drop(writer);
        self.last_entry.insert(key(log.meta()), self.head);
        self.block.push(&Entry {
            log: key(log.meta()),
            segment,
            position: u32::try_from(range.start).expect("positions in a segment have 32 bits"),
            bytes: tail.map.bytes(to_usize(range.start)..to_usize(range.end)),
        });
        Some(Taken {
            log,
            tail,
            to: range.end,
            end,
        })
    }

    /// The direct sync of a log that finds no room also frees room.
    fn overflow(&mut self, log: &Log) {
        count(&log.shared.counters.journal_overflows);
        log.request_flush();
        // The head stands still, so no pin would get its turn.
        self.pins.iter_mut().take(PINS_ASKED).for_each(Pin::ask);
        if let Some(pin) = self.pins.front()
            && pin.log.offline.get().is_some()
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                log = %pin.log.dir().display(),
                "the journal is full because it keeps the records of an offline log; until that log is synced or set aside, \
                 or the broker is restarted, each log is synced by itself"
            );
        }
    }

    fn drop_released_pins(&mut self) {
        while self
            .pins
            .front()
            .is_some_and(|pin| pin.log.has_synced_since(pin.syncs_begun))
        {
            self.pins.pop_front();
        }
    }

    /// Drops released pins, and requests syncs of the oldest: one for each step of the head, so that all have their turn before
    /// the ring is full. Logs that were pinned together would otherwise be synced together, and commits would wait for the disk.
    fn review_pins(&mut self) {
        self.drop_released_pins();
        let Some(oldest) = self.pins.front().map(|pin| pin.at) else {
            return;
        };
        if self.pins.len() >= self.peak.0 || oldest >= self.peak.1 {
            self.peak = (self.pins.len(), self.head);
        }
        let step = self.bytes / 16 * WRITE_BACK_SIXTEENTHS / self.peak.0 as u64;
        for pin in self
            .pins
            .iter_mut()
            .take(PINS_ASKED)
            .filter(|pin| !pin.is_asked)
        {
            let turn = self.paced_to.max(pin.at) + step;
            if turn > self.head {
                break;
            }
            self.paced_to = turn;
            pin.ask();
        }
    }

    /// The tail of the next block.
    fn next_tail(&self) -> Lsn {
        let oldest = mutate!(self.pins.front(), TailIgnoresPins => None);
        oldest.map_or(self.head, |pin| pin.at)
    }

    /// The position that the next block must not pass.
    fn limit(&self) -> Lsn {
        mutate!(self.tail, RoomFromUnsyncedTail => self.next_tail()) + self.bytes
    }

    /// The size of the largest block with entries that has room now.
    fn room(&self) -> u64 {
        self.limit().saturating_sub(self.head + PAGE_BYTES)
    }

    /// Writes an empty block, but only if that frees space: then it frees at least the page that it takes.
    fn move_tail(&mut self, shared: &Shared, file: &dyn DiskFile) -> Result<(), IoError> {
        if self.next_tail() > self.tail {
            self.write(shared, file)?;
        }
        Ok(())
    }

    /// Writes and syncs the block.
    fn write(&mut self, shared: &Shared, file: &dyn DiskFile) -> Result<(), IoError> {
        let (position, tail, limit) = (self.head, self.next_tail(), self.limit());
        let block = self.block.finish(self.id, position, tail);
        let end = position + block.len() as u64;
        assert!(end <= limit, "a block must not overwrite the tail");
        // A block whose write has failed may be on the disk, so later fences must cover it.
        mutate!(self.head = end, HeadAfterWrite => ());
        let written = write_wrapping(file, block, position % self.bytes, self.bytes);
        let written = written.and_then(|()| self.write_zeros_ahead(file, position, end));
        self.block.clear();
        written.map_err(IoError::on("write", &self.path))?;
        let synced = mutate!(
            file.sync_data(),
            JournalNotSynced => Ok(()),
            FailedCommitRepeated => wrong::sync_with_retry(file)
        );
        synced.map_err(IoError::on("sync", &self.path))?;
        (self.head, self.tail) = (end, tail);
        let written_bytes = &shared.counters.journal_bytes;
        written_bytes.fetch_add(end - position, Ordering::Relaxed);
        Ok(())
    }

    /// The first write of a page changes the metadata of the file, which makes its sync slower. So a small block that ends in
    /// unwritten space is followed by zeros. That happens only in the first lap, where nothing else follows it.
    fn write_zeros_ahead(&mut self, file: &dyn DiskFile, start: Lsn, end: Lsn) -> io::Result<()> {
        if end <= self.zeroed_to || end >= self.bytes || end - start > SMALL_BLOCK_BYTES {
            return Ok(());
        }
        let from = mutate!(end, ZerosOverBlock => start);
        let zeros = self.block.zeros(ZEROED_BYTES);
        let to = self.bytes.min(end + ZEROED_BYTES);
        for offset in (from..to).step_by(zeros.len()) {
            file.write_all_at(&zeros[..zeros.len().min(to_usize(to - offset))], offset)?;
        }
        self.zeroed_to = to;
        Ok(())
    }

    /// Stops the journal for good. No log goes offline: the segments have the bytes, and report their own errors.
    fn fail(&mut self, shared: &Shared, error: &IoError) {
        self.stop(&shared.journal);
        tracing::error!(%error, "the journal has stopped; each log is synced by itself");
        if !error.is_transient() {
            count(&shared.counters.sync_failures);
            shared.note_failure(small_file::parent(&self.path), error);
        }
    }
}

/// Writes a block at an offset, and what does not fit there at the start of the file.
fn write_wrapping(
    file: &dyn DiskFile,
    block: &[u8],
    offset: u64,
    file_bytes: u64,
) -> io::Result<()> {
    let (first, rest) = block.split_at(block.len().min(to_usize(file_bytes - offset)));
    file.write_all_at(first, offset)?;
    if rest.is_empty() {
        return Ok(());
    }
    file.write_all_at(rest, 0)
}

/// What mutants do in place of the code above.
mod wrong {
    use super::{DiskFile, io};

    pub(super) fn sync_with_retry(file: &dyn DiskFile) -> io::Result<()> {
        file.sync_data().or_else(|_| file.sync_data())
    }
}
