//! Clients that try to use up all memory, file descriptors, threads or connections of a broker.
//! Their share is limited, well-behaved clients are served meanwhile, and no record is lost.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp, TopicId};
use highwater_protocol::messages::{Acks, ListOffsetsRequest, OffsetSpec};
use highwater_tests::broker_process::{
    BrokerProcess, start_connected, start_connected_in, start_fresh,
};
use highwater_tests::bystander::Bystander;
use highwater_tests::contention::Contention;
use highwater_tests::raw::{RawClient, batch_of, frame_of};
use highwater_tests::requests::{create_request, fetch_all_request, offsets_request, trim_request};

/// The address of the attackers. Every address has its own limits.
const ATTACKER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// More connections than file descriptors. The log still gets new segments, and other clients are
/// served.
#[test]
fn a_connection_flood_leaves_enough_file_descriptors_for_log_segments() {
    const DESCRIPTORS: usize = 512;
    let settings = ["segment.bytes=2MiB"];
    let dir = tempfile::tempdir().unwrap();
    // The soft limit is even lower, as on most systems.
    let script = format!("ulimit -Sn 128; ulimit -Hn {DESCRIPTORS}; exec \"$0\" \"$@\"");
    let prefix = ["bash", "-c", script.as_str()].map(str::to_owned);
    let broker = BrokerProcess::start_behind(&prefix, dir.path(), "127.0.0.1:0", &settings);
    let bystander = Bystander::start(&broker, "bystander", 500 << 10);
    let connect = |_| RawClient::connect_from(ATTACKER, broker.address()).unwrap();
    let _idle: Vec<_> = (0..DESCRIPTORS + 100).map(connect).collect();
    std::thread::sleep(Duration::from_secs(3));
    let open = broker.descriptors().len();
    let expected = 201..DESCRIPTORS * 3 / 4;
    assert!(expected.contains(&open), "{open} descriptors");
    let served = bystander.end_within(3, 3);
    assert!(served.rounds > 5, "{} rounds", served.rounds);
    served.assert_survives_restarts(broker, dir.path(), &settings);
}

