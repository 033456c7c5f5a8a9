//! The load of a partition's state from the coordinator, and the writes to it.
//!
//! One write is in flight at a time. It has every page that has changed since the last confirmed one, so nothing is rolled
//! back after an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{
    EpochEnd, LoadQueueResponse, QueuePage, QueueProgress, QueueReport, QueueWrite,
};
use highwater_protocol::queue_settings::QueueSettings;

use super::{QueuePartition, Time};
use crate::queues::entries::{Entries, State};
use crate::queues::mutant::{Mutant, mutate};
use crate::queues::{page, rejection};
use crate::shard::ShardError;

/// Longest time between two writes, in ms. Their responses bring new settings, and reveal a reset.
const WRITE_INTERVAL_MS: u64 = 1000;

/// Identifies a write since the load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(pub(super) u64);

#[derive(Debug)]
pub(super) struct Writes {
    /// Serials of the last write that began, that was confirmed, that was confirmed with a change, and that is waited for.
    begun: u64,
    pub(super) confirmed: u64,
    base: u64,
    wanted: u64,
    begun_at: Moment,
    pub(super) stored_next: Offset,
    /// The stored position is to be replaced, even if `next` stays.
    is_outdated: bool,
    /// `next` and the pages of the write in flight, if it has a change.
    in_flight: Option<(Offset, BTreeSet<u64>)>,
}

impl Writes {
    pub(super) fn pages(&self) -> usize {
        self.in_flight.as_ref().map_or(0, |(_, pages)| pages.len())
    }
}

impl QueuePartition {
    /// The state that the coordinator has returned. From `log_end` on, the log no longer has the records that it describes.
    ///
    /// # Errors
    /// A page is malformed.
    pub fn load(
        loaded: &LoadQueueResponse,
        settings: Arc<QueueSettings>,
        log_end: Offset,
        time: Time,
    ) -> Result<Self, ShardError> {
        let progress = &loaded.progress;
        let next = mutate!(progress.next.min(log_end), NextSurvivesTruncation => progress.next);
        // The wall clock may have been set back.
        let backoff_end = time.now.millis() + settings.backoff_ms.end();
        let is_outdated = next < progress.next || progress.epochs.is_empty() && next > Offset::ZERO;
        let mut this = Self {
            settings,
            token: loaded.token,
            generation: loaded.generation,
            room: loaded.room,
            next,
            delay_known_from: next,
            entries: Entries::default(),
            paused: BTreeSet::new(),
            reasons: BTreeMap::new(),
            reason_bytes: 0,
            failures: page::Failures::default(),
            workers: BTreeMap::new(),
            dead_total: progress.dead_total,
            expired_total: progress.expired_total,
            dirty: BTreeSet::new(),
            calendar: page::Calendar::of(time),
            writes: Writes {
                begun: 0,
                confirmed: 0,
                base: 0,
                wanted: is_outdated.into(),
                begun_at: time.now,
                stored_next: next,
                is_outdated,
                in_flight: None,
            },
        };
        for stored in &loaded.pages {
            let decoded = page::decode(stored.number, &stored.runs, time, |mut entry, reason| {
                if entry.offset >= next {
                    return this.touch(entry.offset);
                }
                if entry.state != State::Dead && entry.is_backing_off {
                    entry.wait_until(entry.due.min(backoff_end), time.now.millis());
                }
                this.entries.push(entry);
                this.keep_reason(entry.offset, reason);
            });
            let is_listed = |offset| !this.entries.between(offset, offset).is_empty();
            let decoded = decoded.and_then(|length| {
                this.failures
                    .decode(stored.number, &stored.runs[length..], is_listed)
            });
            decoded.ok_or_else(|| {
                rejection(
                    ErrorCode::Internal,
                    "the stored state of the queue is malformed; reset the queue",
                )
            })?;
        }
        // A worker may still be at any of these keys, even after another one's verdict, and could finish after the key's next
        // record.
        if mutate!(!progress.is_idle, KeyFreedByLoad => false) {
            this.entries
                .hold_keys(time.now.millis() + u64::from(this.settings.lease_ms));
        }
        Ok(this)
    }

