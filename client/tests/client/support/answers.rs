//! The responses of the fake broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_client::{
    Acks, ErrorCode, LeaderEpoch, NodeId, Offset, OffsetSpec, PartitionId, TopicId,
};
use highwater_conformance::log::{Log, Refused};
use highwater_conformance::responses::{self, Reading};
use highwater_protocol::api::{Api, Request};
use highwater_protocol::codec::{Decoder, Wire};
use highwater_protocol::frame::decode_request_header;
use highwater_protocol::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::messages as m;
use tokio::sync::mpsc;

use super::groups::{self, find_coordinator};
use super::log::Topics;
use super::server::{BrokerAction, ProduceCall, Shared};
use super::transactions::verify;
use super::world::Late;

pub(super) type Outbox = mpsc::UnboundedSender<Vec<Bytes>>;

/// Sends the response to one request.
#[derive(Clone)]
pub(super) struct Reply {
    header: responses::Reply,
    outbox: Outbox,
}

impl Reply {
    pub(super) fn refuse(&self, code: ErrorCode, message: &str) {
        let refused = Refused::new(code, message);
        let _ = self.outbox.send(self.header.error(&refused));
    }

    pub(super) fn send<B: Wire>(&self, body: &B) {
        let _ = self.outbox.send(self.header.frame(body));
    }
}

/// Handles a request. `None` closes the connection.
pub(super) fn handle(shared: &Arc<Shared>, mut frame: Decoder, outbox: &Outbox) -> Option<()> {
    let header = decode_request_header(&mut frame).unwrap();
    let api = Api::from_code(header.api).unwrap();
    let header = responses::Reply {
        version: header.version,
        correlation: header.correlation,
    };
    let outbox = outbox.clone();
    let reply = &Reply { header, outbox };
    shared.requests.lock().push(api);
    match api {
        Api::Hello => hello(shared, &body(frame, reply), reply),
        _ if *shared.recovering.lock() => reply.refuse(ErrorCode::Busy, "recovering"),
        Api::Metadata => reply.send(&metadata(shared, &body(frame, reply))),
        Api::Produce => return produce(shared, body(frame, reply), reply),
        Api::Fetch => fetch(shared, body(frame, reply), reply),
        Api::CreateTopics => reply.send(&create_topics(shared, body(frame, reply))),
        Api::DeleteTopics => reply.send(&delete_topics(shared, body(frame, reply))),
        Api::InitProducerId => init_producer_id(shared, reply),
        Api::ListOffsets => reply.send(&list_offsets(shared, &body(frame, reply))),
        Api::FindCoordinator => reply.send(&find_coordinator(shared, body(frame, reply))),
        Api::GroupHeartbeat
        | Api::OffsetCommit
        | Api::OffsetFetch
        | Api::DescribeGroups
        | Api::InitTransactions
        | Api::EndTransaction => return groups::handle(shared, api, frame, reply),
        other => {
            let message = format!("the fake broker does not do {other:?}");
            reply.refuse(ErrorCode::Unsupported, &message);
        }
    }
    Some(())
}

pub(super) fn body<R: Request>(frame: Decoder, reply: &Reply) -> R {
    let request = reply.header.request(frame);
    request.expect("the client sends valid requests")
}

fn hello(shared: &Shared, request: &m::HelloRequest, reply: &Reply) {
    assert_eq!(request.magic, m::HELLO_MAGIC);
    let cluster_id = *shared.world.cluster.lock();
    if request.cluster_id.is_some_and(|id| id != cluster_id) {
        let message = format!("this is cluster {cluster_id}");
        return reply.refuse(ErrorCode::WrongCluster, &message);
    }
    let node = NodeId::new(shared.node);
    let frame_limit = shared.frame_limit.lock().unwrap_or(64 << 20);
    let response = responses::hello(cluster_id, node, &shared.apis.lock(), frame_limit);
    reply.send(&response);
}

/// Creates nothing, because tests add their topics themselves.
fn create_topics(shared: &Shared, request: m::CreateTopicsRequest) -> m::CreateTopicsResponse {
    let results = request.topics.into_iter().map(|topic| m::NewTopicResult {
        error: match shared.world.topics.lock().contains_key(&topic.name) {
            true => ErrorCode::TopicAlreadyExists,
            false => ErrorCode::Unsupported,
        },
        name: topic.name,
        message: None,
        topic_id: None,
        partitions: 0,
        replicas: 0,
    });
    let topics = results.collect();
    m::CreateTopicsResponse { topics }
}

