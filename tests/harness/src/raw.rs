//! A minimal client on a socket, for requests that the client crate would never send.

use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_client::ClientTls;
use highwater_protocol::api::Request;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    decode_body, decode_error_message, decode_response_header, encode_request,
};
use highwater_protocol::ids::{
    ClusterId, CorrelationId, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, Sequence,
    TopicId,
};
use highwater_protocol::messages::{
    Acks, DescribeClusterRequest, DescribeClusterResponse, HELLO_MAGIC, HelloRequest, Listener,
    MetadataRequest,
};
use highwater_protocol::record::records_ref;
use highwater_protocol::record_batch::{Batches, ProducerStamp, verify_batch};
use rustls::{ClientConnection, Stream};
use socket2::{Domain, Protocol, Socket, Type};

use crate::requests::{create_request, fetch_request, produce_request};
use crate::secured::{client_tls, switched_on};

/// Time limit that no response of a working broker reaches.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The cheapest request.
const NO_TOPICS: MetadataRequest = MetadataRequest {
    topics: Some(Vec::new()),
};

/// The newest version of an API.
fn newest<R: Request>() -> ApiVersion {
    R::API.versions().1
}

fn read<R: Request>(code: ErrorCode, body: Decoder) -> Result<R::Response, Refused> {
    if code == ErrorCode::None {
        return Ok(decode_body(body, newest::<R>()).expect("the response decodes"));
    }
    let message = decode_error_message(body).expect("the error message decodes");
    Err(Refused { code, message })
}

/// A blocking connection to a broker.
#[derive(Debug)]
pub struct RawClient {
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
    next: u32,
}

/// A request that failed as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// The code.
    pub code: ErrorCode,
    /// The message.
    pub message: String,
}

/// Asserts that a request was refused with this code, and returns the message.
#[track_caller]
pub fn assert_refused<T: Debug>(response: Result<T, Refused>, code: ErrorCode) -> String {
    let refused = response.expect_err("the broker refuses it");
    assert_eq!(refused.code, code, "{refused:?}");
    refused.message
}