    /// Asks for a write. Once it is confirmed, the present state is committed and the settings are current.
    pub const fn sync(&mut self) -> Serial {
        self.writes.wanted = self.writes.begun + 1;
        Serial(self.writes.wanted)
    }

    /// Whether this write is confirmed, or a later one.
    #[must_use]
    pub fn is_confirmed(&self, Serial(serial): Serial) -> bool {
        mutate!(serial <= self.writes.confirmed, SettledBeforeCommit => true)
    }

    /// Whether a write is due.
    #[must_use]
    pub fn wants_write(&self, now: Moment) -> bool {
        self.writes.wanted > self.writes.confirmed
            || self.settings.is_ordered && self.next > self.writes.stored_next
            || now.millis_since(self.writes.begun_at) >= WRITE_INTERVAL_MS
    }

    /// Whether the state can be dropped after one more write, because neither workers nor dead letters need it.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.leases().is_empty()
            && self.entries.count(State::Dead) == 0
            && !self.entries.holds_keys()
    }

    /// Begins a write; the previous one counts as failed unless it was confirmed. `epochs` are those of the log before `next`.
    /// After the last one, the state must be dropped.
    pub fn write(
        &mut self,
        at: TopicPartition,
        epochs: Vec<EpochEnd>,
        is_last: bool,
        time: Time,
    ) -> QueueWrite {
        if let Some((_, mut pages)) = self.writes.in_flight.take() {
            mutate!(self.dirty.append(&mut pages), UnconfirmedPageForgotten => ());
        }
        self.calendar.follow(time);
        self.workers
            .retain(|holder, _| self.entries.leases().contains_key(holder));
        let encode = |&number: &u64| {
            let first = number * page::OFFSETS;
            let indexes = self
                .entries
                .between(Offset::new(first), Offset::new(first + page::OFFSETS - 1));
            let mut runs = page::encode(
                number,
                &self.entries[indexes],
                &self.reasons,
                time.now,
                self.calendar,
            );
            self.failures.encode(number, self.room, &mut runs);
            QueuePage {
                number,
                runs: runs.into(),
            }
        };
        let pages: Vec<_> = self.dirty.iter().map(encode).collect();
        let writes = &mut self.writes;
        let is_change =
            is_last || writes.is_outdated || !pages.is_empty() || self.next != writes.stored_next;
        (writes.begun, writes.begun_at) = (writes.begun + 1, time.now);
        writes.in_flight = is_change.then(|| (self.next, std::mem::take(&mut self.dirty)));
        let unfinished = self.entries.len() as u32 - self.entries.count(State::Done);
        QueueWrite {
            at,
            token: self.token,
            base: writes.base,
            serial: writes.begun,
            progress: is_change.then_some(QueueProgress {
                next: self.next,
                epochs,
                unfinished,
                dead_total: self.dead_total,
                expired_total: self.expired_total,
                is_idle: is_last,
            }),
            pages,
            report: QueueReport {
                is_full: self.entries.len() >= self.room as usize,
                ..self.entries.report()
            },
        }
    }

    /// The coordinator has committed the last write.
    pub fn on_stored(&mut self, settings: Arc<QueueSettings>, room: u32, now: Moment) {
        let writes = &mut self.writes;
        writes.confirmed = writes.begun;
        if let Some((next, _)) = writes.in_flight.take() {
            (writes.base, writes.stored_next, writes.is_outdated) = (writes.begun, next, false);
        }
        self.entries.remove_done(writes.confirmed, now.millis());
        if settings.delay != self.settings.delay {
            self.delay_known_from = self.next;
        }
        (self.settings, self.room) = (settings, room);
    }
}
