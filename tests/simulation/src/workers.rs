//! The clients of the queue: workers that accept, retry, reject, renew, overrun their leases, leave and crash; and an operator,
//! who creates the queue and keeps reading its stored state.

use std::collections::BTreeMap;

use highwater_coordinator::groups::Groups;
use highwater_coordinator::queues::host::Worker;
use highwater_coordinator::queues::{QueueReply, QueueRequest};
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::{
    AlterQueueRequest, DescribeQueueRequest, LeaseRequest, LeaseResponse, LeasedRange, LostRange,
    QueueAction, QueuePosition, SettlePartition, Settlement, Verdict,
};
use highwater_replica::key::Key;

use crate::client::Client;
use crate::cluster::{Cluster, topic_name};
use crate::message::{CLIENTS, Envelope, Message, Name, Sender};
use crate::queues::{QUEUE, Work, reply_in, to_coordinator};

/// Longest wait of a request for leases, in ms.
const WAIT_MS: u32 = 40;
/// A worker gives up a call after this time, in ms.
const TIME_LIMIT_MS: u64 = 110;
/// One record in so many fails at every attempt.
const POISONED: u64 = 23;
/// Length of the workers' breaks, in ms.
const BREAK_MS: u64 = 500;

/// A worker. It has one call at a time.
#[derive(Debug, Default)]
pub(crate) struct QueueWorker {
    /// It names no tokens, like Kafka's clients, and relies on its share session instead.
    has_session: bool,
    /// Counts its starts. Each has another id and connection.
    life: u64,
    /// By partition, token and offset.
    jobs: BTreeMap<(TopicPartition, u64, Offset), Job>,
    call: Option<Call>,
}

#[derive(Debug)]
struct Call {
    number: u64,
    sent: u64,
    has_arrived: bool,
    /// The jobs that it settles or renews.
    jobs: Vec<(TopicPartition, u64, Offset)>,
}

#[derive(Debug)]
struct Job {
    lease: LeasedRange,
    /// Until then, the worker trusts its lease.
    until: u64,
    renews: bool,
    verdict: Verdict,
    /// When the work ends.
    due: u64,
    is_told: bool,
}

/// The operator.
#[derive(Debug, Default)]
pub(crate) struct QueueOperator {
    has_queue: bool,
    /// When each call was sent, and the partitions whose pages it asks for.
    calls: BTreeMap<u64, (u64, Vec<TopicPartition>)>,
}

/// The end of a lease that began no earlier than `from`, on the fastest clock.
fn trusted_until(from: u64, lease_ms: u32) -> u64 {
    from + u64::from(lease_ms) * 9 / 10
}

impl QueueWorker {
    fn restart(&mut self) {
        self.jobs.clear();
        (self.life, self.call) = (self.life + 1, None);
    }

    fn identity(&self, number: usize) -> Worker {
        Worker {
            member_id: format!("{number}.{}", self.life).into(),
            connection: self.life << 8 | number as u64,
        }
    }

    /// The verdicts and renewals that are due under one token. Adds their jobs to the call.
    fn verdicts(&mut self, call: &mut Call, after_ms: Option<u32>) -> Option<SettlePartition> {
        let now = call.sent;
        let is_due = |job: &Job| job.due <= now || job.renews && job.until <= now + 80;
        let (&(at, token, _), _) = self.jobs.iter().find(|(_, job)| is_due(job))?;
        let jobs = self
            .jobs
            .range_mut((at, token, Offset::ZERO)..=(at, token, Offset::MAX));
        let mut settlements: Vec<Settlement> = Vec::new();
        for (name, job) in jobs.filter(|(_, job)| is_due(job)) {
            call.jobs.push(*name);
            job.is_told = job.due <= now;
            let verdict = if job.is_told {
                job.verdict
            } else {
                Verdict::Renew
            };
            let lease = job.lease.clone();
            match settlements.last_mut() {
                Some(run)
                    if (run.lease.last.next(), run.verdict) == (lease.first, verdict)
                        && (run.lease.attempt, run.lease.epoch) == (lease.attempt, lease.epoch) =>
                {
                    run.lease.last = lease.last;
                }
                _ => settlements.push(Settlement {
                    lease,
                    verdict,
                    after_ms,
                    reason: (verdict == Verdict::Retry && !self.has_session)
                        .then(|| format!("attempt {} has failed", job.lease.attempt)),
                }),
            }
        }
        Some(SettlePartition {
            at,
            token: Some(token),
            settlements,
        })
    }

    fn on_settled(&mut self, call: &Call, lost: &[LostRange], lease_ms: u32) {
        for name in &call.jobs {
            let is_lost = lost
                .iter()
                .any(|one| (one.first..=one.last).contains(&name.2));
            match self.jobs.get_mut(name) {
                Some(job) if !job.is_told && !is_lost => {
                    job.until = trusted_until(call.sent, lease_ms);
                }
                _ => {
                    self.jobs.remove(name);
                }
            }
        }
    }
}

