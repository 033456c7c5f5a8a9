//! The journal's file while the engine runs: the places of its blocks, and the pins that decide which space may be reused.
//!
//! Invariant: a block never reaches the tail of the newest *synced* block, because that block is the newest one if this one is
//! torn. Blocks with entries leave one more page free, so that an empty block can always move the tail.
//!
//! Even an offline log is synced to release its pins. Only a failed sync leaves them in place, until the log is set aside or
//! deleted, or the broker restarts. The journal then fills up, and all logs are synced directly.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Journal;
use super::block::{self, Block, Entry, JournalId, Lsn, PAGE_BYTES};
use super::fence::Fence;
use super::flight::{CommitSlot, Flight, Taken};
use crate::engine::background::Shared;
use crate::engine::stats::count;
use crate::engine::{LogKey, key};
use crate::error::IoError;
use crate::io::disk::DiskFile;
use crate::io::small_file;
use crate::log::Log;
use crate::log::flush::CHECKPOINT_INTERVAL_MS;
use crate::mutant::{Mutant, mutate};
use crate::segment::tail::to_usize;

/// The most old pins whose logs are asked to sync at once. More would delay the commits.
const PINS_REQUESTED: usize = 8;
/// Every pin has its turn within this part of the ring. The rest is for the commits until its sync has ended.
const WRITE_BACK_SIXTEENTHS: u64 = 13;
/// How long a commit waits for an append before it leaves that log to a direct sync. All other logs wait with it.
const WRITER_WAIT: Duration = Duration::from_millis(1);
/// Beside a longer commit, the wake-ups that [`super::Gathering::commit`] saves do not matter.
const QUICK_COMMIT: Duration = Duration::from_millis(1);

/// A released block is erased after this many calls of [`Ring::tidy`], or seconds, because its records may be deleted from their log.
/// Together with the write-back that is less than a minute. A busy journal has overwritten the block by then.
pub(crate) const TIDIES_TO_ERASE: usize = 40;

/// The write-back of a log costs about four operations of the disk, however little it has to write. With this much time for each
/// log, as a multiple of one operation, all of them together take an eighth of what a single writer could get.
const WRITE_BACK_OPERATIONS: u32 = 32;
/// The longest time for which only the journal has a record, and so what damage to the journal can cost.
const WRITE_BACK_MS_MAX: u64 = 10_000;

/// The time after which a log is written back, if so many are waiting for that on a disk with this latency.
pub(super) fn write_back_ms(logs: usize, latency: Duration) -> u64 {
    let each = (latency * WRITE_BACK_OPERATIONS).as_micros();
    let millis = u64::try_from(each * logs as u128 / 1000).unwrap_or(u64::MAX);
    millis.clamp(CHECKPOINT_INTERVAL_MS, WRITE_BACK_MS_MAX)
}

/// Keeps the blocks from `at` on, until a later sync of the log has succeeded.
struct Pin {
    at: Lsn,
    log: Arc<Log>,
    syncs_begun: u64,
    is_requested: bool,
}

impl Pin {
    fn ask(&mut self) {
        if !std::mem::replace(&mut self.is_requested, true)
            && !self.log.has_synced_since(self.syncs_begun)
        {
            self.log.request_write_back();
        }
    }
}

