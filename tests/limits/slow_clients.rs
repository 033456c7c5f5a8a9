//! Clients that are slow on purpose, to hold memory or disk space that others need.

use std::io::{ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::{Acks, MetadataRequest};
use highwater_tests::broker_process::{BrokerProcess, start_connected, start_fresh};
use highwater_tests::bystander::Bystander;
use highwater_tests::raw::{RawClient, batch_of, frame_of};
use highwater_tests::requests::{fetch_all_request, produce_request, trim_request};

/// A broker on which the clients together can reserve 32 MiB, and one address 16 MiB.
const LITTLE_MEMORY: [&str; 3] = [
    "network.frame.bytes.max=8MiB",
    "network.connection.in.flight.bytes.max=8MiB",
    "network.in.flight.bytes.max=32MiB",
];

/// The address of an attacker. Every address has its own limits.
fn attacker(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1 + number))
}

fn connect_attacker(number: u8, broker: SocketAddr) -> RawClient {
    let client = RawClient::connect_from(attacker(number), broker);
    client.unwrap().greeted()
}

/// Connects an attacker whose buffers are full after a few unread responses.
fn connect_deaf(broker: &BrokerProcess) -> RawClient {
    let client = RawClient::connect_with_small_buffers(attacker(1), broker.address());
    client.unwrap().greeted()
}

/// Connects an attacker, which sends a quarter of the largest frame.
fn begin_frame(number: u8, broker: &BrokerProcess) -> RawClient {
    const FRAME: usize = 8 << 20;
    let mut part = vec![0; FRAME / 4];
    part[..4].copy_from_slice(&(FRAME as u32).to_be_bytes());
    let mut client = connect_attacker(number, broker.address());
    let wait_timeout = Some(Duration::from_millis(50));
    client.stream().set_write_timeout(wait_timeout).unwrap();
    // When the budget is used up, the broker does not read the rest.
    let _ = client.write_all(&part);
    client
}

/// Whether the broker has closed a connection, determined without reading from it.
fn is_closed(client: &mut RawClient) -> bool {
    client.stream().set_nonblocking(true).unwrap();
    // Send another byte of an endless frame. It does not matter whether the broker reads it.
    let written = client.write(&[0]);
    client.stream().set_nonblocking(false).unwrap();
    written.is_err_and(|error| error.kind() != ErrorKind::WouldBlock)
}

/// A request of twenty bytes has a response of a hundred thousand. Dozens of clients request
/// gigabytes and read nothing. The broker holds about a megabyte for each of them, and together no
/// more than the budget. While other connections need the memory, those that hold it without
/// reading are closed.
#[test]
fn unread_responses_use_no_more_than_the_memory_budget() {
    const UNREAD: usize = 64;
    let (dir, broker) = start_fresh(&LITTLE_MEMORY);
    broker.client().create_topic("wide", 2000);
    let bystander = Bystander::start(&broker, "bystander", 100);
    let before = broker.anonymous_bytes();
    let topics = Some(vec!["wide".to_owned()]);
    let frame = frame_of(&MetadataRequest { topics });
    let mut unread: Vec<_> = (0..UNREAD).map(|_| connect_deaf(&broker)).collect();
    for client in &mut unread {
        client.write_all(&frame.repeat(1000)).unwrap();
    }
    // A client that reads nothing is closed after a minute in any case. These must be closed earlier.
    let began = Instant::now();
    let deadline = began + Duration::from_secs(55);
    let mut most = 0;
    while unread.len() > UNREAD / 2 {
        unread.retain_mut(|client| !is_closed(client));
        most = most.max(broker.anonymous_bytes().saturating_sub(before));
        assert!(most < 100 << 20, "unread responses use {most} bytes");
        let (left, is_in_time) = (unread.len(), Instant::now() < deadline);
        assert!(is_in_time, "{left} connections are still open");
        std::thread::sleep(Duration::from_millis(20));
    }
    let took = began.elapsed();
    println!(
        "unread responses use at most {most} bytes; half of the clients are closed after {took:?}"
    );
    // The shutdown would wait for them to read.
    drop(unread);
    // It needs no memory of which there is too little. It only waits while responses are encoded.
    let served = bystander.end_within(5, 5);
    served.assert_survives_restarts(broker, dir.path(), &LITTLE_MEMORY);
}

/// An incomplete frame holds memory until the rest arrives. Forty clients at one address could hold
/// the whole budget, and some of them send a byte from time to time. A producer whose batches need
/// memory, too, must be served all the time, and a producer on a slow link must get its batch through.
#[test]
fn incomplete_frames_do_not_starve_other_clients() {
    let (dir, broker) = start_fresh(&LITTLE_MEMORY);
    let mut slow: Vec<_> = (0..40).map(|_| begin_frame(1, &broker)).collect();
    let bystander = Bystander::start(&broker, "bystander", 300 << 10);
    let mut producer = broker.client();
    let value = vec![b'.'; 800 << 10];
    let topic = producer.create_topic("slow", 1);
    let records = batch_of([value.as_slice()]);
    let request = produce_request(topic, PartitionId::ZERO, Acks::All, records);
    let batch = frame_of(&request);
    // 100 KiB/s.
    for part in batch.chunks(50 << 10) {
        for client in slow.iter_mut().take(4) {
            let _ = client.write(&[0]);
        }
        producer.write_all(part).unwrap();
        std::thread::sleep(Duration::from_millis(500));
    }
    let ((_, error), _) = producer.receive().unwrap();
    assert_eq!(error, ErrorCode::None);
    // The shutdown would wait for the rest.
    drop(slow);
    let served = bystander.end_within(3, 3);
    assert!(served.rounds > 10, "{} rounds", served.rounds);
    served.assert_survives_restarts(broker, dir.path(), &LITTLE_MEMORY);
}

