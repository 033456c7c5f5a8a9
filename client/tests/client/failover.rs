//! Several brokers: leaders change and brokers fail, but no records are lost, and their order stays the same.

use std::ops::Range;
use std::time::Duration;

use highwater_client::{
    Client, ErrorCode, NewTopic, OutOfRange, PartitionId, PendingAck, Producer, ProducerRecord,
    ReadError, ReaderBuilder, Start, Until,
};

use highwater_protocol::api::Api;

use crate::support::{
    FakeBroker, all_good, assert_matches, build_reader, connect, fails, name, next_offset,
    next_record, numbers, read_rest, reader_to_end, send, soon, succeeds,
};

fn record(partition: u32, value: u32) -> ProducerRecord {
    ProducerRecord::new("t", value.to_string()).partition(PartitionId::new(partition))
}

async fn enqueue(producer: &Producer, partition: u32, values: Range<u32>) -> Vec<PendingAck> {
    let mut acks = Vec::new();
    for value in values {
        acks.push(succeeds(producer.enqueue(record(partition, value))).await);
    }
    acks
}

async fn deliver(producer: &Producer, partition: u32, values: Range<u32>) {
    all_good(enqueue(producer, partition, values).await).await;
}

fn reader_of(client: &Client, partition: u32) -> ReaderBuilder {
    let builder = client.reader("t").start(Start::Beginning);
    builder.partitions([PartitionId::new(partition)])
}

/// Brokers 1 to `count`; partition n of topic t is led by broker n + 1.
async fn cluster(count: u32) -> (Vec<FakeBroker>, Client) {
    let brokers = FakeBroker::cluster(count).await;
    brokers[0].topic("t", count as usize);
    for partition in 1..count {
        brokers[0].lead("t", partition, Some(partition + 1));
    }
    let client = connect(brokers.last().unwrap()).await;
    (brokers, client)
}

async fn cluster_with_producer(count: u32) -> (Vec<FakeBroker>, Client, Producer) {
    let (brokers, client) = cluster(count).await;
    let producer = client.producer().build();
    (brokers, client, producer)
}

#[tokio::test]
async fn all_leaders_are_discovered_from_one_seed() {
    let (brokers, client, producer) = cluster_with_producer(3).await;
    for partition in 0..3 {
        send(&producer, record(partition, partition)).await;
    }
    let records = read_rest(&mut reader_to_end(&client).await).await;
    let mut seen: Vec<_> = records.iter().map(|r| r.partition.get()).collect();
    seen.sort_unstable();
    assert_eq!(seen, [0, 1, 2]);
    for broker in &brokers {
        assert_eq!(broker.connections(), 1);
    }
}

#[tokio::test]
async fn records_are_written_once_and_in_order_while_leaders_move_and_die() {
    let (mut brokers, client) = cluster(3).await;
    let producer = client.producer().batch_records(2).build();
    let mut acks = Vec::new();
    for round in 0..9_u32 {
        for partition in 0..3 {
            let values = round * 20..(round + 1) * 20;
            acks.extend(enqueue(&producer, partition, values).await);
        }
        // One broker fails during the writes, the others take over, and it comes back.
        let gone = round % 3;
        brokers[gone as usize].stop().await;
        for partition in 0..3 {
            let leader = (gone + 1 + (partition + round) % 2) % 3 + 1;
            brokers[0].lead("t", partition, Some(leader));
        }
        soon(acks.pop().unwrap()).await.unwrap();
        brokers[gone as usize].restart().await;
    }
    all_good(acks).await;
    for partition in 0..3 {
        assert_eq!(brokers[0].values(partition), numbers(180));
    }
}

#[tokio::test]
async fn a_dead_broker_does_not_block_partitions_on_other_brokers() {
    let (mut brokers, client, producer) = cluster_with_producer(2).await;
    deliver(&producer, 0, 0..1).await;
    brokers[0].stop().await;
    let waiting = enqueue(&producer, 0, 1..10).await;
    deliver(&producer, 1, 0..200).await;
    assert_eq!(brokers[0].records("t", 0).len(), 1);

    let mut reader = build_reader(reader_of(&client, 1)).await;
    assert!(soon(reader.next()).await.unwrap().is_some());

    brokers[1].lead("t", 0, Some(2));
    all_good(waiting).await;
    assert_eq!(brokers[0].values(0), numbers(10));
}

#[tokio::test]
async fn sends_and_reads_on_a_leaderless_partition_wait_for_a_new_leader() {
    let (brokers, client, producer) = cluster_with_producer(2).await;
    let mut reader = build_reader(client.reader("t").start(Start::Beginning)).await;
    brokers[0].lead("t", 0, None);
    let waiting = enqueue(&producer, 0, 0..5).await;
    deliver(&producer, 1, 0..5).await;
    for _ in 0..5 {
        assert_eq!(next_record(&mut reader).await.partition.get(), 1);
    }
    brokers[0].lead("t", 0, Some(2));
    all_good(waiting).await;
    for n in 0..5 {
        let record = next_record(&mut reader).await;
        assert_eq!((record.partition.get(), record.record.offset.get()), (0, n));
    }
}