impl Cluster {
    pub(crate) fn add_queue_clients(&mut self) {
        let Some(plan) = self.plan.queue else { return };
        self.clients
            .push(Client::Operator(QueueOperator::default()));
        self.clients.extend((0..plan.workers).map(|number| {
            Client::Worker(QueueWorker {
                has_session: number == 2,
                ..QueueWorker::default()
            })
        }));
    }

    /// The partitions that the queue reads.
    pub(crate) fn queue_partitions(&self) -> Vec<TopicPartition> {
        let topic = self.quorum.image().topic(&topic_name(0));
        let all = topic.into_iter().flat_map(|topic| {
            (0..topic.partitions.len() as u32).map(move |index| TopicPartition {
                topic_id: topic.id,
                partition: PartitionId::new(index),
            })
        });
        all.collect()
    }

    /// The leases of single records that workers rely on now, with their tokens.
    pub(crate) fn held_leases(&self, key: Key) -> Vec<(u64, LeasedRange)> {
        let jobs = self.clients.iter().filter_map(|client| match client {
            Client::Worker(worker) => Some(&worker.jobs),
            _ => None,
        });
        jobs.flatten()
            .filter(|((at, ..), job)| {
                (at.topic_id, at.partition) == key && !job.is_told && self.now < job.until
            })
            .map(|((_, token, _), job)| (*token, job.lease.clone()))
            .collect()
    }

    fn worker(&mut self, number: usize) -> &mut QueueWorker {
        match &mut self.clients[number] {
            Client::Worker(worker) => worker,
            other => unreachable!("{other:?} is no worker"),
        }
    }

    /// A share session lets no late or repeated request through.
    pub(crate) fn fits_session(&mut self, (from, _, number): Sender, work: &Work) -> bool {
        let this = self.worker(from - CLIENTS);
        let call = this.call.as_mut().filter(|call| call.number == number);
        let is_first = call.is_some_and(|call| !std::mem::replace(&mut call.has_arrived, true));
        is_first || !this.has_session || matches!(work, Work::Leave(_) | Work::HangUp)
    }

    pub(crate) fn worker_acts(&mut self, number: usize) {
        let now = self.now;
        let this = self.worker(number);
        let overdue = this.call.take_if(|call| now - call.sent > TIME_LIMIT_MS);
        if overdue.is_some() && this.has_session {
            this.restart();
        }
        if self.is_faulty && self.dice.one_in(40) {
            self.interrupt_worker(number);
        }
        if self.worker(number).call.is_none() {
            self.work(number);
        }
    }

    fn interrupt_worker(&mut self, number: usize) {
        let is_ordered = self.plan.queue.is_some_and(|plan| plan.is_ordered);
        let (work, goes_on) = match self.dice.below(4) {
            0 => (Work::Leave(Verdict::Return), false),
            1 => (Work::Leave(Verdict::Retry), false),
            2 => (Work::HangUp, false),
            // Leases of ordered records outlast their connection.
            _ => (Work::HangUp, is_ordered),
        };
        let worker = self.worker(number).identity(number);
        for node in 0..self.nodes.len() {
            self.ask_again(
                CLIENTS + number,
                node,
                0,
                Message::Work(worker.clone(), work.clone()),
            );
        }
        if !goes_on {
            self.worker(number).restart();
        }
    }

    /// Whether no worker asks for records now, so that retention or compaction overtakes the queue.
    fn is_break(&self) -> bool {
        self.is_faulty
            && self.plan.queue.is_some_and(|plan| plan.remover.is_some())
            && self.now / BREAK_MS % 3 == 2
    }

    /// Sends the verdicts that are due, or asks for records.
    fn work(&mut self, number: usize) {
        let partitions = self.queue_partitions();
        let after_ms = self.dice.one_in(5).then_some(30);
        let mut call = Call {
            number: 0,
            sent: self.now,
            has_arrived: false,
            jobs: Vec::new(),
        };
        let this = self.worker(number);
        this.jobs.retain(|(at, ..), _| partitions.contains(at));
        let (worker, has_session) = (this.identity(number), this.has_session);
        let (at, work) = match this.verdicts(&mut call, after_ms) {
            Some(mut requested) => {
                let name = Name((requested.at.topic_id, requested.at.partition));
                let (token, verdicts) = (requested.token, &requested.settlements);
                self.note(format_args!(
                    "{} settles {name} under {token:?}: {verdicts:?}",
                    CLIENTS + number
                ));
                self.oracle.on_verdicts(&requested);
                requested.token.take_if(|_| has_session);
                (requested.at, Work::Settle(requested))
            }
            None if partitions.is_empty() || self.is_break() => return,
            None => {
                let at = partitions[self.dice.below(partitions.len() as u64) as usize];
                let is_wide = self.plan.queue.is_some_and(|plan| plan.is_wide);
                let request = LeaseRequest {
                    queue: QUEUE.to_owned(),
                    member_id: worker.member_id.to_string(),
                    wait_ms_max: WAIT_MS,
                    records_max: 1 + self.dice.below(if is_wide { 200 } else { 12 }) as u32,
                    bytes_max: if self.dice.one_in(5) { 1 } else { 1 << 20 },
                    partitions,
                    reserved: Reserved,
                };
                (at, Work::Lease(request))
            }
        };
        let sent = self.ask_leader(
            number,
            (at.topic_id, at.partition),
            Message::Work(worker, work),
        );
        self.worker(number).call = sent.map(|number| Call { number, ..call });
    }