/// The logs of a new topic cannot be created for lack of file descriptors. They are created
/// automatically when there are enough.
#[test]
fn a_topic_created_while_file_descriptors_are_exhausted_comes_online_later() {
    const PARTITIONS: u32 = 64;
    let (dir, broker, mut client) = start_connected(&[]);
    // Enough for the metadata log, and for a few of the threads that create logs.
    broker.leave_descriptors(Some(3));
    let topic_id = client.create_topic("late", PARTITIONS);
    broker.leave_descriptors(None);
    let deadline = Instant::now() + Duration::from_secs(60);
    for partition in (0..PARTITIONS).map(PartitionId::new) {
        while let Err(refused) = client.offer(topic_id, partition, b"a") {
            assert!(Instant::now() < deadline, "{partition}: {refused:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    broker.terminate();
    for _ in 0..2 {
        let (broker, mut client) = start_connected_in(dir.path(), &[]);
        for partition in (0..PARTITIONS).map(PartitionId::new) {
            let found = client.read_all(topic_id, partition, Offset::ZERO);
            assert_eq!(found.len(), 1, "partition {partition}");
        }
        broker.terminate();
    }
}

/// Hundreds of incomplete requests to the admin endpoint. An orchestrator would restart a broker
/// that does not answer health checks.
#[test]
fn incomplete_requests_do_not_delay_health_checks() {
    let (dir, broker) = start_fresh(&[]);
    let bystander = Bystander::start(&broker, "bystander", 100);
    let mut half = Vec::new();
    for _ in 0..5 {
        for _ in 0..200 {
            let mut stream = TcpStream::connect(broker.admin_address()).unwrap();
            // The broker may have closed it, because there are too many.
            let _ = stream.write_all(b"GET /v1/topics HTTP/1.1\r\nHo");
            half.push(stream);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    let served = bystander.end_within(3, 2);
    served.assert_survives_restarts(broker, dir.path(), &[]);
}

fn offsets_of(topic_id: TopicId, specs: impl Iterator<Item = OffsetSpec>) -> ListOffsetsRequest {
    offsets_request(topic_id, PartitionId::ZERO, specs)
}

/// Forty clients send a request with the same look-up on disk fifty thousand times, and hundreds of
/// requests with look-ups that take milliseconds. Small look-ups and deletions of records must be
/// served meanwhile.
#[test]
fn a_flood_of_offset_look_ups_does_not_delay_other_requests() {
    const COPIES: usize = 50_000;
    const RECORDS: usize = 50_000;
    let (dir, broker, mut client) = start_connected(&[]);
    let topic_id = client.create_topic("t", 1);
    let value = vec![b'.'; 1000];
    for _ in 0..500 {
        let batch = batch_of([value.as_slice()]);
        client.append(topic_id, PartitionId::ZERO, Acks::Leader, batch);
    }
    // The log starts at the last record of a large batch, so a look-up of a timestamp reads all of it.
    let large = client.create_topic("large", 1);
    let batch = batch_of(std::iter::repeat_n(b"a".as_slice(), RECORDS));
    client.append(large, PartitionId::ZERO, Acks::Leader, batch);
    let trim = trim_request(large, RECORDS as u64 - 1);
    client.call(&trim).unwrap();
    let bystander = Bystander::start(&broker, "bystander", 100);
    let copies = std::iter::repeat_n(OffsetSpec::MaxTimestamp, COPIES);
    let mut flood = frame_of(&offsets_of(topic_id, copies));
    let times = (0..16).map(|ms| OffsetSpec::At(Timestamp::from_millis(ms)));
    flood.extend(frame_of(&offsets_of(large, times)).repeat(400));
    let mut attackers = Vec::new();
    for _ in 0..40 {
        let mut attacker = broker.client();
        attacker.write_all(&flood).unwrap();
        attackers.push(attacker);
    }
    let contention = Contention::of(broker.pid());
    let deadline = Instant::now() + Duration::from_secs(5);
    let mut slowest = Duration::ZERO;
    let mut before = 0;
    while Instant::now() < deadline {
        let began = Instant::now();
        let now = Timestamp::from_millis(0);
        let found = client.call(&offsets_of(topic_id, std::iter::once(OffsetSpec::At(now))));
        let found = found.unwrap();
        assert_eq!(found.topics[0].partitions[0].error, ErrorCode::None);
        before += 1;
        let trim = trim_request(topic_id, before.min(400));
        let trimmed = client.call(&trim).unwrap();
        assert_eq!(trimmed.topics[0].partitions[0].error, ErrorCode::None);
        slowest = slowest.max(began.elapsed());
        std::thread::sleep(Duration::from_millis(10));
    }
    let slowdown = contention.slowdown();
    let limit = Duration::from_secs(3).mul_f64(slowdown);
    assert!(slowest < limit, "{slowest:?}, slowed down by {slowdown:.1}");
    for mut attacker in attackers {
        let ((_, error), _) = attacker.receive().unwrap();
        assert_eq!(error, ErrorCode::None, "it is answered in the end");
    }
    // Different look-ups cannot be combined, so their number is limited.
    let times = (0..1000).map(|ms| OffsetSpec::At(Timestamp::from_millis(ms)));
    let refused = client.call(&offsets_of(topic_id, times)).unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidRequest, "{refused:?}");
    let served = bystander.end_within(3, 3);
    served.assert_survives_restarts(broker, dir.path(), &[]);
}

/// Tens of thousands of long polls that wait for more bytes than will ever arrive. An append must
/// not wake them all.
#[test]
fn an_append_does_not_wake_fetches_whose_min_bytes_is_not_reached() {
    const CONNECTIONS: usize = 40;
    const POLLS: usize = 1000;
    let (_dir, broker, mut client) = start_connected(&[]);
    let topic_id = client.create_topic("t", 1);
    let mut poll = fetch_all_request(topic_id, 1, 300_000);
    poll.bytes_min = 32 << 20;
    let poll = frame_of(&poll);
    let mut pollers = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut poller = broker.client();
        poller.write_all(&poll.repeat(POLLS)).unwrap();
        // When a later request is answered, the broker has read all of them.
        poller.assert_answered_after(POLLS);
        pollers.push(poller);
    }
    let before = broker.processor_time();
    const APPENDS: u32 = 50;
    for _ in 0..APPENDS {
        client.append_value(topic_id, b"a".as_slice());
    }
    let each = (broker.processor_time() - before) / APPENDS;
    assert!(each < Duration::from_millis(30), "an append costs {each:?}");
    drop(pollers);
    client.assert_served();
    let found = client.read_all(topic_id, PartitionId::ZERO, Offset::ZERO);
    assert_eq!(found.len(), APPENDS as usize);
    broker.terminate();
}

/// A request of forty bytes creates a hundred thousand partitions, more than a broker can hold. It
/// is rejected, and the message names the remedy. Smaller topics can be created, and other clients
/// are served meanwhile.
#[test]
fn a_topic_with_too_many_partitions_is_rejected() {
    let (dir, broker) = start_fresh(&[]);
    let bystander = Bystander::start(&broker, "bystander", 100);
    let mut client = broker.client();
    let mut create = |partitions| {
        let request = create_request(&format!("wide-{partitions}"), partitions, Some(1), &[]);
        client.call(&request).unwrap().topics.remove(0)
    };
    for too_many in [100_000, 20_000] {
        let refused = create(too_many);
        assert_eq!(refused.error, ErrorCode::InvalidPartitions, "{refused:?}");
        assert!(refused.message.unwrap().contains("add brokers"));
    }
    assert_eq!(create(2000).error, ErrorCode::None);
    let served = bystander.end_within(5, 3);
    served.assert_survives_restarts(broker, dir.path(), &[]);
}

/// A long poll of thousands of idle partitions and a busy one, which wakes it all the time without satisfying it. The other
/// connections of its thread must be served. The time that their requests take is measured in appends, so that the
/// limit does not depend on the speed of the machine.
#[test]
fn a_long_poll_woken_without_enough_data_does_not_starve_other_connections() {
    const IDLE: u32 = 3000;
    const VALUE_BYTES: usize = 10 << 10;
    const APPENDS: usize = 4000;
    /// A request is too slow if it takes longer than this number of appends. Then it has waited for the long poll.
    const LONG_WAIT: usize = 50;
    let (_dir, broker, mut client) = start_connected(&["network.threads=2"]);
    let busy = client.create_topic("busy", 1);
    let idle = client.create_topic("idle", IDLE);
    let mut poll = fetch_all_request(busy, 1, 60_000);
    poll.bytes_min = 60 << 20;
    poll.topics.extend(fetch_all_request(idle, IDLE, 0).topics);
    let others: Vec<_> = (0..4).map(|_| broker.client()).collect();
    let mut served: Vec<_> = (0..4).map(|_| broker.client()).collect();
    let mut poller = broker.client();
    poller.send(&poll);
    let appends = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for mut producer in others {
            let appends = &appends;
            scope.spawn(move || {
                let value = vec![b'.'; VALUE_BYTES];
                while appends.fetch_add(1, Ordering::Relaxed) < APPENDS {
                    let batch = batch_of([value.as_slice()]);
                    producer.append(busy, PartitionId::ZERO, Acks::Leader, batch);
                }
            });
        }
        let mut before = appends.load(Ordering::Relaxed);
        let mut in_long_waits = 0;
        while before < APPENDS {
            for client in &mut served {
                client.assert_served();
                let after = appends.load(Ordering::Relaxed);
                if after - before > LONG_WAIT {
                    in_long_waits += after - before;
                }
                before = after;
            }
        }
        println!("{in_long_waits} of {APPENDS} appends during long waits");
        assert!(in_long_waits < APPENDS / 4, "{in_long_waits} appends");
    });
    // The shutdown would wait for it to read its response.
    drop(poller);
    broker.terminate();
}
