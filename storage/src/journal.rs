//! The journal: one sync makes small appends to many logs durable.
//!
//! It is a physical redo log. An entry says which bytes belong at which position of a segment's file; a start writes them
//! there, and then recovery runs as without a journal.
//!
//! - It is only a shortcut. A log that cannot use it is synced directly, so no request waits for space in it.
//! - It takes only bytes within the synced allocation of the active segment. So replay creates no file and needs no space.
//! - A *pin* keeps the entries of a log until the next sync of its segments.
//! - Released entries are erased within a minute, so that a value which is deleted from its log does not stay here.
//! - Before the name of a segment can stand for other bytes, a *fence* voids the older entries of its log.
//! - `data-dir` says whether a journal counts, and which. Every start and every orderly close ends it.
//!
//! A log is synced directly if more than 128 KiB of it are not durable, or less with a very small journal. So is the first record
//! of each segment, and always the metadata log. An entry has all bytes of its log that are not durable, so no entry follows a
//! hole. While the disk is short of bytes, logs with more than 8 KiB are synced directly too, by rounds (`log::rounds`).
//!
//! A record in the journal is written twice: its segment is written back after 4 MiB, when the ring needs the space, or else
//! after 1 to 10 s. If a write or a sync of the journal fails, the journal stops and the operation is never repeated. No log goes
//! offline because of that, since the segments have the bytes too.
//!
//! `block` has the format, `ring` the places and pins, `flight` the commits, `fence` the fences, `keep` the begin and the
//! end, `contents` and `replay` the start. `requests` has the queue, and `commit_delay` decides when a commit waits for more
//! requests. `followers` decides the same for the responses to followers.
//!
//! Lock order: `Log::sync`, `Log::data`, `flights`, `ring` or whatever the callbacks take, `Log::writer`, the queues.
//! `keeping` comes before `Log::data`, `flights` and `Engine::stored`.

pub(crate) mod block;
mod commit_delay;
mod contents;
pub(crate) mod fence;
mod flight;
mod followers;
mod keep;
mod reach;
mod replay;
mod requests;
mod ring;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::{Condvar, Mutex, MutexGuard, RwLock, RwLockWriteGuard};

use crate::engine::background::Shared;
use crate::engine::options::{Durability, EngineOptions};
use crate::engine::{Engine, LogKey};
use crate::log::flush::CHECKPOINT_INTERVAL_MS;
use crate::log::{Active, Log, Writer};
use crate::mutant::{Mutant, mutate};

pub(crate) use flight::COMMIT_SLOTS;
pub use replay::{Replayed, exists, replay};
#[cfg(test)]
pub(crate) use ring::TIDIES_TO_ERASE;

use followers::Followers;
use requests::Requests;
use ring::Ring;

thread_local! {
    /// The address of the journal for which this thread gathers requests; 0 if there is none.
    static GATHERS_FOR: Cell<usize> = const { Cell::new(0) };
    /// What this thread has gathered. Most turns of connections have no request, and must not contend for the queue.
    static GATHERED: Cell<Option<Gathered>> = const { Cell::new(None) };
    /// Whether this thread has appended as a leader while it gathers.
    static HAS_LED: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread is in a commit, for which all logs wait.
    static IS_COMMITTING: Cell<bool> = const { Cell::new(false) };
}

/// The requests of one [`Gathering`].
#[derive(Debug, Clone, Copy, Default)]
struct Gathered {
    /// Whether one of them has queued its log, rather than found it queued.
    has_queued: bool,
    /// What they add to the next block.
    bytes: u64,
}

/// The journal of an engine: absent, running, or *stopped*. A stopped one takes no commits, but its entries still count.
pub(crate) struct Journal {
    /// The logs for the next commit, each at most once.
    pub(crate) requests: Requests,
    followers: Followers,
    /// Changed under `ring`.
    is_running: AtomicBool,
    /// The size of the newest ring that has run.
    bytes: AtomicU64,
    /// Of the newest ring; before that, of one with the configured size.
    entry_bytes_max: AtomicU64,
    /// Requests that would have fitted into an entry while no journal ran.
    misses: AtomicU64,
    on_demand: Mutex<Option<Box<dyn Fn() + Send + Sync>>>,
    /// See [`Journal::write_back_ms`].
    write_back_ms: AtomicU64,
    /// See [`Engine::allow_overlapping_commits`].
    may_overlap: AtomicBool,
    /// Each commit has a share of this throughout, including its callbacks.
    flights: RwLock<()>,
    ring: Mutex<Option<Ring>>,
    /// Notified when a block is no longer in flight.
    landed: Condvar,
    /// Held while a journal is replayed, begun or ended.
    keeping: Mutex<Keeping>,
}

