//! Tests of a connection over real sockets. Each test plays the broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::api::Api;
use highwater_protocol::codec::{Decoder, Wire};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    RequestHeader, decode_request_header, encode_error_response, encode_response,
};
use highwater_protocol::ids::{ClusterId, CorrelationId, NodeId, PartitionId, TopicId};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::{
    Acks, ApiRange, HelloResponse, ProducePartition, ProduceRequest, ProduceTopic,
    RaftProbeRequest, RaftProbeResponse,
};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::receiver::Receiver;
use crate::{Connection, Dialer, RequestError};

/// Time limit of all waits.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const SILENCE_MAX: Duration = Duration::from_secs(6);
const BROKER: NodeId = NodeId::new(7);
/// Requests in flight that the broker allows.
const REQUESTS_MAX: u32 = 2;

const QUESTION: RaftProbeRequest = RaftProbeRequest {
    target: BROKER,
    from: NodeId::new(1),
};

/// The broker's end of a connection.
struct Broker {
    stream: TcpStream,
    receiver: Receiver,
}

impl Broker {
    async fn request(&mut self) -> (RequestHeader, Decoder) {
        let frame = self.receiver.next_frame(&mut self.stream, |_| ()).await;
        let mut input = Decoder::new(frame.expect("a request"));
        let header = decode_request_header(&mut input).expect("a header");
        (header, input)
    }

    async fn send(&mut self, frame: Vec<Bytes>) {
        for slice in frame {
            self.stream.write_all(&slice).await.expect("it is open");
        }
    }

    async fn respond<B: Wire>(&mut self, header: RequestHeader, body: &B) {
        let frame = encode_response(body, header.version, header.correlation);
        self.send(frame).await;
    }
}

fn dialer() -> Dialer {
    Dialer {
        credentials: None,
        name: "test".into(),
        node_id: None,
        cluster_id: None,
        connect_timeout: WAIT_TIMEOUT,
        frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
        silence_max: SILENCE_MAX,
        on_silence: None,
        spins: true,
        tls: None,
    }
}

/// Both ends of a connection after Hello.
async fn connect(dialer: &Dialer) -> (Arc<Connection>, Broker) {
    connect_offering(dialer, Api::ALL).await
}

async fn connect_offering(dialer: &Dialer, apis: &[Api]) -> (Arc<Connection>, Broker) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
    let address = Arc::from(listener.local_addr().expect("bound").to_string());
    let accepting = async {
        let (stream, _) = listener.accept().await.expect("a connection");
        let receiver = Receiver::new(FRAME_BYTES_MAX_DEFAULT as usize);
        let mut broker = Broker { stream, receiver };
        let (header, _) = broker.request().await;
        assert_eq!(header.api, Api::Hello.code());
        let apis = apis.iter().map(|api| ApiRange {
            api: api.code(),
            version_min: api.versions().0.0,
            version_max: api.versions().1.0,
        });
        let hello = HelloResponse {
            cluster_id: ClusterId::random(),
            node_id: BROKER,
            broker_version: "test".to_owned(),
            apis: apis.collect(),
            frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
            in_flight_bytes_max: FRAME_BYTES_MAX_DEFAULT,
            in_flight_requests_max: REQUESTS_MAX,
            auth_mechanisms: Vec::new(),
        };
        broker.respond(header, &hello).await;
        broker
    };
    let (connection, broker) = tokio::join!(dialer.open(&address), accepting);
    (Arc::new(connection.expect("a connection")), broker)
}

fn ask(connection: &Arc<Connection>) -> JoinHandle<Result<RaftProbeResponse, RequestError>> {
    let connection = Arc::clone(connection);
    tokio::spawn(async move { connection.call(&QUESTION, WAIT_TIMEOUT).await })
}

#[tokio::test]
async fn a_request_is_not_sent_to_a_broker_that_lacks_its_api() {
    let (connection, _broker) = connect_offering(&dialer(), &[Api::Hello]).await;
    let error = ask(&connection).await.unwrap().unwrap_err();
    assert!(error.has_no_common_version(), "{error}");
    assert!(!error.is_retriable() && !error.may_have_committed());
}

