//! The unfinished records of a partition, as operators see them.

use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{JobState, PeekedJob, PeekedPartition, QueuePeek};

use super::QueuePartition;
use crate::queues::entries::{Entry, Holder, State};
use crate::queues::page::shorten;

/// Most jobs in a response.
const JOBS_MAX: u32 = 1000;

impl QueuePartition {
    /// Notes the member id of a worker that is about to lease or settle. The next write forgets it, unless the worker has leases.
    pub fn name_worker(&mut self, holder: Holder, member_id: &Arc<str>) {
        self.workers
            .entry(holder)
            .or_insert_with(|| Arc::clone(member_id));
    }

    /// Lists unfinished records. `end` is the end of what the queue may deliver.
    #[must_use]
    pub fn peek(&self, requested: &QueuePeek, end: Offset, now: Moment) -> PeekedPartition {
        let states = &requested.states;
        let first = self
            .entries
            .partition_point(|entry| entry.offset < requested.from);
        let mut found = self.entries[first..]
            .iter()
            .filter_map(|entry| Some((entry, state_of(entry)?)))
            .filter(|(_, state)| states.is_empty() || states.contains(state));
        let jobs = found
            .by_ref()
            .take(requested.jobs_max.min(JOBS_MAX) as usize)
            .map(|(entry, state)| self.job(entry, state, now))
            .collect();
        PeekedPartition {
            jobs,
            has_more: found.next().is_some(),
            next: self.next,
            end,
        }
    }

    fn job(&self, entry: &Entry, state: JobState, now: Moment) -> PeekedJob {
        let failure = self.failures.get(entry.offset);
        let worker = match state {
            JobState::Running => self.worker_of(entry).map(|worker| shorten(worker)),
            _ => failure.map(|failure| &*failure.worker),
        };
        let reason = match state {
            JobState::Dead => self.as_dead(entry).reason.map(|reason| reason.to_string()),
            _ => failure.map(|failure| failure.reason.to_string()),
        };
        PeekedJob {
            offset: entry.offset,
            state,
            attempts: entry.attempts,
            worker: worker.filter(|name| !name.is_empty()).map(str::to_owned),
            due_in_ms: entry
                .has_timer()
                .then(|| entry.due.saturating_sub(now.millis())),
            reason,
        }
    }

    pub(super) fn worker_of(&self, entry: &Entry) -> Option<&Arc<str>> {
        self.workers.get(&entry.holder?)
    }
}

const fn state_of(entry: &Entry) -> Option<JobState> {
    Some(match entry.state {
        State::Ready => JobState::Ready,
        State::Leased => JobState::Running,
        State::Waiting if entry.attempts > 0 => JobState::BackingOff,
        State::Waiting if !entry.is_backing_off => JobState::Delayed,
        // What waits for neither a retry nor a delay has a key that is held after a load.
        State::Waiting | State::Blocked => JobState::Blocked,
        State::Dead => JobState::Dead,
        State::Done => return None,
    })
}
