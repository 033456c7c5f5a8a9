use std::future::ready;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::SecurityMode;
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{RequestHeader, decode_body, encode_error_response};
use highwater_protocol::ids::{
    DirectoryId, IncarnationId, PartitionId, ProducerEpoch, ProducerId, QuorumGeneration,
};
use highwater_protocol::messages::{
    DiscoverResponse, Listener, ProducerIdentity, RaftProbeRequest, RaftProbeResponse,
    VerifyTransactionRequest, WriteMarkersRequest, WriteMarkersResponse,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_quorum::{Applied, Connections as _};
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore};

use super::test_broker::{Handling, TestBroker, response_frame};
use super::*;
use crate::access::tests::eventually;
use crate::cluster::addresses::Addresses;

const ME: NodeId = NodeId::new(1);
const OTHER: NodeId = NodeId::new(2);
/// A test that waits longer has failed.
const TIME_LIMIT: Duration = Duration::from_secs(60);

fn probe(number: u32) -> RaftProbeRequest {
    RaftProbeRequest {
        target: OTHER,
        from: NodeId::new(number),
    }
}

/// Returns the id of the sender as the term.
fn echo(request: &RaftProbeRequest) -> RaftProbeResponse {
    RaftProbeResponse {
        term: request.from.get().into(),
        leader: None,
        last: None,
        unproven_ms: None,
        required: None,
    }
}

/// The handler that answers every probe at once.
fn echo_probes(header: RequestHeader, input: Decoder) -> Handling {
    Box::pin(async move {
        let request = decode_body(input, header.version).expect("a probe");
        response_frame(header, &echo(&request))
    })
}

async fn echoing(cluster: ClusterId) -> TestBroker {
    TestBroker::start(OTHER, cluster, echo_probes).await
}

async fn send_probe(peers: &Peers, number: u32) -> Result<RaftProbeResponse, RequestError> {
    peers.call(OTHER, &probe(number), TIME_LIMIT).await
}

/// The error of a probe that must fail.
async fn failure(peers: &Peers, number: u32) -> RequestError {
    let response = send_probe(peers, number).await;
    response.expect_err("the probe fails")
}

/// Sends a probe, which must get its own response.
async fn assert_echoed(peers: &Peers, number: u32) {
    let response = send_probe(peers, number).await;
    assert_eq!(response.expect("a response").term, u64::from(number));
}

#[track_caller]
fn assert_lost(error: &RequestError) {
    let is_lost = matches!(error, RequestError::ConnectionLost { .. });
    assert!(is_lost, "{error}");
}

#[track_caller]
fn assert_unreachable(error: &RequestError) {
    let is_unreachable = matches!(error, RequestError::Connect(ConnectError::Io { .. }));
    assert!(is_unreachable, "{error}");
}

fn peers_with(cluster: ClusterId, book: AddressBook) -> Arc<Peers> {
    Peers::new(ME, cluster, book, Dialing::default(), Handle::current())
}

fn peers_at(cluster: ClusterId, address: std::net::SocketAddr) -> Arc<Peers> {
    let book = move |node: NodeId| (node == OTHER).then(|| address.to_string());
    peers_with(cluster, Arc::new(book))
}

/// A broker of a new cluster with this handler, and the connections to it.
async fn pair(
    handler: impl Fn(RequestHeader, Decoder) -> Handling + Send + Sync + 'static,
) -> (TestBroker, Arc<Peers>) {
    let cluster = ClusterId::random();
    let broker = TestBroker::start(OTHER, cluster, handler).await;
    let peers = peers_at(cluster, broker.address);
    (broker, peers)
}

