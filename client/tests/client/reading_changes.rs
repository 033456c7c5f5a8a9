//! Readers and consumers skip nothing silently when topics grow, are created again, or lose records.

use std::time::Duration;

use highwater_client::{
    Client, Commit, Consumer, Offset, OutOfRange, PartitionId, ReadError, Reader, Start,
};
use highwater_protocol::api::Api;
use tokio::time::sleep;

use crate::consuming::{CLOSE, committed, consumer, fill, filled, range, until_reading};
use crate::support::{
    FakeBroker, Traces, assert_matches, build_reader, connect, eventually, fails, name, next,
    next_offset, quick, read_rest, reader_to_end, send_many_to, succeeds,
};

const IN_BACKGROUND: [Commit; 2] = [Commit::Handled, Commit::Every(Duration::MAX)];

async fn count_records(client: &Client) -> usize {
    read_rest(&mut reader_to_end(client).await).await.len()
}

/// Adds partition 1, with ten records. No client that the test has learns of it.
async fn add_partition(broker: &FakeBroker) {
    broker.add_partition("t");
    fill(&connect(broker).await, 1, 10).await;
}

/// Asks for records, of which none may come, until something else has happened.
async fn idle_until(reader: &mut Reader, happened: impl Future<Output = ()>) {
    tokio::select! {
        () = happened => {}
        record = reader.next() => panic!("{record:?}"),
    }
}

#[tokio::test]
async fn a_new_reader_of_an_old_client_has_the_partitions_that_were_added_meanwhile() {
    let (broker, client) = filled(1, 10).await;
    assert_eq!(count_records(&client).await, 10);
    add_partition(&broker).await;
    assert_eq!(count_records(&client).await, 20);
}

#[tokio::test]
async fn a_new_reader_of_an_old_client_reads_a_topic_that_was_created_again() {
    let (broker, client) = filled(3, 10).await;
    assert_eq!(count_records(&client).await, 30);
    broker.topic("t", 1);
    fill(&connect(&broker).await, 0, 20).await;
    assert_eq!(count_records(&client).await, 20);
    broker.delete_topic("t");
    let error = fails(client.reader("t").build()).await;
    assert_matches!(error, ReadError::UnknownTopic { was_there, .. } if !*was_there);
}

/// A reader looks for added partitions several times in a request timeout.
async fn client_that_looks_often(broker: &FakeBroker) -> Client {
    let builder = quick(broker).request_timeout(Duration::from_secs(3));
    succeeds(builder.connect()).await
}

#[tokio::test]
async fn a_reader_reads_added_partitions_from_their_beginning() {
    let (broker, _client) = filled(1, 10).await;
    let builder = client_that_looks_often(&broker).await.reader("t");
    let mut reader = build_reader(builder.start(Start::End)).await;
    add_partition(&broker).await;
    let batch = succeeds(reader.next_batch()).await.unwrap();
    assert_eq!(range(&batch), (1, 0..10));
    assert_eq!(reader.positions()[&name(1)].get(), 10);
}

#[tokio::test]
async fn a_reader_that_declines_added_partitions_logs_them_unless_it_has_chosen_its_own() {
    let traces = Traces::collect();
    let (broker, _client) = filled(1, 10).await;
    let client = client_that_looks_often(&broker).await;
    let builder = || client.reader("t").start(Start::End);
    let chosen = builder().partitions([PartitionId::new(0)]);
    let mut chosen = build_reader(chosen.added_partitions(true)).await;
    let mut reader = build_reader(builder().added_partitions(false)).await;
    add_partition(&broker).await;
    let is_logged = || !traces.with("partitions were added").is_empty();
    let logging = idle_until(&mut reader, eventually("a warning", is_logged));
    idle_until(&mut chosen, logging).await;
    assert!(traces.only("partitions were added").contains("WARN"));
    assert_eq!((reader.positions().len(), chosen.positions().len()), (1, 1));
}

async fn join_at_end(client: &Client, commit: Commit) -> Consumer {
    succeeds(consumer(client).start(Start::End).commit(commit).build()).await
}

