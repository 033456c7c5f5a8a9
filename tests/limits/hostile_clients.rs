//! Malicious or faulty clients cause no panic and only limited memory use, and other clients are served.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_client::moment;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{decode_error_message, decode_response_header, encode_request};
use highwater_protocol::ids::{CorrelationId, Offset, PartitionId, ProducerId};
use highwater_protocol::messages::{Acks, InitProducerIdRequest, MetadataRequest};
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, set_producer};
use highwater_storage::producer::state::PRODUCERS_MAX;
use highwater_tests::broker_process::{BrokerProcess, start_connected, start_fresh};
use highwater_tests::bystander::Bystander;
use highwater_tests::http::get_blocking;
use highwater_tests::raw::{RawClient, bare_frame, batch_of, hello, stamp_of};
use highwater_tests::requests::produce_request;
use rustix::process::{Resource, getrlimit, setrlimit};

fn error_of(said: &[u8]) -> (ErrorCode, String) {
    let mut input = Decoder::new(Bytes::copy_from_slice(&said[4..]));
    let header = decode_response_header(&mut input).unwrap();
    (header.error, decode_error_message(input).unwrap())
}

#[track_caller]
fn assert_grown_less(broker: &BrokerProcess, before: u64, bytes_max: u64, what: &str) {
    let grown = broker.anonymous_bytes().saturating_sub(before);
    assert!(grown < bytes_max, "{what} cost {grown} bytes");
}

/// Sends raw bytes on a new connection, and returns the response bytes until the broker closes the connection.
fn say(address: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut client = RawClient::connect(address).unwrap();
    // The broker may close the connection during the write, which is also a valid response.
    let _ = client.write_all(bytes);
    let _ = client.stream().shutdown(std::net::Shutdown::Write);
    client.until_closed()
}

