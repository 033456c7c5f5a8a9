//! A full disk causes a clean, retriable error. Reads and the admin endpoint keep working, writes
//! resume when there is space, and no acknowledged record is lost.

use std::fs;
use std::io::Write;
use std::time::{Duration, Instant};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_tests::broker_process::{
    BrokerProcess, file_limit, start_connected, start_connected_in,
};
use highwater_tests::http;
use highwater_tests::raw::{RawClient, Refused};
use highwater_tests::small_disk::SmallDisk;
use highwater_tests::waiting::{DEADLINE, retry};

const BATCH_BYTES: usize = 256 << 10;

fn value(number: u64) -> Vec<u8> {
    let mut value = format!("{number}:").into_bytes();
    value.resize(BATCH_BYTES, b'x');
    value
}

/// Appends until the broker responds that the disk is full. Returns the number of acknowledged
/// records.
fn fill(client: &mut RawClient, topic: TopicId, mut number: u64) -> u64 {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match client.offer(topic, PartitionId::ZERO, &value(number)) {
            Ok(offset) => assert_eq!(offset, Offset::new(number)),
            Err(refused) => {
                assert_eq!(refused.code, ErrorCode::DiskFull, "{}", refused.message);
                assert!(refused.code.is_retriable());
                return number;
            }
        }
        number += 1;
        assert!(Instant::now() < deadline, "the disk does not fill up");
    }
}

fn assert_holds(client: &mut RawClient, topic: TopicId, count: u64) {
    let read = client.read_all(topic, PartitionId::ZERO, Offset::ZERO);
    assert_eq!(read.len() as u64, count);
    for (number, (offset, found)) in (0..).zip(read) {
        assert_eq!(offset, Offset::new(number));
        assert!(found == value(number), "record {number} is what was sent");
    }
}

/// Produces until a request succeeds again.
fn goes_on(client: &mut RawClient, topic: TopicId, number: u64) {
    let offset = retry("appends go on after space returned", || {
        let response = client.offer(topic, PartitionId::ZERO, &value(number));
        response.inspect_err(|refused| assert_eq!(refused.code, ErrorCode::DiskFull, "{refused:?}"))
    });
    assert_eq!(offset, Offset::new(number));
}

fn full_disk(durability: &str) {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(dir.path(), 48);
    let settings = [
        "storage.min.free.bytes=0",
        "segment.bytes=8MiB",
        "max.message.bytes=1MiB",
    ];
    let filler = dir.path().join("filler");
    let broker = if disk.is_some() {
        fs::write(&filler, vec![1; 16 << 20]).unwrap();
        BrokerProcess::start(dir.path(), &settings)
    } else {
        let limit = file_limit(Some(4 << 20));
        BrokerProcess::start_behind(&limit, dir.path(), "127.0.0.1:0", &settings)
    };
    let mut client = broker.client();
    let topic = client.create_topic_with("t", 1, &[("durability", durability)]);
    // Sealing returns the space that a segment had reserved, and a prepared segment uses space for
    // a moment. Until both are stable, a retry may still succeed.
    let mut count = fill(&mut client, topic, 0);
    assert!(count > 4, "some fitted");
    let mut quiet = 0;
    while quiet < 20 {
        let now = fill(&mut client, topic, count);
        quiet = if now == count { quiet + 1 } else { 0 };
        count = now;
        std::thread::sleep(Duration::from_millis(10));
    }

    // The disk is full, but records can still be read.
    assert_holds(&mut client, topic, count);
    // Only a closed broker has it.
    let token = fs::read_to_string(dir.path().join("admin.token")).unwrap_or_default();
    let admin = broker.admin_address().to_string();
    let login = format!("Bearer {}", token.trim());
    for line in ["GET /healthz", "GET /v1/topics/t"] {
        let response = http::request(&admin, line, &[("authorization", &login)], "");
        assert_eq!(response.unwrap().status, 200, "{line}");
    }

    if disk.is_some() {
        fs::remove_file(&filler).unwrap();
    } else {
        broker.set_file_limit(None);
    }
    goes_on(&mut client, topic, count);
    assert_holds(&mut client, topic, count + 1);

    // After a crash, the records that were acknowledged while the disk was nearly full exist.
    broker.kill();
    let (broker, mut client) = start_connected_in(dir.path(), &settings);
    assert_holds(&mut client, topic, count + 1);
    broker.terminate();
}

#[test]
fn a_topic_with_synced_durability_survives_a_full_disk() {
    full_disk("synced");
}

#[test]
fn a_topic_with_replicated_durability_survives_a_full_disk() {
    full_disk("replicated");
}

/// Producers or other programs have used up the disk, and then the broker is restarted. It must start, because records
/// can only be deleted while it runs.
#[test]
fn a_broker_starts_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let _disk = SmallDisk::require(dir.path(), 48);
    let settings = ["storage.min.free.bytes=0", "segment.bytes=8MiB"];
    // Removing this file frees enough space for a segment, however little space was left.
    let filler = dir.path().join("filler");
    let mut file = fs::File::create(&filler).unwrap();
    file.write_all(&vec![1; 16 << 20]).unwrap();
    let (broker, mut client) = start_connected_in(dir.path(), &settings);
    let topic = client.create_topic("t", 1);
    let count = fill(&mut client, topic, 0);
    broker.kill();
    for bytes in [1 << 20, 4 << 10, 1] {
        while file.write_all(&vec![1; bytes]).is_ok() {}
    }
    // The space of a removed file is only free after the file is closed.
    drop(file);
    let (broker, mut client) = start_connected_in(dir.path(), &settings);
    assert_holds(&mut client, topic, count);
    fs::remove_file(&filler).unwrap();
    goes_on(&mut client, topic, count);
    broker.terminate();
}

/// `storage.min.free.bytes` stops appends before the disk is full, so that there is space for
/// metadata and indexes.
#[test]
fn produce_is_refused_when_free_disk_space_is_below_the_configured_minimum() {
    let (_dir, broker, mut client) = start_connected(&["storage.min.free.bytes=1000TiB"]);
    let topic = client.create_topic("t", 1);
    let Refused { code, message } = retry("the check of free space runs", || {
        let response = client.offer(topic, PartitionId::ZERO, b"x");
        response.err().ok_or("it is accepted")
    });
    assert_eq!(code, ErrorCode::DiskFull);
    assert!(message.contains("storage.min.free.bytes"), "{message}");
    broker.terminate();
}