/// The ring, while no commit is in flight or in its callbacks.
struct Quiet<'a> {
    ring: MutexGuard<'a, Option<Ring>>,
    _flights: RwLockWriteGuard<'a, ()>,
}

impl Deref for Quiet<'_> {
    type Target = Option<Ring>;

    fn deref(&self) -> &Self::Target {
        &self.ring
    }
}

impl DerefMut for Quiet<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.ring
    }
}

#[derive(Debug, Default)]
struct Keeping {
    is_replayed: bool,
    has_reported_file_system: bool,
}

impl Journal {
    pub(crate) fn new(options: &EngineOptions) -> Self {
        Self {
            requests: Requests::new(options.journal_linger_max),
            followers: Followers::new(options.journal_linger_max),
            is_running: AtomicBool::new(false),
            entry_bytes_max: AtomicU64::new(block::entry_bytes_max(options.journal_bytes)),
            bytes: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            on_demand: Mutex::new(None),
            write_back_ms: AtomicU64::new(CHECKPOINT_INTERVAL_MS),
            may_overlap: AtomicBool::new(false),
            flights: RwLock::new(()),
            ring: Mutex::new(None),
            landed: Condvar::new(),
            keeping: Mutex::default(),
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    /// The size of the newest ring that has run.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The time after which a log with entries is synced, so that the journal can forget them; `None` unless the journal runs.
    pub(crate) fn write_back_ms(&self) -> Option<u64> {
        let after_ms = self.write_back_ms.load(Ordering::Relaxed);
        self.is_running().then_some(after_ms)
    }

    /// Waits for the commits in flight, and keeps others from beginning.
    fn quiet(&self) -> Quiet<'_> {
        let flights = self.flights.write();
        Quiet {
            ring: self.ring.lock(),
            _flights: flights,
        }
    }

    /// Why a log must not be opened: its entries could not be replayed.
    pub(crate) fn why_refused(&self, log: &LogKey) -> Option<String> {
        self.ring.lock().as_ref()?.refused.get(log).cloned()
    }

    /// Stops keeping the entries of logs whose directories are gone, durably. Also waits for a commit in flight, whose
    /// callback could take the successor of such a log for the log itself.
    pub(crate) fn forget(&self, logs: impl IntoIterator<Item = LogKey>) {
        let logs: BTreeSet<_> = logs.into_iter().collect();
        if let Some(ring) = self.quiet().as_mut() {
            ring.forget(&logs);
        }
    }

    /// For an engine that is dropped: the pins hold logs, which hold the journal.
    pub(crate) fn abandon(&self) {
        if let Some(ring) = self.quiet().as_mut() {
            ring.stop(self);
            ring.drop_pins();
        }
    }

    /// Notes an append as a leader. It is urgent for followers, unless its gathering ends with a deferrable request.
    pub(crate) fn on_leader_append(&self) {
        if GATHERS_FOR.get() == self.address() {
            HAS_LED.set(true);
        } else {
            self.followers.on_urgent();
        }
    }

    fn on_miss(&self) {
        if self.misses.fetch_add(1, Ordering::Relaxed) + 1 == keep::MISSES_MAX
            && let Some(callback) = &*self.on_demand.lock()
        {
            callback();
        }
    }

    fn fits_entry(&self, range: &Range<u64>) -> bool {
        range.end - range.start <= self.entry_bytes_max.load(Ordering::Relaxed)
    }

    /// A direct sync also writes a page for the second time, and a block of the file system. So a sixteenth of the largest entry,
    /// which is usually 8 KiB, is as cheap in the journal. A log with more than an entry is worth a sync of its own at once.
    fn suits_round(&self, range: &Range<u64>) -> bool {
        let bytes_max = self.entry_bytes_max.load(Ordering::Relaxed);
        (bytes_max / 16 + 1..=bytes_max).contains(&(range.end - range.start))
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

/// Background task: makes the queued logs durable with one block. Returns whether there were any.
pub(crate) fn commit(shared: &Shared) -> bool {
    let journal = &shared.journal;
    let _flight = journal.flights.read();
    let mut ring = journal.ring.lock();
    while ring.as_ref().is_some_and(|ring| ring.is_busy(shared)) {
        journal.landed.wait(&mut ring);
    }
    commit_to(ring, shared)
}

fn commit_to(ring: MutexGuard<'_, Option<Ring>>, shared: &Shared) -> bool {
    let logs = shared.journal.requests.take_all();
    if logs.is_empty() {
        return false;
    }
    IS_COMMITTING.set(true);
    let is_committed = flight::commit(shared, ring, &logs);
    IS_COMMITTING.set(false);
    if !is_committed {
        for log in &logs {
            log.request_flush();
        }
    }
    true
}

/// While this exists, the requests of its thread ([`Log::request_durable`]) do not wake the journal's thread, so that one
/// commit takes them all. Do not hold it across a wait.
#[derive(Debug)]
#[must_use = "requests are gathered until this is dropped"]
pub struct Gathering<'a> {
    shared: &'a Shared,
    is_outermost: bool,
    may_linger: Cell<bool>,
    _of_one_thread: PhantomData<*const ()>,
}

impl Drop for Gathering<'_> {
    fn drop(&mut self) {
        if self.is_outermost {
            GATHERS_FOR.set(0);
            if HAS_LED.take() {
                let followers = &self.shared.journal.followers;
                if self.may_linger.get() && GATHERED.get().is_some() {
                    followers.on_deferrable(Instant::now());
                } else {
                    followers.on_urgent();
                }
            }
            let requests = &self.shared.journal.requests;
            match GATHERED.take() {
                Some(gathered) if self.may_linger.get() => {
                    requests.announce_deferrable(gathered.bytes);
                }
                Some(_) => requests.announce_urgent(),
                None => {}
            }
        }
    }
}

impl Gathering<'_> {
    /// Whether a gathered request has queued a log for the next commit. Logs that were queued already do not count.
    #[must_use]
    pub fn has_requests(&self) -> bool {
        self.is_outermost && GATHERED.get().is_some_and(|gathered| gathered.has_queued)
    }

