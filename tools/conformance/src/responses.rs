//! The responses of a scripted broker, apart from what its script decides.

use std::net::SocketAddr;

use bytes::Bytes;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::codec::{ApiVersion, Decoder, Wire};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{decode_body, encode_error_response, encode_response};
use highwater_protocol::ids::{
    ClusterId, CorrelationId, LeaderEpoch, NodeId, Offset, PartitionId, TopicId,
};
use highwater_protocol::messages as m;

use crate::log::{Log, Refused};

/// The header fields of a request that its response needs.
#[derive(Debug, Clone, Copy)]
pub struct Reply {
    /// The version of both.
    pub version: ApiVersion,
    /// The number of the request.
    pub correlation: CorrelationId,
}

impl Reply {
    /// Decodes the request after its header.
    pub fn request<R: Request>(self, frame: Decoder) -> Result<R, Refused> {
        decode_body(frame, self.version)
            .map_err(|error| Refused::new(ErrorCode::MalformedRequest, error.to_string()))
    }

    /// The frame of a response.
    pub fn frame<B: Wire>(self, body: &B) -> Vec<Bytes> {
        encode_response(body, self.version, self.correlation)
    }

    /// The frame that refuses the request as a whole.
    pub fn error(self, refused: &Refused) -> Vec<Bytes> {
        encode_error_response(refused.code, &refused.message, self.correlation)
    }
}

/// Offers all versions of these APIs.
pub fn hello(
    cluster_id: ClusterId,
    node_id: NodeId,
    apis: &[Api],
    frame_bytes_max: u32,
) -> m::HelloResponse {
    let apis = apis.iter().map(|api| {
        let (lowest, highest) = api.versions();
        m::ApiRange {
            api: api.code(),
            version_min: lowest.0,
            version_max: highest.0,
        }
    });
    m::HelloResponse {
        cluster_id,
        node_id,
        broker_version: concat!("conformance-", env!("CARGO_PKG_VERSION")).to_owned(),
        apis: apis.collect(),
        frame_bytes_max,
        in_flight_bytes_max: 64 << 20,
        in_flight_requests_max: 1000,
        auth_mechanisms: Vec::new(),
    }
}

/// A broker, as metadata name it.
pub fn endpoint(node_id: NodeId, address: SocketAddr) -> m::BrokerEndpoint {
    m::BrokerEndpoint {
        node_id,
        host: address.ip().to_string(),
        port: address.port(),
        rack: None,
    }
}

/// The leader of a partition or of a coordinator's shard, and its epoch.
pub type Leader = (Option<NodeId>, LeaderEpoch);

/// A topic with the leader of each partition, or one that does not exist. All replicas are in sync.
pub fn topic(
    name: String,
    found: Option<(TopicId, Vec<Leader>)>,
    replicas: &[NodeId],
) -> m::TopicMetadata {
    let (topic_id, leaders) = found.unzip();
    let leaders = leaders.into_iter().flatten().zip(0..);
    let partitions = leaders.map(|((leader, leader_epoch), number)| m::PartitionMetadata {
        error: ErrorCode::None,
        partition: PartitionId::new(number),
        leader,
        leader_epoch,
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        elr: Vec::new(),
        adding: Vec::new(),
        removing: Vec::new(),
        replication_factor: None,
    });
    m::TopicMetadata {
        error: topic_id.map_or(ErrorCode::UnknownTopicOrPartition, |_| ErrorCode::None),
        name,
        topic_id,
        partitions: partitions.collect(),
    }
}

/// Names the same coordinator for all ids.
pub fn coordinators(
    request: m::FindCoordinatorRequest,
    broker: Option<&m::BrokerEndpoint>,
    epoch: LeaderEpoch,
) -> m::FindCoordinatorResponse {
    let coordinators = request.ids.into_iter().map(|id| m::Coordinator {
        id,
        error: ErrorCode::None,
        message: None,
        broker: broker.cloned(),
        epoch,
    });
    let coordinators = coordinators.collect();
    m::FindCoordinatorResponse { coordinators }
}

