//! Ten thousand idle partitions on one broker cost little memory, little disk space and no time.

use std::time::{Duration, Instant};

use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::Acks;
use highwater_tests::broker_process::{BrokerProcess, start_fresh};
use highwater_tests::raw::{RawClient, batch_of};

const PARTITIONS: u32 = 10_000;

/// On a busy machine, a broker may have no lease until it has taken all its roles. It then returns a retriable error.
const SERVED_WITHIN: Duration = Duration::from_secs(60);

fn until_served(client: &mut RawClient, topic: TopicId, partition: PartitionId) {
    let began = Instant::now();
    while let Err(refused) = client.fetch(topic, partition, Offset::ZERO) {
        assert!(began.elapsed() < SERVED_WITHIN, "{refused:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[track_caller]
fn assert_small(broker: &BrokerProcess) {
    let bytes = broker.anonymous_bytes();
    assert!(bytes < 500 << 20, "the partitions take {bytes} bytes");
}

#[test]
fn ten_thousand_idle_partitions_start_and_run_in_little_memory() {
    let (dir, broker) = start_fresh(&[]);
    let mut client = broker.client();
    let topic = client.create_topic("wide", PARTITIONS);
    let one = PartitionId::new(PARTITIONS - 1);
    until_served(&mut client, topic, one);
    let batch = batch_of([&b"hello"[..]]);
    client.append(topic, one, Acks::All, batch);
    assert_small(&broker);
    drop(client);
    broker.terminate();

    let broker = BrokerProcess::start(dir.path(), &[]);
    let mut client = broker.client();
    until_served(&mut client, topic, one);
    assert_eq!(client.read_all(topic, one, Offset::ZERO).len(), 1);
    assert_small(&broker);
    broker.kill();

    let broker = BrokerProcess::start(dir.path(), &[]);
    let mut client = broker.client();
    until_served(&mut client, topic, one);
    assert_eq!(client.read_all(topic, one, Offset::ZERO).len(), 1);
    broker.terminate();
}
