//! Logs what goes wrong for a worker, because the application may await no result that says so.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::outages::Reminder;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    Verdict,
    GivingBack,
    Dropped,
    Lease,
    Unreadable,
    Outage,
    TopicGone,
}

impl Trouble {
    const fn text(self) -> &'static str {
        match self {
            Self::Verdict => "verdicts have failed, so their jobs may run again",
            Self::GivingBack => "jobs could not be given back, which may cost them an attempt",
            Self::Dropped => "jobs were dropped without a verdict, and are retried",
            Self::Lease => "leases were lost, so other workers may get their jobs",
            Self::Unreadable => "jobs could not be read, and are retried",
            Self::Outage => "the worker has failed to reach its queue",
            Self::TopicGone => "a topic was deleted, or the queue no longer reads it",
        }
    }
}

/// The cases of one trouble that are not logged yet.
#[derive(Default)]
struct Unlogged {
    count: u64,
    first: String,
    reminder: Reminder,
}

/// The first case of each trouble is logged at once. Later ones are summed up, so that a flood of jobs is no flood of lines.
pub(super) struct Troubles {
    queue: Arc<str>,
    unlogged: Mutex<BTreeMap<Trouble, Unlogged>>,
}

impl Troubles {
    pub(super) fn new(queue: Arc<str>) -> Self {
        let unlogged = Mutex::default();
        Self { queue, unlogged }
    }

    pub(super) fn note(&self, trouble: Trouble, count: u64, first: &dyn Display) {
        let mut all = self.unlogged.lock();
        let unlogged = all.entry(trouble).or_default();
        if unlogged.count == 0 {
            unlogged.first = first.to_string();
        }
        unlogged.count += count;
        drop(all);
        self.log_due();
    }

    pub(super) fn log_due(&self) {
        self.log(|reminder| reminder.quiet_until(Instant::now()).is_none());
    }

    pub(super) fn log_all(&self) {
        self.log(|_| true);
    }

    fn log(&self, is_due: fn(&Reminder) -> bool) {
        for (trouble, unlogged) in &mut *self.unlogged.lock() {
            if unlogged.count > 0 && is_due(&unlogged.reminder) {
                unlogged.reminder.on_logged(Instant::now());
                let count = std::mem::take(&mut unlogged.count);
                warn!(queue = %self.queue, count, first = %unlogged.first, "{}", trouble.text());
            }
        }
    }
}
