//! Connections: the handshake, what closes them, and reconnecting.

use std::time::Duration;

use futures_util::FutureExt;
use highwater_client::{
    Backoff, Client, ClientBuilder, ConnectError, ConsumeError, ProducerRecord, Start, Until,
};
use highwater_protocol::api::Api;
use highwater_transport::free_loopback_addresses;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::consuming::{SESSION, filled};
use crate::support::{
    BrokerAction, FakeBroker, assert_matches, build_reader, connect, eventually, fails, on_thread,
    quick, record, send, send_error, soon, start, succeeds,
};

/// Listens on a free port, which no other test takes once it is closed. Also returns the address.
async fn listen() -> (TcpListener, String) {
    let own = free_loopback_addresses(1).unwrap()[0].ip();
    let listener = TcpListener::bind((own, 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Listens, and responds to every connection with these bytes.
async fn foreign_service(response: &'static [u8]) -> String {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut request = [0; 64];
                let _ = socket.read(&mut request).await;
                let _ = socket.write_all(response).await;
            });
        }
    });
    address
}

#[tokio::test]
async fn connect_fails_permanently_if_the_server_is_not_a_highwater_broker() {
    for response in [
        &b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"[..],
        b"\0\0\0\x04abcd",
        b"\0\0\0\x06\0\0\0\0\0\0",
        b"\xff\xff\xff\xff",
    ] {
        let error = fails(Client::connect(foreign_service(response).await)).await;
        let is_foreign = matches!(error, ConnectError::NotHighwater { .. });
        assert!(is_foreign, "{response:?}: {error:?}");
        assert!(!error.is_retriable());
    }
}

#[tokio::test]
async fn a_disconnect_during_the_handshake_is_a_retriable_error() {
    for response in [&b""[..], b"\0"] {
        let error = fails(Client::connect(foreign_service(response).await)).await;
        let is_io = matches!(error, ConnectError::Io { .. });
        assert!(is_io, "{response:?}: {error:?}");
        assert!(error.is_retriable());
    }
}

#[tokio::test]
async fn connect_times_out_if_the_server_never_responds() {
    let (_listener, address) = listen().await;
    let builder = Client::builder().connect_timeout(Duration::from_millis(50));
    let error = fails(builder.seed(address).connect()).await;
    assert_matches!(error, ConnectError::TimedOut { .. });
    assert!(error.is_retriable());
}

#[tokio::test]
async fn a_refused_connection_is_a_retriable_error_that_names_the_address() {
    let (listener, address) = listen().await;
    drop(listener);
    let error = soon(Client::connect(&address)).await.unwrap_err();
    assert_matches!(error, ConnectError::Io { .. });
    assert!(error.to_string().contains(&address), "{error}");
    assert!(error.is_retriable());
}

#[tokio::test]
async fn bad_addresses_are_refused_before_connecting() {
    for bad in ["", "7171", ":7171", "host:", "host:port", "host:70000"] {
        let error = soon(Client::connect(bad)).await.unwrap_err();
        let is_invalid = matches!(error, ConnectError::InvalidAddress { .. });
        assert!(is_invalid, "{bad}: {error}");
    }
    let error = soon(Client::builder().connect()).await.unwrap_err();
    assert!(matches!(error, ConnectError::NoSeeds));
}

#[tokio::test]
async fn connect_succeeds_if_one_seed_is_reachable() {
    let broker = FakeBroker::start().await;
    let (listener, gone) = listen().await;
    drop(listener);
    succeeds(Client::builder().seeds([gone, broker.address()]).connect()).await;
}

#[tokio::test]
async fn connect_fails_if_the_cluster_id_is_not_the_expected_one() {
    let broker = FakeBroker::start().await;
    let client = connect(&broker).await;
    succeeds(quick(&broker).expect_cluster(client.cluster_id()).connect()).await;
    let other = highwater_client::ClusterId::random();
    let error = fails(quick(&broker).expect_cluster(other).connect()).await;
    assert_matches!(error, ConnectError::WrongCluster { .. });
}

#[tokio::test]
async fn an_api_that_the_broker_lacks_fails_with_unsupported_version() {
    let broker = FakeBroker::with_topic(1).await;
    broker.drop_api(Api::Produce);
    let client = connect(&broker).await;
    let producer = client.producer().build();
    let error = send_error(&producer, record("x")).await;
    assert_eq!(error.code(), "UnsupportedVersion", "{error}");
    assert!(!error.is_retriable() && !error.may_have_committed());
    assert_eq!(producer.buffered_bytes(), 0);
}

