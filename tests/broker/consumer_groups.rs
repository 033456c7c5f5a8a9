//! Consumers in groups, with real brokers: members come and go, and brokers fail.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Client, Commit, ConsumeError, Consumer, ConsumerBuilder, NewTopic, Offset, PartitionId,
    PartitionName, ReadBatch, Rebalance, Start,
};
use highwater_tests::embedded::{
    client, client_of, create_replicated, start_broker, start_quick_cluster,
};
use highwater_tests::waiting::{DEADLINE, eventually};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The shortest session that coordinators accept.
const SESSION: Duration = Duration::from_secs(1);
const PARTITIONS: u32 = 4;

fn name(topic: &str, partition: u32) -> PartitionName {
    PartitionName::new(topic, PartitionId::new(partition))
}

/// How far a group has handled each partition. Every member starts at the committed offsets, so it never begins behind
/// that.
#[derive(Debug, Default)]
struct Handled {
    ends: Mutex<BTreeMap<PartitionId, Offset>>,
    /// What must not happen: skipped records and members that cannot go on.
    problems: Mutex<Vec<String>>,
}

impl Handled {
    fn add(&self, batch: &ReadBatch) {
        let mut ends = self.ends.lock().unwrap();
        let end = ends.entry(batch.partition()).or_default();
        if batch.base_offset() > *end {
            let (partition, next) = (batch.partition(), batch.base_offset());
            let problem = format!("partition {partition}: {end} to {next} were skipped");
            self.add_problem(problem);
        }
        *end = batch.next_offset().max(*end);
    }

    fn add_problem(&self, problem: String) {
        self.problems.lock().unwrap().push(problem);
    }

    fn check(&self) {
        let problems = self.problems.lock().unwrap();
        assert!(problems.is_empty(), "{problems:?}");
    }

    fn ends(&self) -> BTreeMap<PartitionId, Offset> {
        self.ends.lock().unwrap().clone()
    }

    /// Waits until the group has handled new records of every partition.
    async fn progress(&self, what: &str) {
        let before = self.ends();
        eventually(what, async || {
            self.check();
            let now = self.ends();
            now.len() == PARTITIONS as usize
                && now.iter().all(|(at, end)| Some(end) > before.get(at))
        })
        .await;
    }
}

fn runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).enable_all().build().unwrap()
}

/// A client without a thread of its own. When its runtime ends or is blocked, it is like a process that is killed or suspended.
async fn client_on_this_runtime(seeds: &[String]) -> Client {
    let builder = Client::builder().seeds(seeds.to_vec()).own_thread(false);
    builder.connect().await.expect("a broker answers")
}

/// A member with a runtime of its own, so that it can vanish like a killed process.
struct Member {
    runtime: Runtime,
    leave: oneshot::Sender<()>,
    left: JoinHandle<()>,
}

impl Member {
    fn start(seeds: &[String], handled: &Arc<Handled>) -> Self {
        let runtime = runtime();
        let (leave, leaving) = oneshot::channel();
        let (seeds, handled) = (seeds.to_vec(), Arc::clone(handled));
        let left = runtime.spawn(async move {
            if let Err(error) = handle(&seeds, &handled, leaving).await {
                handled.add_problem(format!("a member stopped: {error}"));
            }
        });
        Self {
            runtime,
            leave,
            left,
        }
    }

    async fn leave(self) {
        self.leave.send(()).unwrap();
        self.left.await.unwrap();
        self.runtime.shutdown_background();
    }

    /// The coordinator hears nothing of it.
    fn kill(self) {
        self.runtime.shutdown_background();
    }
}

/// Handles records until the member is told to leave.
async fn handle(
    seeds: &[String],
    handled: &Handled,
    mut leaving: oneshot::Receiver<()>,
) -> Result<(), ConsumeError> {
    let client = client_on_this_runtime(seeds).await;
    let mut consumer = consumer(&client).build().await?;
    loop {
        let batch = tokio::select! {
            batch = consumer.next_batch() => batch,
            _ = &mut leaving => return consumer.close(DEADLINE).await,
        };
        let batch = match batch {
            Ok(Some(batch)) => batch,
            Ok(None) => return Ok(()),
            Err(error) if error.is_retriable() => continue,
            Err(error) => return Err(error),
        };
        handled.add(&batch);
        match consumer.commit(&batch).await {
            // The next owner handles the batch again.
            Err(ConsumeError::Lost { .. }) | Ok(()) => {}
            Err(error) if error.is_retriable() => {}
            Err(error) => return Err(error),
        }
    }
}

