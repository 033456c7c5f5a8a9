//! Turns batches into requests, and responses into acknowledgements.
//!
//! One queue per broker limits the requests in flight to it. Every task that queues a batch or
//! receives a response also sends the requests that are due. Only one task at a time does so for a
//! broker queue, so that the batches of a partition are written in order; other tasks set a flag and
//! return.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use highwater_protocol::error_code::{ErrorCode, Remedy};
use highwater_protocol::ids::{NodeId, TopicId};
use highwater_protocol::messages::{
    Acks, MetadataRequest, ProducePartition, ProducePartitionResult, ProduceRequest,
    ProduceResponse, ProduceTopic,
};
use highwater_transport::{Connection, ResponseBody};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::core::ProducerCore;
use super::periodic_work;
use super::queue::{Attempt, PartitionQueue, Readiness};
use super::sequences::Numbering;
use super::topic::Partition;
use crate::error::{RequestError, SendError};
use crate::retry::may_have_moved;

/// Batches of several partitions share a request up to about this size. A larger batch is sent
/// alone.
const REQUEST_BYTES_TARGET: usize = 256 << 10;
/// The time limit of the broker is this much shorter than the client's, so that the broker's
/// response arrives in time.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// Metadata is refreshed after this time if the producer is active, to find new partitions.
const METADATA_AGE_MAX: Duration = Duration::from_secs(60);
/// The same without acknowledgements, where no error tells that a leader has moved or a topic was replaced.
const METADATA_AGE_MAX_UNANSWERED: Duration = Duration::from_secs(1);

/// Requests to one broker.
#[derive(Debug)]
pub(super) struct BrokerQueue {
    node: NodeId,
    /// Maximum size of the batches that share a request. It is lowered when a request is too large for the broker.
    shared_bytes_max: AtomicUsize,
    state: Mutex<BrokerQueueState>,
}

#[derive(Debug, Default)]
struct BrokerQueueState {
    waiting: VecDeque<Arc<Partition>>,
    in_flight: usize,
    pumping: bool,
    again: bool,
}

/// A batch in a request.
struct Carried {
    partition: Arc<Partition>,
    topic_id: TopicId,
    /// The generation of the metadata that determined the broker.
    generation: u64,
    number: u64,
}

impl Carried {
    fn refused(&self, code: ErrorCode, message: Option<&str>) -> SendError {
        SendError::Refused {
            topic: self.partition.topic.clone(),
            partition: self.partition.id,
            code,
            message: message.unwrap_or(code.name()).to_owned(),
        }
    }
}

/// A request that is being built.
#[derive(Default)]
struct Load {
    topics: Vec<ProduceTopic>,
    carried: Vec<Carried>,
    bytes: usize,
    deadline: Option<Instant>,
}

impl ProducerCore {
    fn broker_queue(&self, node: NodeId) -> Arc<BrokerQueue> {
        let mut broker_queues = self.broker_queues.lock();
        let new = || {
            Arc::new(BrokerQueue {
                node,
                shared_bytes_max: AtomicUsize::new(usize::MAX),
                state: Mutex::default(),
            })
        };
        Arc::clone(broker_queues.entry(node).or_insert_with(new))
    }

    /// Queues the partition for its leader, and sends the requests that are due.
    pub(super) fn schedule(self: &Arc<Self>, partition: &Arc<Partition>) {
        if let Some(broker_queue) = self.line_up(partition) {
            self.pump(&broker_queue);
        }
    }

    /// Queues the partition; `None` if it is already queued or has no leader.
    fn line_up(&self, partition: &Arc<Partition>) -> Option<Arc<BrokerQueue>> {
        let topic = self.client.metadata.topic(partition.topic.as_str());
        let leader = topic.and_then(|topic| topic.leader(partition.id)?.node);
        let Some(node) = leader else {
            self.periodic_work.trouble(partition);
            return None;
        };
        {
            let mut queue = partition.queue.lock();
            if queue.scheduled || queue.troubled {
                return None;
            }
            queue.scheduled = true;
        }
        let broker_queue = self.broker_queue(node);
        broker_queue
            .state
            .lock()
            .waiting
            .push_back(Arc::clone(partition));
        Some(broker_queue)
    }

