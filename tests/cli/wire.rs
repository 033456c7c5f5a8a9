//! Connections to brokers that do nothing by themselves, for clients that break rules on purpose.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol::api::Request;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::codec::Decoder;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{FrameReader, decode_body, decode_response_header, encode_request};
use highwater_protocol::ids::{
    CorrelationId, LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, TopicId,
};
use highwater_protocol::messages as m;
use highwater_protocol::record::BatchRecords;
use highwater_protocol::record_batch::{Batches, ProducerStamp};
use highwater_tests::requests;

/// Time limit for responses that are not part of the test, even on a busy machine.
pub(crate) const RESPONSE_MAX: Duration = Duration::from_secs(20);
/// Time limit for a coordinator that may be suspended.
const COORDINATOR_RESPONSE_MAX: Duration = Duration::from_secs(1);

/// The error in a response; `None` if there was no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failed(pub(crate) Option<ErrorCode>);

const NO_RESPONSE: Failed = Failed(None);

pub(crate) struct Connection {
    socket: TcpStream,
    received: BytesMut,
}

impl Connection {
    /// `response_max`: time limit for each response.
    pub(crate) fn open(address: &str, response_max: Duration) -> Result<Self, Failed> {
        let socket = TcpStream::connect(address).map_err(|_| NO_RESPONSE)?;
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(response_max)).unwrap();
        let received = BytesMut::new();
        let mut connection = Self { socket, received };
        connection.call(&m::HelloRequest {
            magic: m::HELLO_MAGIC,
            client_name: "naive".to_owned(),
            client_version: String::new(),
            cluster_id: None,
            node_id: None,
        })?;
        Ok(connection)
    }

    pub(crate) fn send<R: Request>(&mut self, request: &R) -> Result<(), Failed> {
        let version = R::API.versions().1;
        let frame = encode_request(request, version, CorrelationId::new(1)).concat();
        self.socket.write_all(&frame).map_err(|_| NO_RESPONSE)
    }

    pub(crate) fn receive<R: Request>(&mut self) -> Result<R::Response, Failed> {
        let mut frames = FrameReader::new(1 << 20);
        loop {
            let frame = frames.next_frame(&mut self.received);
            if let Some(frame) = frame.map_err(|_| NO_RESPONSE)? {
                let mut frame = Decoder::new(frame);
                let header = decode_response_header(&mut frame).map_err(|_| NO_RESPONSE)?;
                if header.error != ErrorCode::None {
                    return Err(Failed(Some(header.error)));
                }
                return decode_body(frame, R::API.versions().1).map_err(|_| NO_RESPONSE);
            }
            let mut some = [0; 4096];
            match self.socket.read(&mut some) {
                Ok(bytes) if bytes > 0 => self.received.extend_from_slice(&some[..bytes]),
                _ => return Err(NO_RESPONSE),
            }
        }
    }

    pub(crate) fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, Failed> {
        self.send(request)?;
        self.receive::<R>()
    }

    pub(crate) fn topic_id(&mut self, name: &str) -> Result<TopicId, Failed> {
        let topics = Some(vec![name.to_owned()]);
        let metadata = self.call(&m::MetadataRequest { topics })?;
        metadata.topics[0].topic_id.ok_or(NO_RESPONSE)
    }

    pub(crate) fn producer_id(&mut self) -> Result<ProducerId, Failed> {
        let request = m::InitProducerIdRequest { reserved: false };
        Ok(self.call(&request)?.producer_id)
    }
}

/// The coordinator of one id, which may move.
pub(crate) struct Coordinator {
    kind: m::CoordinatorKind,
    id: &'static str,
    addresses: Vec<String>,
    /// Whether the client also believes brokers that name an earlier coordinator.
    believes_all: bool,
    known: (LeaderEpoch, usize),
    /// The broker that is asked for the coordinator next.
    turn: usize,
    connection: Option<Connection>,
}