/// Sends records to all partitions until it is told to stop.
async fn produce(client: Client, stop: Arc<AtomicBool>) {
    let producer = client.producer().build();
    while !stop.load(Ordering::Relaxed) {
        for partition in (0..PARTITIONS).map(PartitionId::new) {
            let sent = producer.enqueue_many("orders", Some(partition), ["a", "b", "c"]);
            sent.await.unwrap().await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

async fn coordinator(client: &Client) -> usize {
    let group = client.admin().describe_group("billing").await.unwrap();
    group.coordinator.unwrap().get() as usize - 1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_record_is_skipped_while_members_and_brokers_come_and_go() {
    let mut cluster =
        start_quick_cluster(3, |config| config.coordinators.group_partitions = 2).await;
    let client = client(&cluster).await;
    create_replicated(&client, "orders", PARTITIONS).await;
    let stop = Arc::new(AtomicBool::new(false));
    let producing = tokio::spawn(produce(client.clone(), Arc::clone(&stop)));

    let handled = Arc::new(Handled::default());
    let seeds = cluster.addresses().to_vec();
    let first = Member::start(&seeds, &handled);
    handled.progress("one member").await;
    let second = Member::start(&seeds, &handled);
    eventually("both members have partitions", async || {
        let group = client.admin().describe_group("billing").await.unwrap();
        let owned = group.members.iter().map(|member| member.partitions.len());
        owned.eq([2, 2])
    })
    .await;
    handled.progress("two members").await;
    first.leave().await;
    handled.progress("one has left").await;
    let third = Member::start(&seeds, &handled);
    handled.progress("another one has joined").await;
    second.kill();
    handled.progress("one was killed").await;

    let lost = coordinator(&client).await;
    cluster.kill(lost).await.unwrap();
    handled.progress("the coordinator was killed").await;
    for broker in (0..3).filter(|broker| *broker != lost) {
        cluster.kill(broker).await.unwrap();
    }
    cluster.restart_all().await.unwrap();
    handled.progress("all brokers were killed").await;

    stop.store(true, Ordering::Relaxed);
    producing.await.unwrap();
    third.leave().await;
    // What was handled is committed, and the next member handles the rest.
    let last = Member::start(&seeds, &handled);
    let admin = client.admin();
    eventually("everything is handled and committed", async || {
        let positions = admin.group_positions("billing").await.unwrap();
        positions.len() == PARTITIONS as usize && positions.iter().all(|p| p.lag() == Some(0))
    })
    .await;
    last.leave().await;
    let positions = admin.group_positions("billing").await.unwrap();
    let committed = positions.into_iter();
    let committed = committed.map(|p| (p.partition.partition, p.committed.unwrap()));
    assert_eq!(committed.collect::<BTreeMap<_, _>>(), handled.ends());
    handled.check();
    cluster.shutdown().await.unwrap();
}

/// A broker with a topic, whose partitions have batches of ten records.
async fn broker(partitions: u32, batches: usize) -> (EmbeddedBroker, Client) {
    let broker = start_broker(|config| config.coordinators.group_partitions = 1);
    let broker = broker.await.unwrap();
    let client = client_of(&broker).await;
    fill(&client, "orders", partitions, batches).await;
    (broker, client)
}

async fn fill(client: &Client, topic: &str, partitions: u32, batches: usize) {
    let new = NewTopic::new(topic).partitions(partitions).if_not_exists();
    client.admin().create_topic(new).await.unwrap();
    let producer = client.producer().batch_records(10).build();
    for partition in (0..partitions).map(PartitionId::new) {
        let records = vec!["x"; 10 * batches];
        let sent = producer.enqueue_many(topic, Some(partition), records);
        sent.await.unwrap().await.unwrap();
    }
}

fn consumer(client: &Client) -> ConsumerBuilder {
    let consumer = client.consumer("billing").topics(["orders"]);
    consumer.start(Start::Beginning).session_timeout(SESSION)
}

async fn next(consumer: &mut Consumer) -> ReadBatch {
    let batch = timeout(DEADLINE, consumer.next_batch()).await;
    batch.expect("a batch in time").unwrap().unwrap()
}

async fn committed(client: &Client) -> Option<u64> {
    let positions = client.admin().group_positions("billing").await.unwrap();
    positions.first()?.committed.map(Offset::get)
}

/// Reads until a consumer owns this many partitions.
async fn until_owns(consumer: &mut Consumer, partitions: usize) {
    let owns = async {
        while consumer.partitions().len() != partitions {
            let _ = timeout(Duration::from_millis(20), consumer.next_batch()).await;
        }
    };
    timeout(DEADLINE, owns).await.expect("partitions in time");
}

#[tokio::test]
async fn a_static_member_comes_back_without_a_rebalance() {
    let (broker, client) = broker(4, 1).await;
    let changes = Arc::new(Mutex::new(0));
    let count = Arc::clone(&changes);
    // Both sessions outlast the test: the end of one would be a rebalance.
    let patient = || consumer(&client).session_timeout(DEADLINE);
    let other = patient().on_rebalance(move |_: Rebalance| {
        *count.lock().unwrap() += 1;
        async {}
    });
    let mut other = other.build().await.unwrap();
    let pod = || patient().instance("pod-7");
    let mut first = pod().build().await.unwrap();
    while other.partitions().len() + first.partitions().len() != 4 || first.partitions().is_empty()
    {
        let _ = timeout(Duration::from_millis(20), other.next_batch()).await;
        let _ = timeout(Duration::from_millis(20), first.next_batch()).await;
    }
    let (before, owned) = (*changes.lock().unwrap(), first.partitions());
    first.close(DEADLINE).await.unwrap();
    let mut second = pod().build().await.unwrap();
    until_owns(&mut second, 2).await;
    assert_eq!(second.partitions(), owned);
    // A rebalance would have reached the other member by now.
    let _ = timeout(Duration::from_millis(300), other.next_batch()).await;
    assert_eq!(*changes.lock().unwrap(), before);
    assert_eq!(other.partitions().len(), 2);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_pattern_subscription_picks_up_topics_created_later() {
    let (broker, client) = broker(1, 1).await;
    let all = client.consumer("billing").pattern("orders.*");
    let mut all = all.start(Start::Beginning).build().await.unwrap();
    assert_eq!(next(&mut all).await.topic().as_str(), "orders");
    fill(&client, "invoices", 1, 1).await;
    fill(&client, "orders-eu", 1, 1).await;
    assert_eq!(next(&mut all).await.topic().as_str(), "orders-eu");
    assert_eq!(all.partitions(), [name("orders", 0), name("orders-eu", 0)]);
    broker.shutdown().await.unwrap();
}

/// A process that is suspended sends no heartbeats.
#[tokio::test]
async fn a_consumer_cannot_commit_after_its_partition_was_reassigned() {
    let (broker, client) = broker(1, 3).await;
    let address = broker.address().to_string();
    let (blocks, is_blocked) = oneshot::channel();
    let (resume, resumed) = mpsc::channel();
    let blocked = std::thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let client = client_on_this_runtime(&[address]).await;
            let mut consumer = consumer(&client).build().await.unwrap();
            let batch = next(&mut consumer).await;
            blocks.send(()).unwrap();
            resumed.recv().unwrap();
            consumer.commit(&batch).await
        })
    });
    is_blocked.await.unwrap();
    let owner = consumer(&client).session_timeout(DEADLINE);
    let mut owner = owner.build().await.unwrap();
    for _ in 0..2 {
        let batch = next(&mut owner).await;
        owner.commit(&batch).await.unwrap();
    }
    resume.send(()).unwrap();
    let refused = tokio::task::spawn_blocking(|| blocked.join().unwrap());
    let refused = refused.await.unwrap().unwrap_err();
    assert!(matches!(refused, ConsumeError::Lost { .. }), "{refused}");
    assert_eq!(committed(&client).await, Some(20));
    broker.shutdown().await.unwrap();
}

/// A consumer that was killed while it handled its second batch.
async fn killed_in_second_batch(broker: &EmbeddedBroker, commit: Commit) {
    let runtime = runtime();
    let address = broker.address().to_string();
    let handling = runtime.spawn(async move {
        let client = client_on_this_runtime(&[address]).await;
        let mut consumer = consumer(&client).commit(commit).build().await.unwrap();
        // On a busy machine, it may lose its session and begin again.
        while next(&mut consumer).await.base_offset() < Offset::new(10) {}
        let first_batch = async || committed(&client).await >= Some(10);
        eventually("the first batch is committed", first_batch).await;
        consumer
    });
    let _consumer = handling.await.unwrap();
    runtime.shutdown_background();
}

#[tokio::test]
async fn the_commit_mode_determines_whether_a_batch_is_redelivered_after_a_consumer_crash() {
    // The second batch was being handled. It comes again, or not.
    for (commit, next_offset) in [(Commit::Handled, 10), (Commit::BeforeHandling, 20)] {
        let (broker, client) = broker(1, 3).await;
        killed_in_second_batch(&broker, commit).await;
        let mut successor = consumer(&client).commit(commit).build().await.unwrap();
        let batch = next(&mut successor).await;
        assert_eq!(batch.base_offset().get(), next_offset, "{commit:?}");
        broker.shutdown().await.unwrap();
    }
}