fn delete_topics(shared: &Shared, request: m::DeleteTopicsRequest) -> m::DeleteTopicsResponse {
    let refused = shared.world.refuse_changes.lock().pop();
    let results = request.topics.into_iter().map(|name| {
        let error = refused.unwrap_or_else(|| match shared.world.delete_topic(&name) {
            true => ErrorCode::None,
            false => ErrorCode::UnknownTopicOrPartition,
        });
        m::TopicResult {
            name,
            error,
            message: None,
        }
    });
    let topics = results.collect();
    m::DeleteTopicsResponse { topics }
}

fn init_producer_id(shared: &Shared, reply: &Reply) {
    if let Some(code) = shared.world.refuse_ids.lock().pop() {
        return reply.refuse(code, "refused by the script");
    }
    let id = shared.world.next_producer.fetch_add(1, Ordering::SeqCst);
    reply.send(&m::InitProducerIdResponse {
        producer_id: ProducerId::new(id),
        producer_epoch: ProducerEpoch::new(0),
    });
}

fn metadata(shared: &Shared, request: &m::MetadataRequest) -> m::MetadataResponse {
    let world = &shared.world;
    let topics = world.topics.lock();
    let names = request.topics.clone().unwrap_or_else(|| {
        let mut names: Vec<_> = topics.keys().cloned().collect();
        names.sort();
        names
    });
    let stale = shared.stale_metadata.lock();
    let described = names.into_iter().map(|name| {
        let unheard = shared.unheard.lock().contains(&name);
        let found = topics.get(&name).filter(|_| !unheard).map(|topic| {
            let leaders = topic.partitions.iter().map(|partition| {
                let (leader, epoch) = stale.unwrap_or((partition.leader, partition.epoch));
                (leader.map(NodeId::new), LeaderEpoch::new(epoch))
            });
            (topic.id, leaders.collect())
        });
        responses::topic(name, found, &[NodeId::new(shared.node)])
    });
    let topics = described.collect();
    let live = world.live.lock();
    let endpoint = |(node, at): (&u32, &SocketAddr)| responses::endpoint(NodeId::new(*node), *at);
    m::MetadataResponse {
        cluster_id: *world.cluster.lock(),
        controller: live.keys().next().copied().map(NodeId::new),
        brokers: live.iter().map(endpoint).collect(),
        topics,
    }
}

fn produce(shared: &Arc<Shared>, request: m::ProduceRequest, reply: &Reply) -> Option<()> {
    let mut holds = Vec::new();
    let mut forget = false;
    let mut hang_up = false;
    let mut response = m::ProduceResponse {
        throttle_ms: 0,
        topics: Vec::new(),
    };
    let world = &shared.world;
    for topic in request.topics {
        let mut results = Vec::new();
        for partition in topic.partitions {
            let id = partition.partition;
            let number = world.calls.fetch_add(1, Ordering::SeqCst);
            world.append_late(number);
            let mut topics = world.topics.lock();
            let Some(found) = topics.values_mut().find(|t| t.id == topic.topic_id) else {
                results.push(rejection(id, ErrorCode::UnknownTopicId));
                continue;
            };
            let led = &mut found.partitions[id.get() as usize];
            if led.leader != Some(shared.node) {
                results.push(rejection(id, ErrorCode::NotLeader));
                continue;
            }
            let call = ProduceCall {
                number,
                partition: id,
                bytes: partition.records.len(),
            };
            let verdict = world.script.lock().as_mut().map(|script| script(&call));
            let mut refused = None;
            match verdict.unwrap_or(BrokerAction::Append) {
                BrokerAction::Append => {}
                BrokerAction::Refuse(code) => {
                    results.push(rejection(id, code));
                    continue;
                }
                BrokerAction::AppendAndRefuse(code) => refused = Some(code),
                BrokerAction::AppendAndHangUp => hang_up = true,
                BrokerAction::HangUp => return None,
                BrokerAction::HangUpAndAppendLate(calls) => {
                    world.late.lock().push(Late {
                        due: number + calls,
                        topic_id: topic.topic_id,
                        partition: id,
                        records: partition.records,
                    });
                    return None;
                }
                BrokerAction::AppendAndHold(told) => holds.push(told),
                BrokerAction::AppendAndForget => forget = true,
            }
            let transactional_id = request.transactional_id.as_deref();
            let (at, records) = ((topic.topic_id, id), &partition.records);
            if let Err(code) = verify(world, transactional_id, at, &led.log, records) {
                results.push(rejection(id, code));
                continue;
            }
            results.push(match (led.append(records), refused) {
                (Ok(Some(_)), Some(code)) => rejection(id, code),
                (appended, _) => responses::produced(id, appended, led.log.start),
            });
        }
        response.topics.push(m::ProduceTopicResult {
            topic_id: topic.topic_id,
            partitions: results,
        });
    }
    world.appended.notify_waiters();
    if hang_up {
        return None;
    }
    if request.acks == Acks::None || forget {
        return Some(());
    }
    let reply = reply.clone();
    if holds.is_empty() {
        reply.send(&response);
    } else {
        tokio::spawn(async move {
            for hold in holds {
                let _ = hold.await;
            }
            reply.send(&response);
        });
    }
    Some(())
}

