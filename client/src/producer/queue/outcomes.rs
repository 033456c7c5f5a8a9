//! What attempts come to: which batches are done, which go again, which are given up.

use std::collections::VecDeque;

use highwater_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::super::ack::Outcome;
use super::super::batch::Batch;
use super::super::sequences::Sequences;
use super::{Attempt, Finished, PartitionQueue, QueueOptions};
use crate::error::SendError;

impl PartitionQueue {
    /// Takes in what an attempt came to. Returns the batches that are done now.
    pub(in crate::producer) fn on_attempt(
        &mut self,
        number: u64,
        attempt: Attempt,
        options: &QueueOptions,
    ) -> Vec<Finished> {
        // Gone already when the producer was closed meanwhile.
        let at = self.in_flight.iter().position(|b| b.number == number);
        let Some(mut batch) = at.and_then(|at| self.in_flight.remove(at)) else {
            return Vec::new();
        };
        let attempt = match attempt {
            Attempt::TooLarge(error) if batch.records > 1 => {
                self.on_too_large(&mut batch);
                let needs_newer = None;
                Attempt::Returned { error, needs_newer }
            }
            Attempt::AtFault(error, mut indexes) if self.can_save_rest(&batch, &indexes) => {
                indexes.sort_unstable();
                batch.at_fault = indexes;
                let needs_newer = None;
                Attempt::Returned { error, needs_newer }
            }
            Attempt::Fenced(error) if is_repeated_part(&batch, &error) => Attempt::Failed(error),
            attempt => attempt,
        };
        let mut finished = Vec::new();
        match attempt {
            Attempt::Appended(offset) => {
                if let Some(sequences) = &mut self.sequences {
                    let now = Instant::now();
                    sequences.appended(number, now);
                    self.size_limit.lift_if_old(now);
                }
                self.finish(batch, Ok(offset), &mut finished);
                self.passed(number, &mut finished);
            }
            Attempt::AtFault(error, indexes) => {
                if let Some(first) = indexes.first() {
                    batch.ticket.blame(*first);
                }
                self.finish(batch, Err(error), &mut finished);
            }
            Attempt::Failed(error) | Attempt::TooLarge(error) => {
                self.finish(batch, Err(error), &mut finished);
            }
            Attempt::Returned { error, .. }
                if error.may_have_committed() && !options.retry_in_doubt =>
            {
                self.finish(batch, Err(error), &mut finished);
                self.passed(number, &mut finished);
            }
            Attempt::Returned { error, needs_newer } => {
                let doubt = error.may_have_committed();
                batch.may_be_appended |= doubt;
                // A broker that has lost a leadership has mostly appended nothing.
                batch.in_doubt = doubt && error.broker_code() != Some(ErrorCode::NotLeader);
                batch.last_error = Some(error);
                self.needs_newer = self.needs_newer.max(needs_newer);
                if self.sequences.is_none() && self.appended > Some(number) {
                    self.overtaken(batch, &mut finished);
                } else {
                    self.returned.push(batch);
                }
            }
            // Records that were acknowledged are missing, so the transaction would not be complete.
            Attempt::OutOfOrder(error) if batch.first && self.part().is_some() => {
                self.finish(batch, Err(error), &mut finished);
            }
            Attempt::OutOfOrder(error) => {
                batch.in_doubt = false;
                batch.last_error = Some(error);
                if let Some(sequences) = &mut self.sequences
                    && batch.first
                {
                    sequences.refuse();
                }
                self.returned.push(batch);
            }
            Attempt::Fenced(error) => {
                if let Some(sequences) = &mut self.sequences {
                    sequences.fence();
                }
                if batch.may_be_appended || error.may_have_committed() {
                    self.finish(batch, Err(error), &mut finished);
                } else {
                    // Somebody else uses the id. The batch is not in the log: it goes under another one.
                    batch.last_error = Some(error);
                    self.returned.push(batch);
                }
            }
        }
        self.line_up_returned(options, &mut finished);
        finished
    }

    /// A batch is, or may be, in the log for good: those before it that came back are too late.
    fn passed(&mut self, number: u64, finished: &mut Vec<Finished>) {
        self.appended = self.appended.max(Some(number));
        if self.sequences.is_some() {
            // Those before it are there too: trying again tells where.
            return;
        }
        let earlier = self.returned.extract_if(.., |b| b.number < number);
        let overtaken: Vec<Batch> = earlier.collect();
        for batch in overtaken {
            self.overtaken(batch, finished);
        }
    }

