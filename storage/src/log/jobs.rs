//! The background jobs that are queued for a log, and how urgent its syncs are.
//!
//! A log is in each queue at most once. A job clears its flag before it reads the log, so a request that arrives during the job
//! queues another one.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Whether a job has been requested, and has not yet begun.
#[derive(Debug, Default)]
pub(crate) struct Pending(AtomicBool);

impl Pending {
    /// Returns whether the request is new, in which case the caller must queue the job.
    pub(crate) fn request(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }

    /// Clears the request, and returns whether there was one. The job sees what every requester wrote before its request.
    pub(crate) fn take(&self) -> bool {
        self.0.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Jobs {
    /// A commit of the journal.
    pub(crate) commit: Pending,
    /// A place in the next [round](super::rounds).
    pub(crate) round: Pending,
    /// A sync that somebody waits for.
    pub(crate) flush: Pending,
    /// A sync that nobody waits for.
    pub(crate) write_back: Pending,
    /// The same after a delay.
    pub(crate) timer: Pending,
    /// See [`Log::postpone_callbacks`](super::Log::postpone_callbacks).
    pub(crate) callbacks: Pending,
    /// The allocation of space ahead of the appends.
    pub(crate) prepare: Pending,
    /// The sealing of finished segments.
    pub(crate) seal: Pending,
    waiters: AtomicUsize,
    is_catching_up: AtomicBool,
}

impl Jobs {
    /// Says that somebody waits for the syncs, until the result is dropped.
    pub(crate) fn add_waiter(&self) -> Waiter<'_> {
        self.waiters.fetch_add(1, Ordering::SeqCst);
        Waiter(self)
    }

    /// Whether somebody waits for the syncs, which must then not be paced.
    pub(crate) fn is_awaited(&self) -> bool {
        self.waiters.load(Ordering::SeqCst) > 0 || self.flush.is_requested()
    }

    pub(crate) fn set_catching_up(&self, is_catching_up: bool) {
        self.is_catching_up.store(is_catching_up, Ordering::SeqCst);
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        self.is_catching_up.load(Ordering::SeqCst)
    }
}

/// See [`Jobs::add_waiter`].
pub(crate) struct Waiter<'a>(&'a Jobs);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::SeqCst);
    }
}
