//! The frames of requests and responses of producers and consumers.

use bytes::{Bytes, BytesMut};
use highwater_protocol::api::Request;
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    FrameReader, decode_body, decode_error_message, decode_request_header, decode_response_header,
    encode_error_response, encode_request, encode_response,
};
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, CorrelationId, LeaderEpoch, NodeId, Offset, PartitionId, ProducerId,
    Timestamp, TopicId,
};
use highwater_protocol::messages::*;

use super::{snake_case, vector};

const V1: ApiVersion = ApiVersion(1);

/// The responses to requests that failed as a whole: file, error, message, correlation id.
pub(crate) const ERRORS: &[(&str, ErrorCode, &str, u32)] = &[
    (
        "error_unsupported_version",
        ErrorCode::UnsupportedVersion,
        "Produce version 9 is not supported; this broker speaks 1 to 1",
        52,
    ),
    (
        "error_unknown_api",
        ErrorCode::UnknownApi,
        "there is no API 999",
        53,
    ),
    (
        "error_hello_expected",
        ErrorCode::HelloExpected,
        "the first request of a connection is Hello",
        51,
    ),
    ("error_without_message", ErrorCode::Busy, "", 54),
];

pub(crate) fn topic_id() -> TopicId {
    "11112222-3333-4444-5555-666677778888".parse().unwrap()
}

pub(crate) fn cluster_id() -> ClusterId {
    "01234567-89ab-cdef-0123-456789abcdef".parse().unwrap()
}

pub(crate) fn text(text: &str) -> String {
    text.to_owned()
}

pub(crate) fn message(text: &str) -> Option<String> {
    Some(text.to_owned())
}

pub(crate) fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

fn frame_of(file: &Bytes) -> Decoder {
    let mut received = BytesMut::from(&file[..]);
    let frame = FrameReader::new(1 << 20).next_frame(&mut received).unwrap();
    assert!(received.is_empty(), "bytes after the frame");
    Decoder::new(frame.unwrap())
}

/// What follows the header of a response, which must have this correlation id and error.
fn response_body(file: &Bytes, correlation: CorrelationId, error: ErrorCode) -> Decoder {
    let mut frame = frame_of(file);
    let header = decode_response_header(&mut frame).unwrap();
    assert_eq!((header.correlation, header.error), (correlation, error));
    frame
}

/// Both files of an API, both ways.
pub(crate) fn check<R: Request>(correlation: u32, request: &R, response: &R::Response) {
    check_in(V1, correlation, request, response);
}

/// Both files of a version of an API, both ways.
pub(crate) fn check_in<R: Request>(
    version: ApiVersion,
    correlation: u32,
    request: &R,
    response: &R::Response,
) {
    let correlation = CorrelationId::new(correlation);
    let api = snake_case(R::API.name());
    let number = version.0;

    let file = vector(&format!("{api}_request_v{number}"));
    let mut frame = frame_of(&file);
    let header = decode_request_header(&mut frame).unwrap();
    assert_eq!((header.api, header.version), (R::API.code(), version));
    assert_eq!(header.correlation, correlation);
    assert_eq!(&decode_body::<R>(frame, version).unwrap(), request);
    let encoded = encode_request(request, version, correlation);
    assert_eq!(encoded.concat(), file, "{api} request");

    let file = vector(&format!("{api}_response_v{number}"));
    let body = response_body(&file, correlation, ErrorCode::None);
    let decoded = decode_body::<R::Response>(body, version).unwrap();
    assert_eq!(&decoded, response);
    let encoded = encode_response(response, version, correlation);
    assert_eq!(encoded.concat(), file, "{api} response");
}

#[test]
fn error_responses_match_their_vectors() {
    for (name, error, message, correlation) in ERRORS {
        let correlation = CorrelationId::new(*correlation);
        let file = vector(name);
        let body = response_body(&file, correlation, *error);
        assert_eq!(&decode_error_message(body).unwrap(), message);
        let encoded = encode_error_response(*error, message, correlation);
        assert_eq!(encoded.concat(), file, "{name}");
    }
}

