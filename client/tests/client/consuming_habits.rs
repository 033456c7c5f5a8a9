//! Consumers whose applications block, hang, pause, or finish their records in any order.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt};
use highwater_client::{Client, Commit, ConsumeError, Consumer, Delivery, Offset};
use highwater_protocol::api::Api;
use tokio::runtime::Runtime;
use tokio::sync::Barrier;
use tokio::time::sleep;

use crate::consuming::{
    CLOSE, SESSION, committed, consumer, fill, filled, idle_for, range, until_committed,
    until_reading,
};
use crate::support::{
    CoordinatorAction, assert_matches, fails, name, next, on_thread, quick, record,
    single_threaded, soon, start, succeeds, with_one_worker,
};

/// The next records of a consumer, however many calls that takes.
pub(crate) async fn take(consumer: &mut Consumer, count: usize) -> Vec<Delivery> {
    let mut records = Vec::new();
    while records.len() < count {
        let more = succeeds(consumer.next_records(count - records.len())).await;
        assert!(!more.is_empty(), "the consumer is closed");
        records.extend(more);
    }
    records
}

pub(crate) fn offsets(records: &[Delivery]) -> Vec<u64> {
    records.iter().map(|record| record.offset.get()).collect()
}

/// Marks records, the last one first.
pub(crate) fn mark_all(records: Vec<Delivery>) {
    for record in records.into_iter().rev() {
        assert!(record.mark());
    }
}

/// Asks for records, of which none may come, until the group has this offset in partition 0.
pub(crate) async fn idle_until_committed(consumer: &mut Consumer, client: &Client, offset: u64) {
    tokio::select! {
        () = until_committed(client, 0, offset) => {}
        records = consumer.next_records(1) => panic!("{records:?}"),
    }
}

/// The handler of the last batch blocks its runtime for so many milliseconds, while another member has nothing to do.
async fn block_in_last_batch(runtime: fn() -> Runtime, session: Duration, millis: u64) {
    let (broker, client) = filled(1, 100).await;
    let (resume, resumed) = mpsc::channel();
    let builder = quick(&broker);
    let application = async move {
        let client = succeeds(builder.connect()).await;
        let builder = consumer(&client).commit(Commit::Handled);
        let mut consumer = succeeds(builder.session_timeout(session).build()).await;
        for first in (0..90).step_by(10) {
            assert_eq!(range(&next(&mut consumer).await), (0, first..first + 10));
        }
        let last = next(&mut consumer).await;
        resumed.recv().unwrap();
        succeeds(consumer.commit(&last)).await;
        succeeds(consumer.close(CLOSE)).await;
    };
    let running = on_thread(move || {
        let runtime = runtime();
        runtime.block_on(runtime.spawn(application)).unwrap();
    });
    let watching = async {
        until_committed(&client, 0, 90).await;
        let mut rival = succeeds(consumer(&client).build()).await;
        idle_for(&mut rival, millis).await;
        succeeds(rival.close(CLOSE)).await;
        resume.send(()).unwrap();
    };
    tokio::join!(running, watching);
    assert_eq!(committed(&client, 0).await, Some(100));
}

#[tokio::test]
async fn handled_batches_are_committed_while_a_handler_blocks_its_runtime() {
    for runtime in [single_threaded, with_one_worker] {
        block_in_last_batch(runtime, SESSION * 45, 10).await;
    }
}

#[tokio::test]
async fn without_a_rebalance_timeout_a_handler_may_block_for_longer_than_the_session() {
    let runtimes = [single_threaded, with_one_worker];
    join_all(runtimes.map(|runtime| block_in_last_batch(runtime, SESSION * 2, 2500))).await;
}

