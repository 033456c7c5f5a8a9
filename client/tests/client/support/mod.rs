//! A fake broker in memory. It rejects, delays, forgets and disconnects on demand, and keeps all appended records for
//! inspection by the tests.

mod answers;
mod calls;
mod compacted;
mod groups;
mod log;
mod server;
mod shard;
mod traces;
mod transactions;
mod world;

pub use calls::{
    all_good, build_reader, connect, enqueue, fails, next, next_offset, next_record, read_rest,
    reader_to_end, send, send_error, send_many, send_many_to, sorted_values, succeeds,
};
pub use groups::CoordinatorAction;
pub use server::{BrokerAction, FakeBroker, Held};
pub use traces::Traces;

use std::time::Duration;

use highwater_client::{
    Backoff, Client, ClientBuilder, Compression, PartitionId, PartitionName, Producer,
    ProducerBuilder, ProducerRecord,
};

/// Fails the test, and shows the value, unless it matches the pattern.
macro_rules! assert_matches {
    ($value:expr, $pattern:pat $(if $guard:expr)?) => {
        match &$value {
            $pattern $(if $guard)? => {}
            other => panic!("{other:?} is not {}", stringify!($pattern $(if $guard)?)),
        }
    };
}
pub(crate) use assert_matches;

/// No step in these tests takes longer unless it hangs.
pub const DEADLINE: Duration = Duration::from_secs(60);

pub const CODECS: [Compression; 4] = [
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

pub const QUICK_BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(2),
    max: Duration::from_millis(20),
};

/// A client that retries quickly.
pub fn quick(broker: &FakeBroker) -> ClientBuilder {
    Client::builder()
        .seeds([broker.address()])
        .client_name("test")
        .connect_timeout(Duration::from_secs(5))
        .request_timeout(Duration::from_secs(10))
        .backoff(QUICK_BACKOFF)
}

/// A broker that has the topic `t`, and a client of it.
pub async fn start(partitions: usize) -> (FakeBroker, Client) {
    let broker = FakeBroker::with_topic(partitions).await;
    let client = connect(&broker).await;
    (broker, client)
}

/// A broker that has the topic `t`, and a producer with the default settings.
pub async fn start_producer(partitions: usize) -> (FakeBroker, Producer) {
    start_with(partitions, |builder| builder).await
}

/// A broker that has the topic `t`, and a producer with these settings.
pub async fn start_with(
    partitions: usize,
    settings: impl FnOnce(ProducerBuilder) -> ProducerBuilder,
) -> (FakeBroker, Producer) {
    let (broker, client) = start(partitions).await;
    (broker, settings(client.producer()).build())
}

/// A partition of the topic `t`.
pub fn name(partition: u32) -> PartitionName {
    PartitionName::new("t", PartitionId::new(partition))
}

/// The numbers below `count`, as text.
pub fn numbers(count: u32) -> Vec<String> {
    (0..count).map(|n| n.to_string()).collect()
}

/// A record for the topic `t`.
pub fn record(value: impl std::fmt::Display) -> ProducerRecord {
    ProducerRecord::new("t", value.to_string())
}

/// The value of a record, which must be text.
pub fn text(value: Option<&[u8]>) -> String {
    String::from_utf8(value.unwrap_or_default().to_vec()).unwrap()
}

/// Fails the test if the future takes too long.
pub async fn soon<F: Future>(future: F) -> F::Output {
    let output = tokio::time::timeout(DEADLINE, future).await;
    output.expect("nothing here takes that long")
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

/// Runs work that blocks on a thread without a runtime, so that the fake broker goes on meanwhile.
pub async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let _ = done.send(work());
    });
    soon(result).await.expect("the thread does not panic")
}

/// A runtime that runs only while somebody blocks on it.
pub fn single_threaded() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

/// A runtime with one worker, which a task can block.
pub fn with_one_worker() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(1).enable_all().build().unwrap()
}