#[tokio::test]
async fn a_group_that_began_at_the_end_gets_what_is_written_during_its_restart() {
    let others = [Commit::Manual, Commit::BeforeHandling];
    for commit in IN_BACKGROUND.into_iter().chain(others) {
        let (_broker, client) = filled(2, 10).await;
        let mut first = join_at_end(&client, commit).await;
        until_reading(&mut first, 2).await;
        fill(&client, 0, 10).await;
        let batch = next(&mut first).await;
        assert_eq!(range(&batch), (0, 10..20), "{commit:?}");
        succeeds(first.commit(&batch)).await;
        succeeds(first.close(CLOSE)).await;
        assert_eq!(committed(&client, 1).await, Some(10), "{commit:?}");

        // This partition has not had a record since the group began.
        fill(&client, 1, 10).await;
        let mut second = join_at_end(&client, commit).await;
        assert_eq!(range(&next(&mut second).await), (1, 10..20), "{commit:?}");
        succeeds(second.close(CLOSE)).await;
    }
}

#[tokio::test]
async fn a_group_that_began_at_the_end_gets_its_first_batch_again_if_that_was_not_handled() {
    for commit in IN_BACKGROUND {
        let (_broker, client) = filled(1, 10).await;
        let mut first = join_at_end(&client, commit).await;
        until_reading(&mut first, 1).await;
        // Already now, so that a crash skips nothing either.
        assert_eq!(committed(&client, 0).await, Some(10), "{commit:?}");
        fill(&client, 0, 10).await;
        next(&mut first).await;
        succeeds(first.close(CLOSE)).await;
        let mut second = join_at_end(&client, commit).await;
        assert_eq!(range(&next(&mut second).await), (0, 10..20), "{commit:?}");
        succeeds(second.close(CLOSE)).await;
    }
}

#[tokio::test]
async fn a_group_that_begins_at_the_end_gets_what_is_written_before_its_first_call() {
    let others = [Commit::Manual, Commit::BeforeHandling];
    for commit in IN_BACKGROUND.into_iter().chain(others) {
        let (_broker, client) = filled(1, 10).await;
        let mut consumer = join_at_end(&client, commit).await;
        fill(&client, 0, 10).await;
        assert_eq!(range(&next(&mut consumer).await), (0, 10..20), "{commit:?}");
        succeeds(consumer.close(CLOSE)).await;
    }
}

#[tokio::test]
async fn a_consumer_that_never_commits_stores_nothing_and_begins_at_the_end_every_time() {
    let (broker, client) = filled(1, 10).await;
    for end in [20, 40] {
        fill(&client, 0, 10).await;
        let mut consumer = join_at_end(&client, Commit::Manual).await;
        until_reading(&mut consumer, 1).await;
        fill(&client, 0, 10).await;
        assert_eq!(range(&next(&mut consumer).await), (0, end..end + 10));
        succeeds(consumer.close(CLOSE)).await;
    }
    assert_eq!(broker.requests(Api::OffsetCommit), 0);
}

#[tokio::test]
async fn a_group_that_began_at_the_end_reads_an_added_partition_from_its_beginning() {
    let others = [Commit::Manual, Commit::BeforeHandling];
    for commit in IN_BACKGROUND.into_iter().chain(others) {
        let (broker, client) = filled(1, 10).await;
        let mut consumer = join_at_end(&client, commit).await;
        until_reading(&mut consumer, 1).await;
        add_partition(&broker).await;
        assert_eq!(range(&next(&mut consumer).await), (1, 0..10), "{commit:?}");
        succeeds(consumer.close(CLOSE)).await;
    }
}

#[tokio::test]
async fn a_group_that_began_at_the_end_reads_a_later_topic_from_its_beginning() {
    for is_named in [true, false] {
        let (broker, client) = filled(1, 10).await;
        let builder = client.consumer("g").start(Start::End);
        let builder = if is_named {
            builder.topics(["t", "u"])
        } else {
            builder.pattern("t|u")
        };
        let mut consumer = succeeds(builder.build()).await;
        until_reading(&mut consumer, 1).await;
        broker.topic("u", 1);
        send_many_to(&connect(&broker).await.producer().build(), "u", None, ["x"]).await;
        let batch = next(&mut consumer).await;
        assert_eq!((batch.topic().as_str(), range(&batch)), ("u", (0, 0..1)));
        succeeds(consumer.close(CLOSE)).await;
    }
}

/// The broker closes all connections and loses its records, and gets so many new ones in batches of the same size.
async fn restore(broker: &FakeBroker, records: usize) {
    broker.hang_up();
    // Only their timestamps tell the new batches from the old ones.
    sleep(Duration::from_millis(2)).await;
    let writer = connect(broker).await;
    broker.lose_records("t", 0);
    fill(&writer, 0, records).await;
}