#[tokio::test]
async fn raft_messages_go_only_to_the_data_directory_that_the_metadata_has_for_a_node() {
    let (cluster, own) = (ClusterId::random(), DirectoryId::random());
    let broker = TestBroker::start(OTHER, cluster, move |header, _| {
        let found = DiscoverResponse {
            incarnation: IncarnationId::random(),
            directory: own,
            cluster_id: Some(cluster),
            node_id: Some(OTHER),
            controller: None,
            quorum: QuorumGeneration::ZERO,
        };
        Box::pin(ready(response_frame(header, &found)))
    })
    .await;
    let applied_with = |directory| {
        let mut image = ClusterImage::default();
        let joined = MetadataRecord::NodeJoined {
            node_id: OTHER,
            directory,
            listeners: vec![Listener::for_clients("unused", 1)],
            metadata_versions: MetadataVersions::KNOWN,
        };
        image.apply(&joined).unwrap();
        let image = Arc::new(image);
        Arc::new(Applied { index: 1, image })
    };
    let (metadata, applied) = watch::channel(applied_with(own));
    let addresses = Addresses::new(SecurityMode::Off);
    addresses.follow(&Handle::current(), applied);
    let dialing = Dialing {
        addresses: Some(addresses),
        ..Dialing::default()
    };
    let address = broker.address.to_string();
    let book = Arc::new(move |_| Some(address.clone()));
    let peers = Peers::new(ME, cluster, book, dialing, Handle::current());
    peers.to(OTHER, TIME_LIMIT).await.unwrap();

    metadata.send_replace(applied_with(DirectoryId::random()));
    let refused = peers.to(OTHER, TIME_LIMIT).await.unwrap_err();
    assert!(refused.to_string().contains(&own.to_string()), "{refused}");
    // A broker with old metadata must still reach the controller, or it could never register a new address.
    let for_others = peers.connection(OTHER, Api::RegisterBroker, TIME_LIMIT);
    for_others.await.unwrap();
}

#[tokio::test]
async fn out_of_order_responses_on_one_connection_are_matched_to_their_requests() {
    let gate = Arc::new(Semaphore::new(0));
    let arrived = AtomicUsize::new(0);
    let (broker, peers) = pair(move |header, input| {
        let gate = Arc::clone(&gate);
        if arrived.fetch_add(1, Ordering::SeqCst) == 99 {
            gate.add_permits(100);
        }
        Box::pin(async move {
            let request: RaftProbeRequest = decode_body(input, header.version).expect("a probe");
            // Answer only after all requests have arrived, and the last ones first.
            gate.acquire().await.expect("open").forget();
            let micros = u64::from(100 - request.from.get()) * 100;
            tokio::time::sleep(Duration::from_micros(micros)).await;
            response_frame(header, &echo(&request))
        })
    })
    .await;
    let calls = (0..100).map(|number| assert_echoed(&peers, number));
    futures_util::future::join_all(calls).await;
    assert_eq!(broker.connections(), 1);
}

/// Requests that wait for the end of a transaction may take all places of a connection. Its markers must still get
/// through.
#[tokio::test]
async fn write_markers_is_not_blocked_by_pending_transaction_verifications() {
    /// As [`TestBroker`] says in its Hello.
    const PLACES: usize = 256;
    let waiting = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&waiting);
    let (_broker, peers) = pair(move |header, _| {
        let counter = Arc::clone(&counter);
        Box::pin(async move {
            if header.api != Api::WriteMarkers.code() {
                counter.fetch_add(1, Ordering::SeqCst);
                std::future::pending::<()>().await;
            }
            let markers = Vec::new();
            response_frame(header, &WriteMarkersResponse { markers })
        })
    })
    .await;
    let verification = VerifyTransactionRequest {
        transactional_id: "billing".to_owned(),
        identity: ProducerIdentity {
            producer_id: ProducerId::new(1),
            producer_epoch: ProducerEpoch::ZERO,
        },
        version: TransactionVersion::Two,
        is_addition: true,
        topics: Vec::new(),
    };
    let waits = (0..PLACES).map(|_| peers.call(OTHER, &verification, TIME_LIMIT));
    let markers = async {
        let are_taken = async || waiting.load(Ordering::SeqCst) == PLACES;
        eventually("all places are taken", are_taken).await;
        let request = WriteMarkersRequest {
            coordinator: PartitionId::ZERO,
            markers: Vec::new(),
            fence: None,
        };
        peers.call(OTHER, &request, TIME_LIMIT / 2).await
    };
    tokio::select! {
        _ = futures_util::future::join_all(waits) => panic!("nobody answers them"),
        written = markers => assert!(written.is_ok(), "{written:?}"),
    }
}