impl Coordinator {
    pub(crate) fn new(
        kind: m::CoordinatorKind,
        id: &'static str,
        addresses: &[String],
        believes_all: bool,
    ) -> Self {
        Self {
            kind,
            id,
            addresses: addresses.to_vec(),
            believes_all,
            known: (LeaderEpoch::ZERO, 0),
            turn: 0,
            connection: None,
        }
    }

    fn find(&mut self) -> Result<Connection, Failed> {
        let address = &self.addresses[self.turn];
        self.turn = (self.turn + 1) % self.addresses.len();
        let mut connection = Connection::open(address, COORDINATOR_RESPONSE_MAX)?;
        let response = connection.call(&m::FindCoordinatorRequest {
            kind: self.kind,
            ids: vec![self.id.to_owned()],
        })?;
        let found = &response.coordinators[0];
        if found.epoch >= self.known.0 || self.believes_all {
            let node = found.broker.as_ref().unwrap().node_id;
            self.known = (found.epoch, node.get() as usize - 1);
        }
        Connection::open(&self.addresses[self.known.1], COORDINATOR_RESPONSE_MAX)
    }

    /// Sends a request once, and pauses after a failure.
    pub(crate) fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, Failed> {
        let connection = match self.connection.take() {
            Some(connection) => Ok(connection),
            None => self.find(),
        };
        let result = connection.and_then(|mut connection| {
            let result = connection.call(request);
            if !matches!(result, Err(Failed(None | Some(ErrorCode::NotCoordinator)))) {
                self.connection = Some(connection);
            }
            result
        });
        if result.is_err() {
            std::thread::sleep(Duration::from_millis(100));
        }
        result
    }
}

/// The topic for the results, whose leader has no faults.
pub(crate) struct Report {
    connection: Connection,
    topic_id: TopicId,
}

impl Report {
    pub(crate) fn open(addresses: &[String]) -> Result<Self, Failed> {
        let mut connection = Connection::open(&addresses[2], RESPONSE_MAX)?;
        let topic_id = connection.topic_id("report")?;
        Ok(Self {
            connection,
            topic_id,
        })
    }

    /// Returns whether the brokers are still there.
    pub(crate) fn write(&mut self, lines: &[String]) -> bool {
        let request = produce_request(self.topic_id, None, batch(None, lines));
        let written = self.connection.call(&request);
        written.is_ok_and(|written| is_success(&written))
    }
}

pub(crate) fn batch(producer: Option<ProducerStamp>, values: &[String]) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None, None);
    batch.set_producer(producer);
    for value in values {
        let now = Timestamp::from_millis(1_700_000_000_000);
        batch.push(now, None, Some(value.as_bytes()), &[]);
    }
    batch.build()
}

pub(crate) fn produce_request(
    topic_id: TopicId,
    transactional_id: Option<&str>,
    records: Bytes,
) -> m::ProduceRequest {
    m::ProduceRequest {
        transactional_id: transactional_id.map(str::to_owned),
        timeout_ms: 1000,
        ..requests::produce_request(topic_id, PartitionId::ZERO, m::Acks::All, records)
    }
}

pub(crate) fn is_success(response: &m::ProduceResponse) -> bool {
    response.topics[0].partitions[0].error == ErrorCode::None
}

pub(crate) fn fetch_request(topic_id: TopicId, position: u64) -> m::FetchRequest {
    let mut request =
        requests::fetch_request(topic_id, PartitionId::ZERO, Offset::new(position), 50);
    request.bytes_max = 1 << 20;
    request.topics[0].partitions[0].bytes_max = 1 << 20;
    request
}

/// The values from a position on. The offsets in the batch headers are ignored.
pub(crate) fn values_from(position: u64, records: &Bytes) -> Vec<String> {
    let mut values = Vec::new();
    for (_, batch) in Batches::new(records).flatten() {
        let batch = BatchRecords::open(records.slice_ref(batch), Default::default()).unwrap();
        for record in batch.iter().flatten() {
            if record.offset.get() >= position {
                values.push(String::from_utf8_lossy(record.value.unwrap()).into_owned());
            }
        }
    }
    values
}
