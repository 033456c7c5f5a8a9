//! The responses of the scripted brokers: those of a real broker, unless the scenario requires
//! others.

mod coordinators;
mod fetch;
mod produce;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::api_key::ApiKey;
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
use super::stage::{NUMBERS, REPORT, Stage, Topic};

/// The APIs of these brokers: all that a client needs for writing and reading.
const APIS: [ApiKey; 13] = [
    ApiKey::Hello,
    ApiKey::Metadata,
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::DescribeConfigs,
    ApiKey::InitProducerId,
    ApiKey::FindCoordinator,
    ApiKey::GroupHeartbeat,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::InitTransactions,
    ApiKey::EndTransaction,
];

pub(super) type LateAnswer = Pin<Box<dyn Future<Output = Vec<Bytes>> + Send>>;

pub(super) enum Answer {
    Now(Vec<Bytes>),
    Later(LateAnswer),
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
    fn ok<B: Wire>(self, body: &B) -> Answer {
        Answer::Now(self.frame(body))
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

/// Responds as soon as `look` has a response, unless the broker is suspended.
fn when(
    theatre: &Arc<Theatre>,
    node: NodeId,
    mut look: impl FnMut(&mut Stage) -> Option<Vec<Bytes>> + Send + 'static,
) -> Answer {
    let theatre = Arc::clone(theatre);
    Answer::Later(Box::pin(async move {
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

/// Answers one request.
pub(super) fn answer(theatre: &Arc<Theatre>, peer: &mut Peer, mut frame: Decoder) -> Answer {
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
        return Answer::Last(reply.error(&refused));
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
            return Answer::Now(reply.error(&refused));
        }
    };
    if (api == ApiKey::Hello) == peer.greeted {
        let breach = "did not begin each connection with one Hello";
        stage.journal.breach(breach);
        return Answer::Last(reply.error(&Refused::new(ErrorCode::HelloExpected, breach)));
    }
    if let Some(refused) = script.refuse(stage, peer.node, api) {
        stage.journal.refused();
        return if api == ApiKey::Hello && refused.code != ErrorCode::Busy {
            Answer::Last(reply.error(&refused))
        } else {
            Answer::Now(reply.error(&refused))
        };
    }
    let node = peer.node;
    let answered = match api {
        ApiKey::Hello => reply.request(frame).map(|request| {
            peer.greeted = true;
            hello(stage, node, &request, reply)
        }),
        ApiKey::Metadata => reply
            .request(frame)
            .map(|r| reply.ok(&metadata(stage, node, &r))),
        ApiKey::DescribeConfigs => reply.request(frame).map(|r| reply.ok(&describe_configs(r))),
        ApiKey::InitProducerId => reply
            .request(frame)
            .map(|r: m::InitProducerIdRequest| init_producer_id(stage, &r, reply)),
        ApiKey::ListOffsets => reply
            .request(frame)
            .map(|r| reply.ok(&fetch::list_offsets(stage, node, &r))),
        ApiKey::Produce => reply
            .request(frame)
            .map(|r| produce::produce(stage, script.as_mut(), node, r, reply)),
        ApiKey::Fetch => reply
            .request(frame)
            .map(|r| fetch::fetch(theatre, stage, node, r, reply)),
        ApiKey::FindCoordinator => reply
            .request(frame)
            .map(|r| reply.ok(&coordinators::find(stage, node, r))),
        _ => coordinators::answer(theatre, (stage, script.as_mut()), node, (api, frame), reply),
    };
    answered.unwrap_or_else(|refused| {
        let breach = format!(
            "sent a {api} request that cannot be read: {}",
            refused.message
        );
        stage.journal.breach(breach);
        Answer::Now(reply.error(&refused))
    })
}

fn known_api(header: &RequestHeader) -> Result<ApiKey, Refused> {
    let api = ApiKey::from_code(header.api).filter(|api| APIS.contains(api));
    let Some(api) = api else {
        let message = format!("API {}", header.api);
        return Err(Refused::new(ErrorCode::UnknownApi, message));
    };
    let (lowest, highest) = api.versions();
    if (lowest..=highest).contains(&header.version) {
        Ok(api)
    } else {
        let message = format!("{api} in version {}", header.version.0);
        Err(Refused::new(ErrorCode::UnsupportedVersion, message))
    }
}

fn hello(stage: &mut Stage, node: NodeId, request: &m::HelloRequest, reply: Reply) -> Answer {
    if request.magic != m::HELLO_MAGIC {
        stage.journal.breach("said Hello with another magic");
        let refused = Refused::new(ErrorCode::MalformedRequest, "the magic is another one");
        return Answer::Last(reply.error(&refused));
    }
    if request.cluster_id.is_some_and(|id| id != stage.cluster_id) {
        let refused = Refused::new(ErrorCode::WrongCluster, "this is another cluster");
        return Answer::Last(reply.error(&refused));
    }
    reply.ok(&responses::hello(
        stage.cluster_id,
        node,
        &APIS,
        stage.frame_bytes_max,
    ))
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

fn init_producer_id(stage: &mut Stage, _: &m::InitProducerIdRequest, reply: Reply) -> Answer {
    reply.ok(&m::InitProducerIdResponse {
        producer_id: stage.fresh_producer(),
        producer_epoch: ProducerEpoch::ZERO,
    })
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
        return Err(Refused::new(
            ErrorCode::UnknownTopicId,
            "no topic has this id",
        ));
    };
    if partition.get() != 0 {
        let code = ErrorCode::UnknownTopicOrPartition;
        return Err(Refused::new(code, "the topic has one partition"));
    }
    if topic.lead.leader != Some(node) {
        return Err(Refused::new(
            ErrorCode::NotLeader,
            "another broker leads it",
        ));
    }
    let current = topic.lead.epoch;
    match epoch {
        Some(epoch) if epoch < current => {
            let message = format!("the leader epoch is {current}");
            Err(Refused::new(ErrorCode::FencedLeaderEpoch, message))
        }
        Some(epoch) if epoch > current => {
            let message = format!("the leader epoch is {current}");
            Err(Refused::new(ErrorCode::UnknownLeaderEpoch, message))
        }
        _ => Ok(topic),
    }
}
