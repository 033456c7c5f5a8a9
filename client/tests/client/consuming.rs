//! Consumers: what they read, commit and give up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use highwater_client::{
    Client, Commit, ConsumeError, Consumer, ConsumerBuilder, ErrorCode, Offset, PartitionId,
    PartitionName, ReadBatch, Rebalance, Start,
};
use highwater_protocol::api::Api;
use parking_lot::Mutex;

use crate::reading::with_extreme_options;
use crate::support::{
    CoordinatorAction, FakeBroker, connect, eventually, fails, name, next, quick, send_many, soon,
    start, succeeds,
};

/// The shortest session that coordinators accept.
pub(crate) const SESSION: Duration = Duration::from_secs(1);
pub(crate) const CLOSE: Duration = Duration::from_secs(10);

/// Fills a partition with batches of ten records.
pub(crate) async fn fill(client: &Client, partition: u32, records: usize) {
    let producer = client.producer().batch_records(10).build();
    let partition = Some(PartitionId::new(partition));
    send_many(&producer, partition, vec!["x"; records]).await;
}

/// A broker whose topic has so many records in each partition, and a client of it.
pub(crate) async fn filled(partitions: u32, records: usize) -> (FakeBroker, Client) {
    let (broker, client) = start(partitions as usize).await;
    for partition in 0..partitions {
        fill(&client, partition, records).await;
    }
    (broker, client)
}

pub(crate) fn consumer(client: &Client) -> ConsumerBuilder {
    let builder = client.consumer("g").topics(["t"]).start(Start::Beginning);
    builder.fetch_wait(Duration::from_millis(50))
}

fn at(offset: u64) -> Offset {
    Offset::new(offset)
}

pub(crate) fn range(batch: &ReadBatch) -> (u32, std::ops::Range<u64>) {
    let records = batch.base_offset().get()..batch.next_offset().get();
    (batch.partition().get(), records)
}

pub(crate) async fn session_ends(consumer: &Consumer) {
    let has_ended = || consumer.partitions().is_empty();
    eventually("the end of the session", has_ended).await;
}

/// Waits until a consumer has its positions in so many partitions. No record may come meanwhile.
pub(crate) async fn until_reading(consumer: &mut Consumer, partitions: usize) {
    let reading = async {
        while consumer.positions().len() != partitions {
            idle_for(consumer, 5).await;
        }
    };
    soon(reading).await;
}

/// The offset of the group `g` in a partition.
pub(crate) async fn committed(client: &Client, partition: u32) -> Option<u64> {
    let offsets = succeeds(client.admin().group_offsets("g")).await;
    offsets.get(&name(partition)).map(|one| one.offset.get())
}

