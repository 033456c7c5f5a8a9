//! The requests of a connection that have no response yet.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::codec::ApiVersion;
use highwater_protocol::ids::CorrelationId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connection::Completion;
use crate::holds::{HoldMark, Holds};
use crate::silence::{ASK_AFTER, LOOK_PAUSE};

/// A request without a response yet.
pub(crate) struct Entry {
    pub(crate) api: Api,
    pub(crate) version: ApiVersion,
    pub(crate) timeout: Duration,
    pub(crate) deadline: Instant,
    /// The holds after this mark postpone the deadline, once the request is pending.
    pub(crate) mark: HoldMark,
    /// The caller notices the deadline itself, so the read task need not wake for it. The request then counts as in flight
    /// for up to [`ASK_AFTER`] longer.
    pub(crate) may_expire_late: bool,
    pub(crate) completion: Completion,
}

impl Entry {
    /// When the read task must look at this request.
    fn alarm(&self) -> Option<Instant> {
        (!self.may_expire_late).then_some(self.deadline)
    }
}

/// The result of a check of the deadlines.
pub(crate) struct Expired {
    pub(crate) entries: Vec<Entry>,
    /// Since when there has always been a pending request.
    pub(crate) pending_since: Instant,
}

/// The pending requests by correlation id.
#[derive(Default)]
pub(crate) struct PendingRequests {
    last_id: AtomicU32,
    table: Mutex<Table>,
    /// Changes only under the lock of the table, so that each request is postponed once for each hold.
    pub(crate) holds: Holds,
}

#[derive(Default)]
struct Table {
    entries: HashMap<CorrelationId, Entry>,
    /// The reason why no more requests are accepted.
    closed: Option<Arc<str>>,
    close_requested: bool,
    /// Since when `entries` has not been empty.
    pending_since: Option<Instant>,
    /// When the read task checks the deadlines next; `None` while it does not check them.
    next_look: Option<Instant>,
}

impl PendingRequests {
    /// Never 0, which means that a request has no correlation id.
    pub(crate) fn next_correlation(&self) -> CorrelationId {
        loop {
            let id = self.last_id.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
            if id != 0 {
                return CorrelationId::new(id);
            }
        }
    }

    /// Adds a request. `Ok(true)` means that the caller must wake the read task, because
    /// [`Self::next_look`] has changed. Fails with the reason when the connection is closed.
    pub(crate) fn insert(
        &self,
        id: CorrelationId,
        mut entry: Entry,
    ) -> Result<bool, (Arc<str>, Box<Entry>)> {
        let mut table = self.table.lock();
        if let Some(reason) = &table.closed {
            return Err((Arc::clone(reason), Box::new(entry)));
        }
        let began = entry.deadline - entry.timeout;
        entry.deadline += self.holds.since(entry.mark);
        if table.entries.is_empty() {
            table.pending_since = Some(began);
        }
        let latest = table.next_look.unwrap_or(began + ASK_AFTER);
        let alarm = entry.alarm().map(|alarm| alarm.max(began + LOOK_PAUSE));
        let next = Some(alarm.map_or(latest, |alarm| alarm.min(latest)));
        table.entries.insert(id, entry);
        Ok(std::mem::replace(&mut table.next_look, next) != next)
    }

    /// Postpones the deadlines, because a quota holds the connection back for this much longer.
    pub(crate) fn on_hold(&self, hold: Duration) {
        let mut table = self.table.lock();
        let added = self.holds.announce(hold);
        for entry in table.entries.values_mut() {
            entry.deadline += added;
        }
    }

    /// Removes the request of a response. `None` if it has expired.
    pub(crate) fn take(&self, id: CorrelationId) -> Option<Entry> {
        self.table.lock().entries.remove(&id)
    }

