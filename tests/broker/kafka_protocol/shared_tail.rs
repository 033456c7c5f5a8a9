//! Readers that wait at the end of one partition share their fetches, but do not depend on each other.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use highwater_kafka::error::codes::NONE;
use highwater_kafka::messages::fetch::FetchRequest;
use highwater_tests::embedded::start_broker;
use highwater_tests::http::metric;
use highwater_tests::kafka_connection::KafkaConnection;
use uuid::Uuid;

use super::{append, batch, create, fetch, metadata, produce};

/// It names topics, so requests need no topic id.
const VERSION: i16 = 12;

/// More than a network thread wakes in one group.
const READERS: usize = 40;

/// Records that are sent with `sendfile`, sent from the map of the segment, and copied into the response.
const RECORD_BYTES: [usize; 3] = [200_000, 10_000, 20];

/// The readers of a partition, and its producer.
struct Tail {
    producer: KafkaConnection,
    readers: Vec<KafkaConnection>,
    end: i64,
}

impl Tail {
    /// Lets all readers wait for the next record. `host` asks second, which makes its fetch the one that later ones share.
    fn wait_with(&mut self, host: &mut KafkaConnection) {
        let request = fetch(Uuid::nil(), VERSION, self.end, 120_000);
        let (first, others) = self.readers.split_first_mut().expect("there are readers");
        for reader in [first, host].into_iter().chain(others) {
            reader.send(&request, VERSION);
            // During a round trip, the broker's only network thread nearly always reads the fetch, too.
            self.producer.ask(&metadata(), VERSION);
        }
    }

    /// Appends a record, and checks that every reader gets exactly that one.
    fn deliver(&mut self, record_bytes: usize) {
        let sent = batch(&[&format!("{:010}", self.end).repeat(record_bytes / 10)]);
        let request = produce(Uuid::nil(), VERSION, -1, &sent);
        let appended = append(&mut self.producer, &request, VERSION);
        assert_eq!(
            (appended.error_code, appended.base_offset),
            (NONE, self.end)
        );
        for (number, reader) in self.readers.iter_mut().enumerate() {
            let fetched = reader.receive::<FetchRequest>(VERSION);
            let result = &fetched.responses[0].partitions[0];
            assert_eq!(result.error_code, NONE, "reader {number}");
            let records = result.records.as_ref().expect("there are records");
            // The leader writes offset and epoch into the first 16 bytes of a batch.
            let is_same =
                records.starts_with(&self.end.to_be_bytes()) && records[16..] == sent[16..];
            assert!(is_same, "reader {number} at offset {}", self.end);
        }
        self.end += 1;
    }
}

async fn shared_fetches(admin: SocketAddr) -> u64 {
    metric(admin, "kafka_shared_fetches_total")
        .await
        .unwrap_or(0)
}

#[tokio::test]
async fn readers_of_one_tail_get_every_record_although_one_never_reads_and_one_disconnects() {
    let broker = start_broker(|config| config.network.threads = Some(1))
        .await
        .unwrap();
    let (address, admin) = (broker.kafka_address(), broker.admin_address());
    let mut tail = Tail {
        producer: KafkaConnection::open(address),
        readers: (0..READERS)
            .map(|_| KafkaConnection::open(address))
            .collect(),
        end: 0,
    };
    create(&mut tail.producer);
    // Half of the readers have other correlation ids, so a response with a foreign one is noticed.
    for reader in tail.readers.iter_mut().step_by(2) {
        reader.ask(&metadata(), VERSION);
    }
    for record_bytes in RECORD_BYTES {
        let mut leaving = KafkaConnection::open(address);
        tail.wait_with(&mut leaving);
        drop(leaving);
        tail.deliver(record_bytes);

        // It asks for the first, large record more often than the buffers of its sockets can hold.
        let mut stalled = KafkaConnection::open(address);
        let mut backlog = fetch(Uuid::nil(), VERSION, 0, 0);
        backlog.topics[0].partitions[0].partition_max_bytes = 250_000;
        for _ in 0..30 {
            stalled.send(&backlog, VERSION);
        }
        let before = shared_fetches(admin).await;
        let deadline = Instant::now() + Duration::from_secs(30);
        while shared_fetches(admin).await == before {
            assert!(
                Instant::now() < deadline,
                "no fetch of {record_bytes} bytes was shared"
            );
            tail.wait_with(&mut stalled);
            tail.deliver(record_bytes);
        }
    }
    drop(tail);
    broker.shutdown().await.unwrap();
}