/// Clients at several addresses send their requests byte by byte. They hold the whole budget, and the overdraft as well.
/// As soon as a producer has waited for their memory for some seconds, they are closed.
#[test]
fn clients_that_send_byte_by_byte_do_not_starve_others_of_request_memory() {
    let (dir, broker) = start_fresh(&LITTLE_MEMORY);
    let before = broker.anonymous_bytes();
    let mut slow: Vec<_> = (0..32).map(|n| begin_frame(1 + n % 4, &broker)).collect();
    let bystander = Bystander::start(&broker, "bystander", 300 << 10);
    let until = Instant::now() + Duration::from_secs(20);
    while Instant::now() < until {
        slow.retain_mut(|client| !is_closed(client));
        std::thread::sleep(Duration::from_millis(200));
    }
    let used = broker.anonymous_bytes().saturating_sub(before);
    assert!(used < 100 << 20, "incomplete requests use {used} bytes");
    // The shutdown would wait for the rest.
    drop(slow);
    // The minimum rate for clients whose memory no one needs would free it only after half a minute.
    let served = bystander.end_within(15, 3);
    served.assert_survives_restarts(broker, dir.path(), &LITTLE_MEMORY);
}

/// Long polls of thousands of partitions hold the whole budget, and wait for records that never arrive. As soon as
/// another client has waited for memory for some seconds, they are answered without records.
#[test]
fn long_polls_are_answered_early_when_others_need_their_memory() {
    /// With its topic, a poll of so many partitions holds just under 1 MiB, so 16 polls are the share of an address, and
    /// 32 the whole budget.
    const PARTITIONS: u32 = 2047;
    const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
    let (_dir, broker, mut client) = start_connected(&LITTLE_MEMORY);
    let idle = client.create_topic("idle", PARTITIONS);
    let poll = fetch_all_request(idle, PARTITIONS, 300_000);
    let mut pollers = Vec::new();
    for number in 0..32 {
        let mut poller = connect_attacker(1 + number % 2, broker.address());
        poller.send(&poll);
        pollers.push(poller);
    }
    let topics = Some(vec!["idle".to_owned()]);
    let large = MetadataRequest { topics };
    // First the polls fill the memory, then they release it.
    for is_served in [false, true] {
        let began = Instant::now();
        loop {
            let response = client.call(&large);
            if response.is_ok() == is_served {
                break;
            }
            if let Err(refused) = response {
                assert_eq!(refused.code, ErrorCode::Busy, "{refused:?}");
            }
            let is_in_time = began.elapsed() < WAIT_TIMEOUT;
            assert!(is_in_time, "not in time: served {is_served}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    let mut answered = 0;
    for poller in &mut pollers {
        let stream = poller.stream();
        stream.set_nonblocking(true).unwrap();
        match stream.peek(&mut [0]) {
            Ok(bytes) => {
                assert_ne!(bytes, 0, "a long poll is answered, not closed");
                stream.set_nonblocking(false).unwrap();
                let ((_, error), _) = poller.receive().unwrap();
                assert_eq!(error, ErrorCode::None);
                answered += 1;
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
        }
    }
    assert!(answered > 0, "no long poll was answered");
    // The shutdown would wait for them to read their responses.
    drop(pollers);
    broker.terminate();
}

/// Deleted segments that the broker still maps, because a response with their records is being sent.
fn deleted_segments(broker: &BrokerProcess) -> usize {
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", broker.pid())).unwrap();
    let deleted = maps.lines().filter(|line| line.ends_with(".log (deleted)"));
    deleted.count()
}

/// While the disk is nearly full, a client that reads nothing is closed before the minimum rate requires it: its
/// response keeps segments on the disk that were deleted to free space.
#[test]
fn unread_responses_do_not_keep_deleted_segments_on_a_full_disk() {
    const SEGMENTS: u64 = 8;
    let settings = [
        "max.message.bytes=1MiB",
        "segment.bytes=1MiB",
        "network.handshake.timeout=5s",
        "network.idle.timeout=5s",
    ];
    let (dir, broker, mut client) = start_connected(&settings);
    let topic_id = client.create_topic("t", 1);
    let value = vec![b'.'; 900 << 10];
    for _ in 0..SEGMENTS {
        client.append_value(topic_id, value.as_slice());
    }
    broker.terminate();

    // No disk has so much free space.
    let settings = [&settings[..], &["storage.min.free.bytes=1000TiB"]].concat();
    let broker = BrokerProcess::start(dir.path(), &settings);
    let mut unread = connect_deaf(&broker);
    unread.send(&fetch_all_request(topic_id, 1, 0));
    // The response is being sent.
    unread.stream().peek(&mut [0]).unwrap();
    let trim = trim_request(topic_id, SEGMENTS - 1);
    let trimmed = broker.client().call(&trim).unwrap();
    assert_eq!(trimmed.topics[0].partitions[0].error, ErrorCode::None);
    let until = |seconds: u64, what: &str, is_so: &dyn Fn(usize) -> bool| {
        let began = Instant::now();
        while !is_so(deleted_segments(&broker)) {
            assert!(began.elapsed().as_secs() < seconds, "not in time: {what}");
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    until(4, "the response keeps a segment", &|n| n > 0);
    until(40, "the segment is gone", &|n| n == 0);
    let mut client = broker.client();
    let left = client.read_all(topic_id, PartitionId::ZERO, Offset::new(SEGMENTS - 1));
    assert_eq!(left.len(), 1, "the last record was not deleted");
    broker.terminate();
}
