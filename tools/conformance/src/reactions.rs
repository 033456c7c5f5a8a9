//! The responses of the scripted brokers: those of a real broker, unless the scenario requires
//! others.

mod coordinators;
mod fetch;
mod produce;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::api::Api;
use highwater_protocol::codec::{ApiVersion, Decoder, Wire};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{RequestHeader, decode_request_header};
use highwater_protocol::ids::{
    CorrelationId, LeaderEpoch, NodeId, PartitionId, ProducerEpoch, TopicId,
};
use highwater_protocol::limits::BATCH_BYTES_MAX_DEFAULT;
use highwater_protocol::messages as m;

use super::connection::{LOOK_EVERY, Theatre};
use super::log::Refused;
use super::responses::{self, Reply};
use super::script::Script;
use super::stage::{NUMBERS, REPORT, Stage, Topic};

/// The APIs of these brokers: all that a client needs for writing and reading.
const APIS: [Api; 13] = [
    Api::Hello,
    Api::Metadata,
    Api::Produce,
    Api::Fetch,
    Api::ListOffsets,
    Api::DescribeConfigs,
    Api::InitProducerId,
    Api::FindCoordinator,
    Api::GroupHeartbeat,
    Api::OffsetCommit,
    Api::OffsetFetch,
    Api::InitTransactions,
    Api::EndTransaction,
];

pub(super) type LateResponse = Pin<Box<dyn Future<Output = Vec<Bytes>> + Send>>;

pub(super) enum Reaction {
    Now(Vec<Bytes>),
    Later(LateResponse),
    Never,
    /// A response, after which the broker closes the connection.
    Last(Vec<Bytes>),
    /// No response; the broker closes the connection.
    HangUp,
}

/// A connection.
#[derive(Debug)]
pub(super) struct Peer {
    node: NodeId,
    greeted: bool,
}

impl Peer {
    pub(super) const fn new(node: NodeId) -> Self {
        let greeted = false;
        Self { node, greeted }
    }
}

impl Reply {
    fn ok<B: Wire>(self, body: &B) -> Reaction {
        Reaction::Now(self.frame(body))
    }

    /// The response to a request that succeeds or fails as a whole.
    fn encode<B: Wire>(self, stage: &mut Stage, outcome: &Result<B, Refused>) -> Vec<Bytes> {
        match outcome {
            Ok(body) => self.frame(body),
            Err(refused) => {
                stage.journal.refused();
                self.error(refused)
            }
        }
    }
}

/// A request that a broker is answering.
struct Call<'a> {
    theatre: &'a Arc<Theatre>,
    stage: &'a mut Stage,
    script: &'a mut dyn Script,
    node: NodeId,
    reply: Reply,
}