#[test]
fn hello_request_and_response_match_their_vectors() {
    let request = HelloRequest {
        magic: HELLO_MAGIC,
        client_name: text("example"),
        client_version: text("1.2.3"),
        cluster_id: None,
        node_id: None,
    };
    let range = |api| ApiRange {
        api,
        version_min: 1,
        version_max: 1,
    };
    let response = HelloResponse {
        cluster_id: cluster_id(),
        node_id: NodeId::new(1),
        broker_version: text("0.1.0"),
        apis: vec![range(0), range(2)],
        frame_bytes_max: 64 << 20,
        in_flight_bytes_max: 100 << 20,
        in_flight_requests_max: 1024,
        auth_mechanisms: vec![],
    };
    check(1, &request, &response);
}

#[test]
fn metadata_request_and_response_match_their_vectors() {
    let request = MetadataRequest {
        topics: Some(vec![text("orders"), text("nope")]),
    };
    let mut response = MetadataResponse {
        cluster_id: cluster_id(),
        controller: Some(NodeId::new(1)),
        brokers: vec![BrokerEndpoint {
            node_id: NodeId::new(1),
            host: text("127.0.0.1"),
            port: 7171,
            rack: message("r1"),
        }],
        topics: vec![
            TopicMetadata {
                error: ErrorCode::None,
                name: text("orders"),
                topic_id: Some(topic_id()),
                partitions: vec![PartitionMetadata {
                    error: ErrorCode::None,
                    partition: PartitionId::new(0),
                    leader: Some(NodeId::new(1)),
                    leader_epoch: LeaderEpoch::new(3),
                    replicas: nodes(&[1, 2, 4]),
                    isr: nodes(&[1]),
                    elr: nodes(&[2]),
                    adding: nodes(&[4]),
                    removing: nodes(&[2]),
                    replication_factor: None,
                }],
            },
            TopicMetadata {
                error: ErrorCode::UnknownTopicOrPartition,
                name: text("nope"),
                topic_id: None,
                partitions: vec![],
            },
        ],
    };
    check(2, &request, &response);
    response.topics[0].partitions[0].replication_factor = Some(2);
    check_in(ApiVersion(2), 2, &request, &response);
}

#[test]
fn produce_request_and_response_match_their_vectors() {
    let request = ProduceRequest {
        transactional_id: None,
        acks: Acks::Leader,
        timeout_ms: 5000,
        topics: vec![ProduceTopic {
            topic_id: topic_id(),
            partitions: vec![ProducePartition {
                partition: PartitionId::new(0),
                leader_epoch: Some(LeaderEpoch::new(3)),
                records: vector("batch_plain"),
            }],
        }],
    };
    let response = ProduceResponse {
        throttle_ms: 0,
        topics: vec![ProduceTopicResult {
            topic_id: topic_id(),
            partitions: vec![
                ProducePartitionResult {
                    partition: PartitionId::new(0),
                    error: ErrorCode::None,
                    message: None,
                    base_offset: Some(Offset::new(4711)),
                    log_start: Some(Offset::ZERO),
                    rejected: Vec::new(),
                },
                ProducePartitionResult {
                    partition: PartitionId::new(9),
                    error: ErrorCode::UnknownTopicOrPartition,
                    message: message("topic orders has no partition 9"),
                    base_offset: None,
                    log_start: None,
                    rejected: Vec::new(),
                },
            ],
        }],
    };
    check(42, &request, &response);
}

fn fetch_request(replica: Option<FetchReplica>, partition: FetchPartition) -> FetchRequest {
    FetchRequest {
        replica,
        wait_ms_max: 500,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        topics: vec![FetchTopic {
            topic_id: topic_id(),
            partitions: vec![partition],
        }],
        ..FetchRequest::default()
    }
}

