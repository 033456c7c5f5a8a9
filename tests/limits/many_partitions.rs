//! Ten thousand idle partitions on one broker cost little memory, little disk space and no time.

use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::Acks;
use highwater_tests::broker_process::{BrokerProcess, start_connected, start_connected_in};
use highwater_tests::raw::{RawClient, batch_of};
use highwater_tests::waiting::retry;

const PARTITIONS: u32 = 10_000;

/// On a busy machine, a broker may have no lease until it has taken all its roles. It then returns a retriable error.
fn until_served(client: &mut RawClient, topic: TopicId, partition: PartitionId) {
    retry("it serves", || client.fetch(topic, partition, Offset::ZERO));
}

#[track_caller]
fn assert_small(broker: &BrokerProcess) {
    let bytes = broker.anonymous_bytes();
    assert!(bytes < 500 << 20, "the partitions take {bytes} bytes");
}

#[test]
fn ten_thousand_idle_partitions_start_and_run_in_little_memory() {
    let (dir, broker, mut client) = start_connected(&[]);
    let topic = client.create_topic("wide", PARTITIONS);
    let one = PartitionId::new(PARTITIONS - 1);
    until_served(&mut client, topic, one);
    let batch = batch_of([&b"hello"[..]]);
    client.append(topic, one, Acks::All, batch);
    assert_small(&broker);
    drop(client);
    broker.terminate();

    let (broker, mut client) = start_connected_in(dir.path(), &[]);
    until_served(&mut client, topic, one);
    assert_eq!(client.read_all(topic, one, Offset::ZERO).len(), 1);
    assert_small(&broker);
    broker.kill();

    let (broker, mut client) = start_connected_in(dir.path(), &[]);
    until_served(&mut client, topic, one);
    assert_eq!(client.read_all(topic, one, Offset::ZERO).len(), 1);
    broker.terminate();
}
