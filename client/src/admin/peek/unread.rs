//! Lists the records that a queue has not looked at yet, in the states that their leader would give them.

use std::ops::Range;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::JobState;
use highwater_protocol::queue_settings::{AHEAD_MS_MAX, QueueDelay, QueueSettings, header};
use highwater_protocol::record::RecordRef;
use tokio::time::timeout;

use super::partitions::Partition;
use super::records::{Budget, show, small_reader, wait_timeout};
use super::{Peek, Peeked};
use crate::admin::Admin;
use crate::admin::reading::{failed, open};
use crate::error::{AdminError, ReadError};
use crate::moment::now;
use crate::reader::ReadBatch;

pub(super) async fn add(
    admin: &Admin,
    partitions: &[Partition],
    settings: &QueueSettings,
    peek: &Peek,
    found: &mut Peeked,
) {
    let may_match = peek.wants(JobState::Ready)
        || peek.wants(JobState::Delayed) && settings.delay != QueueDelay::None;
    if !may_match {
        return;
    }
    let budget = Budget::new(admin.core().request_timeout);
    for partition in partitions {
        if found.has_more || partition.unread.is_empty() {
            continue;
        }
        let mut scan = Scan {
            partition,
            settings,
            peek,
            found: &mut *found,
            now_ms: now().millis(),
            held_ms: 0,
        };
        let result = scan.run(admin, &budget).await;
        found.errors.extend(result.err());
    }
}

struct Scan<'a> {
    partition: &'a Partition,
    settings: &'a QueueSettings,
    peek: &'a Peek,
    found: &'a mut Peeked,
    now_ms: i64,
    /// With a fixed delay, the queue stops at a batch that is too young, so all later records wait at least this long.
    held_ms: u64,
}

impl Scan<'_> {
    async fn run(&mut self, admin: &Admin, budget: &Budget) -> Result<(), AdminError> {
        let partition = self.partition;
        let (topic, subject) = (partition.topic.as_str(), partition.to_string());
        let (mut next, end) = (partition.unread.start, partition.unread.end);
        let reader = small_reader(admin, topic, partition.at.partition, next..end);
        let mut reader = open(topic, reader.isolation(self.settings.isolation)).await?;
        while next < end && self.may_find_more() {
            if budget.is_spent() {
                return self.give_up(next);
            }
            let Ok(read) = timeout(wait_timeout(admin), reader.next_batch()).await else {
                let message =
                    format!("the records from offset {next} on could not be read in time");
                return Err(failed(&subject, Some(ErrorCode::Busy), &message));
            };
            match read {
                Ok(None) => break,
                Ok(Some(batch)) => {
                    budget.pay_for(&batch);
                    self.add_batch(&batch);
                    next = batch.next_offset();
                }
                Err(ReadError::UnreadableBatch { offset, .. }) => {
                    let first = offset.max(next);
                    let after = reader.positions().into_values().next();
                    next = after.unwrap_or(end).min(end);
                    self.add_unreadable(first..next);
                }
                Err(error) => return Err(failed(&subject, error.broker_code(), &error)),
            }
        }
        Ok(())
    }

    fn may_find_more(&self) -> bool {
        !self.found.has_more && (self.held_ms == 0 || self.peek.wants(JobState::Delayed))
    }

    /// Without a choice of states, the list is merely shorter. With one, an empty list must not pass for the result.
    fn give_up(&mut self, next: Offset) -> Result<(), AdminError> {
        self.found.has_more = true;
        if self.peek.states.is_empty() {
            return Ok(());
        }
        let message = format!(
            "the backlog is too long to search at once, so the search has stopped at offset {next}: name a partition and an offset to go on"
        );
        let code = Some(ErrorCode::PreconditionFailed);
        Err(failed(&self.partition.to_string(), code, &message))
    }

    /// The time that remains until `due_ms`.
    fn until(&self, due_ms: i64) -> u64 {
        u64::try_from(due_ms.saturating_sub(self.now_ms)).unwrap_or(0)
    }

    fn add_batch(&mut self, batch: &ReadBatch) {
        let newest = batch.max_timestamp().millis();
        let wait_ms = match self.settings.delay {
            QueueDelay::Fixed(delay) if newest > self.now_ms.saturating_add(AHEAD_MS_MAX) => {
                self.held_ms.saturating_add(delay)
            }
            QueueDelay::Fixed(delay) => {
                let own = self.until(newest.saturating_add_unsigned(delay));
                self.held_ms = self.held_ms.max(own);
                self.held_ms
            }
            QueueDelay::None | QueueDelay::Header => 0,
        };
        // A reader that skips damaged batches has checked every record.
        for record in batch.records().map_while(Result::ok) {
            if self.found.has_more {
                break;
            }
            self.add_record(&record, wait_ms);
        }
    }

    fn add_record(&mut self, record: &RecordRef<'_>, batch_wait_ms: u64) {
        let time = match self.settings.delay {
            QueueDelay::Header => record.headers.get(header::NOT_BEFORE).flatten(),
            _ => None,
        };
        let wait_ms = match time {
            Some(text) => header::millis_in(text).map(|due_ms| self.until(due_ms)),
            None => Some(batch_wait_ms),
        };
        // A job whose time cannot be read is never delivered, so it must not look ready.
        let (state, due_in) = wait_ms.map_or((JobState::Delayed, None), state_after);
        if self.peek.wants(state) {
            let mut job = self.partition.job(record.offset, state);
            job.due_in = due_in;
            job.reason = wait_ms.is_none().then(|| {
                let name = header::NOT_BEFORE;
                format!("its header {name} is not a time, so it dies when the queue reads it")
            });
            show(&mut job, record);
            self.found.push(job, self.peek.limit);
        }
    }

    /// A leader assumes a job at each offset of a batch that cannot be read.
    fn add_unreadable(&mut self, offsets: Range<Offset>) {
        let dies = self.settings.is_ordered || self.settings.delay == QueueDelay::Header;
        let (state, due_in) = match dies {
            true => (JobState::Delayed, None),
            false => state_after(self.held_ms),
        };
        for offset in offsets.start.get()..offsets.end.get() {
            if self.found.has_more || !self.peek.wants(state) {
                break;
            }
            let mut job = self.partition.job(Offset::new(offset), state);
            job.due_in = due_in;
            let reason = "its batch cannot be read, so it dies when the queue comes to it";
            job.reason = dies.then(|| reason.to_owned());
            self.found.push(job, self.peek.limit);
        }
    }
}

const fn state_after(wait_ms: u64) -> (JobState, Option<Duration>) {
    match wait_ms {
        0 => (JobState::Ready, None),
        _ => (JobState::Delayed, Some(Duration::from_millis(wait_ms))),
    }
}