#[tokio::test]
async fn requests_share_one_connection_and_responses_may_arrive_out_of_order() {
    let (broker, client) = start(1).await;
    broker.topic("u", 1);
    let held = broker.hold_first_produce();
    let producer = client.producer().build();
    let slow = producer.enqueue(record("x")).await.unwrap();
    eventually("it is there", || broker.produce_calls() == 1).await;
    // A long poll and a produce request without a response are pending. Later requests must overtake them.
    let mut reader = build_reader(client.reader("u").fetch_wait(Duration::from_secs(60))).await;
    for _ in 0..10 {
        send(&producer, ProducerRecord::new("u", "y")).await;
    }
    assert!(soon(reader.next()).await.unwrap().is_some());
    held.send(()).unwrap();
    soon(slow).await.unwrap();
    assert_eq!(broker.connections(), 1);
}

#[tokio::test]
async fn the_client_reconnects_and_retries_after_a_request_timeout() {
    let broker = FakeBroker::with_topic(1).await;
    broker.on_first_produces(vec![BrokerAction::AppendAndForget]);
    let builder = quick(&broker).request_timeout(Duration::from_millis(500));
    let client = succeeds(builder.connect()).await;
    let producer = client.producer().build();
    send(&producer, record("x")).await;
    assert_eq!(broker.connections(), 2);
    assert_eq!(broker.produce_calls(), 2);
    assert_eq!(broker.values(0), ["x"], "the second attempt is recognized");
}

#[tokio::test]
async fn dropping_the_client_ends_its_connection_tasks() {
    let broker = FakeBroker::start().await;
    drop(connect(&broker).await);
    // Its tasks must end. Otherwise they would stay in a current-thread runtime forever.
    let metrics = tokio::runtime::Handle::current().metrics();
    let have_ended = || metrics.num_alive_tasks() <= 1;
    eventually("only the broker's tasks are left", have_ended).await;
}

#[tokio::test]
async fn connecting_outside_of_a_runtime_is_an_error() {
    let broker = FakeBroker::start().await;
    let builder = quick(&broker);
    let errors = on_thread(move || {
        let lazily = builder.clone().connect_lazily();
        let at_once = builder.connect().now_or_never().unwrap();
        [lazily.unwrap_err(), at_once.unwrap_err()]
    });
    for error in errors.await {
        assert_matches!(error, ConnectError::NoRuntime);
        assert!(!error.is_retriable());
    }
}

/// Reads the first batch with a reader, and then as the first member of a group.
async fn read_and_consume(builder: ClientBuilder, group: &str) -> [Result<(), ConsumeError>; 2] {
    let client = builder.connect_lazily().unwrap();
    let reading = async {
        let mut reader = client.reader("t").until(Until::End).build().await?;
        assert!(reader.next_batch().await?.is_some());
        Ok::<(), ConsumeError>(())
    };
    let consuming = async {
        let builder = client.consumer(group).topics(["t"]);
        let mut consumer = builder.start(Start::Beginning).build().await?;
        assert!(consumer.next_batch().await?.is_some());
        consumer.close(SESSION).await
    };
    [soon(reading).await, soon(consuming).await]
}

#[tokio::test]
async fn a_client_works_with_the_longest_time_limits_and_with_any_backoff() {
    let (broker, _client) = filled(1, 10).await;
    let always = |first| Backoff { first, max: first };
    for (group, builder) in [
        ("connect", quick(&broker).connect_timeout(Duration::MAX)),
        ("request", quick(&broker).request_timeout(Duration::MAX)),
        // Its time to connect follows from the other limit.
        (
            "derived",
            Client::builder()
                .seed(broker.address())
                .request_timeout(Duration::MAX),
        ),
        ("no-pause", quick(&broker).backoff(always(Duration::ZERO))),
        ("no-retry", quick(&broker).backoff(always(Duration::MAX))),
    ] {
        for result in read_and_consume(builder, group).await {
            assert!(result.is_ok(), "{group}: {result:?}");
        }
    }
}

/// A response may arrive before the timer's next tick, so the calls can also succeed.
#[tokio::test]
async fn time_limits_of_zero_lead_to_retriable_errors_and_not_to_hangs() {
    let (broker, _client) = filled(1, 10).await;
    let impatient = || quick(&broker).request_timeout(Duration::from_millis(200));
    for (group, builder) in [
        ("connect", impatient().connect_timeout(Duration::ZERO)),
        ("request", impatient().request_timeout(Duration::ZERO)),
    ] {
        let results = read_and_consume(builder, group).await;
        for error in results.into_iter().filter_map(Result::err) {
            assert!(error.is_retriable(), "{group}: {error}");
        }
    }
}