impl RawClient {
    /// Connects, without saying Hello.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        Self::over(TcpStream::connect_timeout(&address, TIMEOUT)?)
    }

    fn over(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let client = Self {
            stream,
            tls: None,
            next: 1,
        };
        match client_tls() {
            Some(tls) => client.with_tls(&tls),
            None => Ok(client),
        }
    }

    /// Uses TLS, whose handshake is part of the first request.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn with_tls(mut self, tls: &ClientTls) -> io::Result<Self> {
        let host = self.stream.peer_addr()?.ip().into();
        let tls = ClientConnection::new(tls.config(), host).map_err(io::Error::other)?;
        self.tls = Some(Box::new(tls));
        Ok(self)
    }

    /// Connects from another address of this machine. The kernel's receive buffer of the connection
    /// is small.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn connect_from(source: IpAddr, address: SocketAddr) -> io::Result<Self> {
        Self::connect_over(tcp_socket(address)?, source, address)
    }

    /// Like [`Self::connect_from`], but the send buffer of the broker is small, too, because it grows with the segment
    /// size. So a few unread responses fill the buffers.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn connect_with_small_buffers(source: IpAddr, address: SocketAddr) -> io::Result<Self> {
        let socket = tcp_socket(address)?;
        socket.set_tcp_mss(1000)?;
        Self::connect_over(socket, source, address)
    }

    fn connect_over(socket: Socket, source: IpAddr, address: SocketAddr) -> io::Result<Self> {
        socket.set_recv_buffer_size(4 << 10)?;
        socket.bind(&SocketAddr::new(source, 0).into())?;
        socket.connect_timeout(&address.into(), TIMEOUT)?;
        Self::over(socket.into())
    }

    /// Connects and says Hello.
    ///
    /// # Panics
    /// When the broker refuses it.
    #[must_use]
    pub fn hello(address: SocketAddr) -> Self {
        Self::try_hello(address).expect("the broker accepts connections")
    }

    /// Like [`Self::hello`], for brokers that may be down.
    ///
    /// # Errors
    /// Those of the socket.
    ///
    /// # Panics
    /// When the broker is up and refuses it.
    pub fn try_hello(address: SocketAddr) -> io::Result<Self> {
        let mut client = Self::connect(address)?;
        let response = client.try_call(&hello(None, None))?;
        response.expect("the broker answers Hello");
        Ok(client)
    }

    /// Connects and says Hello as a broker of a cluster.
    ///
    /// # Errors
    /// [`Refused`] when the broker rejects it.
    ///
    /// # Panics
    /// When the broker does not answer.
    pub fn hello_as(
        address: SocketAddr,
        node_id: NodeId,
        cluster_id: Option<ClusterId>,
    ) -> Result<Self, Refused> {
        Self::try_hello_as(address, Some(node_id), cluster_id)
            .expect("the broker accepts connections and answers")
    }

    /// Like [`Self::hello_as`], for brokers that may close the connection. Without `node_id` this is a client.
    ///
    /// # Errors
    /// Outer: those of the socket. Inner: [`Refused`] when the broker rejects it.
    ///
    /// # Panics
    /// When the response is invalid.
    pub fn try_hello_as(
        address: SocketAddr,
        node_id: Option<NodeId>,
        cluster_id: Option<ClusterId>,
    ) -> io::Result<Result<Self, Refused>> {
        let mut client = match switched_on().zip(node_id) {
            Some((secured, node)) => {
                let for_brokers = Self::try_hello(address)?.listener_for_brokers(address)?;
                Self::connect(for_brokers)?.with_tls(&secured.node_tls(node))?
            }
            None => Self::connect(address)?,
        };
        let response = client.try_call(&hello(node_id, cluster_id))?;
        Ok(response.map(|_| client))
    }

    /// The listener for brokers of the closed broker that has this address for clients.
    fn listener_for_brokers(&mut self, address: SocketAddr) -> io::Result<SocketAddr> {
        let include_fenced = true;
        let described = self.try_call(&DescribeClusterRequest { include_fenced })?;
        let brokers = described.expect("the broker describes its cluster").brokers;
        let is_here = |one: &Listener| format!("{}:{}", one.host, one.port) == address.to_string();
        let own = brokers.iter().find(|one| one.listeners.iter().any(is_here));
        let mut listeners = own.expect("the broker has registered").listeners.iter();
        let found = listeners.find(|one| one.name == Listener::BROKERS);
        let port = found.expect("the broker is closed").port;
        Ok(SocketAddr::new(address.ip(), port))
    }

    /// Says Hello on an open connection.
    ///
    /// # Panics
    /// When the broker refuses it.
    #[must_use]
    pub fn greeted(mut self) -> Self {
        self.call(&hello(None, None)).expect("Hello is answered");
        self
    }

    /// The socket, below TLS.
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// [`Refused`] when the request as a whole failed.
    ///
    /// # Panics
    /// When the broker closes the connection, or its response is invalid.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, Refused> {
        self.try_call(request).expect("the broker answers")
    }

    /// Like [`Self::call`], for brokers that may be down.
    ///
    /// # Errors
    /// Outer: the connection failed, and the outcome of the request is unknown. Inner: the request
    /// failed as a whole.
    ///
    /// # Panics
    /// When the response is invalid.
    pub fn try_call<R: Request>(
        &mut self,
        request: &R,
    ) -> io::Result<Result<R::Response, Refused>> {
        let correlation = self.try_send(request)?;
        self.read_response::<R>(correlation)
    }

    /// Waits for the response to a request that was sent earlier.
    ///
    /// # Errors
    /// As [`Self::try_call`].
    ///
    /// # Panics
    /// When the response is invalid or belongs to another request.
    pub fn read_response<R: Request>(
        &mut self,
        correlation: CorrelationId,
    ) -> io::Result<Result<R::Response, Refused>> {
        let (header, body) = self.receive()?;
        assert_eq!(header.0, correlation, "the response is to this request");
        Ok(read::<R>(header.1, body))
    }

    /// Waits for the response to any of several requests that were sent earlier.
    ///
    /// # Panics
    /// When the connection fails, or the response is invalid.
    pub fn any_response<R: Request>(&mut self) -> Result<R::Response, Refused> {
        let (header, body) = self.receive().expect("the broker answers");
        read::<R>(header.1, body)
    }

    /// Sends a request without waiting.
    ///
    /// # Panics
    /// When the socket fails.
    pub fn send<R: Request>(&mut self, request: &R) -> CorrelationId {
        self.try_send(request).expect("the broker reads")
    }

    fn try_send<R: Request>(&mut self, request: &R) -> io::Result<CorrelationId> {
        let correlation = CorrelationId::new(self.next);
        self.next += 1;
        for slice in encode_request(request, newest::<R>(), correlation) {
            self.write_all(&slice)?;
        }
        Ok(correlation)
    }

    /// Appends batches and waits for the acknowledgement: the base offset, or the partition's error.
    ///
    /// # Errors
    /// The connection failed. The batches may have been appended.
    ///
    /// # Panics
    /// When the request as a whole is refused.
    pub fn produce(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        acks: Acks,
        records: Bytes,
    ) -> io::Result<Result<Offset, Refused>> {
        let request = produce_request(topic_id, partition, acks, records);
        let mut response = match self.try_call(&request)? {
            Ok(response) => response,
            Err(refused) => return Ok(Err(refused)),
        };
        let result = response.topics[0].partitions.remove(0);
        let (code, message) = (result.error, result.message.unwrap_or_default());
        let offset = result.base_offset.filter(|_| code == ErrorCode::None);
        Ok(offset.ok_or(Refused { code, message }))
    }

    /// Like [`Self::produce`], for batches that must be accepted.
    ///
    /// # Panics
    /// When they are not.
    #[track_caller]
    pub fn append(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        acks: Acks,
        records: Bytes,
    ) -> Offset {
        let response = self.produce(topic_id, partition, acks, records);
        response.expect("the broker answers").expect("it accepts")
    }

    /// Appends a batch with one value to the first partition, with `acks=all`.
    #[track_caller]
    pub fn append_value(&mut self, topic_id: TopicId, value: &[u8]) -> Offset {
        self.append(topic_id, PartitionId::ZERO, Acks::All, batch_of([value]))
    }

    /// Like [`Self::append_value`], for any partition, and for a batch that may be refused.
    ///
    /// # Errors
    /// The error of the partition or of the request.
    pub fn offer(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        value: &[u8],
    ) -> Result<Offset, Refused> {
        let response = self.produce(topic_id, partition, Acks::All, batch_of([value]));
        response.expect("the broker answers")
    }

    /// Fetches the available batches from `offset` on. Returns their bytes and the high watermark.
    ///
    /// # Panics
    /// When the broker does not answer.
    pub fn fetch(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<(Bytes, Offset), Refused> {
        let request = fetch_request(topic_id, partition, offset, 0);
        let mut response = self.call(&request)?;
        let result = response.topics[0].partitions.remove(0);
        match (result.error, result.message.unwrap_or_default()) {
            (ErrorCode::None, _) => Ok((result.records, result.high_watermark)),
            (code, message) => Err(Refused { code, message }),
        }
    }

    /// Sends a fetch that waits for the first record of the partition. Does not wait for the
    /// response.
    pub fn long_poll(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        wait_ms_max: u32,
    ) -> CorrelationId {
        let request = fetch_request(topic_id, partition, Offset::ZERO, wait_ms_max);
        self.send(&request)
    }

    /// All records of a partition from `offset` to the high watermark, with offset and value.
    ///
    /// # Panics
    /// When the broker does not respond, or the records are damaged.
    pub fn read_all(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        offset: Offset,
    ) -> Vec<(Offset, Vec<u8>)> {
        let mut position = offset;
        let mut found = Vec::new();
        loop {
            let (bytes, high_watermark) = self.fetch_when_served(topic_id, partition, position);
            for batch in Batches::new(&bytes) {
                let (header, batch) = batch.expect("whole batches");
                verify_batch(batch).expect("batches verify");
                for record in records_ref(batch).expect("uncompressed batches") {
                    let record = record.expect("records decode");
                    if record.offset >= position {
                        found.push((record.offset, record.value.unwrap_or_default().to_vec()));
                    }
                }
                position = header.next_offset();
            }
            if position >= high_watermark {
                return found;
            }
            assert!(!bytes.is_empty(), "there is more below the high watermark");
        }
    }

    /// The values of the first partition, which must be text.
    pub fn read_texts(&mut self, topic_id: TopicId) -> Vec<String> {
        let records = self.read_all(topic_id, PartitionId::ZERO, Offset::ZERO);
        let text = |(_, value)| String::from_utf8(value).expect("text");
        records.into_iter().map(text).collect()
    }

    /// Like [`Self::fetch`], with retries while the partition is not available.
    fn fetch_when_served(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        offset: Offset,
    ) -> (Bytes, Offset) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.fetch(topic_id, partition, offset) {
                Ok(found) => return found,
                Err(refused) if refused.code.is_retriable() && Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                Err(refused) => panic!("the partition cannot be read: {refused:?}"),
            }
        }
    }

    /// Receives one response: correlation id and error, and the rest.
    ///
    /// # Errors
    /// Those of the socket, including a closed connection.
    pub fn receive(&mut self) -> io::Result<((CorrelationId, ErrorCode), Decoder)> {
        let mut length = [0; 4];
        self.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.read_exact(&mut frame)?;
        let mut input = Decoder::new(Bytes::from(frame));
        let header = decode_response_header(&mut input)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(((header.correlation, header.error), input))
    }

    /// Waits until the broker closes the connection. Returns the bytes that it sent before.
    ///
    /// # Panics
    /// When it does not within the time limit.
    pub fn until_closed(&mut self) -> Vec<u8> {
        let mut said = Vec::new();
        match self.read_to_end(&mut said) {
            Ok(_) => said,
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => said,
            Err(error) => panic!("the broker did not close the connection: {error}"),
        }
    }

    /// Creates a topic and returns its id.
    ///
    /// # Panics
    /// When the broker refuses it.
    pub fn create_topic(&mut self, name: &str, partitions: u32) -> TopicId {
        self.create_topic_with(name, partitions, &[])
    }

    /// Creates a topic with settings and returns its id.
    ///
    /// # Panics
    /// When the broker refuses it.
    pub fn create_topic_with(
        &mut self,
        name: &str,
        partitions: u32,
        configs: &[(&str, &str)],
    ) -> TopicId {
        let request = create_request(name, partitions, Some(1), configs);
        let response = self.call(&request).expect("the broker creates topics");
        let result = &response.topics[0];
        assert_eq!(result.error, ErrorCode::None, "{:?}", result.message);
        result.topic_id.expect("a created topic has an id")
    }

    /// The cluster, including its fenced brokers.
    ///
    /// # Panics
    /// When the broker refuses to tell.
    pub fn describe_cluster(&mut self) -> DescribeClusterResponse {
        let include_fenced = true;
        let described = self.call(&DescribeClusterRequest { include_fenced });
        described.expect("the broker describes its cluster")
    }

    /// Sends a metadata request, to check that the broker serves clients.
    ///
    /// # Panics
    /// When the broker does not answer.
    pub fn assert_served(&mut self) {
        self.call(&NO_TOPICS).expect("the broker serves");
    }

    /// Sends a metadata request, and accepts up to `others` earlier responses before its own.
    ///
    /// # Panics
    /// When it is not answered.
    pub fn assert_answered_after(&mut self, others: usize) {
        self.next = u32::MAX / 2;
        let sent_id = self.send(&NO_TOPICS);
        for _ in 0..=others {
            let ((correlation, _), _) = self.receive().expect("the broker answers");
            if correlation == sent_id {
                return;
            }
        }
        panic!("the broker has answered everything else");
    }
}

