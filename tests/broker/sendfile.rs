//! Large responses go from the segment file to the socket without passing through the broker.

use std::net::Ipv4Addr;

use bytes::Bytes;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::{Acks, FetchRequest};
use highwater_tests::broker_process::{BrokerProcess, start_connected};
use highwater_tests::raw::{RawClient, batch_of};
use highwater_tests::requests::{delete_request, fetch_request, produce_request};

const TOPIC: &str = "orders";
const PARTITION: PartitionId = PartitionId::ZERO;

/// Bytes that the broker has read from files. `sendfile` counts, access to a map does not.
fn bytes_read(broker: &BrokerProcess) -> usize {
    let io = std::fs::read_to_string(format!("/proc/{}/io", broker.pid())).unwrap();
    let bytes = io.lines().find_map(|line| line.strip_prefix("rchar: "));
    bytes.unwrap().parse().unwrap()
}

/// A topic with a small batch and a large one, and the large one as it was sent.
fn fill(client: &mut RawClient) -> (TopicId, Bytes) {
    let topic = client.create_topic(TOPIC, 1);
    let value: Vec<u8> = (0..900_000_u32).map(|n| (n % 251) as u8).collect();
    let large = batch_of([&value[..]]);
    for batch in [batch_of([&b"small"[..]]), large.clone()] {
        client.append(topic, PARTITION, Acks::All, batch);
    }
    (topic, large)
}

/// The leader writes offset and epoch into the first 16 bytes of a batch.
fn ends_with_batch(records: &[u8], batch: &[u8]) -> bool {
    records.ends_with(&batch[16..])
}

#[test]
fn large_batches_are_sent_to_a_consumer_with_sendfile() {
    let (_dir, broker, mut client) = start_connected(&[]);
    let (topic, large) = fill(&mut client);
    let before = bytes_read(&broker);
    for offset in [0, 1].map(Offset::new) {
        let (records, _) = client.fetch(topic, PARTITION, offset).unwrap();
        assert!(ends_with_batch(&records, &large));
    }
    // The last call may still be returning.
    client.assert_served();
    assert!(bytes_read(&broker) - before >= 2 * large.len());
}

#[test]
fn pending_fetch_responses_reach_a_slow_consumer_after_the_topic_is_deleted() {
    const FETCHES: usize = 8;
    let (_dir, broker, mut client) = start_connected(&[]);
    let (topic, large) = fill(&mut client);
    let slow = RawClient::connect_with_small_buffers(Ipv4Addr::LOCALHOST.into(), broker.address());
    let mut slow = slow.unwrap().greeted();
    // More than the buffers of the sockets hold.
    for _ in 0..FETCHES {
        slow.long_poll(topic, PARTITION, 0);
    }
    // Requests are handled in order, and this one shows when the fetches have their records.
    let records = batch_of([&b"last"[..]]);
    slow.send(&produce_request(topic, PARTITION, Acks::None, records));
    let last = client.call(&fetch_request(topic, PARTITION, Offset::new(2), 20_000));
    assert!(!last.unwrap().topics[0].partitions[0].records.is_empty());
    client.call(&delete_request(TOPIC)).unwrap();
    for _ in 0..FETCHES {
        let response = slow.any_response::<FetchRequest>().unwrap();
        let records = &response.topics[0].partitions[0].records;
        assert!(ends_with_batch(records, &large));
    }
}