/// A journal that is running or stopped.
pub(super) struct Ring {
    path: Arc<Path>,
    id: JournalId,
    bytes: u64,
    /// The number of commits that may be in flight; 0 once the journal is stopped.
    commit_slots: usize,
    idle_commit_slots: Vec<CommitSlot>,
    /// The position of the next block.
    head: Lsn,
    /// The blocks from here to the head are in flight.
    synced_to: Lsn,
    /// The tail in the newest synced block.
    tail: Lsn,
    /// The end of the newest block with entries.
    data_end: Lsn,
    /// The head at the last [`Ring::tidy`].
    tidied_at: Lsn,
    /// The tails at the last calls of [`Ring::tidy`], oldest first.
    tails: VecDeque<Lsn>,
    /// The blocks before this position are erased or overwritten.
    pub(super) erased_to: Lsn,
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
            path: path.into(),
            id,
            bytes,
            commit_slots: 0,
            idle_commit_slots: Vec::new(),
            head: PAGE_BYTES,
            synced_to: PAGE_BYTES,
            tail: 0,
            data_end: 0,
            tidied_at: 0,
            tails: VecDeque::new(),
            erased_to: 0,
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
        self.add_commit_slot(file);
        journal.bytes.store(self.bytes, Ordering::Relaxed);
        let entry_bytes_max = block::entry_bytes_max(self.bytes);
        journal
            .entry_bytes_max
            .store(entry_bytes_max, Ordering::Relaxed);
        journal.is_running.store(true, Ordering::Release);
    }

    /// Lets one more commit be in flight. A second commit slot needs a `data-dir` that says so.
    pub(super) fn add_commit_slot(&mut self, file: Arc<dyn DiskFile>) {
        let block = Block::new(self.bytes);
        self.idle_commit_slots.push(CommitSlot { file, block });
        self.commit_slots += 1;
    }

    /// The position of the next block; `None` if the journal is stopped.
    pub(super) fn head(&self) -> Option<Lsn> {
        self.is_running().then_some(self.head)
    }

    pub(super) const fn commit_slots(&self) -> usize {
        self.commit_slots
    }

    pub(super) const fn is_running(&self) -> bool {
        self.commit_slots > 0
    }

    /// The number of commits that may be in flight at the disk's present latency.
    pub(super) fn commit_slots_in_use(&self, shared: &Shared) -> usize {
        // A run that can be replayed has no clock, and overlaps its commits only where a test does so on purpose.
        if shared.scheduler.overlaps_commits() || !shared.has_threads() {
            self.commit_slots
        } else {
            self.commit_slots.min(1)
        }
    }

    /// Whether the next commit must wait for one that is in flight.
    pub(super) fn is_busy(&self, shared: &Shared) -> bool {
        self.is_running()
            && self.commit_slots - self.idle_commit_slots.len() >= self.commit_slots_in_use(shared)
    }

    pub(super) const fn has_flights(&self) -> bool {
        self.synced_to < self.head
    }

    pub(super) fn stop(&mut self, journal: &Journal) {
        self.commit_slots = 0;
        self.idle_commit_slots.clear();
        journal.is_running.store(false, Ordering::Release);
    }

    /// Whether the journal is stopped, and no log needs its entries.
    pub(super) fn may_end(&mut self) -> bool {
        self.drop_released_pins();
        !self.is_running() && self.pins.is_empty() && self.refused.is_empty()
    }

    /// The fence that voids all entries of a log; `None` if it has none.
    pub(super) fn fence_for(&self, log: &LogKey) -> Option<Fence> {
        let has_entries = self.last_entry.contains_key(log);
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
            let is_old = mutate!(!pin.log.health.is_online(), UnpinnedBeforeRename => true);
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
        if !self.is_running() {
            self.drop_released_pins();
            self.pins.iter_mut().for_each(Pin::ask);
            return;
        }
        self.review_pins(shared);
        // Only here: while the journal runs, every block before the head was written.
        let overwritten_to = self.head.saturating_sub(self.bytes);
        self.last_entry.retain(|_, at| *at >= overwritten_to);
        // An empty block that moves the tail frees at least the page that it takes.
        let moves_tail = self.tail < self.data_end && self.next_tail() > self.tail;
        // Damage to the last blocks looks like a torn write until another block follows them.
        let is_idle = std::mem::replace(&mut self.tidied_at, self.head) == self.head;
        let confirms = is_idle && self.data_end == self.head && self.space() >= PAGE_BYTES;
        if moves_tail || confirms {
            self.write_empty_block(shared);
        }
        if self.tails.len() == TIDIES_TO_ERASE {
            self.tails.pop_front();
        }
        self.tails.push_back(self.tail);
    }

    /// The blocks that were released long enough ago, and that the head has not overwritten. No replay needs them.
    pub(super) fn due_for_erasing(&self) -> Option<Range<Lsn>> {
        let from = self.erased_to.max(self.head.saturating_sub(self.bytes));
        let to = *self.tails.front()?;
        let is_due = self.is_running() && self.tails.len() == TIDIES_TO_ERASE;
        (is_due && from < to).then_some(from..to)
    }

    /// Puts the new bytes of the logs into a block, or passes them on. `None` if there is nothing to write, or the journal does not
    /// run.
    pub(super) fn fill_block<'a>(
        &mut self,
        shared: &Shared,
        logs: &'a [Arc<Log>],
    ) -> Option<(Flight, Vec<Taken<'a>>)> {
        if !self.is_running() {
            return None;
        }
        self.review_pins(shared);
        // An empty block takes a page itself. Blocks in flight move the tail anyway.
        let gains_space = self.next_tail() > self.tail + PAGE_BYTES && !self.has_flights();
        if mutate!(gains_space, SpaceFromUnsyncedTail => false)
            && self.space() < block::block_bytes_max(self.bytes)
        {
            self.write_empty_block(shared);
        }
        let mut commit_slot = self.idle_commit_slots.pop()?;
        let mut taken: Vec<Taken<'_>> = Vec::with_capacity(logs.len());
        taken.extend(
            logs.iter()
                .filter_map(|log| self.take(log, &mut commit_slot.block)),
        );
        if taken.is_empty() {
            self.idle_commit_slots.push(commit_slot);
            return None;
        }
        let flight = self.place(commit_slot);
        self.data_end = flight.place.end;
        Some((flight, taken))
    }

    /// Adds the new bytes of a log to the block, or passes the log on.
    fn take<'a>(&mut self, log: &'a Arc<Log>, block: &mut Block) -> Option<Taken<'a>> {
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
        let block_bytes = block.bytes_with(range.end - range.start);
        if block_bytes > block::block_bytes_max(self.bytes) {
            log.queue_commit(range.end - range.start);
            return None;
        }
        if block_bytes > self.space() {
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
                is_requested: false,
            });
            // The sync of the append's timer may have begun already.
            log.arm_timer(log.sync_limits(&writer).after_ms);
        }
        drop(writer);
        self.last_entry.insert(key(log.meta()), self.head);
        block.push(&Entry {
            log: key(log.meta()),
            segment,
            position: u32::try_from(range.start).expect("positions in a segment have 32 bits"),
            bytes: tail.map.bytes(to_usize(range.start)..to_usize(range.end)),
        });
        // If this block fails, the journal takes nothing more before the log is synced.
        tail.journaled.store(range.end, Ordering::Release);
        Some(Taken { log, end })
    }

    /// The direct sync of a log that finds no space also frees space.
    fn overflow(&mut self, log: &Log) {
        count(&log.shared.counters.journal_overflows);
        log.request_flush();
        // The head stands still, so no pin would get its turn.
        self.pins.iter_mut().take(PINS_REQUESTED).for_each(Pin::ask);
        if let Some(pin) = self.pins.front()
            && !pin.log.health.is_online()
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
    fn review_pins(&mut self, shared: &Shared) {
        self.drop_released_pins();
        let after_ms = write_back_ms(self.pins.len(), shared.scheduler.least_latency());
        let journal = &shared.journal;
        journal.write_back_ms.store(after_ms, Ordering::Relaxed);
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
            .take(PINS_REQUESTED)
            .filter(|pin| !pin.is_requested)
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
        mutate!(self.tail, SpaceFromUnsyncedTail => self.next_tail()) + self.bytes
    }

    /// The size of the largest block with entries that has space now.
    fn space(&self) -> u64 {
        self.limit().saturating_sub(self.head + PAGE_BYTES)
    }

    /// Writes and syncs a block without entries. No other is in flight.
    fn write_empty_block(&mut self, shared: &Shared) {
        if let Some(commit_slot) = self.idle_commit_slots.pop() {
            let mut flight = self.place(commit_slot);
            let written = flight.write(shared);
            self.land(shared, flight, written);
        }
    }

    /// Gives the block of a commit slot its place at the head.
    fn place(&mut self, commit_slot: CommitSlot) -> Flight {
        let (place, tail) = (
            self.head..self.head + commit_slot.block.padded_bytes(),
            self.next_tail(),
        );
        assert!(
            place.end <= self.limit(),
            "a block must not overwrite the tail"
        );
        // A block whose write has failed may be on the disk, so later fences must cover it.
        mutate!(self.head = place.end, HeadAfterWrite => ());
        Flight {
            commit_slot,
            path: Arc::clone(&self.path),
            id: self.id,
            ring_bytes: self.bytes,
            place,
            tail,
            synced_to: self.synced_to,
        }
    }

    /// Whether a block must wait for an earlier one that is still in flight.
    pub(super) const fn is_ahead(&self, flight: &Flight) -> bool {
        self.is_running() && self.synced_to < flight.place.start
    }

    /// Ends a flight that has failed, or that [is not ahead](Self::is_ahead). Returns whether its block counts.
    pub(super) fn land(
        &mut self,
        shared: &Shared,
        flight: Flight,
        written: Result<Duration, IoError>,
    ) -> bool {
        let took = match written {
            Ok(took) if self.is_running() => took,
            Ok(_) => return false,
            Err(error) => {
                self.fail(shared, &error);
                return false;
            }
        };
        let Flight { place, tail, .. } = flight;
        mutate!(HeadAfterWrite => self.head = place.end);
        (self.synced_to, self.tail) = (place.end, tail);
        self.idle_commit_slots.push(flight.commit_slot);
        let (bytes, counters) = (place.end - place.start, &shared.counters);
        counters.journal_bytes.fetch_add(bytes, Ordering::Relaxed);
        if place.end <= self.data_end {
            // A run that can be replayed has no clock.
            self.is_slow = took > QUICK_COMMIT && shared.has_threads();
            counters.on_sync(bytes, took);
            count(&counters.journal_commits);
        }
        true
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