    /// Sends requests until there is nothing to send or the broker queue is full.
    fn pump(self: &Arc<Self>, broker_queue: &Arc<BrokerQueue>) {
        {
            let mut state = broker_queue.state.lock();
            if state.pumping {
                state.again = true;
                return;
            }
            state.pumping = true;
        }
        loop {
            while self.send_one(broker_queue) {}
            let mut state = broker_queue.state.lock();
            if !std::mem::take(&mut state.again) {
                state.pumping = false;
                return;
            }
        }
    }

    /// Sends one request. Returns `false` if there is nothing to send, or the limit is reached.
    fn send_one(self: &Arc<Self>, broker_queue: &Arc<BrokerQueue>) -> bool {
        {
            let state = broker_queue.state.lock();
            if state.in_flight >= self.max_in_flight || state.waiting.is_empty() {
                return false;
            }
        }
        let Some(connection) = self.client.brokers.live(broker_queue.node) else {
            // Without a connection, all partitions wait until there is one.
            let waiting = std::mem::take(&mut broker_queue.state.lock().waiting);
            for partition in waiting {
                partition.queue.lock().scheduled = false;
                self.periodic_work.trouble(&partition);
            }
            return false;
        };
        if broker_queue.state.lock().in_flight >= connection.requests_max() {
            return false;
        }
        let load = self.load(broker_queue, &connection);
        if load.carried.is_empty() {
            // The queued partitions had nothing to send. There may be others.
            return !broker_queue.state.lock().waiting.is_empty();
        }
        broker_queue.state.lock().in_flight += 1;
        self.submit(broker_queue, &connection, load);
        true
    }

    /// Takes one batch from each waiting partition until the request is large enough.
    fn load(self: &Arc<Self>, broker_queue: &BrokerQueue, connection: &Connection) -> Load {
        let mut load = Load::default();
        let mut again = Vec::new();
        let mut aboard = HashSet::new();
        let shared_bytes_max = broker_queue.shared_bytes_max.load(Ordering::Relaxed);
        let age_max = if self.acks == Acks::None {
            METADATA_AGE_MAX_UNANSWERED
        } else {
            METADATA_AGE_MAX
        };
        while load.bytes < REQUEST_BYTES_TARGET {
            let Some(partition) = broker_queue.state.lock().waiting.pop_front() else {
                break;
            };
            // The partition was queued again after its batch was taken. A response has one result
            // per partition, so two batches of a partition in one request would get the same offset
            // and the same error.
            if aboard.contains(&Arc::as_ptr(&partition)) {
                again.push(partition);
                continue;
            }
            let topic = self.client.metadata.topic(partition.topic.as_str());
            let age = topic.as_ref().map(|topic| topic.known_since.elapsed());
            if age > Some(age_max) {
                // Runs in the background, because this request does not depend on it.
                periodic_work::ask(self, &partition);
            }
            let found = topic.and_then(|t| Some((t.id, t.generation, t.leader(partition.id)?)));
            let Some((topic_id, generation, leader)) = found else {
                partition.queue.lock().scheduled = false;
                self.periodic_work.trouble(&partition);
                continue;
            };
            let (given_up, sent, readiness, nameless) = {
                let mut queue = partition.queue.lock();
                if load.bytes > 0 && load.bytes + queue.next_bytes() > shared_bytes_max {
                    drop(queue);
                    broker_queue.state.lock().waiting.push_front(partition);
                    break;
                }
                queue.scheduled = false;
                if queue.lacks_identity() && !self.identify(&mut queue) {
                    drop(queue);
                    self.periodic_work.trouble(&partition);
                    continue;
                }
                let mut given_up = queue.expire(Instant::now(), &self.options);
                given_up.extend(queue.follow(topic_id));
                given_up.extend(queue.fit_next(&self.options, &self.builders));
                let sent = queue.take(connection.id(), topic_id, &self.options, self.hurries());
                let readiness = self.readiness(&queue);
                // Only further batches follow this one. If the next batch could not be taken, it
                // waits for a response.
                queue.scheduled = sent.is_some() && readiness == Readiness::Now;
                // The batch may have used up the last epoch.
                let nameless = queue.lacks_identity();
                (given_up, sent, readiness, nameless)
            };
            self.finish(&partition, given_up);
            if nameless {
                self.periodic_work.trouble(&partition);
                continue;
            }
            match readiness {
                Readiness::Now if sent.is_some() => again.push(Arc::clone(&partition)),
                Readiness::At(due) => self.periodic_work.linger(&partition, due),
                Readiness::Blocked => self.periodic_work.trouble(&partition),
                Readiness::Now | Readiness::Later => {}
            }
            let Some(sent) = sent else { continue };
            if sent.is_retry {
                self.client.tally().batches_retried.add(1);
            }
            self.move_on(&partition);
            load.bytes += sent.bytes.len();
            let earliest = load.deadline.unwrap_or(sent.deadline);
            load.deadline = Some(earliest.min(sent.deadline));
            let entry = ProducePartition {
                partition: partition.id,
                leader_epoch: Some(leader.epoch),
                records: sent.bytes,
            };
            match load.topics.iter_mut().find(|t| t.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(entry),
                None => load.topics.push(ProduceTopic {
                    topic_id,
                    partitions: vec![entry],
                }),
            }
            aboard.insert(Arc::as_ptr(&partition));
            load.carried.push(Carried {
                partition,
                topic_id,
                generation,
                number: sent.number,
            });
        }
        broker_queue.state.lock().waiting.extend(again);
        load
    }

