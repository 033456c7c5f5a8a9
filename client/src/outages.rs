//! Logs when a broker cannot be reached, and when it can be reached again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::error::ConnectError;

/// A trouble that lasts is logged again after this time.
const REMIND_AFTER: Duration = Duration::from_secs(30);

/// A failure that is retried is logged when it has lasted this long. A change of leaders takes less.
pub(crate) const LOG_AFTER: Duration = Duration::from_secs(5);

/// An address that nobody has tried for this time is forgotten, because its broker may have left the cluster.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// Limits how often one kind of trouble is logged. It has the time at which the next line is due.
#[derive(Debug, Default)]
pub(crate) struct Reminder(Option<Instant>);

impl Reminder {
    /// Whether to log now.
    pub(crate) fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.quiet_until(now).is_none();
        if is_due {
            self.on_logged(now);
        }
        is_due
    }

    /// When the next line is due, if that is later than now.
    pub(crate) fn quiet_until(&self, now: Instant) -> Option<Instant> {
        self.0.filter(|until| *until > now)
    }

    pub(crate) fn on_logged(&mut self, now: Instant) {
        self.0 = Some(now + REMIND_AFTER);
    }
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    reminder: Reminder,
    failed_at: Instant,
    error: ConnectError,
}

/// The addresses at which the last attempt to connect has failed.
#[derive(Debug, Default)]
pub(crate) struct Outages(Mutex<HashMap<Arc<str>, Outage>>);

impl Outages {
    pub(crate) fn on_failure(&self, address: &Arc<str>, error: &ConnectError) {
        let now = Instant::now();
        let mut outages = self.0.lock();
        outages.retain(|_, outage| now - outage.failed_at < FORGET_AFTER);
        let before = outages.remove(address);
        let since = before.as_ref().map_or(now, |outage| outage.since);
        let mut reminder = before.map(|outage| outage.reminder).unwrap_or_default();
        let is_due = reminder.is_due(now);
        let outage = Outage {
            since,
            reminder,
            failed_at: now,
            error: error.clone(),
        };
        outages.insert(Arc::clone(address), outage);
        drop(outages);
        if is_due {
            let seconds = (now - since).as_secs();
            warn!(%address, %error, seconds, "a broker cannot be reached");
        }
    }

    pub(crate) fn on_connected(&self, address: &Arc<str>) {
        let ended = self.0.lock().remove(address);
        if let Some(outage) = ended {
            let seconds = outage.since.elapsed().as_secs();
            info!(%address, seconds, "a broker can be reached again");
        }
    }

    /// The latest failure of an address that has not been reached since.
    pub(crate) fn last_failure(&self) -> Option<ConnectError> {
        let outages = self.0.lock();
        let last = outages.values().max_by_key(|outage| outage.failed_at);
        last.map(|outage| outage.error.clone())
    }
}