/// Reports the result of [`Log::append`].
pub fn produced(
    partition: PartitionId,
    appended: Result<Option<Offset>, Refused>,
    log_start: Offset,
) -> m::ProducePartitionResult {
    let (error, message, base_offset) = match appended {
        Ok(Some(offset)) => (ErrorCode::None, None, Some(offset)),
        Ok(None) => {
            let message = "appended before; its offset is not known any more";
            (ErrorCode::DuplicateSequence, Some(message.to_owned()), None)
        }
        Err(refused) => (refused.code, Some(refused.message), None),
    };
    m::ProducePartitionResult {
        partition,
        error,
        message,
        base_offset,
        log_start: base_offset.map(|_| log_start),
        rejected: Vec::new(),
    }
}

/// Reports the offset and the leader epoch that `find` gives for each partition.
pub fn list_offsets(
    request: &m::ListOffsetsRequest,
    find: impl Fn(TopicId, &m::ListOffsetsPartition) -> Result<(Option<Offset>, LeaderEpoch), Refused>,
) -> m::ListOffsetsResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| {
            let (error, message, found) = match find(topic.topic_id, requested) {
                Ok(found) => (ErrorCode::None, None, Some(found)),
                Err(refused) => (refused.code, Some(refused.message), None),
            };
            let (offset, leader_epoch) = found.unwrap_or((None, LeaderEpoch::ZERO));
            m::ListOffsetsPartitionResult {
                partition: requested.partition,
                error,
                message,
                offset,
                timestamp: None,
                leader_epoch,
                age_ms: None,
            }
        });
        m::ListOffsetsTopicResult {
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    let topics = topics.collect();
    m::ListOffsetsResponse { topics }
}

/// What a fetch finds at one moment.
#[derive(Debug)]
pub struct Reading {
    /// The response, if the fetch ends now.
    pub response: m::FetchResponse,
    /// Whether a partition has an error.
    pub failed: bool,
    /// Whether there are as many bytes as the fetch waits for.
    pub enough: bool,
}

/// Reads from the log that `find` gives for each partition.
pub fn fetch<'a>(
    request: &m::FetchRequest,
    find: impl Fn(TopicId, &m::FetchPartition) -> Result<&'a Log, Refused>,
) -> Reading {
    let mut bytes = 0;
    let mut failed = false;
    let mut topics = Vec::new();
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for requested in &topic.partitions {
            let mut result = m::FetchPartitionResult {
                aborted: Vec::new(),
                partition: requested.partition,
                error: ErrorCode::None,
                message: None,
                high_watermark: Offset::ZERO,
                last_stable: Offset::ZERO,
                log_start: Offset::ZERO,
                diverging: None,
                records: Bytes::new(),
                settled_end: None,
                time_floor: None,
            };
            let read = find(topic.topic_id, requested).and_then(|log| {
                let (start, end) = (log.start, log.end());
                result.high_watermark = end;
                result.last_stable = log.stable();
                result.log_start = start;
                if !(start..=end).contains(&requested.offset) {
                    let message = match requested.offset < start {
                        true => format!("the partition starts at {start}"),
                        false => format!("the partition ends at {end}"),
                    };
                    return Err(Refused::new(ErrorCode::OffsetOutOfRange, message));
                }
                let capacity = (request.bytes_max as usize).saturating_sub(bytes);
                let capacity = capacity.min(requested.bytes_max as usize);
                if bytes == 0 || capacity > 0 {
                    (result.records, result.aborted) =
                        log.read(requested.offset, request.isolation, capacity);
                }
                Ok(())
            });
            if let Err(refused) = read {
                failed = true;
                result.error = refused.code;
                result.message = Some(refused.message);
            }
            bytes += result.records.len();
            partitions.push(result);
        }
        topics.push(m::FetchTopicResult {
            topic_id: topic.topic_id,
            partitions,
        });
    }
    Reading {
        response: m::FetchResponse {
            throttle_ms: 0,
            topics,
            redirects: Vec::new(),
            session_id: None,
        },
        failed,
        enough: bytes > 0 && bytes >= request.bytes_min as usize,
    }
}