impl Call<'_> {
    /// Fails if the request cannot be read.
    fn respond(&mut self, peer: &mut Peer, api: Api, frame: Decoder) -> Result<Reaction, Refused> {
        let (node, reply) = (self.node, self.reply);
        Ok(match api {
            Api::Hello => {
                let request = reply.request(frame)?;
                peer.greeted = true;
                hello(self.stage, node, &request, reply)
            }
            Api::Metadata => reply.ok(&metadata(self.stage, node, &reply.request(frame)?)),
            Api::DescribeConfigs => reply.ok(&describe_configs(reply.request(frame)?)),
            Api::InitProducerId => {
                reply.request::<m::InitProducerIdRequest>(frame)?;
                reply.ok(&m::InitProducerIdResponse {
                    producer_id: self.stage.fresh_producer(),
                    producer_epoch: ProducerEpoch::ZERO,
                })
            }
            Api::ListOffsets => reply.ok(&self.list_offsets(&reply.request(frame)?)),
            Api::Produce => self.produce(reply.request(frame)?),
            Api::Fetch => self.fetch(reply.request(frame)?),
            Api::FindCoordinator => reply.ok(&self.find_coordinator(reply.request(frame)?)),
            _ => self.coordinate(api, frame)?,
        })
    }

    /// Responds as soon as `look` has a response, unless the broker is suspended.
    fn when(
        &self,
        mut look: impl FnMut(&mut Stage) -> Option<Vec<Bytes>> + Send + 'static,
    ) -> Reaction {
        let (theatre, node) = (Arc::clone(self.theatre), self.node);
        Reaction::Later(Box::pin(async move {
            loop {
                {
                    let mut play = theatre.play.lock();
                    let (stage, script) = &mut *play;
                    stage.advance(script.as_mut());
                    if stage.hung != Some(node)
                        && let Some(response) = look(stage)
                    {
                        return response;
                    }
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }))
    }
}

/// Answers one request.
pub(super) fn respond(theatre: &Arc<Theatre>, peer: &mut Peer, mut frame: Decoder) -> Reaction {
    let mut play = theatre.play.lock();
    let (stage, script) = &mut *play;
    stage.journal.requests += 1;
    stage.advance(script.as_mut());
    let Ok(header) = decode_request_header(&mut frame) else {
        stage.journal.breach("sent a frame without a whole header");
        let message = "the frame is too short for a header";
        let refused = Refused::new(ErrorCode::MalformedRequest, message);
        let reply = Reply {
            version: ApiVersion(1),
            correlation: CorrelationId::ZERO,
        };
        return Reaction::Last(reply.error(&refused));
    };
    let reply = Reply {
        version: header.version,
        correlation: header.correlation,
    };
    let api = match known_api(&header) {
        Ok(api) => api,
        Err(refused) => {
            let breach = format!("asked for what Hello does not offer: {}", refused.message);
            stage.journal.breach(breach);
            return Reaction::Now(reply.error(&refused));
        }
    };
    if (api == Api::Hello) == peer.greeted {
        let breach = "did not begin each connection with one Hello";
        stage.journal.breach(breach);
        return Reaction::Last(reply.error(&Refused::new(ErrorCode::HelloExpected, breach)));
    }
    if let Some(refused) = script.refuse(stage, peer.node, api) {
        stage.journal.refused();
        return match api == Api::Hello && refused.code != ErrorCode::Busy {
            true => Reaction::Last(reply.error(&refused)),
            false => Reaction::Now(reply.error(&refused)),
        };
    }
    let mut call = Call {
        theatre,
        stage,
        script: script.as_mut(),
        node: peer.node,
        reply,
    };
    let answered = call.respond(peer, api, frame);
    answered.unwrap_or_else(|refused| {
        let reason = &refused.message;
        let breach = format!("sent a {api} request that cannot be read: {reason}");
        stage.journal.breach(breach);
        Reaction::Now(reply.error(&refused))
    })
}

fn known_api(header: &RequestHeader) -> Result<Api, Refused> {
    let api = Api::from_code(header.api).filter(|api| APIS.contains(api));
    let Some(api) = api else {
        let message = format!("API {}", header.api);
        return Err(Refused::new(ErrorCode::UnknownApi, message));
    };
    let (lowest, highest) = api.versions();
    if (lowest..=highest).contains(&header.version) {
        return Ok(api);
    }
    let message = format!("{api} in version {}", header.version.0);
    Err(Refused::new(ErrorCode::UnsupportedVersion, message))
}

fn hello(stage: &mut Stage, node: NodeId, request: &m::HelloRequest, reply: Reply) -> Reaction {
    if request.magic != m::HELLO_MAGIC {
        stage.journal.breach("said Hello with another magic");
        let refused = Refused::new(ErrorCode::MalformedRequest, "the magic is another one");
        return Reaction::Last(reply.error(&refused));
    }
    if request.cluster_id.is_some_and(|id| id != stage.cluster_id) {
        let refused = Refused::new(ErrorCode::WrongCluster, "this is another cluster");
        return Reaction::Last(reply.error(&refused));
    }
    let response = responses::hello(stage.cluster_id, node, &APIS, stage.frame_bytes_max);
    reply.ok(&response)
}

fn metadata(stage: &mut Stage, node: NodeId, request: &m::MetadataRequest) -> m::MetadataResponse {
    let nodes = [1, 2, 3].map(NodeId::new);
    let brokers = nodes.map(|node| stage.endpoint(node)).to_vec();
    let mut all = [&mut stage.numbers, &mut stage.report];
    let names = request.topics.clone();
    let names = names.unwrap_or_else(|| [NUMBERS, REPORT].map(str::to_owned).to_vec());
    let topics = names.into_iter().map(|name| {
        let found = all.iter_mut().find(|topic| topic.name == name);
        let found = found.map(|topic| (topic.id, vec![topic.lead.told_by(node)]));
        responses::topic(name, found, &nodes)
    });
    m::MetadataResponse {
        topics: topics.collect(),
        cluster_id: stage.cluster_id,
        controller: Some(NodeId::new(3)),
        brokers,
    }
}

/// The only setting that a producer needs.
fn describe_configs(request: m::DescribeConfigsRequest) -> m::DescribeConfigsResponse {
    let max_message_bytes = m::ConfigDescription {
        key: "max.message.bytes".to_owned(),
        value: format!("{}MiB", BATCH_BYTES_MAX_DEFAULT >> 20),
        source: m::ConfigSource::Default,
        doc: "Largest record batch.".to_owned(),
    };
    let topics = request.topics.into_iter().map(|name| m::TopicConfigs {
        name,
        error: ErrorCode::None,
        message: None,
        configs: vec![max_message_bytes.clone()],
    });
    let topics = topics.collect();
    m::DescribeConfigsResponse { topics }
}

/// The partition, or the reason why this broker does not lead it.
fn led(
    stage: &Stage,
    node: NodeId,
    topic_id: TopicId,
    partition: PartitionId,
    epoch: Option<LeaderEpoch>,
) -> Result<&Topic, Refused> {
    let topics = [&stage.numbers, &stage.report];
    let Some(topic) = topics.into_iter().find(|topic| topic.id == topic_id) else {
        let message = "no topic has this id";
        return Err(Refused::new(ErrorCode::UnknownTopicId, message));
    };
    if partition.get() != 0 {
        let code = ErrorCode::UnknownTopicOrPartition;
        return Err(Refused::new(code, "the topic has one partition"));
    }
    if topic.lead.leader != Some(node) {
        let message = "another broker leads it";
        return Err(Refused::new(ErrorCode::NotLeader, message));
    }
    let current = topic.lead.epoch;
    let code = match epoch {
        Some(epoch) if epoch < current => ErrorCode::FencedLeaderEpoch,
        Some(epoch) if epoch > current => ErrorCode::UnknownLeaderEpoch,
        _ => return Ok(topic),
    };
    Err(Refused::new(code, format!("the leader epoch is {current}")))
}
