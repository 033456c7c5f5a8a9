//! A fake broker in memory. It rejects, delays, forgets and disconnects on demand, and keeps all appended records for
//! inspection by the tests.

mod answers;
mod compacted;
mod groups;
mod log;
mod server;
mod shard;
mod transactions;
mod world;

pub use groups::GroupVerdict;
pub use log::values;
pub use server::{FakeBroker, Held, Verdict};

use std::time::Duration;

use highwater_client::{
    Backoff, BatchAck, Client, ClientBuilder, PartitionId, Producer, ProducerRecord, Reader,
    RecordSlices, Until,
};

/// No step in these tests takes longer unless it hangs.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// A client that retries quickly.
pub fn quick(broker: &FakeBroker) -> ClientBuilder {
    Client::builder()
        .seeds([broker.address()])
        .client_name("test")
        .connect_timeout(Duration::from_secs(5))
        .request_timeout(Duration::from_secs(10))
        .backoff(Backoff {
            first: Duration::from_millis(2),
            max: Duration::from_millis(20),
        })
}

/// A broker that has the topic `t`, and a client of it.
pub async fn start(partitions: usize) -> (FakeBroker, Client) {
    let broker = FakeBroker::with_topic(partitions).await;
    let client = soon(quick(&broker).connect()).await.unwrap();
    (broker, client)
}

/// A record for the topic `t`.
pub fn record(value: impl std::fmt::Display) -> ProducerRecord {
    ProducerRecord::new("t", value.to_string())
}

/// Sends records to the topic `t`, and waits until all are acknowledged.
pub async fn send_many<'r>(
    producer: &Producer,
    partition: Option<PartitionId>,
    records: impl IntoIterator<Item: Into<RecordSlices<'r>>>,
) -> BatchAck {
    let pending = soon(producer.enqueue_many("t", partition, records)).await;
    soon(pending.unwrap()).await.unwrap()
}

/// A reader of all that the topic `t` has now.
pub async fn reader_to_end(client: &Client) -> Reader {
    let builder = client.reader("t").until(Until::End);
    soon(builder.build()).await.unwrap()
}

/// Fails the test if the future takes too long.
pub async fn soon<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(DEADLINE, future)
        .await
        .expect("nothing here takes that long")
}

/// Waits until a condition is true.
pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let waited = tokio::time::timeout(DEADLINE, waiting).await;
    assert!(waited.is_ok(), "never came about: {what}");
}
