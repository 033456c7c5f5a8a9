//! Readers: where they start and end, what they skip, and how they continue after errors.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use highwater_client::{
    Client, Compression, ErrorCode, Offset, OutOfRange, PartitionId, PartitionName, ReadError,
    Reader, Start, Until,
};
use highwater_protocol::api::Api;

use crate::support::{
    CODECS, FakeBroker, assert_matches, build_reader, fails, name, next_offset, next_record,
    reader_to_end, send_many, send_many_to, soon, start, succeeds, text,
};

/// Builders of readers or consumers, each with the smallest or the largest value of an option that both have.
macro_rules! with_extreme_options {
    ($builder:expr) => {
        [
            $builder.fetch_bytes_max(0),
            $builder.fetch_bytes_max(u32::MAX),
            $builder.fetch_bytes_min(0),
            $builder
                .fetch_bytes_min(u32::MAX)
                .fetch_wait(Duration::from_millis(5)),
            $builder.fetch_wait(Duration::ZERO),
            $builder.fetch_wait(Duration::MAX),
            $builder.prefetch_bytes(0),
            $builder.prefetch_bytes(usize::MAX),
            $builder.retry_timeout(Duration::ZERO),
            $builder.retry_timeout(Duration::MAX),
            $builder.decompressed_bytes_max(0),
            $builder.decompressed_bytes_max(usize::MAX),
        ]
    };
}
pub(crate) use with_extreme_options;

async fn filled(records: u32, batch: u32) -> (FakeBroker, Client) {
    let (broker, client) = start(1).await;
    fill(&client, 0..records, batch).await;
    (broker, client)
}

async fn fill(client: &Client, numbers: std::ops::Range<u32>, batch: u32) {
    let values: Vec<Vec<u8>> = numbers.map(|n| n.to_string().into_bytes()).collect();
    let producer = client.producer().batch_records(batch).build();
    send_many(&producer, None, &values).await;
}

async fn rest(reader: &mut Reader) -> Vec<u32> {
    let mut all = Vec::new();
    while let Some(record) = soon(reader.next()).await.unwrap() {
        let value = text(record.value.as_deref());
        assert_eq!(record.offset.get(), value.parse::<u64>().unwrap());
        all.push(value.parse().unwrap());
    }
    all
}

async fn rest_in_batches(reader: &mut Reader) -> Vec<u32> {
    let mut all = Vec::new();
    while let Some(batch) = soon(reader.next_batch()).await.unwrap() {
        let values = batch.records().map(|record| text(record.unwrap().value));
        all.extend(values.map(|value| value.parse::<u32>().unwrap()));
    }
    all
}

fn numbers(range: std::ops::Range<u32>) -> Vec<u32> {
    range.collect()
}

#[tokio::test]
async fn a_reader_returns_exactly_the_records_between_start_and_until() {
    let (_broker, client) = filled(1000, 64).await;
    let from = |n| Start::Offset(Offset::new(n));
    let to = |n| Until::Offset(Offset::new(n));
    for (start, until, expected) in [
        (Start::Beginning, Until::End, 0..1000),
        (from(777), Until::End, 777..1000),
        (Start::FromEnd(10), Until::End, 990..1000),
        (Start::FromEnd(5000), Until::End, 0..1000),
        (Start::FromEnd(u64::MAX), Until::End, 0..1000),
        (Start::FromEnd(0), Until::End, 0..0),
        (Start::End, Until::End, 0..0),
        (Start::Beginning, to(0), 0..0),
        (from(100), to(103), 100..103),
        (from(60), to(200), 60..200),
        (from(7), to(7), 0..0),
    ] {
        let builder = || client.reader("t").start(start).until(until);
        let (expected, case) = (numbers(expected), format!("{start:?} {until:?}"));
        let mut reader = build_reader(builder()).await;
        assert_eq!(rest(&mut reader).await, expected, "{case}");
        let mut reader = build_reader(builder().fetch_bytes_max(1)).await;
        assert_eq!(rest_in_batches(&mut reader).await, expected, "{case}");
    }
}