    /// Once nothing is in flight any more, what came back goes to the front again.
    fn line_up_returned(&mut self, options: &QueueOptions, finished: &mut Vec<Finished>) {
        if !self.in_flight.is_empty() {
            return;
        }
        if !self.returned.is_empty() {
            self.return_to_front(options, finished);
        }
        if self.sequences.as_ref().is_some_and(Sequences::are_refused) {
            self.restart_numbers(options, finished);
        }
        if !self.has_waiting() {
            self.release();
        }
    }

    fn return_to_front(&mut self, options: &QueueOptions, finished: &mut Vec<Finished>) {
        self.returned.sort_unstable_by_key(|batch| batch.number);
        if self.sequences.is_none() {
            self.drop_overtaken(finished);
        }
        let first = self.returned.first();
        let attempts = first.map_or(1, |batch| batch.attempts);
        // Waiting neither mends a batch, nor fills the gap of one that was given up.
        let has_gap = self.sequences.as_ref().is_some_and(Sequences::have_gap);
        let is_pointless = |batch: &Batch| {
            let code = batch.last_error.as_ref().and_then(SendError::broker_code);
            let follows_gap = has_gap && code == Some(ErrorCode::OutOfOrderSequence);
            batch.is_too_large || !batch.at_fault.is_empty() || follows_gap
        };
        let needs_pause = !first.is_some_and(is_pointless);
        for batch in self.returned.drain(..).rev() {
            self.ready.push_front(batch);
        }
        if needs_pause {
            self.hold_until = Some(Instant::now() + options.backoff.wait(attempts));
        }
    }

    /// The broker lacks what comes before the first batch: what came back gets new numbers.
    pub(super) fn restart_numbers(&mut self, options: &QueueOptions, finished: &mut Vec<Finished>) {
        // What all in-sync replicas had to acknowledge is not lost with a leader. If the next one lacks what
        // came before, its log began behind it, and the batch in question may be there or deleted already.
        let doubt = options.acks_all || self.sequences.as_ref().is_some_and(Sequences::have_doubt);
        for mut batch in std::mem::take(&mut self.ready) {
            if batch.numbered && self.appended > Some(batch.number) {
                self.overtaken(batch, finished);
            } else if batch.numbered && batch.may_be_appended && doubt {
                // Requests that were taken for lost may still be under way: the one that was given
                // up, and behind it this one. Under new numbers it would be there twice.
                let error = self.cause(&batch);
                self.finish(batch, Err(error), finished);
            } else {
                batch.numbered = false;
                self.ready.push_back(batch);
            }
        }
        if let Some(sequences) = &mut self.sequences {
            sequences.restart();
        }
    }

    /// Gives up what came back and must not go again, because what is or may be in the log lies
    /// after it.
    fn drop_overtaken(&mut self, finished: &mut Vec<Finished>) {
        // One that surely was not appended must not land behind one that perhaps was.
        let doubtful = self.returned.iter().rposition(|batch| batch.in_doubt);
        let ahead = ..doubtful.unwrap_or(0);
        let overtaken: Vec<Batch> = self.returned.extract_if(ahead, |b| !b.in_doubt).collect();
        for batch in overtaken {
            self.overtaken(batch, finished);
        }
    }

    fn overtaken(&mut self, batch: Batch, finished: &mut Vec<Finished>) {
        let error = SendError::Overtaken {
            topic: self.topic.clone(),
            partition: self.partition,
            cause: Box::new(self.cause(&batch)),
        };
        self.finish(batch, Err(error), finished);
    }

    /// What its last attempt met.
    pub(super) fn cause(&self, batch: &Batch) -> SendError {
        let last = batch.last_error.clone();
        last.unwrap_or_else(|| self.abandoned(batch))
    }

    fn abandoned(&self, batch: &Batch) -> SendError {
        SendError::Abandoned {
            topic: self.topic.clone(),
            partition: self.partition,
            may_have_committed: batch.may_be_appended,
        }
    }