/// Waits until the group `g` has this offset in a partition. It must not pass it.
pub(crate) async fn until_committed(client: &Client, partition: u32, offset: u64) {
    let reaching = async {
        loop {
            let now = committed(client, partition).await;
            assert!(now <= Some(offset), "{now:?} is beyond {offset}");
            if now == Some(offset) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    soon(reaching).await;
}

/// The changes that a consumer has told.
type Told = Arc<Mutex<Vec<String>>>;

async fn telling(builder: ConsumerBuilder) -> (Consumer, Told) {
    let told = Told::default();
    let list = Arc::clone(&told);
    let builder = builder.on_rebalance(move |change| {
        let list = Arc::clone(&list);
        async move {
            let (what, partitions) = match &change {
                Rebalance::Assigned(assigned) => ("+", assigned.partitions().to_vec()),
                Rebalance::Revoking(revoked) => ("-", revoked.partitions().to_vec()),
                Rebalance::Lost(lost) => ("lost ", lost.clone()),
                _ => panic!("a change that this test does not know"),
            };
            let numbers = partitions.iter().map(|p| p.partition.to_string());
            let numbers: Vec<_> = numbers.collect();
            list.lock().push(format!("{what}{}", numbers.join(",")));
        }
    });
    (succeeds(builder.build()).await, told)
}

#[tokio::test]
async fn a_new_consumer_resumes_at_the_committed_offset_of_its_group() {
    let (_broker, client) = filled(1, 30).await;
    let mut first = soon(consumer(&client).build()).await.unwrap();
    let batch = next(&mut first).await;
    assert_eq!(range(&batch), (0, 0..10));
    soon(first.commit(&batch)).await.unwrap();
    // Read, and not committed.
    assert_eq!(range(&next(&mut first).await), (0, 10..20));
    soon(first.close(CLOSE)).await.unwrap();
    assert!(soon(first.next_batch()).await.unwrap().is_none());

    let mut second = soon(consumer(&client).build()).await.unwrap();
    let batch = next(&mut second).await;
    assert_eq!(range(&batch), (0, 10..20));
    // A part of a batch can be committed.
    soon(second.commit(&batch.up_to(at(13)))).await.unwrap();
    soon(second.close(CLOSE)).await.unwrap();
    let mut third = soon(consumer(&client).build()).await.unwrap();
    let offsets = next(&mut third).await;
    let first = offsets.records().next().unwrap().unwrap();
    assert_eq!(first.offset, at(13));
}

#[tokio::test]
async fn without_a_committed_offset_a_consumer_uses_its_start_option_or_fails() {
    let (_broker, client) = filled(1, 30).await;
    let builder = client.consumer("new").topics(["t"]);
    let mut unsure = soon(builder.build()).await.unwrap();
    for _ in 0..2 {
        let error = soon(unsure.next_batch()).await.unwrap_err();
        let ConsumeError::NoCommittedOffset { partition, .. } = &error else {
            panic!("{error}");
        };
        assert_eq!((partition, error.is_retriable()), (&name(0), false));
    }
    unsure.seek(&name(0), at(20)).unwrap();
    assert_eq!(range(&next(&mut unsure).await), (0, 20..30));

    let end = client.consumer("end").topics(["t"]).start(Start::End);
    let mut end = soon(end.build()).await.unwrap();
    until_reading(&mut end, 1).await;
    fill(&client, 0, 10).await;
    assert_eq!(range(&next(&mut end).await), (0, 30..40));

    let nothing = soon(client.consumer("g").build()).await;
    assert_eq!(nothing.unwrap_err().code(), "NothingToRead");
    let error = fails(client.consumer("").topics(["t"]).build()).await;
    let code = error.broker_code();
    assert_eq!(code, Some(ErrorCode::InvalidGroupId), "{error}");
}

#[tokio::test]
async fn partitions_are_rebalanced_when_consumers_join_or_leave_the_group() {
    let (_broker, client) = start(4).await;
    let (mut first, told) = telling(consumer(&client)).await;
    for partition in 0..4 {
        fill(&client, partition, 10).await;
    }
    for _ in 0..4 {
        let batch = next(&mut first).await;
        soon(first.commit(&batch)).await.unwrap();
    }
    assert_eq!(*told.lock(), ["+0,1,2,3"]);

    let (mut second, told_second) = telling(consumer(&client)).await;
    while second.partitions().len() < 2 {
        idle_for(&mut first, 20).await;
        idle_for(&mut second, 20).await;
    }
    assert_eq!(first.partitions().len(), 2);
    assert_eq!(told.lock().len(), 2, "{told:?}");

    soon(first.close(CLOSE)).await.unwrap();
    assert_eq!(told.lock().len(), 3, "{told:?}");
    while second.partitions().len() < 4 {
        idle_for(&mut second, 20).await;
    }
    assert_eq!(told_second.lock().len(), 2, "{told_second:?}");
    // It begins where the first one has stopped.
    fill(&client, 0, 10).await;
    assert_eq!(range(&next(&mut second).await), (0, 10..20));
}

/// Waits for a moment in which only a rebalance may happen.
pub(crate) async fn idle_for(consumer: &mut Consumer, millis: u64) {
    let waited = tokio::time::timeout(Duration::from_millis(millis), consumer.next_batch()).await;
    assert!(waited.is_err(), "{waited:?}");
}

#[tokio::test]
async fn batches_marked_as_processed_in_the_revoke_callback_are_committed() {
    let (_broker, client) = filled(1, 30).await;
    // An application that collects batches and writes them when it has to.
    let collected = Arc::new(Mutex::new(Vec::<ReadBatch>::new()));
    let to_write = Arc::clone(&collected);
    let builder = consumer(&client).on_rebalance(move |change| {
        let to_write = Arc::clone(&to_write);
        async move {
            if let Rebalance::Revoking(revoked) = change {
                assert!(revoked.time_left() > Duration::from_secs(1));
                for batch in to_write.lock().drain(..) {
                    assert!(revoked.mark(&batch));
                }
            }
        }
    });
    let mut first = soon(builder.build()).await.unwrap();
    for _ in 0..2 {
        let batch = next(&mut first).await;
        collected.lock().push(batch);
    }
    soon(first.close(CLOSE)).await.unwrap();
    let mut second = soon(consumer(&client).build()).await.unwrap();
    assert_eq!(range(&next(&mut second).await), (0, 20..30));
}

#[tokio::test]
async fn a_rebalance_callback_can_set_the_start_offsets() {
    let (_broker, client) = filled(2, 30).await;
    let builder = consumer(&client).on_rebalance(|change| async move {
        if let Rebalance::Assigned(assigned) = change {
            assigned.start_at(&name(0), at(20));
            assigned.start_at(&name(1), at(10));
            assigned.start_at(&name(7), at(10));
        }
    });
    let mut consumer = soon(builder.build()).await.unwrap();
    let mut seen = BTreeMap::<u32, u64>::new();
    for _ in 0..3 {
        let (partition, records) = range(&next(&mut consumer).await);
        seen.entry(partition).or_insert(records.start);
    }
    assert_eq!(seen, BTreeMap::from([(0, 20), (1, 10)]));
}

#[tokio::test]
async fn auto_commit_treats_a_batch_as_processed_once_the_application_requests_the_next_batch() {
    let (broker, client) = filled(1, 30).await;
    let builder = || consumer(&client).commit(Commit::Handled);
    let mut first = soon(builder().build()).await.unwrap();
    next(&mut first).await;
    next(&mut first).await;
    eventually("a commit", || broker.requests(Api::OffsetCommit) == 1).await;
    // The second batch may not be handled: it comes again.
    soon(first.close(CLOSE)).await.unwrap();
    let mut second = soon(builder().build()).await.unwrap();
    let batch = next(&mut second).await;
    assert_eq!(range(&batch), (0, 10..20));
    // Unless the application says so.
    assert!(second.mark(&batch));
    soon(second.close(CLOSE)).await.unwrap();
    let mut third = soon(builder().build()).await.unwrap();
    assert_eq!(range(&next(&mut third).await), (0, 20..30));
}

#[tokio::test]
async fn periodic_auto_commit_commits_the_batches_marked_as_processed() {
    let (broker, client) = filled(1, 100).await;
    let every = Commit::Every(Duration::from_millis(100));
    let mut first = soon(consumer(&client).commit(every).build()).await.unwrap();
    for _ in 0..9 {
        let batch = next(&mut first).await;
        assert!(first.mark(&batch));
    }
    broker.more_requests_than(Api::OffsetCommit, 0).await;
    drop(first);
    // A dropped consumer leaves at once.
    let mut second = soon(consumer(&client).build()).await.unwrap();
    assert_eq!(range(&next(&mut second).await), (0, 90..100));
}

#[tokio::test]
async fn a_consumer_that_commits_before_processing_gets_no_record_twice() {
    let (broker, client) = filled(1, 50).await;
    let builder = || consumer(&client).commit(Commit::BeforeHandling);
    let mut first = soon(builder().build()).await.unwrap();
    assert_eq!(range(&next(&mut first).await), (0, 0..10));
    // The commits of the next batch get lost, and the caller times out.
    on_commits(&broker, CoordinatorAction::Lose);
    idle_for(&mut first, 50).await;
    broker.on_group_request(|_| CoordinatorAction::Respond);
    assert_eq!(range(&next(&mut first).await), (0, 10..20));
    drop(first);
    let mut second = soon(builder().build()).await.unwrap();
    assert_eq!(range(&next(&mut second).await), (0, 20..30));
}

/// A call that was dropped while it gave up partitions does not hold up commits.
#[tokio::test]
async fn cancelling_next_batch_during_a_rebalance_does_not_block_commits() {
    let (broker, client) = filled(2, 20).await;
    let mut first = soon(consumer(&client).build()).await.unwrap();
    let mut kept = BTreeMap::new();
    while kept.len() < 2 {
        let batch = next(&mut first).await;
        first.mark(&batch);
        kept.entry(batch.partition()).or_insert(batch);
    }
    // The commit of the partition that moves gets no response.
    let commits = broker.requests(Api::OffsetCommit);
    on_commits(&broker, CoordinatorAction::Lose);
    let _second = soon(consumer(&client).build()).await.unwrap();
    while broker.requests(Api::OffsetCommit) == commits {
        let _ = tokio::time::timeout(Duration::from_millis(1), first.next_batch()).await;
    }
    broker.on_group_request(|_| CoordinatorAction::Respond);
    let owned = first.partitions();
    let batch = &kept[&owned[0].partition];
    soon(first.commit(batch)).await.unwrap();
}

#[tokio::test]
async fn the_consumer_stream_yields_batches_in_order_and_ends_on_close() {
    let (_broker, client) = filled(1, 20).await;
    let mut consumer = soon(consumer(&client).build()).await.unwrap();
    let mut seen = 0;
    while let Some(batch) = soon(consumer.next()).await {
        let batch = batch.unwrap();
        assert_eq!(range(&batch), (0, seen..seen + 10));
        soon(consumer.commit(&batch)).await.unwrap();
        seen += 10;
        match seen {
            20 => fill(&client, 0, 10).await,
            30 => soon(consumer.close(CLOSE)).await.unwrap(),
            _ => {}
        }
    }
    assert_eq!(seen, 30);
}

#[tokio::test]
async fn cancelling_next_batch_loses_no_records() {
    for commit in [Commit::Manual, Commit::Handled, Commit::BeforeHandling] {
        let (_broker, client) = filled(2, 200).await;
        let builder = consumer(&client).commit(commit).fetch_bytes_max(200);
        let mut consumer = soon(builder.build()).await.unwrap();
        let mut positions = BTreeMap::<u32, u64>::new();
        let mut dropped = 0;
        while positions.values().sum::<u64>() < 400 {
            let wait_timeout = Duration::from_micros(dropped % 7 * 300);
            match tokio::time::timeout(wait_timeout, consumer.next_batch()).await {
                Err(_) => dropped += 1,
                Ok(batch) => {
                    let (partition, records) = range(&batch.unwrap().unwrap());
                    let position = positions.entry(partition).or_default();
                    assert_eq!(records.start, *position, "{commit:?}");
                    *position = records.end;
                }
            }
            assert!(dropped < 1_000_000);
        }
    }
}

#[tokio::test]
async fn a_consumer_keeps_its_partitions_when_the_group_coordinator_moves() {
    let brokers = FakeBroker::cluster(3).await;
    brokers[0].topic("t", 2);
    let client = connect(&brokers[0]).await;
    let (mut consumer, told) = telling(consumer(&client)).await;
    for round in 0..6 {
        fill(&client, 0, 10).await;
        let batch = next(&mut consumer).await;
        assert_eq!(range(&batch), (0, round * 10..round * 10 + 10));
        brokers[usize::try_from(round).unwrap() % 3].coordinate();
        soon(consumer.commit(&batch)).await.unwrap();
    }
    assert_eq!(*told.lock(), ["+0,1"]);
}

#[tokio::test]
async fn a_consumer_that_is_cut_off_loses_its_partitions_and_joins_again() {
    let (broker, client) = filled(1, 30).await;
    let (mut consumer, told) = telling(consumer(&client).session_timeout(SESSION)).await;
    let batch = next(&mut consumer).await;
    broker.on_group_request(|_| CoordinatorAction::Lose);
    session_ends(&consumer).await;
    // Records that were fetched before are not handed out any more.
    idle_for(&mut consumer, 100).await;
    assert_eq!(*told.lock(), ["+0", "lost 0"]);
    assert!(!consumer.mark(&batch));
    let error = soon(consumer.commit(&batch)).await.unwrap_err();
    assert_eq!(error.code(), "PartitionLost", "{error}");

    broker.on_group_request(|_| CoordinatorAction::Respond);
    let again = next(&mut consumer).await;
    assert_eq!(range(&again), range(&batch));
    assert_eq!(*told.lock(), ["+0", "lost 0", "+0"]);
    // A batch from before is not committed by mistake.
    assert!(!consumer.mark(&batch) && consumer.mark(&again));
}

/// Sets what the coordinator does with commits. It answers all other requests.
pub(crate) fn on_commits(broker: &FakeBroker, verdict: CoordinatorAction) {
    broker.on_group_request(move |call| match call.api {
        Api::OffsetCommit => verdict,
        _ => CoordinatorAction::Respond,
    });
}

/// The coordinator refuses commits for now, so that the client tries again.
fn hold_up_commits(broker: &FakeBroker) {
    on_commits(
        broker,
        CoordinatorAction::Refuse(ErrorCode::CoordinatorLoading),
    );
}

/// Otherwise it would undo what the owner in between has committed.
#[tokio::test]
async fn a_retried_commit_has_no_effect_after_the_partition_is_lost_and_reassigned() {
    let (broker, client) = filled(1, 30).await;
    let (mut consumer, told) = telling(consumer(&client)).await;
    let batch = next(&mut consumer).await;
    hold_up_commits(&broker);
    // It goes on although nobody waits for it.
    let waited = tokio::time::timeout(Duration::from_millis(20), consumer.commit(&batch));
    assert!(waited.await.is_err());
    broker.skip(SESSION * 60);
    session_ends(&consumer).await;
    assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
    assert_eq!(*told.lock(), ["+0", "lost 0", "+0"]);
    broker.on_group_request(|_| CoordinatorAction::Respond);
    soon(consumer.rewind()).await.unwrap();
    assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
}

#[tokio::test]
async fn pending_commits_fail_if_the_consumer_loses_the_partition() {
    let (broker, client) = filled(1, 30).await;
    let mut consumer = soon(consumer(&client).build()).await.unwrap();
    let batch = next(&mut consumer).await;
    hold_up_commits(&broker);
    let lose = async {
        broker.more_requests_than(Api::OffsetCommit, 0).await;
        broker.skip(SESSION * 60);
        session_ends(&consumer).await;
        broker.on_group_request(|_| CoordinatorAction::Respond);
    };
    let (first, second) = (consumer.commit(&batch), consumer.commit(&batch));
    let (first, second, ()) = soon(async { tokio::join!(first, second, lose) }).await;
    for result in [first, second] {
        assert_eq!(result.unwrap_err().code(), "PartitionLost");
    }
}

/// The new consumer waits for the session of the killed process to end, even beyond its request timeout.
#[tokio::test]
async fn a_static_member_rejoins_after_a_crash_once_its_old_session_expires() {
    let (broker, _) = start(1).await;
    let join = || {
        // Without a thread of its own, the client ends with its runtime.
        let client = quick(&broker).own_thread(false);
        let client = client.request_timeout(SESSION / 5);
        async move {
            let client = client.connect().await.unwrap();
            let builder = consumer(&client).instance("a").session_timeout(SESSION);
            builder.build().await.unwrap()
        }
    };
    let process = tokio::runtime::Runtime::new().unwrap();
    let killed = soon(process.spawn(join())).await.unwrap();
    process.shutdown_background();
    let began = Instant::now();
    let restarted = soon(join()).await;
    assert!(began.elapsed() > SESSION / 5, "it had to wait");
    assert_ne!(restarted.member_id(), killed.member_id());
}

#[tokio::test]
async fn an_unreachable_coordinator_is_reported_after_the_retry_timeout() {
    let (broker, client) = start(1).await;
    let builder = consumer(&client).session_timeout(SESSION);
    let builder = builder.retry_timeout(Duration::from_millis(300));
    let mut consumer = soon(builder.build()).await.unwrap();
    broker.on_group_request(|_| CoordinatorAction::Refuse(ErrorCode::CoordinatorUnavailable));
    let error = soon(consumer.next_batch()).await.unwrap_err();
    assert_eq!(error.broker_code(), Some(ErrorCode::CoordinatorUnavailable));
    assert!(error.is_retriable());
    broker.on_group_request(|_| CoordinatorAction::Respond);
    fill(&client, 0, 10).await;
    assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
}

#[tokio::test]
async fn rewind_redelivers_a_batch_that_was_not_marked_as_processed() {
    let (_broker, client) = filled(1, 40).await;
    for commit in [Commit::Manual, Commit::Handled] {
        let builder = client.consumer(format!("{commit:?}")).topics(["t"]);
        let builder = builder.start(Start::Beginning).commit(commit);
        let mut consumer = soon(builder.build()).await.unwrap();
        let handled = next(&mut consumer).await;
        assert!(consumer.mark(&handled));
        for _ in 0..3 {
            let failed = next(&mut consumer).await;
            assert_eq!(range(&failed), (0, 10..20), "{commit:?}");
            soon(consumer.rewind()).await.unwrap();
            assert_eq!(consumer.positions()[&name(0)], at(10));
        }
    }
}

#[tokio::test]
async fn a_consumer_can_pause_resume_and_seek_partitions() {
    let (_broker, client) = filled(2, 50).await;
    let mut consumer = soon(consumer(&client).build()).await.unwrap();
    next(&mut consumer).await;
    consumer.pause(&[name(0), name(5)]);
    let mut of_1 = 0;
    while consumer.positions()[&name(1)] < at(50) {
        of_1 += u32::from(next(&mut consumer).await.partition().get() == 1);
    }
    assert!((4..=5).contains(&of_1), "{of_1}");
    consumer.resume(&[name(0)]);
    let lag = soon(consumer.lag()).await.unwrap();
    let records = lag.iter().map(|l| (l.partition.clone(), l.records));
    let records: Vec<_> = records.collect();
    let left = 50 - consumer.positions()[&name(0)].get();
    assert_eq!(records, [(name(0), left), (name(1), 0)]);
    consumer.seek(&name(1), at(40)).unwrap();
    while consumer.positions().values().any(|next| *next < at(50)) {
        next(&mut consumer).await;
    }
    let error = consumer.seek(&name(2), at(0)).unwrap_err();
    assert_eq!(error.code(), "NotAssigned");
}

#[tokio::test]
async fn a_pattern_subscription_follows_deleted_and_created_topics() {
    let (broker, client) = start(1).await;
    let builder = client.consumer("g").pattern("t.*").start(Start::Beginning);
    let (mut consumer, told) = telling(builder.fetch_wait(Duration::from_millis(50))).await;
    fill(&client, 0, 10).await;
    assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
    broker.delete_topic("t");
    broker.topic("t2", 1);
    // A deleted topic is no error.
    let other = [PartitionName::new("t2", PartitionId::new(0))];
    let moved = async {
        while consumer.partitions() != other {
            idle_for(&mut consumer, 20).await;
        }
    };
    soon(moved).await;
    // The new topic has other offsets than the old one.
    broker.topic("t", 1);
    fill(&client, 0, 20).await;
    assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
    assert_eq!(told.lock().len(), 4, "{told:?}");
}

#[tokio::test]
async fn the_consumer_is_sync_and_its_futures_are_send() {
    fn is_send<T: Send>(value: T) -> T {
        value
    }
    fn is_sync<T: Sync>(_: &T) {}
    let (_broker, client) = filled(1, 10).await;
    let mut consumer = soon(is_send(consumer(&client).build())).await.unwrap();
    is_sync(&consumer);
    let batch = soon(is_send(consumer.next_batch())).await.unwrap().unwrap();
    soon(is_send(consumer.commit(&batch))).await.unwrap();
    consumer.seek(&name(0), at(0)).unwrap();
    for delivery in soon(is_send(consumer.next_records(1))).await.unwrap() {
        assert!(is_send(delivery).mark());
    }
    soon(is_send(consumer.rewind())).await.unwrap();
    soon(is_send(consumer.lag())).await.unwrap();
    soon(is_send(consumer.close(CLOSE))).await.unwrap();
}

#[tokio::test]
async fn a_consumer_reads_with_the_smallest_and_largest_value_of_each_option() {
    let (_broker, client) = filled(1, 10).await;
    for builder in with_extreme_options!(consumer(&client)) {
        let mut consumer = succeeds(builder.build()).await;
        assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
        succeeds(consumer.close(Duration::MAX)).await;
    }
}

#[tokio::test]
async fn marks_are_committed_with_the_shortest_and_the_longest_interval() {
    for interval in [Duration::ZERO, Duration::MAX] {
        let (_broker, client) = filled(1, 10).await;
        let builder = consumer(&client).commit(Commit::Every(interval));
        let mut consumer = succeeds(builder.build()).await;
        let batch = next(&mut consumer).await;
        assert!(consumer.mark(&batch));
        if interval.is_zero() {
            until_committed(&client, 0, 10).await;
        }
        succeeds(consumer.close(CLOSE)).await;
        assert_eq!(committed(&client, 0).await, Some(10));
    }
}

#[tokio::test]
async fn a_consumer_that_has_no_time_to_close_says_what_is_uncommitted() {
    let (broker, client) = filled(1, 10).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    let batch = next(&mut consumer).await;
    assert!(consumer.mark(&batch));
    hold_up_commits(&broker);
    let error = fails(consumer.close(Duration::ZERO)).await;
    assert_eq!(error.code(), "ClosedUncommitted", "{error}");
}

#[tokio::test]
async fn timeouts_that_no_coordinator_accepts_fail_with_the_cause() {
    let (broker, client) = start(1).await;
    let builder = || consumer(&client);
    for (builder, cause) in [
        (builder().session_timeout(Duration::MAX), "session timeout"),
        (
            builder().rebalance_timeout(Duration::ZERO),
            "rebalance timeout",
        ),
        (
            builder().rebalance_timeout(Duration::MAX),
            "rebalance timeout",
        ),
    ] {
        let error = fails(builder.build()).await;
        assert!(error.to_string().contains(cause), "{error}");
        assert!(!error.is_retriable(), "{error}");
    }
    // Without a session, a heartbeat may have no time for its response either.
    let impatient = succeeds(quick(&broker).request_timeout(SESSION).connect()).await;
    fails(consumer(&impatient).session_timeout(Duration::ZERO).build()).await;
}

/// Lost requests and responses, errors, closed connections and moved coordinators: every record is handled.
#[tokio::test]
async fn records_are_handled_at_least_once_despite_coordinator_faults() {
    let histories: tokio::task::JoinSet<_> = (0..4).map(handle_all_records).collect();
    histories.join_all().await;
}

async fn handle_all_records(seed: usize) {
    let brokers = FakeBroker::cluster(2).await;
    brokers[0].topic("t", 4);
    // After a lost response, a commit is repeated when this time is over.
    let client = quick(&brokers[0]).request_timeout(SESSION);
    let client = soon(client.connect()).await.unwrap();
    for partition in 0..4 {
        fill(&client, partition, 100).await;
    }
    brokers[0].on_group_request(move |call| match (call.number * 7 + seed * 3) % 23 {
        0 => CoordinatorAction::Lose,
        5 => CoordinatorAction::RespondToNobody,
        11 => CoordinatorAction::HangUp,
        17 => CoordinatorAction::Refuse(ErrorCode::CoordinatorLoading),
        _ => CoordinatorAction::Respond,
    });
    let handled = Arc::new(Mutex::new(vec![[false; 100]; 4]));
    let mut members = tokio::task::JoinSet::new();
    for _ in 0..3 {
        members.spawn(handle_records(client.clone(), Arc::clone(&handled)));
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    brokers[1].coordinate();
    let is_done = || !handled.lock().as_flattened().contains(&false);
    eventually("all records are handled", is_done).await;
    members.shutdown().await;
}

async fn handle_records(client: Client, handled: Arc<Mutex<Vec<[bool; 100]>>>) {
    let mut consumer = loop {
        let builder = consumer(&client).session_timeout(SESSION * 2);
        match builder.build().await {
            Ok(consumer) => break consumer,
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
    };
    loop {
        let batch = match consumer.next_batch().await {
            Ok(batch) => batch.expect("nobody closes the consumer"),
            Err(error) if error.is_retriable() => continue,
            Err(error) => panic!("{error}"),
        };
        let (partition, records) = range(&batch);
        for offset in records {
            handled.lock()[partition as usize][offset as usize] = true;
        }
        // The next owner of a lost partition handles the records again.
        let _ = consumer.commit(&batch).await;
    }
}

#[tokio::test]
async fn more_offsets_than_fit_into_a_commit_are_set_in_parts() {
    let (broker, client) = start(10_001).await;
    let offsets: BTreeMap<_, _> = (0..10_001).map(|number| (name(number), at(0))).collect();
    let admin = client.admin();
    succeeds(admin.set_group_offsets("g", &offsets)).await;
    assert!(broker.requests(Api::OffsetCommit) >= 2);
    assert_eq!(succeeds(admin.group_offsets("g")).await.len(), 10_001);
}