/// The response for a partition 0 that is stable up to `end`, with the batch of a file.
pub(super) fn fetched(end: u64, batch: &str) -> FetchResponse {
    FetchResponse {
        throttle_ms: 0,
        topics: vec![FetchTopicResult {
            topic_id: topic_id(),
            partitions: vec![FetchPartitionResult {
                aborted: Vec::new(),
                partition: PartitionId::new(0),
                error: ErrorCode::None,
                message: None,
                high_watermark: Offset::new(end),
                last_stable: Offset::new(end),
                log_start: Offset::ZERO,
                diverging: None,
                records: vector(batch),
                settled_end: None,
                time_floor: None,
            }],
        }],
        redirects: Vec::new(),
        session_id: None,
    }
}

#[test]
fn fetch_request_and_response_match_their_vectors() {
    let partition = FetchPartition {
        partition: PartitionId::new(0),
        leader_epoch: None,
        offset: Offset::new(4712),
        last_epoch: None,
        durable_end: None,
        log_start: None,
        bytes_max: 1 << 20,
        clean_end: None,
    };
    let request = fetch_request(None, partition);
    check(43, &request, &fetched(4713, "batch_stamped"));
}

#[test]
fn fetch_v2_request_and_response_match_their_vectors() {
    let (end, epoch) = (Offset::new(102), Some(LeaderEpoch::new(1)));
    let replica = FetchReplica {
        node_id: NodeId::new(2),
        broker_epoch: BrokerEpoch::new(17),
        session: None,
    };
    let partition = FetchPartition {
        partition: PartitionId::new(0),
        leader_epoch: epoch,
        offset: end,
        last_epoch: epoch,
        durable_end: Some(end),
        log_start: Some(Offset::ZERO),
        bytes_max: 1 << 20,
        clean_end: Some(Offset::new(60)),
    };
    let request = fetch_request(Some(replica), partition);
    let mut response = fetched(105, "batch_filler");
    let result = &mut response.topics[0].partitions[0];
    result.aborted = vec![AbortedBatches {
        producer_id: ProducerId::new(1001),
        first_offset: Offset::new(98),
    }];
    result.settled_end = Some(Offset::new(50));
    check_in(ApiVersion(2), 43, &request, &response);
}

fn ask(partition: u32, leader_epoch: Option<u32>, spec: OffsetSpec) -> ListOffsetsPartition {
    ListOffsetsPartition {
        partition: PartitionId::new(partition),
        leader_epoch: leader_epoch.map(LeaderEpoch::new),
        spec,
    }
}

fn found(partition: u32, offset: u64, timestamp: Option<i64>) -> ListOffsetsPartitionResult {
    ListOffsetsPartitionResult {
        partition: PartitionId::new(partition),
        error: ErrorCode::None,
        message: None,
        offset: Some(Offset::new(offset)),
        timestamp: timestamp.map(Timestamp::from_millis),
        leader_epoch: LeaderEpoch::new(3),
        age_ms: None,
    }
}

#[test]
fn list_offsets_request_and_response_match_their_vectors() {
    let time = Timestamp::from_millis(1_700_000_000_000);
    let request = ListOffsetsRequest {
        topics: vec![ListOffsetsTopic {
            topic_id: topic_id(),
            partitions: vec![
                ask(0, None, OffsetSpec::Earliest),
                ask(1, None, OffsetSpec::At(time)),
                ask(2, Some(3), OffsetSpec::Latest),
            ],
        }],
    };
    let response = ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResult {
            topic_id: topic_id(),
            partitions: vec![
                found(0, 0, None),
                found(1, 17, Some(1_700_000_000_002)),
                ListOffsetsPartitionResult {
                    partition: PartitionId::new(2),
                    error: ErrorCode::NotLeader,
                    message: message("node 1 does not lead orders-2"),
                    offset: None,
                    timestamp: None,
                    leader_epoch: LeaderEpoch::new(4),
                    age_ms: None,
                },
            ],
        }],
    };
    check(44, &request, &response);
}