#[tokio::test]
async fn an_unbounded_reader_waits_for_new_records_at_the_log_end() {
    let (_broker, client) = filled(3, 3).await;
    let mut reader = build_reader(client.reader("t").start(Start::End)).await;
    let waiting = tokio::spawn(async move {
        let record = reader.next().await.unwrap().unwrap();
        (record.offset.get(), reader.positions())
    });
    tokio::task::yield_now().await;
    fill(&client, 3..4, 1).await;
    let (offset, positions) = soon(waiting).await.unwrap();
    assert_eq!(offset, 3);
    assert_eq!(positions, BTreeMap::from([(name(0), Offset::new(4))]));
}

#[tokio::test]
async fn the_reader_position_advances_with_each_record_and_is_moved_by_seek() {
    let (_broker, client) = filled(100, 10).await;
    let mut reader = reader_to_end(&client).await;
    let at = |n| BTreeMap::from([(name(0), Offset::new(n))]);
    assert_eq!(reader.positions(), at(0));
    for n in 1..=15 {
        next_record(&mut reader).await;
        assert_eq!(reader.positions(), at(n));
    }
    reader.seek(name(0), Offset::new(42)).unwrap();
    assert_eq!(reader.positions(), at(42));
    assert_eq!(rest(&mut reader).await, numbers(42..100));
    assert!(reader.is_at_end());
    reader.seek(name(0), Offset::new(98)).unwrap();
    assert!(!reader.is_at_end());
    assert_eq!(rest(&mut reader).await, numbers(98..100));
    let error = reader.seek(name(9), Offset::new(0)).unwrap_err();
    assert!(matches!(error, ReadError::NotRead { .. }));
}

/// The stream is polled without a future of the reader that could remember the waiting task.
#[tokio::test]
async fn a_reader_is_a_stream_of_records() {
    let (_broker, client) = filled(50, 10).await;
    let reader = soon(client.reader("t").until(Until::End).build()).await;
    let all = reader.unwrap().map_ok(|record| record.offset.get());
    let all: Vec<u64> = soon(all.try_collect()).await.unwrap();
    assert!(all.into_iter().eq(0..50));

    let reader = soon(client.reader("t").start(Start::End).build()).await;
    let waiting = tokio::spawn(reader.unwrap().take(2).try_collect::<Vec<_>>());
    for next in [50, 51] {
        tokio::time::sleep(Duration::from_millis(20)).await;
        fill(&client, next..next + 1, 1).await;
    }
    let new = soon(waiting).await.unwrap().unwrap();
    assert!(new.iter().map(|record| record.offset.get()).eq(50..52));
}

#[tokio::test]
async fn a_reader_reads_several_topics() {
    let (broker, client) = filled(20, 10).await;
    broker.topic("u", 2);
    let producer = client.producer().build();
    for partition in [0, 1].map(PartitionId::new) {
        send_many_to(&producer, "u", Some(partition), ["x"; 10]).await;
    }
    let u1 = PartitionName::new("u", PartitionId::new(1));
    let builder = client.reader("t").topics(["u", "t"]).until(Until::End);
    let builder = builder.start_at(u1.clone(), Start::Offset(Offset::new(7)));
    let mut reader = build_reader(builder).await;
    let mut seen = BTreeMap::<_, u64>::new();
    while let Some(record) = soon(reader.next()).await.unwrap() {
        let partition = PartitionName::new(record.topic.as_str(), record.partition);
        *seen.entry(partition).or_default() += 1;
    }
    let u0 = PartitionName::new("u", PartitionId::new(0));
    let expected = [(name(0), 20), (u0, 10), (u1.clone(), 3)];
    assert_eq!(seen, BTreeMap::from(expected));
    reader.seek(&u1, Offset::new(9)).unwrap();
    let last = next_record(&mut reader).await;
    assert_eq!((last.topic.as_str(), last.offset.get()), ("u", 9));
    assert!(soon(reader.next()).await.unwrap().is_none());
}