#[tokio::test]
async fn connecting_to_a_broker_with_the_wrong_node_or_cluster_id_fails_at_the_handshake() {
    let cluster = ClusterId::random();
    let requested = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requested);
    let count = move |_, _| -> Handling {
        counter.fetch_add(1, Ordering::SeqCst);
        Box::pin(async { None })
    };
    let wrong_node = TestBroker::start(NodeId::new(3), cluster, count.clone()).await;
    let wrong_cluster = TestBroker::start(OTHER, ClusterId::random(), count).await;
    for broker in [&wrong_node, &wrong_cluster] {
        let peers = peers_at(cluster, broker.address);
        let error = failure(&peers, 0).await;
        use ConnectError::{WrongCluster, WrongNode};
        let RequestError::Connect(WrongNode { .. } | WrongCluster { .. }) = error else {
            panic!("{error}");
        };
        assert!(!error.may_have_committed());
        assert_eq!(broker.hellos(), 1);
    }
    assert_eq!(requested.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_late_response_is_not_matched_to_another_request() {
    let release = Arc::new(Notify::new());
    let gate = Arc::clone(&release);
    let late_is_sent = Arc::new(Notify::new());
    let sent = Arc::clone(&late_is_sent);
    let (broker, peers) = pair(move |header, input| {
        let (gate, sent) = (Arc::clone(&gate), Arc::clone(&sent));
        Box::pin(async move {
            let request: RaftProbeRequest = decode_body(input, header.version).expect("a probe");
            if request.from == NodeId::new(1) {
                gate.notified().await;
                sent.notify_one();
            }
            response_frame(header, &echo(&request))
        })
    })
    .await;
    // After the first response the connection is open, however busy the machine is.
    assert!(send_probe(&peers, 7).await.is_ok());
    let short = Duration::from_millis(30);
    let error = peers.call(OTHER, &probe(1), short).await;
    let error = error.expect_err("it is not answered");
    assert!(error.is_timed_out(), "{error}");
    assert!(error.may_have_committed());
    release.notify_one();
    late_is_sent.notified().await;
    for number in 2..10 {
        assert_echoed(&peers, number).await;
    }
    assert_eq!(broker.connections(), 1);
}

#[tokio::test]
async fn a_lost_connection_fails_its_calls_and_is_opened_again() {
    let cluster = ClusterId::random();
    let requested = Arc::new(Notify::new());
    let signal = Arc::clone(&requested);
    let broker = TestBroker::start(OTHER, cluster, move |_, _| {
        signal.notify_one();
        Box::pin(async { None })
    })
    .await;
    let listener_address = broker.address;
    let peers = peers_at(cluster, listener_address);
    let calling = Arc::clone(&peers);
    let call = tokio::spawn(async move { failure(&calling, 1).await });
    requested.notified().await;
    broker.stop();
    let error = call.await.expect("no panic");
    assert_lost(&error);
    assert!(error.may_have_committed());

    let mut listener = None;
    eventually("the port is free again", async || {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("an option");
        let bound = socket.bind(listener_address);
        listener = bound.and_then(|()| socket.listen(16)).ok();
        listener.is_some()
    })
    .await;
    let again = TestBroker::on(listener.expect("bound"), OTHER, cluster, echo_probes);
    let is_connected = async || send_probe(&peers, 1).await.is_ok();
    eventually("it is connected again", is_connected).await;
    assert_eq!(again.hellos(), 1);
}

#[tokio::test]
async fn an_invalid_response_frame_closes_the_connection() {
    let garbage: [&'static [u8]; 3] = [
        // A frame of 4 GiB, a frame too short for a header, and an error about bytes that were not a request.
        &[0xff, 0xff, 0xff, 0xff, 1, 2, 3],
        &[0, 0, 0, 2, 7, 7],
        &[0, 0, 0, 8, 0, 0, 0, 0, 0, 1, 0, 0],
    ];
    for bytes in garbage {
        let frame = vec![Bytes::from_static(bytes)];
        let (_broker, peers) = pair(move |_, _| Box::pin(ready(Some(frame.clone())))).await;
        assert_lost(&failure(&peers, 1).await);
    }
}

#[tokio::test]
async fn a_malformed_response_body_fails_only_its_own_call() {
    let (broker, peers) = pair(|header, input| {
        Box::pin(async move {
            let request: RaftProbeRequest = decode_body(input, header.version).expect("a probe");
            let refuse = |code, message| encode_error_response(code, message, header.correlation);
            match request.from.get() {
                0 => response_frame(header, &77u8),
                1 => Some(refuse(ErrorCode::NodeRefused, "not this one")),
                _ => response_frame(header, &echo(&request)),
            }
        })
    })
    .await;
    let error = failure(&peers, 0).await;
    assert_eq!(error.code(), "MalformedAnswer");
    let refused = failure(&peers, 1).await;
    let RequestError::Refused { code, message } = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(code, ErrorCode::NodeRefused);
    assert_eq!(message.as_str(), "not this one");
    assert!(send_probe(&peers, 2).await.is_ok());
    assert_eq!(broker.connections(), 1);
}

#[tokio::test]
async fn calls_to_a_node_that_is_down_fail_and_reconnects_back_off() {
    let cluster = ClusterId::random();
    // The broker accepts connections, and closes each before it answers Hello.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
    let address = listener.local_addr().expect("bound");
    let attempts = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&attempts);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counter.fetch_add(1, Ordering::SeqCst);
            drop(stream);
        }
    });
    let peers = peers_at(cluster, address);
    let started = Instant::now();
    for _ in 0..2_000 {
        assert_unreachable(&failure(&peers, 1).await);
    }
    // One attempt at the start, and at most one after each pause.
    let pauses = started.elapsed().as_millis() / BACKOFF_MIN.as_millis();
    let attempts = attempts.load(Ordering::SeqCst) as u128;
    assert!(attempts <= pauses + 1, "{attempts} in {pauses} pauses");

    let error = failure(&peers_with(cluster, Arc::new(|_| None)), 1).await;
    let RequestError::Connect(ConnectError::UnknownBroker { node_id: OTHER }) = error else {
        panic!("{error}");
    };
}