#[test]
fn list_offsets_v2_request_and_response_match_their_vectors() {
    let request = ListOffsetsRequest {
        topics: vec![ListOffsetsTopic {
            topic_id: topic_id(),
            partitions: vec![ask(0, None, OffsetSpec::FromOffset(Offset::new(17)))],
        }],
    };
    let response = ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResult {
            topic_id: topic_id(),
            partitions: vec![ListOffsetsPartitionResult {
                age_ms: Some(1500),
                ..found(0, 20, Some(1_700_000_000_002))
            }],
        }],
    };
    check_in(ApiVersion(2), 44, &request, &response);
}

/// The result for a topic that was not created.
fn not_created(name: &str, error: ErrorCode, why: &str) -> NewTopicResult {
    NewTopicResult {
        name: text(name),
        error,
        message: message(why),
        topic_id: None,
        partitions: 0,
        replicas: 0,
    }
}

#[test]
fn create_topics_request_and_response_match_their_vectors() {
    let request = CreateTopicsRequest {
        topics: vec![NewTopic {
            name: text("orders"),
            partitions: Some(6),
            replicas: None,
            configs: vec![ConfigEntry {
                key: text("retention.ms"),
                value: text("604800000"),
            }],
            assigned: Vec::new(),
        }],
        validate_only: false,
    };
    let created = NewTopicResult {
        name: text("orders"),
        error: ErrorCode::None,
        message: None,
        topic_id: Some(topic_id()),
        partitions: 6,
        replicas: 1,
    };
    let why = "topic name \"a b\" contains ' '";
    let topics = vec![created, not_created("a b", ErrorCode::InvalidTopic, why)];
    let response = CreateTopicsResponse { topics };
    check(45, &request, &response);
}

#[test]
fn create_topics_messages_with_replica_assignments_match_their_vectors() {
    let request = CreateTopicsRequest {
        topics: vec![NewTopic {
            name: text("orders"),
            partitions: None,
            replicas: None,
            configs: vec![],
            assigned: vec![nodes(&[1, 3]), nodes(&[3, 1])],
        }],
        validate_only: false,
    };
    let refused = not_created("orders", ErrorCode::InvalidReplicaAssignment, "no node 3!");
    let response = CreateTopicsResponse {
        topics: vec![refused],
    };
    check_in(ApiVersion(2), 45, &request, &response);
}

pub(crate) fn topic_result(name: &str, error: ErrorCode, message: Option<String>) -> TopicResult {
    TopicResult {
        name: text(name),
        error,
        message,
    }
}

#[test]
fn delete_topics_request_and_response_match_their_vectors() {
    let request = DeleteTopicsRequest {
        topics: vec![text("orders"), text("nope")],
        ids: Vec::new(),
    };
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let response = DeleteTopicsResponse {
        topics: vec![
            topic_result("orders", ErrorCode::None, None),
            topic_result("nope", unknown, message("there is no topic nope")),
        ],
    };
    check(46, &request, &response);
    let ids = vec![Some(TopicId::from_bytes([7; 16])), None];
    let request = DeleteTopicsRequest { ids, ..request };
    check_in(ApiVersion(2), 46, &request, &response);
}

#[test]
fn create_partitions_request_and_response_match_their_vectors() {
    let request = CreatePartitionsRequest {
        topics: vec![MorePartitions {
            name: text("orders"),
            total: 12,
            assigned: Vec::new(),
        }],
        validate_only: true,
    };
    let why = message("topic small has 3 partitions already");
    let response = CreatePartitionsResponse {
        topics: vec![
            topic_result("orders", ErrorCode::None, None),
            topic_result("small", ErrorCode::InvalidPartitions, why),
        ],
    };
    check(47, &request, &response);
}

#[test]
fn create_partitions_messages_with_replica_assignments_match_their_vectors() {
    let request = CreatePartitionsRequest {
        topics: vec![MorePartitions {
            name: text("orders"),
            total: 3,
            assigned: vec![nodes(&[1, 3])],
        }],
        validate_only: false,
    };
    let response = CreatePartitionsResponse {
        topics: vec![topic_result("orders", ErrorCode::None, None)],
    };
    check_in(ApiVersion(2), 47, &request, &response);
}