    /// Waits until the brokers have read the requests that get no response. A quota may still hold them back, and they would
    /// be lost with the connection.
    pub(super) async fn until_read(&self) {
        let brokers = &self.client.brokers;
        if self.acks != Acks::None || !brokers.waits_for_quotas {
            return;
        }
        let nodes: Vec<NodeId> = self.broker_queues.lock().keys().copied().collect();
        let topics = Some(Vec::new());
        let request = MetadataRequest { topics };
        for node in nodes {
            if let Some(connection) = brokers.live(node) {
                // Without acknowledgements, no failure is reported.
                let _ = connection.call(&request, self.request_timeout).await;
            }
        }
    }

    /// Assigns a usable producer id to a partition, if there is one.
    pub(super) fn identify(&self, queue: &mut PartitionQueue) -> bool {
        let identity = self.identity.current(queue.used_up_identity());
        if let Some(identity) = identity {
            queue.adopt(identity);
        }
        identity.is_some()
    }

    fn submit(
        self: &Arc<Self>,
        broker_queue: &Arc<BrokerQueue>,
        connection: &Connection,
        load: Load,
    ) {
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        let timeout = load.deadline.map_or(self.request_timeout, left);
        let timeout = timeout.min(self.request_timeout);
        let broker_timeout = timeout.saturating_sub(RESPONSE_MARGIN.min(timeout / 4));
        let request = ProduceRequest {
            transactional_id: self.transactional_id.as_deref().map(str::to_owned),
            acks: self.acks,
            timeout_ms: crate::moment::millis(broker_timeout),
            topics: load.topics,
        };
        let carried = load.carried;
        let core = Arc::clone(self);
        let broker_queue = Arc::clone(broker_queue);
        if self.acks == Acks::None {
            // Called when the request was passed to the system, or could not be.
            let written = move |written: Result<(), RequestError>| {
                core.settle_all(&broker_queue, &carried, |item| match &written {
                    Ok(()) => Attempt::Appended(None),
                    Err(error) => attempt_of_error(&broker_queue, &carried, item, error.clone()),
                });
            };
            connection.submit_unanswered(&request, Box::new(written));
            return;
        }
        let completion = move |response| core.on_response(&broker_queue, &carried, response);
        if let Err(away) = connection.submit(&request, timeout, Box::new(completion)) {
            (away.completion)(Err(away.error));
        }
    }

    /// Processes a response, or the reason why there is none. Runs in the connection's read task.
    fn on_response(
        self: &Arc<Self>,
        broker_queue: &Arc<BrokerQueue>,
        carried: &[Carried],
        reply: Result<ResponseBody, RequestError>,
    ) {
        let response = reply.and_then(ResponseBody::decode::<ProduceRequest>);
        self.settle_all(broker_queue, carried, |item| match &response {
            Ok(response) => match result_for(response, item) {
                Some(result) => self.attempt_of_result(item, result, response),
                None => {
                    let message = "the broker's response does not contain this partition";
                    Attempt::Failed(item.refused(ErrorCode::Internal, Some(message)))
                }
            },
            Err(error) => attempt_of_error(broker_queue, carried, item, error.clone()),
        });
    }