#[tokio::test]
async fn paused_partitions_are_left_out_until_resumed() {
    let (_broker, client) = start(2).await;
    let producer = client.producer().build();
    for partition in [0, 1].map(PartitionId::new) {
        send_many(&producer, Some(partition), vec!["x"; 50]).await;
    }
    let mut reader = reader_to_end(&client).await;
    reader.pause([&name(0)]);
    for _ in 0..50 {
        assert_eq!(next_record(&mut reader).await.partition.get(), 1);
    }
    let nothing = tokio::time::timeout(Duration::from_millis(50), reader.next()).await;
    assert!(nothing.is_err(), "{nothing:?}");
    reader.resume([&name(0)]);
    for _ in 0..50 {
        assert_eq!(next_record(&mut reader).await.partition.get(), 0);
    }
    assert!(soon(reader.next()).await.unwrap().is_none());
}

#[tokio::test]
async fn a_stream_that_waits_is_woken_when_a_partition_is_resumed() {
    let (_broker, client) = filled(10, 10).await;
    let mut reader = build_reader(client.reader("t").fetch_wait(Duration::MAX)).await;
    succeeds(reader.next_batch()).await.unwrap();
    reader.pause([name(0)]);
    reader.seek(name(0), Offset::ZERO).unwrap();
    let resuming = std::future::poll_fn(move |cx| {
        let polled = reader.poll_next_unpin(cx);
        if polled.is_pending() {
            reader.resume([name(0)]);
        }
        polled
    });
    // In a task of its own, which the timer of the deadline does not wake.
    let record = succeeds(tokio::spawn(resuming)).await.unwrap().unwrap();
    assert_eq!(record.offset, Offset::ZERO);
}

#[tokio::test]
async fn a_paused_partition_does_not_starve_others_of_prefetch_buffer_space() {
    let (_broker, client) = start(2).await;
    let producer = client.producer().batch_records(10).build();
    for partition in [0, 1].map(PartitionId::new) {
        send_many(&producer, Some(partition), vec!["0123456789"; 500]).await;
    }
    let builder = client.reader("t").until(Until::End);
    let mut reader = build_reader(builder.fetch_bytes_max(1000).prefetch_bytes(2000)).await;
    soon(reader.next()).await.unwrap();
    // Let the reader prefetch as much as it can.
    tokio::time::sleep(Duration::from_millis(50)).await;
    reader.pause([&name(0)]);
    let mut of_1 = 0;
    let mut of_0 = 1;
    while of_1 < 500 {
        match next_record(&mut reader).await.partition.get() {
            1 => of_1 += 1,
            _ => of_0 += 1,
        }
    }
    let why = "only the batch that was being handed out";
    assert!(of_0 <= 20, "{why}: {of_0}");
    reader.resume([&name(0)]);
    while let Some(record) = soon(reader.next()).await.unwrap() {
        assert_eq!((record.partition.get(), record.offset.get()), (0, of_0));
        of_0 += 1;
    }
    assert_eq!(of_0, 500);
}

#[tokio::test]
async fn an_out_of_range_offset_is_an_error_unless_a_reset_policy_is_set() {
    let (broker, client) = filled(100, 10).await;
    broker.trim("t", 0, 40);
    let deleted = Start::Offset(Offset::new(7));
    let builder = || client.reader("t").start(deleted).until(Until::End);
    let mut reader = build_reader(builder()).await;
    for _ in 0..2 {
        let error = soon(reader.next()).await.unwrap_err();
        let ReadError::OffsetOutOfRange {
            requested,
            start,
            end,
            ..
        } = &error
        else {
            panic!("{error}");
        };
        assert_eq!((requested.get(), start.get(), end.get()), (7, 40, 100));
        assert_eq!(error.broker_code(), Some(ErrorCode::OffsetOutOfRange));
        assert!(!error.is_retriable());
    }
    reader.seek(name(0), Offset::new(40)).unwrap();
    assert_eq!(rest(&mut reader).await, numbers(40..100));

    let mut reader = build_reader(builder().on_out_of_range(OutOfRange::Beginning)).await;
    assert_eq!(rest(&mut reader).await, numbers(40..100));
    let mut reader = build_reader(builder().on_out_of_range(OutOfRange::End)).await;
    assert_eq!(rest(&mut reader).await, numbers(0..0));
}