#[test]
fn a_malformed_frame_closes_its_connection_with_an_error_and_others_are_served() {
    let (_dir, broker, mut other) = start_connected(&[]);
    let address = broker.address();

    let said = say(address, b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let (code, message) = error_of(&said);
    assert_eq!(code, ErrorCode::FrameTooLarge, "{message}");
    other.assert_served();

    let said = say(address, &u32::MAX.to_be_bytes());
    assert_eq!(error_of(&said).0, ErrorCode::FrameTooLarge);

    // TLS ClientHello.
    say(address, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03");
    // A frame too short for a request header.
    let said = say(address, &[0, 0, 0, 3, 1, 2, 3]);
    assert_eq!(error_of(&said).0, ErrorCode::MalformedRequest);
    // An empty frame.
    let said = say(address, &[0, 0, 0, 0]);
    assert_eq!(error_of(&said).0, ErrorCode::MalformedRequest);

    let mut seed = 0x9e37_79b9_7f4a_7c15u64;
    for _ in 0..300 {
        let mut bytes = Vec::with_capacity(200);
        for _ in 0..25 {
            seed ^= seed << 13;
            seed ^= seed >> 7;
            seed ^= seed << 17;
            bytes.extend_from_slice(&seed.to_be_bytes());
        }
        // Half of them have a plausible length, so that the bytes pass the framing.
        if seed & 1 == 0 {
            bytes[..4].copy_from_slice(&196u32.to_be_bytes());
        }
        say(address, &bytes);
    }
    other.assert_served();
    broker.terminate();
}

#[test]
fn every_request_with_garbage_for_a_body_gets_an_error_and_the_connection_lives() {
    let (_dir, broker, mut client) = start_connected(&[]);
    for api in 1u16..=20 {
        for body in [&b""[..], &[0xff; 64], &[0x7f, 0xff, 0xff, 0xff], &[0; 300]] {
            client.write_all(&bare_frame(api, body)).unwrap();
            let ((correlation, _), _) = client.receive().unwrap();
            assert_eq!(correlation.get(), 77, "api {api}");
        }
    }
    client.assert_served();
    broker.terminate();
}

#[test]
fn a_request_before_hello_and_a_second_hello_are_refused() {
    let (_dir, broker) = start_fresh(&[]);
    let mut client = RawClient::connect(broker.address()).unwrap();
    client.send(&MetadataRequest { topics: None });
    let said = client.until_closed();
    assert_eq!(error_of(&said).0, ErrorCode::HelloExpected);

    let mut client = RawClient::connect(broker.address()).unwrap().greeted();
    client.send(&hello(None, None));
    assert_eq!(error_of(&client.until_closed()).0, ErrorCode::HelloExpected);
    broker.terminate();
}

/// Thirty clients each announce a frame of the maximum size and send almost none of it. The broker must not allocate
/// memory for bytes that were only announced.
#[test]
fn a_large_frame_length_allocates_no_memory_before_the_bytes_arrive() {
    let (_dir, broker) = start_fresh(&[]);
    let before = broker.anonymous_bytes();
    let mut slow: Vec<RawClient> = (0..30).map(|_| broker.client()).collect();
    for client in &mut slow {
        client.write_all(&(64u32 << 20).to_be_bytes()).unwrap();
        client.write_all(&[0; 1000]).unwrap();
    }
    let mut other = broker.client();
    // One byte at a time, like a slowloris attack.
    for _ in 0..50 {
        for client in &mut slow {
            client.write_all(&[0]).unwrap();
        }
        other.assert_served();
    }
    assert_grown_less(&broker, before, 32 << 20, "30 announced frames");
    drop(slow);
    other.assert_served();
    broker.terminate();
}

#[test]
fn a_client_that_sends_nothing_is_disconnected_after_the_handshake_timeout() {
    let (_dir, broker) = start_fresh(&["network.handshake.timeout=1s"]);
    let mut silent = RawClient::connect(broker.address()).unwrap();
    let mut other = broker.client();
    assert!(silent.until_closed().is_empty());
    other.assert_served();
    broker.terminate();
}

/// The broker stops reading from a client that sends requests and never reads a response.
#[test]
fn a_client_that_does_not_read_costs_bounded_memory() {
    let (_dir, broker, mut deaf) = start_connected(&[]);
    deaf.create_topic("many", 2000);
    let before = broker.anonymous_bytes();
    let wait_timeout = Some(Duration::from_millis(500));
    deaf.stream().set_write_timeout(wait_timeout).unwrap();
    let request = MetadataRequest { topics: None };
    let frame = encode_request(&request, ApiVersion(1), CorrelationId::new(9)).concat();
    // Each response has about 60 KB. The broker must stop reading long before all of them are requested.
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut sent = 0u64;
    while deaf.write_all(&frame).is_ok() && Instant::now() < deadline {
        sent += 1;
    }
    assert!(sent > 10);
    let mut other = broker.client();
    other.assert_served();
    assert_grown_less(&broker, before, 160 << 20, "unread responses");
    // The shutdown would wait for it to read.
    drop(deaf);
    broker.terminate();
}

#[test]
fn damaged_and_oversized_batches_are_refused_with_specific_error_codes() {
    let (_dir, broker, mut client) = start_connected(&[]);
    let topic_id = client.create_topic("t", 1);
    let mut builder = BatchBuilder::new(Compression::None, None);
    let now = moment::now();
    builder.push(now, None, Some(b"hello"), &[]);
    let good = builder.build();
    let mut produce = |records: Bytes| {
        let request = produce_request(topic_id, PartitionId::ZERO, Acks::All, records);
        client.call(&request).unwrap().topics[0].partitions[0].error
    };
    assert_eq!(produce(good.clone()), ErrorCode::None);
    for at in 0..good.len() {
        let mut bad = good.to_vec();
        bad[at] ^= 0x40;
        let error = produce(bad.into());
        // The broker writes the base offset and the leader epoch. The checksum does not cover them.
        let free = at < 8 || (12..16).contains(&at);
        if !free {
            assert_ne!(error, ErrorCode::None, "a flipped bit at {at}");
        }
    }
    let cut_off = good.slice(..good.len() - 1);
    assert_eq!(produce(cut_off), ErrorCode::CorruptBatch);
    assert_eq!(produce(Bytes::new()), ErrorCode::InvalidBatch);
    let large = vec![0u8; 3 << 20];
    builder.push(now, None, Some(&large), &[]);
    assert_eq!(produce(builder.build()), ErrorCode::BatchTooLarge);
    broker.terminate();
}

/// A malformed batch with a correct checksum must not stop the broker, damage its partition, or stop its consumers.
#[test]
fn malformed_batches_with_a_valid_checksum_are_refused() {
    let (dir, broker) = start_fresh(&[]);
    let bystander = Bystander::start(&broker, "bystander", 100);
    let mut client = broker.client();
    let plain = client.create_topic("plain", 1);
    let verified = client.create_topic_with("verified", 1, &[("verify.compressed.batches", "on")]);
    // A modified header of a batch with one record, with the correct checksum.
    let batch = |codec: u8, records: i32, content: &[u8]| {
        let mut bad = batch_of([&b"x"[..]])[..BATCH_HEADER_BYTES].to_vec();
        bad.extend_from_slice(content);
        let length = i32::try_from(bad.len() - 12).unwrap();
        bad[8..12].copy_from_slice(&length.to_be_bytes());
        bad[22] = codec;
        bad[23..27].copy_from_slice(&(records - 1).to_be_bytes());
        bad[57..61].copy_from_slice(&records.to_be_bytes());
        set_producer(&mut bad, None);
        bad
    };
    let mut produce = |topic, batches: Vec<u8>| {
        let response = client.produce(topic, PartitionId::ZERO, Acks::All, batches.into());
        response.unwrap().map_err(|refused| refused.code)
    };
    let refused = Err(ErrorCode::CorruptBatch);
    for codec in 0..5 {
        let wide = batch(codec, i32::MAX, b"x").repeat(4);
        assert_eq!(produce(plain, wide), refused, "codec {codec}");
    }
    let garbage = [0xa5; 40];
    assert_eq!(produce(plain, batch(0, 1, &garbage)), refused);
    assert_eq!(produce(plain, batch(0, 1, b"")), refused);
    for codec in 1..5 {
        for topic in [plain, verified] {
            let compressed = batch(codec, 1, &garbage);
            assert_eq!(produce(topic, compressed), refused, "codec {codec}");
        }
    }
    let good = batch_of([&b"good"[..]]).to_vec();
    for topic in [plain, verified] {
        assert_eq!(produce(topic, good.clone()), Ok(Offset::ZERO));
    }
    let served = bystander.end_within(3, 3);
    served.assert_survives_restarts(broker, dir.path(), &[]);
}

/// Producer ids are not secret. If a client uses the id of another producer, or fills a partition with invented ids,
/// the broker neither drops nor duplicates that producer's records.
#[test]
fn spoofed_producer_ids_cause_no_lost_or_duplicated_records() {
    let (dir, broker) = start_fresh(&[]);
    let bystander = Bystander::start(&broker, "bystander", 100);
    let mut client = broker.client();
    let topic = client.create_topic("t", 1);
    let request = InitProducerIdRequest { reserved: false };
    let own = client.call(&request).unwrap().producer_id;
    let now = moment::now();
    let batch = |id: ProducerId, sequence: u32, value: &[u8]| {
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.set_producer(Some(stamp_of(id, 0, sequence)));
        builder.push(now, None, Some(value), &[]);
        builder.build()
    };
    let mut produce = |records: Bytes| {
        let response = client.produce(topic, PartitionId::ZERO, Acks::All, records);
        response.unwrap().map_err(|refused| refused.code)
    };
    assert_eq!(produce(batch(own, 0, b"own")), Ok(Offset::ZERO));
    assert_eq!(produce(batch(own, 1, b"foreign")), Ok(Offset::new(1)));
    // It must not be acknowledged, because the record would be missing.
    let refused = Err(ErrorCode::OutOfOrderSequence);
    assert_eq!(produce(batch(own, 1, b"own")), refused);
    let invent = |first: u64, count: u64| {
        let ids = (first..first + count).map(|n| ProducerId::new((1 << 40) + n));
        let batches = ids.flat_map(|id| batch(id, 0, b"x").to_vec());
        Bytes::from(batches.collect::<Vec<u8>>())
    };
    // Several new producers at once are refused if they do not all fit, so ever smaller requests fill the partition.
    let mut invented = 0;
    for count in [8192, 512, 32, 2] {
        while invented <= PRODUCERS_MAX as u64 {
            let response = produce(invent(invented, count));
            if response == Err(ErrorCode::Busy) {
                break;
            }
            assert_eq!(response, Ok(Offset::new(2 + invented)));
            invented += count;
        }
    }
    // A single one displaces an invented id.
    for next in invented..invented + 3 {
        assert_eq!(produce(invent(next, 1)), Ok(Offset::new(2 + next)));
    }
    // A retry is still recognized.
    assert_eq!(produce(batch(own, 0, b"own")), Ok(Offset::ZERO));
    let served = bystander.end_within(3, 3);
    served.assert_survives_restarts(broker, dir.path(), &[]);
}

/// The admin endpoint rejects requests that a web page makes a browser send, which carry the page's own host name.
#[test]
fn web_pages_cannot_read_the_admin_endpoint() {
    let (_dir, broker) = start_fresh(&[]);
    let admin = broker.admin_address();
    let status = |host| get_blocking(admin, "/v1/topics", host).unwrap().0;
    assert_eq!(status("evil.example"), 421);
    assert_eq!(status("localhost"), 200);
    broker.terminate();
}

/// Opens ten thousand connections. Another client must be served while they are open and after they are closed.
#[test]
fn the_broker_serves_clients_with_ten_thousand_connections_open() {
    const CONNECTIONS: usize = 10_000;
    let mut limit = getrlimit(Resource::Nofile);
    let may = limit.maximum.unwrap_or(u64::MAX);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    assert!(
        may >= CONNECTIONS as u64 + 200,
        "this test needs {CONNECTIONS} descriptors, the hard limit is {may}: raise it (ulimit -Hn)"
    );
    // The connections say nothing until the last one is open, which takes long on a busy machine.
    let (_dir, broker) = start_fresh(&["network.handshake.timeout=5m"]);
    let before = broker.anonymous_bytes();
    // A single address may not have that many connections.
    let sources = [IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2])];
    let connect = |number: usize| RawClient::connect_from(sources[number % 2], broker.address());
    let mut clients: Vec<_> = (0..CONNECTIONS).map(|n| connect(n).unwrap()).collect();
    let mut other = broker.client();
    other.assert_served();
    assert_grown_less(&broker, before, 100 << 20, "the connections");
    // Some of the idle connections send a request.
    for client in clients.iter_mut().step_by(500) {
        client.call(&hello(None, None)).unwrap();
        client.assert_served();
    }
    drop(clients);
    other.assert_served();
    broker.terminate();
}