#[test]
fn delete_records_request_and_response_match_their_vectors() {
    let trim = |partition, before: Option<u64>| DeleteRecordsPartition {
        partition: PartitionId::new(partition),
        before: before.map(Offset::new),
    };
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            topic_id: topic_id(),
            partitions: vec![trim(0, Some(4000)), trim(1, None)],
        }],
    };
    let result = |partition, error, message, log_start: Option<u64>| DeleteRecordsPartitionResult {
        partition: PartitionId::new(partition),
        error,
        message,
        log_start: log_start.map(Offset::new),
    };
    let why = message("orders-1 is offline");
    let response = DeleteRecordsResponse {
        topics: vec![DeleteRecordsTopicResult {
            topic_id: topic_id(),
            partitions: vec![
                result(0, ErrorCode::None, None, Some(4000)),
                result(1, ErrorCode::PartitionOffline, why, None),
            ],
        }],
    };
    check(48, &request, &response);
}

#[test]
fn describe_configs_request_and_response_match_their_vectors() {
    let request = DescribeConfigsRequest {
        topics: vec![text("orders")],
        keys: Some(vec![text("retention.ms")]),
    };
    let response = DescribeConfigsResponse {
        topics: vec![
            TopicConfigs {
                name: text("orders"),
                error: ErrorCode::None,
                message: None,
                configs: vec![ConfigDescription {
                    key: text("retention.ms"),
                    value: text("604800000"),
                    source: ConfigSource::Topic,
                    doc: text("How long records are kept."),
                }],
            },
            TopicConfigs {
                name: text("nope"),
                error: ErrorCode::UnknownTopicOrPartition,
                message: message("there is no topic nope"),
                configs: vec![],
            },
        ],
    };
    check(49, &request, &response);
}

/// One setting that is changed and one that is removed.
pub(crate) fn config_changes() -> Vec<ConfigChange> {
    let change = |key, value| ConfigChange {
        key: text(key),
        value,
    };
    vec![
        change("retention.ms", message("1000")),
        change("segment.bytes", None),
    ]
}

#[test]
fn alter_configs_request_and_response_match_their_vectors() {
    let request = AlterConfigsRequest {
        topics: vec![TopicConfigChanges {
            name: text("orders"),
            changes: config_changes(),
        }],
        validate_only: false,
    };
    let why = message("retention.ms = \"1000\" is below 60000");
    let response = AlterConfigsResponse {
        topics: vec![topic_result("orders", ErrorCode::InvalidConfig, why)],
    };
    check(50, &request, &response);
}

#[test]
fn restore_batches_request_and_response_match_their_vectors() {
    let (first, end) = (Offset::ZERO, Offset::new(1000));
    let filler = highwater_protocol::compacted_batch::filler(first, end, LeaderEpoch::ZERO);
    let request = RestoreBatchesRequest {
        topic_id: topic_id(),
        partition: PartitionId::new(2),
        restore_id: 4711,
        timeout_ms: 15_000,
        records: Bytes::copy_from_slice(&filler),
        read_back: Some(first),
    };
    let crc = highwater_protocol::record_batch::batch_crc(&filler);
    let stored = vec![StoredBatch { end, crc }];
    check(116, &request, &RestoreBatchesResponse { end, stored });
}

#[test]
fn end_of_epoch_request_and_response_match_their_vectors() {
    let request = EndOfEpochRequest {
        topics: vec![EndOfEpochTopic {
            topic_id: topic_id(),
            partitions: vec![EndOfEpochPartition {
                partition: PartitionId::new(2),
                leader_epoch: Some(LeaderEpoch::new(7)),
                epoch: LeaderEpoch::new(5),
            }],
        }],
    };
    let response = EndOfEpochResponse {
        topics: vec![EndOfEpochTopicResult {
            topic_id: topic_id(),
            partitions: vec![EndOfEpochPartitionResult {
                partition: PartitionId::new(2),
                error: ErrorCode::None,
                message: None,
                end: Some(EpochEnd {
                    epoch: LeaderEpoch::new(4),
                    end: Offset::new(1000),
                }),
            }],
        }],
    };
    check(99, &request, &response);
}