impl Read for RawClient {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.stream.read(bytes);
        };
        match Stream::new(&mut **tls, &mut self.stream).read(bytes) {
            // The broker closes connections without waiting for the end of TLS.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            read => read,
        }
    }
}

/// Sends bytes as they are, through TLS if the connection has it.
impl Write for RawClient {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.stream.write(bytes);
        };
        let mut stream = Stream::new(&mut **tls, &mut self.stream);
        let written = stream.write(bytes)?;
        // `write` hides the errors of the socket.
        stream.flush()?;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The bytes of a request with the correlation id 1, to be sent at once or in parts.
#[must_use]
pub fn frame_of<R: Request>(request: &R) -> Vec<u8> {
    numbered_frame(request, 1)
}

/// As [`frame_of`], with another correlation id.
#[must_use]
pub fn numbered_frame<R: Request>(request: &R, correlation: u32) -> Vec<u8> {
    encode_request(request, newest::<R>(), CorrelationId::new(correlation)).concat()
}

fn tcp_socket(address: SocketAddr) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    Socket::new(domain, Type::STREAM, Some(Protocol::TCP))
}

/// The Hello of a client, or of a broker.
#[must_use]
pub fn hello(node_id: Option<NodeId>, cluster_id: Option<ClusterId>) -> HelloRequest {
    HelloRequest {
        node_id,
        magic: HELLO_MAGIC,
        client_name: "raw test client".to_owned(),
        client_version: "0".to_owned(),
        cluster_id,
    }
}

/// A batch with these values and the current time of this machine.
pub fn batch_of<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> Bytes {
    let now = highwater_client::moment::now();
    let mut builder = BatchBuilder::new(Compression::None, None);
    for value in values {
        builder.push(now, None, Some(value), &[]);
    }
    builder.build()
}

/// A request of version 1 with the correlation id 77, whose body need not be valid.
#[must_use]
pub fn bare_frame(api: u16, body: &[u8]) -> Vec<u8> {
    let length = (8 + body.len() as u32).to_be_bytes();
    [&length[..], &api.to_be_bytes(), &[0, 1, 0, 0, 0, 77], body].concat()
}

/// The stamp of an idempotent producer.
#[must_use]
pub fn stamp_of(id: ProducerId, epoch: u16, sequence: u32) -> ProducerStamp {
    ProducerStamp {
        id,
        epoch: ProducerEpoch::new(epoch),
        base_sequence: Some(Sequence::new(sequence)),
    }
}