#[tokio::test]
async fn a_damaged_batch_is_reported_and_the_position_does_not_advance() {
    let (broker, client) = filled(100, 100).await;
    broker.corrupt_fetches(true);
    let mut reader = reader_to_end(&client).await;
    for _ in 0..3 {
        let error = soon(reader.next_batch()).await.unwrap_err();
        assert_matches!(error, ReadError::CorruptBatch { .. });
        assert_eq!(reader.positions()[&name(0)].get(), 0);
    }
    broker.corrupt_fetches(false);
    // One more response may have been in transit.
    let mut seen = Vec::new();
    while seen.is_empty() {
        match soon(reader.next_batch()).await {
            Ok(Some(batch)) => seen.extend(batch.records().map(|r| r.unwrap().offset.get())),
            Ok(None) => break,
            Err(error) => assert!(matches!(error, ReadError::CorruptBatch { .. })),
        }
    }
    assert_eq!(seen.len(), 100);
}

#[tokio::test]
async fn a_reader_decompresses_batches_of_every_codec_up_to_its_size_limit() {
    let (_broker, client) = start(1).await;
    let mut count = 0_u32;
    for codec in CODECS {
        let producer = client.producer().compression(codec).build();
        for records in [1, 100, 50_000] {
            let values: Vec<_> = (count..count + records).map(|n| n.to_string()).collect();
            send_many(&producer, None, values.iter().map(String::as_str)).await;
            count += records;
        }
    }
    let mut reader = reader_to_end(&client).await;
    assert_eq!(rest_in_batches(&mut reader).await, numbers(0..count));

    let builder = client.reader("t").until(Until::End);
    let mut reader = build_reader(builder.decompressed_bytes_max(1000)).await;
    let error = loop {
        match soon(reader.next_batch()).await {
            Ok(batch) => assert!(batch.is_some(), "the bomb limit was not noticed"),
            Err(error) => break error,
        }
    };
    assert_matches!(error, ReadError::UnreadableBatch { .. });
}