    /// Removes the requests whose deadline has passed. `None` if no request is pending; the read
    /// task then stops checking deadlines.
    pub(crate) fn take_expired(&self, now: Instant) -> Option<Expired> {
        let mut table = self.table.lock();
        let Some(pending_since) = table.pending_since.filter(|_| !table.entries.is_empty()) else {
            table.next_look = None;
            return None;
        };
        let late = table.entries.iter().filter(|(_, one)| one.deadline <= now);
        let mut ids: Vec<CorrelationId> = late.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        let entries = ids.iter().filter_map(|id| table.entries.remove(id));
        Some(Expired {
            entries: entries.collect(),
            pending_since,
        })
    }

    /// Plans the next check after one at `now`: at the earliest deadline, or else at `latest`.
    pub(crate) fn plan_look(&self, now: Instant, latest: Instant) {
        let mut table = self.table.lock();
        let alarms = table.entries.values().filter_map(Entry::alarm);
        table.next_look = Some(alarms.fold(latest, Instant::min).max(now + LOOK_PAUSE));
    }

    /// When the deadlines must be checked; `None` if no request was pending at the last check, and none was added since.
    pub(crate) fn next_look(&self) -> Option<Instant> {
        self.table.lock().next_look
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.lock().entries.is_empty()
    }

    pub(crate) fn is_open(&self) -> bool {
        let table = self.table.lock();
        table.closed.is_none() && !table.close_requested
    }

    /// The reason why no more requests are accepted.
    pub(crate) fn closed(&self) -> Option<Arc<str>> {
        self.table.lock().closed.clone()
    }

    /// Called when the last handle is dropped: the tasks then close the connection.
    pub(crate) fn ask_to_close(&self) {
        self.table.lock().close_requested = true;
    }

    pub(crate) fn is_close_requested(&self) -> bool {
        self.table.lock().close_requested
    }

    /// Rejects further requests and returns the pending ones in the order of sending. Only the
    /// first reason is kept.
    pub(crate) fn close(&self, reason: &str) -> Vec<Entry> {
        let mut table = self.table.lock();
        table.closed.get_or_insert_with(|| Arc::from(reason));
        let mut entries: Vec<_> = std::mem::take(&mut table.entries).into_iter().collect();
        drop(table);
        let last = self.last_id.load(Ordering::Relaxed);
        // Ids wrap around, so the oldest is the one farthest behind the last.
        entries.sort_unstable_by_key(|(id, _)| std::cmp::Reverse(last.wrapping_sub(id.get())));
        entries.into_iter().map(|(_, entry)| entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_request_wakes_the_read_task_only_if_the_timeout_timer_must_fire_earlier() {
        let (pending, start) = (PendingRequests::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let insert = |timeout_ms, may_expire_late| {
            let entry = Entry {
                api: Api::Metadata,
                version: ApiVersion(1),
                timeout: Duration::from_millis(timeout_ms),
                deadline: at(timeout_ms),
                mark: pending.holds.mark(),
                may_expire_late,
                completion: Box::new(|_| {}),
            };
            let must_wake = pending.insert(pending.next_correlation(), entry).ok();
            (must_wake, pending.next_look())
        };
        assert_eq!(insert(30_000, false), (Some(true), Some(at(1000))));
        assert_eq!(insert(200, true), (Some(false), Some(at(1000))));
        assert_eq!(insert(700, false), (Some(true), Some(at(700))));
        assert_eq!(insert(300, false), (Some(true), Some(at(300))));
        assert_eq!(insert(800, false), (Some(false), Some(at(300))));

        assert_eq!(pending.take_expired(at(300)).unwrap().entries.len(), 2);
        pending.plan_look(at(300), at(1000));
        assert_eq!(pending.next_look(), Some(at(700)));
        pending.close("over");
        assert!(pending.take_expired(at(700)).is_none());
        assert_eq!(pending.next_look(), None);
    }

    #[test]
    fn correlation_ids_start_at_one_and_skip_zero_on_wraparound() {
        let pending = PendingRequests::default();
        assert_eq!(pending.next_correlation(), CorrelationId::new(1));
        pending.last_id.store(u32::MAX - 1, Ordering::Relaxed);
        let ids = [(); 3].map(|()| pending.next_correlation().get());
        assert_eq!(ids, [u32::MAX, 1, 2]);
    }
}
