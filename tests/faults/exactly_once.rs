//! An application that reads records and writes others has exactly one result of each, whatever is killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use highwater_broker::EmbeddedCluster;
use highwater_client::{
    Client, Consumer, ProducerRecord, ReadBatch, Start, TransactionError, TransactionalProducer,
};
use highwater_tests::embedded::{client, create_replicated, quick, read_texts, start_cluster};
use highwater_tests::waiting::eventually;
use tokio::sync::oneshot;

/// Records that the application may be behind. It copies them one by one, and each transaction waits for several disks.
const BEHIND_MAX: u32 = 20;

/// Copies a batch to two topics, and commits the position behind it.
async fn copy(
    copier: &mut TransactionalProducer,
    input: &Consumer,
    batch: &ReadBatch,
) -> Result<(), TransactionError> {
    let transaction = copier.begin().await?;
    for record in batch {
        let value = record.unwrap().value.unwrap().to_vec();
        for topic in ["left", "right"] {
            let copy = ProducerRecord::new(topic, value.clone()).key(value.clone());
            let _pending = transaction.enqueue(copy).await?;
        }
    }
    transaction.commit_offsets(input, batch).await?;
    transaction.commit().await
}

async fn work(seeds: &[String], instance: usize, copied: &AtomicU32) {
    // Without a thread of its own, the client ends with its runtime, as if its process were killed.
    let client = Client::builder().seeds(seeds.to_vec()).own_thread(false);
    let client = client.connect().await.unwrap();
    let copier = client.transactional(format!("copier-{instance}"));
    let mut copier = copier.build().await.unwrap();
    let input = client.consumer("copiers").topics(["in"]);
    let input = input.session_timeout(Duration::from_secs(2));
    let mut input = input.start(Start::Beginning).build().await.unwrap();
    while let Some(batch) = input.next_batch().await.unwrap() {
        match copy(&mut copier, &input, &batch).await {
            Ok(()) => {
                copied.fetch_add(batch.records().count() as u32, Ordering::Relaxed);
            }
            Err(error) => {
                assert!(error.is_retriable(), "{error}");
                input.rewind().await.unwrap();
            }
        }
    }
}

/// An instance of the application, with a runtime of its own.
struct Worker {
    kill: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Worker {
    fn start(cluster: &EmbeddedCluster, instance: usize, copied: &Arc<AtomicU32>) -> Self {
        let (seeds, copied) = (cluster.addresses().to_vec(), Arc::clone(copied));
        let (kill, killed) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build().unwrap();
            runtime.block_on(async {
                tokio::select! {
                    _ = killed => {}
                    () = work(&seeds, instance, &copied) => {}
                }
            });
            // Nobody aborts the transaction or leaves the group: the tasks that would do so never run.
        });
        Self { kill, thread }
    }

    /// Ends it without any farewell.
    fn kill(self) {
        let _ = self.kill.send(());
        self.thread.join().unwrap();
    }
}

/// The committed values of a topic, sorted.
async fn read(client: &Client, topic: &str) -> Vec<u32> {
    let texts = read_texts(client, topic).await;
    let mut values: Vec<u32> = texts.iter().map(|text| text.parse().unwrap()).collect();
    values.sort_unstable();
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_record_is_processed_exactly_once_when_a_broker_and_workers_are_killed() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let client = client(&cluster).await;
    for (topic, partitions) in [("in", 4), ("left", 2), ("right", 1)] {
        create_replicated(&client, topic, partitions).await;
    }
    let copied = Arc::new(AtomicU32::new(0));
    let workers = (0..2).map(|n| Worker::start(&cluster, n, &copied));
    let mut workers: Vec<_> = workers.collect();

    // There is something to do at any time.
    let is_over = Arc::new(AtomicBool::new(false));
    let (stop, done) = (Arc::clone(&is_over), Arc::clone(&copied));
    let producer = client.producer().batch_records(4).build();
    let feeding = tokio::spawn(async move {
        let mut sent = 0_u32;
        while !stop.load(Ordering::Relaxed) {
            // A copy whose transaction ended with a kill is not counted.
            if sent > done.load(Ordering::Relaxed) + BEHIND_MAX {
                tokio::time::sleep(Duration::from_millis(5)).await;
                continue;
            }
            let value = sent.to_string();
            let record = ProducerRecord::new("in", value.clone()).key(value);
            producer.send(record).await.unwrap();
            sent += 1;
        }
        sent
    });

    let progress = async |more: usize| {
        let before = read(&client, "left").await.len();
        let goes_on = async || read(&client, "left").await.len() >= before + more;
        eventually("the application goes on", goes_on).await;
    };
    progress(10).await;
    // It leads partitions and coordinates transactions. The instance leaves an open transaction behind.
    cluster.kill(0).await.unwrap();
    workers.remove(0).kill();
    workers.push(Worker::start(&cluster, 0, &copied));
    progress(10).await;
    cluster.restart(0).await.unwrap();
    workers.remove(0).kill();
    workers.push(Worker::start(&cluster, 1, &copied));
    progress(10).await;
    is_over.store(true, Ordering::Relaxed);
    let sent = feeding.await.unwrap();
    // Each topic gets the last marker at its own time.
    let is_copied = async || {
        let (left, right) = (read(&client, "left").await, read(&client, "right").await);
        left.len().min(right.len()) >= sent as usize
    };
    eventually("everything is copied", is_copied).await;
    workers.into_iter().for_each(Worker::kill);
    let expected: Vec<u32> = (0..sent).collect();
    assert_eq!(read(&client, "left").await, expected);
    assert_eq!(read(&client, "right").await, expected);
}
