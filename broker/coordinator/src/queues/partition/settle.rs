//! The verdicts of workers, and dead records.
//!
//! A record is dead when a worker rejects it or its last attempt fails. It is done only once its dead letter is committed, or if
//! the queue has no dead-letter topic. A record that a worker returns untried does not lose an attempt.

use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{LeasedRange, LostRange, Settlement, Verdict};
use highwater_protocol::random::Random;

use super::{Loss, QueuePartition};
use crate::queues::entries::{Entry, Holder, State, Suspicion};
use crate::queues::mutant::{Mutant, mutate};
use crate::queues::page::shorten;
use crate::queues::rejection;
use crate::shard::ShardError;

/// Most bytes of the reasons that wait for their dead letters. Further ones are dropped.
const REASONS_BYTES_MAX: usize = 1 << 20;

/// The reason with which Highwater's client retries a job that the application has dropped, as in a panic. Nothing else in
/// the request tells that from a retry on purpose.
const DROPPED: &str = "the worker dropped the job without a verdict";

/// A record that is stored as dead, and needs its dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dead {
    /// Its offset.
    pub offset: Offset,
    /// Number of its deliveries.
    pub attempts: u16,
    /// Why it is dead; `None` if too many were waiting.
    pub reason: Option<Arc<str>>,
    /// Set if it has expired.
    pub loss: Option<Loss>,
}

/// How an attempt has failed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failure<'a> {
    reason: &'a str,
    /// The pause that the worker has chosen, in ms.
    after_ms: Option<u32>,
    suspicion: Suspicion,
}

impl<'a> Failure<'a> {
    pub(super) const fn silent(reason: &'a str) -> Self {
        Self {
            reason,
            after_ms: None,
            suspicion: Suspicion::Silent,
        }
    }

    const fn abandoned(reason: &'a str) -> Self {
        Self {
            reason,
            after_ms: None,
            suspicion: Suspicion::Abandoned,
        }
    }

    /// Kafka's clients send no token. They have no `Return`, so they also release the records that they have not tried.
    fn retried(settlement: &'a Settlement, token: Option<u64>) -> Self {
        let reason = settlement.reason.as_deref();
        let suspicion = if token.is_none() || reason == Some(DROPPED) {
            Suspicion::Abandoned
        } else {
            Suspicion::Clear
        };
        Self {
            reason: reason.unwrap_or(match token {
                Some(_) => "the last attempt failed",
                None => "the share consumer released the record",
            }),
            after_ms: settlement.after_ms,
            suspicion,
        }
    }
}

/// Checks the form of a partition's settlements.
///
/// # Errors
/// `InvalidRequest`
pub fn check_settlements(settlements: &[Settlement]) -> Result<(), ShardError> {
    let is_redrive = |one: &Settlement| one.verdict == Verdict::Redrive;
    let message = if settlements
        .iter()
        .any(|one| one.lease.first > one.lease.last)
        || !settlements.is_sorted_by(|a, b| a.lease.last < b.lease.first)
    {
        "the ranges of offsets must ascend, and must not overlap"
    } else if settlements.iter().any(is_redrive) && !settlements.iter().all(is_redrive) {
        "a redrive cannot be mixed with other verdicts"
    } else {
        return Ok(());
    };
    Err(rejection(ErrorCode::InvalidRequest, message))
}