/// A reader that has read all 50 records. It is paused, so that it does not reconnect before the test has changed the log.
async fn paused_at_50(policy: OutOfRange) -> (FakeBroker, Client, Reader) {
    let (broker, client) = filled(1, 50).await;
    let mut reader = build_reader(client.reader("t").on_out_of_range(policy)).await;
    for offset in 0..50 {
        assert_eq!(next_offset(&mut reader).await, offset);
    }
    reader.pause([name(0)]);
    (broker, client, reader)
}

async fn after_restore(policy: OutOfRange, records: usize) -> (FakeBroker, Client, Reader) {
    let (broker, client, mut reader) = paused_at_50(policy).await;
    restore(&broker, records).await;
    reader.resume([name(0)]);
    (broker, client, reader)
}

#[tokio::test]
async fn a_reader_is_told_of_lost_records_also_after_the_log_has_grown_past_its_position() {
    let (_broker, client, mut reader) = after_restore(OutOfRange::Fail, 20).await;
    let error = fails(reader.next()).await;
    assert_matches!(
        error,
        ReadError::OffsetOutOfRange { requested, end, .. } if (requested.get(), end.get()) == (50, 20)
    );
    fill(&client, 0, 60).await;
    // A response from before may be waiting.
    let mut error = fails(reader.next()).await;
    if error.code() == "OffsetOutOfRange" {
        error = fails(reader.next()).await;
    }
    assert_matches!(error, ReadError::LogRewritten { .. });
}

#[tokio::test]
async fn a_log_that_has_regrown_before_the_reader_reconnects_is_reported_until_a_seek() {
    for records in [50, 80] {
        let (_broker, _client, mut reader) = after_restore(OutOfRange::Fail, records).await;
        for _ in 0..2 {
            let error = fails(reader.next()).await;
            assert_matches!(error, ReadError::LogRewritten { position, .. } if position.get() == 50);
            assert!(!error.is_retriable());
        }
        reader.seek(name(0), Offset::ZERO).unwrap();
        assert_eq!(next_offset(&mut reader).await, 0);
    }
}

#[tokio::test]
async fn after_a_restore_a_reader_can_go_on_at_the_beginning() {
    for records in [20, 80] {
        let traces = Traces::collect();
        let (_broker, client, mut reader) = after_restore(OutOfRange::Beginning, records).await;
        for offset in 0..records as u64 {
            assert_eq!(next_offset(&mut reader).await, offset);
        }
        assert_eq!(reader.high_watermarks()[&name(0)].get(), records as u64);
        assert!(reader.is_at_end());
        assert!(traces.only("goes on at another offset").contains("WARN"));
        assert_eq!(client.counters().positions_reset, 1);
    }
}

#[tokio::test]
async fn after_a_restore_a_reader_can_go_on_at_the_end() {
    for records in [20, 80] {
        let (_broker, client, mut reader) = after_restore(OutOfRange::End, records).await;
        let has_moved = || client.counters().positions_reset == 1;
        idle_until(&mut reader, eventually("a new position", has_moved)).await;
        fill(&client, 0, 10).await;
        assert_eq!(next_offset(&mut reader).await, records as u64);
    }
}

#[tokio::test]
async fn deletion_or_compaction_of_the_last_batch_that_was_read_is_no_loss() {
    let changes: [fn(&FakeBroker); 4] = [
        |_| {},
        |broker| broker.trim("t", 0, 50),
        |broker| broker.compact("t", 0, 4, 3),
        |broker| broker.compact("t", 0, 4, 0),
    ];
    for change in changes {
        let (broker, _client, mut reader) = paused_at_50(OutOfRange::Fail).await;
        broker.hang_up();
        fill(&connect(&broker).await, 0, 10).await;
        change(&broker);
        reader.resume([name(0)]);
        assert_eq!(next_offset(&mut reader).await, 50);
    }
}

#[tokio::test]
async fn a_consumer_that_goes_back_after_a_restore_commits_its_earlier_offsets() {
    let (broker, client) = filled(1, 50).await;
    let builder = consumer(&client).on_out_of_range(OutOfRange::Beginning);
    let mut consumer = succeeds(builder.build()).await;
    for _ in 0..5 {
        let batch = next(&mut consumer).await;
        succeeds(consumer.commit(&batch)).await;
    }
    consumer.pause(&[name(0)]);
    restore(&broker, 80).await;
    consumer.resume(&[name(0)]);
    let batch = next(&mut consumer).await;
    assert_eq!(range(&batch), (0, 0..10));
    succeeds(consumer.commit(&batch)).await;
    assert_eq!(committed(&client, 0).await, Some(10));
    succeeds(consumer.close(CLOSE)).await;
}