#[tokio::test]
async fn a_reader_follows_the_leader_without_gaps_or_repetitions() {
    let (mut brokers, client) = cluster(3).await;
    let producer = client.producer().batch_records(3).build();
    let reading = reader_of(&client, 0).fetch_wait(Duration::from_millis(20));
    let mut reader = build_reader(reading).await;
    let mut next = 0;
    for round in 0..6_u32 {
        deliver(&producer, 0, round * 10..(round + 1) * 10).await;
        let leader = (round + 1) % 3 + 1;
        if round % 2 == 0 {
            brokers[(round % 3) as usize].stop().await;
        }
        brokers[0].lead("t", 0, Some(leader));
        while next < u64::from(round + 1) * 10 {
            assert_eq!(next_offset(&mut reader).await, next);
            next += 1;
        }
        if round % 2 == 0 {
            brokers[(round % 3) as usize].restart().await;
        }
    }
}

#[tokio::test]
async fn producers_and_readers_switch_from_a_recovering_broker_to_the_new_leader() {
    let (brokers, _client, producer) = cluster_with_producer(2).await;
    // With its own client, the reader does not learn the leader from the producer.
    let other = connect(&brokers[1]).await;
    let reading = reader_of(&other, 0).fetch_wait(Duration::from_millis(20));
    let mut reader = build_reader(reading).await;
    deliver(&producer, 0, 0..1).await;
    next_record(&mut reader).await;
    brokers[0].recover();
    brokers[0].lead("t", 0, Some(2));
    deliver(&producer, 0, 1..2).await;
    assert_eq!(next_offset(&mut reader).await, 1);
}

#[tokio::test]
async fn a_reader_keeps_its_position_if_a_new_leader_briefly_has_a_lower_end_offset() {
    let (brokers, client) = cluster(2).await;
    let producer = client.producer().batch_records(1).build();
    deliver(&producer, 0, 0..10).await;
    // Beyond a high watermark that lags, a broker returns no records, or a temporary error.
    for code in [ErrorCode::None, ErrorCode::OffsetNotAvailable] {
        let reading = reader_of(&client, 0)
            .on_out_of_range(OutOfRange::Beginning)
            .fetch_wait(Duration::from_millis(5));
        let mut reader = build_reader(reading).await;
        let records = u32::try_from(brokers[0].records("t", 0).len()).unwrap();
        for n in 0..records.max(10) {
            assert_eq!(next_offset(&mut reader).await, u64::from(n));
        }
        let fetches = brokers[1].requests(Api::Fetch);
        brokers[0].refuse_beyond_end(code);
        brokers[0].limit_visible("t", 0, Some(4));
        brokers[0].lead("t", 0, Some(2));
        let asked_often = brokers[1].more_requests_than(Api::Fetch, fetches + 3);
        // The reader only makes progress while `next` is polled. It must not return a record.
        tokio::select! {
            () = asked_often => {}
            record = reader.next() => panic!("{record:?}"),
        }
        let end = reader.high_watermarks()[&name(0)];
        assert_eq!(end.get(), u64::from(records), "what was seen stays seen");
        brokers[0].limit_visible("t", 0, None);
        deliver(&producer, 0, records..records + 1).await;
        assert_eq!(next_offset(&mut reader).await, u64::from(records));
        brokers[0].lead("t", 0, Some(1));
    }
}

#[tokio::test]
async fn a_reader_retries_at_its_position_while_tiered_storage_is_unavailable() {
    let (brokers, client) = cluster(1).await;
    deliver(&client.producer().batch_records(1).build(), 0, 0..10).await;
    let mut reader =
        build_reader(reader_of(&client, 0).on_out_of_range(OutOfRange::Beginning)).await;
    brokers[0].refuse_beyond_end(ErrorCode::TierUnavailable);
    brokers[0].limit_visible("t", 0, Some(4));
    reader
        .seek(name(0), highwater_client::Offset::new(7))
        .unwrap();
    tokio::select! {
        () = brokers[0].more_requests_than(Api::Fetch, 5) => {}
        record = reader.next() => panic!("{record:?}"),
    }
    brokers[0].limit_visible("t", 0, None);
    assert_eq!(next_offset(&mut reader).await, 7);
}

#[tokio::test]
async fn a_reader_gets_offset_out_of_range_at_once_if_the_log_ends_before_its_position() {
    let (brokers, client) = cluster(1).await;
    let producer = client.producer().batch_records(1).build();
    deliver(&producer, 0, 0..10).await;
    let reading = client
        .reader("t")
        .start(Start::Beginning)
        .retry_timeout(Duration::MAX)
        .fetch_wait(Duration::from_millis(5));
    let mut reader = build_reader(reading).await;
    for _ in 0..10 {
        next_record(&mut reader).await;
    }
    brokers[0].limit_visible("t", 0, Some(4));
    let error = fails(reader.next()).await;
    assert_matches!(error, ReadError::OffsetOutOfRange { end, .. } if end.get() == 4);
}