    fn attempt_of_result(
        &self,
        item: &Carried,
        result: &ProducePartitionResult,
        response: &ProduceResponse,
    ) -> Attempt {
        if result.error == ErrorCode::None {
            return Attempt::Appended(result.base_offset);
        }
        let code = result.error;
        let error = item.refused(code, result.message.as_deref());
        match code {
            ErrorCode::BatchTooLarge => return Attempt::TooLarge(error),
            _ if !result.rejected.is_empty() => {
                return Attempt::AtFault(error, result.rejected.clone());
            }
            // A response names a limited number of records, and other partitions may have used that up.
            ErrorCode::KeyRequired | ErrorCode::SchemaMismatch | ErrorCode::InvalidTimestamp
                if names_records(response) =>
            {
                let needs_newer = None;
                return Attempt::Returned { error, needs_newer };
            }
            ErrorCode::OutOfOrderSequence if self.options.numbering != Numbering::None => {
                return Attempt::OutOfOrder(error);
            }
            // The broker recognizes repetitions of the last batches by their records, and there are
            // never more in flight. So another producer has used the sequence numbers of this
            // batch.
            ErrorCode::InvalidProducerEpoch | ErrorCode::DuplicateSequence
                if self.options.numbering == Numbering::Idempotent =>
            {
                return Attempt::Fenced(error);
            }
            _ => {}
        }
        let needs_newer = match code.remedy() {
            Remedy::BackOff => None,
            Remedy::RefreshMetadata => Some(item.generation),
            Remedy::None | Remedy::Fail => return Attempt::Failed(error),
        };
        Attempt::Returned { error, needs_newer }
    }

    /// Passes the result of an attempt to its partition, and carries out the consequences. Returns
    /// the broker queue in which the partition now waits. That broker queue sends its requests after the whole
    /// response was processed, so that partitions share a request.
    fn settle(self: &Arc<Self>, item: &Carried, attempt: Attempt) -> Option<Arc<BrokerQueue>> {
        let (finished, readiness) = {
            let mut queue = item.partition.queue.lock();
            let finished = queue.on_attempt(item.number, attempt, &self.options);
            (finished, self.readiness(&queue))
        };
        self.finish(&item.partition, finished);
        if readiness == Readiness::Now {
            return self.line_up(&item.partition);
        }
        self.act_on(&item.partition, readiness);
        None
    }

    /// Ends a request and settles its batches. Then sends the requests of its broker queue, and of those to
    /// which partitions moved.
    fn settle_all(
        self: &Arc<Self>,
        broker_queue: &Arc<BrokerQueue>,
        carried: &[Carried],
        attempt_of: impl Fn(&Carried) -> Attempt,
    ) {
        broker_queue.state.lock().in_flight -= 1;
        let mut others = Vec::new();
        for item in carried {
            others.extend(self.settle(item, attempt_of(item)));
        }
        self.pump(broker_queue);
        for other in others
            .iter()
            .filter(|other| !Arc::ptr_eq(other, broker_queue))
        {
            self.pump(other);
        }
    }
}

/// What the failure of a whole request with the batches `carried` means for one of them.
fn attempt_of_error(
    broker_queue: &BrokerQueue,
    carried: &[Carried],
    item: &Carried,
    source: RequestError,
) -> Attempt {
    let is_retriable = source.is_retriable();
    let frame_bytes_max = match &source {
        RequestError::TooLarge { bytes_max, .. } => Some(*bytes_max),
        _ => None,
    };
    // A lost connection does not mean that the leader has changed, so reconnect first.
    let needs_newer = may_have_moved(&source).then_some(item.generation);
    let error = SendError::Request {
        topic: item.partition.topic.clone(),
        partition: item.partition.id,
        source,
    };
    match frame_bytes_max {
        Some(_) if carried.len() == 1 => Attempt::TooLarge(error),
        Some(bytes) => {
            // Each batch may fit by itself. The other half is enough for the fields around the smallest batches.
            broker_queue
                .shared_bytes_max
                .store(bytes / 2, Ordering::Relaxed);
            Attempt::Returned { error, needs_newer }
        }
        None if is_retriable => Attempt::Returned { error, needs_newer },
        None => Attempt::Failed(error),
    }
}

fn names_records(response: &ProduceResponse) -> bool {
    let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
    results.any(|result| !result.rejected.is_empty())
}

fn result_for<'a>(
    response: &'a ProduceResponse,
    item: &Carried,
) -> Option<&'a ProducePartitionResult> {
    let mut topics = response.topics.iter();
    let topic = topics.find(|topic| topic.topic_id == item.topic_id)?;
    let mut results = topic.partitions.iter();
    results.find(|result| result.partition == item.partition.id)
}