impl QueuePartition {
    /// Applies verdicts that have passed [`check_settlements`], and returns the records whose leases are lost. Without a
    /// `token`, the change is atomic. The response must wait until the write from [`Self::sync`] is committed.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn settle(
        &mut self,
        holder: Holder,
        token: Option<u64>,
        settlements: &[Settlement],
        now: Moment,
    ) -> Result<Vec<LostRange>, ShardError> {
        let has = |verdict| settlements.iter().any(|one| one.verdict == verdict);
        if has(Verdict::Redrive) {
            return self.redrive(settlements).map(|()| Vec::new());
        }
        if has(Verdict::Renew) && !self.settings.may_renew {
            return Err(rejection(ErrorCode::LeaseLost, "the queue has renew=off"));
        }
        match token {
            Some(token) if (self.generation..=self.token).contains(&token) => {}
            Some(token) if token > self.token => {
                return Err(rejection(
                    ErrorCode::NotLeader,
                    "the leases are from a later leader",
                ));
            }
            Some(_) => {
                return Err(rejection(
                    ErrorCode::LeaseLost,
                    "the queue was reset since the lease",
                ));
            }
            None => self.check_all_held(holder, settlements)?,
        }
        let mut lost = Vec::new();
        for one in settlements {
            let LeasedRange {
                first,
                last,
                attempt,
                ..
            } = one.lease;
            // A repetition of these finds the record done, and succeeds.
            let is_final = matches!(one.verdict, Verdict::Accept | Verdict::Reject);
            let mut from = first.get();
            for index in self.entries.between(first, last) {
                let entry = self.entries[index];
                let offset = entry.offset.get();
                if !is_final {
                    lose(&mut lost, from, offset);
                }
                from = offset + 1;
                let is_valid = match entry.state {
                    State::Done => is_final,
                    State::Dead => matches!(one.verdict, Verdict::Reject | Verdict::Retry),
                    _ if token.is_none_or(|token| self.claim(index, holder, token, attempt)) => {
                        self.apply(index, one, token, now);
                        true
                    }
                    // A repetition.
                    _ => {
                        one.verdict == Verdict::Retry
                            && entry.state != State::Leased
                            && (entry.holder, entry.attempts) == (Some(holder), attempt)
                    }
                };
                if !is_valid {
                    lose(&mut lost, offset, from);
                }
            }
            lose(
                &mut lost,
                if is_final {
                    from.max(self.next.get())
                } else {
                    from
                },
                last.get() + 1,
            );
        }
        mutate!(KeyFreedEarly => self.entries.remove_done(u64::MAX, now.millis()));
        Ok(lost)
    }

    /// After a timeout, a Kafka client repeats its verdicts together with new ones, which must not fail because of that. So
    /// final verdicts before the first unfinished record are passed over, unless there are no others.
    fn check_all_held(&self, holder: Holder, settlements: &[Settlement]) -> Result<(), ShardError> {
        let unfinished = self.entries.iter().find(|one| one.state != State::Done);
        let start = unfinished.map_or(self.next, |one| one.offset);
        let has_new = settlements.iter().any(|one| one.lease.last >= start);
        for one in settlements {
            let first = match one.verdict {
                Verdict::Accept | Verdict::Reject if has_new => one.lease.first.max(start),
                _ => one.lease.first,
            };
            if first <= one.lease.last {
                self.check_held(holder, &LeasedRange { first, ..one.lease })?;
            }
        }
        Ok(())
    }

    fn check_held(
        &self,
        holder: Holder,
        &LeasedRange { first, last, .. }: &LeasedRange,
    ) -> Result<(), ShardError> {
        let found = &self.entries[self.entries.between(first, last)];
        let is_held = |entry: &Entry| entry.state == State::Leased && entry.holder == Some(holder);
        if found.len() as u64 > last.get() - first.get() && found.iter().all(is_held) {
            return Ok(());
        }
        let message =
            format!("the worker does not hold the leases of the offsets {first} to {last}");
        Err(rejection(ErrorCode::LeaseLost, message))
    }

    /// Whether a lease still entitles its worker to a verdict: nobody has leased the record since, and it has had none.
    fn claim(&mut self, index: usize, holder: Holder, token: u64, attempt: u16) -> bool {
        let (entry, is_older) = (self.entries[index], token != self.token);
        mutate!(LateVerdictCounts => if entry.state == State::Leased {
            return attempt != 0;
        });
        let is_valid = match (entry.state, entry.holder) {
            (State::Blocked, _) => false,
            _ if attempt == 0 => false,
            (_, None) => is_older && attempt > entry.attempts && self.is_known(&entry),
            (state, Some(last)) => {
                (last, entry.attempts, entry.is_adopted) == (holder, attempt, is_older)
                    && (state == State::Leased || entry.suspicion == Suspicion::Silent)
            }
        };
        if is_valid && entry.state != State::Leased {
            self.touch(entry.offset);
            self.entries.change(index, |entry| {
                (entry.holder, entry.attempts, entry.is_adopted) =
                    (Some(holder), attempt, is_older);
            });
        }
        is_valid
    }

    fn apply(&mut self, index: usize, settlement: &Settlement, token: Option<u64>, now: Moment) {
        let reason = settlement.reason.as_deref();
        match settlement.verdict {
            Verdict::Accept => self.finish(index),
            Verdict::Retry => self.fail(index, Failure::retried(settlement, token), now),
            Verdict::Reject => self.bury(index, reason.unwrap_or("the worker rejected the record")),
            Verdict::Renew => {
                let due = now.millis() + u64::from(self.settings.lease_ms);
                self.entries.change(index, |entry| {
                    // `lease` may have been lowered, and the response may get lost.
                    let promised = if entry.state == State::Leased {
                        entry.due
                    } else {
                        0
                    };
                    (entry.state, entry.due) = (State::Leased, due.max(promised));
                });
            }
            Verdict::Return => self.give_back(index),
            Verdict::Redrive => {}
        }
    }

    fn give_back(&mut self, index: usize) {
        self.entries.change(index, |entry| {
            (entry.state, entry.attempts) = (State::Ready, entry.attempts - 1);
        });
    }

    /// Ends all leases of a worker that leaves with `Return` or `Retry`, or whose connection is lost. That one may still be at
    /// work, so records with a key stay leased.
    pub fn release(&mut self, holder: Holder, verdict: Option<Verdict>, now: Moment) {
        if !self.leases().contains_key(&holder) {
            return;
        }
        for index in 0..self.entries.len() {
            let entry = &self.entries[index];
            match verdict {
                _ if entry.state != State::Leased || entry.holder != Some(holder) => {}
                Some(Verdict::Return) => self.give_back(index),
                Some(_) => self.fail(
                    index,
                    Failure::abandoned("the worker left during the last attempt"),
                    now,
                ),
                None if entry.key.is_some() => {}
                None => self.fail(
                    index,
                    Failure::silent("the worker's connection was lost during the last attempt"),
                    now,
                ),
            }
        }
    }

    pub(super) fn fail(&mut self, index: usize, failure: Failure<'_>, now: Moment) {
        let Entry {
            offset, attempts, ..
        } = self.entries[index];
        let Failure {
            reason,
            after_ms,
            suspicion,
        } = failure;
        if attempts >= self.settings.attempts {
            return self.bury(index, reason);
        }
        let worker = self.worker_of(&self.entries[index]).cloned();
        self.failures
            .insert(offset, worker.as_deref().unwrap_or_default(), reason);
        let pause = after_ms.map_or_else(|| self.backoff(attempts, now), u64::from);
        self.entries.change(index, |entry| {
            entry.wait_until(now.millis() + pause, now.millis());
            entry.suspicion = suspicion;
            entry.is_backing_off = after_ms.is_none();
            entry.is_dated = false;
        });
        self.touch(offset);
    }

    /// Doubles with each attempt, plus up to a quarter. Records that fail together stay together, as one run of their page.
    fn backoff(&self, attempts: u16, now: Moment) -> u64 {
        let (first, longest) = self.settings.backoff_ms.clone().into_inner();
        let pause = (first << attempts.saturating_sub(1).min(32)).min(longest);
        let jitter = Random::new(now.millis() ^ self.token).bits() % (pause / 4 + 1);
        (pause + jitter).min(longest)
    }

    pub(super) fn bury(&mut self, index: usize, reason: &str) {
        self.dead_total += 1;
        if mutate!(self.settings.dead_letters.is_none(), DoneBeforeDeadLetter => true) {
            return self.finish(index);
        }
        self.conclude(index, State::Dead);
        let mut reason = shorten(reason);
        // A worker's words must not pass for an expiry, whose letter has no copy of the record.
        if Loss::from_stored(reason).is_some() {
            reason = reason.trim_matches(['(', ')']);
        }
        self.keep_reason(self.entries[index].offset, reason);
    }

    pub(super) fn keep_reason(&mut self, offset: Offset, reason: &str) {
        let fits = self.reason_bytes + reason.len() <= REASONS_BYTES_MAX;
        if !reason.is_empty() && fits || Loss::from_stored(reason).is_some() {
            self.reason_bytes += reason.len();
            self.reasons.insert(offset, Arc::from(reason));
        }
    }

    /// The records that need a dead letter, in ascending order.
    pub fn dead(&mut self) -> impl Iterator<Item = Dead> {
        let first = self
            .entries
            .find(State::Dead, Offset::ZERO)
            .unwrap_or(self.entries.len());
        let dead = self.entries[first..]
            .iter()
            .filter(|entry| entry.state == State::Dead);
        let dead = dead.take(self.entries.count(State::Dead) as usize);
        dead.filter(|entry| entry.due <= self.writes.confirmed)
            .map(|entry| self.as_dead(entry))
    }

    pub(super) fn as_dead(&self, entry: &Entry) -> Dead {
        let stored = self.reasons.get(&entry.offset);
        let loss = stored.and_then(|reason| Loss::from_stored(reason));
        Dead {
            offset: entry.offset,
            attempts: entry.attempts,
            reason: loss
                .map(|loss| loss.reason().into())
                .or_else(|| stored.cloned()),
            loss,
        }
    }

    /// The dead letter of a record is committed, or the queue no longer has a topic for it.
    pub fn on_dead_letter(&mut self, offset: Offset) {
        for index in self.entries.between(offset, offset) {
            if self.entries[index].state == State::Dead {
                self.finish(index);
                self.reason_bytes -= self
                    .reasons
                    .remove(&offset)
                    .map_or(0, |reason| reason.len());
            }
        }
    }

    /// Lists done records again, out of their keys' order. Those that are to be delivered anyway stay as they are.
    fn redrive(&mut self, settlements: &[Settlement]) -> Result<(), ShardError> {
        let (mut new, room) = (Vec::new(), self.capacity_left().min(super::DIRTY_PAGES_MAX));
        let ranges = settlements
            .iter()
            .map(|one| one.lease.first.get()..self.next.get().min(one.lease.last.get() + 1));
        for offset in ranges.flatten().map(Offset::new) {
            match self.entries[self.entries.between(offset, offset)].first() {
                Some(entry) if matches!(entry.state, State::Dead | State::Done) => {
                    return Err(rejection(
                        ErrorCode::Busy,
                        format!(
                            "the record at offset {offset} is not stored as done yet; try again"
                        ),
                    ));
                }
                Some(_) => {}
                None if new.len() == room => {
                    let message = format!(
                        "the partition has room for {room} more records: let workers finish some"
                    );
                    return Err(rejection(ErrorCode::QueueFull, message));
                }
                None => new.push(offset),
            }
        }
        for offset in new {
            self.entries.push(Entry::new(offset));
            self.touch(offset);
        }
        self.entries.sort();
        Ok(())
    }
}

/// Adds the offsets from `first` to before `end`.
fn lose(lost: &mut Vec<LostRange>, first: u64, end: u64) {
    if first < end {
        let last = Offset::new(end - 1);
        match lost.last_mut() {
            Some(range) if range.last.get() + 1 == first => range.last = last,
            _ => lost.push(LostRange {
                first: Offset::new(first),
                last,
            }),
        }
    }
}