    pub(super) fn finish(
        &mut self,
        batch: Batch,
        mut outcome: Outcome,
        finished: &mut Vec<Finished>,
    ) {
        self.charged -= batch.charged;
        if let Err(error) = &outcome {
            if batch.numbered
                && let Some(sequences) = &mut self.sequences
            {
                let doubtful = batch.may_be_appended || error.may_have_committed();
                sequences.gave_up(batch.number, doubtful);
            }
            if let Some(part) = self.part_mut() {
                part.failure.get_or_insert_with(|| error.clone());
            }
            if batch.may_be_appended && !error.may_have_committed() {
                let error = Box::new(error.clone());
                outcome = Err(SendError::Doubtful { error });
            }
        }
        if let Err(error) = &outcome {
            self.losses.add(&batch, error);
        }
        finished.push((batch, outcome));
    }

    /// Gives up the batches whose time is over, and all of them if their transaction has failed. Those in flight have their
    /// own deadlines.
    pub(in crate::producer) fn expire(
        &mut self,
        now: Instant,
        options: &QueueOptions,
    ) -> Vec<Finished> {
        if let Some(error) = self.transaction_failure() {
            return self.fail_waiting(&error);
        }
        let deadline = self.next_deadline(options);
        if deadline.is_none_or(|deadline| deadline > now) {
            return Vec::new();
        }
        let late = |opened_at, mark| options.deadline(opened_at, mark) <= now;
        if self
            .open
            .as_ref()
            .is_some_and(|open| late(open.opened_at, open.mark))
        {
            self.close_open();
        }
        let (mut expired, left): (VecDeque<Batch>, _) = self
            .ready
            .drain(..)
            .partition(|b| late(b.opened_at, b.mark));
        self.ready = left;
        expired.extend(self.returned.extract_if(.., |b| late(b.opened_at, b.mark)));
        let mut finished = Vec::new();
        for batch in expired {
            let error = self.timed_out(&batch, options);
            self.finish(batch, Err(error), &mut finished);
        }
        if let Some(error) = self.transaction_failure() {
            // Nothing may follow the gap, because only the coordinator can begin another sequence.
            finished.append(&mut self.fail_waiting(&error));
        }
        if !self.has_waiting() {
            self.release();
        }
        finished
    }

    /// Gives up the batches in flight whose time is over. This is for requests without a response, which have no deadlines,
    /// and stay in flight as long as the broker does not read them.
    pub(in crate::producer) fn expire_unwritten(
        &mut self,
        now: Instant,
        options: &QueueOptions,
    ) -> Vec<Finished> {
        let mut finished = Vec::new();
        while self.deadline_in_flight(options).is_some_and(|at| at <= now)
            && let Some(mut batch) = self.in_flight.pop_front()
        {
            batch.may_be_appended = true;
            let error = self.timed_out(&batch, options);
            self.finish(batch, Err(error), &mut finished);
            self.line_up_returned(options, &mut finished);
        }
        finished
    }

    fn timed_out(&self, batch: &Batch, options: &QueueOptions) -> SendError {
        SendError::DeliveryTimedOut {
            topic: self.topic.clone(),
            partition: self.partition,
            after: options.delivery_timeout,
            attempts: batch.attempts,
            may_have_committed: batch.may_be_appended,
            last: batch.last_error.clone().map(Box::new),
        }
    }

    /// Gives up everything that waits, for one reason.
    pub(in crate::producer) fn fail_waiting(&mut self, error: &SendError) -> Vec<Finished> {
        self.close_open();
        let mut finished = Vec::new();
        let waiting = std::mem::take(&mut self.ready).into_iter();
        for batch in waiting.chain(std::mem::take(&mut self.returned)) {
            self.finish(batch, Err(error.clone()), &mut finished);
        }
        self.release();
        finished
    }

    /// Gives up everything, also what is in flight; for closing.
    pub(in crate::producer) fn abandon(&mut self) -> Vec<Finished> {
        self.close_open();
        let mut batches: Vec<Batch> = self.in_flight.drain(..).collect();
        for batch in &mut batches {
            batch.may_be_appended = true;
        }
        batches.append(&mut self.returned);
        batches.extend(self.ready.drain(..));
        batches.sort_by_key(|batch| batch.number);
        let mut finished = Vec::new();
        for batch in batches {
            let error = self.abandoned(&batch);
            self.finish(batch, Err(error), &mut finished);
        }
        self.release();
        finished
    }
}

/// Whether the sequence numbers of a part are used because its whole batch was appended. The producer id must be kept then:
/// the broker would accept late requests with the old id after those with a new one.
fn is_repeated_part(batch: &Batch, error: &SendError) -> bool {
    let is_used = error.broker_code() == Some(ErrorCode::DuplicateSequence);
    is_used && batch.is_part && batch.may_be_appended
}