#[tokio::test]
async fn a_request_waits_while_the_in_flight_limit_of_the_broker_is_reached() {
    let (connection, mut broker) = connect(&dialer()).await;
    let _answered = ask(&connection);
    let (first, _) = broker.request().await;
    let gone = ask(&connection);
    broker.request().await;
    // Its request is still in flight.
    gone.abort();
    assert!(gone.await.is_err());

    let error = connection.call(&QUESTION, Duration::from_millis(10)).await;
    let error = error.expect_err("there is no capacity");
    assert_eq!(error.code(), "NotSent", "{error}");
    assert!(!error.may_have_committed());

    let waiting = ask(&connection);
    let term = 5;
    let response = RaftProbeResponse {
        term,
        leader: None,
        last: None,
        unproven_ms: None,
        required: None,
    };
    broker.respond(first, &response).await;
    let (next, _) = broker.request().await;
    broker.respond(next, &response).await;
    let reply = waiting.await.expect("no panic");
    assert_eq!(reply.expect("a response").term, term);
}

#[tokio::test]
async fn a_connection_closes_if_the_broker_responds_to_neither_a_request_nor_a_liveness_probe() {
    let reports = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reports);
    let mut dialer = dialer();
    dialer.on_silence = Some(Arc::new(move |node| {
        assert_eq!(node, BROKER);
        counter.fetch_add(1, Ordering::SeqCst);
    }));
    let (connection, mut broker) = connect(&dialer).await;
    tokio::time::pause();
    let began = Instant::now();
    let call = ask(&connection);
    let (requested, _) = broker.request().await;
    assert_eq!(requested.api, Api::RaftProbe.code());
    let (requested, _) = broker.request().await;
    assert_eq!(requested.api, Api::Metadata.code());
    assert_eq!(connection.silent_since(), None);

    let error = call.await.expect("no panic").expect_err("nobody answers");
    let is_lost = matches!(error, RequestError::ConnectionLost { sent: true, .. });
    assert!(is_lost, "{error}");
    let took = began.elapsed();
    assert!(took >= SILENCE_MAX - Duration::from_millis(200), "{took:?}");
    assert!(took < SILENCE_MAX + Duration::from_secs(1), "{took:?}");
    assert_eq!(reports.load(Ordering::SeqCst), 1);
    assert!(!connection.is_live());
}

#[tokio::test]
async fn a_connection_counts_as_alive_while_sending_a_large_request_makes_progress() {
    let (connection, mut broker) = connect(&dialer()).await;
    let records = Bytes::from(vec![7; 48 << 20]);
    let large = ProduceRequest {
        transactional_id: None,
        acks: Acks::All,
        timeout_ms: 1000,
        topics: vec![ProduceTopic {
            topic_id: TopicId::random(),
            partitions: vec![ProducePartition {
                partition: PartitionId::new(0),
                leader_epoch: None,
                records,
            }],
        }],
    };
    let before = connection.last_sign_of_life();
    let sent = connection.submit(&large, WAIT_TIMEOUT, Box::new(|_| {}));
    assert!(sent.is_ok());
    assert_eq!(connection.last_sign_of_life(), before, "the socket is full");
    broker.request().await;
    assert!(connection.last_sign_of_life() > before);
}

#[tokio::test]
async fn an_error_response_with_correlation_id_zero_fails_pending_and_later_requests() {
    let (connection, mut broker) = connect(&dialer()).await;
    let call = ask(&connection);
    broker.request().await;
    let complaint =
        encode_error_response(ErrorCode::FrameTooLarge, "too long", CorrelationId::ZERO);
    broker.send(complaint).await;
    let error = call.await.expect("no panic").expect_err("no response");
    assert!(error.may_have_committed());
    assert!(error.to_string().contains("too long"), "{error}");
    let error = connection.call(&QUESTION, WAIT_TIMEOUT).await;
    let error = error.expect_err("it has ended");
    assert!(!error.may_have_committed());
    assert!(error.to_string().contains("too long"), "{error}");
}
