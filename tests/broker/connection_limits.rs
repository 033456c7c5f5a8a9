//! The limits of a single connection, and the guarantee that its requests are answered.

use std::io::Write;
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_broker::EmbeddedBroker;
use highwater_client::moment;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId};
use highwater_protocol::limits::REQUEST_ELEMENTS_MAX;
use highwater_protocol::messages::{
    Acks, FetchRequest, MetadataRequest, ProducePartition, ProduceRequest,
};
use highwater_tests::raw::{RawClient, assert_refused, batch_of, numbered_frame};
use highwater_tests::requests;
use highwater_tests::waiting::retry;

use crate::embedded::{connected, with_topic};

const ZERO: PartitionId = PartitionId::ZERO;

fn produce_request(topic_id: TopicId, acks: Acks, copies: usize, value: &[u8]) -> ProduceRequest {
    let mut request = requests::produce_request(topic_id, ZERO, acks, batch_of([value]));
    let partitions = &mut request.topics[0].partitions;
    *partitions = vec![partitions[0].clone(); copies];
    request
}

fn fetch_request(topic_id: TopicId, copies: usize, bytes_min: u32, bytes_max: u32) -> FetchRequest {
    let mut request = requests::fetch_request(topic_id, ZERO, Offset::ZERO, 300_000);
    (request.bytes_min, request.bytes_max) = (bytes_min, bytes_max);
    let partitions = &mut request.topics[0].partitions;
    partitions[0].bytes_max = u32::MAX;
    *partitions = vec![partitions[0].clone(); copies];
    request
}