#[tokio::test]
async fn a_loop_with_a_backlog_and_a_synchronous_handler_lets_other_tasks_run() {
    let (broker, _client) = filled(1, 3000).await;
    // Its commits are then among those tasks.
    let builder = quick(&broker).own_thread(false);
    let application = async {
        let client = succeeds(builder.connect()).await;
        let mut consumer = succeeds(consumer(&client).commit(Commit::Handled).build()).await;
        while client.counters().commits == 0 {
            let batch = next(&mut consumer).await;
            assert!(batch.next_offset().get() < 3000, "nothing else has run");
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    on_thread(move || single_threaded().block_on(application)).await;
}

/// Waits until two members have one partition each.
async fn share(first: &mut Consumer, second: &mut Consumer) {
    let sharing = async {
        while first.positions().len() != 1 || second.positions().len() != 1 {
            tokio::join!(idle_for(first, 5), idle_for(second, 5));
        }
    };
    soon(sharing).await;
}

/// Handles one batch of each of two partitions.
async fn handle_both_partitions(consumer: &mut Consumer) {
    let mut partitions = BTreeSet::new();
    while partitions.len() < 2 {
        let batch = next(consumer).await;
        succeeds(consumer.commit(&batch)).await;
        partitions.insert(batch.partition());
    }
}

async fn join_with_time_limits(client: &Client, session: Duration) -> Consumer {
    let builder = consumer(client).session_timeout(session);
    succeeds(builder.rebalance_timeout(SESSION).build()).await
}

#[tokio::test]
async fn a_member_that_hangs_loses_its_partitions_and_gets_them_back_at_its_next_call() {
    let (_broker, client) = start(2).await;
    let mut hung = join_with_time_limits(&client, SESSION).await;
    let mut healthy = succeeds(consumer(&client).build()).await;
    share(&mut hung, &mut healthy).await;
    for partition in 0..2 {
        fill(&client, partition, 10).await;
    }
    handle_both_partitions(&mut healthy).await;
    share(&mut hung, &mut healthy).await;
    succeeds(healthy.close(CLOSE)).await;
}

#[tokio::test]
async fn a_member_that_hangs_in_a_rebalance_does_not_take_partitions_again() {
    let (_broker, client) = filled(2, 10).await;
    let mut hung = join_with_time_limits(&client, SESSION).await;
    let batch = next(&mut hung).await;
    let mut healthy = succeeds(consumer(&client).build()).await;
    handle_both_partitions(&mut healthy).await;
    assert_eq!(fails(hung.commit(&batch)).await.code(), "PartitionLost");
    succeeds(healthy.close(CLOSE)).await;
}

#[tokio::test]
async fn a_member_that_is_alone_keeps_its_partitions_beyond_the_rebalance_timeout() {
    let (broker, client) = filled(1, 10).await;
    let mut alone = join_with_time_limits(&client, SESSION * 2).await;
    let batch = next(&mut alone).await;
    // After the time limit, it looks for other members before each heartbeat.
    let looks = broker.requests(Api::DescribeGroups);
    broker.more_requests_than(Api::DescribeGroups, looks).await;
    let heartbeats = broker.requests(Api::GroupHeartbeat);
    broker
        .more_requests_than(Api::GroupHeartbeat, heartbeats)
        .await;
    succeeds(alone.commit(&batch)).await;
    succeeds(alone.close(CLOSE)).await;
}

#[tokio::test]
async fn concurrent_handlers_of_the_stream_that_fail_commit_nothing() {
    let (_broker, client) = filled(1, 100).await;
    let mut consumer = succeeds(consumer(&client).commit(Commit::Handled).build()).await;
    let all_run = &Barrier::new(8);
    let batches = (&mut consumer).map_err(|error| error.to_string());
    let handling = batches.try_for_each_concurrent(8, |batch| async move {
        all_run.wait().await;
        Err(format!("cannot store {}", batch.base_offset()))
    });
    assert!(fails(handling).await.starts_with("cannot store"));
    succeeds(consumer.close(CLOSE)).await;
    assert_eq!(committed(&client, 0).await, None);
}

#[tokio::test]
async fn the_stream_commits_up_to_the_first_batch_that_the_application_still_holds() {
    let (_broker, client) = filled(1, 60).await;
    let mut consumer = succeeds(consumer(&client).commit(Commit::Handled).build()).await;
    let mut batches: Vec<_> = succeeds((&mut consumer).take(5).try_collect()).await;
    let held = batches.remove(2);
    drop(batches);
    let last = soon(consumer.next()).await.unwrap().unwrap();
    until_committed(&client, 0, 20).await;
    drop(held);
    tokio::select! {
        () = until_committed(&client, 0, 50) => {}
        batch = consumer.next() => panic!("{batch:?}"),
    }
    // Nothing is requested after it.
    drop(last);
    succeeds(consumer.close(CLOSE)).await;
    assert_eq!(committed(&client, 0).await, Some(50));
}

#[tokio::test]
async fn a_late_commit_moves_the_group_back_only_after_a_seek() {
    let (_broker, client) = filled(1, 30).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    let (first, second) = (next(&mut consumer).await, next(&mut consumer).await);
    succeeds(consumer.commit(&second)).await;
    succeeds(consumer.commit(&first)).await;
    assert_eq!(committed(&client, 0).await, Some(20));

    consumer.seek(&name(0), Offset::ZERO).unwrap();
    let again = next(&mut consumer).await;
    succeeds(consumer.commit(&again)).await;
    assert_eq!(committed(&client, 0).await, Some(10));
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn marks_that_come_during_a_commit_wait_for_the_next_interval() {
    let interval = Duration::from_millis(100);
    let (broker, client) = filled(1, 10).await;
    let began = Instant::now();
    let builder = consumer(&client).commit(Commit::Every(interval));
    let mut consumer = succeeds(builder.build()).await;
    let mut records = take(&mut consumer, 5).await.into_iter();
    let first = records.next().unwrap();
    broker.on_group_request(move |call| {
        if call.api == Api::OffsetCommit
            && let Some(record) = records.next()
        {
            record.mark();
        }
        CoordinatorAction::Respond
    });
    assert!(first.mark());
    until_committed(&client, 0, 5).await;
    assert_eq!(broker.requests(Api::OffsetCommit), 5);
    assert!(began.elapsed() >= interval * 5, "{:?}", began.elapsed());
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn a_paused_partition_of_a_consumer_keeps_its_prefetched_batches() {
    let (broker, client) = filled(1, 300).await;
    let mut consumer = succeeds(consumer(&client).fetch_wait(Duration::MAX).build()).await;
    for first in (0..300).step_by(10) {
        assert_eq!(range(&next(&mut consumer).await), (0, first..first + 10));
        consumer.pause(&[name(0)]);
        idle_for(&mut consumer, 1).await;
        consumer.resume(&[name(0)]);
    }
    // One has brought all records, and one waits for more.
    assert!(broker.requests(Api::Fetch) <= 2);
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn a_consumer_returns_as_many_records_as_are_asked_for_whatever_the_batches() {
    for max in [1, 7, 25, usize::MAX] {
        let (_broker, client) = filled(1, 500).await;
        let mut consumer = succeeds(consumer(&client).build()).await;
        let (mut all, mut most) = (Vec::<u64>::new(), 0_usize);
        while all.len() < 500 {
            let records = succeeds(consumer.next_records(max)).await;
            most = most.max(records.len());
            all.extend(offsets(&records));
            mark_all(records);
        }
        assert!(all.into_iter().eq(0..500), "{max}");
        assert!((max.min(25)..=max).contains(&most), "{most} for {max}");
        succeeds(consumer.close(CLOSE)).await;
        assert!(succeeds(consumer.next_records(max)).await.is_empty());
        assert_eq!(committed(&client, 0).await, Some(500));
    }
}

#[tokio::test]
async fn a_consumer_can_switch_between_records_and_batches_inside_of_a_batch() {
    let (_broker, client) = filled(1, 30).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    mark_all(take(&mut consumer, 7).await);
    // No records would mean that it is closed.
    let one = succeeds(consumer.next_records(0)).await;
    assert_eq!(offsets(&one), [7]);
    mark_all(one);
    assert_eq!(consumer.positions()[&name(0)].get(), 8);

    let rest = next(&mut consumer).await;
    let of_rest = rest.records().map(|record| record.unwrap().offset.get());
    assert!(of_rest.eq(8..10));
    succeeds(consumer.commit(&rest)).await;
    assert_eq!(committed(&client, 0).await, Some(10));
    mark_all(take(&mut consumer, 3).await);
    succeeds(consumer.close(CLOSE)).await;
    assert_eq!(committed(&client, 0).await, Some(13));
}

#[tokio::test]
async fn a_pause_holds_back_the_rest_of_a_batch_whose_records_are_being_returned() {
    let (_broker, client) = filled(1, 10).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    mark_all(take(&mut consumer, 3).await);
    consumer.pause(&[name(0)]);
    idle_for(&mut consumer, 20).await;
    consumer.resume(&[name(0)]);
    assert_eq!(offsets(&take(&mut consumer, 2).await), [3, 4]);
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn records_can_be_marked_in_any_order_and_from_any_thread() {
    let (_broker, client) = filled(1, 30).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    let mut records = take(&mut consumer, 30).await;
    let (_, slow) = records.remove(12).into_parts();
    on_thread(move || mark_all(records)).await;
    succeeds(consumer.commit_marks()).await;
    assert_eq!(committed(&client, 0).await, Some(12));
    assert!(on_thread(move || slow.mark()).await);
    succeeds(consumer.commit_marks()).await;
    assert_eq!(committed(&client, 0).await, Some(30));
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn a_record_that_is_dropped_without_a_mark_is_reported_and_comes_again_after_a_rewind() {
    let (_broker, client) = filled(1, 30).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    let mut records = take(&mut consumer, 10).await;
    drop(records.remove(3));
    mark_all(records);
    let error = fails(consumer.next_records(1)).await;
    assert_matches!(error, ConsumeError::Unmarked { offset, .. } if offset.get() == 3);
    mark_all(take(&mut consumer, 5).await);
    succeeds(consumer.commit_marks()).await;
    assert_eq!(committed(&client, 0).await, Some(3));

    let before_rewind = take(&mut consumer, 1).await.remove(0);
    succeeds(consumer.rewind()).await;
    let again = take(&mut consumer, 2).await;
    assert_eq!(offsets(&again), [3, 4]);
    assert!(!before_rewind.mark());
    mark_all(again);
    succeeds(consumer.close(CLOSE)).await;
    assert_eq!(committed(&client, 0).await, Some(5));
}

#[tokio::test]
async fn with_commit_handled_a_dropped_record_counts_when_more_are_requested() {
    let (_broker, client) = filled(1, 30).await;
    let mut consumer = succeeds(consumer(&client).commit(Commit::Handled).build()).await;
    let held = take(&mut consumer, 10).await.remove(4);
    drop(take(&mut consumer, 10).await);
    until_committed(&client, 0, 4).await;
    drop(held);
    drop(take(&mut consumer, 10).await);
    succeeds(consumer.close(CLOSE)).await;
    assert_eq!(committed(&client, 0).await, Some(20));
}

#[tokio::test]
async fn marks_of_single_records_commit_past_the_markers_of_transactions() {
    let (_broker, client) = start(1).await;
    let mut producer = succeeds(client.transactional("billing-7").build()).await;
    let transaction = succeeds(producer.begin()).await;
    succeeds(transaction.send(record("first"))).await;
    succeeds(transaction.send(record("second"))).await;
    succeeds(transaction.commit()).await;
    let transaction = succeeds(producer.begin()).await;
    succeeds(transaction.send(record("aborted"))).await;
    succeeds(transaction.abort()).await;

    let builder = consumer(&client).commit(Commit::Every(Duration::ZERO));
    let mut consumer = succeeds(builder.build()).await;
    let mut records = take(&mut consumer, 2).await;
    assert!(records.remove(0).mark());
    idle_until_committed(&mut consumer, &client, 1).await;
    assert_eq!(consumer.positions()[&name(0)].get(), 5);
    mark_all(records);
    idle_until_committed(&mut consumer, &client, 5).await;
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn a_partition_moves_only_when_the_records_that_are_held_of_it_are_marked() {
    let (_broker, client) = filled(2, 10).await;
    let mut first = succeeds(consumer(&client).build()).await;
    let held = take(&mut first, 20).await;
    let mut second = succeeds(consumer(&client).build()).await;
    until_reading(&mut first, 1).await;
    idle_for(&mut second, 100).await;
    assert!(second.partitions().is_empty());

    mark_all(held);
    until_reading(&mut second, 1).await;
    assert!(second.positions().values().all(|next| next.get() == 10));
    succeeds(first.close(CLOSE)).await;
    succeeds(second.close(CLOSE)).await;
}

#[tokio::test]
async fn close_waits_for_the_records_that_other_tasks_hold() {
    let (_broker, client) = filled(1, 30).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    let held = take(&mut consumer, 10).await;
    let handling = async {
        sleep(Duration::from_millis(30)).await;
        mark_all(held);
    };
    tokio::join!(succeeds(consumer.close(CLOSE)), handling);
    assert_eq!(committed(&client, 0).await, Some(10));
}

#[tokio::test]
async fn close_gives_up_on_a_record_that_is_not_marked_in_time() {
    let (_broker, client) = filled(1, 30).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    let mut records = take(&mut consumer, 10).await;
    let late = records.remove(5);
    mark_all(records);
    succeeds(consumer.commit_marks()).await;
    succeeds(consumer.close(Duration::from_millis(100))).await;
    assert!(!late.mark());
    assert_eq!(committed(&client, 0).await, Some(5));
}

#[tokio::test]
async fn a_consumer_that_commits_before_handling_returns_only_whole_batches() {
    let (_broker, client) = filled(1, 10).await;
    let builder = consumer(&client).commit(Commit::BeforeHandling);
    let mut consumer = succeeds(builder.build()).await;
    let error = fails(consumer.next_records(1)).await;
    assert_matches!(error, ConsumeError::CommitsBatches { .. });
    assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
    succeeds(consumer.close(CLOSE)).await;
}