#[tokio::test]
async fn calls_reconnect_to_the_new_address_when_a_peers_address_changes() {
    let cluster = ClusterId::random();
    let before = echoing(cluster).await;
    let after = echoing(cluster).await;
    let addresses = [before.address.to_string(), after.address.to_string()];
    let moved = Arc::new(AtomicU32::new(0));
    let place = Arc::clone(&moved);
    let book: AddressBook =
        Arc::new(move |_| Some(addresses[place.load(Ordering::SeqCst) as usize].clone()));
    let peers = peers_with(cluster, book);
    assert!(send_probe(&peers, 1).await.is_ok());
    assert_eq!((before.hellos(), after.hellos()), (1, 0));
    moved.store(1, Ordering::SeqCst);
    assert!(send_probe(&peers, 1).await.is_ok());
    assert_eq!((before.hellos(), after.hellos()), (1, 1));
}

#[tokio::test]
async fn a_connection_on_which_nothing_arrives_any_more_is_replaced() {
    let (broker, peers) = pair(|_, _| Box::pin(async { None })).await;
    let deadline = Instant::now() + TIME_LIMIT;
    while broker.connections() < 2 {
        assert!(Instant::now() < deadline, "it is never replaced");
        let short = Duration::from_millis(100);
        assert!(peers.call(OTHER, &probe(1), short).await.is_err());
    }
}

#[test]
fn calls_from_different_tokio_runtimes_share_one_peer_connection() {
    let io = tokio::runtime::Runtime::new().expect("a runtime");
    let (broker, peers) = io.block_on(pair(echo_probes));
    for number in 0..3 {
        let caller = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .expect("a runtime");
        caller.block_on(assert_echoed(&peers, number));
    }
    assert_eq!(broker.connections(), 1);
}

#[tokio::test]
async fn call_at_sends_one_request_to_an_address() {
    let broker = echoing(ClusterId::random()).await;
    let (dialing, address) = (Dialing::default(), broker.address.to_string());
    let response = dialing.call_at(&address, &probe(5), TIME_LIMIT).await;
    assert_eq!(response.expect("a response").term, 5);
    assert_eq!(broker.hellos(), 1);
    broker.stop();
    let is_gone = async || std::net::TcpStream::connect(broker.address).is_err();
    eventually("the listener is gone", is_gone).await;
    let response = dialing.call_at(&address, &probe(5), TIME_LIMIT).await;
    assert_unreachable(&response.expect_err("nobody is there"));
}

#[tokio::test]
async fn the_limits_of_connections_grow_with_the_session_and_election_timeouts() {
    for (sessions, elections, factor) in [(1_u32, 1_u32, 1_u32), (5, 2, 5), (2, 3, 3)] {
        let mut cluster = highwater_config::BrokerConfig::default().cluster;
        cluster.session_timeout *= sessions;
        cluster.election_timeout *= elections;
        let book: AddressBook = Arc::new(|_| None);
        let dialing = Dialing::new(None, &cluster);
        let peers = Peers::new(ME, ClusterId::random(), book, dialing, Handle::current());
        assert_eq!(peers.dialer.connect_timeout, CONNECT_TIMEOUT * factor);
        assert_eq!(peers.dialer.silence_max, SILENCE_MAX * factor);
    }
}