/// Requests that arrive together are all answered without further bytes from the client. Otherwise, each round of this
/// test would wait until the connection next checks its timeouts.
#[tokio::test]
async fn pipelined_requests_are_answered_without_waiting_for_more_bytes() {
    const ROUNDS: u32 = 60;
    const PIPELINED: u32 = 700;
    let (broker, mut client) = connected().await;
    let began = Instant::now();
    for _ in 0..ROUNDS {
        let topics = Some(Vec::new());
        let request = MetadataRequest { topics };
        let frames = (0..PIPELINED).flat_map(|n| numbered_frame(&request, n));
        let frames: Vec<u8> = frames.collect();
        client.stream().write_all(&frames).unwrap();
        for n in 0..PIPELINED {
            let ((correlation, error), _) = client.receive().unwrap();
            assert_eq!((correlation.get(), error), (n, ErrorCode::None));
        }
    }
    let (took, limit) = (began.elapsed(), Duration::from_secs(u64::from(ROUNDS)));
    assert!(took < limit, "took {took:?}");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_half_closed_connection_still_gets_its_pending_response() {
    let (broker, mut client, topic) = with_topic().await;
    // The topic is `synced`, so the responses wait for the disk.
    client.send(&produce_request(topic, Acks::All, 1, b"a"));
    client.stream().shutdown(Shutdown::Write).unwrap();
    let response = client.any_response::<ProduceRequest>().unwrap();
    let result = &response.topics[0].partitions[0];
    assert_eq!(result.base_offset, Some(Offset::ZERO), "{result:?}");
    assert!(client.until_closed().is_empty());
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_topic_repeated_in_a_metadata_request_appears_once_in_the_response() {
    let (broker, mut client) = connected().await;
    client.create_topic("many", 500);
    let mut names = vec!["many".to_owned(); 100_000];
    names.push("none".to_owned());
    let topics = Some(names);
    let found = client.call(&MetadataRequest { topics }).unwrap().topics;
    let found: Vec<_> = found.iter().map(|one| (&*one.name, one.error)).collect();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(found, [("many", ErrorCode::None), ("none", unknown)]);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_request_of_too_many_elements_is_refused_and_the_connection_lives() {
    let (broker, mut client) = connected().await;
    let topics = Some(vec![String::new(); REQUEST_ELEMENTS_MAX + 1]);
    let response = client.call(&MetadataRequest { topics });
    let message = assert_refused(response, ErrorCode::MalformedRequest);
    let limit = format!("{REQUEST_ELEMENTS_MAX} array elements");
    assert!(message.contains(&limit), "{message}");
    client.assert_served();
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_large_frame_before_the_handshake_is_rejected() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let mut client = RawClient::connect(broker.address()).unwrap();
    let length = (1u32 << 20).to_be_bytes();
    client.stream().write_all(&length).unwrap();
    let ((_, error), _) = client.receive().unwrap();
    assert_eq!(error, ErrorCode::FrameTooLarge);
    client.until_closed();
    broker.shutdown().await.unwrap();
}

/// Clients cannot connect to `0.0.0.0`, so the metadata must contain the address at which the client reached the
/// broker.
#[tokio::test]
async fn a_wildcard_listener_advertises_the_address_that_the_client_connected_to() {
    let broker = EmbeddedBroker::start_with(|config| {
        config.listen = "0.0.0.0:0".to_owned();
        config.security.mode = Some(highwater_config::SecurityMode::Off);
    });
    let broker = broker.await.unwrap();
    let port = broker.address().port();
    for host in [Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 0, 2)] {
        let mut client = RawClient::hello(SocketAddr::from((host, port)));
        let metadata = client.call(&MetadataRequest { topics: None }).unwrap();
        let endpoint = &metadata.brokers[0];
        assert_eq!(endpoint.host, host.to_string());
        assert_eq!(endpoint.port, port);
    }
    broker.shutdown().await.unwrap();
}

/// With `durability = synced` records become readable when they are on disk, even without a waiting
/// producer.
#[tokio::test]
async fn acks_0_records_become_readable_without_waiting_for_the_background_flush() {
    let (broker, mut client) = connected().await;
    let settings = [("durability", "synced"), ("flush.max.delay", "1h")];
    let topic = client.create_topic_with("t", 1, &settings);
    client.send(&produce_request(topic, Acks::None, 1, b"a"));
    let response = client.call(&fetch_request(topic, 1, 1, 1 << 20)).unwrap();
    assert!(!response.topics[0].partitions[0].records.is_empty());
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_fetch_response_is_capped_and_does_not_wait_for_min_bytes_when_full() {
    let (broker, mut client, topic) = with_topic().await;
    let value = vec![7; 500_000];
    client.append_value(topic, &value[..]);
    // The fetch may wait for five minutes, but the client waits for only a minute.
    let request = fetch_request(topic, 1, u32::MAX, 1000);
    let response = client.call(&request).unwrap();
    assert!(!response.topics[0].partitions[0].records.is_empty());

    // The response has no capacity for another batch, although it is smaller than requested.
    for _ in 0..2 {
        client.append_value(topic, &value[..]);
    }
    let request = fetch_request(topic, 1, 1_200_000, 1_200_000);
    let response = client.call(&request).unwrap();
    let bytes = response.topics[0].partitions[0].records.len();
    assert!((1_000_000..1_200_000).contains(&bytes), "{bytes} bytes");

    // 20,000 copies of the same half MB would be 10 GB.
    let request = fetch_request(topic, 20_000, 1, u32::MAX);
    let response = client.call(&request).unwrap();
    let partitions = &response.topics[0].partitions;
    assert_eq!(partitions.len(), 20_000);
    let bytes: usize = partitions.iter().map(|p| p.records.len()).sum();
    assert!(bytes <= 65 << 20, "{bytes} bytes");
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn batches_for_a_partition_repeated_in_a_produce_request_are_appended_in_order() {
    let (broker, mut client, topic) = with_topic().await;
    let request = produce_request(topic, Acks::All, 1000, b"a");
    let results = client.call(&request).unwrap().topics.remove(0).partitions;
    let offsets = results.iter().map(|one| one.base_offset.unwrap().get());
    let offsets: Vec<u64> = offsets.collect();
    assert_eq!(offsets, (0..1000).collect::<Vec<_>>());
    broker.shutdown().await.unwrap();
}

async fn with_memory_for_one_frame(bytes: usize) -> EmbeddedBroker {
    let broker = EmbeddedBroker::start_with(|config| {
        config.network.frame_bytes_max = bytes as u32;
        config.network.connection_in_flight_bytes_max = bytes as u64;
        config.network.in_flight_bytes_max = Some(bytes as u64);
    });
    broker.await.unwrap()
}

/// Many incomplete frames that together exceed the broker's budget must all get through.
#[tokio::test]
async fn partial_frames_that_together_exceed_the_memory_budget_do_not_deadlock() {
    const FRAME: usize = 4 << 20;
    let broker = with_memory_for_one_frame(FRAME).await;
    let mut clients: Vec<_> = (0..8).map(|_| RawClient::hello(broker.address())).collect();
    let mut frame = numbered_frame(&MetadataRequest { topics: None }, 1);
    frame.resize(4 + FRAME, 0);
    frame[..4].copy_from_slice(&(FRAME as u32).to_be_bytes());
    let (first, second) = frame.split_at(FRAME / 2);
    std::thread::scope(|scope| {
        for client in &mut clients {
            let mut stream = client.stream().try_clone().unwrap();
            scope.spawn(move || {
                stream.write_all(first).unwrap();
                stream.write_all(second).unwrap();
            });
        }
        for client in &mut clients {
            let ((correlation, error), _) = client.receive().unwrap();
            assert_eq!((correlation.get(), error), (1, ErrorCode::MalformedRequest));
        }
    });
    broker.shutdown().await.unwrap();
}

/// Clients use all connections, and hundreds of further connections send nothing. Another broker must still be able to
/// connect. It may have to try again: while many older connections are being closed, new ones are closed, too.
#[tokio::test]
async fn other_brokers_can_connect_when_clients_have_reached_the_connection_limit() {
    let broker = EmbeddedBroker::start_with(|config| {
        config.network.connections_max = 4;
        config.network.connections_per_ip_max = 4;
    });
    let broker = broker.await.unwrap();
    let address = broker.address();
    let cluster = Some(broker.running().cluster_id());
    let greet = |node_id| RawClient::try_hello_as(address, node_id, cluster);
    let connect = |node_id| retry("Hello", || greet(node_id));
    let mut served: Vec<_> = (0..4).map(|_| RawClient::hello(address)).collect();
    let mut silent = Vec::new();
    let mut brokers = Vec::new();
    for _ in 0..3 {
        silent.extend((0..200).map(|_| RawClient::connect(address).unwrap()));
        brokers.push(connect(Some(NodeId::new(7))).unwrap());
    }
    assert_refused(connect(None), ErrorCode::Busy);
    for client in &mut served {
        client.assert_served();
    }
    for other in &mut brokers {
        other.describe_cluster();
    }
    broker.shutdown().await.unwrap();
}

/// Incomplete frames hold all memory. Appended records must still be acknowledged.
#[tokio::test]
async fn appends_are_acknowledged_while_partial_frames_hold_the_memory_budget() {
    const FRAME: usize = 4 << 20;
    const PIPELINED: usize = 8;
    let broker = with_memory_for_one_frame(FRAME).await;
    let mut client = RawClient::hello(broker.address());
    let topic = client.create_topic("t", 1);
    let half = vec![0; FRAME - 1000];
    let mut holders = Vec::new();
    for _ in 0..3 {
        let mut holder = RawClient::hello(broker.address());
        let stream = holder.stream();
        stream.write_all(&(FRAME as u32).to_be_bytes()).unwrap();
        let wait_timeout = Some(Duration::from_millis(300));
        stream.set_write_timeout(wait_timeout).unwrap();
        // The broker does not read the last frames, because they wait for memory.
        let _ = stream.write_all(&half);
        holders.push(holder);
    }
    let request = produce_request(topic, Acks::All, 300, b"a");
    for _ in 0..PIPELINED {
        client.send(&request);
    }
    for _ in 0..PIPELINED {
        let response = client.any_response::<ProduceRequest>().unwrap();
        let results = &response.topics[0].partitions;
        assert_eq!(results.len(), 300);
        assert!(results.iter().all(|result| result.error == ErrorCode::None));
    }
    broker.shutdown().await.unwrap();
}

/// A client with a hundred consumers on one connection. The broker must not answer any of them at once without records,
/// because they would ask again at once.
#[tokio::test]
async fn fetches_beyond_the_per_connection_long_poll_limit_still_wait_before_returning() {
    let (broker, mut client, topic) = with_topic().await;
    let began = Instant::now();
    for _ in 0..100 {
        client.send(&fetch_request(topic, 1, 1, 1000));
    }
    // These polls are not woken by new records.
    for _ in 0..36 {
        let ((_, error), _) = client.receive().unwrap();
        assert_eq!(error, ErrorCode::None);
        assert!(began.elapsed() >= Duration::from_millis(100));
    }
    RawClient::hello(broker.address()).append_value(topic, b"a".as_slice());
    for _ in 0..64 {
        let ((_, error), _) = client.receive().unwrap();
        assert_eq!(error, ErrorCode::None);
    }
    broker.shutdown().await.unwrap();
}

/// A kilobyte can decompress to many megabytes, and the network thread that verifies it serves nobody else meanwhile.
#[tokio::test]
async fn the_total_decompressed_size_of_a_produce_request_is_limited() {
    let (broker, mut client) = connected().await;
    let topic_id = client.create_topic_with("t", 2, &[("verify.compressed.batches", "on")]);
    let zeros = vec![0; 20 << 20];
    let mut builder = BatchBuilder::new(Compression::Zstd, None);
    builder.push(moment::now(), None, Some(&zeros), &[]);
    let bomb = builder.build();
    let mut produce = |batches: &[usize]| {
        let numbered = (0..).zip(batches);
        let partitions = numbered.map(|(number, batches)| ProducePartition {
            partition: PartitionId::new(number),
            leader_epoch: None,
            records: bomb.repeat(*batches).into(),
        });
        let mut request = requests::produce_request(topic_id, ZERO, Acks::All, Bytes::new());
        request.topics[0].partitions = partitions.collect();
        let response = client.call(&request).unwrap();
        let results = response.topics[0].partitions.iter();
        results.map(|result| result.error).collect::<Vec<_>>()
    };
    assert_eq!(produce(&[1]), [ErrorCode::None]);
    assert_eq!(produce(&[100]), [ErrorCode::BatchTooLarge]);
    // The second one is accepted when it is sent again.
    assert_eq!(produce(&[1, 1]), [ErrorCode::None, ErrorCode::Busy]);
    broker.shutdown().await.unwrap();
}
