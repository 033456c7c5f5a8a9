//! A queue on the brokers: `highwater_coordinator::queues::host`, with the steps of `broker/src/api/queues/`.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_coordinator::groups::{GroupReply, GroupRequest, Groups};
use highwater_coordinator::queues::host::{
    DeadLetters, LedQueue, LedQueues, PendingRpc, Poll, Served, Settling, Step, Worker,
};
use highwater_coordinator::queues::{QueueReply, QueueRequest, Time};
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, PartitionId, Timestamp, TopicName};
use highwater_protocol::messages::{
    Acks, LeaseRequest, QueueWriteResult, SettlePartition, StoreQueueResponse, Verdict,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::Fetches;
use highwater_replica::key::Key;
use tokio::sync::oneshot::error::TryRecvError;

use crate::cluster::Cluster;
use crate::message::{Message, Name, Sender};
use crate::schedule::Timer;

/// The name of the queue.
pub(crate) const QUEUE: &str = "jobs";
/// Time between two ticks, in ms.
const TICK_MS: u64 = 20;
/// Time limit for the response of another broker, in ms.
const PENDING_RPC_MS: u64 = 80;
/// Most bytes of a batch of dead letters. Every record fits.
const LETTERS_BYTES: usize = 3000;
/// Polls and pending RPCs that wake each other so often at one instant never stop.
const ROUNDS_MAX: usize = 200;

/// What a worker sends to a leader.
#[derive(Debug, Clone)]
pub(crate) enum Work {
    Lease(LeaseRequest),
    Settle(SettlePartition),
    Leave(Verdict),
    /// Its connection closes.
    HangUp,
}

/// The queue in a process.
#[derive(Debug, Default)]
pub(crate) struct Queueing {
    queues: LedQueues,
    queue: Option<Arc<LedQueue>>,
    /// Waiting requests for leases, with their deadlines.
    polls: Vec<(Sender, Poll, u64)>,
    /// Waiting verdicts, with the leader epoch at their arrival.
    verdicts: Vec<(Sender, SettlePartition, LeaderEpoch, Settling)>,
    pending_rpcs: BTreeMap<u64, Call>,
    /// The results of the write in flight, so far.
    stored: Option<StoreQueueResponse>,
    /// The last request for the holds.
    pub(crate) holds_call: Option<u64>,
}

/// A request to another broker.
#[derive(Debug)]
enum Call {
    Load(Arc<Served>),
    /// The partition with this index in the write. Each travels by itself, and can fail alone.
    Store(usize),
    DeadLetters(Arc<Served>, DeadLetters),
}

/// A message to the queue's coordinator.
pub(crate) fn to_coordinator(request: QueueRequest) -> Message {
    Message::Group {
        group: QUEUE.to_owned(),
        request: Box::new(GroupRequest::Queue(Box::new(request))),
    }
}

/// The coordinator's reply in a response, if one has come.
pub(crate) fn reply_in(response: Option<Message>) -> Result<QueueReply, ApiError> {
    let Some(Message::Grouped(outcome)) = response else {
        return Err(rejection(ErrorCode::CoordinatorUnavailable));
    };
    match *outcome.map_err(rejection)? {
        GroupReply::Queue(reply) => Ok(*reply),
        GroupReply::Refused(error) => Err(error.into()),
        other => unreachable!("{other:?} is not about queues"),
    }
}

fn rejection(code: ErrorCode) -> ApiError {
    let message = String::new();
    ApiError { code, message }
}

impl Cluster {
    fn queueing(&mut self, node: usize) -> &mut Queueing {
        &mut self.nodes[node].running_mut().queueing
    }

    /// Stored waits pass from one wall clock to another, so these differ less than the other clocks.
    fn queue_time(&self, node: usize) -> Time {
        let wall = Timestamp::from_millis(self.now as i64 + 70 * node as i64);
        Time {
            now: self.moment(node),
            expiry: ExpiryTime::exact(wall),
        }
    }

    fn epoch_at(&self, node: usize, key: Key) -> LeaderEpoch {
        let replica = self.replica(node, key);
        replica.map_or(LeaderEpoch::ZERO, |replica| replica.leader_epoch())
    }

    pub(crate) fn on_work(&mut self, node: usize, sender: Sender, worker: Worker, work: Work) {
        if !self.fits_session(sender, &work) {
            return;
        }
        let opened = self.queueing(node).queues.open(QUEUE);
        let (queue, is_new) = opened.expect("one queue is within the limit");
        if is_new {
            self.queueing(node).queue = Some(Arc::clone(&queue));
            self.plan_timer(node, TICK_MS, Timer::Queue);
        }
        let now = self.moment(node);
        match work {
            Work::Lease(request) => {
                let deadline = self.now + u64::from(request.wait_ms_max);
                let poll = Poll::new(queue, worker, &request, now);
                self.look_for_leases(node, sender, poll, deadline);
            }
            Work::Settle(requested) => {
                let epoch = self.epoch_at(node, (requested.at.topic_id, requested.at.partition));
                let replicas = &self.nodes[node].running().replicas;
                let leaders = replicas.fetches(&self.plan, node).leaders;
                match queue.settle(leaders, &worker, requested.clone(), now) {
                    Ok(settling) => {
                        let waiting = (sender, requested, epoch, settling);
                        self.queueing(node).verdicts.push(waiting);
                    }
                    Err(error) => self.respond(node, sender, Message::Settled(Err(error.code))),
                }
            }
            Work::Leave(verdict) => queue.leave(&worker.member_id, verdict, now),
            Work::HangUp => queue.disconnect(worker.connection, now),
        }
    }

    /// Applies `retention.bytes` to the topic of the queue, as `broker/src/tasks/housekeeping.rs` does.
    pub(crate) fn apply_size_retention(&mut self, node: usize) {
        if self.plan.retention_bytes().is_none() || !self.has_lease(node) {
            return;
        }
        for partition in self.nodes[node].running().replicas.partitions.online() {
            if partition.offline_reason().is_some() {
                continue;
            }
            let (key, start) = (partition.key(), partition.log_start());
            let committed = partition.high_watermark();
            let to = match partition.apply_size_retention() {
                Ok(_) if partition.log_start() == start => continue,
                Ok(_) => partition.log_start(),
                // The disk has failed half-way, so the next start may find that records are gone.
                Err(_) => committed,
            };
            partition.announce_log_start();
            self.note(format_args!("at {node}, {} expires up to {to}", Name(key)));
            self.oracle.on_trimmed(key, to.get());
            self.oracle.reached.expired += 1;
            self.touched.push((node, key));
        }
    }

    pub(crate) fn tick_queue(&mut self, node: usize) {
        self.drive_queue(node, true);
        let this = self.queueing(node);
        let is_idle = this.pending_rpcs.is_empty() && this.verdicts.is_empty();
        let retired = this
            .queue
            .take_if(|queue| is_idle && this.queues.retire(queue));
        if retired.is_none() {
            self.plan_timer(node, TICK_MS, Timer::Queue);
        }
    }

    /// Runs the queue's task and the polls until all of them wait.
    pub(crate) fn drive_queue(&mut self, node: usize, mut is_tick: bool) {
        let Some(queue) = self.queueing(node).queue.clone() else {
            return;
        };
        for _ in 0..ROUNDS_MAX {
            let (now, time) = (self.now, self.queue_time(node));
            for pending_rpc in queue.due(std::mem::take(&mut is_tick), time) {
                self.begin_pending_rpc(node, &queue, pending_rpc);
            }
            let polls = &mut self.queueing(node).polls;
            let woken = polls
                .iter()
                .position(|(_, poll, deadline)| now >= *deadline || !poll.marks().is_empty());
            match woken.map(|index| polls.remove(index)) {
                Some((sender, poll, deadline)) if now >= deadline => {
                    self.end_poll(node, sender, poll);
                }
                Some((sender, poll, deadline)) => {
                    self.look_for_leases(node, sender, poll, deadline);
                }
                None if queue.marks().is_empty() => return self.respond_to_verdicts(node),
                None => {}
            }
        }
        self.oracle
            .broken("U7", format!("the queue spins on broker {node}"));
    }

    /// Calls `read` with the clock of the tier's cache set, and begins the loads that it has asked for.
    fn with_log<T>(&mut self, node: usize, read: impl FnOnce(Fetches<'_>) -> T) -> T {
        let has_tier = self.plan.tiering.is_some();
        if has_tier {
            self.tiering(node);
        }
        let replicas = &self.nodes[node].running().replicas;
        let result = read(replicas.fetches(&self.plan, node));
        if has_tier {
            self.run_tasks(node);
        }
        result
    }

    fn look_for_leases(&mut self, node: usize, sender: Sender, mut poll: Poll, deadline: u64) {
        if !self.has_lease(node) {
            return self.end_poll(node, sender, poll);
        }
        let time = self.queue_time(node);
        let step = self.with_log(node, |fetches| {
            let mut steps = (0..ROUNDS_MAX).map(|round| poll.look(&fetches, round > 0, time));
            steps.find(|step| *step != Step::Block)
        });
        match step {
            Some(Step::Respond) => self.end_poll(node, sender, poll),
            Some(_) => self.queueing(node).polls.push((sender, poll, deadline)),
            None => self
                .oracle
                .broken("U7", format!("a poll spins on broker {node}")),
        }
    }

    fn end_poll(&mut self, node: usize, sender: Sender, poll: Poll) {
        let mut response = poll.finish();
        response.partitions.retain(|one| !one.leases.is_empty());
        for one in &mut response.partitions {
            let key = (one.at.topic_id, one.at.partition);
            // The log may be truncated while the response travels.
            one.records = one.records.to_vec().into();
            let (name, token, leases) = (Name(key), one.token, &one.leases);
            self.note(format_args!(
                "{node} leases {name} to {} under {token}: {leases:?}",
                sender.0
            ));
            // The oracle must know what this step has committed.
            self.look_at(node, key);
            let (epoch, held) = (self.epoch_at(node, key), self.held_leases(key));
            self.oracle.on_leased(node, (self.now, epoch), one, &held);
        }
        self.respond(node, sender, Message::Leased(response));
    }

    fn respond_to_verdicts(&mut self, node: usize) {
        for (sender, requested, epoch, mut settling) in
            std::mem::take(&mut self.queueing(node).verdicts)
        {
            let result = match settling.try_recv() {
                Ok(Ok(_)) if !self.has_lease(node) => Err(ErrorCode::NotLeader),
                Ok(Ok(settled)) => {
                    self.oracle
                        .on_settled((self.now, epoch), &requested, &settled.lost);
                    Ok((settled.lost, settled.lease_ms))
                }
                Ok(Err(error)) => Err(error.code),
                Err(TryRecvError::Closed) => Err(ErrorCode::RequestTimedOut),
                Err(TryRecvError::Empty) => {
                    self.queueing(node)
                        .verdicts
                        .push((sender, requested, epoch, settling));
                    continue;
                }
            };
            self.note(format_args!("{node} settles #{}: {result:?}", sender.2));
            self.respond(node, sender, Message::Settled(result));
        }
    }

    fn begin_pending_rpc(&mut self, node: usize, queue: &LedQueue, pending_rpc: PendingRpc) {
        let coordinator = self.coordinator_of::<Groups>(QUEUE);
        match pending_rpc {
            PendingRpc::Load(served, request) => {
                let request = to_coordinator(QueueRequest::Load(request));
                self.send_pending_rpc(node, coordinator, request, Call::Load(served));
            }
            PendingRpc::Store(request) => {
                let unknown = QueueWriteResult {
                    error: ErrorCode::RequestTimedOut,
                    message: None,
                    room: 0,
                };
                self.queueing(node).stored = Some(StoreQueueResponse {
                    definition: None,
                    partitions: vec![unknown; request.partitions.len()],
                    reserved: Reserved,
                });
                for (index, write) in request.partitions.into_iter().enumerate() {
                    let request = to_coordinator(QueueRequest::Store(QUEUE.to_owned(), write));
                    self.send_pending_rpc(node, coordinator, request, Call::Store(index));
                }
            }
            PendingRpc::DeadLetters(served, topic) => {
                match self.dead_letters(node, &served, &topic) {
                    Ok((key, letters)) if !letters.records.is_empty() => {
                        let request = Message::Produce(key, Acks::All, letters.records.clone());
                        self.send_pending_rpc(
                            node,
                            Some(key),
                            request,
                            Call::DeadLetters(served, letters),
                        );
                    }
                    other => {
                        let result = other.map(|(_, letters)| letters);
                        queue.on_dead_letters(&served, result, self.moment(node));
                    }
                }
            }
        }
    }

    fn dead_letters(
        &mut self,
        node: usize,
        served: &Served,
        topic: &TopicName,
    ) -> Result<(Key, DeadLetters), ApiError> {
        let topic = self.nodes[node].running().image.topic(topic.as_str());
        let topic = topic.ok_or_else(|| rejection(ErrorCode::UnknownTopicOrPartition))?;
        let index = served.dead_letter_partition(topic.partitions.len() as u32);
        let key = (topic.id, PartitionId::new(index));
        // As old as the other records of the topic.
        let wall = Timestamp::from_millis(1);
        let letters = self.with_log(node, |fetches| {
            served.dead_letters(&fetches, LETTERS_BYTES, wall)
        })?;
        Ok((key, letters))
    }

    /// Sends a request to the leader of a partition. Without one, it times out.
    fn send_pending_rpc(
        &mut self,
        node: usize,
        to: Option<Key>,
        request: Message,
        pending_rpc: Call,
    ) {
        let call = self.next_call();
        let image = &self.nodes[node].running().image;
        if let Some(leader) = to.and_then(|key| Self::leader_in(image, key)) {
            self.ask_again(node, leader, call, request);
        }
        self.queueing(node).pending_rpcs.insert(call, pending_rpc);
        self.plan_timer(node, PENDING_RPC_MS, Timer::QueuePendingRpc(call));
    }

    /// A call has ended, unless it had before.
    pub(crate) fn end_pending_rpc(&mut self, node: usize, call: u64, response: Option<Message>) {
        let holds_call = &mut self.queueing(node).holds_call;
        if holds_call.take_if(|requested| *requested == call).is_some() {
            return self.on_holds(node, response);
        }
        let time = self.queue_time(node);
        let this = &mut self.nodes[node].running_mut().queueing;
        let Some((pending_rpc, queue)) = this.pending_rpcs.remove(&call).zip(this.queue.clone())
        else {
            return;
        };
        match pending_rpc {
            Call::Load(served) => {
                let loaded = reply_in(response).map(|reply| match reply {
                    QueueReply::Load(loaded) => loaded,
                    other => unreachable!("{other:?} is no load"),
                });
                let shown = loaded.as_ref().map(|one| (one.token, &one.progress));
                let name = Name(served.key());
                self.trace.note(
                    self.now,
                    format_args!("{node} loads the queue in {name}: {shown:?}"),
                );
                if let Ok(loaded) = &loaded {
                    self.oracle.queue.on_load(&loaded.pages);
                }
                self.with_log(node, |fetches| {
                    queue.on_loaded(&fetches, &served, loaded, time);
                });
            }
            Call::Store(index) => {
                let stored = this.stored.as_mut().expect("a write is in flight");
                let result = &mut stored.partitions[index];
                match reply_in(response) {
                    Ok(QueueReply::Store((definition, room))) => {
                        (result.error, result.room) = (ErrorCode::None, room);
                        stored.definition = Some(definition);
                    }
                    Ok(other) => unreachable!("{other:?} is no write"),
                    Err(error) => result.error = error.code,
                }
                if !this
                    .pending_rpcs
                    .values()
                    .any(|one| matches!(one, Call::Store(_)))
                {
                    queue.on_stored(this.stored.take(), time.now);
                }
            }
            Call::DeadLetters(served, letters) => {
                let result = match response {
                    Some(Message::Produced(result)) => result.map(|_| letters),
                    _ => Err(ErrorCode::RequestTimedOut),
                };
                queue.on_dead_letters(&served, result.map_err(rejection), time.now);
            }
        }
    }
}