#[tokio::test]
async fn stale_metadata_does_not_replace_a_newer_leader() {
    let (brokers, client, producer) = cluster_with_producer(2).await;
    deliver(&producer, 0, 0..1).await;
    brokers[0].lead("t", 0, Some(2));
    deliver(&producer, 0, 1..2).await;
    // From now on, both return the initial metadata.
    for broker in &brokers {
        broker.stale_metadata(Some((Some(1), 0)));
    }
    soon(client.admin().describe_topic("t")).await.unwrap();
    let calls = brokers[0].produce_calls();
    deliver(&producer, 0, 2..3).await;
    let after = brokers[0].produce_calls();
    assert_eq!(after, calls + 1, "straight to the leader");
    assert_eq!(brokers[0].values(0), numbers(3));
}

#[tokio::test]
async fn when_all_known_brokers_are_gone_the_seeds_are_tried_again() {
    let (mut brokers, _client, producer) = cluster_with_producer(2).await;
    deliver(&producer, 0, 0..1).await;
    deliver(&producer, 1, 0..1).await;
    for broker in &mut brokers {
        broker.stop().await;
    }
    let waiting = enqueue(&producer, 0, 1..5).await;
    // The seed is broker 2, which is the leader of both partitions when it returns.
    brokers[0].lead("t", 0, Some(2));
    brokers[1].restart().await;
    all_good(waiting).await;
    assert_eq!(brokers[0].values(0), numbers(5));
}

#[tokio::test]
async fn producers_and_readers_switch_from_a_hung_broker_to_the_new_leader() {
    let (brokers, client, producer) = cluster_with_producer(2).await;
    deliver(&producer, 0, 0..1).await;
    let mut reader = build_reader(reader_of(&client, 0)).await;
    next_record(&mut reader).await;
    brokers[0].freeze(true);
    let waiting = enqueue(&producer, 0, 1..5).await;
    brokers[0].lead("t", 0, Some(2));
    all_good(waiting).await;
    for n in 1..5 {
        assert_eq!(next_offset(&mut reader).await, n);
    }
    brokers[0].freeze(false);
    // The requests that the broker had not read yet are stale.
    deliver(&producer, 0, 5..10).await;
    assert_eq!(brokers[1].values(0), numbers(10));
}

#[tokio::test]
async fn admin_requests_are_retried_after_not_controller() {
    let (brokers, client) = cluster(2).await;
    brokers[0].refuse_changes(ErrorCode::NotController, 4);
    soon(client.admin().delete_topic("t")).await.unwrap();
    brokers[0].topic("t", 1);
    brokers[0].refuse_changes(ErrorCode::PreconditionFailed, 1);
    let error = soon(client.admin().delete_topic("t")).await.unwrap_err();
    assert_eq!(error.broker_code(), Some(ErrorCode::PreconditionFailed));
}

#[tokio::test]
async fn creating_a_topic_that_exists_waits_until_a_broker_can_describe_it() {
    let (brokers, client) = cluster(1).await;
    brokers[0].lag_behind("t", true);
    let (admin, topic) = (client.admin(), NewTopic::new("t").if_not_exists());
    let catching_up = async {
        brokers[0].more_requests_than(Api::CreateTopics, 0).await;
        let requested = brokers[0].requests(Api::Metadata);
        brokers[0]
            .more_requests_than(Api::Metadata, requested + 1)
            .await;
        brokers[0].lag_behind("t", false);
    };
    let (found, ()) = tokio::join!(succeeds(admin.create_topic(topic)), catching_up);
    assert_eq!((found.created, found.partitions), (false, 1));
}

#[tokio::test]
async fn a_topic_is_usable_while_a_lagging_broker_does_not_know_it_yet() {
    let (brokers, client) = cluster(2).await;
    // The client talks to broker 2, which leads partition 1; broker 1 is the controller.
    brokers[1].lag_behind("t", true);
    let topic = soon(client.admin().describe_topic("t")).await.unwrap();
    assert_eq!(topic.partitions.len(), 2);
    let client = connect(&brokers[1]).await;
    let producer = client.producer().build();
    deliver(&producer, 0, 0..3).await;
    let building = tokio::spawn(client.reader("t").until(Until::End).build());
    brokers[1].more_requests_than(Api::ListOffsets, 2).await;
    brokers[1].lag_behind("t", false);
    let mut reader = soon(building).await.unwrap().unwrap();
    for _ in 0..3 {
        next_record(&mut reader).await;
    }
    assert!(soon(reader.next()).await.unwrap().is_none());
}
