//! The simplest client of both protocols, so that a comparison measures the broker.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use highwater_kafka::api::{encode_request as encode_kafka, read_response};
use highwater_kafka::messages::fetch as kafka_fetch;
use highwater_kafka::messages::produce as kafka_produce;
use highwater_protocol::api::Request;
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{decode_body, decode_response_header, encode_request};
use highwater_protocol::ids::{CorrelationId, Offset, PartitionId, TopicId};
use highwater_protocol::messages as m;

use super::TOPIC;

/// Most bytes of records in the response to a fetch.
const FETCH_BYTES: u32 = 1 << 20;
const TIMEOUT_MS: u32 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The last version in which topics have names.
pub(super) const KAFKA_VERSION: i16 = 12;
const ELEMENTS_MAX: usize = 1000;

/// A protocol, for requests about the first partition of a topic.
pub(super) trait Protocol {
    fn produce(&self, records: &Bytes, acks: m::Acks) -> Vec<Bytes>;
    /// Checks the response to a produce request.
    fn appended(&self, response: Bytes) -> Result<()>;
    fn fetch(&self, from: Offset) -> Vec<Bytes>;
    /// The records of the response to a fetch.
    fn records(&self, response: Bytes) -> Result<Bytes>;
}

/// Highwater's protocol.
pub(super) struct Own {
    pub(super) topic_id: TopicId,
}

fn ask<R: Request>(request: &R) -> Vec<Bytes> {
    encode_request(request, R::API.versions().1, CorrelationId::ZERO)
}

fn decode_response<R: Request>(response: Bytes) -> Result<R::Response> {
    let mut response = Decoder::new(response);
    let header = decode_response_header(&mut response)?;
    let error = header.error;
    ensure!(error == ErrorCode::None, "the broker answers {error:?}");
    Ok(decode_body(response, R::API.versions().1)?)
}

impl Protocol for Own {
    fn produce(&self, records: &Bytes, acks: m::Acks) -> Vec<Bytes> {
        ask(&m::ProduceRequest {
            acks,
            timeout_ms: TIMEOUT_MS,
            topics: vec![m::ProduceTopic {
                topic_id: self.topic_id,
                partitions: vec![m::ProducePartition {
                    partition: PartitionId::ZERO,
                    leader_epoch: None,
                    records: records.clone(),
                }],
            }],
            transactional_id: None,
        })
    }

    fn appended(&self, response: Bytes) -> Result<()> {
        let response = decode_response::<m::ProduceRequest>(response)?;
        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        ensure!(
            results.all(|result| result.error == ErrorCode::None),
            "a batch was refused: {response:?}"
        );
        Ok(())
    }

    fn fetch(&self, from: Offset) -> Vec<Bytes> {
        ask(&m::FetchRequest {
            replica: None,
            wait_ms_max: 0,
            bytes_min: 1,
            bytes_max: FETCH_BYTES,
            isolation: m::Isolation::ReadCommitted,
            topics: vec![m::FetchTopic {
                topic_id: self.topic_id,
                partitions: vec![m::FetchPartition {
                    partition: PartitionId::ZERO,
                    leader_epoch: None,
                    offset: from,
                    last_epoch: None,
                    durable_end: None,
                    log_start: None,
                    bytes_max: FETCH_BYTES,
                    clean_end: None,
                }],
            }],
            ..m::FetchRequest::default()
        })
    }

    fn records(&self, response: Bytes) -> Result<Bytes> {
        let response = decode_response::<m::FetchRequest>(response)?;
        let topics = response.topics.into_iter();
        let mut partitions = topics.flat_map(|topic| topic.partitions);
        let partition = partitions.next().context("the response has no partition")?;
        ensure!(partition.error == ErrorCode::None, "{partition:?}");
        Ok(partition.records)
    }
}

/// Kafka's protocol.
pub(super) struct Kafka;

impl Protocol for Kafka {
    fn produce(&self, records: &Bytes, acks: m::Acks) -> Vec<Bytes> {
        let request = kafka_produce::ProduceRequest {
            acks: if acks == m::Acks::All { -1 } else { 1 },
            timeout_ms: TIMEOUT_MS as i32,
            topic_data: vec![kafka_produce::TopicProduceData {
                name: TOPIC.to_owned(),
                partition_data: vec![kafka_produce::PartitionProduceData {
                    index: 0,
                    records: Some(records.clone()),
                }],
                ..kafka_produce::TopicProduceData::default()
            }],
            ..kafka_produce::ProduceRequest::default()
        };
        encode_kafka(&request, KAFKA_VERSION, 0, TOPIC)
    }

    fn appended(&self, response: Bytes) -> Result<()> {
        let (_, response) =
            read_response::<kafka_produce::ProduceRequest>(response, KAFKA_VERSION, ELEMENTS_MAX)?;
        let topics = response.responses.iter();
        let mut results = topics.flat_map(|topic| &topic.partition_responses);
        ensure!(
            results.all(|result| result.error_code == 0),
            "a batch was refused: {response:?}"
        );
        Ok(())
    }

    fn fetch(&self, from: Offset) -> Vec<Bytes> {
        let request = kafka_fetch::FetchRequest {
            replica_id: -1,
            min_bytes: 1,
            max_bytes: FETCH_BYTES as i32,
            isolation_level: 1,
            topics: vec![kafka_fetch::FetchTopic {
                topic: TOPIC.to_owned(),
                partitions: vec![kafka_fetch::FetchPartition {
                    fetch_offset: from.get() as i64,
                    partition_max_bytes: FETCH_BYTES as i32,
                    ..kafka_fetch::FetchPartition::default()
                }],
                ..kafka_fetch::FetchTopic::default()
            }],
            ..kafka_fetch::FetchRequest::default()
        };
        encode_kafka(&request, KAFKA_VERSION, 0, TOPIC)
    }

    fn records(&self, response: Bytes) -> Result<Bytes> {
        let (_, response) =
            read_response::<kafka_fetch::FetchRequest>(response, KAFKA_VERSION, ELEMENTS_MAX)?;
        let topics = response.responses.into_iter();
        let mut partitions = topics.flat_map(|topic| topic.partitions);
        let partition = partitions.next().context("the response has no partition")?;
        let code = partition.error_code;
        ensure!(code == 0, "Kafka's error code {code}");
        Ok(partition.records.unwrap_or_default())
    }
}

/// Both protocols frame their messages alike.
pub(super) type Connection = highwater_kafka::client::Connection<TcpStream>;

pub(super) fn open(address: SocketAddr) -> Result<Connection> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(Connection::new(stream))
}

/// Also sends the first request of Highwater's protocol.
pub(super) fn open_and_greet(address: SocketAddr) -> Result<Connection> {
    let mut connection = open(address)?;
    let hello = ask(&m::HelloRequest {
        node_id: None,
        magic: m::HELLO_MAGIC,
        client_name: TOPIC.to_owned(),
        client_version: "0".to_owned(),
        cluster_id: None,
    });
    connection.write(&hello.concat())?;
    decode_response::<m::HelloRequest>(connection.frame()?)?;
    Ok(connection)
}
