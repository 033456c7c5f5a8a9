//! A consumer group whose members join and leave all the time, while all of them commit after every batch.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use highwater_client::{Client, ConsumeError, Offset, PartitionId, Start};
use highwater_tests::embedded::{client, create_replicated, start_quick_cluster};
use highwater_tests::waiting::{DEADLINE, eventually};
use tokio::time::timeout;

const PARTITIONS: u32 = 6;
/// Members at the same time.
const MEMBERS: usize = 4;
/// How often each of them is replaced.
const ROUNDS: usize = 15;

type Ends = BTreeMap<PartitionId, Offset>;

#[derive(Debug, Default)]
struct Group {
    /// How far each partition was handled, without a gap.
    handled: Mutex<Ends>,
    /// The highest commits that were acknowledged.
    acknowledged: Mutex<Ends>,
    is_over: AtomicBool,
}

/// Raises the end of a partition, and returns the one before.
fn raise(ends: &Mutex<Ends>, partition: PartitionId, end: Offset) -> Offset {
    let mut ends = ends.lock().unwrap();
    let known = ends.entry(partition).or_default();
    let before = *known;
    *known = end.max(before);
    before
}

impl Group {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Handles batches as a member, and leaves. A member that gets none leaves soon.
    async fn join(&self, client: &Client, batches: usize) -> Result<(), ConsumeError> {
        let consumer = client.consumer("billing").topics(["orders"]);
        let mut consumer = consumer.start(Start::Beginning).build().await?;
        for _ in 0..batches {
            let next = timeout(Duration::from_millis(300), consumer.next_batch()).await;
            let Ok(Some(batch)) = next.unwrap_or(Ok(None)) else {
                break;
            };
            let (partition, end) = (batch.partition(), batch.next_offset());
            let (first, last) = (batch.base_offset(), raise(&self.handled, partition, end));
            assert!(first <= last, "{partition}: {last} to {first} were skipped");
            match consumer.commit(&batch).await {
                Ok(()) => _ = raise(&self.acknowledged, partition, end),
                // The next owner handles the batch again.
                Err(ConsumeError::Lost { .. }) => {}
                Err(error) if error.is_retriable() => {}
                Err(error) => return Err(error),
            }
        }
        consumer.close(DEADLINE).await
    }

    /// Looks at the committed offsets, which only grow, and include every acknowledged commit.
    async fn watch(&self, client: &Client) -> usize {
        let (mut before, mut looks) = (Ends::new(), 0);
        while !self.is_over() {
            for (partition, end) in &*self.acknowledged.lock().unwrap() {
                let least = before.entry(*partition).or_default();
                *least = (*end).max(*least);
            }
            let now = committed(client).await;
            for (partition, end) in &before {
                let now = now.get(partition);
                assert!(now >= Some(end), "{partition}: {end} became {now:?}");
            }
            before = now;
            looks += 1;
        }
        looks
    }
}

async fn committed(client: &Client) -> Ends {
    let positions = client.admin().group_positions("billing").await.unwrap();
    let positions = positions.into_iter();
    let committed = positions.filter_map(|one| Some((one.partition.partition, one.committed?)));
    committed.collect()
}

/// Sends records to all partitions until the group is over. Returns their ends.
async fn produce(client: &Client, group: &Group) -> Ends {
    let producer = client.producer().build();
    let mut ends = Ends::new();
    while !group.is_over() {
        for partition in (0..PARTITIONS).map(PartitionId::new) {
            let sent = producer.enqueue_many("orders", Some(partition), ["a", "b", "c"]);
            sent.await.unwrap().await.unwrap();
            let end = ends.entry(partition).or_default();
            *end = Offset::new(end.get() + 3);
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    ends
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_offsets_stay_consistent_while_members_constantly_join_and_leave() {
    let cluster = start_quick_cluster(3, |config| {
        config.coordinators.group_partitions = 1;
        config.coordinators.assignment_interval = Duration::from_millis(50);
    })
    .await;
    let client = client(&cluster).await;
    create_replicated(&client, "orders", PARTITIONS).await;

    let group = Arc::new(Group::default());
    let (of_producer, of_watcher) = (client.clone(), client.clone());
    let (produced, watched) = (Arc::clone(&group), Arc::clone(&group));
    let producing = tokio::spawn(async move { produce(&of_producer, &produced).await });
    let watching = tokio::spawn(async move { watched.watch(&of_watcher).await });
    let members = (0..MEMBERS).map(|member| {
        let (client, group) = (client.clone(), Arc::clone(&group));
        tokio::spawn(async move {
            for round in 0..ROUNDS {
                let batches = 1 + (5 * member + 3 * round) % 11;
                group.join(&client, batches).await.unwrap();
            }
        })
    });
    for member in members.collect::<Vec<_>>() {
        member.await.unwrap();
    }
    group.is_over.store(true, Ordering::Relaxed);
    assert!(watching.await.unwrap() > ROUNDS);
    let ends = producing.await.unwrap();

    eventually("everything is handled and committed", async || {
        group.join(&client, usize::MAX).await.unwrap();
        committed(&client).await == ends
    })
    .await;
    assert_eq!(*group.handled.lock().unwrap(), ends);
    cluster.shutdown().await.unwrap();
}
