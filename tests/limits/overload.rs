//! A fleet of well-behaved clients that asks for more than the broker's disk can do. `strace` delays the syncs.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::{Acks, ProduceRequest};
use highwater_protocol::record_batch::Batches;
use highwater_tests::broker_process::{BrokerProcess, start_connected_in};
use highwater_tests::raw::{RawClient, batch_of};
use highwater_tests::requests::{fetch_request, produce_request};

const PARTITIONS: u32 = 4;
const READERS: u32 = 16;
const PRODUCERS: u32 = 200;
/// The responses to so many requests fit into the buffers of a socket, so a producer can send all before it reads any.
const RECORDS_EACH: usize = 400;
const VALUE_BYTES: usize = 1024;

/// The fleet sends ten times this budget at once.
const LITTLE_MEMORY: [&str; 4] = [
    "max.message.bytes=1MiB",
    "network.frame.bytes.max=2MiB",
    "network.connection.in.flight.bytes.max=2MiB",
    "network.in.flight.bytes.max=8MiB",
];
/// This leaves capacity for the buffers of each connection, and is less than the fleet sends.
const GROWTH_BYTES_MAX: u64 = 64 << 20;

/// With `-D`, the broker is still our child. With `--seccomp-bpf`, its other system calls keep their speed.
const SLOW_DISK: &str = "strace -D -f -qq -o /dev/null --seccomp-bpf --trace=msync,fdatasync \
                         --inject=msync,fdatasync:delay_enter=50ms";

fn partition_of(client: u32) -> PartitionId {
    PartitionId::new(client % PARTITIONS)
}

fn value_of(producer: u32) -> Vec<u8> {
    producer
        .to_be_bytes()
        .repeat(VALUE_BYTES / size_of::<u32>())
}

#[track_caller]
fn assert_means_overload(code: ErrorCode) {
    let is_clear = matches!(code, ErrorCode::Busy | ErrorCode::RequestTimedOut);
    assert!(is_clear, "{code:?} does not tell a client to back off");
}

/// Sends each record in a request of its own, without waiting. Returns the offsets that were acknowledged.
fn produce(mut client: RawClient, topic: TopicId, producer: u32) -> BTreeSet<Offset> {
    let batch = batch_of([value_of(producer).as_slice()]);
    let request = produce_request(topic, partition_of(producer), Acks::All, batch);
    for _ in 0..RECORDS_EACH {
        client.send(&request);
    }
    let mut acknowledged = BTreeSet::new();
    for _ in 0..RECORDS_EACH {
        let reply = client.any_response::<ProduceRequest>();
        match reply.map(|mut response| response.topics[0].partitions.remove(0)) {
            Ok(result) if result.error == ErrorCode::None => {
                let is_new = acknowledged.insert(result.base_offset.unwrap());
                assert!(is_new, "two records have the same offset");
            }
            Ok(result) => assert_means_overload(result.error),
            Err(refused) => assert_means_overload(refused.code),
        }
    }
    acknowledged
}

/// Follows the tail of a partition until the load is over. Returns the offset after the records that it has read.
fn follow(mut client: RawClient, topic: TopicId, reader: u32, is_over: &AtomicBool) -> Offset {
    let mut position = Offset::ZERO;
    while !is_over.load(Relaxed) {
        let reply = client.call(&fetch_request(topic, partition_of(reader), position, 500));
        match reply.map(|mut response| response.topics[0].partitions.remove(0)) {
            Ok(result) if result.error == ErrorCode::None => {
                for batch in Batches::new(&result.records) {
                    let (header, _) = batch.unwrap();
                    assert_eq!(header.base_offset, position);
                    position = header.next_offset();
                }
            }
            Ok(result) => assert_means_overload(result.error),
            Err(refused) => assert_means_overload(refused.code),
        }
    }
    position
}

fn join_all<T>(threads: Vec<ScopedJoinHandle<'_, T>>) -> Vec<T> {
    threads.into_iter().map(|one| one.join().unwrap()).collect()
}

/// Every request must get a response: the clients panic if the broker closes a connection or stays silent.
#[test]
fn a_fleet_that_overloads_a_slow_disk_costs_bounded_memory_and_loses_no_acknowledged_record() {
    let dir = tempfile::tempdir().unwrap();
    let slow_disk: Vec<_> = SLOW_DISK.split(' ').map(str::to_owned).collect();
    let broker = BrokerProcess::start_behind(&slow_disk, dir.path(), "127.0.0.1:0", &LITTLE_MEMORY);
    let mut client = broker.client();
    let topic = client.create_topic("fleet", PARTITIONS);
    // This waits until each partition is served.
    for partition in (0..PARTITIONS).map(PartitionId::new) {
        assert!(client.read_all(topic, partition, Offset::ZERO).is_empty());
    }
    let before = broker.anonymous_bytes();
    let connect = |count: u32| -> Vec<(u32, RawClient)> {
        (0..count).map(|number| (number, broker.client())).collect()
    };
    let (producers, readers) = (connect(PRODUCERS), connect(READERS));

    let is_over = &AtomicBool::new(false);
    let mut growth = 0;
    let (acknowledged, positions) = thread::scope(|scope| {
        let readers: Vec<_> = readers
            .into_iter()
            .map(|(number, client)| scope.spawn(move || follow(client, topic, number, is_over)))
            .collect();
        let producers: Vec<_> = producers
            .into_iter()
            .map(|(number, client)| scope.spawn(move || produce(client, topic, number)))
            .collect();
        while !producers.iter().all(ScopedJoinHandle::is_finished) {
            growth = broker.anonymous_bytes().saturating_sub(before).max(growth);
            thread::sleep(Duration::from_millis(10));
        }
        is_over.store(true, Relaxed);
        (join_all(producers), join_all(readers))
    });
    let count: usize = acknowledged.iter().map(BTreeSet::len).sum();
    println!("{count} records are acknowledged, with {growth} bytes of memory");
    assert!(count > 0, "the broker has refused everything");
    assert!(growth < GROWTH_BYTES_MAX, "the fleet uses {growth} bytes");

    broker.kill();
    let (broker, mut client) = start_connected_in(dir.path(), &LITTLE_MEMORY);
    let logs: Vec<_> = (0..PARTITIONS)
        .map(|number| client.read_all(topic, PartitionId::new(number), Offset::ZERO))
        .collect();
    for ((producer, offsets), log) in (0..PRODUCERS).zip(acknowledged).zip(logs.iter().cycle()) {
        let value = value_of(producer);
        for offset in offsets {
            let stored = log.get(offset.get() as usize);
            let is_kept = stored.is_some_and(|record| record.0 == offset && record.1 == value);
            assert!(is_kept, "producer {producer} has lost {offset:?}");
        }
    }
    for (position, log) in positions.into_iter().zip(logs.iter().cycle()) {
        let is_kept = position.get() <= log.len() as u64;
        assert!(
            is_kept,
            "records before {position:?} were read, and are lost"
        );
    }
    broker.terminate();
}