    pub(crate) fn worker_hears(&mut self, envelope: Envelope) {
        let number = envelope.to - CLIENTS;
        let this = self.worker(number);
        let Some(call) = this.call.take_if(|call| call.number == envelope.call) else {
            return;
        };
        match envelope.body {
            Message::Leased(response) if !response.partitions.is_empty() => {
                self.take_jobs(number, call.sent, &response);
            }
            Message::Settled(Ok((lost, lease_ms))) => this.on_settled(&call, &lost, lease_ms),
            Message::Settled(Err(code)) if this.has_session || code == ErrorCode::LeaseLost => {
                this.restart();
            }
            // Verdicts are repeated after a pause, if need be to the next leader.
            _ => return,
        }
        self.work(number);
    }

    fn take_jobs(&mut self, number: usize, sent: u64, response: &LeaseResponse) {
        let until = trusted_until(sent, response.waited_ms + response.lease_ms);
        for one in &response.partitions {
            let this = self.worker(number);
            if this.has_session {
                this.jobs
                    .retain(|(at, token, _), _| *at != one.at || *token == one.token);
            }
            for range in &one.leases {
                for offset in (range.first.get()..=range.last.get()).map(Offset::new) {
                    let verdict = match self.dice.below(30) {
                        _ if offset.get().is_multiple_of(POISONED) => Verdict::Retry,
                        0 => Verdict::Reject,
                        1..6 if self.is_faulty => Verdict::Retry,
                        _ => Verdict::Accept,
                    };
                    let is_slow = self.is_faulty && self.dice.one_in(8);
                    let work_ms =
                        u64::from(is_slow) * self.dice.below(2 * u64::from(response.lease_ms));
                    let job = Job {
                        lease: LeasedRange {
                            first: offset,
                            last: offset,
                            ..*range
                        },
                        until,
                        renews: !self.dice.one_in(3),
                        verdict,
                        due: self.now + work_ms,
                        is_told: false,
                    };
                    self.worker(number)
                        .jobs
                        .insert((one.at, one.token, offset), job);
                }
            }
        }
    }

    fn operator(&mut self, number: usize) -> &mut QueueOperator {
        match &mut self.clients[number] {
            Client::Operator(operator) => operator,
            other => unreachable!("{other:?} is no operator"),
        }
    }

    pub(crate) fn operator_acts(&mut self, number: usize) {
        let (partitions, image, now) = (self.queue_partitions(), self.image(), self.now);
        let Some((topic, plan)) = image.topic(&topic_name(0)).zip(self.plan.queue) else {
            return;
        };
        let from_zero = |at: &TopicPartition| QueuePosition {
            at: *at,
            next: Offset::ZERO,
            pages: Vec::new(),
        };
        let request = match self.operator(number).has_queue {
            true => {
                let request = DescribeQueueRequest {
                    queue: QUEUE.to_owned(),
                    pages_of: partitions.clone(),
                    with_handled: false,
                };
                QueueRequest::Describe(request)
            }
            false => {
                let request = AlterQueueRequest {
                    settings: plan.settings(),
                    add_topics: vec![topic.name.clone()],
                    positions: partitions.iter().map(from_zero).collect(),
                    ..AlterQueueRequest::new(QUEUE, QueueAction::Create)
                };
                QueueRequest::Alter(request)
            }
        };
        if let Some(key) = self.coordinator_of::<Groups>(QUEUE)
            && let Some(call) = self.ask_leader(number, key, to_coordinator(request))
        {
            self.operator(number).calls.insert(call, (now, partitions));
        }
    }

    pub(crate) fn operator_hears(&mut self, envelope: Envelope) {
        let this = self.operator(envelope.to - CLIENTS);
        let Some((sent, requested)) = this.calls.remove(&envelope.call) else {
            return;
        };
        match reply_in(Some(envelope.body)).map_err(|error| error.code) {
            Ok(QueueReply::Describe(queue)) => {
                for stored in queue
                    .partitions
                    .iter()
                    .filter(|one| requested.contains(&one.at))
                {
                    self.oracle.on_queue_state(sent, stored);
                }
            }
            Ok(_) | Err(ErrorCode::QueueExists) => this.has_queue = true,
            Err(ErrorCode::GroupNotFound) => this.has_queue = false,
            Err(_) => {}
        }
    }
}