    /// Lets all gathered requests wait up to [`EngineOptions::journal_linger_max`] for others to share their commit. Call this
    /// only for a writer with a pace of its own, whose rate a later response does not lower. It has no effect on a nested gathering.
    pub fn allow_commit_delay(&self) {
        self.may_linger.set(true);
    }

    /// Commits the gathered requests on this thread, which waits for the disk. While commits are slow or one is in flight, the
    /// journal's thread takes them as usual. The caller holds no lock that the callbacks take.
    pub fn commit(self) {
        let journal = &self.shared.journal;
        let is_quick = |ring: &Ring| !ring.has_flights() && !ring.is_slow;
        if self.has_requests()
            && let Some(_flight) = journal.flights.try_read()
            && let Some(ring) = journal.ring.try_lock()
            && ring.as_ref().is_some_and(is_quick)
        {
            commit_to(ring, self.shared);
        }
    }
}

impl Engine {
    /// Gathers the requests of this thread for one commit.
    pub fn gather(&self) -> Gathering<'_> {
        let is_outermost = GATHERS_FOR.get() == 0;
        if is_outermost {
            GATHERS_FOR.set(self.shared.journal.address());
        }
        Gathering {
            shared: &self.shared,
            is_outermost,
            may_linger: Cell::new(false),
            _of_one_thread: PhantomData,
        }
    }
}

impl Active {
    /// The bytes that no sync has made durable, and that are in no block of the journal.
    fn undurable(&self) -> Range<u64> {
        let journaled = self.tail.journaled.load(Ordering::Acquire);
        journaled.max(self.segment.synced_bytes.load(Ordering::Acquire))..self.position
    }

