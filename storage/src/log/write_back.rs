//! Syncs that no acknowledgement waits for: those of timers, those that free the journal, and those of a replica that catches up.
//!
//! They are ordinary syncs ([`crate::log::flush`]) that send their bytes to the disk in pieces, so that commits get in between. As
//! soon as somebody waits for the log, the rest goes at once.

use crate::log::jobs::Waiter;
use std::ops::{Deref, DerefMut, Range};
use std::sync::Weak;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;

use crate::engine::background::{FlushReason, timer_grid};
use crate::io::scheduler::{IoPermit, Measure, PIECE_BYTES, Work};
use crate::log::{Log, SyncState};
use crate::segment::tail::{Tail, to_usize};

/// The lock `sync`. All changes of a log's segments, start and clean end but appends happen under it, so its release counts as
/// a [change](crate::engine::changes), even after an error.
pub(crate) struct SyncGuard<'a> {
    log: &'a Log,
    state: MutexGuard<'a, SyncState>,
}

impl Deref for SyncGuard<'_> {
    type Target = SyncState;

    fn deref(&self) -> &SyncState {
        &self.state
    }
}

impl DerefMut for SyncGuard<'_> {
    fn deref_mut(&mut self) -> &mut SyncState {
        &mut self.state
    }
}

impl Drop for SyncGuard<'_> {
    fn drop(&mut self) {
        self.log.changes().note();
    }
}

impl Log {
    /// Says whether this is a replica that is not in sync, so that no acknowledgement waits for its appends. The caller then
    /// calls [`Log::write_back_now`] after them.
    pub fn set_catching_up(&self, is_catching_up: bool) {
        self.jobs.set_catching_up(is_catching_up);
    }

    /// See [`Log::set_catching_up`].
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.jobs.is_catching_up()
    }

    /// Syncs the appended records at the pace that the disk's other work allows, on this thread. A failure is handled as in the
    /// background.
    pub fn write_back_now(&self) {
        self.run_flush(FlushReason::WriteBack);
    }

    /// Requests such a sync from the background threads.
    pub(crate) fn request_write_back(&self) {
        if self.jobs.write_back.request()
            && let Some(me) = self.me.upgrade()
        {
            self.shared.write_back.request(me);
        }
    }

    pub(crate) fn arm_timer(&self, after_ms: u64) {
        if self.shared.has_threads() && self.jobs.timer.request() {
            self.set_timer(Duration::from_millis(after_ms), FlushReason::Timer);
        }
    }

    pub(crate) fn set_timer(&self, after: Duration, reason: FlushReason) {
        let me = Weak::clone(&self.me);
        self.shared.write_back.arm(me, after, reason);
    }

    /// How much longer the timer can wait: all unsynced bytes are younger than the start of the last sync. So it adds no syncs
    /// to a log that has them anyway.
    pub(crate) fn rest_of_timer(&self, now: Instant) -> Option<Duration> {
        let synced_at = self.sync.try_lock()?.synced_at?;
        let timer_ms = self.sync_limits(&self.writer.lock()).checkpoint_ms;
        let interval = Duration::from_millis(timer_ms);
        let rest = (synced_at + interval).checked_duration_since(now)?;
        (rest > timer_grid(interval)).then_some(rest)
    }

    /// Takes the lock `sync`. A write-back that has it finishes at once.
    pub(crate) fn lock_sync(&self) -> SyncGuard<'_> {
        let state = self.sync.try_lock().unwrap_or_else(|| {
            let _waiter = self.await_syncs();
            self.sync.lock()
        });
        SyncGuard { log: self, state }
    }

    /// Says that somebody waits for the syncs of this log, until the result is dropped.
    pub(crate) fn await_syncs(&self) -> Waiter<'_> {
        let waiter = self.jobs.add_waiter();
        if self.data.is_locked() {
            self.shared.scheduler.hurry();
        }
        waiter
    }

    /// Waits for a permit for a sync for this reason.
    pub(crate) fn permit(&self, reason: FlushReason, measure: Measure, bytes: u64) -> IoPermit<'_> {
        let work = if !reason.is_paced() || self.jobs.is_awaited() {
            Work::Commit
        } else if self.is_catching_up() {
            Work::CatchUp
        } else {
            Work::WriteBack
        };
        let is_awaited = || self.jobs.is_awaited();
        self.shared
            .scheduler
            .begin(work, measure, bytes, &is_awaited)
    }

    /// Sends the start of a range to the disk, piece by piece, until a piece is left or somebody waits. Returns the bytes that are left.
    /// The caller holds `data`, and must take an error for a failed sync: the kernel reports it only once.
    pub(crate) fn write_out(
        &self,
        tail: &Tail,
        Range { mut start, end }: Range<u64>,
        reason: FlushReason,
    ) -> std::io::Result<u64> {
        let is_paced = reason.is_paced() && tail.file.kept().is_some();
        while is_paced && end - start > PIECE_BYTES && !self.jobs.is_awaited() {
            // Pieces end at multiples of their size, so that no folio belongs to two of them.
            let first = start - start % PIECE_BYTES;
            let wanted = (end - 1 - first) / PIECE_BYTES * PIECE_BYTES;
            let mut permit = self.permit(reason, Measure::Transfer, wanted);
            let to = first + permit.bytes;
            permit.bytes = to - start;
            tail.write_out(to_usize(start)..to_usize(to))?;
            start = to;
        }
        Ok(end - start)
    }
}