fn rejection(partition: PartitionId, error: ErrorCode) -> m::ProducePartitionResult {
    let refused = Refused::new(error, format!("refused with {error} by the script"));
    responses::produced(partition, Err(refused), Offset::ZERO)
}

fn fetch(shared: &Arc<Shared>, request: m::FetchRequest, reply: &Reply) {
    let named = request.topics.iter().map(|topic| topic.partitions.len());
    shared.named.fetch_add(named.sum(), Ordering::SeqCst);
    let follower = *shared.redirects_to.lock();
    if let (Some(follower), Some(_)) = (follower, &request.rack) {
        return reply.send(&redirect(read(shared, &request).response, follower));
    }
    let (shared, reply) = (Arc::clone(shared), reply.clone());
    let wait = Duration::from_millis(request.wait_ms_max.into());
    tokio::spawn(async move {
        let deadline = tokio::time::Instant::now() + wait;
        loop {
            let mut appended = std::pin::pin!(shared.world.appended.notified());
            appended.as_mut().enable();
            let reading = read(&shared, &request);
            if reading.enough || reading.failed || tokio::time::Instant::now() >= deadline {
                return reply.send(&reading.response);
            }
            let _ = tokio::time::timeout_at(deadline, appended).await;
        }
    });
}

/// Names a follower in place of the records.
fn redirect(mut response: m::FetchResponse, follower: u32) -> m::FetchResponse {
    for topic in &mut response.topics {
        let results = topic.partitions.iter_mut();
        for result in results.filter(|result| result.error == ErrorCode::None) {
            result.records = Bytes::new();
            response.redirects.push(m::FetchRedirect {
                topic_id: topic.topic_id,
                partition: result.partition,
                node_id: NodeId::new(follower),
            });
        }
    }
    response
}

/// The log of a partition, if this broker leads it.
fn led_log<'a>(
    shared: &Shared,
    topics: &'a Topics,
    id: TopicId,
    partition: PartitionId,
) -> Result<&'a Log, Refused> {
    let refuse = |code, message: &str| Err(Refused::new(code, message));
    let topic = topics.values().find(|topic| topic.id == id);
    match topic.and_then(|topic| topic.partitions.get(partition.get() as usize)) {
        Some(found) if found.leader == Some(shared.node) => Ok(&found.log),
        Some(_) => refuse(ErrorCode::NotLeader, "another broker leads it"),
        None => refuse(ErrorCode::UnknownTopicId, "no such partition"),
    }
}

fn read(shared: &Shared, request: &m::FetchRequest) -> Reading {
    let topics = shared.world.topics.lock();
    let as_follower = shared.as_follower.lock().filter(|_| request.rack.is_some());
    let mut reading = responses::fetch(request, |id, requested| match as_follower {
        None => led_log(shared, &topics, id, requested.partition),
        Some(ErrorCode::None) => {
            let topic = topics.values().find(|topic| topic.id == id).unwrap();
            Ok(&topic.partitions[requested.partition.get() as usize].log)
        }
        Some(code) => Err(Refused::new(code, "refused by the script")),
    });
    let results = reading.response.topics.iter_mut();
    for result in results.flat_map(|topic| &mut topic.partitions) {
        if result.error == ErrorCode::OffsetOutOfRange {
            result.error = shared.world.beyond_end.lock().unwrap_or(result.error);
        }
        if *shared.corrupt_fetches.lock() && !result.records.is_empty() {
            let mut records = BytesMut::from(&result.records[..]);
            *records.last_mut().unwrap() ^= 1;
            result.records = records.freeze();
        }
    }
    reading
}

fn list_offsets(shared: &Shared, request: &m::ListOffsetsRequest) -> m::ListOffsetsResponse {
    let topics = shared.world.topics.lock();
    let unheard = shared.unheard.lock();
    responses::list_offsets(request, |id, requested| {
        let mut hidden = unheard.iter().filter_map(|name| topics.get(name));
        if hidden.any(|topic| topic.id == id) {
            return Err(Refused::new(ErrorCode::UnknownTopicId, "unknown topic id"));
        }
        let log = led_log(shared, &topics, id, requested.partition)?;
        let offset = match requested.spec {
            OffsetSpec::Earliest => log.start,
            OffsetSpec::LastStable => log.stable(),
            OffsetSpec::FromOffset(from) => from,
            _ => log.end(),
        };
        Ok((Some(offset), LeaderEpoch::ZERO))
    })
}