    /// The bytes that no sync of the segment has covered.
    pub(crate) fn unsynced(&self) -> Range<u64> {
        self.segment.synced_bytes.load(Ordering::Acquire)..self.position
    }

    /// Records a request for a commit. Returns the number of undurable bytes that no earlier request has asked for.
    fn note_request(&self) -> u64 {
        let requested = self.tail.requested.swap(self.position, Ordering::Relaxed);
        self.position
            .saturating_sub(requested.max(self.undurable().start))
    }
}

impl Log {
    /// Like [`Log::request_flush`], but uses the journal if it can. Only for logs that [`Engine::open_logs`] opens at a
    /// start, because [`Engine::open_log`] does not replay the journal.
    pub fn request_durable(&self) {
        let journal = &self.shared.journal;
        let writer = self.writer.lock();
        let is_running = journal.is_running();
        if self.shared.scheduler.uses_rounds()
            && !self.shared.rounds.is_stalled()
            && let Some(active) = &writer.active
            && journal.suits_round(&active.undurable())
        {
            let synced_to = active.unsynced().start;
            let journaled_bytes = active.undurable().start - synced_to;
            if self.shared.rounds.admits(self, journaled_bytes) {
                let new_bytes = active.note_request();
                drop(writer);
                self.shared.rounds.request(self, new_bytes);
                return;
            }
            self.request_write_back();
        }
        if is_running && self.journal_range(&writer).is_some() {
            let new_bytes = writer.active.as_ref().map_or(0, Active::note_request);
            drop(writer);
            self.queue_commit(new_bytes);
            return;
        }
        let undurable = writer.active.as_ref().map(Active::undurable);
        drop(writer);
        if !is_running
            && undurable.is_some_and(|range| !range.is_empty() && journal.fits_entry(&range))
        {
            journal.on_miss();
        }
        self.request_flush();
    }

    /// Whether the journal runs, and is what makes the small appends to this log durable.
    pub(crate) fn uses_journal(&self) -> bool {
        let writer = self.writer.lock();
        let has_entries = writer.pinned_at.is_some();
        has_entries
            && writer.options.durability == Durability::Synced
            && self.shared.journal.is_running()
    }

    /// For a callback that would have to wait. In a commit of the journal, this requests a direct sync that calls the callbacks
    /// again, and returns `true`. Elsewhere it returns `false`, and the callback must do its work.
    #[must_use]
    pub fn postpone_callbacks(&self) -> bool {
        let is_committing = IS_COMMITTING.get();
        if is_committing {
            self.jobs.callbacks.request();
            self.request_flush();
        }
        is_committing
    }

    fn queue_commit(&self, new_bytes: u64) {
        let journal = &self.shared.journal;
        let is_new = journal.requests.push(self);
        if GATHERS_FOR.get() != journal.address() {
            journal.requests.announce_urgent();
            return;
        }
        let mut gathered = GATHERED.get().unwrap_or_default();
        gathered.bytes += new_bytes;
        if is_new {
            gathered.has_queued = true;
            gathered.bytes += block::ENTRY_HEADER_BYTES as u64;
        }
        GATHERED.set(Some(gathered));
    }

    /// The bytes of the active segment that an entry must have; `None` if the log needs a direct sync. They are all bytes that
    /// are not durable, so no entry follows a hole.
    fn journal_range(&self, writer: &Writer) -> Option<Range<u64>> {
        let active = writer.active.as_ref()?;
        let space = active.tail.synced_space.load(Ordering::Acquire);
        let range = mutate!(
            active.undurable(),
            JournalSkipsGap => wrong::last_append(writer, &active.undurable())
        );
        let has_space = mutate!(space > 0 && range.end <= space, JournalBeyondSyncedSpace => true);
        let is_online = self.health.is_online();
        (is_online && has_space && self.shared.journal.fits_entry(&range)).then_some(range)
    }
}

/// What mutants do in place of the code above.
mod wrong {
    use super::{Range, Writer};

    pub(super) fn last_append(writer: &Writer, undurable: &Range<u64>) -> Range<u64> {
        let start = writer.places.first().map_or(0, |place| place.position);
        start.clamp(undurable.start, undurable.end)..undurable.end
    }
}

#[cfg(test)]
mod tests;