/// One unreadable batch must not stop every consumer permanently.
#[tokio::test]
async fn damaged_batches_can_be_skipped_and_each_is_reported_once() {
    let (_broker, client) = start(1).await;
    let producer = client.producer().compression(Compression::Lz4).build();
    // Every second batch decompresses to more than the reader accepts. Some are small, and others large enough to be
    // decompressed in a separate task.
    let mut readable = Vec::new();
    let mut count = 0;
    for records in [1, 100, 1, 50_000, 1, 100] {
        let values: Vec<_> = (count..count + records).map(|n| n.to_string()).collect();
        send_many(&producer, None, values.iter().map(String::as_str)).await;
        if records == 1 {
            readable.push(count);
        }
        count += records;
    }
    let builder = client.reader("t").until(Until::End).skip_damaged(true);
    let mut reader = build_reader(builder.decompressed_bytes_max(200)).await;
    let (mut seen, mut damaged) = (Vec::new(), Vec::new());
    loop {
        match soon(reader.next()).await {
            Ok(Some(record)) => seen.push(u32::try_from(record.offset.get()).unwrap()),
            Ok(None) => break,
            Err(ReadError::UnreadableBatch { offset, .. }) => damaged.push(offset.get()),
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(seen, readable);
    assert!(damaged.is_sorted_by(|a, b| a < b), "each once: {damaged:?}");
    assert!(damaged.len() >= 3);

    let (broker, client) = filled(100, 100).await;
    broker.corrupt_fetches(true);
    let builder = client.reader("t").until(Until::End).skip_damaged(true);
    let mut reader = build_reader(builder).await;
    let error = soon(reader.next_batch()).await.unwrap_err();
    assert_matches!(error, ReadError::CorruptBatch { .. });
    assert!(soon(reader.next_batch()).await.unwrap().is_none());
}

#[tokio::test]
async fn a_reader_stops_fetching_when_its_prefetch_buffer_is_full() {
    let (broker, client) = filled(1000, 10).await;
    let builder = client.reader("t").fetch_bytes_max(200).prefetch_bytes(1000);
    let mut reader = build_reader(builder).await;
    // No record is consumed, so after a while no further fetch is sent.
    broker.more_requests_than(Api::Fetch, 1).await;
    let mut fetches = 0;
    while std::mem::replace(&mut fetches, broker.requests(Api::Fetch)) != fetches {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(fetches <= 12, "{fetches}");
    for n in 0..1000 {
        assert_eq!(next_offset(&mut reader).await, n);
    }
}

#[tokio::test]
async fn reading_goes_on_after_the_connection_was_lost() {
    let (mut broker, client) = filled(500, 5).await;
    let builder = client.reader("t").until(Until::End);
    let mut reader = build_reader(builder.fetch_bytes_max(300).prefetch_bytes(1)).await;
    for n in 0..500_u64 {
        if n % 100 == 50 {
            broker.hang_up();
        }
        if n == 300 {
            broker.stop().await;
            broker.restart().await;
        }
        assert_eq!(next_offset(&mut reader).await, n);
    }
    assert!(soon(reader.next()).await.unwrap().is_none());
}

#[tokio::test]
async fn an_unreachable_broker_is_reported_after_the_retry_timeout() {
    let (mut broker, client) = filled(5, 5).await;
    let builder = client.reader("t").retry_timeout(Duration::from_millis(150));
    let mut reader = build_reader(builder).await;
    for _ in 0..5 {
        soon(reader.next()).await.unwrap();
    }
    broker.stop().await;
    let error = soon(reader.next()).await.unwrap_err();
    assert_matches!(error, ReadError::Stalled { .. });
    assert!(error.is_retriable());
    broker.restart().await;
    fill(&client, 5..6, 1).await;
    let record = loop {
        match soon(reader.next()).await {
            Ok(record) => break record.unwrap(),
            Err(error) => assert!(error.is_retriable(), "{error}"),
        }
    };
    assert_eq!(record.offset.get(), 5);
}

#[tokio::test]
async fn a_reader_fails_on_a_deleted_topic_even_if_the_topic_is_recreated() {
    let (broker, client) = filled(5, 5).await;
    let mut reader = build_reader(client.reader("t")).await;
    for _ in 0..5 {
        soon(reader.next()).await.unwrap();
    }
    broker.topic("t", 1);
    fill(&client, 0..1, 1).await;
    let error = soon(reader.next()).await.unwrap_err();
    assert_matches!(error, ReadError::UnknownTopic { was_there, .. } if *was_there);
}

#[tokio::test]
async fn building_a_reader_fails_for_unknown_topics_and_partitions() {
    let (_broker, client) = filled(1, 1).await;
    let error = soon(client.reader("nope").build()).await.unwrap_err();
    assert_matches!(error, ReadError::UnknownTopic { was_there, .. } if !*was_there);
    let error = fails(client.reader("t").partitions([PartitionId::new(4)]).build()).await;
    assert_matches!(error, ReadError::UnknownPartition { partitions: 1, .. });
    let error = soon(client.reader("no/good").build()).await.unwrap_err();
    assert_eq!(error.code(), "InvalidTopic");
}

async fn next_offsets(reader: &mut Reader, max: usize) -> Vec<u64> {
    let records = succeeds(reader.next_records(max)).await;
    records.iter().map(|record| record.offset.get()).collect()
}

#[tokio::test]
async fn a_reader_returns_as_many_records_as_are_asked_for_whatever_the_batches() {
    let (_broker, client) = filled(1000, 10).await;
    for max in [1, 7, 25, usize::MAX] {
        let mut reader = reader_to_end(&client).await;
        let (mut all, mut most) = (Vec::<u64>::new(), 0_usize);
        loop {
            let offsets = next_offsets(&mut reader, max).await;
            if offsets.is_empty() {
                break;
            }
            most = most.max(offsets.len());
            all.extend(offsets);
        }
        assert!(all.into_iter().eq(0..1000), "{max}");
        assert!((max.min(25)..=max).contains(&most), "{most} for {max}");
    }
}

#[tokio::test]
async fn a_reader_can_switch_between_records_and_batches_inside_of_a_batch() {
    let (_broker, client) = filled(30, 10).await;
    let mut reader = reader_to_end(&client).await;
    assert_eq!(next_offsets(&mut reader, 3).await, [0, 1, 2]);
    // No records would mean the end.
    assert_eq!(next_offsets(&mut reader, 0).await, [3]);
    assert_eq!(next_offset(&mut reader).await, 4);
    assert_eq!(reader.positions()[&name(0)].get(), 5);
    assert_eq!(rest_in_batches(&mut reader).await, numbers(5..30));
}

#[tokio::test]
async fn the_records_before_a_damaged_batch_are_returned_before_its_error() {
    let (broker, client) = filled(30, 10).await;
    // That damages the last batch of a response.
    broker.corrupt_fetches(true);
    let builder = client.reader("t").until(Until::End).skip_damaged(true);
    let mut reader = build_reader(builder).await;
    let mut offsets = Vec::new();
    while offsets.len() < 20 {
        offsets.extend(next_offsets(&mut reader, 100).await);
    }
    assert!(offsets.into_iter().eq(0..20));
    let error = fails(reader.next_records(100)).await;
    assert_matches!(error, ReadError::CorruptBatch { offset, .. } if offset.get() == 20);
    assert!(next_offsets(&mut reader, 100).await.is_empty());
}

#[tokio::test]
async fn the_error_of_one_partition_is_reported_while_another_has_a_backlog() {
    let (broker, client) = start(2).await;
    let producer = client.producer().batch_records(1).build();
    send_many(&producer, Some(PartitionId::new(0)), ["x"; 10]).await;
    send_many(&producer, Some(PartitionId::new(1)), vec!["x"; 300]).await;
    broker.trim("t", 0, 5);
    let mut reader = build_reader(client.reader("t").start(Start::Offset(Offset::ZERO))).await;
    let mut handled = 0;
    let error = loop {
        match soon(reader.next()).await {
            Ok(_) => handled += 1,
            Err(error) => break error,
        }
        assert!(handled < 300, "the error has waited for the whole backlog");
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    assert_matches!(error, ReadError::OffsetOutOfRange { partition, .. } if partition.get() == 0);
    reader.pause([name(0)]);
    assert_eq!(next_offset(&mut reader).await, handled);
}

#[tokio::test]
async fn a_paused_partition_of_a_reader_keeps_its_prefetched_batches() {
    let (broker, client) = filled(300, 10).await;
    let mut reader = build_reader(client.reader("t").fetch_wait(Duration::MAX)).await;
    for number in 0..30 {
        let batch = succeeds(reader.next_batch()).await.unwrap();
        assert_eq!(batch.base_offset().get(), number * 10);
        reader.pause([name(0)]);
        reader.resume([name(0)]);
    }
    // One has brought all records, and one waits for more.
    assert!(broker.requests(Api::Fetch) <= 2);
}

#[tokio::test]
async fn a_reader_reads_with_the_smallest_and_largest_value_of_each_option() {
    let (_broker, client) = filled(30, 10).await;
    for builder in with_extreme_options!(client.reader("t").until(Until::End)) {
        let mut reader = build_reader(builder).await;
        assert_eq!(rest(&mut reader).await, numbers(0..30));
    }

    let last = Offset::new(i64::MAX.unsigned_abs());
    let mut reader = build_reader(client.reader("t").until(Until::Offset(last))).await;
    assert_eq!(next_offset(&mut reader).await, 0);
    reader.seek(name(0), last).unwrap();
    assert!(succeeds(reader.next()).await.is_none());
    let mut reader = build_reader(client.reader("t").start(Start::Offset(last))).await;
    assert_eq!(fails(reader.next()).await.code(), "OffsetOutOfRange");
}

#[tokio::test]
async fn a_reader_of_a_known_topic_looks_it_up_only_if_the_cache_lacks_its_id_or_partition() {
    let (broker, client) = start(1).await;
    let look_ups = async |id, partition| {
        let before = broker.requests(Api::Metadata);
        let builder = client.reader("known").known_topic(id);
        let builder = builder.partitions([PartitionId::new(partition)]);
        let builder = builder.start(Start::Offset(Offset::ZERO));
        succeeds(builder.until(Until::Offset(Offset::ZERO)).build()).await;
        broker.requests(Api::Metadata) - before
    };
    let id = broker.topic("known", 1);
    assert_eq!([look_ups(id, 0).await, look_ups(id, 0).await], [1, 0]);
    broker.add_partition("known");
    assert_eq!(look_ups(id, 1).await, 1);
    broker.delete_topic("known");
    assert_eq!(look_ups(broker.topic("known", 1), 0).await, 1);
}
